//! A node and one connection to it, for tests of commands: a line of words goes
//! through the dispatcher, its reply comes back as text.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Registry;
use super::dispatch::{Dispatch, Ended};
use super::elsewhere::Alone;
use crate::config::{Config, Engine};
use crate::env::Clock;
use crate::node::keyspace::expiry::reap_due;
use crate::node::status::stats::WorkerStats;
use crate::node::{Incoming, Locked, Node, Stage};
use crate::resp::{Limits, Progress, Request, RequestReader, Value};
use crate::session::{ClientHandle, Session};
use crate::store::log::{Body, DeltaRef, Entries, EntryKind};
use crate::types::{ActorIndex, MAX_BULK_BYTES};

/// A node with one connection, its clock moved by hand.
pub(super) struct Bench {
    pub(super) node: Arc<Node>,
    pub(super) session: Session,
    time: Arc<AtomicU64>,
    pub(super) stage: Stage,
    pub(super) stats: Arc<WorkerStats>,
}

impl Bench {
    /// An empty node with the memory engine.
    pub(super) fn new() -> Self {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        Self::of(config)
    }

    /// A node as it is configured, with few partitions.
    pub(super) fn of(mut config: Config) -> Self {
        config.cluster.partitions = 16;
        let time = Arc::new(AtomicU64::new(1_700_000_000_000));
        let node = Node::open(config, Clock::Manual(Arc::clone(&time))).expect("it opens");
        super::enable_merge_functions(&node);
        let nowhere = "127.0.0.1:1".parse().expect("an address");
        let handle = ClientHandle::new(1, nowhere, nowhere, 0, 0);
        Self {
            node,
            session: Session::new(Arc::new(handle), true),
            time,
            stage: Stage::unlogged(),
            stats: Arc::new(WorkerStats::new(Registry::get().len())),
        }
    }

    /// Lets milliseconds pass.
    pub(super) fn pass(&self, millis: u64) {
        self.time.fetch_add(millis, Ordering::Relaxed);
    }

    /// Removes expired hash fields as the seat does, and returns how many. A hash that ends counts as one.
    pub(super) fn reclaim_fields(&mut self) -> usize {
        let (node, now, mut due) = (&self.node, self.node.clock.wall(), Vec::new());
        reap_due(&node.keyspace, &mut self.stage, now, 100, &mut due);
        let mut removed = 0;
        for one in due {
            let mut keys = Locked::new(&node.keyspace, one.database, now, &mut self.stage);
            keys.lock_at(one.partition);
            removed += loop {
                match keys.reclaim_fields(&one.key, usize::MAX) {
                    Some(count) => break count,
                    None => keys
                        .read_in_place(node, one.database, &one.key)
                        .expect("it is readable"),
                }
            };
        }
        removed
    }

    /// Two empty nodes that hear of each other's writes only when told to.
    pub(super) fn apart() -> [Self; 2] {
        let mut pair = [Self::new(), Self::new()];
        for bench in &mut pair {
            bench.stage.logged = true;
        }
        pair
    }

    /// Each of two nodes takes in what the other has written since the last time.
    pub(super) fn meet([a, b]: &mut [Self; 2]) {
        let (from_a, from_b) = (a.stage.log.clone(), b.stage.log.clone());
        b.take_in(&from_a, a);
        a.take_in(&from_b, b);
        for bench in [a, b] {
            bench.stage.log.clear();
        }
    }

    /// Takes in what another has staged.
    pub(super) fn take_in(&mut self, log: &[u8], from: &Self) {
        let keyspace = &self.node.keyspace;
        let theirs = from.node.keyspace.actors.lock().clone();
        let actors: Vec<ActorIndex> = (0..)
            .map_while(|index| theirs.actor(ActorIndex(index)))
            .map(|actor| keyspace.actors.lock().intern(actor).0)
            .collect();
        for entry in Entries::new(log) {
            let entry = entry.expect("what was staged");
            let (key, record, is_delta) = match entry.body {
                Body::Record { key, record, .. } => (key, record, false),
                // For this node's log alone.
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
            let mut locked = Locked::new(keyspace, self.session.database, now, &mut self.stage);
            locked.lock_all();
            let taken = if is_delta {
                locked.absorb_delta(&incoming)
            } else {
                locked.absorb_at_once(&incoming)
            };
            taken.expect("what was staged decodes");
        }
    }

    /// Runs words apart by blanks, `''` standing for the empty one, and renders the reply: `+OK`,
    /// `-ERR ...`, `:1`, `nil`, `[a, b]`, and the bytes of a bulk string as they are.
    pub(super) fn run(&mut self, line: &str) -> String {
        let words = line
            .split_whitespace()
            .map(|word| if word == "''" { "" } else { word });
        self.run_words(&words.collect::<Vec<_>>())
    }

    /// The same for words that hold blanks.
    pub(super) fn run_words(&mut self, words: &[&str]) -> String {
        let bytes: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let out = self.run_bytes(&bytes);
        let (text, rest) = render(&out);
        assert!(rest.is_empty(), "one reply to {words:?}: {out:?}");
        text
    }

    /// The same for words of any bytes; the reply as it is written.
    pub(super) fn run_bytes(&mut self, words: &[&[u8]]) -> Vec<u8> {
        let (ended, out) = self.end(words);
        assert_eq!(ended, Ended::Replied, "{words:?}");
        out
    }

    /// What became of a command, and what it wrote.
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
            stage: &mut self.stage,
            stats: &self.stats,
            now: self.node.clock.wall(),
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

/// One RESP2 reply as text, and what stands behind it.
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
    let (value, length) = Value::parse(bytes).expect("a reply");
    (text(&value), &bytes[length..])
}

/// Two nodes that agree on what `before` has done part; each does its own; when they have met, both show the
/// same. Whichever of the two made the beginning, and whichever is asked first.
pub(super) fn apart(before: &[&str], one: &[&str], other: &[&str], shown: &[(&str, &str)]) {
    for swapped in [false, true] {
        let mut pair = Bench::apart();
        for line in before {
            pair[usize::from(swapped)].run(line);
        }
        Bench::meet(&mut pair);
        // The other's writes are the later ones.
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
        // Nothing changes by hearing it again, and both count on from there.
        Bench::meet(&mut pair);
        for bench in &mut pair {
            bench.check(shown);
        }
    }
}
