//! Compares the index with simple maps that have the same content.

use super::*;
use crate::jetstream::{StoredMessage, record};
use cloudlysis_machine::cx::{Machine, Tick};
use cloudlysis_machine::driver::{Checks, Driver};
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::store::memory::MemoryStore;
use cloudlysis_machine::store::{Store, Table};
use cloudlysis_machine::testkit::quick_or_full;
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::subject::Filter;
use std::collections::BTreeMap;

type Model = BTreeMap<u64, (Arc<str>, Meta)>;

/// Pseudo-random numbers.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

enum Step {
    Append(u64, Arc<str>, Meta),
    Remove(u64),
    /// With this number of messages in a run.
    Maintain(usize),
}

impl From<Tick> for Step {
    fn from(_: Tick) -> Self {
        Self::Maintain(usize::MAX)
    }
}

/// A log with the rows of its messages.
struct Indexed(Log);

impl Machine for Indexed {
    type Config = ();
    type Input = Step;
    type Output = ();
    type Timer = ();
    type Durable = ();

    fn recover((): (), _: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let mut log = Log::new(&StreamConfig::new("S", &[]), 7);
        log.recover_runs(txn).map(|()| Self(log))
    }

    fn handle(&mut self, _: Now, step: Step, cx: &mut Cx<'_, Step, ()>) -> Result<(), Halt> {
        match step {
            Step::Append(seq, subject, meta) => {
                self.0.append(cx.txn(), seq, &subject, meta);
                let (headers, payload, stored_at) = Default::default();
                let message = StoredMessage { seq, subject, headers, payload, stored_at };
                cx.put(Table::JsMessage, &record::message_key("S", seq), &record::encode_message(&message));
            }
            Step::Remove(seq) => {
                assert!(self.0.remove(cx.txn(), seq).is_some() && self.0.remove(cx.txn(), seq).is_none());
                cx.delete(Table::JsMessage, &record::message_key("S", seq));
            }
            Step::Maintain(run_messages) => self.0.maintain(run_messages, true, cx),
        }
        self.0.check_reads()
    }

    fn deadline(&self) -> Option<(Mono, ())> {
        None
    }

    fn durable(&self) {}

    fn check(&self, _: &dyn ReadTxn) -> Result<(), Halt> {
        Ok(())
    }
}

fn recover(store: &mut MemoryStore) -> Driver<Indexed> {
    Driver::recover((), store, Checks::EveryTurn, InjectedFaults::NONE).expect("recovers")
}

fn assert_same(log: &Log, store: &mut MemoryStore, model: &Model, froms: &[u64]) {
    let txn = &store.begin().expect("begins");
    let expected = |from| model.range(from..).map(|(seq, (_, meta))| (*seq, *meta));
    assert_eq!(log.len(), model.len());
    assert_eq!(log.bytes(), expected(0).map(|(_, meta)| log.bytes_of(meta)).sum::<u64>());
    let mut subjects: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    model.iter().for_each(|(seq, (subject, _))| subjects.entry(subject.to_string()).or_default().push(*seq));
    assert_eq!(log.subject_count(), subjects.len() as u64);
    for (name, seqs) in &subjects {
        assert!(log.on_subject(txn, name).iter().eq(seqs.iter().copied()));
        assert_eq!(log.last_on(txn, name), seqs.last().copied());
    }
    for from in froms {
        assert_eq!(
            log.get(*from).zip(log.subject(txn, *from)),
            model.get(from).map(|(name, meta)| (*meta, name.clone()))
        );
        assert!(log.range(*from).eq(expected(*from)) && log.range(*from).rev().eq(expected(*from).rev()));
    }
    for filters in
        [&[][..], &["s.1.0"], &["s.0.0", "s.4.1", "s.0.0"], &["s.*.1"], &["s.3.>", "s.1.1"], &["x.>"]]
    {
        let filters: Filters = filters.iter().map(|text| Filter::parse(text).expect("a filter")).collect();
        let matching = model.iter().filter(|(_, (subject, _))| filters.matches(subject));
        let seqs: Vec<u64> = matching.map(|(seq, _)| *seq).collect();
        assert_eq!(
            (&log.matching(txn, &filters), log.last_matching(txn, &filters)),
            (&seqs, seqs.last().copied())
        );
        for from in froms {
            let later = &seqs[seqs.partition_point(|seq| seq < from)..];
            assert_eq!(log.next_matching(txn, &filters, *from), later.first().copied());
            assert_eq!(log.count_matching(txn, &filters, *from), later.len() as u64);
        }
    }
    assert_eq!(log.check_reads(), Ok(()));
}

#[test]
fn the_index_has_the_same_content_as_simple_maps() {
    let mut random = Random(7);
    for round in 0..quick_or_full(6, 36) {
        let (subjects, run_messages) = ([1, 2, 5, 300][round % 4], [usize::MAX, 20, 300][round % 3]);
        let (mut store, mut model, mut last_seq) = (MemoryStore::default(), Model::new(), 0);
        let mut driver = recover(&mut store);
        for _ in 0..60 {
            let mut steps = Vec::new();
            for _ in 0..random.below(80) {
                last_seq += 1 + if random.below(20) == 0 { random.below(1000) } else { 0 };
                let subject: Arc<str> = format!("s.{}.{}", random.below(subjects), random.below(2)).into();
                let [headers, payload] = [17, 31].map(|bits| random.below(1 << bits) as usize);
                let meta = Meta::new(&subject, headers, payload, Wall::from_ms(random.below(1 << 31) << 20));
                model.insert(last_seq, (subject.clone(), meta));
                steps.push(Step::Append(last_seq, subject, meta));
            }
            for _ in 0..random.below(60) {
                let Some(last) = model.keys().next_back().copied() else { break };
                // Removes from the front, from the end, or from anywhere.
                let from = [0, last, random.below(last + 1)][random.below(3) as usize];
                let seq = model.range(from..).next().map_or(from, |(seq, _)| *seq);
                steps.extend(model.remove(&seq).map(|_| Step::Remove(seq)));
            }
            steps.extend([Step::Maintain(run_messages), Step::Maintain(run_messages)]);
            drop(driver.turn(&mut store, Now::default(), steps).expect("a turn"));
        }
        let mut froms: Vec<u64> =
            (0..12).map(|_| random.below(last_seq + 300)).chain([0, last_seq + 1]).collect();
        froms.extend(model.keys().step_by(90));
        let log = &driver.machine().0;
        assert_same(log, &mut store, &model, &froms);
        assert_eq!(log.has_runs(), run_messages < usize::MAX);

        let mut older = model.clone();
        log.recent().for_each(|(seq, _)| drop(older.remove(&seq)));
        assert_same(&recover(&mut store).machine().0, &mut store, &older, &froms);

        let steps = model.keys().copied().map(Step::Remove).chain([Step::Maintain(run_messages)]);
        drop(driver.turn(&mut store, Now::default(), steps.collect::<Vec<_>>()).expect("a turn"));
        assert_same(&driver.machine().0, &mut store, &Model::new(), &[0]);
        assert_eq!(heap_bytes(&driver.machine().0), 0);
    }
}

fn heap_bytes(log: &Log) -> usize {
    log.older.heap_bytes() + log.recent.heap_bytes() + log.subjects.heap_bytes()
}

#[test]
fn an_older_message_takes_a_few_bytes_with_any_number_of_subjects() {
    let mut random = Random(3);
    for (subjects, each_max) in [(64, 4), (1 << 30, 7)] {
        let mut store = MemoryStore::default();
        let mut driver = recover(&mut store);
        for run in 0..3 {
            let steps = (1..=20_000).map(|number| {
                let (seq, noise) = (run * 20_000 + number, random.below(1 << 9));
                let subject: Arc<str> = format!("orders.{}.placed", random.below(subjects)).into();
                let at = Wall::from_ms(seq * 7 / 100 + noise / 32);
                let meta = Meta::new(&subject, 40 + noise as usize / 8, 300 + noise as usize, at);
                Step::Append(seq, subject, meta)
            });
            let steps: Vec<_> = steps.chain([Step::Maintain(20_000)]).collect();
            drop(driver.turn(&mut store, Now::default(), steps).expect("a turn"));
        }
        let log = &driver.machine().0;
        assert!(heap_bytes(log) <= each_max * log.len(), "{subjects} subjects: {}", heap_bytes(log));
    }
}
