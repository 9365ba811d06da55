//! Writes an object while holding one part of it in memory. The object exists only after `finish`.

use std::io::{self, Write};
use std::rc::Rc;

use anyhow::ensure;
use rusty_s3::actions::{CompleteMultipartUploadResponse, CreateMultipartUpload};

use super::{Bucket, Failure, check_key, header, parsed};
use crate::cli::admin::progress::note;

/// S3 takes up to 10,000 parts. Each but the last must have 5 MiB to 5 GiB.
pub(super) const MAX_PARTS: usize = 10_000;
const PART_BYTES: usize = 16 << 20;

/// Some servers require parts of one size, so the size grows only after this many. It then doubles every 1,000 parts,
/// which reaches 1 TiB.
const EQUAL_PARTS: usize = 5_000;

/// The size of the part that follows `sent` others.
pub(super) fn part_bytes(sent: usize) -> usize {
    let doublings = sent.checked_sub(EQUAL_PARTS).map_or(0, |it| it / 1_000 + 1);
    PART_BYTES << doublings
}

pub(in crate::cli::admin) struct Upload {
    bucket: Rc<Bucket>,
    key: String,
    /// The multipart upload, from the first part until it is complete. A smaller object takes one request.
    id: Option<String>,
    etags: Vec<String>,
    part: Vec<u8>,
    length: u64,
    has_failed: bool,
}

impl Upload {
    pub(in crate::cli::admin) fn new(bucket: &Rc<Bucket>, key: &str) -> anyhow::Result<Self> {
        check_key(key)?;
        Ok(Self {
            bucket: Rc::clone(bucket),
            key: key.to_owned(),
            id: None,
            etags: Vec::new(),
            part: Vec::new(),
            length: 0,
            has_failed: false,
        })
    }

    fn send_part(&mut self) -> anyhow::Result<()> {
        ensure!(self.etags.len() < MAX_PARTS, "it exceeds 1 TiB");
        let (bucket, key) = (&self.bucket, &self.key);
        let credentials = Some(&bucket.credentials);
        let id = if let Some(id) = &self.id {
            id
        } else {
            let action = bucket.urls.create_multipart_upload(credentials, key);
            let read = |it| parsed(it, CreateMultipartUpload::parse_response);
            let created = bucket.send(action, Some(&[]), read)?;
            self.id.insert(created.upload_id().to_owned())
        };
        let number = self.etags.len() as u16 + 1;
        let action = bucket.urls.upload_part(credentials, key, number, id);
        let etag = bucket.send(action, Some(&self.part), |response| {
            let etag = header(&response, "etag").map(str::to_owned);
            etag.ok_or_else(|| Failure::Malformed("it has no ETag".into()))
        })?;
        self.etags.push(etag);
        self.part.clear();
        Ok(())
    }

    pub(in crate::cli::admin) fn finish(mut self) -> anyhow::Result<()> {
        ensure!(!self.has_failed, "a part was not uploaded");
        let bucket = Rc::clone(&self.bucket);
        let credentials = Some(&bucket.credentials);
        let Some(id) = self.id.clone() else {
            let action = bucket.urls.put_object(credentials, &self.key);
            return Ok(bucket.send(action, Some(&self.part), |_| Ok(()))?);
        };
        self.send_part()?;
        let etags = self.etags.iter().map(String::as_str);
        let action = (bucket.urls).complete_multipart_upload(credentials, &self.key, &id, etags);
        let body = action.clone().body();
        let read = |it| parsed(it, CompleteMultipartUploadResponse::parse);
        if let Err(failure) = bucket.send(action, Some(body.as_bytes()), read) {
            // An earlier attempt may have succeeded, although its response was lost.
            let is_complete = failure.has_code("NoSuchUpload")
                && (bucket.open(&self.key)?).is_some_and(|it| it.length == self.length);
            ensure!(is_complete, failure);
        }
        self.id = None;
        Ok(())
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.has_failed {
            return Err(io::Error::other("a part was not uploaded"));
        }
        // A full part waits for the next byte, so that the last one is never empty.
        if !bytes.is_empty() && self.part.len() == part_bytes(self.etags.len()) {
            let sent = self.send_part();
            self.has_failed = sent.is_err();
            sent.map_err(io::Error::other)?;
        }
        let room = part_bytes(self.etags.len()) - self.part.len();
        self.part.reserve_exact(room);
        let taken = bytes.get(..room).unwrap_or(bytes);
        self.part.extend_from_slice(taken);
        self.length += taken.len() as u64;
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Upload {
    /// Deletes the parts of an unfinished upload, which S3 would keep and charge for.
    fn drop(&mut self) {
        let (bucket, Some(id)) = (&self.bucket, &self.id) else {
            return;
        };
        let action = (bucket.urls).abort_multipart_upload(Some(&bucket.credentials), &self.key, id);
        match bucket.send(action, None, |_| Ok(())) {
            Err(failure) if !failure.has_code("NoSuchUpload") => note(&format!(
                "the parts of the unfinished upload of {} remain: {failure}",
                self.key
            )),
            _ => {}
        }
    }
}
