//! Vectors in one byte for each dimension, and bounds on the distances that the full vectors have.
//!
//! A stored vector is `x = s·c + e`, where `c` is its code. The query is `q = t·d + f` likewise, in 16 bits. Then
//! `q·x = s·t·(c·d) + q·e + f·(x − e)`, so the product of the codes errs by at most `|q||e| + |f|(|x| + |e|)`. The
//! bounds also cover the rounding in [`QueryVector::distance`], so they hold for the very number that it returns.
//!
//! The codes are integers, so every instruction set gives the same product.

use std::ops::RangeInclusive;

use super::{LANES, Metric, NORM_BYTES, QueryVector, VectorSpace};

/// Between these norms, no sum of an exact distance overflows an `f32`, and what underflows is negligible. Any other
/// vector has no bounds, so it is always scored exactly.
const BOUNDED_NORMS: RangeInclusive<f64> = 1e-12..=1e12;

const EPSILON: f64 = f32::EPSILON as f64;

/// How a code relates to its vector.
#[derive(Clone, Copy, Debug)]
pub(in crate::search) struct Scaling {
    scale: f32,
    /// The norm of what the code has lost.
    error: f32,
    norm: f32,
}

impl Scaling {
    /// Its bounds are infinite.
    const UNKNOWN: Self = Self {
        scale: 0.0,
        error: f32::INFINITY,
        norm: 1.0,
    };
}

#[derive(Clone, Copy, Debug)]
pub(in crate::search) struct Bounds {
    pub(in crate::search) lower: f64,
    pub(in crate::search) upper: f64,
}

/// A vector as integers.
#[derive(Debug)]
struct Rounded {
    levels: Vec<i16>,
    scaling: Scaling,
}

impl Rounded {
    fn new(vector: &QueryVector, level_max: i16) -> Option<Self> {
        let singles = vector.singles.iter().map(|it| f64::from(*it));
        let elements: Vec<f64> = singles.chain(vector.doubles.iter().copied()).collect();
        let (mut squares, mut largest) = (0.0, 0);
        for element in &elements {
            squares += element * element;
            largest = element.abs().to_bits().max(largest);
        }
        let norm = Some(f64::sqrt(squares)).filter(|it| BOUNDED_NORMS.contains(it))?;
        let scale = (f64::from_bits(largest) / f64::from(level_max)) as f32;
        let (inverse, mut lost) = (1.0 / f64::from(scale), 0.0);
        let round = |element: &f64| {
            let level = (element * inverse + 0.5_f64.copysign(*element)) as i16;
            let rest = element - f64::from(level) * f64::from(scale);
            lost += rest * rest;
            level
        };
        Some(Self {
            levels: elements.iter().map(round).collect(),
            scaling: Scaling {
                scale,
                error: f64::sqrt(lost) as f32,
                norm: norm as f32,
            },
        })
    }
}

impl VectorSpace {
    /// Appends the code of a field's cell. A cell of several vectors has no bounds.
    pub(in crate::search) fn encode(self, cell: &[u8], out: &mut Vec<u8>) -> Scaling {
        let blob = cell
            .get(NORM_BYTES..)
            .filter(|it| it.len() == self.blob_bytes());
        let rounded = blob.and_then(|it| Rounded::new(&QueryVector::new(self, it), i8::MAX.into()));
        let Some(rounded) = rounded else {
            out.resize(out.len() + self.dimensions, 0);
            return Scaling::UNKNOWN;
        };
        out.extend(rounded.levels.iter().map(|it| *it as u8));
        rounded.scaling
    }
}

/// A query's vector, in the form that is compared with codes.
#[derive(Debug)]
pub(in crate::search) struct Probe {
    rounded: Rounded,
    metric: Metric,
    /// Several times the relative error of an exact sum, which grows with the additions in each lane.
    rounding: f64,
}

impl Probe {
    /// `None` if the vector allows no bounds.
    pub(in crate::search) fn new(vector: &QueryVector) -> Option<Self> {
        let space = vector.space;
        // The product with any code must fit an `i32`.
        let level_max = i32::MAX as usize / (i8::MAX as usize * space.dimensions);
        Some(Self {
            rounded: Rounded::new(vector, i16::try_from(level_max).unwrap_or(i16::MAX))?,
            metric: space.metric,
            rounding: 4.0 * (space.dimensions / LANES + 8) as f64 * EPSILON,
        })
    }

    pub(in crate::search) fn dimensions(&self) -> usize {
        self.rounded.levels.len()
    }

    #[inline]
    pub(in crate::search) fn bounds(&self, code: &[u8], scaling: Scaling) -> Bounds {
        let widened = |it: Scaling| [it.scale, it.error, it.norm].map(f64::from);
        let [scale, error, norm] = widened(scaling);
        let [own_scale, own_error, own_norm] = widened(self.rounded.scaling);
        let product = f64::from(product(&self.rounded.levels, code)) * scale * own_scale;
        let norms = norm * own_norm;
        let error = (own_norm + own_error) * error + own_error * norm;
        let (distance, margin) = match self.metric {
            Metric::SquaredEuclidean => {
                let squares = norm * norm + own_norm * own_norm;
                (
                    squares - 2.0 * product,
                    2.0 * (error + self.rounding * squares),
                )
            }
            Metric::InnerProduct => (1.0 - product, error + self.rounding * norms + EPSILON),
            Metric::Cosine => (1.0 - product / norms, error / norms + self.rounding),
        };
        Bounds {
            lower: distance - margin,
            upper: distance + margin,
        }
    }
}

#[inline]
fn product(levels: &[i16], code: &[u8]) -> i32 {
    #[cfg(target_arch = "x86_64")]
    if let Some(avx2) = fearless_simd::Level::new().as_avx2() {
        return product_with_avx2(avx2, levels, code);
    }
    portable_product(levels, code)
}

// By itself, the compiler uses only half of each register for this.
#[cfg(target_arch = "x86_64")]
fearless_simd::kernel!(
    fn product_with_avx2(avx2: Avx2, levels: &[i16], code: &[u8]) -> i32 {
        use std::arch::x86_64::{
            _mm256_add_epi32, _mm256_cvtepi8_epi16, _mm256_madd_epi16, _mm256_setzero_si256,
        };

        use fearless_simd::{SimdFrom as _, i16x16, i32x8, u8x16};

        let (level_blocks, other_levels) = levels.as_chunks::<16>();
        let (code_blocks, other_bytes) = code.as_chunks::<16>();
        let mut sums = _mm256_setzero_si256();
        for (levels, bytes) in level_blocks.iter().zip(code_blocks) {
            let widened = _mm256_cvtepi8_epi16(u8x16::simd_from(avx2, *bytes).into());
            let products = _mm256_madd_epi16(widened, i16x16::simd_from(avx2, *levels).into());
            sums = _mm256_add_epi32(sums, products);
        }
        i32x8::simd_from(avx2, sums).iter().sum::<i32>()
            + portable_product(other_levels, other_bytes)
    }
);

/// The compiler turns it into the vector instructions that every processor of the target has, such as NEON.
#[inline]
fn portable_product(levels: &[i16], code: &[u8]) -> i32 {
    let mut sum = 0_i32;
    for (level, byte) in levels.iter().zip(code) {
        sum = sum.wrapping_add(i32::from(*level) * i32::from(*byte as i8));
    }
    sum
}
