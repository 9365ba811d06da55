//! MIGRATE: dumps keys at their seats, restores them on another server, and deletes those that have not changed since.
//!
//! No lock is held while the connection waits for that server. Each delete is a transaction that watches its key from
//! before the dump.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use super::replies::{Told, error, lost, request};
use crate::commands::generic::migrate::Migration;
use crate::env::net::Stream;
use crate::resp::OwnedArgv;
use crate::server::connection::Connection;
use crate::session::Watched;
use crate::types::{Database, WallMs};

/// Keys whose payloads are in memory together.
const KEYS_AT_ONCE: usize = 64;

/// The timeout applies to each write of this many bytes.
const WRITE_BYTES: usize = 64 << 10;

/// The longest reply of the target.
const LINE_BYTES: u64 = 64 << 10;

const CANNOT_CONNECT: &str = "IOERR error or timeout connecting to the client";
const CANNOT_WRITE: &str = "IOERR error or timeout writing to target instance";
const CANNOT_READ: &str = "IOERR error or timeout reading to target instance";
const CHANGED: &str = "TRYAGAIN a key changed during MIGRATE; the target has its older value, so retry with \
    REPLACE or delete it there";

/// The connection to the other server. Errors are the client's reply.
struct Target {
    stream: BufReader<Stream>,
    timeout: Duration,
}

impl Target {
    /// Connects, logs in and selects the database.
    async fn open(call: &Migration<'_>) -> Result<Self, Told> {
        let stream = match timeout(call.timeout, Stream::connect(&call.address)).await {
            Ok(Ok(stream)) => BufReader::new(stream),
            // Redis notices a refusal only when it writes.
            Ok(Err(failure)) if failure.kind() == io::ErrorKind::ConnectionRefused => {
                return Err(error(CANNOT_WRITE));
            }
            Ok(Err(_)) | Err(_) => return Err(error(CANNOT_CONNECT)),
        };
        let timeout = call.timeout;
        let mut target = Self { stream, timeout };
        if !call.credentials.is_empty() {
            let words = [&[&b"AUTH"[..]], call.credentials.as_slice()].concat();
            target.send(&request(&words)).await?;
            target.receive().await??;
        }
        target.send(&request(&[b"SELECT", call.database])).await?;
        target.receive().await??;
        Ok(target)
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<(), Told> {
        for piece in bytes.chunks(WRITE_BYTES) {
            let written = timeout(self.timeout, self.stream.write_all(piece)).await;
            written
                .ok()
                .and_then(Result::ok)
                .ok_or_else(|| error(CANNOT_WRITE))?;
        }
        Ok(())
    }

    /// Reads one reply. The inner error: the target has refused that request.
    async fn receive(&mut self) -> Result<Result<(), Told>, Told> {
        let (mut line, mut limited) = (Vec::new(), (&mut self.stream).take(LINE_BYTES));
        // A failed read leaves the line without its end.
        let _ = timeout(self.timeout, limited.read_until(b'\n', &mut line)).await;
        match line.strip_suffix(b"\r\n") {
            Some(b"+OK") => Ok(Ok(())),
            Some([b'-', text @ ..]) => {
                let text = String::from_utf8_lossy(text).replace('\r', " ");
                Ok(Err(error(&format!(
                    "ERR Target instance replied with error: {text}"
                ))))
            }
            _ => Err(error(CANNOT_READ)),
        }
    }
}

/// What a MIGRATE has come to so far.
#[derive(Default)]
struct Progress {
    /// `None` until a key was found.
    target: Option<Target>,
    /// The first error that concerns only one key. The other keys are moved all the same.
    refusal: Option<Told>,
}

impl Connection {
    /// Runs MIGRATE, and returns its reply.
    pub(super) async fn migrate_keys(&mut self, words: &[Box<[u8]>]) -> Told {
        let words = OwnedArgv::from_words(words.iter().map(|word| &**word));
        let own = std::mem::take(&mut self.session.watched);
        let outcome = match Migration::read(words.argv()) {
            Ok(call) => self.migrate_all(&call).await,
            Err(refusal) => Err(error(&refusal.to_string())),
        };
        self.session.watched = own;
        if let Err(Told::Error(line)) = &outcome {
            let text = String::from_utf8_lossy(line.get(1..).unwrap_or_default());
            self.worker.node.stats.error(&text);
        }
        outcome.map_or_else(|refusal| refusal, |text| Told::Simple(text.into()))
    }

    async fn migrate_all(&mut self, call: &Migration<'_>) -> Result<&'static str, Told> {
        let mut progress = Progress::default();
        for keys in call.keys.chunks(KEYS_AT_ONCE) {
            self.migrate_some(call, keys, &mut progress).await?;
        }
        let done = progress.target.map_or("NOKEY", |_| "OK");
        progress.refusal.map_or(Ok(done), Err)
    }

    async fn migrate_some(
        &mut self,
        call: &Migration<'_>,
        keys: &[&[u8]],
        progress: &mut Progress,
    ) -> Result<(), Told> {
        let database = self.session.database;
        let named: Vec<(Database, &[u8])> = keys.iter().map(|key| (database, *key)).collect();
        let (mut requests, mut sent) = (Vec::new(), Vec::new());
        for watched in self.watched(&named).await? {
            if let Some((restore, expiry)) =
                self.restore_request(&watched.key, call.replaces).await?
            {
                requests.extend(restore);
                sent.push((watched, expiry));
            }
        }
        if sent.is_empty() {
            return Ok(());
        }
        let target = match &mut progress.target {
            Some(target) => target,
            closed => closed.insert(Target::open(call).await?),
        };
        target.send(&requests).await?;
        for (watched, expiry) in sent {
            let moved = match target.receive().await? {
                Ok(()) if !call.copies => self.delete_unchanged(watched, expiry).await,
                restored => restored,
            };
            progress.refusal = progress.refusal.take().or(moved.err());
        }
        Ok(())
    }

    /// The RESTORE that creates a key on the target, and when the key expires. `None`: the key does not exist.
    async fn restore_request(
        &mut self,
        key: &[u8],
        replaces: bool,
    ) -> Result<Option<(Vec<u8>, Option<WallMs>)>, Told> {
        let began = self.worker.node.clock.wall();
        let replies = self.exec_of(&[&[b"PTTL", key], &[b"DUMP", key]]).await?;
        let (ttl, payload) = match replies.as_slice() {
            [_, Told::Bulk(None)] => return Ok(None),
            // To RESTORE, 0 means that there is no TTL.
            [Told::Integer(-1), Told::Bulk(Some(payload))] => (0, payload),
            [Told::Integer(ttl), Told::Bulk(Some(payload))] => ((*ttl).max(1), payload),
            _ => return Err(lost()),
        };
        let expiry = (ttl > 0).then(|| WallMs(began.0.saturating_add_signed(ttl)));
        let ttl = ttl.to_string();
        let mut words: Vec<&[u8]> = vec![b"RESTORE", key, ttl.as_bytes(), payload];
        words.extend(replaces.then_some(&b"REPLACE"[..]));
        Ok(Some((request(&words), expiry)))
    }

    async fn delete_unchanged(
        &mut self,
        watched: Watched,
        expiry: Option<WallMs>,
    ) -> Result<(), Told> {
        let key = watched.key.clone();
        self.session.watched = vec![watched];
        let is_deleted = !self.exec_of(&[&[b"DEL", &key]]).await?.is_empty();
        // A key that has expired needs no delete. One that another client has deleted or emptied has changed.
        let has_expired = expiry.is_some_and(|at| at <= self.worker.node.clock.wall());
        if is_deleted
            || has_expired && self.exec_of(&[&[b"EXISTS", &key]]).await? == [Told::Integer(0)]
        {
            return Ok(());
        }
        Err(error(CHANGED))
    }

    /// Runs commands in MULTI, and returns their replies. There are none if a watched key has changed.
    async fn exec_of(&mut self, commands: &[&[&[u8]]]) -> Result<Vec<Told>, Told> {
        let mut requests = vec![request(&[b"MULTI"])];
        requests.extend(commands.iter().map(|words| request(words)));
        requests.push(request(&[b"EXEC"]));
        let mut replies = self.run_in(self.session.database, requests).await;
        let is_error = |reply: &&Told| matches!(reply, Told::Error(_));
        if let Some(refusal) = replies.iter().find(is_error) {
            return Err(refusal.clone());
        }
        let Some(Told::Array(results)) = replies.pop() else {
            return Err(lost());
        };
        let refusal = results.iter().find(is_error).cloned();
        refusal.map_or(Ok(results), Err)
    }
}
