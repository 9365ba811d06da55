//! The mutual challenge before anything else is parsed. Pure machines for both
//! sides, without IO: chance and the clock are arguments.
//!
//! ```text
//!   dialer                                             acceptor
//!     | hello: who, class, cluster, nonce, tag            |
//!     |-------------------------------------------------->|  tag wrong: closed without a word
//!     |            welcome: who, version, nonce, tag      |
//!     |<--------------------------------------------------|  tag over both messages
//!     | proof: tag                                        |
//!     |-------------------------------------------------->|  tag over both messages, other role
//!     | frames                                            |
//! ```
//!
//! What is always true: every message has a fixed length, and nothing of it is believed before its
//! tag verifies. The acceptor is silent before a hello that somebody with the secret once made, so a
//! stranger learns nothing, not even what listens here. A tag covers the role, both nonces, ids,
//! clocks, class and cluster ids, so none is good a second time (replay), for the other side
//! (reflection), or for another version. Whatever is wrong, the other side sees the connection close
//! and no more; the [`Refusal`] is for our log.
//!
//! The three messages authenticate both nodes. They do not authenticate later frames, so an attacker on the network
//! can read or change those unless `peer.tls` is set.

use thiserror::Error;

use super::dial::BOOTSTRAP;
use super::hello::{
    HELLO_BYTES, Hello, Nonce, PROOF_BYTES, Speaker, Versions, WELCOME_BYTES, Welcome,
    hello_may_follow, sealed, split,
};
use super::kind::Class;
use super::secret::{Role, Secrets};
use crate::types::{Actor, ClusterId, Hlc, NodeId};

/// The versions of frames that this program speaks.
pub const VERSIONS: Versions = Versions { min: 1, max: 1 };

/// Who we are when a handshake begins.
#[derive(Clone, Debug)]
pub struct Local {
    /// Our node.
    pub node: NodeId,
    /// Its present life.
    pub actor: Actor,
    /// Our cluster; `None` for a node that waits to join one.
    pub cluster: Option<ClusterId>,
    /// Our clock as it stands.
    pub hlc: Hlc,
    /// The versions that we speak: [`VERSIONS`], but for tests.
    pub versions: Versions,
    /// What we prove ourselves with.
    pub secrets: Secrets,
}

/// A connection whose two ends have proved themselves to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Established {
    /// The other node.
    pub peer: NodeId,
    /// Its present life.
    pub actor: Actor,
    /// The version of the frames to come.
    pub version: u8,
    /// What the connection is for.
    pub class: Class,
    /// Which of the dialer's workers it serves.
    pub worker: u16,
    /// The peer's clock when it spoke; ours becomes at least this, unless it is absurd.
    pub peer_hlc: Hlc,
    /// The cluster that frames here belong to: of one of the two, at least.
    pub cluster: ClusterId,
    /// Whether the peer says that it belongs to the cluster. One that does not wants to join.
    pub peer_belongs: bool,
}

/// Why a handshake failed: for our log, never for the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// Not our protocol.
    #[error("not a dynamo node: invalid handshake")]
    Stranger,
    /// The tag was made with a secret that is not ours, or the message is a replay.
    #[error("wrong secret: the peer has a different peer.secret, or is not authorized")]
    WrongSecret,
    /// The two programs have no version in common.
    #[error(
        "no common version: the peer speaks {}..={}, this node {}..={}",
        theirs.min, theirs.max, ours.min, ours.max
    )]
    NoCommonVersion {
        /// What the peer speaks.
        theirs: Versions,
        /// What we speak.
        ours: Versions,
    },
    /// A node with our secret, but of another cluster.
    #[error("node {node} belongs to another cluster, {cluster}")]
    OtherCluster {
        /// The node.
        node: NodeId,
        /// Its cluster.
        cluster: ClusterId,
    },
    /// This node has no cluster, and the other one is not bootstrapping with it.
    #[error("this node has no cluster yet, and node {0} is not bootstrapping one")]
    NoCluster(NodeId),
    /// The other end is this process.
    #[error("this node dialed itself")]
    Oneself,
    /// Another process calls itself what we are called.
    #[error("another process has this node's ID, {0}: is its data directory a copy of this one?")]
    SameNode(NodeId),
    /// A class that version 1 does not have.
    #[error("unknown connection class {0}")]
    UnknownClass(u8),
    /// A node outside the cluster may ask to join, nothing else.
    #[error("node {node} is outside the cluster and opened a connection of class {class:?}")]
    Outsider {
        /// The node outside.
        node: NodeId,
        /// What it wanted.
        class: Class,
    },
}

/// The side that opened the connection, waiting for the welcome.
#[derive(Debug)]
pub struct Dialer {
    secrets: Secrets,
    speaker: Speaker,
    class: Class,
    worker: u16,
    hello: [u8; HELLO_BYTES],
}

impl Dialer {
    /// Begins: the machine. Its [`hello`](Self::hello) is to be sent.
    pub fn new(local: Local, class: Class, worker: u16, nonce: Nonce) -> Self {
        let speaker = speaker_of(&local, nonce);
        let fields = Hello {
            class: class.byte(),
            worker,
            speaker,
        }
        .encode();
        let tag = local.secrets.prove(Role::Hello, &[&fields]);
        let hello = sealed(fields, &tag);
        Self {
            secrets: local.secrets,
            speaker,
            class,
            worker,
            hello,
        }
    }

    /// The first message.
    pub fn hello(&self) -> &[u8; HELLO_BYTES] {
        &self.hello
    }

    /// The welcome has come: the proof to send, after which frames may follow.
    pub fn welcomed(
        self,
        welcome: &[u8; WELCOME_BYTES],
    ) -> Result<(Established, [u8; PROOF_BYTES]), Refusal> {
        let (fields, tag) = split(welcome);
        let secrets = &self.secrets;
        if !secrets.verify(Role::Acceptor, &[&self.hello, fields], tag) {
            return Err(Refusal::WrongSecret);
        }
        let Welcome { version, speaker } =
            Welcome::decode(fields).map_err(|_| Refusal::Stranger)?;
        let theirs = speaker.versions;
        let ours = self.speaker.versions;
        if ours.agreed(theirs) != Some(version) {
            return Err(Refusal::NoCommonVersion { theirs, ours });
        }
        let cluster = admitted(&self.speaker, &speaker, self.class, self.worker)?;
        let established = established(&speaker, version, self.class, self.worker, cluster);
        let proof = secrets.prove(Role::Dialer, &[&self.hello, welcome]);
        Ok((established, proof))
    }
}

/// The side that was connected to, waiting for the proof.
#[derive(Debug)]
pub struct Acceptor {
    secrets: Secrets,
    established: Established,
    hello: [u8; HELLO_BYTES],
    welcome: [u8; WELCOME_BYTES],
}

impl Acceptor {
    /// A hello has come: the machine. Its [`welcome`](Self::welcome) is to be sent.
    pub fn greeted(
        local: &Local,
        hello: &[u8; HELLO_BYTES],
        nonce: Nonce,
    ) -> Result<Self, Refusal> {
        if !hello_may_follow(hello) {
            return Err(Refusal::Stranger);
        }
        let (fields, tag) = split(hello);
        if !local.secrets.verify(Role::Hello, &[fields], tag) {
            return Err(Refusal::WrongSecret);
        }
        let Hello {
            class,
            worker,
            speaker,
        } = Hello::decode(fields).map_err(|_| Refusal::Stranger)?;
        let theirs = speaker.versions;
        let ours = local.versions;
        let version = ours
            .agreed(theirs)
            .ok_or(Refusal::NoCommonVersion { theirs, ours })?;
        let class = Class::of_byte(class).ok_or(Refusal::UnknownClass(class))?;
        let our_speaker = speaker_of(local, nonce);
        let cluster = admitted(&our_speaker, &speaker, class, worker)?;
        let fields = Welcome {
            version,
            speaker: our_speaker,
        }
        .encode();
        let tag = local.secrets.prove(Role::Acceptor, &[hello, &fields]);
        Ok(Self {
            secrets: local.secrets.clone(),
            established: established(&speaker, version, class, worker, cluster),
            hello: *hello,
            welcome: sealed(fields, &tag),
        })
    }

    /// The dialer's ID, if the dialer belongs to a cluster.
    pub(super) fn member(&self) -> Option<NodeId> {
        self.established
            .peer_belongs
            .then_some(self.established.peer)
    }

    /// The second message.
    pub fn welcome(&self) -> &[u8; WELCOME_BYTES] {
        &self.welcome
    }

    /// The proof has come.
    pub fn proved(self, proof: &[u8; PROOF_BYTES]) -> Result<Established, Refusal> {
        let parts: [&[u8]; 2] = [&self.hello, &self.welcome];
        if self.secrets.verify(Role::Dialer, &parts, proof) {
            Ok(self.established)
        } else {
            Err(Refusal::WrongSecret)
        }
    }
}

fn speaker_of(local: &Local, nonce: Nonce) -> Speaker {
    Speaker {
        versions: local.versions,
        node: local.node,
        actor: local.actor,
        cluster: local.cluster,
        hlc: local.hlc,
        nonce,
    }
}

fn established(
    speaker: &Speaker,
    version: u8,
    class: Class,
    worker: u16,
    cluster: ClusterId,
) -> Established {
    Established {
        peer: speaker.node,
        actor: speaker.actor,
        version,
        class,
        worker,
        peer_hlc: speaker.hlc,
        cluster,
        peer_belongs: speaker.cluster.is_some(),
    }
}

/// Whether `local` talks to this peer, and in which cluster.
fn admitted(
    local: &Speaker,
    peer: &Speaker,
    class: Class,
    worker: u16,
) -> Result<ClusterId, Refusal> {
    let is_bootstrap =
        (local.cluster, peer.cluster, class, worker) == (None, None, Class::Control, BOOTSTRAP);
    // A bootstrapping node is one of its own seeds, and asks itself like any other.
    if is_bootstrap && (peer.node != local.node || peer.nonce.process == local.nonce.process) {
        return Ok(ClusterId(0));
    }
    if peer.node == local.node {
        // Not by its actor: what a node has sent to its own address before it was let into a cluster is read after.
        return Err(if peer.nonce.process == local.nonce.process {
            Refusal::Oneself
        } else {
            Refusal::SameNode(peer.node)
        });
    }
    let outsider = |node| match class {
        Class::Control => Ok(()),
        Class::Stream | Class::Bulk => Err(Refusal::Outsider { node, class }),
    };
    match (local.cluster, peer.cluster) {
        (Some(ours), Some(theirs)) if ours == theirs => Ok(ours),
        (Some(_), Some(cluster)) => Err(Refusal::OtherCluster {
            node: peer.node,
            cluster,
        }),
        (Some(ours), None) => outsider(peer.node).map(|()| ours),
        (None, Some(theirs)) => outsider(local.node).map(|()| theirs),
        (None, None) => Err(Refusal::NoCluster(peer.node)),
    }
}
