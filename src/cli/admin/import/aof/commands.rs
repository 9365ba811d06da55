//! Reads the commands of an AOF. Unlike a server's parser, it accepts no inline commands, which could hide damage.

use std::io::{BufRead, Read as _};

use anyhow::{anyhow, ensure};

use crate::resp::number::parse_i64;
use crate::types::MAX_BULK_BYTES;

/// Redis's limit on an annotation. A line with a length is far shorter.
const LINE_BYTES_MAX: u64 = 1_024;

/// A reader of commands.
pub(super) struct Commands<R> {
    input: R,
    /// How much of the file has been read.
    pub(super) offset: u64,
}

impl<R: BufRead> Commands<R> {
    pub(super) fn new(input: R, offset: u64) -> Self {
        Self { input, offset }
    }

    /// The words of the next command, or no words for an annotation. `None`: the file ends before the command does.
    pub(super) fn read(&mut self) -> anyhow::Result<Option<Vec<Vec<u8>>>> {
        let start = self.offset;
        let damaged = || {
            anyhow!(
                "the command at offset {start} is damaged; `redis-check-aof --fix` cuts the file there"
            )
        };
        let length = |line: &[u8], sign: u8| {
            let digits = line.strip_prefix(&[sign])?.strip_suffix(b"\r\n")?;
            usize::try_from(parse_i64(digits)?)
                .ok()
                .filter(|it| *it <= MAX_BULK_BYTES)
        };
        let count = match self.line()? {
            None => return Ok(None),
            Some(line) if line.starts_with(b"#") => 0,
            Some(line) => length(&line, b'*').ok_or_else(damaged)?,
        };
        let mut words = Vec::new();
        for _ in 0..count {
            let Some(line) = self.line()? else {
                return Ok(None);
            };
            let (bytes, mut word) = (length(&line, b'$').ok_or_else(damaged)?, Vec::new());
            self.offset += (&mut self.input)
                .take(bytes as u64 + 2)
                .read_to_end(&mut word)? as u64;
            if word.len() < bytes + 2 {
                return Ok(None);
            }
            ensure!(word.ends_with(b"\r\n"), damaged());
            word.truncate(bytes);
            words.push(word);
        }
        Ok(Some(words))
    }

    /// `None`: the file ends before the line does.
    fn line(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        let count = (&mut self.input)
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', &mut line)? as u64;
        self.offset += count;
        Ok((line.ends_with(b"\n") || count == LINE_BYTES_MAX).then_some(line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_command_is_the_end_and_a_damaged_one_is_an_error() {
        let read = |text: &str| Commands::new(text.as_bytes(), 7).read();
        let whole = "*2\r\n$3\r\nDEL\r\n$2\r\n\r\n\r\n";
        assert_eq!(
            read(whole).unwrap(),
            Some(vec![b"DEL".to_vec(), b"\r\n".to_vec()])
        );
        assert_eq!(read("#TS:1\r\n").unwrap(), Some(Vec::new()));
        for cut in 0..whole.len() {
            assert_eq!(read(&whole[..cut]).unwrap(), None, "{cut}");
        }
        let zeros = "\0".repeat(4_096);
        for text in [
            "DEL a\r\n",
            "*1\n",
            "*-1\r\n",
            "*1\r\n$1\r\nab\r\n",
            "*1\r\n$9999999999\r\n",
            &zeros,
        ] {
            let error = read(text).unwrap_err().to_string();
            assert!(error.contains("offset 7 is damaged"), "{error}");
        }
    }
}
