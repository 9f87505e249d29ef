//! Checks the invariants of the journal. It reads every stored message itself, and so knows the true rows at each sequence.

use crate::oracles::Violation;
use cloudlysis_core::journal::message::{Hash, Kind, Message, ProcessId};
use cloudlysis_core::journal::owner::FRESH_MS;
use cloudlysis_core::journal::position::{Position, is_local_row};
use cloudlysis_core::journal::testkit::MemoryStream;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::store::encoding;
use cloudlysis_core::store::memory::{MemoryStore, Rows};
use cloudlysis_core::{Invariant, Mono, Table, Write};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The first and the last write of a turn. Both have its number.
pub(super) const FIRST_ROW: &[u8] = b"first";
pub(super) const LAST_ROW: &[u8] = b"last";
/// The number of the tenant whose rows the turns write. Their keys begin with it. The earlier tenants are erased.
pub(super) const TENANT_ROW: &[u8] = b"tenant";

pub(super) struct Oracle {
    first_rows: Rc<Rows>,
    /// The message with the sequence 1 comes first.
    messages: Vec<Truth>,
    pieces: Vec<u8>,
    turns: BTreeSet<u64>,
    /// The last sequence that has rows of each tenant.
    last_of_tenant: BTreeMap<u64, u64>,
    last_output_at: Mono,
    has_lost_messages: bool,
}

struct Truth {
    kind: Kind,
    writer: ProcessId,
    hash: Hash,
    stored_at: Mono,
    /// The rows after the last complete turn.
    rows: Rc<Rows>,
}

fn number(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk().copied().map(u64::from_be_bytes)
}

fn meta(rows: &Rows, key: &[u8]) -> Option<u64> {
    number(rows.get(&(Table::Meta, key.to_vec()))?)
}

pub(super) fn tenant_of(rows: &Rows) -> u64 {
    meta(rows, TENANT_ROW).unwrap_or(0)
}

fn require(holds: bool, invariant: Invariant, detail: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(invariant, detail())) }
}

impl Oracle {
    pub(super) fn new(first_rows: Rows) -> Self {
        Self {
            first_rows: Rc::new(first_rows),
            messages: Vec::new(),
            pieces: Vec::new(),
            turns: BTreeSet::new(),
            last_of_tenant: BTreeMap::new(),
            last_output_at: Mono::ZERO,
            has_lost_messages: false,
        }
    }

    fn at(&self, seq: u64) -> Option<&Truth> {
        self.messages.get(usize::try_from(seq).ok()?.checked_sub(1)?)
    }

    fn last_claim(&self) -> Option<&Truth> {
        self.messages.iter().rfind(|truth| truth.kind == Kind::Claim)
    }

    /// Whether such a message was ever stored.
    pub(super) fn has(&self, kind: Kind) -> bool {
        self.messages.iter().any(|truth| truth.kind == kind)
    }

    /// The kinds of the messages that the stream still has.
    pub(super) fn kinds(&self, stream: &MemoryStream) -> impl Iterator<Item = Kind> {
        stream.messages.keys().filter_map(|seq| Some(self.at(*seq)?.kind))
    }

    pub(super) fn last_rows(&self) -> &Rows {
        self.messages.last().map_or(&self.first_rows, |truth| &truth.rows)
    }

    pub(super) const fn has_lost_messages(&self) -> bool {
        self.has_lost_messages
    }

    pub(super) fn on_truncated(&mut self, last: u64) {
        self.messages.truncate(usize::try_from(last).expect("a small number"));
        self.has_lost_messages = true;
    }

    /// Returns whether the message completes a split.
    pub(super) fn on_stored(&mut self, now: Mono, bytes: &[u8]) -> Result<bool, Violation> {
        let (Message { kind, is_first, is_last, writer, piece, .. }, hash) =
            Message::decode(bytes).expect("a message");
        let seq = self.messages.len() as u64 + 1;
        let is_of_owner =
            kind == Kind::Claim || self.last_claim().is_some_and(|claim| claim.writer == writer);
        require(is_of_owner, invariants::JRN_2, || format!("message {seq} is of a former owner"))?;

        if is_first {
            self.pieces.clear();
        }
        self.pieces.extend(piece);

        let mut rows = Rc::clone(self.messages.last().map_or(&self.first_rows, |truth| &truth.rows));
        let writes = if is_last { std::mem::take(&mut self.pieces) } else { Vec::new() };
        for write in encoding::decode(&writes).flatten() {
            let (Write::Put { table, key, .. } | Write::Delete { table, key }) = write;
            if !matches!(table, Table::Meta | Table::Timer) {
                self.last_of_tenant.extend(number(key).map(|tenant| (tenant, seq)));
            }

            match write {
                _ if kind == Kind::CopyRows => {}
                Write::Put { value, .. } => {
                    drop(Rc::make_mut(&mut rows).insert((table, key.to_vec()), value.to_vec()))
                }
                Write::Delete { .. } => drop(Rc::make_mut(&mut rows).remove(&(table, key.to_vec()))),
            }
        }

        self.turns.extend(meta(&rows, LAST_ROW));

        // The other pieces of a split decide nothing.
        let kind = if kind == Kind::Split && !is_last { Kind::Turn } else { kind };
        self.messages.push(Truth { kind, writer, hash, stored_at: now, rows });
        Ok(kind == Kind::Split)
    }

    pub(super) fn on_purged(&self, stream: &MemoryStream) -> Result<(), Violation> {
        let has_copy =
            self.kinds(stream).skip_while(|kind| *kind != Kind::CopyBegin).any(|kind| kind == Kind::CopyEnd);
        require(has_copy || self.has_lost_messages, invariants::JRN_5, || {
            "a purge has left no whole copy".to_owned()
        })
    }

    /// The output of a turn leaves. `turn` is its number, if it has written something.
    pub(super) fn on_output(
        &mut self,
        now: Mono,
        owner: ProcessId,
        turn: Option<u64>,
    ) -> Result<(), Violation> {
        let is_stored = turn.is_none_or(|turn| self.turns.contains(&turn));
        require(is_stored, invariants::JRN_1, || format!("the output of turn {turn:?} has left without it"))?;

        let last = self.messages.iter().rfind(|truth| truth.writer == owner);
        let age_ms = now.ms_since(last.map_or(Mono::ZERO, |truth| truth.stored_at));
        require(age_ms < FRESH_MS, invariants::OWN_2, || {
            format!("an output has left {age_ms} ms after the last append")
        })?;

        self.last_output_at = now;
        Ok(())
    }

    /// The tenants before this one count as erased.
    pub(super) fn on_erased(&self, tenant: u64, stream: &MemoryStream) -> Result<(), Violation> {
        let kept = self.last_of_tenant.range(..tenant).find(|(_, seq)| stream.messages.contains_key(seq));
        require(kept.is_none() || self.has_lost_messages, invariants::JRN_8, || {
            format!("(tenant, message): {kept:?}")
        })
    }

    pub(super) fn on_fenced(&self, owner: ProcessId, seq: u64) -> Result<(), Violation> {
        let from = usize::try_from(seq - 1).expect("a small number");
        let has_successor = self.messages.iter().skip(from).any(|truth| truth.writer != owner);
        require(has_successor, invariants::JRN_6, || {
            format!("an owner has given up message {seq} without a successor")
        })
    }

    fn equals_journal(&self, position: &Position, store: &MemoryStore) -> bool {
        let expected = self.at(position.last.seq).map_or(&self.first_rows, |truth| &truth.rows);
        store.rows.iter().filter(|((table, key), _)| !is_local_row(*table, key)).eq(expected.iter())
    }

    pub(super) fn on_claimed(&self, position: &Position, store: &MemoryStore) -> Result<(), Violation> {
        require(self.equals_journal(position, store), invariants::OWN_1, || {
            format!("claim {} lacks rows", position.term)
        })
    }

    pub(super) fn on_child_began(&self, position: &Position, store: &MemoryStore) -> Result<(), Violation> {
        require(self.equals_journal(position, store), invariants::SPLIT_1, || {
            "a child begins with other rows".to_owned()
        })
    }

    /// A store was committed. It had the position `before`.
    pub(super) fn on_saved(&self, before: Option<&Position>, store: &MemoryStore) -> Result<(), Violation> {
        let Some(position) = Position::read(store).expect("readable").filter(|position| position.is_complete)
        else {
            return Ok(());
        };
        let seq = position.last.seq;

        let is_lost = |known: &&Position| {
            known.journal == position.journal
                && known.last.seq > 0
                && self.at(known.last.seq).is_none_or(|truth| truth.hash != known.last.hash)
        };
        if let Some(before) = before.filter(is_lost) {
            let detail = || format!("a store has gone on from the lost message {} to {seq}", before.last.seq);
            return require(before.last == position.last, invariants::JRN_7, detail);
        }

        let is_whole = meta(&store.rows, FIRST_ROW) == meta(&store.rows, LAST_ROW);
        require(is_whole, invariants::JRN_4, || format!("a store at message {seq} has a part of a turn"))?;
        require(self.equals_journal(&position, store), invariants::JRN_3, || {
            format!("a store at message {seq} has other rows")
        })
    }

    /// From `settled_at` on, one owner must work.
    pub(super) fn check_end(&self, settled_at: Mono) -> Result<(), Violation> {
        let claimed_at = self.last_claim().map(|claim| claim.stored_at);
        let is_settled = claimed_at.is_some_and(|at| at < settled_at) && self.last_output_at > settled_at;
        require(is_settled, invariants::OWN_3, || {
            format!("last claim {claimed_at:?}, last output {:?}", self.last_output_at)
        })
    }
}
