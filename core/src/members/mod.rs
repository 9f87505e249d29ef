//! Group membership: a durable list of the processes and consumers of an installation, so that silence proves nothing.
//!
//! ```text
//!            missing for a while             an erasure needs that, or a day has passed
//! Active ───────────────────────► Absent ─────────────────────────────────────────────► Retired
//!    ▲ └── a process stops ─────► Stopped                                                  ▲
//!    └──────── it returns ───────────┘                              an operator, or a new process
//! ```
//!
//! A consumer is missing while its node replaces it, and after it has expired. So a store registers each consumer of the events
//! before it deletes that, and a view registers again before it reads. A process registers before it reads the active version. Each
//! change of a registration names the revision that it replaces, so of a return and a retirement, only one succeeds.
//!
//! | kind | is present while | times out | if it returns after its retirement |
//! |---|---|---|---|
//! | process | its peers hear it | yes | it registers again |
//! | runner | its consumer exists | no | it registers again |
//! | view | its consumer exists | no | the view is built again |
//! | replica | its consumer exists | yes | the view is built again |
//!
//! - INV-MBR-1: no registered store continues behind deleted events that it has not read.
//! - INV-MBR-2: after a timeout, an erasure passes a replica only if that can no longer serve.
//!
//! Nodes of earlier releases do not register. An erasure waits for their consumers while these exist.

pub mod registry;
#[cfg(test)]
mod tests;

use cloudlysis_machine::{InjectedFaults, Mono, Now, Wall};
use registry::faults;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// A replica serves a view for this time after it has last seen its consumer in use.
pub const READ_LEASE_MS: u64 = 90_000;
/// Operators are warned of a member that has been missing for this time. A restart or an election takes less.
pub const WARN_AFTER_MS: u64 = 15_000;
/// A process or a replica that has been missing for this time is recorded as absent.
pub const ABSENT_AFTER_MS: u64 = READ_LEASE_MS + 10_000;
/// A process that has been absent or stopped for this time is retired.
pub const PROCESS_RETIRED_AFTER_MS: u64 = 24 * 3_600_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A process of `serve all` that can have peers.
    Process,
    /// The consumer of the events for the sagas of one partition. A runner without sagas registers that of the effect commands.
    Runner,
    /// The consumer of one version of a view.
    View,
    /// The same, if the consumer expires. Its node serves the view only with a read lease.
    Replica,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Active,
    /// The process has ended in order. It reads the active version before it serves again.
    Stopped,
    /// It has timed out. A replica has lost its read lease by then.
    Absent,
    /// Nothing waits for it.
    Retired,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Process => "process",
            Self::Runner => "runner",
            Self::View => "view",
            Self::Replica => "replica",
        })
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Active => "active",
            Self::Stopped => "stopped",
            Self::Absent => "absent",
            Self::Retired => "retired",
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Registration {
    pub kind: Kind,
    /// The URL of a process, or the name of a consumer.
    pub name: String,
    /// The id of its data directory.
    pub store: String,
    /// Identifies the stream of events. It changes with a restore, which ends all registrations but those of runners.
    pub stream: String,
    pub state: State,
    /// When it got this state.
    pub since: Wall,
    /// Why it was retired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A stored registration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// No two members have the same.
    pub revision: u64,
    pub registration: Registration,
}

/// What a member does about its stored registration before it continues.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission {
    Keep,
    Write,
    /// Events may have been deleted that this version of a view has not read.
    Rebuild,
}

/// What an erasure does about a member whose consumer is missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Wait,
    /// It may delete events after it has retired the member.
    Retire,
    Pass,
}

impl Registration {
    /// Compares the registration that a member wants with the stored one.
    #[must_use]
    pub fn admission(&self, stored: Option<&Self>, faults: InjectedFaults) -> Admission {
        let Some(stored) = stored.filter(|stored| stored.store == self.store) else {
            return Admission::Write;
        };

        // Injected fault: a retired view registers again.
        let is_retired =
            stored.state == State::Retired && !faults.has(faults::MEMBER_CONTINUES_AFTER_RETIREMENT);
        match self.kind {
            Kind::View | Kind::Replica if is_retired => Admission::Rebuild,
            // A new revision restarts the timeout, which would otherwise span two replacements of the consumer.
            Kind::Replica if !faults.has(faults::MEMBER_KEEPS_REVISION) => Admission::Write,
            Kind::Process | Kind::Runner | Kind::View | Kind::Replica => {
                let is_same = *stored == Self { since: stored.since, ..self.clone() };
                if is_same { Admission::Keep } else { Admission::Write }
            }
        }
    }

    /// Only for a member that has no consumer. The position of a consumer decides by itself.
    #[must_use]
    pub fn verdict(&self, faults: InjectedFaults) -> Verdict {
        if self.kind == Kind::Process || faults.has(faults::MEMBER_WITHOUT_CONSUMER_IS_PASSED) {
            return Verdict::Pass;
        }

        match self.state {
            State::Active | State::Stopped => Verdict::Wait,
            State::Absent => Verdict::Retire,
            State::Retired => Verdict::Pass,
        }
    }

    /// Whether this is a process that may still decide with an earlier version. A timeout of its peers does not rule that out.
    #[must_use]
    pub fn may_decide(&self) -> bool {
        self.kind == Kind::Process && matches!(self.state, State::Active | State::Absent)
    }

    /// Whether this is the registration of an earlier process at this address, whose data directory is gone.
    #[must_use]
    pub fn is_replaced_by(&self, url: &str, store: &str) -> bool {
        self.kind == Kind::Process && self.state != State::Retired && self.name == url && self.store != store
    }

    /// Whether an operator must act if it stays away.
    fn is_needed(&self) -> bool {
        match self.state {
            State::Active | State::Stopped => true,
            State::Absent => self.kind == Kind::Process,
            State::Retired => false,
        }
    }

    #[must_use]
    pub fn with_state(&self, state: State, since: Wall) -> Self {
        Self { state, since, ..self.clone() }
    }

    #[must_use]
    pub fn retired(&self, reason: &str, since: Wall) -> Self {
        Self { reason: Some(reason.to_owned()), ..self.with_state(State::Retired, since) }
    }
}

/// The failure detector of one observer. Several can run at once.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Detector {
    /// By name and revision: since when a member has been missing.
    missing_since: BTreeMap<(String, u64), Mono>,
    /// By name, whatever the revision. A recorded timeout does not end a warning.
    away_since: BTreeMap<String, Mono>,
    faults: InjectedFaults,
}

/// The result of one look at the members.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Detected {
    /// The registrations to store, each with the revision that it replaces.
    pub timeouts: Vec<Member>,
    /// The names of the members of which operators must be warned.
    pub absent: Vec<String>,
}

impl Detector {
    #[must_use]
    pub fn new(faults: InjectedFaults) -> Self {
        Self { faults, ..Self::default() }
    }

    /// Takes in the members that are missing now.
    pub fn look(&mut self, now: Now, missing: &[Member]) -> Detected {
        let earlier = std::mem::replace(self, Self::new(self.faults));
        let mut detected = Detected::default();

        for Member { revision, registration } in missing {
            let name = &registration.name;
            let key = (name.clone(), *revision);
            let missing_since = earlier.missing_since.get(&key).copied().unwrap_or(now.mono);
            let away_since = earlier.away_since.get(name).copied().unwrap_or(now.mono);
            self.missing_since.insert(key, missing_since);
            self.away_since.insert(name.clone(), away_since);

            if let Some(registration) = self.timeout(registration, now.mono.ms_since(missing_since), now.wall)
            {
                detected.timeouts.push(Member { revision: *revision, registration });
            }
            if registration.is_needed() && now.mono.ms_since(away_since) >= WARN_AFTER_MS {
                detected.absent.push(name.clone());
            }
        }

        detected.absent.sort();
        detected.absent.dedup();
        detected
    }

    /// The next registration of a member that has been missing for this time, if it has timed out.
    fn timeout(&self, member: &Registration, missing_ms: u64, now: Wall) -> Option<Registration> {
        let is_early = self.faults.has(faults::MEMBER_TIMES_OUT_EARLY);
        if missing_ms < if is_early { WARN_AFTER_MS } else { ABSENT_AFTER_MS } {
            return None;
        }

        match (member.kind, member.state) {
            (Kind::Process | Kind::Replica, State::Active) => Some(member.with_state(State::Absent, now)),
            (Kind::Process, State::Stopped | State::Absent) => {
                let is_due = now.ms_since(member.since) >= PROCESS_RETIRED_AFTER_MS;
                is_due.then(|| member.retired("it was away for a day", now))
            }
            (Kind::Replica, State::Stopped | State::Absent)
            | (Kind::Process | Kind::Replica, State::Retired)
            | (Kind::Runner | Kind::View, _) => None,
        }
    }
}
