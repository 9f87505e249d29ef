//! How far the sagas of a runner are, for requests that must not be refused because of an unread event.

use cloudlysis_core::placement::Tenants;
use cloudlysis_core::runner::{Runner, Source};

/// A runner between two turns.
#[derive(Clone, Debug)]
pub struct Progress {
    /// The checkpoint in the event stream.
    pub read_up_to: u64,
    /// See [`Runner::tenants_behind`]. A runner that gets no deliveries does not know that it is behind.
    pub tenants_behind: Tenants,
}

impl Progress {
    pub(super) const UNKNOWN: Self = Self { read_up_to: 0, tenants_behind: Tenants::All };

    pub(super) fn of(machine: &Runner) -> Self {
        let events = machine.consumers().find(|(source, _)| **source == Source::Events);
        Self {
            read_up_to: events.map_or(0, |(_, consumer)| consumer.checkpoint().seq),
            tenants_behind: machine.tenants_behind(),
        }
    }
}
