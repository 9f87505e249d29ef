//! The random numbers of faults. Each fault has its own source, so removing one fault does not move the others.
//!
//! A fault is named by its kind, its place and its moment: `request_lost/runner/17` is the loss of the 17th request that the
//! runner sends. The seed and this name alone decide whether the fault happens, and its details: the crash point, the length
//! of an outage, the time until a restart.
//!
//! Moments count opportunities, not time. Without an earlier outage the same work is done sooner, and a fault at a fixed
//! time would miss it. A fault still has consequences: without a retry, the 17th request may be a different one.

use crate::fault_kinds::{FaultKind, OneIn};
use crate::node_id::NodeId;
use cloudlysis_io_sim::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Where a fault has its opportunity. For a message between a node and the broker, this is the node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Place {
    Node(NodeId),
    Broker,
    Clients,
    Services,
}

impl From<NodeId> for Place {
    fn from(id: NodeId) -> Self {
        Self::Node(id)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => id.fmt(f),
            Self::Broker => f.write_str("broker"),
            Self::Clients => f.write_str("clients"),
            Self::Services => f.write_str("services"),
        }
    }
}

/// The name of one random fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FaultId {
    pub kind: FaultKind,
    pub place: Place,
    /// The number of the opportunity for this kind at this place, counted from one.
    pub moment: u64,
}

impl FaultId {
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, rest) = text.split_once('/')?;
        let (place, moment) = rest.split_once('/')?;
        let nodes = (0..).map_while(NodeId::of_number).map(Place::Node);
        let mut places = nodes.chain([Place::Broker, Place::Clients, Place::Services]);
        Some(Self {
            kind: *FaultKind::ALL.iter().find(|other| other.name() == kind)?,
            place: places.find(|other| other.to_string() == place)?,
            moment: moment.parse().ok().filter(|moment| *moment > 0)?,
        })
    }
}

impl fmt::Display for FaultId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.kind.name(), self.place, self.moment)
    }
}

/// Which of the randomly drawn faults really happen.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RandomFaults {
    All,
    Only(BTreeSet<FaultId>),
}

impl RandomFaults {
    fn has(&self, id: FaultId) -> bool {
        match self {
            Self::All => true,
            Self::Only(ids) => ids.contains(&id),
        }
    }
}

/// The random timing of one place. More traffic at one place does not change the timing of another.
#[derive(Clone, Debug)]
pub(crate) struct Timing {
    /// The times of turns, and the number of their inputs.
    pub(crate) turns: Rng,
    /// The delays of messages.
    pub(crate) network: Rng,
    /// How the place recovers from the last fault that hit it. It comes from the source of that fault.
    pub(crate) recovery: Rng,
}

/// The sources of all faults of a run.
#[derive(Clone, Debug)]
pub struct Chance {
    root: Rng,
    allowed: RandomFaults,
    /// The opportunities so far, and a sequence that gives each of them one seed.
    opportunities: BTreeMap<(FaultKind, Place), (u64, Rng)>,
    timings: BTreeMap<Place, Timing>,
    happened: Vec<FaultId>,
}

impl Chance {
    pub fn new(seed: u64, allowed: RandomFaults) -> Self {
        let root = Rng::new(seed).fork("faults");
        Self { root, allowed, opportunities: BTreeMap::new(), timings: BTreeMap::new(), happened: Vec::new() }
    }

    /// Counts an opportunity for a fault. If the fault happens, returns the source of its details.
    pub fn draw(&mut self, kind: FaultKind, place: Place, rate: OneIn) -> Option<Rng> {
        if rate == 0 {
            return None;
        }
        let first = || (0, self.root.fork(&format!("{}/{place}", kind.name())));
        let (moment, seeds) = self.opportunities.entry((kind, place)).or_insert_with(first);
        *moment += 1;
        let id = FaultId { kind, place, moment: *moment };

        // The seed is taken even if the fault is not allowed, so that later faults keep theirs.
        let mut source = Rng::new(seeds.next_u64());
        if !source.one_in(rate) || !self.allowed.has(id) {
            return None;
        }
        self.happened.push(id);
        Some(source)
    }

    /// The faults that happened, in order.
    pub fn happened(&self) -> &[FaultId] {
        &self.happened
    }

    /// The number of opportunities so far.
    pub fn opportunities(&self, kind: FaultKind, place: Place) -> u64 {
        self.opportunities.get(&(kind, place)).map_or(0, |(count, _)| *count)
    }

    /// The random timing of a place.
    pub(crate) fn at(&mut self, place: impl Into<Place>) -> &mut Timing {
        let place = place.into();
        self.timings.entry(place).or_insert_with(|| {
            let rng = self.root.fork(&place.to_string());
            Timing { turns: rng.fork("turns"), network: rng.fork("network"), recovery: rng.fork("recovery") }
        })
    }

    /// A fault hits a place: its source decides how the place recovers.
    pub(crate) fn hit(&mut self, place: impl Into<Place>, source: &mut Rng) {
        self.at(place).recovery = Rng::new(source.next_u64());
    }
}
