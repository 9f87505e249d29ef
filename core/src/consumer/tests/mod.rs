//! Test setup for consumers: a machine that records the messages it applied.

mod erasing;
mod exhaustive;
mod fences;
mod properties;
mod requests;
mod script;
mod tenants;

use super::{
    Admission, Checkpoint, CheckpointedConsumer, Config, ConsumerStatus, Delivery, Effect, Limits,
    MessageFingerprint, Timer,
};
use crate::bench::{Bench, Committed, MutationTests, Sent, Upstream, faults, test_mutations};
use crate::cx::{Cx, Machine, Tick};
use crate::erasure::Erased;
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::outcome::Token;
use crate::placement::Tenants;
use crate::store::{ReadTxn, Table};
use crate::time::{Mono, Now};
use crate::wire::headers::Headers;
use crate::wire::keys;
use crate::wire::stream::{ConsumerName, ConsumerRole, PlatformStream};
use crate::wire::subject::Filter;
use std::ops::ControlFlow;

pub(crate) const MUTATION_TESTS: MutationTests = &[
    (InjectedFault::ConsumerResumeTooFar, script::the_consumer_is_created_again_at_our_own_checkpoint),
    (InjectedFault::ConsumerIgnoreGap, script::a_gap_in_the_deliveries_makes_the_consumer_bind_again),
    (InjectedFault::ConsumerTrustAckFloor, script::the_consumer_is_created_again_at_our_own_checkpoint),
    (InjectedFault::ConsumerTrustSequence, fences::a_rewritten_end_of_the_stream_is_noticed),
    (InjectedFault::ConsumerIgnoreHole, fences::missing_messages_below_the_checkpoint_are_noticed),
    (InjectedFault::ConsumerNeverAudit, fences::a_bound_consumer_audits_its_stream),
    (InjectedFault::ConsumerBelieveAtOnce, fences::a_temporary_contradiction_does_not_stop_the_partition),
    (InjectedFault::ConsumerIgnoreOwner, fences::a_foreign_owner_is_remembered_while_its_consumer_is_missing),
    (InjectedFault::ConsumerIgnoreRival, fences::a_partition_stops_if_another_one_has_its_tenant),
    (InjectedFault::ConsumerIgnoreStop, script::a_stopped_consumer_ignores_every_input),
    (InjectedFault::ConsumerForgetPublished, fences::a_missing_message_of_our_own_is_noticed),
    (InjectedFault::ConsumerJoinForgets, tenants::a_joining_tenant_catches_up_and_then_all_continue),
    (InjectedFault::ConsumerJoinTooSoon, tenants::a_joining_tenant_catches_up_and_then_all_continue),
    (InjectedFault::ConsumerCheckpointLate, script::messages_that_do_not_match_leave_no_gap),
    (InjectedFault::ConsumerAckAfterGap, script::a_gap_in_the_deliveries_makes_the_consumer_bind_again),
    (InjectedFault::ConsumerForgetPulls, script::pulls_never_request_more_than_the_limit),
    (InjectedFault::ConsumerCatchUpNotStored, tenants::a_joining_tenant_catches_up_and_then_all_continue),
];

#[test]
fn every_injected_fault_of_the_consumer_is_noticed() {
    test_mutations(MUTATION_TESTS);
}

const LIMITS: Limits = Limits {
    batch: 4,
    in_flight_max: 6,
    ack_wait_ms: 30_000,
    pull_expires_ms: 30_000,
    heartbeat_ms: 5_000,
    request_timeout_ms: 2_000,
    confirm_ms: 0,
    audit_ms: 3_600_000,
    rebind_ms: 100,
    rebind_ms_max: 1_000,
};

/// The body of a message that cannot be applied.
const POISON: &[u8] = b"poison";

/// A consumer with a table of the sequences that it applied, in order.
#[derive(Clone, PartialEq, Debug)]
struct Consuming(CheckpointedConsumer);

#[derive(Clone, PartialEq, Debug)]
enum Input {
    Consumer(super::Input),
    Delivered(Delivery),
    Published(u64, MessageFingerprint),
    Stopped,
    Tick(Tick),
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

impl From<Sent> for Input {
    fn from(sent: Sent) -> Self {
        match sent {
            Sent::Fact(input) => Self::Consumer(input),
            Sent::Message(delivery) => Self::Delivered(delivery),
        }
    }
}

fn applied(txn: &dyn ReadTxn) -> Vec<u64> {
    let mut out = Vec::new();
    txn.scan(Table::View, b"", &mut |_, row| {
        out.push(keys::parse_position(row).expect("a sequence"));
        ControlFlow::Continue(())
    })
    .expect("reads");
    out
}

impl Machine for Consuming {
    type Config = Config;
    type Input = Input;
    type Effect = Effect;
    type Timer = Timer;
    type Durable = Checkpoint;

    fn recover(config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        Ok(Self(CheckpointedConsumer::recover(config, incarnation, txn)?))
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Effect>) -> Result<(), Halt> {
        match input {
            Input::Consumer(input) => self.0.handle(now, input, cx)?,
            Input::Delivered(delivery) => match self.0.admit(now, &delivery, cx) {
                Admission::Drop => {}
                Admission::Apply(admitted) => {
                    let at = applied(cx.txn()).len() as u64;
                    cx.put(Table::View, &keys::position(at), &keys::position(delivery.stream_seq));
                    if delivery.payload == POISON {
                        self.0.dead_lettered(admitted, "poison", cx)?;
                    } else {
                        self.0.applied(admitted, cx)?;
                    }
                }
            },
            Input::Published(seq, fingerprint) => self.0.published(seq, fingerprint, cx),
            Input::Stopped => self.0.stop(),
            Input::Tick(Tick) => self.0.tick(now, cx),
        }
        Ok(())
    }

    fn deadline(&self) -> Option<(Mono, Timer)> {
        self.0.deadline()
    }

    fn durable(&self) -> Checkpoint {
        self.0.checkpoint().clone()
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.0.check(txn)
    }
}

fn config() -> Config {
    let view = "orders".parse().expect("a name");
    Config {
        consumer: ConsumerName::new(ConsumerRole::Projection, Some(&view), 0),
        stream: PlatformStream::AggregateEvents,
        filters: vec![Filter::parse("tenant.*.aggregate.order.*").expect("a filter")],
        tenants: Tenants::All,
        erased: Erased::default(),
        had_no_other_tenants: false,
        store_id: "store-a".into(),
        adopt: false,
        accepts_replaced_stream: false,
        limits: LIMITS,
        seed: 7,
        faults: faults(),
    }
}

const MATCHING: &str = "tenant.acme.aggregate.order.o-1";
const OTHER: &str = "tenant.acme.aggregate.stock.tea";

fn stream(messages: u64) -> Upstream {
    let mut upstream = Upstream::new();
    for _ in 0..messages {
        upstream.store(MATCHING, Headers::default(), "x");
    }
    upstream
}

fn bench() -> Bench<Consuming> {
    Bench::new(config())
}

/// The applied sequences in the committed table.
fn log(bench: &Bench<Consuming>) -> Vec<u64> {
    applied(&bench.store)
}

fn committed(bench: &Bench<Consuming>) -> u64 {
    bench.recovered().expect("recovers").0.checkpoint().seq
}

fn standing(bench: &Bench<Consuming>) -> ConsumerStatus {
    bench.machine().0.status()
}

/// The generation and start sequence of the last positioning.
fn positioned(effects: &[Effect]) -> Option<(Token, u64)> {
    effects.iter().rev().find_map(|effect| match effect {
        Effect::Position { token, consumer, .. } => Some((*token, consumer.opt_start_seq?)),
        Effect::Inspect { .. }
        | Effect::Remove { .. }
        | Effect::Fetch { .. }
        | Effect::Ack { .. }
        | Effect::Term { .. } => None,
    })
}

/// Runs until there are no more effects, without deliveries. These are up to the test.
fn bind(bench: &mut Bench<Consuming>, upstream: &mut Upstream) {
    let mut effects = bench.run_due_timers();
    while !effects.is_empty() {
        let sent: Vec<Sent> = effects.drain(..).filter_map(|effect| upstream.perform(effect)).collect();
        effects = bench.turn(sent.into_iter().map(Input::from));
    }
}

/// Delivers every message, each in its own turn.
fn consume(bench: &mut Bench<Consuming>, upstream: &mut Upstream) {
    while let Some(delivery) = upstream.serve() {
        for effect in bench.turn([Input::Delivered(delivery)]) {
            assert_eq!(upstream.perform(effect), None);
        }
    }
}

/// A short text for each effect.
fn words(effects: &[Effect]) -> Vec<String> {
    let word = |effect: &Effect| match effect {
        Effect::Inspect { .. } => "inspect".to_owned(),
        Effect::Position { consumer, .. } => {
            format!("position {}", consumer.opt_start_seq.unwrap_or_default())
        }
        Effect::Remove { .. } => "remove".to_owned(),
        Effect::Fetch { request, .. } => format!("fetch {}", request.batch),
        Effect::Ack { ack } => format!("ack {ack}"),
        Effect::Term { ack, reason } => format!("term {ack}: {reason}"),
    };
    effects.iter().map(word).collect()
}
