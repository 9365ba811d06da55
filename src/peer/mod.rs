//! The peer protocol: connections between nodes, the handshake that authenticates them, and frames.
//!
//! ```text
//!  dial ──► handshake ──► frames, large ones in chunks ──► the handler for their kind
//!                           ▲
//!  accept ─► handshake ─────┘
//! ```
//!
//! `frame`, `chunk`, `reader`, `handshake` and `backoff` are pure: bytes, time and randomness are arguments. `dial` and
//! `accept` run the handshake on a socket with a timeout, and `tls` encrypts the socket. `replication::link` handles
//! sequence numbers, buffering and acknowledgements. `docs/internals/wire-format.md` specifies the bytes.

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
pub(crate) use chunk::{LongFrame, LongFrames, Skipped};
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
