//! The split in a world: partition 0 is the parent, and partition 1 its child.

use super::oracle::Oracle;
use super::{Environment, Journal};
use crate::oracles::Violation;
use cloudlysis_core::journal::Config;
use cloudlysis_core::journal::message::{Kind, ProcessId};
use cloudlysis_core::journal::owner::Owner;
use cloudlysis_core::journal::position::{Position, needs_parent};
use cloudlysis_core::journal::presence::Replicas;
use cloudlysis_core::journal::split::Split;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::store::memory::MemoryStore;
use cloudlysis_core::{Store, Table, Txn, WriteBatch};

pub(super) const PARENT: usize = 0;
pub(super) const CHILD: usize = 1;
pub(super) const IDS: [&str; 2] = ["parent", "child"];
/// The row with the side of the split that a store is on.
const SIDE_ROW: &[u8] = b"side";

impl Journal {
    fn is_purged(&self) -> bool {
        self.stream.messages.first_key_value().is_some_and(|(seq, _)| *seq > 1)
    }
}

impl Environment<'_> {
    /// The journal that a replica of this partition reads now. The response of the broker can be outdated.
    pub(super) fn source(&mut self, partition: usize, position: Option<&Position>) -> usize {
        let is_unfinished = partition == CHILD && (!self.journals[CHILD].is_purged() || self.is_unlucky(10));
        if is_unfinished && needs_parent(position, IDS[CHILD]) { PARENT } else { partition }
    }

    pub(super) fn config(&self, process: ProcessId, partition: usize, source: usize) -> Config {
        let child = (source != partition).then(|| IDS[partition].to_owned());
        Config { process, journal: IDS[source].to_owned(), child, limits: self.limits, faults: self.faults }
    }

    /// Lets the owner of the parent split it, if that is due. Returns whether it does.
    pub(super) fn split_if_due(
        &self,
        owner: &mut Owner,
        replicas: &Replicas,
        store: &mut MemoryStore,
    ) -> bool {
        let was_split = store.rows.contains_key(&(Table::Meta, SIDE_ROW.to_vec()));
        if was_split || self.split_at.is_none_or(|at| self.now < at) || !owner.can_split(self.now, replicas) {
            return false;
        }

        let [of_parent, of_child] = IDS.map(|id| {
            let mut batch = WriteBatch::default();
            batch.put(Table::Meta, SIDE_ROW, id.as_bytes());
            batch
        });
        owner.split(of_parent, &Split::new(1, IDS[CHILD].to_owned(), &of_child), store).is_ok()
    }

    /// Adds the end of the split to a turn, when the child no longer needs its parent.
    pub(super) fn end_split(&self, store: &MemoryStore, batch: &mut WriteBatch) {
        if self.journals[CHILD].is_purged() && Split::unfinished(store).expect("readable").is_some() {
            Split::stage_end(batch);
        }
    }

    /// The parent has stored its split. That decides the first rows of the child.
    pub(super) fn on_split(&mut self) {
        let mut store =
            MemoryStore { rows: self.journals[PARENT].oracle.last_rows().clone(), ..MemoryStore::default() };
        let mut batch = WriteBatch::default();
        Split::unfinished(&store).expect("readable").expect("the split has its row").stage_child(&mut batch);

        let mut txn = store.begin().expect("the store works");
        txn.apply(&batch).and_then(|()| txn.commit()).expect("the store works");
        self.journals[CHILD].oracle = Oracle::new(store.rows);
        self.counts.splits += 1;
    }

    pub(super) fn is_child_copying(&self) -> bool {
        let child = &self.journals[CHILD].oracle;
        child.has(Kind::CopyBegin) && !child.has(Kind::CopyEnd)
    }

    /// Until the child has a whole copy, the parent must have one before the split.
    pub(super) fn check_child_can_be_rebuilt(&self) -> Result<(), Violation> {
        let [parent, child] = &self.journals;
        if !parent.oracle.has(Kind::Split) || child.oracle.has(Kind::CopyEnd) {
            return Ok(());
        }

        let mut kinds = parent.oracle.kinds(&parent.stream);
        if [Kind::CopyBegin, Kind::CopyEnd, Kind::Split]
            .iter()
            .all(|wanted| kinds.any(|kind| kind == *wanted))
        {
            return Ok(());
        }
        Err(Violation::new(invariants::SPLIT_2, "the parent has purged what its child needs".to_owned()))
    }
}
