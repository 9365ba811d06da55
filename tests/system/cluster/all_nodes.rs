//! The verbs of `dynamo admin` that ask every node.

use serde_json::{Value, json};

use super::nodes::{Cluster, Engine};
use super::operations::says;

fn admin(port: u16, line: &str, code: i32) -> Value {
    let words: Vec<&str> = line.split(' ').collect();
    serde_json::from_str(&says(port, &words, code)).unwrap()
}

#[test]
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
