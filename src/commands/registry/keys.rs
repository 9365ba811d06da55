//! Which arguments of a call are keys, by its command's key spec.

use super::Command;
use crate::commands::spec::KeySpec;
use crate::commands::{generic, sort, stream};
use crate::resp::Argv;
use crate::resp::number::parse_i64;

/// Iterates over a call's keys, in the order of these fields. Position 0 is the command name, and means no key.
#[derive(Clone, Debug)]
pub struct Keys<'a> {
    argv: Argv<'a>,
    /// The position of a destination that precedes the other keys.
    destination: usize,
    /// The range of evenly spaced keys: (next, end, step).
    together: (usize, usize, usize),
    /// The position of a destination that follows the other keys.
    stored: usize,
    /// Keywords that are each followed by a key.
    words: &'static [&'static str],
    /// Where the search for each keyword starts, and where it continues for the current one.
    looked: (usize, usize),
}

impl<'a> Iterator for Keys<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        if let Some(key) = self.named(|keys| &mut keys.destination) {
            return Some(key);
        }
        let (next, end, step) = self.together;
        if next < end {
            self.together.0 += step;
            return self.argv.get(next);
        }
        self.named(|keys| &mut keys.stored)
            .or_else(|| self.next_after_keyword())
    }
}

impl<'a> Keys<'a> {
    #[inline]
    fn range(argv: Argv<'a>, together: (usize, usize, usize)) -> Self {
        Self {
            argv,
            destination: 0,
            together,
            stored: 0,
            words: &[],
            looked: (0, 0),
        }
    }

    /// Returns the key at the position in the given field, and clears the field.
    #[inline]
    fn named(&mut self, place: impl FnOnce(&mut Self) -> &mut usize) -> Option<&'a [u8]> {
        let at = std::mem::take(place(self));
        if at == 0 { None } else { self.argv.get(at) }
    }

    fn next_after_keyword(&mut self) -> Option<&'a [u8]> {
        loop {
            let ((word, others), (from, next)) = (self.words.split_first()?, self.looked);
            let mut said = self.argv.from(next).iter();
            let found = said.position(|said| said.eq_ignore_ascii_case(word.as_bytes()));
            if let Some(behind) = found.map(|found| next + found + 1)
                && let Some(key) = self.argv.get(behind)
            {
                self.looked = (from, behind);
                return Some(key);
            }
            (self.words, self.looked) = (others, (from, from));
        }
    }
}

impl Command {
    /// The keys of a call, according to the key spec. A call whose key count takes in a required trailing argument has
    /// none, since it fails on any node.
    #[inline]
    pub fn keys<'a>(&self, argv: Argv<'a>) -> Keys<'a> {
        match self.only_key {
            Some(at) => Keys::range(argv, (at, at + 1, 1)),
            None => self.several_keys(argv),
        }
    }

    fn several_keys<'a>(&self, argv: Argv<'a>) -> Keys<'a> {
        let behind = match self.spec.keys {
            // The minimum arity also covers the name, the arguments before the count, the count and one key.
            KeySpec::Counted { count, .. } => {
                let least = usize::from(self.spec.arity.unsigned_abs());
                least.saturating_sub(usize::from(count) + 1 + self.spec.key_step())
            }
            _ => 0,
        };
        self.keys_before(argv, behind, parse_i64)
    }

    /// Like `keys`, for COMMAND GETKEYS. As in Redis, the count may take in trailing arguments, and text after its
    /// digits is ignored.
    pub fn said_keys<'a>(&self, argv: Argv<'a>) -> Keys<'a> {
        self.keys_before(argv, 0, leading_integer)
    }

    #[inline]
    fn keys_before<'a>(
        &self,
        argv: Argv<'a>,
        behind: usize,
        parse_count: impl Fn(&[u8]) -> Option<i64>,
    ) -> Keys<'a> {
        let together = |first: usize, last: usize, step| (first, (last + 1).min(argv.len()), step);
        let mut keys = Keys::range(argv, together(1, 1, 1));
        match self.spec.keys {
            KeySpec::Range {
                first, last, step, ..
            } => {
                let last = if last < 0 {
                    argv.len().saturating_sub(usize::from(last.unsigned_abs()))
                } else {
                    usize::from(last.unsigned_abs())
                };
                keys.together = together(first.into(), last, step.max(1).into());
            }
            KeySpec::Counted {
                destination, count, ..
            } => {
                let count = usize::from(count);
                keys.destination = usize::from(destination);
                let step = self.spec.key_step();
                let room = argv.len().saturating_sub(count + 1 + behind);
                let arguments = argv
                    .get(count)
                    .and_then(parse_count)
                    .and_then(|stated| usize::try_from(stated).ok()?.checked_mul(step))
                    .filter(|arguments| *arguments <= room);
                keys.together = together(count + 1, count + arguments.unwrap_or(0), step);
            }
            KeySpec::Sorted { stores: true } => keys.stored = sort::destination(argv),
            KeySpec::Sorted { stores: false } => {}
            KeySpec::Storing { words, from } => {
                (keys.words, keys.looked) = (words, (from.into(), from.into()));
            }
            KeySpec::Streams { .. } => {
                let positions = stream::read::key_positions(argv);
                keys.together = (positions.start, positions.end, 1);
            }
            KeySpec::Migrated => {
                let positions = generic::migrate::key_positions(argv);
                keys.together = (positions.start, positions.end, 1);
            }
            KeySpec::None | KeySpec::All => keys.together = (0, 0, 1),
        }
        keys
    }
}

/// Reads a count as C's `atoi` does: it skips leading spaces and a plus sign, and stops at the first other character.
fn leading_integer(text: &[u8]) -> Option<i64> {
    let text = text.trim_ascii_start();
    let text = text.strip_prefix(b"+").unwrap_or(text);
    let digits = text.split(|byte| !byte.is_ascii_digit()).next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use crate::commands::Registry;
    use crate::resp::OwnedArgv;

    /// Otherwise a cluster would split `LMPOP 2 b LEFT` into bogus calls if LEFT and b had different seats.
    #[test]
    fn a_required_trailing_argument_is_not_a_key() {
        let keys = |line: &str| {
            let words = OwnedArgv::from_words(line.split(' ').map(str::as_bytes));
            let command = Registry::get().find(words.argv().get(0).unwrap());
            command.unwrap().keys(words.argv()).count()
        };
        for (line, count) in [
            ("LMPOP 2 a b LEFT", 2),
            ("LMPOP 2 b LEFT", 0),
            ("ZMPOP 2 a MIN", 0),
            ("BLMPOP 0.01 1 b LEFT", 1),
            ("BLMPOP 0.01 2 b LEFT", 0),
            ("BZMPOP 0.01 2 z MAX", 0),
            ("SINTERCARD 2 a b", 2),
            ("SINTERCARD 1.5 a b", 0),
            ("ZUNIONSTORE to 2 a b", 3),
            ("ZUNION 2 a b", 2),
            ("EVAL script 2 a b", 2),
            ("EVAL script 0", 0),
        ] {
            assert_eq!(keys(line), count, "{line}");
        }
    }

    #[test]
    fn keys_are_found_wherever_a_command_has_them() {
        for (line, wanted) in [
            ("GET a", "a"),
            ("PING a", ""),
            ("MSET a 1 b 2", "a b"),
            ("BLPOP a b 0", "a b"),
            ("MSETEX 2 a 1 b 2 EX 5", "a b"),
            ("MSETEX 2 a 1 b", ""),
            ("ZUNIONSTORE to 2 a b WEIGHTS 1 2", "to a b"),
            ("SORT a LIMIT 0 1 STORE to", "a to"),
            (
                "GEORADIUS a 0 0 1 km STOREDIST far STORE one STORE two",
                "a one two far",
            ),
            ("GEORADIUS a 0 0 1 km STORE", "a"),
        ] {
            let words = OwnedArgv::from_words(line.split(' ').map(str::as_bytes));
            let command = Registry::get().find(words.argv().get(0).unwrap());
            let keys: Vec<_> = command.unwrap().keys(words.argv()).collect();
            assert_eq!(keys.join(&b' '), wanted.as_bytes(), "{line}");
        }
    }
}
