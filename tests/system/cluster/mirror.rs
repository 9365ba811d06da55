//! `dynamo admin mirror`: what it carries, what it names, and what it survives.

use std::fs;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use super::backups::{has, repeat, run};
use super::nodes::Cluster;
use crate::common::needs::require;
use crate::common::server::{Launch, binary, free_port};
use crate::common::wire::Wire;
use crate::common::writers::{Writers, until, verify};

const CREATE: &str = "SET string v PXAT 4102444800001; INCR counter; HSET hash b 1 a 2; SADD set c a b 1; \
    ZADD zset 0.1 a -inf b; RPUSH list a b; PFADD sketch a b; XADD stream 1-1 f v; XADD stream 2-1 f v; \
    XGROUP CREATE stream group 0; XREADGROUP GROUP group ann STREAMS stream >; SET doomed v; SET moved v";

const CHANGE: &str = "PEXPIREAT string 4102444800002; INCR counter; HDEL hash b; SREM set a; ZINCRBY zset 1 a; \
    LPOP list; PFADD sketch c; XACK stream group 1-1; DEL doomed; MOVE moved 9";

const READ: &str = "PEXPIRETIME string; MGET string counter doomed moved; HGETALL hash; SORT set ALPHA; \
    ZRANGEBYSCORE zset 1.1 1.1; LRANGE list 0 -1; PFCOUNT sketch; XRANGE stream - +; XPENDING stream group; \
    FCALL one 0; SELECT 9; GET moved; SELECT 0";

const LIBRARY: &[u8] =
    b"#!lua name=numbers\nredis.register_function('one', function() return 1 end)";

/// A process with its standard error. It is killed when dropped.
pub(super) struct Job {
    child: Child,
    log: NamedTempFile,
}

impl Job {
    fn spawn(command: &mut Command) -> Self {
        let log = NamedTempFile::new().unwrap();
        let child = command
            .stdout(Stdio::null())
            .stderr(log.reopen().unwrap())
            .spawn()
            .unwrap();
        Self { child, log }
    }

    pub(super) fn mirror(source: u16, target: u16, flags: &[&str]) -> Self {
        let words = format!("admin -p {source} mirror redis://127.0.0.1:{target}");
        Self::spawn(Command::new(binary()).args(words.split(' ')).args(flags))
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    pub(super) fn expect(&mut self, text: &str) {
        until(text, || {
            self.child.try_wait().unwrap().is_some() || self.log().contains(text)
        });
        has(&self.log(), text);
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    pub(super) fn ends_with(mut self, code: i32) -> String {
        until("the mirror ends", || {
            self.child.try_wait().unwrap().is_some()
        });
        assert_eq!(
            self.child.wait().unwrap().code(),
            Some(code),
            "{}",
            self.log()
        );
        self.log()
    }

    pub(super) fn finish(self, code: i32) -> String {
        self.signal(Signal::INT);
        self.ends_with(code)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Copies every type and a change of each. A second mirror must then find nothing to write.
fn mirror_every_type(source: u16, target: u16, code: i32) -> String {
    let [from, to] = &mut [source, target].map(|port| Wire::connect(port).unwrap());
    run(from, CREATE);
    let mut mirror = Job::mirror(source, target, &[]);
    mirror.expect("both sides agree");
    for change in CHANGE.split("; ") {
        // The first key of a database starts a pass, which would hide a change that the feed has missed.
        if change.starts_with("MOVE") {
            assert!(
                !from
                    .call(&[b"FUNCTION", b"LOAD", LIBRARY])
                    .unwrap()
                    .is_error()
            );
            until("the library arrives", || {
                !to.ask("FCALL one 0").unwrap().is_error()
            });
            until("the changes arrive", || run(to, READ) == run(from, READ));
        }
        run(from, change);
    }
    let log = mirror.finish(code);
    assert_eq!(run(to, READ), run(from, READ));

    has(
        &Job::mirror(source, target, &[]).ends_with(1),
        "--overwrite",
    );
    // On Redis, PFCOUNT has written its result into the sketch, so that key does differ.
    run(
        to,
        "SELECT 3; SET stray v; SELECT 0; WATCH string counter hash set zset list stream",
    );
    let mut again = Job::mirror(source, target, &["--overwrite"]);
    again.expect("all keys");
    again.finish(code);
    assert_eq!(
        run(to, "MULTI; ECHO unchanged; EXEC; SELECT 3; DBSIZE"),
        "unchanged 0"
    );
    log
}

/// Regression: both left such a key out, and reported nothing.
#[test]
#[ignore = "CI: mirrors that wait"]
fn an_export_reports_a_value_that_a_delete_hides_and_a_mirror_carries_it() {
    let directory = tempfile::tempdir().unwrap();
    let [source, target] =
        ["source", "target"].map(|it| Launch::memory(&directory.path().join(it)).start());
    let (from, to) = (&mut source.connect(), &mut target.connect());
    run(
        from,
        "POLICY SET cart SIBLINGS; PUTCTX cart  milk; PUTCTX note  text",
    );
    for key in [b"cart", b"note"] {
        assert!(!from.call(&[b"DELCTX", key, b""]).unwrap().is_error());
    }
    let export = Command::new(binary())
        .args(["admin", "-p", &source.port.to_string(), "--json", "export"])
        .arg(directory.path().join("dump.rdb"))
        .output()
        .unwrap();
    let report: serde_json::Value = serde_json::from_slice(&export.stdout).unwrap();
    assert_eq!([&report["keys"], &report["keys_with_siblings"]], [1, 1]);

    let mut mirror = Job::mirror(source.port, target.port, &[]);
    mirror.expect("following");
    mirror.finish(0);
    assert_eq!(run(to, "MGET cart note"), "milk nil");
    assert_eq!(values(to, "note"), "text");
}

/// Regression: the mirror left such a collection out, and exited with 0.
#[test]
#[ignore = "CI: mirrors that wait"]
fn a_mirror_reports_a_collection_that_a_string_hides_until_that_is_resolved() {
    let directory = tempfile::tempdir().unwrap();
    let [source, target] =
        ["source", "target"].map(|it| Launch::memory(&directory.path().join(it)).start());
    let from = &mut source.connect();
    run(from, "HSET early f v; PUTCTX early  text");
    let mut mirror = Job::mirror(source.port, target.port, &[]);
    mirror.expect("following");
    run(from, "SADD late m; PUTCTX late  text");
    let log = mirror.finish(2);
    for key in ["early", "late"] {
        has(&log, &format!("the siblings of the key \"{key}\""));
    }
    assert_eq!(run(&mut target.connect(), "MGET early late"), "text text");

    run(from, "SET early text; SET late text");
    let mut mirror = Job::mirror(source.port, target.port, &["--overwrite"]);
    mirror.expect("following");
    mirror.finish(0);
}

/// A key's values, newest first.
pub(super) fn values(wire: &mut Wire, key: &str) -> String {
    let reply = run(wire, &format!("GETVERSIONS {key}"));
    reply.split(' ').skip(1).collect::<Vec<_>>().join(" ")
}

const MERGE: &[u8] =
    b"#!lua name=merges\nredis.register_function{function_name='count', flags={'no-writes'}, \
    callback=function(keys, versions) return #versions end}";

/// Regression: a key with several values under SIBLINGS was wholly missing, and others had only their winner.
#[test]
#[ignore = "CI: mirrors that wait"]
fn another_cluster_gets_siblings_with_their_order_and_ttls_and_loses_those_that_the_source_has_resolved()
 {
    const KEYS: [&str; 8] = [
        "cart:1", "cart:2", "cart:3", "plain", "hidden", "gone", "merge:1", "merge:2",
    ];
    let directory = tempfile::tempdir().unwrap();
    let source = Launch::memory(&directory.path().join("source")).start();
    let target = Cluster::start_with(
        &directory.path().join("target"),
        3,
        &["cluster.partitions=4"],
    );
    let (from, to, port) = (
        &mut source.connect(),
        &mut target.wire(1),
        target.address(0).1,
    );
    run(to, "QUORUM TIMEOUT 20000");
    assert!(
        !from
            .call(&[b"FUNCTION", b"LOAD", MERGE])
            .unwrap()
            .is_error()
    );
    run(
        from,
        "POLICY SET cart SIBLINGS; POLICY SET merge MERGE count",
    );
    for key in KEYS {
        run(
            from,
            &format!("PUTCTX {key}  old; PUTCTX {key}  new PXAT 4102444800001"),
        );
    }
    repeat(from, 98, "PUTCTX cart:3  #");
    repeat(from, 600, "PUTCTX many:#  a");
    repeat(from, 600, "PUTCTX many:#  b");
    repeat(from, 2, "PUTCTX merge:3  #");
    for key in ["hidden", "gone", "merge:2", "merge:3", "many:2"] {
        assert!(
            !from
                .call(&[b"DELCTX", key.as_bytes(), b""])
                .unwrap()
                .is_error()
        );
    }
    // The values that exist must not get this TTL.
    run(from, "POLICY SET cart SIBLINGS TTL 9000");
    let read = |wire: &mut Wire| {
        let keys = KEYS.iter().chain(&["many:1", "many:600", "late"]);
        let all = keys.map(|key| {
            let shown = ["GET", "PEXPIRETIME"].map(|it| wire.ask(&format!("{it} {key}")).unwrap());
            let meta = run(wire, &format!("GETVERSIONS {key} WITHMETA"));
            let lasting = meta.matches("ttl -1 tombstone 0").count();
            format!("{key}: {} {shown:?} {lasting}", values(wire, key))
        });
        all.collect::<Vec<_>>()
    };
    let mut mirror = Job::mirror(source.port, port, &[]);
    mirror.expect("following");
    run(from, "PUTCTX late  a; PUTCTX late  b; SET cart:2 merged");
    run(to, "PUTCTX cart:1  stray");
    mirror.finish(0);
    assert_eq!(values(to, "cart:1"), "new old");
    assert_eq!(read(to), read(from));

    // DUMP shows none of these changes, and no feed reports them.
    run(
        from,
        "SET plain new PXAT 4102444800001; SET gone v; DEL gone; SET late b",
    );
    // A key whose TTLs cannot be read exactly is left out, because a stall can make the mirror write it again.
    let dots = |wire: &mut Wire| {
        ["cart:1", "merge:3", "many:1", "many:2"].map(|key| {
            let meta = run(wire, &format!("GETVERSIONS {key} WITHMETA"));
            let (_, rest) = meta.split_once(" dot ").unwrap();
            rest.split(' ').next().unwrap().to_owned()
        })
    };
    let before = dots(to);
    let mut mirror = Job::mirror(source.port, port, &["--overwrite"]);
    mirror.expect("following");
    run(from, "SET last v");
    mirror.finish(0);
    assert_eq!(read(to), read(from));
    assert_eq!(dots(to), before, "equal keys are not written again");
}

#[test]
#[ignore = "CI: mirrors that wait"]
fn another_cluster_gets_every_type_and_definition() {
    let directory = tempfile::tempdir().unwrap();
    let [source, target] = ["source", "target"]
        .map(|it| Launch::fjall(&directory.path().join(it), "everysec").start());
    let (from, to) = (&mut source.connect(), &mut target.connect());
    run(
        from,
        "POLICY SET cart SIBLINGS; PUTCTX cart  milk; PUTCTX cart  eggs; ACL SETUSER shop reset on >its-own ~* +get",
    );
    run(
        from,
        "FT.CREATE index ON JSON SCHEMA $.n AS n NUMERIC; FT.ALIASADD alias index; JSON.SET document $ {\"n\":1}",
    );
    run(
        from,
        "HSET fields a 1 b 2; HPEXPIREAT fields 4102444800003 FIELDS 1 a",
    );
    has(
        &Job::mirror(source.port, source.port, &["--overwrite"]).ends_with(1),
        "the cluster itself",
    );
    mirror_every_type(source.port, target.port, 0);
    assert_eq!(values(to, "cart"), "eggs milk");
    let read = "POLICY LIST; ACL LIST; FT._LIST DEFINITIONS; FT._LIST ALIASES; \
                JSON.GET document; HPEXPIRETIME fields FIELDS 2 a b";
    assert_eq!(run(to, read), run(from, read));

    let mut mirror = Job::mirror(source.port, target.port, &["--overwrite"]);
    mirror.expect("following");
    run(from, "DEL cart; SWAPDB 0 9");
    until("the swap arrives", || {
        run(to, "MGET moved string") == "v nil"
    });
    run(from, "FLUSHALL; SET last v; ACL DELUSER shop");
    mirror.finish(0);
    assert_eq!(
        run(to, "KEYS *; ACL USERS; FT._LIST; SELECT 9; DBSIZE"),
        "last default 0"
    );
}

/// The mirror called a target complete that had been flushed, or had a worker.
fn undo_other_writes(source: u16, target: u16) {
    const ALL: &str = "MGET string counter stray; LRANGE list 0 -1; XPENDING stream group; SELECT 5; DBSIZE; SELECT 0";
    let [from, to] = &mut [source, target].map(|port| Wire::connect(port).unwrap());
    run(from, "FLUSHALL");
    run(from, CREATE);
    from.call(&[b"FUNCTION", b"LOAD", b"REPLACE", LIBRARY])
        .unwrap();
    let start = || {
        let mut mirror = Job::mirror(source, target, &["--overwrite"]);
        mirror.expect("following");
        mirror
    };
    for change in [
        "FLUSHALL; FUNCTION FLUSH",
        "LPOP list; SET string other; DEL counter; SET stray v",
        "XACK stream group 1-1",
        "SELECT 5; SET stray v; SELECT 0",
    ] {
        let mirror = start();
        run(to, change);
        mirror.finish(0);
        assert_eq!(run(to, ALL), run(from, ALL), "{change}");
        assert_eq!(run(to, "FCALL one 0"), "1");
    }
    let mirror = start();
    until("the mirror leaves the queue to the worker", || {
        run(to, "LPOP list");
        mirror.log().contains("skipped the key \"list\"")
    });
    mirror.finish(2);

    let (mut mirror, mut count) = (start(), 0);
    mirror.signal(Signal::INT);
    until("the mirror gives up", || {
        count += 1;
        run(to, &format!("SET new:{count} v"));
        mirror.child.try_wait().unwrap().is_some()
    });
    has(&mirror.ends_with(1), "stop that client");

    let mut mirror = start();
    run(
        to,
        "CONFIG SET maxmemory-policy allkeys-lru; CONFIG SET maxmemory 16mb",
    );
    for key in 0..200 {
        run(from, &format!("SETRANGE large:{key} 100000 v"));
    }
    mirror.expect("the target has evicted keys");
    has(&mirror.finish(2), "Eviction has removed");
}

#[test]
#[ignore = "second tier: mirrors that wait"]
fn other_writes_to_the_target_are_undone_or_named() {
    let directory = tempfile::tempdir().unwrap();
    let [source, target] =
        ["source", "target"].map(|it| Launch::memory(&directory.path().join(it)).start());
    undo_other_writes(source.port, target.port);
}

#[test]
#[ignore = "second tier: outside programs"]
fn redis_gets_every_type_and_what_it_lacks_is_named() {
    require!(Part("debian"));
    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let mut redis = Command::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/target/compat/bin/redis-server"
    ));
    let _redis = Job::spawn(
        redis
            .args(["--bind", "127.0.0.1", "--port", &port.to_string()])
            .current_dir(&directory),
    );
    until("Redis listens", || Wire::connect(port).is_ok());
    let source = Launch::memory(&directory.path().join("source")).start();
    run(
        &mut source.connect(),
        "JSON.SET document $ 1; FT.CREATE index SCHEMA n TAG; ACL SETUSER shop; XADD events IDMP ann 1 * f v; \
         PUTCTX cart  milk; PUTCTX cart  eggs",
    );
    let log = mirror_every_type(source.port, port, 2);
    for part in [
        "the key \"document\"",
        "the index \"index\"",
        "the users shop",
        "the siblings of the key \"cart\"",
        "producers of the key \"events\"",
    ] {
        has(log.split_once("following").unwrap().0, part);
    }
    undo_other_writes(source.port, port);

    // Without a feed of the target, the switch compares all keys.
    let to = &mut Wire::connect(port).unwrap();
    run(
        to,
        "CONFIG SET maxmemory 0; ACL SETUSER default -client|tracking",
    );
    let mut mirror = Job::mirror(source.port, port, &["--overwrite"]);
    mirror.expect("following");
    run(to, "DEL string");
    has(&mirror.finish(0), "refuses CLIENT TRACKING");
    assert_eq!(run(to, "GET string"), "v");
}

#[test]
#[ignore = "CI: mirrors that wait"]
fn a_mirror_finds_the_writes_and_deletes_of_a_failover_while_the_node_stays_down() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), 3, &["cluster.partitions=1"]);
    let target = Launch::fjall(&directory.path().join("target"), "everysec").start();
    until("all keys are strong", || {
        !cluster
            .wire(0)
            .ask("POLICY SET  STRONG")
            .unwrap()
            .is_error()
    });
    let seat = cluster.owners(&["key".to_owned()])["key"][0];
    let wire = &mut cluster.wire((seat + 1) % 3);
    run(wire, "QUORUM TIMEOUT 20000");
    repeat(wire, 50, "SET old:# v");
    let mut mirror = Job::mirror(cluster.address(seat).1, target.port, &[]);
    mirror.expect("following");
    // No feed reports what happens meanwhile.
    mirror.signal(Signal::STOP);
    cluster.kill(seat);
    until("the failover", || {
        !wire.ask("DEL old:1").unwrap().is_error()
    });
    run(wire, "SET old:2 changed");
    let writers = Writers::start(vec![cluster.wire((seat + 2) % 3)]);
    mirror.signal(Signal::CONT);
    mirror.expect("reconnecting");
    writers.progress(20);
    let keys = writers.finish();
    mirror.finish(0);
    verify(&mut target.connect(), &keys);
    assert_eq!(
        run(&mut target.connect(), "MGET old:1 old:2 old:3"),
        "nil changed v"
    );
}

/// The mirror reported agreement, although it could not see all writes to the target.
#[test]
#[ignore = "second tier: mirrors that wait"]
fn a_target_with_a_member_down_gets_the_keys_but_no_agreement() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), 3, &["cluster.partitions=1"]);
    let source = Launch::memory(&directory.path().join("source")).start();
    let mut mirror = Job::mirror(source.port, cluster.address(0).1, &[]);
    mirror.expect("following");
    cluster.kill(2);
    run(&mut source.connect(), "SET key v");
    has(&mirror.finish(2), "the target may differ");
    assert_eq!(run(&mut cluster.wire(0), "GET key"), "v");
}

#[test]
fn a_source_that_returns_as_an_empty_cluster_is_not_copied() {
    let directory = tempfile::tempdir().unwrap();
    let mut launch = Launch::memory(&directory.path().join("source"));
    let (source, target) = (
        launch.start(),
        Launch::memory(&directory.path().join("target")).start(),
    );
    run(&mut source.connect(), "SET key v");
    let mut mirror = Job::mirror(source.port, target.port, &[]);
    mirror.expect("following");
    source.kill();
    launch.data = directory.path().join("empty");
    let _empty = launch.start();
    mirror.expect("another cluster answers");
    assert_eq!(run(&mut target.connect(), "GET key"), "v");
}
