//! The test bench of the relay: it records how entries end, and simulates aggregates and the NATS server.

mod exhaustive;
mod given_up;
mod properties;
mod script;
mod tenants;

use super::{
    Body, CommandAccepted, CommandRefused, Config, Effect, End, Entry, Found, Limits, Origin, Outbox, Row,
    Settlement, Timer, WorkRef,
};
use crate::bench::{Bench, Committed, MutationTests, faults, rows, test_mutations};
use crate::cx::{Cx, Machine, Tick};
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::outcome::{Outcome, Token};
use crate::program::contract::Refusal;
use crate::store::{ReadTxn, Table};
use crate::time::{Mono, Now};
use crate::wire::answer::{PublishRefused, Published};
use crate::wire::context::Context;
use crate::wire::envelope::{Command, EffectCommand, EffectOutcome, EffectResult, SagaRef};
use crate::wire::headers;
use crate::wire::id::TenantId;
use crate::wire::keys;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) const MUTATION_TESTS: MutationTests = &[
    (InjectedFault::OutboxTailNotPersisted, script::positions_are_never_reused),
    (
        InjectedFault::OutboxDeleteOnUnknown,
        script::an_entry_without_a_definite_answer_is_retried_after_a_pause,
    ),
    (InjectedFault::OutboxFreshIdPerAttempt, script::every_attempt_has_the_message_id_of_its_entry),
    (InjectedFault::OutboxAcceptStale, script::an_answer_to_an_unknown_attempt_changes_nothing),
    (InjectedFault::OutboxConflictIsForeign, script::after_a_conflict_the_message_on_the_subject_is_read),
    (InjectedFault::OutboxLooksAtLast, script::after_a_conflict_the_message_on_the_subject_is_read),
    (InjectedFault::OutboxIgnoreLane, script::the_entries_of_a_lane_are_sent_in_order_and_one_at_a_time),
    (InjectedFault::OutboxNeverHeld, script::nothing_is_sent_or_settled_while_the_relay_is_on_hold),
    (InjectedFault::OutboxCrowdedOut, tenants::many_entries_of_one_tenant_do_not_delay_another_tenant),
    (InjectedFault::OutboxKeepsItsTurn, tenants::tenants_are_served_in_round_robin),
    (InjectedFault::OutboxLaneRunsOn, given_up::later_entries_of_a_blocked_lane_become_dead_letters),
    (InjectedFault::OutboxGivesUpAtOnce, given_up::a_failing_entry_is_retried_for_the_configured_time),
    (InjectedFault::OutboxCursorStays, script::a_restart_with_gaps_after_the_last_entry_does_not_spin),
    (InjectedFault::OutboxIdNamesAttempt, script::every_attempt_has_the_message_id_of_its_entry),
    (InjectedFault::OutboxOneTooMany, tenants::the_limit_of_entries_in_flight_is_for_all_tenants),
    (InjectedFault::OutboxCountsRemoved, script::positions_are_never_reused),
    (InjectedFault::OutboxConflictIsOwn, script::after_a_conflict_the_message_on_the_subject_is_read),
    (InjectedFault::OutboxRefusalIsSuccess, script::the_answer_to_a_command_ends_its_entry),
    (
        InjectedFault::OutboxReleaseMovesCursor,
        given_up::entries_on_disk_before_a_released_one_are_not_skipped,
    ),
];

#[test]
fn every_injected_fault_of_the_relay_is_noticed() {
    test_mutations(MUTATION_TESTS);
}

const LIMITS: Limits = Limits {
    in_flight_max: 2,
    in_flight_tenant_max: 2,
    tracked_max: 4,
    tracked_tenant_max: 4,
    attempt_timeout_ms: 5_000,
    backoff_ms: 100,
    backoff_ms_max: 1_000,
    retry_ms_max: 20_000,
};

/// An owner of a relay. It has a table that records how each entry ended, in order, and one for dead letters.
#[derive(Clone, PartialEq, Debug)]
struct Relay(Outbox);

#[derive(Clone, PartialEq, Debug)]
enum Input {
    Enqueued(Box<Entry>),
    Outbox(super::Input),
    /// The relay is on hold, or no longer.
    Hold(bool),
    /// An operator releases the dead letters of this lane.
    Release(String),
    /// An operator discards the dead letters of this lane.
    Discard(String),
    Tick(Tick),
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

impl Machine for Relay {
    type Config = Config;
    type Input = Input;
    type Effect = Effect;
    type Timer = Timer;
    type Durable = (u64, u64);

    fn recover(config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let mut outbox = Outbox::recover(config, incarnation, txn)?;
        dead_letters(txn).keys().for_each(|(lane, _)| outbox.block_lane(lane));
        Ok(Self(outbox))
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Effect>) -> Result<(), Halt> {
        match input {
            Input::Enqueued(entry) => self.0.enqueue(now, &entry, cx),
            Input::Outbox(input) => {
                if let Some(Settlement { origin, end, stored: _, waited: _ }) =
                    self.0.handle(now, input, cx)?
                {
                    let at = rows(cx.txn(), Table::View).len() as u64;
                    let line = format!("{} {}", name(&origin), show(&end));
                    cx.put(Table::View, &keys::position(at), line.as_bytes());
                }
                Ok(())
            }
            Input::Hold(on_hold) => {
                self.0.hold(on_hold);
                Ok(())
            }
            Input::Release(lane) => {
                let released = dead_letters(cx.txn()).into_iter().filter(|((other, _), _)| *other == lane);
                let released: Vec<(u64, Entry)> = released.map(|((_, at), entry)| (at, entry)).collect();
                released
                    .iter()
                    .for_each(|(at, _)| cx.delete(Table::DeadLetter, &dead_letter_key(&lane, *at)));
                self.0.release_lane(now, &lane, &released, cx);
                Ok(())
            }
            Input::Discard(lane) => {
                let discarded = dead_letters(cx.txn()).into_keys().filter(|(other, _)| *other == lane);
                discarded.for_each(|(_, at)| cx.delete(Table::DeadLetter, &dead_letter_key(&lane, at)));
                self.0.unblock_lane(&lane);
                Ok(())
            }
            Input::Tick(Tick) => {
                self.0.tick(now, cx)?;
                while let Some(given_up) = self.0.take_given_up(cx)? {
                    let row = serde_json::to_vec(&given_up.entry).expect("serialises");
                    cx.put(Table::DeadLetter, &dead_letter_key(&given_up.lane, given_up.position), &row);
                }
                Ok(())
            }
        }
    }

    fn deadline(&self) -> Option<(Mono, Timer)> {
        if self.0.has_given_up() { Some((Mono::ZERO, Timer::Retry)) } else { self.0.deadline() }
    }

    fn durable(&self) -> (u64, u64) {
        self.0.durable()
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.0.check(txn)
    }
}

fn dead_letter_key(lane: &str, position: u64) -> Vec<u8> {
    [lane.as_bytes(), b"|", &keys::position(position)].concat()
}

/// Dead letters by lane and position.
fn dead_letters(txn: &dyn ReadTxn) -> BTreeMap<(String, u64), Entry> {
    let read = |(key, row): (Vec<u8>, Vec<u8>)| {
        let (lane, position) = key.split_last_chunk::<8>().expect("a position");
        let lane = String::from_utf8(lane[..lane.len() - 1].to_vec()).expect("text");
        ((lane, u64::from_be_bytes(*position)), serde_json::from_slice(&row).expect("an entry"))
    };
    rows(txn, Table::DeadLetter).into_iter().map(read).collect()
}

/// The name of an entry in these tests.
fn name(origin: &Origin) -> String {
    match origin {
        Origin::Command(WorkRef { work_id, .. }) | Origin::EffectCommand(WorkRef { work_id, .. }) => {
            work_id.to_string()
        }
        Origin::EffectResult { command_id, .. } => format!("{command_id} result"),
        Origin::Occurrence { id, .. } => format!("{id} occurrence"),
        Origin::Reminder { timer_id, .. } => format!("{timer_id} reminder"),
    }
}

fn show(end: &End) -> String {
    match end {
        End::Accepted(CommandAccepted { seq, version }) => format!("accepted {seq} v{version}"),
        End::Published { seq } => format!("published {seq}"),
        End::Refused(Refusal { code, .. }) => format!("refused {code}"),
    }
}

fn config() -> Config {
    Config { limits: LIMITS, seed: 7, faults: faults() }
}

fn bench() -> Bench<Relay> {
    Bench::new(config())
}

/// Splits `zeta/o-1` into tenant and instance. Without a tenant, it is `acme`.
fn tenant_and_instance(instance: &str) -> (TenantId, &str) {
    let (tenant, instance) = instance.split_once('/').unwrap_or(("acme", instance));
    (TenantId::parse(tenant).expect("a tenant"), instance)
}

fn saga(instance: &str) -> SagaRef {
    let parsed = (instance.parse(), "checkout".parse(), "charge".parse());
    let (Ok(correlation), Ok(saga), Ok(work)) = parsed else { panic!("{instance}") };
    SagaRef { saga, correlation, work }
}

fn effect_command(instance: &str, id: &str) -> EffectCommand {
    let (tenant, instance) = tenant_and_instance(instance);
    EffectCommand {
        tenant,
        effect: "charge_card".parse().expect("a name"),
        command_id: id.parse().expect("an id"),
        payload: json!({ "cents": 5 }),
        saga: Some(saga(instance)),
        can_be_undone: false,
        maybe_called: false,
        timestamp: None,
        context: Context::generate(id),
    }
}

/// An effect of a saga instance: it is a message.
fn message(instance: &str, id: &str) -> Entry {
    Entry::effect(saga(tenant_and_instance(instance).1), &effect_command(instance, id))
}

/// A command of a saga instance for an aggregate.
fn command(instance: &str, id: &str) -> Entry {
    let (tenant, instance) = tenant_and_instance(instance);
    let command = Command {
        tenant,
        aggregate: "stock".parse().expect("a name"),
        id: "tea".parse().expect("an id"),
        name: "reserve".parse().expect("a name"),
        payload: Value::Null,
        command_id: id.parse().expect("an id"),
        context: Context::generate(id),
        record_refusal: true,
        precondition: None,
    };
    Entry::command(saga(instance), command)
}

/// The result of an effect: it has its own lane.
fn result(id: &str) -> Entry {
    result_of("acme", id)
}

fn result_of(tenant: &str, id: &str) -> Entry {
    let EffectCommand { tenant, effect, command_id, saga, context, .. } =
        effect_command(&format!("{tenant}/o-1"), id);
    let (outcome, payload) = (EffectOutcome::Succeeded, Value::Null);
    Entry::result(&EffectResult {
        in_doubt: false,
        tenant,
        effect,
        command_id,
        outcome,
        payload,
        saga,
        timestamp: None,
        context,
    })
}

fn enqueued(entry: Entry) -> Input {
    Input::Enqueued(Box::new(entry))
}

/// How entries ended, from the committed table.
fn settled(bench: &Bench<Relay>) -> Vec<String> {
    let text = |(_, row)| String::from_utf8(row).expect("text");
    rows(&bench.store, Table::View).into_iter().map(text).collect()
}

/// Entries in the committed table, by position.
fn waiting(bench: &Bench<Relay>) -> BTreeMap<u64, Entry> {
    let read = |(key, row): (Vec<u8>, Vec<u8>)| {
        let (_, position) = keys::parse_outbox(&key).expect("a position");
        (position, Row::decode(&row).expect("an entry").entry)
    };
    rows(&bench.store, Table::Outbox).into_iter().map(read).collect()
}

const fn token(effect: &Effect) -> Token {
    match effect {
        Effect::Submit { token, .. } | Effect::Publish { token, .. } | Effect::ReadMessage { token, .. } => {
            *token
        }
    }
}

/// The id by which the receiver knows an entry.
fn entry_id(entry: &Entry) -> String {
    match &entry.body {
        Body::Command(command) => command.command_id.to_string(),
        Body::Message { subject, .. } => subject.clone(),
    }
}

/// The id by which the receiver knows the entry of an effect.
fn subject(effect: &Effect) -> String {
    match effect {
        Effect::Submit { command, .. } => command.command_id.to_string(),
        Effect::Publish { subject, .. } | Effect::ReadMessage { subject, .. } => subject.clone(),
    }
}

/// One line for each effect: verb and id.
fn summary(effects: &[Effect]) -> Vec<String> {
    let verb = |effect: &Effect| match effect {
        Effect::Submit { .. } => "submit",
        Effect::Publish { .. } => "publish",
        Effect::ReadMessage { .. } => "look",
    };
    let last = |effect: &Effect| subject(effect).rsplit('.').next().unwrap_or_default().to_owned();
    effects.iter().map(|effect| format!("{} {}", verb(effect), last(effect))).collect()
}

/// The answer that the command or message was accepted, or that the message on the subject is ours.
fn done(effect: &Effect, seq: u64) -> Input {
    let token = token(effect);
    Input::Outbox(match effect {
        Effect::Submit { .. } => super::Input::CommandAnswered {
            token,
            outcome: Outcome::Done(CommandAccepted { seq, version: seq }),
        },
        Effect::Publish { .. } => super::Input::PublishAnswered {
            token,
            outcome: Outcome::Done(Published { seq, duplicate: false }),
        },
        Effect::ReadMessage { subject, .. } => {
            let found = Found::Message { seq, msg_id: Some(subject.clone()) };
            super::Input::MessageRead { token, outcome: Outcome::Done(found) }
        }
    })
}

/// The answer when the result is unknown.
const fn unknown(effect: &Effect) -> Input {
    let token = token(effect);
    Input::Outbox(match effect {
        Effect::Submit { .. } => super::Input::CommandAnswered { token, outcome: Outcome::Unknown },
        Effect::Publish { .. } => super::Input::PublishAnswered { token, outcome: Outcome::Unknown },
        Effect::ReadMessage { .. } => super::Input::MessageRead { token, outcome: Outcome::Unknown },
    })
}

/// The answer that nothing was done, and that a retry may succeed.
const fn not_now(effect: &Effect) -> Input {
    let token = token(effect);
    Input::Outbox(match effect {
        Effect::Submit { .. } => {
            super::Input::CommandAnswered { token, outcome: Outcome::Refused(CommandRefused::Busy) }
        }
        Effect::Publish { .. } => {
            super::Input::PublishAnswered { token, outcome: Outcome::Refused(PublishRefused::Full) }
        }
        Effect::ReadMessage { .. } => {
            super::Input::MessageRead { token, outcome: Outcome::Done(Found::Nothing) }
        }
    })
}

fn conflict(effect: &Effect) -> Input {
    let outcome = Outcome::Refused(PublishRefused::Conflict);
    Input::Outbox(super::Input::PublishAnswered { token: token(effect), outcome })
}

/// Simulated aggregates and a NATS server: they store each command and message once.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Receivers {
    last_seq: u64,
    /// Sequence and message id, by subject or command id.
    stored: BTreeMap<String, (u64, Option<String>)>,
    order: Vec<String>,
}

impl Receivers {
    /// Handles a request and returns the answer.
    fn perform(&mut self, effect: &Effect) -> Input {
        let subject = subject(effect);
        match effect {
            Effect::Submit { .. } => {
                let (seq, _) = self.keep(subject, None);
                done(effect, seq)
            }
            Effect::Publish { headers: message_headers, .. } => {
                let msg_id = message_headers.get(headers::NATS_MSG_ID).map(str::to_owned);
                let expects = message_headers.get(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE) == Some("0");
                if expects && self.stored.contains_key(&subject) {
                    return conflict(effect);
                }
                let subject = if expects { subject } else { format!("{subject} {msg_id:?}") };
                let (seq, _) = self.keep(subject, msg_id);
                done(effect, seq)
            }
            Effect::ReadMessage { token, .. } => {
                let found = match self.stored.get(&subject) {
                    Some((seq, msg_id)) => Found::Message { seq: *seq, msg_id: msg_id.clone() },
                    None => Found::Nothing,
                };
                Input::Outbox(super::Input::MessageRead { token: *token, outcome: Outcome::Done(found) })
            }
        }
    }

    fn keep(&mut self, subject: String, msg_id: Option<String>) -> (u64, Option<String>) {
        if let Some(known) = self.stored.get(&subject) {
            return known.clone();
        }
        self.last_seq += 1;
        self.order.push(subject.clone());
        self.stored.insert(subject, (self.last_seq, msg_id.clone()));
        (self.last_seq, msg_id)
    }
}
