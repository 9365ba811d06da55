//! What a connection keeps for the audit log while the result of a change is not known yet.

use std::sync::atomic::AtomicU64;

use crate::types::Database;

/// Who has asked for a change, and what it is. The texts are printable, and hold no known secret.
#[derive(Clone, Debug)]
pub(crate) struct AuditEntry {
    /// Empty if the user is unknown.
    pub(crate) user: String,
    pub(crate) client: String,
    pub(crate) origin: &'static str,
    pub(crate) database: Database,
    /// The command's name, which `change` begins with.
    pub(crate) command: String,
    pub(crate) change: String,
    /// Replaces `change` if the command rejects its arguments or never sees them. Any of them may then be a password.
    pub(crate) change_if_rejected: Option<String>,
    /// The first bytes of each argument that either text leaves out. They are never logged.
    pub(crate) secrets: Vec<Vec<u8>>,
    /// `change` leaves something out, which an error might quote.
    pub(crate) has_secrets: bool,
}

/// A backup or a restore, whose many requests share one entry.
#[derive(Debug)]
pub(crate) struct BulkEntry {
    /// The command's number in the registry.
    pub(crate) command: u16,
    pub(crate) entry: AuditEntry,
    pub(crate) errors: AtomicU64,
}

#[derive(Debug, Default)]
pub(crate) struct AuditState {
    /// A multi-node command holds the entry, so its sub-requests get none.
    pub(crate) is_covered: bool,
    /// The entry of the command for which the connection is about to wait.
    pub(crate) waiting: Option<Box<AuditEntry>>,
    pub(crate) bulk: Option<Box<BulkEntry>>,
}
