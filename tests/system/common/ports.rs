//! Ports that no other test takes, in this process or another, even while their node is down.
//!
//! A test reserves a TCP port by holding the UDP port of the same number. `compat/node.py` does the same.

use std::cell::RefCell;
use std::hash::{BuildHasher as _, RandomState};
use std::net::{SocketAddr, UdpSocket};
use std::ops::Range;

use socket2::{Domain, Socket, Type};

use super::admission::admit;

/// A node's client, HTTP and peer ports, relative to the first.
const OFFSETS: [u16; 3] = [0, 2_000, 10_000];

/// With the offsets, these give three disjoint ranges below the ephemeral ports. So one reservation covers all three.
const CLIENT_PORTS: Range<u16> = 10_000..12_000;

thread_local! {
    static RESERVED: RefCell<Vec<UdpSocket>> = const { RefCell::new(Vec::new()) };
}

/// Reserves the ports of one node until this thread ends, and returns the client port.
pub(crate) fn free_port() -> u16 {
    free_ports(1)
}

/// Like [`free_port`], for nodes with consecutive ports. Returns the first.
pub(crate) fn free_ports(count: u16) -> u16 {
    admit();
    let choices = u64::from(CLIENT_PORTS.end - CLIENT_PORTS.start - count);
    (0..1_000)
        .map(|_| CLIENT_PORTS.start + (RandomState::new().hash_one(()) % choices) as u16)
        .find(|first| reserve(*first..first + count))
        .expect("no free port")
}

fn reserve(ports: Range<u16>) -> bool {
    let one = |port: u16| {
        let reservation = UdpSocket::bind(("127.0.0.1", port)).ok()?;
        let is_free = |offset: &u16| can_bind(port + offset);
        OFFSETS.iter().all(is_free).then_some(reservation)
    };
    let Some(all) = ports.map(one).collect::<Option<Vec<_>>>() else {
        return false;
    };
    RESERVED.with_borrow_mut(|reserved| reserved.extend(all));
    true
}

/// The probe does not listen: a child that another test is spawning holds a copy of it for a moment.
fn can_bind(port: u16) -> bool {
    let probe = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    probe.set_reuse_address(true).unwrap();
    probe
        .bind(&SocketAddr::from(([127, 0, 0, 1], port)).into())
        .is_ok()
}

#[test]
fn a_reserved_port_is_not_given_out_again() {
    let first = free_ports(3);
    assert!((first..first + 3).all(|port| !reserve(port..port + 1)));
}
