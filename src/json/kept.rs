//! An outline that outlives its command, and follows the changes of its document.
//!
//! It keeps a copy of the text, and finds a change by comparing the two. That is tens of times faster than a scan, and
//! works whoever has changed the document. It then scans only the children around the change.

use std::ops::Range;
use std::sync::Arc;

use super::outline::{Item, Outline, Places, Scanner, ValueSpan};
use super::{Budget, TEXT_BYTES_MAX, VALUES_MAX};
use crate::types::{common_prefix, common_suffix};

#[derive(Debug)]
pub struct KeptOutline {
    text: Vec<u8>,
    places: Arc<Places>,
}

/// Consecutive children of one container.
struct Run {
    container: usize,
    is_object: bool,
    /// Their positions, with those of their descendants.
    positions: Range<usize>,
    bytes: Range<usize>,
}

impl KeptOutline {
    pub fn of(outline: &Outline<'_>) -> Self {
        Self {
            text: outline.text.to_vec(),
            places: Arc::clone(&outline.places),
        }
    }

    /// The `depth` of its [scan](Outline::scan).
    pub fn depth(&self) -> usize {
        self.places.depth
    }

    pub fn bytes(&self) -> usize {
        self.text.capacity() + self.places.spans.capacity() * size_of::<ValueSpan>()
    }

    /// `text` must be the last that it has followed.
    pub fn outline<'t>(&self, text: &'t [u8]) -> Outline<'t> {
        debug_assert!(text == self.text, "the document has changed");
        let places = Arc::clone(&self.places);
        Outline { text, places }
    }

    /// Becomes what a scan of this text would give. `None`: only that scan can tell.
    pub fn follow(mut self, text: &[u8], budget: &mut Budget) -> Option<Self> {
        let start = common_prefix(&self.text, text);
        if start == text.len().max(self.text.len()) {
            return Some(self);
        }
        let tail = common_suffix(self.text.split_at(start).1, text.split_at(start).1);
        let changed = start..self.text.len() - tail;
        let mut runs = runs_around(self.outline(&self.text).root(), &changed);
        // An inserted child can begin like its neighbour, and then only seems to be a change within that.
        let (run, new) = loop {
            let run = runs.pop().filter(|_| text.len() <= TEXT_BYTES_MAX)?;
            let bytes = run.bytes.start..run.bytes.end + text.len() - self.text.len();
            let (before_end, _) = text.split_at(bytes.end);
            let scanner = Scanner::new(before_end, self.depth(), budget);
            if let Some(new) = scanner.children(bytes.start, run.is_object, runs.len() + 1) {
                break (run, new);
            }
        };
        let scanner = Scanner::new(self.text.split_at(run.bytes.end).0, 0, budget);
        let old = scanner.children(run.bytes.start, run.is_object, runs.len() + 1)?;
        let places = Arc::make_mut(&mut self.places);
        places.values =
            Some(places.values + new.values - old.values).filter(|it| *it <= VALUES_MAX)?;
        let more_bytes = text.len().wrapping_sub(self.text.len()) as u32;
        let containers = runs.iter().chain([&run]).map(|it| it.container);
        replace_spans(
            &mut places.spans,
            run.positions.clone(),
            new.spans,
            containers,
            more_bytes,
        );
        self.text
            .reserve_exact(text.len().saturating_sub(self.text.len()));
        let added = text
            .get(start..text.len() - tail)
            .expect("the two ends do not overlap");
        self.text.splice(changed, added.iter().copied());
        Some(self)
    }
}

/// For each container around the changed bytes, from the root inwards, the children that have those bytes.
fn runs_around(mut container: Item<'_, '_>, changed: &Range<usize>) -> Vec<Run> {
    let mut runs = Vec::new();
    while container.range().start < changed.start && changed.end < container.range().end {
        let mut first = None;
        let last = container.children().find(|child| {
            if child.outer_range().start <= changed.start {
                first = Some(*child);
            }
            child.range().end >= changed.end
        });
        let Some((first, last)) = first.zip(last) else {
            break;
        };
        runs.push(Run {
            container: container.position,
            is_object: container.is_object(),
            positions: first.position..last.place.next as usize,
            bytes: first.outer_range().start..last.range().end,
        });
        container = first;
    }
    runs
}

/// Puts the spans of new children in place of the old ones. `more_bytes` wraps if the text has become shorter.
fn replace_spans(
    spans: &mut Vec<ValueSpan>,
    old: Range<usize>,
    new: Vec<ValueSpan>,
    containers: impl Iterator<Item = usize>,
    more_bytes: u32,
) {
    let more_spans = new.len().wrapping_sub(old.len()) as u32;
    let lengthen = |span: &mut ValueSpan| {
        span.end = span.end.wrapping_add(more_bytes);
        span.next = span.next.wrapping_add(more_spans);
    };
    for container in containers {
        lengthen(spans.get_mut(container).expect("it precedes its children"));
    }
    if (more_bytes, more_spans) != (0, 0) {
        for later in spans.split_at_mut(old.end).1 {
            later.name = later.name.wrapping_add(more_bytes);
            later.start = later.start.wrapping_add(more_bytes);
            lengthen(later);
        }
    }
    let first = old.start as u32;
    spans.splice(
        old,
        new.into_iter().map(|it| ValueSpan {
            next: first + it.next,
            ..it
        }),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every cut, with each insertion, at each depth. Most results are no JSON.
    #[test]
    fn following_a_change_gives_what_a_scan_gives() {
        let old = r#"{"a":[{"n":1},{"n":2,"s":"é"},[]],"b":{"c":10},"d":null}"#.as_bytes();
        let inserted = [
            "",
            "1",
            ",",
            "\"",
            "]",
            ",[1,[2]]",
            r#"3},{"n":"#,
            r#""x":{"y":1},"#,
        ];
        let (budget, mut followed) = (&mut Budget::default(), 0);
        let cuts =
            (0..=old.len()).flat_map(|start| (start..=old.len()).map(move |end| (start, end)));
        for ((start, end), depth) in cuts.zip((0..4).cycle()) {
            for part in inserted {
                let new = [&old[..start], part.as_bytes(), &old[end..]].concat();
                let kept = KeptOutline::of(&Outline::scan(old, depth, budget).unwrap());
                if let Some(kept) = kept.follow(&new, budget) {
                    let scanned = Outline::scan(&new, depth, budget).map(|it| it.places);
                    assert_eq!(Some(kept.places), scanned, "{}", new.escape_ascii());
                    assert_eq!(kept.text, new);
                    followed += 1;
                }
            }
        }
        assert!(followed > 200, "{followed}");
    }

    #[test]
    fn ordinary_edits_need_no_full_scan() {
        let budget = &mut Budget::default();
        let first = Outline::scan(br#"{"n":9,"l":[{"i":1}]}"#, 3, budget).unwrap();
        let mut kept = KeptOutline::of(&first);
        for text in [
            r#"{"n":10,"l":[{"i":1}]}"#,
            r#"{"n":10,"l":[{"i":1},{"i":2}]}"#,
            r#"{"n":10,"l":[{"i":0},{"i":1},{"i":2}]}"#,
            r#"{"l":[{"i":0},{"i":1},{"i":2}]}"#,
            r#"{"l":[]}"#,
            r#"{"l":[5]}"#,
        ] {
            kept = kept.follow(text.as_bytes(), budget).expect(text);
        }
    }

    #[test]
    fn a_change_must_keep_the_limit_on_nesting() {
        let budget = &mut Budget::default();
        for (levels, is_sound) in [(125, true), (126, false)] {
            let kept = KeptOutline::of(&Outline::scan(b"[[0]]", 2, budget).unwrap());
            let deeper = format!("[[{}0{}]]", "[".repeat(levels), "]".repeat(levels));
            assert_eq!(kept.follow(deeper.as_bytes(), budget).is_some(), is_sound);
        }
    }
}
