//! Keys of every type under every prefix, and their comparison.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::cluster::nodes::texts;
use crate::common::wire::{Reply, Wire, encode};

/// Each type's name, its writes and its reads. `@` is the key, `#` the edition, and `...` many elements.
const TYPES: &[(&str, &str, &str)] = &[
    ("string", "SET @ v#", "GET @"),
    ("counter", "INCRBY @ 4#; INCR @", "GET @"),
    ("hyperloglog", "PFADD @ a 1 #", "PFCOUNT @"),
    ("set", "SADD @ a b m#; SREM @ a", "SMISMEMBER @ a b m1 m2"),
    (
        "zset",
        "ZADD @ 1.5 a 2 m#; ZINCRBY @ # a",
        "ZRANGE @ 0 -1 WITHSCORES",
    ),
    ("list", "RPUSH @ a b #; LPOP @", "LRANGE @ 0 -1"),
    ("long", "RPUSH @ # ...", "LRANGE @ 0 -1"),
    (
        "hash",
        "HSET @ a # f# v; HINCRBY @ n #; HPEXPIREAT @ 410244480000# FIELDS 1 a",
        "HMGET @ a f1 f2 n; HPEXPIRETIME @ FIELDS 2 a n",
    ),
    (
        "stream",
        "XADD @ #-1 f v; XADD @ #-2 f w; XGROUP CREATE @ g #-1; XCLAIM @ g c 0 #-1 FORCE JUSTID",
        "XRANGE @ - +; XPENDING @ g",
    ),
];

/// Two sets of values for the same keys. A key has a TTL in only one of them, unless its policy gives it one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Edition {
    Old = 1,
    New = 2,
}

struct Key {
    name: String,
    writes: &'static str,
    expires_in: Edition,
}

pub(super) struct Data(Vec<Key>);

/// The expiry time and the content of each key.
pub(super) type Dump = BTreeMap<String, Vec<Reply>>;

impl Data {
    pub(super) fn new<'p>(prefixes: impl Iterator<Item = &'p str>) -> Self {
        let mut keys = Vec::new();
        for prefix in prefixes {
            for (kind, writes, _) in TYPES {
                keys.extend([Edition::Old, Edition::New].map(|expires_in| Key {
                    name: format!("{prefix}{kind}:{}", expires_in as u8),
                    writes,
                    expires_in,
                }));
            }
        }
        Self(keys)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|key| key.name.as_str())
    }

    /// A command for each key, which replaces `@`.
    pub(super) fn for_each(&self, command: &str) -> Vec<String> {
        self.keys().map(|key| command.replace('@', key)).collect()
    }

    pub(super) fn commands(&self, edition: Edition) -> Vec<String> {
        let many: Vec<String> = (0..150).map(|it| it.to_string()).collect();
        let (many, number) = (many.join(" "), (edition as u8).to_string());
        let mut commands = Vec::new();
        for key in &self.0 {
            let expires = key.expires_in == edition || key.name.starts_with("ttl:");
            let all = key
                .writes
                .split("; ")
                .chain(expires.then_some("PEXPIREAT @ 420000000000#"));
            commands.extend(all.map(|it| {
                it.replace('@', &key.name)
                    .replace('#', &number)
                    .replace("...", &many)
            }));
        }
        commands
    }
}

pub(super) fn request(command: &str) -> Vec<u8> {
    encode(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

pub(super) fn pipeline(wire: &mut Wire, requests: impl Iterator<Item = Vec<u8>>) -> Vec<Reply> {
    let requests: Vec<Vec<u8>> = requests.collect();
    wire.send(&requests.concat()).unwrap();
    requests.iter().map(|_| wire.read().unwrap()).collect()
}

/// Runs commands that must succeed.
pub(super) fn run(
    wire: &mut Wire,
    commands: impl IntoIterator<Item = impl AsRef<str>>,
) -> Vec<Reply> {
    let commands: Vec<_> = commands.into_iter().collect();
    let replies = pipeline(wire, commands.iter().map(|it| request(it.as_ref())));
    for (command, reply) in commands.iter().zip(&replies) {
        assert!(!reply.is_error(), "{}: {reply:?}", command.as_ref());
    }
    replies
}

pub(super) fn dump(wire: &mut Wire) -> Dump {
    let (keys, mut reads) = (texts(wire.ask("KEYS *").unwrap()), Vec::new());
    for key in &keys {
        let kind = TYPES.iter().find(|it| key.contains(&format!(":{}:", it.0)));
        let all = kind
            .map_or("TYPE @", |it| it.2)
            .split("; ")
            .chain(["PEXPIRETIME @"]);
        reads.extend(all.map(|it| (key, it.replace('@', key))));
    }
    let (replies, mut dump) = (
        pipeline(wire, reads.iter().map(|it| request(&it.1))),
        Dump::new(),
    );
    for ((key, _), reply) in reads.into_iter().zip(replies) {
        dump.entry(key.clone()).or_default().push(reply);
    }
    dump
}

/// Allows a moment for the data to settle, because KEYS and local reads may ask a replica that lags.
#[track_caller]
pub(super) fn assert_holds(wire: &mut Wire, expected: &Dump) {
    let deadline = Instant::now() + Duration::from_secs(5);
    loop {
        let (is_last, found) = (Instant::now() > deadline, dump(wire));
        let keys = found.keys().chain(expected.keys());
        let wrong: BTreeSet<_> = keys
            .filter(|key| found.get(*key) != expected.get(*key))
            .collect();
        let Some(first) = wrong.first() else {
            return;
        };
        let [found, expected] = [&found, expected].map(|it| format!("{:?}", it.get(*first)));
        assert!(
            !is_last,
            "wrong keys: {wrong:?}\n{first} is {found:.400}, and should be {expected:.400}"
        );
        sleep(Duration::from_millis(200));
    }
}
