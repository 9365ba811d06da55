//! Secrets come from files, and appear in no log, MONITOR, SLOWLOG or error.

use std::fs;

use rustix::process::Signal;

use super::certificates::admin;
use crate::common::server::Launch;
use crate::common::wire::Reply;

#[test]
fn secrets_come_from_files_and_are_never_shown() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let config = write("dynamo.toml", "");
    let server = Launch::memory(&directory.path().join("data"))
        .flag(format!("--config={config}"))
        .set(&format!(
            "client.password_file={}",
            write("password", "hunter2-old\n")
        ))
        .set(&format!(
            "peer.secret_file={}",
            write("secret", "hunter2-peer\n")
        ))
        .set("log.level=trace")
        .set("slowlog.slower_than_us=0")
        .start();
    let stranger = Launch::memory(&directory.path().join("stranger"))
        .set(&format!("peer.seeds=127.0.0.1:{}", server.port + 10_000))
        .spawn();
    server.expect_output("wrong secret");
    stranger.kill();

    let (mut wire, mut monitor) = (server.connect(), server.connect());
    assert_eq!(monitor.ask("AUTH hunter2-old").unwrap(), Reply::ok());
    assert_eq!(monitor.ask("MONITOR").unwrap(), Reply::ok());
    let mut shown = Vec::new();
    for (command, is_error) in [
        ("AUTH hunter2-wrong", true),
        ("AUTH hunter2-old", false),
        ("AUTH default hunter2-old hunter2-extra", true),
        ("HELLO 2 AUTH default hunter2-old", false),
        ("MULTI", false),
        ("AUTH default hunter2-old", false),
        ("EXEC", false),
        ("CONFIG SET requirepass hunter2-new", true),
        ("CONFIG SET requirepas hunter2-new", true),
        ("CONFIG SET peer.secret hunter2-new", true),
        ("CONFIG GET *", false),
        ("CONFIG REWRITE", false),
        ("CLIENT LIST", false),
        ("INFO everything", false),
        ("SLOWLOG GET 100", false),
        ("ECHO end", false),
    ] {
        let reply = wire.ask(command).unwrap();
        assert_eq!(reply.is_error(), is_error, "{command}: {reply:?}");
        shown.push(text(reply));
    }
    assert!(shown.concat().contains("requirepas (redacted)"));
    loop {
        let line = text(monitor.read().unwrap());
        if line.ends_with("\"end\"") {
            break;
        }
        shown.push(line);
    }
    assert!(shown.concat().contains("\"AUTH\" \"(redacted)\""));
    let mut broken = server.connect();
    broken.send(b"AUTH \"hunter2-old\r\n").unwrap();
    shown.push(text(broken.read().unwrap()));

    write("password", "hunter2-new");
    server.signal(Signal::HUP);
    server.expect_output("reloaded the certificate and secret files");

    assert!(!wire.ask("PING").unwrap().is_error());
    let url = |login| format!("redis://{login}@127.0.0.1:{}", server.port);
    for (flags, wanted) in [
        (vec!["-u", &url("default:hunter2-old")], 1),
        (vec!["-u", &url("default:hunter2%2Dnew")], 0),
        (
            vec![
                "-u",
                &url("nobody:x"),
                "--user",
                "default",
                "--pass",
                "hunter2-new",
            ],
            0,
        ),
        (vec!["-u", &url("nobody:hunter2-new")], 1),
    ] {
        let (code, printed) = admin(&[&flags[..], &["ping"]].concat());
        assert_eq!(code, wanted, "{flags:?}: {printed}");
        shown.push(printed);
    }

    shown.extend([server.log(), fs::read_to_string(config).unwrap()]);
    for text in shown {
        assert!(!text.contains("hunter2"), "{text}");
    }
}

#[test]
fn a_password_that_acl_rules_have_set_is_rotated_by_config_set() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("password");
    fs::write(&path, "old").unwrap();
    let server = Launch::memory(&directory.path().join("data"))
        .set(&format!("client.password_file={}", path.display()))
        .start();
    let mut wire = server.connect();
    for command in ["AUTH old", "ACL SETUSER default resetpass >old"] {
        assert_eq!(wire.ask(command).unwrap(), Reply::ok());
    }
    fs::write(&path, "new").unwrap();
    server.signal(Signal::HUP);
    server.expect_output("the new client.password_file has no effect");
    assert_eq!(wire.ask("CONFIG SET requirepass new").unwrap(), Reply::ok());
    assert!(wire.ask("AUTH old").unwrap().is_error());
    assert_eq!(wire.ask("AUTH new").unwrap(), Reply::ok());
}

fn text(reply: Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Error(text) => text,
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => String::from_utf8(bytes.unwrap_or_default()).unwrap(),
        Reply::Array(items) => items.into_iter().map(text).collect::<Vec<_>>().join(" "),
    }
}
