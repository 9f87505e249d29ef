//! Carries out the steps of a script.
//!
//! This module draws no random numbers, so that scripted steps do not change the rest of the run. A step is skipped if its
//! process is down.

use super::event::{Event, NodeId};
use super::node::{Fate, Share};
use super::{MS, World};
use crate::oracles::Violation;
use cloudlysis_core::StoreFault;
use cloudlysis_io_sim::store::CommitFate;
use std::fmt;

/// A point in a turn at which a script lets a process crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiesAt {
    /// Before the turn.
    C1,
    /// The commit is refused.
    C2,
    /// The commit has no answer, and is not stored.
    C3,
    /// The commit has no answer, but is stored.
    C3Landed,
    /// After the commit, before any effect is carried out.
    C4,
    /// After all effects are carried out.
    C5,
}

impl DiesAt {
    const ALL: [Self; 6] = [Self::C1, Self::C2, Self::C3, Self::C3Landed, Self::C4, Self::C5];

    const fn name(self) -> &'static str {
        match self {
            Self::C1 => "C1",
            Self::C2 => "C2",
            Self::C3 => "C3",
            Self::C3Landed => "C3-landed",
            Self::C4 => "C4",
            Self::C5 => "C5",
        }
    }

    /// Parses a crash point.
    ///
    /// # Errors
    /// The list of valid names.
    pub fn parse(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|point| point.name() == name);
        found.ok_or_else(|| format!("`{name}` is none of {}", Self::ALL.map(Self::name).join(", ")))
    }

    fn fate(self) -> Fate {
        let commit = |fate| Fate::Commit { fate, dies: true };
        match self {
            Self::C1 => Fate::DiesBefore,
            Self::C2 => commit(CommitFate::Fails(StoreFault::Io)),
            Self::C3 => commit(CommitFate::Unknown { landed: false }),
            Self::C3Landed => commit(CommitFate::Unknown { landed: true }),
            Self::C4 => Fate::DiesAfter(Share::None),
            Self::C5 => Fate::DiesAfter(Share::All),
        }
    }
}

/// A step of a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// A process crashes between two turns.
    Dies(NodeId),
    /// A process crashes during its next turn.
    DiesAt(NodeId, DiesAt),
    /// A node is drained, with a deadline in milliseconds.
    Drains(NodeId, u64),
    LosesConnection(NodeId),
    /// The wall clock of a node jumps by this number of milliseconds.
    Clock(NodeId, i64),
    /// The broker crashes.
    BrokerDies,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dies(id) => write!(f, "{id} dies"),
            Self::DiesAt(id, at) => write!(f, "{id} dies {}", at.name()),
            Self::Drains(id, deadline_ms) => write!(f, "{id} drains {deadline_ms}ms"),
            Self::LosesConnection(id) => write!(f, "{id} loses-connection"),
            Self::Clock(id, by_ms) => write!(f, "{id} clock {by_ms}ms"),
            Self::BrokerDies => write!(f, "broker dies"),
        }
    }
}

impl World {
    pub(super) fn begin_script(&mut self) {
        for (at_ms, action) in self.plan.actions.clone() {
            self.after(at_ms * MS, Event::Scripted(action));
        }
    }

    pub(super) fn on_scripted(&mut self, action: Action) -> Result<(), Violation> {
        let is_up = |id: NodeId| self.node_ids().contains(&id) && self.is_up(id);
        match action {
            Action::Dies(id) if is_up(id) => return self.kill_between_turns(id),
            Action::DiesAt(id, at) if is_up(id) => drop(self.scripted_fates.insert(id, at.fate())),
            Action::Drains(id, deadline_ms) if is_up(id) => self.drain_node(id, deadline_ms),
            Action::LosesConnection(id) if is_up(id) => self.disconnect_node(id),
            Action::Clock(id, by_ms) if is_up(id) => self.jump_clock(id, by_ms),
            Action::BrokerDies if self.broker.engine().is_some() => self.crash_broker(),
            Action::Dies(_)
            | Action::DiesAt(..)
            | Action::Drains(..)
            | Action::LosesConnection(_)
            | Action::Clock(..)
            | Action::BrokerDies => self.note(|| format!("{action}: passed over, it is down")),
        }
        Ok(())
    }
}
