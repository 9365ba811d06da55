//! A client with one connection at a time. It gives up a silent node as a load balancer does, and goes on at another.

use std::time::Duration;

use dynamo::env::clock::simulated_ms;
use dynamo::env::net::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::Run;
use super::history::{Ending, Exchange};
use super::reply::Value;
use super::request::{Call, Form, Request, Words, encode, words};

/// How often a waiting client looks at the health of its node.
const POLL: Duration = Duration::from_millis(50);

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Longer than any request may take, with all its extensions (docs/consistency.md, "Long work").
const REPLY_TIMEOUT_MS: u64 = 70_000;

pub(super) const NO_REPLY: &str = "no reply";

pub(super) struct Connection {
    node: u8,
    /// How often the node had crashed when the connection was opened.
    crashes: u64,
    stream: Stream,
    input: Vec<u8>,
}

impl Connection {
    pub(super) async fn open(run: &Run, node: u8) -> Option<Self> {
        let crashes = run.balancer.crashes(node);
        let address = format!("host-{node}:6379");
        let stream = timeout(CONNECT_TIMEOUT, Stream::connect(&address))
            .await
            .ok()?
            .ok()?;
        Some(Self {
            node,
            crashes,
            stream,
            input: Vec::new(),
        })
    }

    pub(super) async fn send(&mut self, commands: &[Words]) {
        // If this fails, the next read does too.
        let _ = self.stream.write_all(&encode(commands)).await;
    }

    /// The next replies, or how the requests that still wait have ended.
    pub(super) async fn receive(&mut self, run: &Run, count: usize) -> Result<Vec<Value>, Ending> {
        let (began_ms, mut replies) = (simulated_ms(), Vec::new());
        let closes = run.features.closes;
        while replies.len() < count {
            if let Some(reply) = Value::take(&mut self.input) {
                replies.push(reply);
                continue;
            }
            let read = timeout(POLL, self.stream.read_buf(&mut self.input)).await;
            let has_crashed = run.balancer.crashes(self.node) != self.crashes;
            return Err(match read {
                Ok(Ok(1..)) => continue,
                Ok(_) if closes && !has_crashed => {
                    Ending::Unknown("the node closed the connection".to_owned())
                }
                Ok(_) => Ending::Lost("the connection broke"),
                Err(_) if run.balancer.gives_up(self.node) && closes => {
                    Ending::Unknown("given up".to_owned())
                }
                Err(_) if run.balancer.gives_up(self.node) => Ending::Lost("given up"),
                Err(_) if simulated_ms() - began_ms > REPLY_TIMEOUT_MS => Ending::Lost(NO_REPLY),
                Err(_) => continue,
            });
        }
        Ok(replies)
    }
}

pub(super) struct Client {
    number: usize,
    database: usize,
    connection: Option<Connection>,
    /// The connections that it has given up without a word, as if their resets were lost.
    abandoned: Vec<Connection>,
}

impl Client {
    pub(super) fn new(number: usize, database: usize) -> Self {
        Self {
            number,
            database,
            connection: None,
            abandoned: Vec::new(),
        }
    }

    /// Sends the next requests of the workload, and sometimes changes nodes first.
    pub(super) async fn step(&mut self, run: &Run) {
        let is_down = self
            .connection
            .as_ref()
            .is_some_and(|it| run.balancer.gives_up(it.node));
        if is_down || run.dice().one_in(8) {
            self.connection = None;
        }
        let node = run.balancer.pick(&run.cluster, &mut run.dice());
        let mut watch = run.workload.borrow_mut().watch();
        let mut watch_ms = None;
        if let Some(watch) = watch.take() {
            let read = run.workload.borrow_mut().request(Form::Alone, true);
            let exchanges = self.exchange(run, node, vec![watch, read], None).await;
            match exchanges.first() {
                Some(Exchange {
                    ending: Ending::Reply(_),
                    from_ms,
                    ..
                }) if self.connection.is_some() => {
                    watch_ms = Some(*from_ms);
                }
                // The connection may still watch the key.
                _ => return self.connection = None,
            }
        }
        let requests = match watch_ms {
            Some(_) if run.dice().one_in(6) => vec![Call::exact("UNWATCH").into()],
            Some(_) => vec![run.workload.borrow_mut().request(Form::Exec, false)],
            None => {
                // The first client mostly reads.
                let only_reads = run.dice().below(8) < if self.number == 0 { 6 } else { 1 };
                run.workload.borrow_mut().pipeline(only_reads)
            }
        };
        self.exchange(run, node, requests, watch_ms).await;
    }

    /// Sends a pipeline and records it. Without a connection, it opens one to `node`.
    pub(super) async fn exchange(
        &mut self,
        run: &Run,
        node: u8,
        requests: Vec<Request>,
        watch_ms: Option<u64>,
    ) -> Vec<Exchange> {
        let mut commands = Vec::new();
        if self.connection.is_none() {
            self.connection = Connection::open(run, node).await;
            commands
                .extend((self.database > 0).then(|| words(&format!("SELECT {}", self.database))));
        }
        let Some(mut connection) = self.connection.take() else {
            return Vec::new();
        };
        let (from_ms, preamble) = (simulated_ms(), commands.len());
        commands.extend(requests.iter().flat_map(Request::commands));
        connection.send(&commands).await;
        let mut failure = connection.receive(run, preamble).await.err();
        let mut exchanges = Vec::new();
        for request in requests {
            let ending = match &failure {
                Some(ending) => ending.clone(),
                None => match connection.receive(run, request.commands().len()).await {
                    Ok(replies) => Ending::of(replies),
                    Err(ending) => failure.insert(ending).clone(),
                },
            };
            exchanges.push(Exchange {
                client: self.number,
                node: connection.node,
                database: self.database,
                watch_ms: watch_ms.filter(|_| request.form == Form::Exec),
                request,
                from_ms,
                to_ms: simulated_ms(),
                ending,
            });
        }
        if failure.is_none() {
            self.connection = Some(connection);
        } else if run.dice().one_in(2) {
            self.abandoned.push(connection);
        }
        run.history.borrow_mut().extend(exchanges.iter().cloned());
        exchanges
    }
}
