//! A proxy in front of a node, in which a test decides what becomes of each request.

use std::io::{self, Read as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use super::server::free_port;

/// Starts the proxy and returns its port. `handle` gets each request, the client's socket and the node's. Replies of
/// the node pass unchanged. A client must send each request in one write of at most 4 kB.
pub(crate) fn start<H>(node_port: u16, handle: H) -> u16
where
    H: Fn(&[u8], &mut TcpStream, &mut TcpStream) -> io::Result<()> + Clone + Send + 'static,
{
    let port = free_port();
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let relay = move |mut client: TcpStream| {
        let mut node = TcpStream::connect(("127.0.0.1", node_port))?;
        let (mut from, mut to) = (node.try_clone()?, client.try_clone()?);
        thread::spawn(move || io::copy(&mut from, &mut to));
        let mut buffer = [0; 4096];
        while let length @ 1.. = client.read(&mut buffer)? {
            handle(&buffer[..length], &mut client, &mut node)?;
        }
        node.shutdown(Shutdown::Both)
    };
    thread::spawn(move || {
        for client in listener.incoming() {
            let relay = relay.clone();
            thread::spawn(move || relay(client?));
        }
    });
    port
}
