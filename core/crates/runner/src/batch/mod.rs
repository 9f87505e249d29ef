//! Batches: one action of an operator for many saga instances or effects of a tenant.
//!
//! ```text
//! create ─► Selecting ── all items are stored ─► Running ── each item has a result ─► Finished ─┐
//!               │                                   │                                           ├─ retention ─► removed
//!               └─ no items for a minute ─► Stopped ◄─ an operator, or a restore ───────────────┘
//! ```
//!
//! The items are chosen from one snapshot ([`select`]), and stored in parts ([`operate`]). This machine says which item is
//! due, and records its result. The runner applies the action between the two, in the same step.
//!
//! Durable: the batches and their items. Derived: the active batches. Lost on purpose: when they are due, the events that were read
//! for restarts, and the progress of the search for expired batches.
//!
//! - INV-BATCH-1: a batch applies its action to each item once, and the same commit contains the result.
//! - INV-BATCH-2: a batch ends no child before a parent that it has too, so the parent does not react to that.
//! - INV-BATCH-3: a batch acts on an instance only while the cause holds by which it was selected.
//! - INV-BATCH-4: a batch does what its dry run has said, if the item has not changed since.
//!
//! Limits: the constants below.

mod check;
mod item;
pub mod keys;
pub mod operate;
pub mod queries;
pub mod registry;
mod retention;
mod row;
pub mod select;

pub use item::{EffectVersion, Fingerprint, InstanceVersion, Item, ItemOutcome, ItemResult, Target};
pub use retention::restore_row;
pub use row::{
    Action, ActionName, Batch, BatchId, BatchIdError, BatchKey, BatchState, Counts, ItemKind, Row,
};

use cloudlysis_consumer::erasure::Erased;
use cloudlysis_consumer::placement::Tenants;
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::{
    CollectTree, InjectedFaults, Mono, Now, ReadTxn, Result, StoreCx, Table, invariant,
};
use item::ITEMS;
use keys::Section;
use registry::{faults, invariants};
use retention::Retention;
use std::collections::{BTreeMap, BTreeSet};

/// Earlier releases have this table too, and their runners do not use it. So they can follow the journal during an upgrade, and
/// they erase the rows with their tenant.
pub const TABLE: Table = Table::ViewSource;

/// Most items of one batch.
pub const ITEMS_MAX: usize = 100_000;
/// Most items that are stored in one turn.
pub const PART_ITEMS_MAX: usize = 1_000;
/// The rate of a batch that names none, in items per second.
pub const PER_SECOND_DEFAULT: u32 = 500;
pub const PER_SECOND_MAX: u32 = 10_000;
/// Largest payload of an action, as JSON. Every item gets a copy.
pub const PAYLOAD_BYTES_MAX: usize = 16 << 10;
/// Most bytes of all these copies. They go into a stream that all tenants share.
pub const PAYLOADS_BYTES_MAX: usize = 32 << 20;
/// Most active batches of one tenant.
const ACTIVE_OF_TENANT_MAX: usize = 8;
/// Most active batches of one partition.
const ACTIVE_MAX: usize = 256;
/// Most batches of one tenant. A new one replaces one that has ended.
const KEPT_MAX: usize = 50;
/// How long a batch is kept after its end.
const RETENTION_MS: u64 = 7 * 86_400_000;

/// Most items that are processed in one turn.
const TURN_ITEMS_MAX: u32 = 64;
/// A batch takes its items in groups, so that it needs about this many commits in a second.
const TURNS_PER_SECOND: u32 = 20;
/// How long a batch waits for the next part of its items.
const PART_WAIT_MS: u64 = 60_000;
/// How long a batch waits for events before it requests them again.
const EVENTS_WAIT_MS: u64 = 5_000;

/// Messages of `AGGREGATE_EVENTS` by their sequence, or why an instance cannot be restarted with them.
pub type FirstEvents = BTreeMap<u64, Result<EventMessage, String>>;

/// Requests the events with which the next instances of a batch have started.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadEvents {
    pub batch: BatchKey,
    pub sequences: BTreeSet<u64>,
}

/// The response to [`ReadEvents`]. It lacks the messages for which the broker did not respond.
#[derive(Clone, PartialEq, Debug)]
pub struct EventsRead {
    pub batch: BatchKey,
    pub events: FirstEvents,
}

/// An item that is due, with all that its action needs.
#[derive(Clone, PartialEq, Debug)]
pub struct DueItem {
    pub batch: BatchKey,
    pub target: Target,
    pub action: Action,
    pub dry_run: bool,
    /// The batch has its parent too, and has left that as it was.
    pub is_parent_left: bool,
    /// The reason of the operator, and the id of the batch.
    pub reason: Reason,
    /// For a restart of an instance whose first event is known.
    pub first_event: Option<Result<EventMessage, String>>,
}

/// What a batch does next.
#[derive(Clone, PartialEq, Debug)]
pub enum Next {
    Apply(Box<DueItem>),
    Read(ReadEvents),
}

/// A batch that has not ended.
#[derive(Clone, PartialEq, Debug)]
struct Active {
    row: Row,
    /// When its next item is due. While it is selecting: when it stops waiting for the next part.
    due_at: Mono,
    events: FirstEvents,
    /// The sequence of the event that its next item waits for.
    awaited_event: Option<u64>,
}

impl Active {
    const fn new(row: Row, due_at: Mono) -> Self {
        Self { row, due_at, events: FirstEvents::new(), awaited_event: None }
    }

    fn items_per_turn(&self) -> u32 {
        self.row.batch.per_second.div_ceil(TURNS_PER_SECOND).min(TURN_ITEMS_MAX)
    }
}

/// The batches of one partition. See the module documentation.
#[derive(Clone, PartialEq, Debug)]
pub struct Batches {
    active: BTreeMap<BatchKey, Active>,
    retention: Retention,
    /// Whether the last tick was for batches.
    had_last_tick: bool,
    faults: InjectedFaults,
}

impl Batches {
    /// Reads the active batches of these tenants. Those of other and of erased tenants are about to be deleted.
    pub fn recover(
        tenants: &Tenants,
        erased: &Erased,
        faults: InjectedFaults,
        txn: &dyn ReadTxn,
    ) -> Result<Self> {
        let rows = queries::rows(txn, &Section::Active.prefix(), b"", usize::MAX)?;
        let active = rows
            .into_iter()
            .filter(|row| tenants.has(&row.batch.tenant_id) && !erased.has(&row.batch.tenant_id))
            .map(|row| (row.batch.key(), Active::new(row, Mono::ZERO)));

        Ok(Self {
            active: active.collect_tree(),
            retention: Retention::recover(txn)?,
            had_last_tick: false,
            faults,
        })
    }

    /// The state that a recovered machine must have too.
    #[must_use]
    pub fn durable(&self) -> Vec<Row> {
        self.active.values().map(|active| active.row.clone()).collect()
    }

    /// When the next tick is needed.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.active.values().map(|active| active.due_at).chain(self.retention.deadline()).min()
    }

    /// Whether this tick is for batches. They get at most every second one, so that other work goes on.
    pub fn take_tick(&mut self, now: Now) -> bool {
        self.had_last_tick = !self.had_last_tick && self.deadline().is_some_and(|at| at <= now.mono);
        self.had_last_tick
    }

    /// Does one thing that is due. Returns the batch that may go on, if any, and with how many items.
    pub fn tick(&mut self, now: Now, cx: &mut StoreCx<'_>) -> Result<Option<(BatchKey, u32)>> {
        if self.retention.deadline().is_some_and(|at| at <= now.mono) {
            self.retention.step(now, cx)?;
            return Ok(None);
        }

        let due = self.active.iter().filter(|(_, active)| active.due_at <= now.mono);
        let Some((key, active)) = due.min_by_key(|(_, active)| active.due_at) else { return Ok(None) };
        let key = key.clone();
        if active.row.batch.state == BatchState::Selecting {
            self.end(now, &key, Some("its selection was interrupted: no item was changed".to_owned()), cx);
            return Ok(None);
        }
        Ok(Some((key, active.items_per_turn())))
    }

    /// What a running batch does next. `None` if it has ended.
    ///
    /// # Errors
    /// When a row cannot be read, or INV-BATCH-1 does not hold.
    pub fn next(&mut self, now: Now, key: &BatchKey, txn: &dyn ReadTxn) -> Result<Option<Next>> {
        let Some(active) = self.active.get_mut(key) else { return Ok(None) };
        let corrupt = |detail: &str| TABLE.corrupt(format!("{}: {detail}", key.id));
        let action = active.row.action.clone().ok_or_else(|| corrupt("it has no action"))?;

        let nth = active.row.batch.counts.total();
        let item = ITEMS.get(txn, &keys::item(key, nth))?.ok_or_else(|| corrupt("an item is missing"))?;
        invariant!(item.result.is_none(), invariants::BATCH_1, "item {nth} of {} is due again", key.id);

        let needed_event = item.first_event().filter(|_| action == Action::Restart);
        let first_event = needed_event.and_then(|sequence| active.events.get(&sequence).cloned());
        if needed_event.is_some() && first_event.is_none() {
            let items = queries::items_from(txn, key, nth, active.items_per_turn() as usize)?;
            let sequences = items.iter().filter_map(Item::first_event).collect_tree();
            active.awaited_event = needed_event;
            active.due_at = now.mono.plus_ms(EVENTS_WAIT_MS);
            return Ok(Some(Next::Read(ReadEvents { batch: key.clone(), sequences })));
        }

        let parent = match item.target {
            Target::Instance { parent: Some(nth), .. } => ITEMS.get(txn, &keys::item(key, nth))?,
            Target::Instance { parent: None, .. } | Target::Effect { .. } => None,
        };
        let outcome_of_parent = parent.and_then(|parent| parent.result).map(|result| result.outcome);

        let Batch { reason, dry_run, .. } = &active.row.batch;
        Ok(Some(Next::Apply(Box::new(DueItem {
            batch: key.clone(),
            target: item.target,
            action,
            dry_run: *dry_run,
            is_parent_left: matches!(outcome_of_parent, Some(ItemOutcome::Skipped | ItemOutcome::Refused)),
            reason: Reason::stored(&format!("{reason} (batch {})", key.id)),
            first_event,
        }))))
    }

    /// The events that a batch has requested have arrived.
    pub fn on_events_read(&mut self, now: Now, EventsRead { batch, events }: EventsRead) {
        let Some(active) = self.active.get_mut(&batch) else { return };

        // Without the event of its next item, the batch waits before it asks again.
        if active.awaited_event.take_if(|sequence| events.contains_key(sequence)).is_some() {
            active.events = events;
            active.due_at = active.due_at.min(now.mono);
        }
    }

    /// Stages the result of the item that [`next`](Self::next) has returned. [`end_turn`](Self::end_turn) must follow in
    /// the same turn.
    pub fn record(&mut self, now: Now, due: DueItem, result: ItemResult, cx: &mut StoreCx<'_>) {
        let Some(active) = self.active.get_mut(&due.batch) else { return };
        let batch = &mut active.row.batch;

        let item_key = keys::item(&due.batch, batch.counts.total());
        batch.counts.add(result.outcome);
        ITEMS.put(&item_key, &Item { target: due.target, result: Some(result) }, cx);

        let interval_ns = 1_000_000_000_u64.div_ceil(batch.per_second.into());
        active.due_at = Mono::from_ns(active.due_at.max(now.mono).as_ns() + interval_ns);

        if batch.counts.total() == batch.items {
            self.end(now, &due.batch, None, cx);
        }
    }

    /// Stages the progress that a batch has made in this turn.
    pub fn end_turn(&self, key: &BatchKey, cx: &mut StoreCx<'_>) {
        // Injected fault: the progress stays in memory.
        if let Some(active) = self.active.get(key)
            && !self.faults.has(faults::BATCH_FORGETS_PROGRESS)
        {
            cx.put(TABLE, &keys::batch(Section::Active, key), &active.row.encode());
        }
    }

    /// Finishes an active batch, or stops it if there is a reason for that.
    fn end(
        &mut self,
        now: Now,
        key: &BatchKey,
        stopped_because: Option<String>,
        cx: &mut StoreCx<'_>,
    ) -> Option<Batch> {
        let Active { mut row, .. } = self.active.remove(key)?;
        row.end(Some(now.wall), stopped_because);

        cx.delete(TABLE, &keys::batch(Section::Active, key));
        cx.put(TABLE, &keys::batch(Section::Ended, key), &row.encode());
        self.retention.on_ended(now);
        Some(row.batch)
    }
}
