//! Checks whether a write has its quorum.

use crate::replication::data_plane::DataPlane;
use crate::replication::pipeline::Settled;
use crate::replication::quorum::write::{Copies, Wanted};

/// Settles a write once W distinct nodes have each operation and DW have fsynced it, or when the time is up (`last`).
pub(crate) fn written(
    plane: &mut DataPlane,
    copies: &[Copies],
    wanted: Wanted,
    last: bool,
) -> Option<Settled> {
    let had = copies
        .iter()
        .filter_map(|copies| copies.short(plane, wanted));
    let Some((acked, fsynced)) = had.min() else {
        return Some(Settled::Stands);
    };
    if !last {
        return None;
    }
    for one in copies {
        plane.again.give_up(one);
    }
    let Wanted { w, dw, .. } = wanted;
    let unmet = if acked < w {
        format!("W={w} not met (acked {acked})")
    } else {
        format!("DW={dw} not met (fsynced {fsynced})")
    };
    Some(Settled::Error(format!(
        "NOQUORUM {unmet}; the write may still become visible"
    )))
}
