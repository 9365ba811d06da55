//! The workload's client. It sends commands to each node in turn, and fails over when a node does not answer.

use std::time::Duration;

use crate::cli::client::{Client, Connector};
use crate::resp::Value;
use crate::types::ColdSort as _;

/// How long a node has for a command.
const TIMEOUT: Duration = Duration::from_millis(1_500);

/// How long a new connection has for its PING, if there is another node to try. A paused node accepts connections.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// A node that has failed is tried last for this many commands.
const BACKOFF_COMMANDS: u64 = 500;

struct Link {
    port: u16,
    client: Option<Client>,
    /// The number of the command at which the backoff ends.
    retry_at: u64,
}

/// The outcome of a command.
#[derive(Default)]
pub(super) struct Sent {
    /// `None`: no node answered.
    pub(super) answer: Option<Value>,
    /// The answer is not from the node whose turn it was.
    pub(super) failed_over: bool,
    /// A node received the command and did not answer, so it may still run it.
    pub(super) is_in_doubt: bool,
}

/// Connections to all nodes.
pub(super) struct Failover {
    links: Vec<Link>,
    tls: Option<Connector>,
    commands: u64,
}

impl Failover {
    pub(super) fn new(ports: Vec<u16>, tls: Option<Connector>) -> Self {
        let link = |port| Link {
            port,
            client: None,
            retry_at: 0,
        };
        Self {
            links: ports.into_iter().map(link).collect(),
            tls,
            commands: 0,
        }
    }

    /// Sends an idempotent command to one node after another, until one answers.
    pub(super) fn call(&mut self, words: &[&str]) -> Sent {
        let (now, count) = (self.commands, self.links.len());
        self.commands += 1;
        let mut order: Vec<&mut Link> = self.links.iter_mut().collect();
        order.rotate_left((now as usize).checked_rem(count).unwrap_or(0));
        let intended = order.first().map(|link| link.port);
        order.cold_sort_by_key(|link| link.retry_at > now);
        let mut sent = Sent::default();
        for (attempt, link) in (1..).zip(order) {
            let timeout = if attempt < count {
                PROBE_TIMEOUT
            } else {
                TIMEOUT
            };
            let client = link.client.take();
            let client = client.or_else(|| connect(link.port, self.tls.as_ref(), timeout).ok());
            if let Some(mut client) = client {
                if let Ok(answer) = client.call(words) {
                    (link.client, link.retry_at) = (Some(client), 0);
                    (sent.answer, sent.failed_over) = (Some(answer), intended != Some(link.port));
                    break;
                }
                sent.is_in_doubt = true;
            }
            link.retry_at = now + BACKOFF_COMMANDS;
        }
        sent
    }
}

fn connect(port: u16, tls: Option<&Connector>, timeout: Duration) -> anyhow::Result<Client> {
    let mut client = Client::connect(&format!("127.0.0.1:{port}"), tls, timeout)?;
    client.call(&["PING"])?;
    client.set_timeouts(TIMEOUT)?;
    Ok(client)
}
