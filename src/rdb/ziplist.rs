//! Ziplists and zipmaps: the predecessors of listpacks, used before Redis 7. They are read, never written.
//!
//! ```text
//! | total bytes, 4 | offset of the last element, 4 | elements, 2 | previous size, element ... | 0xff |
//!
//! 00xxxxxx                   text of x bytes
//! 01xxxxxx + 1 byte          text whose length has 14 bits
//! 10000000 + 4 bytes         text whose length has 32 bits
//! c0, d0, e0, f0, fe         integer of 2, 4, 8, 3 or 1 bytes
//! 1111xxxx                   the integer x - 1, 0 to 12
//! ```
//!
//! Lengths are big-endian, and everything else is little-endian. The size of the previous element takes one
//! byte, or `0xfe` and four bytes.

use super::Texts;
use super::length::{take, take_array};
use super::listpack::read_24;

const HEADER: usize = 10;
const END: u8 = 0xff;

/// Marks a length or size that follows in four bytes.
const LONG: u8 = 0xfe;

/// Appends the elements of a ziplist; `None` if anything about it is wrong.
pub fn read(packed: &[u8], texts: &mut Texts) -> Option<()> {
    let mut input = packed;
    let bytes = u32::from_le_bytes(take_array(&mut input)?) as usize;
    let tail = u32::from_le_bytes(take_array(&mut input)?) as usize;
    let count = u16::from_le_bytes(take_array(&mut input)?);
    let (end, mut input) = input.split_last()?;
    if bytes != packed.len() || *end != END {
        return None;
    }
    let (before, mut size, mut last) = (texts.len(), 0, HEADER);
    while !input.is_empty() {
        let left = input.len();
        last = packed.len() - 1 - left;
        if read_size(&mut input)? != size {
            return None;
        }
        read_element(&mut input, texts)?;
        size = left - input.len();
    }
    let counted = count == u16::MAX || usize::from(count) == texts.len() - before;
    (counted && tail == last).then_some(())
}

fn read_size(input: &mut &[u8]) -> Option<usize> {
    match take_array(input)? {
        [END] => None,
        [LONG] => Some(u32::from_le_bytes(take_array(input)?) as usize),
        [short] => Some(short.into()),
    }
}

fn read_element(input: &mut &[u8], texts: &mut Texts) -> Option<()> {
    let [first] = take_array(input)?;
    let length = match first {
        0..=0x3f => usize::from(first),
        0x40..=0x7f => {
            let [low] = take_array(input)?;
            usize::from(u16::from_be_bytes([first & 0x3f, low]))
        }
        0x80 => u32::from_be_bytes(take_array(input)?) as usize,
        _ => {
            texts.push_integer(match first {
                0xc0 => i16::from_le_bytes(take_array(input)?).into(),
                0xd0 => i32::from_le_bytes(take_array(input)?).into(),
                0xe0 => i64::from_le_bytes(take_array(input)?),
                0xf0 => read_24(input)?.into(),
                0xfe => i8::from_le_bytes(take_array(input)?).into(),
                0xf1..=0xfd => i64::from(first - 0xf1),
                _ => return None,
            });
            return Some(());
        }
    };
    texts.push(take(input, length)?);
    Some(())
}

/// Appends the fields and values of a zipmap, the hash encoding before Redis 2.6; `None` if anything
/// about it is wrong.
///
/// ```text
/// | fields, or 254 for more | length | field | length | unused bytes | value | unused | ... | 0xff |
/// ```
pub fn read_zipmap(packed: &[u8], texts: &mut Texts) -> Option<()> {
    let (count, rest) = packed.split_first()?;
    let (end, mut input) = rest.split_last()?;
    if *end != END {
        return None;
    }
    let mut fields = 0;
    while !input.is_empty() {
        let length = read_size(&mut input)?;
        texts.push(take(&mut input, length)?);
        let length = read_size(&mut input)?;
        let [unused] = take_array(&mut input)?;
        texts.push(take(&mut input, length)?);
        take(&mut input, unused.into())?;
        fields += 1;
    }
    (*count >= LONG || usize::from(*count) == fields).then_some(())
}
