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
#[ignore = "second tier: slow"]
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

/// `#` stands for the number of a pending entry, and `%` for one of a few neighbours.
const ON_PENDING: &str = "XACK x g #-1 %-1 %-1|XACK x h #-1 0-1|XLEN x|XPENDING x g # + 3|XPENDING x g % # 200 d|\
    XPENDING x h IDLE 1 # + 2|XCLAIM x g d 0 #-1 %-1 FORCE|XAUTOCLAIM x g d 0 % COUNT 2|XDEL x %-1|\
    XREADGROUP GROUP g d COUNT 2 STREAMS x #|XREADGROUP GROUP h c COUNT 3 STREAMS x >|XACKDEL x g ACKED IDS 1 %-1|\
    XDELEX x DELREF IDS 1 #-1|XGROUP CREATE x g# 0|XREVRANGE x 5 -|XINFO STREAM x|XPENDING x g|XPENDING x h|\
    XINFO GROUPS x|XINFO CONSUMERS x g|XGROUP DELCONSUMER x g d|XNACK x g FAIL IDS 2 #-1 %-1|XACK x g 700-1 699-1|\
    XTRIM x MINID ~ 60 LIMIT 3 DELREF|XADD x MINID ~ 700 LIMIT 2 ACKED * f v";

#[test]
#[ignore = "second tier: slow"]
fn commands_on_parts_of_a_pending_list_do_what_they_do_in_place() {
    for is_current in [true, false] {
        let (mut pair, mut rng) = ([filled(1_500), filled(1_500)], Sampler::seeded(3));
        for bench in &mut pair {
            bench.run("XGROUP SETID x g 0");
            bench.run("XGROUP CREATE x h 0");
            bench.run("XREADGROUP GROUP g c COUNT 700 STREAMS x >");
            bench.run("XREADGROUP GROUP h c COUNT 300 STREAMS x >");
            bench.run("XGROUP SETID x h 280");
        }
        compare_runs(&mut pair, is_current, 90, &mut rng, |rng| {
            from_templates(ON_PENDING, 700, rng)
        });
    }
}

/// Like [`ON_PENDING`], with `#` also as the number of an idle consumer or group.
const ON_MEMBERS: &str = "XREADGROUP GROUP g idle# COUNT 2 STREAMS x >|XREADGROUP GROUP g# new COUNT 1 STREAMS x >|\
    XREADGROUP GROUP g idle% STREAMS x 0|XGROUP CREATECONSUMER x g idle#|XGROUP CREATECONSUMER x g# c|\
    XGROUP DELCONSUMER x g idle%|XGROUP CREATE x g# $|XGROUP DESTROY x g%|XGROUP SETID x g# 0|XINFO CONSUMERS x g%|\
    XCLAIM x g idle% 0 #-1 FORCE|XAUTOCLAIM x g# idle# 0 0|XACK x g# #-1|XACKDEL x g IDS 1 %-1|XPENDING x g#|XLEN x|\
    XNACK x g# FAIL IDS 1 #-1 FORCE|XADD x IDMP p # MAXLEN 900 * f v|XTRIM x MINID 9 DELREF|XSETID x 9#000000000000";

#[test]
#[ignore = "second tier: slow"]
fn commands_on_sparse_excerpts_do_what_they_do_in_place() {
    for is_current in [true, false] {
        let (mut pair, mut rng) = ([filled(1_500), filled(1_500)], Sampler::seeded(3));
        for (bench, number) in (0..2).flat_map(|bench| (0..100).map(move |it| (bench, it))) {
            pair[bench].run(&format!("XGROUP CREATECONSUMER x g idle{number}"));
            pair[bench].run(&format!("XGROUP CREATE x g{number} 0"));
        }
        compare_runs(&mut pair, is_current, 120, &mut rng, |rng| {
            from_templates(ON_MEMBERS, 120, rng)
        });
    }
}

/// Of 99 pending entries, one is stale: it was claimed on one node and acknowledged on the other.
#[test]
#[ignore = "second tier: slow"]
fn a_stale_entry_that_an_excerpt_lacks_stays_acknowledged() {
    let summary = "[:98, 1-1, 99-1, [[c, 98]]]";
    for line in ["XPENDING x g", "XGROUP SETID x g 5", "XSETID x 1600"] {
        let mut pair = deltas::replicas(&[]);
        for line in filling(1_500).take(1_500) {
            pair[0].run(&line);
        }
        let setup = [
            "XGROUP CREATE x g 0",
            "XREADGROUP GROUP g c COUNT 99 STREAMS x >",
            // XSETID moves a group that is ahead of the stream.
            "XGROUP SETID x g 5000",
        ];
        deltas::run_all(&mut pair[0], &setup);
        Bench::meet(&mut pair);
        pair[0].run("XCLAIM x g d 0 50-1");
        pair[1].run("XACK x g 50-1");
        Bench::meet(&mut pair);
        let (replies, _) = replica::run(
            &mut pair[0],
            Some(&*Bench::new().node),
            &split(&[line, "XPENDING x g"]),
        );
        assert_eq!(replies[1], summary, "{line}");
        pair[0].check(&[
            ("XPENDING x g", summary),
            ("XGROUP DELCONSUMER x g d", ":0"),
        ]);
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
    let mut keys = lock(
        &seat.node.keyspace,
        seat.node.clock.wall(),
        &mut seat.write_batch,
    );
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
    seat.node.keyspace.note_rollback();
    seat.run("XADD x * f v");
    let mut keys = lock(
        &seat.node.keyspace,
        seat.node.clock.wall(),
        &mut seat.write_batch,
    );
    let stream = keys.stream(b"x").unwrap().unwrap();
    assert_eq!(stream.runs().unwrap().count(), 2);
}

/// Runs transactions on the first node and the same commands in place on the second, and compares the results.
/// `is_current`: the executor has a replica of the stream.
fn compare_runs(
    [seat, model]: &mut [Bench; 2],
    is_current: bool,
    rounds: usize,
    rng: &mut Sampler,
    draw: impl Fn(&mut Sampler) -> String,
) {
    let node = if is_current {
        Arc::clone(&seat.node)
    } else {
        Arc::clone(&Bench::new().node)
    };
    for _ in 0..rounds {
        let lines = [draw(rng), draw(rng), random_command(1_500, rng)];
        let lines = lines.each_ref().map(String::as_str);
        let (replies, _) = replica::run(seat, Some(&*node), &split(&lines));
        assert_eq!(replies, lines.map(|line| model.run(line)), "{lines:?}");
    }
    let all = "XINFO STREAM x FULL COUNT 0";
    assert_eq!(seat.run(all), model.run(all));
}
