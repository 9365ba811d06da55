//! The keyspace notifications of commands, derived from a command's name and from its keys before and after it.
//!
//! They travel like the messages that a script publishes: from the node that ran the command, and for a transaction
//! after its commit. Dispatch comes here only while notifications are on.

use std::collections::BTreeSet;

use super::dispatch::named;
use super::{Command, Context, Flag, Flow, Group, Outcome, is_script, pubsub};
use crate::node::Locked;
use crate::node::keyspace::events::{DELETED, EXPIRED, EventKind, FIELD_EXPIRED, KEY_MISS};
use crate::resp::Argv;
use crate::types::Database;

const EXPIRE: EventKind = ('g', "expire");
const SET: EventKind = ('$', "set");

/// A key of the command.
#[derive(Clone, Copy)]
struct Key<'a> {
    database: Database,
    name: &'a [u8],
    existed: bool,
    was_unreaped: bool,
    /// It had expired with the last of its hash fields.
    by_fields: bool,
    exists: bool,
    has_ttl: bool,
}

/// A command that has written.
struct Write<'a> {
    command: &'static Command,
    argv: Argv<'a>,
    keys: &'a [Key<'a>],
    replied_zero: bool,
    only_rewrote: bool,
    has_trimmed: bool,
    field_events: &'static [&'static str],
}

/// Runs a command and publishes its events.
#[inline(never)]
pub(super) fn run(command: &'static Command, context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let spec = command.spec;
    let is_data = (command.write
        || spec.has(Flag::Readonly) && context.node.keyspace.events.wants('m'))
        && (spec.group != Group::Dynamo || matches!(spec.name, "putctx" | "delctx"));
    if !is_data || is_script(command) {
        return (spec.run)(context, argv);
    }
    let named = named(context.node, command, argv, context.keys.database);
    let mut keys: Vec<Key<'_>> = named
        .map(|key| look_before(&mut context.keys, key))
        .collect();
    let (writes, from) = (context.keys.stage.writes, context.reply.len());
    context.session.only_rewrote = false;
    let outcome = (spec.run)(context, argv);
    if outcome != Ok(Flow::Done) {
        return outcome;
    }
    note_misses(context, command, &keys);
    if context.keys.stage.writes == writes {
        return outcome;
    }
    keys.iter_mut()
        .for_each(|key| look_after(&mut context.keys, key));
    let write = Write {
        command,
        argv,
        keys: &keys,
        replied_zero: context.reply.written_from(from) == b":0\r\n",
        only_rewrote: context.session.only_rewrote,
        has_trimmed: context.session.has_trimmed,
        field_events: context.session.field_events,
    };
    for (kind, key) in write.events() {
        publish(context, kind, &key);
    }
    outcome
}

fn look_before<'a>(locked: &mut Locked<'_>, (database, name): (Database, &'a [u8])) -> Key<'a> {
    let selected = std::mem::replace(&mut locked.database, database);
    let existed = locked.exists(name).unwrap_or(true);
    let was_unreaped = !existed && locked.is_unreaped(name);
    let by_fields = was_unreaped && locked.has_only_expired_fields(name);
    locked.database = selected;
    Key {
        database,
        name,
        existed,
        was_unreaped,
        by_fields,
        exists: existed,
        has_ttl: false,
    }
}

fn look_after(locked: &mut Locked<'_>, key: &mut Key<'_>) {
    let selected = std::mem::replace(&mut locked.database, key.database);
    let expiry = locked.expiry_of(key.name).unwrap_or(Some(None));
    (key.exists, key.has_ttl) = (expiry.is_some(), expiry.flatten().is_some());
    // If it still is, housekeeping announces it.
    key.was_unreaped = key.was_unreaped && !locked.is_unreaped(key.name);
    locked.database = selected;
}

fn publish(context: &mut Context<'_>, kind: EventKind, key: &Key<'_>) {
    let events = &context.node.keyspace.events;
    for message in events.messages(kind, key.database, key.name) {
        pubsub::send(context, message.argv());
    }
}

/// A read that published would be treated as a write and skip its quorum, so misses go through the queue.
fn note_misses(context: &mut Context<'_>, command: &Command, keys: &[Key<'_>]) {
    let (skipped, read) = if command.write {
        command.looked_up
    } else {
        (0, usize::MAX)
    };
    for key in keys
        .iter()
        .skip(skipped)
        .take(read)
        .filter(|key| !key.existed)
    {
        if context.is_on_copies() {
            publish(context, KEY_MISS, key);
        } else {
            context
                .node
                .keyspace
                .events
                .note(KEY_MISS, key.database, key.name);
        }
    }
}

impl<'a> Write<'a> {
    /// For each key in Redis's order: `expired`, `new`, the command's own events, and `del`.
    fn events(&self) -> Vec<(EventKind, Key<'a>)> {
        let mut seen = BTreeSet::new();
        let distinct = self
            .keys
            .iter()
            .filter(|key| seen.insert((key.database, key.name)));
        let distinct: Vec<Key<'a>> = distinct.copied().collect();
        let of = |kind, applies: fn(&Key<'_>) -> bool| {
            let keys = distinct.iter().filter(move |key| applies(key));
            keys.map(move |key| (kind, *key))
        };
        let is_moved = matches!(self.command.spec.name, "rename" | "renamenx" | "move");
        let deleted = of(DELETED, |key| key.existed && !key.exists).filter(|_| !is_moved);
        of(EXPIRED, |key| key.was_unreaped && !key.by_fields)
            .chain(of(FIELD_EXPIRED, |key| key.was_unreaped && key.by_fields))
            .chain(of(DELETED, |key| key.was_unreaped && key.by_fields))
            .chain(of(('n', "new"), |key| !key.existed && key.exists))
            .chain(self.own_events().unwrap_or_default())
            .chain(deleted)
            .collect()
    }

    fn has_word(&self, from: usize, word: &str) -> bool {
        let mut words = self.argv.from(from).iter();
        words.any(|one| one.eq_ignore_ascii_case(word.as_bytes()))
    }

    fn own_events(&self) -> Option<Vec<(EventKind, Key<'a>)>> {
        let (first, last) = (*self.keys.first()?, *self.keys.last()?);
        let end = |at: usize, left, right| {
            let is_left = self
                .argv
                .get(at)
                .is_some_and(|it| it.eq_ignore_ascii_case(b"left"));
            ('l', if is_left { left } else { right })
        };
        Some(match self.command.spec.name {
            "set" | "setex" | "psetex" | "setnx" | "getset" | "putctx" | "mset" | "msetnx"
            | "msetex" => {
                let is_kept = self.command.spec.name != "mset" && self.has_word(3, "keepttl");
                let written = self.keys.iter().filter(|key| key.exists);
                let events = written.flat_map(|key| {
                    [
                        Some((SET, *key)),
                        (key.has_ttl && !is_kept).then_some((EXPIRE, *key)),
                    ]
                });
                events.flatten().collect()
            }
            "rename" | "renamenx" => {
                vec![(('g', "rename_from"), first), (('g', "rename_to"), last)]
            }
            "move" => vec![(('g', "move_from"), first), (('g', "move_to"), last)],
            "copy" => vec![(('g', "copy_to"), last)],
            "sort" if last.exists => vec![(('l', "sortstore"), last)],
            "georadius" | "georadiusbymember" if last.exists => {
                vec![(('z', "georadiusstore"), last)]
            }
            "rpoplpush" | "brpoplpush" => vec![(('l', "lpush"), last), (('l', "rpop"), first)],
            "lmove" | "blmove" => vec![
                (end(4, "lpush", "rpush"), last),
                (end(3, "lpop", "rpop"), first),
            ],
            "smove" if self.only_rewrote => vec![(('s', "srem"), first)],
            "smove" => vec![(('s', "srem"), first), (('s', "sadd"), last)],
            "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" | "hpersist" | "hgetex"
            | "hsetex" | "hgetdel" => {
                let names = self.field_events.iter();
                names.map(|name| (('h', *name), first)).collect()
            }
            "xadd" if self.has_trimmed => vec![(('t', "xadd"), first), (('t', "xtrim"), first)],
            _ if self.command.full_name.starts_with('x') => {
                vec![(('t', self.stream_event()?), first)]
            }
            _ => match self.pop_event() {
                Some(kind) => vec![(kind, *self.keys.iter().find(|key| key.existed)?)],
                None => vec![(self.first_key_event(first)?, first)],
            },
        })
    }

    /// Deliveries, acknowledgements and claims have no event.
    fn stream_event(&self) -> Option<&'static str> {
        Some(match self.command.full_name.as_str() {
            "xadd" | "xsetid" => self.command.spec.name,
            "xgroup|create" => "xgroup-create",
            "xgroup|setid" => "xgroup-setid",
            "xgroup|delconsumer" => "xgroup-delconsumer",
            _ if self.replied_zero => return None,
            "xtrim" | "xdel" => self.command.spec.name,
            "xgroup|createconsumer" => "xgroup-createconsumer",
            "xgroup|destroy" => "xgroup-destroy",
            _ => return None,
        })
    }

    /// These take from the first key that exists.
    fn pop_event(&self) -> Option<EventKind> {
        let name = self.command.spec.name;
        // The direction follows the keys.
        let after_keys = self.keys.len() + if name.starts_with('b') { 3 } else { 2 };
        Some(match name {
            "lmpop" | "blmpop" if self.has_word(after_keys, "left") => ('l', "lpop"),
            "zmpop" | "bzmpop" if self.has_word(after_keys, "min") => ('z', "zpopmin"),
            "lpop" | "blpop" => ('l', "lpop"),
            "rpop" | "brpop" | "lmpop" | "blmpop" => ('l', "rpop"),
            "zpopmin" | "bzpopmin" => ('z', "zpopmin"),
            "zpopmax" | "bzpopmax" | "zmpop" | "bzmpop" => ('z', "zpopmax"),
            "spop" => ('s', "spop"),
            _ => return None,
        })
    }

    fn first_key_event(&self, key: Key<'_>) -> Option<EventKind> {
        let name = self.command.spec.name;
        let class = match self.command.spec.group {
            Group::String | Group::Bitmap | Group::HyperLogLog => '$',
            Group::List => 'l',
            Group::Set => 's',
            Group::Hash => 'h',
            Group::SortedSet | Group::Geo => 'z',
            _ => 'g',
        };
        let options = self.argv.from(2).iter();
        let mut options = options.take_while(|word| word.iter().all(u8::is_ascii_alphabetic));
        let event = match name {
            "sadd" | "srem" | "hdel" | "lrem" | "zrem" | "zremrangebyrank" | "zremrangebyscore"
            | "zremrangebylex" | "pfadd" => (!self.replied_zero).then_some(name)?,
            "ltrim" => name,
            // What follows leaves the key in place, or else has only deleted it.
            _ if !key.exists || self.only_rewrote => return None,
            "expire" | "pexpire" | "expireat" | "pexpireat" => return Some(EXPIRE),
            "getex" if key.has_ttl => return Some(EXPIRE),
            "getex" | "persist" => return Some(('g', "persist")),
            "incr" | "decr" | "decrby" => "incrby",
            "bitfield" => "setbit",
            "bitop" => "set",
            "pfmerge" => "pfadd",
            "lpushx" => "lpush",
            "rpushx" => "rpush",
            "hmset" | "hsetnx" => "hset",
            "zadd" if options.any(|word| word.eq_ignore_ascii_case(b"incr")) => "zincr",
            "zincrby" => "zincr",
            "geoadd" => "zadd",
            "del" | "unlink" | "delifeq" | "delctx" => return None,
            _ => name,
        };
        Some((class, event))
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::{Bench, render};

    /// The events that have been published or queued since the last call.
    fn heard(bench: &Bench) -> Vec<String> {
        let frames = bench.session.handle.mailbox.take().into_iter();
        let published = frames.map(|frame| {
            render(&frame)
                .0
                .replace("[pmessage, *, __keyevent@0__:", "[")
        });
        let queued = bench.node.keyspace.events.take().into_iter();
        published
            .chain(queued.map(|event| event.kind.1.to_owned()))
            .collect()
    }

    fn listening(classes: &str) -> Bench {
        let mut bench = Bench::new();
        bench.check(&[(
            &format!("CONFIG SET notify-keyspace-events {classes}"),
            "+OK",
        )]);
        bench
            .node
            .pubsub
            .psubscribe("*".into(), &bench.session.handle);
        bench
    }

    #[test]
    fn a_write_announces_the_expiry_that_it_replaces() {
        let mut bench = listening("Ex$");
        bench.run("SET k 1 PX 10");
        bench.pass(20);
        bench.check(&[("GET k", "nil"), ("DEL k", ":0"), ("SET k 2", "+OK")]);
        assert_eq!(heard(&bench), ["[set, k]", "[expired, k]", "[set, k]"]);
    }

    #[test]
    fn concurrent_writes_announce_siblings_when_they_meet() {
        let mut pair = [listening("Ev"), listening("Ev")];
        for (bench, value) in pair.iter_mut().zip(["a", "b"]) {
            bench.stage.logged = true;
            bench.run(&format!("SET k {value}"));
            assert!(heard(bench).is_empty());
        }
        Bench::meet(&mut pair);
        assert_eq!(heard(&pair[0]), ["siblings"]);
        assert!(
            pair[0]
                .run("INFO everything")
                .contains("siblings_received:1")
        );
        pair[0].run("SET k c");
        assert!(heard(&pair[0]).is_empty());
    }

    #[test]
    fn evicted_keys_are_announced() {
        let mut bench = listening("Ee");
        bench.run("SET k 1");
        bench.check(&[("CONFIG SET maxmemory-policy allkeys-lru maxmemory 1", "+OK")]);
        bench.node.keyspace.add_sums(1_000, 0);
        bench.node.make_room(&mut bench.stage);
        assert_eq!(heard(&bench), ["evicted"]);
    }
}
