//! The recipe of the latest release is upgraded under load, and each node is killed while releases are mixed.
//!
//! The nodes and the balancer run on the files of the release's `dynamo init`. A connection may close, but no client gets
//! an error or a stale reply. Each write takes effect whole and at most once, and none that was acknowledged is lost.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use std::{fs, io, thread};

use parking_lot::Mutex;

use super::cluster::{NODES, wait_until};
use super::{RELEASE, ROOT, admin, release_binary, run, words};
use crate::common::needs::require;
use crate::common::report::say;
use crate::common::server::{Launch, Server, binary, free_port, page};
use crate::common::wire::Wire;

const HOSTS: [&str; NODES] = ["db1", "db2", "db3"];

const PASSWORD: &str = "only-for-this-test";

const CLIENTS: usize = 4;

/// Rounds that each client completes between two steps.
const ROUNDS_PER_STEP: usize = 5;

const SCRIPT: &[u8] =
    b"redis.call('RPUSH', KEYS[1], ARGV[1]) return redis.call('RPUSH', KEYS[2], ARGV[1])";

#[test]
#[ignore = "second tier: earlier releases"]
fn the_recipe_survives_kills_during_its_upgrade() {
    require!(Commit(RELEASE), Part("haproxy"));
    let directory = tempfile::tempdir().unwrap();
    let mut recipe = Recipe::start(directory.path(), &release_binary(RELEASE));
    let load = &Load {
        port: recipe.port,
        ..Load::default()
    };
    thread::scope(|scope| {
        let _stop = StopOnDrop(load);
        for client in 0..CLIENTS {
            scope.spawn(move || load.run_client(client));
        }
        // With the seat in the middle, first an old node and then a new one orders the writes of a mixed cluster.
        let seat = recipe.seat();
        for n in [(seat + 1) % NODES, seat] {
            recipe.upgrade(n, load);
            for victim in 0..NODES {
                recipe.servers[victim].take().unwrap().kill();
                recipe.restart(victim, load);
            }
        }
        recipe.upgrade((seat + 2) % NODES, load);
    });
    for launch in &recipe.launches {
        load.verify(&mut connect(launch.port).unwrap());
    }
    let writes = load.acknowledged.lock().len();
    say(&format!("upgrade of the recipe: {writes} rounds verified"));
}

struct Recipe {
    launches: [Launch; NODES],
    servers: [Option<Server>; NODES],
    balancer: Child,
    /// The balancer's port.
    port: u16,
}

impl Recipe {
    fn start(directory: &Path, program: &Path) -> Self {
        let old_server = format!("requirepass {PASSWORD}\n");
        fs::write(directory.join("redis.conf"), old_server).unwrap();
        run(Command::new(program)
            .args("init --purpose replace-redis --from redis.conf".split(' '))
            .args(HOSTS)
            .current_dir(directory));
        let folder = directory.join("cluster");
        let launches = HOSTS.map(|host| {
            Launch::fjall(&directory.join(host), "everysec")
                .flag(folder.join(host).join("dynamo.toml"))
        });
        let seeds = (launches.each_ref()).map(|it| format!("127.0.0.1:{}", it.port + 10_000));
        let launches = launches.map(|mut launch| {
            program.clone_into(&mut launch.program);
            launch
                .set(&format!("peer.seeds={}", seeds.join(",")))
                .set("peer.advertise=127.0.0.1")
                .set("peer.bind=127.0.0.1")
                .set("client.bind=127.0.0.1")
                .set("http.bind=127.0.0.1")
                .set("http.enabled=true")
                // As in `Cluster::start_in`.
                .set("cluster.request_timeout_ms=5000")
        });
        let port = free_port();
        let recipe = Self {
            servers: launches.each_ref().map(|it| Some(it.spawn())),
            balancer: start_balancer(&folder.join("haproxy.cfg"), port, &launches),
            launches,
            port,
        };
        recipe.wait_until_healthy();
        recipe
    }

    fn seat(&self) -> usize {
        let mut seat = None;
        wait_until(|| {
            let is_seat = |it: &Launch| page(it.port + 2_000, "/readyz?seat").0 == 200;
            seat = self.launches.iter().position(is_seat);
            seat.map(drop).ok_or_else(|| "no seat".to_owned())
        });
        seat.unwrap()
    }

    fn upgrade(&mut self, n: usize, load: &Load) {
        load.wait_for_progress();
        let (status, output) = self.servers[n].take().unwrap().terminate();
        assert!(status.success(), "{status}\n{output}");
        self.launches[n].program = binary();
        self.restart(n, load);
    }

    /// Starts a node after it has missed some writes.
    fn restart(&mut self, n: usize, load: &Load) {
        load.wait_for_progress();
        self.servers[n] = Some(self.launches[n].start());
        self.wait_until_healthy();
        load.wait_for_progress();
    }

    fn wait_until_healthy(&self) {
        for launch in &self.launches {
            wait_until(|| {
                let mut status = admin(&launch.program, launch.port);
                let done = status.args(["-a", PASSWORD, "status"]).output().unwrap();
                let printed = String::from_utf8(done.stdout).unwrap();
                let is_healthy = done.status.success()
                    && printed.contains(r#""partitions":1,"members":3"#)
                    && page(launch.port + 2_000, "/readyz").0 == 200;
                is_healthy.then_some(()).ok_or(printed)
            });
        }
    }
}

impl Drop for Recipe {
    fn drop(&mut self) {
        let _ = self.balancer.kill();
        let _ = self.balancer.wait();
        if thread::panicking() {
            for server in self.servers.iter().flatten() {
                eprintln!("port {}:\n{}", server.port, server.output());
            }
        }
    }
}

/// Starts the balancer on its file, with the addresses of this run.
fn start_balancer(file: &Path, port: u16, launches: &[Launch]) -> Child {
    let mut text = fs::read_to_string(file).unwrap();
    let mut replace = |old: &str, new: String| {
        assert!(text.contains(old), "{old}");
        text = text.replace(old, &new);
    };
    replace("127.0.0.1:6380", format!("127.0.0.1:{port}"));
    for (n, launch) in (1..).zip(launches) {
        replace(&format!("db{n}:6379"), format!("127.0.0.1:{}", launch.port));
        let http = |port: u16| format!("NODE{n}_HTTP_PORT {port}");
        replace(&http(8379), http(launch.port + 2_000));
    }
    fs::write(file, text).unwrap();
    let mut command = Command::new(Path::new(ROOT).join("target/compat/bin/haproxy"));
    command.args(["-q", "-f"]).arg(file).env("RUN_AS", "");
    command.spawn().unwrap()
}

fn connect(port: u16) -> io::Result<Wire> {
    let mut wire = Wire::connect(port)?;
    assert_eq!(words(wire.ask(&format!("AUTH {PASSWORD}"))?), ["OK"]);
    Ok(wire)
}

/// In each round, a client sets a new key, and then appends its name to the lists `first` and `second`.
#[derive(Default)]
struct Load {
    port: u16,
    next_key: AtomicUsize,
    /// The lists' length after each acknowledged append, with its key.
    acknowledged: Mutex<BTreeSet<(usize, String)>>,
    rounds: [AtomicUsize; CLIENTS],
    is_stopped: AtomicBool,
}

/// Stops all clients when one of them, or the upgrade, ends or fails.
struct StopOnDrop<'a>(&'a Load);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, SeqCst);
    }
}

impl Load {
    fn run_client(&self, client: usize) {
        let _stop = StopOnDrop(self);
        while self.run_connection(client).is_err() && !self.is_stopped.load(SeqCst) {
            thread::sleep(Duration::from_millis(20));
        }
    }

    fn run_connection(&self, client: usize) -> io::Result<()> {
        let mut wire = connect(self.port)?;
        while !self.is_stopped.load(SeqCst) {
            let known = self.acknowledged.lock().last().map_or(0, |it| it.0);
            let read: usize = words(wire.ask("LLEN first")?)[0].parse().unwrap();
            assert!(read >= known, "a stale read: {read} after {known}");
            let key = format!("key:{}", self.next_key.fetch_add(1, SeqCst));
            assert_eq!(words(wire.ask(&format!("SET {key} {key} NX"))?), ["OK"]);
            let reply = if client.is_multiple_of(2) {
                wire.call(&[b"EVAL", SCRIPT, b"2", b"first", b"second", key.as_bytes()])?
            } else {
                words(wire.ask("MULTI")?);
                words(wire.ask(&format!("RPUSH first {key}"))?);
                words(wire.ask(&format!("RPUSH second {key}"))?);
                wire.ask("EXEC")?
            };
            let length = words(reply)[0].parse().unwrap();
            self.acknowledged.lock().insert((length, key));
            self.rounds[client].fetch_add(1, SeqCst);
        }
        Ok(())
    }

    fn wait_for_progress(&self) {
        for rounds in &self.rounds {
            let goal = rounds.load(SeqCst) + ROUNDS_PER_STEP;
            wait_until(|| {
                assert!(!self.is_stopped.load(SeqCst), "a client has failed");
                let is_reached = rounds.load(SeqCst) >= goal;
                (is_reached.then_some(())).ok_or_else(|| "a client is stuck".to_owned())
            });
        }
    }

    fn verify(&self, wire: &mut Wire) {
        let keys = words(wire.ask("LRANGE first 0 -1").unwrap());
        assert_eq!(words(wire.ask("LRANGE second 0 -1").unwrap()), keys);
        let distinct: BTreeSet<_> = keys.iter().collect();
        assert_eq!(distinct.len(), keys.len(), "a write took effect twice");
        for (length, key) in self.acknowledged.lock().iter() {
            assert_eq!(keys.get(length - 1), Some(key), "element {length}");
        }
        for some in keys.chunks(100) {
            let values = wire.ask(&format!("MGET {}", some.join(" "))).unwrap();
            assert_eq!(words(values), some);
        }
    }
}
