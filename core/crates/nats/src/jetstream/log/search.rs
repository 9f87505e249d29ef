//! Searches by subject, in the runs and in the recent messages of a log.

use super::filters::{Filters, Matches};
use super::run::Run;
use super::{Log, Seqs};
use cloudlysis_machine::store::ReadTxn;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// A search with wildcards reads this many messages before it reads a whole run.
const TRIED_MAX: usize = if cfg!(test) { 1 } else { 16 };

/// The sequences of the messages on one subject.
pub(in crate::jetstream) struct OnSubject<'l> {
    /// The last one first.
    older: Vec<u64>,
    recent: Option<&'l Seqs>,
}

impl OnSubject<'_> {
    pub(in crate::jetstream) fn len(&self) -> usize {
        self.older.len() + self.recent.map_or(0, Seqs::len)
    }

    /// In ascending order.
    pub(in crate::jetstream) fn iter(&self) -> impl Iterator<Item = u64> {
        self.older.iter().rev().copied().chain(self.recent.into_iter().flat_map(Seqs::iter))
    }
}

impl Log {
    pub(in crate::jetstream) fn on_subject(&self, txn: &dyn ReadTxn, subject: &str) -> OnSubject<'_> {
        let recent = self.subjects.get(subject);
        let mut older = Vec::new();
        if recent.is_none_or(|recent| recent.is_in_runs) {
            self.older.visit_subject(txn, self.older.from(0), subject, &mut |seq| {
                older.push(seq);
                ControlFlow::Continue(())
            });
        }
        OnSubject { older, recent: recent.map(|recent| &recent.seqs) }
    }

    pub(in crate::jetstream) fn last_on(&self, txn: &dyn ReadTxn, subject: &str) -> Option<u64> {
        self.subjects
            .get(subject)
            .map_or_else(|| self.older.last_on(txn, subject), |recent| recent.seqs.last())
    }

    pub(in crate::jetstream) fn last_matching(&self, txn: &dyn ReadTxn, filters: &Filters) -> Option<u64> {
        if filters.is_everything() {
            return self.iter().next_back().map(|(seq, _)| seq);
        }
        if let Some(subjects) = filters.literals() {
            return subjects.filter_map(|subject| self.last_on(txn, subject)).max();
        }

        let recent = self.subjects.iter().filter(|subject| filters.matches(&subject.name));
        if let Some(last) = recent.filter_map(|subject| subject.seqs.last()).max() {
            return Some(last);
        }

        self.older.from(0).iter().rev().find_map(|run| {
            let mut last = None;
            self.older.visit(txn, run, filters, &mut |_, seq| last = last.max(Some(seq)));
            last
        })
    }

    /// The first sequence at or after `from` that matches. With wildcards it scans messages that do not match, so
    /// callers remember how far they have scanned: then every message is scanned once.
    pub(in crate::jetstream) fn next_matching(
        &self,
        txn: &dyn ReadTxn,
        filters: &Filters,
        from: u64,
    ) -> Option<u64> {
        if filters.is_everything() {
            return self.range(from).next().map(|(seq, _)| seq);
        }

        let older = self.older.from(from).iter().find_map(|run| self.next_in(txn, run, filters, from));
        if older.is_some() {
            return older;
        }

        match filters.literals() {
            Some(subjects) => {
                subjects.filter_map(|subject| self.subjects.get(subject)?.seqs.next(from)).min()
            }
            None => self.recent_matching(filters, from).next().map(|(_, seq)| seq),
        }
    }

    /// The first stored match in one run, at or after `from`. All matches of the run are cached in the filters.
    fn next_in(&self, txn: &dyn ReadTxn, run: &Run, filters: &Filters, from: u64) -> Option<u64> {
        let mut cached = filters.cached.borrow_mut();
        let id = (self.older.seed, run.id);
        if cached.run != id {
            // With wildcards, filling the cache reads the whole run. Trying the next few messages is cheaper.
            if filters.literals().is_none() {
                let next = self.older.entries.range(from.max(run.first)).map(|(seq, _)| seq);
                let mut tried = next.take_while(|seq| *seq <= run.last).take(TRIED_MAX);
                if let Some(seq) = tried.find(|seq| filters.matches(&self.older.subject(txn, *seq))) {
                    return Some(seq);
                }
            }

            let mut seqs = Vec::new();
            self.older.visit(txn, run, filters, &mut |_, seq| seqs.push(seq));
            seqs.sort_unstable();
            *cached = Matches { run: id, seqs: Seqs::of(&seqs) };
        }

        let seqs = cached.seqs.as_ref()?;

        // The cache still lists messages that were removed later.
        let mut listed = std::iter::successors(seqs.next(from), |seq| seqs.next(seq + 1));
        listed.find(|seq| self.older.entries.get(*seq).is_some())
    }

    fn recent_matching(&self, filters: &Filters, from: u64) -> impl Iterator<Item = (&str, u64)> {
        let all = self.recent.range(from).map(|(seq, entry)| (&**self.subjects.name(entry.subject), seq));
        all.filter(|(subject, _)| filters.matches(subject))
    }

    /// Visits the matching messages at or after `from`, in no particular order.
    pub(in crate::jetstream) fn visit(
        &self,
        txn: &dyn ReadTxn,
        filters: &Filters,
        from: u64,
        visit: &mut dyn FnMut(&str, u64),
    ) {
        let mut visit = |subject: &str, seq: u64| {
            if seq >= from {
                visit(subject, seq);
            }
        };

        let Some(subjects) = filters.literals() else {
            for run in self.older.from(from) {
                self.older.visit(txn, run, filters, &mut visit);
            }
            self.recent_matching(filters, from).for_each(|(subject, seq)| visit(subject, seq));
            return;
        };

        for subject in subjects {
            self.older.visit_subject(txn, self.older.from(from), subject, &mut |seq| {
                visit(subject, seq);
                ControlFlow::Continue(())
            });
            if let Some(recent) = self.subjects.get(subject) {
                recent.seqs.iter().for_each(|seq| visit(subject, seq));
            }
        }
    }

    /// The matching sequences, in ascending order.
    pub(in crate::jetstream) fn matching(&self, txn: &dyn ReadTxn, filters: &Filters) -> Vec<u64> {
        if filters.is_everything() {
            return self.iter().map(|(seq, _)| seq).collect();
        }
        let mut seqs = Vec::new();
        self.visit(txn, filters, 0, &mut |_, seq| seqs.push(seq));
        seqs.sort_unstable();
        seqs
    }

    /// The number of matching messages at or after `from`.
    pub(in crate::jetstream) fn count_matching(
        &self,
        txn: &dyn ReadTxn,
        filters: &Filters,
        from: u64,
    ) -> u64 {
        if filters.is_everything() {
            return self.range(from).count() as u64;
        }
        let mut count = 0;
        self.visit(txn, filters, from, &mut |_, _| count += 1);
        count
    }

    /// Like [`count_matching`](Self::count_matching) without the tables: all messages in runs count as matching.
    pub(in crate::jetstream) fn count_matching_at_most(&self, filters: &Filters, from: u64) -> u64 {
        (self.older.entries.range(from).count() + self.recent_matching(filters, from).count()) as u64
    }

    /// Folds the sequences of each matching subject, in ascending order. The result has every such subject in memory.
    pub(in crate::jetstream) fn by_subject<T: Default>(
        &self,
        txn: &dyn ReadTxn,
        filters: &Filters,
        add: impl Fn(&mut T, u64),
    ) -> BTreeMap<String, T> {
        let mut subjects = BTreeMap::<String, T>::new();
        for run in self.older.from(0) {
            for (subject, seqs) in self.older.by_subject(txn, run, filters) {
                let value = subjects.entry(subject.to_string()).or_default();
                seqs.into_iter().for_each(|seq| add(value, seq));
            }
        }

        for subject in self.subjects.iter().filter(|subject| filters.matches(&subject.name)) {
            let value = subjects.entry(subject.name.to_string()).or_default();
            subject.seqs.iter().for_each(|seq| add(value, seq));
        }
        subjects
    }
}
