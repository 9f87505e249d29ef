//! Unique ids without random numbers: NUIDs of 22 letters and digits as in the original server, and short names that
//! are hashed from them.
//!
//! Ids of different process runs differ in their prefix. Ids of one run differ in their counter. The same incarnation
//! and the same clock always give the same ids. Not durable: the next run has another prefix.

use cloudlysis_machine::time::Wall;
use sha2::{Digest, Sha256};

const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const PREFIX_LEN: usize = 12;
const COUNTER_LEN: usize = 10;
/// Length of a generated consumer name.
const NAME_LEN: usize = 8;
/// Length of the last token of a flow control subject.
const TOKEN_LEN: usize = 4;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Nuid {
    incarnation: u64,
    prefix: String,
    count: u64,
}

impl Nuid {
    pub(super) fn new(incarnation: u64) -> Self {
        Self { incarnation, prefix: String::new(), count: 0 }
    }

    /// Computes the prefix, when the clock is known.
    pub(super) fn wake(&mut self, wall: Wall) {
        let mut hash = Sha256::new();
        hash.update(self.incarnation.to_be_bytes());
        hash.update(wall.as_ms().to_be_bytes());
        self.prefix = letters(hash, PREFIX_LEN);
    }

    pub(super) fn next(&mut self) -> String {
        self.count += 1;
        let mut counter = [0; COUNTER_LEN];
        let mut rest = self.count;
        for digit in counter.iter_mut().rev() {
            *digit = digit_of(rest);
            rest /= 62;
        }
        let mut id = self.prefix.clone();
        id.extend(counter.map(char::from));
        id
    }

    /// A name for a consumer without a configured name.
    pub(super) fn consumer_name(&mut self) -> String {
        letters(Sha256::new_with_prefix(self.next()), NAME_LEN)
    }

    /// The last token of a flow control subject.
    pub(super) fn token(&mut self) -> String {
        letters(Sha256::new_with_prefix(self.next()), TOKEN_LEN)
    }
}

/// The short hash by which the original server refers to a name.
pub(super) fn hash_of(name: &str) -> String {
    letters(Sha256::new_with_prefix(name), 8)
}

fn digit_of(number: u64) -> u8 {
    DIGITS[usize::try_from(number % 62).expect("below 62")]
}

fn letters(hash: Sha256, count: usize) -> String {
    hash.finalize().iter().take(count).map(|byte| char::from(digit_of(u64::from(*byte)))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_deterministic_and_unique() {
        let run = |incarnation, wall| {
            let mut nuid = Nuid::new(incarnation);
            nuid.wake(Wall::from_ms(wall));
            let ids: Vec<String> = (0..100).map(|_| nuid.next()).collect();
            (ids, nuid.consumer_name(), nuid.token())
        };
        assert_eq!(run(1, 7), run(1, 7));
        let (ids, name, token) = run(1, 7);
        assert!(ids.iter().all(|id| id.len() == 22 && id.bytes().all(|byte| byte.is_ascii_alphanumeric())));
        assert!(ids.windows(2).all(|pair| pair[0] < pair[1]));
        assert_eq!((name.len(), token.len()), (8, 4));
        for other in [run(2, 7), run(1, 8)] {
            assert!(other.0.iter().all(|id| !ids.contains(id)));
            assert_ne!(other.1, name);
        }
    }
}
