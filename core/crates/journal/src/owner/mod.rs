//! The owner of a partition: appends its turns to the journal, one message at a time.
//!
//! ```text
//! turn, part of a copy or release ─► cut into pieces ─► each is appended ─► confirmation
//!                                                            └─► taken, or contradicted: lost
//! ```
//!
//! The store of an owner has its turns before the journal does, in an open transaction. It is committed only together with
//! [`Owner::stage_position`]. After a [`Lost`], that transaction must be dropped.
//!
//! - INV-JRN-2: after a claim, no message of an earlier owner is stored.
//! - INV-OWN-2: an output leaves only after a recent confirmation. Otherwise an owner that was frozen would make calls long
//!   after its successor has decided about them.

mod copy;

use crate::Config;
use crate::append::{Append, Decision};
use crate::message::{Kind, Message};
use crate::position::{Entry, Link, Position};
use crate::presence::Replicas;
use crate::registry::faults;
use crate::request::{Request, Response};
use crate::split::{self, Split};
use cloudlysis_machine::store::encoding;
use cloudlysis_machine::{Mono, Store, StoreError, Table, Txn, WriteBatch};
use copy::Copier;
use std::collections::VecDeque;
use thiserror::Error;

/// Outputs leave only if the last stored message was sent less than this time ago. Otherwise an empty turn is appended first.
pub const FRESH_MS: u64 = 1_000;
/// An idle store is committed at this interval, so that a restart need not read many empty turns.
const SAVE_MS: u64 = 60_000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Owner {
    config: Config,
    position: Position,
    /// The entries that are not confirmed. The first one is being appended.
    queue: VecDeque<Entry>,
    /// The bytes of its writes that are stored.
    offset: usize,
    /// How many entries at the front of the queue are padding.
    padded_entries: usize,
    /// Its piece that is in flight, with the offset behind it.
    append: Option<(Append, usize)>,
    /// When the last stored message was first sent.
    sent_at: Mono,
    runs: u64,
    /// The store has writes that the journal will not get.
    is_ahead: bool,
    unsaved_bytes: usize,
    save_at: Mono,
    copier: Copier,
}

/// What the caller does next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    Send(Request),
    WaitUntil(Mono),
    /// The journal has everything.
    Confirmed(Confirmation),
}

/// Proves that the journal has the writes of all runs so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Confirmation(pub(crate) u64);

impl Confirmation {
    /// A commit to a local journal is durable when it returns. This confirms no run of an owner.
    pub const LOCAL: Self = Self(0);
}

/// Why a process is no longer the owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Lost {
    #[error("another replica has taken over")]
    Fenced,
    #[error("the journal is gone, or has lost messages")]
    Contradicted,
}

impl Owner {
    /// `position` is behind its claim, which was first sent at `sent_at`.
    pub(crate) fn new(config: Config, position: Position, sent_at: Mono) -> Self {
        Self {
            config,
            position,
            queue: VecDeque::new(),
            offset: 0,
            padded_entries: 0,
            append: None,
            sent_at,
            runs: 0,
            is_ahead: false,
            unsaved_bytes: 0,
            save_at: sent_at.plus_ms(SAVE_MS),
            copier: Copier::default(),
        }
    }

    #[must_use]
    pub const fn position(&self) -> &Position {
        &self.position
    }

    /// The last message that is known to be stored.
    #[must_use]
    pub const fn confirmed(&self) -> Link {
        self.position.confirmed
    }

    #[must_use]
    pub const fn has_released(&self) -> bool {
        self.position.is_released
    }

    /// Whether the last append was refused because the stream has no space.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.append.as_ref().is_some_and(|(append, _)| append.is_full)
    }

    /// When [`maintain`](Self::maintain) or [`next`](Self::next) has something to do without a turn.
    #[must_use]
    pub fn deadline(&self) -> Mono {
        self.sent_at.plus_ms(FRESH_MS).min(self.maintenance_at())
    }

    /// Returns the number of the run.
    pub(crate) fn add_turn(&mut self, writes: Vec<u8>) -> u64 {
        if !writes.is_empty() {
            self.unsaved_bytes += writes.len();
            self.push(Kind::Turn, writes);
        }
        self.runs += 1;
        self.runs
    }

    pub(crate) const fn discard_turn(&mut self, writes: &[u8]) {
        self.is_ahead |= !writes.is_empty();
    }

    /// Gives the partition up, so that a follower takes over at once. No turn may follow.
    pub fn release(&mut self) {
        self.push(Kind::Release, Vec::new());
    }

    /// Whether an empty disk can read this journal up to a split, and all replicas can read past one.
    #[must_use]
    pub fn can_split(&self, now: Mono, replicas: &Replicas) -> bool {
        let Position { copy, has_unfinished_split, .. } = &self.position;
        let mut others = replicas.present(now, &self.config.journal);
        copy.is_some() && !has_unfinished_split && others.all(|other| other.format >= Kind::Split.format())
    }

    /// Writes `of_parent` and the split to the store, and gives the partition up. No turn may follow.
    ///
    /// # Errors
    /// If the store fails. Then the journal gets nothing.
    pub fn split(
        &mut self,
        mut of_parent: WriteBatch,
        split: &Split,
        store: &mut impl Store,
    ) -> Result<(), StoreError> {
        of_parent.put(Table::Meta, split::KEY, &split.encode());
        let written = store.begin().and_then(|mut txn| txn.apply(&of_parent).and_then(|()| txn.commit()));
        self.is_ahead |= written.is_err();
        written?;

        let mut writes = Vec::new();
        of_parent.iter().for_each(|write| encoding::push(&mut writes, write));
        self.push(Kind::Split, writes);
        Ok(())
    }

    fn push(&mut self, kind: Kind, writes: Vec<u8>) {
        let term = self.position.term;
        self.queue.push_back(Entry { kind, term, writer: self.config.process, writes, stored_bytes: 0 });
    }

    pub fn next(&mut self, now: Mono) -> Step {
        if let Some(request) = self.copier.request() {
            return Step::Send(request);
        }

        // Injected fault: the age of the last append does not matter.
        let is_fresh =
            now.ms_since(self.sent_at) < FRESH_MS || self.config.faults.has(faults::OWNER_TRUSTS_OLD_APPEND);
        if self.queue.is_empty() {
            if is_fresh || self.position.is_released {
                return Step::Confirmed(Confirmation(self.runs));
            }
            self.push(Kind::Turn, Vec::new());
        }

        let (append, end) = self.append.take().unwrap_or_else(|| self.next_piece(now));
        let step = append.next(now).map_or_else(Step::WaitUntil, Step::Send);
        self.append = Some((append, end));
        step
    }

    fn next_piece(&self, now: Mono) -> (Append, usize) {
        let Entry { kind, term, writer, ref writes, .. } = self.queue[0];
        let end = writes.len().min(self.offset + self.config.limits.piece_bytes);
        let message = Message {
            kind,
            is_first: self.offset == 0,
            is_last: end == writes.len(),
            term,
            writer,
            previous: self.confirmed().hash,
            piece: writes[self.offset..end].to_vec(),
        };
        let zeros = if self.padded_entries > 0 { self.config.limits.piece_bytes } else { 0 };
        (Append::padded(now, self.confirmed().seq, &message, zeros), end)
    }

    /// # Errors
    /// If this process is no longer the owner.
    pub fn on_response(&mut self, now: Mono, response: Response) -> Result<(), Lost> {
        if self.copier.request().is_some() {
            self.on_purge_response(now, &response);
            return Ok(());
        }

        let Some((mut append, end)) = self.append.take() else { return Ok(()) };
        let was_full = append.is_full;
        match append.on_response(now, response, &self.config) {
            None => {
                if append.is_full && !was_full {
                    self.purge_at_once();
                }
                self.append = Some((append, end));
            }
            Some(Decision::Stored) => self.on_stored(now, &append, end),
            // Injected fault: the message is sent again, with the next sequence.
            Some(Decision::Taken) if self.config.faults.has(faults::JOURNAL_IGNORES_FENCE) => {
                self.position.note_confirmed(append.link);
            }
            Some(Decision::Taken) => return Err(Lost::Fenced),
            Some(Decision::Contradicted) => return Err(Lost::Contradicted),
        }
        Ok(())
    }

    fn on_stored(&mut self, now: Mono, append: &Append, end: usize) {
        self.sent_at = append.began_at;
        self.position.note_confirmed(append.link);
        self.queue[0].stored_bytes += append.bytes.len() as u64;
        self.offset = end;

        let Some(entry) = self.queue.pop_front_if(|entry| entry.writes.len() == end) else { return };
        self.offset = 0;
        self.padded_entries = self.padded_entries.saturating_sub(1);
        let had_split = self.position.has_unfinished_split;
        self.position.add(&entry, append.link).expect("this process has encoded the writes");

        // The store must have the copy before the purge. Otherwise a restart would find it behind the journal.
        if entry.kind == Kind::CopyEnd || had_split != self.position.has_unfinished_split {
            self.save_at = now;
            self.copier.look_again(now);
        }
    }

    /// Whether the store should be committed now.
    #[must_use]
    pub fn needs_save(&self, now: Mono) -> bool {
        self.unsaved_bytes >= self.config.limits.save_bytes || now >= self.save_at
    }

    /// Stages the row with which the store may be committed. Returns `false` if the store has writes that the journal lacks.
    #[must_use]
    pub fn stage_position(&mut self, now: Mono, batch: &mut WriteBatch) -> bool {
        let is_confirmed = self.queue.is_empty() && !self.is_ahead;
        // Injected fault: the store may always be committed.
        if !is_confirmed && !self.config.faults.has(faults::JOURNAL_SAVES_EARLY) {
            return false;
        }

        self.position.stage(batch);
        self.unsaved_bytes = 0;
        self.save_at = now.plus_ms(SAVE_MS);
        true
    }
}
