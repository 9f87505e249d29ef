//! Checks the messages of a journal, puts their entries together, and applies these to a store.
//!
//! An empty store begins with the first message, and is complete after the first whole copy. A store that is behind the
//! first message is cleared. A complete store compares each copy with its own rows, which finds a damaged store.
//!
//! - INV-JRN-4: a turn is applied completely or not at all.

use crate::Config;
use crate::message::{DecodeError, Hash, Kind, Message};
use crate::position::{Entry, Link, Position};
use crate::registry::faults;
use crate::request::Stored;
use crate::split::Split;
use cloudlysis_machine::store::encoding;
use cloudlysis_machine::{ReadTxn, Store, StoreError, Txn, Write, WriteBatch};
use thiserror::Error;

/// How a journal contradicts a store. Each text follows the name of the journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Damage {
    #[error("is gone")]
    Gone,
    #[error("lacks message {seq}")]
    Missing { seq: u64 },
    #[error("has another message {seq} than before")]
    Replaced { seq: u64 },
    #[error("was begun from another data directory")]
    BegunElsewhere,
    #[error("cannot be read: message {seq} {error}")]
    Unreadable { seq: u64, error: DecodeError },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Saved {
    Committed,
    /// A copy differs from the rows of the store. So the store is cleared, and reads the journal again.
    Differs,
    /// The store has reached its split, and is that of the child now. It needs a follower of the child's journal.
    Child,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Applier {
    /// The position behind `entries`, and the last message that was read. That can be a piece of the next entry.
    read: Option<(Position, Link)>,
    /// The pieces of the next entry.
    unfinished: Option<Entry>,
    /// The writes that the store lacks, each with whether it only has to compare them.
    entries: Vec<(Vec<u8>, bool)>,
    entry_bytes: usize,
    /// The split at which this follower ends, with the hash of its message.
    split: Option<(Split, Hash)>,
    is_saved: bool,
    must_clear: bool,
}

impl Applier {
    pub(super) fn new(mut position: Option<Position>, confirmed: Option<Link>) -> Self {
        if let Some((position, confirmed)) = position.as_mut().zip(confirmed) {
            position.note_confirmed(confirmed);
        }
        let head = position.as_ref().map(|position| position.last);

        // A position is saved before any claim, which also shows that the store can be written.
        Self { is_saved: position.is_none(), read: position.zip(head), ..Self::default() }
    }

    pub(super) fn position(&self) -> Option<&Position> {
        self.read.as_ref().map(|(position, _)| position)
    }

    pub(super) fn head(&self) -> Option<Link> {
        self.read.as_ref().map(|(_, head)| *head)
    }

    pub(super) fn take_need_to_clear(&mut self) -> bool {
        std::mem::take(&mut self.must_clear)
    }

    pub(super) const fn needs_save(&self, is_due: bool, config: &Config) -> bool {
        !self.is_saved && (is_due || self.split.is_some() || self.entry_bytes >= config.limits.save_bytes)
    }

    /// Fails if the journal ends here, although this directory knows a later message.
    pub(super) fn check_end(&self) -> Result<(), Damage> {
        match &self.read {
            Some((position, head)) if head.seq < position.confirmed.seq => {
                Err(Damage::Missing { seq: head.seq + 1 })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Adds a message, unless it was read before.
    pub(super) fn add(&mut self, stored: &Stored, config: &Config) -> Result<(), Damage> {
        // Injected fault: the messages after the split are applied too.
        if self.split.is_some() && !config.faults.has(faults::SPLIT_READS_ON) {
            return Ok(());
        }

        let seq = stored.seq;
        let (message, hash) =
            Message::decode(&stored.bytes).map_err(|error| Damage::Unreadable { seq, error })?;
        let link = Link { seq, hash };

        if !self.continues(&message, link, config)? {
            let before = Link { seq: seq - 1, hash: message.previous };
            *self = Self {
                read: Some((Position::before(before, config), before)),
                must_clear: true,
                ..Self::default()
            };
        }
        if self.head().is_some_and(|head| head.seq < seq) {
            self.add_piece(message, link, stored.bytes.len(), config)?;
        }
        Ok(())
    }

    /// Whether the store can stay as it is. Otherwise it begins again with this message.
    fn continues(&self, message: &Message, link: Link, config: &Config) -> Result<bool, Damage> {
        let Some((position, head)) = &self.read else { return Ok(false) };

        // Injected fault: all hashes count as equal.
        let differs = |known: Link, seq: u64, hash: Hash| {
            known.seq == seq && known.hash != hash && !config.faults.has(faults::JOURNAL_SKIPS_HASH)
        };
        let has_gap = link.seq > head.seq + 1;
        let has_other_previous = differs(*head, link.seq - 1, message.previous);

        if head.seq == 0 && (has_gap || message.previous != head.hash) {
            return if position.had_work { Err(Damage::BegunElsewhere) } else { Ok(false) };
        }
        if has_other_previous {
            return Err(Damage::Replaced { seq: head.seq });
        }
        if differs(*head, link.seq, link.hash) || differs(position.confirmed, link.seq, link.hash) {
            return Err(Damage::Replaced { seq: link.seq });
        }

        // A purge of an owner ends before a copy. After any other gap, a complete store may be the only one left.
        if has_gap && position.is_complete && message.kind != Kind::CopyBegin {
            return Err(Damage::Missing { seq: head.seq + 1 });
        }
        Ok(!has_gap)
    }

    fn add_piece(
        &mut self,
        message: Message,
        link: Link,
        bytes: usize,
        config: &Config,
    ) -> Result<(), Damage> {
        let Some((position, head)) = &mut self.read else { return Ok(()) };
        let Message { kind, is_first, is_last, term, writer, piece, .. } = message;

        if is_first {
            let dropped =
                self.unfinished.replace(Entry { kind, term, writer, writes: Vec::new(), stored_bytes: 0 });
            // Injected fault: the beginning of the unfinished entry is applied.
            if config.faults.has(faults::JOURNAL_KEEPS_PIECES) {
                self.entries.extend(dropped.map(|entry| (entry.writes, false)));
            }
        }
        if let Some(entry) = &mut self.unfinished {
            entry.writes.extend(piece);
            entry.stored_bytes += bytes as u64;
        }

        if let Some(entry) = self.unfinished.take_if(|_| is_last) {
            let is_compared = entry.kind == Kind::CopyRows && position.is_complete;
            if position.add(&entry, link).is_err() {
                // The entry is read again from its first piece, so that the error stays.
                *head = position.last;
                return Err(Damage::Unreadable { seq: link.seq, error: DecodeError::Damaged });
            }

            if entry.kind == Kind::Split && position.is_complete {
                let own =
                    Split::find(&entry.writes).filter(|split| Some(&split.journal) == config.child.as_ref());
                self.split = own.map(|split| (split, link.hash));
            }

            self.entry_bytes += entry.writes.len();
            self.entries.push((entry.writes, is_compared));
            self.is_saved = false;
        }

        position.note_confirmed(link);
        *head = link;
        Ok(())
    }

    pub(super) fn add_own_claim(&mut self, claim: &Entry, link: Link) {
        let Some((position, head)) = &mut self.read else { return };
        position.add(claim, link).expect("a claim has no writes");
        *head = link;
        self.unfinished = None;
        self.is_saved = false;
    }

    pub(super) fn save(&mut self, store: &mut impl Store, config: &Config) -> Result<Saved, StoreError> {
        let Some((position, _)) = &mut self.read else { return Ok(Saved::Committed) };
        let mut txn = store.begin()?;
        let mut batch = WriteBatch::default();

        for (writes, is_compared) in std::mem::take(&mut self.entries) {
            if !is_compared {
                encoding::decode(&writes).flatten().for_each(|write| batch.push(write));
                txn.apply(&batch)?;
                batch.clear();
            } else if !has_rows(&txn, &writes)? {
                *self = Self { is_saved: true, must_clear: true, ..Self::default() };
                return Ok(Saved::Differs);
            }
        }

        position.saved_by = config.process;
        match &self.split {
            Some((split, hash)) => {
                split.stage_child(&mut batch);
                Position::of_child(split.journal.clone(), *hash, config).stage(&mut batch);
            }
            None => position.stage(&mut batch),
        }
        txn.apply(&batch)?;
        txn.commit()?;

        self.entry_bytes = 0;
        self.is_saved = true;
        Ok(if self.split.is_some() { Saved::Child } else { Saved::Committed })
    }
}

fn has_rows(txn: &impl ReadTxn, rows: &[u8]) -> Result<bool, StoreError> {
    for row in encoding::decode(rows).flatten() {
        if let Write::Put { table, key, value } = row
            && txn.get(table, key)? != Some(value)
        {
            return Ok(false);
        }
    }
    Ok(true)
}
