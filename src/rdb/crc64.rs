//! The CRC-64 of RDB files: the Jones polynomial, bits reflected, no initial or final inversion.

use crc::{CRC_64_REDIS, Crc, Digest, Table};

static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The checksum of `bytes`.
pub fn checksum(bytes: &[u8]) -> u64 {
    CRC.checksum(bytes)
}

/// The checksum of bytes that come in parts.
pub(super) struct Running(Digest<'static, u64, Table<16>>);

impl Running {
    pub(super) fn new() -> Self {
        Self(CRC.digest())
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub(super) fn value(&self) -> u64 {
        self.0.clone().finalize()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The polynomial, least significant bit first.
    const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

    #[test]
    fn has_the_check_value_of_redis() {
        assert_eq!(checksum(b"123456789"), 0xe9c6_d914_c4b8_d9ca);
        assert_eq!(checksum(b""), 0);
    }

    proptest! {
        #[test]
        fn agrees_with_one_bit_at_a_time(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let mut crc = 0_u64;
            for byte in &bytes {
                crc ^= u64::from(*byte);
                for _ in 0..8 {
                    crc = if crc & 1 == 1 { (crc >> 1) ^ POLYNOMIAL } else { crc >> 1 };
                }
            }
            prop_assert_eq!(checksum(&bytes), crc);
        }
    }
}
