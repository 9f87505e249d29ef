//! Compares random operations with a small reference model.
//!
//! The model does not implement a server. It remembers what was promised to the clients and what they received, and
//! checks what must never happen. After every turn, the driver also checks the invariants of the machine, and a machine
//! that is recovered from the store must have the same durable state (see [`Harness::try_turn`]).

use super::super::api::ConsumerConfig;
use super::super::{AckKind, AckSubject, Input, Output, Publish, Request, Response};
use super::operations::{Op, op};
use super::{Harness, LIMITS, MS, durable};
use crate::jetstream::api::PullRequest;
use crate::jetstream::{ConsumerAction, Fault, JetStream, Limits};
use cloudlysis_machine::cx::Tick;
use cloudlysis_machine::store::Store;
use cloudlysis_machine::store::memory::Committed;
use cloudlysis_machine::time::{Mono, Wall};
use cloudlysis_machine::wire::header_block::HeaderBlock;
use cloudlysis_machine::wire::subject::Filter;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

pub(super) const SUBJECTS: [&str; 4] = ["s.a", "s.b", "s.a.x", "s.c"];
pub(super) const CONSUMERS: [(&str, &str); 4] = [("all", ""), ("a", "s.a"), ("wild", "s.*"), ("once", "s.>")];
const WINDOW_MS: u64 = 2_000;
const ACK_WAIT_MS: u64 = 500;

/// What the client of a consumer has received since the consumer was created or rolled back.
#[derive(Clone, Debug, Default)]
struct Observed {
    /// The consumer sequence of the last delivery.
    consumer_seq: u64,
    /// The highest sequence that was delivered for the first time.
    newest: u64,
    /// Messages that were delivered and are not settled.
    unsettled: BTreeSet<u64>,
    /// Messages that were acked or terminated.
    settled: BTreeSet<u64>,
}

struct Model {
    harness: Harness,
    max_deliver: i64,
    /// The expected messages: subjects and payloads by sequence.
    stored: BTreeMap<u64, (String, String)>,
    last_seq: u64,
    /// For each message id, the times when it was stored and the sequences. The last one counts.
    ids: BTreeMap<String, Vec<(Wall, u64)>>,
    /// Whether the wall clock has jumped. Then the model does not know exactly which ids are in the duplicate window.
    wall_jumped: bool,
    observed: BTreeMap<&'static str, Observed>,
    received_acks: Vec<AckSubject>,
    payload: u64,
}

impl Model {
    fn new(limits: Limits, max_deliver: i64, max_ack_pending: i64) -> Self {
        let mut harness = Harness::with(limits);
        assert_eq!(harness.stream("S", |config| config.duplicate_window_ns = WINDOW_MS * MS), None);
        let mut model = Self {
            harness,
            max_deliver,
            stored: BTreeMap::new(),
            last_seq: 0,
            ids: BTreeMap::new(),
            wall_jumped: false,
            observed: BTreeMap::new(),
            received_acks: Vec::new(),
            payload: 0,
        };
        for (consumer, _) in CONSUMERS {
            model.create(consumer, max_ack_pending);
        }
        model
    }

    fn create(&mut self, consumer: &'static str, max_ack_pending: i64) {
        let (_, filter) = CONSUMERS.into_iter().find(|(name, _)| *name == consumer).expect("one of them");
        let config = ConsumerConfig {
            filter_subject: Some(filter.to_owned()),
            ack_wait_ns: ACK_WAIT_MS * MS,
            max_deliver: if consumer == "once" { 1 } else { self.max_deliver },
            max_ack_pending,
            ..durable(consumer)
        };
        let request = Request::ConsumerCreate {
            stream: "S".into(),
            config: Box::new(config),
            action: ConsumerAction::Create,
            pedantic: false,
        };
        self.request(request);
        self.observed.insert(consumer, Observed::default());
    }

    fn matches(consumer: &str, subject: &str) -> bool {
        let (_, filter) = CONSUMERS.into_iter().find(|(name, _)| *name == consumer).expect("one of them");
        filter.is_empty() || Filter::parse(filter).expect("a filter").matches(subject)
    }

    fn turn(&mut self, inputs: Vec<Input>) -> Vec<Output> {
        let outputs = self.harness.turn(inputs);
        self.check_deliveries(&outputs);
        outputs
    }

    fn request(&mut self, request: Request) {
        let outputs = self.turn(vec![Input::Requested { reply: "r".into(), request }]);
        let responses = super::responses(outputs, "r");
        assert!(!matches!(responses[..], [Response::Failed(_)]), "{responses:?}");
    }

    fn advance(&mut self, ms: u64) {
        let outputs = self.harness.advance(ms);
        self.check_deliveries(&outputs);
    }

    /// Checks all deliveries. The message must be stored, must match the filter and must not be settled. First
    /// deliveries must be in order, without gaps.
    fn check_deliveries(&mut self, outputs: &[Output]) {
        for output in outputs {
            let Output::Deliver(delivery) = output else { continue };
            let AckSubject { consumer, stream_seq: seq, consumer_seq, deliveries, .. } = delivery.ack.clone();
            let (name, observed) =
                self.observed.iter_mut().find(|(name, _)| ***name == *consumer).expect("a consumer");
            let (subject, payload) = &self.stored[&seq];
            assert_eq!(
                (&*delivery.subject, delivery.payload.as_ref()),
                (subject.as_str(), payload.as_bytes())
            );
            assert!(Self::matches(name, subject), "{name} got {subject}");
            assert_eq!(consumer_seq, observed.consumer_seq + 1, "{name}: every send has the next number");
            assert!(!observed.settled.contains(&seq), "{name}: {seq} was settled and delivered again");
            observed.consumer_seq = consumer_seq;
            if observed.unsettled.insert(seq) {
                let skipped = self
                    .stored
                    .range(observed.newest + 1..seq)
                    .find(|(_, (subject, _))| Self::matches(name, subject));
                assert_eq!(skipped, None, "{name}: {seq} came before an earlier one");
                assert!(seq > observed.newest, "{name}: {seq} is delivered first after {}", observed.newest);
                assert_eq!(deliveries, 1, "{name}: {seq}");
                observed.newest = seq;
            } else {
                assert!(deliveries > 1, "{name}: {seq} again, as if it were the first time");
            }
            let max = if *name == "once" { 1 } else { self.max_deliver };
            assert!(
                max < 0 || deliveries <= max.unsigned_abs(),
                "{name}: {seq} delivered {deliveries} times"
            );
            self.received_acks.push(delivery.ack.clone());
        }
    }

    /// Takes the positions of the consumers after a crash. Messages that were received since the last flush may be
    /// delivered again.
    fn forget_consumers(&mut self) {
        // The consumers run again when the machine knows the clocks.
        self.advance(0);
        for (name, observed) in &mut self.observed {
            let info = self.harness.broker.machine().consumer("S", name).expect("a consumer");
            let (delivered, floor) = (info.delivered, info.ack_floor);
            assert!(delivered.consumer_seq <= observed.consumer_seq, "{name} went forward by falling back");
            observed.consumer_seq = delivered.consumer_seq;
            observed.newest = delivered.stream_seq;
            // Messages between the ack floor and the position may be pending or settled: the client cannot know.
            let settled = std::mem::take(&mut observed.settled);
            observed.unsettled.extend(settled);
            observed.unsettled.retain(|seq| *seq > floor.stream_seq && *seq <= delivered.stream_seq);
        }
        self.received_acks.clear();
    }

    fn publish(&mut self, subject: usize, id: Option<u8>) {
        self.payload += 1;
        let id = id.map(|id| id.to_string());
        let (subject, payload) = (SUBJECTS[subject].to_owned(), format!("m{}", self.payload));
        let mut headers = HeaderBlock::NONE;
        if let Some(id) = &id {
            headers.append("Nats-Msg-Id", id);
        }
        let publish = Publish {
            subject: subject.clone(),
            reply: Some("ack".into()),
            headers,
            payload: payload.clone().into(),
        };
        let now = self.harness.now.wall;
        let stored_before =
            id.as_ref().and_then(|id| self.ids.get(id)).and_then(|stored| stored.last()).copied();
        let is_young =
            stored_before.is_some_and(|(at, _)| now.as_ms().saturating_sub(at.as_ms()) < WINDOW_MS);
        let outputs = self.harness.turn(vec![Input::Published(publish)]);
        let response = super::responses(outputs.clone(), "ack").pop();
        let Some(Response::Published { seq, duplicate, .. }) = response else { panic!("{response:?}") };
        if duplicate {
            assert_eq!(Some(seq), stored_before.map(|(_, seq)| seq), "a duplicate of another message");
            assert!(is_young || self.wall_jumped, "{id:?} is remembered beyond the window");
        } else {
            assert!(!is_young || self.wall_jumped, "{id:?} is forgotten within the window");
            self.last_seq += 1;
            assert_eq!(seq, self.last_seq);
            self.stored.insert(seq, (subject, payload));
            if let Some(id) = id {
                self.ids.entry(id).or_default().push((now, seq));
            }
        }
        self.check_deliveries(&outputs);
    }

    fn forget_ids(&mut self, is_removed: impl Fn(u64) -> bool) {
        for stored in self.ids.values_mut() {
            stored.retain(|(_, seq)| !is_removed(*seq));
        }
    }

    fn remove(&mut self, is_removed: impl Fn(u64) -> bool) {
        self.stored.retain(|seq, _| !is_removed(*seq));
        for observed in self.observed.values_mut() {
            observed.unsettled.retain(|seq| !is_removed(*seq));
        }
    }

    fn apply(&mut self, op: &Op, max_ack_pending: i64) {
        match op {
            Op::Publish { subject, id } => self.publish(*subject, *id),
            Op::Pull { consumer, batch, no_wait, expires_ms } => {
                let inbox = self.harness.inbox();
                let request = PullRequest {
                    batch: *batch,
                    no_wait: *no_wait,
                    expires_ns: expires_ms * MS,
                    ..PullRequest::default()
                };
                let (stream, consumer) = ("S".to_owned(), CONSUMERS[*consumer].0.to_owned());
                self.turn(vec![Input::Pulled { stream, consumer, inbox, request, has_interest: true }]);
            }
            Op::Response { index, kind } => {
                if self.received_acks.is_empty() {
                    return;
                }
                let delivery = index.get(&self.received_acks).clone();
                if matches!(kind, AckKind::Ack | AckKind::Term { .. }) && delivery.stream_seq <= self.last_seq
                {
                    let observed = self.observed.get_mut(&*delivery.consumer).expect("a consumer");
                    if observed.unsettled.remove(&delivery.stream_seq) {
                        observed.settled.insert(delivery.stream_seq);
                    }
                }
                self.turn(vec![Input::Acked { delivery, kind: kind.clone(), reply: None }]);
            }
            Op::Advance { ms } => self.advance(*ms),
            Op::SpuriousTick => {
                // First handle everything that is due, so that the machine knows the clocks.
                self.turn(vec![Tick.into()]);
                self.advance(0);
                let before = self.harness.broker.machine().clone();
                assert_eq!(self.turn(vec![Tick.into(), Tick.into()]), []);
                assert!(self.harness.broker.machine() == &before, "a tick that is not due changed something");
            }
            Op::WallJump { ms } => {
                let wall = self.harness.now.wall.as_ms().saturating_add_signed(*ms);
                self.harness.now.wall = Wall::from_ms(wall);
                self.wall_jumped = true;
            }
            Op::Purge { below } => {
                let below = (*below).min(self.last_seq);
                self.remove(|seq| below == 0 || seq < below);
                self.request(Request::StreamPurge {
                    stream: "S".into(),
                    filter: None,
                    seq: Some(below),
                    keep: None,
                });
            }
            Op::DeleteMessage { index } => {
                let seqs: Vec<u64> = self.stored.keys().copied().collect();
                if !seqs.is_empty() {
                    let removed_seq = *index.get(&seqs);
                    self.remove(|seq| seq == removed_seq);
                    self.request(Request::MessageDelete { stream: "S".into(), seq: removed_seq });
                }
            }
            Op::Crash => self.crash(),
            Op::CommitUnknown { landed } => {
                self.harness.store.fail_commit = Some(if *landed { Committed::Yes } else { Committed::No });
                let (subject, payload) = ("s.a".to_owned(), "unknown".to_owned());
                let (headers, reply) = (HeaderBlock::NONE, Some("ack".to_owned()));
                let publish =
                    Publish { subject: subject.clone(), reply, headers, payload: payload.clone().into() };
                assert!(self.harness.try_turn(vec![Input::Published(publish)]).is_err());
                if *landed {
                    self.last_seq += 1;
                    self.stored.insert(self.last_seq, (subject, payload));
                }
                self.crash();
            }
            Op::Truncate { lost } => {
                let last_seq = self.last_seq.saturating_sub(*lost);
                self.turn(vec![Input::Faulted(Fault::LogTruncated { stream: "S".into(), last_seq })]);
                self.last_seq = last_seq;
                self.remove(|seq| seq > last_seq);
                self.forget_ids(|seq| seq > last_seq);
                for observed in self.observed.values_mut() {
                    observed.settled.retain(|seq| *seq <= last_seq);
                    observed.newest = observed.newest.min(last_seq);
                }
                // The new positions become durable with the next flush.
                self.advance(LIMITS.flush_gap_ms);
            }
            Op::EndAckWait { consumer, index } => {
                let observed = &self.observed[CONSUMERS[*consumer].0];
                let seqs: Vec<u64> = observed.unsettled.iter().copied().collect();
                if !seqs.is_empty() {
                    let (stream, consumer) = ("S".to_owned(), CONSUMERS[*consumer].0.to_owned());
                    let fault = Fault::AckWaitEnded { stream, consumer, stream_seq: *index.get(&seqs) };
                    self.turn(vec![Input::Faulted(fault)]);
                }
            }
            Op::LosePulls { consumer } => {
                let (stream, consumer) = ("S".to_owned(), CONSUMERS[*consumer].0.to_owned());
                self.turn(vec![Input::Faulted(Fault::PullsLost { stream, consumer, status: None })]);
            }
            Op::Recreate { consumer } => {
                let consumer = CONSUMERS[*consumer].0;
                let request = Request::ConsumerDelete { stream: "S".into(), consumer: consumer.into() };
                self.request(request);
                self.received_acks.retain(|ack| *ack.consumer != *consumer);
                self.create(consumer, max_ack_pending);
            }
        }
        self.compare_log();
    }

    fn crash(&mut self) {
        self.harness.crash();
        // The ids of removed messages are lost in a crash.
        let stored = self.stored.clone();
        self.forget_ids(|seq| !stored.contains_key(&seq));
        self.forget_consumers();
    }

    /// The log must have exactly the messages that were acknowledged and not removed.
    fn compare_log(&mut self) {
        let mut log = BTreeMap::new();
        let txn = self.harness.store.begin().expect("begins");
        JetStream::log(&txn, "S", 0, &mut |message| {
            let payload = String::from_utf8(message.payload.to_vec()).expect("text");
            log.insert(message.seq, (message.subject.to_string(), payload));
            ControlFlow::Continue(())
        })
        .expect("reads");
        drop(txn);
        assert_eq!(log, self.stored, "INV-BRK-1");
        let state = self.harness.state("S");
        assert_eq!((state.messages, state.last_seq), (self.stored.len() as u64, self.last_seq));
        for (name, observed) in &self.observed {
            let info = self.harness.broker.machine().consumer("S", name).expect("a consumer");
            let pending = self.stored.range(info.delivered.stream_seq + 1..);
            let pending = pending.filter(|(_, (subject, _))| Self::matches(name, subject)).count() as u64;
            assert_eq!(info.num_pending, pending, "{name}");
            assert!(
                info.num_ack_pending <= observed.unsettled.len() as u64,
                "{name} waits for what was settled"
            );
        }
    }

    /// With clients that pull and ack, every message that can still be delivered must be delivered.
    fn drain(&mut self) {
        for _ in 0..6 {
            for (consumer, _) in CONSUMERS {
                // Removes the pull requests of clients that never ack, because they would get some of the messages.
                let lost = Fault::PullsLost { stream: "S".into(), consumer: consumer.into(), status: None };
                self.turn(vec![Input::Faulted(lost)]);
                let request = PullRequest { batch: 1000, expires_ns: 100 * MS, ..PullRequest::default() };
                let (inbox, outputs) = self.harness.start_pull("S", consumer, request);
                let mut outputs = outputs;
                self.check_deliveries(&outputs);
                loop {
                    let deliveries = super::deliveries(std::mem::take(&mut outputs), &inbox);
                    if deliveries.is_empty() {
                        break;
                    }
                    for delivery in deliveries {
                        let observed = self.observed.get_mut(consumer).expect("a consumer");
                        observed.unsettled.remove(&delivery.ack.stream_seq);
                        observed.settled.insert(delivery.ack.stream_seq);
                        let (delivery, kind) = (delivery.ack, AckKind::Ack);
                        let acked = self.harness.turn(vec![Input::Acked { delivery, kind, reply: None }]);
                        self.check_deliveries(&acked);
                        outputs.extend(acked);
                    }
                    let later_outputs = self.harness.advance(0);
                    self.check_deliveries(&later_outputs);
                    outputs.extend(later_outputs);
                }
            }
            self.advance(1_000);
        }
        for (name, observed) in &self.observed {
            let info = self.harness.broker.machine().consumer("S", name).expect("a consumer");
            assert_eq!((info.num_pending, info.num_ack_pending), (0, 0), "INV-BRK-2: {name} {observed:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn random_operations_agree_with_the_model(
        ops in prop::collection::vec(op(), 1..80),
        max_deliver in prop::sample::select(vec![-1, 3]),
        max_ack_pending in prop::sample::select(vec![1, 3, 1000]),
        deliveries_per_step_max in prop::sample::select(vec![1, 256]),
    ) {
        let limits = Limits { deliveries_per_step_max, ..LIMITS };
        let mut model = Model::new(limits, max_deliver, max_ack_pending);
        for op in &ops {
            model.apply(op, max_ack_pending);
        }
        model.drain();
    }

    /// A recovery after every turn changes no publish answer, and no consumer loses a message.
    #[test]
    fn a_crash_after_every_turn_loses_nothing(ops in prop::collection::vec(op(), 1..60)) {
        let mut model = Model::new(LIMITS, -1, 1000);
        for op in &ops {
            model.apply(op, 1000);
            model.crash();
            model.compare_log();
        }
        model.drain();
    }

    /// Late ticks delay deliveries, but change nothing else. Nothing happens early.
    #[test]
    fn late_ticks_only_delay_deliveries(late_ms in 0..400_u64, count in 1..6_usize) {
        let mut harness = Harness::new();
        harness.stream("S", |_| {});
        harness.durable("S", "c", |config| config.ack_wait_ns = ACK_WAIT_MS * MS);
        harness.publish_many("s.a", count);
        prop_assert_eq!(harness.take("S", "c", 100).len(), count);
        harness.now.mono = harness.now.mono.plus_ms(ACK_WAIT_MS - 1);
        prop_assert_eq!(harness.fetch("S", "c", 100), ["404 No Messages"]);
        harness.now.mono = harness.now.mono.plus_ms(1 + late_ms);
        prop_assert_eq!(harness.take("S", "c", 100).len(), count);
        prop_assert!(harness.broker.deadline().is_some_and(|(at, _)| at > Mono::ZERO));
    }
}
