//! The dense form: six bits for each register, the lowest bits first. Six bytes thus hold eight registers.

use super::{Histogram, REGISTER_BITS};

const MASK: u8 = (1 << REGISTER_BITS) - 1;

/// Raises a register to at least `value`. Returns whether it changed.
pub(super) fn raise(packed: &mut [u8], index: usize, value: u8) -> bool {
    let group = packed.as_chunks_mut().0.get_mut(index / 8);
    let group = group.expect("the dense form has all registers");
    let (old, shift) = (number(*group), index % 8 * REGISTER_BITS);
    let before = (old >> shift) as u8 & MASK;
    if before < value {
        *group = bytes(old + (u64::from(value - before) << shift));
    }
    before < value
}

/// Merges the registers into `registers`, keeping the maximum of each.
pub(super) fn unite(packed: &[u8], registers: &mut [u8]) {
    for (group, registers) in packed
        .as_chunks()
        .0
        .iter()
        .zip(registers.as_chunks_mut::<8>().0)
    {
        // Each step moves the upper half of every field up, until each register has a byte.
        let mut bits = number(*group);
        bits = (bits & 0xFF_FFFF) | (bits & 0xFFFF_FF00_0000) << 8;
        bits = (bits & 0xFFF_0000_0FFF) | (bits & 0xFF_F000_00FF_F000) << 4;
        bits = (bits & 0x3F_003F_003F_003F) | (bits & 0xFC0_0FC0_0FC0_0FC0) << 2;
        for (register, value) in registers.iter_mut().zip(bits.to_le_bytes()) {
            *register = value.max(*register);
        }
    }
}

/// Appends all registers.
pub(super) fn write(registers: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + registers.len() * REGISTER_BITS / 8, 0);
    let groups = out.split_at_mut(start).1.as_chunks_mut().0;
    for (group, registers) in groups.iter_mut().zip(registers.as_chunks().0) {
        // The steps of `unite`, backwards.
        let mut bits = u64::from_le_bytes(*registers);
        bits = (bits & 0x3F_003F_003F_003F) | (bits >> 2 & 0xFC0_0FC0_0FC0_0FC0);
        bits = (bits & 0xFFF_0000_0FFF) | (bits >> 4 & 0xFF_F000_00FF_F000);
        *group = bytes((bits & 0xFF_FFFF) | (bits >> 8 & 0xFFFF_FF00_0000));
    }
}

/// Counts pairs of registers first. That takes half the steps, and fewer of them wait for the same counter.
#[allow(clippy::indexing_slicing, reason = "the mask keeps an index in bounds")]
pub(super) fn histogram(packed: &[u8]) -> Histogram {
    const PAIRS: usize = 1 << (2 * REGISTER_BITS);
    let mut pairs = [0_u16; PAIRS];
    for group in packed.as_chunks().0 {
        let bits = number(*group);
        for shift in [0, 12, 24, 36] {
            pairs[(bits >> shift) as usize % PAIRS] += 1;
        }
    }
    // A row has the pairs with the same second register, and a column those with the same first.
    let mut counts = [0_u16; 1 << REGISTER_BITS];
    for (second, row) in pairs
        .as_chunks::<{ 1 << REGISTER_BITS }>()
        .0
        .iter()
        .enumerate()
    {
        counts
            .iter_mut()
            .zip(row)
            .for_each(|(all, more)| *all += more);
        counts[second] += row.iter().sum::<u16>();
    }
    counts.map(u32::from)
}

#[inline]
fn number(group: [u8; 6]) -> u64 {
    let mut bytes = [0; 8];
    bytes[..6].copy_from_slice(&group);
    u64::from_le_bytes(bytes)
}

#[inline]
fn bytes(number: u64) -> [u8; 6] {
    let [bytes @ .., _, _] = number.to_le_bytes();
    bytes
}
