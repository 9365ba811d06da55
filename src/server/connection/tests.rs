//! Tests of a client connection.
//!
//! The node uses the memory engine, and the client connects over a simulated network.

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;

use super::*;
use crate::commands::Wait;
use crate::commands::context::{Found, Walk};
use crate::commands::dispatch::Ended;
use crate::config::Config;
use crate::engine::{Committed, Deadline, Locked};
use crate::env::clock::sleep;
use crate::env::net::simulated::{self, Delay, End, NOWHERE, connect, listen};
use crate::replication::{Consulted, Span, Split};
use crate::resp::{OwnedArgv, request};
use crate::server::multi_node::{run_next, wait_command};
use crate::server::socket::Woken;
use crate::server::subrequests::Subrequests;
use crate::server::suspend::{is_client_gone, is_stopped_scan};
use crate::session::{ClientHandle, Queue, ReplyMode};
use crate::types::Database;

const MIB: usize = 1 << 20;

/// Runs a test on a clock that advances only when all tasks are idle.
pub fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    runtime.expect("a runtime").block_on(test);
}

pub async fn connected() -> (Connection, End) {
    connected_to(Worker::alone()).await
}

async fn connected_to(worker: Rc<Worker>) -> (Connection, End) {
    let at_once = Delay {
        least_ms: 0,
        more_ms: 0,
    };
    simulated::install(1, at_once);
    let port = listen("here");
    let (client, accepted) = tokio::join!(connect("here"), port.accept());
    let handle = Arc::new(ClientHandle::new(1, NOWHERE, NOWHERE, -1, 0));
    let session = Session::new(handle, true);
    let connection = Connection::new(worker, Stream::Simulated(accepted), session.into());
    (connection, client.expect("somebody listens"))
}

impl Connection {
    pub(in crate::server) fn subrequests(&mut self) -> Subrequests<'_> {
        Subrequests::new(&mut self.pipeline, &mut self.session, &mut self.socket)
    }

    async fn wait(&mut self, ended: Ended) {
        self.pipeline
            .wait(&mut self.session, &mut self.socket, ended)
            .await;
    }

    async fn receive(&mut self) -> std::io::Result<bool> {
        self.socket
            .receive(&mut self.session, &mut self.pipeline)
            .await
    }
}

/// Delivers the bytes in flight.
pub fn deliver() {
    let wakers = simulated::with(|network| network.advance(0));
    wakers.into_iter().for_each(Waker::wake);
}

#[test]
fn delivering_many_pushes_yields_to_other_clients() {
    run(async {
        let (mut connection, client) = connected().await;
        let handle = Arc::clone(&connection.session.handle);
        for _ in 0..3 {
            assert!(handle.mailbox.push(Bytes::from(vec![b'x'; MIB])));
        }
        let mut arriving = pin!(connection.receive());
        let mut turn = async || {
            std::future::poll_fn(|context| Poll::Ready(arriving.as_mut().poll(context))).await
        };
        assert!(turn().await.is_pending());
        assert_eq!(handle.mailbox.bytes(), 2 * MIB);
        client.try_write(b"PING\r\n").expect("takes everything");
        deliver();
        assert!(matches!(turn().await, Poll::Ready(Ok(true))));
        assert_eq!(handle.mailbox.bytes(), 2 * MIB);
    });
}

#[test]
fn an_idle_connection_frees_its_large_reply_buffer() {
    run(async {
        let (mut connection, _client) = connected().await;
        connection.pipeline.output = Vec::with_capacity(MIB / 2);
        connection
            .pipeline
            .trim(&connection.session, &connection.socket);
        assert!(connection.pipeline.output.capacity() < MIB / 10);
        let message = Bytes::from(vec![b'x'; 5 * MIB]);
        assert!(connection.session.handle.mailbox.push(message));
        connection
            .socket
            .deliver(&mut connection.session, &mut connection.pipeline.output)
            .await
            .expect("takes everything");
        assert!(connection.pipeline.output.capacity() < MIB / 10);
    });
}

#[test]
fn reading_a_backlog_yields_to_other_clients() {
    run(async {
        let (mut connection, client) = connected().await;
        client.try_write(b"PING\r\n").expect("takes everything");
        deliver();
        assert!(matches!(
            connection.socket.read_ahead(&connection.session),
            Ok(true)
        ));
        let mut arriving = pin!(connection.receive());
        let mut turn = async || {
            std::future::poll_fn(|context| Poll::Ready(arriving.as_mut().poll(context))).await
        };
        assert!(turn().await.is_pending());
        assert!(matches!(turn().await, Poll::Ready(Ok(true))));
    });
}

#[test]
fn dropping_many_subscriptions_yields_to_other_clients() {
    run(async {
        let (mut connection, _client) = connected().await;
        let node = Arc::clone(&connection.worker.node);
        let session = &mut connection.session;
        for number in 0..2_500_u32 {
            let name = Bytes::copy_from_slice(&number.to_be_bytes());
            node.pubsub.psubscribe(name.clone(), &session.handle);
            session.patterns.insert(name);
        }
        let mut leaving = pin!(crate::server::unregister_connection(&node, session));
        let mut left = Vec::new();
        while std::future::poll_fn(|context| Poll::Ready(leaving.as_mut().poll(context)))
            .await
            .is_pending()
        {
            left.push(node.pubsub.patterns());
        }
        assert_eq!(left, [1_500, 500]);
        assert_eq!(node.pubsub.patterns(), 0);
    });
}

#[test]
fn a_disconnect_is_noticed_after_a_large_backlog() {
    run(async {
        let (mut connection, client) = connected().await;
        client
            .try_write(&vec![b'x'; 3 * MIB])
            .expect("takes everything");
        drop(client);
        deliver();
        let woken = connection
            .socket
            .block(&mut connection.session, None, None)
            .await;
        assert!(matches!(woken, Woken::Gone));
        assert_eq!(connection.socket.backlog.bytes(), 3 * MIB);
    });
}

/// A connection whose command has loaded enough keys to pin the cache.
async fn holding_the_cache(directory: &Path) -> (Connection, End) {
    let mut config = Config::default();
    config.node.data_dir = directory.to_string_lossy().into_owned();
    config.storage.reserve_bytes = 0;
    let (mut connection, client) = connected_to(Worker::of(config)).await;
    while connection.pipeline.held.cache.is_none() {
        let load = Ended::Load(Database(0), b"k"[..].into());
        connection.wait(load).await;
    }
    (connection, client)
}

#[test]
fn a_held_client_is_not_shown_as_blocked() {
    run(async {
        let directory = tempfile::tempdir().expect("a directory");
        let (mut connection, _client) = holding_the_cache(directory.path()).await;
        let node = Arc::clone(&connection.worker.node);
        let handle = Arc::clone(&connection.session.handle);
        let flags = || {
            [
                handle.is_blocked(),
                handle.is_delayed.load(Ordering::Relaxed),
            ]
        };
        let mut held = pin!(connection.wait(Ended::Hold));
        let mut context = std::task::Context::from_waker(Waker::noop());
        assert!(held.as_mut().poll(&mut context).is_pending());
        assert_eq!(flags(), [false, true]);
        held.await;
        assert_eq!(flags(), [false, false]);
        node.disk.as_ref().expect("it has a log").stop();
    });
}

#[test]
fn a_paused_client_unpins_the_cache() {
    run(async {
        let directory = tempfile::tempdir().expect("a directory");
        let (mut connection, _client) = holding_the_cache(directory.path()).await;
        let node = Arc::clone(&connection.worker.node);
        connection.wait(Ended::Hold).await;
        let hold = tokio::time::timeout(Duration::from_hours(1), node.engine().hold_cache()).await;
        assert!(matches!(hold, Ok(Some(_))));
        node.disk.as_ref().expect("it has a log").stop();
    });
}

#[test]
fn a_scan_stops_when_its_client_is_killed() {
    run(async {
        let directory = tempfile::tempdir().expect("a directory");
        let (mut connection, _client) = holding_the_cache(directory.path()).await;
        let node = Arc::clone(&connection.worker.node);
        let (now, mut write_batch) = (node.clock.wall(), node.keyspace.write_batch(true));
        // More than one step.
        for key in (0..1_500_u32).map(u32::to_be_bytes) {
            let mut locked = Locked::new(&node.keyspace, Database(0), now, &mut write_batch);
            locked.locks.lock_one(&key);
            locked.set(&key, b"v", Deadline::Unset).expect("sets");
        }
        assert_eq!(node.commit(&mut write_batch).await, Committed::Yes);
        for (killed, reply) in [(false, "*1500\r\n"), (true, "-ERR ")] {
            if killed {
                connection.session.handle.kill();
            }
            let walk = Walk::Keys {
                pattern: b"*".to_vec(),
                cursor: 0,
                found: Found::upto(usize::MAX),
            };
            let database = Database(0);
            let walk = Ended::Wait(Wait::Walk { walk, database });
            connection.wait(walk).await;
            assert!(connection.pipeline.output.starts_with(reply.as_bytes()));
            assert_eq!(connection.socket.is_gone, killed, "no error is sent");
            connection.pipeline.output.clear();
        }
        node.disk.as_ref().expect("it has a log").stop();
    });
}

#[test]
fn a_scan_goes_on_when_its_client_is_sent_to_another_node() {
    run(async {
        let (connection, _client) = connected().await;
        let (session, stream) = (&connection.session, &connection.socket.stream);
        session.handle.dismiss();
        assert!(session.handle.killed.load(Ordering::Acquire));
        assert!(!is_client_gone(session, stream, Duration::ZERO));
        session.handle.kill();
        assert!(is_client_gone(session, stream, Duration::ZERO));
    });
}

#[test]
fn a_half_closed_client_gets_a_grace_period() {
    run(async {
        let (connection, client) = connected().await;
        let after = |seconds| {
            let waited = Duration::from_secs(seconds);
            is_client_gone(&connection.session, &connection.socket.stream, waited)
        };
        assert!(!after(30));
        drop(client);
        deliver();
        assert_eq!([1, 30].map(after), [false, true]);
        assert!(
            is_stopped_scan(&connection.session, b"-ERR"),
            "no job commits with the error"
        );
    });
}

#[test]
fn a_blocked_client_unpins_the_cache() {
    run(async {
        let directory = tempfile::tempdir().expect("a directory");
        let (mut connection, _client) = holding_the_cache(directory.path()).await;
        let node = Arc::clone(&connection.worker.node);
        connection.pipeline.input = request(&[b"BLPOP", b"k", b"0"]);
        let sub = &mut connection.subrequests();
        let held_by_others = async {
            tokio::select! {
                biased;
                () = run_next(sub, Split::Blocking, true) => None,
                hold = node.engine().hold_cache() => hold,
            }
        };
        let hold = tokio::time::timeout(Duration::from_hours(1), held_by_others).await;
        assert!(matches!(hold, Ok(Some(_))));
        node.disk.as_ref().expect("it has a log").stop();
    });
}

#[test]
fn a_batch_ends_once_small_commands_have_written_much_data() {
    run(async {
        let directory = tempfile::tempdir().expect("a directory");
        let mut config = Config::default();
        config.node.data_dir = directory.path().to_string_lossy().into_owned();
        config.storage.reserve_bytes = 0;
        let (mut connection, _client) = connected_to(Worker::of(config)).await;
        let node = Arc::clone(&connection.worker.node);
        for number in 0..100 {
            let key = format!("k{number}");
            let long = request(&[b"SETRANGE", key.as_bytes(), b"1000000", b"x"]);
            connection.pipeline.input.extend(long);
        }
        assert!(matches!(
            connection.pipeline.run(&mut connection.session),
            Step::Write
        ));
        let keys = node.keyspace.count(Database(0));
        assert!((3..13).contains(&keys), "{keys} keys");
        // Overwriting a value of the same size grows only the log.
        let copy = request(&[b"COPY", b"k0", b"copy", b"REPLACE"]);
        (connection.pipeline.input, connection.pipeline.executed) = (copy.repeat(100), 0);
        assert!(matches!(
            connection.pipeline.run(&mut connection.session),
            Step::Write
        ));
        let copies = connection.pipeline.executed / copy.len();
        assert!((3..13).contains(&copies), "{copies} copies");
        node.disk.as_ref().expect("it has a log").stop();
    });
}

#[test]
fn a_write_that_is_held_back_does_not_outlive_its_client() {
    run(async {
        for leaves in [false, true] {
            let (connection, client) = connected().await;
            let node = Arc::clone(&connection.worker.node);
            node.pause.extend(u64::MAX);
            let set = request(&[b"SET", b"k", b"v"]);
            client.try_write(&set).expect("takes everything");
            deliver();
            let pause = async {
                let a_while = Duration::from_secs(1);
                sleep(a_while).await;
                let stays = (!leaves).then_some(client);
                deliver();
                sleep(a_while).await;
                node.pause.end();
                sleep(a_while).await;
                drop(stays);
                deliver();
            };
            tokio::join!(connection.run(), pause);
            assert_eq!(node.keyspace.count(Database(0)), u64::from(!leaves));
        }
    });
}

#[test]
fn after_a_disk_stall_the_write_of_a_client_that_has_left_runs_first() {
    run(async {
        let directory = tempfile::tempdir().expect("a directory");
        let (mut old, client) = holding_the_cache(directory.path()).await;
        let node = Arc::clone(&old.worker.node);
        let dirty_bytes = &node.keyspace.sums.dirty_bytes;
        dirty_bytes.fetch_add(1 << 40, Ordering::Relaxed);
        drop(client);
        deliver();
        old.wait(Ended::Hold).await;
        assert!(!old.socket.is_gone, "it may only be half-closed");
        let (mut new, _client) = connected_to(Rc::clone(&old.worker)).await;
        let mut held = pin!(new.wait(Ended::Hold));
        let mut ends_within = async |ms| {
            tokio::time::timeout(Duration::from_millis(ms), held.as_mut())
                .await
                .is_ok()
        };
        assert!(!ends_within(1).await);
        dirty_bytes.fetch_sub(1 << 40, Ordering::Relaxed);
        assert!(!ends_within(100).await);
        drop(old);
        assert!(ends_within(10).await);
        node.disk.as_ref().expect("it has a log").stop();
    });
}

#[test]
fn wait_ends_when_its_client_disconnects() {
    run(async {
        let (mut connection, client) = connected().await;
        drop(client);
        deliver();
        let wait = Wait::Replicas {
            count: 1,
            timeout: None,
        };
        let sub = &mut connection.subrequests();
        let copies =
            tokio::time::timeout(Duration::from_hours(1), wait_command::copies(sub, &wait)).await;
        assert_eq!(copies, Ok(0));
        assert!(sub.socket.is_gone);
    });
}

#[test]
fn a_retry_stays_authenticated_after_reset() {
    run(async {
        let (mut connection, _client) = connected().await;
        connection.pipeline.input = request(&[b"GET", b"k"]);
        connection.pipeline.executed = connection.pipeline.input.len();
        let span = Span {
            asked_to: connection.pipeline.executed,
            ..Span::default()
        };
        connection
            .pipeline
            .pending
            .again(Consulted::default(), span);
        connection.session.authenticated = false;
        connection
            .pipeline
            .settle(&mut connection.session, &mut connection.socket)
            .await;
        assert_eq!(connection.pipeline.output, b"$-1\r\n");
        assert!(!connection.session.authenticated);
    });
}

#[test]
fn the_timeout_of_quorum_once_applies_to_one_command() {
    run(async {
        let (mut connection, client) = connected().await;
        let timeout = connection.pipeline.timeout(&connection.session);
        let sent = b"QUORUM ONCE TIMEOUT 5\r\nGET k\r\n";
        client.try_write(sent).expect("takes everything");
        deliver();
        {
            let mut serving = pin!(connection.serve());
            let turn = std::future::poll_fn(|context| Poll::Ready(serving.as_mut().poll(context)));
            assert!(turn.await.is_pending(), "it waits for more");
        }
        assert_eq!(connection.pipeline.timeout(&connection.session), timeout);
    });
}

#[test]
fn waitaof_does_not_block_inside_exec() {
    run(async {
        let (mut connection, _client) = connected().await;
        connection.session.in_exec = true;
        let requests = [
            request(&[b"SET", b"k", b"v"]),
            request(&[b"WAITAOF", b"0", b"1", b"0"]),
        ];
        let mut sub = connection.subrequests();
        let replies = sub.run(requests.concat());
        let replies = tokio::time::timeout(Duration::from_hours(1), replies).await;
        assert_eq!(replies, Ok(b"+OK\r\n*2\r\n:0\r\n:0\r\n".to_vec()));
    });
}

/// Runs a command as one that concerns several nodes.
async fn split(connection: &mut Connection, words: &[&[u8]]) -> Vec<u8> {
    (connection.pipeline.input, connection.pipeline.executed) = (request(words), 0);
    run_next(&mut connection.subrequests(), Split::Subrequests, true).await;
    std::mem::take(&mut connection.pipeline.output)
}

#[test]
fn an_mset_that_lacks_a_value_writes_nothing() {
    run(async {
        let (mut connection, _client) = connected().await;
        let reply = split(&mut connection, &[b"MSET", b"a", b"1", b"b"]).await;
        let wanted = b"-ERR wrong number of arguments for 'mset' command\r\n";
        assert_eq!(reply, wanted);
        let reply = split(&mut connection, &[b"EXISTS", b"a", b"b"]).await;
        assert_eq!(reply, b":0\r\n");
    });
}

#[test]
fn session_changes_in_a_multi_node_exec_persist() {
    run(async {
        let (mut connection, _client) = connected().await;
        let queue = |lines: &[&str]| {
            let words = |line: &&str| OwnedArgv::from_words(line.split(' ').map(str::as_bytes));
            Some(Queue {
                commands: lines.iter().map(words).collect(),
                ..Queue::default()
            })
        };
        connection.session.queue = queue(&["READONLY", "QUORUM W 3"]);
        let reply = split(&mut connection, &[b"EXEC"]).await;
        assert_eq!(reply, b"*2\r\n+OK\r\n+OK\r\n");
        let quorum = connection.session.quorum;
        assert_eq!((quorum.r, quorum.w), (Some(1), Some(3)));
        connection.session.queue = queue(&["CLIENT REPLY OFF"]);
        assert_eq!(split(&mut connection, &[b"EXEC"]).await, b"");
        assert_eq!(connection.session.reply_mode, ReplyMode::Off);
    });
}

/// Regression: the first reply that could not be written ended the connection.
#[test]
fn a_pipeline_runs_whole_although_its_client_has_closed() {
    run(async {
        let (connection, client) = connected().await;
        let node = Arc::clone(&connection.worker.node);
        let mut requests = b"SETRANGE long 2000000 x\r\nGET long\r\n".to_vec();
        for key in 0..3_000 {
            requests.extend(format!("INCR {key}\r\n").bytes());
        }
        client.try_write(&requests).expect("takes everything");
        // Closing with unread data resets the connection.
        connection
            .socket
            .stream
            .try_write(b"+OK\r\n")
            .expect("takes everything");
        deliver();
        drop(client);
        deliver();
        assert!(connection.socket.stream.try_write(b"+OK\r\n").is_err());
        connection.run().await;
        assert_eq!(node.keyspace.count(Database(0)), 3_001);
    });
}

/// Regression: after 1 MB of replies, the invalidation left in a later write.
#[test]
fn a_clients_own_invalidation_leaves_with_large_replies() {
    run(async {
        let (mut connection, _client) = connected().await;
        let (node, session) = (&connection.worker.node, &mut connection.session);
        assert!(session.handle.mailbox.push(Bytes::from("invalidate")));
        let mut output = vec![b'x'; 2 * MIB];
        crate::server::tracking::append_invalidations(node, session, &mut output).await;
        assert!(output.ends_with(b"invalidate"));
    });
}
