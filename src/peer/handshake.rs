//! The mutual challenge-response handshake that precedes all frames. Both sides are state machines without I/O: nonces
//! and the clock are arguments.
//!
//! ```text
//!   dialer                                             acceptor
//!     | hello: who, class, cluster, nonce, tag            |
//!     |-------------------------------------------------->|  wrong tag: closed without a reply
//!     |            welcome: who, version, nonce, tag      |
//!     |<--------------------------------------------------|  tag over both messages
//!     | proof: tag                                        |
//!     |-------------------------------------------------->|  tag over both messages, other role
//!     | frames                                            |
//! ```
//!
//! Every message has a fixed length, and no field is trusted until its tag verifies. The acceptor sends nothing until
//! it gets a hello that was made with the secret, so an outsider cannot even identify the service. Tags cover the role,
//! both nonces, IDs, clocks, class and cluster IDs. That prevents replay, reflection and reuse for another version. On
//! any failure, the other side only sees the connection close. The [`HandshakeRefusal`] goes to the local log.
//!
//! The three messages authenticate both nodes. They do not authenticate later frames, so an attacker on the network
//! can read or change those unless `peer.tls` is set.

use thiserror::Error;

use super::dial::{BOOTSTRAP, MEMBER};
use super::hello::{
    HELLO_BYTES, Hello, Identity, Nonce, PROOF_BYTES, VersionRange, WELCOME_BYTES, Welcome,
    hello_may_follow, sealed, split,
};
use super::kind::Class;
use super::secret::{Caller, Role, Secrets};
use crate::config::{Config, Engine};
use crate::membership::TOO_OLD;
use crate::types::{Actor, ClusterId, Hlc, NodeId};

/// The versions of frames that every release speaks.
pub const VERSIONS: VersionRange = VersionRange { min: 1, max: 1 };

impl VersionRange {
    /// The versions that a node offers. Version 2 has the same frames, and says that the node can keep strong keys. A
    /// node with a strong policy accepts no other.
    pub fn offered(config: &Config, has_strong: bool) -> Self {
        const STRONG: u8 = 2;
        match config.storage.engine {
            Engine::Memory => VERSIONS,
            Engine::Fjall => Self {
                min: if has_strong { STRONG } else { VERSIONS.min },
                max: STRONG,
            },
        }
    }
}

/// This node's identity and credentials at the start of a handshake.
#[derive(Clone, Debug)]
pub struct Local {
    /// Our node.
    pub node: NodeId,
    /// The actor of its current incarnation.
    pub actor: Actor,
    /// Our cluster; `None` for a node that waits to join one.
    pub cluster: Option<ClusterId>,
    /// The current hybrid time.
    pub hlc: Hlc,
    /// The supported versions.
    pub versions: VersionRange,
    /// The credentials for authentication.
    pub secrets: Secrets,
    /// The incarnations whose own member entries show too old a release. The handshake itself does not tell that.
    pub too_old: Vec<(NodeId, Actor)>,
}

/// The result of a successful handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Established {
    /// The other node.
    pub peer: NodeId,
    /// The actor of the peer's current incarnation.
    pub actor: Actor,
    /// The agreed frame version.
    pub version: u8,
    /// What the connection is for.
    pub class: Class,
    /// Which of the dialer's workers it serves.
    pub worker: u16,
    /// The peer's clock during the handshake. The local clock advances to it, unless the skew is too large.
    pub peer_hlc: Hlc,
    /// The cluster of this connection's frames. At least one side belongs to it, except during bootstrap, when it is 0.
    pub cluster: ClusterId,
    /// Whether the peer says that it belongs to the cluster. One that does not wants to join.
    pub peer_belongs: bool,
}

/// Why a handshake failed: for our log, never for the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum HandshakeRefusal {
    /// The other side does not speak the peer protocol.
    #[error("not a dynamo node: invalid handshake")]
    Stranger,
    /// The tag was made with a secret that is not ours, or the message is a replay.
    #[error(
        "wrong secret: the peer has a different peer.secret. Without that setting, a new node needs an \
         administrator's password as its client.password"
    )]
    WrongSecret,
    /// The two programs have no version in common.
    #[error(
        "no common version: the peer speaks {}..={}, this node {}..={}. A cluster with a STRONG policy needs \
         version 2, which the memory engine lacks",
        theirs.min, theirs.max, ours.min, ours.max
    )]
    NoCommonVersion {
        /// What the peer speaks.
        theirs: VersionRange,
        /// What we speak.
        ours: VersionRange,
    },
    /// A member that runs a release before the previous one.
    #[error("node {0} is refused: {reason}", reason = TOO_OLD)]
    TooOld(NodeId),
    /// A node with our secret, but of another cluster.
    #[error("node {node} belongs to another cluster, {cluster}")]
    OtherCluster {
        /// The node.
        node: NodeId,
        /// Its cluster.
        cluster: ClusterId,
    },
    /// A node of another cluster, which has a member at this node's address.
    #[error("the cluster {0} has a member at this node's address")]
    Displaced(ClusterId),
    /// This node has no cluster, and the other one is not bootstrapping with it.
    #[error("this node has no cluster yet, and node {0} is not bootstrapping one")]
    NoCluster(NodeId),
    /// The other end is this process.
    #[error("this node dialed itself")]
    Oneself,
    /// Another process uses this node's ID.
    #[error("another process has this node's ID, {0}: is its data directory a copy of this one?")]
    SameNode(NodeId),
    /// A class that version 1 does not have.
    #[error("unknown connection class {0}")]
    UnknownClass(u8),
    /// A node outside the cluster opened a connection for something other than joining.
    #[error("node {node} is outside the cluster and opened a connection of class {class:?}")]
    Outsider {
        /// The node outside.
        node: NodeId,
        /// The class of the connection.
        class: Class,
    },
}

/// The side that opened the connection, waiting for the welcome.
#[derive(Debug)]
pub struct Dialer {
    secrets: Secrets,
    too_old: Vec<(NodeId, Actor)>,
    identity: Identity,
    class: Class,
    worker: u16,
    hello: [u8; HELLO_BYTES],
}

impl Dialer {
    /// Starts a handshake. The caller must send [`hello`](Self::hello) next.
    pub fn new(local: Local, class: Class, worker: u16, nonce: Nonce) -> Self {
        let identity = identity_of(&local, nonce);
        let fields = Hello {
            class: class.byte(),
            worker,
            identity,
        }
        .encode();
        let tag = local.secrets.prove(Role::Hello, &[&fields]);
        let hello = sealed(fields, &tag);
        Self {
            secrets: local.secrets,
            too_old: local.too_old,
            identity,
            class,
            worker,
            hello,
        }
    }

    /// The first message.
    pub fn hello(&self) -> &[u8; HELLO_BYTES] {
        &self.hello
    }

    /// Verifies the welcome, and returns the proof to send. Frames may follow the proof.
    pub fn welcomed(
        self,
        welcome: &[u8; WELCOME_BYTES],
    ) -> Result<(Established, [u8; PROOF_BYTES]), HandshakeRefusal> {
        let (fields, tag) = split(welcome);
        let secrets = &self.secrets;
        if !secrets.verify(Role::Acceptor, &[&self.hello, fields], tag) {
            return Err(HandshakeRefusal::WrongSecret);
        }
        let Welcome { version, identity } =
            Welcome::decode(fields).map_err(|_| HandshakeRefusal::Stranger)?;
        let theirs = identity.versions;
        let ours = self.identity.versions;
        if ours.agreed(theirs) != Some(version) {
            return Err(HandshakeRefusal::NoCommonVersion { theirs, ours });
        }
        let cluster = admitted(&self.identity, &identity, self.class, self.worker)?;
        check_release(&self.too_old, &identity)?;
        let established = established(&identity, version, self.class, self.worker, cluster);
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
    /// Verifies a hello. The caller must send [`welcome`](Self::welcome) next. Unless `may_guess`, no password is
    /// checked.
    pub fn greeted(
        local: &Local,
        hello: &[u8; HELLO_BYTES],
        nonce: Nonce,
        may_guess: bool,
    ) -> Result<Self, HandshakeRefusal> {
        if !hello_may_follow(hello) {
            return Err(HandshakeRefusal::Stranger);
        }
        let (fields, tag) = split(hello);
        let Hello {
            class,
            worker,
            identity,
        } = Hello::decode(fields).map_err(|_| HandshakeRefusal::Stranger)?;
        let caller = Caller {
            names_cluster: identity.cluster.is_some() && identity.cluster == local.cluster,
            may_guess,
        };
        let Some(secrets) = local.secrets.signer_of(fields, tag, caller) else {
            return Err(match identity.cluster {
                // A member tries its cluster's key on a node that has yet to join.
                Some(_) if local.cluster.is_none() => HandshakeRefusal::NoCluster(identity.node),
                // A node that asks for no proof believes this too. It may have lost its password with its disk.
                Some(cluster) if local.secrets.is_open() && !caller.names_cluster => {
                    of_other_cluster(identity.node, cluster, class, worker)
                }
                // A new founder's password may be outdated. Every other call still counts as a wrong guess.
                Some(cluster)
                    if local.secrets.is_new()
                        && !caller.names_cluster
                        && dials_member(class, worker) =>
                {
                    HandshakeRefusal::Displaced(cluster)
                }
                _ => HandshakeRefusal::WrongSecret,
            });
        };
        let theirs = identity.versions;
        let ours = local.versions;
        let version = ours
            .agreed(theirs)
            .ok_or(HandshakeRefusal::NoCommonVersion { theirs, ours })?;
        let class = Class::of_byte(class).ok_or(HandshakeRefusal::UnknownClass(class))?;
        let our_identity = identity_of(local, nonce);
        let cluster = admitted(&our_identity, &identity, class, worker)?;
        check_release(&local.too_old, &identity)?;
        let fields = Welcome {
            version,
            identity: our_identity,
        }
        .encode();
        let tag = secrets.prove(Role::Acceptor, &[hello, &fields]);
        Ok(Self {
            secrets,
            established: established(&identity, version, class, worker, cluster),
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

    /// Verifies the proof, which completes the handshake.
    pub fn proved(self, proof: &[u8; PROOF_BYTES]) -> Result<Established, HandshakeRefusal> {
        let parts: [&[u8]; 2] = [&self.hello, &self.welcome];
        if self.secrets.verify(Role::Dialer, &parts, proof) {
            Ok(self.established)
        } else {
            Err(HandshakeRefusal::WrongSecret)
        }
    }
}

fn identity_of(local: &Local, nonce: Nonce) -> Identity {
    Identity {
        versions: local.versions,
        node: local.node,
        actor: local.actor,
        cluster: local.cluster,
        hlc: local.hlc,
        nonce,
    }
}

fn established(
    identity: &Identity,
    version: u8,
    class: Class,
    worker: u16,
    cluster: ClusterId,
) -> Established {
    Established {
        peer: identity.node,
        actor: identity.actor,
        version,
        class,
        worker,
        peer_hlc: identity.hlc,
        cluster,
        peer_belongs: identity.cluster.is_some(),
    }
}

/// Refuses a member of too old a release. A completed handshake would make it take this node for reachable.
fn check_release(too_old: &[(NodeId, Actor)], peer: &Identity) -> Result<(), HandshakeRefusal> {
    if too_old.contains(&(peer.node, peer.actor)) {
        return Err(HandshakeRefusal::TooOld(peer.node));
    }
    Ok(())
}

fn of_other_cluster(node: NodeId, cluster: ClusterId, class: u8, worker: u16) -> HandshakeRefusal {
    if dials_member(class, worker) {
        HandshakeRefusal::Displaced(cluster)
    } else {
        HandshakeRefusal::OtherCluster { node, cluster }
    }
}

/// Whether the caller takes this node for a member of its own cluster.
fn dials_member(class: u8, worker: u16) -> bool {
    (class, worker) == (Class::Control.byte(), MEMBER)
}

/// Decides whether `local` may connect with `peer`, and returns the connection's cluster.
fn admitted(
    local: &Identity,
    peer: &Identity,
    class: Class,
    worker: u16,
) -> Result<ClusterId, HandshakeRefusal> {
    let is_bootstrap =
        (local.cluster, peer.cluster, class, worker) == (None, None, Class::Control, BOOTSTRAP);
    // A bootstrapping node is one of its own seeds, and asks itself like any other.
    if is_bootstrap && (peer.node != local.node || peer.nonce.process == local.nonce.process) {
        return Ok(ClusterId(0));
    }
    if peer.node == local.node {
        // Compare process nonces, not actors. A node may dial itself before it joins, and read that hello afterwards
        // under a new actor.
        return Err(if peer.nonce.process == local.nonce.process {
            HandshakeRefusal::Oneself
        } else {
            HandshakeRefusal::SameNode(peer.node)
        });
    }
    let outsider = |node| match class {
        Class::Control => Ok(()),
        Class::Stream | Class::Bulk => Err(HandshakeRefusal::Outsider { node, class }),
    };
    match (local.cluster, peer.cluster) {
        (Some(ours), Some(theirs)) if ours == theirs => Ok(ours),
        (Some(_), Some(cluster)) => Err(of_other_cluster(peer.node, cluster, class.byte(), worker)),
        (Some(ours), None) => outsider(peer.node).map(|()| ours),
        (None, Some(theirs)) => outsider(local.node).map(|()| theirs),
        (None, None) => Err(HandshakeRefusal::NoCluster(peer.node)),
    }
}
