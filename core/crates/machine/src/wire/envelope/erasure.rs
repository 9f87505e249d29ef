//! The last event of an erased aggregate. All events before it are deleted.
//!
//! Its type is `erased`. An application may have an event of that name too, so a field of the payload marks the one of the
//! platform. No program can emit that field.

use super::{Event, EventMessage};
use crate::wire::id::Name;
use serde_json::{Value, json};

/// The type of the event.
pub const ERASED: &str = "erased";
/// The field that marks the event, and the code with which an erased aggregate refuses commands.
pub const AGGREGATE_ERASED: &str = "aggregate_erased";

impl Event {
    /// The event that erases an aggregate. Only an operator gives a reason.
    #[must_use]
    pub fn erasure(reason: Option<&str>) -> Self {
        let kind = Name::parse(ERASED).expect("a name");
        Self { kind, payload: json!({ AGGREGATE_ERASED: true, "reason": reason }) }
    }

    #[must_use]
    pub fn is_erasure(&self) -> bool {
        is_erasure(self.kind.as_str(), &self.payload)
    }
}

/// Whether an event of this type and with this payload erases its aggregate.
#[must_use]
pub fn is_erasure(kind: &str, payload: &Value) -> bool {
    kind == ERASED && payload[AGGREGATE_ERASED] == true
}

impl EventMessage {
    #[must_use]
    pub fn is_erasure(&self) -> bool {
        matches!(self.events.as_slice(), [only] if only.is_erasure())
    }

    /// Decodes a message if it erases its aggregate. The context is empty.
    #[must_use]
    pub fn decode_erasure(subject: &str, body: &[u8]) -> Option<Self> {
        Self::decode_without_context(subject, body).ok().filter(Self::is_erasure)
    }
}
