//! A minimal blocking client. Unlike a library, it exposes missing replies, closed connections and raw bytes.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use rustls::{ClientConfig, ClientConnection};

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Simple(String),
    Error(String),
    Integer(i64),
    Bulk(Option<Vec<u8>>),
    Array(Vec<Reply>),
}

impl Reply {
    pub(crate) fn ok() -> Self {
        Self::Simple("OK".to_owned())
    }

    pub(crate) fn is_error(&self) -> bool {
        matches!(self, Self::Error(_))
    }

    /// The bytes of a bulk string; none for the null.
    pub(crate) fn bytes(self) -> Option<Vec<u8>> {
        match self {
            Self::Bulk(bytes) => bytes,
            other => panic!("not a bulk string: {other:?}"),
        }
    }
}

/// One connection.
pub(crate) struct Wire {
    stream: TcpStream,
    tls: Option<Box<ClientConnection>>,
    buffer: Vec<u8>,
    at: usize,
}

/// Encodes a command as RESP.
pub(crate) fn encode(args: &[&[u8]]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        out.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
        out.extend_from_slice(arg);
        out.extend_from_slice(b"\r\n");
    }
    out
}

impl Wire {
    /// Connects; reads and writes give up after 30 s, so that no test hangs.
    pub(crate) fn connect(port: u16) -> io::Result<Self> {
        Self::connect_to("127.0.0.1", port)
    }

    /// Like `connect`, for another host.
    pub(crate) fn connect_to(host: &str, port: u16) -> io::Result<Self> {
        let stream = TcpStream::connect((host, port))?;
        stream.set_nodelay(true)?;
        let wire = Self {
            stream,
            tls: None,
            buffer: Vec::new(),
            at: 0,
        };
        wire.timeout(Duration::from_secs(30))?;
        Ok(wire)
    }

    /// Connects with TLS. The handshake runs with the first command.
    pub(crate) fn connect_tls(port: u16, config: &Arc<ClientConfig>) -> io::Result<Self> {
        let name = "127.0.0.1".try_into().map_err(io::Error::other)?;
        let tls = ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)?;
        Ok(Self {
            tls: Some(Box::new(tls)),
            ..Self::connect(port)?
        })
    }

    fn receive(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(&mut **tls, &mut self.stream).read(into),
            None => self.stream.read(into),
        }
    }

    pub(crate) fn timeout(&self, limit: Duration) -> io::Result<()> {
        self.stream.set_read_timeout(Some(limit))?;
        self.stream.set_write_timeout(Some(limit))
    }

    /// Whether the server has closed the connection. Connection pools make this check before a request.
    pub(crate) fn has_ended(&self) -> bool {
        let look = || {
            self.stream.set_nonblocking(true)?;
            let found = self.stream.peek(&mut [0]);
            self.stream.set_nonblocking(false)?;
            found
        };
        match look() {
            Ok(bytes) => bytes == 0,
            Err(error) => error.kind() != ErrorKind::WouldBlock,
        }
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else {
            return self.stream.write_all(bytes);
        };
        let mut stream = rustls::Stream::new(&mut **tls, &mut self.stream);
        stream.write_all(bytes).and_then(|()| stream.flush())
    }

    /// Sends a command and reads its reply.
    pub(crate) fn call(&mut self, args: &[&[u8]]) -> io::Result<Reply> {
        self.send(&encode(args))?;
        self.read()
    }

    /// Like `call`, for a space-separated command.
    pub(crate) fn ask(&mut self, command: &str) -> io::Result<Reply> {
        let args: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        self.call(&args)
    }

    pub(crate) fn read(&mut self) -> io::Result<Reply> {
        let line = self.line()?;
        let bad = |_| io::Error::new(ErrorKind::InvalidData, "not a number in a reply");
        let (kind, text) = line.split_at(1);
        let text = String::from_utf8_lossy(text).into_owned();
        match kind {
            b"+" => Ok(Reply::Simple(text)),
            b"-" => Ok(Reply::Error(text)),
            b":" => Ok(Reply::Integer(text.parse().map_err(bad)?)),
            b"$" | b"*" if text == "-1" => Ok(Reply::Bulk(None)),
            b"$" => {
                let length = text.parse::<usize>().map_err(bad)?;
                let mut bytes = self.take(length + 2)?;
                bytes.truncate(length);
                Ok(Reply::Bulk(Some(bytes)))
            }
            // RESP3 types: null, and pushes and maps as flat arrays.
            b"_" => Ok(Reply::Bulk(None)),
            b"*" | b">" | b"%" => {
                let count = text.parse::<usize>().map_err(bad)?;
                let count = if kind == b"%" { 2 * count } else { count };
                (0..count)
                    .map(|_| self.read())
                    .collect::<io::Result<_>>()
                    .map(Reply::Array)
            }
            _ => Err(io::Error::new(ErrorKind::InvalidData, "not a reply")),
        }
    }

    /// Reads until the server closes the connection. Fails with `WouldBlock` or `TimedOut` after the read timeout.
    pub(crate) fn until_closed(&mut self) -> io::Result<Vec<u8>> {
        let mut found = self.buffer.split_off(self.at);
        let mut chunk = [0; 8192];
        loop {
            match self.receive(&mut chunk) {
                Ok(0) => return Ok(found),
                Ok(count) => found.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() == ErrorKind::ConnectionReset => return Ok(found),
                Err(error) => return Err(error),
            }
        }
    }

    pub(crate) fn stream(&self) -> &TcpStream {
        &self.stream
    }

    fn fill(&mut self) -> io::Result<()> {
        let mut chunk = [0; 8192];
        let count = self.receive(&mut chunk)?;
        if count == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.buffer.drain(..self.at);
        self.at = 0;
        self.buffer.extend_from_slice(&chunk[..count]);
        Ok(())
    }

    fn line(&mut self) -> io::Result<Vec<u8>> {
        let mut searched = 0;
        loop {
            let rest = &self.buffer[self.at..];
            let mut pairs = rest[searched..].windows(2);
            if let Some(end) = pairs.position(|pair| pair == b"\r\n") {
                let end = searched + end;
                let line = rest[..end].to_vec();
                self.at += end + 2;
                if line.is_empty() {
                    return Err(io::Error::new(ErrorKind::InvalidData, "an empty line"));
                }
                return Ok(line);
            }
            searched = rest.len().saturating_sub(1);
            self.fill()?;
        }
    }

    fn take(&mut self, count: usize) -> io::Result<Vec<u8>> {
        while self.buffer.len() - self.at < count {
            self.fill()?;
        }
        let bytes = self.buffer[self.at..self.at + count].to_vec();
        self.at += count;
        Ok(bytes)
    }
}
