//! The values of PARAMS. The parser asks for one where it expects a word, a tag, a number or a vector, so a value can
//! never become syntax.

use std::cell::Cell;
use std::collections::BTreeMap;

use crate::resp::Argv;
use crate::search::SearchError;
use crate::search::error::{check_limit, shown};
use crate::search::limits::REQUEST_BYTES_MAX;

#[derive(Default)]
pub(in crate::search) struct Parameters<'a> {
    values: BTreeMap<&'a [u8], &'a [u8]>,
    /// A short query could use a long value many times.
    used_bytes: Cell<usize>,
}

impl<'a> Parameters<'a> {
    /// Adds names and values, which alternate.
    pub(in crate::search) fn add(&mut self, list: Argv<'a>) -> Result<(), SearchError> {
        if !list.len().is_multiple_of(2) {
            let text = "Parameters must be specified in PARAM VALUE pairs";
            return Err(SearchError::invalid(text));
        }
        for (name, value) in list.iter().zip(list.iter().skip(1)).step_by(2) {
            if self.values.insert(name, value).is_some() {
                let text = format!("Duplicate parameter `{}`", shown(name));
                return Err(SearchError::Invalid(text));
            }
        }
        Ok(())
    }

    pub(in crate::search) fn get(&self, name: &[u8]) -> Result<&'a [u8], SearchError> {
        let unknown = || SearchError::Invalid(format!("No such parameter `{}`", shown(name)));
        let value = *self.values.get(name).ok_or_else(unknown)?;
        self.used_bytes.update(|bytes| bytes + value.len());
        let what = "bytes in the parameters that a query uses";
        check_limit(self.used_bytes.get(), REQUEST_BYTES_MAX, what)?;
        Ok(value)
    }
}
