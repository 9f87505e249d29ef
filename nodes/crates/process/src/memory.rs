//! Limits the memory of the requests in flight. A request reserves what it needs, and is refused at once if that is not free.
//!
//! Parsed JSON can take 80 times its size. The nodes keep a payload in that form while it waits, so the gateway reserves
//! that much for each payload that it forwards.
//!
//! A need below 16 KiB is not counted: the number of requests limits those. So large requests cannot keep
//! the usual ones from being served. No caller gets all that is free, so others can still send large ones.

use crate::problem::Problem;
use axum::http::StatusCode;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

const BUDGET_BYTES: usize = 256 << 20;

const EXPORTS_BYTES: usize = 2 << 30;

/// A caller may have this many times as much as stays free.
const SHARE_FACTOR: usize = 3;

const COUNTED_FROM_BYTES: usize = 16 << 10;

/// What a parsed object takes: a node of a B-tree.
const OBJECT_BYTES: usize = 640;

/// What each further item or field takes.
const VALUE_BYTES: usize = 64;

/// The copies of a text on its way: in the request, in the call to a node, and parsed.
const COPIES: usize = 3;

/// For requests of known callers.
pub static REQUESTS: Budget = Budget::new(BUDGET_BYTES);

/// For the bodies of webhooks. Their sender is not known while they arrive.
pub static UNVERIFIED: Budget = Budget::new(BUDGET_BYTES);

/// For the temporary files of exports.
pub static EXPORTS: Budget = Budget::new(EXPORTS_BYTES);

#[derive(Debug)]
pub struct Budget(Mutex<Shares>);

#[derive(Debug)]
struct Shares {
    free: usize,
    by_caller: BTreeMap<String, usize>,
}

/// Bytes that are in use until this is dropped.
#[derive(Debug)]
pub struct Reservation<'b> {
    budget: &'b Budget,
    caller: String,
    bytes: usize,
}

impl Budget {
    const fn new(bytes: usize) -> Self {
        Self(Mutex::new(Shares { free: bytes, by_caller: BTreeMap::new() }))
    }

    fn shares(&self) -> MutexGuard<'_, Shares> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A reservation without any memory yet. All callers without a name count as one.
    #[must_use]
    pub fn reservation(&self, caller: Option<&str>) -> Reservation<'_> {
        Reservation { budget: self, caller: caller.unwrap_or_default().to_owned(), bytes: 0 }
    }

    /// Reserves the memory for a payload that a node will parse.
    ///
    /// # Errors
    /// If it is not free.
    pub fn reserve_parsed(&self, caller: Option<&str>, json: &[u8]) -> Result<Reservation<'_>, Problem> {
        let mut reservation = self.reservation(caller);
        // A payload beyond its limit is refused for that later. It must not look like a temporary overload.
        reservation.grow_to(parsed_bytes(json).min(BUDGET_BYTES / 4))?;
        Ok(reservation)
    }
}

impl Reservation<'_> {
    /// # Errors
    /// If the further memory is not free, or is more than the share of the caller.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Problem> {
        if bytes < COUNTED_FROM_BYTES || bytes <= self.bytes {
            return Ok(());
        }

        let mut shares = self.budget.shares();
        let further = bytes - self.bytes;
        let share = shares.by_caller.get(&self.caller).unwrap_or(&0) + further;
        if share.div_ceil(SHARE_FACTOR) > shares.free.saturating_sub(further) {
            let detail = "the gateway has too many large requests in flight; nothing was done";
            return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded", detail).retryable(1_000));
        }

        shares.free -= further;
        shares.by_caller.insert(self.caller.clone(), share);
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        if self.bytes == 0 {
            return;
        }

        let mut shares = self.budget.shares();
        shares.free += self.bytes;
        match shares.by_caller.get_mut(&self.caller) {
            Some(share) if *share > self.bytes => *share -= self.bytes,
            Some(_) | None => drop(shares.by_caller.remove(&self.caller)),
        }
    }
}

/// An estimate of the memory that JSON takes when it is parsed. It also counts the signs in strings, so it can be too high.
fn parsed_bytes(json: &[u8]) -> usize {
    let bytes_for = |byte: &u8| match byte {
        b'{' => OBJECT_BYTES,
        b'[' | b',' => VALUE_BYTES,
        _ => COPIES,
    };
    json.iter().map(bytes_for).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_count_with_their_parsed_size_and_small_ones_always_fit() {
        let budget = Budget::new(1 << 20);
        let objects = format!("[{}]", [r#"{"n":0}"#; 1_000].join(","));

        let first = budget.reserve_parsed(None, objects.as_bytes()).expect("it fits");
        let refused = budget.reserve_parsed(None, objects.as_bytes()).expect_err("8 kB take 700 kB");
        assert_eq!(refused.code(), "overloaded");
        assert!(Budget::new(0).reserve_parsed(None, br#"{"qty": 1}"#).is_ok());

        drop(first);
        assert!(budget.reserve_parsed(None, objects.as_bytes()).is_ok());
    }

    #[test]
    fn one_caller_leaves_room_for_the_next() {
        let budget = Budget::new(64 << 20);
        let take_all = |caller| {
            let take_one = || {
                let mut reservation = budget.reservation(Some(caller));
                reservation.grow_to(1 << 20).ok().map(|()| reservation)
            };
            Vec::from_iter(std::iter::from_fn(take_one))
        };

        assert_eq!(["anna", "ben", "cleo"].map(take_all).map(|taken| taken.len()), [48, 12, 3]);
        assert!(budget.shares().by_caller.is_empty());
    }
}
