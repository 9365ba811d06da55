//! Replays entries whose actor was recorded in a lost part of the log.
//!
//! Actors whose line of the table stood in a part of the log that is lost. Entries go by its place: without a name
//! there all later actors would take the place of another one, and two writes one name.

use std::collections::BTreeSet;

use siphasher::sip::SipHasher13;

use super::Replay;
use crate::protocol::hints::{self, Entry};
use crate::record;
use crate::record::collection::delta::Delta;
use crate::types::{Actor, ActorIndex};
use crate::version::History;

/// Places in the table of actors that belong to nobody known.
#[derive(Debug, Default)]
pub(super) struct Nameless {
    places: BTreeSet<ActorIndex>,
    /// Something of the log before what is read now is lost.
    is_possible: bool,
}

impl Replay {
    /// What comes now stood in the log when a part of it was lost, or did not.
    pub(in crate::node::storage) fn has_gaps(&mut self, gaps: bool) {
        self.nameless.is_possible = gaps;
    }

    /// An actor has this place.
    pub(super) fn meet(&mut self, index: ActorIndex, actor: Actor) {
        self.name_all_before(index);
        self.actors.intern(actor);
    }

    /// Who stood there and is gone gets a name, the same at each start. A node on its own goes by it: nobody else
    /// knows another one.
    fn name_all_before(&mut self, index: ActorIndex) {
        while self.actors.len() < index.0 as usize {
            let place = (self.actors.len() as u32).to_le_bytes();
            let name = SipHasher13::new_with_key(&self.name_key).hash(&place);
            let (lost, _) = self.actors.intern(Actor(name));
            if !self.alone {
                self.nameless.places.insert(lost);
            }
        }
    }

    /// Does a record tell of somebody whose name is lost? Then it is lost with it: others know it by that name.
    #[inline]
    pub(super) fn is_lost(&mut self, record: &[u8]) -> bool {
        self.nameless.is_possible
            && record::decode(record).is_ok_and(|record| self.is_nameless(record.history()))
    }

    /// Does the entry of a hint?
    pub(super) fn is_lost_hint(&mut self, entry: &[u8]) -> bool {
        if !self.nameless.is_possible {
            return false;
        }
        match hints::decode_entry(entry) {
            Ok(Entry::Kept { hint, .. } | Entry::Added { hint, .. }) if hint.is_delta => {
                Delta::decode(&hint.record).is_ok_and(|delta| self.is_nameless(&delta.history))
            }
            Ok(Entry::Kept { hint, .. } | Entry::Added { hint, .. }) => self.is_lost(&hint.record),
            _ => false,
        }
    }

    /// Does a history?
    pub(super) fn is_nameless(&mut self, history: &History) -> bool {
        if !self.nameless.is_possible {
            return false;
        }
        let last = history.iter().map(|(actor, _)| actor).max();
        if let Some(ActorIndex(last)) = last {
            self.name_all_before(ActorIndex(last + 1));
        }
        let places = &self.nameless.places;
        history.iter().any(|(actor, _)| places.contains(&actor))
    }
}
