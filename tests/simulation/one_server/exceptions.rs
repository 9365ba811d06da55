//! Where a cluster may differ from one server. Each exception is one rule here, and one sentence of the manual.
//!
//! The rules turn a history into the steps that the search must put in order. Without them, a request is one step.

use dynamo::commands::{Broadcast, Group, Join, Plan, Scan};

use super::features::{Eviction, Features};
use super::history::{Ending, Exchange};
use super::reply::{Comparison, Value};
use super::request::{Call, Form, KeySet, Request, key_number};
use super::search::{Evictable, Step};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exception {
    AtomicPerKey,
    PartitionsRunConcurrently,
    ScansAreNotIsolated,
    ScansCanBeStale,
    FlushDividesExec,
    ScriptsCannotFlush,
    SwapDbIsRefused,
    KeysAreEvicted,
    BlockedClientsTakeTurns,
    ClockIsReadEarly,
}

/// The page and the sentence of each exception.
const MANUAL: [(Exception, &str, &str); 10] = [
    (
        Exception::AtomicPerKey,
        "consistency.md",
        "MGET, MSET, DEL, UNLINK, EXISTS and TOUCH are atomic per key",
    ),
    (
        Exception::PartitionsRunConcurrently,
        "consistency.md",
        "Others run concurrently, so another client can see a later one first",
    ),
    (
        Exception::ScansAreNotIsolated,
        "consistency.md",
        "SCAN, KEYS, DBSIZE and RANDOMKEY are not isolated",
    ),
    (
        Exception::ScansCanBeStale,
        "strong.md",
        "SCAN and KEYS are not linearizable",
    ),
    (
        Exception::FlushDividesExec,
        "consistency.md",
        "A flush divides an EXEC",
    ),
    (
        Exception::ScriptsCannotFlush,
        "scripts.md",
        "A script cannot flush a database",
    ),
    (
        Exception::SwapDbIsRefused,
        "compatibility.md",
        "| SWAPDB | different | Only on a single node",
    ),
    (
        Exception::KeysAreEvicted,
        "configuration.md",
        "Strong keys are never evicted",
    ),
    (
        Exception::BlockedClientsTakeTurns,
        "compatibility.md",
        "an element is briefly visible before the blocked client receives it",
    ),
    (
        Exception::ClockIsReadEarly,
        "consistency.md",
        "A transaction can read the clock before its turn",
    ),
];

/// All or part of a request, with the reply that it must get. `None`: its outcome is unknown.
#[derive(Clone)]
struct Part {
    database: usize,
    request: Request,
    reply: Option<Value>,
}

/// Parts that run in any order. If the reply does not show how it divides among them, each way is an alternative.
struct Stage(Vec<Vec<Part>>);

impl From<Part> for Stage {
    fn from(part: Part) -> Self {
        Self(vec![vec![part]])
    }
}

impl Part {
    /// The reply to each call.
    fn replies(&self) -> Vec<Option<Value>> {
        match (self.request.form, &self.reply) {
            (Form::Alone, reply) => vec![reply.clone()],
            (_, Some(Value::Array(replies))) => replies.iter().cloned().map(Some).collect(),
            _ => vec![None; self.request.calls.len()],
        }
    }

    /// The same request with other calls.
    fn with(&self, calls: Vec<(Call, Option<Value>)>) -> Self {
        let (calls, replies): (Vec<_>, Vec<_>) = calls.into_iter().unzip();
        let replies: Option<Vec<_>> = replies.into_iter().collect();
        Self {
            database: self.database,
            reply: match self.request.form {
                Form::Alone => replies.and_then(|mut it| it.pop()),
                _ => replies.map(Value::Array),
            },
            request: Request {
                form: self.request.form,
                calls,
            },
        }
    }

    /// Takes a part of an EXEC as a request of its own, which can fail. `None`: it has no effect.
    fn ended_alone(mut self) -> Option<Self> {
        let endings = self
            .replies()
            .into_iter()
            .flatten()
            .map(|it| Ending::of(vec![it]));
        match endings
            .into_iter()
            .find(|it| !matches!(it, Ending::Reply(_)))
        {
            Some(Ending::Refused(_)) => return None,
            Some(_) => self.reply = None,
            None => {}
        }
        Some(self)
    }

    /// As on one server, a blocking XREADGROUP can create its consumer long before it reads.
    fn new_consumers(&self) -> Option<Stage> {
        let Call { command, words, .. } = &self.request.calls[0];
        let blocks = self.request.form == Form::Alone
            && command.spec.name == "xreadgroup"
            && words.iter().any(|it| it == b"BLOCK");
        let create = |key: &Vec<u8>| {
            let names = [key, &words[2], &words[3]].map(|it| it.escape_ascii().to_string());
            let call = Call::exact(&format!("XGROUP CREATECONSUMER {}", names.join(" ")));
            Self::alone(self.database, call, None)
        };
        let keys = words.iter().filter(|it| key_number(it).is_some());
        blocks.then(|| Stage(vec![keys.map(create).collect()]))
    }

    fn alone(database: usize, call: Call, reply: Option<Value>) -> Self {
        Self {
            database,
            request: call.into(),
            reply,
        }
    }
}

fn is_flush(call: &Call) -> bool {
    matches!(
        call.command.spec.plan,
        Plan::Broadcast(Broadcast::FlushAll | Broadcast::FlushDb)
    )
}

pub(super) struct Rules {
    pub(super) features: Features,
    pub(super) key_count: usize,
}

impl Rules {
    fn allows(&self, exception: Exception) -> bool {
        let features = &self.features;
        match exception {
            Exception::PartitionsRunConcurrently => !features.has_strict_pipelines,
            Exception::ScansCanBeStale => features.has_faults,
            Exception::KeysAreEvicted => features.eviction.is_some() && !features.is_strong,
            _ => true,
        }
    }

    pub(super) fn evictable(&self) -> Evictable {
        match self.features.eviction {
            _ if !self.allows(Exception::KeysAreEvicted) => Evictable::None,
            Some(Eviction::Volatile) => Evictable::WithTtl,
            _ => Evictable::All,
        }
    }

    /// The keys in the partitions of these keys.
    fn neighbours(&self, keys: KeySet) -> KeySet {
        let all = || 0..self.key_count;
        let is_near =
            |key: &usize| all().any(|it| keys.has(it) && self.features.share_partition(it, *key));
        all().filter(is_near).collect()
    }

    fn spans_partitions(&self, keys: KeySet) -> bool {
        let mut named = (0..self.key_count).filter(|key| keys.has(*key));
        let first = named.next();
        named.any(|key| first.is_some_and(|first| !self.features.share_partition(first, key)))
    }

    /// The history must be sorted by start, and keep the order of each pipeline.
    pub(super) fn steps(&self, history: &[Exchange]) -> Vec<Step> {
        let mut steps: Vec<Step> = Vec::new();
        for (number, exchange) in history.iter().enumerate() {
            if self.has_waited_in_line(exchange, history) {
                continue;
            }
            let of_client = |step: &Step, from_ms| {
                step.from_ms == from_ms && history[step.exchange].client == exchange.client
            };
            let watch = exchange
                .watch_ms
                .and_then(|ms| steps.iter().position(|it| of_client(it, ms)));
            for (position, Stage(alternatives)) in
                self.stages(exchange, history).into_iter().enumerate()
            {
                let (first, count) = (
                    steps.len(),
                    alternatives.iter().map(Vec::len).sum::<usize>(),
                );
                for parts in alternatives {
                    let own = steps.len()..steps.len() + parts.len();
                    for Part {
                        database,
                        request,
                        mut reply,
                    } in parts
                    {
                        let keys = request.keys();
                        let is_earlier = |index: &usize| {
                            let step = &steps[*index];
                            of_client(step, exchange.from_ms)
                                && (step.exchange == number || self.waits_for(keys, step.keys))
                        };
                        let after = (0..first).filter(is_earlier).collect();
                        reply.iter_mut().for_each(|it| request.normalize(it));
                        steps.push(Step {
                            exchange: number,
                            database,
                            request,
                            is_optional: reply.is_none(),
                            may_read_clock_early: self.allows(Exception::ClockIsReadEarly),
                            reply,
                            keys,
                            from_ms: exchange.from_ms,
                            to_ms: if matches!(exchange.ending, Ending::Lost(_)) {
                                u64::MAX
                            } else {
                                exchange.to_ms
                            },
                            after,
                            rivals: (first..first + count)
                                .filter(|it| !own.contains(it))
                                .collect(),
                            watch: watch.filter(|_| position == 0),
                        });
                    }
                }
            }
        }
        steps
    }

    /// Whether a blocking command may have timed out behind another, which had yet to take its element.
    fn has_waited_in_line(&self, exchange: &Exchange, history: &[Exchange]) -> bool {
        let blocks =
            |it: &Exchange| it.request.form == Form::Alone && it.request.calls[0].command.waits;
        let is_rival = |other: &Exchange| {
            other.client != exchange.client
                && blocks(other)
                && other.request.keys().overlaps(exchange.request.keys())
                && other.from_ms < exchange.to_ms
                && (exchange.from_ms < other.to_ms || !matches!(other.ending, Ending::Reply(_)))
        };
        exchange.ending == Ending::Reply(Value::Nil)
            && blocks(exchange)
            && exchange.request.calls[0].command.spec.group != Group::Stream
            && history.iter().any(is_rival)
            && self.allows(Exception::BlockedClientsTakeTurns)
    }

    /// Whether a request on `keys` takes effect after an earlier one of its pipeline.
    fn waits_for(&self, keys: KeySet, earlier: KeySet) -> bool {
        !self.allows(Exception::PartitionsRunConcurrently)
            || self.neighbours(keys).overlaps(earlier)
            || self.spans_partitions(keys)
    }

    fn stages(&self, exchange: &Exchange, history: &[Exchange]) -> Vec<Stage> {
        let reply = match &exchange.ending {
            // An EXEC may abort whenever it watches a key.
            Ending::Reply(Value::Nil) if exchange.watch_ms.is_some() => return Vec::new(),
            Ending::Reply(reply) => Some(reply.clone()),
            Ending::Unknown(_) | Ending::Lost(_) if exchange.request.may_write() => None,
            Ending::Refused(_) | Ending::Unknown(_) | Ending::Lost(_) => return Vec::new(),
        };
        let whole = Part {
            database: exchange.database,
            request: exchange.request.clone(),
            reply,
        };
        let has_run = whole.request.form == Form::Alone
            || matches!(whole.reply, None | Some(Value::Array(_)));
        if !has_run {
            let is_refused = |call| self.is_refused(whole.request.form, call);
            let is_aborted = whole.request.calls.iter().any(is_refused)
                && whole
                    .reply
                    .as_ref()
                    .is_some_and(|it| it.is_error("EXECABORT"));
            return if is_aborted {
                Vec::new()
            } else {
                vec![whole.into()]
            };
        }
        let (form, mut calls) = (whole.request.form, Vec::new());
        for (mut call, mut reply) in whole.request.calls.iter().cloned().zip(whole.replies()) {
            if self.is_refused(form, &call) && reply.as_ref().is_none_or(|it| it.is_error("ERR")) {
                continue;
            }
            if let Plan::Scan(scan) = call.command.spec.plan
                && self.allows(Exception::ScansAreNotIsolated)
            {
                if let Some(reply) = reply.as_ref().filter(|_| form == Form::Alone) {
                    let changing = self.keys_in_transactions(exchange, history);
                    return self
                        .scan(whole.database, scan, reply, changing)
                        .into_iter()
                        .collect();
                }
                // It can also fail alone, for lack of owners or in a script that runs in place.
                (call.comparison, reply) = (Comparison::Ignored, reply.map(|_| Value::Nil));
            } else if let Some(Value::Bulk(id)) = &reply
                && call.command.spec.name == "xadd"
            {
                // The ID depends on the clock. The model checks that it is higher than all earlier ones.
                call.words
                    .iter_mut()
                    .filter(|it| *it == b"*")
                    .for_each(|it| it.clone_from(id));
            }
            calls.push((call, reply));
        }
        if calls.is_empty() {
            Vec::new()
        } else if form == Form::Exec
            && calls.iter().any(|it| is_flush(&it.0))
            && self.allows(Exception::FlushDividesExec)
        {
            // The part before the flush checks the watched keys, even if it is empty.
            if exchange.watch_ms.is_some() && is_flush(&calls[0].0) {
                let reply = whole
                    .reply
                    .as_ref()
                    .map(|_| Value::Status("PONG".to_owned()));
                calls.insert(0, (Call::exact("PING"), reply));
            }
            let parts = calls.chunk_by(|one, next| !is_flush(&one.0) && !is_flush(&next.0));
            parts
                .filter_map(|calls| whole.with(calls.to_vec()).ended_alone())
                .map(Stage::from)
                .collect()
        } else {
            let first = whole.new_consumers();
            first
                .into_iter()
                .chain(self.divide(whole.with(calls)))
                .collect()
        }
    }

    fn is_refused(&self, form: Form, call: &Call) -> bool {
        call.command.spec.plan == Plan::SwapDb && self.allows(Exception::SwapDbIsRefused)
            || is_flush(call)
                && matches!(form, Form::Script(_))
                && self.allows(Exception::ScriptsCannotFlush)
    }

    /// The keys of the writes across partitions that run beside a request.
    fn keys_in_transactions(&self, exchange: &Exchange, history: &[Exchange]) -> KeySet {
        let beside = history
            .iter()
            .filter(|it| it.from_ms <= exchange.to_ms && exchange.from_ms <= it.to_ms);
        let writes = beside
            .filter(|it| it.request.may_write())
            .map(|it| it.request.keys());
        let spread: Vec<KeySet> = writes.filter(|keys| self.spans_partitions(*keys)).collect();
        (0..self.key_count)
            .filter(|key| spread.iter().any(|it| it.has(*key)))
            .collect()
    }

    /// A listing shows each key as it was at a moment of its own. It does not wait for a transaction that has taken
    /// effect in another partition, so it says nothing about the `changing` keys.
    fn scan(&self, database: usize, scan: Scan, reply: &Value, changing: KeySet) -> Option<Stage> {
        let (listed, is_complete) = match (scan, reply) {
            _ if self.allows(Exception::ScansCanBeStale) => return None,
            (Scan::Keys, Value::Array(keys)) => (keys.as_slice(), true),
            (Scan::Page, Value::Array(page)) => {
                (page[1].items(), page[0] == Value::Bulk(b"0".to_vec()))
            }
            // These read one owner of each partition. The final reads check DBSIZE.
            _ => return None,
        };
        let exists = |key: usize| {
            let key = self.features.key(key);
            let is_listed = listed.contains(&Value::Bulk(key.clone().into()));
            let call = Call::exact(&format!("EXISTS {key}"));
            (is_listed || is_complete)
                .then(|| Part::alone(database, call, Some(Value::Integer(is_listed.into()))))
        };
        Some(Stage(vec![
            (0..self.key_count)
                .filter(|key| !changing.has(*key))
                .filter_map(exists)
                .collect(),
        ]))
    }

    /// Divides a command that is not one step even if it stands alone.
    fn divide(&self, part: Part) -> Vec<Stage> {
        let call = &part.request.calls[0];
        let is_divided = part.request.form == Form::Alone
            && self.spans_partitions(part.request.keys())
            && self.allows(Exception::AtomicPerKey)
            && !part.reply.as_ref().is_some_and(|it| it.is_error(""));
        let (Plan::PerKey(join), true) = (call.command.spec.plan, is_divided) else {
            return vec![part.into()];
        };
        let step = if join == Join::Ok { 2 } else { 1 };
        let calls = call.words[1..]
            .chunks(step)
            .map(|words| Call::new([&call.words[..1], words].concat(), call.comparison));
        let calls: Vec<_> = calls.collect();
        assert!(calls.iter().all(|it| key_number(&it.words[1]).is_some()));
        let ways: Vec<Vec<Option<Value>>> = match &part.reply {
            Some(Value::Array(items)) => vec![
                items
                    .iter()
                    .map(|it| Some(Value::Array(vec![it.clone()])))
                    .collect(),
            ],
            Some(Value::Integer(sum)) => {
                let masks =
                    (0..1_i64 << calls.len()).filter(|mask| i64::from(mask.count_ones()) == *sum);
                masks
                    .map(|mask| {
                        (0..calls.len())
                            .map(|bit| Some(Value::Integer((mask >> bit) & 1)))
                            .collect()
                    })
                    .collect()
            }
            reply => vec![vec![reply.clone(); calls.len()]],
        };
        if ways.first().is_none_or(|it| it.len() != calls.len()) {
            return vec![part.into()];
        }
        let parts = |replies: Vec<Option<Value>>| {
            let each = calls.iter().cloned().zip(replies);
            each.map(|(call, reply)| Part::alone(part.database, call, reply))
                .collect()
        };
        vec![Stage(ways.into_iter().map(parts).collect())]
    }
}

#[test]
fn each_exception_is_in_the_manual() {
    let manual = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    for (index, (exception, page, sentence)) in MANUAL.into_iter().enumerate() {
        assert_eq!(exception as usize, index, "the table lacks an exception");
        let text = std::fs::read_to_string(manual.join(page)).unwrap();
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            text.contains(sentence),
            "{exception:?}: {page} does not say \"{sentence}\""
        );
    }
}
