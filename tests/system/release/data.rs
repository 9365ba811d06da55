//! A data directory and a backup of each release open with all that they held.
//!
//! Each type is stored three times: only in the LSM tree (`tree:`), only in the commit log (`log:`), and in the tree
//! with later changes in the log (`both:`). `contents.txt` is what the release itself read from them.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{
    FIRST_RELEASE, SECOND_RELEASE, THIRD_RELEASE, admin, pack, releases, run, unpack, words,
};
use crate::common::needs::require;
use crate::common::server::{Launch, Server, binary};
use crate::common::wire::Wire;

/// Commands that create every type. `@` stands for the prefix. The expiry times are in the year 2100.
const CREATE: &str = "\
SET @string hello
SET @expiring soon PXAT 4102444800001
SET @expired gone PX 1
SET @deleted gone
DEL @deleted
INCRBY @counter 41
PEXPIREAT @counter 4102444800002
INCRBYFLOAT @float 1.5
SETBIT @bitmap 100 1
SETRANGE @large-string 1100000 end
PFADD @hyperloglog a b c
GEOADD @geo 13.361389 38.115556 palermo
HSET @hash a 1 b 2 c 3
HINCRBY @hash count 5
PEXPIREAT @hash 4102444800003
SADD @set a b c
PEXPIREAT @set 4102444800004
ZADD @zset 1 a 2.5 b -inf c
ZINCRBY @zset 2 a
PEXPIREAT @zset 4102444800005
RPUSH @list a b c
PEXPIREAT @list 4102444800006
HSET @field-ttl a 1 b 2 c 3
HPEXPIREAT @field-ttl 4102444800007 FIELDS 2 a b
XADD @stream 1-1 f a
XADD @stream 2-1 f b
XADD @stream 3-1 f c g d
XGROUP CREATE @stream group 0
XREADGROUP GROUP group first COUNT 2 STREAMS @stream >
XGROUP CREATE @empty-stream group $ MKSTREAM
SADD @retyped a
PUTCTX @siblings  milk
PUTCTX @siblings  bread
SELECT 5
SET @other-database five
SELECT 6
SET @flushed gone
SELECT 0";

/// Commands that change what `CREATE` wrote.
const CHANGE: &str = "\
APPEND @string -world
PERSIST @expiring
INCR @counter
DEL @float
SETRANGE @large-string 7 patch
PFADD @hyperloglog d
HDEL @hash a
HINCRBY @hash count 2
SREM @set b
ZREM @zset b
LPOP @list
LINSERT @list BEFORE c inserted
HPERSIST @field-ttl FIELDS 1 a
HPEXPIREAT @field-ttl 4102444800008 FIELDS 1 c
XADD @stream 4-1 f e
XDEL @stream 3-1
XACK @stream group 1-1
XCLAIM @stream group second 0 2-1
XDEL @large-stream 77-1
SET @retyped string
PUTCTX @siblings  eggs
HSET @large-hash 77 changed
SREM @large-set 77
ZADD @large-zset -1 77
LSET @large-list 77 changed";

/// Elements of a large collection: enough for a node to load it in parts.
const LARGE: usize = 1_100;

/// Reads that use the indexes of large collections. They run first, while the collections are on disk.
const PARTIAL_READS: &str = "\
HGET @large-hash 77
SISMEMBER @large-set 77
ZRANK @large-zset 1050
ZRANGEBYSCORE @large-zset 700 702
LINDEX @large-list 1050";

/// Reads of what the releases after the first one store. They also run while the collections are on disk.
const LATER_READS: &str = "\
XRANGE @large-stream 76 78
XPENDING @stream group
XINFO GROUPS @stream
XINFO GROUPS @empty-stream
HPEXPIRETIME @field-ttl FIELDS 3 a b c
HPEXPIRETIME @large-field-ttl FIELDS 2 77 78
HKEYS @hash
FCALL read 1 @string";

/// A user with every kind of rule, and a deleted one.
const USERS: &str = "\
ACL SETUSER shop on >secret ~shop:* %R~shared:* &shop:* +get +config|get (~other:* +set) max-connections=7
ACL SETUSER deleted on nopass
ACL DELUSER deleted";

const LIBRARY: &str = "#!lua name=fixture
redis.register_function('read', function(keys) return redis.call('GET', keys[1]) end)";

const ADD_ONCE: &str = "XADD produced IDMP producer message * f v";

pub(super) const ARCHIVE: &str = "stored.tar.xz";

const PREFIXES: [&str; 3] = ["tree:", "both:", "log:"];

#[test]
#[ignore = "CI: stored data of the releases"]
fn a_data_directory_of_each_release_opens_with_all_its_data() {
    require!(Program("tar"), Program("xz"));
    for release in releases() {
        let directory = unpack(&release.join(ARCHIVE));
        let data = directory.path().join("data");
        run(Command::new(binary())
            .args(["check", "--data-dir"])
            .arg(&data));
        let launch = Launch::fjall(&data, "everysec");
        let server = launch.start();
        expect_contents(&server, &release);
        // Once more, after this build has flushed the release's log into the release's tree.
        assert!(server.terminate().0.success());
        let server = launch.start();
        expect_contents(&server, &release);

        let mut wire = server.connect();
        assert!(ask(&mut wire, "POLICY GET cart:").contains(&"siblings".to_owned()));
        // A context that the release gave to a client still resolves the siblings that it covers.
        let context = fs::read_to_string(directory.path().join("context")).unwrap();
        ask(
            &mut wire,
            &format!("PUTCTX both:siblings {context} resolved"),
        );
        assert_eq!(
            ask(&mut wire, "GETVERSIONS both:siblings")[1..],
            ["resolved"]
        );
        assert_eq!(ask(&mut wire, "INCR both:counter"), ["43"]);
        if ![FIRST_RELEASE, SECOND_RELEASE, THIRD_RELEASE]
            .iter()
            .any(|it| release.ends_with(it))
        {
            expect_producers(&mut wire, &fs::read(directory.path().join("dump")).unwrap());
        }
    }
}

#[test]
#[ignore = "CI: stored data of the releases"]
fn a_backup_of_each_release_restores_all_its_data() {
    require!(Program("tar"), Program("xz"));
    for release in releases() {
        let directory = unpack(&release.join(ARCHIVE));
        let backup = directory.path().join("backup");
        run(Command::new(binary())
            .args(["check", "--backup"])
            .arg(&backup));
        let server = Launch::fjall(&directory.path().join("empty"), "everysec").start();
        run(admin(&binary(), server.port).arg("restore").arg(&backup));
        expect_contents(&server, &release);
    }
}

/// Writes `stored.tar.xz` and `contents.txt` with the binary of a release.
pub(crate) fn record(program: &Path, release: &Path) {
    let directory = tempfile::tempdir().unwrap();
    let mut launch =
        Launch::fjall(&directory.path().join("data"), "always").set("node.name=fixture");
    program.clone_into(&mut launch.program);
    let server = launch.start();
    let wire = &mut server.connect();
    ask(wire, "POLICY SET cart: SIBLINGS");
    execute(wire, USERS, "");
    // The comment makes the library longer than one gossiped record.
    let library = format!("{LIBRARY}\n{}", "-".repeat(40_000));
    words(
        wire.call(&[b"FUNCTION", b"LOAD", library.as_bytes()])
            .unwrap(),
    );
    ask(wire, ADD_ONCE);
    let dump = wire.ask("DUMP produced").unwrap().bytes().unwrap();
    fs::write(directory.path().join("dump"), dump).unwrap();
    create(wire, "tree:");
    create(wire, "both:");
    ask(wire, "SAVE");
    let flushes = |wire: &mut Wire| info(wire, "drains");
    let flushes_before = flushes(wire);
    execute(wire, CHANGE, "both:");
    execute(wire, "SELECT 6\nFLUSHDB\nSELECT 0", "");
    create(wire, "log:");
    let context = &ask(wire, "GETVERSIONS both:siblings")[0];
    fs::write(directory.path().join("context"), context).unwrap();
    run(admin(program, server.port)
        .arg("backup")
        .arg(directory.path().join("backup")));
    fs::write(release.join("contents.txt"), contents(wire, release)).unwrap();
    assert!(flushes(wire) == flushes_before && info(wire, "log_undrained_bytes") > 0);
    server.kill();
    pack(
        directory.path(),
        &["data", "backup", "context", "dump"],
        &release.join(ARCHIVE),
    );
}

/// A stream that is restored from the release's DUMP has its entry and its producer.
fn expect_producers(wire: &mut Wire, dump: &[u8]) {
    words(wire.call(&[b"RESTORE", b"restored", b"0", dump]).unwrap());
    assert_eq!(ask(wire, "XRANGE restored - +")[1..], ["f", "v"]);
    let info = ask(wire, "XINFO STREAM restored").join(" ");
    assert!(info.contains("iids-added 1"), "{info}");
}

fn create(wire: &mut Wire, prefix: &str) {
    execute(wire, CREATE, prefix);
    let singles: Vec<_> = (0..LARGE).map(|n| n.to_string()).collect();
    let pairs: Vec<_> = (0..LARGE).map(|n| format!("{n} {n}")).collect();
    let (singles, pairs) = (singles.join(" "), pairs.join(" "));
    let commands = format!(
        "HSET @large-hash {pairs}\nSADD @large-set {singles}\nZADD @large-zset {pairs}\nRPUSH @large-list {singles}"
    );
    execute(wire, &commands, prefix);
    ask(wire, &format!("HSET {prefix}large-field-ttl {pairs}"));
    ask(
        wire,
        &format!("HPEXPIREAT {prefix}large-field-ttl 4102444800009 FIELDS 1 77"),
    );
    ask(wire, "MULTI");
    for n in 0..LARGE {
        ask(wire, &format!("XADD {prefix}large-stream {n}-1 f {n}"));
    }
    ask(wire, "EXEC");
    let key = [prefix.as_bytes(), b"binary\0\xff"].concat();
    words(wire.call(&[b"SET", &key, b"\0\r\n\xff"]).unwrap());
}

/// Runs one command per line, and returns each with its reply.
pub(super) fn execute(wire: &mut Wire, commands: &str, prefix: &str) -> Vec<String> {
    let commands = commands.replace('@', prefix);
    let with_reply = |command| format!("{command}: {}", ask(wire, command).join(" "));
    commands.lines().map(with_reply).collect()
}

pub(super) fn ask(wire: &mut Wire, command: &str) -> Vec<String> {
    words(wire.ask(command).unwrap())
}

pub(super) fn info(wire: &mut Wire, field: &str) -> u64 {
    let text = String::from_utf8(wire.ask("INFO").unwrap().bytes().unwrap()).unwrap();
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap().parse().unwrap()
}

fn expect_contents(server: &Server, release: &Path) {
    let expected = fs::read_to_string(release.join("contents.txt")).unwrap();
    let found = contents(&mut server.connect(), release);
    for (found, expected) in found.lines().zip(expected.lines()) {
        assert_eq!(found, expected, "{}", release.display());
    }
    assert_eq!(found.lines().count(), expected.lines().count());
}

/// The replies to the reads above, the users, and then one line for each key of each database.
fn contents(wire: &mut Wire, release: &Path) -> String {
    let mut lines = PREFIXES
        .map(|prefix| execute(wire, PARTIAL_READS, prefix))
        .concat();
    if !release.ends_with(FIRST_RELEASE) {
        lines.extend(
            PREFIXES
                .map(|prefix| execute(wire, LATER_READS, prefix))
                .concat(),
        );
        lines.extend(ask(wire, "ACL LIST"));
    }
    for database in 0..16 {
        ask(wire, &format!("SELECT {database}"));
        let super::Reply::Array(keys) = wire.ask("KEYS *").unwrap() else {
            panic!("KEYS returns an array");
        };
        let mut keys: Vec<_> = keys.into_iter().map(|key| key.bytes().unwrap()).collect();
        keys.sort();
        lines.extend(
            keys.iter()
                .map(|key| format!("{database} {}", describe(wire, key))),
        );
    }
    lines.join("\n") + "\n"
}

/// The name, type, expiry time and value of a key. A long value is replaced by its checksum.
fn describe(wire: &mut Wire, key: &[u8]) -> String {
    let mut read = |command: &str| {
        let mut arguments: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        arguments.insert(1, key);
        words(wire.call(&arguments).unwrap())
    };
    let (kind, expiry) = (read("TYPE").concat(), read("PEXPIRETIME").concat());
    let mut value = match kind.as_str() {
        // All siblings, without the context.
        "string" => read("GETVERSIONS").split_off(1),
        "hash" => read("HGETALL")
            .chunks(2)
            .map(|pair| pair.join("="))
            .collect(),
        "set" => read("SMEMBERS"),
        "zset" => vec![read("ZRANGE 0 -1 WITHSCORES").join(" ")],
        "list" => vec![read("LRANGE 0 -1").join(" ")],
        "stream" => vec![read("XRANGE - +").join(" ")],
        other => panic!("unknown type {other}"),
    };
    value.sort();
    let mut value = value.join(" ");
    if value.len() > 80 {
        value = format!("crc32 {:08x}", crc32fast::hash(value.as_bytes()));
    }
    format!("{} {kind} {expiry}: {value}", key.escape_ascii())
}
