//! Stores a signal in `WORKFLOW_EVENTS`, once for each id.
//!
//! The caller chooses the id of a signal, and can send the signal again with the same id. The id belongs to one instance, as the
//! id of a command belongs to one aggregate. In the stream, ids are unique only within a saga. So the id in the stream is
//! derived from the instance, the caller and the id that it has chosen.

use super::sagas::Key;
use super::{fields, streams};
use cloudlysis_core::faults::InjectedFaults;
use cloudlysis_core::json::check_payload_depth;
use cloudlysis_core::source::exact;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{Occurrence, PAYLOAD_BYTES_MAX, WorkflowEvent};
use cloudlysis_core::wire::headers;
use cloudlysis_core::wire::id::{CommandId, Name};
use cloudlysis_core::wire::response::{PublishRefused, publish_outcome};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Outcome, Wall};
use cloudlysis_io_nats::client::{JetStreamClient, MessageSelector};
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_process::admin_error::{AdminError, Kind};
use serde::{Deserialize, Serialize};
use serde_json::Value;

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
    /// Whether this request has stored it without a look at its instance. That never happens to an operator.
    #[serde(skip)]
    pub unchecked: bool,
}

impl StoredSignal {
    const fn duplicate(signal_id: CommandId, stream_seq: u64) -> Self {
        Self { signal_id, stream_seq: Some(stream_seq), duplicate: true, unchecked: false }
    }
}

/// What a node knows of the receiver of a signal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Checked {
    Instance,
    OnlyDefinition,
}

pub(super) struct SignalStream<'b>(pub(super) &'b JetStreamClient);

impl SignalStream<'_> {
    /// Stores a signal if `check` accepts its name and its payload. A signal that was stored before needs no check.
    pub(super) async fn store<F>(
        &self,
        key: Key,
        signal: Signal<'_>,
        check: impl FnOnce(Key, Name, Value, Wall) -> F,
    ) -> Result<StoredSignal, AdminError>
    where
        F: Future<Output = Result<Checked, AdminError>>,
    {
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
        let checked = check(key.clone(), signal.clone(), payload.clone(), now).await;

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
                return Ok(StoredSignal::duplicate(signal_id, seq));
            }
        }

        let checked = match checked {
            Ok(checked) => checked,
            // This may be a retry: the first attempt got no response, but its signal was stored and has finished the instance.
            Err(refusal) if is_repeatable => {
                return self.find_earlier_signal(&event, &signal_id).await?.ok_or(refusal);
            }
            Err(refusal) => return Err(refusal),
        };
        match self.publish(&event, &signal_id, checked).await? {
            Some(stream_seq) => {
                let unchecked = checked == Checked::OnlyDefinition;
                Ok(StoredSignal { signal_id, stream_seq: Some(stream_seq), duplicate: false, unchecked })
            }
            None => {
                self.find_earlier_signal(&event, &signal_id).await?.ok_or_else(|| outcome_unknown(&signal_id))
            }
        }
    }

    /// Finds the signal that an earlier request with the same id has stored, and checks that it is the same signal.
    async fn find_earlier_signal(
        &self,
        event: &WorkflowEvent,
        signal_id: &CommandId,
    ) -> Result<Option<StoredSignal>, AdminError> {
        let Some((is_same, seq)) = self.stored_signal(event, signal_id).await? else { return Ok(None) };
        if is_same {
            return Ok(Some(StoredSignal::duplicate(signal_id.clone(), seq)));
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
        let stored =
            streams::message(self.0, PlatformStream::WorkflowEvents, MessageSelector::LastOn(&subject)).await;

        // Without a response of the broker, an earlier attempt may have been stored.
        let Some(stored) = stored.map_err(|_| outcome_unknown(signal_id))? else { return Ok(None) };
        let earlier = WorkflowEvent::decode(&stored.subject, &stored.headers, &stored.payload, "");
        Ok(Some((earlier.is_ok_and(|earlier| earlier.what == event.what), stored.seq)))
    }

    /// Publishes a signal. Returns its sequence, or `None` if an earlier request has stored a signal with this id.
    async fn publish(
        &self,
        event: &WorkflowEvent,
        signal_id: &CommandId,
        checked: Checked,
    ) -> Result<Option<u64>, AdminError> {
        let subject = event.route().subject().to_string();
        let mut out = event.context.headers(&event.tenant);
        out.append(headers::NATS_MSG_ID, &subject);
        out.append(headers::NATS_EXPECTED_STREAM, PlatformStream::WorkflowEvents.name());
        if checked == Checked::OnlyDefinition {
            out.append(headers::SIGNAL_UNCHECKED, "true");
        }

        // Each signal has a subject of its own. So this refuses a second one, even after the broker's window for duplicates.
        out.append(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, "0");

        let response = self.0.publish(subject, &out, event.encode().into()).await;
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

fn outcome_unknown(signal_id: &CommandId) -> AdminError {
    AdminError::unknown(format!(
        "it is unknown whether the signal was stored; repeat it with the same id, {signal_id}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::wire::id::TenantId;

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
