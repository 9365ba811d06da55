//! Sockets: the system's, or in a simulator ends of a network in memory. Whoever talks to other
//! machines names these types, so that the same drivers run over both.

#[cfg(feature = "simulation")]
mod either;
#[cfg(not(feature = "simulation"))]
mod real;
#[cfg(feature = "simulation")]
pub mod simulated;

use std::io;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::TcpStream;

#[cfg(feature = "simulation")]
pub use either::{
    Handed, Listener, Stream, end_when_unheard, end_with_next, forget_unsent, hand_over, has_ended,
    listen, of_tcp, read_there, set_options, take_over,
};
#[cfg(not(feature = "simulation"))]
pub use real::{
    Handed, Listener, Stream, end_when_unheard, end_with_next, forget_unsent, hand_over, has_ended,
    listen, of_tcp, read_there, set_options, take_over,
};

/// Every address of `host:port`, each as `ip:port`.
pub(crate) async fn resolve(address: &str) -> io::Result<Vec<String>> {
    if !needs_lookup(address) {
        return Ok(vec![address.to_owned()]);
    }
    let mut found: Vec<_> = tokio::net::lookup_host(address).await?.collect();
    found.sort_unstable();
    found.dedup();
    Ok(found.iter().map(ToString::to_string).collect())
}

/// Whether the host in `host:port` is a name. The simulated network takes names as they are.
pub(crate) fn needs_lookup(address: &str) -> bool {
    #[cfg(feature = "simulation")]
    if simulated::is_installed() {
        return false;
    }
    address.parse::<std::net::SocketAddr>().is_err()
}

/// Holds back what is written until the stream ends.
#[cfg(target_os = "linux")]
fn cork(socket: &SockRef<'_>) -> io::Result<()> {
    socket.set_tcp_cork(true)
}

/// Elsewhere the end follows at once.
#[cfg(not(target_os = "linux"))]
fn cork(_socket: &SockRef<'_>) -> io::Result<()> {
    Ok(())
}

/// Has the other side closed, or shut its half? That shows behind bytes which nobody has read yet, too.
fn is_shut(stream: &TcpStream) -> bool {
    let ready = pin!(stream.ready(Interest::READABLE));
    let ready = ready.poll(&mut Context::from_waker(Waker::noop()));
    matches!(ready, Poll::Ready(Ok(ready)) if ready.is_read_closed())
}

/// What is sent may remain unacknowledged for so long.
#[cfg(target_os = "linux")]
fn wait_unheard(socket: &SockRef<'_>, time: Duration) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(time))
}

/// Elsewhere the system has its own mind.
#[cfg(not(target_os = "linux"))]
fn wait_unheard(_socket: &SockRef<'_>, _time: Duration) -> io::Result<()> {
    Ok(())
}

/// Keeps the retransmission timeout from doubling for the first six losses in a row, while few packets are in flight.
/// A kernel without this option only recovers more slowly.
#[cfg(target_os = "linux")]
fn retransmit_linearly(socket: &SockRef<'_>) {
    let _ = socket.set_tcp_thin_linear_timeouts(true);
}

#[cfg(not(target_os = "linux"))]
fn retransmit_linearly(_socket: &SockRef<'_>) {}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn the_end_of_a_stream_shows_behind_what_is_not_read() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let address = listener.local_addr().expect("bound above");
            let here = TcpStream::connect(address).await.expect("listened above");
            let (there, _) = listener.accept().await.expect("connected above");
            there.writable().await.expect("open");
            assert_eq!(there.try_write(b"unread").expect("room"), 6);
            here.readable().await.expect("open");
            assert!(!is_shut(&here));
            drop(there);
            let shows = async {
                while !is_shut(&here) {
                    tokio::task::yield_now().await;
                }
            };
            let shows = tokio::time::timeout(Duration::from_secs(10), shows).await;
            assert_eq!(shows, Ok(()));
        });
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_system_knows_how_long_a_connection_may_stay_unheard() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound above");
        let stream = std::net::TcpStream::connect(address).expect("listened above");
        let (socket, time) = (SockRef::from(&stream), Duration::from_secs(5));
        wait_unheard(&socket, time).expect("open");
        assert_eq!(socket.tcp_user_timeout().expect("open"), Some(time));
    }
}
