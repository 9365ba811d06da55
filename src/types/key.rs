//! Maps a key to its slot by the CRC16 of its hash tag. This follows the Redis Cluster specification, so standard
//! cluster clients compute the same slots.

use super::Slot;

/// Number of slots of a Redis Cluster.
pub const SLOTS: u16 = 16_384;

/// The maximum length of a key or value: Redis's `proto-max-bulk-len`.
pub const MAX_BULK_BYTES: usize = 512 * 1024 * 1024;

/// CRC16-XMODEM (polynomial 0x1021, start 0), eight tables for eight bytes a step.
const TABLES: [[u16; 256]; 8] = tables();

#[allow(
    clippy::indexing_slicing,
    reason = "evaluated by the compiler; a wrong index does not compile"
)]
const fn tables() -> [[u16; 256]; 8] {
    let mut tables = [[0u16; 256]; 8];
    let mut i = 0;
    while i < 256 {
        let mut crc = (i as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 == 0 {
                crc << 1
            } else {
                (crc << 1) ^ 0x1021
            };
            bit += 1;
        }
        tables[0][i] = crc;
        i += 1;
    }
    let mut t = 1;
    while t < 8 {
        let mut i = 0;
        while i < 256 {
            let previous = tables[t - 1][i];
            tables[t][i] = (previous << 8) ^ tables[0][(previous >> 8) as usize];
            i += 1;
        }
        t += 1;
    }
    tables
}

/// CRC16-XMODEM of `bytes`, the checksum of the Redis Cluster specification.
///
/// Written by hand because it runs for every key, and most keys are short. The `crc` crate takes 16 bytes a step and
/// the rest one by one, which is two to three times slower for keys of 8 to 12 bytes.
#[allow(
    clippy::indexing_slicing,
    reason = "a u8 indexes a table of 256; hot path"
)]
pub fn crc16(bytes: &[u8]) -> u16 {
    let mut crc = 0u16;
    let (chunks, rest) = bytes.as_chunks::<8>();
    for c in chunks {
        let [high, low] = crc.to_be_bytes();
        crc = TABLES[7][usize::from(c[0] ^ high)]
            ^ TABLES[6][usize::from(c[1] ^ low)]
            ^ TABLES[5][usize::from(c[2])]
            ^ TABLES[4][usize::from(c[3])]
            ^ TABLES[3][usize::from(c[4])]
            ^ TABLES[2][usize::from(c[5])]
            ^ TABLES[1][usize::from(c[6])]
            ^ TABLES[0][usize::from(c[7])];
    }
    for &b in rest {
        crc = (crc << 8) ^ TABLES[0][usize::from((crc >> 8) as u8 ^ b)];
    }
    crc
}

/// The part of a key that determines its slot: the bytes between the first `{` and the next `}`, if there are any, and
/// otherwise the entire key.
#[inline]
pub fn hash_tag(key: &[u8]) -> &[u8] {
    // Up to this length, testing eight bytes at a time takes fewer instructions than a call of `memchr`.
    const SHORT_BYTES: usize = 48;
    let is_untagged =
        |last: &[u8; 8]| !has_brace(*last) && !key.as_chunks().0.iter().copied().any(has_brace);
    if key.len() <= SHORT_BYTES && key.last_chunk().is_some_and(is_untagged) {
        return key;
    }
    find_hash_tag(key)
}

/// Whether one of the bytes is `{`.
#[inline]
fn has_brace(bytes: [u8; 8]) -> bool {
    let repeated = |byte| u64::from_le_bytes([byte; 8]);
    let differences = u64::from_le_bytes(bytes) ^ repeated(b'{');
    differences.wrapping_sub(repeated(1)) & !differences & repeated(0x80) != 0
}

fn find_hash_tag(key: &[u8]) -> &[u8] {
    let Some(open) = memchr::memchr(b'{', key) else {
        return key;
    };
    let (_, inside) = key.split_at(open + 1);
    match memchr::memchr(b'}', inside) {
        None | Some(0) => key,
        Some(close) => inside.split_at(close).0,
    }
}

/// The slot of a key.
pub fn slot_of(key: &[u8]) -> Slot {
    Slot(crc16(hash_tag(key)) % SLOTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc16_gives_the_specifications_vector() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
    }

    #[test]
    fn the_sliced_crc_matches_the_bytewise_one() {
        let bytes: Vec<u8> = (0..100u8).map(|i| i.wrapping_mul(37)).collect();
        for end in 0..bytes.len() {
            let slow = bytes[..end].iter().fold(0u16, |crc, &b| {
                (crc << 8) ^ TABLES[0][usize::from((crc >> 8) as u8 ^ b)]
            });
            assert_eq!(crc16(&bytes[..end]), slow);
        }
    }

    #[test]
    fn a_tag_is_found_at_every_offset_and_length() {
        for length in 3..60 {
            for filler in [b'a', b'z', b'|', 0, 0xFB] {
                let plain = vec![filler; length];
                assert_eq!(hash_tag(&plain), plain);
                for open in 0..length - 2 {
                    let mut key = plain.clone();
                    key[open..open + 3].copy_from_slice(b"{t}");
                    assert_eq!(hash_tag(&key), b"t");
                }
            }
        }
    }

    #[test]
    fn hash_tags_follow_redis_cluster() {
        assert_eq!(hash_tag(b"{user1000}.following"), b"user1000");
        assert_eq!(hash_tag(b"foo{}{bar}"), b"foo{}{bar}");
        assert_eq!(hash_tag(b"foo{{bar}}zap"), b"{bar");
        assert_eq!(hash_tag(b"foo{bar}{zap}"), b"bar");
        assert_eq!(slot_of(b"foo"), Slot(12_182));
    }
}
