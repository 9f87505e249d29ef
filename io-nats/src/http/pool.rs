//! The idle connections of one HTTP client.
//!
//! No task reads an idle connection: the next call finds out whether the service has closed it. One task closes those that are too
//! old, and ends when none is left.
//!
//! Limit: a connection is reused within [`IDLE_MAX`].

use super::connection::Connection;
use crate::task;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long an idle connection may be reused. Most servers close idle connections after five seconds or more.
const IDLE_MAX: Duration = Duration::from_secs(3);
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(super) struct Pool(Arc<Mutex<Idle>>);

#[derive(Default)]
struct Idle {
    /// Each with the time of its last use, the oldest first.
    by_origin: BTreeMap<String, VecDeque<(Instant, Connection)>>,
    has_closing_task: bool,
}

impl Pool {
    fn locked(&self) -> MutexGuard<'_, Idle> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The connection to this origin that was used last.
    pub(super) fn take(&self, origin: &str) -> Option<Connection> {
        let mut idle = self.locked();
        let last = idle.by_origin.get_mut(origin)?.pop_back_if(|(used_at, _)| used_at.elapsed() < IDLE_MAX);
        last.map(|(_, connection)| connection)
    }

    pub(super) fn put(&self, origin: String, connection: Connection) {
        let mut idle = self.locked();
        idle.by_origin.entry(origin).or_default().push_back((Instant::now(), connection));

        if !idle.has_closing_task {
            idle.has_closing_task = true;
            task::spawn(self.clone().close_old_connections());
        }
    }

    async fn close_old_connections(self) {
        loop {
            sleep(IDLE_MAX).await;

            let mut idle = self.locked();
            idle.by_origin.retain(|_, connections| {
                while let Some((_, old)) =
                    connections.pop_front_if(|(used_at, _)| used_at.elapsed() >= IDLE_MAX)
                {
                    old.close(Instant::now() + CLOSE_WITHIN);
                }
                !connections.is_empty()
            });
            if idle.by_origin.is_empty() {
                idle.has_closing_task = false;
                return;
            }
        }
    }
}
