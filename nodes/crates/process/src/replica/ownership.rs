//! What the thread of a partition needs as the owner of a journal: it waits for the confirmation of each turn, and commits its
//! store only between confirmed turns.

use super::{Orders, Replica};
use crate::telemetry;
use cloudlysis_core::journal::owner::{Confirmation, Lost, Owner, Step};
use cloudlysis_core::journal::position::{Link, Position};
use cloudlysis_core::journal::presence::Role;
use cloudlysis_core::partitions::{Child, divide};
use cloudlysis_core::{Halt, Store, StoreError, Txn, WriteBatch};
use cloudlysis_io_nats::store::HeedStore;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How long the end of a process waits for the journal.
const LAST_WAIT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Ownership {
    replica: Replica,
    owner: Owner,
    handback: oneshot::Sender<Handback>,
}

/// The store of a former owner, which can follow again.
#[derive(Debug)]
pub struct Handback {
    pub store: HeedStore,
    /// The id of the journal, and the last message that this process has stored in it.
    pub journal: String,
    pub confirmed: Link,
}

/// Why a turn has no confirmation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NotConfirmed {
    Lost(Lost),
    /// The process ends, and the journal does not respond.
    Abandoned,
}

impl Ownership {
    pub(super) fn new(replica: Replica, owner: Owner) -> (Self, oneshot::Receiver<Handback>) {
        let (handback, receiver) = oneshot::channel();
        let ownership = Self { replica, owner, handback };
        ownership.replica.state().orders = Orders::default();
        ownership.report(Role::Owner);
        ownership.replica.hold();
        (ownership, receiver)
    }

    #[must_use]
    pub const fn position(&self) -> &Position {
        self.owner.position()
    }

    pub(crate) fn partition(&self) -> u32 {
        self.replica.name().partition
    }

    pub(crate) const fn owner(&mut self) -> &mut Owner {
        &mut self.owner
    }

    fn report(&self, role: Role) {
        self.replica.report(role, (self.owner.confirmed().seq, self.position().term));
    }

    /// When the journal has work without a turn.
    pub(crate) fn deadline(&self) -> Instant {
        self.replica.0.clock.instant_of(self.owner.deadline())
    }

    /// Waits until the journal has everything. `is_ending` says whether the process wants to end.
    pub(crate) async fn confirm(
        &mut self,
        is_ending: impl Fn() -> bool,
    ) -> Result<Confirmation, NotConfirmed> {
        let started = Instant::now();
        let before = self.owner.confirmed();

        loop {
            match self.owner.next(self.replica.now()) {
                Step::Confirmed(confirmation) => {
                    self.replica.state().confirmed_at = self.replica.now();
                    self.report_progress();
                    if self.owner.confirmed() != before {
                        telemetry::journal::confirmed(self.replica.name(), started.elapsed());
                    }
                    return Ok(confirmation);
                }
                Step::Send(request) => {
                    let response = self.replica.journal().send(request).await;
                    self.owner.on_response(self.replica.now(), response).map_err(NotConfirmed::Lost)?;
                }
                Step::WaitUntil(at) => self.replica.sleep_until(at).await,
            }

            self.report_progress();
            if started.elapsed() >= LAST_WAIT && is_ending() {
                return Err(NotConfirmed::Abandoned);
            }
        }
    }

    fn report_progress(&self) {
        let mut state = self.replica.state();
        state.is_full = self.owner.is_full();
        state.can_split = self.owner.can_split(self.replica.now(), &state.replicas);
        drop(state);

        self.report(if self.owner.has_released() { Role::Absent } else { Role::Owner });
    }

    /// Begins a part of a copy or a purge, if one is due. It must be confirmed like a turn.
    pub(crate) fn maintain(&mut self, store: &mut impl Store) -> Result<(), StoreError> {
        let now = self.replica.now();
        if now < self.owner.deadline() {
            return Ok(());
        }

        // The copy of the replicas keeps the lock free while the store is read.
        let replicas = self.replica.state().replicas.clone();
        self.owner.maintain(now, &replicas, &store.begin()?)
    }

    pub(crate) fn take_end_of_split(&self) -> bool {
        std::mem::take(&mut self.replica.state().orders.end_split)
    }

    /// Begins the split that was ordered, if it is still possible. It must be confirmed like a turn.
    pub(crate) fn split(&mut self, store: &mut impl Store) -> Result<Option<Child>, Halt> {
        let ordered = self.replica.state().orders.split.take();
        let Some(child) = ordered.filter(|_| self.replica.can_split()) else { return Ok(None) };
        let Some((of_parent, split)) = divide(self.partition(), &child, &store.begin()?)? else {
            return Ok(None);
        };

        self.owner.split(of_parent, &split, store)?;
        Ok(Some(child))
    }

    pub(crate) fn needs_save(&self) -> bool {
        self.owner.needs_save(self.replica.now())
    }

    /// Adds the position to the open transaction. Returns `false` if that must not be committed.
    pub(crate) fn write_position(&mut self, store: &mut impl Store) -> Result<bool, StoreError> {
        let mut batch = WriteBatch::default();
        if !self.owner.stage_position(self.replica.now(), &mut batch) {
            return Ok(false);
        }

        let mut txn = store.begin()?;
        txn.apply(&batch)?;
        txn.commit().map(|()| true)
    }

    /// Keeps the partition although its machine has halted: the next owner would halt too.
    pub(crate) fn keep(self) {
        self.replica.hold();
    }

    pub(crate) fn hand_back(self, store: HeedStore) {
        self.report(Role::Absent);

        let handback =
            Handback { store, journal: self.position().journal.clone(), confirmed: self.owner.confirmed() };
        // An error means that the process ends.
        drop(self.handback.send(handback));
    }
}
