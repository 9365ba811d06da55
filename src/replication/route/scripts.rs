//! Routes scripts that are called by their SHA-1.
//!
//! A client cannot resend a script in the middle of a pipeline or transaction. So its node caches the script, and sends
//! it to the node that will run it.

use super::{Router, What};
use crate::commands::{is_script, named_script, queued};
use crate::node::replication::routing_table::NodeIndex;
use crate::replication::codec::transaction::PLAIN;
use crate::replication::codec::{CommandItem, LOCAL};
use crate::resp::Argv;
use crate::session::Session;

/// The name and permissions of the session's user, if the node that runs this must check a script's calls.
#[inline]
pub(super) fn user_for_scripts(session: &Session, what: &What<'_>) -> Option<Vec<u8>> {
    let user = session.login.restricted.as_ref()?;
    let has_script = match what {
        What::Command(command, _) => is_script(command),
        What::Unit => queued(session).any(|(command, _)| is_script(command)),
    };
    has_script.then(|| [user.name.as_bytes(), &user.describe_permissions()].join(&b' '))
}

impl Router<'_> {
    /// Sends `to` the scripts of a request that is about to be forwarded there.
    pub(super) fn send_scripts(&mut self, session: &Session, to: NodeIndex, what: &What<'_>) {
        match what {
            What::Command(_, argv) => self.send_script(to, *argv),
            What::Unit => {
                let queued = session.queue.iter().flat_map(|queue| &queue.commands);
                queued.for_each(|words| self.send_script(to, words.argv()));
            }
        }
    }

    /// Sends a script once per connection, because it may be large and called thousands of times a second.
    fn send_script(&mut self, to: NodeIndex, argv: Argv<'_>) {
        let scripts = &self.plane.node.scripts;
        let flushes = scripts.flushes();
        let Some((name, text)) = named_script(scripts, argv) else {
            return;
        };
        let link = self.plane.link(to);
        if link.scripts.insert((flushes, name)) {
            let item = CommandItem {
                flags: LOCAL,
                ..PLAIN
            };
            let words: [&[u8]; 3] = [b"SCRIPT", b"LOAD", &text];
            link.tell(&item, words.into_iter());
        }
    }
}
