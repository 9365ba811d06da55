//! Repeats the Dynamo paper's comparison of three partitioning strategies (section 6.2, figure 8).
//! It measures the load balance of 100 nodes with equal amounts of metadata.
//! `cargo quick ring::tests::strategies --nocapture` prints the table, which
//! `docs/internals/ring.md` cites.
//!
//! ```text
//!   1  T random tokens per node; a key belongs to the next N nodes clockwise
//!   2  the same tokens; each of Q equal partitions belongs to the next N nodes after its end
//!   3  Q equal partitions, placed explicitly (ours)
//! ```

use super::{equals, grown, with_fewest_moves};
use crate::ring::Layout;
use crate::types::PartitionId;

const NODES: usize = 100;
const N: usize = 3;

/// The number of partitions in strategy 2. The paper requires many more than there are tokens.
const FIXED: u64 = 1 << 13;

/// The number of keys in the skewed load.
const KEYS: u64 = 100_000;

/// The number of skewed loads. In a single one, chance decides which nodes share the hottest keys.
const SKEWED_LOADS: u64 = 10;

/// The next `SplitMix64` pseudorandom number.
fn random(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

/// Ring positions, each with its request rate.
type Load = Vec<(u64, f64)>;

/// A uniform load.
fn even() -> Load {
    (0..1 << 16).map(|n| (n << 48 | 1 << 47, 1.0)).collect()
}

/// A tenth of the keys gets half of all requests (Zipf, 0.7).
fn skewed(mut state: u64) -> Load {
    let keys = 1..=KEYS;
    keys.map(|rank| (random(&mut state), (rank as f64).powf(-0.7)))
        .collect()
}

fn mean_efficiency(loads: &[Load], owners: impl Fn(u64) -> Vec<usize>) -> f64 {
    let sum: f64 = loads.iter().map(|load| efficiency(load, &owners)).sum();
    sum / loads.len() as f64
}

/// The mean load divided by the busiest node's load. A request counts for every owner of its key.
fn efficiency(load: &Load, owners: impl Fn(u64) -> Vec<usize>) -> f64 {
    let mut busy = vec![0.0; NODES];
    for (place, requests) in load {
        for node in owners(*place) {
            busy[node] += requests;
        }
    }
    let sum: f64 = busy.iter().sum();
    sum / NODES as f64 / busy.iter().copied().fold(0.0, f64::max)
}

/// `count` random tokens, spread over all nodes and sorted.
fn tokens(count: usize) -> Vec<(u64, usize)> {
    let mut state = 11;
    let tokens = (0..count).map(|n| (random(&mut state), n % NODES));
    let mut tokens: Vec<_> = tokens.collect();
    tokens.sort_unstable();
    tokens
}

/// The first N distinct nodes clockwise from a position.
fn clockwise(tokens: &[(u64, usize)], place: u64) -> Vec<usize> {
    let first = tokens.partition_point(|(token, _)| *token < place);
    let mut found = Vec::with_capacity(N);
    for (_, node) in tokens[first..].iter().chain(&tokens[..first]) {
        if !found.contains(node) {
            found.push(*node);
        }
        if found.len() == N {
            break;
        }
    }
    found
}

/// 100 nodes after joins and leaves at random.
fn after_churn(partitions: u16) -> Layout {
    let all = equals(NODES as u128 + 40);
    let (mut members, mut others) = (all[..NODES].to_vec(), all[NODES..].to_vec());
    let mut layout = grown(&members, partitions, N as u8);
    let mut state = 3;
    for turn in 0..12 {
        if turn % 2 == 0 {
            let gone = members.swap_remove(random(&mut state) as usize % members.len());
            layout = with_fewest_moves(&layout, &members, N as u8).unwrap();
            others.insert(0, gone);
        } else {
            members.extend(others.pop());
            layout = with_fewest_moves(&layout, &members, N as u8).unwrap();
        }
    }
    layout
}

fn placed(layout: &Layout, place: u64) -> Vec<usize> {
    let partition = ((u128::from(place) * u128::from(layout.partitions())) >> 64) as u16;
    let owners = layout.owners(PartitionId(partition));
    let index = |id| layout.members().iter().position(|m| m.id == id);
    owners.filter_map(index).collect()
}

#[test]
#[ignore = "second tier: slow"]
fn placed_partitions_are_the_most_even() {
    println!("| entries | load | random tokens | and equal partitions | placed partitions |");
    println!("|---|---|---|---|---|");
    for entries in [256u16, 1024] {
        let (tokens, layout) = (tokens(entries.into()), after_churn(entries));
        assert_eq!(layout.members().len(), NODES);
        let skewed = (0..SKEWED_LOADS).map(skewed).collect();
        for (name, loads) in [("even", vec![even()]), ("skewed", skewed)] {
            let first = mean_efficiency(&loads, |place| clockwise(&tokens, place));
            let second = mean_efficiency(&loads, |place| {
                let partition = ((u128::from(place) * u128::from(FIXED)) >> 64) as u64;
                clockwise(&tokens, (partition + 1).wrapping_mul(u64::MAX / FIXED))
            });
            let third = mean_efficiency(&loads, |place| placed(&layout, place));
            println!("| {entries} | {name} | {first:.2} | {second:.2} | {third:.2} |");
            assert!(third > first && third > second, "{entries} {name}");
            assert!(name != "even" || third > 0.95, "{entries}: {third}");
        }
    }
}
