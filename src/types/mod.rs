//! Basic types and helpers that every layer uses: IDs, times and limits.
//!
//! A *key* hashes to a *slot*, as in Redis Cluster. Each slot belongs to a *partition*, whose records are ordered by
//! *token*.

mod cold_sort;
mod digits;
pub(crate) mod event_classes;
mod fetch;
mod id;
mod key;
mod key_location;
pub(crate) mod output_limit;
pub mod planted;
mod printable;
mod reads;
mod shell_word;
pub(crate) mod steps;
pub(crate) mod threshold;
mod time;
mod writes;

pub(crate) use cold_sort::{ColdCollect, ColdSort};
pub use digits::hex;
pub(crate) use event_classes::EventClasses;
pub use fetch::{fetch, fetch_all};
pub use id::{Actor, ActorIndex, ClusterId, Database, NodeId, PartitionId, Slot, Token};
pub use key::{MAX_BULK_BYTES, SLOTS, crc16, hash_tag, slot_of};
pub use key_location::KeyRef;
pub(crate) use key_location::{KeyLocation, OwnedKey};
pub(crate) use printable::Printable;
pub(crate) use reads::Reads;
pub(crate) use shell_word::ShellWord;
pub use time::{Hlc, MonoMs, WallMs};
pub(crate) use writes::Writes;
