//! Code shared by dialling and accepting: socket options, the handshake timeout, and error classification.

use std::io;
use std::time::Duration;

use super::hello::Nonce;
use crate::env::net::{self, Stream};
use crate::env::rng;

/// A handshake takes two round trips. A peer that needs longer than this counts as down.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// The idle time before TCP keepalive probes start. With three probes at the interval below, an idle connection to a
/// dead machine closes in 30 s. This only frees the socket: the failure detector is much faster.
const KEEPALIVE: Duration = Duration::from_secs(15);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_RETRIES: u32 = 3;

/// Enables `TCP_NODELAY` and keepalive.
pub(super) fn prepare(stream: &Stream) -> io::Result<()> {
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(KEEPALIVE)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(KEEPALIVE_RETRIES);
    net::set_options(stream, &keepalive)
}

/// Whether the other side closed the connection, which is its only signal of a rejected handshake.
pub(super) fn is_closing(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::BrokenPipe
    )
}

/// A nonce for one handshake of this process.
pub(super) fn random_nonce() -> Nonce {
    Nonce {
        process: rng::process_number().to_le_bytes(),
        random: rng::random_u128().to_le_bytes(),
    }
}
