//! Random commands on a group of three strong keys, for the runs that mix them with local keys or a full cache.

use crate::env::net::simulated::Host;
use crate::sim::application::Run;
use crate::sim::history::Ended;
use crate::sim::linearizability::{Form, History, Undecided};
use crate::sim::operate::present;

pub(super) const POLICY: &str = "POLICY SET strong: STRONG";

/// The commands for one use of a key. The first reads its whole value. `@` is the key, `&` is another key of the same
/// kind, `$` is a unique number, and `%` is one of three fields.
type Kind = &'static [&'static str];

#[rustfmt::skip]
const KINDS: &[Kind] = &[
    &["GET @", "SET @ $", "SET @ $ GET", "APPEND @ $", "MSET @ $", "MGET @"],
    &["GET @", "INCR @", "INCR @", "INCRBY @ $", "INCRBY @ -$", "SET @ $"],
    &["GET @", "SET @ $ NX", "SET @ $ NX EX 900000", "GETDEL @"],
    &["LRANGE @ 0 -1", "RPUSH @ $", "RPUSH @ $", "LPUSH @ $", "LPOP @", "RPOP @", "LMOVE @ & LEFT RIGHT"],
    &["LRANGE @ 0 -1", "RPUSH @ $", "RPUSH @ $", "BLPOP @ 0.3", "BLMOVE @ & LEFT RIGHT 0.3"],
    &["HMGET @ a b c", "HSET @ % $", "HINCRBY @ % $", "HDEL @ %", "HLEN @"],
    &["SMISMEMBER @ a b c", "SADD @ %", "SADD @ %", "SREM @ %", "SCARD @"],
    &["ZMSCORE @ a b c", "ZADD @ $ %", "ZINCRBY @ $ %", "ZREM @ %", "ZCARD @"],
    &["XLEN @", "XADD @ 1-* field $", "XADD @ 1-* field $"],
];

const ANY_KIND: Kind = &[
    "DEL @",
    "EXISTS @",
    "EXPIRE @ 900000",
    "PERSIST @",
    "COPY @ & REPLACE",
];

struct Key {
    name: String,
    kind: Kind,
    /// Another key of the same kind.
    partner: Option<String>,
}

impl Key {
    fn read(&self) -> String {
        self.kind
            .first()
            .expect("a kind has a read")
            .replace('@', &self.name)
    }

    fn any_command(&self, run: &Run) -> String {
        let template = *run.pick(if run.below(7) == 0 {
            ANY_KIND
        } else {
            self.kind
        });
        if template.contains('&') && self.partner.is_none() {
            return self.read();
        }
        let field = *run.pick(&["a", "b", "c"]);
        template
            .replace('@', &self.name)
            .replace('&', self.partner.as_deref().unwrap_or_default())
            .replace('$', &(run.next_id() + 1).to_string())
            .replace('%', field)
    }
}

pub(super) struct Group {
    keys: [Key; 3],
    history: History,
}

impl Group {
    /// The keys of every fourth group share a hash tag.
    pub(super) fn new(run: &Run) -> Self {
        let id = format!("{}.{}", run.next_id(), run.below(100));
        let id = if run.below(4) == 0 {
            format!("{{{id}}}")
        } else {
            id
        };
        let name = |letter: char| format!("strong:{id}{letter}");
        let (pair, single) = (*run.pick(KINDS), *run.pick(KINDS));
        let keys = [
            ('x', pair, Some('y')),
            ('y', pair, Some('x')),
            ('z', single, None),
        ];
        Self {
            keys: keys.map(|(letter, kind, partner)| Key {
                name: name(letter),
                kind,
                partner: partner.map(name),
            }),
            history: History::default(),
        }
    }

    /// Sends one random request.
    pub(super) async fn step(&self, run: &Run, node: Host) {
        let read = || run.pick(&self.keys).read();
        let any = || run.pick(&self.keys).any_command(run);
        let (form, commands) = match run.below(16) {
            0..3 => (Form::Command, vec![read()]),
            3 => (Form::Pipeline, vec![any(), any()]),
            4 => (Form::Exec, self.keys.iter().map(Key::read).collect()),
            5 => (Form::Exec, vec![read(), any()]),
            6 | 7 => (Form::Exec, vec![any(), any()]),
            8 => (Form::Watch, vec![read(), any()]),
            9 => (Form::Script, vec![any(), any(), any()]),
            10 => (Form::UndeclaredScript, vec![any(), any()]),
            _ => (Form::Command, vec![any()]),
        };
        self.send(run, node, form, &commands).await;
    }

    async fn send(&self, run: &Run, node: Host, form: Form, commands: &[String]) -> Ended {
        let ended = self.history.send(node, form, commands).await;
        let outcome = &mut *run.outcome.borrow_mut();
        outcome.requests += 1;
        outcome.acknowledged += u64::from(ended == Ended::Acknowledged);
        ended
    }

    /// Reads every key, as soon as the cluster has recovered.
    pub(super) async fn read_all(&self, run: &Run) {
        for key in &self.keys {
            let read = async || {
                let node = *run.pick(&present(&run.cluster.machines));
                let ended = self.send(run, node, Form::Command, &[key.read()]).await;
                (ended == Ended::Acknowledged)
                    .then_some(())
                    .ok_or_else(|| key.read())
            };
            run.eventually("a healed cluster serves", read).await;
        }
    }

    pub(super) fn check(&self, run: &Run) {
        match self.history.check() {
            Ok(violation) => {
                run.count("histories checked");
                run.outcome.borrow_mut().violations.extend(violation);
            }
            Err(Undecided) => run.count("histories with too many possible orders"),
        }
    }
}
