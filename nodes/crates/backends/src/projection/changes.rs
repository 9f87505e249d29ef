//! The recent changes of the views that have live queries, in memory: one log for each tenant and version.
//!
//! A reader has only a position in a log, so a slow one costs nothing. An entry has the row as it was before the change.
//!
//! Limits: [`LOGS_MAX`] logs with [`BYTES_MAX`] together. Then the largest log loses its oldest entries.

use cloudlysis_core::projection::RowChanged;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_process::random::random;
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const LOGS_MAX: usize = 20_000;
const BYTES_MAX: usize = 64 << 20;
/// A log without readers is kept for this time, so that they can resume.
const IDLE_MAX: Duration = Duration::from_secs(300);
/// The limits of one read.
const READ_MAX: usize = 1_000;
const READ_BYTES_MAX: usize = 4 << 20;
/// An estimate of the memory that an entry needs besides its row.
const ENTRY_BYTES: usize = 192;

#[derive(Debug, Default)]
pub(super) struct ChangeLogs(Mutex<Logs>);

#[derive(Debug, Default)]
struct Logs {
    all: HashMap<(TenantId, Name), Log>,
    bytes: usize,
}

#[derive(Debug)]
struct Log {
    /// Random, so that a position is valid in no other log.
    id: u64,
    entries: VecDeque<Arc<RowChanged>>,
    /// The position after the last entry.
    end: watch::Sender<u64>,
    bytes: usize,
    read_at: Instant,
}

/// What a reader gets from a log.
pub(super) struct Read {
    pub(super) log: u64,
    pub(super) end: u64,
    /// `None` if the log does not have the position.
    pub(super) entries: Option<Vec<Arc<RowChanged>>>,
    pub(super) appended: watch::Receiver<u64>,
}

impl Log {
    fn new(now: Instant) -> Self {
        Self {
            id: u64::from_be_bytes(random()),
            entries: VecDeque::new(),
            end: watch::Sender::new(0),
            bytes: 0,
            read_at: now,
        }
    }

    /// The entries from a position on, within the limits of one read. `None` if the log does not have the position.
    fn entries_from(&self, position: u64) -> Option<Vec<Arc<RowChanged>>> {
        let unread = usize::try_from(self.end.borrow().checked_sub(position)?).ok()?;
        let start = self.entries.len().checked_sub(unread)?;

        let mut bytes = 0;
        let fits = |change: &&Arc<RowChanged>| {
            bytes += bytes_of(change);
            bytes <= READ_BYTES_MAX
        };
        Some(self.entries.range(start..).take(READ_MAX).take_while(fits).cloned().collect())
    }
}

fn bytes_of(change: &RowChanged) -> usize {
    ENTRY_BYTES + change.before.as_ref().map_or(0, Vec::len)
}

impl ChangeLogs {
    fn locked(&self) -> MutexGuard<'_, Logs> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds changes to the logs that exist, and then frees memory. A change without a log has no reader.
    pub(super) fn append(&self, changes: impl Iterator<Item = RowChanged>) {
        let Logs { all, bytes } = &mut *self.locked();
        if all.is_empty() {
            return;
        }

        for change in changes {
            if let Some(log) = all.get_mut(&(change.tenant.clone(), change.version.clone())) {
                log.bytes += bytes_of(&change);
                *bytes += bytes_of(&change);
                log.entries.push_back(Arc::new(change));
                log.end.send_modify(|end| *end += 1);
            }
        }

        // An eighth at once, so that the search for the largest log is rare.
        while *bytes > BYTES_MAX
            && let Some(log) = all.values_mut().max_by_key(|log| log.bytes)
        {
            let oldest_eighth = log.entries.drain(..log.entries.len().div_ceil(8));
            let freed: usize = oldest_eighth.map(|change| bytes_of(&change)).sum();
            log.bytes -= freed;
            *bytes -= freed;
        }
    }

    /// Reads the log of a tenant and a version. `from` is the id of a log and a position in it. Begins the log if there is
    /// none; `None` if there are too many logs.
    pub(super) fn read(&self, key: (TenantId, Name), from: Option<(u64, u64)>) -> Option<Read> {
        let all = &mut self.locked().all;
        if all.len() >= LOGS_MAX && !all.contains_key(&key) {
            return None;
        }

        let now = Instant::now();
        let log = all.entry(key).or_insert_with(|| Log::new(now));
        log.read_at = now;

        let entries = match from {
            Some((id, position)) if id == log.id => log.entries_from(position),
            Some(_) | None => None,
        };
        let end = *log.end.borrow();
        Some(Read { log: log.id, end, entries, appended: log.end.subscribe() })
    }

    /// Makes the readers check whether their version still serves.
    pub(super) fn wake_all(&self) {
        self.locked().all.values().for_each(|log| log.end.send_modify(|_| {}));
    }

    pub(super) fn remove_unused(&self) {
        let Logs { all, bytes } = &mut *self.locked();
        let now = Instant::now();
        all.retain(|_, log| now < log.read_at + IDLE_MAX);
        *bytes = all.values().map(|log| log.bytes).sum();
    }

    pub(super) fn clear(&self) {
        *self.locked() = Logs::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_tenant_loses_its_old_changes_and_others_keep_theirs() {
        let logs = ChangeLogs::default();
        let key = |tenant: &str| (tenant.parse().expect("a tenant"), "orders".parse().expect("a name"));
        let read = |tenant, from| logs.read(key(tenant), from).expect("a log");
        let [quiet, busy] = ["quiet", "busy"].map(|tenant| read(tenant, None).log);
        logs.append(["quiet"].into_iter().chain(["busy"; 300]).map(key).map(|(tenant, version)| {
            RowChanged {
                version,
                tenant,
                id: "o-1".parse().expect("an id"),
                before: Some(vec![0; 256 << 10]),
            }
        }));
        assert!(logs.locked().bytes <= BYTES_MAX);
        let positions = [
            ("quiet", quiet, 0),
            ("quiet", busy, 0),
            ("busy", busy, 0),
            ("busy", busy, 200),
            ("busy", busy, 301),
        ];
        let found = positions
            .map(|(tenant, log, at)| read(tenant, Some((log, at))).entries.map(|entries| entries.len()));
        assert_eq!(found, [Some(1), None, None, Some(15), None]);
    }
}
