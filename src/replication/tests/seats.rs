//! Tests of seats in a running cluster.
//!
//! All writes of a partition go through one node despite failures. If two nodes both act as the seat, notices unseat
//! one.

use super::*;
use crate::commands::elsewhere::{Elsewhere as _, Routed};
use crate::engine::Place;
use crate::protocol::receipts::{Holding, RequestId};
use crate::protocol::seat::Epoch;
use crate::replication::codec::epochs::Epochs;
use crate::replication::codec::framing::{Awaits, Marks};
use crate::replication::codec::operations::{Acknowledged, stamps};
use crate::replication::link::in_flight::{Answered, ReplyBytes};
use crate::replication::pipeline::Settled;
use crate::store::log::{append_delta, append_record_head};
use crate::types::injected::{Bug, inject_bug};
use crate::types::{Actor, KeyLocation};

fn numbers(replies: &[String]) -> Vec<i64> {
    let number = |reply: &String| {
        let digits = reply.strip_prefix(':').map(str::trim_end);
        digits.and_then(|digits| digits.parse().ok())
    };
    let found = replies.iter().map(|reply| number(reply).unwrap_or(-1));
    found.collect()
}

#[test]
fn each_partition_has_one_seat_its_first_owner_and_no_write_carries_an_epoch() {
    let mut world = World::seated();
    for first in 0..3 {
        let key = world.key_of(first);
        let seats: Vec<usize> = (0..3).filter(|at| world.is_seated(*at, &key)).collect();
        assert_eq!(seats, [first]);
        for at in 0..3 {
            assert_eq!(world.run(at, &["INCR", &key]), format!(":{}\r\n", at + 1));
        }
    }
    for peer in &world.peers {
        let routing = peer.node.routing();
        assert!(routing.nodes.iter().all(|known| !known.unpromised));
    }
}

/// A dead seat costs one failure detection delay, but no write: unsent writes wait for the next seat.
#[test]
fn a_seat_that_dies_is_followed_by_the_next_owner() {
    let mut world = World::seated();
    let key = world.key_of(0);
    assert_eq!(world.run(2, &["INCR", &key]), ":1\r\n");
    world.isolate(0);
    // The command finds no link, and is rerouted until the failure is detected.
    let mut running = Running::new(None, &["INCR", &key]);
    for _ in 0..5 {
        world.peers[2].advance(&mut running, false);
        world.now += 5;
        world.pump();
    }
    assert!(!running.is_settled());
    world.detect(0, false);
    for _ in 0..20 {
        world.peers[2].advance(&mut running, false);
        world.now += 5;
        world.pump();
    }
    assert_eq!(String::from_utf8(running.output).expect("text"), ":2\r\n");
    let heirs: Vec<usize> = (0..3).filter(|at| world.is_seated(*at, &key)).collect();
    assert!(heirs.len() == 1 && heirs[0] != 0, "{heirs:?}");
    assert_eq!(world.run(1, &["INCR", &key]), ":3\r\n");
}

/// Regression: no task polled the held acknowledgement of a worker's last write, so a layout change waited forever.
#[test]
fn a_held_acknowledgement_counts_even_if_no_client_waits() {
    let mut world = World::seated();
    let to = index(0, 1);
    let plane = &mut world.peers[0].plane;
    let (header, number) = (plane.header(), 1_000);
    let actors = plane.actors.clone();
    let link = plane.links.get_mut(to);
    link.push_ops(
        &header,
        &actors,
        Marks {
            stamps: &Epochs::new(),
            awaits: Awaits::Commit,
        },
        number,
        1,
        Vec::new(),
    );
    let notices = vec![(PartitionId(0), Epoch::NONE)];
    let acknowledged = Acknowledged {
        committed: number,
        notices,
        ..Acknowledged::default()
    };
    plane.handle_ack(to, acknowledged);
    plane.wake();
    assert!(!plane.links.has_ended(to, number) && plane.is_waited_for());
    plane.node.seats.published(u64::MAX);
    plane.wake();
    assert!(plane.links.has_ended(to, number) && !plane.is_waited_for());
}

/// Regression: a shadowed write at a former seat awaited restamping, but nothing requested the next group, so it timed
/// out.
#[test]
fn a_held_acknowledgement_of_a_shadowed_write_requests_a_group() {
    let mut world = World::seated();
    let plane = &mut world.peers[0].plane;
    let acknowledged = Acknowledged {
        committed: 1,
        shadowed: vec![1],
        notices: vec![(PartitionId(0), Epoch::NONE)],
        ..Acknowledged::default()
    };
    plane.handle_ack(index(0, 1), acknowledged);
    plane.wake();
    assert!(!plane.take_asking());
    plane.node.seats.published(u64::MAX);
    plane.wake();
    assert!(plane.take_asking());
}

/// Regression: collection deltas carried no epoch, so a replica that had missed the claim treated them as writes from a
/// non-seat.
#[test]
fn records_and_deltas_of_a_new_seat_carry_its_epoch() {
    let mut world = World::seated();
    let key = world.key_of(0);
    let [_, heir, third] = world.owners(&key);
    world.isolate(0);
    world.cut.insert((heir, third));
    world.detect(0, false);
    let routing = world.peers[heir].node.shared_routing();
    let Place { partition, token } = world.peers[heir].node.keyspace.place(key.as_bytes());
    let key = KeyLocation::new(partition, Database(0), token).with_key(key.as_bytes());
    let (mut record, mut delta) = (Vec::new(), Vec::new());
    append_record_head(&mut record, 0, key, 0);
    append_delta(&mut delta, 0, key, b"");
    for ops in [record, delta] {
        let stamps = stamps(&routing, index(heir, third), &ops);
        assert_eq!(stamps.first().map(|(of, _)| *of), Some(partition));
    }
}

/// Counterexample G4: the new seat has missed a write that the dead seat and the third owner acknowledged. Returns the
/// replies to two increments, before or after the partition sync.
fn heir(exchanged: bool, bug: Option<Bug>) -> [String; 2] {
    let mut world = World::seated();
    let key = world.key_of(0);
    let [_, heir, third] = world.owners(&key);
    inject_bug(bug);
    world.cut.insert((0, heir));
    assert_eq!(world.run(0, &["INCR", &key]), ":1\r\n");
    world.isolate(0);
    world.peers[0]
        .plane
        .links
        .get_mut(index(0, heir))
        .out
        .clear();
    world.detect(0, false);
    if exchanged {
        world.pass_time(50);
    }
    assert_eq!(world.peers[heir].own(&key) == "$1\r\n1\r\n", exchanged);
    let [first, second] = if exchanged {
        [third, heir]
    } else {
        [heir, third]
    };
    let replies = [first, second].map(|node| world.run(node, &["INCR", &key]));
    inject_bug(None);
    replies
}

#[test]
fn a_new_seat_reads_before_it_writes() {
    assert_eq!(heir(false, None), [":2\r\n", ":3\r\n"]);
    assert_eq!(heir(true, None), [":2\r\n", ":3\r\n"]);
}

/// Negative control: an unseated owner that writes without reading returns a duplicate number.
#[test]
fn an_unseated_owner_that_does_not_read_is_found() {
    assert_eq!(
        heir(true, Some(Bug::WriteSkipsSeatCheck)),
        [":2\r\n", ":3\r\n"],
        "seated it need not read"
    );
    assert_eq!(
        heir(false, Some(Bug::WriteSkipsSeatCheck))
            .first()
            .map(String::as_str),
        Some(":1\r\n")
    );
}

/// Regression: MOVE and COPY overwrote acknowledged writes in their destination database.
#[test]
fn a_new_seat_reads_in_each_database_that_it_writes_to() {
    let mut world = World::seated();
    let key = world.key_of(0);
    let [_, heir, _] = world.owners(&key);
    world.isolate(0);
    world.detect(0, false);
    let peer = &mut world.peers[heir];
    // Otherwise the moves would run as transactions.
    peer.execute(&["QUORUM", "W", "1"], None, &mut Vec::new());
    let mut asked = |words: &[&str]| {
        let mut pending = PendingReplies::default();
        peer.execute(words, Some(&mut pending), &mut Vec::new());
        // The partition's ledger is read too.
        pending.len().saturating_sub(1)
    };
    assert_eq!(asked(&["DEL", &key]), 1);
    assert_eq!(asked(&["MOVE", &key, "1"]), 2);
    let other = format!("{{{key}}}");
    assert_eq!(asked(&["COPY", &key, &other, "DB", "1"]), 3);
    assert_eq!(asked(&["MOVE", &key, "99"]), 1, "there is no such database");
    asked(&["MULTI"]);
    asked(&["MOVE", &key, "1"]);
    assert_eq!(asked(&["EXEC"]), 2);
}

/// Regression: the new seat had missed the old seat's last write, so it found the watched key unchanged.
#[test]
fn a_new_seat_reads_watched_keys_before_exec() {
    for queued in ["SET {} x", "PING"] {
        let mut world = World::seated();
        world.decide_without_owners();
        let key = world.key_of(0);
        let [_, heir, _] = world.owners(&key);
        assert_eq!(world.run(0, &["SET", &key, "v1"]), "+OK\r\n");
        assert_eq!(world.peers[heir].own(&key), "$2\r\nv1\r\n");
        let run = |world: &mut World, line: &str| {
            let words: Vec<&str> = line.split(' ').collect();
            world.peers[heir].execute(
                &words,
                Some(&mut PendingReplies::default()),
                &mut Vec::new(),
            );
        };
        // The key stays watched in its original database.
        world.peers[heir].execute(&["WATCH", &key], None, &mut Vec::new());
        run(&mut world, "SELECT 1");
        world.cut.insert((0, heir));
        assert_eq!(world.run(0, &["SET", &key, "v2"]), "+OK\r\n");
        world.isolate(0);
        world.peers[0]
            .plane
            .links
            .get_mut(index(0, heir))
            .out
            .clear();
        world.detect(0, false);
        run(&mut world, "MULTI");
        // Another key of the same partition.
        run(&mut world, &queued.replace("{}", &format!("{{{key}}}")));
        assert_eq!(world.run(heir, &["EXEC"]), "*-1\r\n");
    }
}

/// Increments through all live nodes while the seat dies and returns, then with its successor cut off from it. Returns
/// the replies.
fn there_and_back(deaf: bool) -> Vec<String> {
    let mut world = World::seated();
    let key = world.key_of(0);
    let mut replies = Vec::new();
    let [_, heir, third] = world.owners(&key);
    for at in [0, heir, third] {
        replies.push(world.run(at, &["INCR", &key]));
    }
    world.isolate(0);
    world.detect(0, false);
    for at in [heir, third, heir] {
        replies.push(world.run(at, &["INCR", &key]));
    }
    world.pass_time(1_200);
    assert!(world.is_seated(heir, &key));
    if deaf {
        world.deaf = Some(heir);
    }
    world.heal();
    world.detect(0, true);
    for round in 0..40 {
        replies.push(world.run([third, 0, heir][round % 3], &["INCR", &key]));
        world.pass_time(10);
        if round == 20 {
            world.pass_time(1_500);
        }
    }
    assert!(world.is_seated(0, &key));
    assert!(!world.is_seated(heir, &key));
    world.cut.extend([(0, heir), (heir, 0)]);
    replies.push(world.run(0, &["INCR", &key]));
    replies.push(world.run(heir, &["INCR", &key]));
    replies
}

#[test]
fn a_seat_that_returns_has_it_handed_back_and_no_number_is_given_twice() {
    let mut replies = there_and_back(false);
    // The successor cannot reach the seat, so it refuses or reports an unknown outcome.
    let last = replies.pop().expect("a reply");
    assert!(last.starts_with('-'), "{last}");
    let numbers = numbers(&replies);
    assert_eq!(numbers, (1..=numbers.len() as i64).collect::<Vec<_>>());
}

/// Negative control: a node that coordinates after it has yielded gives a number twice.
#[test]
fn a_seat_that_coordinates_after_it_yielded_is_found() {
    let numbers = numbers(&there_and_back(true));
    let distinct: BTreeSet<i64> = numbers.iter().copied().collect();
    assert!(distinct.len() < numbers.len(), "{numbers:?}");
}

#[test]
fn a_superseded_seat_is_unseated_before_its_write_is_acknowledged() {
    let mut world = World::seated();
    let key = world.key_of(0);
    world.isolate(0);
    for me in 1..3 {
        world.believe(me, 0, false);
    }
    world.pass_time(50);
    assert!(world.is_seated(0, &key), "it has heard of nothing");
    world.heal();
    let reply = world.run(0, &["INCR", &key]);
    assert_eq!(reply, ":1\r\n");
    assert!(!world.is_seated(0, &key));
}

/// Regression: the owner took a delayed decision for one of the seat's later claim, and confirmed its reply.
#[test]
fn the_receipt_of_a_decision_counts_only_in_its_epoch() {
    for (is_replaced, expected) in [(false, Holding::Clean), (true, Holding::Trace)] {
        let mut world = World::seated();
        let key = world.key_of(0);
        let [_, heir, third] = world.owners(&key);
        let (origin, number) = (7, 1);
        let (request, to) = (RequestId { origin, number }, index(0, third));
        let (mut pending, mut reply) = (PendingReplies::default(), Vec::new());
        let seat = &mut world.peers[0];
        // This connection stalls.
        seat.plane.connected(to);
        seat.execute(&["SET", &key, "v", "NX"], Some(&mut pending), &mut reply);
        pending.issue_receipt(&mut seat.write_batch, 0, request, &reply);
        seat.plane.flush(&mut seat.write_batch);
        let delayed = std::mem::take(&mut seat.plane.links.get_mut(to).out);
        if is_replaced {
            world.isolate(0);
            world.detect(0, false);
            world.pass_time(1_200);
            assert!(world.is_seated(heir, &key));
            world.heal();
            world.detect(0, true);
            world.pass_time(2_000);
            assert!(world.is_seated(0, &key));
        }
        let owner = &mut world.peers[third];
        let inbox = owner.node.replication.receipts.open((id(0), Actor(1)), 0);
        owner.served[0] = Served::of(id(0)).with_inbox(inbox);
        owner.serve(0, &delayed);
        let (receipts, layout) = (
            &owner.node.replication.receipts,
            owner.node.routing().written,
        );
        let reports = receipts.report(&[request], id(0), 0, layout);
        assert_eq!(reports[0].holding, expected);
    }
}

/// The options of a forwarded command.
pub(super) fn ask(passed_on: bool) -> ForwardedRequest {
    ForwardedRequest {
        number: 1,
        local: false,
        unit: false,
        inner: false,
        passed_on,
        is_brief: false,
        has_local_keys: false,
        protocol: 2,
        database: Database(0),
        quorum: crate::session::Quorum::default(),
        writer: None,
        id: None,
        repeat: None,
        user: None,
        since_us: 0,
        words: OwnedArgv::from_words([]),
    }
}

#[test]
fn a_command_is_passed_on_once_and_then_refused() {
    let mut world = World::seated();
    let key = world.key_of(0);
    // The third node wrongly believes the seat down: it asks the second owner, which passes it on.
    world.believe(2, 0, false);
    world.believe(1, 2, true);
    assert_eq!(world.run(2, &["INCR", &key]), ":1\r\n");
    let mut running = Running::new(Some((2, ask(true))), &["INCR", &key]);
    world.peers[1].advance(&mut running, false);
    assert_eq!(running.output, b"-TRYAGAIN not the seat\r\n");
    assert_eq!(world.run(0, &["GET", &key]), "$1\r\n1\r\n");
}

/// Regression: SET was passed on to the seat, but the GET after it read this node's stale copy.
#[test]
fn commands_after_a_passed_on_write_follow_it() {
    let mut world = World::seated();
    let key = world.key_of(0);
    let [_, second, third] = world.owners(&key);
    let other = world.key_of(third);
    let (mut pending, mut output) = (PendingReplies::default(), Vec::new());
    let peer = &mut world.peers[second];
    let mut run = |passed_on, words: &[&str]| {
        let (ask, mut consulted) = (ask(passed_on), Consulted::default());
        peer.execute_for(
            Some(&ask),
            words,
            Some(&mut pending),
            &mut consulted,
            &mut output,
        )
    };
    assert_eq!(run(false, &["GET", &key]), Ended::Replied);
    assert_eq!(run(false, &["INCR", &other]), Ended::Sent);
    assert_eq!(run(false, &["GET", &other]), Ended::Sent);
    // This command cannot go to the same node, so it waits for the earlier ones.
    assert_eq!(run(false, &["MGET", &key, &other]), Ended::Again);
    // A command on its second hop is refused instead. If it waited, two nodes could wait for each other.
    assert_eq!(run(true, &["GET", &other]), Ended::Replied);
    assert!(peer.refuses);
}

/// Regression: a refused SET was retried on another node, but the GET after it kept the first node's reply.
#[test]
fn a_read_after_a_refused_write_is_retried_with_it() {
    let mut world = World::of_three();
    let (mut pending, mut output) = (PendingReplies::default(), Vec::new());
    let peer = &mut world.peers[1];
    for words in [&["SET", "k", "v"][..], &["GET", "k"]] {
        let ended = peer.execute(words, Some(&mut pending), &mut output);
        assert_eq!(ended, Ended::Sent);
    }
    let link = peer.plane.links.get_mut(index(1, 0));
    link.store_answer(1, Answered::NotSeat);
    link.store_answer(2, Answered::Reply(b"$-1\r\n".as_slice().into()));
    assert!(pending.advance(&mut peer.plane, false));
    assert_eq!(pending.settled(), [Settled::Retry, Settled::Retry]);
    // While the write waits for something, so does the read.
    let mut anew = PendingReplies::default();
    anew.again(Consulted::default(), Span::default());
    let ended = peer.execute(&["GET", "k"], Some(&mut anew), &mut output);
    assert_eq!(ended, Ended::Again);
}

/// Regression: a refused write of another key discarded the read's reply, and the retry ran after the key's DEL.
#[test]
fn a_read_behind_a_refused_write_of_another_partition_keeps_its_reply() {
    let mut world = World::of_three();
    let other = world.key_apart("k");
    let mut pending = PendingReplies::default();
    let peer = &mut world.peers[1];
    for words in [
        &["SET", &other, "v"][..],
        &["SET", "k", "v"],
        &["GET", "k"],
        &["DEL", "k"],
    ] {
        let ended = peer.execute(words, Some(&mut pending), &mut Vec::new());
        assert_eq!(ended, Ended::Sent);
    }
    let reply = |text: &str| ReplyBytes::from(text.as_bytes());
    let link = peer.plane.links.get_mut(index(1, 0));
    link.store_answer(1, Answered::NotSeat);
    for (number, text) in (2..).zip(["+OK\r\n", "$1\r\nv\r\n", ":1\r\n"]) {
        link.store_answer(number, Answered::Reply(reply(text)));
    }
    assert!(pending.advance(&mut peer.plane, false));
    let read = Settled::Reply(reply("$1\r\nv\r\n"));
    assert_eq!(pending.settled().first(), Some(&Settled::Retry));
    assert_eq!(pending.settled().get(2), Some(&read));
}

/// Regression: a read-only EXEC was resent to the same node until it timed out.
#[test]
fn an_exec_that_was_refused_is_sent_to_another_owner() {
    let mut world = World::of_three();
    let mut pending = PendingReplies::default();
    let peer = &mut world.peers[1];
    for words in [&["MULTI"][..], &["GET", "k"], &["EXEC"]] {
        peer.execute(words, Some(&mut pending), &mut Vec::new());
    }
    let partition = peer.node.keyspace.place(b"k").partition;
    let (seat, other) = (index(1, 0), index(1, 2));
    assert_eq!(peer.plane.coordinator(partition), Some(seat));
    peer.plane
        .links
        .get_mut(seat)
        .store_answer(1, Answered::NotSeat);
    assert!(pending.advance(&mut peer.plane, false) && pending.retries());
    assert_eq!(peer.plane.coordinator(partition), Some(other));
}

/// Regression: for a second after a refusal, the read went to another owner than WATCH had, so every EXEC aborted.
#[test]
fn a_refused_write_does_not_divert_the_reads_of_a_watch() {
    let mut world = World::of_three();
    let peer = &mut world.peers[1];
    let partition = peer.node.keyspace.place(b"k").partition;
    let (seat, other) = (index(1, 0), index(1, 2));
    peer.plane.note_seat_refusal(partition, seat);
    assert_eq!(peer.plane.coordinator(partition), Some(other));
    let source = peer.plane.routing.node(seat).expect("a member").id;
    peer.session.note_watch_source(partition, source);
    peer.session.watched.push(crate::session::Watched {
        database: peer.session.database,
        key: b"k".as_slice().into(),
        fingerprint: 7,
    });
    let mut pending = PendingReplies::default();
    let ended = peer.execute(&["GET", "k"], Some(&mut pending), &mut Vec::new());
    assert_eq!(ended, Ended::Sent);
    assert_eq!(peer.session.watched[0].fingerprint, 7);
}

/// Regression: routing ignored the subcommand of `OBJECT ENCODING k`, found no key, and ran it at another key's seat.
#[test]
fn an_exec_goes_where_the_keys_of_its_subcommands_are() {
    let mut world = World::seated();
    world.decide_without_owners();
    let [key, other] = [0, 1].map(|first| world.key_of(first));
    let peer = &mut world.peers[2];
    let mut exec = |second: &[&str]| {
        peer.session.queue = None;
        let mut pending = PendingReplies::default();
        for words in [&["MULTI"][..], &["SET", &key, "1"], second] {
            peer.execute(words, Some(&mut pending), &mut Vec::new());
        }
        peer.execute(&["EXEC"], Some(&mut pending), &mut Vec::new())
    };
    assert_eq!(exec(&["OBJECT", "ENCODING", &key]), Ended::Sent);
    assert_eq!(exec(&["OBJECT", "ENCODING", &other]), Ended::Split);
    // For all nodes, for the client's session, and for its node.
    assert_eq!(exec(&["SCRIPT", "LOAD", "return 1"]), Ended::Split);
    assert_eq!(exec(&["CLIENT", "ID"]), Ended::Split);
    assert_eq!(exec(&["RING", "EXPLAIN", &key]), Ended::Split);
}

/// Regression: SET k 1 was refused. The rest of its batch, including SET k 2, waited for a load and ran once this node
/// was the seat. The retry of SET k 1 came last.
#[test]
fn no_write_overtakes_a_refused_write_of_its_batch() {
    let mut world = World::seated();
    let key = world.key_of(0);
    let [_, heir, _] = world.owners(&key);
    let mut pending = PendingReplies::default();
    let run = |world: &mut World, passed_on, pending: &mut PendingReplies| {
        let (ask, mut consulted) = (ask(passed_on), Consulted::default());
        let (peer, words) = (&mut world.peers[heir], ["SET", &key, "v"]);
        let mut output = Vec::new();
        peer.execute_for(
            Some(&ask),
            &words,
            Some(pending),
            &mut consulted,
            &mut output,
        );
        peer.refuses
    };
    assert!(run(&mut world, true, &mut pending));
    world.isolate(0);
    world.detect(0, false);
    world.pass_time(1_200);
    assert!(run(&mut world, false, &mut pending.successor()));
    assert!(!run(&mut world, false, &mut PendingReplies::default()));
}

/// Returns a batch in which this local write is postponed for a retry.
fn postponed(peer: &mut Peer, words: &[&str]) -> PendingReplies {
    let mut pending = PendingReplies::default();
    let argv = OwnedArgv::from_words(words.iter().map(|word| word.as_bytes()));
    let command = Registry::get().find(words[0].as_bytes());
    peer.plane.refresh(&mut peer.write_batch);
    let mut router = Router::new(&mut peer.plane, &mut pending);
    let routed = router.route(&mut peer.session, command.expect("a command"), argv.argv());
    assert_eq!(routed, Routed::Here);
    router.try_again(false);
    router.place(Span::default());
    pending
}

/// Regression: SET k 1 and SET k 2 were rerouted from a stopped seat. The first had to wait, and the second overtook
/// it.
#[test]
fn no_write_overtakes_a_retry_in_its_partition() {
    let mut world = World::seated();
    let [key, other] = [0, 1].map(|first| world.key_of(first));
    let peer = &mut world.peers[0];
    let mut pending = postponed(peer, &["SET", &key, "1"]);
    let mut run = |words: &[&str]| peer.execute(words, Some(&mut pending), &mut Vec::new());
    assert_eq!(run(&["SET", &key, "2"]), Ended::Again);
    assert_eq!(run(&["SET", &other, "2"]), Ended::Sent);
    // Nor is it sent ahead to a node that has become the seat since.
    let mut pending = PendingReplies::default();
    let partition = peer.node.keyspace.place(other.as_bytes()).partition;
    pending.order.postpone(&[partition]);
    let ended = peer.execute(&["SET", &other, "2"], Some(&mut pending), &mut Vec::new());
    assert_eq!(ended, Ended::Again);
}

/// Otherwise a pipeline on an unseated coordinator would need one round trip per command.
#[test]
fn a_postponed_write_starts_its_quorum_read_early() {
    let mut world = World::seated();
    let key = world.key_of(0);
    let [_, heir, _] = world.owners(&key);
    world.isolate(0);
    world.detect(0, false);
    let peer = &mut world.peers[heir];
    let mut pending = postponed(peer, &["SET", &key, "1"]);
    let mut consulted = Consulted::default();
    let mut run = |pending: &mut PendingReplies| {
        let words = ["SET", &key, "2"];
        peer.execute_for(None, &words, Some(pending), &mut consulted, &mut Vec::new())
    };
    assert_eq!(run(&mut pending), Ended::Again);
    assert_eq!(run(&mut PendingReplies::default()), Ended::Replied);
}

/// Regression: the last seat named the first owner, which still named the last seat.
#[test]
fn owners_that_are_too_few_to_claim_agree_on_a_coordinator() {
    let mut world = World::seated();
    let key = world.key_of(0);
    let [a, b, c] = world.owners(&key);
    world.isolate(c);
    world.detect(c, false);
    for me in [a, b] {
        let live = vec![vec![[b, a, c].map(id).to_vec(); usize::from(PARTITIONS)]];
        world.seat(me, Input::LayoutsChanged { live, n: 3, w: 3 });
    }
    assert_eq!(world.standing(b, &key), Standing::Elsewhere { seat: id(a) });
    assert_eq!(world.standing(a, &key), Standing::Unseated { reads: 1 });
}
