//! Chosen incidents for the publishers, subscribers and checker of the random pub/sub runs.

use dynamo::testing::sim::plan::Fault;
use dynamo::testing::sim::{Bug, Incident, Subscription, Variant, play_pubsub, script};

use crate::scenarios::{NOTICED_MS, key_of};
use crate::transactions::info;

const HEARS: &str = "a subscriber hears every";

fn passes(nodes: u8, incident: Incident) {
    let outcome = play_pubsub(1, nodes, vec![incident], Variant::Correct);
    assert_eq!(outcome.violations, []);
    assert!(outcome.acknowledged > 30);
}

fn stall() -> Incident {
    Incident::Faults(vec![Fault::Stop(2)], 3_000)
}

/// The node acknowledges messages that never leave it.
fn lonely_death(lasts_ms: u64) -> Incident {
    Incident::Faults(
        vec![
            Fault::Split(vec![0]),
            Fault::Reset(0, 1),
            Fault::PowerLoss(0, 1),
        ],
        lasts_ms,
    )
}

fn catches(bug: Bug, incident: &Incident, invariant: &str) {
    let is_caught = |seed| {
        let outcome = play_pubsub(seed, 3, vec![incident.clone()], Variant::With(bug));
        outcome
            .violations
            .iter()
            .any(|it| it.invariant.starts_with(invariant))
    };
    assert!((1..=10).any(is_caught), "{bug:?} was not caught");
}

/// Regression: the subscribers of such a node missed messages, and stayed connected.
#[test]
fn a_node_that_was_marked_down_gets_its_messages_late() {
    script(2, |cluster| async move {
        let subscription = Subscription::to(1, "news").await.unwrap();
        assert_eq!(cluster.ask(0, "PUBLISH news a").await, "1");
        cluster.part(&[1]);
        assert_eq!(cluster.ask(0, "PUBLISH news b").await, "0");
        cluster.reset(0, 1);
        assert_eq!(cluster.ask(0, "PUBLISH news c").await, "0");
        cluster.heal();
        cluster.wait_ms(2_000).await;
        assert_eq!(subscription.messages(), ["a", "b", "c"]);
    });
}

/// Regression: a message that waited for a peer's counted a subscriber, which then left without it.
#[test]
fn unsubscribe_waits_for_a_message_that_has_counted_the_client() {
    script(3, async |cluster| {
        let _relay = Subscription::to(2, "other").await.unwrap();
        let mut leaver = cluster.connect(0);
        leaver.ask_all(&["SUBSCRIBE news"]).await;
        cluster.wait_ms(1_000).await;
        cluster.slow(1, 0, 80);
        // Each message follows the one before it, and the first reaches node 0 late.
        let publish = async |delay_ms, node, command| {
            cluster.wait_ms(delay_ms).await;
            cluster.ask(node, command).await
        };
        let leave = async {
            cluster.wait_ms(45).await;
            leaver.ask_all(&["UNSUBSCRIBE"]).await
        };
        let (_, _, count, heard) = tokio::join!(
            publish(0, 1, "PUBLISH other a"),
            publish(15, 2, "PUBLISH other b"),
            publish(30, 0, "PUBLISH news c"),
            leave
        );
        assert_eq!([&count, &heard[0]], ["1", "[message, news, c]"]);
    });
}

/// Regression: the peer was marked down for so long that its subscribers closed, although it answered every poll.
#[test]
#[ignore = "second tier: a long fault test"]
fn a_link_that_suddenly_becomes_slow_closes_no_subscriber() {
    script(3, async |cluster| {
        let marks = async |field: &'static str| info(&cluster, 1, field).await as i64;
        let peers_down =
            async || marks("peers_believed_down").await - marks("peers_believed_up").await;
        let down_at_first = peers_down().await;
        // After each relapse, a peer stays marked down for longer.
        for relapses in 0..7 {
            cluster.cut(0, 1);
            cluster.wait_ms(1_500).await;
            cluster.heal();
            cluster.wait_ms(3_000 + (100 << relapses)).await;
        }
        let subscription = Subscription::to(1, "news").await.unwrap();
        cluster.set_round_trip(0, 1, 830);
        let mut seconds_down = 0;
        for _ in 0..15 {
            seconds_down += peers_down().await - down_at_first;
            cluster.ask(0, "PUBLISH news m").await;
            cluster.wait_ms(1_000).await;
        }
        cluster.wait_ms(2_000).await;
        assert!(seconds_down > 6, "{seconds_down}");
        assert!(!subscription.is_closed());
        assert_eq!(subscription.messages().len(), 15);
    });
}

#[test]
#[ignore = "second tier: a long fault test"]
fn the_messages_of_a_stall_arrive_late() {
    passes(3, stall());
}

#[test]
#[ignore = "second tier: a long fault test"]
fn a_clean_restart_closes_no_subscriber_of_another_node() {
    passes(3, Incident::Restart(1, 6_000));
}

#[test]
#[ignore = "second tier: a long fault test"]
fn each_side_of_a_lasting_split_keeps_its_subscribers() {
    passes(4, Incident::Faults(vec![Fault::Split(vec![0, 1])], 30_000));
}

#[test]
#[ignore = "second tier: a long fault test"]
fn the_death_of_a_publishers_node_closes_subscribers() {
    for (lasts_ms, wrong) in [
        (500, Bug::PublisherRestartIsIgnored),
        (8_000, Bug::SilentPublisherIsTrusted),
    ] {
        passes(3, lonely_death(lasts_ms));
        catches(wrong, &lonely_death(lasts_ms), HEARS);
    }
}

#[test]
#[ignore = "second tier: a long fault test"]
fn the_checker_catches_skipped_repeated_and_reordered_messages() {
    let broken = Incident::Faults(vec![Fault::Split(vec![2]), Fault::Reset(0, 2)], 1_000);
    catches(Bug::MissedMessagesAreSkipped, &broken, HEARS);
    catches(
        Bug::FetchedMessagesRepeat,
        &broken,
        "a subscriber hears a message once",
    );
    catches(
        Bug::MessagesOvertake,
        &stall(),
        "a publisher's messages keep",
    );
}

/// Regression: it committed, so a crash before its message would have closed no subscriber.
#[test]
fn a_transaction_with_messages_writes_nothing_until_its_node_is_registered() {
    script(5, async |cluster| {
        let close = "CONFIG SET client.when_cut_off close";
        assert_eq!(cluster.ask(0, close).await, "OK");
        cluster.wait_ms(NOTICED_MS).await;
        let key = key_of(&cluster, |owners| owners[..2] == [0, 1]);
        let [set, get] = ["SET @ 1", "GET @"].map(|it| it.replace('@', &key));
        for peer in 2..5 {
            cluster.slow(0, peer, 100);
        }
        // Any other client's connection would close instead of getting the error.
        let name = "CLIENT SETNAME dynamo-admin";
        for (timeout_ms, value, reply) in [
            (60, "(nil)", "-CLUSTERDOWN too few nodes"),
            (1_000, "1", "[(nil), OK"),
        ] {
            let quorum = format!("QUORUM TIMEOUT {timeout_ms}");
            let exec = [name, &quorum, "MULTI", &get, &set, "PUBLISH c m", "EXEC"];
            let replies = cluster.ask_all(0, &exec).await;
            assert_eq!(cluster.ask(0, &get).await, value, "{replies:?}");
            assert!(replies.last().unwrap().starts_with(reply), "{replies:?}");
        }
    });
}
