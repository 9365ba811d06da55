//! A test harness with one node and one connection. It dispatches a command line and renders the reply as text.

pub(super) mod intents;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::Registry;
use super::dispatch::{Dispatch, Ended};
use super::elsewhere::Alone;
use crate::config::{Config, Engine};
use crate::engine::keyspace::expiry::reap_due;
use crate::engine::storage::wal::patches::Parts;
use crate::engine::{Incoming, Locked, WriteBatch};
use crate::env::Clock;
use crate::node::Node;
use crate::node::status::stats::WorkerStats;
use crate::resp::{Limits, Progress, Request, RequestReader, Value};
use crate::session::{ClientHandle, Session};
use crate::store::log::{Body, DeltaRef, Entries, EntryKind};
use crate::types::{ActorIndex, MAX_BULK_BYTES};

thread_local! {
    /// Extends the time limit of scripts, so that a busy machine stops none.
    pub(super) static SCRIPT_GRACE: Cell<Duration> = const { Cell::new(Duration::from_secs(20)) };
}

/// For a test of the time limit: this thread's scripts stop after a second.
pub(super) fn stop_scripts_on_time() {
    SCRIPT_GRACE.set(Duration::ZERO);
}

/// A node with one connection and a manual clock.
pub(super) struct Bench {
    pub(super) node: Arc<Node>,
    pub(super) session: Session,
    time: Arc<AtomicU64>,
    /// How long before each command its worker has read the clock.
    pub(super) delay_ms: u64,
    pub(super) write_batch: WriteBatch,
    pub(super) stats: Arc<WorkerStats>,
}

impl Bench {
    /// An empty node with the memory engine.
    pub(super) fn new() -> Self {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        Self::of(config)
    }

    /// A node with this configuration, 16 partitions, and a time limit of one second for scripts.
    pub(super) fn of(mut config: Config) -> Self {
        config.cluster.partitions = 16;
        config.client.script_timeout_ms = 1_000;
        let time = Arc::new(AtomicU64::new(1_700_000_000_000));
        let node = Node::open(config, Clock::Manual(Arc::clone(&time))).expect("it opens");
        super::enable_merge_functions(&node);
        let nowhere = "127.0.0.1:1".parse().expect("an address");
        let handle = ClientHandle::new(1, nowhere, nowhere, 0, 0);
        let mut write_batch = WriteBatch::unlogged();
        write_batch.parts = Parts::of(&node.keyspace.chains);
        Self {
            node,
            session: Session::new(Arc::new(handle), true),
            time,
            delay_ms: 0,
            write_batch,
            stats: Arc::new(WorkerStats::new(Registry::get().len())),
        }
    }

    /// Advances the clock.
    pub(super) fn pass(&self, millis: u64) {
        self.time.fetch_add(millis, Ordering::Relaxed);
    }

    /// Removes expired hash fields as the seat does, and returns how many. A hash that ends counts as one.
    pub(super) fn reclaim_fields(&mut self) -> usize {
        self.reclaim_fields_after(0)
    }

    /// Like [`Self::reclaim_fields`], with a grace period for counters.
    pub(super) fn reclaim_fields_after(&mut self, grace_ms: u64) -> usize {
        let (node, now, mut due) = (&self.node, self.node.clock.wall(), Vec::new());
        reap_due(
            &node.keyspace,
            &mut self.write_batch,
            now,
            100,
            &mut due,
            &**node,
        );
        let mut removed = 0;
        for one in due {
            let mut keys = Locked::new(&node.keyspace, one.database, now, &mut self.write_batch);
            keys.locks.lock_at(one.partition);
            removed += loop {
                match keys
                    .reaper()
                    .reclaim_fields(&one.key, usize::MAX, &|_| grace_ms)
                {
                    Some(count) => break count,
                    None => keys
                        .loads()
                        .read_in_place(node.disk.as_deref(), one.database, &one.key)
                        .expect("it is readable"),
                }
            };
        }
        removed
    }

    /// Two empty nodes that exchange their writes only when the test requests it.
    pub(super) fn apart() -> [Self; 2] {
        let mut pair = [Self::new(), Self::new()];
        for bench in &mut pair {
            bench.write_batch.logged = true;
        }
        pair
    }

    /// Merges each node's new writes into the other.
    pub(super) fn meet([a, b]: &mut [Self; 2]) {
        let (from_a, from_b) = (a.write_batch.log.clone(), b.write_batch.log.clone());
        b.merge_log(&from_a, a);
        a.merge_log(&from_b, b);
        for bench in [a, b] {
            bench.write_batch.log.clear();
        }
    }

    /// Merges the log entries that `from` has written.
    pub(super) fn merge_log(&mut self, log: &[u8], from: &Self) {
        let keyspace = &self.node.keyspace;
        let theirs = from.node.keyspace.actors.lock().clone();
        let actors: Vec<ActorIndex> = (0..)
            .map_while(|index| theirs.actor(ActorIndex(index)))
            .map(|actor| keyspace.actors.lock().intern(actor).0)
            .collect();
        for entry in Entries::new(log) {
            let entry = entry.expect("a batched entry");
            let (key, record, is_delta) = match entry.body {
                Body::Record { key, record, .. } => (key, record, false),
                // These entries are local and are not replicated.
                Body::Opaque(_) if entry.kind == EntryKind::BESIDE => continue,
                Body::Opaque(bytes) => {
                    let delta = DeltaRef::parse(bytes).expect("a delta");
                    (delta.key, delta.delta, true)
                }
            };
            let incoming = Incoming {
                place: keyspace.place(key),
                key,
                record,
                actors: &actors,
            };
            let now = self.node.clock.wall();
            let mut locked =
                Locked::new(keyspace, self.session.database, now, &mut self.write_batch);
            locked.locks.lock_all();
            let taken = if is_delta && crate::record::Patch::is(record) {
                locked.replica().absorb_patch(&incoming)
            } else if is_delta {
                locked.replica().absorb_delta(&incoming)
            } else {
                locked.replica().absorb_at_once(&incoming)
            };
            taken.expect("a batched entry decodes");
        }
    }

    /// Runs a space-separated command, where `''` is an empty argument. Renders the reply as `+OK`, `-ERR ...`, `:1`,
    /// `nil`, `[a, b]`, or the content of a bulk string.
    pub(super) fn run(&mut self, line: &str) -> String {
        let words = line
            .split_whitespace()
            .map(|word| if word == "''" { "" } else { word });
        self.run_words(&words.collect::<Vec<_>>())
    }

    /// Like `run`, for arguments that contain spaces.
    pub(super) fn run_words(&mut self, words: &[&str]) -> String {
        let bytes: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let out = self.run_bytes(&bytes);
        let (text, rest) = render(&out);
        assert!(rest.is_empty(), "one reply to {words:?}: {out:?}");
        text
    }

    /// Runs a command with binary arguments, and returns the raw reply.
    pub(super) fn run_bytes(&mut self, words: &[&[u8]]) -> Vec<u8> {
        let (ended, out) = self.end(words);
        assert_eq!(ended, Ended::Replied, "{words:?}");
        out
    }

    /// Dispatches a command, and returns its outcome and raw output.
    pub(super) fn end(&mut self, words: &[&[u8]]) -> (Ended, Vec<u8>) {
        let mut wire = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            wire.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            wire.extend_from_slice(word);
            wire.extend_from_slice(b"\r\n");
        }
        let (mut reader, mut request) = (RequestReader::new(), Request::new());
        let limits = Limits::trusted(MAX_BULK_BYTES);
        let read = reader.next(&wire, &limits, &mut request);
        assert!(matches!(read, Ok(Progress::Complete { .. })), "{read:?}");
        let mut dispatch = Dispatch::<Alone> {
            elsewhere: None,
            node: &self.node,
            batch: &mut self.write_batch,
            stats: &self.stats,
            now: crate::types::WallMs(self.node.clock.wall().0 - self.delay_ms),
            instant: self.node.clock.now(),
        };
        let mut out = Vec::new();
        let ended = dispatch.execute(&mut self.session, request.argv(&wire), &mut out);
        (ended, out)
    }

    /// Runs each line and compares its reply.
    pub(super) fn check(&mut self, expected: &[(&str, &str)]) {
        for (line, reply) in expected {
            assert_eq!(self.run(line), *reply, "{line}");
        }
    }
}

/// Renders one RESP2 reply, and returns the remaining bytes too.
pub(super) fn render(bytes: &[u8]) -> (String, &[u8]) {
    fn text(value: &Value) -> String {
        match value {
            Value::Simple(line) => format!("+{line}"),
            Value::Error(line) => format!("-{line}"),
            Value::Integer(number) => format!(":{number}"),
            Value::Null => "nil".to_owned(),
            Value::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            Value::Array(items) => format!(
                "[{}]",
                items.iter().map(text).collect::<Vec<_>>().join(", ")
            ),
            Value::Other(_) | Value::Map(_) => panic!("no RESP2 reply: {value:?}"),
        }
    }
    let mut rest = bytes;
    let value = crate::resp::ReplyDecoder::with_depth(usize::MAX).take(&mut rest);
    (text(&value.expect("a reply")), rest)
}

/// Checks a merge of concurrent writes. Two nodes share the writes in `before`, then run `one` and `other`
/// independently. After merging, both must reply as in `shown`, whichever node ran `before`.
pub(super) fn apart(before: &[&str], one: &[&str], other: &[&str], shown: &[(&str, &str)]) {
    for swapped in [false, true] {
        let mut pair = Bench::apart();
        for line in before {
            pair[usize::from(swapped)].run(line);
        }
        Bench::meet(&mut pair);
        // The writes in `other` have later timestamps.
        for ((bench, lines), later) in pair.iter_mut().zip([one, other]).zip([5, 10]) {
            bench.pass(later);
            for line in lines {
                let reply = bench.run(line);
                assert!(!reply.starts_with("-ERR"), "{line}: {reply}");
            }
        }
        Bench::meet(&mut pair);
        for bench in &mut pair {
            bench.check(shown);
        }
        // Merging again changes nothing.
        Bench::meet(&mut pair);
        for bench in &mut pair {
            bench.check(shown);
        }
    }
}
