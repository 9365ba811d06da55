//! Turns the CBOR (RFC 8949) of a document into JSON text. It builds no tree, and trusts no announced length.
//!
//! Redis packs an array of numbers into a tagged string of little-endian elements (RFC 8746).

use half::{bf16, f16};
use minicbor::Decoder;
use minicbor::data::Type;
use serde_json::Number;

use crate::json::{self, MARKER, NESTING_MAX};
use crate::resp::has_room;

/// The longest text, which is that of the longest string. One byte of CBOR can give six of text.
const TEXT_BYTES_MAX: usize = 512 << 20;

/// The memory is checked whenever the text has grown by this much.
const CHECKED_BYTES: usize = 4 << 20;

/// The size of a piece in which a long string is escaped.
const PIECE_BYTES: usize = 64 << 10;

/// Why the bytes give no document.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CborError {
    #[error("its CBOR is malformed, or has a value that JSON lacks")]
    Malformed,
    #[error("it is nested too deeply")]
    TooDeep,
    #[error("its text is too long for a string or for the memory")]
    TooLong,
}

impl From<minicbor::decode::Error> for CborError {
    fn from(_: minicbor::decode::Error) -> Self {
        Self::Malformed
    }
}

/// The stored form of the document.
pub(super) fn to_stored(cbor: &[u8]) -> Result<Vec<u8>, CborError> {
    convert(cbor, TEXT_BYTES_MAX)
}

fn convert(cbor: &[u8], bytes_max: usize) -> Result<Vec<u8>, CborError> {
    let mut converter = Converter {
        decoder: Decoder::new(cbor),
        out: MARKER.to_vec(),
        bytes_max,
    };
    converter.value(0)?;
    if converter.decoder.position() < cbor.len() {
        return Err(CborError::Malformed);
    }
    Ok(converter.out)
}

struct Converter<'a> {
    decoder: Decoder<'a>,
    out: Vec<u8>,
    bytes_max: usize,
}

impl Converter<'_> {
    fn write(&mut self, text: &[u8]) -> Result<(), CborError> {
        let length = self.out.len() + text.len();
        let is_due = length / CHECKED_BYTES > self.out.len() / CHECKED_BYTES;
        if length > self.bytes_max || is_due && !has_room(length) {
            return Err(CborError::TooLong);
        }
        self.out.extend_from_slice(text);
        Ok(())
    }

    fn value(&mut self, nesting: usize) -> Result<(), CborError> {
        let number = match self.decoder.datatype()? {
            Type::Array | Type::Map | Type::Tag if nesting == NESTING_MAX => {
                return Err(CborError::TooDeep);
            }
            Type::Array => {
                let length = self.decoder.array()?.ok_or(CborError::Malformed)?;
                return self.sequence(*b"[]", 0..length, |this, _| this.value(nesting + 1));
            }
            Type::Map => {
                let length = self.decoder.map()?.ok_or(CborError::Malformed)?;
                return self.sequence(*b"{}", 0..length, |this, _| {
                    this.string()?;
                    this.write(b":")?;
                    this.value(nesting + 1)
                });
            }
            Type::Tag => return self.packed_array(),
            Type::String => return self.string(),
            Type::Null => {
                self.decoder.null()?;
                return self.write(b"null");
            }
            Type::Bool => {
                let is_true = self.decoder.bool()?;
                return self.write(if is_true { b"true" } else { b"false" });
            }
            Type::F16 | Type::F32 | Type::F64 => Number::from_f64(self.decoder.f64()?),
            _ => Number::from_i128(self.decoder.int()?.into()),
        };
        self.number(number)
    }

    fn number(&mut self, number: Option<Number>) -> Result<(), CborError> {
        self.write(&json::to_compact(
            &number.ok_or(CborError::Malformed)?.into(),
        ))
    }

    fn string(&mut self) -> Result<(), CborError> {
        let mut rest = self.decoder.str()?;
        self.write(b"\"")?;
        while !rest.is_empty() {
            let (piece, later) = rest.split_at(rest.floor_char_boundary(PIECE_BYTES));
            let quoted = json::to_compact(&piece.into());
            self.write(quoted.get(1..quoted.len() - 1).expect("it has quotes"))?;
            rest = later;
        }
        self.write(b"\"")
    }

    fn sequence<T>(
        &mut self,
        brackets: [u8; 2],
        items: impl Iterator<Item = T>,
        write: impl Fn(&mut Self, T) -> Result<(), CborError>,
    ) -> Result<(), CborError> {
        let [open, close] = brackets;
        self.write(&[open])?;
        for (position, item) in items.enumerate() {
            if position > 0 {
                self.write(b",")?;
            }
            write(self, item)?;
        }
        self.write(&[close])
    }

    fn packed_array(&mut self) -> Result<(), CborError> {
        match self.decoder.tag()?.as_u64() {
            64 => self.elements(|it| Some(u8::from_le_bytes(it).into())),
            69 => self.elements(|it| Some(u16::from_le_bytes(it).into())),
            70 => self.elements(|it| Some(u32::from_le_bytes(it).into())),
            71 => self.elements(|it| Some(u64::from_le_bytes(it).into())),
            72 => self.elements(|it| Some(i8::from_le_bytes(it).into())),
            77 => self.elements(|it| Some(i16::from_le_bytes(it).into())),
            78 => self.elements(|it| Some(i32::from_le_bytes(it).into())),
            79 => self.elements(|it| Some(i64::from_le_bytes(it).into())),
            84 => self.elements(|it| shortest(f16::from_le_bytes(it), f16::from_f64)),
            85 => self.elements(|it| {
                Number::from_f64(format!("{:e}", f32::from_le_bytes(it)).parse().ok()?)
            }),
            86 => self.elements(|it| Number::from_f64(f64::from_le_bytes(it))),
            // This one is Redis's own.
            65_536 => self.elements(|it| shortest(bf16::from_le_bytes(it), bf16::from_f64)),
            _ => Err(CborError::Malformed),
        }
    }

    fn elements<const N: usize>(
        &mut self,
        decode: fn([u8; N]) -> Option<Number>,
    ) -> Result<(), CborError> {
        let (elements, []) = self.decoder.bytes()?.as_chunks() else {
            return Err(CborError::Malformed);
        };
        self.sequence(*b"[]", elements.iter(), |this, it| this.number(decode(*it)))
    }
}

/// The number with the fewest digits that rounds to this 16-bit float, which is what JSON.GET shows in Redis.
fn shortest<F: Copy + PartialEq + Into<f64>>(float: F, round: fn(f64) -> F) -> Option<Number> {
    const DIGITS_MAX: usize = 5;
    let exact: f64 = float.into();
    let mut rounded = (0..DIGITS_MAX).filter_map(|it| format!("{exact:.it$e}").parse().ok());
    Number::from_f64(rounded.find(|it| round(*it) == float).unwrap_or(exact))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(cbor: &[u8]) -> Result<String, CborError> {
        to_stored(cbor).map(|it| String::from_utf8(it[MARKER.len()..].to_vec()).unwrap())
    }

    #[test]
    fn each_type_has_the_text_of_json_get_and_no_part_of_it_is_a_document() {
        let table: [(&[u8], &str); 16] = [
            (
                b"\xa2\x61z\x83\xf6\xf5\xf4\x61a\xa0",
                r#"{"z":[null,true,false],"a":{}}"#,
            ),
            (b"\x64\xc3\xa9\n\"", r#""é\n\"""#),
            (b"\x83\x20\xf9\x41\x00\xf9\x3c\x00", "[-1,2.5,1.0]"),
            (
                b"\x1b\xff\xff\xff\xff\xff\xff\xff\xff",
                "18446744073709551615",
            ),
            (b"\xd8\x40\x42\xc8\x01", "[200,1]"),
            (b"\xd8\x45\x42\x00\x80", "[32768]"),
            (b"\xd8\x46\x44\0\0\0\x80", "[2147483648]"),
            (b"\xd8\x47\x48\0\0\0\0\0\0\0\x80", "[9223372036854775808]"),
            (b"\xd8\x48\x41\xfe", "[-2]"),
            (b"\xd8\x4d\x44\x2c\x01\xd4\xfe", "[300,-300]"),
            (b"\xd8\x4e\x44\0\0\0\x80", "[-2147483648]"),
            (b"\xd8\x4f\x48\0\0\0\0\0\0\0\x80", "[-9223372036854775808]"),
            (b"\xd8\x54\x44\x66\x2e\x00\x3d", "[0.1,1.25]"),
            (b"\xd8\x55\x44\xcd\xcc\xcc\x3d", "[0.1]"),
            (b"\xd8\x56\x48\0\0\0\0\0\0\xf8\x3f", "[1.5]"),
            (b"\xda\0\x01\0\0\x42\x53\x40", "[3.3]"),
        ];
        for (cbor, expected) in table {
            assert_eq!(text(cbor).as_deref(), Ok(expected));
            assert!((0..cbor.len()).all(|it| text(&cbor[..it]).is_err()));
        }
    }

    #[test]
    fn what_json_lacks_is_refused() {
        let table: [&[u8]; 8] = [
            b"\x01\x02",
            b"\xa1\x01\x01",
            b"\x41a",
            b"\x61\xff",
            b"\xf9\x7e\x00",
            b"\xd8\x45\x41\x00",
            b"\xd8\x41\x40",
            b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff\x01",
        ];
        for cbor in table {
            assert_eq!(text(cbor), Err(CborError::Malformed), "{cbor:x?}");
        }
    }

    #[test]
    fn depth_and_size_are_limited() {
        let nested = |levels| text(&[vec![0x81; levels], vec![0]].concat());
        assert_eq!(json::check(nested(NESTING_MAX).unwrap().as_bytes()), Ok(()));
        assert_eq!(nested(NESTING_MAX + 1), Err(CborError::TooDeep));
        assert!(convert(b"\x82\xf4\xf4", MARKER.len() + 13).is_ok());
        assert_eq!(
            convert(b"\x82\xf4\xf4", MARKER.len() + 12),
            Err(CborError::TooLong)
        );
    }
}
