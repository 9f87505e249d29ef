//! The thread of a follower: performs the steps of a [`Follower`] until it has claimed the journal.
//!
//! After an error of the store it begins again from the last commit. If the journal contradicts the store, it reports that it
//! has halted, and goes on reading: an operator may repair or replace the journal.
//!
//! In a [split](cloudlysis_core::journal::split), a replica of the child follows the parent first.

use super::{Handback, Ownership, Replica};
use crate::growth::DAYS_MAX;
use crate::repair::repair_store;
use crate::status::Status;
use crate::telemetry;
use cloudlysis_core::journal::follower::{Damage, Follower, Saved, Step};
use cloudlysis_core::journal::message::DecodeError;
use cloudlysis_core::journal::owner::Owner;
use cloudlysis_core::journal::position::{Link, Position, needs_parent};
use cloudlysis_core::journal::presence::Role;
use cloudlysis_core::journal::stream::JournalName;
use cloudlysis_core::{Halt, Mono, Store};
use cloudlysis_io_nats::journal::{id_of, partition_of};
use cloudlysis_io_nats::store::{Commits, HeedStore};
use cloudlysis_io_nats::worker::Worker;
use std::io;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(1);
/// The interval at which a follower that cannot take over checks which journal it needs, in milliseconds.
const LOOK_MS: u64 = 2_000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Start {
    /// Begins the empty journal with this id.
    Begin { journal: String, has_work: bool },
    /// Follows the journal with this id. `confirmed` is the last message that this process has stored as its owner.
    Follow { journal: String, confirmed: Option<Link> },
}

/// A store that has all rows of the journal, and the right to append to it.
#[derive(Debug)]
pub struct Claimed {
    pub store: HeedStore,
    pub ownership: Ownership,
    /// Ends with an error if the partition halts or ends.
    pub handback: oneshot::Receiver<Handback>,
}

impl Replica {
    /// Follows the journal on a thread of its own, and reports to `status`. The thread ends without a result when all receivers
    /// of `status` are dropped, or when the replica is retired.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn follow(
        &self,
        store: HeedStore,
        start: Start,
        status: watch::Sender<Status>,
    ) -> io::Result<Worker<Option<Claimed>>> {
        let following = Following { replica: self.clone(), store, start, parent: None, status };
        let number = self.name().partition;
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        Worker::spawn("follower".to_owned(), runtime.enable_time(), move || {
            telemetry::partitions::labelled(number, following.run())
        })
    }
}

struct Following {
    replica: Replica,
    store: HeedStore,
    start: Start,
    /// The number of the parent and the id of its journal, while that is followed.
    parent: Option<(u32, String)>,
    status: watch::Sender<Status>,
}

/// Why a follower has ended.
enum Ended {
    Claimed(Box<Owner>),
    /// It must follow another journal.
    Redirected,
    Stopped,
}

impl Following {
    async fn run(mut self) -> Option<Claimed> {
        while self.is_needed() {
            match self.follow().await {
                Ok(Ended::Claimed(owner)) => return Some(self.into_claimed(*owner)),
                Ok(Ended::Redirected) => {}
                Ok(Ended::Stopped) => break,
                Err(halt) => {
                    tracing::error!(%halt, "the store of this standby has failed; will retry");
                    self.status.send_modify(|status| status.store_error = Some(halt.to_string()));
                    self.replica.report(Role::Absent, (0, 0));

                    repair_store("runner", &mut self.store, &halt);
                    tokio::time::sleep(PAUSE_AFTER_ERROR).await;
                }
            }
        }
        None
    }

    fn is_needed(&self) -> bool {
        !self.status.is_closed() && !self.replica.is_retired()
    }

    fn into_claimed(self, owner: Owner) -> Claimed {
        let Self { replica, store, .. } = self;
        let Position { term, last, .. } = *owner.position();
        tracing::info!(journal = %replica.name(), term, seq = last.seq, "this runner is the owner now");
        telemetry::journal::count_takeovers(replica.name(), u64::from(term > 1));

        let (ownership, handback) = Ownership::new(replica, owner);
        Claimed { store, ownership, handback }
    }

    fn new_follower(&mut self) -> Result<Follower, Halt> {
        if !self.store.is_open() {
            return Err(cloudlysis_core::StoreError::Io.into());
        }

        let now = self.replica.now();
        let position = Position::read(&self.store.begin()?)?;
        let own = |journal| self.replica.config(journal, None);
        Ok(match (self.start.clone(), self.parent.clone()) {
            (Start::Begin { journal, .. } | Start::Follow { journal, .. }, Some((_, parent))) => {
                Follower::new(now, self.replica.config(parent, Some(journal)), position, None)
            }
            (Start::Begin { journal, has_work }, None)
                if position.as_ref().is_none_or(|own| own.journal != journal) =>
            {
                Follower::begin(now, own(journal), has_work)
            }
            (Start::Begin { journal, .. }, None) => Follower::new(now, own(journal), position, None),
            (Start::Follow { journal, confirmed }, None) => {
                Follower::new(now, own(journal), position, confirmed)
            }
        })
    }

    async fn follow(&mut self) -> Result<Ended, Halt> {
        let mut follower = self.new_follower()?;
        let own = self.replica.journal();
        let journal =
            self.parent.as_ref().map_or_else(|| own.clone(), |(parent, _)| own.of_partition(*parent));
        let mut look_at = Mono::ZERO;

        while self.is_needed() {
            let now = self.replica.now();
            let may_be_wrong = self.parent.is_some() || !follower.is_complete() || follower.is_contradicted();
            if may_be_wrong && now >= look_at {
                look_at = now.plus_ms(LOOK_MS);
                if self.redirect().await? {
                    return Ok(Ended::Redirected);
                }
            }

            let step = follower.next(self.replica.now(), &self.replica.state().replicas);
            match step {
                Step::Send(request) => {
                    let response = journal.send(request).await;
                    follower.on_response(self.replica.now(), response);
                }
                Step::WaitUntil(at) => self.replica.sleep_until(at).await,
                Step::Clear => self.store.clear()?,
                Step::Save => {
                    if self.save(&mut follower)? == Saved::Child {
                        self.parent = None;
                        return Ok(Ended::Redirected);
                    }
                }
                Step::Claimed(owner) => {
                    self.store.read_store_id()?;
                    return Ok(Ended::Claimed(owner));
                }
            }
            self.report(&follower);

            if self.store.is_rewrite_due() {
                self.store.continue_rewrite()?;
            }
        }
        Ok(Ended::Stopped)
    }

    fn save(&mut self, follower: &mut Follower) -> Result<Saved, Halt> {
        let saved = follower.save(&mut self.store.writer(Commits::Each))?;
        if saved == Saved::Differs {
            tracing::error!(
                "the store of this standby differs from the owner's, so it is loaded again: check both disks"
            );
        }

        // The store limit and the size of the disk apply to a standby too.
        telemetry::storage("runner", self.store.statistics().usage(), DAYS_MAX);
        self.status.send_if_modified(|status| status.store_error.take().is_some());
        Ok(saved)
    }

    /// Asks the broker which journal the store needs: its own, a replacement, or that of its parent. Returns whether that is
    /// another one than before.
    async fn redirect(&mut self) -> Result<bool, Halt> {
        let own = self.replica.journal();
        let Ok(Some(info)) = own.describe().await else { return Ok(false) };
        let position = Position::read(&self.store.begin()?)?;

        let mut parent = None;
        if let Some(number) =
            partition_of(&info).splits_from().filter(|_| needs_parent(position.as_ref(), id_of(&info)))
        {
            let Ok(Some(info)) = own.of_partition(number).describe().await else { return Ok(false) };
            parent = Some((number, id_of(&info).to_owned()));
        }

        let (Start::Begin { journal, .. } | Start::Follow { journal, .. }) = &self.start;
        let is_changed = journal != id_of(&info) || parent != self.parent;
        if is_changed {
            self.start = Start::Follow { journal: id_of(&info).to_owned(), confirmed: None };
            self.parent = parent;
        }
        Ok(is_changed)
    }

    fn report(&self, follower: &Follower) {
        let now = self.replica.now();
        let role = follower.role(now);
        self.replica.report(role, follower.progress());

        let own = self.replica.name();
        let name =
            self.parent.as_ref().map_or(own, |(partition, _)| JournalName { partition: *partition, ..own });
        let halted =
            follower.damage(now).map(|damage| format!("journal {name} {damage}: {}", advice(damage)));
        let reason = match (&halted, role) {
            (Some(why), _) => Some(crate::status::halt_reason(why)),
            (None, Role::Standby | Role::Owner) => None,
            (None, _) if follower.is_complete() => Some(format!("loading: it is behind {name}")),
            (None, _) => Some(format!("loading: it has not read a whole copy in {name} yet")),
        };

        self.status.send_if_modified(|status| {
            if let Some(why) = halted.as_ref().filter(|_| status.halted != halted) {
                tracing::error!(why, "this standby has halted");
            }

            let new = Status { not_ready: Vec::from_iter(reason), halted, ..status.clone() };
            std::mem::replace(status, new) != *status
        });
    }
}

const fn advice(damage: Damage) -> &'static str {
    match damage {
        Damage::Unreadable { error: DecodeError::LaterFormat(_), .. } => "upgrade this runner",
        Damage::BegunElsewhere => "move this data directory away, and start the runner again",
        Damage::Gone | Damage::Missing { .. } | Damage::Replaced { .. } | Damage::Unreadable { .. } => {
            "keep all data directories, and see docs/operations/recovery.md"
        }
    }
}
