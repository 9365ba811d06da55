//! The client's node's part of a query: merges the nodes' hits, has their documents fetched, and checks those.
//!
//! A document can change between the scan and the fetch. Its hash then differs from its row's, and the collector
//! evaluates the query on it. The hit leaves if it no longer matches, and moves if its sort key has changed. It keeps
//! its score, which needs the statistics of an index.
//!
//! A node may have more matches than it has sent. They all come after its last hit, so the merged order is known up to
//! the earliest such hit: the *horizon*. If too few hits remain before it, the query must start again.

use std::collections::VecDeque;

use super::answer::Answer;
use super::document::Document;
use super::error::{check_limit, shown};
use super::evaluator::{Evaluator, WordTable};
use super::limits::{FETCH_KEYS_MAX, LOCKED_STEPS_MAX, SORTED_TEXT_BYTES_MAX};
use super::meter::Meter;
use super::order::SortKey;
use super::partial::{Hit, Partial};
use super::projection::Record;
use super::request::Output;
use super::row::Values;
use super::schema::{Flag, KeyType};
use super::{Request, SearchError};
use crate::datatypes::brief::Brief;
use crate::resp::{self, ErrorCode};
use crate::types::ColdSort as _;
use crate::types::planted::{Wrong, is_planted};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Read each key with HGETALL or JSON.GET, as [`super::Schema::key_type`] says. Pass the replies to
    /// [`Collector::accept`].
    Fetch(Vec<Brief>),
    /// Too many documents have changed. Ask the nodes again, with a new collector.
    Restart,
    /// Call [`Collector::finish`].
    Done,
}

#[derive(Debug)]
pub(crate) struct Collector<'r> {
    request: &'r Request,
    total: u64,
    /// In the request's order, as it was at the start of the current pass over the page.
    entries: Vec<Entry>,
    horizon: Option<Hit>,
    /// The positions of the entries that this pass has yet to fetch.
    unfetched: VecDeque<usize>,
    has_changed: bool,
    memory: MemoryBudget,
}

#[derive(Debug)]
struct Entry {
    hit: Hit,
    state: State,
}

#[derive(Debug)]
enum State {
    Unfetched,
    Fetched(Record),
    /// The document no longer matches.
    Dropped,
}

/// The bytes that the rows of one result may still take.
#[derive(Debug)]
pub(super) struct MemoryBudget {
    used: usize,
    limit: usize,
}

impl MemoryBudget {
    pub(super) fn reserve(&mut self, bytes: usize) -> Result<(), SearchError> {
        self.used += bytes;
        check_limit(self.used, self.limit, "bytes in the rows of a result")
    }
}

impl<'r> Collector<'r> {
    /// The partial results must cover different partitions. The fetched and computed rows may take `bytes_max`.
    pub(crate) fn new(
        request: &'r Request,
        partials: Vec<Partial>,
        bytes_max: usize,
    ) -> Result<Self, SearchError> {
        let total = partials.iter().map(|partial| partial.total).sum();
        request.check_total(total)?;
        let incomplete = partials
            .iter()
            .filter(|it| (it.hits.len() as u64) < it.total);
        let last_hits = incomplete.filter_map(|partial| partial.hits.last());
        let horizon = last_hits
            .min_by(|a, b| a.compare(b, request.order))
            .cloned();
        let hits = partials.into_iter().flat_map(|partial| partial.hits);
        let entries = hits.map(|hit| Entry {
            hit,
            state: State::Unfetched,
        });
        let mut collector = Self {
            request,
            total,
            entries: entries.collect(),
            horizon,
            unfetched: VecDeque::new(),
            has_changed: false,
            memory: MemoryBudget {
                used: 0,
                limit: bytes_max,
            },
        };
        collector.reorder();
        Ok(collector)
    }

    pub(crate) fn step(&mut self) -> Step {
        // Hits move only between passes, so a long page is sorted a few times, and not after each fetch.
        if self.unfetched.is_empty() {
            if std::mem::take(&mut self.has_changed) {
                self.reorder();
            }
            if self.horizon.is_some() && self.entries.len() < self.request.hits_needed() {
                return Step::Restart;
            }
            if self.request.projection.needs_documents() {
                let ranking = self.ranking();
                let is_unfetched = |it: &usize| matches!(self.entry(*it).state, State::Unfetched);
                self.unfetched = self
                    .page(&ranking)
                    .iter()
                    .copied()
                    .filter(is_unfetched)
                    .collect();
            }
        }
        if self.unfetched.is_empty() {
            return Step::Done;
        }
        let next = self.unfetched.iter().take(FETCH_KEYS_MAX);
        Step::Fetch(next.map(|it| self.entry(*it).hit.key.clone()).collect())
    }

    /// Takes the replies for the keys of the last [`Step::Fetch`], in the same order, in RESP2 or RESP3.
    pub(crate) fn accept(
        &mut self,
        replies: &[resp::Value],
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<(), SearchError> {
        let count = self.unfetched.len().min(FETCH_KEYS_MAX);
        assert_eq!(replies.len(), count, "each key gets one reply");
        let request = self.request;
        for (position, reply) in self.unfetched.drain(..count).zip(replies) {
            if is_cancelled() {
                return Err(SearchError::Cancelled);
            }
            let entry = self.entries.get_mut(position).expect("no entry has moved");
            let document = read_document(request.schema.key_type, &entry.hit.key, reply)?;
            let hash = entry.hit.hash;
            entry.state = match document {
                Some(document) if check(request, &mut entry.hit, &document, is_cancelled)? => {
                    let reserve = &mut |bytes| self.memory.reserve(bytes);
                    State::Fetched(request.projection.record(
                        &entry.hit,
                        Some(&document),
                        reserve,
                    )?)
                }
                _ => {
                    self.total -= 1;
                    State::Dropped
                }
            };
            self.has_changed |= entry.hit.hash != hash || matches!(entry.state, State::Dropped);
        }
        Ok(())
    }

    /// Runs the stages of FT.AGGREGATE, which can take long. The last step must have been [`Step::Done`].
    pub(crate) fn finish(
        mut self,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<Answer<'r>, SearchError> {
        let request = self.request;
        let ranking = self.ranking();
        self.check_cut_texts(&ranking)?;
        let page = self.page(&ranking);
        let mut entries: Vec<_> = self.entries.drain(..).map(Some).collect();
        let (mut hits, mut records) = (Vec::new(), Vec::new());
        for position in page {
            let entry = entries.get_mut(*position).and_then(Option::take);
            let Entry { hit, state } = entry.expect("a page has each entry once");
            records.push(if let State::Fetched(record) = state {
                record
            } else {
                assert!(
                    !request.projection.needs_documents(),
                    "the page was fetched"
                );
                request
                    .projection
                    .record(&hit, None, &mut |bytes| self.memory.reserve(bytes))?
            });
            hits.push(hit);
        }
        let mut total = self.total.min(request.matches_max() as u64);
        if let Output::Aggregation(pipeline) = &request.output {
            hits = Vec::new();
            pipeline.run(&mut records, &mut total, &mut self.memory, is_cancelled)?;
        }
        Ok(Answer {
            request,
            total,
            hits,
            records,
        })
    }

    fn entry(&self, position: usize) -> &Entry {
        self.entries.get(position).expect("no entry has moved")
    }

    fn reorder(&mut self) {
        let (order, horizon) = (self.request.order, self.horizon.as_ref());
        self.entries.retain(|entry| {
            !matches!(entry.state, State::Dropped)
                && horizon.is_none_or(|horizon| entry.hit.compare(horizon, order).is_le())
        });
        self.entries
            .cold_sort_by(|a, b| a.hit.compare(&b.hit, order));
    }

    /// The positions of the known matches, in the order of the reply.
    fn ranking(&self) -> Vec<usize> {
        let Request {
            order, reply_order, ..
        } = *self.request;
        let mut ranking: Vec<_> = (0..self.entries.len().min(self.request.matches_max())).collect();
        if order != reply_order {
            ranking
                .cold_sort_by(|a, b| self.entry(*a).hit.compare(&self.entry(*b).hit, reply_order));
        }
        ranking
    }

    fn page<'a>(&self, ranking: &'a [usize]) -> &'a [usize] {
        let rest = ranking.get(self.request.offset..).unwrap_or_default();
        rest.get(..self.request.count.unwrap_or(usize::MAX))
            .unwrap_or(rest)
    }

    /// Without SORTABLE, rows have only the start of a long text. Fails if that leaves the page's order open.
    fn check_cut_texts(&self, ranking: &[usize]) -> Result<(), SearchError> {
        let field = self
            .request
            .sort_field()
            .map(|id| self.request.schema.field(id));
        let Some(field) = field.filter(|field| !field.has(Flag::Sortable)) else {
            return Ok(());
        };
        let shows_keys = matches!(self.request.output, Output::Hits(format) if format.has_sort_key);
        let key = |rank: usize| ranking.get(rank).map(|it| &self.entry(*it).hit.field_key);
        let offset = self.request.offset;
        let is_open = (offset..offset + self.page(ranking).len()).any(|rank| {
            matches!(key(rank), Some(SortKey::Text(text)) if text.len() > SORTED_TEXT_BYTES_MAX)
                && (shows_keys
                    || key(rank) == key(rank + 1)
                    || key(rank) == key(rank.wrapping_sub(1)))
        });
        if is_open {
            return Err(SearchError::Limit(format!(
                "field `{}` needs SORTABLE to sort by more than its first {SORTED_TEXT_BYTES_MAX} bytes",
                shown(&field.name)
            )));
        }
        Ok(())
    }
}

/// Returns `None` if the key is no longer a document of this type.
fn read_document<'a>(
    key_type: KeyType,
    key: &[u8],
    reply: &'a resp::Value,
) -> Result<Option<Document<'a>>, SearchError> {
    use resp::Value::{Array, Bulk, Error, Map, Null};
    let failure = |error: String| SearchError::Fetch {
        error,
        key: shown(key).to_string(),
    };
    let pair = |name: &'a resp::Value, value: &'a resp::Value| name.as_bulk().zip(value.as_bulk());
    let pairs: Option<Vec<_>> = match (key_type, reply) {
        (_, Null) => return Ok(None),
        (_, Error(_)) if reply.code() == Some(ErrorCode::WrongType) => return Ok(None),
        (_, Error(error)) => return Err(failure(error.clone())),
        (KeyType::Json, Bulk(text)) => {
            return Document::json(text)
                .map(Some)
                .map_err(|error| failure(error.to_string()));
        }
        (KeyType::Hash, Array(items)) => items
            .as_chunks()
            .0
            .iter()
            .map(|[a, b]| pair(a, b))
            .collect(),
        (KeyType::Hash, Map(items)) => items.iter().map(|(a, b)| pair(a, b)).collect(),
        _ => None,
    };
    let pairs = pairs.ok_or(SearchError::Malformed("reply to the read of a document"))?;
    Ok((!pairs.is_empty()).then(|| Document::hash(pairs)))
}

/// Returns whether the document matches. If it has changed, this updates the hit.
fn check(
    request: &Request,
    hit: &mut Hit,
    document: &Document<'_>,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<bool, SearchError> {
    if is_planted(Wrong::FetchIsUnchecked) {
        return Ok(true);
    }
    let (schema, query) = (&request.schema, &request.query);
    let values = match document.select(schema) {
        Ok(selection) if selection.hash() == hit.hash => return Ok(true),
        Ok(selection) => Values::new(schema, &selection),
        Err(reason) => Err(reason),
    };
    // A document that cannot be indexed matches nothing.
    let Ok(values) = values else { return Ok(false) };
    let mut meter = Meter::new(LOCKED_STEPS_MAX, is_cancelled);
    let words = WordTable::for_document(schema, query, &values, &mut meter)?;
    let mut evaluator = Evaluator::new(query, &words, None, meter);
    let matches = evaluator
        .evaluate(&[&query.root], &values.content)?
        .is_some();
    hit.hash = values.content.hash;
    hit.distances = evaluator.distances;
    hit.field_key = request.field_key(&values.content);
    Ok(matches)
}
