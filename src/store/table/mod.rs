//! The memtable. It holds the records not yet flushed to the LSM tree, and caches others.

mod directory;
pub mod entry;
mod marks;

pub use directory::{Directory, Slot};
pub use entry::{Content, Edit, Entry};
