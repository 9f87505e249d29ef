//! The adapter of a machine: it connects the machine with real I/O.

use cloudlysis_core::drain::Report;
use cloudlysis_core::{Machine, Now, ReadTxn};
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::store::Usage;
use cloudlysis_io_nats::task;
use tokio::runtime::Handle;
use tokio::sync::mpsc::WeakSender;

/// Performs the outputs of a machine, and reports its state.
pub trait Adapter<M: Machine>: Send + 'static {
    /// The most inputs of one turn, if they are fast.
    const TURN_INPUTS_MAX: usize = cloudlysis_core::driver::TURN_INPUTS_MAX;

    fn clock() -> Clock {
        Clock::default()
    }

    /// Called when the outputs of the turn at this time were performed. All rows of `txn` are durable.
    fn after_turn(&mut self, _machine: &M, _now: Now, _txn: &dyn ReadTxn) {}

    /// Performs the outputs of a turn.
    fn committed(&mut self, _machine: &M, outputs: Vec<M::Output>) {
        outputs.into_iter().for_each(|output| self.perform(output));
    }

    /// Performs a released output, and sends its result back as an input.
    fn perform(&mut self, output: M::Output);

    /// Whether a caller waits for the response to this input. While a machine is replaced, such inputs wait for the next one.
    fn is_request(input: &M::Input) -> bool;

    /// Called when the machine was recovered, or has halted. Callers that wait for the previous machine get no reply. If it
    /// has answered all its requests, the remaining callers wait for the next machine.
    fn recovered(&mut self, has_responded_to_all: bool);

    /// Updates metrics. Called periodically.
    fn observe(&self, machine: &M, now: Now, store: Usage);

    /// The size at which the store stops growing, if the machine keeps it there.
    fn store_bytes_max(&self) -> Option<u64> {
        None
    }

    /// The reasons why the machine does not accept work.
    fn not_ready(&self, machine: &M) -> Vec<String>;

    /// The parts of its work that the machine cannot do yet although it is ready, with reasons.
    fn catching_up(&self, _machine: &M) -> Vec<String> {
        Vec::new()
    }

    /// Creates the input that starts a drain.
    fn stopped(deadline_ms: u64) -> M::Input;

    /// Whether every request of the machine has its response. Then another machine can replace it, although the drain also
    /// waits for stored entries that cannot be delivered at the moment.
    fn is_idle(&self, machine: &M) -> bool;

    /// Returns the report of a finished drain, once.
    fn drained(&mut self) -> Option<Report>;
}

/// Runs `work` in a task, and sends its result to the partition as an input.
pub fn spawn_and_report<I: Send + 'static>(
    runtime: &Handle,
    inputs: &WeakSender<I>,
    work: impl Future<Output = I> + Send + 'static,
) {
    let inputs = inputs.clone();
    // Otherwise the task has room for the future twice, and is copied several times.
    let work = Box::pin(work);

    task::spawn_on(runtime, async move {
        let input = work.await;
        if let Some(inputs) = inputs.upgrade() {
            // An error means that the partition has stopped.
            drop(inputs.send(input).await);
        }
    });
}
