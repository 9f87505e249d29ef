//! Makes the responses to queries from one snapshot: a row, a page, or groups.

use super::queries::{ParsedQuery, Service};
use cloudlysis_core::json;
use cloudlysis_core::manifest::App;
use cloudlysis_core::query::{
    self, GROUPS_MAX, IncludedView, LIMIT_DEFAULT, QueryError, Search, Totals, View,
};
use cloudlysis_core::wire::id::EntityId;
use cloudlysis_proto::query::{
    self as wire, Explanation, GetRequest, GetResponse, ListRequest, ListResponse,
};
use std::sync::Arc;

/// Tells a gateway which arguments this node knows.
pub const REVISION: u32 = 1;

/// Why a query that needs a complete view fails. It shows no id and no count.
#[must_use]
pub fn blocked(view: &str) -> String {
    format!(
        "view `{view}` lacks an event that is a dead letter; see `cloudlysis dlq ls`. A client can accept that with `complete=false`"
    )
}

/// Whether one of the views lacks an event. That is an error if the query needs complete views.
pub(super) fn is_incomplete(
    search: &Search<'_>,
    others: &[IncludedView<'_>],
    needs_all: bool,
) -> Result<bool, QueryError> {
    for view in [search.view].into_iter().chain(others.iter().map(|other| &other.view)) {
        if view.is_incomplete(search.txn)? {
            return if needs_all { Err(QueryError::Blocked(blocked(view.name.as_str()))) } else { Ok(true) };
        }
    }
    Ok(false)
}

/// Whether one of the views includes the events of an erased aggregate.
pub(super) fn includes_erased(search: &Search<'_>, others: &[IncludedView<'_>]) -> Result<bool, QueryError> {
    for view in [search.view].into_iter().chain(others.iter().map(|other| &other.view)) {
        if view.includes_erased(search.txn)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn included_views<'p>(
    search: &Search<'_>,
    parsed: &'p ParsedQuery,
) -> Result<Vec<IncludedView<'p>>, QueryError> {
    let mut all = Vec::new();
    for (include, ParsedQuery { tenant, view, rules, .. }) in &parsed.includes {
        let opened = View::open(search.txn, tenant, view)?
            .ok_or_else(|| QueryError::BeingBuilt { view: view.clone() })?;
        all.push(IncludedView {
            include,
            view: opened,
            rules: rules.as_ref().map(|rules| rules.in_tenant(tenant)),
        });
    }
    Ok(all)
}

fn explanation(search: &Search<'_>, index: Option<String>, examined: usize) -> Explanation {
    // With row rules, this number would tell the caller about hidden rows.
    let examined = search.rules.is_none().then_some(examined as u64);
    Explanation { index, examined, version: search.view.version.number }
}

impl Service {
    pub(super) fn get(
        &self,
        search: &Search<'_>,
        parsed: &ParsedQuery,
        request: &GetRequest,
        id: &EntityId,
    ) -> Result<GetResponse, QueryError> {
        let Search { txn, view, .. } = *search;
        if let Some(app) = request.is_complete.then(|| Arc::clone(&self.app.borrow()))
            && let Some(detail) = why_incomplete(search, &app, id)?
        {
            return Err(QueryError::Blocked(detail));
        }

        let others = included_views(search, parsed)?;
        let incomplete = is_incomplete(search, &others, request.complete)?;
        let row = search.get(id)?;
        let included = search.included(row.as_slice(), &others)?.pop().unwrap_or_default();

        // The version would reveal a row that the caller may not see.
        let version = query::version(txn, &view.tenant, &view.version.name, id)?.filter(|_| row.is_some());
        Ok(GetResponse {
            row: row.map(|row| wire::Row { included, ..row_message(row) }),
            version,
            as_of: view.as_of(txn)?.to_string(),
            stale: false,
            incomplete,
            includes_erased: includes_erased(search, &others)?,
            revision: REVISION,
        })
    }

    /// Reads one page, with the count and the explanation if requested. `stale` says that the view lacks `at_least`.
    pub(super) fn list(
        &self,
        search: &Search<'_>,
        parsed: &ParsedQuery,
        request: &ListRequest,
        stale: bool,
    ) -> Result<ListResponse, QueryError> {
        let others = included_views(search, parsed)?;
        let incomplete = is_incomplete(search, &others, request.complete())?;
        let empty = self.empty_response(search, request)?;

        // The included rows can leave room only for a shorter page.
        let mut limit = if request.limit == 0 { LIMIT_DEFAULT } else { request.limit as usize };
        let (page, included) = loop {
            let page = self.page(parsed, search, &request.after, limit)?;
            let included = search.included(&page.rows, &others)?;
            if included.len() == page.rows.len() {
                break (page, included);
            }
            limit = included.len();
        };

        let count = (request.count > 0).then(|| search.count(request.count as usize)).transpose()?;
        let rows = page.rows.into_iter().zip(included);
        Ok(ListResponse {
            explain: request.explain.then(|| explanation(search, page.index, page.examined)),
            rows: rows.map(|(row, included)| wire::Row { included, ..row_message(row) }).collect(),
            next: page.next.unwrap_or_default(),
            stale,
            incomplete,
            includes_erased: includes_erased(search, &others)?,
            count: count.map(|count| count.rows as u64),
            count_exact: count.is_some_and(|count| count.is_exact),
            ..empty
        })
    }

    pub(super) fn groups(
        &self,
        search: &Search<'_>,
        request: &ListRequest,
        totals: &Totals,
    ) -> Result<ListResponse, QueryError> {
        let incomplete = is_incomplete(search, &[], request.complete.unwrap_or(!request.stale_ok))?;
        let empty = self.empty_response(search, request)?;

        let limit = if request.limit == 0 { GROUPS_MAX } else { request.limit as usize };
        let groups = search.totals(totals, limit)?;
        Ok(ListResponse {
            explain: request.explain.then(|| explanation(search, groups.index, groups.examined)),
            groups: groups.first.iter().map(json::encode).collect(),
            group_count: Some(groups.count as u32),
            incomplete,
            includes_erased: includes_erased(search, &[])?,
            ..empty
        })
    }

    /// What pages and groups have in common. It fails if the request needs another version of the view.
    fn empty_response(&self, search: &Search<'_>, request: &ListRequest) -> Result<ListResponse, QueryError> {
        let Search { txn, view, rules, .. } = *search;
        let current =
            request.current_version.then(|| self.app.borrow().projections.get(&view.name).cloned()).flatten();
        if current.as_ref().is_some_and(|current| !view.is_made_by(current)) {
            return Err(QueryError::Blocked(format!(
                "the new version of view `{}` does not serve yet: see `view ls`",
                view.name
            )));
        }

        Ok(ListResponse {
            id_rules: current.iter().flat_map(|current| current.id_rules()).collect(),
            row_rules_applied: rules.is_some(),
            as_of: view.as_of(txn)?.to_string(),
            revision: REVISION,
            ..ListResponse::default()
        })
    }
}

/// Why a saga must not read a row yet.
fn why_incomplete(search: &Search<'_>, app: &App, id: &EntityId) -> Result<Option<String>, QueryError> {
    let Search { txn, view, .. } = *search;
    let Some(definition) = app.projections.get(&view.name) else { return Ok(None) };
    Ok(view.why_saga_waits(txn, definition, id, &|| app.row_paths_of_sagas(&view.name))?)
}

pub(super) fn row_message(row: query::Row) -> wire::Row {
    wire::Row { id: row.id.as_str().to_owned(), seq: row.seq, value: row.json, included: Vec::new() }
}
