//! The rows of an index by their numbers, in copy-on-write chunks. A query shares the chunks of its candidates, and
//! reads them after it has released the index's lock.

use std::collections::BTreeMap;
use std::sync::Arc;

use roaring::RoaringBitmap;

use super::memory::{Memory, shared_bytes, text_bytes};
use super::row_set::RowSet;
use crate::datatypes::brief::Brief;
use crate::search::row::{Content, KeyState};

/// A write copies so many rows if a query holds their chunk. It does not copy their cells.
const CHUNK_ROWS: usize = 128;

const USED: &str = "a row's number is in no set after its removal";

pub(in crate::search) type RowId = u32;

type Chunk = [Option<StoredRow>; CHUNK_ROWS];

#[derive(Clone, Debug)]
pub(in crate::search) struct StoredRow {
    pub(in crate::search) key: Brief,
    pub(in crate::search) state: KeyState,
    pub(in crate::search) content: Option<Content>,
}

impl StoredRow {
    fn heap_bytes(&self) -> usize {
        let cells = self.content.as_ref().map(|it| shared_bytes(it.cells.len()));
        text_bytes(&self.key) + cells.unwrap_or(0)
    }
}

#[derive(Debug, Default)]
pub(super) struct Rows {
    chunks: Vec<Option<Arc<Chunk>>>,
    /// The unused numbers below `end`.
    free: RowSet,
    end: RowId,
}

fn chunk_position(id: RowId) -> usize {
    id as usize / CHUNK_ROWS
}

fn row_in(chunk: &Chunk, id: RowId) -> &StoredRow {
    let row = chunk.get(id as usize % CHUNK_ROWS);
    row.and_then(Option::as_ref).expect(USED)
}

impl Rows {
    /// The lowest unused number, which keeps chunks and sets dense.
    pub(super) fn next_id(&self) -> RowId {
        self.free.first().unwrap_or(self.end)
    }

    fn chunk(&self, id: RowId) -> &Arc<Chunk> {
        let chunk = self.chunks.get(chunk_position(id));
        chunk.and_then(Option::as_ref).expect(USED)
    }

    pub(super) fn get(&self, id: RowId) -> &StoredRow {
        row_in(self.chunk(id), id)
    }

    fn chunk_mut(&mut self, id: RowId) -> &mut Option<Arc<Chunk>> {
        self.chunks.get_mut(chunk_position(id)).expect(USED)
    }

    fn slot_mut(&mut self, id: RowId) -> &mut Option<StoredRow> {
        let chunk = Arc::make_mut(self.chunk_mut(id).as_mut().expect(USED));
        chunk.get_mut(id as usize % CHUNK_ROWS).expect(USED)
    }

    /// `id` must be [`Self::next_id`].
    pub(super) fn insert(&mut self, id: RowId, row: StoredRow, memory: &mut Memory) {
        if !self.free.remove(id, memory) {
            self.end = id.checked_add(1).expect("no memory holds 2^32 rows");
        }
        if chunk_position(id) == self.chunks.len() {
            memory.change(&mut self.chunks, |chunks| chunks.push(None));
        }
        self.chunk_mut(id).get_or_insert_with(|| {
            memory.add(shared_bytes(size_of::<Chunk>()));
            Arc::new([const { None }; CHUNK_ROWS])
        });
        memory.add(row.heap_bytes());
        *self.slot_mut(id) = Some(row);
    }

    pub(super) fn replace(&mut self, id: RowId, row: StoredRow, memory: &mut Memory) {
        memory.add(row.heap_bytes());
        memory.subtract(self.slot_mut(id).replace(row).expect(USED).heap_bytes());
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &StoredRow> {
        self.chunks
            .iter()
            .flatten()
            .flat_map(|it| it.iter().flatten())
    }

    pub(super) fn remove(&mut self, id: RowId, memory: &mut Memory) -> StoredRow {
        let row = self.slot_mut(id).take().expect(USED);
        memory.subtract(row.heap_bytes());
        if self.chunk(id).iter().all(Option::is_none) {
            *self.chunk_mut(id) = None;
            memory.subtract(shared_bytes(size_of::<Chunk>()));
        }
        self.free.insert(id, memory);
        if self.free.len() == self.end as usize {
            self.free.clear(memory);
            self.end = 0;
            memory.change(&mut self.chunks, |chunks| *chunks = Vec::new());
        }
        row
    }

    pub(super) fn snapshot(&self, ids: RoaringBitmap) -> Snapshot {
        let mut chunks = BTreeMap::new();
        let mut rest = ids.iter();
        while let Some(id) = rest.next() {
            chunks.insert(chunk_position(id), Arc::clone(self.chunk(id)));
            match RowId::try_from((chunk_position(id) + 1) * CHUNK_ROWS) {
                Ok(next_chunk) => rest.advance_to(next_chunk),
                Err(_) => break,
            }
        }
        Snapshot { ids, chunks }
    }
}

/// Some rows, as they were at one time.
#[derive(Debug)]
pub(in crate::search) struct Snapshot {
    /// Its owner may remove some.
    pub(in crate::search) ids: RoaringBitmap,
    /// The chunks that have any of the rows, by their positions.
    chunks: BTreeMap<usize, Arc<Chunk>>,
}

impl Snapshot {
    pub(in crate::search) fn len(&self) -> usize {
        self.ids.len() as usize
    }

    pub(in crate::search) fn get(&self, id: RowId) -> &StoredRow {
        row_in(self.chunks.get(&chunk_position(id)).expect(USED), id)
    }

    pub(in crate::search) fn rows(&self) -> impl Iterator<Item = &StoredRow> {
        let mut current: Option<(usize, &Arc<Chunk>)> = None;
        self.ids.iter().map(move |id| {
            let position = chunk_position(id);
            current.take_if(|(earlier, _)| *earlier != position);
            let (_, chunk) =
                *current.get_or_insert_with(|| (position, self.chunks.get(&position).expect(USED)));
            row_in(chunk, id)
        })
    }
}
