//! Vectors and their exact distances.
//!
//! A stored vector is its squared norm in eight bytes, and then its elements as the client sent them. The loops keep
//! many independent sums, so the compiler uses vector instructions without reordering any addition. A distance is
//! therefore the same on every machine.

mod code;

use std::ops::{Add, Mul, Sub};

use fearless_simd::{Level, dispatch};
use half::slice::HalfFloatSliceExt as _;
use half::{bf16, f16};

pub(super) use self::code::{Probe, Scaling};
use super::arguments::keywords;

/// The independent sums of a loop. As `f32`, they fill eight of the sixteen registers of SSE2.
const LANES: usize = 32;

const NORM_BYTES: usize = size_of::<f64>();

keywords! {
    pub(super) enum ElementType {
        Float32 = "FLOAT32",
        Float64 = "FLOAT64",
        Float16 = "FLOAT16",
        BFloat16 = "BFLOAT16",
        Int8 = "INT8",
        UInt8 = "UINT8",
    }
}

keywords! {
    pub(super) enum Metric {
        SquaredEuclidean = "L2",
        InnerProduct = "IP",
        Cosine = "COSINE",
    }
}

impl ElementType {
    fn bytes(self) -> usize {
        match self {
            Self::Float64 => 8,
            Self::Float32 => 4,
            Self::Float16 | Self::BFloat16 => 2,
            Self::Int8 | Self::UInt8 => 1,
        }
    }

    /// Appends a number of a JSON array. Returns false if an integer type cannot hold it.
    pub(super) fn push(self, number: f64, out: &mut Vec<u8>) -> bool {
        let is_integer_in = |min, max| number.fract() == 0.0 && (min..=max).contains(&number);
        match self {
            Self::Float32 => out.extend((number as f32).to_le_bytes()),
            Self::Float64 => out.extend(number.to_le_bytes()),
            Self::Float16 => out.extend(f16::from_f64_const(number).to_le_bytes()),
            Self::BFloat16 => out.extend(bf16::from_f64_const(number).to_le_bytes()),
            Self::Int8 if is_integer_in(-128.0, 127.0) => out.extend((number as i8).to_le_bytes()),
            Self::UInt8 if is_integer_in(0.0, 255.0) => out.push(number as u8),
            Self::Int8 | Self::UInt8 => return false,
        }
        true
    }
}

/// What all vectors of a field have in common.
#[derive(Clone, Copy, Debug)]
pub(super) struct VectorSpace {
    pub(super) element_type: ElementType,
    pub(super) dimensions: usize,
    pub(super) metric: Metric,
}

impl VectorSpace {
    /// The length of a vector as a client sends it.
    pub(super) fn blob_bytes(self) -> usize {
        self.dimensions * self.element_type.bytes()
    }

    /// Whether a code is shorter than the vector.
    pub(super) fn has_codes(self) -> bool {
        self.element_type.bytes() > 1
    }

    /// Appends the stored form of a vector of the right length.
    pub(super) fn store(self, blob: &[u8], out: &mut Vec<u8>) {
        let squared_norm = match self.metric {
            Metric::Cosine => QueryVector::new(self, blob).squared_norm,
            Metric::SquaredEuclidean | Metric::InnerProduct => 0.0,
        };
        out.extend(squared_norm.to_le_bytes());
        out.extend_from_slice(blob);
    }
}

/// Room for one vector of 16-bit floats. The processor converts a whole slice much faster than each element.
#[derive(Default)]
pub(super) struct HalfBuffer {
    halves: Vec<f16>,
    singles: Vec<f32>,
}

impl HalfBuffer {
    fn convert(&mut self, blob: &[u8]) -> &[f32] {
        let halves = blob.as_chunks().0.iter();
        self.halves.clear();
        self.halves
            .extend(halves.map(|bytes| f16::from_le_bytes(*bytes)));
        self.singles.resize(self.halves.len(), 0.0);
        self.halves.convert_to_f32_slice(&mut self.singles);
        &self.singles
    }
}

/// A vector that is compared with many stored ones.
#[derive(Debug)]
pub(super) struct QueryVector {
    space: VectorSpace,
    /// The elements of every type but `FLOAT64`.
    singles: Vec<f32>,
    doubles: Vec<f64>,
    squared_norm: f64,
}

impl QueryVector {
    pub(super) fn new(space: VectorSpace, blob: &[u8]) -> Self {
        fn decoded<const N: usize, F>(blob: &[u8], decode: fn([u8; N]) -> F) -> Vec<F> {
            blob.as_chunks().0.iter().copied().map(decode).collect()
        }
        assert_eq!(blob.len(), space.blob_bytes(), "the caller checks this");
        let buffer = &mut HalfBuffer::default();
        let (mut singles, mut doubles) = (Vec::new(), Vec::new());
        match space.element_type {
            ElementType::Float32 => singles = decoded(blob, f32::from_le_bytes),
            ElementType::Float64 => doubles = decoded(blob, f64::from_le_bytes),
            ElementType::Float16 => singles = buffer.convert(blob).to_vec(),
            ElementType::BFloat16 => singles = decoded(blob, from_bfloat16),
            ElementType::Int8 => singles = decoded(blob, from_int8),
            ElementType::UInt8 => singles = decoded(blob, from_uint8),
        }
        let mut vector = Self {
            space,
            singles,
            doubles,
            squared_norm: 0.0,
        };
        vector.squared_norm = vector.sum::<Product>(blob, buffer);
        vector
    }

    /// The distance to the nearest of a field's stored vectors. `None` if the field has none.
    pub(super) fn distance(&self, cell: &[u8], buffer: &mut HalfBuffer) -> Option<f64> {
        cell.chunks_exact(NORM_BYTES + self.space.blob_bytes())
            .filter_map(<[u8]>::split_first_chunk)
            .map(|(norm, blob)| self.distance_to_one(f64::from_le_bytes(*norm), blob, buffer))
            .reduce(f64::min)
    }

    fn distance_to_one(&self, squared_norm: f64, blob: &[u8], buffer: &mut HalfBuffer) -> f64 {
        let distance = match self.space.metric {
            Metric::SquaredEuclidean => self.sum::<SquaredDifference>(blob, buffer),
            Metric::InnerProduct => 1.0 - self.sum::<Product>(blob, buffer),
            // A vector of zeros has no direction.
            Metric::Cosine if squared_norm == 0.0 || self.squared_norm == 0.0 => 1.0,
            // One root of the product makes the distance of equal vectors exactly zero.
            Metric::Cosine => {
                let norms = (squared_norm * self.squared_norm).sqrt();
                (1.0 - self.sum::<Product>(blob, buffer) / norms).clamp(0.0, 2.0)
            }
        };
        match self.space.element_type {
            _ if distance.is_nan() => f64::INFINITY,
            ElementType::Float64 => distance,
            _ => f64::from(distance as f32),
        }
    }

    fn sum<T: Term>(&self, blob: &[u8], buffer: &mut HalfBuffer) -> f64 {
        let (singles, doubles) = (self.singles.as_slice(), self.doubles.as_slice());
        match self.space.element_type {
            ElementType::Float32 => sum::<T, _, _>(singles, blob.as_chunks().0, f32::from_le_bytes),
            ElementType::Float64 => sum::<T, _, _>(doubles, blob.as_chunks().0, f64::from_le_bytes),
            ElementType::Float16 => sum::<T, _, _>(singles, buffer.convert(blob), |single| single),
            ElementType::BFloat16 => sum::<T, _, _>(singles, blob.as_chunks().0, from_bfloat16),
            ElementType::Int8 => sum::<T, _, _>(singles, blob.as_chunks().0, from_int8),
            ElementType::UInt8 => sum::<T, _, _>(singles, blob.as_chunks().0, from_uint8),
        }
    }
}

/// A `BFLOAT16` is the upper half of an `f32`.
fn from_bfloat16(bytes: [u8; 2]) -> f32 {
    f32::from_bits(u32::from(u16::from_le_bytes(bytes)) << 16)
}

fn from_int8(bytes: [u8; 1]) -> f32 {
    i8::from_le_bytes(bytes).into()
}

fn from_uint8(bytes: [u8; 1]) -> f32 {
    u8::from_le_bytes(bytes).into()
}

trait Float:
    Copy + Default + Into<f64> + Add<Output = Self> + Sub<Output = Self> + Mul<Output = Self>
{
}

impl Float for f32 {}
impl Float for f64 {}

/// What one dimension adds to a sum.
trait Term {
    fn compute<F: Float>(a: F, b: F) -> F;
}

struct Product;
struct SquaredDifference;

impl Term for Product {
    fn compute<F: Float>(a: F, b: F) -> F {
        a * b
    }
}

impl Term for SquaredDifference {
    fn compute<F: Float>(a: F, b: F) -> F {
        (a - b) * (a - b)
    }
}

fn sum<T: Term, F: Float, E: Copy>(query: &[F], stored: &[E], decode: impl Fn(E) -> F) -> f64 {
    dispatch!(Level::new(), _simd => sum_in_lanes::<T, F, E>(query, stored, decode))
}

#[expect(
    clippy::inline_always,
    reason = "it must be compiled for each instruction set"
)]
#[inline(always)]
fn sum_in_lanes<T: Term, F: Float, E: Copy>(
    query: &[F],
    stored: &[E],
    decode: impl Fn(E) -> F,
) -> f64 {
    let (query_blocks, query_rest) = query.as_chunks::<LANES>();
    let (stored_blocks, stored_rest) = stored.as_chunks::<LANES>();
    let mut sums = [F::default(); LANES];
    for (query, stored) in query_blocks.iter().zip(stored_blocks) {
        for ((sum, a), b) in sums.iter_mut().zip(query).zip(stored) {
            *sum = *sum + T::compute(*a, decode(*b));
        }
    }
    let rest = query_rest.iter().zip(stored_rest);
    let rest = rest.map(|(a, b)| T::compute(*a, decode(*b)));
    sums.into_iter()
        .chain(rest)
        .fold(0.0, |total, sum| total + sum.into())
}
