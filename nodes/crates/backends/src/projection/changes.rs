//! The recent changes of the views that have live queries, in memory: one log for each tenant and version.
//!
//! A reader has only a position in a log, so a slow one costs nothing. An entry has the row as it was before the change.
//! A reader that waits is woken by every entry, or only by those that concern it (module `waiters`).
//!
//! Limits: [`LOGS_MAX`] logs with [`BYTES_MAX`] together. Then the largest log loses its oldest entries.

use super::waiters::{Waiter, Waiters};
use cloudlysis_core::projection::RowChanged;
use cloudlysis_core::query::Interest;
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
    waiters: Waiters,
    /// Changes when another version may serve.
    switched: watch::Sender<()>,
    bytes: usize,
    read_at: Instant,
}

/// What a reader gets from a log.
pub(super) struct Read {
    pub(super) log: u64,
    pub(super) end: u64,
    /// `None` if the log does not have the position.
    pub(super) entries: Option<Vec<Arc<RowChanged>>>,
    pub(super) signals: Signals,
}

/// What has happened since a read. Both end when the log is removed.
pub(super) struct Signals {
    pub(super) appended: watch::Receiver<u64>,
    pub(super) switched: watch::Receiver<()>,
}

/// A reader that waits for changes that concern it. It is registered until it is dropped.
pub(super) struct Subscription<'l> {
    logs: &'l ChangeLogs,
    key: (TenantId, Name),
    log: u64,
    /// The position at which it began.
    from: u64,
    pub(super) waiter: Arc<Waiter>,
}

impl Subscription<'_> {
    /// The position up to which no entry concerns the reader.
    pub(super) fn unconcerned_until(&self) -> u64 {
        let logs = self.logs.locked();
        let log = logs.all.get(&self.key).filter(|log| log.id == self.log);
        log.map_or(self.from, |log| self.waiter.first_concern().unwrap_or_else(|| *log.end.borrow()))
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        if let Some(log) = self.logs.locked().all.get_mut(&self.key) {
            log.waiters.remove(&self.waiter);
        }
    }
}

impl Log {
    fn new(now: Instant) -> Self {
        Self {
            id: u64::from_be_bytes(random()),
            entries: VecDeque::new(),
            end: watch::Sender::new(0),
            waiters: Waiters::default(),
            switched: watch::Sender::default(),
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

        for mut change in changes {
            if let Some(log) = all.get_mut(&(change.tenant.clone(), change.version.clone())) {
                log.waiters.wake(&change, *log.end.borrow());

                // Readers get the current row from the store.
                change.after = None;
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
        let signals = Signals { appended: log.end.subscribe(), switched: log.switched.subscribe() };
        Some(Read { log: log.id, end, entries, signals })
    }

    /// Registers a reader that is at the end of a log. `None` if the log has grown, or cannot watch this field.
    pub(super) fn subscribe(
        &self,
        key: (TenantId, Name),
        (id, from): (u64, u64),
        interest: &Arc<Interest>,
    ) -> Option<Subscription<'_>> {
        let mut logs = self.locked();
        let log = logs.all.get_mut(&key).filter(|log| log.id == id && *log.end.borrow() == from)?;
        let waiter = log.waiters.add(interest)?;
        Some(Subscription { logs: self, key, log: id, from, waiter })
    }

    /// Makes the readers check whether their version still serves.
    pub(super) fn wake_all(&self) {
        self.locked().all.values().for_each(|log| log.switched.send_replace(()));
    }

    pub(super) fn remove_unused(&self) {
        let now = Instant::now();
        self.retain(&|_, log| now < log.read_at + IDLE_MAX);
    }

    pub(super) fn remove_version(&self, removed: &Name) {
        self.retain(&|version, _| version != removed);
    }

    fn retain(&self, is_kept: &dyn Fn(&Name, &Log) -> bool) {
        let Logs { all, bytes } = &mut *self.locked();
        all.retain(|(_, version), log| is_kept(version, log));
        *bytes = all.values().map(|log| log.bytes).sum();
    }

    pub(super) fn clear(&self) {
        *self.locked() = Logs::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::query::Field;

    /// A change of the row `id`, whose field `owner` has these values before and after it.
    fn change(id: &str, owners: [Option<&str>; 2]) -> RowChanged {
        let row = |owner: &str| [&[0; 8][..], format!(r#"{{"owner": {owner}}}"#).as_bytes()].concat();
        let [before, after] = owners.map(|owner| owner.map(row));
        let (tenant, version) = log_key();
        RowChanged { version, tenant, id: id.parse().expect("an id"), before, after }
    }

    fn log_key() -> (TenantId, Name) {
        ("acme".parse().expect("a tenant"), "orders".parse().expect("a name"))
    }

    #[test]
    fn a_reader_is_concerned_when_a_row_enters_or_leaves_its_interest() {
        let [anna, ben] = [Some(r#""anna""#), Some(r#""ben""#)];
        let owner = Field::try_from("owner".to_owned()).expect("a field");
        let interest = |field: &Field| {
            let keys = change("o-2", [anna, None]).keys_in(field).expect("a row");
            Arc::new(Interest { fields: vec![(field.clone(), keys)] })
        };

        for (field, third, expected) in [
            (&owner, change("o-3", [ben, anna]), 2),
            (&owner, change("o-3", [anna, ben]), 2),
            (&owner, change("o-3", [anna, None]), 2),
            (&owner, change("o-2", [ben, None]), 4),
            (&Field::ID, change("o-2", [ben, None]), 2),
            (&Field::ID, change("o-3", [anna, anna]), 4),
        ] {
            let logs = ChangeLogs::default();
            let log = logs.read(log_key(), None).expect("a log").log;
            let subscription =
                logs.subscribe(log_key(), (log, 0), &interest(field)).expect("it is at the end");

            let other = || change("o-1", [None, ben]);
            logs.append([other(), other(), third, other()].into_iter());
            assert_eq!(subscription.unconcerned_until(), expected);
            assert!(logs.subscribe(log_key(), (log, 0), &interest(field)).is_none());

            drop(subscription);
            assert!(logs.locked().all[&log_key()].waiters.is_empty());
        }
    }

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
                after: None,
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
