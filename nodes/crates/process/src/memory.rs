//! Limits the memory of the requests in flight. A request reserves what it needs, and is refused at once if that is not free.
//!
//! Parsed JSON can take 80 times its size. The nodes keep a payload in that form while it waits, so the gateway reserves
//! that much for each payload that it forwards.
//!
//! A need below 16 KiB is not counted: the number of requests limits those. So large requests cannot keep
//! the usual ones from being served.

use crate::problem::Problem;
use axum::http::StatusCode;
use tokio::sync::{Semaphore, SemaphorePermit};

const BUDGET_BYTES: usize = 256 << 20;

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

#[derive(Debug)]
pub struct Budget(Semaphore);

/// Memory that is in use until this is dropped.
#[derive(Debug)]
pub struct Reservation<'b> {
    budget: &'b Budget,
    permit: Option<SemaphorePermit<'b>>,
}

impl Budget {
    const fn new(bytes: usize) -> Self {
        Self(Semaphore::const_new(bytes))
    }

    /// A reservation without any memory yet.
    #[must_use]
    pub const fn reservation(&self) -> Reservation<'_> {
        Reservation { budget: self, permit: None }
    }

    /// Reserves the memory for a payload that a node will parse.
    ///
    /// # Errors
    /// If it is not free.
    pub fn reserve_parsed(&self, json: &[u8]) -> Result<Reservation<'_>, Problem> {
        let mut reservation = self.reservation();
        // A payload beyond its limit is refused for that later. It must not look like a temporary overload.
        reservation.grow_to(parsed_bytes(json).min(BUDGET_BYTES / 4))?;
        Ok(reservation)
    }
}

impl Reservation<'_> {
    /// # Errors
    /// If the further memory is not free.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Problem> {
        if bytes < COUNTED_FROM_BYTES {
            return Ok(());
        }

        let further = bytes.saturating_sub(self.permit.as_ref().map_or(0, SemaphorePermit::num_permits));
        let further =
            u32::try_from(further).ok().and_then(|bytes| self.budget.0.try_acquire_many(bytes).ok());
        let further = further.ok_or_else(|| {
            let detail = "the gateway has too many large requests in flight; nothing was done";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded", detail).retryable(1_000)
        })?;

        match &mut self.permit {
            Some(permit) => permit.merge(further),
            None => self.permit = Some(further),
        }
        Ok(())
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

        let first = budget.reserve_parsed(objects.as_bytes()).expect("it fits");
        let refused = budget.reserve_parsed(objects.as_bytes()).expect_err("8 kB take 700 kB");
        assert_eq!(refused.code(), "overloaded");

        let mut rest = budget.reservation();
        rest.grow_to(budget.0.available_permits()).expect("the rest is free");
        assert!(budget.reserve_parsed(br#"{"qty": 1}"#).is_ok());

        drop(first);
        assert!(budget.reserve_parsed(objects.as_bytes()).is_ok());
    }
}
