//! The signed deliveries that have failed at this gateway, and were not repeated. Some senders never retry, so an operator
//! must send them again.
//!
//! Not persisted: the log has each failure. Limits: [`DELIVERIES_MAX`] deliveries, each for [`KEPT_FOR`].

use cloudlysis_core::wire::id::Name;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const DELIVERIES_MAX: usize = 10_000;

/// GitHub can send a delivery again for this time.
const KEPT_FOR: Duration = Duration::from_secs(3 * 86_400);

/// A webhook, and a hash that is the same for each repetition of a delivery.
pub(super) type DeliveryKey = (Name, String);

struct Failure {
    at: Instant,
    code: String,
}

#[derive(Default)]
pub(in crate::gateway) struct FailedDeliveries(Mutex<BTreeMap<DeliveryKey, Failure>>);

impl FailedDeliveries {
    fn locked(&self) -> MutexGuard<'_, BTreeMap<DeliveryKey, Failure>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, key: DeliveryKey, code: &str, now: Instant) {
        let mut failures = self.locked();
        if failures.len() < DELIVERIES_MAX {
            failures.insert(key, Failure { at: now, code: code.to_owned() });
        }
    }

    pub(super) fn contains(&self, key: &DeliveryKey) -> bool {
        self.locked().contains_key(key)
    }

    pub(super) fn remove(&self, key: &DeliveryKey) {
        self.locked().remove(key);
    }

    /// One line for each webhook and error. `/ready` is open to everyone, so it names no delivery.
    pub(in crate::gateway) fn warnings(&self, now: Instant) -> Vec<String> {
        let mut failures = self.locked();
        failures.retain(|_, failure| now.duration_since(failure.at) < KEPT_FOR);

        let mut counts = BTreeMap::<(&Name, &str), usize>::new();
        for ((webhook, _), failure) in failures.iter() {
            *counts.entry((webhook, &failure.code)).or_default() += 1;
        }

        let warning = |((webhook, code), count)| {
            let deliveries =
                if count == 1 { "1 delivery has".to_owned() } else { format!("{count} deliveries have") };
            format!(
                "webhook `{webhook}`: {deliveries} failed with `{code}`, without a later success at this gateway: search its \
                 log for `a webhook was not accepted`, and let the sender repeat each `delivery_id`"
            )
        };
        counts.into_iter().map(warning).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_counts_once_until_it_is_repeated_or_too_old() {
        let key = |id: &str| (Name::parse("github").expect("a name"), id.to_owned());
        let failures = FailedDeliveries::default();
        let now = Instant::now();

        for id in ["a", "a", "b", "c"] {
            failures.add(key(id), "busy", now);
        }
        failures.remove(&key("c"));

        assert!(
            failures
                .warnings(now)
                .concat()
                .starts_with("webhook `github`: 2 deliveries have failed with `busy`")
        );
        assert!(failures.warnings(now + KEPT_FOR).is_empty());
    }
}
