//! The blocking connection with which `admin` and `demo` talk to a node.

mod tls;

use std::io::{ErrorKind, Read, Write as _};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::{Buf as _, BytesMut};
use rustls::ClientConnection;
use socket2::Socket;

pub(super) use self::tls::{Connector, TlsArgs};
use crate::resp::{ReplyDecoder, Value, request_of};
use crate::tls::Failure;
use crate::types::{MAX_BULK_BYTES, Printable};

/// The longest accepted reply: a backup page that holds a value of the maximum length.
const ANSWER_BYTES_MAX: usize = MAX_BULK_BYTES + (64 << 20);

impl Value {
    /// Returns the answer as one line, with control characters escaped.
    pub(super) fn plain(&self) -> String {
        match self {
            Self::Simple(text) | Self::Error(text) | Self::Other(text) => {
                Printable::new(text).to_string()
            }
            Self::Bulk(bytes) => Printable::new(bytes).to_string(),
            Self::Integer(number) => number.to_string(),
            Self::Null => "(nil)".to_owned(),
            Self::Array(items) => {
                let items: Vec<String> = items.iter().map(Self::plain).collect();
                items.join(", ")
            }
            Self::Map(pairs) => {
                let said = |(name, value): &(Self, Self)| {
                    let (name, value) = (name.plain(), value.plain());
                    format!("{name}={value}")
                };
                let pairs: Vec<String> = pairs.iter().map(said).collect();
                pairs.join(" ")
            }
        }
    }

    /// A field of a map.
    pub(super) fn field(&self, name: &str) -> Option<&Self> {
        let Self::Map(pairs) = self else { return None };
        let named = pairs.iter().find(|(field, _)| field.plain() == name);
        named.map(|(_, value)| value)
    }

    /// An integer field of a map, or 0 if it is missing.
    pub(super) fn count(&self, name: &str) -> i64 {
        match self.field(name) {
            Some(Self::Integer(number)) => *number,
            _ => 0,
        }
    }
}

/// Errors quote what clients have sent, and end up on a terminal.
pub(super) fn escape_errors(value: &mut Value) {
    match value {
        Value::Error(text) => *text = Printable::new(&*text).to_string(),
        Value::Array(items) => items.iter_mut().for_each(escape_errors),
        Value::Map(pairs) => pairs
            .iter_mut()
            .flat_map(|(name, value)| [name, value])
            .for_each(escape_errors),
        _ => {}
    }
}

/// Encodes a command as RESP.
pub(super) fn request<W: AsRef<[u8]>>(words: &[W]) -> Vec<u8> {
    request_of(words.iter())
}

/// Tries each address in turn. The error is that of the last one.
fn connect_to_any(
    addresses: impl Iterator<Item = SocketAddr>,
    timeout: Duration,
) -> std::io::Result<TcpStream> {
    let mut last = std::io::Error::new(ErrorKind::NotFound, "the name has no address");
    for address in addresses {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

#[derive(Debug, thiserror::Error)]
#[error("the node closed the connection without an answer")]
struct Closed;

/// Whether a call has failed because the node has closed or reset the connection.
pub(super) fn was_closed(error: &anyhow::Error) -> bool {
    let kind = error.downcast_ref().map(std::io::Error::kind);
    error.is::<Closed>()
        || matches!(
            kind,
            Some(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
        )
}

/// A connection to a node.
pub(super) struct Client {
    stream: Socket,
    tls: Option<Box<ClientConnection>>,
    arrived: BytesMut,
    decoder: ReplyDecoder,
}

impl Client {
    /// Connects to a node. The timeout also applies to later reads and writes.
    pub(super) fn connect(
        address: &str,
        tls: Option<&Connector>,
        time_limit: Duration,
    ) -> anyhow::Result<Self> {
        let failed = || format!("cannot reach {address}");
        let stream = if address.starts_with('/') {
            Socket::from(UnixStream::connect(address).with_context(failed)?)
        } else {
            let found = address.to_socket_addrs().with_context(failed)?;
            let stream = connect_to_any(found, time_limit).with_context(failed)?;
            stream.set_nodelay(true)?;
            Socket::from(stream)
        };
        let mut client = Self {
            stream,
            tls: None,
            arrived: BytesMut::new(),
            decoder: ReplyDecoder::default(),
        };
        client.set_timeouts(time_limit)?;
        if let Some(tls) = tls {
            let connection = tls.handshake(&client.stream, address);
            let failed = || format!("the TLS handshake with {address} failed");
            client.tls = Some(Box::new(connection.with_context(failed)?));
        }
        Ok(client)
    }

    /// Sets the timeout for reads and writes.
    pub(super) fn set_timeouts(&self, time_limit: Duration) -> std::io::Result<()> {
        self.stream.set_read_timeout(Some(time_limit))?;
        self.stream.set_write_timeout(Some(time_limit))
    }

    /// Sets the timeout of reads alone.
    pub(super) fn set_read_timeout(&self, timeout: Duration) -> std::io::Result<()> {
        self.stream.set_read_timeout(Some(timeout))
    }

    /// Like `call`, but turns an error reply into `Err`.
    pub(super) fn ask<W: AsRef<[u8]>>(&mut self, words: &[W]) -> anyhow::Result<Value> {
        match self.call(words)? {
            Value::Error(text) => bail!("{text}"),
            answer => Ok(answer),
        }
    }

    /// Sends a command and waits for its answer.
    pub(super) fn call<W: AsRef<[u8]>>(&mut self, words: &[W]) -> anyhow::Result<Value> {
        self.send(&request(words))?;
        self.receive()
    }

    /// Sends encoded requests. The caller reads each reply with `receive`.
    pub(super) fn send(&mut self, requests: &[u8]) -> anyhow::Result<()> {
        let sent = match &mut self.tls {
            Some(tls) => {
                let mut stream = rustls::Stream::new(&mut **tls, &mut self.stream);
                stream.write_all(requests).and_then(|()| stream.flush())
            }
            None => self.stream.write_all(requests),
        };
        sent.context("the connection to the node was lost")
    }

    fn read_socket(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.stream.read(into);
        };
        match rustls::Stream::new(&mut **tls, &mut self.stream).read(into) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(0),
            read => read.map_err(|error| Failure::within(&error).map_or(error, Into::into)),
        }
    }

    /// Waits for one answer.
    pub(super) fn receive(&mut self) -> anyhow::Result<Value> {
        let mut received = self.arrived.len();
        loop {
            if let Some(mut answer) = self.decoder.drain(&mut self.arrived)? {
                escape_errors(&mut answer);
                return Ok(answer);
            }
            if received > ANSWER_BYTES_MAX {
                bail!("the reply is longer than {ANSWER_BYTES_MAX} bytes");
            }
            let mut chunk = [0; 16 * 1024];
            let count = match self.read_socket(&mut chunk) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                // The error kind for a timeout depends on the platform.
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) =>
                {
                    let time_limit = self.stream.read_timeout()?.unwrap_or_default();
                    bail!("no answer within {time_limit:?}: the process is hung or stopped");
                }
                read => read.context("no answer")?,
            };
            if count == 0 {
                bail!(Closed);
            }
            received += count;
            let (new, _) = chunk.split_at(count);
            self.arrived.extend_from_slice(new);
        }
    }
}

/// Reads raw bytes that are not a reply, such as a snapshot.
impl Read for Client {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        if self.arrived.is_empty() {
            return self.read_socket(into);
        }
        let count = (&*self.arrived).read(into)?;
        self.arrived.advance(count);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_address_of_a_name_is_tried() {
        let listen = || std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let open = listen();
        let addresses = [&listen(), &open].map(|one| one.local_addr().expect("it is bound"));
        let stream = connect_to_any(addresses.into_iter(), Duration::from_secs(5));
        assert_eq!(
            stream.and_then(|it| it.peer_addr()).ok(),
            Some(addresses[1])
        );
    }

    #[test]
    fn only_complete_replies_are_parsed() {
        let wire = b"%2\r\n$1\r\na\r\n*2\r\n:1\r\n_\r\n+b\r\n=6\r\ntxt:hi\r\n:7\r\n";
        let (answer, taken) = Value::parse(wire).expect("RESP");
        assert_eq!(taken, wire.len() - 4);
        assert_eq!(answer.plain(), "a=1, (nil) b=hi");
        assert_eq!(answer.field("b"), Some(&Value::Bulk(b"hi".to_vec())));
        for cut in 0..taken {
            let decoded = ReplyDecoder::default().drain(&mut BytesMut::from(&wire[..cut]));
            assert_eq!(decoded, Ok(None), "{cut}");
        }
        assert!(Value::parse(b"HTTP/1.1 400 Bad Request\r\n").is_err());
        assert!(Value::parse("*1\r\n".repeat(99).as_bytes()).is_err());
    }

    /// The system's message, "Resource temporarily unavailable (os error 11)", would not help the user.
    #[test]
    fn a_timeout_has_a_readable_message() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = silent.local_addr().expect("an address").to_string();
        let mut client =
            Client::connect(&address, None, Duration::from_millis(20)).expect("connects");
        let error = client.ask(&["PING"]).expect_err("nobody answers");
        assert!(
            error.to_string().contains("no answer within 20ms"),
            "{error:#}"
        );
    }
}
