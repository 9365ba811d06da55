//! The ordered maps of one field, from a term to the rows that contain it. A term leaves with its last row.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::memory::{Memory, text_bytes, tree_entry_bytes};
use super::row_set::RowSet;
use super::rows::RowId;
use crate::datatypes::brief::Brief;
use crate::search::cells::NumberKey;
use crate::search::text::stem;

/// Tags, or numbers as the bytes of their [`NumberKey`].
#[derive(Debug, Default)]
pub(super) struct Terms(BTreeMap<Brief, RowSet>);

impl Terms {
    fn entry_bytes(term: &Brief) -> usize {
        tree_entry_bytes::<(Brief, RowSet)>() + text_bytes(term)
    }

    pub(super) fn insert(&mut self, term: &[u8], row: RowId, memory: &mut Memory) {
        let rows = self.0.entry(term.into()).or_insert_with_key(|term| {
            memory.add(Self::entry_bytes(term));
            RowSet::default()
        });
        rows.insert(row, memory);
    }

    pub(super) fn remove(&mut self, term: &[u8], row: RowId, memory: &mut Memory) {
        if let Entry::Occupied(mut entry) = self.0.entry(term.into())
            && entry.get_mut().remove(row, memory)
            && entry.get().is_empty()
        {
            memory.subtract(Self::entry_bytes(&entry.remove_entry().0));
        }
    }

    pub(super) fn get(&self, term: &Brief) -> Option<&RowSet> {
        self.0.get(term)
    }

    pub(super) fn starting_with<'a>(
        &'a self,
        start: &'a [u8],
    ) -> impl Iterator<Item = (&'a Brief, &'a RowSet)> {
        starting_with(&self.0, start)
    }

    /// The range must not be empty.
    pub(super) fn between(
        &self,
        range: &RangeInclusive<NumberKey>,
    ) -> impl Iterator<Item = &RowSet> + use<'_> {
        let term = |key: &NumberKey| Brief::from(key.bytes().as_slice());
        let terms = self.0.range(term(range.start())..=term(range.end()));
        terms.map(|(_, rows)| rows)
    }
}

fn starting_with<'a, V>(
    map: &'a BTreeMap<Brief, V>,
    start: &'a [u8],
) -> impl Iterator<Item = (&'a Brief, &'a V)> {
    map.range(Brief::from(start)..)
        .take_while(move |(term, _)| term.starts_with(start))
}

/// The words of a TEXT field. Rows hold their numbers, which are reused once no row has the word.
#[derive(Debug, Default)]
pub(super) struct Words {
    numbers: BTreeMap<Brief, u32>,
    /// By number. An unused one has no rows.
    entries: Vec<(Brief, RowSet)>,
    free: Vec<u32>,
    /// Each word that differs from its stem, under that stem.
    stems: BTreeSet<(Brief, u32)>,
}

impl Words {
    fn entry_bytes(text: &Brief) -> usize {
        tree_entry_bytes::<(Brief, u32)>() + text_bytes(text)
    }

    pub(super) fn len(&self) -> usize {
        self.numbers.len()
    }

    /// Returns the word's number.
    pub(super) fn insert(
        &mut self,
        word: Brief,
        row: RowId,
        is_stemmed: bool,
        memory: &mut Memory,
    ) -> u32 {
        let number = *self.numbers.entry(word).or_insert_with_key(|word| {
            memory.add(Self::entry_bytes(word));
            let number = self.free.pop().unwrap_or(self.entries.len() as u32);
            let entry = (word.clone(), RowSet::default());
            match self.entries.get_mut(number as usize) {
                Some(unused) => *unused = entry,
                None => memory.change(&mut self.entries, |entries| {
                    // Doubling could take a nearly full index far over its limit.
                    if entries.len() == entries.capacity() {
                        entries.reserve_exact(4 + entries.len() / 8);
                    }
                    entries.push(entry);
                }),
            }
            if let Some(stem) = is_stemmed.then(|| stem(word)).flatten() {
                memory.add(Self::entry_bytes(&stem));
                self.stems.insert((stem, number));
            }
            number
        });
        let entry = self.entries.get_mut(number as usize);
        entry
            .expect("each number has an entry")
            .1
            .insert(row, memory);
        number
    }

    /// Does nothing if the row is not in the word's set, since a row can have a word several times.
    pub(super) fn remove(
        &mut self,
        number: u32,
        row: RowId,
        is_stemmed: bool,
        memory: &mut Memory,
    ) {
        let Some((word, rows)) = self.entries.get_mut(number as usize) else {
            return;
        };
        if !rows.remove(row, memory) || !rows.is_empty() {
            return;
        }
        let word = std::mem::take(word);
        self.numbers.remove(&word);
        memory.subtract(Self::entry_bytes(&word));
        if let Some(stem) = is_stemmed.then(|| stem(&word)).flatten() {
            memory.subtract(Self::entry_bytes(&stem));
            self.stems.remove(&(stem, number));
        }
        if self.numbers.is_empty() {
            memory.change(&mut self.entries, |entries| *entries = Vec::new());
            memory.change(&mut self.free, |free| *free = Vec::new());
        } else {
            memory.change(&mut self.free, |free| free.push(number));
        }
    }

    pub(super) fn number(&self, word: &Brief) -> Option<u32> {
        self.numbers.get(word).copied()
    }

    pub(super) fn rows(&self, number: u32) -> &RowSet {
        let entry = self.entries.get(number as usize);
        &entry.expect("each number has an entry").1
    }

    pub(super) fn starting_with<'a>(
        &'a self,
        start: &'a [u8],
    ) -> impl Iterator<Item = (&'a Brief, &'a u32)> {
        starting_with(&self.numbers, start)
    }

    /// The stem itself, and the words that have it.
    pub(super) fn with_stem(&self, stem: &Brief) -> impl Iterator<Item = u32> {
        let derived = self
            .stems
            .range((stem.clone(), 0)..=(stem.clone(), u32::MAX));
        derived.map(|(_, number)| *number).chain(self.number(stem))
    }
}
