//! The subjects of a log's recent messages. Each subject has a number, so a message refers to its subject with four bytes.
//!
//! When a subject has no message any more, its number is free for another subject.

use super::seqs::Seqs;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(super) struct Subject {
    pub(super) name: Arc<str>,
    pub(super) seqs: Seqs,
    /// Whether it has older messages, too.
    pub(super) is_in_runs: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Subjects {
    numbers: BTreeMap<Arc<str>, u32>,
    /// By number.
    subjects: Vec<Option<Subject>>,
    free: Vec<u32>,
    not_in_runs: u64,
}

impl Subjects {
    fn by_number(&self, number: u32) -> &Subject {
        self.subjects[number as usize].as_ref().expect("a number that is given names a subject")
    }

    pub(super) fn name(&self, number: u32) -> &Arc<str> {
        &self.by_number(number).name
    }

    pub(super) fn get(&self, name: &str) -> Option<&Subject> {
        self.numbers.get(name).map(|number| self.by_number(*number))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Subject> {
        self.subjects.iter().flatten()
    }

    /// The number of subjects without older messages.
    pub(super) const fn not_in_runs(&self) -> u64 {
        self.not_in_runs
    }

    /// Records whether a subject has older messages. Returns whether this changed a subject.
    pub(super) fn set_in_runs(&mut self, name: &str, is_in_runs: bool) -> bool {
        let subject = self.numbers.get(name).and_then(|number| self.subjects[*number as usize].as_mut());
        let Some(subject) = subject.filter(|subject| subject.is_in_runs != is_in_runs) else { return false };
        subject.is_in_runs = is_in_runs;
        self.not_in_runs = if is_in_runs { self.not_in_runs - 1 } else { self.not_in_runs + 1 };
        true
    }

    /// Appends a sequence to its subject; returns the subject's number.
    pub(super) fn push(&mut self, name: &Arc<str>, seq: u64, is_in_runs: impl FnOnce() -> bool) -> u32 {
        if let Some(number) = self.numbers.get(name) {
            let entry = self.subjects[*number as usize].as_mut();
            entry.expect("a number that is given names a subject").seqs.push(seq);
            return *number;
        }

        let is_in_runs = is_in_runs();
        self.not_in_runs += u64::from(!is_in_runs);
        let subject = Some(Subject { name: name.clone(), seqs: Seqs::one(seq), is_in_runs });

        let number = match self.free.pop() {
            Some(number) => {
                self.subjects[number as usize] = subject;
                number
            }
            None => {
                self.subjects.push(subject);
                u32::try_from(self.subjects.len() - 1).expect("fewer subjects than messages")
            }
        };
        self.numbers.insert(name.clone(), number);
        number
    }

    /// Removes a sequence from its subject; returns the subject's name.
    pub(super) fn remove(&mut self, number: u32, seq: u64) -> Arc<str> {
        let slot = &mut self.subjects[number as usize];
        let entry = slot.as_mut().expect("a number that is given names a subject");
        let name = entry.name.clone();
        if entry.seqs.remove(seq) {
            self.not_in_runs -= u64::from(!entry.is_in_runs);
            *slot = None;
            self.free.push(number);
            self.numbers.remove(&name);

            // The last subject is gone: the lists release their memory.
            if self.numbers.is_empty() {
                *self = Self::default();
            }
        }
        name
    }

    /// Heap memory in bytes, without the names and the overhead of the tree.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        let vectors = self.subjects.capacity() * size_of::<Option<Subject>>() + self.free.capacity() * 4;
        let tree = self.numbers.len() * size_of::<(Arc<str>, u32)>();
        vectors + tree + self.iter().map(|subject| subject.seqs.heap_bytes()).sum::<usize>()
    }
}
