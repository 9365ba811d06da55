//! Binds the addresses of the client ports.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};

use super::unix::UnixSocket;
use crate::config::ClientConfig;

/// Why the node cannot listen.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// Not an address, or not a usable path for the Unix socket.
    #[error("cannot listen on {address}: {reason}")]
    Address {
        /// What was configured.
        address: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The system refused.
    #[error("cannot listen on {address}: {source}")]
    Bind {
        /// What was configured.
        address: SocketAddr,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// A thread could not be started.
    #[error("cannot start a worker: {0}")]
    Thread(std::io::Error),
}

/// The client addresses, bound but not yet listening. A second node fails before it touches any data, and clients are
/// refused instead of waiting while the log is replayed.
#[derive(Debug)]
pub struct Bound(
    pub(super) Vec<(SocketAddr, Socket)>,
    pub(super) Option<UnixSocket>,
);

impl Bound {
    /// Binds all configured addresses.
    pub fn take(config: &ClientConfig) -> Result<Self, ListenError> {
        let mut bound: Vec<(SocketAddr, Socket)> = Vec::new();
        let mut skipped = None;
        let ports = [
            config.port,
            config.tls_port,
            config.cluster_port,
            config.replica_port,
            config.sentinel_port,
        ];
        let ports = ports.into_iter().filter(|port| *port != 0);
        for (port, name) in ports.flat_map(|port| config.bind.iter().map(move |name| (port, name)))
        {
            for (ip, required) in expand_address(name.trim_start_matches('-'))? {
                let address = SocketAddr::new(ip, port);
                // `*` and `::` overlap, and so do `localhost` and `::1`.
                if bound.iter().any(|(taken, _)| *taken == address) {
                    continue;
                }
                let required = required && !name.starts_with('-');
                match bind(address) {
                    Ok(one) => bound.push(one),
                    Err(ListenError::Bind { address, source })
                        if !required && source.kind() != std::io::ErrorKind::AddrInUse =>
                    {
                        skipped = Some(ListenError::Bind { address, source });
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        if let Some(error) = skipped.filter(|_| bound.is_empty()) {
            return Err(error);
        }
        let path = &config.unix_socket;
        let unix =
            (!path.is_empty()).then(|| UnixSocket::open(path, config.unix_socket_permissions));
        let unix = unix.transpose().map_err(|error| ListenError::Address {
            address: path.clone(),
            reason: error.to_string(),
        })?;
        Ok(Self(bound, unix))
    }
}

/// Expands a configured address, and marks each result as required or not. The implied IPv6 addresses are optional.
fn expand_address(name: &str) -> Result<Vec<(IpAddr, bool)>, ListenError> {
    let both = |v4: Ipv4Addr, v6: Ipv6Addr| vec![(v4.into(), true), (v6.into(), false)];
    match name {
        "localhost" => Ok(both(Ipv4Addr::LOCALHOST, Ipv6Addr::LOCALHOST)),
        "*" => Ok(both(Ipv4Addr::UNSPECIFIED, Ipv6Addr::UNSPECIFIED)),
        _ => match name.parse() {
            Ok(ip) => Ok(vec![(ip, true)]),
            Err(_) => Err(ListenError::Address {
                address: name.to_owned(),
                reason: "not an IP address".to_owned(),
            }),
        },
    }
}

fn bind(address: SocketAddr) -> Result<(SocketAddr, Socket), ListenError> {
    let bind = || -> std::io::Result<Socket> {
        let domain = Domain::for_address(address);
        let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        if address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        socket.bind(&address.into())?;
        socket.set_nonblocking(true)?;
        Ok(socket)
    };
    match bind() {
        Ok(socket) => Ok((address, socket)),
        Err(source) => Err(ListenError::Bind { address, source }),
    }
}
