//! The outlines of long JSON documents that commands have used, so that the next command need not scan the text.
//!
//! Each outline is checked against the version or the text of its document, so no write needs to know of them.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::engine::memory::headroom::check_copy;
use crate::json::{Budget, KeptOutline, Outline};
use crate::types::threshold::Threshold;
use crate::types::{Database, Token};
use crate::version::Dot;

/// A shorter text is scanned in a few microseconds.
const LONG_BYTES: usize = 4 << 10;

/// The memory of all outlines, with their copies of the texts.
const KEPT_BYTES: usize = 16 << 20;

/// Which document a text is.
#[derive(Clone, Copy, Debug)]
pub struct DocumentId {
    pub key: (Token, Database),
    /// `None` if the text is not that of one stored version.
    pub version: Option<Dot>,
}

#[derive(Debug, Default)]
pub struct Outlines(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    all: BTreeMap<(Token, Database), (Option<Dot>, KeptOutline)>,
    bytes: usize,
}

impl Outlines {
    pub fn keeps(text_bytes: usize) -> bool {
        Threshold::OutlinedBytes.is_reached(text_bytes, LONG_BYTES) && text_bytes < KEPT_BYTES
    }

    /// Like [`Outline::scan`], but the result may be deeper.
    pub fn scan<'t>(
        &self,
        id: DocumentId,
        text: &'t [u8],
        depth: usize,
        budget: &mut Budget,
    ) -> Option<Outline<'t>> {
        // The outline leaves the map meanwhile, so that other documents do not wait for this one.
        let earlier = self.0.lock().remove(id.key);
        let current = match earlier.filter(|(_, kept)| kept.depth() >= depth) {
            Some((version, kept)) if version.is_some() && version == id.version => Some(kept),
            earlier => earlier.and_then(|(_, kept)| kept.follow(text, budget)),
        };
        let (outline, kept) = if let Some(kept) = current {
            (kept.outline(text), Some(kept))
        } else {
            let outline = Outline::scan(text, depth, budget)?;
            let kept = check_copy(text.len())
                .ok()
                .map(|()| KeptOutline::of(&outline));
            (outline, kept)
        };
        if let Some(kept) = kept.filter(|it| it.bytes() <= KEPT_BYTES) {
            self.0.lock().insert(id, kept);
        }
        Some(outline)
    }
}

impl Kept {
    fn remove(&mut self, key: (Token, Database)) -> Option<(Option<Dot>, KeptOutline)> {
        let found = self.all.remove(&key)?;
        self.bytes -= found.1.bytes();
        Some(found)
    }

    fn insert(&mut self, id: DocumentId, kept: KeptOutline) {
        // A transaction may have used its copy of the document at the same time.
        self.remove(id.key);
        self.bytes += kept.bytes();
        while self.bytes > KEPT_BYTES {
            // Keys are ordered by a hash, so the next one is a random choice.
            let victim = self.all.range(id.key..).chain(&self.all).next();
            self.remove(*victim.expect("one outline alone fits").0);
        }
        self.all.insert(id.key, (id.version, kept));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outlines_stay_within_their_memory() {
        let outlines = Outlines::default();
        let text = format!("[\"{}\"]", "x".repeat(KEPT_BYTES / 4));
        for number in 0..5 {
            let id = DocumentId {
                key: (Token(number), Database(0)),
                version: None,
            };
            let outline = outlines.scan(id, text.as_bytes(), 1, &mut Budget::default());
            assert!(outline.is_some() && outlines.0.lock().all.contains_key(&id.key));
        }
        let kept = outlines.0.lock();
        assert!(kept.all.len() == 3 && kept.bytes <= KEPT_BYTES);
    }
}
