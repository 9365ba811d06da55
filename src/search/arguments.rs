//! Reads the arguments of a search command from left to right, with Redis's errors.

use super::SearchError;
use super::error::shown;
use crate::resp::Argv;
use crate::resp::number::{parse_f64, parse_i64};

/// No keyword is longer.
const KEYWORD_BYTES_MAX: usize = 32;

const MISSING: &str = "Expected an argument, but none provided";
const WRONG_TYPE: &str = "Could not convert argument to expected type";
const OUT_OF_BOUNDS: &str = "Value is outside acceptable bounds";

/// Each `option` parameter names the option that is being read, for the error.
pub(super) struct Arguments<'a> {
    argv: Argv<'a>,
    position: usize,
}

impl<'a> Arguments<'a> {
    pub(super) fn new(argv: Argv<'a>) -> Self {
        Self { argv, position: 0 }
    }

    pub(super) fn peek(&self) -> Option<&'a [u8]> {
        self.argv.get(self.position)
    }

    /// Takes the next argument if it is this keyword.
    pub(super) fn take_keyword(&mut self, keyword: &str) -> bool {
        let is_next = self.peek().is_some_and(|word| is_keyword(word, keyword));
        self.position += usize::from(is_next);
        is_next
    }

    pub(super) fn value(&mut self, option: &str) -> Result<&'a [u8], SearchError> {
        self.next()
            .ok_or_else(|| SearchError::bad_arguments(option, MISSING))
    }

    pub(super) fn values<const N: usize>(
        &mut self,
        option: &str,
    ) -> Result<[&'a [u8]; N], SearchError> {
        let mut values = [&[][..]; N];
        for value in &mut values {
            *value = self.value(option)?;
        }
        Ok(values)
    }

    /// An integer that is not negative.
    pub(super) fn natural(&mut self, option: &str) -> Result<usize, SearchError> {
        let integer = parse_i64(self.value(option)?);
        let integer = integer.ok_or_else(|| SearchError::bad_arguments(option, WRONG_TYPE))?;
        usize::try_from(integer).map_err(|_| SearchError::bad_arguments(option, OUT_OF_BOUNDS))
    }

    /// A number from zero to `max`.
    pub(super) fn number(&mut self, option: &str, max: f64) -> Result<f64, SearchError> {
        match parse_f64(self.value(option)?) {
            Some(number) if (0.0..=max).contains(&number) => Ok(number.abs()),
            Some(_) => Err(SearchError::bad_arguments(option, OUT_OF_BOUNDS)),
            None => Err(SearchError::bad_arguments(option, WRONG_TYPE)),
        }
    }

    /// A count, and then so many arguments.
    pub(super) fn list(&mut self, option: &str) -> Result<Argv<'a>, SearchError> {
        let count = self.natural(option)?;
        let rest = self.argv.from(self.position);
        if rest.len() < count {
            return Err(SearchError::bad_arguments(option, MISSING));
        }
        self.position += count;
        Ok(rest.first(count))
    }

    /// The error for the argument that was taken last.
    pub(super) fn unknown(&self, argument: &[u8]) -> SearchError {
        SearchError::Invalid(format!(
            "Unknown argument `{}` at position {} for <main>",
            shown(argument),
            self.position.saturating_sub(1)
        ))
    }

    /// Accepts only English, the one language that has a stemmer here.
    pub(super) fn language(&mut self) -> Result<(), SearchError> {
        let language = self.value("LANGUAGE")?;
        if !is_keyword(language, "ENGLISH") {
            let feature = format!("LANGUAGE {}", shown(language));
            return Err(SearchError::Unsupported(feature));
        }
        Ok(())
    }
}

impl<'a> Iterator for Arguments<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let argument = self.peek()?;
        self.position += 1;
        Some(argument)
    }
}

pub(super) fn is_keyword(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

/// The word in upper case, for a `match`. It is empty if the word cannot be a keyword.
pub(super) fn keyword(word: &[u8]) -> String {
    match str::from_utf8(word) {
        Ok(word) if word.len() <= KEYWORD_BYTES_MAX => word.to_ascii_uppercase(),
        _ => String::new(),
    }
}

/// Defines an enum whose variants are written as keywords.
macro_rules! keywords {
    ($(#[$attribute:meta])* $visibility:vis enum $name:ident { $($variant:ident = $keyword:literal,)* }) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        $visibility enum $name { $($variant,)* }

        impl $name {
            $visibility fn keyword(self) -> &'static str {
                match self { $(Self::$variant => $keyword,)* }
            }

            $visibility fn from_keyword(word: &[u8]) -> Option<Self> {
                let mut variants = [$(Self::$variant,)*].into_iter();
                variants.find(|variant| word.eq_ignore_ascii_case(variant.keyword().as_bytes()))
            }
        }
    };
}

pub(super) use keywords;
