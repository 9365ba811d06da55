//! A *receipt* is a small file beside a backup that has passed its check. All of its facts are in its name, so the
//! listing of a series shows each backup's number of keys, and whether its file has changed since.

use std::fmt;

pub(super) const PREFIX: &str = "checked-";

pub(super) const CONTENTS: &[u8] = b"The backup in this directory has passed its check.\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli::admin) struct Receipt {
    pub(in crate::cli::admin) keys: u64,
    /// The size and the stamp of the backup's file at the check.
    pub(super) bytes: u64,
    pub(super) stamp: u32,
}

impl Receipt {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let (keys, rest) = name.strip_prefix(PREFIX)?.split_once("-keys-")?;
        let (bytes, stamp) = rest.split_once("-bytes-")?;
        Some(Self {
            keys: keys.parse().ok()?,
            bytes: bytes.parse().ok()?,
            stamp: u32::from_str_radix(stamp, 16).ok()?,
        })
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { keys, bytes, stamp } = self;
        write!(f, "{PREFIX}{keys}-keys-{bytes}-bytes-{stamp:08x}")
    }
}
