//! Hexadecimal formatting.

/// Bytes as lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write as _;
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}"); // writing to a string cannot fail
        text
    })
}

/// The bytes of a fixture. All but its hexadecimal digits is ignored.
#[cfg(test)]
pub fn unhex(text: &str) -> Vec<u8> {
    let digits: Vec<u32> = text.chars().filter_map(|it| it.to_digit(16)).collect();
    let pairs = digits.as_chunks().0.iter();
    pairs.map(|[high, low]| (high * 16 + low) as u8).collect()
}
