//! The queue of tombstones that await garbage collection.
//!
//! Each database of each partition has one, oldest first. It holds *tokens*, the hashes of the keys. A token is queued
//! at most once, so repeatedly deleting a key does not grow the queue.

use std::collections::VecDeque;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use crate::types::{Hlc, Token};

/// A queue of the tokens of tombstones, without duplicates.
#[derive(Debug, Default)]
pub struct Dead {
    queue: VecDeque<(Hlc, Token)>,
    /// The queued tokens. A token serves as its own hash.
    queued: HashTable<Token>,
}

impl Dead {
    /// Queues a key that was deleted at `at`. A token that is already queued keeps its position.
    pub fn push(&mut self, at: Hlc, token: Token) {
        let entry = self
            .queued
            .entry(token.0, |other| *other == token, |other| other.0);
        if let Entry::Vacant(place) = entry {
            place.insert(token);
            self.queue.push_back((at, token));
        }
    }

    /// Removes the oldest token, unless it is later than `until`.
    pub fn pop(&mut self, until: Hlc) -> Option<Token> {
        let (_, token) = self.queue.pop_front_if(|(at, _)| *at <= until)?;
        if let Ok(place) = self.queued.find_entry(token.0, |other| *other == token) {
            place.remove();
        }
        if self.queue.is_empty() {
            // Free the memory, which may be large.
            *self = Self::default();
        }
        Some(token)
    }

    /// The number of queued tokens.
    pub fn len(&self) -> usize {
        self.queue.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_queued_once_and_popped_in_order() {
        let mut dead = Dead::default();
        for at in 1..1_000 {
            dead.push(Hlc(at), Token(at % 3));
        }
        assert_eq!(dead.len(), 3);
        assert_eq!(dead.pop(Hlc(0)), None);
        assert_eq!(dead.pop(Hlc(2)), Some(Token(1)));
        dead.push(Hlc(9), Token(1));
        assert_eq!(dead.pop(Hlc(2)), Some(Token(2)));
        assert_eq!(dead.pop(Hlc(2)), None);
        let rest = [dead.pop(Hlc(9)), dead.pop(Hlc(9)), dead.pop(Hlc(9))];
        assert_eq!(rest, [Some(Token(0)), Some(Token(1)), None]);
    }
}
