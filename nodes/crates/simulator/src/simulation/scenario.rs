//! A scenario: everything that distinguishes one world of a simulation from another.
//!
//! A fault names its place: a time, or one attempt of one request. So it stays where it is when other items are removed.

use super::Simulation;
use crate::cluster::{NodeFault, NodeId};
use crate::named::{Named as _, named_enum};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use serde_json::Value;
use std::fmt;

/// The maximum number of requests in one world.
pub(super) const REQUESTS_MAX: u64 = 2_000;

named_enum! {
    MessageKind {
        Command = "command",
        Signal = "signal",
        /// An event that another program publishes.
        Event = "event",
    }
}

/// A command, a signal or an event of the application.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct MessageType {
    pub(super) kind: MessageKind,
    /// The aggregate or the saga.
    pub(super) owner: Name,
    pub(super) name: Name,
}

/// `command order.place`
impl fmt::Display for MessageType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}.{}", self.kind.name(), self.owner, self.name)
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Message {
    pub(super) of: MessageType,
    pub(super) id: EntityId,
    pub(super) payload: Value,
    pub(super) caller: Option<String>,
}

/// What a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Start {
    Beginning,
    /// The request at this earlier position was accepted.
    Accepted(usize),
    /// The same, and a recorded instance has requested this many steps.
    AcceptedAndSteps(usize, u64),
}

impl Start {
    pub(super) const fn parent(self) -> Option<usize> {
        match self {
            Self::Beginning => None,
            Self::Accepted(parent) | Self::AcceptedAndSteps(parent, _) => Some(parent),
        }
    }
}

/// What a client sends, and when.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Request {
    pub(super) tenant: TenantId,
    pub(super) message: Message,
    pub(super) start: Start,
    pub(super) after_ms: u64,
}

named_enum! {
    /// What goes wrong with one attempt of a command or a call, or with a webhook.
    RequestFault {
        /// The request does not arrive.
        Lost = "lost",
        /// The work is done, but the response does not arrive.
        ResponseLost = "response_lost" | "answer_lost",
        /// The work is done late.
        Slow = "slow",
        /// The work is done, and the response is late.
        ResponseLate = "response_late" | "answer_late",
        /// The service refuses the call.
        Refused = "refused",
        /// Status 503, and nothing is done.
        Unavailable = "unavailable",
        /// Status 500, after the work is done.
        ErrorAfterWork = "error_after_work",
        /// Status 429 with `Retry-After`.
        RateLimited = "rate_limited",
        /// Status 409, and nothing is done.
        Conflict = "conflict",
        /// The runner crashes while the call is in flight.
        RunnerCrash = "runner_crash",
        /// The webhook of the service arrives before its response.
        WebhookEarly = "webhook_early",
        WebhookLate = "webhook_late",
        WebhookTwice = "webhook_twice",
        WebhookNever = "webhook_never",
    }
}

impl RequestFault {
    /// The faults that commands can have. Calls of services can have all.
    pub(super) const OF_COMMANDS: [Self; 4] =
        [Self::Lost, Self::ResponseLost, Self::Slow, Self::ResponseLate];

    pub(super) const fn has_duration(self) -> bool {
        matches!(
            self,
            Self::Slow
                | Self::ResponseLate
                | Self::RateLimited
                | Self::RunnerCrash
                | Self::WebhookLate
                | Self::WebhookTwice
        )
    }

    pub(super) const fn is_of_webhook(self) -> bool {
        matches!(self, Self::WebhookEarly | Self::WebhookLate | Self::WebhookTwice | Self::WebhookNever)
    }
}

named_enum! {
    BrokerFault {
        Crash = "broker_crash",
        /// At the end of its duration, the broker loses everything that it stored during it.
        DataLoss = "broker_data_loss",
    }
}

/// One attempt of a command or a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Attempt {
    pub(super) tenant: TenantId,
    /// `SAGA/ID/STEP`; if no saga sends it, `AGGREGATE/ID/COMMAND` or the effect.
    pub(super) request: String,
    /// Counts all attempts with this name, from 1.
    pub(super) nth: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum FaultKind {
    Node { at_ms: u64, node: NodeId, fault: NodeFault },
    Broker { at_ms: u64, fault: BrokerFault },
    Request { attempt: Attempt, fault: RequestFault },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    /// How long it lasts; zero if it has no duration.
    pub(super) for_ms: u64,
}

/// A deployment or a rollback.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Switch {
    pub(super) at_ms: u64,
    /// The time between its plan and `at_ms`. A plan is never made before the previous switch.
    pub(super) gap_ms: u64,
    /// How long each node needs for it.
    pub(super) late_ms: [u64; NodeId::ALL.len()],
}

impl Switch {
    /// The shortest time from this switch to the plan of `next`.
    ///
    /// `deploy` waits until all nodes have switched, so no node skips a version. But a rollback may interrupt it.
    pub(super) fn pause_ms_before(&self, next: &Simulation) -> u64 {
        let waiting_ms = if next.is_rollback { 0 } else { self.late_ms.into_iter().max().unwrap_or(0) };
        waiting_ms + 1
    }
}

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Scenario {
    pub(super) requests: Vec<Request>,
    pub(super) faults: Vec<Fault>,
    /// Each leads to the next version of the simulation.
    pub(super) switches: Vec<Switch>,
}

impl Scenario {
    /// The scenario without some requests, and without those that wait for them.
    pub(super) fn without_requests(&self, is_removed: impl Fn(usize) -> bool) -> Self {
        let mut requests = Vec::new();
        // The new position of each request; `None` if it is removed.
        let mut positions = Vec::<Option<usize>>::new();
        for (at, request) in self.requests.iter().enumerate() {
            let start = match request.start {
                _ if is_removed(at) => None,
                Start::Beginning => Some(Start::Beginning),
                Start::Accepted(parent) => positions[parent].map(Start::Accepted),
                Start::AcceptedAndSteps(parent, steps) => {
                    positions[parent].map(|parent| Start::AcceptedAndSteps(parent, steps))
                }
            };
            if let Some(start) = start {
                positions.push(Some(requests.len()));
                requests.push(Request { start, ..request.clone() });
            } else {
                positions.push(None);
            }
        }
        Self { requests, faults: self.faults.clone(), switches: self.switches.clone() }
    }
}
