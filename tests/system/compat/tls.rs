//! Runs `compat/run_tls.py`, and then redis-rs against the same three nodes.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use redis::{AsyncConnectionConfig, ClientTlsConfig, Commands as _, TlsCertificates};

use super::compat;
use crate::common::needs::require;
use crate::common::server::binary;

#[test]
#[ignore = "second tier: outside programs"]
fn real_clients_work_over_tls_on_three_nodes() {
    require!(
        Program("openssl"),
        Part("debian"),
        Part("python"),
        Part("node")
    );
    let mut runner = Command::new("python3")
        .arg(compat().join("run_tls.py"))
        .args(["--hold", "--binary"])
        .arg(binary())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut has_held = false;
    for line in BufReader::new(runner.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        println!("{line}");
        if let Some(held) = line.strip_prefix("holding ") {
            let held: serde_json::Value = serde_json::from_str(held).unwrap();
            let urls = held["urls"].as_array().unwrap().iter();
            let urls: Vec<&str> = urls.map(|url| url.as_str().unwrap()).collect();
            redis_rs(Path::new(held["certificates"].as_str().unwrap()), &urls);
            has_held = runner.stdin.take().is_some();
        }
    }
    assert!(runner.wait().unwrap().success() && has_held);
}

fn redis_rs(certificates: &Path, urls: &[&str]) {
    let read = |name| std::fs::read(certificates.join(name)).unwrap();
    let client = |url: &str| {
        let certificates = TlsCertificates {
            client_tls: Some(ClientTlsConfig {
                client_cert: read("client.crt"),
                client_key: read("client.key"),
            }),
            root_cert: Some(read("ca.crt")),
        };
        redis::Client::build_with_tls(url, certificates).unwrap()
    };
    let value: Vec<u8> = (0..1_000_000_u32).map(|n| (n % 251) as u8).collect();
    let mut blocking = client(urls[0]).get_connection().unwrap();
    let () = blocking.set("redis-rs:value", &value).unwrap();
    let denied = blocking.get::<_, String>("foreign").unwrap_err();
    assert_eq!(denied.code(), Some("NOPERM"));

    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap().block_on(async {
        let patient = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(Duration::from_mins(1)))
            .set_response_timeout(Some(Duration::from_mins(1)));
        for (count, url) in (1..).zip(urls) {
            let client = client(url);
            let connection = client.get_multiplexed_async_connection_with_config(&patient);
            let mut pipeline = redis::pipe();
            pipeline.get("redis-rs:value").incr("redis-rs:count", 1);
            let replies = pipeline.query_async(&mut connection.await.unwrap()).await;
            let replies: (Vec<u8>, i64) = replies.unwrap();
            assert!(replies.0 == value && replies.1 == count, "{url}");
        }
    });
    println!("ok      dynamo-tls/redis-rs");
}
