//! Starts tasks of tokio, with their types erased, and paces the periodic ones.
//!
//! tokio compiles its task machinery for each type of future: four times, with about 60 functions each. With a boxed future, it
//! does that only for each type of result. The price is one allocation for a task.

use std::any::Any;
use std::pin::Pin;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::{Instant, Sleep, sleep_until};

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

/// Timer coalescing: sleeps until the next multiple of `period` on a clock that the whole process shares.
///
/// Periodic tasks use it instead of `sleep`. They then wake together, and their messages leave in one write. An idle process
/// spends most of its CPU time on waking up.
pub fn tick(period: Duration) -> Sleep {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);

    let start = *START;
    let now = Instant::now();
    sleep_until(now + until_multiple(now.saturating_duration_since(start), period))
}

fn until_multiple(elapsed: Duration, period: Duration) -> Duration {
    let past_ns = elapsed.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    period.saturating_sub(Duration::from_nanos(u64::try_from(past_ns).unwrap_or(u64::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[test]
    fn a_tick_is_at_the_next_multiple_of_its_period_and_never_at_once() {
        let ms = Duration::from_millis;
        let pauses = [0, 1, 499, 500, 1_200].map(|elapsed| until_multiple(ms(elapsed), ms(500)));
        assert_eq!(pauses, [500, 499, 1, 500, 300].map(ms));
    }

    #[tokio::test]
    async fn blocking_work_starts_before_its_result_is_awaited() {
        let (started, has_started) = oneshot::channel();
        drop(blocking(move || started.send(())));

        assert_eq!(has_started.await, Ok(()));
        assert_eq!(blocking(|| 7).await.expect("a result"), 7);
    }
}
