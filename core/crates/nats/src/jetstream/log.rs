//! The index of a stream's messages. It knows which sequences are stored, their subjects and sizes, and the next
//! message for a filter.
//!
//! ```text
//!  append ─► recent: entries and subjects in memory ─► flush ─► older: entries in memory, subjects in runs on disk
//! ```
//!
//! The bodies of messages stay in the table. Sequences never decrease: the last sequence is remembered after its
//! message was removed.
//!
//! Memory: a recent message takes two to six bytes in [`entries`] and [`seqs`], and its subject about 100 bytes and its
//! name. An older message takes one to five bytes, and at most three more for its subject: see [`runs`].

mod bloom;
mod entries;
mod filters;
mod gaps;
mod run;
mod runs;
mod search;
mod seqs;
mod subjects;
#[cfg(test)]
mod tests;
mod varint;

use super::api::{Storage, StreamConfig};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Wall;
use entries::{Entries, Entry};
pub(super) use filters::Filters;
use runs::{RemovedMessage, Runs};
use seqs::Seqs;
use std::sync::Arc;
use subjects::Subjects;

/// What the file store adds to the size of every message, and what it adds for headers, in bytes.
const FILE_OVERHEAD: u64 = 30;
const HEADERS_OVERHEAD: u64 = 4;
/// What the memory store adds to the size of every message, in bytes.
const MEMORY_OVERHEAD: u64 = 16;

/// What the index knows about a message without reading a table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Meta {
    pub stored_at: Wall,
    pub subject_bytes: u32,
    /// Size of the header block; 0 without headers.
    pub header_bytes: u32,
    pub payload_bytes: u32,
}

impl Meta {
    pub(super) fn new(subject: &str, header_len: usize, payload_len: usize, stored_at: Wall) -> Self {
        let [subject_bytes, header_bytes, payload_bytes] = [subject.len(), header_len, payload_len]
            .map(|len| u32::try_from(len).expect("a message is smaller than 4 GiB"));
        Self { stored_at, subject_bytes, header_bytes, payload_bytes }
    }

    /// The entry must come from a run, where its `subject` is the length of the subject.
    const fn of_older(entry: Entry) -> Self {
        let Entry { subject, header_bytes, payload_bytes, stored_at } = entry;
        Self { stored_at, subject_bytes: subject, header_bytes, payload_bytes }
    }
}

/// Rebuilt on recovery. If the last message was removed, the stream's row still has the last sequence and its time.
#[derive(Clone, Debug)]
pub(super) struct Log {
    storage: Storage,
    older: Runs,
    /// The subject of an entry is its number in `subjects`.
    recent: Entries,
    subjects: Subjects,
    bytes: u64,
    last_seq: u64,
    last_at: Option<Wall>,
}

/// Two logs are equal if they have the same messages, as far as their memory shows it.
impl PartialEq for Log {
    fn eq(&self, other: &Self) -> bool {
        let rest = |log: &Self| (log.storage, log.subject_count(), log.bytes, log.last_seq, log.last_at);
        rest(self) == rest(other) && self.iter().eq(other.iter()) && self.recent().eq(other.recent())
    }
}

impl Log {
    pub(super) fn new(config: &StreamConfig, created_ns: u64) -> Self {
        Self {
            storage: config.storage,
            older: Runs::new(&config.name, created_ns),
            recent: Entries::default(),
            subjects: Subjects::default(),
            bytes: 0,
            last_seq: 0,
            last_at: None,
        }
    }

    /// Reads the runs of a new log. The caller must append the messages after its last sequence.
    pub(super) fn recover_runs(&mut self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.older.recover(txn)?;
        self.bytes = self.iter().map(|(_, meta)| self.bytes_of(meta)).sum();
        let last = self.iter().next_back();
        self.move_last(last.map_or(0, |(seq, _)| seq), None);
        Ok(())
    }

    /// The first read of a table that has failed. All results since then can be wrong.
    pub(super) fn check_reads(&self) -> Result<(), Halt> {
        self.older.failure().cloned().map_or(Ok(()), Err)
    }

    /// The size of a message in this store, in bytes.
    pub(super) fn bytes_of(&self, meta: Meta) -> u64 {
        let headers = u64::from(meta.header_bytes);
        let bytes = u64::from(meta.subject_bytes) + headers + u64::from(meta.payload_bytes);
        match self.storage {
            Storage::File if headers == 0 => bytes + FILE_OVERHEAD,
            Storage::File => bytes + FILE_OVERHEAD + HEADERS_OVERHEAD,
            Storage::Memory => bytes + MEMORY_OVERHEAD,
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.older.entries.len() + self.recent.len()
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) const fn subject_count(&self) -> u64 {
        self.older.subjects + self.subjects.not_in_runs()
    }

    pub(super) const fn last_seq(&self) -> u64 {
        self.last_seq
    }

    pub(super) const fn last_at(&self) -> Option<Wall> {
        self.last_at
    }

    /// The first stored sequence. In an empty log it is one more than the last sequence, and 0 before the first message.
    pub(super) fn first_seq(&self) -> u64 {
        match self.first() {
            Some((seq, _)) => seq,
            None if self.last_seq == 0 => 0,
            None => self.last_seq + 1,
        }
    }

    fn recent_meta(&self, entry: Entry) -> Meta {
        Meta { subject_bytes: self.subjects.name(entry.subject).len() as u32, ..Meta::of_older(entry) }
    }

    pub(super) fn first(&self) -> Option<(u64, Meta)> {
        self.iter().next()
    }

    pub(super) fn get(&self, seq: u64) -> Option<Meta> {
        let recent = self.recent.get(seq).map(|entry| self.recent_meta(entry));
        recent.or_else(|| self.older.entries.get(seq).map(Meta::of_older))
    }

    pub(super) fn contains(&self, seq: u64) -> bool {
        self.recent.get(seq).is_some() || self.older.entries.get(seq).is_some()
    }

    pub(super) fn subject(&self, txn: &dyn ReadTxn, seq: u64) -> Option<Arc<str>> {
        let recent = self.recent.get(seq).map(|entry| Arc::clone(self.subjects.name(entry.subject)));
        recent.or_else(|| self.older.entries.get(seq).map(|_| self.older.subject(txn, seq)))
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (u64, Meta)> {
        self.range(0)
    }

    pub(super) fn range(&self, from: u64) -> impl DoubleEndedIterator<Item = (u64, Meta)> {
        let older = self.older.entries.range(from).map(|(seq, entry)| (seq, Meta::of_older(entry)));
        older.chain(self.recent.range(from).map(|(seq, entry)| (seq, self.recent_meta(entry))))
    }

    /// The subjects of the messages that are in no run.
    pub(super) fn recent(&self) -> impl Iterator<Item = (u64, &Arc<str>)> {
        self.recent.range(0).map(|(seq, entry)| (seq, self.subjects.name(entry.subject)))
    }

    /// The copy of the subject that the index shares between messages.
    pub(super) fn shared_subject(&self, subject: &str) -> Arc<str> {
        self.subjects.get(subject).map_or_else(|| subject.into(), |shared| Arc::clone(&shared.name))
    }

    /// The first sequence that was stored at this time or later. It scans the whole log, because clocks can step back
    /// and times are not always in order.
    pub(super) fn first_since(&self, start: Wall) -> Option<u64> {
        self.iter().find(|(_, meta)| meta.stored_at >= start).map(|(seq, _)| seq)
    }

    pub(super) fn append(&mut self, txn: &dyn ReadTxn, seq: u64, subject: &Arc<str>, meta: Meta) {
        debug_assert!(seq > self.last_seq, "{seq} is not behind {}", self.last_seq);
        self.bytes += self.bytes_of(meta);
        self.last_seq = seq;
        self.last_at = Some(meta.stored_at);
        let Meta { stored_at, header_bytes, payload_bytes, subject_bytes: _ } = meta;
        let subject = self.subjects.push(subject, seq, || self.older.last_on(txn, subject).is_some());
        self.recent.push(seq, Entry { subject, header_bytes, payload_bytes, stored_at });
    }

    /// Returns the subject of the removed message.
    pub(super) fn remove(&mut self, txn: &dyn ReadTxn, seq: u64) -> Option<Arc<str>> {
        if let Some(entry) = self.recent.remove(seq) {
            self.bytes -= self.bytes_of(self.recent_meta(entry));
            return Some(self.subjects.remove(entry.subject, seq));
        }
        let RemovedMessage { entry, subject, was_last } = self.older.remove(txn, seq)?;
        self.bytes -= self.bytes_of(Meta::of_older(entry));
        if was_last {
            self.subjects.set_in_runs(&subject, false);
        }
        Some(subject)
    }

    /// Changes the last sequence without storing a message: the next message gets the sequence after it. `last_at` is
    /// the time of that sequence if its message is no longer stored.
    pub(super) fn move_last(&mut self, last_seq: u64, last_at: Option<Wall>) {
        if last_seq < self.last_seq {
            self.older.mark_stale(last_seq + 1);
        }
        self.last_seq = last_seq;
        self.last_at = self.get(last_seq).map_or(last_at, |meta| Some(meta.stored_at));
    }

    /// The next turns remove the subjects of all removed messages from the runs.
    pub(super) fn request_compaction(&mut self) {
        self.older.mark_stale(0);
    }

    pub(super) fn has_runs(&self) -> bool {
        !self.older.from(0).is_empty()
    }

    /// Whether [`maintain`](Self::maintain) has work.
    pub(super) fn needs_maintenance(&self, run_messages: usize) -> bool {
        self.older.is_changed.get() || self.recent.len() >= run_messages
    }

    /// Stores the results of removals. With `may_write_run`, it also writes a stale run again, or else flushes recent
    /// messages. Nothing else may use the log in the same step.
    pub(super) fn maintain(
        &mut self,
        run_messages: usize,
        may_write_run: bool,
        cx: &mut Cx<'_, impl Sized, impl Sized>,
    ) {
        let has_written = self.older.is_changed.get() && self.older.compact(may_write_run, cx);
        if may_write_run && !has_written && self.recent.len() >= run_messages {
            self.flush(run_messages, cx);
        }
    }

    /// Moves the first `count` recent messages into a new run.
    fn flush(&mut self, count: usize, cx: &mut Cx<'_, impl Sized, impl Sized>) {
        // In a run, an entry has the length of its subject in place of the subject's number.
        let mut entries: Vec<_> = self.recent.range(0).take(count).collect();
        let mut numbered = Vec::with_capacity(count);
        for (seq, entry) in &mut entries {
            numbered.push((entry.subject, *seq));
            entry.subject = self.recent_meta(*entry).subject_bytes;
            self.recent.remove(*seq);
        }

        numbered.sort_unstable();
        let mut subjects = Vec::new();
        for group in numbered.chunk_by(|(one, _), (other, _)| one == other) {
            let (subject_number, _) = group[0];
            let name = Arc::clone(self.subjects.name(subject_number));

            // A subject that was in no run yet is counted by the runs from now on.
            self.older.subjects += u64::from(self.subjects.set_in_runs(&name, true));
            group.iter().for_each(|(number, seq)| drop(self.subjects.remove(*number, *seq)));
            subjects.push((name, group.iter().map(|(_, seq)| *seq).collect()));
        }

        self.older.add(&entries, subjects, cx);
    }

    pub(super) fn delete_rows(&self, cx: &mut Cx<'_, impl Sized, impl Sized>) {
        self.older.delete_all(cx);
    }
}
