//! The test harness of the relay: it records how entries end, and simulates aggregates and the NATS server.

mod exhaustive;
mod given_up;
mod properties;
mod script;
mod tenants;
mod waiting;

use super::{
    Body, CommandAccepted, CommandRefused, Config, End, Entry, Found, Limits, Origin, Outbox, Output, Row,
    Settlement, Timer, WorkRef,
};
use crate::outbox::keys;
use crate::outbox::registry::faults;
use cloudlysis_machine::cx::{Cx, Machine, Tick};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::testkit::{Committed, Harness, MutationTests, injected_faults, rows, test_mutations};
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{Command, EffectCommand, EffectOutcome, EffectResult, SagaRef};
use cloudlysis_machine::wire::headers;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::response::{PublishRefused, Published};
use cloudlysis_manifest::program::contract::Refusal;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) const MUTATION_TESTS: MutationTests = &[
    (faults::OUTBOX_TAIL_NOT_PERSISTED, script::positions_are_never_reused),
    (faults::OUTBOX_DELETE_ON_UNKNOWN, script::an_entry_without_a_definite_response_is_retried_after_a_pause),
    (faults::OUTBOX_FRESH_ID_PER_ATTEMPT, script::every_attempt_has_the_message_id_of_its_entry),
    (faults::OUTBOX_ACCEPT_STALE, script::a_response_to_an_unknown_attempt_changes_nothing),
    (faults::OUTBOX_CONFLICT_IS_FOREIGN, script::after_a_conflict_the_message_on_the_subject_is_read),
    (faults::OUTBOX_LOOKS_AT_LAST, script::after_a_conflict_the_message_on_the_subject_is_read),
    (faults::OUTBOX_IGNORE_LANE, script::the_entries_of_a_lane_are_sent_in_order_and_one_at_a_time),
    (faults::OUTBOX_NEVER_HELD, script::nothing_is_sent_or_settled_while_the_relay_is_suspended),
    (faults::OUTBOX_CROWDED_OUT, tenants::many_entries_of_one_tenant_do_not_delay_another_tenant),
    (faults::OUTBOX_KEEPS_ITS_TURN, tenants::tenants_are_served_in_round_robin),
    (faults::OUTBOX_LANE_RUNS_ON, given_up::later_entries_of_a_blocked_lane_become_dead_letters),
    (faults::OUTBOX_GIVES_UP_AT_ONCE, given_up::a_failing_entry_is_retried_for_the_configured_time),
    (faults::OUTBOX_CURSOR_STAYS, script::a_restart_with_gaps_after_the_last_entry_does_not_spin),
    (faults::OUTBOX_ID_NAMES_ATTEMPT, script::every_attempt_has_the_message_id_of_its_entry),
    (faults::OUTBOX_ONE_TOO_MANY, tenants::the_limit_of_entries_in_flight_is_for_all_tenants),
    (faults::OUTBOX_COUNTS_REMOVED, script::positions_are_never_reused),
    (faults::OUTBOX_CONFLICT_IS_OWN, script::after_a_conflict_the_message_on_the_subject_is_read),
    (faults::OUTBOX_REFUSAL_IS_SUCCESS, script::the_response_to_a_command_ends_its_entry),
    (faults::OUTBOX_RELEASE_MOVES_CURSOR, given_up::entries_on_disk_before_a_released_one_are_not_skipped),
    (
        faults::OUTBOX_WAITING_KEEPS_PLACE,
        waiting::entries_for_an_unavailable_receiver_delay_no_others_and_are_woken,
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
    /// The relay is suspended, or no longer.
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
    type Output = Output;
    type Timer = Timer;
    type Durable = (u64, u64);

    fn recover(config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let mut outbox = Outbox::recover(config, incarnation, txn)?;
        dead_letters(txn).keys().for_each(|(lane, _)| outbox.block_lane(lane));
        Ok(Self(outbox))
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        match input {
            Input::Enqueued(entry) => self.0.enqueue(now, &entry, cx),
            Input::Outbox(input) => {
                if let Some(Settlement { origin, end, .. }) = self.0.handle(now, input, cx)? {
                    let at = rows(cx.txn(), Table::View).len() as u64;
                    let line = format!("{} {}", name(&origin), show(&end));
                    cx.put(Table::View, &keys::position(at), line.as_bytes());
                }
                Ok(())
            }
            Input::Hold(is_suspended) => {
                self.0.suspend(is_suspended);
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
        Origin::Command(WorkRef { work_id, .. })
        | Origin::Read(WorkRef { work_id, .. })
        | Origin::Rows(WorkRef { work_id, .. }, _)
        | Origin::EffectCommand(WorkRef { work_id, .. }) => work_id.to_string(),
        Origin::EffectResult { command_id, .. } => format!("{command_id} result"),
        Origin::Occurrence { id, .. } => format!("{id} occurrence"),
        Origin::Reminder { timer_id, .. } => format!("{timer_id} reminder"),
        Origin::Signal { id, .. } => format!("{id} signal"),
    }
}

fn show(end: &End) -> String {
    match end {
        End::Accepted(CommandAccepted { seq, version, .. }) => format!("accepted {seq} v{version}"),
        End::Published { seq } => format!("published {seq}"),
        End::Refused(Refusal { code, .. }) => format!("refused {code}"),
    }
}

fn config() -> Config {
    Config { limits: LIMITS, seed: 7, faults: injected_faults() }
}

fn harness() -> Harness<Relay> {
    Harness::new(config())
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
        follows_read: false,
        pin: None,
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
        caller: None,
        read: None,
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
        earlier_definition: false,
        body_lost: false,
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
fn settled(harness: &Harness<Relay>) -> Vec<String> {
    let text = |(_, row)| String::from_utf8(row).expect("text");
    rows(&harness.store, Table::View).into_iter().map(text).collect()
}

/// Entries in the committed table, by position.
fn waiting(harness: &Harness<Relay>) -> BTreeMap<u64, Entry> {
    let read = |(key, row): (Vec<u8>, Vec<u8>)| {
        let (_, position) = keys::parse_outbox(&key).expect("a position");
        (position, Row::decode(&row).expect("an entry").entry)
    };
    rows(&harness.store, Table::Outbox).into_iter().map(read).collect()
}

const fn token(output: &Output) -> Token {
    match output {
        Output::Submit { token, .. } | Output::Publish { token, .. } | Output::ReadMessage { token, .. } => {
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

/// The id by which the receiver knows the entry of an output.
fn subject(output: &Output) -> String {
    match output {
        Output::Submit { command, .. } => command.command_id.to_string(),
        Output::Publish { subject, .. } | Output::ReadMessage { subject, .. } => subject.clone(),
    }
}

/// One line for each output: verb and id.
fn summary(outputs: &[Output]) -> Vec<String> {
    let verb = |output: &Output| match output {
        Output::Submit { .. } => "submit",
        Output::Publish { .. } => "publish",
        Output::ReadMessage { .. } => "look",
    };
    let last = |output: &Output| subject(output).rsplit('.').next().unwrap_or_default().to_owned();
    outputs.iter().map(|output| format!("{} {}", verb(output), last(output))).collect()
}

/// The response that the command or message was accepted, or that the message on the subject is ours.
fn done(output: &Output, seq: u64) -> Input {
    let token = token(output);
    Input::Outbox(match output {
        Output::Submit { .. } => super::Input::CommandResponded {
            token,
            outcome: Outcome::Done(CommandAccepted { seq, version: seq, reply: None }),
        },
        Output::Publish { .. } => super::Input::PublishResponded {
            token,
            outcome: Outcome::Done(Published { seq, duplicate: false }),
        },
        Output::ReadMessage { subject, .. } => {
            let found = Found::Message { seq, msg_id: Some(subject.clone()) };
            super::Input::MessageRead { token, outcome: Outcome::Done(found) }
        }
    })
}

/// The response when the result is unknown.
const fn unknown(output: &Output) -> Input {
    let token = token(output);
    Input::Outbox(match output {
        Output::Submit { .. } => super::Input::CommandResponded { token, outcome: Outcome::Unknown },
        Output::Publish { .. } => super::Input::PublishResponded { token, outcome: Outcome::Unknown },
        Output::ReadMessage { .. } => super::Input::MessageRead { token, outcome: Outcome::Unknown },
    })
}

/// The response that nothing was done, and that a retry may succeed.
const fn not_now(output: &Output) -> Input {
    let token = token(output);
    Input::Outbox(match output {
        Output::Submit { .. } => {
            super::Input::CommandResponded { token, outcome: Outcome::Refused(CommandRefused::Busy) }
        }
        Output::Publish { .. } => {
            super::Input::PublishResponded { token, outcome: Outcome::Refused(PublishRefused::Full) }
        }
        Output::ReadMessage { .. } => {
            super::Input::MessageRead { token, outcome: Outcome::Done(Found::Nothing) }
        }
    })
}

fn conflict(output: &Output) -> Input {
    let outcome = Outcome::Refused(PublishRefused::Conflict);
    Input::Outbox(super::Input::PublishResponded { token: token(output), outcome })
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
    /// Handles a request and returns the response.
    fn perform(&mut self, output: &Output) -> Input {
        let subject = subject(output);
        match output {
            Output::Submit { .. } => {
                let (seq, _) = self.keep(subject, None);
                done(output, seq)
            }
            Output::Publish { headers: message_headers, .. } => {
                let msg_id = message_headers.get(headers::NATS_MSG_ID).map(str::to_owned);
                let expects = message_headers.get(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE) == Some("0");
                if expects && self.stored.contains_key(&subject) {
                    return conflict(output);
                }
                let subject = if expects { subject } else { format!("{subject} {msg_id:?}") };
                let (seq, _) = self.keep(subject, msg_id);
                done(output, seq)
            }
            Output::ReadMessage { token, .. } => {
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
