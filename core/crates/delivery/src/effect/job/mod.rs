//! Jobs: effects that workers take, instead of calls that the runner makes.
//!
//! ```text
//! command ─► waits for a slot ─► queued ── take ─► leased ── complete, or fail for good ─► Settled
//!                                  ▲                 │ ▲ heartbeat
//!                                  └─── backoff ◄────┤ fail, no heartbeat, or timeout
//!                                                    └─ no attempts or no time left, or at most once ─► NeedsAttention
//!
//! cancel: leased ─► its heartbeats say so, and it is not retried     otherwise ─► Settled as failed
//! ```
//!
//! A job has a ledger row like every effect, and a lease is one attempt. An attempt that ends without a result may have
//! done some work, so it counts as ambiguous.
//!
//! Only a job whose effect has `at_once` waits for a slot (`slots`). With a rate, a take can find no job although some are
//! queued (`rates`). Jobs wait in the order of their [`Rank`].
//!
//! Leases are durable, and their times are those of the wall clock. So a job continues when its runner is restarted or
//! replaced. No heartbeat arrives in that time; therefore each lease gets one more period when the runner resumes, also
//! after a slow commit.
//!
//! Durable: `job` (see `index`). Derived on recovery: the numbers of open and of waiting jobs. Lost on purpose: whose turn
//! it is among the tenants. No job is in memory, so jobs without workers delay nothing else.
//!
//! - INV-EFF-18: only the current lease can extend or end a job.
//! - INV-EFF-19: no worker gets a job after it was cancelled.
//!
//! Limit: one tick handles [`RESULTS_MAX`] jobs that are due.

mod index;
mod rank;
mod rates;
mod requests;
mod slots;
mod status;

pub(super) use index::scan_open;
pub use index::{check_entry, has_slots, is_due_key};
pub use rank::Rank;
pub use requests::{JobRefusal, JobRequest, JobResponse, PROGRESS_BYTES_MAX, Report, TakenJob};
pub use slots::{Slot, slot_holder};
pub use status::{JobStatus, WaitingJobs};

use super::attempt::{OUT_OF_ATTEMPTS, OUT_OF_TIME};
use super::ledger::Phase;
use super::open_effects::Entry;
use super::registry::{faults, marks};
use super::{Effects, Output, RESULTS_MAX, keys};
use cloudlysis_machine::backoff::full_jitter_ms;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::envelope::EffectOutcome;
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use cloudlysis_manifest::manifest::{Delivery, EffectDef, Worker};
use cloudlysis_manifest::program::Gas;
use index::Line;
use rank::Arrivals;
use rates::Rates;
use serde::{Deserialize, Serialize};
use serde_json::json;
use slots::PendingGroups;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// The wall clock is read again after this time, because it may have been set.
const SLEEP_MS_MAX: u64 = 60_000;

/// A commit that takes this long counts as an outage. It is the shortest `heartbeat`.
const OUTAGE_MS_MIN: u64 = 1_000;

/// Reason for manual action: the time limit ended in the queue.
const NOT_TAKEN: &str = "its time limit is over: no worker took it";

/// The same for a job that has waited for a slot.
const NO_SLOT: &str = "its time limit is over: other jobs of its key had all slots";

/// Where an open job is in the index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JobPlace {
    /// When its lease, its backoff or its time limit ends.
    pub due: Wall,
    /// Set while it waits for a slot or for a worker. Earlier releases have stored a time here, which is a lower number.
    #[serde(rename = "queued_at", default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<Rank>,
}

/// The right of one worker to do a job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Lease {
    /// Random, so that it is also unique after a store was restored.
    pub id: String,
    /// The name that the worker has given.
    pub worker: String,
    pub since: Wall,
    pub heartbeat_ms: u64,
    pub timeout_ms: u64,
    /// How the worker has ended it. The same report can be repeated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reported: Option<EffectOutcome>,
}

impl Lease {
    const fn ends_at(&self) -> Wall {
        after(self.since, self.timeout_ms)
    }

    /// When it ends if no heartbeat follows the one at this time.
    fn due_after(&self, heartbeat: Wall) -> Wall {
        after(heartbeat, self.heartbeat_ms).min(self.ends_at())
    }
}

/// Where workers can find a job now.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum JobsQueued {
    In {
        effect: Name,
        tenant: TenantId,
    },
    /// The runner has resumed, and any queue may have jobs.
    Anywhere,
}

/// What [`Effects`] keeps in memory for all jobs.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Jobs {
    /// Derived: the number of jobs in the index.
    open: u64,
    /// Derived: the number of jobs that wait, by effect.
    lengths: BTreeMap<(Name, Line), u64>,
    arrivals: Arrivals,
    pending_groups: PendingGroups,
    pub(super) rates: Rates,
    /// No job is due before this time.
    wake_at: Option<Mono>,
    /// The end of the last time in which heartbeats could not arrive. `None` until the next tick has read the clock.
    resumed_at: Option<Wall>,
    /// A changed manifest may have left a queue whose effect has no `worker`.
    may_have_orphans: bool,
    /// By effect, the tenant whose job was taken last.
    last_tenants: BTreeMap<Name, TenantId>,
    queued: BTreeSet<JobsQueued>,
}

impl Jobs {
    pub(super) fn recover(faults: InjectedFaults, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let mut open = 0;
        scan_open(txn, &mut |_, _| {
            open += 1;
            Ok(ControlFlow::Continue(()))
        })?;

        let mut jobs = Self {
            open,
            lengths: index::lengths(txn)?,
            arrivals: Arrivals::recover(txn)?,
            pending_groups: PendingGroups::recover(faults, txn)?,
            rates: Rates::default(),
            wake_at: None,
            resumed_at: Some(Wall::from_ms(0)),
            may_have_orphans: open > 0,
            last_tenants: BTreeMap::new(),
            queued: BTreeSet::new(),
        };
        jobs.resume();
        Ok(jobs)
    }

    /// Workers could not be served until now. The next tick gives each lease one more period, and wakes the workers.
    pub(super) const fn resume(&mut self) {
        if self.open > 0 {
            self.resumed_at = None;
            self.wake_at = Some(Mono::ZERO);
        }
    }

    pub(super) const fn was_blocked(&mut self, ms: u64) {
        if ms >= OUTAGE_MS_MIN {
            self.resume();
        }
    }

    pub(super) const fn open(&self) -> u64 {
        self.open
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        if self.may_have_orphans || !self.pending_groups.is_empty() { Some(Mono::ZERO) } else { self.wake_at }
    }

    fn length(&self, effect: &Name, line: Line) -> u64 {
        self.lengths.get(&(effect.clone(), line)).copied().unwrap_or(0)
    }

    fn expect(&mut self, now: Now, due: Wall) {
        let at = now.mono.plus_ms(due.ms_since(now.wall).min(SLEEP_MS_MAX));
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }
}

const fn after(time: Wall, ms: u64) -> Wall {
    Wall::from_ms(time.as_ms().saturating_add(ms))
}

impl Entry {
    fn is_cancelled(&self) -> bool {
        self.row.call.as_ref().is_some_and(|call| call.is_cancelled)
    }
}

impl Effects {
    #[must_use]
    pub const fn open_jobs(&self) -> u64 {
        self.jobs.open()
    }

    /// When the first lease, pause or time limit of a job ends, and the status of that job.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn next_job(txn: &dyn ReadTxn) -> Result<Option<(Wall, JobStatus)>, Halt> {
        let (mut first, _) = index::due(txn, Wall::MAX, 1)?;
        Ok(first.pop().and_then(|entry| Some((entry.row.job?.due, entry.row.job_status()?))))
    }

    /// The queues that have got jobs since the last call.
    pub fn take_queued(&mut self) -> BTreeSet<JobsQueued> {
        std::mem::take(&mut self.jobs.queued)
    }

    /// The current section `worker` of an effect.
    fn worker_of(&self, effect: &Name) -> Option<&Worker> {
        self.config.definitions.get(effect)?.worker()
    }

    /// Adds a job to the end of its queue, or lets it wait for a slot. It is due when its time limit ends.
    pub(super) fn queue_job<I>(&mut self, now: Now, mut entry: Entry, cx: &mut Cx<'_, I, Output>) {
        let Some(definition) = self.definition_of(&entry.row).cloned() else { return };
        entry.row.set_definition(&definition);
        let due = after(now.wall, entry.row.remaining_ms(now.wall, definition.retry));

        self.remove_job(&mut entry, cx);
        entry.row.phase = Phase::Open;
        if entry.is_cancelled() {
            return self.place_job(now, &mut entry, JobPlace { due: now.wall, rank: None }, cx);
        }

        if let Err(reason) = self.compute_order(&mut entry, &definition) {
            cx.mark(marks::EFFECT_NEEDS_ATTENTION);
            self.release_slot(&mut entry);
            return self.park(entry, &reason, cx);
        }
        self.join_line(now, entry, due, cx);
    }

    /// Gives a job its head start, and the key of its slot if it needs one. The error is the reason for parking it.
    ///
    /// The expressions are those of its own definition, for which the payload was written. The limit is the current one.
    fn compute_order(&self, entry: &mut Entry, definition: &EffectDef) -> Result<(), String> {
        let Some(worker) = definition.worker() else { return Ok(()) };
        let is_limited = self.worker_of(&entry.row.effect).is_some_and(|current| current.at_once.is_some());
        let command = if worker.reads_command() { entry.command() } else { json!(null) };
        let Some(call) = &mut entry.row.call else { return Ok(()) };

        let mut gas = Gas::new(self.config.gas_max);
        let hides_values = definition.hides_values;
        call.head_start_ms = worker.head_start_ms(&command, &mut gas).map_err(|error| {
            format!("its head start cannot be computed: {}", error.describe(hides_values))
        })?;

        if is_limited && call.slot.is_none() {
            let key = worker
                .key(&command, &mut gas)
                .map_err(|error| format!("its key cannot be computed: {}", error.describe(hides_values)))?;
            call.slot = Some(Box::new(Slot::wanted_for(&key)));
        }
        Ok(())
    }

    /// Places a job that is in no index behind those that wait for the same thing, less its head start.
    fn join_line<I>(&mut self, now: Now, mut entry: Entry, due: Wall, cx: &mut Cx<'_, I, Output>) {
        let head_start_ms = entry.row.call.as_ref().map_or(0, |call| call.head_start_ms);
        let rank = self.jobs.arrivals.next(now.wall, self.jobs.open > 0, cx).ahead_by(head_start_ms);
        self.place_job(now, &mut entry, JobPlace { due, rank: Some(rank) }, cx);

        if entry.row.line() == Some(Line::Slots) {
            self.jobs.pending_groups.add(&entry);
        } else {
            self.jobs.queued.insert(JobsQueued::In { effect: entry.row.effect, tenant: entry.tenant });
        }
    }

    /// Cancels the open jobs among these effects. A job without a lease ends with the next tick.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn cancel_jobs<I>(
        &mut self,
        now: Now,
        tenant: &TenantId,
        ids: &BTreeSet<CommandId>,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<(), Halt> {
        for id in ids {
            let Some(mut entry) = Entry::read(cx.txn(), &keys::effect(tenant, id))? else { continue };
            let is_parked = matches!(entry.row.phase, Phase::NeedsAttention { .. });
            let has_worker = self
                .config
                .definitions
                .get(&entry.row.effect)
                .is_some_and(|effect| effect.worker().is_some());
            let is_job = entry.row.job.is_some() || (is_parked && has_worker);
            let Some(call) = entry.row.call.as_mut().filter(|_| is_job) else { continue };
            cx.mark(marks::JOB_CANCELLED);
            call.is_cancelled = true;

            // INV-EFF-4: a parked job stays parked. It ends when an operator retries it.
            let Some(place) = entry.row.job else {
                entry.write(cx);
                continue;
            };

            // Injected fault: a cancelled job stays in its queue.
            let stays = entry.row.phase != Phase::Open || self.config.faults.has(faults::JOB_IGNORE_CANCEL);
            let place = if stays { place } else { JobPlace { due: now.wall, rank: None } };
            self.place_job(now, &mut entry, place, cx);
        }
        Ok(())
    }

    pub(super) fn tick_jobs<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) -> Result<(), Halt> {
        for effect in self.jobs.rates.open_due(now.mono) {
            // The workers of any tenant may have been refused.
            if self.jobs.length(&effect, Line::Workers) > 0 {
                self.jobs.queued.insert(JobsQueued::Anywhere);
            }
        }

        if self.calls_paused || self.jobs.deadline().is_none_or(|at| now.mono < at) {
            return Ok(());
        }
        if self.jobs.resumed_at.is_none() {
            self.jobs.resumed_at = Some(now.wall);
            self.jobs.queued.insert(JobsQueued::Anywhere);
        }

        // A step does not see its own writes, so the orphans and the due jobs each get their own.
        if self.jobs.may_have_orphans {
            return self.reopen_orphans(now, cx);
        }

        // This changes no job that is due, and no time at which one is due.
        self.give_out_slots(now, cx)?;

        let room = RESULTS_MAX.saturating_sub(self.results.len());
        let (due, next) = index::due(cx.txn(), now.wall, room)?;
        self.jobs.wake_at = None;
        if let Some(next) = next {
            self.jobs.expect(now, next);
        }
        for entry in due {
            self.on_job_due(now, entry, cx);
        }
        Ok(())
    }

    /// Moves waiting jobs whose effect has no `worker` any more to the other open effects.
    fn reopen_orphans<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) -> Result<(), Halt> {
        let is_orphan = |effect: &Name| self.worker_of(effect).is_none();
        let orphans =
            index::waiting_where(cx.txn(), is_orphan, RESULTS_MAX.saturating_sub(self.results.len()))?;
        self.jobs.may_have_orphans = orphans.is_some();

        for entry in orphans.into_iter().flatten() {
            self.reopen_job(now, entry, cx);
        }
        Ok(())
    }

    /// The current manifest decides whether the next attempt is a job or a call.
    fn reopen_job<I>(&mut self, now: Now, mut entry: Entry, cx: &mut Cx<'_, I, Output>) {
        self.remove_job(&mut entry, cx);
        self.enqueue(now, entry, cx);
    }

    fn on_job_due<I>(&mut self, now: Now, entry: Entry, cx: &mut Cx<'_, I, Output>) {
        if entry.row.current_lease().is_some() {
            return self.on_lease_due(now, entry, cx);
        }
        if entry.is_cancelled() {
            return self.end_cancelled(now, entry, cx);
        }

        let definition = self.config.definitions.get(&entry.row.effect);
        let is_out_of_time =
            definition.is_some_and(|definition| entry.row.remaining_ms(now.wall, definition.retry) == 0);
        if is_out_of_time {
            let reason = match entry.row.line() {
                Some(Line::Slots) => NO_SLOT,
                Some(Line::Workers) => NOT_TAKEN,
                None => OUT_OF_TIME,
            };
            return self.end_out_of_time(now, entry, reason, cx);
        }
        self.reopen_job(now, entry, cx);
    }

    fn on_lease_due<I>(&mut self, now: Now, mut entry: Entry, cx: &mut Cx<'_, I, Output>) {
        let Some(lease) = entry.row.current_lease() else { return };

        let due = lease.due_after(self.jobs.resumed_at.unwrap_or(now.wall));
        if now.wall < due {
            return self.place_job(now, &mut entry, JobPlace { due, rank: None }, cx);
        }

        let why = if lease.ends_at() <= now.wall {
            format!("no result from worker `{}` within {} s", lease.worker, lease.timeout_ms / 1_000)
        } else {
            format!("no heartbeat from worker `{}` for {} s", lease.worker, lease.heartbeat_ms / 1_000)
        };
        cx.mark(marks::JOB_LEASE_LOST);
        entry.row.record_last(Some(now.wall), Some(why));
        self.retry_job(now, entry, cx);
    }

    /// An attempt has ended without a result, and may have done some work.
    fn retry_job<I>(&mut self, now: Now, mut entry: Entry, cx: &mut Cx<'_, I, Output>) {
        entry.row.phase = Phase::Open;
        entry.row.ambiguous += 1;
        if entry.is_cancelled() {
            return self.end_cancelled(now, entry, cx);
        }

        let Some(definition) = self.config.definitions.get(&entry.row.effect) else {
            return self.reopen_job(now, entry, cx);
        };
        let retry = definition.retry;
        if definition.delivery == Delivery::AtMostOnce {
            let reason = "it is an at-most-once effect, and may have been carried out";
            return self.hand_to_operator(entry, reason, cx);
        }
        let attempts = entry.row.attempts_used();
        if retry.attempts_max.is_some_and(|max| attempts >= max) {
            return self.give_up(now, entry, OUT_OF_ATTEMPTS, cx);
        }

        let seed = self.config.seed ^ entry.row.since.as_ms();
        let backoff_ms = full_jitter_ms(attempts, retry.backoff_ms, retry.backoff_ms_max, seed);
        if backoff_ms >= entry.row.remaining_ms(now.wall, retry) {
            return self.end_out_of_time(now, entry, OUT_OF_TIME, cx);
        }
        self.place_job(now, &mut entry, JobPlace { due: after(now.wall, backoff_ms), rank: None }, cx);
    }

    /// INV-EFF-9: the saga learns whether a worker may have done some of the work.
    fn end_cancelled<I>(&mut self, now: Now, mut entry: Entry, cx: &mut Cx<'_, I, Output>) {
        entry.row.in_doubt = entry.row.ambiguous > 0;
        let payload =
            json!({ "error": "cancelled", "attempts": entry.row.attempts, "last_error": entry.row.last });
        let ended = self.settle(now, entry, EffectOutcome::Failed, payload, cx);
        self.results.push(ended);
    }
}
