//! Runs the machine of a partition, with one thread, one store and one driver.
//!
//! ```text
//!   inputs ─► bounded channel ─► [ wait for input or deadline ─► turn (one commit) ─► perform released effects ] ─► …
//!                                         ▲                           │ halt
//!                                         └──── recover from store ◄──┤ recoverable
//!                                                    stop, not ready ◄┘ fenced, corrupt, broken
//! ```
//!
//! The thread has a current-thread runtime, but uses it only to wait. The turn itself is synchronous. An [`Edge`] performs
//! the released effects on the shared runtime of the process, and sends their results back as inputs through the channel.
//!
//! Between turns the store's [`Writer`] can be ahead of what readers see. A checkpoint makes the new rows visible: when a
//! reader waits, when the partition is idle, and when the machine stops.
//!
//! A panic on the thread is a bug in our code or in a native program, and would probably happen again after a restart. So
//! the partition stays halted and reports the reason, as for any other error that needs manual action.

mod backlog;
mod edge;
mod held;
mod metered;
mod orders;
mod status;
mod sweeping;
#[cfg(test)]
mod tests;

use crate::telemetry::{self, attention};
use backlog::Backlog;
use cloudlysis_core::drain::{Remaining, Report};
use cloudlysis_core::driver::RECOVER_PAUSE_MS;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::{Checks, Driver, Halt, InjectedFaults, Machine, MarkCounts, Mono, Now, StoreFault};
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::store::{Commits, HeedStore, Statistics, Writer};
use cloudlysis_io_nats::worker::Worker;
pub use edge::Edge;
use futures_util::FutureExt;
use held::HeldRequests;
use metered::Metered;
pub use orders::{Reload, Stop};
pub use status::Status;
use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};
use sweeping::Sweeping;
use tokio::sync::{mpsc, oneshot, watch};

/// Capacity of the input channel. Every sender has its own limit; this one applies to all of them together.
pub const INPUTS_MAX: usize = 4096;
/// The interval at which metrics are updated.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(250);
/// An idle partition runs a checkpoint after this time, so that readers see the new rows.
const IDLE_MAX: Duration = Duration::from_millis(5);
/// Pause before the machine is recovered, so that a store that fails repeatedly is not overloaded.
const RECOVER_PAUSE: Duration = Duration::from_millis(RECOVER_PAUSE_MS);
/// The fault of a store is reported for this time after the recovery, if nothing is stored in the meantime.
const FAULT_SHOWN: Duration = Duration::from_secs(10);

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
    pub commits: Commits,
    /// Creates the configuration of the machine at every recovery.
    pub config: C,
    /// Tenants whose rows are removed. A reload can add more.
    pub erased: watch::Receiver<Erased>,
}

/// Starts a partition. The caller creates the channel, because the edge needs its sender.
///
/// # Errors
/// If the thread cannot be started.
pub fn start<M, E>(
    parts: Parts<impl Fn() -> M::Config + Send + 'static>,
    inputs: (mpsc::Sender<M::Input>, mpsc::Receiver<M::Input>),
    edge: E,
) -> std::io::Result<Partition<M::Input>>
where
    M: Machine + 'static,
    M::Input: Send + 'static,
    E: Edge<M>,
{
    let (sender, receiver) = inputs;
    let (status, status_receiver) = watch::channel(Status::starting());
    let stop = Stop::default();
    let stop_receiver = stop.0.subscribe();
    let (reloads, reload_receiver) = mpsc::channel(1);
    let Parts { name, mut store, commits, config, erased } = parts;
    telemetry::partition(name);
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let thread = Worker::spawn(format!("partition-{name}"), runtime.enable_time(), move || async move {
        let mut runner = PartitionRunner::<M, E, _> {
            name,
            commits,
            config,
            erased,
            sweeping: Sweeping::default(),
            inputs: receiver,
            status,
            stop: stop_receiver,
            reloads: reload_receiver,
            reload: None,
            replaced: None,
            held: HeldRequests::new(),
            fault: None,
            edge,
            clock: Clock::default(),
        };
        // After a panic the machine may be inconsistent. It is not used again; only the edge is told that it has stopped.
        let result = AssertUnwindSafe(runner.run(&mut store)).catch_unwind().await;
        let why = match result {
            Ok(None) => return,
            Ok(Some(halt)) => halt.to_string(),
            Err(panic) => format!("the partition's thread panicked: {}", panic_message(&*panic)),
        };
        runner.halt(&why);
        if store.is_open() {
            runner.checkpoint(&mut store.writer(commits));
        }
    })?;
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
    config: C,
    erased: watch::Receiver<Erased>,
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
    held: HeldRequests<M::Input>,
    /// Why a commit failed. Cleared when something has been stored again.
    fault: Option<String>,
    edge: E,
    clock: Clock,
}

/// Why a machine no longer runs.
enum Ended {
    /// All senders of inputs were dropped.
    Closed,
    /// The configuration was replaced.
    Reloaded,
    /// The machine must be recovered, or stays halted.
    Halted(Halt),
}

impl<M: Machine, E: Edge<M>, C: Fn() -> M::Config> PartitionRunner<M, E, C> {
    /// Recovers the machine and runs its turns, and recovers it again after an error. Returns an error that recovery cannot
    /// solve, or `None` when all senders of inputs are dropped.
    async fn run(&mut self, store: &mut HeedStore) -> Option<Halt> {
        loop {
            let checks = if cfg!(debug_assertions) { Checks::EveryTurn } else { Checks::InHandlersOnly };
            let statistics = store.statistics();
            let mut writer = store.writer(self.commits);
            let ended = match self.recover(&mut writer, checks) {
                Ok(driver) => {
                    self.previous_ended();
                    self.run_machine(driver, &mut writer, &statistics).await
                }
                Err(halt) => Ended::Halted(halt),
            };
            self.checkpoint(&mut writer);
            drop(writer);
            // A machine that halted did not drain. The dropped reload tells its caller that the old definitions stay in use.
            self.reload = None;
            match ended {
                Ended::Closed => return None,
                Ended::Reloaded => {
                    tracing::info!(partition = self.name, "recovering with other definitions")
                }
                Ended::Halted(halt) if halt.is_recoverable() => {
                    tracing::warn!(partition = self.name, %halt, "recovering from the store");
                    telemetry::partition_recovered(self.name);
                    self.report_store_fault(halt.to_string());
                    let mut is_usable = self.repair(store, &halt);
                    loop {
                        tokio::time::sleep(RECOVER_PAUSE).await;
                        if self.inputs.is_closed() {
                            return None;
                        }
                        if is_usable {
                            break;
                        }
                        is_usable = self.repair(store, &halt);
                    }
                }
                Ended::Halted(halt) => return Some(halt),
            }
        }
    }

    /// Informs the callers of the previous machine.
    fn previous_ended(&mut self) {
        let replaced = self.replaced.take();
        let has_answered_all = replaced.as_ref().is_some_and(|(_, report)| report.clean);
        if !has_answered_all {
            self.held.clear();
        }
        self.edge.recovered(has_answered_all);
        if let Some((done, report)) = replaced {
            self.held.replaced(Instant::now());
            // An error means that the caller no longer waits.
            let _ = done.send(report);
        }
    }

    /// Whether requests wait for the next machine, or until the current one is ready.
    fn holds_requests(&mut self) -> bool {
        let is_ready = self.status.borrow().not_ready.is_empty();
        let is_starting = self.held.wait_for_start(is_ready, Instant::now());
        self.stop.borrow().is_none() && (self.reload.is_some() || is_starting)
    }

    /// Recovers the machine, without the rows of erased tenants.
    fn recover(&mut self, writer: &mut Writer<'_>, checks: Checks) -> Result<Driver<M>, Halt> {
        let (erased, now) = (self.erased.borrow().clone(), self.now().wall);
        self.sweeping = Sweeping::begin(&erased, now, &mut self.metered(writer))?;
        let driver =
            Driver::recover((self.config)(), &mut self.metered(writer), checks, InjectedFaults::NONE)?;
        Ok(driver.measured_by(metered::elapsed_ns))
    }

    /// Removes more rows of erased tenants.
    fn sweep(&mut self, writer: &mut Writer<'_>) -> Result<(), Halt> {
        let now = self.now().wall;
        let mut sweeping = std::mem::take(&mut self.sweeping);
        let is_finished = sweeping.continue_sweep(now, &mut self.metered(writer))?;
        self.sweeping = sweeping;
        if is_finished {
            writer.remove_copies()?;
            tracing::info!(partition = self.name, "all rows of erased tenants were removed");
        }
        Ok(())
    }

    /// Publishes that the store cannot be written.
    fn report_store_fault(&mut self, fault: String) {
        self.fault = Some(fault);
        self.status.send_modify(|status| status.store_fault.clone_from(&self.fault));
    }

    /// Tries to make the store usable again after an error. Returns `false` if it is not usable yet.
    fn repair(&mut self, store: &mut HeedStore, halt: &Halt) -> bool {
        match halt {
            Halt::Store(StoreFault::Full) => match store.grow() {
                Ok(true) => {}
                Ok(false) => {
                    tracing::error!(partition = self.name, "the store is full and at its maximum size")
                }
                Err(error) => tracing::error!(partition = self.name, %error, "the store cannot grow"),
            },
            Halt::Store(StoreFault::Io | StoreFault::CommitUnknown) => {
                if let Err(error) = store.reopen() {
                    tracing::error!(partition = self.name, %error, "cannot reopen the store; will retry");
                    self.report_store_fault(error.to_string());
                }
            }
            Halt::Store(StoreFault::DiskFull) | Halt::Corrupt { .. } | Halt::Broken(_) | Halt::Fenced(_) => {}
        }
        store.is_open()
    }

    /// Runs a checkpoint, so that the committed rows are visible to readers, and to an earlier release that opens the
    /// directory.
    fn checkpoint(&self, writer: &mut Writer<'_>) {
        if let Err(fault) = metered::checkpoint(self.name, writer) {
            tracing::warn!(partition = self.name, %fault, "the checkpoint failed; committed rows stay in the journal");
        }
    }

    /// Stops permanently and publishes the reason. Later inputs are refused, and the callers of earlier ones no longer wait.
    fn halt(&mut self, why: &str) {
        self.inputs.close();
        while self.inputs.try_recv().is_ok() {}
        tracing::error!(partition = self.name, why, "stopped");
        self.status.send_modify(|status| {
            status.halted = Some(why.to_owned());
            status.not_ready = vec![format!("halted: {why}")];
        });
        self.edge.recovered(false);
        self.reload = None;
        self.replaced = None;
    }

    async fn run_machine(
        &mut self,
        mut driver: Driver<M>,
        store: &mut Writer<'_>,
        statistics: &Statistics,
    ) -> Ended {
        let mut reported_marks = MarkCounts::default();
        let ended = self.run_turns(&mut driver, &mut reported_marks, store, statistics).await;
        self.report_marks(&driver, &mut reported_marks);
        ended
    }

    fn report_marks(&self, driver: &Driver<M>, reported: &mut MarkCounts) {
        telemetry::marks(self.name, driver.marks());
        attention::needs_manual_action(self.name, reported, driver.marks());
        reported.clone_from(driver.marks());
    }

    async fn run_turns(
        &mut self,
        driver: &mut Driver<M>,
        reported_marks: &mut MarkCounts,
        store: &mut Writer<'_>,
        statistics: &Statistics,
    ) -> Ended {
        let (mut inputs, mut backlog) = (Vec::with_capacity(E::TURN_INPUTS_MAX), Backlog::new());
        let mut told_to_stop = false;
        let (stored, recovered) = (statistics.stored(), Instant::now());
        let mut observed_at = Instant::now().checked_sub(OBSERVE_INTERVAL).unwrap_or_else(Instant::now);
        loop {
            if observed_at.elapsed() >= OBSERVE_INTERVAL {
                observed_at = Instant::now();
                self.edge.observe(driver.machine(), statistics);
                self.report_marks(driver, reported_marks);
            }
            let is_idle = told_to_stop && self.reload.is_some() && self.edge.is_idle(driver.machine());
            let idle = Report { clean: true, left: Remaining::default() };
            let drained = self.edge.drained().or(is_idle.then_some(idle));
            if let Some((report, reload)) = drained.zip(self.reload.take_if(|_| drained.is_some())) {
                (reload.swap)();
                self.replaced = Some((reload.done, report));
                return Ended::Reloaded;
            }
            // A recovery does not prove that the store works: it writes only one row, which may fit although the failed
            // write does not, or may fit only into the journal.
            if self.fault.is_some() && (statistics.stored() > stored || recovered.elapsed() >= FAULT_SHOWN) {
                self.fault = None;
            }
            self.publish_status(driver, drained);
            if !self.holds_requests() {
                self.held.release(&mut backlog);
            }
            if store.has_waiting_reader()
                && let Err(fault) = metered::checkpoint(self.name, store)
            {
                return Ended::Halted(fault.into());
            }
            let wait_started = Instant::now();
            if backlog.len() > 0 {
                let capacity = E::TURN_INPUTS_MAX.saturating_sub(backlog.len());
                inputs.extend(std::iter::from_fn(|| self.inputs.try_recv().ok()).take(capacity));
            } else if !self.wait(driver, store, observed_at, &mut inputs).await {
                return Ended::Closed;
            }
            backlog.extend(&mut inputs);
            if backlog.len() == 0
                && store.has_journaled_turns()
                && wait_started.elapsed() >= IDLE_MAX
                && let Err(fault) = metered::checkpoint(self.name, store)
            {
                return Ended::Halted(fault.into());
            }
            let started = Instant::now();
            let stop = *self.stop.borrow_and_update();
            // Only one reload runs at a time; the next one waits in the channel. A drain cannot be undone: a dropped reload
            // tells its caller that it does not happen.
            if (self.reload.is_none() || stop.is_some())
                && let Ok(reload) = self.reloads.try_recv()
            {
                self.reload = self.reload.take().or(stop.is_none().then_some(reload));
            }
            if self.holds_requests() {
                self.held.hold(&mut backlog, E::is_request);
            }
            let stop = stop.or(self.reload.as_ref().map(|reload| reload.deadline));
            if !told_to_stop && let Some(deadline) = stop {
                told_to_stop = true;
                let remaining_ms = deadline.saturating_duration_since(started).as_millis();
                backlog.first(E::stopped(u64::try_from(remaining_ms).unwrap_or(u64::MAX)));
            }
            let now = self.now();
            let count = backlog.len();
            match driver.turn(&mut self.metered(store), now, backlog.turn(started)) {
                Ok(released) => {
                    telemetry::turn(self.name, count - backlog.len(), started.elapsed());
                    self.edge.committed(driver.machine(), released.into_effects());
                }
                Err(halt) => return Ended::Halted(halt),
            }
            if self.sweeping.is_unfinished()
                && let Err(halt) = self.sweep(store)
            {
                return Ended::Halted(halt);
            }
        }
    }

    fn metered<'m, S>(&self, store: &'m mut S) -> Metered<'m, S> {
        Metered { node: self.name, store }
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
        let wake = self.clock.instant_of(deadline).min(observed_at + 4 * OBSERVE_INTERVAL);
        let wake = if store.has_journaled_turns() { wake.min(Instant::now() + IDLE_MAX) } else { wake };
        let wake = if self.sweeping.is_unfinished() { Instant::now() } else { wake };
        tokio::select! {
            biased;
            received = self.inputs.recv_many(inputs, E::TURN_INPUTS_MAX) => received > 0,
            Ok(()) = self.stop.changed() => true,
            Some(reload) = self.reloads.recv(), if self.reload.is_none() => {
                self.reload = self.stop.borrow().is_none().then_some(reload);
                true
            }
            () = store.reader_waits(), if store.has_journaled_turns() => true,
            () = tokio::time::sleep_until(wake.into()) => true,
        }
    }

    fn publish_status(&mut self, driver: &Driver<M>, drained: Option<Report>) {
        let new_status = Status {
            not_ready: self.edge.not_ready(driver.machine()),
            catching_up: self.edge.catching_up(driver.machine()),
            halted: None,
            store_fault: self.fault.clone(),
            drained,
        };
        self.status.send_if_modified(|status| {
            let drained = new_status.drained.or(status.drained);
            let new_status = Status { drained, ..new_status };
            let is_changed = *status != new_status;
            *status = new_status;
            is_changed
        });
    }
}
