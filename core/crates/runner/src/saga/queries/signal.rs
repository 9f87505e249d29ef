//! Checks a signal before it is stored: would it change anything?
//!
//! The sender of a signal gets a response as soon as the broker has stored it. At that time the instance has not reacted
//! yet. So a signal that certainly has no effect is refused at once. A finished instance ignores all signals. In an
//! instance that compensates, a signal can only change the state.
//!
//! Reads committed rows only, so it can run while the machine runs. Not here: storing the signal, applying it.

use crate::saga::instance::{Instance, Status};
use crate::saga::message::signal_event;
use cloudlysis_machine::Wall;
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};
use cloudlysis_manifest::program::Gas;
use cloudlysis_manifest::program::contract::{self, Refusal};
use serde_json::Value;
use thiserror::Error;

/// Why a signal would change nothing.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum SignalWithoutEffect {
    #[error("the instance has finished ({status})")]
    Finished { status: &'static str },
    /// The definition of the instance has no program for the signal.
    #[error("the instance does not react to `signal.{signal}`")]
    NoProgram { signal: Name },
    /// The instance is compensating, and the program for the signal would not change its state.
    #[error("the instance is compensating, and `signal.{signal}` would not change its state")]
    NoChange { signal: Name },
    /// The payload does not match the schema of the signal.
    #[error("{}", .0.message)]
    InvalidPayload(Refusal),
}

/// Why a signal would have no effect, if that is certain. `definition` is the definition by which the instance reacts.
///
/// A program error is no such reason: the signal is stored, and becomes a dead letter that can be replayed.
#[must_use]
pub fn check_signal(
    tenant: &TenantId,
    instance: &Instance,
    definition: Option<&SagaDef>,
    signal: &Name,
    payload: &Value,
    at: Wall,
    gas_max: u64,
) -> Option<SignalWithoutEffect> {
    let trigger = Trigger::Signal { signal: signal.clone() };
    let program = definition.and_then(|definition| definition.on_event.get(&trigger));
    if definition.is_some() && program.is_none() {
        return Some(SignalWithoutEffect::NoProgram { signal: signal.clone() });
    }
    if instance.status.is_final() {
        return Some(SignalWithoutEffect::Finished { status: instance.status.as_str() });
    }

    let schema = definition.and_then(|definition| definition.schemas.signals.get(signal));
    if let Some(errors) = schema.map(|schema| schema.errors(payload)).filter(|errors| !errors.is_empty()) {
        return Some(SignalWithoutEffect::InvalidPayload(Refusal::invalid_payload(errors)));
    }

    // Messages that wait come first, and may change the result. They may also begin the next run.
    let has_waiting_messages = instance.paused.is_some() || !instance.inbox.is_empty();
    let is_compensating = matches!(instance.status, Status::Compensating { .. }) && !has_waiting_messages;
    if !is_compensating {
        return None;
    }

    let program = program?;
    let event = signal_event(tenant, signal, payload, Some(&at.rfc3339()));
    let reaction = contract::react(program, &instance.state, &event, &mut Gas::new(gas_max));
    let keeps_state = reaction.is_ok_and(|reaction| reaction.state == instance.state);
    keeps_state.then(|| SignalWithoutEffect::NoChange { signal: signal.clone() })
}
