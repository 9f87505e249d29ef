//! Lists with `||`, includes, totals and word search under row rules. Each equals a simple model, and shows nothing that is invisible.

use super::node::{Node, view};
use super::{Config, name};
use crate::projection::ViewRow;
use crate::projection::keys::ViewMeta;
use crate::query::{Include, IncludedView, QueryError, Search, Totals};
use cloudlysis_machine::calendar::Zones;
use cloudlysis_machine::{Table, Wall};
use cloudlysis_manifest::access::{RowRule, RowRules};
use cloudlysis_manifest::query::index::TOKENS_MAX;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

/// An expression, and its model.
type Test = (&'static str, fn(&Value) -> bool);
type Rows = BTreeMap<String, Value>;

const RULES: [Test; 9] = [
    ("true", |_| true),
    ("row.a == caller.id || row.b == caller.id", |row| row["a"] == "r1" || row["b"] == "r1"),
    ("caller.id in [row.a, row.?b.orValue('')]", |row| row["a"] == "r1" || row["b"] == "r1"),
    ("row.open", |row| row["open"] == true),
    ("row.open || row.a == caller.id", |row| row["open"] == true || row["a"] == "r1"),
    ("row.a in claims.team && !row.open", |row| row["a"] != "r0" && row["open"] == false),
    ("row.?b.orValue('r1') == caller.id", |row| row["b"] == "r1" || row["b"].is_null()),
    ("size(claims.team) > 5 || (row.b == 'r2' && row.n > 1)", |row| {
        row["b"] == "r2" && row["n"].as_u64() > Some(1)
    }),
    ("row.a == claims.missing", |_| false),
];
const FILTERS: [Test; 5] = [
    ("true", |_| true),
    ("a == 'r2' || b == 'r2'", |row| row["a"] == "r2" || row["b"] == "r2"),
    ("a in ['r0', 'r1'] && n > 0", |row| row["a"] != "r2" && row["n"] != 0),
    ("(a == 'r0' && n == 1) || (b == 'r1' && open)", |row| {
        (row["a"] == "r0" && row["n"] == 1) || (row["b"] == "r1" && row["open"] == true)
    }),
    ("open", |row| row["open"] == true),
];

static CONFIGS: LazyLock<[Config; 4]> = LazyLock::new(|| {
    [
        "",
        "x: [a, -n], y: [b, -n], z: [open, -n], w: ['words(t, u)']",
        "x: [a], y: [b, n], z: [-n], w: [open, 'words(t, u)'], v: [a, 'words(t, u)']",
        "x: [a, secret], y: [b, secret], z: [a], w: ['words(t, u)'], v: [b]",
    ]
    .map(|indexes| {
        view(&format!("references: {{ b: odd }}\nindexes: {{ {indexes} }}"), "{ view: = event.payload }")
    })
});

/// The clocks of Oslo go forward at this time, 2026-03-29T01:00:00Z.
const CHANGE_HOUR: u64 = 492_985;

fn at_hour(hour: u64) -> String {
    Wall::from_ms(hour * 3_600_000).rfc3339()
}

fn as_decimal(cents: i64) -> String {
    format!("{}{}.{:02}", if cents < 0 { "-" } else { "" }, cents.abs() / 100, cents.abs() % 100)
}

fn rows() -> impl Strategy<Value = Value> {
    let text = || "([abAB]{1,3}[ ,]){0,4}";
    let hours = (0..6_u64, 20..24_u64).prop_map(|(day, hour)| CHANGE_HOUR - 48 + 24 * day + hour);
    let parts = (
        "r[012]",
        prop::option::of("r[012]"),
        0..4_u8,
        any::<bool>(),
        [text(), text()],
        prop::option::of(-999..999_i64),
        hours,
        0..9_u8,
    );
    parts.prop_map(|(a, b, n, open, [t, u], cents, hour, secret)| {
        let mut row = json!({
            "a": a, "b": b, "n": n, "open": open, "t": t, "u": u, "secret": secret,
            "cents": cents, "sum": cents.map(as_decimal), "hour": hour, "at": at_hour(hour),
        });
        row.as_object_mut().expect("an object").retain(|_, value| !value.is_null());
        row
    })
}

/// The indexes change halfway, so some entries are filled, and others are updated.
fn node_with(events: &[(String, Value)], config: usize) -> Node {
    let mut node = Node::new(CONFIGS[1].clone());
    for (nth, (id, row)) in events.iter().enumerate() {
        if nth == events.len() / 2 {
            node.settle();
            node.deploy(CONFIGS[config].clone());
        }
        node.add(id, row.clone());
    }
    node.settle();
    node
}

/// Without rules, the caller sees everything. Each rule hides `secret`.
fn as_caller<T>(
    node: &Node,
    rules: &[usize],
    [filter, sort]: [&str; 2],
    read: impl FnOnce(Search<'_>) -> T,
) -> T {
    let parse = |at: &usize| {
        RowRule::parse(&json!({ "rule": { "rows": RULES[*at].0, "hide": ["secret"] } }).to_string())
    };
    let parsed = Vec::from_iter(rules.iter().map(|at| Arc::new(parse(at).expect("a rule"))));
    let own = RowRules {
        rules: &parsed,
        caller: &json!({ "id": "r1" }),
        claims: &json!({ "team": ["r1", "r2"] }),
        tenant: Value::Null,
    };
    node.search(filter, sort, |search| read(Search { rules: (!rules.is_empty()).then_some(&own), ..search }))
}

/// The ids of all pages, each with the row that it includes, and the cursors.
fn pages(search: Search<'_>, limit: usize) -> (Vec<(String, Value)>, Vec<String>) {
    let includes = Include::parse_all("b", &CONFIGS[0].definitions[&name("odd")]).expect("a reference");
    let others =
        [IncludedView { include: &includes[0], view: search.view.clone(), rules: search.rules.cloned() }];

    let mut rows = Vec::new();
    let mut cursors = vec![String::new()];
    loop {
        let page = search.page(cursors.last().expect("one"), limit).expect("a page");
        for (row, json) in page.rows.iter().zip(search.included(&page.rows, &others).expect("included")) {
            rows.push((
                row.id.to_string(),
                serde_json::from_slice::<Value>(&json).expect("JSON")["b"]["row"].take(),
            ));
        }
        let Some(next) = page.next else { return (rows, cursors) };
        cursors.push(next);
        assert!(cursors.len() < 1_000);
    }
}

fn totals(search: Search<'_>, group: &str, totals: &str) -> Result<Vec<Value>, QueryError> {
    let totals = Totals::parse([group, totals, "", "Europe/Oslo"], &Zones::default())?.expect("totals");
    search.totals(&totals, usize::MAX).map(|groups| groups.first)
}

/// The model of a word search. `None` if the row does not match.
fn rank(row: &Value, query: &str) -> Option<[usize; 3]> {
    let terms = Vec::from_iter(query.split(' '));
    let mut sum = [0; 3];
    for (nth, term) in terms.iter().enumerate() {
        let mut found = Vec::new();
        for (field, name) in ["t", "u"].into_iter().enumerate() {
            let text = row[name].as_str()?.to_lowercase();
            let words = Vec::from_iter(text.split_terminator([' ', ',']));
            let matches = |word: &&&str| {
                *word == term || (nth + 1 == terms.len() && term.len() > 1 && word.starts_with(term))
            };
            found.extend(
                words.iter().filter(matches).map(|word| [usize::from(word != term), field, words.len()]),
            );
        }
        let best = found.into_iter().min()?;
        sum = [0, 1, 2].map(|at| sum[at] + best[at]);
    }
    Some(sum)
}

const GROUP: &str = "b,day(at)";
const TOTALS: &str = "count(),sum(sum),avg(sum,2),min(sum),max(cents)";

fn groups_of(rows: &Rows) -> Vec<Value> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for row in rows.values() {
        let hour = row["hour"].as_u64().expect("an hour");
        let day = at_hour(hour + if hour < CHANGE_HOUR { 1 } else { 2 })[..10].to_owned();
        groups.entry((row["b"].as_str(), day)).or_default().push(row["cents"].as_i64());
    }

    let group = |((b, day), all): ((Option<&str>, String), Vec<Option<i64>>)| {
        let cents = all.iter().flatten().copied();
        let count = cents.clone().count() as i64;
        let sum: i64 = cents.clone().sum();
        let totals = json!({
            "count()": all.len(),
            "sum(sum)": if count == 0 { "0".to_owned() } else { as_decimal(sum) },
            "avg(sum,2)": (count > 0).then(|| as_decimal((2 * sum + sum.signum() * count) / (2 * count))),
            "min(sum)": cents.clone().min().map(as_decimal),
            "max(cents)": cents.max(),
        });
        json!({ "key": { "b": b, "day(at)": day }, "totals": totals })
    };
    groups.into_iter().map(group).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn queries_equal_their_model_and_invisible_data_changes_no_response(
        events in prop::collection::vec(("r[0-4][0-4]?", rows()), 1..30),
        others in prop::collection::vec(rows(), 12),
        rules in prop::collection::vec(0..RULES.len(), 0..3),
        queries in prop::collection::vec(
            (0..FILTERS.len(), select(&["", "&&", "||"][..]), "([ab]{1,2} )?[ab]{1,2}", select(&["", "id", "-id", "n", "-n", "-rank()"][..]), 1..9_usize),
            12,
        ),
        config in 0..4_usize,
    ) {
        let is_visible = |row: &Value| rules.is_empty() || rules.iter().any(|at| RULES[*at].1(row));
        let mut visible = Rows::from_iter(events.clone());
        visible.retain(|_, row| is_visible(row));
        for row in visible.values_mut().filter(|_| !rules.is_empty()) {
            row.as_object_mut().expect("an object").remove("secret");
        }

        // The twin has no secrets, and other invisible rows, which no total could use.
        let mut of_twin = Vec::from_iter(visible.clone());
        for (nth, mut row) in others.into_iter().filter(|row| !is_visible(row)).enumerate() {
            row["sum"] = json!([]);
            of_twin.push((format!("r{nth}x"), row));
        }
        let nodes = [&events, &of_twin].map(|events| node_with(events, config));

        for (filter, operator, words, sort, limit) in queries {
            let (text, test) = FILTERS[filter];
            let text = if operator.is_empty() { text.to_owned() } else { format!("({text}) {operator} words(t, u).match('{words}')") };
            let sort = if operator.is_empty() { sort.trim_start_matches("-rank()") } else { sort };
            let [response, of_twin] = nodes.each_ref().map(|node| {
                as_caller(node, &rules, [&text, sort], |search| (pages(search, limit), search.count(999), totals(search, GROUP, TOTALS)))
            });
            prop_assert_eq!(&response, &of_twin, "{} by {}", text, sort);

            let mut expected = visible.clone();
            expected.retain(|_, row| match operator {
                "&&" => test(row) && rank(row, &words).is_some(),
                "||" => test(row) || rank(row, &words).is_some(),
                _ => test(row),
            });
            let ((mut rows, _), count, groups) = response;
            prop_assert_eq!(count.map(|count| count.rows), Ok(expected.len()), "{}", text);
            prop_assert_eq!(groups, Ok(groups_of(&expected)), "{}", text);

            let number = |id: &String| visible[id]["n"].as_u64();
            let place = |id: &String| (rank(&visible[id], &words).unwrap_or([usize::MAX; 3]), id.clone());
            let is_sorted = rows.is_sorted_by(|(one, _), (next, _)| match sort {
                "id" => one < next,
                "-id" => one > next,
                "n" => number(one) <= number(next),
                "-n" => number(one) >= number(next),
                "-rank()" => place(one) < place(next),
                _ => true,
            });
            prop_assert!(is_sorted, "{} by {}", text, sort);

            let included = |row: &Value| row["b"].as_str().and_then(|id| visible.get(id)).cloned().unwrap_or_default();
            rows.sort_by(|one, other| one.0.cmp(&other.0));
            prop_assert_eq!(rows, Vec::from_iter(expected.iter().map(|(id, row)| (id.clone(), included(row)))), "{} by {}", text, sort);
        }
    }
}

#[test]
fn a_caller_reads_only_its_own_rows_whatever_the_indexes_continue_with() {
    let row =
        |n: usize| json!({ "a": format!("r{}", n % 2), "b": format!("r{}", n % 3), "n": n, "t": "word" });
    let events = Vec::from_iter((0..72).map(|n| (format!("r{n}"), row(n))));

    for config in 1..4 {
        let node = node_with(&events, config);
        for query in [["", ""], ["", "n"], ["", "-n"], ["words(t, u).match('word')", "-rank()"]] {
            let page = as_caller(&node, &[1], query, |search| search.page("", 100)).expect("a page");
            assert_eq!((page.rows.len(), page.examined), (48, 48), "{config}: {query:?}");
        }
    }
}

#[test]
fn a_search_finds_long_rows_and_rare_words_beside_frequent_ones() {
    let long = String::from_iter((0..=TOKENS_MAX).map(|n| format!("w{n} ")));
    let texts = [&long, "rare often 東京都", "rare 東京 京都"].into_iter().chain(["often"; 130]);
    let node = node_with(
        &Vec::from_iter(texts.enumerate().map(|(n, text)| (format!("r{n}"), json!({ "t": text })))),
        1,
    );

    for (words, id) in [("w7 w1999", "r0"), ("rare often", "r1"), ("often rare", "r1"), ("東京都", "r1")] {
        for sort in ["", "-rank()"] {
            let page = node
                .search(&format!("words(t, u).match('{words}')"), sort, |search| search.page("", 9))
                .expect("a page");
            assert!(
                page.rows.iter().map(|row| row.id.as_str()).eq([id]) && page.examined <= 3,
                "{words}: {page:?}"
            );
        }
    }
}

/// The id of the row that the row `from` includes.
fn included_id(node: &Node) -> Result<Value, QueryError> {
    let includes = Include::parse_all("b", &CONFIGS[0].definitions[&name("odd")]).expect("a reference");
    node.search("id == 'from'", "", |search| {
        let others = [IncludedView { include: &includes[0], view: search.view.clone(), rules: None }];
        let json = search.included(&search.page("", 1)?.rows, &others)?;
        Ok(serde_json::from_slice::<Value>(&json[0]).expect("JSON")["b"]["id"].take())
    })
}

#[test]
fn an_include_is_null_only_if_there_is_no_such_row() {
    let largest = u64::MAX.to_string();
    let mut node = node_with(&["1", "-1", &largest].map(|id| (id.to_owned(), json!({}))), 0);
    let mut include = |reference: &Value| {
        node.add("from", json!({ "b": reference }));
        node.settle();
        included_id(&node)
    };

    for (reference, id) in [(json!("1"), "1"), (json!(-1), "-1"), (json!(u64::MAX), &largest)] {
        assert_eq!(include(&reference), Ok(json!(id)));
    }
    for reference in [json!(null), json!(""), json!(2)] {
        assert_eq!(include(&reference), Ok(Value::Null));
    }
    for reference in [json!(["1"]), json!([]), json!({ "id": "1" }), json!(true), json!(1.0), json!(1e30)] {
        assert!(matches!(include(&reference), Err(QueryError::UnfitValue { .. })), "{reference}");
    }
}

#[test]
fn a_stored_timestamp_refers_to_the_id_that_a_program_makes_of_it() {
    const TIME: &str = "2027-03-01T12:00:00Z";
    let mut node = Node::new(view("references: { b: odd }", "{ view: { b: = timestamp(event.payload) } }"));
    node.add(TIME, json!(TIME));
    node.add("from", json!(TIME));
    node.settle();

    assert_ne!(node.row("from")["b"], TIME);
    assert_eq!(included_id(&node), Ok(json!(TIME)));
}

#[test]
fn a_word_index_of_another_tokenizer_is_built_again() {
    let mut node = node_with(&[("r".to_owned(), json!({ "t": "tea\u{200c}pot" }))], 1);
    let entries = |node: &Node| node.harness.store.table(Table::ViewIndex).count();
    let entries_of_today = entries(&node);

    // The index gets another id, and the entries of a text with two words.
    let store = &mut node.harness.store;
    let mut indexes = crate::projection::indexes::stored(store, &name("odd")).expect("reads");
    let index = indexes.iter_mut().find(|index| index.has_words()).expect("a word index");
    let row = |text: &str| ViewRow { seq: 1, value: json!({ "t": text }) };
    let id = "r".parse().expect("an id");
    for (key, _) in index.entries("acme", row("teapot").with_id(&id)) {
        store.rows.remove(&(Table::ViewIndex, key)).expect("an entry");
    }
    index.id = name("i0123456789a");
    let earlier = index.entries("acme", row("tea pot").with_id(&id));
    store.rows.extend(earlier.into_iter().map(|(key, value)| ((Table::ViewIndex, key), value)));
    store.rows.insert(
        (Table::Meta, ViewMeta::Indexes.of(&name("odd"))),
        cloudlysis_machine::json::encode(&indexes),
    );

    node.deploy(CONFIGS[1].clone());
    let search = |node: &Node| {
        node.search("words(t, u).match('teapot')", "", |search| search.page("", 9)).expect("a page")
    };
    assert_eq!(search(&node).rows.len(), 1, "while it is built");

    node.settle();
    let page = search(&node);
    assert_eq!((page.rows.len(), page.index.as_deref(), entries(&node)), (1, Some("w"), entries_of_today));
}

#[test]
pub(super) fn totals_leave_out_invisible_rows() {
    let node = node_with(&["r1", "r2"].map(|id| (id.to_owned(), json!({ "b": id }))), 0);
    let groups = as_caller(&node, &[6], ["", ""], |search| totals(search, "", "count()")).expect("totals");
    assert_eq!(groups[0]["totals"]["count()"], 1, "INV-PRJ-10");
}

#[test]
fn totals_are_exact_or_an_error() {
    let row = json!({ "double": 0.1, "large": "9".repeat(38), "t": "x", "lines": [{ "n": 1 }], "at": "2026-12-31T23:30:00Z", "on": "2026-12-31" });
    let node = node_with(&["a", "b", "c"].map(|id| (id.to_owned(), row.clone())), 0);
    let result = |group, wanted| as_caller(&node, &[0], ["", ""], |search| totals(search, group, wanted));

    for (group, wanted) in [
        ("", "sum(double)"),
        ("", "sum(large)"),
        ("", "avg(t,1)"),
        ("", "sum(lines.n)"),
        ("lines", ""),
        ("day(t)", ""),
    ] {
        assert!(matches!(result(group, wanted), Err(QueryError::UnfitValue { .. })), "{group} {wanted}");
    }
    for (group, wanted) in [("secret", ""), ("", "count(secret)")] {
        assert!(matches!(result(group, wanted), Err(QueryError::Hidden { .. })));
    }

    let key = json!({ "week(at)": "2026-12-28", "year(at)": "2027-01-01", "quarter(on)": "2026-10-01" });
    let group = json!({ "key": key, "totals": { "sum(decimal(double))": "0.3" } });
    assert_eq!(result("week(at), year(at),quarter(on)", "sum(decimal(double))"), Ok(vec![group]));
}

#[test]
fn a_group_needs_a_field_of_the_row_with_one_reading() {
    for amounts in [["9.00", "100.00"], ["1.0", "1.00"]] {
        let node = node_with(&amounts.map(|sum| (sum.to_owned(), json!({ "sum": sum }))), 0);
        let is_refused = |group| node.search("", "", |search| totals(search, group, "")).is_err();
        assert_eq!(["sum", "decimal(sum)", "b.name"].map(is_refused), [true, false, true]);
    }
}

#[test]
fn a_selective_index_beats_one_with_many_rows_of_the_caller() {
    let mut node = node_with(&[("r".to_owned(), json!({ "a": "r1", "b": "r0", "n": 1, "open": false }))], 2);
    let store = &mut node.harness.store;
    let indexes = crate::projection::indexes::stored(store, &name("odd")).expect("reads");
    for n in 2..1_100 {
        let row = ViewRow { seq: 1, value: json!({ "a": "r1", "b": "r2", "n": n, "open": false }) };
        let id = format!("r{n}").parse().expect("an id");
        let entries = indexes.iter().flat_map(|index| index.entries("acme", row.with_id(&id)));
        store.rows.extend(entries.map(|(key, value)| ((Table::ViewIndex, key), value)));
        store.rows.insert((Table::View, format!("view:acme:odd:{id}").into_bytes()), row.encode());
    }

    for (query, examined) in [(["b == 'r0'", ""], 1), (["", "-n"], 6)] {
        let page = as_caller(&node, &[5], query, |search| search.page("", 5)).expect("a page");
        assert_eq!(page.examined, examined, "{query:?}");
    }
}

#[test]
fn a_cursor_is_refused_when_rules_fix_another_part_of_its_index() {
    let node = node_with(&["a", "b"].map(|id| (id.to_owned(), json!({ "open": true, "n": 1 }))), 1);
    let page = |rules, after: &str| as_caller(&node, rules, ["", "open,-n"], |search| search.page(after, 1));

    let next = page(&[], "").expect("a page").next.expect("a cursor");
    assert_eq!(page(&[3], &next), Err(QueryError::IndexRemoved));
}
