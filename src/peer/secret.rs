//! The keys that authenticate handshake messages, and their tags. Tags are compared in constant time. Keys never appear
//! in output, including debug output.
//!
//! With `peer.secret`, a node has that key, and `peer.other_secret` during a rotation. Without it, the peer port must
//! still be as hard to enter as the client port. So the node has these keys, and a dialer tries several:
//!
//! | Key | Who has it | Why it exists |
//! |---|---|---|
//! | Empty | Anyone | Only while clients need no login, or while a member runs 0.9.0, which knows no other |
//! | The cluster's hash keys | Members | They reconnect, however the passwords have changed while they were apart |
//! | The hash of a password | Administrators | A new node joins with the password that it was started with |
//!
//! The acceptor answers only a hello that was made with one of its keys, and with that key. So a caller learns nothing
//! against which it could test passwords.

use std::fmt;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use subtle::ConstantTimeEq as _;

use super::tls::LinkTls;
use crate::config::Config;

/// Bytes of a tag.
pub(super) const TAG_BYTES: usize = 32;

/// HMAC-SHA256 of one message of a handshake.
pub(super) type Tag = [u8; TAG_BYTES];

/// The purpose of a tag. Its label is hashed first, so that a tag for one role is invalid for the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The dialer knows the secret, or is replaying a recorded hello.
    Hello,
    /// The acceptor knows the secret. The tag covers both nonces, so it cannot be a replay.
    Acceptor,
    /// The dialer knows the secret, and this is not a replay.
    Dialer,
}

impl Role {
    fn label(self) -> [u8; 16] {
        match self {
            Self::Hello => *b"dynamo peer hell",
            Self::Acceptor => *b"dynamo peer acce",
            Self::Dialer => *b"dynamo peer dial",
        }
    }
}

/// The most keys that a dialer tries before its last resort. Each costs a connection.
const ATTEMPTS_MAX: usize = 4;

/// Where a key comes from, which decides whom it admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// It admits anyone who has it.
    Secret,
    /// The same, within the limit on guesses.
    Password,
    /// The empty key of a node that needs no login.
    Open,
    /// The empty key during an upgrade. It admits only a node that can name the cluster.
    OlderMember,
    /// The empty key of a node that does not know its cluster's release yet. It admits no caller.
    Joining,
}

#[derive(Clone)]
struct Key {
    mac: Hmac<Sha256>,
    source: Source,
}

impl Key {
    fn new(bytes: &[u8], source: Source) -> Self {
        let mac = Hmac::new_from_slice(bytes).expect("HMAC takes a key of any length");
        Self { mac, source }
    }
}

/// What a member of a cluster knows about it.
#[derive(Clone, Copy, Debug)]
pub struct Membership {
    /// Random bytes that only admitted nodes have.
    pub key: [[u8; 16]; 2],
    /// Whether a member runs 0.9.0. `None`: the node has not learned the members yet.
    pub has_older: Option<bool>,
}

/// A node's keys. The first signs, and each verifies.
///
/// To rotate the secret without closing a link, all nodes first accept both secrets and sign with the old one. Then
/// they sign with the new one, and finally they drop the old one.
#[derive(Clone)]
pub struct Secrets {
    /// Never empty.
    keys: Vec<Key>,
    /// A dialer tries its other keys if the first is refused.
    retries: bool,
    /// The node has just founded its cluster, so its password may be outdated.
    is_new: bool,
    /// The node's certificate and CA. `None`: `peer.tls = no`.
    pub(super) tls: Option<LinkTls>,
}

impl Secrets {
    /// Signs with `current`, and also accepts `other`.
    pub fn new(current: &[u8], other: Option<&[u8]>) -> Self {
        let secrets = std::iter::once(current).chain(other);
        Self {
            keys: secrets.map(|it| Key::new(it, Source::Secret)).collect(),
            retries: false,
            is_new: false,
            tls: None,
        }
    }

    /// The keys and certificates of a node. `passwords` gives the hashes of its administrators' passwords, or `None` if
    /// a client is an administrator without a login.
    pub fn of(
        config: &Config,
        membership: Option<Membership>,
        passwords: impl FnOnce() -> Option<Vec<String>>,
    ) -> Self {
        let (peer, tls) = (&config.peer, LinkTls::of(config));
        let other = Some(peer.other_secret.as_bytes()).filter(|other| !other.is_empty());
        if !peer.secret.is_empty() {
            let secrets = Self::new(peer.secret.as_bytes(), other);
            return Self { tls, ..secrets };
        }
        let passwords = passwords();
        // The first key is the one that every member accepts.
        let (first, last) = match membership.and_then(|it| it.has_older) {
            Some(false) if passwords.is_none() => (None, Some(Source::Open)),
            _ if passwords.is_none() => (Some(Source::Open), None),
            Some(true) => (Some(Source::OlderMember), None),
            Some(false) => (None, None),
            None => (None, Some(Source::Joining)),
        };
        let empty = |source| Key::new(b"", source);
        let mut keys = Vec::from_iter(first.map(empty));
        keys.extend(membership.map(|it| Key::new(it.key.as_flattened(), Source::Secret)));
        keys.extend(other.map(|it| Key::new(it, Source::Secret)));
        let hashes = passwords.iter().flatten();
        keys.extend(hashes.map(|it| Key::new(it.as_bytes(), Source::Password)));
        keys.extend(last.map(empty));
        Self {
            keys,
            retries: true,
            is_new: false,
            tls,
        }
    }

    /// The secrets with which to dial again after each refusal.
    pub(super) fn fallbacks(&self) -> impl Iterator<Item = Self> {
        let is_tried = |(at, key): &(usize, &Key)| {
            self.retries && (*at < ATTEMPTS_MAX || key.source == Source::Joining)
        };
        let others = self.keys.iter().enumerate().skip(1);
        others.filter(is_tried).map(|(_, key)| self.only(key))
    }

    fn only(&self, key: &Key) -> Self {
        Self {
            keys: vec![key.clone()],
            retries: false,
            is_new: false,
            tls: self.tls.clone(),
        }
    }

    /// Notes that the node has just founded its cluster. That changes nothing beside a `peer.secret`, which no command
    /// can outdate.
    pub fn mark_new(&mut self) {
        self.is_new = self.retries;
    }

    pub(super) fn is_new(&self) -> bool {
        self.is_new
    }

    /// Whether a caller needs to prove nothing.
    pub(super) fn is_open(&self) -> bool {
        self.keys.iter().any(|key| key.source == Source::Open)
    }

    /// The key that has made a hello's tag, if it admits this caller.
    pub(super) fn signer_of(&self, fields: &[u8], claimed: &Tag, caller: Caller) -> Option<Self> {
        let mut admitting = self.keys.iter().filter(|key| match key.source {
            Source::Secret | Source::Open => true,
            Source::Password => caller.may_guess,
            Source::OlderMember => caller.names_cluster,
            Source::Joining => false,
        });
        let is_by = |key: &&Key| tag(&key.mac, Role::Hello, &[fields]).ct_eq(claimed).into();
        admitting.find(is_by).map(|key| self.only(key))
    }

    /// For dialling the IP addresses that `address` has resolved to: certificates are checked against its host.
    pub fn expect_host_of(&mut self, address: &str) {
        if let Some(tls) = &mut self.tls {
            tls.expect_host_of(address);
        }
    }

    /// The tag of a message, given as parts of fixed lengths.
    pub(super) fn prove(&self, role: Role, parts: &[&[u8]]) -> Tag {
        let first = self.keys.first().expect("a node has a key");
        tag(&first.mac, role, parts)
    }

    /// Whether one of the keys made this tag.
    pub(super) fn verify(&self, role: Role, parts: &[&[u8]], claimed: &Tag) -> bool {
        let is_by = |key: &Key| tag(&key.mac, role, parts).ct_eq(claimed).into();
        self.keys.iter().any(is_by)
    }
}

/// What is known of a caller before its tag is checked.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    /// Its hello has the ID of this node's cluster.
    pub(super) names_cluster: bool,
    /// The limit on wrong passwords is not reached.
    pub(super) may_guess: bool,
}

fn tag(key: &Hmac<Sha256>, role: Role, parts: &[&[u8]]) -> Tag {
    let mut mac = key.clone();
    mac.update(&role.label());
    parts.iter().for_each(|part| mac.update(part));
    mac.finalize().into_bytes().into()
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secrets({} hidden)", self.keys.len())
    }
}
