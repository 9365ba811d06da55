//! The RESP2 codec of simulated clients.

/// One reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// `+`.
    Simple(String),
    /// `-`.
    Error(String),
    /// `:`.
    Integer(i64),
    /// `$`.
    Bulk(String),
    /// A bulk string that is not UTF-8.
    Bytes(Vec<u8>),
    /// `$-1` or `*-1`.
    Nil,
    /// `*`.
    Array(Vec<Reply>),
}

impl Reply {
    /// Parses one reply at `from` and advances it. Returns `None` if the reply is incomplete.
    pub(super) fn take(bytes: &[u8], from: &mut usize) -> Option<Self> {
        let rest = bytes.get(*from..)?;
        let end = rest.windows(2).position(|two| two == b"\r\n")?;
        let line = std::str::from_utf8(rest.get(..end)?).ok()?;
        let (kind, text) = line.split_at_checked(1)?;
        let mut at = *from + end + 2;
        let reply = match kind {
            "+" => Self::Simple(text.to_owned()),
            "-" => Self::Error(text.to_owned()),
            ":" => Self::Integer(text.parse().ok()?),
            "$" => match usize::try_from(text.parse::<i64>().ok()?) {
                Ok(length) => {
                    let value = bytes.get(at..at + length)?;
                    bytes.get(at + length..at + length + 2)?;
                    at += length + 2;
                    String::from_utf8(value.to_vec())
                        .map_or_else(|no| Self::Bytes(no.into_bytes()), Self::Bulk)
                }
                Err(_) => Self::Nil,
            },
            "*" => match usize::try_from(text.parse::<i64>().ok()?) {
                Ok(length) => {
                    let mut all = Vec::new();
                    for _ in 0..length {
                        all.push(Self::take(bytes, &mut at)?);
                    }
                    Self::Array(all)
                }
                Err(_) => Self::Nil,
            },
            _ => return None,
        };
        *from = at;
        Some(reply)
    }

    /// The text of a bulk string.
    pub(super) fn bulk(&self) -> Option<&str> {
        match self {
            Self::Bulk(text) => Some(text),
            _ => None,
        }
    }
}

/// Splits a command at each space. Two spaces enclose an empty argument.
pub(super) fn words(command: &str) -> Vec<String> {
    command.split(' ').map(str::to_owned).collect()
}

/// Encodes a command.
pub(super) fn request(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", words.len()).into_bytes();
    for word in words.iter().map(AsRef::as_ref) {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
    out
}

/// Parses a GETVERSIONS reply into its context and values.
pub(super) fn versions(reply: &Reply) -> Option<(String, Vec<String>)> {
    let Reply::Array(parts) = reply else {
        return None;
    };
    let [Reply::Bulk(token), Reply::Array(values)] = parts.as_slice() else {
        return None;
    };
    let values = values
        .iter()
        .map(|value| value.bulk().map(str::to_owned))
        .collect::<Option<Vec<_>>>()?;
    Some((token.clone(), values))
}
