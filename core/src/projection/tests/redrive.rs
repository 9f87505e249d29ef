//! Tests of what operators do with events that a view could not apply.

use super::{
    Bench, Effect, Input, ODD, Projection, Upstream, added, bind, blocked_keys, bound, config_with, consume,
    event, message, row, store, value,
};
use crate::dead_letters::operate::{DeadLetterResult, Operation, Verb};
use crate::dead_letters::selection::SelectionId;
use crate::dead_letters::{DeadLetterKey, KeyFilter};
use crate::operator::{Reason, Refusal};
use crate::projection::Source;
use crate::store::Table;
use crate::wire::headers::Headers;
use serde_json::json;

const VIEW: &str = "odd";
const TEA: &str = "tenant.acme.aggregate.stock.tea";

fn reason() -> Reason {
    Reason::parse("a test").expect("a reason")
}

fn request(bench: &mut Bench<Projection>, verb: Verb) -> Result<DeadLetterResult, Refusal> {
    let operation = Box::new(Operation { tenant: None, verb });
    let mut effects = bench.turn([Input::OperatorRequest { ticket: 7, operation }]);
    effects.retain(|effect| !matches!(effect, Effect::RowChanged(_)));
    match effects.pop() {
        Some(Effect::Answered(answered)) if answered.ticket == 7 => answered.answer,
        other => panic!("no answer: {other:?}"),
    }
}

fn select_all(bench: &mut Bench<Projection>) -> SelectionId {
    let select = Verb::Select { which: KeyFilter::default(), after: String::new(), reason: reason() };
    match request(bench, select) {
        Ok(DeadLetterResult::Selection { id, .. }) => id,
        other => panic!("not selected: {other:?}"),
    }
}

fn replay_all(bench: &mut Bench<Projection>) {
    let selection = select_all(bench);
    request(bench, Verb::Replay { selection, per_second: 100, migrate: false }).expect("replays");
    bench.advance(1_000);
}

/// An event that the view `odd` cannot apply.
fn failing() -> super::Event {
    event("stock_reserved", json!({ "order": "o" }))
}

/// A node with a source that is blocked by its second event. A later event waits behind it.
fn with_blocked_source(upstream: &mut Upstream) -> Bench<Projection> {
    let mut bench = bound(VIEW, upstream);
    store(upstream, &message("acme", "tea", 1, vec![added(5)]));
    store(upstream, &message("acme", "tea", 2, vec![failing()]));
    store(upstream, &message("acme", "tea", 3, vec![added(7)]));
    consume(&mut bench, upstream, VIEW);
    assert_eq!(blocked_keys(&bench)[0].messages, 2);
    bench
}

fn source(bench: &Bench<Projection>) -> Source {
    let (_, row) = bench.store.table(Table::ViewSource).next().expect("a source");
    Source::decode(row).expect("reads")
}

#[test]
pub(super) fn a_dropped_event_is_recorded_and_later_events_are_applied() {
    let mut upstream = Upstream::new();
    let mut bench = with_blocked_source(&mut upstream);
    let key = DeadLetterKey::parse(&blocked_keys(&bench)[0].key).expect("a key");
    let skip = Verb::Skip { key, position: 0, reason: reason() };
    assert!(matches!(
        request(&mut bench, skip.clone()),
        Ok(DeadLetterResult::Key { messages: 1, changed: true, .. })
    ));
    assert!(matches!(request(&mut bench, skip), Ok(DeadLetterResult::Key { changed: false, .. })), "once");
    replay_all(&mut bench);
    assert_eq!((value(&bench, VIEW, "acme", "tea"), blocked_keys(&bench)), (json!({ "qty": 7 }), vec![]));
    assert_eq!(source(&bench), Source { version: 3, dropped: 1, open: false }, "INV-PRJ-3");
    store(&mut upstream, &message("acme", "tea", 4, vec![added(8)]));
    consume(&mut bench, &mut upstream, VIEW);
    assert_eq!(value(&bench, VIEW, "acme", "tea"), json!({ "qty": 8 }));
}

#[test]
fn all_events_of_a_blocked_source_can_be_discarded() {
    let mut upstream = Upstream::new();
    let mut bench = with_blocked_source(&mut upstream);
    let selection = select_all(&mut bench);
    request(&mut bench, Verb::Discard { selection }).expect("discards");
    bench.advance(1_000);
    assert_eq!((value(&bench, VIEW, "acme", "tea"), blocked_keys(&bench)), (json!({ "qty": 5 }), vec![]));
    assert_eq!(source(&bench), Source { version: 3, dropped: 2, open: false });
    store(&mut upstream, &message("acme", "tea", 4, vec![added(8)]));
    consume(&mut bench, &mut upstream, VIEW);
    assert_eq!(value(&bench, VIEW, "acme", "tea"), json!({ "qty": 8 }));
}

#[test]
fn the_message_after_a_dropped_unreadable_one_shows_its_versions() {
    let mut upstream = Upstream::new();
    let mut bench = bound(VIEW, &mut upstream);
    store(&mut upstream, &message("acme", "tea", 1, vec![added(5)]));
    upstream.store(TEA, Headers::default(), "{");
    consume(&mut bench, &mut upstream, VIEW);
    let selection = select_all(&mut bench);
    request(&mut bench, Verb::Discard { selection }).expect("discards");
    bench.advance(1_000);
    for version in [3, 4] {
        store(&mut upstream, &message("acme", "tea", version, vec![added(version)]));
    }
    consume(&mut bench, &mut upstream, VIEW);
    assert_eq!((value(&bench, VIEW, "acme", "tea"), blocked_keys(&bench)), (json!({ "qty": 4 }), vec![]));
    assert_eq!(source(&bench), Source { version: 4, dropped: 1, open: false });
}

#[test]
fn an_event_that_fails_again_keeps_its_source_blocked() {
    let mut upstream = Upstream::new();
    let mut bench = with_blocked_source(&mut upstream);
    replay_all(&mut bench);
    assert_eq!(value(&bench, VIEW, "acme", "tea"), json!({ "qty": 5 }));
    let blocked = blocked_keys(&bench);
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
    let mut bench = Bench::new(config_with(VIEW, &shared));
    bind(&mut bench, &mut upstream, VIEW);
    store(&mut upstream, &message("acme", "tea", 2, vec![added(5)]));
    store(&mut upstream, &message("acme", "mug", 1, vec![added(6)]));
    consume(&mut bench, &mut upstream, VIEW);
    let key = DeadLetterKey::parse(&blocked_keys(&bench)[0].key).expect("a key");
    let payload = message("acme", "tea", 1, vec![added(9)]).encode();
    request(&mut bench, Verb::Edit { key, position: 0, payload: payload.to_vec(), reason: reason() })
        .expect("edits");
    replay_all(&mut bench);
    let row = row(&bench, VIEW, "acme", "all").expect("a row");
    assert_eq!((row.seq, row.value), (2, json!({ "qty": 9 })));
}

#[test]
fn a_stopping_node_refuses_requests_for_dead_letters() {
    let mut upstream = Upstream::new();
    let mut bench = with_blocked_source(&mut upstream);
    bench.turn([Input::Stopped { deadline_ms: 1_000 }]);
    let select = Verb::Select { which: KeyFilter::default(), after: String::new(), reason: reason() };
    assert_eq!(request(&mut bench, select), Err(Refusal::Draining));
}
