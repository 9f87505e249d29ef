//! The queries of tests and simulations. They have the rules and the indexes of real ones, and read all pages unless they have a `limit`.

use super::Cluster;
use crate::format::caller::rights_of;
use crate::format::query::Arguments;
use cloudlysis_core::access::{self, Action, Rights, RowRules};
use cloudlysis_core::json;
use cloudlysis_core::query::{IncludedView, QueryError, Row, Search, View};
use cloudlysis_core::wire::id::TenantId;
use serde_json::{Value, json};

fn rows_of(search: &Search<'_>, others: &[IncludedView<'_>], limit: usize) -> Result<Value, QueryError> {
    let mut rows: Vec<Row> = Vec::new();
    let mut next = Some(String::new());
    while let Some(after) = next.filter(|_| rows.len() < limit) {
        let page = search.page(&after, limit - rows.len())?;
        rows.extend(page.rows);
        next = page.next;
    }

    let decode = |bytes: &[u8]| json::decode::<Value>(bytes).unwrap_or_default();
    let mut results = Vec::new();
    for row in &rows {
        let included = search.included(std::slice::from_ref(row), others)?.concat();
        results.push(json!({ "id": row.id, "row": decode(&row.json), "included": decode(&included) }));
    }
    Ok(json!({ "ids": Vec::from_iter(rows.iter().map(|row| &row.id)), "rows": results, "denied": false }))
}

impl Cluster {
    /// Returns `denied`, and else `groups`, or `ids` and `rows`.
    pub(crate) fn query(&self, tenant: &TenantId, written: &Value) -> Result<Value, QueryError> {
        let app = &self.app;
        let definition = app.projections.values().find(|view| written["view"] == view.name.as_str());
        let definition = definition.ok_or_else(|| QueryError::invalid("view", "it is unknown"))?;
        let Arguments { query, includes, totals } = Arguments::parse(written, definition, app)?;

        // The view of the query comes first, and then the included ones.
        let views =
            Vec::from_iter([&definition.name].into_iter().chain(includes.iter().map(|one| &one.view)));
        let rights = match written.get("as").map(|caller| rights_of(caller, app)).transpose() {
            Ok(rights) => rights,
            // A deployment has removed its role.
            Err(_) => return Ok(json!({ "denied": true })),
        };
        let mut rules = Vec::new();
        for (position, view) in views.iter().enumerate() {
            let action = Action::Query { view: view.as_str(), is_by_id: position > 0 };
            match rights.as_ref().map(|rights| access::decide(&app.roles, rights, Some(tenant), &action)) {
                Some(Err(_)) => return Ok(json!({ "denied": true })),
                allowed => rules.push(allowed.and_then(|allowed| allowed.ok()?.rows)),
            }
        }

        let txn = &self.projection.store.committed();
        let open = |position: usize| {
            let view = View::open(txn, tenant, views[position])?;
            let rules =
                rules[position].as_ref().zip(rights.as_ref()).map(|(rules, Rights { caller, .. })| {
                    RowRules {
                        rules,
                        caller: &caller.fields,
                        claims: &caller.claims,
                        tenant: tenant.as_str().into(),
                    }
                });
            view.map(|view| (view, rules))
                .ok_or_else(|| QueryError::BeingBuilt { view: views[position].clone() })
        };
        let (view, own_rules) = &open(0)?;
        let others = includes
            .iter()
            .zip(1..)
            .map(|(include, at)| open(at).map(|(view, rules)| IncludedView { include, view, rules }));
        let others = others.collect::<Result<Vec<_>, _>>()?;

        let query = &query.typed(txn, view)?;
        let search =
            Search { txn, view, query, rules: own_rules.as_ref(), now: self.now().wall, is_late: &|| false };
        let limit = written["limit"].as_u64().map_or(usize::MAX, |limit| limit as usize);
        match totals {
            Some(totals) => Ok(json!({ "groups": search.totals(&totals, limit)?.first, "denied": false })),
            None => rows_of(&search, &others, limit),
        }
    }
}
