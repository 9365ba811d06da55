//! A TLS stream must behave like a socket, also when the socket is full and when the stream changes threads.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::{Port, accept, connect};
use crate::env::net::{Stream, hand_over, has_ended, take_over};
use crate::tls::{ClientAuth, Credentials, Generated, PeerTls, Sources, server_name};

/// Runs a test with the two ends of a connection.
fn with_pair(test: impl AsyncFnOnce(Stream, Stream)) {
    let directory = tempfile::tempdir().unwrap();
    let files = Generated::in_directory(directory.path()).unwrap();
    let credentials = Credentials::load(Sources {
        cert_file: &files.cert,
        key_file: &files.key,
        ca_file: Some(&files.ca),
        auth_clients: ClientAuth::No,
        peer_tls: PeerTls::Yes,
        peer_name: "localhost",
    });
    let peers = credentials.unwrap().peers.unwrap();
    let run = async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let near = Stream::connect(&address).await.unwrap();
        let far = Stream::from(listener.accept().await.unwrap().0);
        let name = server_name("localhost").unwrap();
        let (near, far) = tokio::join!(
            connect(near, Arc::clone(&peers.client), name),
            accept(far, Arc::clone(&peers.server), Port::Peer)
        );
        test(near.unwrap(), far.unwrap()).await;
    };
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap().block_on(async {
        let finished = tokio::time::timeout(Duration::from_mins(2), run).await;
        finished.expect("no byte is stuck in a buffer");
    });
}

#[test]
fn every_byte_that_counts_as_written_arrives_without_another_call() {
    with_pair(async |near, mut far| {
        let socket = SockRef::from(near.socket().unwrap());
        socket.set_send_buffer_size(100_000).unwrap();
        let sent: Vec<u8> = (0..8_000_000_u32).map(|n| (n % 251) as u8).collect();
        let (mut received, mut blocked) = (Vec::new(), 0);
        let mut written = 0;
        while written < sent.len() {
            near.writable().await.unwrap();
            while written < sent.len() {
                match near.try_write(&sent[written..]) {
                    Ok(count) => written += count,
                    Err(error) => {
                        assert_eq!(error.kind(), ErrorKind::WouldBlock);
                        blocked += 1;
                        break;
                    }
                }
            }
            while received.len() < written {
                assert!(far.read_buf(&mut received).await.unwrap() > 0);
            }
        }
        assert!(blocked > 0, "the socket never filled");
        assert!(received == sent);
    });
}

#[test]
fn plaintext_that_a_read_had_no_room_for_moves_with_the_stream() {
    with_pair(async |mut near, mut far| {
        near.write_all(b"hello, and more").await.unwrap();
        let mut first = [0; 5];
        far.read_exact(&mut first).await.unwrap();
        let far = take_over(hand_over(far).unwrap()).unwrap();
        // The socket is empty by now.
        far.readable().await.unwrap();
        let mut rest = Vec::with_capacity(64);
        far.try_read_buf(&mut rest).unwrap();
        assert_eq!([&first[..], &rest].concat(), b"hello, and more");
        let nothing = far.try_read_buf(&mut rest).unwrap_err();
        assert_eq!(nothing.kind(), ErrorKind::WouldBlock);
    });
}

#[test]
fn a_side_that_has_shut_its_half_still_gets_the_reply() {
    with_pair(async |mut near, mut far| {
        near.write_all(b"request").await.unwrap();
        near.shutdown().await.unwrap();
        let mut text = String::new();
        far.read_to_string(&mut text).await.unwrap();
        assert!(has_ended(&far));
        far.write_all(b" reply").await.unwrap();
        drop(far);
        near.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "request reply");
    });
}

#[test]
fn a_forged_record_is_an_error() {
    with_pair(async |near, mut far| {
        let forged = [&[0x17, 3, 3, 0, 32][..], &[7; 32]].concat();
        near.writable().await.unwrap();
        near.socket().unwrap().try_write(&forged).unwrap();
        let error = far.read(&mut [0; 64]).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidData);
    });
}
