//! Drivers of background repair. They run on workers and act for the state machines in `protocol/`.
//!
//! - `hints`: hinted handoff.
//! - `read_repair`: read repair of keys that are on disk.
//! - `anti_entropy`: Merkle tree comparison.
//! - `tree_builder`: builds the Merkle trees.
//! - `partition_sync`, `collection_sync`: transfer of the data that differs.
//! - `gc`: tombstone garbage collection.
//! - `rebuild`: refills a replica after data loss.
//! - `activation`: settles earlier writes when keys become strong.
//! - `catch_up`: gives a seat every acknowledged write, for a backup or a mirror.
//! - `sender`: sends records with flow control.
//! - `zone_lag`: prompt delivery to other sites, and checkpoints of their lag.

pub mod activation;
mod anti_entropy;
mod catch_up;
mod collection_sync;
pub mod gc;
pub mod hints;
pub mod partition_sync;
pub mod read_repair;
mod rebuild;
pub mod sender;
mod tree_builder;
pub mod writers;
mod zone_lag;

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};

use crate::replication::rpc::RpcError;
use crate::worker::Worker;
use partition_sync::{PageId, RepairDriver};

/// Why a step of repair has failed. The step can be repeated, because merging a record twice changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RepairError {
    #[error(transparent)]
    Rpc(#[from] RpcError),
    #[error("a record cannot be read from disk")]
    Unreadable,
    #[error("the records were refused, or not acknowledged in time")]
    Unacknowledged,
    #[error("the data has changed during the sync")]
    Stale,
}

/// The repair state of one worker. Never leaves the worker's thread.
pub struct Repair {
    pub worker: Rc<Worker>,
    /// Pages of partition syncs whose records are being sent.
    sending_pages: RefCell<BTreeSet<PageId>>,
    /// Started on first use, and only on worker 0. Its tasks own it, because it refers to this state.
    exchanger: OnceCell<Weak<RepairDriver>>,
}

impl Repair {
    pub fn new(worker: Rc<Worker>) -> Rc<Self> {
        Rc::new(Self {
            worker,
            sending_pages: RefCell::default(),
            exchanger: OnceCell::new(),
        })
    }

    /// The driver of partition syncs. One worker runs it for the whole node.
    pub fn exchanger(self: &Rc<Self>) -> Rc<RepairDriver> {
        let start = || Rc::downgrade(&RepairDriver::start(Rc::clone(self)));
        let driver = self.exchanger.get_or_init(start).upgrade();
        driver.expect("the driver's tasks run as long as the worker")
    }
}
