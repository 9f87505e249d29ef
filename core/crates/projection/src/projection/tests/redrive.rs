//! Tests of what operators do with events that a view could not apply.

use super::{
    Harness, Input, ODD, Output, Projection, Upstream, added, bind, blocked_keys, bound, config_with,
    consume, event, message, row, store, value,
};
use crate::projection::erased::Remains;
use crate::projection::{Catalog, Source};
use cloudlysis_consumer::dead_letters::operate::{DeadLetterResult, Operation, Verb};
use cloudlysis_consumer::dead_letters::selection::SelectionId;
use cloudlysis_consumer::dead_letters::{DeadLetterKey, KeyFilter};
use cloudlysis_machine::operator::{Reason, Refusal};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::headers::Headers;
use serde_json::json;

const VIEW: &str = "odd";
const TEA: &str = "tenant.acme.aggregate.stock.tea";

fn reason() -> Reason {
    Reason::parse("a test").expect("a reason")
}

fn request(harness: &mut Harness<Projection>, verb: Verb) -> Result<DeadLetterResult, Refusal> {
    let operation = Box::new(Operation { tenant: None, verb });
    let mut outputs = harness.turn([Input::OperatorRequest { ticket: 7, operation }]);
    outputs.retain(|output| !matches!(output, Output::RowChanged(_)));
    match outputs.pop() {
        Some(Output::Responded(responded)) if responded.ticket == 7 => responded.response,
        other => panic!("no response: {other:?}"),
    }
}

fn select_all(harness: &mut Harness<Projection>) -> SelectionId {
    let select = Verb::Select { which: KeyFilter::default(), after: String::new(), reason: reason() };
    match request(harness, select) {
        Ok(DeadLetterResult::Selection { id, .. }) => id,
        other => panic!("not selected: {other:?}"),
    }
}

fn replay_all(harness: &mut Harness<Projection>) {
    let selection = select_all(harness);
    request(harness, Verb::Replay { selection, per_second: 100, migrate: false }).expect("replays");
    harness.advance(1_000);
}

#[test]
fn an_erasure_that_a_view_with_kept_rows_cannot_apply_stays_until_the_view_is_corrected() {
    let view = format!(
        "on_erasure: keep{ODD}  stock.erased: {{ view_id: event.aggregate_id, project: {{ set: {{ qty: = 1 / (view.qty - 5) }} }} }}"
    );
    let mut upstream = Upstream::default();
    let mut harness = Harness::new(config_with(VIEW, &view));
    bind(&mut harness, &mut upstream, VIEW);
    store(&mut upstream, &message("acme", "tea", 1, vec![added(5)]));
    store(&mut upstream, &message("acme", "tea", 2, vec![super::Event::erasure(None)]));
    consume(&mut harness, &mut upstream, VIEW);

    let blocked = blocked_keys(&harness).remove(0).key;
    let key = DeadLetterKey::parse(&blocked).expect("a key");
    let payload = message("acme", "tea", 2, vec![added(1)]).encode().to_vec();
    let edit = Verb::Edit { key: key.clone(), position: 0, payload, reason: reason() };
    for verb in [edit, Verb::Skip { key, position: 0, reason: reason() }] {
        assert!(matches!(request(&mut harness, verb), Err(Refusal::Conflict { .. })));
    }

    let selection = select_all(&mut harness);
    request(&mut harness, Verb::Discard { selection }).expect("it begins");
    harness.advance(1_000);

    let catalog =
        Catalog::read(&harness.store, &VIEW.parse().expect("a name")).expect("reads").expect("a catalog");
    let [tenant, kind, id] = ["acme", "stock", "tea"];
    let remains = catalog.versions[0].remains_of(
        &harness.store,
        &tenant.parse().expect("a tenant"),
        &kind.parse().expect("a name"),
        &id.parse().expect("an id"),
    );
    assert_eq!(
        remains,
        Ok(Remains { first_deferred: None, blocked_key: Some(blocked), has_row: true, is_included: true })
    );
    assert_eq!(catalog.versions[0].has_applied_erasures(&harness.store, 2), Ok(false));
    assert_eq!(super::deferred::may_lack_erasures(&harness, 2), [true, false]);
}

/// An event that the view `odd` cannot apply.
fn failing() -> super::Event {
    event("stock_reserved", json!({ "order": "o" }))
}

/// A node with a source that is blocked by its second event. A later event waits behind it.
fn with_blocked_source(upstream: &mut Upstream) -> Harness<Projection> {
    let mut harness = bound(VIEW, upstream);
    store(upstream, &message("acme", "tea", 1, vec![added(5)]));
    store(upstream, &message("acme", "tea", 2, vec![failing()]));
    store(upstream, &message("acme", "tea", 3, vec![added(7)]));
    consume(&mut harness, upstream, VIEW);
    assert_eq!(blocked_keys(&harness)[0].messages, 2);
    harness
}

fn source(harness: &Harness<Projection>) -> Source {
    let (_, row) = harness.store.table(Table::ViewSource).next().expect("a source");
    Source::decode(row).expect("reads")
}

#[test]
pub(super) fn a_dropped_event_is_recorded_and_later_events_are_applied() {
    let mut upstream = Upstream::new();
    let mut harness = with_blocked_source(&mut upstream);
    let key = DeadLetterKey::parse(&blocked_keys(&harness)[0].key).expect("a key");
    let skip = Verb::Skip { key, position: 0, reason: reason() };
    assert!(matches!(
        request(&mut harness, skip.clone()),
        Ok(DeadLetterResult::Key { messages: 1, changed: true, .. })
    ));
    assert!(matches!(request(&mut harness, skip), Ok(DeadLetterResult::Key { changed: false, .. })), "once");
    replay_all(&mut harness);
    assert_eq!((value(&harness, VIEW, "acme", "tea"), blocked_keys(&harness)), (json!({ "qty": 7 }), vec![]));
    assert_eq!(
        source(&harness),
        Source { version: 3, dropped: 1, open: false, is_erased: false },
        "INV-PRJ-3"
    );
    store(&mut upstream, &message("acme", "tea", 4, vec![added(8)]));
    consume(&mut harness, &mut upstream, VIEW);
    assert_eq!(value(&harness, VIEW, "acme", "tea"), json!({ "qty": 8 }));
}

#[test]
fn all_events_of_a_blocked_source_can_be_discarded() {
    let mut upstream = Upstream::new();
    let mut harness = with_blocked_source(&mut upstream);
    let selection = select_all(&mut harness);
    request(&mut harness, Verb::Discard { selection }).expect("discards");
    harness.advance(1_000);
    assert_eq!((value(&harness, VIEW, "acme", "tea"), blocked_keys(&harness)), (json!({ "qty": 5 }), vec![]));
    assert_eq!(source(&harness), Source { version: 3, dropped: 2, open: false, is_erased: false });
    store(&mut upstream, &message("acme", "tea", 4, vec![added(8)]));
    consume(&mut harness, &mut upstream, VIEW);
    assert_eq!(value(&harness, VIEW, "acme", "tea"), json!({ "qty": 8 }));
}

#[test]
fn the_message_after_a_dropped_unreadable_one_shows_its_versions() {
    let mut upstream = Upstream::new();
    let mut harness = bound(VIEW, &mut upstream);
    store(&mut upstream, &message("acme", "tea", 1, vec![added(5)]));
    upstream.store(TEA, Headers::default(), "{");
    consume(&mut harness, &mut upstream, VIEW);
    let selection = select_all(&mut harness);
    request(&mut harness, Verb::Discard { selection }).expect("discards");
    harness.advance(1_000);
    for version in [3, 4] {
        store(&mut upstream, &message("acme", "tea", version, vec![added(version)]));
    }
    consume(&mut harness, &mut upstream, VIEW);
    assert_eq!((value(&harness, VIEW, "acme", "tea"), blocked_keys(&harness)), (json!({ "qty": 4 }), vec![]));
    assert_eq!(source(&harness), Source { version: 4, dropped: 1, open: false, is_erased: false });
}

#[test]
fn an_event_that_fails_again_keeps_its_source_blocked() {
    let mut upstream = Upstream::new();
    let mut harness = with_blocked_source(&mut upstream);
    replay_all(&mut harness);
    assert_eq!(value(&harness, VIEW, "acme", "tea"), json!({ "qty": 5 }));
    let blocked = blocked_keys(&harness);
    assert_eq!((blocked.len(), blocked[0].messages), (1, 2));
}

#[test]
fn a_replayed_event_does_not_lower_the_sequence_of_a_row() {
    // All articles share one row.
    let shared = ODD.replacen(
        "event.payload.qty == 0 ? null : event.aggregate_id",
        "event.payload.qty == 0 ? null : 'all'",
        1,
    );
    let mut upstream = Upstream::new();
    let mut harness = Harness::new(config_with(VIEW, &shared));
    bind(&mut harness, &mut upstream, VIEW);
    store(&mut upstream, &message("acme", "tea", 2, vec![added(5)]));
    store(&mut upstream, &message("acme", "mug", 1, vec![added(6)]));
    consume(&mut harness, &mut upstream, VIEW);
    let key = DeadLetterKey::parse(&blocked_keys(&harness)[0].key).expect("a key");
    let payload = message("acme", "tea", 1, vec![added(9)]).encode();
    request(&mut harness, Verb::Edit { key, position: 0, payload: payload.to_vec(), reason: reason() })
        .expect("edits");
    replay_all(&mut harness);
    let row = row(&harness, VIEW, "acme", "all").expect("a row");
    assert_eq!((row.seq, row.value), (2, json!({ "qty": 9 })));
}

#[test]
fn a_stopping_node_refuses_requests_for_dead_letters() {
    let mut upstream = Upstream::new();
    let mut harness = with_blocked_source(&mut upstream);
    harness.turn([Input::Stopped { deadline_ms: 1_000 }]);
    let select = Verb::Select { which: KeyFilter::default(), after: String::new(), reason: reason() };
    assert_eq!(request(&mut harness, select), Err(Refusal::Draining));
}
