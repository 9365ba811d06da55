//! Finds where the values of a compact text begin and end, in one pass that builds none of them.
//!
//! The pass checks the whole text, and accepts only what the parser accepts. It gives up on anything else, and on
//! whitespace, which no JSON command stores. The caller then uses the parser, which also words the error.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use super::path::Selector;
use super::{Budget, JsonPath, NESTING_MAX, TEXT_BYTES_MAX, VALUES_MAX, check};

/// A number without an exponent is finite if it is no longer than this.
const FINITE_BYTES: usize = 300;

/// Each byte of a word is 1.
const ONES: u64 = u64::MAX / 255;

/// The places of a document's values, down to some depth.
pub struct Outline<'t> {
    pub(super) text: &'t [u8],
    pub(super) places: Arc<Places>,
}

/// [`Outline::scan`], or a function that finds an outline of at least that depth in a cheaper way.
pub type Scan<'s, 't> = &'s dyn Fn(&'t [u8], usize, &mut Budget) -> Option<Outline<'t>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Places {
    /// Each value comes before its children.
    pub(super) spans: Vec<ValueSpan>,
    /// The number of values at all depths.
    pub(super) values: usize,
    pub(super) depth: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ValueSpan {
    /// Where the name of a member starts. For any other value, this is `start`.
    pub(super) name: u32,
    pub(super) start: u32,
    pub(super) end: u32,
    /// The position of the first place after the value's descendants.
    pub(super) next: u32,
}

/// One value of an outline.
#[derive(Clone, Copy)]
pub(super) struct Item<'o, 't> {
    outline: &'o Outline<'t>,
    pub(super) position: usize,
    pub(super) place: ValueSpan,
}

impl<'t> Outline<'t> {
    /// Notes the values that have at most `depth` arrays and objects around them.
    pub fn scan(text: &'t [u8], depth: usize, budget: &mut Budget) -> Option<Self> {
        if text.len() > TEXT_BYTES_MAX || str::from_utf8(text).is_err() {
            return None;
        }
        let mut scanner = Scanner::new(text, depth, budget);
        let end = scanner.noted_value(0, 0, 0)?;
        let places = Arc::new(scanner.places);
        (end == text.len() && places.values <= VALUES_MAX).then_some(Self { text, places })
    }

    /// The texts of the matches of a [direct](JsonPath::is_direct) path, which must not be deeper than the outline.
    pub fn texts_at(&self, path: &JsonPath) -> Vec<&'t [u8]> {
        let mut matches = vec![self.root()];
        for selector in path.selectors() {
            for item in std::mem::take(&mut matches) {
                if matches!(selector, Selector::Slice { .. }) && item.is_array() {
                    matches.extend(selector.slice(item.children(), || item.children().count()));
                } else {
                    matches.extend(item.child(selector));
                }
            }
        }
        matches.into_iter().map(Item::text).collect()
    }

    pub(super) fn root(&self) -> Item<'_, 't> {
        self.item(0).expect("a document has a root")
    }

    fn item(&self, position: usize) -> Option<Item<'_, 't>> {
        Some(Item {
            outline: self,
            position,
            place: *self.places.spans.get(position)?,
        })
    }

    pub(super) fn slice(&self, range: Range<usize>) -> &'t [u8] {
        self.text.get(range).expect("the scan found it")
    }
}

impl<'t> Item<'_, 't> {
    pub(super) fn range(self) -> Range<usize> {
        self.place.start as usize..self.place.end as usize
    }

    /// Its range, with its name if it is a member.
    pub(super) fn outer_range(self) -> Range<usize> {
        self.place.name as usize..self.place.end as usize
    }

    pub(super) fn text(self) -> &'t [u8] {
        self.outline.slice(self.range())
    }

    pub(super) fn is_array(self) -> bool {
        self.text().starts_with(b"[")
    }

    pub(super) fn is_object(self) -> bool {
        self.text().starts_with(b"{")
    }

    /// The name of a member.
    pub(super) fn name(self) -> Cow<'t, [u8]> {
        let (start, colon) = (self.place.name as usize, self.place.start as usize - 1);
        let plain = self.outline.slice(start + 1..colon - 1);
        if !plain.contains(&b'\\') {
            return plain.into();
        }
        let name = serde_json::from_slice::<String>(self.outline.slice(start..colon));
        name.expect("the scan has checked it").into_bytes().into()
    }

    pub(super) fn children(self) -> impl Iterator<Item = Self> {
        let end = self.place.next as usize;
        let within = move |position| self.outline.item(position).filter(|_| position < end);
        std::iter::successors(within(self.position + 1), move |it| {
            within(it.place.next as usize)
        })
    }

    /// The members of an object that have this name. Only a string command can store several.
    pub(super) fn members(self, name: &str) -> impl Iterator<Item = Self> {
        self.children().filter(|it| it.name() == name.as_bytes())
    }

    /// The match of one selector of a static path. As in the parser, the last of equal names wins.
    pub(super) fn child(self, selector: &Selector) -> Option<Self> {
        match selector {
            Selector::Names(names) if self.is_object() => self.members(names.first()?).last(),
            Selector::Indexes(indexes) if self.is_array() => {
                let index = *indexes.first()?;
                // Only an index from the end needs the length.
                let position = usize::try_from(index).ok();
                let position =
                    position.or_else(|| Selector::position(index, self.children().count()));
                self.children().nth(position?)
            }
            _ => None,
        }
    }
}

/// Each method takes the offset at which something starts, and returns the offset after it.
pub(super) struct Scanner<'a> {
    text: &'a [u8],
    budget: &'a mut Budget,
    places: Places,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(text: &'a [u8], depth: usize, budget: &'a mut Budget) -> Self {
        let (spans, values) = (Vec::new(), 0);
        let places = Places {
            spans,
            values,
            depth,
        };
        Self {
            text,
            budget,
            places,
        }
    }

    /// Scans children of one container, from `at` to the end of the text.
    pub(super) fn children(
        mut self,
        mut at: usize,
        is_object: bool,
        nesting: usize,
    ) -> Option<Places> {
        str::from_utf8(self.text.split_at(at).1).ok()?;
        loop {
            at = self.child(at, is_object, nesting)?;
            match self.text.get(at) {
                None => return Some(self.places),
                Some(b',') => at += 1,
                Some(_) => return None,
            }
        }
    }

    fn noted_value(&mut self, name: usize, start: usize, nesting: usize) -> Option<usize> {
        let position = self.places.spans.len();
        if position == self.places.spans.capacity() {
            self.budget
                .allocate(position * size_of::<ValueSpan>())
                .ok()?;
        }
        self.places.spans.push(ValueSpan::default());
        let end = self.value(start, nesting)?;
        *self.places.spans.get_mut(position)? = ValueSpan {
            name: name as u32,
            start: start as u32,
            end: end as u32,
            next: self.places.spans.len() as u32,
        };
        Some(end)
    }

    #[expect(
        clippy::inline_always,
        reason = "a call costs as much as a short value"
    )]
    #[inline(always)]
    fn value(&mut self, at: usize, nesting: usize) -> Option<usize> {
        let text = self.text;
        let literal = |word: &[u8]| text.get(at..)?.starts_with(word).then(|| at + word.len());
        self.places.values += 1;
        match *text.get(at)? {
            b'"' => string_end(text, at),
            ..=b'9' => number_end(text, at),
            b'{' => self.container::<b'}'>(at, nesting + 1),
            b'[' => self.container::<b']'>(at, nesting + 1),
            b't' => literal(b"true"),
            b'f' => literal(b"false"),
            _ => literal(b"null"),
        }
    }

    #[expect(
        clippy::inline_always,
        reason = "a call costs as much as a short child"
    )]
    #[inline(always)]
    fn child(&mut self, mut at: usize, has_name: bool, nesting: usize) -> Option<usize> {
        let (text, name) = (self.text, at);
        if has_name {
            text.get(at).filter(|it| **it == b'"')?;
            at = string_end(text, at)?;
            text.get(at).filter(|it| **it == b':')?;
            at += 1;
        }
        if nesting <= self.places.depth {
            self.noted_value(name, at, nesting)
        } else {
            self.value(at, nesting)
        }
    }

    /// `nesting` is that of the children.
    fn container<const CLOSE: u8>(&mut self, mut at: usize, nesting: usize) -> Option<usize> {
        let text = self.text;
        if nesting > NESTING_MAX {
            return None;
        }
        if *text.get(at + 1)? == CLOSE {
            return Some(at + 2);
        }
        loop {
            at = self.child(at + 1, CLOSE == b'}', nesting)?;
            match *text.get(at)? {
                b',' => {}
                byte => return (byte == CLOSE).then_some(at + 1),
            }
        }
    }
}

/// The offset of the first byte that `flag` finds, eight bytes at a time. It must set the high bit of that byte and of
/// no earlier one. It must also find a zero, which stands for the end of the text.
#[inline]
fn find(text: &[u8], mut at: usize, flag: impl Fn(u64) -> u64) -> usize {
    loop {
        let word = match text.get(at..at + 8).and_then(<[u8]>::first_chunk) {
            Some(bytes) => u64::from_le_bytes(*bytes),
            None => last_word(text, at),
        };
        match flag(word) & (ONES << 7) {
            0 => at += 8,
            found => return at + found.trailing_zeros() as usize / 8,
        }
    }
}

#[cold]
fn last_word(text: &[u8], at: usize) -> u64 {
    let rest = text.iter().skip(at).rev();
    rest.fold(0, |word, byte| word << 8 | u64::from(*byte))
}

/// Finds a quote, a backslash or a control character.
#[inline]
fn find_special(text: &[u8], at: usize) -> usize {
    let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word;
    // Flipping the second bit moves the quote next to the control characters.
    find(text, at, |word| {
        below(word ^ (ONES * 2), 0x21) | below(word ^ (ONES * u64::from(b'\\')), 1)
    })
}

#[expect(
    clippy::inline_always,
    reason = "a call costs as much as a short string"
)]
#[inline(always)]
fn string_end(text: &[u8], start: usize) -> Option<usize> {
    let at = find_special(text, start + 1);
    if *text.get(at)? == b'"' {
        return Some(at + 1);
    }
    escaped_string_end(text, start, at)
}

/// Leaves the rules of `\u` to the parser.
fn escaped_string_end(text: &[u8], start: usize, mut at: usize) -> Option<usize> {
    let mut is_plain = true;
    loop {
        match text.get(at..)? {
            [b'"', ..] => break,
            [b'\\', escape, ..] => is_plain &= b"n\"\\/bfrt".contains(escape),
            _ => return None,
        }
        at = find_special(text, at + 2);
    }
    (is_plain || check(text.get(start..=at)?).is_ok()).then_some(at + 1)
}

/// There must be at least one digit.
#[inline]
fn digits_end(text: &[u8], start: usize) -> Option<usize> {
    let end = find(text, start, |word| {
        let digits = word ^ (ONES * u64::from(b'0'));
        digits.wrapping_add(ONES * (128 - 10)) | digits
    });
    (end > start).then_some(end)
}

#[expect(
    clippy::inline_always,
    reason = "a call costs as much as a short number"
)]
#[inline(always)]
fn number_end(text: &[u8], start: usize) -> Option<usize> {
    let mut at = start + usize::from(*text.get(start)? == b'-');
    at = match text.get(at)? {
        b'0' => at + 1,
        _ => digits_end(text, at)?,
    };
    if text.get(at) == Some(&b'.') {
        at = digits_end(text, at + 1)?;
    }
    let mut is_finite = at - start <= FINITE_BYTES;
    if let Some(b'e' | b'E') = text.get(at) {
        let sign = *text.get(at + 1)?;
        is_finite &= sign == b'-';
        at = digits_end(text, at + 1 + usize::from(matches!(sign, b'-' | b'+')))?;
    }
    (is_finite || check(text.get(start..at)?).is_ok()).then_some(at)
}
