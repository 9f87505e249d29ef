//! Keeps the journal small: copies the store into it, and purges what precedes a complete copy.
//!
//! ```text
//! … turn │ begin │ rows │ turn │ rows │ turn │ end │ turn …
//!   purged ┘
//! ```
//!
//! A copy goes through all tables in key order, between the turns. Each row is either copied, or written by a turn after the
//! copy began. The next owner continues an unfinished copy. The journal has up to about three times the size of a copy.
//!
//! `nats-server` keeps purged messages in the file that has the first remaining one. So after an erasure, empty turns with
//! padding fill a whole file before the copy begins.
//!
//! - INV-JRN-5: after its first copy, the journal alone gives the store.

use super::Owner;
use crate::message::Kind;
use crate::position::is_local_row;
use crate::presence::{Replicas, Role};
use crate::registry::faults;
use crate::request::{Request, Response};
use cloudlysis_machine::store::encoding;
use cloudlysis_machine::{Mono, ReadTxn, StoreError, Table, Write};
use std::ops::ControlFlow;

/// The interval at which the owner looks at the first message of the journal.
const LOOK_MS: u64 = 30_000;
/// The same while there is something to purge.
const LOOK_AGAIN_MS: u64 = 1_000;

/// When the next steps are due. Lost on purpose at a takeover.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Copier {
    rows_at: Mono,
    /// No copy begins before this time only because an aggregate was erased.
    erasure_at: Mono,
    look_at: Mono,
    /// Since when a purge waits for a follower.
    waiting_since: Option<Mono>,
    /// The lowest sequence that a follower had at the last look.
    slowest: Option<u64>,
    /// The look or the purge in flight.
    request: Option<Request>,
}

impl Copier {
    pub(super) fn request(&self) -> Option<Request> {
        self.request.clone()
    }

    pub(super) const fn look_again(&mut self, now: Mono) {
        self.look_at = now;
    }
}

impl Owner {
    pub(super) fn maintenance_at(&self) -> Mono {
        self.copy_at().map_or(self.copier.look_at, |at| at.min(self.copier.look_at))
    }

    /// When the next part of a copy is due, if one is needed.
    fn copy_at(&self) -> Option<Mono> {
        let position = &self.position;
        let (None, Some(copy)) = (&position.unfinished_copy, &position.copy) else {
            return Some(self.copier.rows_at);
        };

        let has_grown = position.turn_bytes >= copy.stored_bytes.max(self.config.limits.copy_after_bytes);
        if has_grown || position.tenant_erased > copy.began {
            return Some(self.copier.rows_at);
        }
        (position.aggregate_erased > copy.began).then_some(self.copier.erasure_at)
    }

    /// Begins the work that is due besides the turns. [`next`](Self::next) carries it out.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn maintain(&mut self, now: Mono, replicas: &Replicas, txn: &dyn ReadTxn) -> Result<(), StoreError> {
        if !self.queue.is_empty() || self.is_ahead || self.position.is_released {
            return Ok(());
        }

        if now >= self.copier.look_at {
            let followers = replicas.present(now, &self.config.journal);
            let followers = followers.filter(|other| matches!(other.role, Role::Standby | Role::Loading));
            self.copier.slowest = followers.map(|follower| follower.seq).min();
            self.copier.request = Some(Request::Get { from: 1 });
        } else if self.copy_at().is_some_and(|at| at <= now) {
            self.continue_copy(now, txn)?;
        }
        Ok(())
    }

    fn continue_copy(&mut self, now: Mono, txn: &dyn ReadTxn) -> Result<(), StoreError> {
        let limits = self.config.limits;
        let Some(copy) = &self.position.unfinished_copy else {
            self.copier.erasure_at = now.plus_ms(limits.erasure_pause_ms);
            self.pad_after_erasure();
            self.push(Kind::CopyBegin, Vec::new());
            return Ok(());
        };

        let (rows, has_more) = rows_after(txn, copy.cursor.as_ref(), limits.piece_bytes)?;
        if !rows.is_empty() {
            self.push(Kind::CopyRows, rows);
        }
        if !has_more {
            self.push(Kind::CopyEnd, Vec::new());
        }
        self.copier.rows_at = now.plus_ms(limits.copy_pause_ms);
        Ok(())
    }

    /// The queue is empty, so no other turn comes between the padding and the copy.
    fn pad_after_erasure(&mut self) {
        let copy_began = self.position.copy.as_ref().map_or(0, |copy| copy.began);
        if self.position.aggregate_erased.max(self.position.tenant_erased) <= copy_began {
            return;
        }

        self.padded_entries = self.config.limits.padding_messages;
        for _ in 0..self.padded_entries {
            self.push(Kind::Turn, Vec::new());
        }
    }

    /// The sequence of the first message that the journal needs. `None` if it needs all.
    fn first_needed(&self) -> Option<u64> {
        // Injected fault: the parent does not wait for its child.
        if self.position.has_unfinished_split && !self.config.faults.has(faults::SPLIT_PURGES_EARLY) {
            return None;
        }

        // Injected fault: an unfinished copy counts as complete.
        let is_early = self.config.faults.has(faults::JOURNAL_PURGES_EARLY);
        let unfinished = self.position.unfinished_copy.as_ref().filter(|_| is_early);
        unfinished.or(self.position.copy.as_ref()).map(|copy| copy.began)
    }

    /// A full journal does not wait for slow followers.
    pub(super) fn purge_at_once(&mut self) {
        self.copier.request = self.first_needed().map(|before| Request::Purge { before });
    }

    /// Handles the response to a look or a purge. The next look shows whether a purge has worked.
    pub(super) fn on_purge_response(&mut self, now: Mono, response: &Response) {
        self.copier.request = None;
        self.copier.look_at = now.plus_ms(LOOK_AGAIN_MS);

        if let Response::Messages(messages) = response
            && let Some(first) = messages.first()
        {
            self.on_first_message(now, first.seq);
        }
    }

    fn on_first_message(&mut self, now: Mono, first: u64) {
        if first > self.position.first {
            self.position.first = first;
            // An erasure waits for this row.
            self.save_at = now;
        }

        // If somebody else has purged the journal, it needs a new copy.
        self.position.copy.take_if(|copy| copy.began < first);
        self.position.unfinished_copy.take_if(|copy| copy.began < first);

        let Some(before) = self.first_needed().filter(|needed| first < *needed) else {
            self.copier.look_at = now.plus_ms(LOOK_MS);
            self.copier.waiting_since = None;
            return;
        };

        let waited_ms = now.ms_since(*self.copier.waiting_since.get_or_insert(now));
        let is_needed = self.copier.slowest.is_some_and(|slowest| slowest < before);
        if !is_needed || waited_ms >= self.config.limits.follower_wait_ms {
            self.copier.request = Some(Request::Purge { before });
        }
    }
}

/// Encodes the rows after the cursor: at least one, and as many as fit into `bytes_max`. Also returns whether there are more.
fn rows_after(
    txn: &dyn ReadTxn,
    cursor: Option<&(String, Vec<u8>)>,
    bytes_max: usize,
) -> Result<(Vec<u8>, bool), StoreError> {
    let tables = Table::ALL.iter().skip_while(|table| cursor.is_some_and(|(name, _)| table.name() != name));
    let mut from = cursor.map(|(_, key)| [key, &[0][..]].concat());

    let mut rows = Vec::new();
    let mut has_more = false;
    for &table in tables {
        txn.scan(table, &from.take().unwrap_or_default(), &mut |key, value| {
            let before = rows.len();
            if !is_local_row(table, key) {
                encoding::push(&mut rows, Write::Put { table, key, value });
            }

            has_more = before > 0 && rows.len() > bytes_max;
            if !has_more {
                return ControlFlow::Continue(());
            }
            rows.truncate(before);
            ControlFlow::Break(())
        })?;

        if has_more {
            break;
        }
    }
    Ok((rows, has_more))
}
