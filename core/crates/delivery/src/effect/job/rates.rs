//! The rates of jobs: one token [bucket](crate::effect::bucket) for each effect. Each lease takes a permit, whatever its tenant.
//!
//! While a bucket is empty, a take finds no job. The waiting workers are woken when it has a permit again.
//!
//! Lost on purpose at a restart: everything. The buckets are then empty, so a restart adds no attempt to a period.

use crate::effect::Effects;
use crate::effect::bucket::Bucket;
use crate::effect::registry::faults;
use cloudlysis_machine::time::Mono;
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(in crate::effect) struct Rates {
    buckets: BTreeMap<Name, Bucket>,
    /// The effects whose bucket is empty, and when it has a permit again.
    closed: BTreeMap<Name, Mono>,
}

impl Rates {
    pub(in crate::effect) fn deadline(&self) -> Option<Mono> {
        self.closed.values().min().copied()
    }

    pub(in crate::effect) fn closed(&self) -> impl Iterator<Item = &Name> {
        self.closed.keys()
    }

    pub(super) fn is_closed(&self, effect: &Name) -> bool {
        self.closed.contains_key(effect)
    }

    /// Returns the effects that have got a permit again.
    pub(super) fn open_due(&mut self, now: Mono) -> Vec<Name> {
        self.closed.extract_if(.., |_, opens_at| *opens_at <= now).map(|(effect, _)| effect).collect()
    }

    /// Uses the permit for a lease that starts now.
    pub(super) fn take(&mut self, now: Mono, effect: &Name) {
        if let Some(bucket) = self.buckets.get_mut(effect) {
            bucket.take(now);
            self.close_if_empty(now, effect);
        }
    }

    /// Returns whether the bucket is empty.
    fn close_if_empty(&mut self, now: Mono, effect: &Name) -> bool {
        let opens_at = self.buckets.get(effect).map(Bucket::opens_at).filter(|at| *at > now);
        self.closed.extend(opens_at.map(|at| (effect.clone(), at)));
        opens_at.is_some()
    }
}

impl Effects {
    /// Whether the rate of an effect allows a lease now.
    pub(super) fn has_permit(&mut self, now: Mono, effect: &Name) -> bool {
        let limits = self.config.definitions.get(effect).and_then(|definition| definition.limits.as_ref());
        // Injected fault: the effect has no rate.
        let rate = limits
            .and_then(|limits| limits.each.rate)
            .filter(|_| !self.config.faults.has(faults::JOB_IGNORE_RATE));
        let Some(rate) = rate else { return true };

        let started_at = self.throttles.started_at(now);
        self.jobs.rates.buckets.entry(effect.clone()).or_insert_with(|| Bucket::new(rate, started_at));
        !self.jobs.rates.close_if_empty(now, effect)
    }
}
