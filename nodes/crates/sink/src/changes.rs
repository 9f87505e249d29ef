//! The changes of a view that its table does not have yet: the last content of each changed row, and the position.
//!
//! Turns are added whole, so rows and position belong together. If a change may be missing, all are dropped, and the writer
//! needs a snapshot. That is so at the start, for another serving version, after a recovery, and for the rebuild of a tenant.
//!
//! Limit: [`BYTES_MAX`] for each view, and as much again while they are written. More changes are dropped too.

use cloudlysis_backends::projection::RowObserver;
use cloudlysis_core::consumer::Checkpoint;
use cloudlysis_core::projection::{Output, Progress, Projection, RowChanged};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

const BYTES_MAX: usize = 32 << 20;
/// An estimate of the memory that an entry needs besides its id and its row.
const ENTRY_BYTES: usize = 128;

/// A checkpoint, as the database has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Position {
    pub(crate) stream: u32,
    pub(crate) seq: u64,
}

impl Position {
    pub(crate) fn of(checkpoint: &Checkpoint) -> Self {
        Self { stream: checkpoint.stream_hash(), seq: checkpoint.seq }
    }
}

/// Rows as they are stored; `None` for a deleted one.
type Rows = BTreeMap<(TenantId, EntityId), Option<Vec<u8>>>;

/// The work of one transaction.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Update {
    pub(crate) rows: Rows,
    pub(crate) position: Position,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Next {
    Nothing,
    Update(Update),
    Snapshot,
}

#[derive(Debug, Default)]
struct Pending {
    /// The version that serves.
    version: Option<Name>,
    position: Position,
    rows: Rows,
    bytes: usize,
    /// It has all changes since the last snapshot.
    is_complete: bool,
    turns: u64,
    /// The last snapshot has no later turn.
    snapshot_turn: u64,
    /// The time of the oldest change that the writer has not taken.
    waiting_since: Option<Instant>,
    /// The same for those that it has taken, until they are written.
    taken_since: Option<Instant>,
}

impl Pending {
    fn insert(&mut self, key: (TenantId, EntityId), row: Option<Vec<u8>>) {
        let key_bytes = ENTRY_BYTES + key.1.as_str().len();
        let bytes_of = |row: &Option<Vec<u8>>| key_bytes + row.as_ref().map_or(0, Vec::len);
        if !self.is_complete {
            return;
        }

        self.bytes += bytes_of(&row);
        self.bytes -= self.rows.insert(key, row).as_ref().map_or(0, bytes_of);
        self.waiting_since.get_or_insert_with(Instant::now);
        if self.bytes > BYTES_MAX {
            self.invalidate();
        }
    }

    fn take_rows(&mut self) -> Rows {
        let waiting_since = self.waiting_since.take();
        self.taken_since = self.taken_since.or(waiting_since);
        self.bytes = 0;
        std::mem::take(&mut self.rows)
    }

    fn invalidate(&mut self) {
        self.is_complete = false;
        self.waiting_since.get_or_insert_with(Instant::now);
        self.take_rows();
    }
}

#[derive(Debug)]
pub(crate) struct Changes {
    pending: Mutex<Pending>,
    added: Notify,
}

impl Changes {
    pub(crate) fn new() -> Self {
        let pending = Pending { waiting_since: Some(Instant::now()), ..Pending::default() };
        Self { pending: Mutex::new(pending), added: Notify::new() }
    }

    fn locked(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a turn. `version` serves after it.
    fn add_turn(&self, version: &Name, position: Position, outputs: &[Output]) {
        let mut pending = self.locked();
        pending.turns += 1;
        if pending.version.as_ref() != Some(version) {
            pending.version = Some(version.clone());
            pending.invalidate();
        }
        if pending.position != position {
            pending.position = position;
            pending.waiting_since.get_or_insert_with(Instant::now);
        }

        for output in outputs {
            if let Output::RowChanged(RowChanged { version: changed, tenant, id, after, .. }) = output
                && changed == version
            {
                pending.insert((tenant.clone(), id.clone()), after.clone());
            }

            // The rows of that tenant are deleted without outputs.
            if let Output::Progressed { view, progress: Progress::RebuildingTenant } = output
                && view == version
            {
                pending.invalidate();
            }
        }

        if pending.waiting_since.is_some() || !pending.is_complete {
            self.added.notify_one();
        }
    }

    /// Drops all changes, until the next snapshot.
    pub(crate) fn invalidate(&self) {
        self.locked().invalidate();
    }

    /// Collects changes from now on. The snapshot that follows has all earlier ones.
    pub(crate) fn before_snapshot(&self) {
        let mut pending = self.locked();
        pending.take_rows();
        pending.is_complete = true;
    }

    /// The snapshot may have one turn that was not added yet. Without that turn, an update could put older rows into the table.
    pub(crate) fn after_snapshot(&self) {
        let mut pending = self.locked();
        pending.snapshot_turn = pending.turns + 1;
    }

    pub(crate) fn take(&self) -> Next {
        let mut pending = self.locked();
        if !pending.is_complete {
            return Next::Snapshot;
        }
        if pending.waiting_since.is_none() || pending.turns < pending.snapshot_turn {
            return Next::Nothing;
        }
        Next::Update(Update { rows: pending.take_rows(), position: pending.position })
    }

    /// Takes back an update that was not written. Rows that have changed again keep their later content.
    pub(crate) fn put_back(&self, update: Update) {
        let mut pending = self.locked();
        pending.waiting_since.get_or_insert_with(Instant::now);
        for (key, row) in update.rows {
            if !pending.rows.contains_key(&key) {
                pending.insert(key, row);
            }
        }
    }

    /// The table has all that the writer has taken.
    pub(crate) fn written(&self) {
        self.locked().taken_since = None;
    }

    /// The age of the oldest change that the table does not have.
    pub(crate) fn lag(&self) -> Duration {
        let pending = self.locked();
        pending.taken_since.or(pending.waiting_since).map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Waits until there may be work for the writer.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }
}

/// The changes of all views, by their names.
#[derive(Debug)]
pub(crate) struct AllChanges(pub(crate) BTreeMap<Name, Arc<Changes>>);

impl RowObserver for AllChanges {
    fn committed(&self, machine: &Projection, outputs: &[Output]) {
        for (view, version) in machine.serving() {
            let consumer = machine.consumers().find(|(name, _)| *name == version);
            if let Some((changes, (_, consumer))) = self.0.get(view).zip(consumer) {
                changes.add_turn(version, Position::of(consumer.checkpoint()), outputs);
            }
        }
    }

    fn recovered(&self) {
        self.0.values().for_each(|changes| changes.invalidate());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    fn key(id: &str) -> (TenantId, EntityId) {
        ("acme".parse().expect("a tenant"), id.parse().expect("an id"))
    }

    fn changed(version: &str, id: &str, row: Option<&str>) -> Output {
        let (tenant, id) = key(id);
        Output::RowChanged(RowChanged {
            version: name(version),
            tenant,
            id,
            before: None,
            after: row.map(Vec::from),
        })
    }

    fn turn(changes: &Changes, seq: u64, outputs: &[Output]) {
        changes.add_turn(&name("orders"), Position { stream: 1, seq }, outputs);
    }

    fn update(seq: u64, rows: &[(&str, Option<&str>)]) -> Update {
        let rows = rows.iter().map(|(id, row)| (key(id), row.map(Vec::from))).collect();
        Update { rows, position: Position { stream: 1, seq } }
    }

    fn after_first_snapshot() -> Changes {
        let changes = Changes::new();
        turn(&changes, 1, &[]);
        assert_eq!(changes.take(), Next::Snapshot);

        changes.before_snapshot();
        changes.after_snapshot();
        changes.written();
        assert_eq!(changes.lag(), Duration::ZERO);
        changes
    }

    #[test]
    fn an_update_has_the_last_rows_of_the_serving_version() {
        let changes = after_first_snapshot();
        turn(&changes, 2, &[changed("orders", "a", Some("1")), changed("orders", "b", Some("1"))]);
        turn(&changes, 3, &[changed("orders", "a", None), changed("orders-v2", "c", Some("1"))]);

        assert_eq!(changes.take(), Next::Update(update(3, &[("a", None), ("b", Some("1"))])));
        assert_eq!(changes.take(), Next::Nothing);
    }

    #[test]
    fn a_failed_update_does_not_replace_later_rows() {
        let changes = after_first_snapshot();
        turn(&changes, 3, &[changed("orders", "a", None)]);
        changes.put_back(update(2, &[("a", Some("1")), ("b", Some("1"))]));

        assert_eq!(changes.take(), Next::Update(update(3, &[("a", None), ("b", Some("1"))])));
        changes.written();
        assert_eq!(changes.take(), Next::Nothing);
    }

    #[test]
    fn changes_wait_for_the_turn_that_a_snapshot_may_have() {
        let changes = after_first_snapshot();
        changes.before_snapshot();
        turn(&changes, 2, &[changed("orders", "a", Some("1"))]);
        changes.after_snapshot();
        assert_eq!(changes.take(), Next::Nothing);

        turn(&changes, 3, &[changed("orders", "a", Some("2"))]);
        assert_eq!(changes.take(), Next::Update(update(3, &[("a", Some("2"))])));
    }

    #[test]
    fn missing_changes_need_a_snapshot() {
        let large = "x".repeat(BYTES_MAX / 2);
        let rebuild = Output::Progressed { view: name("orders"), progress: Progress::RebuildingTenant };
        for (version, outputs) in [
            ("orders-v2", vec![]),
            ("orders", vec![rebuild, changed("orders", "a", None)]),
            ("orders", vec![changed("orders", "a", Some(&large)), changed("orders", "b", Some(&large))]),
        ] {
            let changes = after_first_snapshot();
            changes.add_turn(&name(version), Position::default(), &outputs);
            assert_eq!(changes.take(), Next::Snapshot);
            assert!(changes.locked().rows.is_empty());
        }
    }
}
