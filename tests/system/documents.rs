//! JSON documents in exports, imports and backups.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use crate::common::server::{Launch, Server, binary};
use crate::common::wire::Reply;

const DAPR: &str = "cluster.documents no";

/// Runs `dynamo admin`, and returns its exit code and its standard error.
fn admin(port: u16, directory: &Path, words: &str) -> (i32, String) {
    let mut command = Command::new(binary());
    command.args(["admin", "--addr", &format!("127.0.0.1:{port}")]);
    command.args(words.split(' ')).current_dir(directory);
    let done = command.output().unwrap();
    let errors = String::from_utf8_lossy(&done.stderr).into_owned();
    (done.status.code().unwrap(), errors)
}

fn text(server: &Server, command: &str) -> String {
    match server.connect().ask(command).unwrap() {
        Reply::Bulk(Some(bytes)) => String::from_utf8(bytes).unwrap(),
        Reply::Simple(text) | Reply::Error(text) => text,
        other => format!("{other:?}"),
    }
}

#[test]
fn documents_survive_an_export_and_a_backup_and_their_absence_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let launch = Launch::fjall(&directory.path().join("data"), "everysec");
    let server = launch.start();
    let warnings = |words: &str| {
        let (code, errors) = admin(launch.port, directory.path(), words);
        assert_eq!(code, 0, "{words}: {errors}");
        errors
    };
    warnings("export empty.rdb");
    assert!(warnings("import empty.rdb").contains(DAPR));

    assert_eq!(text(&server, r#"JSON.SET k $ {"b":1.0,"a":[]}"#), "OK");
    assert!(warnings("export module.rdb").contains("--json-as-strings"));
    assert!(!warnings("export --json-as-strings strings.rdb").contains("JSON"));
    warnings("backup saved");
    for words in [
        "import module.rdb",
        "import strings.rdb",
        "restore saved --replace",
    ] {
        text(&server, "DEL k");
        let errors = warnings(words);
        assert!(!errors.contains(DAPR), "{words}: {errors}");
        assert_eq!(
            text(&server, "JSON.GET k"),
            r#"{"b":1.0,"a":[]}"#,
            "{words}"
        );
    }

    text(&server, "CONFIG SET cluster.documents no");
    assert!(!warnings("import empty.rdb").contains(DAPR));
    assert!(warnings("import module.rdb").contains("cluster.documents yes"));
    warnings("backup without");
    text(&server, "CONFIG SET cluster.documents yes");
    assert!(warnings("restore without").contains(DAPR));
}

/// The key `k` with a value of `ReJSON-RL` in version 4, and no checksum.
const BINARY_DOCUMENT: &[u8] =
    b"REDIS0012\xfe\x00\x07\x01k\x81\x45\xe2\x52\x38\xdf\x91\x2c\x04\x05\x02\x01\x02\x00\xff\0\0\0\0\0\0\0\0";

fn read_request(input: &mut BufReader<TcpStream>) -> Option<String> {
    fn length(input: &mut BufReader<TcpStream>) -> Option<usize> {
        let mut line = String::new();
        input.read_line(&mut line).ok()?;
        line.get(1..)?.trim().parse().ok()
    }
    let mut words = Vec::new();
    for _ in 0..length(input)? {
        let mut word = vec![0; length(input)? + 2];
        input.read_exact(&mut word).ok()?;
        words.push(String::from_utf8_lossy(&word).trim().to_owned());
    }
    Some(words.join(" "))
}

/// Answers like a server that holds [`BINARY_DOCUMENT`].
fn serve(mut stream: TcpStream) {
    let bulk = |text: &[u8]| [format!("${}\r\n", text.len()).as_bytes(), text].concat();
    let mut input = BufReader::new(stream.try_clone().unwrap());
    while let Some(request) = read_request(&mut input) {
        let reply = match request.as_str() {
            "SYNC" => bulk(BINARY_DOCUMENT),
            "SCAN 0 COUNT 200 TYPE ReJSON-RL" => b"*2\r\n$1\r\n0\r\n*1\r\n$1\r\nk\r\n".into(),
            "PEXPIRETIME k" => b":4102444800000\r\n".into(),
            "JSON.GET k ." => b"$7\r\n{\"a\":1}\r\n".into(),
            "JSON.GET" => b"-ERR wrong number of arguments\r\n".into(),
            "PING" => b"+PONG\r\n".into(),
            info if info.starts_with("INFO") => b"$0\r\n\r\n".into(),
            option if option.starts_with("REPLCONF") => b"+OK\r\n".into(),
            _ => b"-ERR unknown command\r\n".into(),
        };
        if stream.write_all(&reply).is_err() {
            return;
        }
    }
}

#[test]
fn documents_in_a_binary_format_are_fetched_from_their_server() {
    let directory = tempfile::tempdir().unwrap();
    let launch = Launch::memory(directory.path());
    let server = launch.start();
    std::fs::write(directory.path().join("binary.rdb"), BINARY_DOCUMENT).unwrap();
    let (code, errors) = admin(launch.port, directory.path(), "import binary.rdb");
    assert!(
        code == 2 && errors.contains("from the running server"),
        "{errors}"
    );

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let import = format!("import redis://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            std::thread::spawn(move || serve(stream.unwrap()));
        }
    });
    let (code, errors) = admin(launch.port, directory.path(), &import);
    assert!(code == 0 && !errors.contains(DAPR), "{errors}");
    assert_eq!(text(&server, "JSON.GET k a"), "1");
    assert_eq!(text(&server, "EXPIRETIME k"), "Integer(4102444800)");
}
