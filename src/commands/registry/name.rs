//! Packs the prefix of a command name into an integer, which identifies nearly every command without a loop.

/// The length of the prefix.
const BYTES: usize = 8;

/// A one in each byte.
const EACH: u64 = u64::from_le_bytes([1; BYTES]);

/// The first bytes of a name in lower case, and its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    letters: u64,
    len: u32,
}

impl Head {
    #[inline]
    pub(super) fn of(name: &[u8]) -> Self {
        let four = |bytes: &[u8; 4]| u64::from(u32::from_le_bytes(*bytes));
        let head = name.get(..BYTES).unwrap_or(name);
        // The two halves overlap if the name is shorter than 8 bytes.
        let bytes = match (head, head.first_chunk(), head.last_chunk()) {
            (_, Some(first), Some(last)) => four(first) | four(last) << 32,
            // GET and SET need no loop.
            (&[a, b, c], ..) => four(&[a, b, c, 0]),
            _ => head.iter().fold(0, |all, byte| all << 8 | u64::from(*byte)),
        };
        Self {
            letters: lower_case(bytes),
            len: u32::try_from(name.len()).unwrap_or(u32::MAX),
        }
    }

    /// Whether the prefix is the entire name.
    #[inline]
    pub(super) fn is_whole(self) -> bool {
        self.len as usize <= BYTES
    }

    #[inline]
    pub(super) fn hash(self) -> usize {
        let all = self.letters.wrapping_add(u64::from(self.len));
        (all.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 48) as usize
    }
}

/// Lowercases eight bytes at once. The top bit of each byte of `is_upper` marks `A` to `Z`.
#[inline]
fn lower_case(bytes: u64) -> u64 {
    let seven = bytes & (EACH * 0x7F);
    let from_a = seven + EACH * u64::from(0x80 - b'A');
    let beyond_z = seven + EACH * u64::from(0x7F - b'Z');
    let is_upper = from_a & !beyond_z & !bytes & (EACH * 0x80);
    bytes | is_upper >> 2
}
