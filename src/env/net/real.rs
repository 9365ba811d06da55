//! The system's sockets, as they are.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::Interest;
pub use tokio::net::{TcpListener as Listener, TcpStream as Stream};

/// A stream on its way to another thread.
pub type Handed = std::net::TcpStream;

/// Takes a stream off this thread's runtime.
pub fn hand_over(stream: Stream) -> io::Result<Handed> {
    stream.into_std()
}

/// Takes it onto this thread's.
pub fn take_over(handed: Handed) -> io::Result<Stream> {
    Stream::from_std(handed)
}

/// A stream of the system.
pub fn of_tcp(stream: tokio::net::TcpStream) -> Stream {
    stream
}

/// A listener that is bound already.
pub fn listen(listener: std::net::TcpListener) -> io::Result<Listener> {
    listener.set_nonblocking(true)?;
    Listener::from_std(listener)
}

/// The stream ends after what is written next: both travel together, so that who looks before it asks again
/// finds the end.
pub fn end_with_next(stream: &Stream) -> io::Result<()> {
    super::cork(&SockRef::from(stream))
}

/// Has the other side closed, or shut its half? That shows behind bytes which nobody has read yet, too.
pub fn has_ended(stream: &Stream) -> bool {
    super::is_shut(stream)
}

/// The stream ends once the other side's system has acknowledged nothing of what was sent for so long.
pub fn end_when_unheard(stream: &Stream, time: Duration) -> io::Result<()> {
    super::wait_unheard(&SockRef::from(stream), time)
}

/// What the other side has not acknowledged when the stream is dropped is not sent again.
pub fn forget_unsent(stream: &Stream) -> io::Result<()> {
    SockRef::from(stream).set_linger(Some(Duration::ZERO))
}

/// Reads what is there, or would block. Less than there was room for is all there is: who looks again waits, and
/// the system is not asked for nothing.
pub fn read_there(stream: &Stream, into: &mut Vec<u8>) -> io::Result<usize> {
    let mut read = Err(io::ErrorKind::WouldBlock.into());
    let looked = stream.try_io(Interest::READABLE, || {
        read = stream.try_read_buf(into);
        let is_all = matches!(read, Ok(1..)) && into.len() < into.capacity();
        if is_all {
            // What marks the socket as empty, until the system says otherwise.
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(())
    });
    match looked {
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
        _ => read,
    }
}

/// Small writes go out at once, and a silent peer is probed.
pub fn set_options(stream: &Stream, keepalive: &TcpKeepalive) -> io::Result<()> {
    stream.set_nodelay(true)?;
    super::retransmit_linearly(&SockRef::from(stream));
    SockRef::from(stream).set_tcp_keepalive(keepalive)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is taken for empty must say so when it no longer is.
    #[test]
    fn who_has_read_all_hears_of_more_and_of_the_end() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()
            .expect("a runtime");
        runtime.block_on(async {
            let listener = Listener::bind("127.0.0.1:0").await.expect("a port");
            let address = listener.local_addr().expect("bound above");
            let here = Stream::connect(address).await.expect("listened above");
            let (there, _) = listener.accept().await.expect("connected above");
            for said in [b"one".as_slice(), b"more"] {
                there.writable().await.expect("open");
                assert_eq!(there.try_write(said).expect("room"), said.len());
                here.readable().await.expect("open");
                let mut read = Vec::with_capacity(64);
                let bytes = read_there(&here, &mut read).expect("said above");
                assert_eq!((bytes, read.as_slice()), (said.len(), said));
                let nothing = read_there(&here, &mut read).expect_err("read above");
                assert_eq!(nothing.kind(), io::ErrorKind::WouldBlock);
            }
            drop(there);
            here.readable().await.expect("closed, not broken");
            let end = read_there(&here, &mut Vec::with_capacity(64));
            assert_eq!(end.expect("the end"), 0);
        });
    }
}
