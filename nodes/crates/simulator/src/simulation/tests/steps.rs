//! Replies, unique values, reads and child sagas in one application: its tests, and its worlds.

use super::{Example, Profile, passes};
use cloudlysis_core::manifest::{App, SourceFile};
use std::collections::BTreeMap;

const MANIFESTS: [(&str, &str); 8] = [
    ("app.yaml", "app: trips"),
    (
        "aggregates/trip.yaml",
        "
aggregate: trip
initial_state: { status: new }
unique: { code: state.?code }
commands:
  book:
    - when: state.status != 'new'
      refusal: { code: exists, message: it exists }
    - events: [{ type: booked, payload: = command.payload }]
      reply: { code: = command.payload.code }
  cancel:
    - when: state.status != 'booked' || command.caller != state.owner
      refusal: { code: not_yours, message: only the owner may cancel }
    - events: [{ type: cancelled }]
events:
  booked: { set: { status: booked, code: = event.payload.code, owner: = event.caller } }
  cancelled: { set: { status: cancelled, code: null } }
",
    ),
    (
        "aggregates/hotel.yaml",
        "
aggregate: hotel
initial_state: { price: 0, taken: 0 }
commands:
  open: { events: [{ type: opened, payload: = command.payload }] }
  take:
    - when: state.taken >= 2
      refusal: { code: full, message: it is full }
    - events: [{ type: taken, payload: { by: = command.caller } }]
      reply: { room: = state.taken + 1 }
  give_back: { events: [{ type: given_back }] }
events:
  opened: { set: { price: = event.payload.price } }
  taken: { set: { taken: = state.taken + 1 } }
  given_back: { set: { taken: = state.taken - 1 } }
",
    ),
    (
        "projections/trips.yaml",
        "
projection: trips
on: { trip.booked: { view_id: event.aggregate_id, project: { view: { hotel: = event.payload.hotel, by: = event.caller } } } }
",
    ),
    (
        "sagas/journey.yaml",
        "
saga: journey
correlate: { trip.booked: event.aggregate_id, trip.cancelled: event.aggregate_id }
starts_on: [trip.booked]
on_event:
  trip.booked:
    state: { trip: = event.aggregate_id }
    work: [{ name: row, read: { view: trips, id: = event.aggregate_id } }]
  trip.cancelled: { compensate: true, result: { why: cancelled } }
  row.succeeded:
    set: { hotel: = event.payload.hotel }
    work: [{ name: offer, read: { aggregate: hotel, id: = event.payload.hotel } }]
  row.failed: { compensate: true, result: { why: no_row } }
  offer.succeeded:
    set: { price: = event.payload.price }
    work: [{ name: night, saga: { name: stay, id: = state.hotel + '-' + state.trip, payload: { hotel: = state.hotel } } }]
  offer.failed: { compensate: true, result: { why: = event.payload.error } }
  night.succeeded: { complete: true, result: { room: = event.payload.room, price: = state.price } }
  night.failed: { compensate: true, result: { why: = event.payload.error, child: = event.payload.result } }
",
    ),
    (
        "sagas/stay.yaml",
        "
saga: stay
starts_on: [parent.started]
on_event:
  parent.started:
    state: { hotel: = event.payload.hotel, parent: = event.parent.id }
    work: [{ name: take, command: { aggregate: hotel, id: = event.payload.hotel, name: take } }]
  take.accepted: { set: { room: = event.payload.reply.room }, timers: [{ name: morning, after: 8h }] }
  take.refused: { compensate: true, result: = event.payload.code }
  morning.fired: { complete: true, result: { room: = state.room } }
compensation:
  take: { work: [{ name: give_back, command: { aggregate: hotel, id: = state.hotel, name: give_back } }] }
",
    ),
    ("schedules/yearly.yaml", "{ schedule: yearly, cron: '0 0 1 1 *', tenants: all, command: { aggregate: hotel, id: new, name: open, payload: { price: 1 } } }"),
    ("access/guest.yaml", "{ role: guest, commands: { trip.*: {} }, results: [journey] }"),
];

const SIMULATION: &str = "
simulation: trips
given: [{ command: hotel.open, id: ritz, payload: { price: 90 } }]
clients:
  - command: trip.book
    times: 6
    choose: { code: [a, b, c], hotel: [ritz, ritz, none], guest: [anna, ben] }
    caller: = guest
    payload: { code: = code, hotel: = hotel }
    then: [{ command: trip.cancel, caller: anna, chance: 0.5 }]
always:
  no hotel is overbooked: hotel.taken <= 2
  only Anna cancels: trip.status != 'cancelled' || trip.owner == 'anna'
eventually:
  every guest gets a result: sagas.journey.all(journey, journey.result != null)
";

const TESTS: &str = "
- test: a child gives its result to the parent
  given: [{ command: hotel.open, id: ritz, payload: { price: 90 } }]
  steps:
    - command: trip.book
      id: t1
      caller: staff:anna
      payload: { code: a, hotel: ritz }
      then:
        reply: { code: a }
        events: [{ event: trip.booked }, { event: hotel.taken, payload: { by: 'saga:stay' } }]
        views: { trips/t1: { by: 'staff:anna' } }
        work:
          - { name: row, read: trips, id: t1 }
          - { name: offer, read: hotel, id: ritz }
          - { saga: journey/t1, name: night, child: stay, id: ritz-t1, payload: { hotel: ritz } }
          - { saga: stay/ritz-t1, command: hotel.take }
        sagas: { stay/ritz-t1: { status: running, state: { parent: t1, room: 1 } } }
    - { command: trip.book, id: t2, payload: { code: a, hotel: ritz }, then: { refusal: { code: code_taken } } }
    - { command: trip.cancel, id: t1, caller: 'staff:ben', then: { refusal: { code: not_yours } } }
    - wait: 8h
      then: { sagas: { journey/t1: { status: completed, result: { room: 1, price: 90 } } } }

- test: a compensation reaches the child
  given:
    - { command: hotel.open, id: ritz, payload: { price: 90 } }
    - { command: trip.book, id: t1, caller: 'staff:anna', payload: { code: a, hotel: ritz } }
  steps:
    - command: trip.cancel
      id: t1
      caller: staff:anna
      then:
        state: { hotel/ritz: { taken: 0 } }
        sagas: { stay/ritz-t1: { status: compensated }, journey/t1: { status: compensated, result: { why: cancelled } } }
        timers: []
    - { command: trip.book, id: t2, payload: { code: a, hotel: ritz } }

- test: a child that fails, and one whose id is taken
  given:
    - { command: hotel.open, id: a, payload: { price: 1 } }
    - { command: hotel.open, id: a-b, payload: { price: 1 } }
    - { command: trip.book, id: b-c, payload: { code: a, hotel: a } }
    - { command: hotel.take, id: a }
  steps:
    - command: trip.book
      id: t3
      payload: { code: b, hotel: a }
      then: { sagas: { journey/t3: { status: compensated, result: { why: compensated, child: full } } } }
    - command: trip.book
      id: c
      payload: { code: c, hotel: a-b }
      then: { sagas: { journey/c: { result: { why: instance_exists } }, stay/a-b-c: { status: running, state: { parent: b-c } } } }

- test: a read finds nothing
  command: trip.book
  id: t1
  payload: { code: a, hotel: none }
  then: { events: [{ event: trip.booked }], sagas: { journey/t1: { result: { why: not_found } } } }

- test: a given event takes its unique value
  given: [{ event: trip.booked, id: t1, payload: { code: a, hotel: none } }]
  command: trip.book
  id: t2
  payload: { code: a, hotel: none }
  then: { refusal: { code: code_taken } }

- test: a schedule for all tenants
  tenant: globex
  schedule: yearly
  then: { state: { hotel/new: { price: 1 } } }
";

fn trips() -> Example {
    let file = |(path, text): (&str, &str)| SourceFile { path: path.to_owned(), text: text.to_owned() };
    Example {
        manifests: MANIFESTS.map(file).into(),
        simulations: vec![file(("simulation/trips.yaml", SIMULATION))],
    }
}

#[test]
fn tests_know_each_construct() {
    let suite = trips().suite(TESTS).unwrap_or_else(|invalid| panic!("{:?}", invalid.errors));
    let results = suite.run("");
    assert_eq!(results.len(), 6);
    for result in results {
        assert!(result.failure.is_none(), "{result:#?}");
    }
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn the_worlds_hold_and_reach_every_step() {
    let simulation = trips().simulation();
    let totals = passes(&simulation, 100, Profile::Contract).totals;
    assert_eq!(totals.steps.len(), 5, "{totals:?}");
    for refusal in ["code_taken", "not_yours"] {
        assert!(totals.refused.values().flatten().any(|code| code == refusal), "{totals:?}");
    }
}

#[test]
fn mistakes_are_named() {
    let mistakes = [
        (
            "sagas/stay.yaml",
            "starts_on: [parent.started]",
            "starts_on: []",
            "`parent.started` is missing from `starts_on`",
        ),
        ("sagas/stay.yaml", "saga: stay", "saga: stay\nruns: many", "a child saga cannot have `runs: many`"),
        (
            "sagas/stay.yaml",
            "command: { aggregate: hotel, id: = state.hotel, name: give_back }",
            "saga: { name: stay }",
            "would start itself",
        ),
        ("sagas/stay.yaml", "complete: true, result", "result", "`result` needs `complete` or `compensate`"),
        ("sagas/journey.yaml", "name: stay", "name: stai", "unknown saga `stai`"),
        ("sagas/journey.yaml", "view: trips", "view: trip", "unknown projection `trip`"),
        (
            "sagas/journey.yaml",
            "view: trips",
            "view: trips, aggregate: trip",
            "either an `aggregate` or a `view`",
        ),
        ("sagas/journey.yaml", "= event.payload.price", "= event.payload.prise", "prise"),
        ("sagas/journey.yaml", "= event.payload.room", "= event.payload.rom", "rom"),
        ("sagas/stay.yaml", "reply.room", "reply.rom", "rom"),
        ("aggregates/hotel.yaml", "it is full }", "it is full }\n      reply: 1", "`reply` needs `events`"),
        ("aggregates/trip.yaml", "code: state.?code", "code: size(state.status)", "expected a string"),
    ];
    for (path, from, to, message) in mistakes {
        let findings = match App::load(&trips().with(path, from, to).manifests, &BTreeMap::new()) {
            Ok(app) => app.warnings,
            Err(errors) => errors,
        };
        assert!(findings.iter().any(|finding| finding.message.contains(message)), "{to}: {findings:?}");
    }
}
