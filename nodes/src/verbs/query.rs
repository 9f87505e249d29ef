//! `cloudlysis query`: reads the rows of a view through the gateway.
//!
//! The fields of the rows are the columns of the table. They can change from page to page: then a new header is printed.

use super::output::cell;
use super::request::{RequestError, Response, exchange};
use super::{VerbError, event, export, print, progress};
use crate::cli::{NodeArguments, QueryArguments, QueryFormat};
use cloudlysis_core::CollectTree;
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Once;
use std::time::{Duration, Instant};

/// The number of rows in a page with `--all`: the largest page that a node returns.
const PAGE_WITH_ALL: u32 = 1_000;
/// How long the request for a further page is repeated.
const REPEAT_WITHIN: Duration = Duration::from_secs(30);
/// The most tenants that are searched for rows, after a query without a tenant has found none.
const TENANTS_TRIED_MAX: usize = 20;
/// The maximum width of a column. Longer values are printed completely, and move the next columns.
const WIDTH_MAX: usize = 40;

/// The arguments that are the same for all pages.
fn parameters_of(arguments: &QueryArguments) -> BTreeMap<&'static str, String> {
    let limit = arguments.limit.or(arguments.all.then_some(PAGE_WITH_ALL));
    let switch = |is_on: bool| is_on.then(|| "true".to_owned());
    let parameters = [
        ("filter", arguments.filter.clone()),
        ("sort", arguments.sort.clone()),
        ("fields", arguments.fields.clone()),
        ("include", arguments.include.clone()),
        ("group", arguments.group.clone()),
        ("totals", arguments.totals.clone()),
        ("time_zone", arguments.time_zone.clone()),
        ("complete", arguments.complete.map(|complete| complete.to_string())),
        ("at_least", arguments.at_least.clone()),
        ("limit", limit.map(|limit| limit.to_string())),
        ("count", switch(arguments.count)),
        ("explain", switch(arguments.explain)),
    ];
    parameters.into_iter().filter_map(|(name, value)| Some((name, value?))).collect_tree()
}

pub(super) async fn run(arguments: QueryArguments) -> Result<(), VerbError> {
    let parameters = parameters_of(&arguments);
    let QueryArguments { node, view, id, count, mut after, all, format, .. } = arguments;
    let may_lack_tenant = node.tenant.is_none() && after.is_none() && !node.json;

    if let Some(id) = id {
        let printed = print_one_row(&node, &view, &id, &parameters).await;
        if may_lack_tenant
            && matches!(printed, Err(VerbError::Request(RequestError::Refused { status: 404, .. })))
        {
            suggest_tenants(&node, &view).await;
        }
        return printed;
    }

    if format == Some(QueryFormat::Csv) {
        let query = parameters.into_iter().chain(after.map(|after| ("after", after))).collect_tree();
        export::run(&node, &view, &query).await?;
        if may_lack_tenant {
            suggest_tenants(&node, &view).await;
        }
        return Ok(());
    }

    // One page per round. Without `--all`, the first page that has rows is the last.
    let mut table = Table::default();
    loop {
        let query = parameters.clone().into_iter().chain(after.map(|after| ("after", after))).collect_tree();
        let page = get(&node, &["v1", "query", &view], &query).await?.body;
        if let Some(plan) = page.get("explain") {
            print_plan(plan);
        }
        if count {
            print_count(&page, node.json);
            if may_lack_tenant && page["count"] == 0 {
                suggest_tenants(&node, &view).await;
            }
            return Ok(());
        }

        let rows =
            page.get("groups").unwrap_or(&page["rows"]).as_array().map(Vec::as_slice).unwrap_or_default();
        if node.json {
            rows.iter().for_each(|row| print_marked(row.clone(), &page));
        } else {
            table.print(rows);
        }

        if let Some(count) = page["group_count"].as_u64().filter(|count| *count > rows.len() as u64) {
            progress(&format!("these are {} of {count} groups", rows.len()));
        }
        let Some(next) = page["next"].as_str() else {
            // A total has a row even if the view has none.
            if may_lack_tenant && (rows.is_empty() || page.get("group_count").is_some()) {
                suggest_tenants(&node, &view).await;
            }
            return Ok(());
        };
        // A long search can end a page before it has found a row.
        if !all && !rows.is_empty() {
            progress(&format!("there are more rows: use --after {} or --all", cell(next)));
            return Ok(());
        }
        after = Some(next.to_owned());
    }
}

/// Names tenants with rows in a view, if the default tenant has none.
///
/// No node has a list of all tenants, so those of the latest events are tried. Each request has the rights of the caller.
async fn suggest_tenants(node: &NodeArguments, view: &str) {
    let has_rows = async |node: &NodeArguments| {
        let page =
            exchange(node, Method::GET, &["v1", "query", view], |request| request.query(&[("limit", 1)]))
                .await
                .ok()?;
        Some(!page.body["rows"].as_array()?.is_empty())
    };
    if has_rows(node).await != Some(false) {
        return;
    }

    let mut with_rows = Vec::new();
    for tenant in event::latest_tenants(node).await.iter().take(TENANTS_TRIED_MAX) {
        if has_rows(&node.of_tenant(tenant.in_requests())).await == Some(true) {
            with_rows.push(tenant.token());
        }
    }

    let advice = match &with_rows[..] {
        [] => "if your commands had a tenant, add --tenant".to_owned(),
        tenants => format!("choose another with --tenant, such as {}", tenants.join(", ")),
    };
    progress(&format!("the default tenant has no rows in this view; {advice}"));
}

pub(super) fn warn_of_incomplete_view() {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        progress("warning: the view lacks an event that is a dead letter: see `cloudlysis dlq ls`")
    });
}

pub(super) fn warn_of_erased_events() {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| progress("warning: the view still includes erased events: see `cloudlysis view ls`"));
}

/// Prints a part of a page as JSON, with the marks of its view.
fn print_marked(mut part: Value, page: &Value) {
    for mark in ["includes_erased", "incomplete"] {
        if page[mark] == true {
            part[mark] = true.into();
        }
    }
    print(&part.to_string());
}

fn print_plan(plan: &Value) {
    let index = plan["index"].as_str().unwrap_or("none");
    let examined =
        plan["examined"].as_u64().map(|rows| format!("; rows examined: {rows}")).unwrap_or_default();
    progress(&format!("index: {index}{examined}"));
}

fn print_count(page: &Value, is_json: bool) {
    let count = &page["count"];
    let is_exact = page["count_exact"] == true;
    if is_json {
        print_marked(json!({ "count": count, "count_exact": is_exact }), page);
    } else {
        print(&format!("{}{count}", if is_exact { "" } else { "at least " }));
    }
}

/// Sends a query. The request for a further page is repeated if the gateway asks for that.
async fn get(
    node: &NodeArguments,
    path: &[&str],
    query: &BTreeMap<&str, String>,
) -> Result<Response, VerbError> {
    let started = Instant::now();
    loop {
        let response = if query.contains_key("filter") {
            // A filter can be too long for a URL.
            exchange(node, Method::POST, path, |request| request.body(json!(query).to_string())).await?
        } else {
            exchange(node, Method::GET, path, |request| request.query(query)).await?
        };
        if response.body["incomplete"] == true {
            warn_of_incomplete_view();
        }
        if response.body["includes_erased"] == true {
            warn_of_erased_events();
        }
        if response.status.is_success() {
            return Ok(response);
        }

        // A refusal after the first page would leave the user with a part of the rows.
        let is_further_page = query.contains_key("after");
        match response.body["retry_after_ms"].as_u64().map(Duration::from_millis) {
            Some(pause) if is_further_page && started.elapsed() + pause < REPEAT_WITHIN => {
                tokio::time::sleep(pause).await;
            }
            Some(_) | None => return Err(response.refusal().into()),
        }
    }
}

/// Prints one row, with the version of its aggregate, if the gateway knows it.
async fn print_one_row(
    node: &NodeArguments,
    view: &str,
    id: &str,
    query: &BTreeMap<&str, String>,
) -> Result<(), VerbError> {
    let Response { version, mut body, .. } = get(node, &["v1", "query", view, id], query).await?;
    if let (Some(version), Some(fields)) = (version, body.as_object_mut()) {
        fields.insert("version".to_owned(), json!(version));
    }
    if node.json {
        print(&body.to_string());
    } else {
        Table::default().print(std::slice::from_ref(&body));
    }
    Ok(())
}

/// A column, in the order of the table.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Column {
    Id,
    /// The version of the aggregate with the same id.
    Version,
    /// The whole row, if it is not an object.
    Row,
    /// A field of the row, with its name as it is printed.
    Field(String),
    Total(String),
}

impl Column {
    fn title(&self) -> &str {
        match self {
            Self::Id => "ID",
            Self::Version => "VERSION",
            Self::Row => "ROW",
            Self::Field(name) | Self::Total(name) => name,
        }
    }
}

/// A table whose columns depend on its rows.
#[derive(Default)]
struct Table {
    /// The columns with their widths.
    columns: Vec<(Column, usize)>,
}

impl Table {
    fn print(&mut self, rows: &[Value]) {
        self.lines(rows).iter().for_each(|line| print(line));
    }

    /// The lines for a page of rows. They begin with a header if the columns are not the same as before.
    fn lines(&mut self, rows: &[Value]) -> Vec<String> {
        let rows: Vec<BTreeMap<Column, String>> = rows.iter().map(cells).collect();
        let columns: BTreeSet<&Column> = rows.iter().flat_map(BTreeMap::keys).collect_tree();

        let mut lines = Vec::new();
        let has_same_columns = self.columns.iter().map(|(column, _)| column).eq(columns.iter().copied());
        if !rows.is_empty() && !has_same_columns {
            let width = |column: &Column| {
                let cells = rows.iter().filter_map(|row| row.get(column)).map(String::as_str);
                let widths = cells.chain([column.title()]).map(|text| text.chars().count());
                widths.max().unwrap_or_default().min(WIDTH_MAX)
            };
            self.columns = columns.into_iter().map(|column| (column.clone(), width(column))).collect();
            lines.push(self.line(Column::title));
        }

        lines.extend(rows.iter().map(|row| self.line(|column| row.get(column).map_or("", String::as_str))));
        lines
    }

    fn line<'t>(&'t self, text: impl Fn(&'t Column) -> &'t str) -> String {
        let cells = self.columns.iter().map(|(column, width)| format!("{:<width$}", text(column)));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    }
}

/// The names and the texts of the fields of an object.
fn fields_of(object: &Value) -> impl Iterator<Item = (String, String)> {
    object.as_object().into_iter().flatten().map(|(name, value)| (cell(name).into_owned(), text(value)))
}

/// The cells of a row or a group.
fn cells(row: &Value) -> BTreeMap<Column, String> {
    if let Some(totals) = row.get("totals") {
        let keys = fields_of(&row["key"]).map(|(name, value)| (Column::Field(name), value));
        return keys
            .chain(fields_of(totals).map(|(name, value)| (Column::Total(name), value)))
            .collect_tree();
    }

    let mut cells: BTreeMap<_, _> = [(Column::Id, text(&row["id"]))].collect_tree();
    if let Some(version) = row.get("version") {
        cells.insert(Column::Version, text(version));
    }
    if !row["row"].is_object() {
        cells.insert(Column::Row, text(&row["row"]));
    }

    cells.extend(fields_of(&row["row"]).map(|(name, value)| (Column::Field(name), value)));
    for (reference, other) in row["included"].as_object().into_iter().flatten() {
        let fields = fields_of(&other["row"]);
        cells.extend(
            fields.map(|(name, value)| (Column::Field(format!("{}.{name}", cell(reference))), value)),
        );
    }
    cells
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), |text| cell(text).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_of_the_rows_are_the_columns() {
        let mut table = Table::default();
        let row = |id: &str, row| json!({ "id": id, "seq": 1, "row": row });
        let first = [
            row("o-1", json!({ "status": "shipped", "cents": 900 })),
            row("o-2", json!({ "status": "on its way", "items": [1] })),
        ];
        assert_eq!(
            table.lines(&first),
            ["ID   cents  items  status", "o-1  900           shipped", "o-2         [1]    \"on its way\"",]
        );
        assert_eq!(table.lines(&first[..0]), [""; 0], "an empty page");
        assert_eq!(table.lines(&[row("o-3", json!(7))]), ["ID   ROW", "o-3  7"], "other columns");
    }
}
