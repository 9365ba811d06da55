//! Exact decimal sums, which `resp` exports. The server does not use them: INCRBYFLOAT is in `datatypes::float`.
//!
//! Redis computes in C's `long double`, whose width depends on the platform, and prints 17 decimal places without
//! trailing zeros. Here a number is an integer multiple of 10^-17, so sums are exact: 10.50 + 0.1 is 10.6, and 10^15 +
//! 0.3 is 1000000000000000.3, where Redis on x86 returns 1000000000000000.29998779296875. The two agree whenever Redis
//! shows no rounding error. An operand with more than 17 decimal places is rounded half to even.

use crate::resp::number::{Real, parse_exponent, split_exponent};

/// The number of decimal places.
const SCALE: usize = 17;
/// The maximum digits before the point. An x86 `long double` reaches 10^4932.
const MAX_WHOLE_DIGITS: i64 = 4932;
/// The smallest power of ten that does not underflow an x86 `long double`.
const LEAST_EXPONENT: i64 = -4951;
/// Longest text of a number: Redis's `MAX_LONG_DOUBLE_CHARS`.
const MAX_TEXT_BYTES: usize = 5 * 1024;

/// A decimal number with 17 decimal places, or an infinity, which Redis reads but refuses to store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decimal {
    negative: bool,
    /// The magnitude in units of 10^-17, as decimal digits, least significant first and without leading zeros. Zero has
    /// no digits. `None` is infinity.
    units: Option<Vec<u8>>,
}

impl Decimal {
    /// Returns the sum, or `None` if it is not finite. The caller then replies
    /// `ERR increment would produce NaN or Infinity`.
    pub fn checked_add(&self, other: &Self) -> Option<Self> {
        let (ours, theirs) = (self.units.as_ref()?, other.units.as_ref()?);
        let (negative, units) = if self.negative == other.negative {
            (self.negative, sum(ours, theirs))
        } else if is_less(ours, theirs) {
            (other.negative, difference(theirs, ours))
        } else {
            (self.negative, difference(ours, theirs))
        };
        (units.len() <= SCALE + MAX_WHOLE_DIGITS as usize).then(|| Self::finite(negative, units))
    }

    fn finite(negative: bool, mut units: Vec<u8>) -> Self {
        while units.last() == Some(&0) {
            units.pop();
        }
        Self {
            negative: negative && !units.is_empty(),
            units: Some(units),
        }
    }
}

/// Parses an operand of `INCRBYFLOAT` or `HINCRBYFLOAT` like C's `strtold`, which must consume the whole text. Accepts
/// infinities, and hexadecimal with double precision. Rejects whitespace, NaN and values outside the range of a
/// `long double`.
pub fn parse_long_double(text: &[u8]) -> Option<Decimal> {
    if text.len() >= MAX_TEXT_BYTES {
        return None;
    }
    match Real::parse(text)? {
        Real::Infinite { negative } => Some(Decimal {
            negative,
            units: None,
        }),
        // A double has a finite decimal expansion, which Rust formats exactly.
        Real::Hexadecimal { value } => parse_decimal(format!("{value:.SCALE$}").as_bytes()),
        Real::Decimal { digits_are_zero } if digits_are_zero => {
            Some(Decimal::finite(false, Vec::new()))
        }
        Real::Decimal { .. } => parse_decimal(text),
    }
}

/// Parses a decimal whose syntax is already validated.
fn parse_decimal(text: &[u8]) -> Option<Decimal> {
    let (mantissa, exponent) = split_exponent(text, b'e');
    let exponent = exponent.map_or(Some(0), parse_exponent)?;
    let point = mantissa.iter().position(|&byte| byte == b'.');
    let behind_point = point.map_or(0, |at| mantissa.len() - at - 1) as i64;
    // The least significant digit comes first, and `power` is its power of ten.
    let mut digits: Vec<u8> = mantissa
        .iter()
        .rev()
        .filter(|byte| byte.is_ascii_digit())
        .map(|byte| byte - b'0')
        .collect();
    while digits.last() == Some(&0) {
        digits.pop();
    }
    let power = exponent - behind_point;
    let highest = power + digits.len() as i64 - 1;
    if digits.is_empty() {
        return Some(Decimal::finite(false, digits));
    }
    if !(LEAST_EXPONENT..MAX_WHOLE_DIGITS).contains(&highest) {
        return None;
    }
    let negative = mantissa.first() == Some(&b'-');
    let places = power + SCALE as i64;
    let units = if let Ok(zeros) = usize::try_from(places) {
        let mut units = vec![0; zeros];
        units.append(&mut digits);
        units
    } else {
        rounded(&digits, usize::try_from(-places).ok()?)
    };
    Some(Decimal::finite(negative, units))
}

/// `digits` without the lowest `dropped`, rounded half to even.
fn rounded(digits: &[u8], dropped: usize) -> Vec<u8> {
    let Some((rest, kept)) = digits.split_at_checked(dropped) else {
        return Vec::new();
    };
    let odd = kept.first().is_some_and(|digit| digit % 2 == 1);
    let up = match rest.split_last() {
        Some((5, below)) => odd || below.iter().any(|&digit| digit != 0),
        Some((highest, _)) => *highest > 5,
        None => false,
    };
    if up { sum(kept, &[1]) } else { kept.to_vec() }
}

fn sum(a: &[u8], b: &[u8]) -> Vec<u8> {
    let (long, short) = if a.len() < b.len() { (b, a) } else { (a, b) };
    let mut carry = 0;
    let mut digits: Vec<u8> = long
        .iter()
        .zip(short.iter().chain(std::iter::repeat(&0)))
        .map(|(x, y)| {
            let digit = x + y + carry;
            carry = digit / 10;
            digit % 10
        })
        .collect();
    if carry > 0 {
        digits.push(carry);
    }
    digits
}

/// Computes `a - b`. Requires `a >= b`.
fn difference(a: &[u8], b: &[u8]) -> Vec<u8> {
    let mut borrow = 0;
    a.iter()
        .zip(b.iter().chain(std::iter::repeat(&0)))
        .map(|(x, y)| {
            let digit = 10 + x - y - borrow;
            borrow = u8::from(digit < 10);
            digit % 10
        })
        .collect()
}

/// Compares magnitudes without leading zeros.
fn is_less(a: &[u8], b: &[u8]) -> bool {
    a.len()
        .cmp(&b.len())
        .then_with(|| a.iter().rev().cmp(b.iter().rev()))
        .is_lt()
}

/// Formats a number as Redis stores it: without an exponent, trailing zeros or a trailing point.
pub fn format_human(value: &Decimal) -> String {
    let Some(units) = &value.units else {
        return String::from(if value.negative { "-inf" } else { "inf" });
    };
    let mut text = String::with_capacity(units.len() + 3);
    if value.negative {
        text.push('-');
    }
    let (fraction, whole) = units.split_at(SCALE.min(units.len()));
    let character = |digit: &u8| char::from(b'0' + digit);
    if whole.is_empty() {
        text.push('0');
    } else {
        text.extend(whole.iter().rev().map(character));
    }
    if fraction.iter().any(|&digit| digit != 0) {
        text.push('.');
        for _ in fraction.len()..SCALE {
            text.push('0');
        }
        text.extend(fraction.iter().rev().map(character));
        text.truncate(text.trim_end_matches('0').len());
    }
    text
}

#[cfg(test)]
mod tests;
