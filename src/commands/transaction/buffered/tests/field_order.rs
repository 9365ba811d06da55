//! The order of a hash's fields after a transaction.

use super::*;
use crate::env::rng::Sampler;

const WRITES: &str = "HSET h # 1|HSET h # 2 # 3|HSET h # 4|HDEL h #|HDEL h # #|HINCRBY h # 1|HINCRBYFLOAT h # 2|\
    HSETNX h # 5|HPEXPIRE h #5 FIELDS 1 #|HPERSIST h FIELDS 2 # #|HSETEX h PX #5 FIELDS 1 # 6|\
    HSETEX h KEEPTTL FIELDS 1 # 7|HGETALL h|PEXPIRE h 1#00";

/// Regression: a field that one transaction removed and put again kept its old place.
#[test]
fn a_transaction_leaves_the_fields_in_the_order_of_its_commands() {
    let with_copies = format!("{WRITES}|COPY h c REPLACE|RENAME c h|DEL h");
    for (templates, fields) in [(WRITES, 2), (WRITES, 5), (&with_copies, 4)] {
        let ([mut seat, mut replica], mut model) = (deltas::replicas(&[]), Bench::new());
        let mut rng = Sampler::seeded(1);
        for _ in 0..150 {
            let lines =
                [(); 6].map(|()| from_templates(templates, fields, &mut rng).replace(" 05", " 5"));
            let lines = lines.each_ref().map(String::as_str);
            let before = model.run("HGETALL h");
            let intents = crate::commands::testing::intents::Intents::prepare(&mut seat, &lines);
            assert_eq!(
                intents.replies,
                lines.map(|it| model.run(it)),
                "{before} {lines:?}"
            );
            let shown = |bench: &mut Bench| [bench.run("HGETALL h"), bench.run("PEXPIRETIME h")];
            model.pass(10);
            for bench in [&mut seat, &mut replica] {
                intents.merge(bench);
                let behind_ms = model.node.clock.wall().0 - bench.node.clock.wall().0;
                bench.pass(behind_ms);
                assert_eq!(shown(bench), shown(&mut model), "{before} {lines:?}");
            }
        }
    }
}
