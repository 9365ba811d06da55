//! Keeps a node from passing its store off as data that is elsewhere. An empty store would grant every lock.
//!
//! - The node has first started beside Redis's files, which are not imported yet (`status/redis_files.rs`).
//! - The cluster's first node has done so, and gossips that.
//! - The node is *displaced*: it is a cluster of its own, but another cluster has a member at its address. So it is
//!   most likely that member, with an empty disk and no seeds. A file keeps this verdict, because the other members
//!   may be down at the next start.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::{Acquire, Release};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::env::files;
use crate::node::Node;
use crate::types::ClusterId;

/// Holds the ID of the displaced node's own cluster, a space and the reason. It lapses if the node joins another.
const DISPLACED_FILE: &str = "displaced";

const IMPORT: u8 = 1;
const DISPLACED: u8 = 2;
const PEER_IMPORT: u8 = 4;

#[derive(Debug, Default)]
pub struct MissingDataState {
    /// [`IMPORT`], [`DISPLACED`] and [`PEER_IMPORT`]. With none, a request reads nothing else.
    reasons: AtomicU8,
    displaced: OnceLock<String>,
    /// The name of the peer whose files the cluster waits for.
    waiting_peer: Mutex<Option<Bytes>>,
}

/// Why a node refuses requests for data, with the remedy.
#[derive(Debug)]
pub enum Missing {
    Import(String),
    Cluster(String),
}

#[derive(Clone, Copy)]
pub struct MissingData<'a>(pub &'a Node);

impl<'a> MissingData<'a> {
    fn state(self) -> &'a MissingDataState {
        &self.0.steering.missing_data
    }

    fn file(self) -> PathBuf {
        Path::new(&self.0.config.load().node.data_dir).join(DISPLACED_FILE)
    }

    /// Looks at the data directory, before the node serves anyone. `is_new`: the store has no past.
    pub fn check_directory(self, is_new: bool) -> io::Result<()> {
        let (node, state) = (self.0, self.state());
        let redis_files = &node.stats.redis_files;
        redis_files.start(&node.config.load().node.data_dir, node.cluster, is_new)?;
        if let Some(advice) = redis_files.advice(node.cluster) {
            tracing::warn!("{advice}");
        }
        let saved = files::read(&self.file())?.unwrap_or_default();
        if let Some(why) =
            String::from_utf8_lossy(&saved).strip_prefix(&format!("{} ", node.cluster))
        {
            self.displace(why);
        }
        if redis_files.awaits_import() {
            state.reasons.fetch_or(IMPORT, Release);
        }
        Ok(())
    }

    /// Notes that a node at `caller` has dialled this one as a member of its own `cluster`. A node with peers ignores
    /// that: it has only got the address of a dead member.
    pub fn called_as_member(self, cluster: ClusterId, caller: &str) {
        if self.is_displaced() || !self.0.routing().alone {
            return;
        }
        let why = format!(
            "this node is a cluster of its own, but the cluster {cluster} (at {caller}) has a member at its \
                 address and holds the data. Restart this node with --seed and another member's peer address; see \
                 second-cluster in docs/troubleshooting.md"
        );
        self.displace(&why);
        let text = format!("{} {why}", self.0.cluster);
        if let Err(error) = files::replace(&self.file(), text.as_bytes()) {
            tracing::error!(%error, "cannot save that this node is displaced");
        }
    }

    fn displace(self, why: &str) {
        self.state().displaced.get_or_init(|| why.to_owned());
        self.state().reasons.fetch_or(DISPLACED, Release);
        tracing::error!("{why}");
    }

    pub fn is_displaced(self) -> bool {
        self.state().displaced.get().is_some()
    }

    #[inline]
    pub fn is_suspected(self) -> bool {
        self.state().reasons.load(Acquire) != 0
    }

    /// Notes the name of the peer that waits for an import, or that none does.
    pub fn follow_peer(self, name: Option<&Bytes>) {
        let state = self.state();
        *state.waiting_peer.lock() = name.cloned();
        if name.is_some() {
            state.reasons.fetch_or(PEER_IMPORT, Release);
        } else {
            state.reasons.fetch_and(!PEER_IMPORT, Release);
        }
    }

    /// Whether this node still waits for the import of the files beside it.
    pub fn awaits_import(self) -> bool {
        let reasons = &self.state().reasons;
        let waits = reasons.load(Acquire) & IMPORT != 0 && self.0.stats.redis_files.awaits_import();
        if !waits {
            reasons.fetch_and(!IMPORT, Release);
        }
        waits
    }

    #[cold]
    pub fn reason(self) -> Option<Missing> {
        let (node, state) = (self.0, self.state());
        if let Some(why) = state.displaced.get() {
            return Some(Missing::Cluster(why.clone()));
        }
        if self.awaits_import() {
            let advice = node.stats.redis_files.advice(node.cluster);
            return advice.map(Missing::Import);
        }
        let peer = state.waiting_peer.lock().clone()?;
        Some(Missing::Import(format!(
            "A file of Redis in the data directory of the node {} is not loaded. To load it, run \
             `dynamo admin import` on that machine.",
            String::from_utf8_lossy(&peer)
        )))
    }
}
