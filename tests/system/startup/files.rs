//! The files that a node reads at its start, and the permissions of those that it creates.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use super::{directory, dynamo};
use crate::common::server::{Launch, binary};
use crate::common::wire::Reply;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn assert_private(path: &Path) {
    assert_eq!(mode(path) & 0o077, 0, "{}", path.display());
    for entry in fs::read_dir(path).into_iter().flatten() {
        assert_private(&entry.unwrap().path());
    }
}

#[test]
fn data_and_backups_are_for_their_owner_only() {
    const OPEN_UMASK: &str = "umask 0; exec \"$0\" \"$@\"";
    let root = directory();
    let [data, backup, socket] = ["data", "backup", "socket"].map(|name| root.path().join(name));
    let mut launch = Launch::fjall(&data, "everysec")
        .flag("--unixsocket")
        .flag(&socket);
    launch.wrapper = vec!["sh".into(), "-c".into(), OPEN_UMASK.into()];
    let server = launch.start();
    assert_eq!(server.connect().ask("SET k v").unwrap(), Reply::ok());
    assert_eq!(
        mode(&socket),
        0o777,
        "the socket follows the operator's umask"
    );
    let (mut admin, address) = (Command::new("sh"), format!("127.0.0.1:{}", server.port));
    admin.args(["-c", OPEN_UMASK]).arg(binary());
    admin
        .args(["admin", "--addr", &address, "backup"])
        .arg(&backup);
    assert!(admin.output().unwrap().status.success());
    assert!(server.terminate().0.success());
    assert_private(&data);
    assert_private(&backup);
}

/// Regression: with CR line ends, a comment hid the rest of the file, which left the node open to everyone.
#[test]
fn an_acl_file_applies_however_it_was_saved() {
    let text = "# users\nuser default off\nuser a on >pw +@all\n";
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    for bytes in [
        text.replace('\n', "\r").into_bytes(),
        text.replacen('\n', "\r", 1).into_bytes(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.into_bytes(),
    ] {
        let root = directory();
        let file = root.path().join("users.acl");
        fs::write(&file, bytes).unwrap();
        let launch =
            Launch::memory(root.path()).set(&format!("client.acl_file={}", file.display()));
        let server = launch.start();
        assert!(server.connect().ask("GET k").unwrap().is_error());
        assert_eq!(server.connect().ask("AUTH a pw").unwrap(), Reply::ok());
    }
}

fn assert_check_fails(words: &[&str], reason: &str) {
    let checked = dynamo(&[&["check"][..], words].concat());
    let errors = String::from_utf8_lossy(&checked.stderr);
    assert!(
        !checked.status.success() && errors.contains(reason),
        "{reason}: {checked:?}"
    );
}

#[test]
fn check_refuses_an_acl_file_that_stops_the_start() {
    let root = directory();
    let (file, data) = (root.path().join("users.acl"), root.path().join("data"));
    let setting = format!("client.acl_file={}", file.display());
    let huge = format!("user a ~{}", "k".repeat(20_000));
    for (text, reason) in [
        (None, "users.acl does not exist"),
        (Some("# users\ruser a +nosuch"), "users.acl:2: "),
        (Some(huge.as_str()), "the rules of user 'a' exceed"),
    ] {
        if let Some(text) = text {
            fs::write(&file, text).unwrap();
        }
        assert_check_fails(&["--set", &setting], reason);
        let (_, output) = Launch::fjall(&data, "everysec")
            .set(&setting)
            .start_refused();
        assert!(output.contains(reason) && !data.exists(), "{output}");
    }
}

#[test]
fn check_refuses_damaged_identity_files() {
    let root = directory();
    let (config, data) = (root.path().join("dynamo.toml"), root.path().join("data"));
    Launch::fjall(&data, "everysec").start().kill();
    fs::write(&config, format!("[node]\ndata_dir = '{}'", data.display())).unwrap();
    assert!(
        dynamo(&["check", config.to_str().unwrap()])
            .status
            .success()
    );
    for name in ["cluster.bin", "node.toml"] {
        fs::write(data.join(name), "damaged").unwrap();
        assert_check_fails(&[config.to_str().unwrap()], name);
        assert_check_fails(&["--data-dir", data.to_str().unwrap()], name);
    }
}
