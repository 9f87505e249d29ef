//! For operators: why entries are not delivered. No decision reads this, and a restart forgets it.

use super::given_up::Failure;
use super::{Outbox, State, Target};
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::id::TenantId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// After this many denials without another response, a runner is not ready.
const DENIALS_MAX: u32 = 3;

/// Why a command has no response. It may have been carried out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SendError {
    /// The gateway does not accept the key of the runner, or has no grant for it.
    pub is_denied: bool,
    pub detail: String,
}

/// An entry whose last attempt has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SendDelay {
    pub target: Target,
    pub error: SendError,
    /// When its first attempt since the last start failed.
    pub since: Wall,
    /// `None` while an attempt is in flight.
    pub next_attempt_at: Option<Wall>,
}

/// The delays of all lanes at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SendDelays {
    /// Nothing is sent, because the consumers of the runner are not bound.
    pub is_suspended: bool,
    by_lane: BTreeMap<Arc<str>, SendDelay>,
    /// For tenants with entries that are only on disk. These wait behind the failing ones.
    by_tenant: BTreeMap<TenantId, SendDelay>,
}

impl SendDelays {
    #[must_use]
    pub fn of(&self, tenant: &TenantId, lane: &str) -> Option<&SendDelay> {
        self.by_lane.get(lane).or_else(|| self.by_tenant.get(tenant))
    }

    /// The first delayed lane whose name begins so.
    #[must_use]
    pub fn lane_with_prefix(&self, prefix: &str) -> Option<&str> {
        let (lane, _) = self.by_lane.range(Arc::from(prefix)..).next()?;
        lane.starts_with(prefix).then_some(lane)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.is_suspended && self.by_lane.is_empty()
    }
}

/// The denials since the last other response to a command.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Denials {
    count: u32,
    last: String,
}

impl Denials {
    pub(super) fn add(&mut self, detail: &str) {
        self.count = self.count.saturating_add(1);
        detail.clone_into(&mut self.last);
    }

    pub(super) const fn reset(&mut self) {
        self.count = 0;
    }
}

impl Failure {
    fn as_error(&self) -> SendError {
        let detail = match self {
            Self::Error(error) => return error.clone(),
            Self::NoResponse => "no response",
            Self::NotNow => "refused temporarily",
            Self::Command(error) | Self::Unavailable(error) => error,
        };
        SendError { is_denied: false, detail: detail.to_owned() }
    }
}

impl Outbox {
    #[must_use]
    pub fn delays(&self, now: Now) -> SendDelays {
        let mut delays = SendDelays { is_suspended: self.is_suspended, ..SendDelays::default() };
        for tracked in self.tracked.values() {
            let (Some(failure), Some(since)) = (&tracked.last_failure, tracked.failing_since) else {
                continue;
            };
            let next_attempt_at = match tracked.state {
                State::Backoff { until } => Some(now.wall_of_deadline(until)),
                State::Waiting
                | State::AwaitingReceiver
                | State::InFlight { .. }
                | State::Looking { .. }
                | State::GivenUp(_) => None,
            };
            let since = now.wall_at(since);
            let delay =
                SendDelay { target: tracked.target, error: failure.as_error(), since, next_attempt_at };

            let delays_others = self.fair_queue.is_on_disk(&tracked.tenant) && !tracked.is_parked;
            if delays_others && !delays.by_tenant.contains_key(&tracked.tenant) {
                let behind = SendDelay { next_attempt_at: None, ..delay.clone() };
                delays.by_tenant.insert(tracked.tenant.clone(), behind);
            }
            delays.by_lane.insert(Arc::clone(&tracked.lane), delay);
        }
        delays
    }

    /// The last reason of the gateway, if it denies all commands and some still wait.
    #[must_use]
    pub fn all_commands_denied(&self) -> Option<&str> {
        let has_commands = self.loads.get(&Target::Aggregates).is_some_and(|load| load.depth > 0);
        (self.denials.count >= DENIALS_MAX && has_commands).then_some(&self.denials.last)
    }
}
