//! The model: our own single node, with a manual clock. It can return to an earlier state, through DUMP and RESTORE.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dynamo::commands::Registry;
use dynamo::commands::dispatch::{Dispatch, Ended};
use dynamo::commands::elsewhere::Alone;
use dynamo::config::{Config, Engine};
use dynamo::env::Clock;
use dynamo::env::net::simulated::NOWHERE;
use dynamo::node::status::stats::WorkerStats;
use dynamo::node::{Node, WriteBatch};
use dynamo::resp::{Limits, Progress, RequestReader};
use dynamo::session::{ClientHandle, Session};
use dynamo::types::MAX_BULK_BYTES;

use super::reply::{EPOCH_MS, Value};
use super::request::{Form, Request, Words, encode, load_code, words};

pub(super) const DATABASES: usize = 2;

/// What one key holds.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Content {
    payload: Vec<u8>,
    pub(super) deadline: Option<i64>,
}

/// Names the contents of all keys at a time. Equal states have equal names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct State {
    contents: usize,
    pub(super) time_ms: u64,
}

impl State {
    pub(super) fn has_contents_of(self, other: Self) -> bool {
        self.contents == other.contents
    }

    pub(super) const EMPTY: Self = Self {
        contents: 0,
        time_ms: 0,
    };
}

pub(super) struct Model {
    node: Arc<Node>,
    session: Session,
    clock: Arc<AtomicU64>,
    write_batch: WriteBatch,
    stats: WorkerStats,
    keys: Vec<String>,
    /// Each has the keys of one database after the other.
    contents: Vec<Vec<Option<Content>>>,
    numbers: BTreeMap<Vec<Option<Content>>, usize>,
    /// The state that the node is in.
    current: State,
    /// How often it has run a request or let time pass.
    pub(super) runs: usize,
}

impl Model {
    pub(super) fn new(keys: Vec<String>) -> Self {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        config.cluster.partitions = 1;
        config.client.databases = 2;
        let clock = Arc::new(AtomicU64::new(EPOCH_MS));
        let empty = vec![None; DATABASES * keys.len()];
        let mut model = Self {
            node: Node::open(config, Clock::Manual(Arc::clone(&clock))).unwrap(),
            session: Session::new(Arc::new(ClientHandle::new(1, NOWHERE, NOWHERE, 0, 0)), true),
            clock,
            write_batch: WriteBatch::unlogged(),
            stats: WorkerStats::new(Registry::get().len()),
            keys,
            contents: vec![empty.clone()],
            numbers: BTreeMap::from([(empty, 0)]),
            current: State::EMPTY,
            runs: 0,
        };
        load_code()
            .iter()
            .for_each(|command| drop(model.must(command)));
        model
    }

    pub(super) fn run(&mut self, command: &Words) -> Value {
        let wire = encode(std::slice::from_ref(command));
        let mut request = dynamo::resp::Request::new();
        let read = RequestReader::new().next(&wire, &Limits::trusted(MAX_BULK_BYTES), &mut request);
        assert!(matches!(read, Ok(Progress::Complete { .. })), "{read:?}");
        let mut dispatch = Dispatch::<Alone> {
            elsewhere: None,
            node: &self.node,
            stage: &mut self.write_batch,
            stats: &self.stats,
            now: self.node.clock.wall(),
            instant: self.node.clock.now(),
        };
        let mut output = Vec::new();
        let ended = dispatch.execute(&mut self.session, request.argv(&wire), &mut output);
        assert_eq!(ended, Ended::Replied, "{}", wire.escape_ascii());
        Value::take(&mut output).unwrap()
    }

    fn must(&mut self, command: &Words) -> Value {
        let reply = self.run(command);
        assert!(
            !reply.is_error(""),
            "{}: {reply}",
            command[0].escape_ascii()
        );
        reply
    }

    fn select(&mut self, database: usize) {
        self.must(&words(&format!("SELECT {database}")));
    }

    /// Runs a request in a state. Returns its normalized reply and the next state.
    pub(super) fn apply(
        &mut self,
        state: State,
        database: usize,
        request: &Request,
    ) -> (Value, State) {
        self.restore(state);
        self.select(database);
        // A blocking command takes effect at a moment when it does not block, as in an EXEC.
        let blocks = request.form == Form::Alone && request.calls[0].command.waits;
        let form = if blocks { Form::Exec } else { request.form };
        let commands = Request {
            form,
            ..request.clone()
        }
        .commands();
        let mut reply = commands
            .iter()
            .fold(Value::Nil, |_, command| self.run(command));
        if blocks {
            reply = reply.items()[0].clone();
        }
        // The search keeps track of watched keys, because a restore would change them.
        self.must(&words("UNWATCH"));
        request.normalize(&mut reply);
        if request.may_write() {
            self.save();
        }
        (reply, self.current)
    }

    /// The state at another time. At a later one, keys and fields may have expired.
    pub(super) fn advance(&mut self, state: State, time_ms: u64) -> State {
        if time_ms == state.time_ms {
            return state;
        }
        self.restore(state);
        self.clock.store(EPOCH_MS + time_ms, Ordering::Relaxed);
        self.current.time_ms = time_ms;
        self.save();
        self.current
    }

    pub(super) fn content(&self, state: State, database: usize, key: usize) -> Option<&Content> {
        self.contents[state.contents][database * self.keys.len() + key].as_ref()
    }

    fn save(&mut self) {
        let mut contents = Vec::new();
        for database in 0..DATABASES {
            self.select(database);
            for key in self.keys.clone() {
                let Value::Bulk(payload) = self.must(&words(&format!("DUMP {key}"))) else {
                    contents.push(None);
                    continue;
                };
                let deadline = match self.must(&words(&format!("PEXPIRETIME {key}"))) {
                    Value::Integer(deadline @ 0..) => Some(deadline),
                    _ => None,
                };
                contents.push(Some(Content { payload, deadline }));
            }
        }
        self.current.contents = *self.numbers.entry(contents).or_insert_with_key(|contents| {
            self.contents.push(contents.clone());
            self.contents.len() - 1
        });
    }

    fn restore(&mut self, state: State) {
        self.runs += 1;
        if self.current == state {
            return;
        }
        // RESTORE would drop a key in the last millisecond of its life.
        self.clock.store(EPOCH_MS, Ordering::Relaxed);
        self.must(&words("FLUSHALL"));
        for (slot, content) in self.contents[state.contents]
            .clone()
            .into_iter()
            .enumerate()
        {
            if let Some(Content { payload, deadline }) = content {
                self.select(slot / self.keys.len());
                let key = &self.keys[slot % self.keys.len()];
                let head = words(&format!("RESTORE {key} {}", deadline.unwrap_or(0)));
                self.must(&[head, vec![payload], words("ABSTTL")].concat());
            }
        }
        self.clock
            .store(EPOCH_MS + state.time_ms, Ordering::Relaxed);
        self.current = state;
    }
}
