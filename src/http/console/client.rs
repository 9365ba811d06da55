//! The console's connection to its own node. It speaks RESP2 as the visitor's user, from the visitor's address.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::StatusCode;
use bytes::BytesMut;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::failure::Failure;
use super::guard::Credentials;
use crate::acl::DEFAULT;
use crate::commands::acl::{may_run, refusal};
use crate::commands::ring::name;
use crate::commands::ring::report::{Field, Replies};
use crate::node::Node;
use crate::resp::{OwnedArgv, ReplyDecoder, Value, request_of};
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
    /// Calls that the user's rules forbid get their error here. A page tries optional parts at each refresh, which would
    /// fill ACL LOG.
    pub(super) withholds_denied: bool,
    /// The last such call.
    withheld: Option<OwnedArgv>,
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
            withholds_denied: false,
            withheld: None,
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

    /// The error that the visitor would get for this call, with its keys.
    pub(super) fn refusal(&self, call: &OwnedArgv) -> Option<String> {
        refusal(&self.node.users.account(&self.user)?.user(), call.argv())
    }

    /// Sends the last withheld call after all, so that ACL LOG has the denial that has failed a page.
    pub(super) async fn log_denial(&mut self) {
        if let Some(call) = self.withheld.take() {
            // The page has its error already.
            let _ = self.exchange(&[&call]).await;
        }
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

    /// Sends requests at once, and returns a reply to each, which may be an error.
    pub(super) async fn pipeline(&mut self, requests: &[OwnedArgv]) -> Result<Vec<Value>, Failure> {
        let (mut sent, mut refusals) = (Vec::new(), Vec::new());
        for request in requests {
            let refusal = self.refusal(request).filter(|_| self.withholds_denied);
            if refusal.is_some() {
                self.withheld = Some(request.clone());
            } else {
                sent.push(request);
            }
            refusals.push(refusal.map(Value::Error));
        }
        let mut replies = self.exchange(&sent).await?.into_iter();
        let all = refusals
            .into_iter()
            .filter_map(|it| it.or_else(|| replies.next()));
        Ok(all.collect())
    }

    async fn exchange(&mut self, requests: &[&OwnedArgv]) -> Result<Vec<Value>, Failure> {
        let lost = || Failure::of_reply("TRYAGAIN the node closed the console's connection");
        let mut stream = self.stream.take().ok_or_else(lost)?;
        let output: Vec<Vec<u8>> = (requests.iter())
            .map(|it| request_of(it.argv().iter()))
            .collect();
        stream
            .write_all(&output.concat())
            .await
            .map_err(|_| lost())?;
        let (mut input, mut replies) = (BytesMut::new(), Vec::new());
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
        let last = u64::from(self.node.config.load().client.databases).saturating_sub(1);
        if database > last {
            let error =
                format!("There is no database {database}. This node has databases 0 to {last}.");
            return Err(Failure::bad_request(error));
        }
        if database != 0 {
            self.call(&format!("SELECT {database}"), &[]).await?;
        }
        Ok(())
    }
}

/// A request whose first words are in `command`.
pub(super) fn encode(command: &str, args: &[&[u8]]) -> OwnedArgv {
    let name: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
    OwnedArgv::from_words([&name, args].concat())
}

pub(super) fn unexpected(command: &str) -> Failure {
    let error = format!("unexpected reply to {command}");
    Failure::new(StatusCode::BAD_GATEWAY, error)
}
