//! Stores signals for saga instances, from operators and from the gateway.
//!
//! ```text
//! signal ─► would it change the instance? ─► WORKFLOW_EVENTS ─► the machine
//! ```
//!
//! A runner that is behind may not have the instance yet, or not its present state. It refuses a signal only when it has caught
//! up, and after `CATCH_UP_WAIT` it asks the caller to repeat it.
//!
//! The caller chooses the id of a signal, and can send the signal again with the same id. The id belongs to one instance, as the
//! id of a command belongs to one aggregate. In the stream, ids are unique only within a saga. So the id in the stream is
//! derived from the instance, the caller and the id that it has chosen.

use super::sagas::{Key, Sagas};
use super::{fields, rows};
use cloudlysis_core::erasure::sweep::tables::of_recovery;
use cloudlysis_core::faults::InjectedFaults;
use cloudlysis_core::json::check_payload_depth;
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use cloudlysis_core::saga::{self, SignalWithoutEffect};
use cloudlysis_core::source::exact;
use cloudlysis_core::store::Table;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{Occurrence, PAYLOAD_BYTES_MAX, WorkflowEvent};
use cloudlysis_core::wire::headers;
use cloudlysis_core::wire::id::{CommandId, Name, TenantId};
use cloudlysis_core::wire::response::{PublishRefused, publish_outcome};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Halt, Outcome, ReadTxn, Wall};
use cloudlysis_io_nats::client::MessageSelector;
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_process::admin_error::{AdminError, Kind};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::time::Duration;

/// The longest time for which a signal waits for a runner that is behind.
const CATCH_UP_WAIT: Duration = Duration::from_secs(2);
/// The most rows of a recovery that are read for one signal.
const RECOVERY_ROWS_MAX: usize = 1_000;

#[derive(Clone, PartialEq, Debug)]
pub struct Signal<'a> {
    pub name: &'a str,
    /// A JSON value; empty for null.
    pub payload: &'a [u8],
    /// The id of the signal: a second signal with the same id has no effect. If it is absent, the signal gets a new id.
    pub id: Option<CommandId>,
    /// Who sends it, if a gateway has authenticated that.
    pub caller: Option<String>,
    pub context: Context,
}

/// The position of a signal in the stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredSignal {
    /// The id that the caller has chosen, or the new one.
    pub signal_id: CommandId,
    pub stream_seq: Option<u64>,
    /// Whether an earlier request stored the signal.
    pub duplicate: bool,
}

impl Sagas {
    /// Stores a signal for an instance.
    ///
    /// # Errors
    /// When the signal is invalid, the instance does not exist or has finished, the signal would have no effect, the id
    /// belongs to another signal, or the broker does not store it. If the same signal was stored before, the result is not
    /// an error, even if the instance has finished since.
    pub async fn signal(&self, key: Key, signal: Signal<'_>) -> Result<StoredSignal, AdminError> {
        let Signal { name, payload, id, caller, context } = signal;
        let signal = fields::name("signal", name)?;
        let payload = read_payload(payload)?;
        // Only an id that the caller has chosen can belong to an earlier attempt.
        let is_repeatable = id.is_some();
        let signal_id = match id {
            Some(id) => id,
            None => fields::idempotency_key(&uuid::Uuid::now_v7().to_string())?,
        };

        let now = Clock::default().now().wall;

        // A refusal is returned only below, because the search for an earlier attempt needs the event.
        let checked = self.check_signal(&key, &signal, &payload, now).await;

        let id = id_in_stream(&key, &signal_id, caller.as_deref());
        let id_without_caller = id_in_stream(&key, &signal_id, None);
        let Key { tenant, saga, correlation } = key;
        let event = WorkflowEvent {
            id,
            tenant,
            saga,
            correlation,
            what: Occurrence::Signal { signal, payload },
            timestamp: Some(now.rfc3339()),
            context,
        };

        // Earlier releases, and gateways without access rules, store a signal without its caller.
        let has_own_id = caller.as_deref().is_some_and(|caller| !is_webhook(caller));
        if is_repeatable && has_own_id {
            let without_caller = WorkflowEvent { id: id_without_caller, ..event.clone() };
            if let Some((true, seq)) = self.stored_signal(&without_caller, &signal_id).await? {
                return Ok(StoredSignal { signal_id, stream_seq: Some(seq), duplicate: true });
            }
        }

        if let Err(refusal) = checked {
            // This may be a retry: the first attempt got no response, but its signal was stored and has finished the instance.
            let earlier =
                if is_repeatable { self.find_earlier_signal(&event, &signal_id).await? } else { None };
            return earlier.ok_or(refusal);
        }
        match self.publish(&event, &signal_id).await? {
            Some(stream_seq) => {
                Ok(StoredSignal { signal_id, stream_seq: Some(stream_seq), duplicate: false })
            }
            None => {
                self.find_earlier_signal(&event, &signal_id).await?.ok_or_else(|| outcome_unknown(&signal_id))
            }
        }
    }

    /// Waits until the runner has applied the stored events of the tenant.
    async fn catch_up(&self, key: &Key) -> Result<(), AdminError> {
        let mut behind = self.tenants_behind.clone();
        let caught_up = async {
            // The present value can be older than the event that starts the instance.
            behind.mark_unchanged();
            behind.changed().await?;
            behind.wait_for(|tenants| !tenants.has(&key.tenant)).await.map(drop)
        };
        if tokio::time::timeout(CATCH_UP_WAIT, caught_up).await.is_ok_and(|result| result.is_ok()) {
            return Ok(());
        }
        Err(AdminError::new(
            Kind::Unavailable,
            "busy",
            "the runner has not read all events yet: send the signal again",
        ))
    }

    /// Fails unless the instance exists and the signal would change it.
    async fn check_signal(
        &self,
        key: &Key,
        signal: &Name,
        payload: &Value,
        now: Wall,
    ) -> Result<(), AdminError> {
        let check = |snapshots| -> Result<_, AdminError> {
            let (instance, definition) = self.find_in(&snapshots, key)?;
            let definition = definition.as_deref();
            Ok(saga::check_signal(&key.tenant, &instance, definition, signal, payload, now, GAS_MAX_DEFAULT))
        };

        let mut refusal = check(self.snapshots.up_to_date().await);
        if refusal.as_ref().map_or(true, |reason| reason.as_ref().is_some_and(depends_on_events)) {
            self.catch_up(key).await?;
            refusal = check(self.snapshots.up_to_date().await);
        }
        if refusal.as_ref().is_err_and(AdminError::is_not_found) && self.may_be_rebuilt_later(key).await? {
            let detail = "a recovery may still rebuild this child: send the signal again later";
            return Err(AdminError::new(Kind::Unavailable, "busy", detail));
        }
        refusal?.map_or(Ok(()), |reason| Err(signal_refusal(key, &reason)))
    }

    /// After a lost store, a child exists only when its parent has reached that step again.
    async fn may_be_rebuilt_later(&self, key: &Key) -> Result<bool, AdminError> {
        if !self.current_definition(&key.saga).is_some_and(|saga| saga.starts_on_parent) {
            return Ok(false);
        }
        rows::read(&self.snapshots.up_to_date().await, |txn| may_be_recovering(&key.tenant, txn))
    }

    /// Finds the signal that an earlier request with the same id has stored, and checks that it is the same signal.
    async fn find_earlier_signal(
        &self,
        event: &WorkflowEvent,
        signal_id: &CommandId,
    ) -> Result<Option<StoredSignal>, AdminError> {
        let Some((is_same, seq)) = self.stored_signal(event, signal_id).await? else { return Ok(None) };
        if is_same {
            return Ok(Some(StoredSignal {
                signal_id: signal_id.clone(),
                stream_seq: Some(seq),
                duplicate: true,
            }));
        }

        let detail =
            format!("`{signal_id}` is already the id of another signal, with another name or payload");
        Err(AdminError::new(Kind::Refused, "signal_id_reused", detail))
    }

    /// The message with the id of this event: whether it is the same signal, and its sequence.
    async fn stored_signal(
        &self,
        event: &WorkflowEvent,
        signal_id: &CommandId,
    ) -> Result<Option<(bool, u64)>, AdminError> {
        let subject = event.route().subject().to_string();
        let stored = self.message(PlatformStream::WorkflowEvents, MessageSelector::LastOn(&subject)).await;

        // Without a response of the broker, an earlier attempt may have been stored.
        let Some(stored) = stored.map_err(|_| outcome_unknown(signal_id))? else { return Ok(None) };
        let earlier = WorkflowEvent::decode(&stored.subject, &stored.headers, &stored.payload, "");
        Ok(Some((earlier.is_ok_and(|earlier| earlier.what == event.what), stored.seq)))
    }

    /// Publishes a signal. Returns its sequence, or `None` if an earlier request has stored a signal with this id.
    async fn publish(&self, event: &WorkflowEvent, signal_id: &CommandId) -> Result<Option<u64>, AdminError> {
        let subject = event.route().subject().to_string();
        let mut out = event.context.headers(&event.tenant);
        out.append(headers::NATS_MSG_ID, &subject);
        out.append(headers::NATS_EXPECTED_STREAM, PlatformStream::WorkflowEvents.name());

        // Each signal has a subject of its own. So this refuses a second one, even after the broker's window for duplicates.
        out.append(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, "0");

        let response = self.broker.publish(subject, &out, event.encode().into()).await;
        match publish_outcome(response, InjectedFaults::NONE) {
            Outcome::Done(published) => Ok((!published.duplicate).then_some(published.seq)),
            Outcome::Refused(PublishRefused::Conflict) => Ok(None),
            Outcome::Refused(PublishRefused::TooLarge) => Err(AdminError::new(
                Kind::TooLarge,
                "payload_too_large",
                "the payload is larger than the broker allows",
            )),
            Outcome::Refused(PublishRefused::Full) => {
                Err(AdminError::new(Kind::Unavailable, "broker_full", "the broker has no free space"))
            }
            Outcome::Refused(PublishRefused::Misconfigured { description, .. }) => {
                Err(AdminError::new(Kind::BrokerRefused, "broker_refused", description))
            }
            Outcome::Unknown => Err(outcome_unknown(signal_id)),
        }
    }
}

/// Whether a recovery has work left for a tenant. A large one counts for all tenants.
fn may_be_recovering(tenant: &TenantId, txn: &dyn ReadTxn) -> Result<bool, Halt> {
    let token = tenant.token();
    for (count, row) in Table::Recovery.rows(txn, b"").enumerate() {
        let (key, row) = row?;
        if count == RECOVERY_ROWS_MAX || of_recovery(&key, &row).is_none_or(|(owner, _)| owner == token) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The id of a signal in the stream.
fn id_in_stream(key: &Key, signal_id: &CommandId, caller: Option<&str>) -> CommandId {
    let own = match caller {
        Some(caller) if is_webhook(caller) => signal_id.clone(),
        Some(caller) => signal_id.for_caller(caller),
        None => signal_id.clone().of_client(),
    };
    WorkflowEvent::signal_id(&key.correlation, &own, InjectedFaults::NONE)
}

/// No issuer can have this name.
fn is_webhook(caller: &str) -> bool {
    caller.starts_with("webhook:")
}

/// Checks the size, the depth and the numbers of a signal's payload, and parses it. An empty payload is `null`.
fn read_payload(payload: &[u8]) -> Result<Value, AdminError> {
    if payload.len() > PAYLOAD_BYTES_MAX {
        return Err(AdminError::too_large("payload", payload.len(), PAYLOAD_BYTES_MAX));
    }
    if payload.is_empty() {
        return Ok(Value::Null);
    }

    check_payload_depth(payload)
        .map_err(|error| AdminError::new(Kind::Invalid, "invalid_payload", format!("payload: {error}")))?;

    // Refuse numbers that parsing would change. A payload that is not UTF-8 fails below.
    if let Ok(text) = std::str::from_utf8(payload) {
        exact::check_json("payload", text)
            .map_err(|error| AdminError::new(Kind::Invalid, "invalid_payload", error.to_string()))?;
    }
    fields::parsed("payload", serde_json::from_slice(payload))
}

/// Whether an event that the runner has not applied yet can remove this reason.
const fn depends_on_events(reason: &SignalWithoutEffect) -> bool {
    match reason {
        SignalWithoutEffect::Finished { .. } | SignalWithoutEffect::NoChange { .. } => true,
        SignalWithoutEffect::NoProgram { .. } | SignalWithoutEffect::InvalidPayload(_) => false,
    }
}

/// The error for a signal that is not stored, because it would change nothing.
fn signal_refusal(key: &Key, reason: &SignalWithoutEffect) -> AdminError {
    let (kind, code) = match reason {
        SignalWithoutEffect::Finished { .. } => (Kind::Refused, "already_finished"),
        SignalWithoutEffect::NoProgram { .. } => (Kind::NotFound, "unknown_signal"),
        SignalWithoutEffect::NoChange { .. } => (Kind::Refused, "signal_without_effect"),
        SignalWithoutEffect::InvalidPayload(_) => (Kind::Refused, "invalid_payload"),
    };
    AdminError::new(kind, code, format!("saga `{}`, instance `{}`: {reason}", key.saga, key.correlation))
}

fn outcome_unknown(signal_id: &CommandId) -> AdminError {
    AdminError::unknown(format!(
        "it is unknown whether the signal was stored; repeat it with the same id, {signal_id}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_signal_belongs_to_one_instance() {
        let id = |correlation: &str, signal_id: &str| {
            let key = Key::parse(TenantId::default_tenant(), "checkout", correlation).expect("a key");
            id_in_stream(&key, &CommandId::parse(signal_id).expect("an id"), None)
        };
        assert_eq!(id("o-1", "paid"), id("o-1", "paid"));
        assert_ne!(id("o-1", "paid"), id("o-2", "paid"));
        assert_ne!(id("o-1", "paid"), id("o-1", "shipped"));
    }
}
