//! The losses of data that a catch-up (`protocol::snapshot`) must still count against W.
//!
//! A write is on W nodes, and one of them can be a fallback that holds it as a hint. If another loses its data, neither
//! its rebuild nor its replacement reads that hint. So the write can stay on fewer than W nodes, until a catch-up of
//! all members *settles* the loss.
//!
//! ```text
//!   loss/<node>     open: the member has lost its data
//!                   empty: that is settled
//!                   closed: the member was declared lost, and that is settled
//! ```

use bytes::Bytes;

use super::member::{MemberEntry, Status};
use super::state::State;
use crate::types::{Hlc, NodeId};

/// A loss that is not settled.
#[derive(Clone, Debug)]
pub struct Loss {
    /// The name of the member.
    pub member: String,
    /// The name and the value of the fact that settles it.
    pub settlement: (Bytes, Bytes),
    /// The timestamp for that fact. It wins over this loss, and loses to a later one.
    pub hlc: Hlc,
}

fn name_of(member: NodeId) -> Bytes {
    format!("loss/{member}").into()
}

/// The fact that a member has lost its data.
pub fn loss_fact(member: NodeId) -> (Bytes, Bytes) {
    (name_of(member), Bytes::from_static(b"open"))
}

pub fn unsettled(state: &State) -> Vec<Loss> {
    let loss_of = |member: &MemberEntry| {
        let is_lost = member.status == Status::Lost && member.has_started();
        let settled = Bytes::from_static(if is_lost { b"closed" } else { b"" });
        let name = name_of(member.id);
        let fact = state.facts().register(&name);
        (fact.map_or_default(|it| &*it.value) != settled).then(|| Loss {
            member: member.name.clone(),
            settlement: (name, settled),
            hlc: fact.map_or_default(|it| it.stamp.0).next(),
        })
    };
    state.members().iter().filter_map(loss_of).collect()
}
