//! Accepted gaps: events of an aggregate are missing, and an operator has accepted that they are lost.
//!
//! The acceptance is an event of the aggregate itself. So every node that reads the event log knows it, even after a loss of
//! its data directory. The event has the type of a refused command, with the gaps next to code and message. Earlier
//! releases ignore such an event, and no application can emit or handle it.

use super::{COMMAND_REFUSED, Event, EventMessage};
use crate::wire::id::Name;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The maximum number of gaps that are recorded separately for one event log. If there are more, the last gap includes
/// everything from its first missing version to the last missing version.
pub const GAPS_MAX: usize = 100;

/// The refusal code of the event that records accepted gaps.
pub const GAP_ACCEPTED: &str = "gap_accepted";

/// A range of missing versions, including the first and the last.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Gap {
    pub from: u64,
    pub to: u64,
}

/// The record that an operator accepted missing events.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GapsAccepted {
    /// All gaps before this event that were not accepted earlier, in order.
    pub gaps: Vec<Gap>,
    /// The reason that the operator gave.
    pub reason: String,
}

impl GapsAccepted {
    /// The event that records the acceptance.
    #[must_use]
    pub fn event(&self) -> Event {
        let kind = Name::parse(COMMAND_REFUSED).expect("a name");
        let payload = json!({ "code": GAP_ACCEPTED, "message": self.reason, "accepted_gaps": self.gaps });
        Event { kind, payload }
    }

    /// Reads the record from a message; `None` if the message contains no accepted gaps.
    #[must_use]
    pub fn of(message: &EventMessage) -> Option<Self> {
        let payload = &message.refusal()?.payload;
        let gaps = Vec::<Gap>::deserialize(payload.get("accepted_gaps")?).ok()?;
        Some(Self { gaps, reason: payload["message"].as_str().unwrap_or_default().to_owned() })
    }

    /// Whether the whole gap is accepted.
    #[must_use]
    pub fn covers(&self, gap: Gap) -> bool {
        self.gaps.iter().any(|accepted| accepted.from <= gap.from && gap.to <= accepted.to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::context::Context;
    use crate::wire::id::{EntityId, TenantId};

    fn message(event: Event) -> EventMessage {
        EventMessage {
            tenant: TenantId::parse("acme").expect("a tenant"),
            aggregate: Name::parse("order").expect("a name"),
            id: EntityId::parse("o-1").expect("an id"),
            version: 7,
            events: vec![event],
            command_id: None,
            timestamp: None,
            context: Context::generate("test"),
            caller: None,
            reply: None,
        }
    }

    #[test]
    fn accepted_gaps_are_recorded_as_a_refusal() {
        let gaps = vec![Gap { from: 3, to: 4 }, Gap { from: 6, to: 6 }];
        let accepted = GapsAccepted { gaps, reason: "the disk of n2".into() };
        let message = message(accepted.event());
        assert_eq!(GapsAccepted::of(&message), Some(accepted.clone()));
        assert_eq!(message.refusal().map(|event| &event.payload["code"]), Some(&json!(GAP_ACCEPTED)));
        let covers = |from, to| accepted.covers(Gap { from, to });
        assert!(covers(3, 4) && covers(4, 4) && covers(6, 6));
        assert!(!covers(2, 3) && !covers(4, 6) && !covers(5, 5));
    }

    #[test]
    fn an_ordinary_refusal_contains_no_accepted_gaps() {
        let kind = Name::parse(COMMAND_REFUSED).expect("a name");
        for payload in [json!({ "code": GAP_ACCEPTED, "message": "" }), json!({ "accepted_gaps": 3 })] {
            assert_eq!(GapsAccepted::of(&message(Event { kind: kind.clone(), payload })), None);
        }
    }
}
