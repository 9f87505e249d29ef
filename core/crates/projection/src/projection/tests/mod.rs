//! Test setup for projections: a projection node with a simulated event stream.

mod dates;
mod deferred;
mod erased;
mod node;
mod one_by_one;
mod properties;
mod queries;
mod redrive;
mod replacements;
mod reports;
mod script;
mod upcasts;
mod versions;

use super::{Config, Input, Output, Projection, Timer, ViewRow};
use crate::projection::keys;
use crate::projection::registry::faults;
use crate::shop::shop_with;
use cloudlysis_consumer::consumer;
use cloudlysis_consumer::dead_letters::{BlockedKey, DeadLetters, KeyFilter};
use cloudlysis_consumer::erasure::Erased;
use cloudlysis_consumer::placement::Tenants;
use cloudlysis_consumer::testkit::{Sent, Upstream};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::testkit::{Committed, Harness, MutationTests, injected_faults, test_mutations};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{Event, EventMessage};
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::id::{Name, TenantId};
use serde_json::{Value, json};

pub(crate) const MUTATION_TESTS: MutationTests = &[
    (faults::PROJECTION_STALE_ROW, script::events_of_one_message_are_applied_one_after_the_other),
    (faults::PROJECTION_SKIP_DEDUPE, script::events_stored_twice_are_applied_once),
    (faults::PROJECTION_FORGET_TENANT, script::each_tenant_has_its_own_rows),
    (faults::PROJECTION_CLEARS_HALF, versions::an_interrupted_removal_continues),
    (faults::PROJECTION_SHOWN_TOO_SOON, versions::a_new_view_answers_only_when_it_is_complete),
    (faults::PROJECTION_PROMOTES_BEHIND, versions::a_changed_view_is_built_while_the_old_one_answers),
    (
        faults::PROJECTION_REACHES_DEAD_LETTER,
        queries::for_each_changes_all_rows_or_none_and_a_position_shows_whether_it_did,
    ),
    (faults::PROJECTION_IGNORES_RESTORE, queries::a_position_survives_a_restore_only_if_the_backup_has_it),
    (faults::PROJECTION_KEEPS_OLD_ENTRY, queries::an_index_is_added_without_a_replay),
    (faults::PROJECTION_FORGET_DROPPED, redrive::a_dropped_event_is_recorded_and_later_events_are_applied),
    (faults::PROJECTION_ROW_WITHOUT_CHECKPOINT, script::a_row_and_its_checkpoint_are_one_commit),
    (faults::PROJECTION_FORGETS_UPCASTS, upcasts::an_upcast_that_is_taken_back_leaves_no_trace),
    (
        faults::PROJECTION_FORGETS_ERASURE,
        erased::the_row_and_the_dead_letters_are_removed_whichever_events_were_read,
    ),
    (
        faults::PROJECTION_ERASURE_KEEPS_ROW,
        erased::the_row_and_the_dead_letters_are_removed_whichever_events_were_read,
    ),
    (
        faults::PROJECTION_HIDES_DEAD_LETTER,
        queries::a_row_is_incomplete_while_an_event_for_it_is_a_dead_letter,
    ),
    (
        faults::PROJECTION_KEEPS_ERASED_EVENTS,
        replacements::the_old_rows_serve_with_a_mark_until_the_replacement_has_caught_up,
    ),
    (faults::PROJECTION_RUNS_LONE_ERASURE, replacements::the_program_for_an_erasure_needs_an_earlier_event),
    (faults::PROJECTION_TOTALS_SEE_ALL, reports::totals_leave_out_invisible_rows),
    (faults::DEAD_LETTER_NOT_STORED, script::a_dead_letter_and_the_checkpoint_are_one_commit),
    (
        faults::PROJECTION_READ_PASSES_DEAD_LETTER,
        queries::a_row_is_incomplete_while_an_event_for_it_is_a_dead_letter,
    ),
];

#[test]
fn every_injected_fault_of_the_projection_is_noticed() {
    test_mutations(MUTATION_TESTS);
}

const CONSUMER_LIMITS: consumer::Limits = consumer::Limits {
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

/// A view that deletes rows, has no row for some events, and cannot apply others.
const ODD: &str = "
projection: odd
on:
  stock.stock_added:
    view_id: \"event.payload.qty == 0 ? null : event.aggregate_id\"
    project: { set: { qty: = event.payload.qty } }
  stock.stock_sold:
    view_id: event.aggregate_id
    project: { delete: true }
  stock.stock_reserved:
    view_id: event.payload.order
    project: { set: { n: = view.missing } }
";

/// The settings of a node with one view.
fn config(view: &str) -> Config {
    config_with(view, ODD)
}

/// The same, with another manifest for the view `odd`.
fn config_with(view: &str, odd: &str) -> Config {
    let mut definitions = shop_with(&[("projections/odd.yaml", odd)]).projections;
    definitions.retain(|name, _| name.as_str() == view);
    Config {
        definitions,
        partition: 0,
        replica: None,
        always_promotes: false,
        retention_ms: 600_000,
        replacement_time_divisor: super::replacement::TIME_DIVISOR,
        tenants: Tenants::All,
        erased: Erased::default(),
        narrows: false,
        moved: [].into(),
        consumers_expire: false,
        store_id: "store-a".into(),
        adopt: false,
        consumer_limits: CONSUMER_LIMITS,
        dead_letters_max: 1_000,
        removed_at_once_max: 2,
        gas_max: 100_000,
        fairness: cloudlysis_consumer::fairness::Limits::default(),
        seed: 7,
        faults: injected_faults(),
    }
}

fn name(raw: &str) -> Name {
    raw.parse().expect("a name")
}

fn tenant(raw: &str) -> TenantId {
    TenantId::parse(raw).expect("a tenant")
}

fn event(kind: &str, payload: Value) -> Event {
    Event { kind: name(kind), payload }
}

fn added(qty: u64) -> Event {
    event("stock_added", json!({ "qty": qty }))
}

fn reserved(qty: u64) -> Event {
    event("stock_reserved", json!({ "order": "o-1", "qty": qty }))
}

fn message(tenant_id: &str, article: &str, version: u64, events: Vec<Event>) -> EventMessage {
    EventMessage {
        tenant: tenant(tenant_id),
        aggregate: name("stock"),
        id: article.parse().expect("an id"),
        version,
        events,
        command_id: None,
        timestamp: None,
        context: Context::generate("test"),
        caller: None,
        reply: None,
    }
}

fn store(upstream: &mut Upstream, message: &EventMessage) -> u64 {
    let subject = message.route().subject();
    upstream.store(subject.as_str(), message.context.headers(&message.tenant), message.encode())
}

fn sent(view: &str, sent: Sent) -> Input {
    match sent {
        Sent::Fact(input) => Input::Consumer { view: name(view), input },
        Sent::Message(delivery) => Input::Delivered { view: name(view), delivery },
    }
}

/// Performs the outputs of the consumers.
fn perform(upstream: &mut Upstream, outputs: Vec<Output>) -> Vec<Sent> {
    let consumers = outputs.into_iter().filter_map(|output| match output {
        Output::Consumer { output, .. } => upstream.perform(output),
        Output::Responded(_)
        | Output::ViewResponded(_)
        | Output::RowChanged(_)
        | Output::KeyBlocked(_)
        | Output::Progressed { .. } => None,
        Output::Drained(report) => panic!("{report:?}"),
    });
    consumers.collect()
}

/// Runs the node until it has no more outputs, without deliveries.
fn bind(harness: &mut Harness<Projection>, upstream: &mut Upstream, view: &str) {
    loop {
        let mut outputs = harness.run_due_timers();
        if outputs.is_empty() {
            return;
        }
        while !outputs.is_empty() {
            let facts = perform(upstream, outputs);
            outputs = if facts.is_empty() {
                Vec::new()
            } else {
                harness.turn(facts.into_iter().map(|fact| sent(view, fact)))
            };
        }
    }
}

fn bound(view: &str, upstream: &mut Upstream) -> Harness<Projection> {
    let mut harness = Harness::new(config(view));
    bind(&mut harness, upstream, view);
    assert_eq!(harness.machine().not_ready(), [""; 0]);
    harness
}

/// Delivers every message, each in its own turn. Returns the acks and terms as texts.
fn consume(harness: &mut Harness<Projection>, upstream: &mut Upstream, view: &str) -> Vec<String> {
    let mut responses = Vec::new();
    while let Some(delivery) = upstream.serve() {
        let outputs = harness.turn([sent(view, Sent::Message(delivery))]);
        responses.extend(words(&outputs));
        perform(upstream, outputs);
    }
    responses
}

fn words(outputs: &[Output]) -> Vec<String> {
    let word = |output: &Output| match output {
        Output::Consumer { output: consumer::Output::Ack { ack }, .. } => Some(format!("ack {ack}")),
        Output::Consumer { output: consumer::Output::Term { ack, reason }, .. } => {
            Some(format!("term {ack}: {reason}"))
        }
        Output::Consumer { .. }
        | Output::Responded(_)
        | Output::ViewResponded(_)
        | Output::RowChanged(_)
        | Output::KeyBlocked(_)
        | Output::Progressed { .. } => None,
        Output::Drained(report) => Some(format!("drained, clean: {}", report.clean)),
    };
    outputs.iter().filter_map(word).collect()
}

/// The committed row of a view.
fn row(harness: &Harness<Projection>, view: &str, tenant_id: &str, id: &str) -> Option<ViewRow> {
    let key = keys::view(&tenant(tenant_id), &name(view), &id.parse().expect("an id"));
    Some(ViewRow::decode(harness.store.row(Table::View, &key)?).expect("a row"))
}

fn value(harness: &Harness<Projection>, view: &str, tenant_id: &str, id: &str) -> Value {
    row(harness, view, tenant_id, id).map_or(Value::Null, |row| row.value)
}

fn checkpoint(harness: &Harness<Projection>) -> u64 {
    let recovered = harness.recovered().expect("recovers");
    recovered.consumers().map(|(_, consumer)| consumer.checkpoint().seq).next().expect("a gate")
}

fn blocked_keys(harness: &Harness<Projection>) -> Vec<BlockedKey> {
    DeadLetters::list(&harness.store, &KeyFilter::default(), "", 100).expect("reads").items
}
