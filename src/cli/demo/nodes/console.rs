//! The HTTP ports of the demo's nodes.

use std::net::TcpListener;

use super::Nodes;

/// The default HTTP port for this client port, or any free one if that is taken.
pub(super) fn free_http_port(client_port: u16) -> u16 {
    let free = |port: u16| TcpListener::bind(("127.0.0.1", port)).and_then(|it| it.local_addr());
    let address = free(client_port.saturating_add(2_000)).or_else(|_| free(0));
    address.map_or(0, |address| address.port())
}

impl Nodes {
    /// The address of the first node's console.
    pub(in crate::cli::demo) fn console(&self) -> String {
        let port = self.all.first().map_or(0, |node| node.http_port);
        format!("http://127.0.0.1:{port}/")
    }
}
