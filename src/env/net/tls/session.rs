//! Encrypts and decrypts the bytes of one connection.
//!
//! Two invariants make TLS look like a plain socket to its callers:
//!
//! - A byte counts as written only once the socket has its whole record. No caller has to flush.
//! - After a read, rustls holds no plaintext. What the caller had no room for is in `unread`, and readiness reports it.

use std::cell::RefCell;
use std::io::{self, BufRead as _, ErrorKind, IoSlice, Write as _};

use bytes::{Buf as _, BufMut, BytesMut};
use rustls::Connection;
use socket2::SockRef;
use tokio::net::TcpStream;

use crate::env::net::read_available;
use crate::tls::Failure;

/// One system call reads up to this. rustls itself would read 4 KiB at a time.
const READ_BYTES: usize = 64 << 10;

/// One call encrypts little more than this, about a millisecond of work.
const WRITE_BYTES_MAX: usize = 2 << 20;

thread_local! {
    /// Shared by the connections of a thread, so that an idle one holds no such buffer.
    static CIPHERTEXT: RefCell<Vec<u8>> = RefCell::new(Vec::with_capacity(READ_BYTES));
}

/// A socket as rustls reads and writes it.
pub(super) struct NonBlocking<'a>(pub(super) &'a TcpStream);

impl io::Read for NonBlocking<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(into)
    }
}

impl io::Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, records: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(records)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The TLS state of a connection after its handshake.
pub(super) struct Session {
    connection: Connection,
    /// Plaintext that no read has returned yet.
    unread: BytesMut,
    /// The length of the plaintext whose records the socket has not fully taken.
    unconfirmed: usize,
    /// The peer has closed its side. A missing `close_notify` is not an error, because every protocol here delimits its
    /// own messages.
    has_ended: bool,
}

impl Session {
    pub(super) fn new(connection: Connection) -> Self {
        let mut session = Self {
            connection,
            unread: BytesMut::new(),
            unconfirmed: 0,
            has_ended: false,
        };
        // The first request can arrive together with the end of the handshake.
        session.take_plaintext(&mut Vec::new(), 0);
        session
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Whether a read can return without reading from the socket.
    pub(super) fn is_readable(&self) -> bool {
        self.has_ended || !self.unread.is_empty()
    }

    /// Reads as much as `into` holds without growing. Would block until a record is complete.
    pub(super) fn read(&mut self, socket: &TcpStream, into: &mut impl BufMut) -> io::Result<usize> {
        let room = into.chunk_mut().len();
        if self.is_readable() || room == 0 {
            let count = room.min(self.unread.len());
            into.put((&mut self.unread).take(count));
            if self.unread.is_empty() {
                self.unread = BytesMut::new();
            }
            return Ok(count);
        }
        let count = CIPHERTEXT.with_borrow_mut(|ciphertext| {
            ciphertext.clear();
            self.has_ended = read_available(socket, ciphertext)? == 0;
            let (mut rest, mut count) = (ciphertext.as_slice(), 0);
            while !rest.is_empty() && !self.has_ended {
                self.connection.read_tls(&mut rest)?;
                if let Err(error) = self.connection.process_new_packets() {
                    self.has_ended = true;
                    // Sending the alert is best effort.
                    let _ = self.flush(socket);
                    return Err(Failure::from(error).into());
                }
                count += self.take_plaintext(into, room - count);
            }
            io::Result::Ok(count)
        })?;
        if count == 0 && !self.has_ended {
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(count)
    }

    /// Moves all plaintext out of rustls: up to `room` bytes to `into`, and the rest to `unread`. Returns the first count.
    fn take_plaintext(&mut self, into: &mut impl BufMut, room: usize) -> usize {
        let (mut reader, mut count) = (self.connection.reader(), 0);
        while let Ok(plaintext) = reader.fill_buf() {
            let length = plaintext.len();
            if length == 0 {
                self.has_ended = true;
                break;
            }
            let (fits, excess) = plaintext.split_at(length.min(room - count));
            into.put_slice(fits);
            self.unread.extend_from_slice(excess);
            count += fits.len();
            reader.consume(length);
        }
        count
    }

    /// Writes what the socket takes. `bytes` must begin with those that the last call did not take.
    pub(super) fn write(&mut self, socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        let mut written = 0;
        loop {
            match self.flush(socket) {
                Err(error) if written > 0 && error.kind() == ErrorKind::WouldBlock => {
                    return Ok(written);
                }
                flushed => flushed?,
            }
            written += std::mem::take(&mut self.unconfirmed);
            let rest = bytes.get(written..).ok_or(ErrorKind::InvalidInput)?;
            if rest.is_empty() || written >= WRITE_BYTES_MAX {
                return Ok(written);
            }
            // rustls takes up to 64 KiB.
            self.unconfirmed = self.connection.writer().write(rest)?;
            if self.unconfirmed == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
    }

    fn flush(&mut self, socket: &TcpStream) -> io::Result<()> {
        while self.connection.wants_write() {
            self.connection.write_tls(&mut NonBlocking(socket))?;
        }
        Ok(())
    }

    /// Sends `close_notify`, or would block.
    pub(super) fn close(&mut self, socket: &TcpStream) -> io::Result<()> {
        self.connection.send_close_notify();
        self.flush(socket)
    }

    /// Tries once to send `close_notify`. This bypasses tokio, which does not know the socket's readiness just after a
    /// move to another thread.
    pub(super) fn close_now(&mut self, socket: &TcpStream) {
        if !self.connection.wants_write() {
            self.connection.send_close_notify();
            // The connection ends either way.
            let _ = self.connection.write_tls(&mut &*SockRef::from(socket));
        }
    }
}

/// Leaves out the plaintext, which may hold a password.
impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}
