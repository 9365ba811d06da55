//! Which arguments of a call are keys, by its command's key spec.

use super::Command;
use crate::commands::spec::KeySpec;
use crate::commands::{generic, sort, stream};
use crate::resp::Argv;

/// The keys of a call, in the order of its fields. 0, where the name stands, means none.
#[derive(Clone, Debug)]
pub struct Keys<'a> {
    argv: Argv<'a>,
    /// Written, and named before the others.
    destination: usize,
    /// Those that stand together: the next one, where they end, and how far apart they are.
    together: (usize, usize, usize),
    /// Written, and named behind the others.
    stored: usize,
    /// Words behind each of which a key stands,
    words: &'static [&'static str],
    /// looked for from this argument on, and how far that has come for the first of them.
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
            .or_else(|| self.behind_word())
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

    /// The key at a place of its own, once.
    #[inline]
    fn named(&mut self, place: impl FnOnce(&mut Self) -> &mut usize) -> Option<&'a [u8]> {
        let at = std::mem::take(place(self));
        if at == 0 { None } else { self.argv.get(at) }
    }

    fn behind_word(&mut self) -> Option<&'a [u8]> {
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
    /// The keys of a call, by the key spec. One that counts a word as a key that must stand behind them has
    /// none: it ends in an error, wherever it runs.
    #[inline]
    pub fn keys<'a>(&self, argv: Argv<'a>) -> Keys<'a> {
        match self.only_key {
            Some(at) => Keys::range(argv, (at, at + 1, 1)),
            None => self.several_keys(argv),
        }
    }

    fn several_keys<'a>(&self, argv: Argv<'a>) -> Keys<'a> {
        let behind = match self.spec.keys {
            // The name, what is before the number, the number, one key.
            KeySpec::Counted { count, .. } => {
                let least = usize::from(self.spec.arity.unsigned_abs());
                least.saturating_sub(usize::from(count) + 1 + self.spec.key_step())
            }
            _ => 0,
        };
        self.keys_before(argv, behind)
    }

    /// The same as COMMAND GETKEYS tells it: Redis does not look at what such a word is.
    pub fn said_keys<'a>(&self, argv: Argv<'a>) -> Keys<'a> {
        self.keys_before(argv, 0)
    }

    #[inline]
    fn keys_before<'a>(&self, argv: Argv<'a>, behind: usize) -> Keys<'a> {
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
                keys.together = together(
                    count + 1,
                    count + counted(argv, (count, step), behind),
                    step,
                );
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

/// How many words the keys of a call take; 0 when there are not so many before what stands `behind` them.
fn counted(argv: Argv<'_>, (at, step): (usize, usize), behind: usize) -> usize {
    let said = argv.get(at).and_then(crate::resp::number::parse_i64);
    said.and_then(|said| usize::try_from(said).ok()?.checked_mul(step))
        .filter(|said| said.saturating_add(behind) < argv.len() - at)
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use crate::commands::Registry;
    use crate::resp::OwnedArgv;

    /// On a cluster `LMPOP 2 b LEFT` was taken apart into calls that nobody had made if LEFT had another
    /// seat than b.
    #[test]
    fn a_word_that_stands_behind_the_keys_is_none_of_them() {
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
