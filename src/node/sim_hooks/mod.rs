//! Hooks for the simulator. They do nothing in a server build.
//!
//! - `copies`: a node's copies of keys, and those that it has collected.
//! - `flushes`: how often nodes flush to the LSM tree.
//! - `gathering`: seats that gather without a load.
//! - `indexer`: the time that indexing takes.
//! - `injected_bugs`: deliberate bugs that test the checkers.
//! - `observer`: reports changes of keys.
//! - `repeats`: values of PUTCTX that were sent twice.
//! - `slow_disk`: fsync latency.
//! - `threads`: threads that wait for a CPU.

pub(crate) mod copies;
#[cfg(feature = "simulation")]
pub(crate) mod flushes;
#[cfg(feature = "simulation")]
pub(crate) mod gathering;
#[cfg(feature = "simulation")]
pub(crate) mod indexer;
pub(super) mod injected_bugs;
pub mod observer;
#[cfg(feature = "simulation")]
pub(crate) mod repeats;
#[cfg(feature = "simulation")]
pub(crate) mod slow_disk;
#[cfg(feature = "simulation")]
pub(crate) mod threads;
