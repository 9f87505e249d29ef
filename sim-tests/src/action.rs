//! What a script can do to a world. A plan lists these actions, and the world carries them out.

use crate::node_id::NodeId;
use cloudlysis_core::StoreError;
use cloudlysis_io_sim::node::{Fate, Share};
use cloudlysis_io_sim::store::CommitFate;
use std::fmt;

cloudlysis_machine::named_enum! {
    /// A point in a turn at which a script lets a process crash.
    pub enum DiesAt {
        /// Before the turn.
        C1 = "C1",
        /// The commit is refused.
        C2 = "C2",
        /// The commit has no response, and is not stored.
        C3 = "C3",
        /// The commit has no response, but is stored.
        C3Landed = "C3-landed",
        /// After the commit, before any output is performed.
        C4 = "C4",
        /// After all outputs are performed.
        C5 = "C5",
    }
}

impl DiesAt {
    pub(crate) fn fate(self) -> Fate {
        let commit = |fate| Fate::Commit { fate, dies: true };
        match self {
            Self::C1 => Fate::DiesBefore,
            Self::C2 => commit(CommitFate::Fails(StoreError::Io)),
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
            Self::DiesAt(id, at) => write!(f, "{id} dies {}", at.as_str()),
            Self::Drains(id, deadline_ms) => write!(f, "{id} drains {deadline_ms}ms"),
            Self::LosesConnection(id) => write!(f, "{id} loses-connection"),
            Self::Clock(id, by_ms) => write!(f, "{id} clock {by_ms}ms"),
            Self::BrokerDies => write!(f, "broker dies"),
        }
    }
}
