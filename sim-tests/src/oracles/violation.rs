//! What an oracle reports: an invariant that does not hold, with its time.

use crate::node_id::NodeId;
use crate::trace::EventId;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::{Halt, Invariant};
use cloudlysis_nats_core::jetstream::registry as jetstream_registry;
use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub invariant: Invariant,
    /// The contradiction that was found.
    pub detail: String,
    /// The simulated time, in nanoseconds.
    pub at_ns: u64,
    pub event: EventId,
}

impl Violation {
    /// A violation. The world adds the time and the event.
    pub const fn new(invariant: Invariant, detail: String) -> Self {
        Self { invariant, detail, at_ns: 0, event: 0 }
    }

    /// The violation for a machine that stopped.
    pub fn of_halt(node: NodeId, halt: &Halt) -> Self {
        let invariant = match halt {
            Halt::Broken(broken) => broken.invariant,
            // No machine may stop for these reasons, because no stream is replaced and no row is damaged.
            Halt::Store(_) | Halt::Corrupt { .. } | Halt::Fenced(_) => invariants::LIVE_1,
        };
        Self::new(invariant, format!("{node} stopped: {halt}"))
    }

    /// The violation for a broker that stopped.
    pub fn of_broker(halt: &Halt, at_ns: u64) -> Self {
        let invariant = match halt {
            Halt::Broken(broken) => broken.invariant,
            Halt::Store(_) | Halt::Corrupt { .. } | Halt::Fenced(_) => jetstream_registry::invariants::BRK_1,
        };
        Self { at_ns, ..Self::new(invariant, format!("the broker stopped: {halt}")) }
    }

    /// Adds the time and the event.
    pub fn at(self, at_ns: u64, event: EventId) -> Self {
        Self { at_ns, event, ..self }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { invariant, detail, .. } = self;
        write!(f, "{} ({}): {detail}", invariant.id(), invariant.sentence())
    }
}
