//! Answers the polls and proposals of bootstrapping nodes, and keeps the last vote on disk.

use std::cell::RefCell;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::config::Config;
use crate::control::JoinError;
use crate::control::seeds::{receive, send};
use crate::control::state_file::StateFileError;
use crate::env::files;
use crate::env::net::{Listener, Stream};
use crate::membership::MemberEntry;
use crate::membership::bootstrap::{Bootstrap, Roster, Vote, decode_roster, encode_roster};
use crate::peer::{Door, FrameKind, HANDSHAKE_TIMEOUT, Header, Local, UNPROVEN_MAX};
use crate::types::NodeId;

/// The roster that this node voted for last.
const FILE: &str = "bootstrap.vote";

pub(super) struct Voter {
    pub(super) me: MemberEntry,
    pub(super) machine: RefCell<Bootstrap>,
    path: PathBuf,
}

/// The roster that the node of a data directory has voted for. Empty: it has not voted.
pub(in crate::control) fn saved_vote(directory: &Path) -> Result<Roster, StateFileError> {
    let path = directory.join(FILE);
    match files::read(&path) {
        Ok(None) => Ok(Vec::new()),
        Ok(Some(bytes)) => decode_roster(&bytes).ok_or(StateFileError::Damaged(path)),
        Err(source) => Err(StateFileError::Io { path, source }),
    }
}

impl Voter {
    pub(super) fn open(config: &Config, me: MemberEntry) -> Result<Self, JoinError> {
        let path = Path::new(&config.node.data_dir).join(FILE);
        let voted_for = saved_vote(Path::new(&config.node.data_dir))?;
        let expected = config.cluster.bootstrap_expect.into();
        Ok(Self {
            machine: RefCell::new(Bootstrap::new(me.id, expected, voted_for)),
            me,
            path,
        })
    }

    /// Deletes the saved vote. A node with an identity never reads the file again, so a failure does no harm.
    pub(super) fn remove_file(&self) {
        let _ = files::remove(&self.path);
    }

    /// Returns whether this node grants its vote. It grants one only after saving it.
    fn vote(&self, proposer: NodeId, roster: &[MemberEntry]) -> bool {
        if !self.machine.borrow_mut().vote(proposer, roster) {
            return false;
        }
        let saved = files::replace(&self.path, &encode_roster(roster));
        if let Err(error) = &saved {
            tracing::error!(%error, path = %self.path.display(), "failed to save a vote");
        }
        saved.is_ok()
    }

    /// Answers the one request that a connection carries.
    async fn answer(&self, mut stream: Stream, proposer: NodeId) -> Option<()> {
        let (header, body) = receive(&mut stream, FrameKind::BOOTSTRAP).await?;
        let vote = Vote {
            is_granted: self.vote(proposer, &decode_roster(&body)?),
            voter: self.me.clone(),
        };
        let header = Header {
            kind: FrameKind::BOOTSTRAP_ANSWER,
            ..header
        };
        send(&mut stream, &header, &vote.encode()).await
    }
}

/// Serves the peer port until the future is dropped.
pub(super) async fn serve(voter: Rc<Voter>, listener: Listener, local: &Local) -> Infallible {
    let (sender, mut proven) = mpsc::channel(UNPROVEN_MAX);
    let mut door = std::pin::pin!(Door::new(listener).run(|| local.clone(), sender));
    let mut requests = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            never = &mut door => return never,
            Some(_) = requests.join_next() => {}
            Some((stream, established)) = proven.recv() => {
                let voter = Rc::clone(&voter);
                requests.spawn_local(async move {
                    let answer = voter.answer(stream, established.peer);
                    // The other node asks again in its next round.
                    let _ = tokio::time::timeout(HANDSHAKE_TIMEOUT, answer).await;
                });
            }
        }
    }
}
