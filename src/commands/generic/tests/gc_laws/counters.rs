//! What a counter element holds after one side of a cut has removed it and the other has incremented it.

use super::cluster::{Cluster, Step};

fn run(at: usize, line: &str) -> Step {
    Step::Run(at, line.to_owned())
}

/// Plays `steps`, heals the cut and checks a read on every replica.
fn check(steps: &[Step], read: &str, expected: &str) {
    let mut cluster = Cluster::new(true);
    for step in steps.iter().chain(&[Step::Cut(None), Step::Sync]) {
        cluster.step(step);
    }
    for replica in &mut cluster.replicas {
        assert_eq!(replica.run(read), expected, "{steps:?}");
    }
}

#[test]
fn a_removed_field_keeps_only_the_increments_that_the_removal_had_not_seen() {
    let cases: [(&[&str], &str); 4] = [
        (&["HDEL k f"], "1"),
        (&["DEL k"], "1"),
        (&["HDEL k f", "HSET k f 70"], "71"),
        (&["DEL k", "HINCRBY k f 10"], "11"),
    ];
    for (other_side, expected) in cases {
        for first in ["HSET k f 5", "HINCRBY k f 5"] {
            for event in [Step::Wait(0), Step::Restart(1)] {
                let mut steps = vec![run(1, first), run(1, "HINCRBY k f 2"), Step::Sync];
                steps.extend([Step::Cut(Some(1)), event, run(1, "HINCRBY k f 1")]);
                steps.extend(other_side.iter().map(|line| run(0, line)));
                check(&steps, "HGET k f", expected);
            }
        }
    }
}

#[test]
fn a_removed_score_does_not_add_to_the_next_one() {
    let steps = [
        run(1, "ZINCRBY k 5 m"),
        Step::Sync,
        Step::Cut(Some(1)),
        run(0, "ZPOPMIN k"),
        run(0, "ZADD k 70 m"),
        run(1, "ZINCRBY k 1 m"),
    ];
    check(&steps, "ZSCORE k m", "71");
}

#[test]
fn a_link_that_flaps_does_not_grow_a_counter_without_bound() {
    let mut cluster = Cluster::new(true);
    let mut versions = Vec::new();
    for _ in 0..20 {
        cluster.step(&Step::Cut(Some(1)));
        cluster.step(&run(1, "HINCRBY k f 1"));
        cluster.step(&run(1, "HINCRBY k f 1"));
        cluster.step(&Step::Cut(None));
        let record = cluster.replicas[1].with_key(|keys| keys.record(b"k"));
        versions.push(record.unwrap().dots().count());
    }
    assert_eq!((versions[1], versions[9], versions[19]), (2, 8, 8));
    cluster.step(&Step::Sync);
    assert_eq!(cluster.replicas[0].run("HGET k f"), "40");
}
