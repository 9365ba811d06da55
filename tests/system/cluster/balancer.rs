//! What the clients of `deploy/haproxy.cfg` get when a node stalls, and in a split.

use std::path::Path;
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::nodes::{Cluster, SOON};
use crate::common::needs::require;
use crate::common::server::{free_port, page};
use crate::common::wire::{Reply, Wire};
use crate::common::writers::until;

/// The time that the manual tells a load balancer to wait for a silent node.
const BALANCER_WAIT: Duration = Duration::from_secs(2);

struct Balancer {
    process: Child,
    port: u16,
}

impl Drop for Balancer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Balancer {
    fn start(cluster: &Cluster) -> Self {
        let (root, port) = (Path::new(env!("CARGO_MANIFEST_DIR")), free_port());
        let mut command = Command::new(root.join("target/compat/bin/haproxy"));
        command
            .args(["-q", "-f"])
            .arg(root.join("deploy/haproxy.cfg"));
        command.env("LISTEN", format!("127.0.0.1:{port}"));
        command.env("RUN_AS", "");
        for n in 0..cluster.len() {
            let (name, (host, port)) = (format!("NODE{}", n + 1), cluster.address(n));
            command.env(format!("{name}_HTTP_PORT"), (port + 2_000).to_string());
            command.env(name, format!("{host}:{port}"));
        }
        let process = command.spawn().unwrap();
        Self { process, port }
    }

    /// A connection that the balancer has given to the node with this client port.
    fn connect_to(&self, port: u16) -> Wire {
        let deadline = Instant::now() + SOON;
        loop {
            assert!(Instant::now() < deadline, "no connection reaches {port}");
            if let Some((_, wire)) = self.connect().filter(|it| it.0 == port) {
                return wire;
            }
            sleep(Duration::from_millis(20));
        }
    }

    /// The client port of the node that gets a new connection, and that connection.
    fn connect(&self) -> Option<(u16, Wire)> {
        let mut wire = Wire::connect(self.port).ok()?;
        let Reply::Bulk(Some(info)) = wire.ask("INFO server").ok()? else {
            return None;
        };
        let info = String::from_utf8_lossy(&info);
        let port = info.lines().find_map(|it| it.strip_prefix("tcp_port:"))?;
        Some((port.parse().ok()?, wire))
    }

    /// Sends a command until it gets a reply, as a library that reconnects does.
    fn ask(&self, command: &str) -> Reply {
        let deadline = Instant::now() + SOON;
        loop {
            match Wire::connect(self.port).and_then(|mut wire| wire.ask(command)) {
                Ok(reply) => return reply,
                Err(error) => assert!(Instant::now() < deadline, "{command}: {error}"),
            }
        }
    }
}

/// The node that is the seat of the only partition.
fn seat(cluster: &Cluster) -> usize {
    let deadline = Instant::now() + SOON;
    loop {
        let is_seat = |n: &usize| match cluster.wire(*n).ask("INFO dynamo") {
            Ok(Reply::Bulk(Some(info))) => {
                String::from_utf8_lossy(&info).contains("partitions_seated:1")
            }
            _ => false,
        };
        if let Some(seat) = (0..cluster.len()).find(is_seat) {
            return seat;
        }
        assert!(Instant::now() < deadline, "no node is the seat");
        sleep(Duration::from_millis(20));
    }
}

#[test]
#[ignore = "second tier: outside programs"]
fn a_request_that_haproxy_has_given_up_undoes_no_later_one() {
    require!(Part("haproxy"));
    let directory = tempfile::tempdir().unwrap();
    let settings = [
        "cluster.partitions=1",
        "client.when_cut_off=close",
        "http.enabled=true",
    ];
    let cluster = &mut Cluster::start_with(directory.path(), 3, &settings);
    let balancer = Balancer::start(cluster);
    let strong = |wire: &mut Wire| wire.ask("POLICY SET s: STRONG").unwrap() == Reply::ok();
    cluster.until("the prefix is strong", strong);
    for round in 0..3 {
        let keys = ["s:session", "s:jobs", "o:session", "o:jobs"].map(|it| format!("{it}{round}"));
        // The seat moves away long before the 2 s are over, which must not close the connections.
        let n = seat(cluster);
        let port = cluster.address(n).1;
        let mut wires = keys.each_ref().map(|_| balancer.connect_to(port));
        let began = Instant::now();
        cluster.pause(n);
        // The signal takes a moment to stop every thread.
        sleep(Duration::from_millis(200));
        for (wire, key) in wires.iter_mut().zip(&keys) {
            let name = if key.contains("jobs") { "RPUSH" } else { "SET" };
            wire.send(format!("{name} {key} old\r\n").as_bytes())
                .unwrap();
        }
        for wire in &mut wires {
            assert!(wire.read().is_err(), "a stopped node has replied");
            assert!(began.elapsed() >= BALANCER_WAIT, "HAProxy gave up too soon");
        }
        for key in &keys {
            assert_eq!(balancer.ask(&format!("DEL {key}")), Reply::Integer(0));
        }
        cluster.resume(n);
        // A node that has just returned closes new connections too.
        let answers = || cluster.wire(n).ask("PING").is_ok();
        while !answers() {
            assert!(began.elapsed() < SOON, "the node serves no client");
            sleep(Duration::from_millis(20));
        }
        cluster.until_whole();
        cluster.until_settled();
        // An old request would be retried for its timeout and a failover.
        sleep(Duration::from_secs(3));
        let mut wire = cluster.wire(n);
        for key in &keys {
            let found = wire.ask(&format!("EXISTS {key}")).unwrap();
            assert_eq!(found, Reply::Integer(0), "{key}");
        }
    }
}

/// Regression: the smaller side took no writes through the balancer. The file names only the first three nodes.
#[test]
#[ignore = "second tier: outside programs"]
fn haproxy_uses_the_smaller_side_of_a_split_only_if_it_reaches_no_other() {
    require!(Part("haproxy"));
    let directory = tempfile::tempdir().unwrap();
    let settings = ["client.when_cut_off=close", "http.enabled=true"];
    let cluster = &mut Cluster::start_with(directory.path(), 5, &settings);
    let balancer = Balancer::start(cluster);
    let ports = [0, 1, 2].map(|n| cluster.address(n).1);
    balancer.connect_to(ports[0]);
    cluster.separate(&[0, 1], &[2, 3, 4]);
    for port in &ports[..2] {
        let is_last_resort = || page(port + 2_000, "/readyz").1.contains("last resort");
        until("the node is a last resort", is_last_resort);
    }
    for _ in 0..20 {
        assert_eq!(balancer.connect().map(|it| it.0), Some(ports[2]));
        sleep(Duration::from_millis(100));
    }
    (2..5).for_each(|n| cluster.kill(n));
    for number in 0..50 {
        let reply = balancer.ask(&format!("HSET cart:{number} milk 1"));
        assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
    }
}
