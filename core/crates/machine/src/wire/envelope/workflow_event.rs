//! Messages for one saga instance: a timer that fired, or a signal from outside.

use super::{DecodeError, agree};
use crate::faults::InjectedFaults;
use crate::wire::context::Context;
use crate::wire::headers::Headers;
use crate::wire::id::{CommandId, EntityId, Name, TenantId};
use crate::wire::registry::faults;
use crate::wire::subject::Route;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const ENVELOPE: &str = "workflow event";

#[derive(Clone, PartialEq, Debug)]
pub struct WorkflowEvent {
    pub tenant: TenantId,
    pub saga: Name,
    /// The correlation id of the instance.
    pub correlation: EntityId,
    /// The permanent id of the message: the id of the timer or the signal.
    pub id: CommandId,
    pub what: Occurrence,
    /// When the message was sent, RFC 3339.
    pub timestamp: Option<String>,
    pub context: Context,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Occurrence {
    /// A timer of the instance fired.
    Reminder {
        /// The timer's name in the manifest.
        timer: Name,
        /// When the timer was due, RFC 3339.
        due_at: String,
    },
    /// A client or an operator sent a signal.
    Signal {
        /// The signal's name in the manifest.
        signal: Name,
        /// The data of the signal.
        #[serde(default)]
        payload: Value,
    },
}

#[derive(Serialize, Deserialize)]
struct Wire {
    #[serde(default)]
    tenant_id: Option<String>,
    #[serde(default)]
    saga: Option<String>,
    saga_correlation: EntityId,
    #[serde(flatten)]
    what: Occurrence,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timestamp: Option<String>,
}

impl WorkflowEvent {
    /// The id of a signal in the stream. Ids there are unique only within a saga, but the id that a caller has chosen belongs
    /// to one instance (INV-SAGA-14).
    #[must_use]
    pub fn signal_id(correlation: &EntityId, chosen: &CommandId, faults: InjectedFaults) -> CommandId {
        // Injected fault: the id does not depend on the instance.
        let instance = if faults.has(faults::SAGA_SIGNAL_ID_SHARED) { "" } else { correlation.as_str() };
        CommandId::derive(&["signal", instance, chosen.as_str()])
    }

    #[must_use]
    pub fn route(&self) -> Route {
        Route::WorkflowEvent { tenant: self.tenant.clone(), saga: self.saga.clone(), id: self.id.clone() }
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let wire = Wire {
            tenant_id: Some(self.tenant.to_string()),
            saga: Some(self.saga.to_string()),
            saga_correlation: self.correlation.clone(),
            what: self.what.clone(),
            timestamp: self.timestamp.clone(),
        };
        serde_json::to_vec(&wire).expect("JSON values serialise")
    }

    /// Parses a message. `position` is its `stream:sequence`, from which a missing correlation id is derived.
    ///
    /// # Errors
    /// [`DecodeError`] when the message is not a workflow event, or contradicts its subject.
    pub fn decode(
        subject: &str,
        headers: &Headers,
        body: &[u8],
        position: &str,
    ) -> Result<Self, DecodeError> {
        let Some(Route::WorkflowEvent { tenant, saga, id }) = Route::parse(subject) else {
            return Err(DecodeError::Subject { envelope: ENVELOPE, subject: subject.to_owned() });
        };

        let wire: Wire =
            serde_json::from_slice(body).map_err(|error| DecodeError::malformed(ENVELOPE, &error))?;
        agree("tenant_id", wire.tenant_id.as_deref(), tenant.as_str())?;
        agree("saga", wire.saga.as_deref(), saga.as_str())?;

        Ok(Self {
            tenant,
            saga,
            correlation: wire.saga_correlation,
            id,
            what: wire.what,
            timestamp: wire.timestamp,
            context: Context::extract(|name| headers.get(name), position),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_and_signals_are_decoded_and_must_match_their_subject() {
        let name = |raw| Name::parse(raw).expect("name");
        let reminder =
            Occurrence::Reminder { timer: name("late"), due_at: "2026-11-21T05:14:00.000Z".into() };
        let signal = Occurrence::Signal { signal: name("hurry"), payload: serde_json::json!({ "a": [1] }) };
        for what in [reminder, signal] {
            let event = WorkflowEvent {
                tenant: TenantId::parse("acme").expect("tenant"),
                saga: name("checkout"),
                correlation: EntityId::parse("o.1").expect("id"),
                id: CommandId::parse("w-1").expect("id"),
                what,
                timestamp: None,
                context: Context::generate("t"),
            };
            let headers = event.context.headers(&event.tenant);
            let subject = event.route().subject();
            assert_eq!(subject.as_str(), "tenant.acme.workflow_event.checkout.w-1");
            let read = WorkflowEvent::decode(subject.as_str(), &headers, &event.encode(), "p");
            assert_eq!(read, Ok(event.clone()));
            let other_subject = "tenant.acme.workflow_event.returns.w-1";
            assert!(WorkflowEvent::decode(other_subject, &headers, &event.encode(), "p").is_err());
            assert!(WorkflowEvent::decode(subject.as_str(), &headers, b"{}", "p").is_err());
        }
    }
}
