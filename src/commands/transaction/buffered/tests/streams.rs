//! Streams in transactions.

use super::*;
use crate::commands::stream::tests::{filling, random_command};
use crate::env::rng::Sampler;

fn filled(length: usize) -> Bench {
    let mut bench = Bench::new();
    filling(length).for_each(|line| drop(bench.run(&line)));
    bench
}

#[test]
fn commands_on_records_and_excerpts_do_what_they_do_in_place() {
    for length in [10, 1_500] {
        let ([mut seat, mut model], mut rng) =
            ([filled(length), filled(length)], Sampler::seeded(3));
        for _ in 0..60 {
            let lines = [(); 3].map(|()| random_command(length, &mut rng));
            let lines = lines.each_ref().map(String::as_str);
            assert_eq!(
                deltas::commit(&mut seat, &split(&lines)),
                lines.map(|line| model.run(line)),
                "{lines:?}"
            );
        }
        seat.check(&[(
            "XINFO STREAM x FULL COUNT 0",
            &model.run("XINFO STREAM x FULL COUNT 0"),
        )]);
    }
}

/// With a run for each transaction, a stream would grow without end and every XADD would get slower.
#[test]
fn transactions_continue_the_run_of_the_seat() {
    let mut seat = filled(100);
    for _ in 0..3 {
        deltas::commit(&mut seat, &split(&["XADD x * f v", "XADD x * f v"]));
        seat.run("XADD x * f v");
    }
    let mut keys = lock(&seat.node.keyspace, seat.node.clock.wall(), &mut seat.stage);
    assert_eq!(
        keys.stream(b"x").unwrap().unwrap().runs().unwrap().count(),
        1
    );
}

/// Its peers may have later entries of its run.
#[test]
fn a_seat_that_has_detected_a_rollback_begins_a_new_run() {
    let mut seat = filled(10);
    seat.node.keyspace.floors.have_company();
    seat.run("XADD x * f v");
    seat.node.keyspace.has_forgotten();
    seat.run("XADD x * f v");
    let mut keys = lock(&seat.node.keyspace, seat.node.clock.wall(), &mut seat.stage);
    let stream = keys.stream(b"x").unwrap().unwrap();
    assert_eq!(stream.runs().unwrap().count(), 2);
}
