//! The sparse form: a run-length encoding of the registers. The same registers have several encodings, depending on the
//! order of updates. This code updates runs as Redis does, so the bytes are identical.

use super::{HEADER, Histogram, REGISTER_BITS, REGISTERS, SketchError};

/// The longest run of zeros that one byte encodes.
const SHORT_ZEROS: usize = 64;

/// The greatest register value, and the longest non-zero run, that the sparse form can encode.
const VALUE_MAX: u8 = 32;
const VALUES_MAX: usize = 4;

/// A longer value is converted to the dense form (`hll-sparse-max-bytes`).
const BYTES_MAX: usize = 3_000;

/// The number of runs to check for merging, starting with the run before a change.
const MERGE_WINDOW: usize = 5;

struct Run {
    value: u8,
    len: usize,
    /// The encoded length.
    bytes: usize,
}

#[inline]
fn run(packed: &[u8], at: usize) -> Option<Run> {
    let first = *packed.get(at)?;
    let low = usize::from(first & 0x3f);
    let (value, len, bytes) = match first >> 6 {
        0 => (0, low + 1, 1),
        1 => (0, (low << 8 | usize::from(*packed.get(at + 1)?)) + 1, 2),
        _ => ((first >> 2 & 0x1f) + 1, usize::from(first & 3) + 1, 1),
    };
    Some(Run { value, len, bytes })
}

/// Appends a run, unless it is empty.
pub(super) fn write_run(out: &mut Vec<u8>, value: u8, len: usize) {
    let Some(more) = len.checked_sub(1) else {
        return;
    };
    if value > 0 {
        out.push(0x80 | (value - 1) << 2 | more as u8);
    } else if len <= SHORT_ZEROS {
        out.push(more as u8);
    } else {
        out.extend_from_slice(&(0x4000 | more as u16).to_be_bytes());
    }
}

/// Appends all registers. Returns false if they do not fit the sparse form.
pub(super) fn write(mut registers: &[u8], out: &mut Vec<u8>) -> bool {
    while let Some(value) = registers.first() {
        let len = registers.iter().take_while(|next| *next == value).count();
        let most = if *value == 0 { REGISTERS } else { VALUES_MAX };
        let len = len.min(most);
        if *value > VALUE_MAX || out.len() > BYTES_MAX {
            return false;
        }
        write_run(out, *value, len);
        registers = registers.split_at(len).1;
    }
    out.len() <= BYTES_MAX
}

/// Calls `take` with each run of registers that are not zero, and the index of its first. Returns the number of zeros.
#[inline]
fn visit(packed: &[u8], mut take: impl FnMut(usize, Run)) -> Result<usize, SketchError> {
    let (mut at, mut index, mut zeros) = (0, 0, 0);
    while at < packed.len() {
        let run = run(packed, at).filter(|it| index + it.len <= REGISTERS);
        let (run, first) = (run.ok_or(SketchError::Corrupt)?, index);
        (at, index) = (at + run.bytes, index + run.len);
        match run.value {
            0 => zeros += run.len,
            _ => take(first, run),
        }
    }
    (index == REGISTERS)
        .then_some(zeros)
        .ok_or(SketchError::Corrupt)
}

/// Merges the runs into `registers`, keeping the maximum of each.
pub(super) fn unite(packed: &[u8], registers: &mut [u8]) -> Result<(), SketchError> {
    let raise = |first, run: Run| {
        for register in registers.iter_mut().skip(first).take(run.len) {
            *register = run.value.max(*register);
        }
    };
    visit(packed, raise).map(drop)
}

pub(super) fn histogram(packed: &[u8]) -> Result<Histogram, SketchError> {
    let mut counts = [0; 1 << REGISTER_BITS];
    let zeros = visit(packed, |_, run| {
        let count = counts.get_mut(usize::from(run.value));
        *count.expect("a run's value has five bits") += run.len as u32;
    })?;
    counts[0] = zeros as u32;
    Ok(counts)
}

pub(super) enum Raised {
    /// Holds whether the register changed.
    Done(bool),
    /// The result does not fit the sparse form. Nothing was changed.
    TooLong,
}

/// Raises a register to at least `value`. `bytes` includes the header.
pub(super) fn raise(bytes: &mut Vec<u8>, index: usize, value: u8) -> Result<Raised, SketchError> {
    if value > VALUE_MAX {
        return Ok(Raised::TooLong);
    }
    let (mut at, mut first, mut before) = (HEADER, 0, HEADER);
    let run = loop {
        let run = run(bytes, at).ok_or(SketchError::Corrupt)?;
        if index < first + run.len {
            break run;
        }
        (before, at, first) = (at, at + run.bytes, first + run.len);
    };
    if run.value >= value {
        return Ok(Raised::Done(false));
    }
    let mut parts = Vec::with_capacity(5);
    write_run(&mut parts, run.value, index - first);
    write_run(&mut parts, value, 1);
    write_run(&mut parts, run.value, first + run.len - index - 1);
    if parts.len() > run.bytes && bytes.len() + parts.len() - run.bytes > BYTES_MAX {
        return Ok(Raised::TooLong);
    }
    bytes.splice(at..at + run.bytes, parts);
    join(bytes, before);
    Ok(Raised::Done(true))
}

/// Merges adjacent runs of the same value, if the result fits one run.
fn join(bytes: &mut Vec<u8>, mut at: usize) {
    for _ in 0..MERGE_WINDOW {
        let Some(one) = run(bytes, at) else {
            return;
        };
        let next = run(bytes, at + one.bytes);
        let next = next.filter(|next| one.value > 0 && next.value == one.value);
        match next.map(|next| one.len + next.len) {
            Some(len) if len <= VALUES_MAX => {
                let mut joined = Vec::with_capacity(1);
                write_run(&mut joined, one.value, len);
                bytes.splice(at..at + 2, joined);
            }
            _ => at += one.bytes,
        }
    }
}
