//! Writes many elements in one call. A new collection takes them as a fill (`record/collection/write/fill.rs`).
//!
//! A *fill* sorts the elements once and builds the tree from them, instead of searching it for each.

use super::Change;
use crate::record::collection::{FILL_MIN, Fill, Value};

impl Change<'_, '_> {
    /// Like [`Self::put`] for each element. Each gets its own dot, in this order. Only the TTL may change afterwards.
    pub(crate) fn put_all<'n>(
        &mut self,
        elements: impl ExactSizeIterator<Item = (&'n [u8], Value)>,
    ) {
        // It needs many elements, and a collection that this write has created and not changed yet. A fill cannot give
        // its elements an earlier timestamp (`backdated`).
        let fills = elements.len() >= FILL_MIN
            && self.begun
            && !self.touched
            && self.locked.backdated.is_none()
            && self.collection().can_fill();
        if !fills {
            for (name, value) in elements {
                self.put(name, value);
            }
            return;
        }
        let kind = self.kind;
        let mut fill = Fill::new(self.kind, elements.len());
        // A transaction's dry run keeps only the delta, so it needs no index by score.
        if self.locked.stage.command.captured.is_some() {
            fill.omit_scores();
        }
        for (name, value) in elements {
            let mint = self.mint();
            fill.push(self.parts().0.mint_element(kind, name, value, mint));
        }
        self.parts().0.fill(fill);
        self.is_filled = true;
    }
}
