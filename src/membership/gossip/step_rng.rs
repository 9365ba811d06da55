//! Derives several random numbers from the 64 random bits of one gossip step.

/// A splitmix64 generator.
pub(in crate::membership) struct StepRng(pub(super) u64);

impl StepRng {
    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `count`; `None` if that is 0.
    pub(super) fn pick(&mut self, count: usize) -> Option<usize> {
        let bits = self.next();
        // Member counts are so small that the modulo bias is negligible.
        (count > 0).then(|| (bits % count as u64) as usize)
    }
}
