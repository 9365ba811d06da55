//! Appends to a long strong string, which intents and replicas get as patches.

use std::cell::RefCell;

use crate::env::net::simulated::Host;
use crate::sim::application::Run;
use crate::sim::history::Ended;
use crate::sim::operate::present;

const KEY: &str = "strong:journal";

/// The appended entries begin at this offset.
const START: usize = 17_000;

/// How each append has ended, by the text that it appends.
pub(super) struct Journal(RefCell<Vec<(String, Ended)>>);

impl Journal {
    pub(super) async fn create(run: &Run) -> Self {
        run.must(&format!("SETRANGE {KEY} {} .", START - 1)).await;
        Self(RefCell::default())
    }

    pub(super) async fn append(&self, run: &Run, node: Host) {
        let entry = format!("<{}>", run.next_id());
        let response = run.send(node, &format!("APPEND {KEY} {entry}")).await;
        self.0.borrow_mut().push((entry, response.ended()));
    }

    pub(super) async fn check(&self, run: &Run) {
        let has_all = async || {
            let node = *run.pick(&present(&run.cluster.machines));
            let text = run
                .send(node, &format!("GETRANGE {KEY} {START} -1"))
                .await
                .text();
            for (entry, ended) in self.0.borrow().iter() {
                let allowed = usize::from(*ended == Ended::Acknowledged)
                    ..=usize::from(*ended != Ended::Refused);
                if !allowed.contains(&text.matches(entry.as_str()).count()) {
                    return Err(format!("{entry} is {ended:?}: {text}"));
                }
            }
            Ok(())
        };
        run.eventually("each append takes effect once", has_all)
            .await;
    }
}
