//! Estimates what a discarded index would take now, so that it is built again only when it may fit.
//!
//! A sample of its rows, the *witnesses*, stands for all. The estimate falls as their keys shrink, expire or are
//! deleted.

use super::local_index::LocalIndex;
use super::reader::{Content, KeyCopy, Reader};
use crate::search::{SampledRow, Schema, Shortage};
use crate::types::Hlc;

/// The size of the sample. With it, the estimate is within about a tenth.
const WITNESSES: usize = 64;

/// What is kept of a discarded index.
pub(super) struct Remains {
    /// What the index took when it was discarded.
    bytes: u64,
    witnesses: Vec<Witness>,
    obstacle: Option<Obstacle>,
}

struct Witness {
    /// Its state is that of the last measurement.
    row: SampledRow,
    /// How many times the sample has picked this row.
    weight: usize,
    size_now: usize,
}

/// A document whose row alone had no room.
pub(super) struct Obstacle {
    key: Box<[u8]>,
    written: Option<Hlc>,
    shortage: Shortage,
}

impl Obstacle {
    pub(super) fn new(copy: &KeyCopy, shortage: Shortage) -> Self {
        Self {
            key: copy.key.clone(),
            written: copy.written(),
            shortage,
        }
    }
}

pub(super) enum Estimate {
    Bytes(u64),
    /// The obstacle has not changed, or cannot be read.
    Blocked,
    /// The obstacle's row was built again, and still has no room.
    Failed,
}

impl Remains {
    pub(super) fn new(index: &LocalIndex, obstacle: Option<Obstacle>) -> Self {
        let rows = index.read().cross_section(WITNESSES);
        let witnesses = rows.chunk_by(|a, b| a.key == b.key).filter_map(|same| {
            let row = same.first()?.clone();
            Some(Witness {
                size_now: row.size,
                weight: same.len(),
                row,
            })
        });
        Self {
            bytes: index.memory_bytes(),
            witnesses: witnesses.collect(),
            obstacle,
        }
    }

    /// Reads the keys again, and measures those that were written.
    pub(super) async fn estimate(
        &mut self,
        reader: &mut Reader,
        schema: &Schema,
        limit: u64,
    ) -> Estimate {
        if let Some(obstacle) = &self.obstacle {
            let copy = reader.read_one(&obstacle.key, schema).await;
            let is_same =
                copy.written() == obstacle.written && obstacle.shortage != Shortage::Process;
            if is_same || matches!(copy.content, Content::Unreadable) {
                return Estimate::Blocked;
            }
            self.obstacle = copy
                .row(schema, None, limit)
                .err()
                .map(|it| Obstacle::new(&copy, it));
            if self.obstacle.is_some() {
                return Estimate::Failed;
            }
        }
        let mut weight = 0.0;
        for witness in &mut self.witnesses {
            let copy = reader.read_one(&witness.row.key, schema).await;
            match copy.written() {
                None if matches!(copy.content, Content::Unreadable) => {}
                None => witness.size_now = 0,
                Some(written) if written == witness.row.state.written => {}
                Some(written) => {
                    let size = copy
                        .row(schema, None, limit)
                        .map(|row| row.map_or(0, |it| it.size()));
                    (witness.row.state.written, witness.size_now) =
                        (written, size.unwrap_or(witness.row.size));
                }
            }
            // One key that has grown says little about the others.
            weight += witness.weight as f64
                * (witness.size_now as f64 / witness.row.size as f64).min(1.0);
        }
        Estimate::Bytes((self.bytes as f64 * weight / WITNESSES as f64) as u64)
    }
}
