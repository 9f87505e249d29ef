//! Starts tasks on the executor of the simulator.
//!
//! turmoil's executor is tokio. With another one, a task of tokio only waits for the result, so that callers still get a real
//! [`JoinHandle`]. Limit: results and aborts then arrive when tokio's runtime runs next.

use real::sync::oneshot;
pub use real::task::*;
use std::pin::Pin;
use std::sync::OnceLock;

/// Starts a task on the current host.
pub type Executor = fn(Pin<Box<dyn Future<Output = ()>>>);

/// Set by a simulator that has its own executor.
pub static EXECUTOR: OnceLock<Executor> = OnceLock::new();

/// Starts a task and returns a future of its result. Dropping that future aborts the task.
fn delegate<T: 'static>(
    executor: Executor,
    future: Pin<Box<dyn Future<Output = T>>>,
) -> impl Future<Output = T> {
    let (mut sender, receiver) = oneshot::channel();
    executor(Box::pin(async move {
        real::select! {
            biased;
            () = sender.closed() => {}
            result = future => drop(sender.send(result)),
        }
    }));
    async {
        match receiver.await {
            Ok(result) => result,
            // The host was killed, and with it all tasks that could wait for this one.
            Err(_) => std::future::pending().await,
        }
    }
}

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The future that tokio runs for a task.
fn for_tokio<T: Send + 'static>(future: BoxFuture<T>) -> BoxFuture<T> {
    match EXECUTOR.get() {
        Some(executor) => Box::pin(delegate(*executor, future)),
        None => future,
    }
}

pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    real::spawn(for_tokio(Box::pin(future)))
}

pub fn spawn_local<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    match EXECUTOR.get() {
        Some(executor) => real::task::spawn_local(delegate(*executor, Box::pin(future))),
        None => real::task::spawn_local(future),
    }
}

/// Runs `work` as an ordinary task, because the seed could not control another thread.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    spawn(async { work() })
}

#[derive(Debug, Default)]
pub struct JoinSet<T>(real::task::JoinSet<T>);

impl<T: Send + 'static> JoinSet<T> {
    pub fn new() -> Self {
        Self(real::task::JoinSet::new())
    }

    pub fn spawn(&mut self, future: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.0.spawn(for_tokio(Box::pin(future)))
    }

    pub async fn join_next(&mut self) -> Option<Result<T, JoinError>> {
        self.0.join_next().await
    }

    pub async fn shutdown(&mut self) {
        self.0.shutdown().await;
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
