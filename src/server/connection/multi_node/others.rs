//! RING OTHERS: asks every other node for a report, all at once.

use super::replies::{Told, error};
use crate::commands::ring::{check_report, name};
use crate::node::replication::routing_table::NodeIndex;
use crate::replication::Question;
use crate::resp::OwnedArgv;
use crate::server::connection::Connection;

/// The timeout, unless the client has set one.
const TIMEOUT_MS: u64 = 2_000;

impl Connection {
    /// A map from each member's name to its reply, or to an error if it gave none.
    pub(super) async fn ask_others(&mut self, words: &[Box<[u8]>]) -> Told {
        let words = words.get(2..).unwrap_or_default();
        let call = OwnedArgv::from_words(words.iter().map(|word| &**word));
        if let Err(refusal) = check_report(&self.worker.node, &mut self.session, call.argv()) {
            return error(&refusal.to_string());
        }
        let (whom, view) = {
            let plane = self.worker.plane.borrow();
            (plane.whom(), std::sync::Arc::clone(&plane.view))
        };
        let others = whom.up.iter().filter(|to| **to != NodeIndex::ME);
        let question = |to: &NodeIndex| Question {
            to: *to,
            inner: false,
            words: words.to_vec(),
        };
        let questions: Vec<Question> = others.map(question).collect();
        let own = self.session.quorum.timeout_ms;
        self.session.quorum.timeout_ms = own.or(Some(TIMEOUT_MS));
        let replies = self.ask(&questions).await;
        self.session.quorum.timeout_ms = own;
        let asked = questions.iter().zip(replies).map(|(question, reply)| {
            let reply = reply.unwrap_or_else(|| error("ERR no answer in time"));
            (question.to, reply)
        });
        let down = whom.down.iter().map(|to| (*to, error("ERR unreachable")));
        let named = asked.chain(down).filter_map(|(to, reply)| {
            let known = view.node(to).filter(|known| !known.gone)?;
            Some([Told::Bulk(Some(name(known).into_bytes())), reply])
        });
        Told::Map(named.flatten().collect())
    }
}
