//! What the owner of a lost store had seen of a stream. A new store needs this when it replaces a lost one.
//!
//! ```text
//! messages:   1 ────────────────● seen ─────────● stored ─────────►
//!             the lost store may  not delivered   arrive while
//!             have applied these  to it           this store exists
//! ```
//!
//! An empty store can adopt the consumer of a lost store. At its first inspection, before it replaces that consumer, it
//! records up to which sequence the consumer had received messages. Messages up to there may have had consequences that
//! only the lost store knew. If the consumer is gone, or its broker was restarted since, this sequence is unknown: then
//! all stored messages count as seen.
//!
//! A store that was restored from a backup does the same, and reads on from its checkpoint. If the events came from the same
//! exact backup, and no runner has read them since, they have nothing that the store has not requested. It then reads no past events.
//!
//! The new store may be lost too, before it has read everything. So the metadata of every consumer contains the highest
//! sequence that any owner had seen.
//!
//! A new owner first reads all stored events, also those of aggregates that it does not subscribe to otherwise: events
//! show which commands were carried out. The last commands of the lost store may be stored only now. So it reads on while
//! more events have arrived, up to `READ_ON_MAX`.
//!
//! Sagas that began under release 0.1.0 have ids that derive from causes. A store that rebuilds sagas must know
//! which ones, so the metadata of every consumer contains that too.
//!
//! Persisted: two rows for each consumer, written at the first binding.

use super::{CheckpointedConsumer, Phase, StreamFacts, keys};
use crate::consumer::bind::Unbound;
use crate::consumer::checkpoint::Checkpoint;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::jetstream::ConsumerInfo;
use cloudlysis_machine::wire::stream::{
    ConsumerName, EARLIER_RELEASE_METADATA, LAST_DELIVERED_METADATA, PlatformStream,
};
use cloudlysis_machine::wire::subject::Filter;
use serde::{Deserialize, Serialize};

/// Most events after [`PreviousOwner::stored`] that are read like past events.
const READ_ON_MAX: u64 = 10_000;

/// What a stream contained when this store replaced a lost one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PreviousOwner {
    /// The lost store may have applied messages up to this sequence.
    pub seen: u64,
    /// The sequence of the last stored message.
    pub stored: u64,
    /// When this was recorded.
    pub at: Wall,
    /// Whether this store has read the stream up to `stored`.
    pub read: bool,
    /// The store and the stream were restored from one moment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_exact: bool,
    /// The stream was restored, so it lacks the last messages that the lost store has applied.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_lost_messages: bool,
}

/// The sequence up to which a consumer may have received messages, derived from the broker's information about it.
#[must_use]
pub fn seen_by(consumer: &ConsumerInfo, last_seq: u64) -> u64 {
    let recorded = consumer.config.metadata.get(LAST_DELIVERED_METADATA).and_then(|text| text.parse().ok());
    let delivered = &consumer.delivered;
    // A broker that was restarted may have lost the last deliveries.
    let is_certain = delivered.consumer_seq == 0 || delivered.last_active.is_some();
    let delivered = if is_certain { delivered.stream_seq } else { last_seq };
    delivered.max(recorded.unwrap_or(0)).min(last_seq)
}

/// Sagas that began with a message up to this sequence have ids that derive from causes. It comes from the metadata of
/// a consumer. A consumer without this entry was created by a release in which all ids were like that.
#[must_use]
pub fn by_cause_of(consumer: &ConsumerInfo, last_seq: u64) -> u64 {
    let recorded = consumer.config.metadata.get(EARLIER_RELEASE_METADATA).and_then(|text| text.parse().ok());
    recorded.unwrap_or_else(|| seen_by(consumer, last_seq))
}

impl PreviousOwner {
    /// Reads the row of a consumer.
    ///
    /// # Errors
    /// When it cannot be decoded.
    pub fn read(consumer: &ConsumerName, txn: &dyn ReadTxn) -> Result<Option<Self>, Halt> {
        let row = txn.get(Table::Meta, &keys::previous_owner(consumer))?;
        let corrupt = |error: serde_json::Error| Table::Meta.corrupt(error);
        row.map(serde_json::from_slice).transpose().map_err(corrupt)
    }
}

impl CheckpointedConsumer {
    /// Whether this store replaces a lost one: either it is new and adopts, or every stream that it has read has a
    /// [`PreviousOwner`] row.
    pub(super) fn replaces(adopts: bool, txn: &dyn ReadTxn) -> Result<bool, Halt> {
        let mut is_new = true;
        for row in Table::Checkpoint.rows(txn, b"") {
            let (key, row) = row?;
            if Checkpoint::decode(&row)?.incarnation.is_none() {
                continue;
            }

            is_new = false;
            let Some(owner_key) = keys::previous_owner_by_checkpoint(&key) else { return Ok(false) };
            if txn.get(Table::Meta, &owner_key)?.is_none() {
                return Ok(false);
            }
        }
        Ok(adopts || !is_new)
    }

    /// What the stream contained when this store replaced a lost one; `None` if it did not.
    #[must_use]
    pub const fn before(&self) -> Option<PreviousOwner> {
        self.before
    }

    /// Sagas that began with a message up to this sequence have ids that derive from causes, because release 0.1.0
    /// read it.
    #[must_use]
    pub fn by_cause(&self) -> u64 {
        self.by_cause.unwrap_or(0)
    }

    /// Records how far release 0.1.0 had read, when this release binds for the first time.
    pub(super) fn record_by_cause<I>(&mut self, facts: &StreamFacts, cx: &mut Cx<'_, I, super::Output>) {
        // Only the consumers of runners accept a replaced stream, and only runners have sagas.
        if !self.config.accepts_replaced_stream {
            return;
        }

        let first_value = match (&self.checkpoint.incarnation, &facts.consumer) {
            // This store has read the stream before, so the earlier release did.
            (Some(_), _) => self.checkpoint.seq,
            // The consumer of the lost store has the number in its metadata.
            (None, Some(consumer)) if self.replaces => consumer.cause_ids_up_to,
            (None, _) => 0,
        };
        // If the log is shorter, it is another one.
        let by_cause = self.by_cause.unwrap_or(first_value).min(facts.last_seq);
        if self.by_cause != Some(by_cause) {
            self.by_cause = Some(by_cause);
            cx.put(Table::Meta, &keys::earlier_release(&self.config.consumer), &keys::position(by_cause));
        }
    }

    /// Whether it still has to read what the stream contained when this store replaced a lost one.
    #[must_use]
    pub fn is_reading_past_events(&self) -> bool {
        match self.before {
            Some(before) => !before.read,
            None => self.is_restored || (self.replaces && self.checkpoint.incarnation.is_none()),
        }
    }

    /// Records what the stream contains, at the first binding of a store that replaces a lost one.
    pub(super) fn record_previous_owner<I>(
        &mut self,
        now: Now,
        facts: &StreamFacts,
        cx: &mut Cx<'_, I, super::Output>,
    ) {
        if self.before.is_some() || !self.is_reading_past_events() {
            return;
        }
        let stored = facts.last_seq;

        // Without the consumer of the lost store, all stored messages count as seen.
        let seen = facts.consumer.as_ref().map_or(stored, |consumer| consumer.seen_seq.min(stored));
        // A restored stream stays marked, but only the first runner after the restore finds no consumer.
        let has_lost_messages = facts.restored_seq.is_some() && facts.consumer.is_none();
        let is_exact =
            self.take_backup_end(cx).is_some_and(|end| facts.restored_seq == Some(end)) && has_lost_messages;
        let read = is_exact || facts.messages == 0 || self.checkpoint.seq >= stored;
        let before = PreviousOwner { seen, stored, at: now.wall, read, is_exact, has_lost_messages };
        self.store_previous_owner(before, cx);
    }

    /// It counts only once: later the store is no longer that of the backup.
    fn take_backup_end<I>(&mut self, cx: &mut Cx<'_, I, super::Output>) -> Option<u64> {
        let end = self.backup_end.take().filter(|_| self.config.stream == PlatformStream::AggregateEvents)?;
        cx.put(Table::Meta, keys::RESTORED, b"");
        Some(end)
    }

    fn store_previous_owner<I>(&mut self, before: PreviousOwner, cx: &mut Cx<'_, I, super::Output>) {
        self.before = Some(before);
        let row = serde_json::to_vec(&before).expect("numbers serialise");
        cx.put(Table::Meta, &keys::previous_owner(&self.config.consumer), &row);
    }

    /// The stream was replaced by another one, so what was seen of the old one says nothing about it. If this store had
    /// read all of the old stream, it knows itself what it has applied, and does not count as a replacement any more.
    pub(super) fn forget_previous_owner<I>(&mut self, cx: &mut Cx<'_, I, super::Output>) {
        self.replaces = self.is_reading_past_events();
        if self.before.take().is_some() {
            cx.delete(Table::Meta, &keys::previous_owner(&self.config.consumer));
        }
    }

    /// Called when the checkpoint has advanced. `pending` is the number of further messages that the broker has.
    pub(super) fn check_end_of_past_events<I>(&mut self, pending: u64, cx: &mut Cx<'_, I, super::Output>) {
        let shows_commands = self.config.stream == PlatformStream::AggregateEvents;
        let read_on = if shows_commands { READ_ON_MAX } else { 0 };
        if pending == 0 || self.is_past_stored_by(read_on) {
            self.end_past_events(cx);
        }
    }

    /// Whether the checkpoint is at least this far after the last message that was stored at the first binding.
    pub(super) fn is_past_stored_by(&self, messages: u64) -> bool {
        self.before.is_some_and(|before| self.checkpoint.seq >= before.stored.saturating_add(messages))
    }

    /// Records that the past events are read. From now on, the usual filters apply.
    pub(super) fn end_past_events<I>(&mut self, cx: &mut Cx<'_, I, super::Output>) {
        let Some(before) = self.before.filter(|before| !before.read) else { return };
        self.store_previous_owner(PreviousOwner { read: true, ..before }, cx);

        // Only this stream was read with a wider filter. A new binding restores the usual ones.
        if self.config.stream == PlatformStream::AggregateEvents {
            self.phase = Phase::Unbound(Unbound::at_once());
        }
    }

    /// The subjects that it reads now, for all tenants.
    pub(super) fn filters(&self) -> Vec<Filter> {
        let reads_past_events = self.before.is_some_and(|before| !before.read);
        match self.config.stream {
            PlatformStream::AggregateEvents if reads_past_events => vec![Filter::every_aggregate()],
            PlatformStream::AggregateEvents
            | PlatformStream::WorkflowCommands
            | PlatformStream::WorkflowEvents => self.config.filters.clone(),
        }
    }

    /// The highest sequence that any owner has seen, for the metadata of the consumer.
    pub(super) fn seen_so_far(&self) -> u64 {
        self.before.map_or(0, |before| before.seen).max(self.checkpoint.seq)
    }
}
