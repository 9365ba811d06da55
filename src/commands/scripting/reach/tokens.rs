//! Splits Lua 5.1 source into tokens, as far as the scan for keys needs them.

/// White space to Lua, but not to `is_ascii_whitespace`.
const VERTICAL_TAB: u8 = 0x0b;

/// One token. Numbers count as names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token<'t> {
    Name(&'t [u8]),
    /// A string, without its quotes and with its escapes as written.
    Text(&'t [u8]),
    Sign(u8),
    /// `==`, `~=`, `<=` or `>=`.
    Comparison,
    End,
}

/// The tokens of a script, without its comments.
pub(super) fn tokens(mut text: &[u8]) -> Vec<Token<'_>> {
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let mut tokens = Vec::new();
    if text.starts_with(b"#!") {
        text = after_line(text);
    }
    loop {
        let token;
        (token, text) = match text {
            [] => return tokens,
            [b'-', b'-', rest @ ..] => (
                None,
                long_text(rest).map_or_else(|| after_line(rest), |(_, rest)| rest),
            ),
            [b'=' | b'~' | b'<' | b'>', b'=', rest @ ..] => (Some(Token::Comparison), rest),
            [quote @ (b'\'' | b'"'), rest @ ..] => {
                let (string, rest) = quoted(*quote, rest);
                (Some(Token::Text(string)), rest)
            }
            [first, rest @ ..] if first.is_ascii_whitespace() || *first == VERTICAL_TAB => {
                (None, rest)
            }
            [first, ..] if is_letter(first) => {
                let (name, rest) =
                    text.split_at(text.iter().take_while(|byte| is_letter(byte)).count());
                (Some(Token::Name(name)), rest)
            }
            [first, rest @ ..] => match long_text(text) {
                Some((string, rest)) => (Some(Token::Text(string)), rest),
                None => (Some(Token::Sign(*first)), rest),
            },
        };
        tokens.extend(token);
    }
}

fn after_line(text: &[u8]) -> &[u8] {
    let end = memchr::memchr2(b'\n', b'\r', text);
    text.split_at(end.unwrap_or(text.len())).1
}

/// A string whose opening quote is before `text`, and what follows it.
fn quoted(quote: u8, text: &[u8]) -> (&[u8], &[u8]) {
    let mut is_escaped = false;
    let end = text.iter().position(|byte| {
        let ends = *byte == quote && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        ends
    });
    let (string, rest) = text.split_at(end.unwrap_or(text.len()));
    (string, rest.strip_prefix(&[quote]).unwrap_or(rest))
}

/// A string in long brackets, such as `[==[ ... ]==]`, and what follows it.
fn long_text(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let text = text.strip_prefix(b"[")?;
    let (level, text) = text.split_at(text.iter().take_while(|byte| **byte == b'=').count());
    let text = text.strip_prefix(b"[")?;
    let close = [b"]", level, b"]"].concat();
    let (string, rest) = text.split_at(memchr::memmem::find(text, &close).unwrap_or(text.len()));
    Some((string, rest.strip_prefix(&*close).unwrap_or(rest)))
}
