//! How far two byte strings agree at their starts or ends, at the speed of `memcmp`.

/// Equal blocks of each size are skipped in turn, which narrows down the first difference.
const BLOCK_BYTES: [usize; 3] = [2_048, 32, 1];

pub fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    BLOCK_BYTES.into_iter().fold(0, |same, size| {
        let [one, other] = [one, other].map(|it| it.split_at(same).1.chunks_exact(size));
        same + size * one.zip(other).take_while(|(a, b)| a == b).count()
    })
}

pub fn common_suffix(one: &[u8], other: &[u8]) -> usize {
    BLOCK_BYTES.into_iter().fold(0, |same, size| {
        let [one, other] =
            [one, other].map(|it| it.split_at(it.len() - same).0.rchunks_exact(size));
        same + size * one.zip(other).take_while(|(a, b)| a == b).count()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_is_found_in_any_block() {
        let one = vec![7; 4_200];
        for at in [0, 1, 31, 32, 33, 2_047, 2_048, 2_151, 2_152, 4_096, 4_199] {
            let mut other = one.clone();
            other[at] = 0;
            assert_eq!(common_prefix(&one, &other), at);
            assert_eq!(common_suffix(&one, &other), 4_199 - at);
            assert_eq!(common_prefix(&one, &one[..at]), at);
            assert_eq!(common_suffix(&one[..at], &one), at);
        }
    }
}
