//! Basic types and helpers that every layer uses: IDs, times and limits.
//!
//! A *key* hashes to a *slot*, as in Redis Cluster. Each slot belongs to a *partition*, whose records are ordered by
//! *token*.

pub mod address;
mod cold_sort;
mod common_bytes;
mod digits;
pub mod event_classes;
mod fetch;
mod id;
pub mod injected;
mod key;
mod key_location;
pub mod output_limit;
pub mod partition_bitmap;
mod printable;
mod reads;
mod shell_word;
pub mod steps;
pub mod threshold;
mod time;
pub mod words;
mod writes;

pub use cold_sort::{ColdCollect, ColdSort};
pub use common_bytes::{common_prefix, common_suffix};
pub use digits::hex;
#[cfg(test)]
pub use digits::unhex;
pub use event_classes::EventClasses;
pub use fetch::{fetch, fetch_all};
pub use id::{Actor, ActorIndex, ClusterId, Database, NodeId, PartitionId, Slot, Token};
#[cfg(test)]
pub use key::crc16;
pub use key::{MAX_BULK_BYTES, SLOTS, hash_tag, slot_of};
pub use key_location::KeyRef;
pub use key_location::{KeyLocation, OwnedKey};
pub use printable::Printable;
pub use reads::Reads;
pub use shell_word::ShellWord;
pub use time::{Hlc, MonoMs, WallMs};
pub use writes::Writes;
