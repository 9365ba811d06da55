//! Plain records: strings with one version and any history. They result when several nodes write a key in turn, so
//! nearly every key becomes one after a seat change. The history is decoded and the value is borrowed, so overwrites,
//! merges, comparisons and reads need no full decode.

use super::{CodecError, Peek, Simple, general, peek, simple_head};
use crate::version::{Dot, History};

/// A string with one version and no counter state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plain<'a> {
    /// The key's causal history.
    pub history: History,
    /// Its one version.
    pub version: Simple<'a>,
}

/// Reads a plain record. Returns `None` for any other record, including a general one that fails to decode.
pub fn plain(bytes: &[u8]) -> Result<Option<Plain<'_>>, CodecError> {
    match peek(bytes)? {
        Peek::Simple(version) => Ok(version.counted.is_none().then(|| Plain {
            history: History::up_to(version.dot),
            version,
        })),
        Peek::General => Ok(general::plain(bytes).ok().flatten()),
        Peek::Collection(_) | Peek::Packed => Ok(None),
    }
}

/// The dot of a plain record for which [`peek`] returned [`Peek::General`]. Returns `None` if the record needs a full
/// decode.
pub fn plain_dot(bytes: &[u8]) -> Option<Dot> {
    general::plain_dot(bytes)
}

impl Plain<'_> {
    /// Whether the history fits the simple form.
    pub(super) fn is_simple(&self) -> bool {
        self.history.len() == 1 && self.history == History::up_to(self.version.dot)
    }

    /// Appends the record's canonical encoding.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.begin(out);
        out.extend_from_slice(self.version.value.unwrap_or_default());
    }

    /// Like [`Self::encode`], but omits the value's bytes, which come last.
    pub fn begin(&self, out: &mut Vec<u8>) {
        if self.is_simple() {
            let (head, used) = simple_head(&self.version);
            out.extend_from_slice(head.get(..used).unwrap_or_default());
        } else {
            general::begin_plain(self, out);
        }
    }
}
