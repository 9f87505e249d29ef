//! Starts tasks of tokio, with their types erased.
//!
//! tokio compiles its task machinery for each type of future: four times, with about 60 functions each. With a boxed future, it
//! does that only for each type of result. The price is one allocation for a task.

use std::any::Any;
use std::pin::Pin;
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type Erased = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;

/// Like `tokio::spawn`.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(Box::pin(future) as Boxed<T>)
}

/// Like [`spawn`], on another runtime than the current one.
pub fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    future: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    runtime.spawn(Box::pin(future) as Boxed<T>)
}

/// Like `tokio::task::spawn_blocking`.
///
/// # Errors
/// If `work` panics, or the runtime shuts down before it starts.
pub fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> {
    let erased: Erased = Box::new(|| Box::new(work()));
    let task = tokio::task::spawn_blocking(erased);
    async { Ok(*task.await?.downcast().expect("the type that `work` returns")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn blocking_work_starts_before_its_result_is_awaited() {
        let (started, has_started) = oneshot::channel();
        drop(blocking(move || started.send(())));

        assert_eq!(has_started.await, Ok(()));
        assert_eq!(blocking(|| 7).await.expect("a result"), 7);
    }
}
