//! `GET` and `POST /v1/query/{view}`, and `GET /v1/query/{view}/{id}`: three operations for each view.
//!
//! Live queries are only mentioned: generated clients would ask for them in `Accept`, and cannot read them.

use super::Document;
use super::names::{component, operation};
use super::responses::{header, known_problem, parameter, parameters, problem, schema};
use super::types::schema_of;
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::{App, ProjectionDef, Subject};
use serde_json::{Map, Value, json};

const OF_PAGE: [&str; 6] = ["Filter", "Sort", "Limit", "After", "Count", "Explain"];
const OF_ALL: [&str; 7] = ["Fields", "AtLeast", "WaitMs", "Stale", "Tenant", "Include", "Complete"];
const OF_TOTALS: [&str; 3] = ["Group", "Totals", "TimeZone"];

pub(super) fn add(app: &App, document: &mut Document<'_>) {
    if app.projections.is_empty() {
        return;
    }

    let arguments = document.components.add("QueryArguments", arguments());
    for view in app.projections.values() {
        add_view(view, app, &arguments, document);
    }
}

/// The schema of a row with its id. `row` is the name of the row's component.
fn result_schema(row: &str) -> Value {
    json!({
        "type": "object",
        "required": ["id", "row", "seq"],
        "properties": {
            "id": { "type": "string" },
            "row": schema(row),
            "stale": { "type": "boolean" },
            "incomplete": { "type": "boolean", "description": "An event is missing, because it is a dead letter." },
            "includes_erased": { "type": "boolean", "description": "The view still has the effect of erased events." },
            "seq": {
                "type": "integer",
                "format": "int64",
                "minimum": 0,
                "description": "The sequence of the event that last changed the row.",
            },
        },
    })
}

fn included_schema(view: &ProjectionDef, app: &App) -> Value {
    let references = view.references.iter().map(|(field, other)| {
        let properties = json!({ "id": { "type": "string" }, "row": row(&app.projections[other], app), "seq": { "type": "integer" } });
        let required = ["id", "row", "seq"];
        (field, json!({ "type": ["object", "null"], "x-view": other, "required": required, "properties": properties }))
    });
    json!({ "type": "object", "description": "With `include`.", "properties": Value::from_iter(references) })
}

fn page_schema(result: &str) -> Value {
    json!({
        "type": "object",
        "required": ["next", "rows"],
        "properties": {
            "next": {
                "type": ["string", "null"],
                "description": "The value of `after` for the next page; `null` at the end.",
            },
            "as_of": { "type": "string", "description": "The position of the view." },
            "count": { "type": "integer" },
            "count_exact": { "type": "boolean", "description": "Otherwise there may be more rows." },
            "explain": { "type": "object", "description": "`index`, `examined` and `version`." },
            "stale": { "type": "boolean" },
            "incomplete": { "type": "boolean", "description": "An event is missing, because it is a dead letter." },
            "includes_erased": { "type": "boolean", "description": "The view still has the effect of erased events." },
            "group_count": { "type": "integer" },
            "groups": {
                "type": "array",
                "description": "With `group` or `totals`. Their items name the fields of `key` and `totals`.",
                "items": {
                    "type": "object",
                    "required": ["key", "totals"],
                    "properties": { "key": { "type": "object" }, "totals": { "type": "object" } },
                },
            },
            "rows": { "type": "array", "items": schema(result) },
        },
    })
}

/// Adds the schemas and the three operations of a view. `arguments` is the name of the component for the body of a search.
fn add_view(view: &ProjectionDef, app: &App, arguments: &str, document: &mut Document<'_>) {
    let name = view.name.as_str();
    let row = document.components.add(&component(&[name, "row"]), row(view, app));
    let mut result = result_schema(&row);
    if !view.references.is_empty() {
        result["properties"]["included"] = included_schema(view, app);
    }
    let result = document.components.add(&component(&[name, "result"]), result);
    let page = document.components.add(&component(&[name, "page"]), page_schema(&result));

    let [list, get, search] =
        ["list", "get", "search"].map(|verb| document.operations.unique(&operation(&[verb, name])));
    let search = json!({
        "operationId": search,
        "summary": format!("Read a page of the view `{name}`, with a filter that is too long for an address."),
        "tags": [name],
        "parameters": [parameter("Tenant")],
        "requestBody": { "required": true, "content": { "application/json": { "schema": schema(arguments) } } },
        "responses": page_responses(&page),
    });
    let mut list = json!({
        "operationId": list,
        "summary": format!("Read a page of the view `{name}`."),
        "description": "With `Accept: text/event-stream`, the response is a stream of the rows and their changes.",
        "tags": [name],
        "parameters": OF_PAGE.iter().chain(&OF_ALL).chain(&OF_TOTALS).copied().map(parameter).collect::<Value>(),
        "responses": page_responses(&page),
    });
    let words =
        Vec::from_iter(view.indexes.values().map(|index| &index.words).filter(|words| !words.is_empty()));
    if !words.is_empty() {
        list["x-words"] = json!(words);
    }

    let mut get = json!({
        "operationId": get,
        "summary": format!("Read a row of the view `{name}`."),
        "tags": [name],
        "parameters": std::iter::once("Id").chain(OF_ALL).map(parameter).collect::<Value>(),
        "responses": responses(&result, &["row_not_found", "unknown_view", "tenant_not_placed"]),
    });
    let version = header("The version of the aggregate, if the row has its id. Send it in `If-Match`.");
    get["responses"]["200"]["headers"] = json!({ "ETag": version });

    document.paths.insert(format!("/v1/query/{name}"), json!({ "get": list, "post": search }));
    document.paths.insert(format!("/v1/query/{name}/{{id}}"), json!({ "get": get }));
}

/// The parameters of a page as the fields of a body.
fn arguments() -> Value {
    let all = parameters();
    let in_address = OF_PAGE
        .iter()
        .chain(&OF_ALL)
        .chain(&OF_TOTALS)
        .map(|name| &all[name])
        .filter(|one| one["in"] == "query");
    let fields = in_address.filter_map(|one| {
        let mut field = one["schema"].clone();
        field["description"] = one["description"].clone();
        Some((one["name"].as_str()?.to_owned(), field))
    });
    json!({ "type": "object", "additionalProperties": false, "properties": fields.collect_tree::<Map<_, _>>() })
}

/// The responses of a query for a page. `page` names its schema.
fn page_responses(page: &str) -> Value {
    let mut responses = responses(page, &["unknown_view", "tenant_not_placed"]);
    let csv = json!({ "type": "string", "description": "The rows of all pages, if this is the first type in `Accept`. With `text/csv; end-mark=ff`, the byte 0xFF follows the last row." });
    responses["200"]["content"]["text/csv"] = json!({ "schema": csv });
    responses["500"] = problem("The export as CSV has failed.", ["export_incomplete"]);
    responses
}

/// The responses of a query. `found` names the schema of its result; `not_found` has the codes of status 404.
fn responses(found: &str, not_found: &[&str]) -> Value {
    json!({
        "200": {
            "description": "Found.",
            "content": { "application/json": { "schema": schema(found) } },
        },
        "400": known_problem("invalid_request"),
        "404": problem("Not found.", not_found.iter().copied()),
        "409": problem("Events that the query needs are dead letters.", ["view_blocked"]),
        "410": problem("The tenant, or the index of the cursor, is gone.", ["tenant_erased", "view_changed"]),
        "412": problem("`at_least` is a position in another stream.", ["other_stream"]),
        "422": problem("The view cannot give this result.", ["not_indexed", "query_too_large", "unfit_value"]),
        "503": known_problem("unavailable"),
        "504": known_problem("unavailable"),
    })
}

/// The schema of a row. No field is required: each event may write other ones, and a query or a role may leave any out.
fn row(view: &ProjectionDef, app: &App) -> Value {
    let mut row = schema_of(&app.types.of(&Subject::Row(view.name.clone())));
    row["description"] = format!("A row of the view `{}`.", view.name).into();
    row
}
