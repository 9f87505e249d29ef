//! A warning about a personal field in a saga goes away only with a remedy that removes the value.

use super::{App, file};
use std::collections::BTreeMap;

const CUSTOMER: &str = "
aggregate: customer
initial_state: {}
personal: [email]
commands:
  register: { events: [{ type: registered, payload: { email: = command.payload.email, city: = command.payload.city } }] }
  order: { events: [{ type: ordered, payload: { buyer: = command.payload.buyer } }] }
events: { registered: { set: { address: = event.payload.email } }, ordered: {} }
";
const CONTACTS: &str = "
projection: contacts
on: { customer.registered: { view_id: event.aggregate_id, project: { view: { to: = event.payload.email } } } }
";
const MAILING: &str = "
aggregate: mailing
initial_state: {}
commands:
  add: { events: [{ type: added, payload: = command.payload }] }
  forget: { erase: true }
events: { added: {} }
";
const ENDS: &str = "{ complete: true }";
const CANNOT_BE_FOUND: &str = "it cannot find this instance";

/// The help of the warning about this keeper of `email`, if there is one.
fn help_for(keeper: &str, files: &[(&str, &str)]) -> Option<String> {
    let common = [
        ("app.yaml", "app: a"),
        ("aggregates/customer.yaml", CUSTOMER),
        ("projections/contacts.yaml", CONTACTS),
    ];
    let files = Vec::from_iter(common.iter().chain(files).map(|(path, text)| file(path, text)));
    let app = App::load(&files, &BTreeMap::new()).expect("valid manifests");

    let start = format!("{keeper} would keep the personal field `email` after a `customer`");
    app.warnings.into_iter().find(|warning| warning.message.starts_with(&start))?.help
}

/// The same for a saga that waits for a signal. `erased` is the id and the program for that event.
fn help_for_saga((start, id): (&str, &str), programs: &str, erased: (&str, &str)) -> Option<String> {
    let (erased_id, on_erased) = erased;
    let saga = format!(
        "saga: s\ncorrelate:\n  customer.{start}: \"{id}\"\n  customer.erased: \"{erased_id}\"\nstarts_on: [customer.{start}]
on_event:\n  signal.go: {ENDS}\n  customer.erased: {on_erased}\n{programs}"
    );
    help_for("saga `s`", &[("sagas/s.yaml", &saga)])
}

const STORES: &str = "  customer.registered: { set: { to: = event.payload.email } }\n";
const BY_ID: &str = "event.aggregate_id";

#[test]
fn erased_must_have_the_id_of_the_instance() {
    let help = |id, erased_id| help_for_saga(("registered", id), STORES, (erased_id, ENDS));

    for id in [BY_ID, "'for-' + event.aggregate_id", "event.tenant_id"] {
        assert_eq!(help(id, id), None, "{id}");
        assert!(help(id, "'other'").is_some_and(|help| help.contains("in `correlate`")), "{id}");
    }
    for (id, erased_id) in [("event.payload.city", BY_ID), ("string(event.version)", "string(event.version)")]
    {
        assert!(help(id, erased_id).is_some_and(|help| help.contains(CANNOT_BE_FOUND)), "{id}");
    }
}

#[test]
fn an_instance_that_reads_the_field_must_have_the_id_of_what_it_reads() {
    for (source, field) in [("aggregate: customer", "address"), ("view: contacts", "to")] {
        let help = |id, read_id: &str, stored_id: &str| {
            let programs = format!(
                "  customer.ordered: {{ set: {{ id: = {stored_id} }}, work: [{{ name: get, read: {{ {source}, id: = {read_id} }} }}] }}
  get.succeeded: {{ set: {{ to: = event.payload.{field} }} }}\n  get.failed: {ENDS}"
            );
            let programs = if read_id == "state.id" {
                programs.replace(" }, work", " } }\n  signal.read: { work")
            } else {
                programs
            };
            help_for_saga(("ordered", id), &programs, (BY_ID, ENDS))
        };
        let is_hidden = |help: Option<String>| help.is_some_and(|help| help.contains(CANNOT_BE_FOUND));

        let buyer = "event.payload.buyer";
        assert_eq!([help(buyer, buyer, BY_ID), help(buyer, "state.id", buyer)], [None, None], "{source}");
        assert!(
            is_hidden(help(BY_ID, buyer, BY_ID)) && is_hidden(help(BY_ID, "state.id", buyer)),
            "{source}"
        );
    }
}

#[test]
fn the_program_for_erased_must_always_end_the_instance() {
    let is_named =
        |on_erased: &str| help_for_saga(("registered", BY_ID), STORES, (BY_ID, on_erased)).is_some();
    let reads = "{ work: [{ name: get, read: { aggregate: customer, id: a } }] }";
    let waits = "{ timers: [{ name: later, after: 1s }] }";

    for keeps in [
        "{ set: { to: null } }",
        "{ state: {} }",
        "{ complete: false }",
        "{ when: state.to == '', complete: true }",
        "[{ when: state.to == '' }, { complete: true }]",
        &format!("{waits}\n  later.fired: {{}}"),
        &format!("{waits}\n  later.fired: {waits}"),
        &format!("{reads}\n  get.succeeded: {ENDS}\n  get.failed: {{}}"),
    ] {
        assert!(is_named(keeps), "{keeps}");
    }
    for ends in [
        ENDS,
        "[{ when: state.to == '', compensate: true }, { complete: true }]",
        &format!("{waits}\n  later.fired: {reads}\n  get.succeeded: {ENDS}\n  get.failed: {ENDS}"),
    ] {
        assert!(!is_named(ends), "{ends}");
    }
}

#[test]
fn an_erased_that_begins_the_next_run_does_not_end_the_open_one() {
    let help = |starts_on: &str| {
        let saga = format!(
            "saga: s\nruns: many\ncorrelate: {{ customer.registered: {BY_ID}, customer.erased: {BY_ID} }}
starts_on: [{starts_on}]\non_event:\n  signal.go: {ENDS}\n  customer.erased: {ENDS}\n{STORES}"
        );
        help_for("saga `s`", &[("sagas/s.yaml", &saga)])
    };

    assert!(help("customer.registered, customer.erased").is_some_and(|help| help.ends_with("`starts_on`")));
    assert_eq!(help("customer.registered"), None);
}

#[test]
fn another_aggregate_must_mark_the_field_and_be_erased_with_the_person() {
    let saga = |name: &str, event: &str, command: &str| {
        format!(
            "saga: {name}\ncorrelate: {{ customer.{event}: {BY_ID} }}\nstarts_on: [customer.{event}]\non_event:
  customer.{event}: {{ work: [{{ name: send, command: {{ aggregate: mailing, {command} }} }}], complete: true }}"
        )
    };
    let is_named = |personal: &str, add: &str, on_erased: &str| {
        let mailing = format!("{MAILING}personal: [{personal}]");
        let [sender, removal] =
            [saga("s", "registered", &format!("name: add, {add}")), saga("r", "erased", on_erased)];
        let files =
            [("aggregates/mailing.yaml", &*mailing), ("sagas/s.yaml", &sender), ("sagas/r.yaml", &removal)];
        help_for("aggregate `mailing`", &files).is_some()
    };
    let add = "id: = event.aggregate_id, payload: { to: = event.payload.email, city: = event.payload.city }";
    let forget = "name: forget, id: = event.aggregate_id";

    assert!(!is_named("to", add, forget));
    assert!(!is_named("email", "id: = event.aggregate_id, payload: = event.payload", forget));

    assert!(is_named("city", add, forget), "another field is marked");
    assert!(is_named("to", add, &forget.replace("forget", "add")), "nothing erases it");
    assert!(is_named("to", add, "name: forget, id: all"), "another one is erased");
    for other_id in ["all", "= event.payload.email"] {
        assert!(is_named("to", &add.replace("= event.aggregate_id", other_id), forget), "{other_id}");
    }
}
