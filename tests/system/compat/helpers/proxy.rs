//! A proxy that interferes with a helper's writes, so that races and lost replies need no timing.

use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Mutex};

use redis::{Client, Cmd};

use crate::common::relay;

/// What happens to one PUTCTX or DELCTX.
#[derive(Clone)]
pub(super) enum Fault {
    /// Another client runs these commands first.
    Race(Vec<Cmd>),
    /// The same, but before the PEXPIRETIME that follows the helper's read.
    EarlyRace(Vec<Cmd>),
    /// The node runs the write, and the connection closes without the reply.
    LostReply,
    /// The node never gets the write, and the client gets this error.
    Error(&'static str),
}

type Faults = Mutex<VecDeque<Fault>>;

pub(super) struct Proxy {
    pub(super) port: u16,
    faults: Arc<Faults>,
}

impl Proxy {
    pub(super) fn start(node_port: u16) -> Self {
        let faults = Arc::<Faults>::default();
        let shared = Arc::clone(&faults);
        let port = relay::start(node_port, move |request, client, node| {
            interfere(request, client, node, &shared)
        });
        Self { port, faults }
    }

    /// Gives each of the next writes one fault.
    pub(super) fn inject(&self, faults: &[Fault]) {
        self.faults.lock().unwrap().extend(faults.iter().cloned());
    }

    pub(super) fn has_unused_faults(&self) -> bool {
        !self.faults.lock().unwrap().is_empty()
    }
}

fn interfere(
    request: &[u8],
    client: &mut TcpStream,
    node: &mut TcpStream,
    faults: &Faults,
) -> io::Result<()> {
    let text = String::from_utf8_lossy(request).to_uppercase();
    let is_write = text.contains("\nPUTCTX\r") || text.contains("\nDELCTX\r");
    let is_due = |fault: &mut Fault| match fault {
        Fault::EarlyRace(_) => text.contains("\nPEXPIRETIME\r"),
        _ => is_write,
    };
    let fault = faults.lock().unwrap().pop_front_if(is_due);
    match fault {
        None => node.write_all(request),
        Some(Fault::Race(commands) | Fault::EarlyRace(commands)) => {
            let mut other = Client::open(("127.0.0.1", node.peer_addr()?.port())).unwrap();
            for command in commands {
                command.exec(&mut other).unwrap();
            }
            node.write_all(request)
        }
        Some(Fault::LostReply) => {
            let mut other = TcpStream::connect(node.peer_addr()?)?;
            other.write_all(request)?;
            other.read_exact(&mut [0])?;
            client.shutdown(Shutdown::Both)
        }
        Some(Fault::Error(text)) => write!(client, "-{text}\r\n"),
    }
}
