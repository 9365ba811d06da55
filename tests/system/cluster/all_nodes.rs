//! The verbs of `dynamo admin` that ask every node.

use serde_json::{Value, json};

use super::nodes::{Cluster, Engine};
use super::operations::{self, says};
use crate::common::writers::until;

fn admin(port: u16, line: &str, code: i32) -> Value {
    let words: Vec<&str> = line.split(' ').collect();
    serde_json::from_str(&says(port, &words, code)).unwrap()
}

#[test]
#[ignore = "second tier: slow or timed"]
fn a_command_runs_on_all_nodes_and_names_a_dead_one() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3, Engine::Memory);
    let (_, port) = cluster.address(0);
    admin(port, "--all config set slowlog.max_len 7", 0);
    let set = json!({"slowlog.max_len": "7"});
    assert_eq!(
        admin(cluster.address(2).1, "config get slowlog.max_len", 0),
        set
    );
    let refused = admin(port, "--all config set slowlog.max_len x", 1);
    assert!(refused["replies"]["n2"]["error"].is_string(), "{refused}");
    assert!(admin(port, "drain --all", 1)["error"].is_string());
    admin(port, "config set slowlog.slower_than_us 5", 0);
    cluster.kill(2);
    let doctor = admin(port, "doctor", 2);
    let findings = doctor["findings"].as_array().unwrap().iter();
    let differing = findings.filter(|it| it["finding"] == "settings-differ");
    let what = json!(r#"slowlog.slower_than_us is "10000" on n2; "5" on n1."#);
    assert!(differing.map(|it| &it["what"]).eq([&what]), "{doctor}");
    let all = admin(port, "--all config get slowlog.max_len", 2);
    assert_eq!(all["replies"], json!({"n1": set, "n2": set}));
    assert_eq!(all["unanswered"][0]["name"], "n3");
}

#[test]
#[ignore = "second tier: slow or timed"]
fn top_and_status_add_up_all_nodes() {
    let directory = tempfile::tempdir().unwrap();
    let settings = ["cluster.request_timeout_ms=10000"];
    let cluster = Cluster::start_with(directory.path(), 3, &settings);
    let (_, port) = cluster.address(0);
    let (large, larger) = ("x".repeat(5_000), "x".repeat(50_000));
    // Each node is the seat of `hot` or forwards to it. `other` makes a transaction across partitions.
    let lines = format!(
        "RING HOTKEYS 300;INCR hot;GET hot;MGET hot other;MULTI;INCR hot;EXEC;MULTI;INCR hot;INCR other;EXEC;\
         EVAL redis.call('get',KEYS[1]) 1 hot;SET text {large};SELECT 5;RPUSH list {larger}"
    );
    for mut wire in cluster.wires() {
        for line in lines.split(';') {
            let reply = wire.ask(line).unwrap();
            assert!(!reply.is_error(), "{line:.40}: {reply:?}");
        }
    }
    let top = admin(port, "top --seconds 1 --count 2", 0);
    let rows = |list: &str, field: &str| -> Value {
        let rows = top[list].as_array().unwrap().iter();
        rows.map(|it| json!([it["key"], it["db"], it[field]]))
            .collect()
    };
    assert_eq!(
        rows("hottest", "commands"),
        json!([["hot", 0, 18], ["other", 0, 6]])
    );
    assert_eq!(
        rows("largest", "length"),
        json!([["list", 5, 3], ["text", 0, 5_000]])
    );
    assert_eq!(admin(port, "top --largest --match t*", 0)["measured"], 1);

    let status =
        || serde_json::from_slice::<Value>(&operations::admin(port, &["status"]).stdout).unwrap();
    assert_eq!(status()["pending"], Value::Null);
    admin(port, "config set cluster.n 2", 0);
    until("the status has the keys and the pending change", || {
        let status = status();
        (0..3).all(|node| status["nodes"][node]["keys"] == 4)
            && status["pending"].to_string().contains("from 3 to 2")
    });
}
