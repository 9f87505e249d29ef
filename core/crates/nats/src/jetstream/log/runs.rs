//! The older messages of a log. Their subjects are only in the tables, in [runs](super::run).
//!
//! ```text
//!  added ─► messages are removed ─► stale ─► written again without them
//!                    └─► empty ─► deleted
//! ```
//!
//! A run is stale when half of its messages are removed, when lookups have skipped too many of them, or on request.
//!
//! `js_message` decides which messages exist. Recovery reads only its keys, and the first row of each run.
//!
//! A read that fails finds nothing, and is remembered. The machine must ask for [`Runs::failure`] after each step and
//! halt. So the many callers of a log need no second kind of error, and no wrong response is ever released.
//!
//! Cost: a lookup of a subject asks the Bloom filter of each run, and reads one block for each run that has it. A
//! filter with wildcards reads all blocks of a run.

use super::bloom::Hash;
use super::entries::{Entries, Entry};
use super::filters::Filters;
use super::run::{BySubject, DescendingSeqs, PARTS_MAX, Run, read_block};
use crate::jetstream::record;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::keys;
use std::cell::{Cell, OnceCell};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

/// The number of the row that counts the subjects. The ids of runs begin at 1.
const SUBJECTS_ROW: u64 = 0;

/// Skipping this many removed messages takes about as long as writing one message of a run.
const SKIPPED_PER_WRITTEN: usize = 8;
/// After this many consecutive removals from one run, its blocks are read instead of each message.
const REMOVALS_BEFORE_LOAD: usize = if cfg!(test) { 2 } else { 512 };

/// The run from which the last messages were removed.
#[derive(Clone, Debug, Default)]
struct Removals {
    run: u64,
    count: usize,
    /// Its messages in order, each with its subject and the last sequence of that subject in the run.
    messages: Vec<(u64, Arc<str>, u64)>,
}

pub(super) struct RemovedMessage {
    pub(super) entry: Entry,
    pub(super) subject: Arc<str>,
    /// Whether no run has another message on this subject.
    pub(super) was_last: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Runs {
    /// What all keys of the stream begin with.
    prefix: Vec<u8>,
    /// The creation time of the stream. It is the seed of the hashes, so clients cannot choose the block of a subject.
    pub(super) seed: u64,
    /// The messages that are still stored. The subject of an entry is its length.
    pub(super) entries: Entries,
    /// In the order of their sequences.
    runs: Vec<Run>,
    last_id: u64,
    /// The number of subjects with a stored message.
    pub(super) subjects: u64,
    /// Whether [`compact`](Self::compact) has work.
    pub(super) is_changed: Cell<bool>,
    removals: Removals,
    failure: OnceCell<Halt>,
}

impl Runs {
    pub(super) fn new(stream: &str, seed: u64) -> Self {
        Self {
            prefix: record::prefix(stream),
            seed,
            entries: Entries::default(),
            runs: Vec::new(),
            last_id: 0,
            subjects: 0,
            is_changed: Cell::new(false),
            removals: Removals::default(),
            failure: OnceCell::new(),
        }
    }

    /// Reads the runs from the table, and finds out which of their messages are still stored.
    pub(super) fn recover(&mut self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let Some(count) = txn.get(Table::JsIndex, &self.key(SUBJECTS_ROW))? else { return Ok(()) };
        self.subjects = keys::parse_position(count).ok_or_else(|| self.corrupt(Table::JsIndex))?;

        let mut listed = Vec::new();
        while let Some(mut run) = self.read_next(txn, &mut listed)? {
            self.last_id = run.id;

            // Both the listed sequences and the keys ascend, so one pass finds those that are in both.
            let mut stored = Vec::with_capacity(listed.len());
            let mut rest = listed.iter().peekable();
            txn.scan_keys(Table::JsMessage, &self.key(run.first), &mut |key| {
                let Some(seq) = self.number(key).filter(|seq| *seq <= run.last) else {
                    return ControlFlow::Break(());
                };
                while rest.next_if(|(listed_seq, _)| *listed_seq < seq).is_some() {}
                stored.extend(rest.next_if(|(listed_seq, _)| *listed_seq == seq));
                ControlFlow::Continue(())
            })?;

            run.remaining = stored.len();
            self.entries.insert(&stored);
            self.runs.push(run);
        }

        // A run that was written again has a new id.
        self.runs.sort_unstable_by_key(|run| run.first);
        // A request for compaction is not durable.
        self.mark_stale(0);
        Ok(())
    }

    /// Reads the run after `last_id`.
    fn read_next(&self, txn: &dyn ReadTxn, listed: &mut Vec<(u64, Entry)>) -> Result<Option<Run>, Halt> {
        let mut next = None;
        txn.scan(Table::JsIndex, &self.key((self.last_id + 1) * PARTS_MAX), &mut |key, row| {
            next = self.number(key).map(|number| Run::read(number / PARTS_MAX, row, listed));
            ControlFlow::Break(())
        })?;
        next.map(|run| run.ok_or_else(|| self.corrupt(Table::JsIndex))).transpose()
    }

    fn key(&self, number: u64) -> Vec<u8> {
        [self.prefix.as_slice(), &keys::position(number)].concat()
    }

    fn number(&self, key: &[u8]) -> Option<u64> {
        keys::parse_position(key.strip_prefix(self.prefix.as_slice())?)
    }

    fn corrupt(&self, table: Table) -> Halt {
        let detail = format!("a row of {} is missing or invalid", String::from_utf8_lossy(&self.prefix));
        Halt::Corrupt { table, detail }
    }

    pub(super) fn failure(&self) -> Option<&Halt> {
        self.failure.get()
    }

    /// Parses the rows with these consecutive numbers. If one is missing or invalid, the failure is remembered. It scans,
    /// because a store may keep the result of a `get` in memory until the commit.
    fn read(
        &self,
        txn: &dyn ReadTxn,
        table: Table,
        mut numbers: Range<u64>,
        parse: &mut dyn FnMut(&[u8]) -> Option<()>,
    ) {
        let scanned = txn.scan(table, &self.key(numbers.start), &mut |key, row| {
            let is_valid = self.number(key) == Some(numbers.start) && parse(row).is_some();
            numbers.start += u64::from(is_valid);
            if is_valid && !numbers.is_empty() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });

        if let Err(fault) = scanned {
            self.failure.get_or_init(|| fault.into());
        } else if !numbers.is_empty() {
            self.failure.get_or_init(|| self.corrupt(table));
        }
    }

    /// The subject of a stored message.
    pub(super) fn subject(&self, txn: &dyn ReadTxn, seq: u64) -> Arc<str> {
        let mut subject = None;
        self.read(txn, Table::JsMessage, seq..seq + 1, &mut |row| {
            subject = record::subject_in(row).map(Arc::from);
            subject.as_ref().map(drop)
        });
        subject.unwrap_or_default()
    }

    /// The runs that end at this sequence or later.
    pub(super) fn from(&self, seq: u64) -> &[Run] {
        &self.runs[self.runs.partition_point(|run| run.last < seq)..]
    }

    fn is_stored(&self, run: &Run, seq: u64) -> bool {
        run.remaining == run.listed || self.entries.get(seq).is_some()
    }

    /// Whether a listed message is still stored. A removed one counts as skipped, and too many skips make the run stale:
    /// otherwise each lookup of a subject could skip the same removed messages forever.
    fn is_stored_or_skip(&self, run: &Run, seq: u64) -> bool {
        let is_stored = self.is_stored(run, seq);
        run.skipped.update(|skipped| skipped + usize::from(!is_stored));
        if run.skipped.get() > SKIPPED_PER_WRITTEN * run.listed {
            self.set_stale(run);
        }
        is_stored
    }

    fn set_stale(&self, run: &Run) {
        run.is_stale.set(true);
        self.is_changed.set(true);
    }

    /// Visits the stored messages on one subject in these runs, the last one first.
    pub(super) fn visit_subject(
        &self,
        txn: &dyn ReadTxn,
        runs: &[Run],
        subject: &str,
        visit: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) {
        if runs.is_empty() {
            return;
        }

        let hash = Hash::of(self.seed, subject);
        let mut flow = ControlFlow::Continue(());
        for run in runs.iter().rev() {
            let Some(part) = run.part_with(hash) else { continue };
            let number = run.id * PARTS_MAX + part as u64;
            self.read(txn, Table::JsIndex, number..number + 1, &mut |row| {
                read_block(row, &mut |name, seqs| {
                    if name != subject.as_bytes() {
                        return ControlFlow::Continue(());
                    }
                    flow = seqs.filter(|seq| self.is_stored_or_skip(run, *seq)).try_for_each(&mut *visit);
                    ControlFlow::Break(())
                })
            });
            if flow.is_break() {
                return;
            }
        }
    }

    pub(super) fn last_on(&self, txn: &dyn ReadTxn, subject: &str) -> Option<u64> {
        let mut last = None;
        self.visit_subject(txn, &self.runs, subject, &mut |seq| {
            last = Some(seq);
            ControlFlow::Break(())
        });
        last
    }

    /// Visits the stored messages of a run that match. Those of one subject come together, the last one first.
    pub(super) fn visit(
        &self,
        txn: &dyn ReadTxn,
        run: &Run,
        filters: &Filters,
        visit: &mut dyn FnMut(&str, u64),
    ) {
        if let Some(subjects) = filters.literals() {
            for subject in subjects {
                self.visit_subject(txn, std::slice::from_ref(run), subject, &mut |seq| {
                    visit(subject, seq);
                    ControlFlow::Continue(())
                });
            }
            return;
        }

        let first = run.id * PARTS_MAX + 1;
        self.read(txn, Table::JsIndex, first..first + run.blocks as u64, &mut |row| {
            let mut is_text = true;
            let parsed = read_block(row, &mut |name, seqs: DescendingSeqs<'_>| {
                match std::str::from_utf8(name) {
                    Ok(name) if filters.matches(name) => {
                        seqs.filter(|seq| self.is_stored(run, *seq)).for_each(|seq| visit(name, seq));
                    }
                    Ok(_) => {}
                    Err(_) => is_text = false,
                }
                ControlFlow::Continue(())
            });
            if is_text { parsed } else { None }
        });
    }

    /// The stored messages of a run that match.
    pub(super) fn by_subject(&self, txn: &dyn ReadTxn, run: &Run, filters: &Filters) -> BySubject {
        let mut subjects = BySubject::new();
        self.visit(txn, run, filters, &mut |subject, seq| match subjects.last_mut() {
            Some((last, seqs)) if **last == *subject => seqs.push(seq),
            Some(_) | None => subjects.push((subject.into(), vec![seq])),
        });
        subjects.iter_mut().for_each(|(_, seqs)| seqs.reverse());
        subjects
    }

    /// Counts a removal from the run at `index`. After many in a row, it loads the subjects of the whole run at once.
    fn count_removal(&mut self, txn: &dyn ReadTxn, index: usize) {
        let run = &self.runs[index];
        if self.removals.run != run.id {
            self.removals = Removals { run: run.id, ..Removals::default() };
        }

        self.removals.count += 1;
        if self.removals.count == REMOVALS_BEFORE_LOAD {
            for (subject, seqs) in self.by_subject(txn, run, &Filters::default()) {
                let last = seqs[seqs.len() - 1];
                self.removals.messages.extend(seqs.iter().map(|seq| (*seq, Arc::clone(&subject), last)));
            }
            self.removals.messages.sort_unstable_by_key(|(seq, ..)| *seq);
        }
    }

    pub(super) fn remove(&mut self, txn: &dyn ReadTxn, seq: u64) -> Option<RemovedMessage> {
        self.entries.get(seq)?;

        // Before the entry is removed, so that the loaded messages include it.
        let index = self.runs.partition_point(|run| run.last < seq);
        self.count_removal(txn, index);

        let entry = self.entries.remove(seq)?;
        let run = &mut self.runs[index];
        run.remaining -= 1;
        *run.is_stale.get_mut() |= run.remaining * 2 <= run.listed;
        self.is_changed.set(true);

        let loaded = &self.removals.messages;
        // If the last message of the subject is known and still stored, the search by `last_on` below is not needed.
        let (subject, has_later) = match loaded.binary_search_by_key(&seq, |(seq, ..)| *seq) {
            Ok(at) => {
                let (_, subject, last_on_subject) = &loaded[at];
                (Arc::clone(subject), self.entries.get(*last_on_subject).is_some())
            }
            Err(_) => (self.subject(txn, seq), false),
        };

        // A failed read finds nothing, which does not mean that the subject is gone.
        let was_last = !has_later && self.last_on(txn, &subject).is_none() && self.failure().is_none();
        self.subjects -= u64::from(was_last);
        Some(RemovedMessage { entry, subject, was_last })
    }

    /// Marks the runs from this sequence on as stale, if they list removed messages.
    pub(super) fn mark_stale(&self, from: u64) {
        self.from(from).iter().filter(|run| run.remaining < run.listed).for_each(|run| self.set_stale(run));
    }

    /// Appends a run. No later read of this step can find its rows.
    pub(super) fn add(
        &mut self,
        entries: &[(u64, Entry)],
        subjects: BySubject,
        cx: &mut Cx<'_, impl Sized, impl Sized>,
    ) {
        let run = self.write(entries, subjects, cx);
        self.runs.push(run);
        self.entries.insert(entries);
        self.write_count(cx);
    }

    fn write(
        &mut self,
        entries: &[(u64, Entry)],
        subjects: BySubject,
        cx: &mut Cx<'_, impl Sized, impl Sized>,
    ) -> Run {
        self.last_id += 1;
        let (run, rows) = Run::write(self.last_id, self.seed, entries, subjects);
        for (number, row) in (run.id * PARTS_MAX..).zip(rows) {
            cx.put(Table::JsIndex, &self.key(number), &row);
        }
        run
    }

    fn write_count(&self, cx: &mut Cx<'_, impl Sized, impl Sized>) {
        if self.runs.is_empty() {
            cx.delete(Table::JsIndex, &self.key(SUBJECTS_ROW));
        } else {
            cx.put(Table::JsIndex, &self.key(SUBJECTS_ROW), &keys::position(self.subjects));
        }
    }

    fn delete(&self, run: &Run, cx: &mut Cx<'_, impl Sized, impl Sized>) {
        for part in 0..=run.blocks as u64 {
            cx.delete(Table::JsIndex, &self.key(run.id * PARTS_MAX + part));
        }
    }

    pub(super) fn delete_all(&self, cx: &mut Cx<'_, impl Sized, impl Sized>) {
        self.runs.iter().for_each(|run| self.delete(run, cx));
        cx.delete(Table::JsIndex, &self.key(SUBJECTS_ROW));
    }

    /// Deletes the empty runs, and may write a stale one again. It takes the last one, which must not wait: after a
    /// truncation, its sequences are assigned again. Returns whether it wrote a run.
    pub(super) fn compact(&mut self, may_write_run: bool, cx: &mut Cx<'_, impl Sized, impl Sized>) -> bool {
        for run in self.runs.extract_if(.., |run| run.remaining == 0).collect::<Vec<_>>() {
            self.delete(&run, cx);
        }

        let stale = if may_write_run { self.runs.iter().rposition(|run| run.is_stale.get()) } else { None };
        if let Some(index) = stale {
            let run = &self.runs[index];
            let entries: Vec<_> = self.entries.range(run.first).take(run.remaining).collect();
            let subjects = self.by_subject(cx.txn(), run, &Filters::default());
            self.delete(run, cx);
            self.runs[index] = self.write(&entries, subjects, cx);
        }

        // The loaded subjects of a run that is gone are released.
        if self.runs.iter().all(|run| run.id != self.removals.run) {
            self.removals = Removals::default();
        }
        self.write_count(cx);
        self.is_changed.set(self.runs.iter().any(|run| run.is_stale.get()));
        stale.is_some()
    }

    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        self.entries.heap_bytes() + self.runs.iter().map(Run::heap_bytes).sum::<usize>()
    }
}
