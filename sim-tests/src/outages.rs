//! What fails at a planned time in a generated world: processes, stores, and the receivers of calls.

use crate::node_id::NodeId;
use cloudlysis_io_sim::rng::Rng;

/// A time in which a process is down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outage {
    /// `None` for the broker.
    pub node: Option<NodeId>,
    pub at_ms: u64,
    pub length_ms: u64,
}

/// The projection node is away for so long that its consumers expire, or it gets a new machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaFault {
    pub at_ms: u64,
    pub away_ms: u64,
    pub loses_store: bool,
}

/// The loss of the runner's store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Loss {
    pub at_ms: u64,
    /// When the backup is made that replaces the store. Without one, the runner starts with an empty store.
    pub backup_at_ms: Option<u64>,
    /// The streams are lost too, and come from the same backup.
    pub has_streams: bool,
}

/// Until when the receivers of calls have their troubles, in milliseconds since the start of the world.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Troubles {
    /// One host responds with 503.
    pub host_until_ms: u64,
    /// One inbox responds with 500.
    pub inbox_until_ms: u64,
    /// All hosts respond to the calls of the default tenant with 401.
    pub key_until_ms: u64,
}

impl Outage {
    /// Most outages are longer than the deadlines of sagas.
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let node = *rng.pick(&[Some(NodeId::Runner), Some(NodeId::Runner), Some(NodeId::Aggregate(0)), None]);
        Self { node, at_ms: rng.within(0, 9_000), length_ms: rng.within(1_500, 9_000) }
    }
}

impl ReplicaFault {
    pub(crate) fn draw(rng: &mut Rng) -> Option<Self> {
        let fault =
            Self { at_ms: rng.within(0, 15_000), away_ms: rng.within(0, 8_000), loses_store: rng.one_in(2) };
        rng.one_in(4).then_some(fault)
    }
}

impl Loss {
    /// Early losses meet open instances, and late ones only finished instances.
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let at_ms = rng.within(3_000, 25_000);
        let backup_at_ms = rng.one_in(3).then(|| rng.within(1_000, at_ms - 1));
        Self { at_ms, backup_at_ms, has_streams: backup_at_ms.is_some() && rng.one_in(2) }
    }
}

impl Troubles {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let mut until_ms = || if rng.one_in(3) { rng.within(4_000, 14_000) } else { 0 };
        Self { host_until_ms: until_ms(), inbox_until_ms: until_ms(), key_until_ms: until_ms() }
    }
}
