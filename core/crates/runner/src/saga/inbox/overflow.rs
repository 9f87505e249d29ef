//! The messages for which the row of an instance has no room. Each has a row of its own, sorted by its place among the timers.
//!
//! ```text
//! message ─► the row of the instance ── it is full: the last message moves out ─► overflow ◄─ all later messages
//!                    ▲                                                               │
//!                    └────────── it has no event or signal left: some move back ─────┘
//! ```
//!
//! Timers and outcomes always stay in the row, because the first message may wait for them.
//!
//! Durable: the messages, in `saga_held`.
//!
//! Limit: [`REFILL_MAX`] messages move back in one turn.

use super::held::HELD;
use super::{Waiting, is_too_large, place_of};
use crate::saga::instance::Instance;
use crate::saga::instance::sources::Sources;
use crate::saga::keys;
use crate::saga::message::Incoming;
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table, Wall};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const REFILL_MAX: usize = 32;

/// Messages with the same place are numbered from here: downwards at the front, and upwards at the back.
const MIDDLE: u64 = 1 << 63;

/// What an instance knows about these messages.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Overflow {
    pub(crate) messages: u64,
    /// The number of messages that were ever added.
    added: u64,
    /// The place of the first message.
    pub(super) from: Wall,
    /// The sequence and the place of the newest event. Events keep their order, even if the clock of the broker is put back.
    last_event: Option<(u64, Wall)>,
    /// For the index. If they are many, it has only their types.
    pub(crate) sources: Sources,
}

impl Overflow {
    /// Stores a new message if it comes after the first one here. Returns whether it did.
    pub(crate) fn try_add(&mut self, now: Now, message: &Incoming, cx: &mut StoreCx<'_>) -> bool {
        let Some(place) = self.place_of(now, message).filter(|place| *place >= self.from) else {
            return false;
        };
        self.store(place, MIDDLE + self.added, message, cx);
        true
    }

    fn place_of(&self, now: Now, message: &Incoming) -> Option<Wall> {
        let Incoming::Happened(happened) = message else { return None };
        if happened.stored_at.is_none() && happened.stream_seq.is_none() {
            // An occurrence has just fired.
            return Some(place_of(now.wall).max(self.from));
        }

        let earlier_event = self.last_event.filter(|(seq, _)| Some(*seq) <= happened.stream_seq);
        happened.stored_at.map(place_of).max(earlier_event.map(|(_, place)| place))
    }

    fn add_first(&mut self, Waiting { place, message, .. }: &Waiting, cx: &mut StoreCx<'_>) {
        self.from = if self.messages == 0 { *place } else { self.from.min(*place) };
        self.store(self.from, MIDDLE - self.added, message, cx);
    }

    fn store(&mut self, place: Wall, number: u64, message: &Incoming, cx: &mut StoreCx<'_>) {
        let prefix = keys::overflow(&message.instance_key());
        HELD.put(
            &[&prefix[..], &keys::position(place.as_ms()), &keys::position(number)].concat(),
            message,
            cx,
        );
        self.messages += 1;
        self.added += 1;
        self.last_event = self.last_event.max(message.event_seq().map(|seq| (seq, place)));

        message.add_sources_to(&mut self.sources);
        self.sources = std::mem::take(&mut self.sources).by_type();
    }

    pub(super) fn after_last_event(&self) -> Option<Wall> {
        self.last_event.map(|(_, place)| Wall::from_ms(place.as_ms() + 1))
    }

    /// Whether an event with this or a later sequence may be among the messages.
    pub(crate) fn may_have_event_from(&self, stream_seq: u64) -> bool {
        self.last_event.is_some_and(|(last, _)| stream_seq <= last)
    }
}

/// The keys of all instances that have an overflow.
pub(crate) fn instances(txn: &dyn ReadTxn) -> Result<BTreeSet<Vec<u8>>> {
    let mut found = BTreeSet::new();
    let mut from = keys::OVERFLOWS.to_vec();
    while let Some(key) =
        Table::SagaHeld.first_key(txn, &from)?.filter(|key| key.starts_with(keys::OVERFLOWS))
    {
        let instance = keys::instance_of(&key);
        from = [keys::overflow(&instance), vec![u8::MAX]].concat();
        found.insert(instance);
    }
    Ok(found)
}

impl Instance {
    /// Moves the last messages out of its row, while that is too full.
    pub(crate) fn spill(&mut self, waiting_max: usize, cx: &mut StoreCx<'_>) {
        while self.inbox.is_too_full(waiting_max)
            && let Some(last) = self.inbox.take_last_event()
        {
            self.overflow.get_or_insert_default().add_first(&last, cx);
        }
    }

    /// Whether its next message may be in the overflow.
    pub(crate) fn needs_refill(&self) -> bool {
        self.overflow.is_some() && self.inbox.current().iter().all(|waiting| waiting.event().is_none())
    }

    /// Moves the first messages of the overflow into its row, which has this key.
    pub(crate) fn refill(&mut self, key: &[u8], waiting_max: usize, cx: &mut StoreCx<'_>) -> Result<()> {
        let moved_max = REFILL_MAX.min(waiting_max);
        self.move_back(key, |moved, row| moved == moved_max || (moved > 0 && is_too_large(row)), cx)
    }

    /// Removes all messages for this run, and returns them in order.
    pub(crate) fn take_waiting(&mut self, key: &[u8], cx: &mut StoreCx<'_>) -> Result<Vec<Incoming>> {
        self.move_back(key, |_, _| false, cx)?;
        Ok(self.inbox.take_current())
    }

    fn move_back(
        &mut self,
        key: &[u8],
        is_enough: impl Fn(usize, &[Waiting]) -> bool,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let Some(mut overflow) = self.overflow.take() else { return Ok(()) };
        let prefix = keys::overflow(key);

        for (moved, row) in HELD.rows(cx.txn(), &prefix).enumerate() {
            let (row_key, message) = row?;
            let place = place_in(&row_key[prefix.len()..])?;
            if is_enough(moved, self.inbox.current()) {
                overflow.from = place;
                self.overflow = Some(overflow);
                break;
            }

            let position = self.inbox.current().partition_point(|waiting| waiting.place <= place);
            self.inbox.insert(position, Waiting::new(place, true, message));
            cx.delete(Table::SagaHeld, &row_key);
            overflow.messages -= 1;
        }
        Ok(())
    }
}

fn place_in(end_of_key: &[u8]) -> Result<Wall> {
    let ms = end_of_key.get(..size_of::<u64>()).and_then(keys::parse_position);
    ms.map(Wall::from_ms).ok_or_else(|| Table::SagaHeld.corrupt("the key of a waiting message has no time"))
}
