//! The nodes of a world: their ids and their kinds.

use cloudlysis_core::wire::stream::PlatformStream;
use std::fmt;

/// The maximum number of aggregate nodes.
pub const AGGREGATES_MAX: u8 = 2;

/// The maximum number of all nodes.
pub const NODES_MAX: usize = NodeId::DuplicateRunner.number() as usize + 1;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum NodeId {
    Aggregate(u8),
    Projection,
    /// The runner, or only its part for sagas.
    Runner,
    /// The part of the runner for effects, if it runs in its own process.
    Effects,
    /// A second runner with its own disk, which is started by mistake beside the first one.
    DuplicateRunner,
}

impl NodeId {
    /// Its number in reply subjects.
    pub const fn number(self) -> u8 {
        match self {
            Self::Aggregate(number) => number,
            Self::Projection => AGGREGATES_MAX,
            Self::Runner => AGGREGATES_MAX + 1,
            Self::Effects => AGGREGATES_MAX + 2,
            Self::DuplicateRunner => AGGREGATES_MAX + 3,
        }
    }

    /// Whether it is a runner, but not the second one that was started by mistake.
    pub const fn is_runner(self) -> bool {
        match self {
            Self::Runner | Self::Effects => true,
            Self::Aggregate(_) | Self::Projection | Self::DuplicateRunner => false,
        }
    }

    pub const fn of_number(number: u8) -> Option<Self> {
        match number {
            0..AGGREGATES_MAX => Some(Self::Aggregate(number)),
            AGGREGATES_MAX => Some(Self::Projection),
            3 => Some(Self::Runner),
            4 => Some(Self::Effects),
            5 => Some(Self::DuplicateRunner),
            6.. => None,
        }
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Aggregate(number) => write!(f, "aggregate{number}"),
            Self::Projection => f.write_str("projection"),
            Self::Runner => f.write_str("runner"),
            Self::Effects => f.write_str("effects"),
            Self::DuplicateRunner => f.write_str("duplicate"),
        }
    }
}

/// A kind of node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    Aggregate,
    Projection,
    Runner,
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Aggregate, Self::Projection, Self::Runner];

    /// The kind of a node.
    pub const fn of(id: NodeId) -> Self {
        match id {
            NodeId::Aggregate(_) => Self::Aggregate,
            NodeId::Projection => Self::Projection,
            NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner => Self::Runner,
        }
    }

    /// Whether nodes of this kind use a stream.
    pub const fn reads(self, stream: PlatformStream) -> bool {
        match (self, stream) {
            (_, PlatformStream::AggregateEvents) | (Self::Runner, _) => true,
            (
                Self::Aggregate | Self::Projection,
                PlatformStream::WorkflowCommands | PlatformStream::WorkflowEvents,
            ) => false,
        }
    }
}
