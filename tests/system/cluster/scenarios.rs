//! The fault scenarios for each cluster size. Every node has clients, so requests enter at owners, non-owners and
//! fallbacks. With three nodes each owns every key. With five, each key has two non-owners.

use std::thread::sleep;
use std::time::Duration;

use super::faults::{Fault, run_fault};
use super::hosts::Hosts;
use super::nodes::{Cluster, Engine};

/// A fault in which no node loses data.
fn cut<'a>(name: &'a str, without_quorum: &'a [usize]) -> Fault<'a> {
    Fault {
        name,
        without_quorum,
        failures: 1,
        is_read_back: false,
    }
}

/// A fault in which a node loses data.
fn loss<'a>(name: &'a str, without_quorum: &'a [usize]) -> Fault<'a> {
    Fault {
        is_read_back: true,
        ..cut(name, without_quorum)
    }
}

fn killed(cluster: &mut Cluster, n: usize) {
    let gone = [n];
    let fault = match cluster.engine {
        Engine::Memory => loss("killed", &gone),
        Engine::Fjall => cut("killed", &gone),
    };
    run_fault(cluster, &fault, |c| c.kill(n), |c| c.restart(n));
}

fn paused(cluster: &mut Cluster, n: usize) {
    run_fault(
        cluster,
        &cut("paused", &[n]),
        |c| c.pause(n),
        |c| c.resume(n),
    );
}

fn isolated(cluster: &mut Cluster, n: usize) {
    let others: Vec<usize> = (0..cluster.len()).filter(|other| *other != n).collect();
    let alone = [n];
    let fault = cut("isolated", &alone);
    run_fault(
        cluster,
        &fault,
        |c| c.separate(&[n], &others),
        Cluster::heal,
    );
}

/// Both ends of a single cut link still reach W nodes and accept writes. The seat alternates between them.
fn deaf(cluster: &mut Cluster, from: usize, to: usize) {
    run_fault(
        cluster,
        &cut("deaf", &[]),
        |c| c.cut_one_way(from, to),
        Cluster::heal,
    );
}

/// Splits five nodes into two and three. Both sides reach W nodes and accept every write.
fn halves(cluster: &mut Cluster) {
    let halve = |c: &mut Cluster| c.separate(&[0, 1], &[2, 3, 4]);
    run_fault(cluster, &cut("halves", &[]), halve, Cluster::heal);
}

fn flapping(cluster: &mut Cluster) {
    let flap = |c: &mut Cluster| {
        // A busy TCP connection retransmits after 0.2, 0.6, 1.4 and 3.1 s, and the first three can all meet a cut.
        // Clients wait that long for a live seat, so the last heal covers the fourth.
        for healed_ms in [150, 150, 150, 150, 2_200] {
            c.separate(&[0], &[1]);
            sleep(Duration::from_millis(250));
            c.heal();
            sleep(Duration::from_millis(healed_ms));
        }
        c.separate(&[0], &[1]);
    };
    let fault = Fault {
        failures: 6,
        ..cut("flapping", &[])
    };
    run_fault(cluster, &fault, flap, Cluster::heal);
}

#[test]
#[ignore = "second tier: a long fault test"]
fn three_nodes_without_a_disk() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Memory);
    paused(cluster, 1);
    isolated(cluster, 2);
    deaf(cluster, 0, 1);
    flapping(cluster);
    // With the memory engine, a killed coordinator restarts empty.
    killed(cluster, 0);
}

#[test]
#[ignore = "second tier: a long fault test"]
fn three_nodes_with_a_disk() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Fjall);
    killed(cluster, 0);
    let all = cut("all killed", &[0, 1, 2]);
    let kill_all = |c: &mut Cluster| (0..3).for_each(|n| c.kill(n));
    run_fault(cluster, &all, kill_all, |c| {
        (0..3).for_each(|n| c.restart(n));
    });
    wiped(cluster, 1);
    rolled_back(cluster, 2, &directory.path().join("copy"));
}

fn wiped(cluster: &mut Cluster, n: usize) {
    let wipe = |c: &mut Cluster| {
        c.kill(n);
        c.empty_disk(n);
        c.restart(n);
    };
    run_fault(cluster, &loss("wiped", &[n]), wipe, |_| {});
}

fn rolled_back(cluster: &mut Cluster, n: usize, copy: &std::path::Path) {
    let roll_back = |c: &mut Cluster| {
        c.kill(n);
        c.save_disk(n, copy);
        c.restart(n);
        sleep(Duration::from_secs(1));
        c.kill(n);
        c.bring_back_disk(n, copy);
        c.restart(n);
    };
    let gone = [n];
    let fault = Fault {
        failures: 2,
        ..loss("rolled back", &gone)
    };
    run_fault(cluster, &fault, roll_back, |_| {});
}

#[test]
#[ignore = "second tier: a long fault test"]
fn five_nodes_without_a_disk() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 5, Engine::Memory);
    halves(cluster);
    isolated(cluster, 3);
    deaf(cluster, 4, 0);
}

#[test]
#[ignore = "second tier: a long fault test"]
fn five_nodes_with_a_disk() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 5, Engine::Fjall);
    killed(cluster, 2);
    paused(cluster, 4);
    // Kill a node that holds hints for a dead node, while writes are in flight.
    let kill_holder = |c: &mut Cluster| {
        c.kill(1);
        sleep(Duration::from_millis(1_500));
        c.kill(3);
        c.restart(3);
    };
    let fault = Fault {
        failures: 2,
        ..cut("hints", &[1, 3])
    };
    run_fault(cluster, &fault, kill_holder, |c| c.restart(1));
}

/// Uses links that drop packets silently, as between real machines.
#[test]
#[ignore = "second tier: root"]
fn faults_between_network_namespaces() {
    on_hosts(3, |cluster| {
        isolated(cluster, 2);
        deaf(cluster, 0, 1);
    });
    on_hosts(5, |cluster| {
        halves(cluster);
        flapping(cluster);
        killed(cluster, 4);
    });
}

fn on_hosts(count: usize, faults: impl FnOnce(&mut Cluster)) {
    let hosts = Some(Hosts::new(count).expect("network namespaces need root"));
    let directory = tempfile::tempdir().unwrap();
    faults(&mut Cluster::start_on(
        directory.path(),
        count,
        Engine::Memory,
        hosts,
        &[],
    ));
}
