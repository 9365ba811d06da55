//! The Unix socket for clients, and the life of its file.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use super::directory;
use crate::common::server::Launch;

fn launch(data: &Path, socket: &Path) -> Launch {
    Launch::memory(data).set(&format!("client.unix_socket={}", socket.display()))
}

/// Sends inline commands and QUIT on a new connection, and returns all replies.
fn talk(socket: &Path, commands: &str) -> String {
    let mut stream = UnixStream::connect(socket).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_mins(1)))
        .unwrap();
    write!(stream, "{commands}\r\nQUIT\r\n").unwrap();
    let mut replies = String::new();
    stream.read_to_string(&mut replies).unwrap();
    replies
}

#[test]
fn a_stale_socket_is_replaced_and_the_new_one_is_removed_at_shutdown() {
    let data = directory();
    let socket = data.path().join("s");
    drop(UnixListener::bind(&socket).unwrap());
    let launch = launch(&data.path().join("data"), &socket);
    let server = launch.set("client.unix_socket_permissions=660").start();
    let mode = fs::metadata(&socket).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o660);

    // The reply of 4 MB exceeds the socket's buffer.
    let commands = "SETRANGE k 4000000 x\r\nGET k\r\nCLIENT INFO\r\nCONFIG GET unixsocket*";
    let replies = talk(&socket, commands);
    let (_, rest) = replies.split_once("\0x\r\n").unwrap();
    let path = socket.display();
    for wanted in [
        &*format!(" addr={path}:0 laddr={path}:0 "),
        " flags=U ",
        &*format!("\r\n{path}\r\n"),
        "unixsocketperm\r\n$3\r\n660\r\n",
    ] {
        assert!(rest.contains(wanted), "{wanted} is not in {rest}");
    }
    assert!(talk(&socket, "HELLO").contains("standalone"));
    assert_eq!(server.terminate().0.code(), Some(0));
    assert!(!socket.exists());
}

#[test]
fn a_live_socket_and_a_regular_file_are_refused_and_kept() {
    let data = directory();
    let (live, file) = (data.path().join("live"), data.path().join("file"));
    let _listener = UnixListener::bind(&live).unwrap();
    fs::write(&file, "precious").unwrap();
    for (path, reason) in [(&live, "another process"), (&file, "not a socket")] {
        let (status, output) = launch(&data.path().join("data"), path).start_refused();
        assert_eq!(status.code(), Some(1));
        assert!(output.contains(reason), "{output}");
    }
    UnixStream::connect(&live).unwrap();
    assert_eq!(fs::read_to_string(&file).unwrap(), "precious");
}

#[test]
fn a_socket_needs_no_port() {
    let data = directory();
    let socket = data.path().join("s");
    let launch = launch(&data.path().join("data"), &socket).set("http.enabled=true");
    let server = launch.set("client.port=0").spawn();
    server.expect_output("peers    off: see peer.port\nmetrics  off");
    assert_eq!(talk(&socket, "SET k kept"), "+OK\r\n+OK\r\n");
    let got = super::dynamo(&["admin", "--addr", socket.to_str().unwrap(), "GET", "k"]);
    assert!(
        String::from_utf8_lossy(&got.stdout).contains("kept"),
        "{got:?}"
    );
}
