//! Finds the files of an AOF. Since Redis 7.0 a manifest lists them, in lines such as `file NAME seq 1 type b`.

use std::ffi::OsStr;
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};

use crate::cli::admin::location::{Location, ReadAhead};
use crate::config::encoding;
use crate::resp::split_words;

/// A manifest has a line for each of a few files.
const MAX_BYTES: u64 = 1 << 20;

fn is_manifest(name: &OsStr) -> bool {
    Path::new(name)
        .extension()
        .is_some_and(|it| it == "manifest")
}

/// Whether the name is one that Redis gives to a file of a multi-part AOF.
pub(super) fn has_name_of_part(file: &Location) -> bool {
    let stem = Path::new(file.name()).file_stem();
    let kind = Path::new(stem.unwrap_or_default()).extension();
    kind.is_some_and(|it| it == "base" || it == "incr")
}

/// Lists the manifests in a directory. Skips one that Redis is still writing, and the hidden metadata file that macOS
/// adds to an archive.
fn manifests_in(directory: &Location) -> anyhow::Result<Vec<Location>> {
    let names = directory.children()?.into_iter().filter(|name| {
        let bytes = name.as_bytes();
        is_manifest(name) && !bytes.starts_with(b"temp-") && !bytes.starts_with(b".")
    });
    Ok(names.map(|name| directory.join(name)).collect())
}

/// The files of a directory or manifest, in the order of loading. `None`: the location is a file that stands alone.
pub(super) fn files_of(location: &Location) -> anyhow::Result<Option<Vec<Location>>> {
    if location.is_directory()? {
        return match manifests_in(location)?.as_slice() {
            [manifest] => read(manifest).map(Some),
            [] => bail!(
                "the directory has no AOF manifest; name an RDB file, an AOF or Redis's appendonlydir"
            ),
            _ => bail!("the directory has several AOF manifests; name one of them"),
        };
    }
    if is_manifest(location.name()) {
        return read(location).map(Some);
    }
    let directory = match location {
        Location::Local(path) => Location::Local(std::path::absolute(path)?).parent(),
        Location::S3(..) => location.parent(),
    };
    for manifest in manifests_in(&directory).unwrap_or_default() {
        let is_part = |files: Vec<Location>| files.iter().any(|it| it.name() == location.name());
        ensure!(
            !read(&manifest).is_ok_and(is_part),
            "it is only a part of an AOF; import {manifest} instead"
        );
    }
    Ok(None)
}

fn text_of(manifest: &Location) -> anyhow::Result<Vec<u8>> {
    if let Some(path) = manifest.local() {
        return Ok(encoding::read_bytes(path)?);
    }
    let (file, mut text) = (manifest.open_existing()?, Vec::new());
    ensure!(file.length() <= MAX_BYTES, "it is too large");
    file.reader(ReadAhead::Near).read_to_end(&mut text)?;
    Ok(text)
}

fn read(manifest: &Location) -> anyhow::Result<Vec<Location>> {
    let text = text_of(manifest).with_context(|| format!("cannot read {manifest}"))?;
    let (mut base, mut increments, mut last) = (None, Vec::new(), 0);
    for (index, line) in encoding::lines(&text).enumerate() {
        if matches!(line.trim_ascii(), [] | [b'#', ..]) {
            continue;
        }
        match entry(line, manifest) {
            Some((path, _, b'b')) if base.is_none() => base = Some(path),
            Some((path, sequence, b'i')) if sequence > last => {
                increments.push(path);
                last = sequence;
            }
            // The base file has replaced it.
            Some((_, _, b'h')) => {}
            _ => bail!(
                "{manifest}:{}: the line is malformed, repeated or out of order",
                index + 1
            ),
        }
    }
    let files: Vec<Location> = base.into_iter().chain(increments).collect();
    ensure!(!files.is_empty(), "{manifest} lists no file");
    Ok(files)
}

/// The path, the sequence number and the type of a file.
fn entry(line: &[u8], manifest: &Location) -> Option<(Location, u64, u8)> {
    let words = split_words(line)?;
    let field = |wanted: &[u8]| {
        let mut pairs = words.as_chunks::<2>().0.iter();
        pairs.find_map(|[name, value]| name.eq_ignore_ascii_case(wanted).then_some(value))
    };
    let name = field(b"file").filter(|name| !name.contains(&b'/'))?;
    let sequence = str::from_utf8(field(b"seq")?).ok()?.parse().ok()?;
    Some((
        manifest.parent().join(OsStr::from_bytes(name)),
        sequence,
        *field(b"type")?.first()?,
    ))
}
