//! The TTLs of hash fields in transactions.

use super::*;
use crate::commands::hash::tests::expiry::{all_ttls, filling, random_command};
use crate::env::rng::Sampler;

fn filled(fields: usize) -> Bench {
    let mut bench = Bench::new();
    filling(fields).for_each(|line| drop(bench.run(&line)));
    bench
}

#[test]
#[ignore = "second tier: slow"]
fn commands_on_records_and_excerpts_do_what_they_do_in_place() {
    for (fields, among) in [(5, 5), (2_000, 2_000), (2_000, 10)] {
        let ([mut seat, mut model], mut rng) =
            ([filled(fields), filled(fields)], Sampler::seeded(3));
        for _ in 0..40 {
            let lines = [(); 4].map(|()| random_command(among, &mut rng));
            let lines = lines.each_ref().map(String::as_str);
            assert_eq!(
                deltas::commit(&mut seat, &split(&lines)),
                lines.map(|line| model.run(line)),
                "{lines:?}"
            );
            seat.pass(30);
            model.pass(30);
            seat.reclaim_fields();
        }
        deltas::commit(&mut seat, &split(&["COPY h copy"]));
        let expected = model.run(&all_ttls("h", fields));
        seat.check(&[
            (&all_ttls("h", fields), &expected),
            (&all_ttls("copy", fields), &expected),
        ]);
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_large_hash_is_counted_from_an_excerpt() {
    let mut seat = filled(20_000);
    seat.pass(10);
    let jobs = [job(&seat, &split(&["HLEN h"]))];
    let mut workspace = lock_declared(&mut seat, None, &jobs);
    let reply = (0..10).find_map(|_| {
        let trial = workspace.run(&seat.node, &seat.stats, jobs.iter());
        let Ok(Trial::Ran { result, .. }) = trial else {
            panic!("{trial:?}");
        };
        let wanted = workspace.wants();
        assert!(wanted.iter().all(|want| want.parts != Parts::All));
        read(&mut seat, wanted, &mut workspace);
        let RunResult::Complete(mut complete) = result? else {
            panic!("there is no script");
        };
        Some(render(&complete.results.pop()??.pop()?.reply).0)
    });
    assert_eq!(reply.as_deref(), Some(":19800"));
}
