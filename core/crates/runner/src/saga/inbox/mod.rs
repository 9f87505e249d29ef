//! The inbox of an instance: a mailbox with the messages that it has received, but not applied. Nearly all inboxes are empty.
//!
//! ```text
//! message ─► is the instance paused, do others wait, or must it wait itself? ─ yes ─► add ─► one row
//!                                                                                              │
//! the instance has changed ─► next ─► the first message that need not wait ─► remove ◄─────────┘
//! ```
//!
//! The rows are sorted by [`Queue`], then by their place among the timers, then by their arrival. `order` computes the place, and
//! says which message is next. The row of the instance only counts the messages, so one costs the same however many wait.
//!
//! Limits: [`PAUSED_MAX`] messages and [`PAUSED_BYTES_MAX`] during a pause, and [`NEXT_RUN_MAX`] messages for the next run. The
//! others are limited only by the disk.

mod order;

pub use order::{InboxWait, is_long_ago, place_of};
pub(crate) use order::{Next, must_wait, next};

use super::instance::work::WORKS_MAX;
use super::instance::{INSTANCES, Inbox, Instance, Paused};
use super::keys;
use super::message::Incoming;
use super::owned::Owned;
use super::registry::faults;
use crate::legacy;
use cloudlysis_consumer::dead_letters::DeadLetters;
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::{InjectedFaults, ReadTxn, Result, StoreCx, Table, Wall, json};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// The most messages that arrive during one pause. With one more, the pause ends, and all become dead letters.
pub const PAUSED_MAX: usize = 1_152;
/// The same for their size in bytes.
pub const PAUSED_BYTES_MAX: u64 = 4 << 20;
/// The most messages that wait for the next run. One more becomes a dead letter.
pub const NEXT_RUN_MAX: u64 = 128;

// A pause has room for a small outcome of every work item.
const _: () = assert!(PAUSED_MAX > WORKS_MAX);

const TABLE: Table = Owned::Inbox.table();
pub(crate) const ROWS: TypedTable<Waiting> = TypedTable::json(TABLE);

/// A message in an inbox. `M` is a reference while it is not known whether the message must wait.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Waiting<M = Incoming> {
    /// It waits for the timers that are due by this time.
    pub(crate) after: Option<Wall>,
    /// It was not applied when it was new, so it also waits for calls (`order`).
    pub(crate) is_backlog: bool,
    pub message: M,
}

/// A part of an inbox.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Queue {
    /// Outcomes and timers. An event may wait for them, so they must be found without reading the events.
    Replies,
    /// The events that the open run has left for the next one.
    NextRun,
    /// The other events, signals and occurrences.
    Events,
}

/// A message with its row.
#[derive(Debug)]
pub struct Stored {
    pub(crate) key: Vec<u8>,
    pub queue: Queue,
    pub waiting: Waiting,
}

/// The first part of the key of a reply, and of a new event.
const REPLIES: u32 = 0;
const NEW_EVENTS: u32 = u32::MAX;

impl Inbox {
    /// The first part of the keys for the next run. Each run has a lower one, so what it leaves comes before all other events.
    const fn next_run_rank(&self) -> u32 {
        NEW_EVENTS - 1 - self.finished_runs
    }

    /// The run has finished: the messages that have waited for that come first now.
    pub(crate) const fn release_next_run(&mut self) {
        if self.next_run > 0 {
            self.events += self.next_run;
            self.next_run = 0;
            self.finished_runs += 1;
        }
    }

    /// The first `limit` messages of a queue.
    fn read(&self, key: &[u8], queue: Queue, limit: usize, txn: &dyn ReadTxn) -> Result<Vec<Stored>> {
        let (rank, count) = match queue {
            Queue::Replies => (REPLIES, self.replies),
            Queue::NextRun => (self.next_run_rank(), self.next_run),
            Queue::Events => (self.next_run_rank() + 1, self.events),
        };
        let prefix = Owned::Inbox.key(key, b"");
        let from = Owned::Inbox.key(key, &rank.to_be_bytes());

        let rows = ROWS.rows_from(txn, &prefix, &from).take(limit.min(count as usize));
        rows.map(|row| row.map(|(key, waiting)| Stored { key, queue, waiting })).collect()
    }

    /// The first event that no earlier run has left.
    fn first_new_event(key: &[u8], txn: &dyn ReadTxn) -> Result<Option<Stored>> {
        let prefix = Owned::Inbox.key(key, &NEW_EVENTS.to_be_bytes());
        let first = ROWS.rows(txn, &prefix).next().transpose()?;
        Ok(first.map(|(key, waiting)| Stored { key, queue: Queue::Events, waiting }))
    }

    /// Stages the row of a message.
    fn put(
        &mut self,
        key: &[u8],
        (rank, place): (u32, Wall),
        number: u64,
        waiting: &Waiting,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let suffix =
            [&rank.to_be_bytes()[..], &keys::position(place.as_ms()), &keys::position(number)].concat();
        ROWS.put(&Owned::Inbox.key(key, &suffix), waiting, cx);
        self.added += 1;

        waiting.message.add_sources_to(&mut self.sources);
        self.sources = self.sources.by_type();
        note_receiver(&waiting.message, cx)
    }

    /// Stages the deletion of a message.
    pub(crate) fn remove(&mut self, stored: &Stored, cx: &mut StoreCx<'_>) {
        cx.delete(TABLE, &stored.key);
        match stored.queue {
            Queue::Replies => self.replies -= 1,
            Queue::NextRun => self.next_run -= 1,
            Queue::Events => self.events -= 1,
        }
        if self.is_empty() {
            *self = Self::default();
        }
    }
}

impl Stored {
    /// Its place and its number. A message that an earlier run has left has neither, and so comes first.
    fn position(&self) -> &[u8] {
        let position = &self.key[self.key.len() - 2 * size_of::<u64>()..];
        let is_left = !self.key[..self.key.len() - position.len()].ends_with(&NEW_EVENTS.to_be_bytes());
        if self.queue == Queue::Events && is_left { &[] } else { position }
    }
}

impl Paused {
    pub(crate) const fn is_too_long(&self) -> bool {
        self.messages > PAUSED_MAX as u64 || self.bytes > PAUSED_BYTES_MAX
    }
}

/// Adds a message for the open run. `key` is that of the row of the instance, which the caller writes.
pub(crate) fn add(
    key: &[u8],
    instance: &mut Instance,
    waiting: &Waiting,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    let place = order::take_place(instance, waiting);
    let inbox = &mut instance.inbox;
    let (rank, count) = match waiting.message.happened() {
        Some(_) => (NEW_EVENTS, &mut inbox.events),
        None => (REPLIES, &mut inbox.replies),
    };

    *count += 1;
    inbox.put(key, (rank, place), inbox.added, waiting, cx)
}

/// Adds an event that the open run leaves for the next one.
pub(crate) fn add_for_next_run(
    key: &[u8],
    inbox: &mut Inbox,
    waiting: &Waiting,
    injected: InjectedFaults,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    // Injected fault: the last one comes first.
    let number = if injected.has(faults::SAGA_RUNS_OUT_OF_ORDER) { !inbox.added } else { inbox.added };
    inbox.next_run += 1;
    inbox.put(key, (inbox.next_run_rank(), Wall::default()), number, waiting, cx)
}

/// The messages for the open run in their order, and then those for the next run. It reads at most `limit` of each queue.
pub fn read(key: &[u8], inbox: &Inbox, limit: usize, txn: &dyn ReadTxn) -> Result<Vec<Stored>> {
    if let Some(in_row) = &inbox.earlier {
        return read_earlier(key, in_row, txn);
    }

    let mut all = inbox.read(key, Queue::Events, limit, txn)?;
    all.extend(inbox.read(key, Queue::Replies, limit, txn)?);
    all.sort_by(|one, other| one.position().cmp(other.position()));
    all.extend(inbox.read(key, Queue::NextRun, limit, txn)?);
    Ok(all)
}

/// All messages of an instance.
pub fn messages(key: &[u8], instance: &Instance, txn: &dyn ReadTxn) -> Result<Vec<Incoming>> {
    let all = read(key, &instance.inbox, usize::MAX, txn)?;
    Ok(all.into_iter().map(|stored| stored.waiting.message).collect())
}

/// Removes all messages for the open run, and returns them in order.
pub(crate) fn take_current(key: &[u8], inbox: &mut Inbox, cx: &mut StoreCx<'_>) -> Result<Vec<Stored>> {
    let mut current = read(key, inbox, usize::MAX, cx.txn())?;
    current.retain(|stored| stored.queue != Queue::NextRun);
    current.iter().for_each(|stored| inbox.remove(stored, cx));
    Ok(current)
}

/// The messages that an earlier release has stored. Those in the row of the instance have no key.
fn read_earlier(key: &[u8], in_row: &[Value], txn: &dyn ReadTxn) -> Result<Vec<Stored>> {
    let queue_of =
        |waiting: &Value| if waiting["is_for_next_run"] == true { Queue::NextRun } else { Queue::Events };
    let in_row =
        in_row.iter().map(|waiting| (Vec::new(), queue_of(waiting), json::encode(&waiting["message"])));
    let in_rows = legacy::waiting_rows(key, txn)?.into_iter().map(|(key, row)| (key, Queue::Events, row));

    let decode = |(key, queue, row): (_, _, Vec<u8>)| {
        let message = Incoming::decode(&row).map_err(|error| TABLE.corrupt(error))?;
        Ok(Stored {
            key,
            queue,
            waiting: Waiting { after: message.place(), is_backlog: queue == Queue::Events, message },
        })
    };
    in_row.chain(in_rows).map(decode).collect()
}

/// Gives the messages of an earlier release their rows. Returns whether there were any. The caller writes the instance.
pub(crate) fn convert(key: &[u8], instance: &mut Instance, cx: &mut StoreCx<'_>) -> Result<bool> {
    let Some(in_row) = instance.inbox.earlier.take() else { return Ok(false) };
    let is_same_run = instance.inbox.next_run > 0;
    instance.inbox = Inbox::default();

    for Stored { key: row_key, queue, waiting } in read_earlier(key, &in_row, cx.txn())? {
        if !row_key.is_empty() {
            cx.delete(TABLE, &row_key);
        }
        if queue == Queue::NextRun && is_same_run {
            add_for_next_run(key, &mut instance.inbox, &waiting, InjectedFaults::NONE, cx)?;
        } else {
            add(key, instance, &waiting, cx)?;
        }
    }
    Ok(true)
}

/// The keys of all instances for which messages have rows.
pub(crate) fn instances(txn: &dyn ReadTxn) -> Result<BTreeSet<Vec<u8>>> {
    let mut found = BTreeSet::new();
    let mut from = Vec::new();
    while let Some(key) = TABLE.first_key(txn, &from)? {
        // `;` follows `:`, so the next key is after all rows of this instance.
        let parts: Vec<&[u8]> = key.split(|byte| *byte == b':').take(4).collect();
        from = [parts.join(&b':'), vec![b';']].concat();
        found.insert(keys::instance_of(&key));
    }
    Ok(found)
}

/// Records the receiver of a waiting message at the rows of sources that the message refers to. The retention then keeps these.
pub(crate) fn note_receiver(message: &Incoming, cx: &mut StoreCx<'_>) -> Result<()> {
    let (tenant, ..) = message.subject();
    for reference in message.passed_sources().iter().flat_map(|sources| &sources.references) {
        let owner = reference.instance(tenant);
        if cx.txn().get(Table::Saga, &owner)?.is_some() {
            let receiver = message.instance_key();
            cx.put(
                Table::SagaDone,
                &Owned::WaitingReceivers.key_for(&owner, &String::from_utf8_lossy(&receiver)),
                &receiver,
            );
        }
    }
    Ok(())
}

/// Whether such a message may still wait for the rows of the instance with this key.
pub(crate) fn may_have_receiver(owner: &[u8], txn: &dyn ReadTxn) -> Result<bool> {
    for row in Table::SagaDone.rows(txn, &Owned::WaitingReceivers.key(owner, b"")) {
        let (_, receiver) = row?;
        let Some((tenant, saga, correlation)) = keys::parse_saga(&receiver) else { continue };

        let has_messages = INSTANCES.get(txn, &receiver)?.is_some_and(|receiver| !receiver.inbox.is_empty());
        if has_messages || DeadLetters::of_instance(txn, (&tenant, &saga, &correlation))?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}
