//! Changes of the cluster's definitions at several nodes at once. Those that get OK must all hold, as on one server.

use dynamo::testing::sim::{Cluster, script};
use tokio::task::{JoinHandle, spawn_local};

use super::large_cluster::until_stable;
use super::scenarios::NOTICED_MS;
use super::sites::field;

const NODES: [u8; 5] = [0, 1, 2, 3, 4];

/// Starts a pipeline, whose commands `;` separates. `^` is a space within a word.
fn send(cluster: &Cluster, node: u8, commands: &str) -> JoinHandle<Vec<String>> {
    let words = |command: &str| command.split(' ').map(|it| it.replace('^', " ")).collect();
    let requests: Vec<Vec<String>> = commands.split(';').map(words).collect();
    let mut connection = cluster.connect(node);
    spawn_local(async move { connection.ask_words(&requests).await })
}

/// Sends a pipeline to each of these nodes at once, and returns their replies. `@` is the node's number.
async fn race(cluster: &Cluster, nodes: &[u8], commands: &str) -> Vec<String> {
    let start = |node: &u8| send(cluster, *node, &commands.replace('@', &node.to_string()));
    let mut replies = Vec::new();
    for client in nodes.iter().map(start).collect::<Vec<_>>() {
        replies.push(client.await.unwrap().join(";"));
    }
    replies
}

/// Checks that one client has got `won`, and all others a reply with `lost`. Returns the winner's position.
#[track_caller]
fn only_winner(replies: &[String], won: &str, lost: &str) -> usize {
    let losers = replies.iter().filter(|it| it.contains(lost)).count();
    assert_eq!(losers, replies.len() - 1, "{replies:?}");
    replies
        .iter()
        .position(|it| it == won)
        .unwrap_or_else(|| panic!("{}", replies.join("|")))
}

/// Loads a library whose function has its name, and returns the number of the loading node.
fn load(name: &str) -> String {
    format!(
        "FUNCTION LOAD #!lua^name={name}\nredis.register_function('{name}',function()return(@)end)"
    )
}

#[test]
fn of_clients_that_create_or_delete_one_thing_only_one_succeeds() {
    script(5, |cluster| async move {
        let create = race(&cluster, &NODES, "FT.CREATE i PREFIX 1 of@: SCHEMA t TAG").await;
        let winner = only_winner(&create, "OK", "Index already exists");
        for info in race(&cluster, &NODES, "FT.INFO i").await {
            assert!(info.contains(&format!("of{winner}:")), "{info}");
        }
        let aliases = race(&cluster, &NODES, "FT.ALIASADD a i").await;
        only_winner(&aliases, "OK", "Alias already exists");
        only_winner(&race(&cluster, &NODES, "FT.DROPINDEX i").await, "OK", "-");

        let loads = race(&cluster, &NODES, &load("lib")).await;
        let winner = only_winner(&loads, "lib", "already exists").to_string();
        assert_eq!(race(&cluster, &NODES, "FCALL lib 0").await, [&*winner; 5]);
        let deletes = race(&cluster, &NODES, "FUNCTION DELETE lib").await;
        only_winner(&deletes, "OK", "Library not found");

        for (create, delete) in [
            ("ACL SETUSER u", "ACL DELUSER u"),
            ("POLICY SET p: SIBLINGS", "POLICY DEL p:"),
        ] {
            assert_eq!(cluster.ask(0, create).await, "OK");
            only_winner(&race(&cluster, &NODES, delete).await, "1", "0");
        }
    });
}

#[test]
fn additions_at_all_nodes_all_hold_and_show_at_once() {
    script(5, |cluster| async move {
        assert_eq!(cluster.ask(0, "ACL SETUSER u on +get").await, "OK");
        let grant = "ACL SETUSER u ~a@;ACL DRYRUN u GET a@";
        assert_eq!(race(&cluster, &NODES, grant).await, ["OK;OK"; 5]);
        let queued = "MULTI;SET k@ v;ACL SETUSER u ~b@;ACL SETUSER u ~c@;EXEC";
        for reply in race(&cluster, &NODES, queued).await {
            assert!(reply.ends_with(";[OK, OK, OK]"), "{reply}");
        }
        for key in ["a", "b", "c"]
            .iter()
            .flat_map(|it| NODES.map(|n| format!("{it}{n}")))
        {
            let check = format!("ACL DRYRUN u GET {key}");
            assert_eq!(race(&cluster, &NODES, &check).await, ["OK"; 5], "{key}");
        }

        assert_eq!(cluster.ask(0, "FT.CREATE i SCHEMA t TAG").await, "OK");
        let alter = "FT.ALTER i SCHEMA ADD added@ TAG";
        assert_eq!(race(&cluster, &NODES, alter).await, ["OK"; 5]);
        for info in race(&cluster, &NODES, "FT.INFO i").await {
            let has = |node| info.contains(&format!("added{node}"));
            assert!(NODES.into_iter().all(has), "{info}");
        }
    });
}

#[test]
fn many_clients_of_each_node_all_get_their_turn() {
    script(5, |cluster| async move {
        let grant = |n: u8| send(&cluster, n % 5, &format!("ACL SETUSER u ~key{n}:"));
        for client in (0..100).map(grant).collect::<Vec<_>>() {
            assert_eq!(client.await.unwrap(), ["OK"]);
        }
        for user in race(&cluster, &NODES, "ACL GETUSER u").await {
            assert_eq!(user.matches("~key").count(), 100, "{user}");
        }
    });
}

#[test]
fn a_policy_and_a_setting_that_contradict_each_other_do_not_both_succeed() {
    script(5, |cluster| async move {
        let policy = send(&cluster, 1, "POLICY SET p: STRONG");
        let setting = send(&cluster, 3, "CONFIG SET cluster.w 1");
        let replies = [policy.await.unwrap(), setting.await.unwrap()].concat();
        only_winner(&replies, "OK", "-ERR");
    });
}

#[test]
fn a_change_that_has_waited_for_its_turn_obeys_a_revocation() {
    script(5, |cluster| async move {
        for revoke in ["ACL SETUSER u -acl", "ACL DELUSER u"] {
            let create = "ACL SETUSER u reset on nopass +@all";
            assert_eq!(cluster.ask(0, create).await, "OK");
            let mut user = cluster.connect(4);
            assert_eq!(user.ask_all(&["AUTH u x"]).await, ["OK"]);
            let revocation = send(&cluster, 0, revoke);
            cluster.wait_ms(6).await;
            let escape = user.ask_all(&["ACL SETUSER u on nopass +@all"]).await;
            assert!(!revocation.await.unwrap()[0].starts_with('-'));
            // The user's change was either refused, or made before the revocation.
            for check in race(&cluster, &NODES, "ACL DRYRUN u ACL LIST").await {
                assert_ne!(check, "OK", "{revoke}: {escape:?}");
            }
        }
    });
}

#[test]
fn nodes_whose_link_has_just_broken_exclude_each_other() {
    script(5, |cluster| async move {
        cluster.cut(1, 2);
        let loads = race(&cluster, &[1, 2], &load("lib")).await;
        only_winner(&loads, "lib", "already exists");
    });
}

/// The fault strikes before, during and after the turn of node 0.
#[test]
#[ignore = "CI: many faults"]
fn a_node_that_dies_or_stalls_during_its_change_blocks_nobody_and_gets_no_false_ok() {
    script(5, |cluster| async move {
        let mut outcomes = Vec::new();
        for (delay_ms, dies) in (1..14)
            .chain([200])
            .flat_map(|ms| [(ms, false), (ms, true)])
        {
            let name = format!("lib{delay_ms}{dies}");
            let first = send(&cluster, 0, &load(&name).replace('@', "0"));
            cluster.wait_ms(delay_ms).await;
            if dies {
                cluster.kill(0);
            } else {
                cluster.pause(0);
            }
            let others = race(&cluster, &NODES[1..], &load(&name)).await;
            let is_decided = |it: &String| *it == name || it.contains("already exists");
            assert!(others.iter().all(is_decided), "{name}: {others:?}");
            if dies {
                cluster.start(0);
            } else {
                cluster.resume(0);
            }
            let first = first.await.unwrap().remove(0);
            let winners = others.iter().chain([&first]).filter(|it| **it == name);
            assert!(winners.count() <= 1, "{name}: {first}, {others:?}");
            outcomes.push(first);
            // A node that fails again and again is trusted ever more slowly.
            until_stable(&cluster, &NODES, 5).await;
        }
        for kind in ["lib", "-UNCERTAIN"] {
            let has_kind = outcomes.iter().any(|it| it.starts_with(kind));
            assert!(has_kind, "{outcomes:?}");
        }
    });
}

#[test]
fn each_side_of_a_split_orders_its_own_changes_if_it_has_w_members() {
    script(5, |cluster| async move {
        cluster.part(&[0, 1]);
        cluster.wait_ms(NOTICED_MS).await;
        for (side, name) in [(&NODES[..2], "left"), (&NODES[2..], "right")] {
            only_winner(&race(&cluster, side, &load(name)).await, name, "exists");
        }
        cluster.part(&[0]);
        let refusal = cluster.ask(0, "FUNCTION FLUSH").await;
        assert!(
            refusal.starts_with("-TRYAGAIN this change needs 2"),
            "{refusal}"
        );
        cluster.heal();
        until_stable(&cluster, &NODES, 5).await;
        assert_eq!(cluster.ask(3, "ACL SETUSER u").await, "OK");
        for list in race(&cluster, &NODES, "FUNCTION LIST").await {
            assert!(list.contains("left") && list.contains("right"), "{list}");
        }
    });
}

/// The weights of these members in the newest layout, which only a plan shows.
async fn weights(cluster: &Cluster, nodes: &[u8]) -> Vec<String> {
    assert_eq!(cluster.ask(0, "RING STAGE WEIGHT n0 9").await, "OK");
    let plan = cluster.ask(0, "RING PLAN").await;
    assert_eq!(cluster.ask(0, "RING CLEAR").await, "OK");
    let weight = |node: &u8| {
        let (_, row) = plan.split_once(&format!("name, n{node},")).expect(&plan);
        let mut words = row.split(", ").skip_while(|it| *it != "weight");
        words.nth(1).expect(&plan).to_owned()
    };
    nodes.iter().map(weight).collect()
}

#[test]
fn each_layout_that_gets_ok_takes_effect() {
    script(5, |cluster| async move {
        let replies = race(&cluster, &NODES[1..], "RING STAGE WEIGHT n@ 2 NOW").await;
        assert!(replies.contains(&"OK".to_owned()), "{replies:?}");
        until_stable(&cluster, &NODES, 5).await;
        for (reply, weight) in replies.iter().zip(weights(&cluster, &NODES[1..]).await) {
            let is_refused = reply.starts_with("-TRYAGAIN a layout change is in progress");
            assert_eq!(weight, if is_refused { "1" } else { "2" }, "{replies:?}");
        }
    });
}

/// Regression: both sides got OK, and gossip then kept one change. The split is too young for the failure detector.
#[test]
fn only_a_majority_changes_an_index_or_the_layout() {
    script(5, |cluster| async move {
        for create in ["FT.CREATE i SCHEMA t TAG", "RING STAGE WEIGHT n1 3"] {
            assert_eq!(cluster.ask(0, create).await, "OK");
        }
        cluster.part(&[0, 1]);
        for change in [
            "RING STAGE WEIGHT n@ 2 NOW",
            "FT.ALTER i SCHEMA ADD added@ TAG",
            "FT.ALIASUPDATE alias@ i",
            "FT.CREATE other SCHEMA t@ TAG",
        ] {
            let replies = race(&cluster, &[0, 2], change).await;
            assert_eq!(
                only_winner(&replies, "OK", "-TRYAGAIN this change needs 3"),
                1
            );
        }
        let hash = field(&cluster, 0, "RING PLAN", "hash").await;
        let commit = cluster.ask(0, &format!("RING COMMIT {hash}")).await;
        assert!(
            commit.starts_with("-TRYAGAIN this change needs 3"),
            "{commit}"
        );
        let lowered = cluster.ask_all(0, &["QUORUM W 2", "FT.ALIASADD a i"]).await;
        assert_eq!(lowered, ["OK"; 2]);
    });
}

/// Regression: the smaller side replied OK, if it had taken its turn just before the split.
#[test]
#[ignore = "CI: a few seconds"]
fn a_change_of_an_index_that_a_split_interrupts_waits_for_a_majority() {
    script(5, |cluster| async move {
        assert_eq!(cluster.ask(0, "FT.CREATE i SCHEMA t TAG").await, "OK");
        for peer in 2..5 {
            cluster.slow(0, peer, 40);
        }
        let change = send(&cluster, 0, "FT.ALIASADD a i");
        while cluster.ask(0, "FT._LIST ALIASES").await == "[]" {
            cluster.wait_ms(1).await;
        }
        cluster.part(&[0, 1]);
        cluster.wait_ms(NOTICED_MS).await;
        assert!(!change.is_finished());
        cluster.heal();
        assert_eq!(change.await.unwrap(), ["OK"]);
    });
}

/// Cuts a node off once its reply to `probe` lacks `old`, which is before its change has reached a peer.
async fn strand_change(cluster: &Cluster, node: u8, change: &str, (probe, old): (&str, &str)) {
    for peer in NODES {
        cluster.slow(node, peer, 40);
    }
    let _unanswered = send(cluster, node, change);
    while cluster.ask(node, probe).await.contains(old) {
        cluster.wait_ms(1).await;
    }
    cluster.part(&[node]);
    cluster.wait_ms(NOTICED_MS).await;
}

/// Regression: the node's ID or the layout's hash decided which change stayed.
#[test]
#[ignore = "CI: several clusters"]
fn a_change_that_a_split_strands_replaces_no_later_one() {
    for (cut, other) in [(1, 2), (2, 1), (3, 4), (4, 3)] {
        script(5, move |cluster| async move {
            let heal = async || {
                cluster.heal();
                cluster.wait_ms(NOTICED_MS).await;
                until_stable(&cluster, &NODES, 5).await;
            };
            assert_eq!(cluster.ask(0, "FT.CREATE i SCHEMA t TAG").await, "OK");
            let probe = ("FT.TAGVALS i first", "-");
            strand_change(&cluster, cut, "FT.ALTER i SCHEMA ADD first TAG", probe).await;
            assert_eq!(
                cluster.ask(other, "FT.ALTER i SCHEMA ADD later TAG").await,
                "OK"
            );
            heal().await;
            assert_eq!(
                race(&cluster, &NODES, "FT.TAGVALS i later").await,
                ["[]"; 5]
            );

            let probe = ("RING STATUS", " change, none");
            strand_change(&cluster, cut, "RING STAGE WEIGHT n1 2 NOW", probe).await;
            assert_eq!(cluster.ask(other, "RING STAGE WEIGHT n2 3 NOW").await, "OK");
            heal().await;
            assert_eq!(weights(&cluster, &[1, 2]).await, ["1", "3"], "{cut}");
        });
    }
}

/// The links are slow, so that the two layouts would cross on their way.
#[test]
#[ignore = "CI: several clusters"]
fn an_automatic_join_does_not_replace_the_layout_of_an_operator() {
    for delay_ms in (0..8).map(|it| 600 + 150 * it) {
        script(5, move |cluster| async move {
            for (one, other) in NODES.iter().flat_map(|it| NODES.map(|other| (*it, other))) {
                cluster.slow(one, other, 90);
            }
            cluster.join(5);
            cluster.wait_ms(delay_ms).await;
            let reply = cluster.ask(2, "RING STAGE WEIGHT n2 2 NOW").await;
            cluster.wait_ms(NOTICED_MS).await;
            until_stable(&cluster, &[0, 1, 2, 3, 4, 5], 6).await;
            let expected = if reply == "OK" { "2" } else { "1" };
            let found = weights(&cluster, &[2, 5]).await;
            assert_eq!(found, [expected, "1"], "{delay_ms}: {reply}");
        });
    }
}
