//! A set of rows. Most terms occur in few rows, so a small set needs no allocation.

use roaring::RoaringBitmap;

use super::memory::{Memory, allocation_bytes};
use super::rows::RowId;
use crate::search::meter::{Meter, Stop};

/// They fit beside the pointer of the other form.
const FEW_MAX: usize = 3;

#[derive(Debug)]
pub(super) enum RowSet {
    Few { len: u8, rows: [RowId; FEW_MAX] },
    Many(Box<Many>),
}

#[derive(Debug, Default)]
pub(super) struct Many {
    bitmap: RoaringBitmap,
    len: u32,
    /// The changes since `bytes` was measured.
    changes: u32,
    bytes: usize,
}

impl Default for RowSet {
    fn default() -> Self {
        Self::Few {
            len: 0,
            rows: [0; FEW_MAX],
        }
    }
}

impl Many {
    /// Measuring walks the bitmap, so it waits until an eighth of the rows has changed.
    fn note_change(&mut self, is_removal: bool, memory: &mut Memory) {
        const CONTAINER_BYTES: usize = 32;
        const BITSET_BYTES: usize = 8192;
        self.changes += 1;
        if self.changes < self.len / 8 {
            return;
        }
        self.changes = 0;
        if is_removal {
            // A copy has no spare capacity.
            self.bitmap = self.bitmap.clone();
        }
        let counts = self.bitmap.statistics();
        let containers = (counts.n_containers as usize).next_power_of_two().max(4);
        memory.subtract(self.bytes);
        // A value in an array takes two bytes, and the array is about two thirds full.
        self.bytes = allocation_bytes(size_of::<Self>())
            + containers * CONTAINER_BYTES
            + counts.n_array_containers as usize * 4
            + counts.n_values_array_containers as usize * 3
            + counts.n_bitset_containers as usize * BITSET_BYTES;
        memory.add(self.bytes);
    }
}

impl RowSet {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Few { len, .. } => usize::from(*len),
            Self::Many(many) => many.len as usize,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn few(&self) -> &[RowId] {
        match self {
            Self::Few { len, rows } => rows.split_at(usize::from(*len)).0,
            Self::Many(_) => &[],
        }
    }

    fn bitmap(&self) -> Option<&RoaringBitmap> {
        match self {
            Self::Few { .. } => None,
            Self::Many(many) => Some(&many.bitmap),
        }
    }

    /// In no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = RowId> {
        let few = self.few().iter().copied();
        few.chain(self.bitmap().into_iter().flatten())
    }

    /// The row at this position, modulo their number.
    pub(super) fn pick(&self, position: u64) -> Option<RowId> {
        let position = position.checked_rem(self.len() as u64)?;
        match self.bitmap() {
            Some(bitmap) => bitmap.select(position as u32),
            None => self.few().get(position as usize).copied(),
        }
    }

    /// The lowest row.
    pub(super) fn first(&self) -> Option<RowId> {
        match self.bitmap() {
            Some(bitmap) => bitmap.min(),
            None => self.few().iter().copied().min(),
        }
    }

    pub(super) fn insert(&mut self, row: RowId, memory: &mut Memory) {
        if self.few().contains(&row) {
            return;
        }
        match self {
            Self::Few { len, rows } => {
                if let Some(free) = rows.get_mut(usize::from(*len)) {
                    *free = row;
                    *len += 1;
                    return;
                }
                *self = Self::Many(Box::new(Many {
                    bitmap: rows.iter().collect(),
                    len: FEW_MAX as u32,
                    ..Many::default()
                }));
                self.insert(row, memory);
            }
            Self::Many(many) => {
                if many.bitmap.insert(row) {
                    many.len += 1;
                    many.note_change(false, memory);
                }
            }
        }
    }

    /// Returns whether the row was in the set.
    pub(super) fn remove(&mut self, row: RowId, memory: &mut Memory) -> bool {
        let position = self.few().iter().position(|it| *it == row);
        match (&mut *self, position) {
            (Self::Few { .. }, None) => return false,
            (Self::Few { len, rows }, Some(position)) => {
                *len -= 1;
                rows.swap(position, usize::from(*len));
            }
            (Self::Many(many), _) => {
                if !many.bitmap.remove(row) {
                    return false;
                }
                many.len -= 1;
                many.note_change(true, memory);
                if many.len as usize <= FEW_MAX {
                    let rest: Vec<RowId> = many.bitmap.iter().collect();
                    self.clear(memory);
                    rest.into_iter().for_each(|row| self.insert(row, memory));
                }
            }
        }
        true
    }

    pub(super) fn clear(&mut self, memory: &mut Memory) {
        if let Self::Many(many) = std::mem::take(self) {
            memory.subtract(many.bytes);
        }
    }

    /// Adds its rows to `out`, or only those that are `within` another set. The cost follows the smaller of the two.
    pub(super) fn add_to(
        &self,
        out: &mut RoaringBitmap,
        within: Option<&RoaringBitmap>,
        meter: &mut Meter<'_>,
    ) -> Result<(), Stop> {
        /// Below this, single rows are quicker than an operation on whole containers.
        const SINGLE_ROWS_MAX: usize = 256;
        let len = self.len();
        let others = within.map_or(usize::MAX, |within| within.len() as usize);
        match (self.bitmap(), within) {
            (Some(bitmap), Some(within)) if others < len / 32 => {
                meter.spend(2 * others)?;
                out.extend(within.iter().filter(|row| bitmap.contains(*row)));
            }
            (Some(bitmap), _) if len > SINGLE_ROWS_MAX => {
                meter.spend(SINGLE_ROWS_MAX + len / 16)?;
                match within {
                    Some(within) => *out |= bitmap & within,
                    None => *out |= bitmap,
                }
            }
            _ => {
                meter.spend(4 * len)?;
                let is_within = |row: &RowId| within.is_none_or(|within| within.contains(*row));
                self.iter()
                    .filter(is_within)
                    .for_each(|row| _ = out.insert(row));
            }
        }
        Ok(())
    }
}
