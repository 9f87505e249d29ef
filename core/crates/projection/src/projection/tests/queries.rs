//! Tests of queries on rows that the machine has made: indexes, expiry, `for_each`, and a comparison with a model.

use super::node::{Node, view};
use super::{Config, blocked_keys, config_with, name};
use crate::projection::keys::ViewMeta;
use crate::projection::{check_entry, check_row};
use crate::query::{Change, Count, EXAMINED_MAX, Position, PositionStatus, QueryError, Search};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::store::memory::MemoryStore;
use cloudlysis_machine::wire::token;
use cloudlysis_manifest::access::{RowRule, RowRules};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

/// A row is the payload of its last event.
fn copying(indexes: &str) -> Config {
    view(&format!("indexes: {{ {indexes} }}"), "{ view: = event.payload }")
}

#[test]
pub(super) fn an_index_is_added_without_a_replay() {
    let mut node = Node::new(copying(""));
    (0..20).for_each(|n| _ = node.add(&format!("r{n}"), json!({ "a": n % 2, "b": n })));
    node.settle();
    let in_memory = node.ids("a == 1", "-b", 3).expect("sorted");
    node.deploy(copying("by_a_b: [a, -b]"));
    assert_eq!(node.ids("a == 1", "-b", 3).as_ref(), Ok(&in_memory));
    node.settle();
    assert_eq!(node.ids("a == 1", "-b", 3), Ok(in_memory));
    node.add("r0", json!({ "a": 1, "b": 99 }));
    node.settle();
    let page = node.search("a == 1", "-b", |search| search.page("", 2)).expect("a page");
    assert_eq!((page.rows[0].id.as_str(), page.examined, node.roles()), ("r0", 3, [0, 1, 0]));
    let next = page.next.expect("a cursor");
    assert!(matches!(
        node.search("a == 0", "-b", |search| search.page(&next, 2)),
        Err(QueryError::Invalid { argument: "after", .. })
    ));
    // An earlier release has deleted a row, and moved the checkpoint.
    node.harness
        .store
        .rows
        .retain(|(_, key), _| key != b"view:acme:odd:r0" && *key != ViewMeta::IndexedUntil.of(&name("odd")));
    node.deploy(copying("renamed: [a, -b]"));
    node.settle();
    node.deploy(copying("by_b: [b]"));
    node.settle();
    assert_eq!(node.search("a == 1", "-b", |search| search.page(&next, 2)), Err(QueryError::IndexRemoved));
    assert_eq!(node.harness.store.table(Table::ViewIndex).count(), 19);
}

#[test]
fn a_view_above_the_limit_of_a_search_needs_an_index_to_be_sorted() {
    let mut node = Node::new(copying(""));
    node.add("r", json!({ "a": 1, "b": 1 }));
    node.settle();
    let row = node.harness.store.row(Table::View, b"view:acme:odd:r").expect("a row").to_vec();
    let copy = |n: usize| ((Table::View, format!("view:acme:odd:r{n}").into_bytes()), row.clone());

    node.harness.store.rows.extend((1..EXAMINED_MAX).map(copy));
    let page = node.search("a == 1", "-b", |search| search.page("", 2)).expect("a page");
    assert_eq!((page.rows.len(), page.examined), (2, EXAMINED_MAX));

    node.harness.store.rows.extend([copy(EXAMINED_MAX)]);
    assert_eq!(node.ids("a == 1", "-b", 3), Err(QueryError::NotIndexed { line: "by_a_b: [a, -b]".into() }));
    assert_eq!(
        node.ids("id.startsWith('r1999') && id != 'r1999'", "b,-id", 3).map(|ids| ids[..2].join(" ")),
        Ok("r19999 r19998".into())
    );
}

#[test]
fn decimals_are_filtered_and_sorted_by_value() {
    let mut node =
        Node::new(view("indexes: { by_sum: [sum] }", "{ view: { sum: = decimal(event.payload) } }"));
    for (id, sum) in [("a", "100"), ("b", "9.50"), ("c", "10.0"), ("d", "-20")] {
        node.add(id, json!(sum));
    }
    node.settle();

    assert_eq!(node.ids("", "sum", 2).expect("sorted"), ["d", "b", "c", "a"]);
    assert_eq!(node.ids("sum > 9.5", "-sum", 2).expect("a range"), ["a", "c"]);
    assert_eq!(node.ids("sum == '10'", "", 2).expect("equal"), ["c"]);
    let refused = node.ids("sum > '1,5'", "", 2).expect_err("it is no decimal");
    assert!(refused.to_string().contains("`sum` is a decimal"), "{refused}");
}

#[test]
fn untyped_strings_are_sorted_only_while_both_readings_agree() {
    let times = ["2026-06-01T09:00:00+02:00", "2026-06-01T10:00:00+02:00", "2026-06-01T09:30:00+00:00"];
    for (values, by_value) in [(["10.00", "20.00", "100.00"], "decimal(v)"), (times, "timestamp(v)")] {
        for indexes in ["", "by_v: [v]"] {
            let mut node = Node::new(copying(indexes));
            node.add("a", json!({ "v": values[0] }));
            node.add("b", json!({ "v": values[1] }));
            node.settle();
            assert_eq!(node.ids("", "-v", 1).expect("one order"), ["b", "a"]);

            node.add("c", json!({ "v": values[2] }));
            node.settle();
            let largest = node.search("", "-v", |search| search.page("", 1));
            assert!(matches!(largest, Err(QueryError::Invalid { argument: "sort", .. })), "{largest:?}");
            assert_eq!(node.ids("", by_value, 1).expect("sorted"), ["a", "b", "c"]);
        }
    }
}

#[test]
fn other_values_do_not_hide_a_second_order_and_codes_have_only_one() {
    for (values, is_refused) in [
        (json!([null, "9.00", "100.00", "n/a"]), true),
        (json!(["100.00", "12,50", "9.00"]), true),
        (json!(["2026-06-01T09:00:00Z", "2026-06-01T09:00:00.500Z"]), true),
        (json!(["10115", "8001", "SW1A"]), false),
        (json!(["1e10", "2000", "beef"]), false),
    ] {
        for indexes in ["", "by_v: [v]"] {
            let mut node = Node::new(copying(indexes));
            for (id, value) in values.as_array().expect("a list").iter().enumerate() {
                node.add(&id.to_string(), json!({ "v": value }));
            }
            node.settle();
            assert_eq!(node.ids("", "v", 10).is_err(), is_refused, "{values} {indexes}");
        }
    }
}

#[test]
#[ignore = "slow: it needs many rows"]
fn an_index_does_not_hide_the_smallest_amount_behind_many_others() {
    for usual in ["10.00", "10"] {
        let mut node = Node::new(copying("by_v: [v]"));
        (0..=crate::query::LIMIT_MAX + 1).for_each(|n| _ = node.add(&format!("r{n}"), json!({ "v": usual })));
        node.settle();
        assert!(node.search("", "v", |search| search.page("", 1)).is_ok());

        node.add("smallest", json!({ "v": "9.50" }));
        node.settle();
        assert!(node.search("", "v", |search| search.page("", 1)).is_err());
    }
}

#[test]
#[ignore = "slow: it needs many rows"]
fn digits_beside_many_words_are_titles() {
    let mut node = Node::new(copying("by_v: [v]"));
    let titles = ["1984", "300"].into_iter().chain(["Film"; crate::query::LIMIT_MAX + 1]);
    titles.enumerate().for_each(|(n, title)| _ = node.add(&format!("r{n}"), json!({ "v": title })));
    node.settle();

    assert!(node.search("", "v", |search| search.page("", 1)).is_ok());
}

#[test]
fn a_filter_does_not_guess_what_an_untyped_time_means() {
    for indexes in ["", "by_v: [v]"] {
        let mut node = Node::new(copying(indexes));
        node.add("a", json!({ "v": "2026-06-01T20:00:00-05:00" }));
        node.settle();

        let at_one = "'2026-06-02T01:00:00Z'";
        for filter in [
            format!("v >= {at_one}"),
            format!("v == {at_one}"),
            format!("v in [{at_one}]"),
            "v >= '2026-06-02'".into(),
        ] {
            assert!(node.ids(&filter, "", 10).is_err(), "{filter} {indexes}");
        }
        for filter in ["v > '2026-06-02T02:00:00Z'", "v == '2026-06-02T02:00:00Z'", "v >= '2026-06-03'"] {
            assert_eq!(node.ids(filter, "", 10).expect(filter), [""; 0]);
        }
    }
}

#[test]
fn two_spellings_of_a_value_are_refused_if_another_field_orders_them() {
    let mut node = Node::new(copying(""));
    node.add("a", json!({ "v": "20.5", "n": 2 }));
    node.add("b", json!({ "v": "20.50", "n": 1 }));
    node.settle();

    assert!(node.ids("", "v", 10).is_ok() && node.ids("", "v,n", 10).is_err());
}

#[test]
#[ignore = "slow: it needs many rows"]
fn many_other_times_do_not_hide_one_with_another_offset() {
    for indexes in ["by_v: [v]", "by_v: [-v]"] {
        let mut node = Node::new(copying(indexes));
        for n in 0..=crate::query::LIMIT_MAX + 1 {
            node.add(&format!("r{n}"), json!({ "v": format!("2026-06-01T12:{:02}:{:02}Z", n / 60, n % 60) }));
        }
        node.add("far", json!({ "v": "2026-06-09T01:00:00+14:00" }));
        node.settle();
        let first = |node: &Node, filter, sort| node.search(filter, sort, |search| search.page("", 1));
        let queries = [("", "v"), ("v < '2026-06-01T11:30:00Z'", ""), ("v > '2026-06-01T11:30:00Z'", "")];

        for (filter, sort) in queries {
            assert!(first(&node, filter, sort).is_ok(), "{indexes} {filter}");
        }

        // It is the first by its value, and behind all others of its day by its characters.
        node.add("earliest", json!({ "v": "2026-06-02T01:00:00+14:00" }));
        node.settle();
        for (filter, sort) in queries {
            assert!(first(&node, filter, sort).is_err(), "{indexes} {filter}");
        }
    }
}

#[test]
fn a_live_query_watches_all_spellings_of_its_value() {
    let mut node = Node::new(copying(""));
    node.settle();

    let interest = |filter| node.search(filter, "", |search| search.interest().expect("it fixes a field"));
    assert_eq!(interest("total == '9.50'"), interest("total == 9.5"));
}

#[test]
fn lists_of_decimals_and_times_are_compared_by_value() {
    let row = "{ view: { sums: '= [decimal(event.payload)]', at: \"= timestamp('2026-06-01T10:00:00Z')\" } }";
    let mut node = Node::new(view("", row));
    node.add("a", json!("9.50"));
    node.settle();

    for filter in ["9.5 in sums", "'9.5' in sums", "at > '2026'", "at > '2026-05'", "at < '2026-06-02'"] {
        assert_eq!(node.ids(filter, "", 2).expect(filter), ["a"], "{filter}");
    }
    assert!(node.ids("at > 'yesterday'", "", 2).is_err() && node.ids("at > 5", "", 2).is_err());
}

#[test]
fn a_filter_reaches_into_lists() {
    let mut node = Node::new(copying(""));
    node.add("a", json!({ "lines": [{ "sku": "mug" }, { "sku": "tea" }] }));
    node.add("b", json!({ "lines": [{ "sku": "mug" }] }));
    node.add("c", json!({ "lines": [] }));
    node.settle();

    assert_eq!(node.ids("lines.sku == 'tea'", "", 5).expect("a page"), ["a"]);
    assert_eq!(node.ids("has(lines.sku)", "", 5).expect("a page"), ["a", "b"]);
}

/// The numbers of damaged rows and of damaged entries.
fn damage(store: &MemoryStore) -> (usize, usize) {
    let rows = store.table(Table::View).filter(|&(key, row)| check_row(store, key, row).is_err());
    let entries =
        store.table(Table::ViewIndex).filter(|&(key, value)| check_entry(store, key, value).is_err());
    (rows.count(), entries.count())
}

#[test]
fn rows_and_entries_are_checked_against_each_other() {
    let mut node = Node::new(copying("by_a: [a]"));
    (0..3).for_each(|n| _ = node.add(&format!("r{n}"), json!({ "a": n })));
    node.settle();
    let healthy = &node.harness.store;
    assert_eq!(damage(healthy), (0, 0));

    for (lost, found) in [(Table::ViewIndex, (3, 0)), (Table::View, (0, 3))] {
        let mut store = healthy.clone();
        store.rows.retain(|(table, _), _| *table != lost);
        assert_eq!(damage(&store), found, "{lost}");
    }

    let mut store = healthy.clone();
    store.rows.insert((Table::View, b"view:acme:odd:r0".to_vec()), b"{".to_vec());
    assert_eq!(damage(&store), (1, 1));
}

#[test]
fn a_row_rule_uses_an_index_and_hidden_fields_give_no_order() {
    let mut node = Node::new(copying("secret: [owner, kind, price.net], own: [owner]"));
    (0..9).for_each(|n| {
        _ = node.add(
            &format!("r{n}"),
            json!({ "owner": format!("u{}", n % 3), "kind": 1, "price": { "net": -n } }),
        )
    });
    node.settle();
    let rule = RowRule::parse(r#"{"rule": {"rows": "caller.id == row.owner", "hide": ["price.net"]}}"#)
        .expect("a rule");
    let rules = RowRules {
        rules: &[rule.into()],
        caller: &json!({ "id": "u1" }),
        claims: &Value::Null,
        tenant: Value::Null,
    };
    let page = |filter, sort| {
        node.search(filter, sort, |search| Search { rules: Some(&rules), ..search }.page("", 9))
    };
    for (filter, rows) in [("", 3), ("kind == 1", 3), ("owner == 'u2'", 0)] {
        let page = page(filter, "").expect("a page");
        assert_eq!((page.rows.len(), page.examined, page.index), (rows, 3, Some("own".into())), "{filter}");
    }
    for (filter, sort) in [
        ("price.net < 0", ""),
        ("size(price) > 0", ""),
        ("has(row['price.net'])", ""),
        ("kind == 1", "price.net"),
    ] {
        assert!(matches!(page(filter, sort), Err(QueryError::Hidden { .. })), "{filter}");
    }

    // The index with this order has a hidden field, so the rows are sorted in memory.
    let sorted = page("", "kind").expect("a page");
    assert_eq!((sorted.rows.len(), sorted.index), (3, Some("own".into())));
}

#[test]
fn a_row_expires_at_its_time_also_in_a_rebuild() {
    let project = r#"{ set: { n: "= view.?n.orValue(0) + 1", until: "= timestamp(event.timestamp) + duration('10s')" } }"#;
    let mut node = Node::new(view("expires: until", project));
    let (start, b) = (node.harness.now.wall, "b".parse().expect("an id"));
    ["a", "a", "b"].into_iter().for_each(|id| _ = node.add(id, json!({})));
    node.settle();
    assert_eq!(node.row("a")["n"], 2);
    node.pass(10_000);
    node.add("a", json!({}));
    node.settle();
    node.search("", "", |search| {
        assert_eq!(search.change(&b, &[], start), Ok(Some(Change::Remove(b.clone()))));
        assert_eq!(
            (search.expired_since(start), search.count(9).map(|count| count.rows)),
            (Ok(Some(vec![b])), Ok(1))
        );
    });
    let row = node.row("a");
    node.deploy(view("expires: timestamp(until)", project));
    node.settle();
    assert_eq!(
        (node.roles(), &row["n"], &node.row("a"), node.row("b")),
        ([1, 2, 0], &json!(1), &row, Value::Null)
    );
    for (ms, stored) in [(50_000, 4), (12_000, 2), (20_000, 0)] {
        node.pass(ms);
        assert_eq!(
            [Table::View, Table::ViewIndex].map(|table| node.harness.store.table(table).count()),
            [stored; 2]
        );
    }
}

#[test]
pub(super) fn for_each_changes_all_rows_or_none_and_a_position_shows_whether_it_did() {
    let source = "{ for_each: event.payload.qty, view_id: item.id, project: { set: { n: '= view.?n.orValue(0) + item.n' } } }";
    let mut node =
        Node::new(config_with("odd", &format!("projection: odd\non: {{ stock.stock_added: {source} }}")));
    node.add("a", json!({ "qty": [{ "id": "x", "n": 1 }, { "id": "y", "n": 2 }, { "id": "x", "n": 4 }] }));
    node.add("a", json!({ "qty": [{ "id": "x", "n": 1 }, { "id": "y" }] }));
    node.add("b", json!({ "qty": 7 }));
    node.settle();
    assert_eq!(
        (node.row("x"), node.row("y"), blocked_keys(&node.harness).len()),
        (json!({ "n": 5 }), json!({ "n": 2 }), 2)
    );
    let (view, store) = (node.view().expect("it responds"), &node.harness.store);
    let ours = view.as_of(store).expect("reads").stream;
    for (seq, stream, kind, id, expected) in [
        (1, ours, "stock", "a", PositionStatus::Yes),
        (2, ours, "stock", "a", PositionStatus::Blocked),
        (4, ours, "stock", "c.ü", PositionStatus::NotYet),
        (4, ours, "order", "a", PositionStatus::Yes),
        (1, !ours, "stock", "a", PositionStatus::OtherStream),
    ] {
        let text =
            Position { seq, stream, aggregate: Some((name(kind), id.parse().expect("an id"))) }.to_string();
        assert_eq!(view.has_reached(store, &text.parse().expect("a position")), Ok(expected), "{text}");
    }
}

#[test]
pub(super) fn a_position_survives_a_restore_only_if_the_backup_has_it() {
    let with_three_events = |history: &str| {
        let mut node = Node::new(view("", "{ view: 1 }"));
        let incarnation = if history.is_empty() { "2026|a".to_owned() } else { format!("2027~{history}|a") };
        node.change_stream(|stream| stream.incarnation.clone_from(&incarnation));
        for id in ["a", "b", "c"] {
            node.add(id, json!({}));
        }
        node.settle();
        node
    };

    // The stream was restored twice: from a backup with one event, and then from one with two.
    let restored = with_three_events("@1 x@2 y");
    let restored_view = restored.view().expect("it responds");

    for (history, last_kept) in [("", 1), ("@1 x", 2), ("@1 x@2 y", 3), ("@1 z", 0)] {
        let origin = with_three_events(history);
        let as_of = origin.view().expect("it responds").as_of(&origin.harness.store).expect("reads");
        for seq in 1..=3_u64 {
            let reached =
                restored_view.has_reached(&restored.harness.store, &Position { seq, ..as_of.clone() });
            let expected = if seq <= last_kept { PositionStatus::Yes } else { PositionStatus::OtherStream };
            assert_eq!(reached, Ok(expected), "INV-PRJ-7: {seq} of `{history}`");
        }
    }
}

/// In ascending order. The model compares their positions. The last two are equal as far as an index keeps the order.
static VALUES: LazyLock<Vec<Value>> = LazyLock::new(|| {
    let numbers =
        json!([null, false, true, -1e30, -10, -9.5, -9, 0, 0.001, 1, 1.5, 10, u64::MAX - 1, u64::MAX]);
    let texts = json!(["", "\0", "a", "a\0", "ab", "é".repeat(200), "é".repeat(201)]);
    [numbers, texts].iter().filter_map(Value::as_array).flatten().cloned().collect()
});
static INDEXED: LazyLock<[Config; 3]> =
    LazyLock::new(|| ["x: [a], y: [-b], z: [a, -b]", "y: [b, a], z: [-a, b]", "x: [-a]"].map(copying));

/// The positions of the values of `a` and `b`.
type Model = [Option<usize>; 2];

#[derive(Clone, Debug)]
enum Filter {
    Test(usize, &'static str, usize),
    Id(String),
    Not(Box<Self>),
    Both(Box<Self>, bool, Box<Self>),
}

impl Filter {
    fn text(&self) -> String {
        match self {
            Self::Test(field, "in", at) => format!("{} in {}", ["a", "b"][*field], json!(VALUES[*at..])),
            Self::Test(field, "starts", at) => {
                format!("{}.startsWith({})", ["a", "b"][*field], VALUES[14 + at % 7])
            }
            Self::Test(field, operator, at) => format!("{} {operator} {}", ["a", "b"][*field], VALUES[*at]),
            Self::Id(start) => format!("id.startsWith('{start}')"),
            Self::Not(inner) => format!("!({})", inner.text()),
            Self::Both(left, is_or, right) => {
                format!("({} {} {})", left.text(), if *is_or { "||" } else { "&&" }, right.text())
            }
        }
    }

    fn test(&self, id: &str, row: Model) -> Option<bool> {
        let kind = |at: usize| std::mem::discriminant(&VALUES[at]);
        match self {
            Self::Test(field, "in", at) => {
                row[*field].filter(|own| own >= at || kind(*own) == kind(*at)).map(|own| own >= *at)
            }
            Self::Test(field, "starts", at) => {
                Some(VALUES[row[*field]?].as_str()?.starts_with(VALUES[14 + at % 7].as_str()?))
            }
            Self::Test(field, operator, at) => {
                row[*field].filter(|own| kind(*own) == kind(*at)).map(|own| match own.cmp(at) {
                    Ordering::Less => operator.contains(['<', '!']),
                    Ordering::Equal => ["==", "<=", ">="].contains(operator),
                    Ordering::Greater => operator.contains(['>', '!']),
                })
            }
            Self::Id(start) => Some(id.starts_with(start)),
            Self::Not(inner) => inner.test(id, row).map(|value| !value),
            Self::Both(left, is_or, right) => {
                let both = [left.test(id, row), right.test(id, row)];
                if both.contains(&Some(*is_or)) { Some(*is_or) } else { both[0].and(both[1]) }
            }
        }
    }
}

fn filters() -> impl Strategy<Value = Filter> {
    let operators = prop::sample::select(&["==", "!=", "<", "<=", ">", ">=", "in", "starts"][..]);
    let test = (0..2_usize, operators, 1..VALUES.len())
        .prop_map(|(field, operator, at)| Filter::Test(field, operator, at));
    prop_oneof![9 => test, 1 => "[a:_]?".prop_map(Filter::Id)].prop_recursive(2, 4, 2, |inner| {
        let both = (inner.clone(), prop::bool::weighted(0.2), inner.clone())
            .prop_map(|(left, or, right)| Filter::Both(left.into(), or, right.into()));
        prop_oneof![2 => inner.clone(), 1 => inner.prop_map(|inner| Filter::Not(inner.into())), 3 => both]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn pages_together_equal_the_fold_of_the_stream(
        events in prop::collection::vec((0..20_usize, "[ab:_]{1,3}", prop::array::uniform2(prop::option::weighted(0.9, 0..VALUES.len()))), 0..60),
        queries in prop::collection::vec((filters(), prop::sample::select(&["", "id", "-id", "a", "-a", "b", "-b", "a,-b", "-a,b"][..]), 1..6_usize), 30),
        indexes in 0..2_usize,
    ) {
        let (mut node, mut fold) = (Node::new(INDEXED[0].clone()), BTreeMap::new());
        node.settle();
        for (step, id, row) in events {
            let payload: Value = ["a", "b"].into_iter().zip(row).filter_map(|(name, at)| Some((name, VALUES[at?].clone()))).collect();
            match step {
                0..3 => node.deploy(INDEXED[step].clone()),
                3 => _ = node.store("acme2", &id, "stock_added", payload),
                4 | 5 => _ = (node.store("acme", &id, "stock_sold", payload), fold.remove(&id)),
                _ => _ = (node.add(&id, payload), fold.insert(id, row)),
            }
            node.deliver("odd");
        }
        node.deploy(INDEXED[indexes].clone());
        node.settle();
        for (filter, sort, limit) in queries {
            let mut ids = node.ids(&filter.text(), sort, limit).expect("an index has the order");
            let in_order = |one: &String, other: &String| {
                for field in sort.split_terminator(',') {
                    let values = [one, other].map(|id| fold[id][usize::from(field.ends_with('b'))]);
                    let order = if field.ends_with("id") { token::escape(one).cmp(&token::escape(other)) } else { values[0].cmp(&values[1]) };
                    if order.is_ne() {
                        return order.is_gt() == field.starts_with('-') || values.iter().all(|at| *at >= Some(VALUES.len() - 2));
                    }
                }
                true
            };
            prop_assert!(ids.is_sorted_by(in_order), "{} by {}: {:?}", filter.text(), sort, ids);
            ids.sort();
            let expected: Vec<_> = fold.iter().filter(|(id, row)| filter.test(id, **row) == Some(true)).map(|(id, _)| id.clone()).collect();
            prop_assert_eq!(&ids, &expected, "{} by {}", filter.text(), sort);
            let count = node.search(&filter.text(), sort, |search| search.count(limit));
            prop_assert_eq!(count, Ok(Count { rows: ids.len().min(limit), is_exact: ids.len() <= limit }));
        }
    }
}

#[test]
pub(super) fn a_row_is_incomplete_while_an_event_for_it_is_a_dead_letter() {
    let source =
        "stock.stock_added: { view_id: event.payload.row, project: { view: { n: = 1 / event.payload.n } } }";
    let config = super::config_with("odd", &format!("projection: odd\non:\n  {source}"));
    let definition = Arc::clone(&config.definitions[&name("odd")]);
    let incomplete_rows = |node: &Node| {
        let view = node.view().expect("it responds");
        ["a", "b", "c"].map(|id| {
            let why =
                view.why_saga_waits(&node.harness.store, &definition, &id.parse().expect("an id"), &Vec::new);
            why.expect("reads").is_some()
        })
    };

    // The second event waits behind the first one, and is for another row.
    let mut node = Node::new(config);
    node.add("tea", json!({ "row": "a", "n": 0 }));
    node.add("tea", json!({ "row": "b", "n": 1 }));
    node.add("mug", json!({ "row": "c", "n": 1 }));
    node.settle();
    assert_eq!(incomplete_rows(&node), [true, true, false], "INV-PRJ-8");

    let own = node.view().expect("it responds");
    let of_other_tenant = crate::query::View { tenant: "acm".parse().expect("a tenant"), ..own.clone() };
    assert_eq!(
        [own, of_other_tenant].map(|view| view.is_incomplete(&node.harness.store)),
        [Ok(true), Ok(false)],
        "INV-PRJ-9"
    );

    // The row of this event is unknown.
    node.add("mug", json!({ "n": 1 }));
    node.settle();
    assert_eq!(incomplete_rows(&node), [true; 3]);
}
