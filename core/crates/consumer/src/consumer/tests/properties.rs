//! Property tests: random faults of the network, the broker, the store and the clock. The applied messages must always
//! be the stream up to the checkpoint, each once and in order, and no message after the checkpoint may be acked.

use super::{
    Committed, Config, Consuming, Harness, Input, MATCHING, OTHER, POISON, Sent, Upstream, config, log,
};
use crate::consumer;
use crate::placement::Tenants;
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::subject::tenant_of;
use proptest::prelude::*;
use proptest::sample::Index;

#[derive(Clone, Debug)]
pub(super) enum Op {
    Store {
        subject: &'static str,
        body: &'static [u8],
    },
    Serve,
    Redeliver,
    Heartbeat,
    EndPull,
    /// One of the deliveries or answers in flight arrives; with `again`, it stays in flight and can arrive twice.
    Arrive {
        nth: Index,
        again: bool,
    },
    Lose {
        nth: Index,
    },
    LoseConsumer,
    RollBack,
    Connection {
        connected: bool,
    },
    Wait {
        ms: u64,
    },
    Oversleep {
        ms: u64,
    },
    SpuriousTick,
    Crash,
    /// The next commit has no response.
    FailCommit {
        landed: Committed,
    },
    /// The next outputs of the consumer do not reach the broker.
    LoseEffects,
    /// The partition restarts with another tenant.
    Join {
        tenant: &'static str,
    },
}

fn op() -> impl Strategy<Value = Op> {
    op_with(vec![MATCHING, MATCHING, OTHER])
}

/// A random operation on a stream with these subjects.
pub(super) fn op_with(subjects: Vec<&'static str>) -> impl Strategy<Value = Op> {
    let subject = prop::sample::select(subjects);
    let body = prop::sample::select(vec![b"x", b"x", b"x", POISON]);
    let landed = prop::sample::select(vec![Committed::Yes, Committed::No]);
    let ms = || prop::sample::select(vec![1, 100, 1_000, 2_000, 11_000, 31_000]);
    prop_oneof![
        4 => (subject, body).prop_map(|(subject, body)| Op::Store { subject, body }),
        10 => Just(Op::Serve),
        2 => Just(Op::Redeliver),
        2 => Just(Op::Heartbeat),
        1 => Just(Op::EndPull),
        16 => (any::<Index>(), prop::bool::weighted(0.1)).prop_map(|(nth, again)| Op::Arrive { nth, again }),
        1 => any::<Index>().prop_map(|nth| Op::Lose { nth }),
        1 => Just(Op::LoseConsumer),
        1 => Just(Op::RollBack),
        1 => any::<bool>().prop_map(|connected| Op::Connection { connected }),
        6 => ms().prop_map(|ms| Op::Wait { ms }),
        1 => ms().prop_map(|ms| Op::Oversleep { ms }),
        1 => Just(Op::SpuriousTick),
        2 => Just(Op::Crash),
        2 => landed.prop_map(|landed| Op::FailCommit { landed }),
        1 => Just(Op::LoseEffects),
    ]
}

#[derive(Clone, Debug)]
pub(super) struct World {
    config: Config,
    pub(super) harness: Harness<Consuming>,
    pub(super) upstream: Upstream,
    /// Sent by the broker, not arrived yet.
    pub(super) in_flight: Vec<Sent>,
    fail_commit: Option<Committed>,
    lose_outputs: bool,
}

impl World {
    pub(super) fn new(upstream: Upstream) -> Self {
        Self::of(config(), upstream)
    }

    pub(super) fn of(config: Config, upstream: Upstream) -> Self {
        let harness = Harness::new(config.clone());
        Self { config, harness, upstream, in_flight: Vec::new(), fail_commit: None, lose_outputs: false }
    }

    pub(super) fn turn(&mut self, inputs: Vec<Input>) {
        let outputs = match self.fail_commit.take() {
            Some(landed) => self.harness.turn_without_response(landed, inputs),
            None => self.harness.turn(inputs),
        };
        self.perform(outputs);
    }

    pub(super) fn perform(&mut self, outputs: Vec<consumer::Output>) {
        if !outputs.is_empty() && std::mem::take(&mut self.lose_outputs) {
            return;
        }
        for output in outputs {
            self.in_flight.extend(self.upstream.perform(output));
        }
        self.check_guarantees();
    }

    /// Checks the guarantees of the consumer.
    pub(super) fn check_guarantees(&self) {
        let recovered = self.harness.recovered().expect("recovers").0;
        let (checkpoint, log) = (recovered.checkpoint().seq, log(&self.harness));
        let mut tenants: Vec<TenantId> =
            self.upstream.messages.values().filter_map(|stored| tenant_of(&stored.subject)).collect();
        tenants.dedup();
        for tenant in &tenants {
            let is_of_tenant =
                |seq: &u64| tenant_of(&self.upstream.messages[seq].subject).as_ref() == Some(tenant);
            let applied: Vec<u64> = log.iter().copied().filter(is_of_tenant).collect();
            let passed = recovered.passed(tenant);
            let matching = self.matching().filter(is_of_tenant).filter(|seq| *seq <= passed);
            assert_eq!(applied, matching.collect::<Vec<_>>(), "INV-CONSUMER-8: {tenant:?} at {passed}");
        }
        assert!(recovered.tenants() != &Tenants::All || log.is_sorted(), "INV-CONSUMER-2: {log:?}");
        let acked = self.upstream.settled.keys().next_back().copied().unwrap_or_default();
        assert!(acked <= checkpoint, "INV-CONSUMER-1: {acked} is acked, {checkpoint} durable");
    }

    /// The sequences of all messages that match the filters, of any tenant.
    fn matching(&self) -> impl Iterator<Item = u64> {
        let is_ours = |subject: &str| self.config.filters.iter().any(|filter| filter.matches(subject));
        self.upstream.messages.iter().filter(move |(_, stored)| is_ours(&stored.subject)).map(|(seq, _)| *seq)
    }

    fn send(&mut self, sent: Option<Sent>) {
        self.in_flight.extend(sent);
    }

    pub(super) fn apply(&mut self, op: &Op) {
        match op {
            Op::Store { subject, body } => {
                self.upstream.store(subject, Headers::default(), *body);
            }
            Op::Serve => {
                let sent = self.upstream.serve().map(Sent::Message);
                self.send(sent);
            }
            Op::Redeliver => {
                let sent = self.upstream.redeliver().map(Sent::Message);
                self.send(sent);
            }
            Op::Heartbeat => {
                let sent = self.upstream.heartbeat().map(Sent::Fact);
                self.send(sent);
            }
            Op::EndPull => {
                let sent = self.upstream.end_pull().map(Sent::Fact);
                self.send(sent);
            }
            Op::Arrive { nth, again } => {
                if self.in_flight.is_empty() {
                    return;
                }
                // Mostly in the order of sending. With random order only, the consumer would never make progress.
                let at = nth.index(self.in_flight.len() + 4).saturating_sub(4);
                let sent = if *again { self.in_flight[at].clone() } else { self.in_flight.remove(at) };
                self.turn(vec![sent.into()]);
            }
            Op::Lose { nth } => {
                if !self.in_flight.is_empty() {
                    let at = nth.index(self.in_flight.len());
                    self.in_flight.remove(at);
                }
            }
            Op::LoseConsumer => self.upstream.lose_consumer(),
            Op::RollBack => self.upstream.roll_back(),
            Op::Connection { connected } => {
                self.turn(vec![Input::Consumer(consumer::Input::ConnectionChanged {
                    connected: *connected,
                })]);
            }
            Op::Wait { ms } => {
                let outputs = self.harness.advance(*ms);
                self.perform(outputs);
            }
            Op::Oversleep { ms } => self.harness.advance_without_waking(*ms),
            Op::SpuriousTick => {
                // The driver ticks if the machine's deadline has passed. After that, one more tick changes nothing.
                self.turn(Vec::new());
                let before = self.harness.machine().clone();
                self.turn(vec![cloudlysis_machine::Tick.into()]);
                assert_eq!(self.harness.machine(), &before);
            }
            Op::Crash => self.harness.crash(),
            Op::FailCommit { landed } => self.fail_commit = Some(*landed),
            Op::LoseEffects => self.lose_outputs = true,
            Op::Join { tenant } => {
                if let Tenants::Of(tenants) = &self.config.tenants {
                    let joining = TenantId::parse(tenant).expect("a tenant");
                    self.config.tenants = tenants.iter().cloned().chain([joining]).collect();
                    self.harness = Harness::with(self.harness.store.clone(), self.config.clone());
                }
            }
        }
        self.check_guarantees();
    }

    /// Ends all faults, and checks that every stored message is applied.
    pub(super) fn heal(&mut self) {
        self.fail_commit = None;
        self.lose_outputs = false;
        self.turn(vec![Input::Consumer(consumer::Input::ConnectionChanged { connected: true })]);
        for _ in 0..100 {
            while !self.in_flight.is_empty() {
                let sent = self.in_flight.remove(0);
                self.turn(vec![sent.into()]);
            }
            match self.upstream.serve() {
                Some(delivery) => self.in_flight.push(Sent::Message(delivery)),
                None => self.apply(&Op::Wait { ms: 1_000 }),
            }
        }
        let is_ours = |seq: &u64| {
            tenant_of(&self.upstream.messages[seq].subject)
                .is_none_or(|tenant| self.config.tenants.has(&tenant))
        };
        let matching = self.matching().filter(is_ours);
        assert_eq!(log(&self.harness).len(), matching.count(), "something was never applied");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn the_applied_messages_are_the_stream_up_to_the_checkpoint(ops in prop::collection::vec(op(), 1..120)) {
        let mut world = World::new(Upstream::new());
        ops.iter().for_each(|op| world.apply(op));
        world.heal();
    }

    #[test]
    fn a_crash_after_every_turn_loses_nothing(ops in prop::collection::vec(op(), 1..60)) {
        let mut world = World::new(Upstream::new());
        for op in &ops {
            world.apply(op);
            world.harness.crash();
        }
        world.heal();
    }
}
