//! Runs a future on a thread of its own, with a runtime of its own. Partitions and the broker need one, because their
//! commits block.
//!
//! The network simulation has only one thread. There (`--cfg network_simulation`) a worker is a task of the simulated host.

use std::io;
#[cfg(not(network_simulation))]
use std::thread::JoinHandle;
use tokio::runtime::Builder;
#[cfg(network_simulation)]
use tokio::task::JoinHandle;

/// A running future. It continues if this handle is dropped.
#[derive(Debug)]
pub struct Worker<T>(JoinHandle<Option<T>>);

impl<T: Send + 'static> Worker<T> {
    /// Starts a thread that calls `work` and runs its future, which need not be `Send`.
    ///
    /// # Errors
    /// If the operating system refuses the thread or the runtime.
    #[cfg(not(network_simulation))]
    pub fn spawn<F: Future<Output = T> + 'static>(
        name: String,
        runtime: &mut Builder,
        work: impl FnOnce() -> F + Send + 'static,
    ) -> io::Result<Self> {
        // The thread comes first. If it were refused later, the runtime would be dropped in async code, which panics.
        let (sender, receiver) = std::sync::mpsc::channel::<tokio::runtime::Runtime>();
        let run = move || Some(receiver.recv().ok()?.block_on(work()));
        let builder = std::thread::Builder::new().name(name).stack_size(cloudlysis_machine::STACK_BYTES);
        let thread = builder.spawn(run)?;
        sender.send(runtime.build()?).ok();
        Ok(Self(thread))
    }

    #[cfg(network_simulation)]
    pub fn spawn<F: Future<Output = T> + 'static>(
        _name: String,
        _runtime: &mut Builder,
        work: impl FnOnce() -> F + Send + 'static,
    ) -> io::Result<Self> {
        Ok(Self(tokio::task::spawn_local(async { Some(work().await) })))
    }

    /// Waits for the result. Returns `None` after a panic.
    pub async fn join(self) -> Option<T> {
        #[cfg(not(network_simulation))]
        let result = tokio::task::spawn_blocking(move || self.0.join()).await.ok()?;
        #[cfg(network_simulation)]
        let result = self.0.await;
        result.ok()?
    }

    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}
