//! A command on copies of its keys: a keyspace of one partition that holds nothing else, made for one
//! run. What the command replies, and what it has changed, is then the caller's to carry out: the way
//! for commands whose keys live on several nodes.

pub mod narrow;

use std::collections::BTreeSet;
use std::time::Instant;

use super::context::Context;
use super::dispatch::run;
use super::registry::Command;
use super::spec::Group;
use super::{generic, payload};
use crate::node::stats::WorkerStats;
use crate::node::{Founding, Keyspace, Locked, Node, Stage};
use crate::rdb;
use crate::resp::{Argv, OwnedArgv, Reply};
use crate::session::Session;
use crate::types::{Database, WallMs};
use crate::version::Floor;

/// A key as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// Where.
    pub database: Database,
    /// Its name.
    pub key: Box<[u8]>,
    /// As DUMP gives it; `None`: there is none.
    pub payload: Option<Vec<u8>>,
    /// When it ends, in Unix milliseconds; 0: never.
    pub deadline_ms: u64,
}

/// What became of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Touched {
    /// It was written.
    Set {
        /// Where.
        database: Database,
        /// Its name.
        key: Box<[u8]>,
        /// As DUMP gives it.
        payload: Vec<u8>,
        /// When it ends, in Unix milliseconds; 0: never.
        deadline_ms: u64,
    },
    /// A string that is to be united with whatever is there by then: PFMERGE's.
    United {
        /// Where.
        database: Database,
        /// Its name.
        key: Box<[u8]>,
        /// The union with what was read.
        value: Vec<u8>,
    },
    /// It was there and is no more.
    Gone {
        /// Where.
        database: Database,
        /// Its name.
        key: Box<[u8]>,
    },
}

impl Touched {
    /// The key, and the database that it is in.
    pub fn name(&self) -> (Database, &[u8]) {
        match self {
            Self::Set { database, key, .. }
            | Self::United { database, key, .. }
            | Self::Gone { database, key } => (*database, key),
        }
    }
}

/// What a run has made.
#[derive(Clone, Debug, Default)]
pub struct Made {
    /// The command's reply.
    pub reply: Vec<u8>,
    /// What it changed, whatever it replied: a script that ends with an error has written what it wrote before.
    pub touched: Vec<Touched>,
    /// What it publishes, as PUBLISH has it. Nobody has heard of it: that is for when the rest is written.
    pub published: Vec<OwnedArgv>,
}

/// See the module's head.
pub struct Scratch;

/// The keys of a command, in the databases that they are in: COPY may name another one.
pub fn keys_of(
    command: &Command,
    argv: Argv<'_>,
    database: Database,
) -> BTreeSet<(Database, Box<[u8]>)> {
    let elsewhere = if command.crosses_databases {
        generic::destination(argv)
    } else {
        None
    };
    let here = command.keys(argv).map(|key| (database, key));
    let named = here.chain(elsewhere);
    named
        .map(|(database, key)| (database, key.into()))
        .collect()
}

/// Is what a command writes united with whatever is there by then?
fn unites(command: &Command) -> bool {
    command.spec.name == "pfmerge"
}

/// Does a command write back what it has made of a key? Scripts do, and SUNIONSTORE a a b. Others replace a
/// destination that they have not read.
pub fn amends(command: &Command, argv: Argv<'_>) -> bool {
    let mut named = BTreeSet::new();
    let is_script = command.spec.group == Group::Scripting;
    let reads_it = is_script || !command.keys(argv).all(|key| named.insert(key));
    command.write && reads_it && !unites(command)
}

impl Scratch {
    /// Runs a command on copies. The error is its reply: a copy that does not parse.
    pub fn run(
        (node, stats): (&Node, &WorkerStats),
        session: &mut Session,
        (command, argv): (&'static Command, Argv<'_>),
        held: &[Held],
    ) -> Result<Made, String> {
        let real = &node.keyspace;
        let keyspace = Keyspace::new(Founding {
            partitions: 1,
            token_key: [0; 16],
            context_key: real.context_key,
            actor: real.actor(),
            actors: real.actors.lock().clone(),
            clock_from: real.clock.last(),
            ceiling: crate::types::Hlc(u64::MAX >> 1),
            leased: crate::types::Hlc(0),
            floor: Floor::default(),
            complete: true,
        });
        keyspace.policies.store(real.policies.load_full());
        let mut stage = Stage::unlogged();
        let now = node.clock.wall();
        let before = fill(&keyspace, now, &mut stage, held)?;
        let mut reply = Vec::new();
        let mut keys = Locked::new(&keyspace, session.database, now, &mut stage);
        keys.lock_all();
        let mut context = Context {
            keys,
            reply: Reply::new(&mut reply, session.protocol),
            session,
            node,
            stats,
        };
        let mut instant: Instant = node.clock.now();
        run(command, &mut context, argv, &mut instant);
        drop(context);
        let unites = unites(command);
        let touched = changed(&keyspace, now, &mut stage, (held, &before), unites);
        Ok(Made {
            reply,
            touched,
            published: stage.published,
        })
    }
}

/// Puts the copies in; what each is like, to see whether it changes.
fn fill(
    keyspace: &Keyspace,
    now: WallMs,
    stage: &mut Stage,
    held: &[Held],
) -> Result<Vec<u64>, String> {
    let mut keys = Locked::new(keyspace, Database(0), now, stage);
    keys.lock_all();
    for one in held {
        keys.database = one.database;
        let Some(held) = &one.payload else {
            continue;
        };
        let value = rdb::restore(held).map_err(|error| error.to_string())?;
        let expiry = Some(WallMs(one.deadline_ms)).filter(|at| at.0 > 0);
        payload::put(&mut keys, &one.key, &value, expiry).map_err(|error| error.to_string())?;
    }
    let print = |one: &Held| {
        keys.database = one.database;
        keys.fingerprint(&one.key)
    };
    Ok(held.iter().map(print).collect())
}

fn changed(
    keyspace: &Keyspace,
    now: WallMs,
    stage: &mut Stage,
    (held, before): (&[Held], &[u64]),
    unites: bool,
) -> Vec<Touched> {
    let mut keys = Locked::new(keyspace, Database(0), now, stage);
    keys.lock_all();
    let mut touched = Vec::new();
    for (one, before) in held.iter().zip(before) {
        keys.database = one.database;
        if keys.fingerprint(&one.key) == *before {
            continue;
        }
        let (database, key) = (one.database, one.key.clone());
        if unites && let Ok(Some(shown)) = keys.peek(&one.key) {
            let value = shown.value.to_vec();
            touched.push(Touched::United {
                database,
                key,
                value,
            });
            continue;
        }
        touched.push(match payload::dump(&mut keys, &one.key) {
            Ok(Some(payload)) => Touched::Set {
                database,
                key,
                payload,
                deadline_ms: match keys.expiry_of(&one.key) {
                    Ok(Some(Some(at))) => at.0,
                    _ => 0,
                },
            },
            _ => Touched::Gone { database, key },
        });
    }
    touched
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Registry;
    use crate::commands::testing::Bench;

    fn held(key: &str, value: Option<&str>, deadline_ms: u64) -> Held {
        Held {
            database: Database(0),
            key: key.as_bytes().into(),
            payload: value.map(|value| rdb::dump_string(value.as_bytes())),
            deadline_ms,
        }
    }

    fn ran(line: &str, held: &[Held]) -> Made {
        ran_at(&mut Bench::new(), line, held)
    }

    fn ran_at(bench: &mut Bench, line: &str, held: &[Held]) -> Made {
        let words = OwnedArgv::from_words(line.split(' ').map(str::as_bytes));
        let name = words.argv().get(0).unwrap();
        let command = Registry::get().find(name).unwrap();
        let stats = WorkerStats::new(Registry::get().len());
        let node = std::sync::Arc::clone(&bench.node);
        Scratch::run(
            (&node, &stats),
            &mut bench.session,
            (command, words.argv()),
            held,
        )
        .unwrap()
    }

    fn set(key: &str, value: &str, deadline_ms: u64) -> Touched {
        Touched::Set {
            database: Database(0),
            key: key.as_bytes().into(),
            payload: rdb::dump_string(value.as_bytes()),
            deadline_ms,
        }
    }

    /// For each of them all before it were looked through: a hundred thousand held up everybody.
    #[test]
    fn a_key_that_is_named_twice_is_read_once() {
        for (line, wanted) in [
            ("SUNION c a c b a", [(0, "a"), (0, "b"), (0, "c")]),
            ("COPY b a DB 1", [(0, "a"), (0, "b"), (1, "a")]),
        ] {
            let words = OwnedArgv::from_words(line.split(' ').map(str::as_bytes));
            let name = words.argv().get(0).unwrap();
            let command = Registry::get().find(name).unwrap();
            let keys = keys_of(command, words.argv(), Database(0));
            let keys = keys.iter().map(|(database, key)| (database.0, &**key));
            let wanted = wanted.map(|(database, key): (u8, &str)| (database, key.as_bytes()));
            assert_eq!(keys.collect::<Vec<_>>(), wanted, "{line}");
        }
    }

    /// SUNIONSTORE a a b took members away that had been added to `a` since it was read.
    #[test]
    fn who_reads_its_destination_amends_it() {
        for (line, wanted) in [
            ("EVAL return(1) 2 a b", true),
            ("EVAL_RO return(1) 2 a b", false),
            ("SUNIONSTORE a a b", true),
            ("SUNIONSTORE c a b", false),
            ("SUNION a a b", false),
            ("ZUNIONSTORE a 2 a b", true),
            ("BITOP OR a b a", true),
            ("PFMERGE a a b", false),
            ("RENAME a b", false),
        ] {
            let words = OwnedArgv::from_words(line.split(' ').map(str::as_bytes));
            let name = words.argv().get(0).unwrap();
            let command = Registry::get().find(name).unwrap();
            assert_eq!(amends(command, words.argv()), wanted, "{line}");
        }
    }

    #[test]
    fn a_rename_sets_one_and_removes_one() {
        let at = 1_900_000_000_000;
        let made = ran(
            "RENAME a b",
            &[held("a", Some("1"), at), held("b", None, 0)],
        );
        let gone = Touched::Gone {
            database: Database(0),
            key: b"a"[..].into(),
        };
        assert_eq!(made.reply, b"+OK\r\n");
        assert_eq!(made.touched, [gone, set("b", "1", at)]);
    }

    #[test]
    fn what_fails_or_only_reads_touches_nothing() {
        let none = [held("a", None, 0), held("b", Some("x"), 0)];
        let made = ran("RENAME a b", &none);
        assert_eq!(made.reply, b"-ERR no such key\r\n");
        assert_eq!(made.touched, []);
        let both = [
            held("a", Some("ohmytext"), 0),
            held("b", Some("mynewtext"), 0),
        ];
        let made = ran("LCS a b", &both);
        assert_eq!(made.reply, b"$6\r\nmytext\r\n");
        assert_eq!(made.touched, []);
        let made = ran("RENAMENX a b", &both);
        assert_eq!(
            (made.reply.as_slice(), made.touched),
            (&b":0\r\n"[..], vec![])
        );
    }

    /// It was thrown away.
    #[test]
    fn what_a_script_wrote_before_its_error_stays() {
        let none = [held("a", None, 0), held("b", None, 0)];
        for (end, told) in [
            ("return(redis.error_reply('LIMIT'))", "-ERR LIMIT"),
            ("redis.call('lpush',KEYS[1],2)", "-WRONGTYPE"),
        ] {
            let script = format!("redis.call('set',KEYS[1],1);{end}");
            let made = ran(&format!("EVAL {script} 2 a b"), &none);
            assert!(made.reply.starts_with(told.as_bytes()), "{end}");
            assert_eq!(made.touched, [set("a", "1", 0)], "{end}");
        }
    }

    /// Who was told that it was done looked for what was not written yet.
    #[test]
    fn nobody_hears_what_a_script_publishes_before_it_is_written() {
        let mut bench = Bench::new();
        let handle = std::sync::Arc::clone(&bench.session.handle);
        bench.node.pubsub.subscribe("done".into(), &handle);
        bench.node.pubsub.psubscribe("d*".into(), &handle);
        bench.node.pubsub.psubscribe("x*".into(), &handle);
        let none = [held("a", None, 0), held("b", None, 0)];
        let script = "return(redis.call('publish','done','x'))";
        let made = ran_at(&mut bench, &format!("EVAL {script} 2 a b"), &none);
        assert_eq!(made.reply, b":2\r\n");
        let mut heard = Vec::new();
        handle.mailbox.drain(&mut heard);
        assert_eq!(heard, b"");
        let published = made.published.iter().map(|words| words.argv().get(2));
        assert_eq!(published.collect::<Vec<_>>(), [Some(&b"x"[..])]);
    }

    /// What it had done in another one was not written back: MOVE lost its key.
    #[test]
    fn a_script_stays_in_the_database_of_its_client() {
        let keys = [held("a", Some("1"), 0), held("b", None, 0)];
        let refused = "-ERR a script over keys of several nodes";
        for calls in [
            "redis.call('move',KEYS[1],1)",
            "redis.call('copy',KEYS[1],KEYS[2],'DB',1)",
            "redis.call('select',1);redis.call('set',KEYS[2],2)",
        ] {
            let made = ran(&format!("EVAL {calls} 2 a b"), &keys);
            assert!(made.reply.starts_with(refused.as_bytes()), "{calls}");
            assert_eq!(made.touched, [], "{calls}");
        }
        let there = "redis.call('copy',KEYS[1],KEYS[2],'DB',0)";
        let made = ran(&format!("EVAL {there} 2 a b"), &keys);
        assert_eq!(made.touched, [set("b", "1", 0)]);
    }

    #[test]
    fn bitop_writes_its_destination_alone() {
        let keys = [
            held("to", None, 0),
            held("a", Some("\x03"), 0),
            held("b", Some("\x05"), 0),
        ];
        let made = ran("BITOP AND to a b", &keys);
        assert_eq!(made.reply, b":1\r\n");
        assert_eq!(made.touched, [set("to", "\x01", 0)]);
    }
    #[test]
    fn collections_are_copied_too() {
        let collection = |words: &str| {
            let mut bench = Bench::new();
            bench.run(words);
            let key = words.split(' ').nth(1).unwrap();
            let reply = bench.run_bytes(&[b"DUMP", key.as_bytes()]);
            let head = reply.iter().position(|byte| *byte == b'\n').unwrap();
            reply[head + 1..reply.len() - 2].to_vec()
        };
        let of = |key: &str, payload: Option<Vec<u8>>| Held {
            payload,
            ..held(key, None, 0)
        };
        let (one, two) = (collection("SADD a x y"), collection("SADD b y z"));
        let keys = [of("a", Some(one)), of("b", Some(two)), of("to", None)];
        assert_eq!(ran("SINTER a b", &keys).reply, b"*1\r\n$1\r\ny\r\n");
        let made = ran("SINTERSTORE to a b", &keys);
        assert_eq!(made.reply, b":1\r\n");
        let stored = Touched::Set {
            database: Database(0),
            key: b"to"[..].into(),
            payload: collection("SADD to y"),
            deadline_ms: 0,
        };
        assert_eq!(made.touched, [stored]);
        let wrong = ran("GET a", &keys);
        assert!(wrong.reply.starts_with(b"-WRONGTYPE") && wrong.touched.is_empty());
    }
}
