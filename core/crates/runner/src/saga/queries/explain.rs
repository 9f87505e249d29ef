//! Adds to [`waits_for`] what the row of an instance does not say: why a timer is late, and which calls are held.
//!
//! It names the dead letters for which the runner lets a timer wait (`waiting_timers`), by the definition of the instance.
//!
//! Limit: it looks at the first [`KEYS_MAX`] blocked keys of the tenant.

use super::{WaitsFor, waits_for};
use crate::saga::Instance;
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters, KeyFilter, Subject};
use cloudlysis_delivery::effect::queries::Stage;
use cloudlysis_delivery::effect::{CallDelay, CallDelays};
use cloudlysis_machine::wire::id::{EntityId, TenantId};
use cloudlysis_machine::wire::stream::ConsumerRole;
use cloudlysis_machine::wire::subject::Route;
use cloudlysis_machine::{ReadTxn, Result, Wall};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};

/// A timer of a healthy runner fires sooner than this after it is due, in milliseconds.
pub(super) const OVERDUE_MS: u64 = 1_000;
const KEYS_MAX: usize = 1_000;

/// What an instance waits for at the time `now`.
pub fn explain(
    txn: &dyn ReadTxn,
    (tenant, correlation): (&TenantId, &EntityId),
    definition: &SagaDef,
    instance: &Instance,
    now: Wall,
) -> Result<Vec<WaitsFor>> {
    let mut waits = waits_for(txn, (tenant, correlation), definition, instance)?;
    waits.retain(|wait| !begins_next_run(wait, definition));

    let is_overdue = |due: Wall| now.ms_since(due) > OVERDUE_MS;
    if !instance.timers.iter().any(|timer| is_overdue(timer.due)) {
        return Ok(waits);
    }

    let key = blocked_events(txn, (tenant, correlation), definition)?;
    for wait in &mut waits {
        if let WaitsFor::Timer { due, overdue, blocked_by, .. } = wait
            && is_overdue(*due)
        {
            *overdue = true;
            blocked_by.clone_from(&key);
        }
    }
    Ok(waits)
}

/// Names the upstream of each effect that waits for a circuit breaker.
pub fn mark_held_calls(waits: &mut [WaitsFor], tenant: &TenantId, delays: &CallDelays) {
    for wait in waits {
        if let WaitsFor::Work { command_id, effect: Some(effect), .. } = wait
            && effect.stage == Stage::Open
            && let Some(CallDelay::Circuit(circuit)) = delays.of(tenant, command_id, &effect.effect)
        {
            effect.held_by = Some(circuit.upstream.to_string());
        }
    }
}

/// Whether this message begins another run. The open run then does not react to it.
fn begins_next_run(wait: &WaitsFor, definition: &SagaDef) -> bool {
    let trigger = match wait.clone() {
        WaitsFor::Event { aggregate, event } => Trigger::Event { aggregate, event },
        WaitsFor::Schedule { schedule } => Trigger::Schedule { schedule },
        WaitsFor::Resume { .. }
        | WaitsFor::Operator { .. }
        | WaitsFor::Cancel { .. }
        | WaitsFor::Work { .. }
        | WaitsFor::Timer { .. }
        | WaitsFor::Signal { .. } => return false,
    };
    definition.has_many_runs && definition.is_started_by(&trigger)
}

/// The first blocked key with events that may be for the instance.
fn blocked_events(
    txn: &dyn ReadTxn,
    (tenant, correlation): (&TenantId, &EntityId),
    definition: &SagaDef,
) -> Result<Option<String>> {
    let of_tenant = KeyFilter { tenant: Some(tenant.clone()), ..KeyFilter::default() };
    let page = DeadLetters::list(txn, &of_tenant, "", KEYS_MAX)?;

    let mut keys = page.items.into_iter().map(|blocked| blocked.key);
    Ok(keys.find(|key| {
        let Some(Route::Aggregate { kind, id, .. }) = route_of_events(key, definition) else { return false };
        definition.aggregates().contains(&kind) && (id == *correlation || !definition.correlates_by_id(&kind))
    }))
}

/// The subject of a key, if its events cannot be read, or if this saga cannot correlate them.
fn route_of_events(key: &str, definition: &SagaDef) -> Option<Route> {
    match DeadLetterKey::parse(key)?.subject()? {
        Subject::Events { saga, subject } if saga == definition.name => Route::parse(&subject),
        Subject::Source { consumer, subject } if ConsumerRole::SagaEvents.is_of(&consumer) => {
            Route::parse(&subject)
        }
        Subject::Events { .. } | Subject::Source { .. } | Subject::Instance { .. } | Subject::Lane { .. } => {
            None
        }
    }
}
