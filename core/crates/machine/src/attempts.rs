//! The attempts of a machine that have no response yet, and the times at which it continues.
//!
//! ```text
//! start(key, give_up_at) ─► token ─┬─► a response arrives: finish(token) returns the key
//!                                  └─► no response in time: pop_due returns the key, and the machine finishes the attempt
//! wake_at(key, time) ────────────────► pop_due returns the key
//! ```
//!
//! Aggregates, the outbox and effects use it. The key is the aggregate, or the position of the entry or effect. Nothing of
//! it is persisted: after a recovery, all earlier tokens are invalid.

use crate::outcome::{Token, Tokens};
use crate::time::Mono;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Debug)]
pub struct Attempts<K> {
    tokens: Tokens,
    /// The key of each attempt, and when the machine stops waiting for the response.
    in_flight: BTreeMap<Token, (K, Mono)>,
    due: BTreeSet<(Mono, K)>,
}

impl<K: Clone + Ord> Attempts<K> {
    pub const fn new(incarnation: u64) -> Self {
        Self { tokens: Tokens::new(incarnation), in_flight: BTreeMap::new(), due: BTreeSet::new() }
    }

    /// Starts an attempt. Without a response, its key is due at `give_up_at`.
    pub fn start(&mut self, key: K, give_up_at: Mono) -> Token {
        let token = self.tokens.issue();
        self.due.insert((give_up_at, key.clone()));
        self.in_flight.insert(token, (key, give_up_at));
        token
    }

    /// Ends an attempt and returns its key. `None` if it has ended before.
    pub fn finish(&mut self, token: Token) -> Option<K> {
        let (key, give_up_at) = self.in_flight.remove(&token)?;
        self.due.remove(&(give_up_at, key.clone()));
        Some(key)
    }

    /// Gives all attempts without a response more time.
    pub fn extend_by_ms(&mut self, ms: u64) {
        for (key, give_up_at) in self.in_flight.values_mut() {
            self.due.remove(&(*give_up_at, key.clone()));
            *give_up_at = give_up_at.plus_ms(ms);
            self.due.insert((*give_up_at, key.clone()));
        }
    }

    /// The number of attempts without a response.
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// The attempts without a response that started after another one, in order.
    pub fn started_after(&self, token: Token) -> impl Iterator<Item = &K> {
        self.in_flight.range(token..).filter(move |(later, _)| **later > token).map(|(_, (key, _))| key)
    }

    /// The oldest attempt without a response.
    pub fn oldest(&self) -> Option<Token> {
        self.in_flight.first_key_value().map(|(token, _)| *token)
    }

    /// Issues a token for a request that has no key.
    pub fn issue(&mut self) -> Token {
        self.tokens.issue()
    }

    /// The token that was issued last.
    pub const fn last(&self) -> Token {
        self.tokens.last()
    }

    pub fn wake_at(&mut self, key: K, at: Mono) {
        self.due.insert((at, key));
    }

    pub fn cancel_wake(&mut self, key: K, at: Mono) {
        self.due.remove(&(at, key));
    }

    /// Removes and returns a key that is due by now, the earliest first.
    pub fn pop_due(&mut self, now: Mono) -> Option<K> {
        if self.deadline()? > now {
            return None;
        }
        self.due.pop_first().map(|(_, key)| key)
    }

    /// When the next key is due.
    pub fn deadline(&self) -> Option<Mono> {
        self.due.first().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_ends_once_and_a_pause_ends_in_time() {
        let at = Mono::from_ns;
        let mut attempts = Attempts::new(7);
        let (first, second) = (attempts.start('a', at(10)), attempts.start('b', at(20)));
        attempts.wake_at('c', at(15));
        assert_eq!((attempts.in_flight(), attempts.deadline()), (2, Some(at(10))));
        assert_eq!(attempts.started_after(first).collect::<Vec<_>>(), [&'b']);
        assert_eq!((attempts.finish(first), attempts.finish(first)), (Some('a'), None));
        assert_eq!((attempts.pop_due(at(14)), attempts.pop_due(at(15))), (None, Some('c')));
        assert_eq!(
            (attempts.pop_due(at(20)), attempts.in_flight()),
            (Some('b'), 1),
            "its machine finishes it"
        );
        assert_eq!((attempts.finish(second), attempts.deadline()), (Some('b'), None));
        assert_eq!(attempts.last(), second);
    }
}
