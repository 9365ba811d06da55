//! Query strings and forms. Values stay bytes, because a key need not be UTF-8.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

use super::failure::Failure;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b':');

#[derive(Debug, Default)]
pub(super) struct Params(Vec<(Vec<u8>, Vec<u8>)>);

impl Params {
    pub(super) fn parse(encoded: &[u8]) -> Self {
        let pair = |pair: &[u8]| {
            let mut parts = pair.splitn(2, |byte| *byte == b'=').map(decode);
            (
                parts.next().unwrap_or_default(),
                parts.next().unwrap_or_default(),
            )
        };
        Self(encoded.split(|byte| *byte == b'&').map(pair).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&[u8]> {
        let found = self.0.iter().find(|pair| pair.0 == name.as_bytes());
        found.map(|pair| pair.1.as_slice())
    }

    pub(super) fn required(&self, name: &str) -> Result<&[u8], Failure> {
        let missing = || Failure::bad_request(format!("The parameter '{name}' is missing."));
        self.get(name).ok_or_else(missing)
    }

    /// A whole number, which is 0 if the parameter is missing or empty.
    pub(super) fn number(&self, name: &str) -> Result<u64, Failure> {
        let Some(digits) = self.get(name).filter(|digits| !digits.is_empty()) else {
            return Ok(0);
        };
        let number = String::from_utf8_lossy(digits).parse();
        number.map_err(|_| Failure::bad_request(format!("'{name}' must be a whole number.")))
    }
}

fn decode(encoded: &[u8]) -> Vec<u8> {
    let words = encoded.split(|byte| *byte == b'+');
    let words: Vec<Vec<u8>> = words.map(|word| percent_decode(word).collect()).collect();
    words.join(&b' ')
}

/// Bytes as the value of a parameter.
pub(super) fn encode(bytes: &[u8]) -> String {
    percent_encode(bytes, ESCAPED).to_string()
}

/// The URL of a page about a key or a prefix in a database. `start` ends with the parameter's `=`.
pub(super) fn url(start: &str, bytes: &[u8], database: u64) -> String {
    match database {
        0 => format!("{start}{}", encode(bytes)),
        _ => format!("{start}{}&db={database}", encode(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_survives_a_url() {
        let all: Vec<u8> = (0..=255).collect();
        let params = Params::parse(url("key=", &all, 3).as_bytes());
        assert_eq!(params.get("key"), Some(&all[..]));
        assert_eq!(params.number("db").ok(), Some(3));
        let typed = Params::parse(b"a=1+2%&b=%+1%zz=&db=-1");
        assert_eq!(typed.get("a"), Some(&b"1 2%"[..]));
        assert_eq!(typed.get("b"), Some(&b"% 1%zz="[..]));
        assert!(typed.number("db").is_err() && typed.required("key").is_err());
    }
}
