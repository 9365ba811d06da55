//! Chooses the *run* to which a stream write appends. A run is a sequence of entries from one process
//! (`docs/internals/streams.md`).

use super::Change;
use crate::datatypes::brief::Brief;
use crate::record::collection::Value;
use crate::record::stream::{Stream, Writer, name};
use crate::types::planted::{Wrong, is_planted};

impl Change<'_, '_> {
    /// The stream as it is now.
    pub(crate) fn stream(&self) -> Stream<'_> {
        Stream(self.collection())
    }

    /// Puts an element of a stream.
    pub(crate) fn put_encoded(&mut self, name: &[u8], value: Brief) {
        self.put(name, Value::Bytes(value));
    }

    /// The run that this write may continue, and whether the replica has gaps. A transaction uses the seat's answer.
    pub(crate) fn writer(&mut self) -> Writer {
        if let Some(draft) = &mut self.locked.stage.draft {
            return *draft.writer(self.locked.database, self.key);
        }
        let owner = self.locked.stream_owner();
        self.locked
            .writer_of((self.place, self.collection()), owner, self.extend)
    }

    /// Chooses a random number for a new run. Later commands of the same transaction continue that run.
    pub(crate) fn begin_run(&mut self) -> u64 {
        let actor = self.locked.name_of(self.locked.keyspace.actor());
        let random = (self.locked.stage.sampler.bits() ^ actor) & name::RUN_MAX;
        let run = if is_planted(Wrong::EntriesAreNamedById) {
            0
        } else {
            random
        };
        if let Some(draft) = &mut self.locked.stage.draft {
            draft.writer(self.locked.database, self.key).run = Some(run);
        }
        run
    }
}
