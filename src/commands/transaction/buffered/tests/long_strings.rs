//! Transactions that copy parts of long strings, and whose intents hold patches.

use super::deltas::{replicas, run_all};
use super::*;
use crate::commands::testing::intents::Intents;
use crate::engine::NotAbsorbed;
use crate::engine::keyspace::expiry::reap_due;
use crate::engine::replication::routing_table::RoutingTable;
use crate::env::rng::Sampler;
use crate::membership::Capabilities;
use crate::node::transaction::Unmerged;

const FILL: &str = "SETRANGE a 20000 end";

const COMMANDS: &str = "SETRANGE a # #|SETRANGE a % #|SETRANGE a 20000 #|APPEND a #|SETBIT a #7 1|GETBIT a #|\
    GETRANGE a % %|GETRANGE a -9 -1|STRLEN a|BITCOUNT a % #|BITPOS a 1 #|BITFIELD a INCRBY u7 # 9 GET i9 % SET u3 #0 5|\
    BITFIELD_RO a GET u8 #|EXPIRE a 9#|PERSIST a|PTTL a|DIGEST a|COPY a b REPLACE|RENAME b a|INCR a|LPUSH a x|\
    OBJECT ENCODING a|SET a 1 NX|SET b 1 KEEPTTL|APPEND b #|PEXPIRE b -1|INCR b|BITOP XOR b a b";

/// Prepares a transaction whose executor has the data of `executor`.
fn prepare(seat: &mut Bench, executor: &Node, lines: &[&str]) -> Intents {
    let jobs = [job(seat, &split(lines))];
    let (mut complete, _) = draft_with(
        seat,
        Some(Replica::of(&executor.keyspace, executor.shared_routing())),
        &jobs,
    );
    let executed = complete.results.pop().unwrap().unwrap();
    Intents {
        replies: executed.iter().map(|one| render(&one.reply).0).collect(),
        ..Intents::of(seat, complete.effects)
    }
}

fn prepare_patch(seat: &mut Bench) -> Intents {
    let intents = prepare(
        seat,
        &Bench::new().node,
        &["SETRANGE a 0 new", "APPEND a !"],
    );
    assert!(intents.all[0].1.writes[0].is_patch());
    intents
}

#[test]
#[ignore = "second tier: slow"]
fn parts_and_patches_do_what_the_commands_do_in_place() {
    let (mut pair, mut model, mut rng) = (replicas(&[FILL]), Bench::new(), Sampler::seeded(7));
    model.run(FILL);
    model.pass(5);
    pair[0].pass(5);
    let executors = [Arc::clone(&pair[0].node), Arc::clone(&Bench::new().node)];
    let mut earlier: Option<Intents> = None;
    for _ in 0..300 {
        let lines = [(); 4].map(|()| from_templates(COMMANDS, 22_000, &mut rng));
        let lines = lines.each_ref().map(String::as_str);
        let intents = prepare(&mut pair[rng.below(2)], &executors[rng.below(2)], &lines);
        assert_eq!(
            intents.replies,
            lines.map(|line| model.run(line)),
            "{lines:?}"
        );
        for bench in &mut pair {
            intents.merge(bench);
            earlier.iter().for_each(|it| it.merge(bench));
            for read in ["DIGEST a", "PTTL a", "DIGEST b", "PTTL b"] {
                assert_eq!(bench.run(read), model.run(read), "{read} after {lines:?}");
            }
            assert!(!bench.node.keyspace.is_forgetful());
            bench.pass(10);
        }
        model.pass(10);
        earlier = Some(intents);
    }
}

#[test]
fn a_script_that_follows_offsets_gets_the_whole_string_after_a_few_runs() {
    let mut seat = Bench::new();
    for at in (0..20_000).step_by(1_000) {
        seat.run(&format!("SETRANGE a {at} {:05}", at + 1_000));
    }
    let script = "local at = 0 while at < 20000 do \
        at = tonumber(redis.call('GETRANGE', 'a', at, at + 4)) end return at";
    let ran = replica::run(
        &mut seat,
        Some(&*Bench::new().node),
        &[vec!["EVAL", script, "1", "a"]],
    );
    assert_eq!(ran, (vec![":20000".to_owned()], 5));
}

#[test]
fn commands_on_versions_get_the_record() {
    let mut seat = Bench::new();
    seat.run(FILL);
    let node = Arc::clone(&seat.node);
    for line in ["GETVERSIONS a", "DUMPKEY a", "DUMP a"] {
        let (replies, _) = replica::run(&mut seat, Some(&*node), &split(&[line]));
        assert!(replies == [seat.run(line)], "{line}");
    }
}

#[test]
fn the_preparing_seat_keeps_a_base_that_a_concurrent_write_replaces() {
    let mut pair = replicas(&[FILL]);
    pair[1].run("SET a earlier");
    pair[0].pass(50);
    let intents = prepare_patch(&mut pair[0]);
    intents.store(&mut pair[0]);
    Bench::meet(&mut pair);
    intents.merge(&mut pair[0]);
    pair[0].check(&[("GETRANGE a 0 2", "new"), ("GETRANGE a -4 -1", "end!")]);
}

/// Each write takes another path into the memtable, both on the node that runs it and on the one that merges it.
#[test]
fn a_holder_applies_a_patch_whatever_has_replaced_its_base() {
    let writes: [&[&str]; 6] = [
        &["SET a own"],
        &["DEL a"],
        &["EXPIRE a 900"],
        &["APPEND a own"],
        &["SADD b m", "RENAME b a"],
        &["DEL a", "SADD a m"],
    ];
    for (write, is_merged) in writes.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let [mut seat, mut holder, mut other] =
            [(); 3].map(|()| Bench::apart().into_iter().next().unwrap());
        seat.run(FILL);
        for bench in [&mut holder, &mut other] {
            bench.merge_log(&seat.write_batch.log, &seat);
            bench.write_batch.log.clear();
            bench.pass(5);
        }
        seat.pass(50);
        let intents = prepare_patch(&mut seat);
        intents.store(&mut holder);
        if is_merged {
            run_all(&mut other, write);
            holder.merge_log(&other.write_batch.log, &other);
        } else {
            run_all(&mut holder, write);
        }
        intents.merge(&mut holder);
        let versions = holder.run("GETVERSIONS a");
        assert!(versions.contains("end!"), "{write:?}, {is_merged}");
    }
}

#[test]
fn a_late_patch_yields_to_a_later_value_but_not_to_a_ttl() {
    for (write, shown) in [("SET a own", "own"), ("DEL a", ""), ("EXPIRE a 900", "new")] {
        let [mut seat, mut successor] = replicas(&[FILL]);
        let intents = prepare_patch(&mut seat);
        intents.store(&mut successor);
        successor.run(write);
        intents.merge(&mut successor);
        successor.check(&[("GETRANGE a 0 2", shown)]);
    }
}

#[test]
fn a_patch_merges_again_after_a_write_by_an_actor_that_its_intent_lacks() {
    let [mut seat, mut other] = Bench::apart();
    seat.run(FILL);
    let intents = prepare_patch(&mut seat);
    intents.merge(&mut seat);
    other.pass(50);
    other.run("SET a later");
    seat.merge_log(&other.write_batch.log, &other);
    assert!(seat.node.keyspace.actors_met() > intents.all[0].1.actors.len());
    intents.merge(&mut seat);
    seat.check(&[("GET a", "later")]);
}

#[test]
fn a_seat_that_has_lost_the_base_keeps_the_intent() {
    let [mut seat, mut successor] = replicas(&[FILL]);
    let intents = prepare_patch(&mut seat);
    successor.run("SET a own");
    intents.store(&mut successor);
    assert_eq!(
        intents.try_merge(&mut successor),
        Err(Unmerged::Damaged(NotAbsorbed::Unfounded))
    );
}

#[test]
fn a_patch_waits_for_a_base_that_has_not_arrived() {
    let mut pair = replicas(&[FILL]);
    pair[0].run("APPEND a ?");
    let intents = prepare_patch(&mut pair[0]);
    assert_eq!(
        intents.try_merge(&mut pair[1]),
        Err(Unmerged::Damaged(NotAbsorbed::Unfounded))
    );
    Bench::meet(&mut pair);
    intents.merge(&mut pair[1]);
    pair[1].check(&[("GETRANGE a -5 -1", "end?!")]);
}

#[test]
fn a_patch_that_extends_a_ttl_outlives_its_base() {
    for write in ["PING", "SADD a m"] {
        let [mut seat, mut holder] = replicas(&[FILL, "EXPIRE a 5"]);
        let intents = prepare(&mut seat, &Bench::new().node, &["PERSIST a"]);
        assert!(intents.all[0].1.writes[0].is_patch());
        intents.store(&mut holder);
        holder.pass(9_000);
        let (keyspace, now) = (&holder.node.keyspace, holder.node.clock.wall());
        reap_due(
            keyspace,
            &mut holder.write_batch,
            now,
            9,
            &mut Vec::new(),
            &*holder.node,
        );
        holder.run(write);
        intents.merge(&mut holder);
        holder.check(&[("GETRANGE a -3 -1", "end"), ("TTL a", ":-1")]);
    }
}

/// A member of 0.9.0 knows neither the operation nor the patch that moves bytes.
#[test]
fn a_string_that_is_read_and_written_whole_becomes_a_patch_unless_a_member_is_older() {
    let script = "redis.call('SET','a','new'..redis.call('GET','a'):sub(2,-4)..'!end')";
    for capabilities in [Capabilities::all(), Capabilities::default()] {
        let [mut seat, mut holder] = replicas(&[FILL, "SETRANGE a 1 second"]);
        let mut routing = RoutingTable::clone(&seat.node.routing());
        routing.capabilities = capabilities;
        seat.node.routing.store(Arc::new(routing));
        seat.pass(50);
        let executor = Arc::clone(&seat.node);
        let intents = prepare(&mut seat, &executor, &[&format!("EVAL {script} 1 a")]);
        let is_patch = intents.all[0].1.writes[0].is_patch();
        assert_eq!(is_patch, capabilities == Capabilities::all());
        intents.store(&mut holder);
        holder.run("EXPIRE a 900");
        for bench in [&mut seat, &mut holder] {
            intents.merge(bench);
            bench.check(&[
                ("GETRANGE a 0 8", "newsecond"),
                ("GETRANGE a 20002 -1", "!end"),
            ]);
        }
    }
}
