//! For operators: why calls are delayed, as far as only the memory of the machine says so. No decision reads this.
//!
//! Limit: for an effect that is only on disk, the delay is that of its definition. So the circuit breaker of an upstream that
//! is computed for each call is known only for effects in memory.

use super::upstreams::UpstreamId;
use super::{Effects, LedgerRow, Phase, State, TrackedEffect};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use cloudlysis_manifest::manifest::UNAUTHORIZED_STATUSES;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A circuit breaker that is not closed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenCircuit {
    pub upstream: Arc<str>,
    /// The service is healthy, and does not accept the credentials.
    pub is_for_credentials: bool,
    /// When the first of the calls failed that have opened it.
    pub since: Wall,
    /// How the last call failed. It may have been for another tenant, so this quotes neither request nor response.
    pub error: Arc<str>,
    /// When it allows the next call. `None` while a probe is in flight.
    pub next_call_at: Option<Wall>,
}

/// Why an open effect is not called now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CallDelay {
    Backoff {
        until: Wall,
    },
    Circuit(OpenCircuit),
    /// The calls under its key have reached the `limits` of the effect.
    Throttled,
}

/// The delays of all open effects at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CallDelays {
    /// Effects in memory. Those without a delay are listed only if their definition has one.
    by_call: BTreeMap<(TenantId, CommandId), Option<CallDelay>>,
    /// For the other effects: by definition, and for credentials also by tenant.
    by_effect: BTreeMap<(Name, Option<TenantId>), CallDelay>,
    /// The effects whose queued jobs wait for their rate.
    paced_jobs: BTreeSet<Name>,
}

impl CallDelays {
    #[must_use]
    pub fn is_paced(&self, job: &Name) -> bool {
        self.paced_jobs.contains(job)
    }

    #[must_use]
    pub fn of(&self, tenant: &TenantId, id: &CommandId, effect: &Name) -> Option<&CallDelay> {
        if let Some(delay) = self.by_call.get(&(tenant.clone(), id.clone())) {
            return delay.as_ref();
        }
        let of_tenant = self.by_effect.get(&(effect.clone(), Some(tenant.clone())));
        of_tenant.or_else(|| self.by_effect.get(&(effect.clone(), None)))
    }
}

impl Effects {
    #[must_use]
    pub fn delays(&self, now: Now) -> CallDelays {
        let circuits = self.open_circuits(now);
        let by_effect = self.delays_of_definitions(&circuits);

        let mut by_call = BTreeMap::new();
        for tracked in self.tracked.values() {
            let delay = delay_in_memory(tracked, &circuits, now);
            if delay.is_some() || !by_effect.is_empty() {
                by_call.insert((tracked.tenant.clone(), tracked.command_id.clone()), delay);
            }
        }
        CallDelays { by_call, by_effect, paced_jobs: self.jobs.rates.closed().cloned().collect_tree() }
    }

    fn delays_of_definitions(
        &self,
        circuits: &BTreeMap<&UpstreamId, OpenCircuit>,
    ) -> BTreeMap<(Name, Option<TenantId>), CallDelay> {
        let mut delays = BTreeMap::new();
        for (name, definition) in &self.config.definitions {
            let service = definition.upstream().map(|name| UpstreamId::Service(name.into()));
            if let Some(circuit) = service.and_then(|service| circuits.get(&service)) {
                delays.insert((name.clone(), None), CallDelay::Circuit(circuit.clone()));
            } else if definition.limits.is_some() && self.evicted.count() > 0 {
                delays.insert((name.clone(), None), CallDelay::Throttled);
            }
        }

        for (id, circuit) in circuits {
            if let UpstreamId::Credentials { effect, tenant, service: _ } = id {
                delays.insert((effect.clone(), Some(tenant.clone())), CallDelay::Circuit(circuit.clone()));
            }
        }
        delays
    }
}

/// A circuit breaker comes first: so its effects have the same delay, also between their attempts and during a probe.
fn delay_in_memory(
    tracked: &TrackedEffect,
    circuits: &BTreeMap<&UpstreamId, OpenCircuit>,
    now: Now,
) -> Option<CallDelay> {
    let backoff_until = match tracked.state {
        State::Backoff { until } => Some(now.wall_of_deadline(until)),
        State::Ready
        | State::InFlight { .. }
        | State::AwaitingUpstream
        | State::Queued { .. }
        | State::Selected { .. } => None,
    };

    let mut upstreams = tracked.gates.iter().flat_map(|gates| gates.both());
    if let Some(circuit) = upstreams.find_map(|id| circuits.get(id)) {
        let next_call_at = circuit.next_call_at.max(backoff_until);
        return Some(CallDelay::Circuit(OpenCircuit { next_call_at, ..circuit.clone() }));
    }

    let is_throttled = matches!(tracked.state, State::Queued { .. });
    backoff_until.map(|until| CallDelay::Backoff { until }).or(is_throttled.then_some(CallDelay::Throttled))
}

impl LedgerRow {
    /// Whether it is still retried, and the service did not accept the credentials of its last attempt.
    #[must_use]
    pub fn is_unauthorized(&self) -> bool {
        // The row has the status only in the text for operators: `status 401`, or `status 401: BODY`.
        let response = self.last.as_deref().and_then(|last| last.strip_prefix("status "));
        let status = response.and_then(|response| response.split(':').next()?.parse::<u16>().ok());

        let is_retried = matches!(self.phase, Phase::Open | Phase::Started { .. });
        is_retried && status.is_some_and(|status| UNAUTHORIZED_STATUSES.contains(&status))
    }
}
