//! A simulated client's connection, and the classification of write replies.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::history::Ended;
use super::machine::client_address;
use super::reply::{Reply, request};
use crate::env::net::Stream;
use crate::types::threshold::Threshold;

/// The client's timeout, longer than any request timeout or node pause.
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);

/// The connect timeout.
const CONNECT: Duration = Duration::from_secs(2);

/// A connection to one node. It reconnects after a failure.
pub(super) struct Link {
    pub(super) node: u8,
    stream: Option<Stream>,
}

/// Why there is no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Silence {
    /// Nothing was sent.
    Unsent,
    /// The connection broke.
    Broken,
    /// The client's timeout passed.
    Endless,
}

impl Link {
    pub(super) fn to(node: u8) -> Self {
        Self { node, stream: None }
    }

    /// Sends a pipeline and returns one reply per request.
    pub(super) async fn ask(
        &mut self,
        requests: &[Vec<impl AsRef<[u8]>>],
    ) -> Result<Vec<Reply>, Silence> {
        if requests.is_empty() {
            return Ok(Vec::new());
        }
        let mut stream = if let Some(stream) = self.stream.take() {
            stream
        } else {
            let address = client_address(self.node);
            let connecting = tokio::time::timeout(CONNECT, Stream::connect(&address));
            let Ok(Ok(stream)) = connecting.await else {
                return Err(Silence::Unsent);
            };
            stream
        };
        let bytes: Vec<u8> = requests.iter().flat_map(|words| request(words)).collect();
        let exchange = async {
            stream.write_all(&bytes).await.ok()?;
            let mut arrived = Vec::new();
            loop {
                let (mut replies, mut from) = (Vec::new(), 0);
                while let Some(reply) = Reply::take(&arrived, &mut from) {
                    replies.push(reply);
                }
                if replies.len() >= requests.len() {
                    return Some(replies);
                }
                if stream.read_buf(&mut arrived).await.ok()? == 0 {
                    return None;
                }
            }
        };
        // With these thresholds lowered, each request can be a batch of its own, and have its own timeout.
        let is_lowered = |it: Threshold| it.limit(0, usize::MAX) < usize::MAX;
        let dividers = [
            Threshold::ReplyBytes,
            Threshold::PassBytes,
            Threshold::LoadBatchBytes,
        ];
        let batches = if dividers.into_iter().any(is_lowered) {
            requests.len().max(1) as u32
        } else {
            1
        };
        match tokio::time::timeout(batches * REPLY_TIMEOUT, exchange).await {
            Ok(Some(replies)) => {
                self.stream = Some(stream);
                Ok(replies)
            }
            Ok(None) => Err(Silence::Broken),
            Err(_) => Err(Silence::Endless),
        }
    }
}

/// The errors that guarantee that nothing was written.
const REFUSALS: &[&str] = &["TRYAGAIN", "CLUSTERDOWN", "MISCONF"];

/// How a write ended, by its reply.
pub(super) fn ended(reply: &Result<Reply, Silence>) -> Ended {
    match reply {
        Ok(Reply::Error(text)) if REFUSALS.iter().any(|word| text.starts_with(word)) => {
            Ended::Refused
        }
        Ok(Reply::Error(_)) | Err(Silence::Broken | Silence::Endless) => Ended::Unknown,
        Ok(_) => Ended::Acknowledged,
        Err(Silence::Unsent) => Ended::Refused,
    }
}
