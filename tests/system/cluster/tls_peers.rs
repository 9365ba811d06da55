//! TLS between nodes: switching a running cluster, and nodes that must not get in.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;

use parking_lot::RwLock;

use super::certificates::Authority;
use super::nodes::{Cluster, number};
use crate::common::server::{Launch, Server, free_port};
use crate::common::wire::{Reply, Wire};
use crate::common::writers::until;

const NODES: usize = 3;
const CLIENTS: usize = 3;

/// Clients behind a load balancer, which takes a node out of service while it restarts.
struct Load<'a> {
    ca: &'a Authority,
    /// Each node's port, and whether it uses TLS. A client holds the read lock while it uses the node.
    in_service: [RwLock<(u16, bool)>; NODES],
    rounds: [AtomicUsize; CLIENTS],
    is_stopped: AtomicBool,
}

/// Stops all clients when one of them, or the test, ends or fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

impl Load<'_> {
    fn run_client(&self, client: usize) {
        let _stop = StopOnDrop(&self.is_stopped);
        let tls = self.ca.client(None);
        let nodes = self.in_service.iter().cycle().skip(client);
        for node in nodes.take_while(|_| !self.is_stopped.load(SeqCst)) {
            let Some(node) = node.try_read() else {
                continue;
            };
            let mut wire = match *node {
                (port, true) => Wire::connect_tls(port, &tls).unwrap(),
                (port, false) => Wire::connect(port).unwrap(),
            };
            let round = self.rounds[client].load(SeqCst) + 1;
            for key in (0..8).map(|key| format!("{client}:{key}")) {
                let count = wire.ask(&format!("INCR {key}")).unwrap();
                assert_eq!(count, Reply::Integer(round as i64), "{key}");
                let read = wire.ask(&format!("GET {key}")).unwrap();
                assert_eq!(read, Reply::Bulk(Some(round.to_string().into_bytes())));
            }
            self.rounds[client].store(round, SeqCst);
            drop(node);
            thread::sleep(std::time::Duration::from_millis(5));
        }
    }

    /// Waits until every client has used every node that is in service.
    fn wait_for_progress(&self) {
        let goals = self
            .rounds
            .each_ref()
            .map(|rounds| rounds.load(SeqCst) + NODES);
        until("the clients make progress", || {
            assert!(!self.is_stopped.load(SeqCst), "a client has failed");
            let mut all = self.rounds.iter().zip(goals);
            all.all(|(rounds, goal)| rounds.load(SeqCst) >= goal)
        });
    }
}

#[test]
#[ignore = "second tier: a long fault test"]
fn a_cluster_under_load_switches_to_tls_node_by_node_without_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let ca = Authority::new(directory.path(), "ca");
    let mut cluster = Cluster::start_with(
        directory.path(),
        NODES,
        &["cluster.request_timeout_ms=20000"],
    );
    let mut tls_ports = [0; NODES];
    let load = Load {
        ca: &ca,
        in_service: std::array::from_fn(|n| RwLock::new((cluster.address(n).1, false))),
        rounds: Default::default(),
        is_stopped: AtomicBool::new(false),
    };
    thread::scope(|scope| {
        let load = &load;
        let _stop = StopOnDrop(&load.is_stopped);
        for client in 0..CLIENTS {
            scope.spawn(move || load.run_client(client));
        }
        for mode in ["optional", "yes"] {
            for (n, tls_port) in tls_ports.iter_mut().enumerate() {
                load.wait_for_progress();
                let mut out_of_service = load.in_service[n].write();
                cluster.stop(n);
                load.wait_for_progress();
                *tls_port = free_port();
                let own = [
                    format!("peer.tls={mode}"),
                    format!("client.tls_port={tls_port}"),
                ];
                for setting in ca
                    .issue(&format!("n{n}"), 365)
                    .settings()
                    .iter()
                    .chain(&own)
                {
                    cluster.set_one(n, setting);
                }
                cluster.restart(n);
                cluster.until_whole();
                cluster.until_settled();
                *out_of_service = (*tls_port, true);
            }
        }
        load.wait_for_progress();
    });

    // A large value crosses the encrypted links, and `admin` finds the TLS ports of the other nodes.
    let connect = |n: usize| Wire::connect_tls(tls_ports[n], &ca.client(None)).unwrap();
    let large: Vec<u8> = (0..5_000_000_u32).map(|n| (n % 251) as u8).collect();
    assert_eq!(
        connect(0).call(&[b"SET", b"large", &large]).unwrap(),
        Reply::ok()
    );
    for n in 0..NODES {
        assert!(connect(n).ask("GET large").unwrap().bytes().unwrap() == large);
    }
    let backup = directory.path().join("backup");
    for verb in ["backup", "restore"] {
        let (code, printed) = ca.admin(tls_ports[0], &[verb, backup.to_str().unwrap()]);
        assert_eq!(code, 0, "{printed}");
    }
    let (_, doctor) = ca.admin(tls_ports[0], &["--json", "doctor"]);
    let doctor: serde_json::Value = serde_json::from_str(&doctor).unwrap();
    assert_eq!(doctor["asked"].as_array().unwrap().len(), NODES, "{doctor}");
}

fn seeded(launch: Launch, host: &str, seed: &Server) -> Launch {
    launch.set(&format!("peer.seeds={host}:{}", seed.port + 10_000))
}

fn members(server: &Server) -> i64 {
    number(&server.connect().ask("RING STATUS").unwrap(), "members")
}

#[test]
#[ignore = "second tier: slow or timed"]
fn only_nodes_with_a_valid_certificate_join() {
    let directory = tempfile::tempdir().unwrap();
    let [ca, other] = ["ca", "other"].map(|name| Authority::new(directory.path(), name));
    let founder = ca.issue_for("founder", 365, &["127.0.0.1", "db.test"]);
    let founder = founder.launch().set("peer.tls=yes").start();
    let joiner = |launch: Launch| seeded(launch, "127.0.0.1", &founder);

    let plain = joiner(Launch::memory(&directory.path().join("plain"))).spawn();
    founder.expect_output("plain text on a TLS port: the other node may have peer.tls = no");
    plain.kill();

    // `optional` does not fall back to plain text after a certificate error.
    let foreign = other
        .issue("foreign", 365)
        .launch()
        .set("peer.tls=optional");
    joiner(foreign.clone())
        .spawn()
        .expect_output("not signed by a trusted CA");

    // This one trusts the founder, which does not trust it.
    let both = directory.path().join("both.crt");
    let bundle = [&ca, &other].map(|one| std::fs::read(&one.file).unwrap());
    std::fs::write(&both, bundle.concat()).unwrap();
    let trusting = joiner(foreign.set(&format!("tls.ca_file={}", both.display()))).spawn();
    trusting.expect_output("rejected our certificate: it does not trust the CA");
    founder.expect_output("not signed by a trusted CA");
    trusting.kill();

    // A seed's certificate must have the seed's name, not only the address that the name resolves to.
    let named = ca.issue_for("named", 365, &["127.0.0.1", "db.test"]);
    let named = seeded(named.launch().set("peer.tls=yes"), "localhost", &founder);
    named
        .spawn()
        .expect_output("not valid for the name localhost");
    assert_eq!(members(&founder), 1);

    let _member = named.set("peer.tls_name=db.test").start();
    until("the node joins", || members(&founder) == 2);
}

/// The two ends do not trust each other's CA, so their direct link is broken. The middle node trusts both.
#[test]
#[ignore = "second tier: slow or timed"]
fn a_relay_carries_a_link_with_tls_on_each_hop() {
    let directory = tempfile::tempdir().unwrap();
    let cas = ["left", "middle", "right"].map(|name| Authority::new(directory.path(), name));
    let launch = |n: usize| {
        let trusted = (0..NODES).filter(|other| other.abs_diff(n) <= 1);
        let bundle = trusted.flat_map(|other| std::fs::read(&cas[other].file).unwrap());
        let file = directory.path().join(format!("trusted{n}.crt"));
        std::fs::write(&file, bundle.collect::<Vec<u8>>()).unwrap();
        let launch = cas[n].issue(&format!("n{n}"), 365).launch();
        launch
            .set(&format!("tls.ca_file={}", file.display()))
            .set("peer.tls=yes")
    };
    let middle = launch(1).start();
    let ends = [0, 2].map(|n| seeded(launch(n), "127.0.0.1", &middle).start());
    for end in &ends {
        until("the end reaches all members", || {
            number(&end.connect().ask("RING STATUS").unwrap(), "reachable") == 3
        });
        end.expect_output("relaying");
    }
    let large: Vec<u8> = (0..1_000_000_u32).map(|n| (n % 251) as u8).collect();
    let [mut left, mut right] = ends.each_ref().map(Server::connect);
    until("all three nodes acknowledge a write", || {
        left.ask("QUORUM W 3").unwrap() == Reply::ok()
            && left.call(&[b"SET", b"large", &large]).unwrap() == Reply::ok()
    });
    until("the other end reads it", || {
        right.ask("GET large").unwrap() == Reply::Bulk(Some(large.clone()))
    });
}
