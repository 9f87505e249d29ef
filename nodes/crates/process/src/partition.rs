//! Runs the machine of a partition, with one thread, one store and one driver.
//!
//! ```text
//!   inputs ─► bounded channel ─► [ wait for input or deadline ─► turn (one commit) ─► perform released outputs ] ─► …
//!                                         ▲                           │ halt
//!                                         └──── recover from store ◄──┤ recoverable
//!                                                    stop, not ready ◄┘ fenced, corrupt, broken
//! ```
//!
//! The thread has a current-thread runtime, but uses it only to wait. The turn itself is synchronous. An [`Adapter`] performs
//! the released outputs on the shared runtime of the process, and sends their results back as inputs through the channel.
//!
//! Between turns the store's [`Writer`] can be ahead of what readers see. A checkpoint makes the new rows visible: when a
//! reader waits, when the partition is idle, and when the machine stops.
//!
//! A partition whose journal is in a stream also ends when it is no longer the owner. Then it hands its store back.
//!
//! A panic on the thread is a bug in our code or in a native program, and would probably happen again after a restart. So
//! the partition stays halted and reports the reason, as for any other error that needs manual action.

mod adapter;
mod backlog;
mod buffer;
mod commits;
mod metered;
mod orders;
mod sweeping;
#[cfg(test)]
mod tests;

use crate::growth::StoreGrowth;
use crate::replica::Ownership;
use crate::status::Status;
use crate::telemetry::{self, attention};
pub use adapter::{Adapter, spawn_and_report};
use backlog::Backlog;
use buffer::RequestBuffer;
use cloudlysis_core::drain::{Remaining, Report};
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::journal::owner::Lost;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::{Checks, Driver, Halt, Machine, MarkCounts, Mono, Now, Store, StoreError};
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::store::{Commits, HeedStore, Statistics, Writer};
use cloudlysis_io_nats::worker::Worker;
use futures_util::FutureExt;
pub use orders::{Reload, Stop};
use std::any::Any;
use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};
use sweeping::Sweeping;
use tokio::sync::{mpsc, oneshot, watch};

/// Capacity of the input channel. Every sender has its own limit; this one applies to all of them together.
pub const INPUTS_MAX: usize = 4096;
/// The interval at which metrics are updated.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(250);
/// The same while the partition has no inputs.
const IDLE_OBSERVE_INTERVAL: Duration = OBSERVE_INTERVAL.saturating_mul(4);
/// A partition runs a checkpoint if it has committed nothing for this time. A checkpoint writes many pages, and readers
/// request one when they need it. Only in the network simulation they cannot wait for it.
const IDLE_MAX: Duration = Duration::from_millis(if cfg!(network_simulation) { 5 } else { 1_000 });
/// The error of a store is reported for this time after the recovery, if nothing is stored in the meantime.
const STORE_ERROR_SHOWN: Duration = Duration::from_secs(10);

/// A running partition.
#[derive(Debug)]
pub struct Partition<I> {
    pub inputs: mpsc::Sender<I>,
    /// Starts a drain.
    pub stop: Stop,
    /// Restarts the machine with another configuration.
    pub reloads: mpsc::Sender<Reload>,
    pub status: watch::Receiver<Status>,
    thread: Worker<()>,
}

impl<I> Partition<I> {
    /// Waits for the thread to end. It ends when all senders of inputs are dropped.
    pub async fn join(self) {
        drop(self.inputs);
        if self.thread.join().await.is_none() {
            tracing::error!("a partition's thread panicked");
        }
    }
}

/// The parts of a new partition.
#[derive(Debug)]
pub struct Parts<C> {
    /// The name of the node in logs, metrics and the name of the thread.
    pub name: &'static str,
    pub store: HeedStore,
    pub journal: Journal,
    /// Creates the configuration of the machine at every recovery.
    pub config: C,
    /// Tenants whose rows are removed. A reload can add more.
    pub erased: watch::Receiver<Erased>,
    /// The tenants whose views have moved away. Their rows are removed too.
    pub moved_away: watch::Receiver<BTreeSet<TenantId>>,
}

/// Where the turns of a partition become durable.
#[derive(Debug)]
pub enum Journal {
    /// In the data directory.
    Local(Commits),
    /// In a stream that this process has claimed.
    Stream(Box<Ownership>),
}

/// Starts a partition. The caller creates the channel, because the adapter needs its sender.
///
/// # Errors
/// If the thread cannot be started.
pub fn start<M, E>(
    parts: Parts<impl Fn() -> M::Config + Send + 'static>,
    inputs: (mpsc::Sender<M::Input>, mpsc::Receiver<M::Input>),
    adapter: E,
) -> std::io::Result<Partition<M::Input>>
where
    M: Machine + 'static,
    M::Input: Send + 'static,
    E: Adapter<M>,
{
    let (sender, receiver) = inputs;
    let (status, status_receiver) = watch::channel(Status::starting());
    let stop = Stop::default();
    let stop_receiver = stop.0.subscribe();
    let (reloads, reload_receiver) = mpsc::channel(1);
    let Parts { name, mut store, journal, config, erased, moved_away } = parts;
    let (commits, ownership) = match journal {
        Journal::Local(commits) => (commits, None),
        Journal::Stream(ownership) => (Commits::Deferred, Some(*ownership)),
    };
    let number = ownership.as_ref().map_or(0, Ownership::partition);

    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let work = move || async move {
        telemetry::partition(name);
        let mut runner = PartitionRunner::<M, E, _> {
            name,
            commits,
            ownership,
            config,
            erased,
            moved_away,
            sweeping: Sweeping::default(),
            inputs: receiver,
            status,
            stop: stop_receiver,
            reloads: reload_receiver,
            reload: None,
            replaced: None,
            buffer: RequestBuffer::new(),
            store_error: None,
            growth: StoreGrowth::of(store.directory()),
            adapter,
            clock: E::clock(),
        };

        // After a panic the machine may be inconsistent. It is not used again; only the adapter is told that it has stopped.
        let result = AssertUnwindSafe(runner.run(&mut store)).catch_unwind().await;
        let panicked = |panic: Box<_>| format!("the partition's thread panicked: {}", panic_message(&*panic));
        let exit = result.unwrap_or_else(|panic| Exit::Halted(panicked(panic)));
        runner.exit(exit, store);
    };
    let labelled = move || telemetry::partitions::labelled(number, work());
    let thread = Worker::spawn(format!("partition-{name}"), runtime.enable_time(), labelled)?;

    Ok(Partition { inputs: sender, stop, reloads, status: status_receiver, thread })
}

/// The message of a panic.
fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let literal = panic.downcast_ref::<&str>().copied();
    literal.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("nothing")
}

struct PartitionRunner<M: Machine, E, C> {
    name: &'static str,
    commits: Commits,
    ownership: Option<Ownership>,
    config: C,
    erased: watch::Receiver<Erased>,
    moved_away: watch::Receiver<BTreeSet<TenantId>>,
    /// Removes the remaining rows of erased tenants between the turns.
    sweeping: Sweeping,
    inputs: mpsc::Receiver<M::Input>,
    status: watch::Sender<Status>,
    /// The deadline of a requested drain. A machine that is recovered during the drain is told to stop again.
    stop: watch::Receiver<Option<Instant>>,
    reloads: mpsc::Receiver<Reload>,
    /// The reload in progress. The machine drains for it.
    reload: Option<Reload>,
    /// The caller of a reload, who waits for the next machine, and the drain report of the previous one.
    replaced: Option<(oneshot::Sender<Report>, Report)>,
    buffer: RequestBuffer<M::Input>,
    /// Why a commit failed. Cleared when something has been stored again.
    store_error: Option<String>,
    growth: StoreGrowth,
    adapter: E,
    clock: Clock,
}

/// A machine, and what its loop keeps between the turns.
struct Running<M: Machine> {
    driver: Driver<M>,
    reported_marks: MarkCounts,
    backlog: Backlog<M::Input>,
    told_to_stop: bool,
    stored_at_recovery: u64,
    recovered_at: Instant,
}

impl<M: Machine> Running<M> {
    fn new(driver: Driver<M>, statistics: &Statistics) -> Self {
        Self {
            driver,
            reported_marks: MarkCounts::default(),
            backlog: Backlog::new(),
            told_to_stop: false,
            stored_at_recovery: statistics.stored(),
            recovered_at: Instant::now(),
        }
    }
}

/// Why a machine no longer runs.
enum Ended {
    /// All senders of inputs were dropped.
    Closed,
    /// The configuration was replaced.
    Reloaded,
    /// The machine must be recovered, or stays halted.
    Halted(Halt),
    /// The owner of a journal in a stream has drained, and must release it.
    Drained(Report),
    /// The journal is no longer ours.
    Deposed(Lost),
}

impl<E: Into<Halt>> From<E> for Ended {
    fn from(error: E) -> Self {
        Self::Halted(error.into())
    }
}

/// Why the thread ends.
enum Exit {
    /// The process ends, or will.
    Closed,
    /// The store can follow the journal again.
    NotOwner,
    Halted(String),
}

impl<M: Machine, E: Adapter<M>, C: Fn() -> M::Config> PartitionRunner<M, E, C> {
    /// Recovers the machine and runs its turns, and recovers it again after a reload or an error.
    async fn run(&mut self, store: &mut HeedStore) -> Exit {
        loop {
            let ended = self.run_once(store).await;

            // A machine that halted did not drain. The dropped reload tells its caller that the old definitions stay in use.
            self.reload = None;
            match ended {
                Ended::Closed => return Exit::Closed,
                Ended::Reloaded => tracing::info!(partition = self.name, "recovering with other definitions"),
                Ended::Halted(halt) if halt.is_recoverable() => {
                    tracing::warn!(partition = self.name, %halt, "recovering from the store");
                    telemetry::partition_recovered(self.name);
                    self.report_store_error(halt.to_string());

                    self.release().await;
                    if !self.repair_until_usable(store, &halt).await {
                        return Exit::Closed;
                    }
                    if self.ownership.is_some() {
                        return Exit::NotOwner;
                    }
                }
                Ended::Halted(halt) => return Exit::Halted(halt.to_string()),
                Ended::Drained(report) => {
                    self.status.send_modify(|status| status.drained = Some(report));
                    return Exit::NotOwner;
                }
                Ended::Deposed(lost) => {
                    let number = self.ownership.as_ref().map(Ownership::partition);
                    tracing::warn!(partition = number, "this runner is no longer the owner: {lost}");
                    return Exit::NotOwner;
                }
            }
        }
    }

    /// Runs one machine, and ends with a checkpoint.
    async fn run_once(&mut self, store: &mut HeedStore) -> Ended {
        let checks = if cfg!(debug_assertions) { Checks::ChangedRows } else { Checks::InHandlersOnly };
        let statistics = store.statistics();
        let mut writer = store.writer(self.commits);

        let mut ended = match self.recover(&mut writer, checks).await {
            Ok(driver) => {
                self.notify_previous_callers();
                let mut machine = Running::new(driver, &statistics);

                let ended = loop {
                    if let Err(ended) = self.run_turns(&mut machine, &mut writer, &statistics).await {
                        break ended;
                    }

                    // The writer has the file open.
                    drop(writer);
                    let started = Instant::now();
                    if let Err(error) = store.continue_rewrite() {
                        return error.into();
                    }
                    Self::report_blocked(&mut machine.driver, started);
                    writer = store.writer(self.commits);
                };
                self.report_marks(&machine.driver, &mut machine.reported_marks);
                ended
            }
            Err(ended) => ended,
        };
        match ended {
            Ended::Drained(_) => self.split_or_release(&mut writer).await,
            // An owner that has a successor can halt for reasons that are past.
            Ended::Halted(_) => ended = self.confirm().await.err().unwrap_or(ended),
            Ended::Closed | Ended::Reloaded | Ended::Deposed(_) => {}
        }

        if let Err(error) = self.checkpoint(&mut writer) {
            tracing::warn!(partition = self.name, fault = %error, "the checkpoint failed; committed rows stay in the journal");

            // The next machine would lack the turns that only a stream has.
            if self.ownership.is_some() && matches!(ended, Ended::Reloaded) {
                return error.into();
            }
        }
        ended
    }

    /// Ends the thread. Later inputs are refused.
    fn exit(mut self, exit: Exit, mut store: HeedStore) {
        self.inputs.close();
        while self.inputs.try_recv().is_ok() {}
        if let Exit::Halted(why) = &exit {
            self.publish_halt(why);
        }

        // Callers that wait for a response or for a reload get none.
        self.adapter.recovered(false);
        self.reload = None;
        self.replaced = None;

        let ownership = self.ownership.take();
        match exit {
            Exit::Closed => {}
            Exit::NotOwner => ownership.expect("only an owner ends like this").hand_back(store),
            Exit::Halted(_) => {
                ownership.into_iter().for_each(Ownership::keep);

                // Readers can still use the store of a halted partition, so they get the last committed rows.
                if store.is_open()
                    && let Err(error) = self.checkpoint(&mut store.writer(self.commits))
                {
                    tracing::warn!(partition = self.name, fault = %error, "the checkpoint of the halted partition failed");
                }
            }
        }
    }

    /// Tells the callers of the previous machine that the next one was recovered. Their requests wait for it only after a
    /// reload with a clean drain.
    fn notify_previous_callers(&mut self) {
        let replaced = self.replaced.take();
        let has_responded_to_all = replaced.as_ref().is_some_and(|(_, report)| report.clean);
        if !has_responded_to_all {
            self.buffer.clear();
        }
        self.adapter.recovered(has_responded_to_all);

        if let Some((done, report)) = replaced {
            self.buffer.replaced(Instant::now());
            // An error means that the caller no longer waits.
            let _ = done.send(report);
        }
    }

    /// Whether requests wait for the next machine, or until the current one is ready.
    fn holds_requests(&mut self) -> bool {
        let is_ready = self.status.borrow().not_ready.is_empty();
        let is_starting = self.buffer.wait_for_start(is_ready, Instant::now());

        // After a stop there is no next machine.
        let is_stopping = self.stop.borrow().is_some();
        !is_stopping && (self.reload.is_some() || is_starting)
    }

    /// Publishes why the partition has stopped permanently.
    fn publish_halt(&self, why: &str) {
        tracing::error!(partition = self.name, why, "stopped");
        self.status.send_modify(|status| {
            status.halted = Some(why.to_owned());
            status.is_switching = false;
            status.not_ready = vec![crate::status::halt_reason(why)];
        });
    }

    /// Exports the coverage marks, and logs new ones that need manual action.
    fn report_marks(&self, driver: &Driver<M>, reported: &mut MarkCounts) {
        telemetry::marks(self.name, reported, driver.marks());
        attention::needs_manual_action(self.name, reported, driver.marks());
        reported.clone_from(driver.marks());
    }

    /// The loop of one machine: it publishes the state, receives inputs, begins a requested drain, and runs a turn.
    /// Returns `Ok` after a checkpoint, if the store can continue its rewrite.
    async fn run_turns(
        &mut self,
        machine: &mut Running<M>,
        store: &mut Writer<'_>,
        statistics: &Statistics,
    ) -> Result<(), Ended> {
        let Running { driver, reported_marks, backlog, told_to_stop, stored_at_recovery, recovered_at } =
            machine;
        let mut inputs = Vec::with_capacity(E::TURN_INPUTS_MAX);

        // This time is in the past, so that the first iteration updates the metrics.
        let mut observed_at = Instant::now().checked_sub(OBSERVE_INTERVAL).unwrap_or_else(Instant::now);

        loop {
            if observed_at.elapsed() >= OBSERVE_INTERVAL {
                observed_at = Instant::now();
                self.observe(driver, statistics);
                self.report_marks(driver, reported_marks);
            }

            // When the machine has drained for a reload, it is replaced.
            let drained = self.drain_report(driver, *told_to_stop);
            if let Some(report) = drained
                && let Some(reload) = self.reload.take()
            {
                (reload.swap)();
                self.replaced = Some((reload.done, report));
                return Err(Ended::Reloaded);
            }
            if let Some(report) = drained.filter(|_| self.ownership.is_some()) {
                self.publish_status(driver, None);
                return Err(Ended::Drained(report));
            }

            // A recovery does not prove that the store works: it writes only one row, which may fit although the failed
            // write does not, or may fit only into the journal.
            if self.store_error.is_some()
                && (statistics.stored() > *stored_at_recovery || recovered_at.elapsed() >= STORE_ERROR_SHOWN)
            {
                self.store_error = None;
            }
            self.publish_status(driver, drained);

            if !self.holds_requests() {
                self.buffer.release(backlog);
            }
            self.receive(driver, store, observed_at, &mut inputs, backlog).await?;

            // A stop or a reload may have come during the wait. It applies before the received inputs.
            let started = Instant::now();
            let stop = *self.stop.borrow_and_update();
            self.accept_reload(stop.is_some());
            if self.holds_requests() {
                self.buffer.hold(backlog, E::is_request);
            }

            // A stop and a reload both drain the machine. It is told only once.
            let drain_deadline = stop.or(self.reload.as_ref().map(|reload| reload.deadline));
            if !*told_to_stop && let Some(deadline) = drain_deadline {
                *told_to_stop = true;
                let remaining_ms = deadline.saturating_duration_since(started).as_millis();
                backlog.push_front(E::stopped(u64::try_from(remaining_ms).unwrap_or(u64::MAX)));
            }

            self.turn(driver, store, backlog, started).await?;

            if store.rewrite_deadline().is_some_and(|at| at <= Instant::now()) {
                self.checkpoint_between_turns(driver, store)?;
                if !store.has_journaled_turns() {
                    return Ok(());
                }
            }
        }
    }

    /// Updates the metrics of the store and of the machine.
    fn observe(&mut self, driver: &Driver<M>, statistics: &Statistics) {
        let usage = statistics.usage();
        let now = self.now();
        let days_until_full = self.growth.days_until_full(now.wall, usage, self.adapter.store_bytes_max());
        telemetry::storage(self.name, usage, days_until_full);
        self.adapter.observe(driver.machine(), now, usage);
    }

    /// The report of a finished drain. For a reload it is enough that the machine is idle.
    fn drain_report(&mut self, driver: &Driver<M>, told_to_stop: bool) -> Option<Report> {
        let can_be_replaced = told_to_stop && self.reload.is_some() && self.adapter.is_idle(driver.machine());
        match self.adapter.drained() {
            None if can_be_replaced => Some(Report { clean: true, left: Remaining::default() }),
            report => report,
        }
    }

    /// Fills the backlog, and waits only if it is empty. Runs a checkpoint if a reader waits, or if the partition is idle.
    async fn receive(
        &mut self,
        driver: &mut Driver<M>,
        store: &mut Writer<'_>,
        observed_at: Instant,
        inputs: &mut Vec<M::Input>,
        backlog: &mut Backlog<M::Input>,
    ) -> Result<(), Ended> {
        if store.has_waiting_reader() {
            self.checkpoint_between_turns(driver, store)?;
        }

        if backlog.len() > 0 {
            let capacity = E::TURN_INPUTS_MAX.saturating_sub(backlog.len());
            inputs.extend(std::iter::from_fn(|| self.inputs.try_recv().ok()).take(capacity));
        } else if !self.wait(driver, store, observed_at, inputs).await {
            return Err(Ended::Closed);
        }
        backlog.extend(inputs);

        if backlog.len() == 0 && store.journaled_at().is_some_and(|at| at.elapsed() >= IDLE_MAX) {
            self.checkpoint_between_turns(driver, store)?;
        }
        Ok(())
    }

    /// Makes the journaled turns visible to readers, and tells the machine how long that has blocked its inputs.
    fn checkpoint_between_turns(
        &mut self,
        driver: &mut Driver<M>,
        store: &mut Writer<'_>,
    ) -> Result<(), StoreError> {
        let started = Instant::now();
        self.checkpoint(store)?;
        Self::report_blocked(driver, started);
        Ok(())
    }

    /// Tells the machine that no input could be received since this time.
    fn report_blocked(driver: &mut Driver<M>, since: Instant) {
        driver.was_blocked(u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX));
    }

    /// Takes the next reload. Only one runs at a time; the next one waits in the channel.
    fn accept_reload(&mut self, is_stopping: bool) {
        if is_stopping {
            // A drain cannot be undone: a dropped reload tells its caller that it does not happen.
            drop(self.reloads.try_recv());
        } else if self.reload.is_none() {
            self.reload = self.reloads.try_recv().ok();
        }
    }

    /// Runs one turn with inputs of the backlog, and performs its outputs. Then removes more rows of erased tenants.
    async fn turn(
        &mut self,
        driver: &mut Driver<M>,
        store: &mut Writer<'_>,
        backlog: &mut Backlog<M::Input>,
        started: Instant,
    ) -> Result<(), Ended> {
        let now = self.now();
        let waiting = backlog.len();
        let released = self.commit(store, |store| driver.turn(store, now, backlog.turn(started))).await?;
        telemetry::turn(self.name, waiting - backlog.len(), started.elapsed());
        self.adapter.committed(driver.machine(), released.into_outputs());
        self.adapter.after_turn(driver.machine(), now, &store.begin()?);

        if self.sweeping.is_unfinished() {
            self.sweep(store).await?;
        }
        self.maintain_journal(store).await?;
        Self::report_blocked(driver, started);
        Ok(())
    }

    fn now(&self) -> Now {
        self.clock.now()
    }

    /// Waits for inputs, a stop, a reload, a reader, the deadline of the machine, or the next update of metrics. Returns
    /// `false` when all senders of inputs are dropped.
    async fn wait(
        &mut self,
        driver: &Driver<M>,
        store: &Writer<'_>,
        observed_at: Instant,
        inputs: &mut Vec<M::Input>,
    ) -> bool {
        let deadline = driver.deadline().map_or(Mono::from_ns(u64::MAX), |(at, _)| at);
        let mut wake = self.clock.instant_of(deadline).min(observed_at + IDLE_OBSERVE_INTERVAL);
        if let Some(ownership) = &self.ownership {
            wake = wake.min(ownership.deadline());
        }
        if let Some(rewrite) = store.rewrite_deadline() {
            wake = wake.min(rewrite);
        }
        if self.sweeping.is_unfinished() {
            // Rows of erased tenants are removed after turns, so the next turn must not wait.
            wake = Instant::now();
        } else if let Some(journaled_at) = store.journaled_at() {
            // If no input comes until then, a checkpoint makes these turns visible.
            wake = wake.min(journaled_at + IDLE_MAX);
        }

        tokio::select! {
            biased;
            // `recv_many` returns 0 only if the channel is closed and empty.
            received = self.inputs.recv_many(inputs, E::TURN_INPUTS_MAX) => received > 0,
            Ok(()) = self.stop.changed() => true,
            Some(reload) = self.reloads.recv(), if self.reload.is_none() => {
                // During a stop the reload is dropped, which tells its caller that it does not happen.
                let is_stopping = self.stop.borrow().is_some();
                if !is_stopping {
                    self.reload = Some(reload);
                }
                true
            }
            () = store.reader_waits(), if store.has_journaled_turns() => true,
            () = tokio::time::sleep_until(wake.into()) => true,
        }
    }

    /// Updates the status, and wakes its receivers only if it has changed. `drained` is the report of a finished drain.
    fn publish_status(&mut self, driver: &Driver<M>, drained: Option<Report>) {
        let is_replaced = self.stop.borrow().is_none() && (self.reload.is_some() || self.buffer.is_waiting());
        let new_status = Status {
            not_ready: self.adapter.not_ready(driver.machine()),
            catching_up: self.adapter.catching_up(driver.machine()),
            is_switching: is_replaced && self.status.borrow().accepts_work(),
            halted: None,
            store_error: self.store_error.clone(),
            drained,
        };
        self.status.send_if_modified(|status| {
            // The adapter reports a drain only once, so an earlier report is kept.
            let drained = new_status.drained.or(status.drained);
            let new_status = Status { drained, ..new_status };
            let is_changed = *status != new_status;
            *status = new_status;
            is_changed
        });
    }
}
