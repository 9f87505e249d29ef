//! Workers and webhooks, in tests and in simulations.

use super::{Example, passes};
use crate::Suite;
use crate::simulation::Profile;
use cloudlysis_core::manifest::SourceFile;
use cloudlysis_core::quick_or_full;

const ORDER: &str = "
aggregate: order
initial_state: { paid: 0 }
commands:
  place: { events: [{ type: placed }] }
  pay: { events: [{ type: paid }] }
events: { placed: {}, paid: { set: { paid: = state.paid + 1 } } }
";

const SAGA: &str = "
saga: sale
correlate: { order.placed: event.aggregate_id }
starts_on: [order.placed]
on_event:
  order.placed:
    set: { order: = event.aggregate_id }
    work: [{ name: charge, effect: { name: charge, payload: { order: = event.aggregate_id } } }]
    timers: [{ name: patience, after: 1h }]
  charge.succeeded: { set: { request: = event.payload.headers.request_id } }
  charge.failed: { compensate: true }
  signal.confirm:
    work: [{ name: render, effect: { name: render, payload: { order: = state.order } } }]
  patience.fired: { compensate: true }
  render.succeeded: { complete: true }
  render.failed: { set: { failure: = event.payload.error }, compensate: true }
";

const WEBHOOK: &str = r#"
webhook: bank
verify: { scheme: standard_webhooks, secret: "${tenant_secret:key}" }
cases:
  - when: body.type == 'confirmed'
    signal: { saga: sale, id: = body.order, name: confirm }
  - when: body.type == 'paid'
    command: { aggregate: order, id: = body.order, name: pay }
"#;

const SIMULATION: &str = "
simulation: sales
clients: [{ command: order.place, times: 2 }]
allow: { not_undone: [charge, render] }
services:
  charge:
    callback: { webhook: bank, body: { type: confirmed, order: = payload.order } }
  render:
    latency: 10m
    callback: { webhook: bank, body: { type: paid, order: = payload.order } }
always: order.paid <= 1
";

fn file(path: &str, text: &str) -> SourceFile {
    SourceFile { path: path.to_owned(), text: text.to_owned() }
}

fn sales() -> Example {
    let charge =
        "effect: charge\nhttp: { method: POST, url: 'http://bank/', response_headers: [request_id] }";
    let manifests = vec![
        file("app.yaml", "app: sales\negress: ['bank:80']"),
        file("aggregates/order.yaml", ORDER),
        file("sagas/sale.yaml", SAGA),
        file("effects/charge.yaml", charge),
        file("effects/render.yaml", "effect: render\nworker: { heartbeat: 1m, timeout: 2h }"),
        file("webhooks/bank.yaml", WEBHOOK),
    ];
    Example { manifests, simulations: vec![file("simulation/sales.yaml", SIMULATION)] }
}

#[test]
fn an_application_that_expects_the_faults_of_workers_and_webhooks_holds() {
    passes(&sales().simulation(), quick_or_full(30, 150), Profile::Contract);
}

#[test]
fn each_fault_shows_the_mistake_of_an_application_that_does_not_expect_it() {
    let with_faults = |charge: &str, render: &str| {
        sales()
            .with("simulation/sales.yaml", "  charge:\n", &format!("  charge:\n    faults: [{charge}]\n"))
            .with("simulation/sales.yaml", "  render:\n", &format!("  render:\n    faults: [{render}]\n"))
    };
    let saga = "sagas/sale.yaml";

    let without_timer = with_faults("webhook_never", "")
        .with(saga, "    timers: [{ name: patience, after: 1h }]\n", "")
        .with(saga, "  patience.fired: { compensate: true }\n", "");
    let needs_response = with_faults("webhook_early", "").with(
        saga,
        "order: = state.order }",
        "order: = state.order, of: = state.request }",
    );
    let not_idempotent =
        with_faults("", "response_lost").with("simulation/sales.yaml", "latency: 10m", "keys: ignored");
    let cannot_wait = with_faults("", "lost")
        .with("effects/render.yaml", "2h }", "2h }\nretry: { attempts_max: 1, then: fail }")
        .with(saga, "failure: = event.payload.error", "failure: = event.payload.details");

    for (example, cause) in [
        (without_timer, "never arrives"),
        (needs_response, ""),
        (not_idempotent, "dies after its work"),
        (cannot_wait, "dies before its work"),
    ] {
        let story = example.failure().story.to_string();
        assert!(story.contains(cause) && story.contains("FAULT"), "{story}");
    }
}

#[test]
fn two_deliveries_with_one_id_are_a_mistake_of_the_application() {
    let example = sales().with(
        "simulation/sales.yaml",
        "bank, body: { type: paid",
        "bank, headers: { webhook-id: m }, body: { type: paid",
    );
    let violation = example.failure().story.violation.expect("a violation");
    assert_eq!(violation.title, "different deliveries of webhook bank have the same id");
}

#[test]
fn a_test_delivers_webhooks_and_answers_jobs() {
    let tests = "
- test: a delivery counts once, and a job is retried
  effects:
    charge: { succeeded: { headers: { request_id: r-1 }, body: null } }
    render: [{ status: 500 }, { succeeded: {} }]
  steps:
    - { webhook: bank, body: { type: confirmed, order: o-1 }, then: { refusal: { code: instance_not_found } } }
    - { command: order.place, id: o-1 }
    - webhook: bank
      body: { type: confirmed, order: o-1 }
      then: { requests: [{ effect: render, body: { order: o-1 }, attempts: 2 }], sagas: { sale/o-1: { status: completed } } }
    - { webhook: bank, headers: { Webhook-Id: m-1 }, body: { type: paid, order: o-1 }, then: { events: [{ event: order.paid }] } }
    - { webhook: bank, headers: { Webhook-Id: m-1 }, body: { type: paid, order: o-1 }, then: { events: [] } }
    - { webhook: bank, body: { type: other }, then: { events: [] } }
    - { webhook: bank, body: { type: paid }, then: { refusal: { code: program_failed } } }
- test: a compensation waits for the worker
  effects: { charge: { succeeded: { headers: { request_id: r-1 } } } }
  steps:
    - { command: order.place, id: o-1 }
    - { webhook: bank, body: { type: confirmed, order: o-1 } }
    - { wait: 61m, then: { sagas: { sale/o-1: { status: compensating } } } }
    - respond: { render: { failed: stopped } }
      then: { sagas: { sale/o-1: { status: compensated, state: { failure: cancelled } } } }
";
    let example = sales();
    let suite = Suite::load(&example.app(), example.manifests, vec![file("tests/sales.yaml", tests)]);
    let results = suite.unwrap_or_else(|invalid| panic!("{:?}", invalid.errors)).run("");

    assert_eq!(results.len(), 2);
    for result in results {
        assert!(result.failure.is_none(), "{:#?}", result.failure);
    }
}
