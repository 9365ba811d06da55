//! Tests commands on a large and a small set with different seats. They must reply as with one seat, without fetching
//! the entire large set.

use super::nodes::{Cluster, Engine};
use crate::common::wire::{Reply, Wire};

const LARGE: usize = 20_000;

/// `@` is a placeholder for the key prefix.
const COMMANDS: &[&str] = &[
    "SINTERCARD 2 @set @few",
    "SINTERCARD 2 @set @set LIMIT 9",
    "ZINTERCARD 3 @sorted @set @same LIMIT 200",
    "SDIFF @few @set",
    "RENAMENX @set @few",
    "SORT @sorted BY nosort LIMIT 9000 3 DESC GET # GET @none*",
    "EVAL return(redis.call('ZADD',KEYS[1],redis.call('ZRANK',KEYS[2],'m9000'),'m')) 2 @to @sorted",
    "EVAL return{redis.call('SMOVE',KEYS[1],KEYS[2],'m5'),redis.call('SCARD',KEYS[1])} 2 @set @few",
    "SINTERSTORE @to @set @few",
    "SINTERSTORE @to @set @none",
    "ZINTER 3 @sorted @few @set WEIGHTS 2 3 4 WITHSCORES",
    "ZDIFFSTORE @to 2 @few @sorted",
    "ZRANGESTORE @to @sorted 5 9 REV",
    "ZRANGESTORE @to @sorted (10 +inf BYSCORE LIMIT 2 3",
    "ZRANGESTORE @to @same [m100 + BYLEX LIMIT 1 4",
    "ZRANGESTORE @to @sorted 9 5",
    "GEOSEARCHSTORE @to @places FROMMEMBER m5050 BYRADIUS 30 km DESC COUNT 3 STOREDIST",
    "GEORADIUS @places 5 5 20 km STORE @to ASC",
    "GEORADIUSBYMEMBER @places m707 12 km STOREDIST @to",
    "SUNIONSTORE @set @few @none",
    "COPY @few @sorted REPLACE",
];

/// A command's reply and its stored result, with `begin` as the key prefix.
fn outcome(wire: &mut Wire, command: &str, begin: &str) -> [Reply; 2] {
    let stored = "ZUNION 1 @to WITHSCORES";
    [command, stored].map(|command| wire.ask(&command.replace('@', begin)).unwrap())
}

/// How many keys the nodes have copied whole, because an excerpt was not enough.
fn whole_copies(wires: &mut [Wire]) -> u64 {
    let count = |wire: &mut Wire| {
        let info = String::from_utf8(wire.ask("INFO dynamo").unwrap().bytes().unwrap()).unwrap();
        let value = info
            .lines()
            .find_map(|line| line.strip_prefix("transaction_whole_copies:"));
        value.unwrap().parse::<u64>().unwrap()
    };
    wires.iter_mut().map(count).sum()
}

#[test]
#[ignore = "second tier: slow or timed"]
fn only_the_required_part_of_a_large_set_is_copied() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 3, Engine::Memory);
    let mut wires = cluster.wires();
    let beginnings = ["{one}", "a:", "b:", "c:"];
    for begin in beginnings {
        let all = |of: fn(usize) -> String| (0..LARGE).map(of).collect::<Vec<_>>().join(" ");
        let place = |n| {
            format!(
                "{} {} m{n}",
                (n % 100) as f64 / 10.0,
                (n / 100) as f64 / 10.0
            )
        };
        for command in [
            format!("SADD @set {}", all(|n| format!("m{n}"))),
            format!("ZADD @sorted {}", all(|n| format!("{n}.5 m{n}"))),
            format!("ZADD @same {}", all(|n| format!("0 m{n}"))),
            format!("GEOADD @places {}", all(place)),
            "SADD @few m1 m2 other".to_owned(),
        ] {
            let reply = wires[0].ask(&command.replace('@', begin)).unwrap();
            assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
        }
    }
    for command in COMMANDS {
        let together = outcome(&mut wires[0], command, beginnings[0]);
        assert!(
            !matches!(together[0], Reply::Error(_)),
            "{command}: {together:?}"
        );
        for (wire, begin) in wires.iter_mut().zip(&beginnings[1..]) {
            assert_eq!(
                outcome(wire, command, begin),
                together,
                "{command}, {begin}"
            );
        }
        assert_eq!(whole_copies(&mut wires), 0, "{command}");
    }
    // A command that needs every element is counted. Placement is random, so its keys may share a partition.
    let is_counted = (0..wires.len()).any(|n| {
        beginnings[1..].iter().any(|begin| {
            outcome(&mut wires[n], "ZUNIONSTORE @to 3 @same @places @few", begin);
            whole_copies(&mut wires) > 0
        })
    });
    assert!(is_counted);
}
