//! How the effect of a call depends on what its keys hold.

use crate::resp::Argv;

/// Decides whether a write can run while no owner of its key is reachable, and what waits for it in a pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependence {
    /// The effect is right whatever the keys hold, because it overwrites or merges: SET, INCR, SADD.
    Blind,
    /// The effect follows from the stored value. So does a removal, which takes only what it has seen.
    Reads,
    /// The call writes only if a test of the stored value passes: SET NX.
    Conditional,
}

impl Dependence {
    /// Classifies a call of SET or MSETEX by its options.
    #[inline]
    pub(in crate::commands) fn of_set(options: Argv<'_>) -> Self {
        if options
            .iter()
            .any(|word| is_among(word, &["NX", "XX", "IFEQ", "IFNE", "IFDEQ", "IFDNE"]))
        {
            Self::Conditional
        } else if options
            .iter()
            .any(|word| is_among(word, &["GET", "KEEPTTL"]))
        {
            Self::Reads
        } else {
            Self::Blind
        }
    }

    pub(in crate::commands) fn of_msetex(argv: Argv<'_>) -> Self {
        let count = argv
            .get(1)
            .and_then(|it| std::str::from_utf8(it).ok()?.parse::<usize>().ok());
        let options = 2 + 2 * count.unwrap_or(0).min(argv.len());
        Self::of_set(argv.from(options))
    }

    /// Classifies a call of ZADD or GEOADD, whose options precede the first number.
    pub(in crate::commands) fn of_zadd(argv: Argv<'_>) -> Self {
        match argv
            .from(2)
            .iter()
            .find(|word| !is_among(word, &["CH", "INCR"]))
        {
            Some(word) if is_among(word, &["NX", "XX", "GT", "LT"]) => Self::Conditional,
            _ => Self::Blind,
        }
    }

    pub(in crate::commands) fn of_hsetex(argv: Argv<'_>) -> Self {
        let options = || {
            argv.from(2)
                .iter()
                .take_while(|word| !is_among(word, &["FIELDS"]))
        };
        if options().any(|word| is_among(word, &["NX", "XX", "FNX", "FXX"])) {
            Self::Conditional
        } else if options().any(|word| is_among(word, &["KEEPTTL"])) {
            Self::Reads
        } else {
            Self::Blind
        }
    }
}

fn is_among(word: &[u8], names: &[&str]) -> bool {
    names
        .iter()
        .any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::Dependence::{Blind, Conditional, Reads};
    use crate::commands::resolve;
    use crate::resp::OwnedArgv;

    #[test]
    fn options_count_and_values_that_look_like_them_do_not() {
        for (line, expected) in [
            ("SET nx nx EX 5", Blind),
            ("SET k v EX 5 nx", Conditional),
            ("SET k v KEEPTTL", Reads),
            ("SET k v IFNE w", Conditional),
            ("MSETEX 1 nx nx", Blind),
            ("MSETEX 1 k v NX", Conditional),
            ("MSETEX 18446744073709551615 k v", Blind),
            ("ZADD k INCR 1 nx", Blind),
            ("ZADD k CH GT 1 m", Conditional),
            ("HSETEX k EX 5 FIELDS 1 fnx v", Blind),
            ("HSETEX k FNX FIELDS 1 f v", Conditional),
            ("XADD k MAXLEN 5 * nomkstream v", Blind),
            ("XADD k NOMKSTREAM * f v", Conditional),
            ("XADD k 1-1 f v", Reads),
        ] {
            let words = OwnedArgv::from_words(line.split(' ').map(str::as_bytes));
            let dependence = resolve(words.argv()).unwrap().spec.dependence;
            assert_eq!(dependence(words.argv()), expected, "{line}");
        }
    }
}
