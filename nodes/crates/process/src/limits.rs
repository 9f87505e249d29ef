//! The limits of one gateway: the rate of each tenant, and the requests in flight.
//!
//! Each [`Class`] is counted separately, so that a node that hangs does not block requests for the others.
//! The last eighth of the requests in flight is reserved for tenants that have few. A request is refused at once;
//! nothing is queued.
//!
//! Limit: `BUCKETS_MAX` tenants that were active in the last seconds. Further ones share a bucket.

use crate::problem::Problem;
use crate::settings::{Key, Settings};
use axum::http::StatusCode;
use cloudlysis_core::Mono;
use cloudlysis_core::effect::bucket::Bucket;
use cloudlysis_core::manifest::Rate;
use cloudlysis_core::wire::id::TenantId;
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use tokio::time::Instant;

const BUCKETS_MAX: usize = 100_000;
const OPERATOR_REQUESTS_MAX: u64 = 256;

#[derive(Clone, Copy, Debug)]
pub enum Class {
    /// Commands and signals.
    Commands,
    Queries,
    Operators,
    Live,
    /// Workers that wait for a job.
    IdleWorkers,
    /// Heartbeats and results of workers. Idle workers cannot delay them.
    JobReports,
}

#[derive(Debug, Default)]
struct Usage {
    /// Zero for no limit.
    per_second: u64,
    in_flight_max: u64,
    in_flight: u64,
    of_tenant: HashMap<Option<TenantId>, u64>,
    buckets: HashMap<Option<TenantId>, Bucket>,
    swept_at: Mono,
}

#[derive(Debug)]
pub struct Limits {
    started: Instant,
    /// By [`Class`].
    usage: [Mutex<Usage>; 6],
}

/// One request in flight.
pub struct Slot<'l> {
    usage: &'l Mutex<Usage>,
    tenant: Option<TenantId>,
}

impl Limits {
    pub fn of(settings: &Settings) -> Self {
        Self::new(
            settings.number(Key::CommandsPerSecond),
            settings.number(Key::QueriesPerSecond),
            settings.number(Key::InFlightMax),
        )
    }

    /// A rate of zero means no limit. The requests of operators, live connections and workers have no rate limit.
    pub fn new(commands_per_second: u64, queries_per_second: u64, in_flight_max: u64) -> Self {
        let usage =
            |per_second, in_flight_max| Mutex::new(Usage { per_second, in_flight_max, ..Usage::default() });
        Self {
            started: Instant::now(),
            // In the order of `Class`.
            usage: [
                usage(commands_per_second, in_flight_max),
                usage(queries_per_second, in_flight_max),
                usage(0, OPERATOR_REQUESTS_MAX),
                usage(0, in_flight_max),
                usage(0, in_flight_max),
                usage(0, in_flight_max),
            ],
        }
    }

    /// Accepts a request or refuses it. It counts as in flight until its slot is dropped.
    pub fn admit(&self, class: Class, tenant: Option<&TenantId>) -> Result<Slot<'_>, Problem> {
        let shared = &self.usage[class as usize];
        let tenant = tenant.cloned();
        let mut usage = shared.lock().unwrap_or_else(PoisonError::into_inner);

        if !usage.has_room_for(&tenant) {
            let detail = "the gateway has too many requests in flight; nothing was done";
            return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded", detail).retryable(1_000));
        }
        if usage.per_second > 0 {
            let now = Mono::from_ns(u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX));
            usage.take_permit(&tenant, now)?;
        }

        usage.in_flight += 1;
        *usage.of_tenant.entry(tenant.clone()).or_default() += 1;
        Ok(Slot { usage: shared, tenant })
    }
}

impl Usage {
    fn has_room_for(&self, tenant: &Option<TenantId>) -> bool {
        let free = self.in_flight_max - self.in_flight;
        let reserved = self.in_flight_max / 8;
        let has_few = || self.of_tenant.get(tenant).is_none_or(|count| *count < reserved);
        free > reserved || (free > 0 && has_few())
    }

    /// Takes a permit from the token bucket of the tenant, or refuses the request with the time until the next one.
    fn take_permit(&mut self, tenant: &Option<TenantId>, now: Mono) -> Result<(), Problem> {
        if now.ms_since(self.swept_at) >= 1_000 {
            // A full bucket is the same as none.
            self.buckets.retain(|_, bucket| bucket.full_at() > now);
            self.swept_at = now;
        }

        let per_second = self.per_second;
        // Above the limit, further tenants share the bucket of the requests without a tenant.
        let has_own_bucket = self.buckets.len() < BUCKETS_MAX || self.buckets.contains_key(tenant);
        let key = if has_own_bucket { tenant.clone() } else { None };
        let bucket = self
            .buckets
            .entry(key)
            .or_insert_with(|| Bucket::full(Rate::per_second(per_second, per_second), now));

        if bucket.opens_at() > now {
            let detail = format!("the tenant may send {per_second} such requests a second; nothing was done");
            let after_ms = (bucket.opens_at().as_ns() - now.as_ns()).div_ceil(1_000_000);
            return Err(
                Problem::new(StatusCode::TOO_MANY_REQUESTS, "rate_limited", detail).retryable(after_ms)
            );
        }
        bucket.take(now);
        Ok(())
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut usage = self.usage.lock().unwrap_or_else(PoisonError::into_inner);
        usage.in_flight -= 1;
        match usage.of_tenant.get_mut(&self.tenant) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(usage.of_tenant.remove(&self.tenant)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn fill<'l>(limits: &'l Limits, class: Class, tenant: &str) -> Vec<Slot<'l>> {
        let tenant = TenantId::parse(tenant).expect("an id");
        std::iter::from_fn(|| limits.admit(class, Some(&tenant)).ok()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn each_tenant_has_its_own_rates() {
        let limits = Limits::new(10, 20, 1_000);
        let admitted = |class, tenant| fill(&limits, class, tenant).len();
        assert_eq!(
            [admitted(Class::Commands, "a"), admitted(Class::Queries, "a"), admitted(Class::Commands, "b")],
            [10, 20, 10]
        );
        for (ms, expected) in [(300, 3), (800, 8), (60_000, 10)] {
            tokio::time::advance(Duration::from_millis(ms)).await;
            assert_eq!(admitted(Class::Commands, "a"), expected);
        }
        assert_eq!(limits.usage[0].lock().expect("a lock").buckets.len(), 1, "idle tenants are forgotten");
    }

    #[test]
    fn one_tenant_cannot_take_all_requests_in_flight() {
        let limits = Limits::new(0, 0, 64);
        for _ in 0..2 {
            let slots = [
                (Class::Commands, "a"),
                (Class::Commands, "b"),
                (Class::Commands, "c"),
                (Class::Queries, "c"),
            ]
            .map(|(class, tenant)| fill(&limits, class, tenant));
            assert_eq!(slots.each_ref().map(Vec::len), [56, 8, 0, 56]);
        }
    }
}
