//! Untrusted text, made safe for a log line, an INFO field or a terminal.

use std::fmt::{self, Display, Write as _};

/// Displays bytes on one line. Control characters and invalid UTF-8 become escapes such as `\n` and `\x1b`.
///
/// A backslash stays as it is, so escaping twice changes nothing.
#[derive(Clone, Copy, Debug)]
pub struct Printable<'a> {
    text: &'a [u8],
    is_cut: bool,
}

impl<'a> Printable<'a> {
    /// Shows all of a text.
    pub fn new(text: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self {
            text: text.as_ref(),
            is_cut: false,
        }
    }

    /// Shows at most `bytes` of the text, and `...` in place of the rest.
    pub fn at_most(self, bytes: usize) -> Self {
        match self.text.split_at_checked(bytes) {
            Some((text, [_, ..])) => Self { text, is_cut: true },
            _ => self,
        }
    }

    /// Whether a text has only visible ASCII characters and spaces, which need no escapes.
    pub fn is_plain(text: &[u8]) -> bool {
        text.iter().all(|byte| (b' '..=b'~').contains(byte))
    }

    /// Tests whether a character can end a line, command a terminal or reverse the text around it.
    pub fn escapes(character: char) -> bool {
        character.is_control()
            || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    }
}

impl Display for Printable<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for chunk in self.text.utf8_chunks() {
            for character in chunk.valid().chars() {
                match u8::try_from(character) {
                    _ if !Self::escapes(character) => out.write_char(character)?,
                    Ok(byte) if byte.is_ascii() => write!(out, "{}", byte.escape_ascii())?,
                    _ => write!(out, "{}", character.escape_unicode())?,
                }
            }
            write!(out, "{}", chunk.invalid().escape_ascii())?;
        }
        out.write_str(if self.is_cut { "..." } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_and_invalid_bytes_are_escaped() {
        let shown = |text: &[u8]| Printable::new(text).to_string();
        assert_eq!(shown("zürich \"a\\b\"".as_bytes()), "zürich \"a\\b\"");
        assert_eq!(
            shown(b"a\r\n\x1b[2J\0\x7f\xff"),
            r"a\r\n\x1b[2J\x00\x7f\xff"
        );
        assert_eq!(shown("\u{9b}\u{202e}".as_bytes()), r"\u{9b}\u{202e}");
    }

    #[test]
    fn a_long_text_is_cut() {
        assert_eq!(Printable::new("abc").at_most(3).to_string(), "abc");
        assert_eq!(Printable::new("abcd").at_most(3).to_string(), "abc...");
    }
}
