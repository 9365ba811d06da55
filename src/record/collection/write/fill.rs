//! Gives an empty collection many elements at once (a *fill*).
//!
//! A fill sorts the elements and appends them to their trees. Inserting them one by one would search both trees for
//! each, and miss the CPU cache in every search.

use crate::record::Kind;
use crate::record::collection::memory::packed::Base;
use crate::record::collection::memory::packed::leaf::Elements;
use crate::record::collection::{Brief, Collection, Element, ElementRef, ElementValue};
use crate::version::Mint;

/// Fewer elements are put one by one, which keeps them packed.
pub const FILL_MIN: usize = 65;

/// The elements of a fill, with one plain version each. Of two with one name, the later dot stays.
#[derive(Debug)]
pub struct Fill {
    kind: Kind,
    /// All elements while they come in order, as those of another collection do.
    tree: Elements,
    /// The place and the name of the last element in `tree`.
    last: Option<(u64, Brief)>,
    /// All elements from then on.
    unsorted: Vec<Element>,
    expected: usize,
    has_scores: bool,
}

impl Fill {
    pub fn new(kind: Kind, expected: usize) -> Self {
        Self {
            kind,
            tree: Elements::new(Base::new(kind)),
            last: None,
            unsorted: Vec::new(),
            expected,
            has_scores: kind == Kind::SortedSet,
        }
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Leaves out the index by score, for a copy that no command will read.
    pub fn omit_scores(&mut self) {
        self.has_scores = false;
    }

    #[inline]
    pub fn push(&mut self, element: Element) {
        if self.unsorted.is_empty() {
            let key = Some((element.prefix(), element.shared().clone()));
            if self.last < key {
                self.last = key;
                return self.tree.push_beyond(element, true);
            }
            self.unsorted.reserve_exact(self.expected);
            let tree = std::mem::replace(&mut self.tree, Elements::new(Base::new(self.kind)));
            self.unsorted
                .extend(tree.iter().map(ElementRef::to_element));
        }
        self.unsorted.push(element);
    }

    pub fn iter(&self) -> impl Iterator<Item = ElementRef<'_>> {
        self.tree.iter().chain(self.unsorted.iter().map(Into::into))
    }

    /// Adds a new element, and its dot to the clock of `collection`.
    #[inline]
    pub fn mint(
        &mut self,
        collection: &mut Collection,
        name: &[u8],
        value: ElementValue,
        mint: Mint,
    ) {
        collection.cover(mint);
        let prefix = collection.prefix(self.kind, name);
        self.push(Element::new(prefix, name.into(), mint.dot, value));
    }

    /// Gives the elements to a collection that [can take them](Collection::can_fill). Returns whether there were any.
    pub fn apply_to(self, collection: &mut Collection) -> bool {
        debug_assert!(collection.can_fill() && self.iter().all(|it| it.as_put().is_some()));
        let (kind, has_scores, elements) = (self.kind, self.has_scores, self.into_tree());
        if elements.is_empty() {
            return false;
        }
        collection.unpack();
        let is_tracked = collection.notes.is_tracking() || collection.index.is_kept();
        for element in &elements {
            collection.digest.toggle(element.dot());
            if let Some(name) = is_tracked.then(|| element.shared_name()) {
                collection.notes.note(kind, &name);
                if kind == Kind::SortedSet {
                    collection.index.note(&name, None);
                }
            }
        }
        let part = collection.part_mut(kind);
        part.elements = elements;
        if has_scores {
            part.index_scores();
        }
        true
    }

    fn into_tree(mut self) -> Elements {
        self.unsorted.sort_unstable_by(|one, other| {
            let by_name = || {
                one.name()
                    .cmp(other.name())
                    .then(other.dot().cmp(&one.dot()))
            };
            one.prefix().cmp(&other.prefix()).then_with(by_name)
        });
        self.unsorted
            .dedup_by(|next, kept| next.prefix() == kept.prefix() && next.name() == kept.name());
        for element in self.unsorted {
            self.tree.push_beyond(element, true);
        }
        self.tree
    }
}

impl Collection {
    /// Whether it has no element, in memory or on disk.
    pub fn can_fill(&self) -> bool {
        self.is_plain() && self.rest.is_none()
    }
}
