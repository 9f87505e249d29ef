//! Runs pages, counts, totals, word searches and includes under a row rule, and compares them with reads by id (INV-PRJ-10).

use cloudlysis_core::access::{RowRule, RowRules};
use cloudlysis_core::calendar::Zones;
use cloudlysis_core::manifest::ProjectionDef;
use cloudlysis_core::query::{
    Include, IncludedView, LIMIT_MAX, Query, QueryError, Row, Search, Totals, View,
};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::{Halt, ReadTxn, Wall, invariant, json};
use serde_json::{Value, json};
use std::sync::{Arc, LazyLock};

static RULES: LazyLock<[Arc<RowRule>; 1]> = LazyLock::new(|| {
    let rule = json!({ "rule": { "rows": "!id.endsWith('1')" } });
    [Arc::new(RowRule::parse(&rule.to_string()).expect("a rule"))]
});

/// Filters that the indexes of the shop and of generated applications can serve.
fn filter_for(view: &ProjectionDef) -> &'static str {
    match view.name.as_str() {
        "order_summary" => "status == 'cancelled' || (sku == 'tea' && words(status).match('pl'))",
        "people" => "words(email).match('ex')",
        _ => "true",
    }
}

/// `nth` chooses whether the caller has a rule.
pub(super) fn check(
    view: &View,
    definition: &ProjectionDef,
    txn: &dyn ReadTxn,
    nth: u64,
) -> Result<(), Halt> {
    let rules = RowRules { rules: &*RULES, caller: &Value::Null, claims: &Value::Null, tenant: Value::Null };
    let [all, filtered] =
        ["", filter_for(definition)].map(|filter| Query::parse(filter, "", "").expect("valid"));

    let of_all = Search { txn, view, query: &all, rules: None, now: Wall::default(), is_late: &|| false };
    let search = Search { query: &filtered, rules: nth.is_multiple_of(2).then_some(&rules), ..of_all };
    let result = difference(&search, &of_all);
    let result = if result == Ok(None) { difference_of_included(&search, definition) } else { result };
    invariant!(result == Ok(None), invariants::PRJ_10, "{}: {result:?}", view.name);
    Ok(())
}

/// Each included row must be the one that its id gives, under the same rule.
fn difference_of_included(
    search: &Search<'_>,
    definition: &ProjectionDef,
) -> Result<Option<String>, QueryError> {
    let Some(field) = definition.references.keys().next() else { return Ok(None) };
    let include = &Include::parse_all(field, definition)?[0];
    let Some(view) = View::open(search.txn, &search.view.tenant, &include.view)? else { return Ok(None) };
    let others = [IncludedView { include, view, rules: search.rules.cloned() }];

    let rows = search.page("", LIMIT_MAX)?.rows;
    for (row, included) in rows.iter().zip(search.included(&rows, &others)?) {
        // The rows refer to their own ids.
        let by_id = Search { view: &others[0].view, ..*search }.get(&row.id)?;
        let expected = by_id.map_or(Value::Null, |row| json::decode(&row.json).unwrap_or_default());
        let found = json::decode::<Value>(&included).unwrap_or_default();
        if found[field]["row"] != expected {
            return Ok(Some(format!("row {} includes {found} instead of {expected}", row.id)));
        }
    }
    Ok(None)
}

fn difference(search: &Search<'_>, of_all: &Search<'_>) -> Result<Option<String>, QueryError> {
    let mut expected: Vec<Row> = Vec::new();
    for row in of_all.page("", LIMIT_MAX)?.rows {
        expected.extend(search.get(&row.id)?);
    }
    let sum: u64 = expected.iter().map(|row| row.seq).sum();

    let mut page = search.page("", LIMIT_MAX)?.rows;
    page.sort_by_cached_key(|row| row.id.token());
    let count = search.count(LIMIT_MAX)?.rows;
    let totals = Totals::parse(["", "count(),sum(seq)", "", ""], &Zones::default())?.expect("totals");
    let totals = search.totals(&totals, 1)?.first[0]["totals"].take();

    let is_equal = page == expected
        && count == expected.len()
        && totals == json!({ "count()": expected.len(), "sum(seq)": sum.to_string() });
    Ok((!is_equal).then(|| format!("{count} rows with {totals}: {page:?} instead of {expected:?}")))
}
