//! `HyperLogLogs` estimate the number of distinct elements from 16,384 registers, with a standard error of 0.81 %. The
//! encoding, hash and estimator match Redis, so a value can be moved in either direction and gives the same count.
//!
//! ```text
//! | "HYLL" | form, 1 | 0, 3 | cached estimate, 8; its highest bit marks it as stale | registers |
//!
//! form 0, dense              registers of 6 bits, the lowest bits first
//! form 1, sparse             runs of equal registers
//!   00xxxxxx                   x + 1 zeros
//!   01xxxxxx + 1 byte          x + 1 zeros, x of 14 bits
//!   1vvvvvxx                   x + 1 times the value v + 1
//! ```
//!
//! A union takes the maximum of each register. It is commutative, associative and idempotent, as replication requires
//! ([`united`]). A read changes no value here, so only a value that comes from Redis has a cached estimate.

mod dense;
mod sparse;

/// The low bits of a hash select the register. The trailing zeros of the other bits determine its value.
const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;

/// The greatest value of a register: all counted bits are zero.
const GREATEST: usize = 64 - INDEX_BITS as usize + 1;

const REGISTER_BITS: usize = 6;
const HEADER: usize = 16;
const DENSE_BYTES: usize = HEADER + REGISTERS * REGISTER_BITS / 8;

const MAGIC: &[u8] = b"HYLL";
const FORM: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;

/// The offset of the byte whose top bit marks the cached estimate as stale.
const STALE: usize = HEADER - 1;

/// How many registers have each value.
type Histogram = [u32; 1 << REGISTER_BITS];

/// Why a value is refused. The text is the whole error reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SketchError {
    /// The string is not a `HyperLogLog`.
    #[error("WRONGTYPE Key is not a valid HyperLogLog string value.")]
    NotOne,
    /// The sparse runs do not add up to the number of registers.
    #[error("INVALIDOBJ Corrupted HLL object detected")]
    Corrupt,
}

/// A mutable, encoded `HyperLogLog`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HyperLogLog {
    bytes: Vec<u8>,
}

impl Default for HyperLogLog {
    fn default() -> Self {
        let mut bytes = vec![0; HEADER];
        bytes.splice(..=MAGIC.len(), MAGIC.iter().copied().chain([SPARSE]));
        sparse::write_run(&mut bytes, 0, REGISTERS);
        let mut new = Self { bytes };
        new.mark_stale();
        new
    }
}

/// Validates the header, and returns the form.
fn form(value: &[u8]) -> Result<u8, SketchError> {
    let form = value.get(FORM).copied();
    match form.filter(|_| value.starts_with(MAGIC) && value.len() >= HEADER) {
        Some(DENSE) if value.len() == DENSE_BYTES => Ok(DENSE),
        Some(SPARSE) => Ok(SPARSE),
        _ => Err(SketchError::NotOne),
    }
}

impl HyperLogLog {
    /// Copies a string value, after validating its header.
    pub fn read(value: &[u8]) -> Result<Self, SketchError> {
        form(value)?;
        let bytes = value.to_vec();
        Ok(Self { bytes })
    }

    /// The encoded value.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Adds an element. Returns whether a register increased, which probably changes the estimate.
    pub fn add(&mut self, element: &[u8]) -> Result<bool, SketchError> {
        let hash = hash(element);
        let index = hash as usize & (REGISTERS - 1);
        let counted = hash >> INDEX_BITS | 1 << (64 - INDEX_BITS);
        self.raise(index, counted.trailing_zeros() as u8 + 1)
    }

    /// Raises a register to at least `value`. Returns whether it changed.
    fn raise(&mut self, index: usize, value: u8) -> Result<bool, SketchError> {
        let grown = if form(&self.bytes)? == DENSE {
            self.raise_dense(index, value)
        } else {
            match sparse::raise(&mut self.bytes, index, value)? {
                sparse::Raised::Done(grown) => grown,
                sparse::Raised::TooLong => {
                    self.make_dense()?;
                    self.raise_dense(index, value)
                }
            }
        };
        if grown {
            self.mark_stale();
        }
        Ok(grown)
    }

    fn raise_dense(&mut self, index: usize, value: u8) -> bool {
        let registers = self.bytes.get_mut(HEADER..).expect("a sketch has a header");
        dense::raise(registers, index, value)
    }

    fn make_dense(&mut self) -> Result<(), SketchError> {
        if form(&self.bytes)? == DENSE {
            return Ok(());
        }
        let mut registers = Registers::default();
        registers.unite(&self.bytes)?;
        self.write_dense(&registers);
        Ok(())
    }

    /// Replaces the contents with `registers`, in the dense form.
    fn write_dense(&mut self, registers: &Registers) {
        self.bytes.truncate(HEADER);
        dense::write(&registers.values, &mut self.bytes);
        if let Some(form) = self.bytes.get_mut(FORM) {
            *form = DENSE;
        }
    }

    /// Marks the cached estimate as stale.
    fn mark_stale(&mut self) {
        if let Some(byte) = self.bytes.get_mut(STALE) {
            *byte |= 0x80;
        }
    }
}

/// The registers of one `HyperLogLog`, or of the union of several.
#[derive(Debug, Clone)]
pub struct Registers {
    values: Box<[u8]>,
    is_any_dense: bool,
}

impl Default for Registers {
    fn default() -> Self {
        Self {
            values: vec![0; REGISTERS].into(),
            is_any_dense: false,
        }
    }
}

impl Registers {
    /// Merges an encoded `HyperLogLog` into the union.
    pub fn unite(&mut self, value: &[u8]) -> Result<(), SketchError> {
        let form = form(value)?;
        let packed = value.get(HEADER..).expect("`form` has checked the header");
        if form == SPARSE {
            return sparse::unite(packed, &mut self.values);
        }
        self.is_any_dense = true;
        dense::unite(packed, &mut self.values);
        Ok(())
    }

    /// How many distinct elements were added.
    pub fn estimate(&self) -> u64 {
        let mut packed = Vec::new();
        dense::write(&self.values, &mut packed);
        estimate_from(&dense::histogram(&packed))
    }

    /// Encodes the registers deterministically.
    fn packed(&self) -> HyperLogLog {
        let mut new = HyperLogLog::default();
        new.bytes.truncate(HEADER);
        if self.is_any_dense || !sparse::write(&self.values, &mut new.bytes) {
            new.write_dense(self);
        }
        new
    }

    /// Writes the union into `onto`, which must be empty or one of the merged values.
    pub fn write(&self, onto: &mut HyperLogLog) -> Result<(), SketchError> {
        if self.is_any_dense {
            onto.write_dense(self);
        } else {
            // The bytes of the sparse form depend on the order of its changes.
            for (index, value) in self.values.iter().enumerate().filter(|one| *one.1 > 0) {
                onto.raise(index, *value)?;
            }
        }
        onto.mark_stale();
        Ok(())
    }
}

/// How many distinct elements were added to an encoded `HyperLogLog`.
pub fn estimate(value: &[u8]) -> Result<u64, SketchError> {
    let form = form(value)?;
    let (header, packed) = value.split_at(HEADER);
    let cached = header.last_chunk().map(|it| u64::from_le_bytes(*it));
    if let Some(cached) = cached.filter(|it| it >> 63 == 0) {
        return Ok(cached);
    }
    Ok(estimate_from(&match form {
        DENSE => dense::histogram(packed),
        _ => sparse::histogram(packed)?,
    }))
}

/// Otmar Ertl's estimator, "New cardinality estimation algorithms for `HyperLogLog` sketches" (2017), section 4.
fn estimate_from(counts: &Histogram) -> u64 {
    /// 1 / (2 ln 2).
    const ALPHA: f64 = 0.721_347_520_444_481_7;
    let of = |value: usize| f64::from(counts.get(value).copied().unwrap_or(0));
    let all = REGISTERS as f64;
    let mut sum = all * tau((all - of(GREATEST)) / all);
    for value in (1..GREATEST).rev() {
        sum += of(value);
        sum *= 0.5;
    }
    sum += all * sigma(of(0) / all);
    (ALPHA * all * all / sum).round() as u64
}

/// The correction for registers that are still zero.
fn sigma(mut x: f64) -> f64 {
    if x >= 1.0 {
        return f64::INFINITY;
    }
    let (mut power, mut sum) = (1.0, x);
    loop {
        x *= x;
        let before = sum;
        sum += x * power;
        power += power;
        if sum <= before {
            return sum;
        }
    }
}

/// The correction for saturated registers.
fn tau(mut x: f64) -> f64 {
    if x <= 0.0 || x >= 1.0 {
        return 0.0;
    }
    let (mut power, mut sum) = (1.0, 1.0 - x);
    loop {
        x = x.sqrt();
        let before = sum;
        power *= 0.5;
        sum -= (1.0 - x) * (1.0 - x) * power;
        if sum >= before {
            return sum / 3.0;
        }
    }
}

/// The union of encoded values. Its bytes do not depend on their order. `None` if one is not a valid `HyperLogLog`.
pub fn united(values: &[&[u8]]) -> Option<Vec<u8>> {
    if !values.iter().all(|value| form(value).is_ok()) {
        return None;
    }
    let mut registers = Registers::default();
    for value in values {
        registers.unite(value).ok()?;
    }
    Some(registers.packed().bytes)
}

/// `MurmurHash64A`, with the seed that Redis gives it.
fn hash(element: &[u8]) -> u64 {
    super::murmur::hash(element, 0xadc8_3b19)
}

#[cfg(test)]
mod tests;
