//! The on-disk format of a node's cluster state, version 1. It is frozen:
//! `tests/fixtures/membership_v1.hex` must always decode.
//!
//! ```text
//!   format 1 | cluster 16 | node 16 | count, items in the order of their keys
//! ```
//!
//! Gossip persists the state (`Effect::Persist`) before it sends anything that depends on it.
//! Otherwise a restarted node could announce different content under the same number.
//!
//! As in messages, a later version may add kinds of items and trailing fields, which this version
//! skips after a downgrade. In a version 1 file they are errors, because skipping a damaged layout
//! would lose it silently.

use super::codec::{CodecError, put_id, put_item, read_id, read_item};
use super::facts::{LAYOUTS_KEPT, MAX_FACTS};
use super::member::MAX_MEMBERS;
use super::state::{Outcome, State};
use crate::types::{ClusterId, NodeId};
use crate::version::wire::{Reader, put_varint};

const FORMAT: u8 = 1;

/// A node's saved cluster state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Persisted {
    /// The cluster it belongs to.
    pub cluster: ClusterId,
    /// The node itself.
    pub node: NodeId,
    /// Members, facts and layouts.
    pub state: State,
}

impl Persisted {
    /// Encodes the state.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        put_id(&mut out, self.cluster.0);
        put_id(&mut out, self.node.0);
        put_varint(&mut out, self.state.fingerprints().len() as u64);
        for item in self.state.items() {
            put_item(&mut out, &item);
        }
        out
    }

    /// Decodes the state from untrusted bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut reader = Reader::new(bytes);
        let format = reader.byte()?;
        if format < FORMAT {
            return Err(CodecError::UnknownFormat(format));
        }
        let later = format > FORMAT;
        let cluster = ClusterId(read_id(&mut reader)?);
        let node = NodeId(read_id(&mut reader)?);
        let count = reader.varint()?;
        if count > (MAX_MEMBERS + MAX_FACTS + LAYOUTS_KEPT) as u64 {
            return Err(CodecError::TooLarge);
        }
        let mut state = State::default();
        for _ in 0..count {
            let item = match read_item(&mut reader)? {
                None if later => continue,
                item => item.ok_or(CodecError::Unknown)?,
            };
            let last = state.fingerprints().last_key_value();
            if last.is_some_and(|(last, _)| *last >= item.key()) {
                return Err(CodecError::NotCanonical);
            }
            if state.merge_item(item) != Outcome::Changed {
                return Err(CodecError::TooLarge);
            }
        }
        // The count differs if the file has too many layouts, since merging drops the oldest.
        let is_whole = reader.is_empty() && state.fingerprints().len() as u64 == count;
        if !is_whole && !later {
            return Err(CodecError::NotCanonical);
        }
        Ok(Self {
            cluster,
            node,
            state,
        })
    }
}
