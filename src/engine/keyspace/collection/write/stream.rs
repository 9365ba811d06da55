//! Chooses the *run* to which a stream write appends. A run is a sequence of entries from one process
//! (`docs/internals/records.md#streams`).

use super::Change;
use crate::datatypes::brief::Brief;
use crate::record::collection::ElementValue;
use crate::record::stream::{Entry, Stream, Writer, name};
use crate::types::injected::{Bug, inject};

impl Change<'_, '_> {
    /// The stream as it is now.
    pub fn stream(&self) -> Stream<'_> {
        Stream(self.collection())
    }

    /// Puts an element of a stream.
    pub fn put_encoded(&mut self, name: &[u8], value: Brief) {
        self.put(name, ElementValue::Bytes(value));
    }

    /// Removes entries of the stream, which must be sorted. Consecutive ones go a leaf at a time.
    pub fn remove_entries(&mut self, entries: &[Entry]) {
        let ends = entries.first().zip(entries.last());
        let ranks = ends.map_or_default(|(first, last)| self.stream().ranks(first.key, last.key));
        if ranks.len() == entries.len() {
            return self.remove_ranks(ranks);
        }
        for entry in entries {
            self.remove(&name::entry(entry.key));
        }
    }

    /// The run that this write may continue, and whether the replica has gaps. A transaction uses the seat's answer.
    pub fn writer(&mut self) -> Writer {
        if let Some(writer) = self.transaction_writer() {
            return *writer;
        }
        let owner = self.locked.stream_owner();
        // `extend` says that this node has dropped none of its own writes of the stream.
        self.locked
            .writer_of(self.place, self.collection(), owner, self.extend)
    }

    /// Chooses a random number for a new run. Later commands of the same transaction continue that run.
    pub fn begin_run(&mut self) -> u64 {
        let actor = self.locked.actor_id(self.locked.keyspace.actor());
        let run = (self.locked.batch.sampler.bits() ^ actor) & name::RUN_MAX;
        inject!(Bug::EntriesAreNamedById, run = 0);
        if let Some(writer) = self.transaction_writer() {
            writer.run = Some(run);
        }
        run
    }

    /// Inside a transaction, the command runs on a copy of the stream. The transaction's write set (its *draft*) then
    /// keeps the writer that the seat has reported. `None`: the command runs on the real stream.
    fn transaction_writer(&mut self) -> Option<&mut Writer> {
        let draft = self.locked.batch.command.draft.as_mut()?;
        Some(draft.writer(self.locked.database, self.key))
    }
}
