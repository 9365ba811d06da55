//! The binary encoding of RPC bodies and ledger entries. All have version 1, except intents with deltas.
//!
//! Fields follow each other in the order in which `wire_struct!` and `wire_enum!` list them. Numbers are varints.
//! Lists and byte strings begin with their length, and enums and options with a tag.

use std::sync::Arc;

use crate::protocol::seat::Epoch;
use crate::record::Kind;
use crate::types::{Actor, Database, Hlc, NodeId, PartitionId, Token, WallMs};
use crate::version::wire::{Reader, WireError, put_varint};

const VERSION: u8 = 1;

/// The bytes are damaged, or come from a later version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

impl From<WireError> for Malformed {
    fn from(_: WireError) -> Self {
        Self
    }
}

/// A value with an encoding.
pub(crate) trait Wire: Sized {
    /// The latest version of the encoding.
    const LATEST: u8 = VERSION;

    /// The version that this value needs.
    fn version(&self) -> u8 {
        VERSION
    }

    fn put(&self, out: &mut Vec<u8>);
    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed>;
}

/// Encodes the version byte, followed by the value.
pub(crate) fn encode(value: &impl Wire) -> Vec<u8> {
    let mut out = Vec::with_capacity(512);
    out.push(value.version());
    value.put(&mut out);
    out
}

/// The reverse of [`encode`].
pub(crate) fn decode<T: Wire>(bytes: &[u8]) -> Result<T, Malformed> {
    let reader = &mut open::<T>(bytes)?;
    let value = T::take(reader)?;
    let is_whole = reader.is_empty() && bytes.first() == Some(&value.version());
    is_whole.then_some(value).ok_or(Malformed)
}

/// Checks the version byte, and returns a reader of the remaining bytes.
pub(super) fn open<T: Wire>(bytes: &[u8]) -> Result<Reader<'_>, Malformed> {
    match bytes.split_first() {
        Some((version, rest)) if (VERSION..=T::LATEST).contains(version) => Ok(Reader::new(rest)),
        _ => Err(Malformed),
    }
}

macro_rules! wire_struct {
    // The last byte is the transaction's mode: 0 ordinary, 1 sloppy or 2 strong.
    ($name:ident { $($field:ident),* } with mode) => {
        impl $crate::protocol::codec::Wire for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::protocol::codec::Wire::put(&self.$field, out);)*
                out.push(if self.is_strong { 2 } else { u8::from(self.is_sloppy) });
            }

            fn take(
                reader: &mut $crate::version::wire::Reader<'_>,
            ) -> Result<Self, $crate::protocol::codec::Malformed> {
                $(let $field = $crate::protocol::codec::Wire::take(reader)?;)*
                match reader.byte()? {
                    mode @ 0..=2 => Ok(Self { $($field,)* is_sloppy: mode == 1, is_strong: mode == 2 }),
                    _ => Err($crate::protocol::codec::Malformed),
                }
            }
        }
    };
    ($name:ident { $($field:tt),* }) => {
        impl $crate::protocol::codec::Wire for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::protocol::codec::Wire::put(&self.$field, out);)*
            }

            #[allow(clippy::init_numbered_fields, reason = "one form serves tuple structs too")]
            fn take(
                reader: &mut $crate::version::wire::Reader<'_>,
            ) -> Result<Self, $crate::protocol::codec::Malformed> {
                Ok(Self { $($field: $crate::protocol::codec::Wire::take(reader)?),* })
            }
        }
    };
}

macro_rules! wire_enum {
    ($name:ident { $($tag:literal => $variant:ident { $($field:ident),* },)* }) => {
        impl $crate::protocol::codec::Wire for $name {
            fn put(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$variant { $($field),* } => {
                        out.push($tag);
                        $($crate::protocol::codec::Wire::put($field, out);)*
                    })*
                }
            }

            fn take(
                reader: &mut $crate::version::wire::Reader<'_>,
            ) -> Result<Self, $crate::protocol::codec::Malformed> {
                match reader.byte()? {
                    $($tag => Ok(Self::$variant {
                        $($field: $crate::protocol::codec::Wire::take(reader)?),*
                    }),)*
                    _ => Err($crate::protocol::codec::Malformed),
                }
            }
        }
    };
}

pub(super) use {wire_enum, wire_struct};

macro_rules! wire_number {
    ($($number:ty),*) => {$(
        impl Wire for $number {
            fn put(&self, out: &mut Vec<u8>) {
                put_varint(out, u64::from(*self));
            }

            fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                Self::try_from(reader.varint()?).map_err(|_| Malformed)
            }
        }
    )*};
}

wire_number!(u8, u16, u64);
wire_struct!(Actor { 0 });
wire_struct!(Database { 0 });
wire_struct!(Hlc { 0 });
wire_struct!(PartitionId { 0 });
wire_struct!(Token { 0 });
wire_struct!(WallMs { 0 });
wire_struct!(Epoch { hlc, node });

impl Wire for NodeId {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0.to_le_bytes());
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let bytes = reader.bytes(16)?.try_into().map_err(|_| Malformed)?;
        Ok(Self(u128::from_le_bytes(bytes)))
    }
}

impl Wire for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(reader.byte()? != 0)
    }
}

impl Wire for Kind {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(*self as u8);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Self::from_code(reader.byte()?).ok_or(Malformed)
    }
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

impl Wire for Box<[u8]> {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(self, out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let length = reader.varint()?;
        Ok(reader.bytes(length)?.into())
    }
}

impl Wire for String {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(self.as_bytes(), out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Self::from_utf8(Box::<[u8]>::take(reader)?.into()).map_err(|_| Malformed)
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        bool::take(reader)?.then(|| T::take(reader)).transpose()
    }
}

impl<T: Wire> Wire for Arc<T> {
    fn put(&self, out: &mut Vec<u8>) {
        T::put(self, out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        T::take(reader).map(Self::new)
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.len() as u64);
        self.iter().for_each(|value| value.put(out));
    }

    /// Reserves only a few kilobytes ahead, because the length is not trusted.
    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let count = reader.varint()?;
        let mut all = Self::with_capacity(count.min(4_096 / size_of::<T>().max(1) as u64) as usize);
        for _ in 0..count {
            all.push(T::take(reader)?);
        }
        Ok(all)
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok((A::take(reader)?, B::take(reader)?))
    }
}
