//! Tests of queries, in a store that also contains other tenants and other views.

use super::{
    EXAMINED_MAX, Field, Index, LIMIT_MAX, Page, Query, QueryError, Row, Search, Stage, View, version,
};
use crate::projection::keys;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::testkit::MemoryStore;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_manifest::access::RowRules;
use cloudlysis_manifest::cel::Shape;
use cloudlysis_manifest::query::field::RowRef;
use cloudlysis_manifest::query::parse;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn tenant(raw: &str) -> TenantId {
    TenantId::parse(raw).expect("a tenant")
}

fn name(raw: &str) -> Name {
    raw.parse().expect("a name")
}

fn id(raw: &str) -> EntityId {
    EntityId::parse(raw).expect("an id")
}

fn put(store: &mut MemoryStore, tenant_id: &str, view: &str, row: &str, seq: u64, value: &Value) {
    let key = keys::view(&tenant(tenant_id), &name(view), &id(row));
    let mut stored = seq.to_be_bytes().to_vec();
    stored.extend_from_slice(value.to_string().as_bytes());
    store.rows.insert((Table::View, key), stored);
}

fn search<T>(
    txn: &MemoryStore,
    tenant: &TenantId,
    name: &Name,
    fields: &str,
    read: impl FnOnce(Search<'_>) -> T,
) -> T {
    let version = json!({ "number": 1, "name": name, "hash": "", "role": "serving", "from_seq": 1, "consumer": "", "aggregates": [] });
    let view = &View {
        tenant: tenant.clone(),
        name: name.clone(),
        version: serde_json::from_value(version).expect("a record"),
        faults: cloudlysis_machine::testkit::injected_faults(),
    };
    read(Search {
        txn,
        view,
        query: &Query::parse("", "", fields).expect("a query"),
        rules: None,
        now: Wall::MAX,
        is_late: &|| false,
    })
}

fn get(
    store: &MemoryStore,
    tenant: &TenantId,
    view: &Name,
    id: &EntityId,
) -> Result<Option<Row>, QueryError> {
    search(store, tenant, view, "", |search| search.get(id))
}

fn list(
    store: &MemoryStore,
    tenant: &TenantId,
    view: &Name,
    after: Option<&str>,
    limit: usize,
    rules: Option<&RowRules<'_>>,
) -> Result<Page, QueryError> {
    search(store, tenant, view, "", |search| {
        Search { rules, ..search }.page(after.unwrap_or_default(), limit)
    })
}

/// A store with three rows, and with rows of other tenants and views whose keys are similar.
fn store() -> MemoryStore {
    let mut store = MemoryStore::default();
    for (seq, row) in [(1, "a"), (2, "ab"), (3, "b:c")] {
        put(&mut store, "acme", "orders", row, seq, &json!({ "row": row }));
    }
    for (tenant_id, view) in
        [("acme", "order"), ("acme", "orders2"), ("acm", "orders"), ("acme2", "orders"), ("", "orders")]
    {
        put(&mut store, tenant_id, view, "a", 9, &json!("somebody else's"));
        put(&mut store, tenant_id, view, "z", 9, &json!("somebody else's"));
    }
    store
}

#[test]
fn version_needs_exactly_one_aggregate_with_the_id() {
    let mut store = MemoryStore::default();
    for (tenant_id, view, kind, aggregate, applied) in [
        ("acme", "orders", "order", "o-1", 3),
        ("acme", "orders", "order", "o-2", 4),
        ("acme", "orders", "order-line", "o-2", 9),
        ("acme", "orders", "orders", "o-3", 5),
        ("acme", "orders", "orders", "o-5", 8),
        ("acme", "orders2", "order", "o-4", 6),
        ("acme2", "orders", "order", "o-4", 7),
    ] {
        let key = keys::view_source(&tenant(tenant_id), &name(view), &name(kind), &id(aggregate));
        store.rows.insert((Table::ViewSource, key), keys::position(applied).to_vec());
    }

    let key = keys::view_source(&tenant("acme"), &name("orders"), &name("order"), &id("o-5"));
    let with_dropped_event = [&2_u64.to_be_bytes()[..], &1_u64.to_be_bytes(), &[0]].concat();
    store.rows.insert((Table::ViewSource, key), with_dropped_event);

    let shown = |aggregate| version(&store, &tenant("acme"), &name("orders"), &id(aggregate)).expect("reads");
    assert_eq!(["o-1", "o-2", "o-3", "o-4", "o-5"].map(shown), [Some(3), None, Some(5), None, None]);
}

fn ids(rows: &[Row]) -> Vec<&str> {
    rows.iter().map(|row| row.id.as_str()).collect()
}

#[test]
fn a_row_is_read_by_its_id() {
    let store = store();
    let row = get(&store, &tenant("acme"), &name("orders"), &id("b:c")).expect("reads");
    assert_eq!(row, Some(Row { id: id("b:c"), seq: 3, json: br#"{"row":"b:c"}"#.into() }));
    assert_eq!(get(&store, &tenant("acme"), &name("orders"), &id("z")), Ok(None), "INV-TEN-1");
}

#[test]
fn pages_follow_each_other_and_stay_within_tenant_and_view() {
    let store = store();
    let page = |after: Option<&str>, limit| {
        list(&store, &tenant("acme"), &name("orders"), after, limit, None).expect("reads")
    };
    let all = page(None, 100);
    assert_eq!((ids(&all.rows), all.next), (vec!["a", "ab", "b:c"], None), "INV-TEN-1");
    let first = page(None, 2);
    assert_eq!((ids(&first.rows), first.next.clone()), (vec!["a", "ab"], Some("ab".into())));
    let second = page(first.next.as_deref(), 2);
    assert_eq!((ids(&second.rows), second.next), (vec!["b:c"], None));
    assert_eq!(ids(&page(Some("a"), 1).rows), ["ab"], "an id that begins like the last one is not skipped");
    assert_eq!(ids(&page(Some("aa"), 1).rows), ["ab"], "the row may be gone by now");
    assert_eq!(page(None, 0).rows.len(), 1, "no page is empty while there are rows");
    assert_eq!(page(Some("z"), 5).rows, []);
}

#[test]
fn pages_are_bounded_in_rows_and_bytes() {
    let mut store = MemoryStore::default();
    for row in 0..=LIMIT_MAX {
        put(&mut store, "acme", "orders", &format!("{row:05}"), 1, &json!(row));
    }
    let page = list(&store, &tenant("acme"), &name("orders"), None, usize::MAX, None).expect("reads");
    assert_eq!((page.rows.len(), page.next), (LIMIT_MAX, Some("00999".into())));
    let large = json!("x".repeat(3 << 20));
    for row in ["a", "b"] {
        put(&mut store, "acme", "large", row, 1, &large);
    }
    let page = list(&store, &tenant("acme"), &name("large"), None, 100, None).expect("reads");
    assert_eq!((ids(&page.rows), page.next), (vec!["a"], Some("a".into())));
}

#[test]
fn an_invalid_row_halts_the_query() {
    let mut store = store();
    let key = keys::view(&tenant("acme"), &name("orders"), &id("ab"));
    store.rows.insert((Table::View, key), b"short".to_vec());
    let halt = list(&store, &tenant("acme"), &name("orders"), None, 100, None).expect_err("not a row");
    assert!(matches!(halt, QueryError::Store(Halt::Corrupt { table: Table::View, .. })), "{halt}");
    let halt = get(&store, &tenant("acme"), &name("orders"), &id("ab")).expect_err("not a row");
    assert!(matches!(halt, QueryError::Store(Halt::Corrupt { table: Table::View, .. })), "{halt}");
}

proptest! {
    #[test]
    fn all_pages_together_contain_every_row_once(
        rows in prop::collection::btree_set(("a{0,2}", "[vw]", "[a:._=]{1,3}"), 0..20),
        limit in 1..5_usize,
    ) {
        let mut store = MemoryStore::default();
        for (tenant_id, view, row) in &rows {
            put(&mut store, tenant_id, view, row, 1, &json!(format!("{tenant_id} {view} {row}")));
        }
        for (tenant_id, view) in rows.iter().map(|(tenant_id, view, _)| (tenant_id, view)).collect::<BTreeSet<_>>() {
            let mut found = Vec::new();
            let mut after: Option<String> = None;
            loop {
                let page = list(&store, &tenant(tenant_id), &name(view), after.as_deref(), limit, None).expect("reads");
                prop_assert!(page.rows.len() <= limit);
                found.extend(page.rows);
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
            for row in &found {
                prop_assert_eq!(&row.json, &format!("\"{tenant_id} {view} {}\"", row.id).into_bytes());
            }
            let expected = rows.iter().filter(|(w, v, _)| (w, v) == (tenant_id, view)).map(|(_, _, row)| row.as_str());
            prop_assert_eq!(ids(&found).into_iter().collect::<BTreeSet<_>>(), expected.collect::<BTreeSet<_>>());
            prop_assert_eq!(found.iter().map(|row| row.id.clone()).collect::<BTreeSet<_>>().len(), found.len());
        }
    }
}

#[test]
fn row_rules_fill_a_page_and_a_long_search_ends_early() {
    let mut store = MemoryStore::default();
    for nth in 0..EXAMINED_MAX + 100 {
        let owner = if [1, 5, 9, EXAMINED_MAX + 50].contains(&nth) { "anna" } else { "ben" };
        put(&mut store, "acme", "orders", &format!("{nth:05}"), 1, &json!({ "owner": owner }));
    }
    let rule = cloudlysis_manifest::access::RowRule::parse(r#"{"rule": {"rows": "row.owner == caller.id"}}"#)
        .expect("a rule");
    let (rules, caller) = ([rule.into()], json!({ "id": "anna" }));
    let rules = RowRules { rules: &rules, caller: &caller, claims: &Value::Null, tenant: Value::Null };
    let mut after: Option<String> = None;
    for (rows, next) in
        [(&["00001", "00005"][..], Some("00005")), (&["00009"], Some("20005")), (&["20050"], None)]
    {
        let page =
            list(&store, &tenant("acme"), &name("orders"), after.as_deref(), 2, Some(&rules)).expect("reads");
        assert_eq!((&ids(&page.rows)[..], page.next.as_deref()), (rows, next));
        after = page.next;
    }
    let late = search(&store, &tenant("acme"), &name("orders"), "", |search| {
        Search { rules: Some(&rules), is_late: &|| true, ..search }.page("", 9)
    });
    assert_eq!(late.map(|page| (page.last, page.next)), Ok(("00009".into(), Some("00030".into()))));
}

#[test]
fn filters_are_true_false_or_unknown() {
    let value = &json!({ "id": 7, "total": "9.50", "at": "2026-12-24T19:00:00+01:00", "tags": ["a", 2], "who": { "e-mail": "Anna@😀", "70": 1 }, "ok": true, "no": null });
    let test = |filter: &str| parse::filter(filter).expect(filter).test(RowRef { id: "o-1", seq: 3, value });
    for filter in [
        "id == 'o-1' && row.id == 7.0 && seq < row.id && 8 > row['id']",
        "decimal(total) == 9.5 && total < decimal('10') && total > '10'",
        "at == timestamp('2026-12-24T18:00:00Z') && at > timestamp('2026-12-24')",
        "decimal(total) == total && at == timestamp(at)",
        "2 in tags && 'e-mail' in who && 70 in who && !(7 in who) && size(tags) == 2 && total.size() == 4",
        r#"who["e-mail"].lowerAscii().contains("\x61nn\141@\ud83d\ude00")"#,
        "ok && !!ok && no == null && ok != null && has(no) && !has(other.deep)",
        "other == 1 || false && false || true",
        "!(other == 1 && false)",
    ] {
        assert_eq!(test(filter), Some(true), "{filter}");
    }
    for filter in [
        "other != 1",
        "!other",
        "total != 9",
        "no != 'a'",
        "other == null",
        "!(decimal(at) > 1)",
        "!(1 in ok)",
    ] {
        assert_eq!(test(filter), None, "{filter}");
    }
}

#[test]
fn an_invalid_filter_gets_its_reason_and_position() {
    for (filter, message) in [
        ("é", "found `é` (at character 1)"),
        ("status = 'paid'", "such as `==`, or `&&` or `||`, found `= 'paid'` (at character 8)"),
        ("a == 'x", "no closing quote"),
        ("a > 2026-12-24", "a string in quotes"),
        ("!a == 1", "needs brackets"),
        ("a.exists(x, x)", "expected `startsWith`"),
        ("id == 7", "only be compared with a string"),
        ("a > timestamp('today')", "such as \"2026"),
        (&"(".repeat(60_000), "at most 32"),
        (&"a||".repeat(33), "at most 32"),
        (&format!("a in [{}]", "1,".repeat(1_001)), "at most 1000"),
    ] {
        let error = Query::parse(filter, "", "").expect_err(message).to_string();
        assert!(error.starts_with("filter: ") && error.contains(message), "{error}");
    }
}

#[test]
fn only_a_page_that_parses_no_row_is_a_copy() {
    let only_copies = |filter: &str, sort: &str, fields: &str| {
        let query = &Query::parse(filter, sort, fields).expect("a query");
        search(&store(), &tenant("acme"), &name("orders"), "", |search| {
            Search { query, ..search }.only_copies_rows("")
        })
    };

    assert!(only_copies("", "", ""));
    assert!(!only_copies("row == 'a'", "", ""));
    assert!(!only_copies("", "row", ""));
    assert!(!only_copies("", "", "row"));
}

#[test]
fn fields_select_parts_of_a_row() {
    let mut store = MemoryStore::default();
    put(&mut store, "", "v", "a", 1, &json!({ "a": 1, "b": 2, "c": [{ "d": 1, "e": 2 }] }));
    let row = search(&store, &tenant(""), &name("v"), "id, a, b.x, c.d", |search| search.get(&id("a")));
    assert_eq!(row.expect("reads").expect("a row").json, br#"{"a":1,"c":[{"d":1}]}"#);
}

#[test]
fn the_longest_entry_of_an_index_fits_into_a_key() {
    let (id, value) = (&"𠮷".repeat(128), &json!({ "a": "x".repeat(999) }));
    for fields in 1..=cloudlysis_manifest::query::index::FIELDS_MAX {
        let index = Index::new(
            &name("v"),
            &name("i"),
            &cloudlysis_manifest::query::index::IndexDef {
                fields: parse::sort(&"a,".repeat(fields)).expect("fields"),
                words: Vec::new(),
            },
            Stage::Ready,
        );
        assert!(
            index.entries(&"t".repeat(64), RowRef { id, seq: 1, value })[0].0.len()
                < cloudlysis_machine::store::KEY_BYTES_MAX
        );
    }
}

proptest! {
    #[test]
    fn the_other_spellings_of_a_number_have_its_strings(cents in -1_000_000..1_000_000_i64, scale in 0..8_usize) {
        let key_of = |value: Value| {
            let mut out = Vec::new();
            cloudlysis_manifest::query::key::value(&value, &mut out);
            out
        };
        let number = cents as f64 / 10_f64.powi(scale as i32);
        let starts = cloudlysis_manifest::query::key::other_spellings(&key_of(json!(number)));

        for text in [format!("{number}"), format!("{number:.9}")] {
            prop_assert!(starts.iter().any(|start| key_of(json!(text)).starts_with(start)), "{}", text);
        }
    }

    #[test]
    fn keys_have_the_order_of_their_numbers(whole: [i64; 2], fractions: [f64; 2]) {
        let key = |value: Value| parse::field("a").expect("a field").key(RowRef { id: "", seq: 0, value: &json!({ "a": value }) });
        prop_assert_eq!(key(whole[0].into()).cmp(&key(whole[1].into())), whole[0].cmp(&whole[1]));
        prop_assert_eq!(key(fractions[0].into()).partial_cmp(&key(fractions[1].into())), fractions[0].partial_cmp(&fractions[1]));
    }

    #[test]
    fn a_field_is_read_back_from_its_text(names in prop::collection::vec("id|row|size|true|has|.{0,3}", 1..3)) {
        let field = Field { place: cloudlysis_manifest::query::field::Place::Path(names), function: None };
        prop_assert_eq!(parse::field(&field.to_string()), Ok(field));
    }
}

#[test]
fn a_comparison_with_two_readings_is_found() {
    let value = &json!({ "total": "9.00", "zip": "01067", "qty": 3, "name": "tea", "seats": ["7"] });
    let is_ambiguous = |filter: &str| {
        let condition = parse::filter(filter).expect(filter);
        condition.ambiguous_field(RowRef { id: "o-1", seq: 3, value }, &Shape::Unknown).is_some()
    };

    for filter in
        ["total > '50.00'", "total < 50", "total == '9.0'", "total in [9]", "!(qty == '3')", "!(7 in seats)"]
    {
        assert!(is_ambiguous(filter), "{filter}");
    }
    for filter in
        ["decimal(total) > 50", "total == '9.00'", "zip == '1067'", "name > 'a'", "qty > 5 && total > 50"]
    {
        assert!(!is_ambiguous(filter), "{filter}");
    }
}
