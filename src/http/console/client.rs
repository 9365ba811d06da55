//! The console's connection to its own node. It speaks RESP2 as the visitor's user, from the visitor's address.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::StatusCode;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::failure::Failure;
use super::guard::Credentials;
use crate::acl::DEFAULT;
use crate::commands::acl::may_run;
use crate::commands::ring::name;
use crate::commands::ring::report::{Field, Replies};
use crate::node::Node;
use crate::resp::{ReplyDecoder, Value, request};
use crate::server::listener::in_process::Connector;

/// The longest reply that the console reads.
pub(super) const REPLY_BYTES_MAX: usize = 16 << 20;

const READ_BYTES: usize = 256 << 10;

pub(super) struct Client {
    pub(super) node: Arc<Node>,
    /// The node's name.
    pub(super) name: String,
    /// The visitor's user.
    user: Vec<u8>,
    /// `None` once a reply was left unread.
    stream: Option<UnixStream>,
}

impl Client {
    pub(super) async fn connect(
        connector: &Connector,
        peer: SocketAddr,
        local: SocketAddr,
        credentials: Option<Credentials>,
    ) -> Result<Self, Failure> {
        let stream = connector.connect(peer, local).await;
        let node = Arc::clone(&connector.node);
        let own = node.routing().nodes.first().map(name);
        let mut client = Self {
            node,
            name: own.unwrap_or_default(),
            user: DEFAULT.into(),
            stream: Some(stream.map_err(|error| Failure::of_reply(&error))?),
        };
        if let Some(Credentials { user, password }) = credentials {
            client.call("AUTH", &[&user, &password]).await?;
            client.user = user;
        } else if !client.node.is_open() {
            return Err(Failure::of_reply("NOAUTH Authentication required."));
        }
        Ok(client)
    }

    /// Whether the visitor may run a command. Trying it would leave a denial in ACL LOG.
    pub(super) fn may_run(&self, words: &str) -> bool {
        let account = self.node.users.account(&self.user);
        account.is_some_and(|it| may_run(&it.user(), words))
    }

    /// Runs a command, whose first words are in `command`, and returns its reply.
    pub(super) async fn call(&mut self, command: &str, args: &[&[u8]]) -> Result<Value, Failure> {
        let replies = self.pipeline(&[encode(command, args)]).await?;
        match replies
            .into_iter()
            .next()
            .ok_or_else(|| unexpected(command))?
        {
            Value::Error(error) => Err(Failure::of_reply(&error)),
            reply => Ok(reply),
        }
    }

    /// Sends encoded requests at once, and returns a reply to each, which may be an error.
    pub(super) async fn pipeline(&mut self, requests: &[Vec<u8>]) -> Result<Vec<Value>, Failure> {
        let lost = || Failure::of_reply("TRYAGAIN the node closed the console's connection");
        let mut stream = self.stream.take().ok_or_else(lost)?;
        stream
            .write_all(&requests.concat())
            .await
            .map_err(|_| lost())?;
        let (mut input, mut replies) = (Vec::new(), Vec::new());
        let (mut decoder, mut received) = (ReplyDecoder::default(), 0);
        while replies.len() < requests.len() {
            let next = decoder.drain(&mut input);
            if let Some(reply) = next.map_err(|_| unexpected("a command"))? {
                replies.push(reply);
                received = input.len();
                continue;
            }
            if received > REPLY_BYTES_MAX {
                let error = "The reply is larger than the console's limit of 16 MiB.";
                return Err(Failure::new(StatusCode::BAD_GATEWAY, error));
            }
            input.reserve(READ_BYTES);
            let Ok(count @ 1..) = stream.read_buf(&mut input).await else {
                return Err(lost());
            };
            received += count;
        }
        self.stream = Some(stream);
        Ok(replies)
    }

    /// Runs a command, and reads its reply as a report.
    pub(super) async fn ask<T: Field>(
        &mut self,
        command: &str,
        args: &[&[u8]],
    ) -> Result<T, Failure> {
        let reply = self.call(command, args).await?;
        T::read(&reply).ok_or_else(|| unexpected(command))
    }

    /// Runs a command on this node and on every other member.
    pub(super) async fn ask_all<T: Field>(
        &mut self,
        command: &str,
        args: &[&[u8]],
    ) -> Result<Replies<T>, Failure> {
        let own = self.call(command, args).await?;
        let others = self.call(&format!("RING OTHERS {command}"), args).await?;
        Ok(Replies::read(&self.name, &own, &others))
    }

    pub(super) async fn select(&mut self, database: u64) -> Result<(), Failure> {
        if database != 0 {
            self.call(&format!("SELECT {database}"), &[]).await?;
        }
        Ok(())
    }
}

/// A request whose first words are in `command`.
pub(super) fn encode(command: &str, args: &[&[u8]]) -> Vec<u8> {
    let name: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
    request(&[&name, args].concat())
}

pub(super) fn unexpected(command: &str) -> Failure {
    let error = format!("unexpected reply to {command}");
    Failure::new(StatusCode::BAD_GATEWAY, error)
}
