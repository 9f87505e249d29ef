//! The message formats of the platform: aggregate events, effect commands, effect results, workflow events and gateway
//! commands.
//!
//! All are JSON. Unknown fields are ignored, and optional fields may be missing. But an envelope that contradicts its
//! subject is refused, because authorisation and filters looked only at the subject (INV-WIR-2).
//!
//! | envelope | stream or protocol | type |
//! |---|---|---|
//! | aggregate events: all events of one command, one message | `AGGREGATE_EVENTS` | [`EventMessage`] |
//! | effect command | `WORKFLOW_COMMANDS` | [`EffectCommand`] |
//! | effect result | `WORKFLOW_EVENTS` | [`EffectResult`] |
//! | timer or signal for a saga instance | `WORKFLOW_EVENTS` | [`WorkflowEvent`] |
//! | gateway command | gRPC `CommandService`, HTTP | [`Command`] |

mod aggregate_event;
mod cancellation;
mod command;
mod effect;
mod erasure;
mod gap;
mod workflow_event;

pub use aggregate_event::{COMMAND_REFUSED, Event, EventMessage};
pub use cancellation::JobCancellation;
pub use command::{Command, NOT_FOUND, Read};
pub use effect::{EffectCommand, EffectOutcome, EffectPin, EffectResult, SagaRef};
pub use erasure::{AGGREGATE_ERASED, ERASED, is_erasure};
pub use gap::{GAP_ACCEPTED, GAPS_MAX, Gap, GapsAccepted};
pub use workflow_event::{Occurrence, WorkflowEvent};

use thiserror::Error;

/// The largest message we publish: the broker's default `max_payload` (1 MiB), minus space for headers.
pub const MESSAGE_BYTES_MAX: usize = (1 << 20) - (64 << 10);

/// The largest payload of one command, effect or event. Several events of one command are in one message.
pub const PAYLOAD_BYTES_MAX: usize = 256 << 10;

/// The reason why a message cannot be read. It will never be readable, so it becomes a dead letter.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum DecodeError {
    /// The message is not JSON, or a required field is missing or has the wrong type.
    #[error("the message is not a valid {envelope}: {detail}")]
    Malformed {
        /// The expected envelope.
        envelope: &'static str,
        /// The message of the parser.
        detail: String,
    },
    /// The envelope contradicts its subject.
    #[error("`{field}` is {in_envelope:?}, but the subject says {in_subject:?}")]
    Contradiction { field: &'static str, in_envelope: String, in_subject: String },
    /// The subject is not one of this kind of envelope.
    #[error("subject {subject:?} is not valid for messages of this kind: {envelope}")]
    Subject {
        /// The expected envelope.
        envelope: &'static str,
        subject: String,
    },
}

impl DecodeError {
    fn malformed(envelope: &'static str, error: &serde_json::Error) -> Self {
        Self::Malformed { envelope, detail: error.to_string() }
    }
}

/// Returns an error if the envelope has the field and its value is not the one in the subject.
fn agree(field: &'static str, in_envelope: Option<&str>, in_subject: &str) -> Result<(), DecodeError> {
    match in_envelope {
        Some(value) if value != in_subject => Err(DecodeError::Contradiction {
            field,
            in_envelope: value.chars().take(80).collect(),
            in_subject: in_subject.to_owned(),
        }),
        Some(_) | None => Ok(()),
    }
}
