//! Turns the nodes' hits into the reply.
//!
//! A search thread merges the hits, checks the documents and runs the stages of FT.AGGREGATE, because each can take
//! long. The client's worker reads the documents for it, with ordinary requests.

use std::sync::Arc;
use std::time::Instant;

use tokio::sync::{mpsc, oneshot};

use super::rounds::Found;
use crate::node::Node;
use crate::node::search::{NO_THREAD, spawn};
use crate::protocol::search::Findings;
use crate::resp::{ErrorCode, Protocol, Reply, Value, append_request, gathered_bytes_max};
use crate::search::{Collector, KeyType, Partial, Request, Schema, SearchError, Step};
use crate::server::subrequests::{Subrequests, With};

pub(super) const CLIENT_LEFT: &str = "ERR the client has disconnected";

const CHANGED: &str = "TRYAGAIN the matching documents kept changing during the query";

/// Why there is no reply. Each has the error for the client.
pub(super) enum Stop {
    Failed(String),
    /// Another round may succeed.
    Retry(String),
}

impl From<SearchError> for Stop {
    fn from(error: SearchError) -> Self {
        let text = error.to_string();
        if ErrorCode::of(&text).is_unavailable() {
            Self::Retry(text)
        } else {
            Self::Failed(text)
        }
    }
}

/// Encoded requests, and the way back for their encoded replies.
type Fetch = (Vec<u8>, oneshot::Sender<Vec<u8>>);

pub(super) async fn collect(
    sub: &mut Subrequests<'_>,
    (schema, request): (&Schema, &Arc<Request>),
    found: Found,
    deadline: Instant,
) -> Result<Vec<u8>, Stop> {
    let (fetches, mut wanted) = mpsc::channel::<Fetch>(1);
    let collection = Collection {
        node: Arc::clone(&sub.worker.node),
        request: Arc::clone(request),
        key_type: schema.key_type(),
        protocol: sub.session.protocol,
        deadline,
        fetches,
    };
    let result = spawn(&sub.worker.node, move || collection.run(found));
    while let Some((requests, sender)) = wanted.recv().await {
        let replies = sub
            .with([With::Protocol(Protocol::Resp2)])
            .run(requests)
            .await;
        // The receiver waits for this.
        let _ = sender.send(replies);
    }
    result
        .await
        .unwrap_or_else(|_| Err(Stop::Failed(NO_THREAD.to_owned())))
}

/// The search thread's part.
struct Collection {
    node: Arc<Node>,
    request: Arc<Request>,
    key_type: KeyType,
    protocol: Protocol,
    deadline: Instant,
    fetches: mpsc::Sender<Fetch>,
}

impl Collection {
    async fn run(self, found: Found) -> Result<Vec<u8>, Stop> {
        let decode = |findings| match findings {
            Findings::Hits { partial } => Partial::decode(&partial, &self.request),
            _ => Err(SearchError::Malformed("partial result")),
        };
        let partials = found
            .findings
            .into_iter()
            .map(decode)
            .collect::<Result<_, _>>()?;
        let mut collector = Collector::new(&self.request, partials, gathered_bytes_max())?;
        let is_cancelled = || self.node.clock.now() > self.deadline;
        loop {
            match collector.step() {
                Step::Fetch(_) if is_cancelled() => return Err(SearchError::Cancelled.into()),
                Step::Fetch(keys) => {
                    let replies = self.fetch(keys.iter().map(|key| &**key)).await;
                    let replies = replies.filter(|it| it.len() == keys.len());
                    let replies = replies.ok_or_else(|| Stop::Failed(CLIENT_LEFT.to_owned()))?;
                    collector.accept(&replies, &is_cancelled)?;
                }
                Step::Restart => return Err(Stop::Retry(CHANGED.to_owned())),
                Step::Done => break,
            }
        }
        let (answer, omitted) = (collector.finish(&is_cancelled)?, found.omitted);
        let warning = (omitted > 0)
            .then(|| format!("NOQUORUM R=1 not met: the result lacks {omitted} unreachable or incomplete partitions"));
        let mut out = Vec::new();
        answer.write(
            &mut Reply::new(&mut out, self.protocol),
            warning.as_deref().as_slice(),
        );
        Ok(out)
    }

    async fn fetch(&self, keys: impl Iterator<Item = &[u8]>) -> Option<Vec<Value>> {
        let command: &[u8] = match self.key_type {
            KeyType::Hash => b"HGETALL",
            KeyType::Json => b"JSON.GET",
        };
        let mut requests = Vec::new();
        keys.for_each(|key| append_request(&mut requests, [command, key].into_iter()));
        let (sender, replies) = oneshot::channel();
        self.fetches.send((requests, sender)).await.ok()?;
        Some(Value::parse_all(&replies.await.ok()?).collect())
    }
}
