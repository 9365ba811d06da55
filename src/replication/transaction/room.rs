//! Admits a transaction's writes by what they add to the seat's disk. A short effect can rewrite a long value.
//!
//! An *effect* is a transaction's change to one key. For example, EXPIRE takes a few bytes, but stores the whole value
//! again as a new version.

use crate::engine::Locked;
use crate::engine::transaction::select;
use crate::node::Node;
use crate::protocol::transaction::effect::{Effect, Operation};
use crate::protocol::transaction::message::Step;

/// Checks a step that is about to write. Its keys are loaded. The error is the client's reply.
pub(super) fn check(node: &Node, keys: &mut Locked<'_>, step: &Step) -> Result<(), String> {
    // Except in a one-phase commit, the writes are stored twice: in the partition's ledger, and then in their keys.
    let (writes, copies) = match step {
        Step::Commit { writes } | Step::Write { writes, .. } => (writes, 1),
        Step::Prepare { writes, .. }
        | Step::PrepareFlushAndWrites { writes, .. }
        | Step::LockAndPrepare { writes, .. } => (writes, 2),
        Step::Record { proposal } => (&proposal.writes, 2),
        _ => return Ok(()),
    };
    let added = |it: &Effect| it.bytes() + rewritten_bytes(keys, it);
    let bytes: usize = writes.effects.iter().map(added).sum();
    node.engine().disk_room(keys.batch).check(copies * bytes)
}

/// The length of the stored values to which an effect gives a new version.
fn rewritten_bytes(keys: &mut Locked<'_>, effect: &Effect) -> usize {
    // No old value survives, and the caller counts the new one.
    if effect.replaces() {
        return 0;
    }
    let key = select(keys, &effect.key);
    // One request covers all fields of the effect, so its result is kept.
    let mut are_fields_cold = None;
    let each = effect.operations.iter().map(|operation| match operation {
        // The whole string is stored again, and a piece may extend it.
        Operation::Patch { .. } | Operation::Edit { .. } => {
            operation.edit(keys.inspector().record_len(key)).length
        }
        Operation::Expire { .. } | Operation::Touch => keys.inspector().record_len(key),
        // The effect does not carry the field's value, so the stored one is written again.
        Operation::ExpireField {
            name, value: None, ..
        } => {
            // The step is checked again after it has loaded the fields.
            let mut request_fields = || {
                keys.loads()
                    .request_cells(key, effect.elements().into_iter())
            };
            if *are_fields_cold.get_or_insert_with(|| request_fields().is_pending()) {
                return 0;
            }
            let hash = keys.hash(key).ok().flatten();
            hash.and_then(|it| it.get(name)).map_or(0, <[u8]>::len)
        }
        _ => 0,
    });
    each.sum()
}
