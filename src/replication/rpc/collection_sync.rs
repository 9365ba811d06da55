//! Serves collection sync requests. See [`crate::protocol::collection_sync`].
//!
//! Two owners repair a large collection without sending all of it. One asks for the other's causal history, compares
//! hashes of ranges of elements, and sends the elements that differ. This is the side that answers.

use super::{Raw, SyncCells};
use crate::node::repair::collection_sync::SyncView;
use crate::node::storage::DiskEngine;
use crate::node::{Absorbed, Locked, Node};
use crate::protocol::collection_sync::{
    Answer, BadCells, Question, compare, decode_question, encode_answer, take_name,
};
use crate::resp::Reply;
use crate::types::{Actor, ActorIndex};

/// Answers a sync request. If its key must be loaded first, selects its database and returns the key.
pub(super) fn answer(
    node: &Node,
    locked: &mut Locked<'_>,
    body: &[u8],
    reply: &mut Reply<'_>,
) -> Option<Box<[u8]>> {
    // The request names actors by ID, and this node's records name them by index.
    let mut intern = |actor: Actor| -> Option<ActorIndex> { node.intern_actor(actor).ok() };
    let asked = take_name(body).and_then(|of| Ok((of, decode_question(body, &mut intern)?)));
    let ((database, key), question) = match asked {
        Ok(asked) => asked,
        Err(error) => {
            reply.error(&format!("ERR {error}"));
            return None;
        }
    };
    let partition = node.keyspace.partition_of(key);
    let is_protected =
        |it: &DiskEngine| it.may_merge_protected(partition, database, key, body.len());
    // Only `Take` writes, so only it needs room.
    if let Question::Take { .. } = question
        && let Err(refused) = node.may_merge(body.len(), locked.stage)
        && !node.durable.as_deref().is_some_and(is_protected)
    {
        reply.error(refused);
        return None;
    }
    locked.database = database;
    locked.lock_one(key);
    if locked.request_whole(key).is_pending() {
        return Some(key.into());
    }
    match answer_question(node, locked, key, question) {
        Ok(answer) => {
            let (mut out, actors) = (Vec::new(), node.keyspace.actors.lock());
            encode_answer(answer, actors.entries(), &mut out);
            SyncCells::reply(&Raw(out), reply);
        }
        Err(error) => reply.error(&format!("ERR {error}")),
    }
    None
}

/// Answers for a key that is locked and loaded. `Look` gets its history, and `Compare` compares ranges of elements.
/// `Take` merges the elements in `delta`, unless this node has not seen all of `base`, on which they depend.
fn answer_question(
    node: &Node,
    locked: &mut Locked<'_>,
    key: &[u8],
    question: Question,
) -> Result<Answer, BadCells> {
    let place = node.keyspace.place(key);
    Ok(match question {
        Question::Look => Answer::Heard(SyncView(locked).heard(place, key)),
        Question::Compare { within, stretches } => {
            let actors = node.keyspace.actors.lock().entries().to_vec();
            let view = SyncView(locked);
            compare(&view.cells(place, key), &within, &stretches, &actors)
        }
        Question::Take { base, delta } => {
            let taken = locked.take_cells(place, key, (&base, delta));
            match taken.map_err(|_| BadCells::Malformed)? {
                Some(Absorbed::Known | Absorbed::Changed { .. }) => Answer::Taken(true),
                // Nothing was merged: elements are not loaded, or this node has not seen `base`.
                Some(Absorbed::Cold) | None => Answer::Taken(false),
            }
        }
    })
}
