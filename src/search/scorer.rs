//! The scoring functions. Only words score, and a word's stems and expansions count as that word.

use super::SearchError;
use super::arguments::keyword;
use super::error::shown;
use super::row::Content;
use super::schema::{Schema, StorageOption};

/// The usual parameters of Okapi BM25: the saturation of a frequency, and the effect of a document's length.
const BM25_K1: f64 = 1.2;
const BM25_B: f64 = 0.75;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scorer {
    Bm25,
    TfIdf,
    TfIdfByLength,
    DisMax,
    DocumentScore,
}

impl Scorer {
    pub(super) fn parse(name: &[u8]) -> Result<Self, SearchError> {
        match keyword(name).as_str() {
            "BM25STD" | "BM25" => Ok(Self::Bm25),
            "TFIDF" => Ok(Self::TfIdf),
            "TFIDF.DOCNORM" => Ok(Self::TfIdfByLength),
            "DISMAX" => Ok(Self::DisMax),
            "DOCSCORE" => Ok(Self::DocumentScore),
            known @ ("BM25STD.NORM" | "BM25STD.TANH" | "HAMMING") => {
                Err(SearchError::Unsupported(format!("SCORER {known}")))
            }
            _ => Err(SearchError::Invalid(format!(
                "No such scorer {}",
                shown(name)
            ))),
        }
    }

    /// Whether words that are far apart lower the score.
    fn uses_positions(self) -> bool {
        matches!(self, Self::TfIdf | Self::TfIdfByLength)
    }
}

/// A scorer with the statistics of one index and one query.
#[derive(Debug)]
pub(super) struct Scoring {
    scorer: Scorer,
    pub(super) uses_positions: bool,
    uses_frequencies: bool,
    document_score: f64,
    average_length: f64,
    /// The inverse document frequency of each word of the query.
    rarities: Vec<f64>,
}

impl Scoring {
    /// `counts` has the number of documents with each word of the query.
    pub(super) fn new(
        scorer: Scorer,
        schema: &Schema,
        documents: usize,
        total_length: u64,
        counts: &[u64],
    ) -> Self {
        let documents = documents.max(1) as f64;
        let rarity = |count: &u64| {
            let count = (*count).max(1) as f64;
            match scorer {
                Scorer::Bm25 => ((documents - count + 0.5) / (count + 0.5)).ln_1p(),
                // Redis's scores show that it rounds down, and counts one document more.
                _ => (1.0 + (documents + 1.0) / count).log2().floor(),
            }
        };
        Self {
            scorer,
            document_score: schema.score,
            uses_positions: scorer.uses_positions() && !schema.has(StorageOption::NoOffsets),
            uses_frequencies: !schema.has(StorageOption::NoFrequencies),
            average_length: total_length.max(1) as f64 / documents,
            rarities: counts.iter().map(rarity).collect(),
        }
    }

    /// `frequency` counts each occurrence with the weight of its field.
    pub(super) fn word(&self, word: usize, frequency: f64, content: &Content) -> f64 {
        let rarity = self.rarities.get(word).expect("each word has a rarity");
        let frequency = if self.uses_frequencies {
            frequency
        } else {
            frequency.min(1.0)
        };
        let length = f64::from(content.length.max(1));
        match self.scorer {
            _ if frequency == 0.0 => 0.0,
            Scorer::Bm25 => {
                let norm = 1.0 - BM25_B + BM25_B * length / self.average_length;
                rarity * frequency * (BM25_K1 + 1.0) / (frequency + BM25_K1 * norm)
            }
            Scorer::TfIdf => rarity * frequency / f64::from(content.max_frequency),
            Scorer::TfIdfByLength => rarity * frequency / length,
            Scorer::DisMax | Scorer::DocumentScore => frequency,
        }
    }

    /// Combines the scores of two alternatives that both match.
    pub(super) fn either(&self, a: f64, b: f64) -> f64 {
        match self.scorer {
            Scorer::DisMax => a.max(b),
            _ => a + b,
        }
    }

    /// `spread` is the penalty for the distances between the words, and at least 1.
    pub(super) fn total(&self, words: f64, spread: f64) -> f64 {
        let score = match self.scorer {
            Scorer::DocumentScore => self.document_score,
            Scorer::DisMax => words,
            _ => words * self.document_score / spread,
        };
        // Extreme weights can multiply infinity by zero.
        if score.is_nan() { 0.0 } else { score }
    }
}
