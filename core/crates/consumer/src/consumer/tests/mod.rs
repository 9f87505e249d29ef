//! Test setup for consumers: a machine that records the messages it applied.

mod erasing;
mod exhaustive;
mod fences;
mod properties;
mod requests;
mod script;
mod tenants;
mod watermark;

use super::{
    Admission, Checkpoint, CheckpointedConsumer, Config, ConsumerStatus, Delivery, Limits,
    MessageFingerprint, Output, Timer,
};
use crate::consumer::registry::faults;
use crate::erasure::Erased;
use crate::placement::Tenants;
use crate::testkit::{Sent, Upstream};
use cloudlysis_machine::cx::{Cx, Machine, Tick};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::outcome::Token;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::testkit::{Committed, Harness, MutationTests, injected_faults, test_mutations};
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::keys;
use cloudlysis_machine::wire::stream::{ConsumerName, ConsumerRole, PlatformStream};
use cloudlysis_machine::wire::subject::Filter;
use std::ops::ControlFlow;

pub(crate) const MUTATION_TESTS: MutationTests = &[
    (faults::CONSUMER_RESUME_TOO_FAR, script::the_consumer_is_created_again_at_our_own_checkpoint),
    (faults::CONSUMER_IGNORE_GAP, script::a_gap_in_the_deliveries_makes_the_consumer_bind_again),
    (faults::CONSUMER_TRUST_ACK_FLOOR, script::the_consumer_is_created_again_at_our_own_checkpoint),
    (faults::CONSUMER_TRUST_SEQUENCE, fences::a_rewritten_end_of_the_stream_is_noticed),
    (faults::CONSUMER_IGNORE_HOLE, fences::missing_messages_below_the_checkpoint_are_noticed),
    (faults::CONSUMER_NEVER_AUDIT, fences::a_bound_consumer_audits_its_stream),
    (faults::CONSUMER_BELIEVE_AT_ONCE, fences::a_temporary_contradiction_does_not_stop_the_partition),
    (faults::CONSUMER_IGNORE_OWNER, fences::a_foreign_owner_is_remembered_while_its_consumer_is_missing),
    (faults::CONSUMER_IGNORE_OVERLAP, fences::a_partition_stops_if_another_one_has_its_tenant),
    (faults::CONSUMER_IGNORE_STOP, script::a_stopped_consumer_ignores_every_input),
    (faults::CONSUMER_FORGET_PUBLISHED, fences::a_missing_message_of_our_own_is_noticed),
    (faults::CONSUMER_JOIN_FORGETS, tenants::a_joining_tenant_catches_up_and_then_all_continue),
    (faults::CONSUMER_JOIN_TOO_SOON, tenants::a_joining_tenant_catches_up_and_then_all_continue),
    (faults::CONSUMER_CHECKPOINT_LATE, script::messages_that_do_not_match_leave_no_gap),
    (faults::CONSUMER_ACK_AFTER_GAP, script::a_gap_in_the_deliveries_makes_the_consumer_bind_again),
    (faults::CONSUMER_ACKS_OLD_GENERATION, script::a_delivery_of_an_earlier_generation_changes_nothing),
    (faults::CONSUMER_FORGET_PULLS, script::pulls_never_request_more_than_the_limit),
    (faults::CONSUMER_CATCH_UP_NOT_STORED, tenants::a_joining_tenant_catches_up_and_then_all_continue),
    (faults::CONSUMER_TRUST_STREAM_END, watermark::an_outdated_end_of_the_stream_does_not_move_the_watermark),
    (faults::CONSUMER_TRUST_LEADER, watermark::a_leader_that_is_cut_off_does_not_move_the_watermark),
    (faults::CONSUMER_TRUST_DELIVERED, watermark::deliveries_that_wait_for_replicas_hold_the_watermark_back),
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
    reuses_max: 2,
    max_deliver: 0,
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
    WatermarkRequested,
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
    type Output = Output;
    type Timer = Timer;
    type Durable = Checkpoint;

    fn recover(config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        Ok(Self(CheckpointedConsumer::recover(config, incarnation, txn)?))
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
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
            Input::WatermarkRequested => self.0.request_watermark(now.mono, 0),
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
        moved: [].into(),
        expires: false,
        store_id: "store-a".into(),
        adopt: false,
        accepts_replaced_stream: false,
        limits: LIMITS,
        seed: 7,
        faults: injected_faults(),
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

fn harness() -> Harness<Consuming> {
    Harness::new(config())
}

/// The applied sequences in the committed table.
fn log(harness: &Harness<Consuming>) -> Vec<u64> {
    applied(&harness.store)
}

fn committed(harness: &Harness<Consuming>) -> u64 {
    harness.recovered().expect("recovers").0.checkpoint().seq
}

fn standing(harness: &Harness<Consuming>) -> ConsumerStatus {
    harness.machine().0.status()
}

/// The generation and start sequence of the last positioning.
fn positioned(outputs: &[Output]) -> Option<(Token, u64)> {
    outputs.iter().rev().find_map(|output| match output {
        Output::Position { token, consumer, .. } => Some((*token, consumer.opt_start_seq?)),
        Output::Inspect { .. }
        | Output::Remove { .. }
        | Output::Fetch { .. }
        | Output::Ack { .. }
        | Output::Term { .. } => None,
    })
}

/// Runs until there are no more outputs, without deliveries. These are up to the test.
fn bind(harness: &mut Harness<Consuming>, upstream: &mut Upstream) {
    let mut outputs = harness.run_due_timers();
    while !outputs.is_empty() {
        let sent: Vec<Sent> = outputs.drain(..).filter_map(|output| upstream.perform(output)).collect();
        outputs = harness.turn(sent.into_iter().map(Input::from));
    }
}

/// Delivers every message, each in its own turn.
fn consume(harness: &mut Harness<Consuming>, upstream: &mut Upstream) {
    while let Some(delivery) = upstream.serve() {
        for output in harness.turn([Input::Delivered(delivery)]) {
            assert_eq!(upstream.perform(output), None);
        }
    }
}

/// A short text for each output.
fn words(outputs: &[Output]) -> Vec<String> {
    let word = |output: &Output| match output {
        Output::Inspect { .. } => "inspect".to_owned(),
        Output::Position { consumer, .. } => {
            format!("position {}", consumer.opt_start_seq.unwrap_or_default())
        }
        Output::Remove { .. } => "remove".to_owned(),
        Output::Fetch { request, .. } => format!("fetch {}", request.batch),
        Output::Ack { ack } => format!("ack {ack}"),
        Output::Term { ack, reason } => format!("term {ack}: {reason}"),
    };
    outputs.iter().map(word).collect()
}
