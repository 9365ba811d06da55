//! The `[policy."prefix"]` sections.

use crate::types::{Reads, Writes};

/// `[policy."prefix"]`: the initial policy for the keys under one prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyConfig {
    /// The prefix.
    pub prefix: String,
    /// Keep concurrent versions for the application to reconcile, instead of letting the last writer win.
    pub siblings: bool,
    /// Read quorum, when it differs from the cluster's.
    pub r: Option<u8>,
    /// Write quorum, when it differs from the cluster's.
    pub w: Option<u8>,
    /// How many of the W copies are on disk, when it differs from the cluster's.
    pub dw: Option<u8>,
    /// Seconds to live for writes that name no expiry.
    pub ttl_seconds: Option<u64>,
    /// What a read does when it cannot reach R copies.
    pub(crate) reads: Option<Reads>,
    /// Which node coordinates a write.
    pub(crate) writes: Option<Writes>,
    /// Commands on the keys are linearizable.
    pub(crate) strong: bool,
}
