//! Test setup for aggregates: an aggregate node, a simulated event stream, and a model of the shop's stock.

mod callers;
mod definitions;
mod erased;
mod erasing;
mod eviction;
mod exhaustive;
mod failures;
mod gap;
mod loading;
mod preconditions;
mod properties;
mod readiness;
mod recorded;
mod repeated;
mod script;
mod unique;

use super::{
    Aggregate, AggregateKey, CommandRow, Config, Input, Limits, Output, Record, Reply, RequestId,
    StoredEvents, Tail, TailReader, Timer,
};
use crate::aggregate::keys;
use crate::aggregate::registry::faults;
use crate::shop::shop_with;
use cloudlysis_consumer::consumer::{MessageFingerprint, ObservedMessage, StreamFacts};
use cloudlysis_consumer::erasure::Erased;
use cloudlysis_consumer::erasure::losses::Losses;
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::testkit::{Committed, Harness, MutationTests, injected_faults, test_mutations};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{Command, Event, EventMessage};
use cloudlysis_machine::wire::headers::{self, Headers};
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::response::{PublishRefused, Published};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) const MUTATION_TESTS: MutationTests = &[
    (faults::AGGREGATE_CONFLICT_IS_FOREIGN, script::the_stream_is_read_after_an_append_without_a_response),
    (faults::AGGREGATE_FORGET_UNANSWERED, script::a_command_that_may_be_stored_is_answered_unknown),
    (faults::AGGREGATE_NO_EXPECTATION, script::a_command_is_decided_appended_and_answered),
    (faults::AGGREGATE_REFUSE_UNVERIFIED, script::a_refusal_is_decided_on_the_current_stream),
    (faults::AGGREGATE_REFUSAL_NOT_RECORDED, recorded::every_owner_answers_with_the_recorded_refusal),
    (faults::AGGREGATE_TRUST_SEQUENCE, readiness::a_rewritten_end_of_the_stream_stops_the_node),
    (faults::AGGREGATE_NEVER_AUDIT, readiness::missing_events_stop_the_node),
    (
        faults::AGGREGATE_KEEPS_OLD_STATE,
        definitions::the_state_is_computed_again_after_the_definition_changed,
    ),
    (
        faults::AGGREGATE_ERASURE_KEEPS_REFUSALS,
        erased::an_announcement_clears_the_cache_and_ends_a_command_in_flight,
    ),
    (
        faults::AGGREGATE_ERASURE_KEEPS_STATE,
        erased::an_announcement_clears_the_cache_and_ends_a_command_in_flight,
    ),
    (faults::AGGREGATE_KEEPS_CLAIMS, unique::a_node_keeps_no_row_of_a_claim),
    (faults::AGGREGATE_SKIPS_GAP, gap::commands_wait_until_missing_events_are_accepted),
    (faults::AGGREGATE_UNREADABLE_IS_REFUSAL, gap::an_unreadable_aggregate_is_no_refusal),
    (faults::AGGREGATE_SNAPSHOT_OFF_BY_ONE, script::the_stored_state_is_the_fold_of_the_stream),
    (faults::AGGREGATE_RETRY_UNREAD, script::a_command_is_decided_again_after_a_conflict),
    (faults::AGGREGATE_QUEUE_UNLIMITED, script::queues_are_limited),
    (faults::AGGREGATE_FAILURE_IS_REFUSAL, failures::a_failed_command_of_a_saga_is_no_refusal),
    (faults::AGGREGATE_REPEAT_IS_NEW, repeated::a_repeated_command_is_a_duplicate_at_a_new_node),
    (faults::AGGREGATE_EVICTS_COMMANDS, eviction::the_older_half_is_removed_and_its_commands_are_still_known),
    (faults::AGGREGATE_SKIP_UPCAST, definitions::old_payloads_are_converted_before_they_are_applied),
    (
        faults::AGGREGATE_SHARES_IDS,
        callers::only_a_row_of_an_import_and_a_command_without_a_caller_count_for_all_callers,
    ),
    (faults::AGGREGATE_ATTEMPT_IS_NEW, callers::an_attempt_counts_for_its_original_and_its_alias),
    (faults::AGGREGATE_TAKES_OPEN_CLAIM, unique::a_claim_is_respected_until_it_is_expired),
];

#[test]
fn every_injected_fault_of_the_aggregate_is_noticed() {
    test_mutations(MUTATION_TESTS);
}

const LIMITS: Limits = Limits {
    commands_max: 5,
    commands_per_aggregate_max: 3,
    attempts_max: 4,
    load_messages_max: 2,
    loading_ms_max: 60_000,
    response_timeout_ms: 5_000,
    audit_ms: 3_600_000,
    confirm_ms: 0,
    backoff_ms: 100,
    backoff_ms_max: 1_000,
    slice_ns: 1_000,
    refusals_max: 64,
};

/// An aggregate whose programs fail in different ways.
const ODD: &str = "
aggregate: odd
initial_state: { n: 0 }
commands:
  fail: { events: [{ type: counted, payload: { n: = command.payload.missing } }] }
  pass: { events: [{ type: counted, payload: = command.payload }] }
  spoil: { events: [{ type: spoiled }] }
  swell: { events: [{ type: counted, payload: { n: 1, much: = command.payload.much } }] }
  count: { events: [{ type: counted, payload: { n: 1 } }, { type: counted, payload: { n: 2 } }] }
events:
  counted: { set: { n: = state.n + event.payload.n } }
  spoiled: { set: { n: = state.missing } }
";

fn config() -> Config {
    let definitions = shop_with(&[("aggregates/odd.yaml", ODD)]).aggregates;
    Config {
        definitions,
        erased: Erased::default(),
        limits: LIMITS,
        gas_max: 100_000,
        seed: 7,
        faults: injected_faults(),
    }
}

fn tenant() -> TenantId {
    TenantId::parse("acme").expect("a tenant")
}

fn command(kind: &str, id: &str, name: &str, command_id: &str, payload: Value) -> Command {
    let parsed = (kind.parse(), id.parse(), name.parse(), command_id.parse());
    let (Ok(aggregate), Ok(id), Ok(name), Ok(command_id)) = parsed else { panic!("{kind} {id} {name}") };
    let context = Context::generate("test");
    Command {
        tenant: tenant(),
        aggregate,
        id,
        name,
        payload,
        command_id,
        context,
        record_refusal: false,
        precondition: None,
        caller: None,
        read: None,
    }
}

fn add(id: &str, command_id: &str, qty: u64) -> Command {
    command("stock", id, "add", command_id, json!({ "qty": qty }))
}

/// Reserves stock for an order that is named like the command.
fn reserve(id: &str, command_id: &str, qty: u64) -> Command {
    command("stock", id, "reserve", command_id, json!({ "order": command_id, "qty": qty }))
}

fn key_of(command: &Command) -> AggregateKey {
    AggregateKey { tenant: command.tenant.clone(), kind: command.aggregate.clone(), id: command.id.clone() }
}

const fn commanded(request: u64, command: Command) -> Input {
    Input::Commanded { request: RequestId(request), command }
}

/// How the broker answers a repeated message id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Style {
    /// As a single server: it checks the expected sequence first, and answers with a conflict.
    Single,
    /// As a cluster: it checks the message id first, and answers that it is a duplicate.
    Cluster,
    /// The deduplication window has passed: it recognises no ids.
    Forgetful,
}

/// A simulated event stream.
#[derive(Clone, PartialEq, Debug)]
struct EventLog {
    style: Style,
    incarnation: String,
    messages: BTreeMap<u64, (String, StoredEvents)>,
    last_seq: u64,
    /// The recorded losses of erasures.
    losses: Losses,
}

impl EventLog {
    fn new(style: Style) -> Self {
        let (messages, losses) = (BTreeMap::new(), Losses::default());
        Self { style, incarnation: "2026|a".into(), messages, last_seq: 0, losses }
    }

    fn facts(&self) -> StreamFacts {
        let (incarnation, last_seq) = (self.incarnation.clone(), self.last_seq);
        let messages = self.messages.len() as u64;
        let (found, subjects) = (Vec::new(), BTreeMap::new());
        StreamFacts {
            incarnation,
            first_seq: 1,
            last_seq,
            messages,
            restored_seq: None,
            replicas: None,
            found,
            subjects,
            consumer: None,
            has_leader_lease: false,
            leader_since: None,
            siblings: Box::default(),
            losses: self.losses.clone(),
        }
    }

    fn observed(&self, seq: u64) -> ObservedMessage {
        let message = self.messages.get(&seq);
        let fingerprint =
            message.map(|(subject, stored)| MessageFingerprint::of(subject, &stored.payload, Some(seq)));
        ObservedMessage { seq, fingerprint }
    }

    fn of<'l>(&'l self, subject: &'l str) -> impl DoubleEndedIterator<Item = &'l StoredEvents> {
        self.messages
            .values()
            .filter(move |(stored_subject, _)| stored_subject == subject)
            .map(|(_, stored)| stored)
    }

    fn read(&self, subject: &str) -> Vec<EventMessage> {
        let decode = |stored: &StoredEvents| {
            EventMessage::decode(subject, &stored.headers, &stored.payload, "test").expect("readable")
        };
        self.of(subject).map(decode).collect()
    }

    fn store_message(&mut self, subject: &str, headers: Headers, payload: impl Into<bytes::Bytes>) -> u64 {
        self.last_seq += 1;
        let stored = StoredEvents { seq: self.last_seq, headers, payload: payload.into() };
        self.messages.insert(self.last_seq, (subject.to_owned(), stored));
        self.last_seq
    }

    /// Stores the events of another writer, decided on the current state.
    fn other_writer(&mut self, command: &Command, events: &[(&str, Value)]) -> u64 {
        let (key, subject) = (key_of(command), subject(command));
        let version = self.read(&subject).last().map_or(1, |last| last.last_version() + 1);
        let event = |(kind, payload): &(&str, Value)| Event {
            kind: kind.parse().expect("a name"),
            payload: payload.clone(),
        };
        let message = EventMessage {
            tenant: key.tenant,
            aggregate: key.kind,
            id: key.id,
            version,
            events: events.iter().map(event).collect(),
            command_id: Some(command.command_id.clone()),
            timestamp: None,
            context: Context::generate("other"),
            caller: None,
            reply: None,
        };
        self.store_message(&subject, message.context.headers(&message.tenant), message.encode())
    }

    /// Performs a request like the real stream, and returns its response.
    fn perform(&mut self, output: &Output) -> Option<Input> {
        match output {
            Output::Inspect { token, look_at, .. } => {
                let found = look_at.iter().map(|seq| self.observed(*seq)).collect();
                let facts = StreamFacts { found, ..self.facts() };
                Some(Input::Inspected { token: *token, outcome: Outcome::Done(facts) })
            }
            Output::Load { token, subject, from_seq: TailReader::LAST, messages_max } => {
                let mut reader = TailReader::new(TailReader::LAST, *messages_max);
                let mut tail = reader.on_message(self.of(subject).next_back().cloned());
                while tail.is_none() {
                    let next = self.of(subject).find(|stored| stored.seq >= reader.next_seq());
                    tail = reader.on_message(next.cloned());
                }
                Some(Input::Loaded { token: *token, outcome: Outcome::Done(tail?) })
            }
            Output::Load { token, subject, from_seq, messages_max } => {
                let mut messages: Vec<StoredEvents> =
                    self.of(subject).filter(|stored| stored.seq >= *from_seq).cloned().collect();
                let complete = messages.len() <= *messages_max;
                messages.truncate(*messages_max);
                let outcome = Outcome::Done(Tail { messages, complete });
                Some(Input::Loaded { token: *token, outcome })
            }
            Output::Append { token, subject, headers: message_headers, payload } => {
                let id = message_headers.get(headers::NATS_MSG_ID);
                let duplicate_seq =
                    self.of(subject).find(|stored| stored.headers.get(headers::NATS_MSG_ID) == id);
                let duplicate_seq =
                    duplicate_seq.map(|stored| stored.seq).filter(|_| self.style == Style::Cluster);
                let last = self.of(subject).next_back().map_or(0, |stored| stored.seq).to_string();
                let expected = message_headers.get(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE);
                let outcome = if let Some(seq) = duplicate_seq {
                    Outcome::Done(Published { seq, duplicate: true })
                } else if expected.is_some_and(|expected| expected != last) {
                    Outcome::Refused(PublishRefused::Conflict)
                } else {
                    let seq = self.store_message(subject, message_headers.clone(), payload.clone());
                    Outcome::Done(Published { seq, duplicate: false })
                };
                Some(Input::Appended { token: *token, outcome })
            }
            Output::Reply { .. } | Output::DeleteClaims { .. } | Output::Drained(_) => None,
        }
    }
}

fn subject(command: &Command) -> String {
    super::load::subject(&key_of(command))
}

/// The token of a request to the stream.
const fn token(output: &Output) -> Option<Token> {
    match output {
        Output::Inspect { token, .. } | Output::Load { token, .. } | Output::Append { token, .. } => {
            Some(*token)
        }
        Output::Reply { .. } | Output::DeleteClaims { .. } | Output::Drained(_) => None,
    }
}

/// The result of a request that had no response.
fn unknown(output: &Output) -> Input {
    match output {
        Output::Inspect { token, .. } => Input::Inspected { token: *token, outcome: Outcome::Unknown },
        Output::Load { token, .. } => Input::Loaded { token: *token, outcome: Outcome::Unknown },
        Output::Append { token, .. } => Input::Appended { token: *token, outcome: Outcome::Unknown },
        Output::Reply { .. } | Output::DeleteClaims { .. } | Output::Drained(_) => {
            panic!("{output:?} has no response")
        }
    }
}

fn refused(output: &Output, error: PublishRefused) -> Input {
    let token = token(output).expect("a request");
    Input::Appended { token, outcome: Outcome::Refused(error) }
}

/// A short text for each output.
fn words(outputs: &[Output]) -> Vec<String> {
    let word = |output: &Output| match output {
        Output::Inspect { .. } => "inspect".to_owned(),
        Output::Load { from_seq, .. } => format!("load {from_seq}.."),
        Output::Append { headers: message_headers, .. } => {
            let expected = message_headers.get(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE);
            format!("append after {}", expected.unwrap_or("anything"))
        }
        Output::Reply { request, reply } => format!("{}: {}", request.0, show(reply)),
        Output::DeleteClaims { .. } => "delete claims".to_owned(),
        Output::Drained(report) => format!("drained, clean: {}", report.clean),
    };
    outputs.iter().map(word).collect()
}

fn show(reply: &Reply) -> String {
    match reply {
        Reply::Accepted { seq, version, duplicate, .. } => {
            format!("accepted {seq} v{version}{}", if *duplicate { " again" } else { "" })
        }
        Reply::Refused(refusal) => format!("refused {}", refusal.code),
        Reply::Invalid(refusal) => format!("invalid {}", refusal.code),
        Reply::Busy { reason } => format!("busy {reason}"),
        Reply::Unknown => "unknown".into(),
        Reply::PreconditionFailed { version } => format!("precondition failed at v{version}"),
        Reply::Unreadable { detail } => format!("unreadable {detail}"),
    }
}

fn unbound() -> Harness<Aggregate> {
    Harness::new(config())
}

/// Whether the node has nothing to do but to audit its stream.
fn is_idle(harness: &Harness<Aggregate>) -> bool {
    matches!(harness.deadline(), Some((_, Timer::Audit)))
}

/// Starts a node and binds it to its stream.
fn harness(log: &mut EventLog) -> Harness<Aggregate> {
    let mut harness = unbound();
    bind(&mut harness, log);
    harness
}

fn bind(harness: &mut Harness<Aggregate>, log: &mut EventLog) {
    let outputs = harness.run_due_timers();
    assert_eq!(words(&outputs), ["inspect"]);
    assert_eq!(run_until_idle(harness, log, outputs), [""; 0]);
    assert_eq!(harness.machine().not_ready(), None);
}

/// Performs requests until there are no more. Returns the replies to callers as texts.
fn run_until_idle(
    harness: &mut Harness<Aggregate>,
    log: &mut EventLog,
    mut outputs: Vec<Output>,
) -> Vec<String> {
    let mut reply_texts = Vec::new();
    while !outputs.is_empty() {
        let replies: Vec<Output> = outputs.iter().filter(|output| token(output).is_none()).cloned().collect();
        reply_texts.extend(words(&replies));
        let responses: Vec<Input> = outputs.iter().filter_map(|output| log.perform(output)).collect();
        outputs = if responses.is_empty() { Vec::new() } else { harness.turn(responses) };
    }
    reply_texts
}

/// Submits a command and runs the node until it is idle.
fn submit(
    harness: &mut Harness<Aggregate>,
    log: &mut EventLog,
    request: u64,
    command: Command,
) -> Vec<String> {
    let outputs = harness.turn([commanded(request, command)]);
    run_until_idle(harness, log, outputs)
}

/// The committed row of an aggregate.
fn record(harness: &Harness<Aggregate>, key: &AggregateKey) -> Option<Record> {
    let row = harness.store.row(Table::Aggregate, &keys::aggregate(&key.tenant, &key.kind, &key.id))?;
    Some(Record::decode(row).expect("a record"))
}

/// The committed row of a command.
fn command_row(harness: &Harness<Aggregate>, command: &Command) -> Option<CommandRow> {
    let Command { tenant, aggregate, id, command_id, .. } = command;
    let row = harness.store.row(Table::Command, &keys::command(tenant, aggregate, id, command_id))?;
    Some(CommandRow::decode(row).expect("a command's row"))
}

/// A model of one article in the shop's stock. The tests compare the node with it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Stock {
    version: u64,
    on_hand: u64,
    reserved: Vec<(String, u64)>,
}

impl Stock {
    fn evolve(&mut self, event: &Event) {
        let qty = event.payload["qty"].as_u64().expect("a quantity");
        let order = event.payload["order"].as_str().unwrap_or_default();
        self.version += 1;
        match event.kind.as_str() {
            "stock_added" => self.on_hand += qty,
            "stock_reserved" => {
                self.on_hand -= qty;
                self.reserved.push((order.to_owned(), qty));
            }
            other => panic!("the tests store no {other}"),
        }
    }

    fn of<'m>(messages: impl IntoIterator<Item = &'m EventMessage>) -> Self {
        let mut stock = Self::default();
        messages.into_iter().flat_map(|message| &message.events).for_each(|event| stock.evolve(event));
        stock
    }

    fn refuses(&self, command: &Command) -> Option<&'static str> {
        let qty = command.payload["qty"].as_u64().expect("a quantity");
        let order = command.payload["order"].as_str();
        if command.name.as_str() == "add" {
            return (qty < 1).then_some("bad_quantity");
        }
        if self.reserved.iter().any(|(reserved_order, _)| Some(reserved_order.as_str()) == order) {
            return Some("already_reserved");
        }
        (self.on_hand < qty).then_some("out_of_stock")
    }

    fn state(&self) -> Value {
        let reserved: Vec<Value> =
            self.reserved.iter().map(|(order, qty)| json!({ "order": order, "qty": qty })).collect();
        json!({ "on_hand": self.on_hand, "sold": 0, "reserved": reserved })
    }
}
