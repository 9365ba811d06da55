//! A stream on disk answers as one in memory, and is loaded in part.

use super::*;
use crate::commands::stream::tests::{filling, random_command};

const LENGTH: usize = 3_000;

#[test]
#[ignore = "second tier: slow"]
fn a_partly_loaded_stream_behaves_like_a_full_one() {
    let (mut pair, mut rng) = (Pair(OnDisk::new(), Bench::new()), Sampler::seeded(1));
    filling(LENGTH).for_each(|line| pair.run(&line));
    let (whole, mut in_part) = (pair.0.bytes(), 0);
    for step in 0..150 {
        if step % 3 == 0 {
            pair.0.make_cold();
        }
        let mut one = || random_command(LENGTH, &mut rng);
        match step % 5 {
            0 => pair.run(&format!("MULTI;{};{};EXEC", one(), one())),
            1 => pair.run(&script(&[one(), one()], "x")),
            _ => pair.run(&one()),
        }
        in_part += usize::from(pair.0.bytes() * 2 < whole);
    }
    assert!(in_part > 100, "it was in part after {in_part} steps");
    pair.0.make_cold();
    pair.run("XSETID x 1800000000000;COPY x y;XINFO STREAM y FULL COUNT 0");
}
