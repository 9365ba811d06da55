//! Parses a script's `#!` line, which declares its language and flags.

use crate::commands::CommandError;

/// The flags that a script declares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Flags {
    /// `no-writes`.
    pub(super) only_reads: bool,
    /// `allow-oom`: it may write when memory is full.
    pub(super) allows_oom: bool,
}

impl Flags {
    /// From the bits of [`FLAGS`](crate::node::clients::functions::FLAGS).
    pub(super) fn of_function(bits: u8) -> Self {
        Self {
            only_reads: bits & 1 != 0,
            allows_oom: bits & 2 != 0,
        }
    }
}

/// Parses a script's flags. Returns `None` if it has no `#!` line.
pub(super) fn flags(text: &[u8]) -> Result<Option<Flags>, CommandError> {
    if !text.starts_with(b"#!") {
        return Ok(None);
    }
    let end = text.iter().position(|byte| *byte == b'\n');
    let line = end.and_then(|end| text.get(..end));
    let line = line.ok_or(CommandError::text("ERR Invalid script shebang"))?;
    let line = String::from_utf8_lossy(line);
    let mut words = line.split_ascii_whitespace();
    let engine = words.next().unwrap_or_default();
    if engine != "#!lua" {
        return Err(format!("ERR Unexpected engine in script shebang: {engine}").into());
    }
    let mut flags = Flags::default();
    for word in words {
        let Some(names) = word.strip_prefix("flags=") else {
            return Err(format!("ERR Unknown lua shebang option: {word}").into());
        };
        for name in names.split(',').filter(|_| !names.is_empty()) {
            match name {
                "no-writes" => flags.only_reads = true,
                "allow-oom" => flags.allows_oom = true,
                // These flags are accepted, but have no effect here.
                "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => {
                    return Err(format!("ERR Unexpected flag in script shebang: {name}").into());
                }
            }
        }
    }
    Ok(Some(flags))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_headers_are_parsed_or_rejected() {
        let flags = |text: &str| flags(text.as_bytes()).map_err(|error| error.to_string());
        let said = |only_reads, allows_oom| {
            Ok(Some(Flags {
                only_reads,
                allows_oom,
            }))
        };
        assert_eq!(flags("return 1"), Ok(None));
        assert_eq!(flags("#!lua\n"), said(false, false));
        assert_eq!(flags("#!lua flags=\n"), said(false, false));
        assert_eq!(
            flags("#!lua  flags=no-writes,allow-stale flags=allow-oom\n"),
            said(true, true)
        );
        for (text, wrong) in [
            ("#!lua", "Invalid script shebang"),
            ("#!js\n", "Unexpected engine in script shebang: #!js"),
            ("#! lua\n", "Unexpected engine in script shebang: #!"),
            ("#!lua name=x\n", "Unknown lua shebang option: name=x"),
            (
                "#!lua flags=no-write\n",
                "Unexpected flag in script shebang: no-write",
            ),
            (
                "#!lua flags=no-writes,\n",
                "Unexpected flag in script shebang: ",
            ),
        ] {
            assert_eq!(flags(text), Err(format!("ERR {wrong}")), "{text:?}");
        }
    }
}
