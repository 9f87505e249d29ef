//! The journal of the runner is in a stream. When the runner starts again, a standby may take over with the rows that it has read.
//!
//! ```text
//! commit of the runner ─► owner ─► stream ─► standby ─► claim ─► its rows are the store of the next runner
//! ```
//!
//! The owner and the follower are those of production. Their stream responds at once, and they have a clock of their own: the worlds
//! in [`failover`](crate::failover) have its faults.

use super::World;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use crate::plan::{Application, WorldPlan};
use cloudlysis_core::journal::follower::{self, Follower};
use cloudlysis_core::journal::message::{FORMAT, ProcessId};
use cloudlysis_core::journal::owner::{self, Owner};
use cloudlysis_core::journal::position::{Position, is_local_row};
use cloudlysis_core::journal::presence::{Presence, Replicas, Role};
use cloudlysis_core::journal::testkit::MemoryStream;
use cloudlysis_core::journal::unconfirmed::Unconfirmed;
use cloudlysis_core::journal::{Config, Limits};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::store::memory::MemoryStore;
use cloudlysis_core::{InjectedFaults, Mono, Store, StoreError, Table, Txn, WriteBatch};
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_io_sim::store::{Change, SimStore};

/// So small that a world has turns in pieces, copies and purges.
const LIMITS: Limits =
    Limits { piece_bytes: 4_000, copy_after_bytes: 100_000, copy_pause_ms: 10, ..Limits::DEFAULT };

const CLAIM_MS_MAX: u64 = 60_000;
const FIRST_COPY_TURNS: usize = 8;

#[derive(Clone, Debug)]
pub(super) struct Journal {
    now: Mono,
    rng: Rng,
    stream: MemoryStream,
    /// `None` before the first claim.
    owner: Option<Box<Owner>>,
    /// The rows of the owner, and those that the standby had when it last was the owner.
    store: MemoryStore,
    standby: MemoryStore,
    processes: u64,
    replicas: Replicas,
}

fn apply(store: &mut impl Store, batch: &WriteBatch) -> Result<(), StoreError> {
    let mut txn = store.begin()?;
    txn.apply(batch)?;
    txn.commit()
}

impl Journal {
    /// A world that loses its store begins it only with the new one.
    pub(super) fn of(plan: &WorldPlan) -> Option<Box<Self>> {
        let mut rng = Rng::new(plan.seed).fork("journal");
        if plan.application != Application::Generated || !rng.one_in(4) {
            return None;
        }

        let (stream, store, standby) = Default::default();
        let mut journal = Self {
            now: Mono::ZERO,
            rng,
            stream,
            owner: None,
            store,
            standby,
            processes: 0,
            replicas: Replicas::new(ProcessId(0)),
        };
        let config = journal.next_config();
        journal.claim(Follower::begin(journal.now, config, false));

        // No standby is complete before the first copy.
        (0..FIRST_COPY_TURNS).for_each(|_| journal.append(&[]));
        Some(Box::new(journal))
    }

    fn next_config(&mut self) -> Config {
        self.processes += 1;
        Config {
            process: ProcessId(self.processes),
            journal: "journal".to_owned(),
            child: None,
            limits: LIMITS,
            faults: InjectedFaults::NONE,
        }
    }

    /// A process that hears itself, and no owner, knows that the owner is gone.
    fn hear_itself(&mut self) {
        let presence = Presence {
            process: ProcessId(self.processes),
            name: String::new(),
            role: Role::Standby,
            journal: String::new(),
            seq: 0,
            term: 0,
            format: FORMAT,
            owned: 0,
            takes_probes: true,
        };
        self.replicas.hear(self.now, presence);
    }

    /// Reads the stream into the store, until the follower has claimed it.
    fn claim(&mut self, mut follower: Follower) {
        self.replicas = Replicas::new(ProcessId(self.processes));
        let deadline = self.now.plus_ms(CLAIM_MS_MAX);
        loop {
            assert!(self.now < deadline, "no claim: {follower:?}");
            self.hear_itself();
            match follower.next(self.now, &self.replicas) {
                follower::Step::Send(request) => {
                    follower.on_response(self.now, self.stream.perform(request, 0))
                }
                follower::Step::WaitUntil(at) => self.now = at,
                follower::Step::Clear => self.store.rows.clear(),
                follower::Step::Save => drop(follower.save(&mut self.store).expect("the store works")),
                follower::Step::Claimed(owner) => break self.owner = Some(owner),
            }
        }
        self.confirm();
    }

    /// Performs the requests of the owner, until the stream has everything.
    fn confirm(&mut self) -> owner::Confirmation {
        let owner = self.owner.as_mut().expect("it has claimed");
        loop {
            match owner.next(self.now) {
                owner::Step::Send(request) => owner
                    .on_response(self.now, self.stream.perform(request, 0))
                    .expect("there is no other owner"),
                owner::Step::WaitUntil(at) => self.now = at,
                owner::Step::Confirmed(confirmation) => return confirmation,
            }
        }
    }

    /// Appends a commit of the runner.
    pub(super) fn append(&mut self, changes: &[Change]) {
        let mut batch = WriteBatch::default();
        for Change { table, key, after, .. } in changes {
            match after {
                Some(row) => batch.put(*table, key, row),
                None => batch.delete(*table, key),
            }
        }

        self.now = self.now.plus_ms(10);
        self.hear_itself();
        let turn = Unconfirmed::run(self.owner.as_deref_mut(), &mut self.store, |store| apply(store, &batch));
        turn.expect("the store works").confirm(self.confirm());

        let owner = self.owner.as_mut().expect("it has claimed");
        let mut position = WriteBatch::default();
        if owner.stage_position(self.now, &mut position) {
            apply(&mut self.store, &position).expect("the store works");
        }
        owner.maintain(self.now, &self.replicas, &self.store).expect("the store works");
        self.confirm();
    }

    /// The standby claims the journal. Sometimes its disk is empty. Returns its rows.
    fn take_over(&mut self) -> SimStore {
        std::mem::swap(&mut self.store, &mut self.standby);
        if self.rng.one_in(3) {
            self.store.rows.clear();
        }
        let config = self.next_config();
        let position = Position::read(&self.store).expect("a position can be read");
        self.claim(Follower::new(self.now, config, position, None));

        let mut rows = WriteBatch::default();
        for ((table, key), row) in
            self.store.rows.iter().filter(|((table, key), _)| !is_local_row(*table, key))
        {
            rows.put(*table, key, row);
        }
        let mut store = SimStore::default();
        apply(&mut store, &rows).expect("the store works");
        store
    }
}

impl World {
    /// Called before a new process of the runner starts. Checks INV-OWN-1: a standby has the rows of all commits.
    pub(super) fn maybe_take_over(&mut self) -> Result<(), Violation> {
        let Some(journal) = self.journal.as_mut() else { return Ok(()) };
        if journal.rng.one_in(3) {
            return Ok(());
        }

        let store = journal.take_over();
        for table in Table::ALL {
            let rows_of = |store: &SimStore| {
                Vec::from_iter(
                    table
                        .rows(&store.committed(), b"")
                        .flatten()
                        .filter(|(key, _)| !is_local_row(*table, key)),
                )
            };
            if rows_of(&store) != rows_of(&self.nodes.runner.store) {
                return Err(Violation::new(
                    invariants::OWN_1,
                    format!("after a takeover, {table} has other rows"),
                ));
            }
        }

        self.note(|| format!("a standby takes over from {}", NodeId::Runner));
        self.oracles.operations.meet_all("takeover", &store.committed());
        self.nodes.runner.store = store;
        Ok(())
    }

    pub(super) fn append_to_journal(&mut self, id: NodeId, changes: &[Change]) {
        if let Some(journal) = self.journal.as_mut().filter(|_| id == NodeId::Runner && !changes.is_empty()) {
            journal.append(changes);
        }
    }

    /// Appends all rows of these tables.
    pub(super) fn append_tables_to_journal(&mut self, tables: &[Table]) {
        let rows = self.nodes.runner.store.committed();
        let mut changes = Vec::new();
        for &table in tables.iter().filter(|_| self.journal.is_some()) {
            changes.extend(table.rows(&rows, b"").flatten().map(|(key, row)| Change {
                table,
                key,
                before: None,
                after: Some(row),
            }));
        }
        self.append_to_journal(NodeId::Runner, &changes);
    }
}
