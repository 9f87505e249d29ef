//! Tests of views that are new, changed, rebuilt, rolled back, or no longer defined.

use super::node::{Node, view};
use super::{Config, Input, blocked_keys, config, config_with, name};
use crate::projection::Catalog;
use crate::projection::diff::Diff;
use crate::projection::operate::ViewVerb::{self, Drop, Promote, Rebuild, Rollback};
use crate::query::{Position, PositionStatus};
use cloudlysis_consumer::erasure::losses::Purge;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::stream::PlatformStream;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::sync::LazyLock;

const PROMOTE: ViewVerb = Promote { force: false };
const ROLLBACK: ViewVerb = Rollback { force: false };
const MANUAL: &str = "promote: manual";

/// Its rows count the events, and name the edition.
fn edition(number: u32, lines: &str) -> Config {
    view(
        &format!("{lines}\nindexes: {{ by_n: [n] }}"),
        &format!("{{ view: {{ n: '= view.?n.orValue(0) + 1', edition: {number} }} }}"),
    )
}

#[test]
fn a_version_that_an_erasure_has_passed_is_replaced_and_serves_nothing_meanwhile() {
    let mut node = Node::new(edition(1, MANUAL));
    node.add("tea", json!({}));
    node.settle();
    let miss_events =
        |node: &mut Node, version: &str| node.turn(vec![Input::EventsMissed { view: name(version) }]);

    miss_events(&mut node, "odd");
    assert!(node.view().is_none());
    node.settle();
    assert_eq!((node.roles(), &node.row("tea")["n"]), ([0, 2, 0], &json!(1)));

    miss_events(&mut node, "odd");
    assert_eq!(node.roles(), [0, 2, 0], "it is gone already");

    node.deploy(edition(2, MANUAL));
    node.settle();
    miss_events(&mut node, "odd-v3");
    node.settle();
    assert_eq!(node.roles(), [0, 2, 4], "a candidate still waits for its promotion");

    assert_eq!(node.ask(PROMOTE), Some(Ok(4)));
    miss_events(&mut node, "odd-v2");
    assert_eq!(node.roles(), [0, 4, 0], "an earlier version is not built again");
}

fn broken() -> Config {
    view("", "{ view: { n: = event.payload.qty + 1 } }")
}

/// The articles `a` to `d` have one event each.
fn filled(config: Config) -> Node {
    let mut node = Node::new(config);
    ["a", "b", "c", "d"].into_iter().for_each(|id| _ = node.add(id, json!({})));
    node.settle();
    node
}

#[track_caller]
fn refused(response: Option<Result<u32, String>>, text: &str) {
    assert!(matches!(&response, Some(Err(refusal)) if refusal.contains(text)), "{response:?}");
}

#[test]
pub(super) fn a_new_view_answers_only_when_it_is_complete() {
    let mut node = filled(config("none"));
    node.deploy(edition(1, MANUAL));
    for left in (1..=4).rev() {
        assert_eq!(node.view(), None, "INV-PRJ-4");
        assert_eq!(
            node.harness.machine().not_ready(),
            [format!("view odd: it is being built: {left} events are left")]
        );
        node.deliver("odd");
    }
    assert_eq!((node.roles(), node.harness.machine().not_ready()), ([0, 1, 0], vec![]));
}

#[test]
pub(super) fn a_changed_view_is_built_while_the_old_one_answers() {
    let mut node = filled(edition(1, ""));
    node.deploy(edition(2, ""));
    node.add("a", json!({}));
    node.deliver("odd");
    for _ in 0..5 {
        assert_eq!(
            (node.row("a"), node.harness.machine().not_ready()),
            (json!({ "n": 2, "edition": 1 }), vec![]),
            "INV-PRJ-6"
        );
        node.deliver("odd-v2");
    }
    assert_eq!((node.roles(), node.row("a")), ([1, 2, 0], json!({ "n": 2, "edition": 2 })));
    node.deploy(edition(1, ""));
    assert_eq!(node.roles(), [2, 1, 0], "the earlier manifest needs no build");
    node.pass(600_000);
    assert_eq!((node.roles(), node.harness.store.table(Table::View).count()), ([0, 1, 0], 4));
}

#[test]
fn an_operator_compares_promotes_rolls_back_and_drops() {
    let mut node = filled(edition(1, MANUAL));
    node.deploy(edition(2, MANUAL));
    refused(node.ask(PROMOTE), "still being built");
    node.settle();
    node.add("a", json!({}));
    node.deliver("odd");
    let versions =
        Catalog::read(&node.harness.store, &name("odd")).expect("reads").expect("a catalog").versions;
    let diff = Diff::of(&node.harness.store, [&versions[0], &versions[1]], None, 3, node.harness.now.wall)
        .expect("reads");
    assert_eq!(
        (diff.changed, diff.skipped, diff.complete, json!(diff.fields)),
        (2, 1, false, json!({ "edition": 2 }))
    );
    assert_eq!(node.ask(PROMOTE), None, "it is behind");
    node.deliver("odd-v2");
    assert_eq!((node.responses.pop(), node.roles()), (Some(Ok(2)), [1, 2, 0]));
    refused(node.ask(PROMOTE), "no new version");
    assert_eq!(node.ask(ROLLBACK), Some(Ok(1)));
    refused(node.ask(ROLLBACK), "no retired version");
    node.deploy(Config { always_promotes: true, ..edition(2, "") });
    assert_eq!(node.roles(), [0, 1, 2], "a restart undoes no rollback");
    refused(node.ask(Drop { version: 1 }), "queries need version 1");
    assert_eq!(node.ask(Drop { version: 2 }), Some(Ok(2)));
    node.deploy(edition(2, ""));
    assert!(node.harness.machine().unfinished()[0].contains("an earlier definition"));
}

#[test]
fn a_version_with_other_aggregate_types_does_not_wait_for_events_that_it_never_gets() {
    let mut node = Node::new(edition(1, ""));
    node.store("acme", "o-1", "order_placed", json!({}));
    node.add("a", json!({}));
    node.settle();
    node.deploy(config_with(
        "odd",
        "projection: odd\non: { order.order_placed: { view_id: event.aggregate_id, project: { view: 1 } } }",
    ));
    node.add("a", json!({}));
    node.settle();
    assert_eq!(
        (node.row("o-1"), node.ask(ROLLBACK), &node.row("a")["n"]),
        (json!(1), Some(Ok(1)), &json!(2))
    );
}

#[test]
fn dead_letters_prevent_a_promotion_and_a_corrected_version_removes_them() {
    let mut node = filled(edition(1, ""));
    node.deploy(broken());
    node.settle();
    refused(node.ask(PROMOTE), "more dead letters");
    assert_eq!(node.ask(Promote { force: true }), Some(Ok(2)));
    node.deploy(edition(3, ""));
    node.settle();
    assert_eq!((node.roles(), blocked_keys(&node.harness)), ([1, 3, 0], vec![]));
    node.deploy(Config { dead_letters_max: 3, ..broken() });
    node.add("a", json!({}));
    node.settle();
    refused(node.ask(Promote { force: true }), "it has stopped");
    assert_eq!(node.row("a")["n"], 2, "the node continues");
}

#[test]
fn a_retired_version_that_cannot_read_new_events_is_dropped() {
    for (lines, retired) in [("", 0), (MANUAL, 1)] {
        let mut node = Node::new(broken());
        node.add("a", json!({ "qty": 1 }));
        node.settle();
        node.deploy(Config { always_promotes: true, ..edition(2, lines) });
        node.settle();
        assert_eq!(node.roles(), [1, 2, 0]);

        node.add("a", json!({ "quantity": 1 }));
        node.settle();
        assert_eq!((node.roles(), blocked_keys(&node.harness).len()), ([retired, 2, 0], retired as usize));
    }
}

#[test]
fn lost_events_need_a_decision_but_erased_ones_do_not() {
    for way in ["erasure", "adopt", "sequence"] {
        let mut node = filled(edition(1, ""));
        node.add("a", json!({}));
        node.change_stream(|stream| {
            let planned = Purge::planned(PlatformStream::AggregateEvents, &stream.facts().extent(), 2);
            stream.expire_before(3);
            let done = planned.done(PlatformStream::AggregateEvents, &stream.facts().extent());
            if way == "erasure" {
                stream.losses.push(PlatformStream::AggregateEvents, 3, done);
            }
        });
        node.deploy(Config { adopt: true, ..edition(1, "") });
        node.deploy(Config { adopt: way == "adopt", always_promotes: true, ..edition(2, "") });
        node.settle();
        if way == "sequence" {
            refused(node.ask(PROMOTE), "the stream begins at 3");
            refused(node.ask(Rebuild { from_seq: 7, is_manual: false }), "use 1 to 6");
            assert_eq!(node.ask(Rebuild { from_seq: 3, is_manual: false }), Some(Ok(3)));
            node.settle();
            assert_eq!(
                (node.roles(), node.ask(PROMOTE), &node.row("a")["n"]),
                ([0, 1, 3], Some(Ok(3)), &json!(1))
            );
        }
        assert_eq!((node.row("b"), &node.row("c")["edition"]), (Value::Null, &json!(2)), "{way}");
    }
}

#[test]
pub(super) fn an_interrupted_removal_continues() {
    for (owner, remaining) in [("store-a", None), ("store-b", Some("store-b".to_owned()))] {
        let mut node = filled(edition(1, ""));
        node.store("globex", "a", "stock_added", json!({}));
        node.deploy(broken());
        node.settle();
        node.change_stream(|stream| stream.leave_consumer(Some(owner), 4));
        (0..5).for_each(|_| node.deploy(config("none")));
        node.settle();
        let keys: Vec<_> =
            node.harness.store.rows.keys().map(|(_, key)| String::from_utf8_lossy(key)).collect();
        assert_eq!(keys, ["erased_at", "incarnation"]);
        assert!(
            node.copies
                .values()
                .all(|copy| copy.facts().consumer.and_then(|consumer| consumer.owner) == remaining)
        );
    }
}

#[test]
fn the_view_of_an_earlier_release_continues_or_is_replaced() {
    for (number, at_start, at_end) in [(1, [0, 1, 0], [0, 1, 0]), (2, [0, 0, 2], [0, 2, 0])] {
        let mut node = filled(edition(1, ""));
        node.harness.store.rows.retain(|(table, key), _| {
            *table != Table::ViewIndex && (*table != Table::Meta || key.starts_with(b"definition"))
        });
        node.deploy(edition(number, MANUAL));
        assert_eq!(node.roles(), at_start);
        node.settle();
        assert_eq!((node.roles(), node.harness.store.table(Table::View).count()), (at_end, 4));
        assert_eq!(node.ids("", "n", 9).expect("indexed").len(), 4);
    }
}

static EDITIONS: LazyLock<[Config; 3]> =
    LazyLock::new(|| [edition(1, ""), edition(2, MANUAL), edition(3, "")]);

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn queries_never_fail_or_go_back_and_read_their_writes(steps in prop::collection::vec((0..16, 0..12_usize), 0..90)) {
        let (mut node, mut seen, mut last) = (Node::new(EDITIONS[0].clone()), 0, 0);
        node.settle();
        for (step, choice) in steps {
            let version = node.roles()[choice % 3];
            match step {
                0 => node.deploy(EDITIONS[choice % 3].clone()),
                1 => node.harness.crash(),
                2 | 3 => drop(node.ask([PROMOTE, ROLLBACK, Drop { version }, Rebuild { from_seq: 1, is_manual: false }][choice % 4].clone())),
                4 => node.settle(),
                5..8 => last = node.add("a", json!({})),
                _ => _ = node.deliver(&if version == 1 { "odd".to_owned() } else { format!("odd-v{version}") }),
            }
            let (view, n) = (node.view().expect("it responds"), node.row("a")["n"].as_u64().unwrap_or(0));
            prop_assert!(n >= std::mem::replace(&mut seen, n), "INV-PRJ-6");
            let position = Position { seq: last, ..view.as_of(&node.harness.store).expect("reads") };
            prop_assert_eq!(view.has_reached(&node.harness.store, &position) == Ok(PositionStatus::Yes), n == last, "INV-PRJ-7");
            prop_assert!(node.ids("", "n", 1).is_ok());
        }
        node.settle();
        prop_assert_eq!((node.row("a")["n"].as_u64().unwrap_or(0), node.harness.machine().views_in_progress()), (last, 0));
    }
}

#[test]
fn a_missing_row_is_in_doubt_while_a_version_with_other_rows_waits() {
    let with_id = |id: &str, n: u8| {
        let source = format!("stock.stock_added: {{ view_id: {id}, project: {{ view: {{ n: {n} }} }} }}");
        config_with("odd", &format!("projection: odd\non:\n  {source}"))
    };
    let mut node = Node::new(with_id("event.aggregate_id", 1));
    node.add("tea", json!({ "row": "a" }));
    node.settle();

    let view = node.view().expect("it responds");
    let is_in_doubt = |next: Config, id: &str| {
        let id = id.parse().expect("an id");
        let why = view.why_saga_waits(&node.harness.store, &next.definitions[&name("odd")], &id, &Vec::new);
        why.expect("reads").is_some()
    };
    assert!(is_in_doubt(with_id("event.payload.row", 1), "a"));
    assert!(!is_in_doubt(with_id("event.payload.row", 1), "tea"));
    assert!(!is_in_doubt(with_id("event.aggregate_id", 2), "a"));
}
