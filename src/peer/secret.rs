//! The cluster's shared secret, and the tags that authenticate handshake messages. Tags are compared in constant time
//! against every valid secret. Secrets never appear in output, including debug output.

use std::fmt;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use subtle::{Choice, ConstantTimeEq};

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

/// The active secrets. The first signs, and either one verifies.
///
/// To rotate the secret without closing a link, all nodes first accept both secrets and sign with the old one. Then
/// they sign with the new one, and finally they drop the old one.
#[derive(Clone)]
pub struct Secrets {
    current: Hmac<Sha256>,
    other: Option<Hmac<Sha256>>,
    /// The node's certificate and CA. `None`: `peer.tls = no`.
    pub(super) tls: Option<LinkTls>,
}

impl Secrets {
    /// Signs with `current`, and also accepts `other`. An empty secret gives no protection, so the caller allows it
    /// only on loopback.
    pub fn new(current: &[u8], other: Option<&[u8]>) -> Self {
        let key =
            |secret: &[u8]| Hmac::new_from_slice(secret).expect("HMAC takes a key of any length");
        Self {
            current: key(current),
            other: other.map(key),
            tls: None,
        }
    }

    /// The secrets and certificates of a configuration.
    pub(crate) fn of(config: &Config) -> Self {
        let other = Some(config.peer.other_secret.as_bytes()).filter(|other| !other.is_empty());
        Self {
            tls: LinkTls::of(config),
            ..Self::new(config.peer.secret.as_bytes(), other)
        }
    }

    /// For dialling the IP addresses that `address` has resolved to: certificates are checked against its host.
    pub(crate) fn expect_host_of(&mut self, address: &str) {
        if let Some(tls) = &mut self.tls {
            tls.expect_host_of(address);
        }
    }

    /// The tag of a message, given as parts of fixed lengths.
    pub(super) fn prove(&self, role: Role, parts: &[&[u8]]) -> Tag {
        tag(&self.current, role, parts)
    }

    /// Whether a valid secret made this tag.
    pub(super) fn verify(&self, role: Role, parts: &[&[u8]], claimed: &Tag) -> bool {
        let is_by = |key: &Hmac<Sha256>| tag(key, role, parts).ct_eq(claimed);
        let by_other = self.other.as_ref().map_or(Choice::from(0), is_by);
        (is_by(&self.current) | by_other).into()
    }
}

fn tag(key: &Hmac<Sha256>, role: Role, parts: &[&[u8]]) -> Tag {
    let mut mac = key.clone();
    mac.update(&role.label());
    parts.iter().for_each(|part| mac.update(part));
    mac.finalize().into_bytes().into()
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = 1 + usize::from(self.other.is_some());
        write!(f, "Secrets({count} hidden)")
    }
}
