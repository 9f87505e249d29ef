//! The schedule of the lame duck mode: after a grace period, the clients are disconnected one after the other.

use super::options::LameDuck;
use std::time::Duration;
use tokio::time::Instant;

/// The minimum pause between two clients. It is short, so that even many clients are disconnected in time.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// The maximum pause, so that few clients do not delay the end. It is the same as in the original server.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The time at which the next client is disconnected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Shutdown {
    due: Instant,
    pause: Duration,
}

impl Shutdown {
    /// Starts the lame duck mode now.
    pub(super) fn begin(lame_duck: LameDuck, clients: usize) -> Self {
        let remaining = lame_duck.duration.saturating_sub(lame_duck.grace);
        let pause = remaining / u32::try_from(clients.max(1)).unwrap_or(u32::MAX);
        Self { due: Instant::now() + lame_duck.grace, pause: pause.clamp(PAUSE_MIN, PAUSE_MAX) }
    }

    /// Waits until the next client must be disconnected. Without a lame duck mode, it waits forever.
    pub(super) async fn due(shutdown: Option<&Self>) {
        match shutdown {
            Some(shutdown) => tokio::time::sleep_until(shutdown.due).await,
            None => std::future::pending().await,
        }
    }

    /// A client was disconnected.
    pub(super) fn next(&mut self) {
        self.due = Instant::now() + self.pause;
    }
}
