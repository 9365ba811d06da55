//! Read repair of large collections.
//!
//! Copies of large collections that have heard of more than ours. They do not come with the answer to a
//! read: what ours lacks is on its way already, most often, and whoever reads waits for it. What does
//! not come is sent for.

use crate::node::Place;
use crate::node::repair::anti_entropy::status::Demand;
use crate::replication::data_plane::Plane;
use crate::types::Database;
use crate::version::{Floor, History};

/// What is on its way has come by then, in microseconds; else the copies are compared.
const PATIENCE_US: u64 = 50_000;

/// See the module's head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ahead {
    pub(in crate::replication) database: Database,
    pub(in crate::replication) place: Place,
    pub(in crate::replication) key: Box<[u8]>,
    /// Of this the other copy has heard.
    pub(in crate::replication) heard: History,
    /// And so far it knows what was there before its first version.
    pub(in crate::replication) former: Floor,
    /// When it said so, in microseconds; `None`: it has been sent for.
    pub(in crate::replication) since_us: Option<u64>,
}

impl Ahead {
    /// Has our copy heard of all that by now?
    pub(in crate::replication) fn has_come(&mut self, plane: &Plane) -> bool {
        let node = &plane.node;
        let keyspace = &node.keyspace;
        let all = (&self.heard, &self.former);
        if keyspace.has_heard(self.database, self.place, &self.key, all) {
            return true;
        }
        let waited = |since: u64| node.mono_us().saturating_sub(since);
        if self
            .since_us
            .is_some_and(|since| waited(since) > PATIENCE_US)
        {
            self.since_us = None;
            // Too much waits for repair: then this comes with the next comparison.
            node.repairs.demand(Demand::Key(self.database, self.place));
        }
        false
    }
}
