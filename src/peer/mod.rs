//! Peers: frames between nodes, the challenge before anything is parsed, and the links they travel on.
//!
//! ```text
//!  dial ──► handshake ──► frames, the long ones in chunks ──► whoever knows their kind
//!                           ▲
//!  accept ─► handshake ─────┘
//! ```
//!
//! `frame`, `chunk`, `reader`, `handshake` and `backoff` are pure: bytes, time and chance are arguments.
//! `dial` and `accept` put sockets and a time limit around the handshake, and `tls` encrypts them. What is numbered, kept and
//! acknowledged on a link is `replication::link`'s. `docs/internals/wire-format.md` has every byte.

pub(crate) mod accept;
mod backoff;
mod chunk;
pub(crate) mod dial;
mod frame;
mod handshake;
mod hello;
mod kind;
mod link;
mod reader;
mod secret;
mod tls;

pub use accept::{AcceptError, BYTES_FROM_STRANGER_MAX, Door, UNPROVEN_MAX, accept};
pub use backoff::Backoff;
pub use chunk::{CHUNK_BYTES, LONG_BYTES_MAX, encode_long};
pub use dial::{DialError, dial};
pub use frame::{
    Extensions, FRAME_BYTES_MAX, FrameError, FrameTooLarge, HEADER_BYTES, Header, Parsed, Unparsed,
    encode, encode_extended, parse,
};
pub use handshake::{Acceptor, Dialer, Established, Local, Refusal, VERSIONS};
pub use hello::{HELLO_BYTES, Nonce, PROOF_BYTES, Versions, WELCOME_BYTES, hello_may_follow};
pub use kind::{Class, FrameKind};
pub use link::HANDSHAKE_TIMEOUT;
pub use reader::FrameReader;
pub use secret::Secrets;

#[cfg(test)]
mod tests;
