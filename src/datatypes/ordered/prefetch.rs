//! Batched prefetching. Descends towards several items together, one level at a time, and prefetches what the next step
//! reads. The cache misses of all items then overlap.

use smallvec::SmallVec;

use super::Packing;
use super::node::Node;
use super::search::Search;
use crate::types::fetch_all;

/// See [`Ordered::prefetch`](super::Ordered::prefetch).
pub(super) fn prefetch<'a, P: Packing>(
    root: &'a Node<P>,
    prefixes: impl Iterator<Item = u64>,
    will_remove: bool,
    mut found: impl FnMut(P::Item<'a>),
) {
    let all = prefixes.map(|prefix| (Search::new(prefix, b""), root));
    let mut all: SmallVec<_, 32> = all.collect();
    while let Some((_, Node::Inner(first))) = all.first() {
        // Higher nodes are few, and probably cached.
        if matches!(first.children.first(), Some(Node::Leaf(_))) {
            fetch_inner(&all);
        }
        for (target, node) in &mut all {
            if let Node::Inner(inner) = node {
                // This is the last child that may have the prefix.
                let at = inner.separators.with(target.prefix);
                target.enter(&inner.separators, at);
                *node = inner.child(at);
                fetch_all(std::slice::from_ref(*node));
            }
        }
    }
    let leaves = all.iter().filter_map(|&(target, node)| match node {
        Node::Leaf(leaf) => Some((target.prefix, target.share(leaf), leaf)),
        Node::Inner(_) => None,
    });
    for (_, share, leaf) in leaves.clone() {
        leaf.fetch_near(share);
    }
    for (wanted, share, leaf) in leaves {
        let at = leaf.search(share, |item| P::prefix(item).cmp(&wanted));
        if let Some(item) = at.ok().and_then(|slot| leaf.get(slot)) {
            found(item);
        }
        let (Ok(slot) | Err(slot)) = at;
        if will_remove || at.is_err() {
            leaf.fetch_behind(slot);
        }
    }
}

fn fetch_inner<P: Packing>(all: &[(Search<'_>, &Node<P>)]) {
    let inner = all.iter().filter_map(|(_, node)| match node {
        Node::Inner(inner) => Some(&**inner),
        Node::Leaf(_) => None,
    });
    for inner in inner.clone() {
        fetch_all(std::slice::from_ref(inner));
    }
    inner.for_each(|inner| inner.separators.fetch());
}
