//! Reads the arguments of a query from its address, and from the JSON object in the body of a POST.

use super::input::{self, bad_request};
use axum::body::Body;
use axum::extract::Query;
use axum::http::request::Parts;
use axum::http::{Method, Uri};
use cloudlysis_core::query::{COUNT_MAX, TEXT_BYTES_MAX};
use cloudlysis_core::source::suggest::proposal;
use cloudlysis_process::body;
use cloudlysis_process::problem::Problem;
use cloudlysis_proto::query::ListRequest;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::fmt::Display;

const OF_ROW: [&str; 6] = ["fields", "include", "complete", "at_least", "wait_ms", "stale"];
const OF_PAGE: [&str; 9] =
    ["filter", "sort", "limit", "after", "count", "explain", "group", "totals", "time_zone"];
const LISTS: [&str; 5] = ["sort", "fields", "include", "group", "totals"];
const BODY_BYTES_MAX: usize = 4 * TEXT_BYTES_MAX;

pub(super) fn invalid(detail: impl Display) -> Problem {
    bad_request("invalid_query", detail)
}

fn in_address(uri: &Uri) -> Result<Vec<(String, String)>, Problem> {
    Query::try_from_uri(uri).map(|Query(pairs)| pairs).map_err(|error| invalid(error.body_text()))
}

/// The arguments of a query for one row. Other arguments are ignored, as in earlier releases.
pub(super) fn of_row(uri: &Uri) -> Result<ListRequest, Problem> {
    read(in_address(uri)?.into_iter().filter(|(name, _)| OF_ROW.contains(&name.as_str())))
}

/// The arguments of a query for a page. Those in a body are converted to the text that they would have in an address.
pub(super) async fn of_page(
    caller: Option<&str>,
    request: &Parts,
    body: Body,
) -> Result<ListRequest, Problem> {
    let mut pairs = in_address(&request.uri)?;
    if request.method == Method::POST {
        let body = input::body(caller, body, BODY_BYTES_MAX, BODY_BYTES_MAX).await?;
        let fields: Map<String, Value> =
            if body.is_empty() { Map::new() } else { body::object(&body, "").map_err(invalid)? };
        for (name, value) in fields {
            let text = match value {
                Value::Null => continue,
                Value::String(text) => Some(text),
                Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
                Value::Array(items) if LISTS.contains(&name.as_str()) => {
                    items.iter().map(Value::as_str).collect::<Option<Vec<_>>>().map(|items| items.join(","))
                }
                Value::Array(_) | Value::Object(_) => None,
            };
            let text = text.ok_or_else(|| invalid(format!("{name:.100}: expected a string or a number")))?;
            pairs.push((name, text));
        }
    }
    read(pairs.into_iter())
}

/// Makes a request from the names and texts of arguments. An unknown or repeated name is an error.
fn read(pairs: impl Iterator<Item = (String, String)>) -> Result<ListRequest, Problem> {
    let mut request = ListRequest::default();
    let mut seen = BTreeSet::new();
    for (name, text) in pairs {
        let expected = |what: &str| invalid(format!("{name}: expected {what}, found `{text:.40}`"));
        let number = || text.parse::<u32>().map_err(|_| expected("an integer within the limit"));
        let flag = || text.parse::<bool>().map_err(|_| expected("`true` or `false`"));

        match (name.as_str(), text.as_str()) {
            _ if !seen.insert(name.clone()) => return Err(invalid(format!("{name}: it is given twice"))),
            ("filter", _) => request.filter = text,
            ("sort", _) => request.sort = text,
            ("fields", _) => request.fields = text,
            ("include", _) => request.include = text,
            ("group", _) => request.group = text,
            ("totals", _) => request.totals = text,
            ("time_zone", _) => request.time_zone = text,
            ("complete", _) => request.complete = Some(flag()?),
            ("after", _) => request.after = text,
            ("at_least", _) => request.at_least = text,
            ("limit", _) if number()? == 0 => return Err(invalid("`limit` is 0; use at least 1")),
            ("limit", _) => request.limit = number()?,
            ("count", "true") => request.count = COUNT_MAX as u32,
            ("count", "false") => {}
            ("count", _) => request.count = number()?,
            ("wait_ms", _) => request.wait_ms = Some(number()?),
            ("explain", _) => request.explain = flag()?,
            ("stale", "ok") => request.stale_ok = true,
            ("stale", _) => return Err(expected("`ok`")),
            _ => return Err(unknown_field(&name)),
        }
    }
    Ok(request)
}

fn unknown_field(name: &str) -> Problem {
    let name = format!("{name:.100}");
    // An unescaped `&&` splits a filter, and its second half arrives as the name of a field.
    let is_rest_of_filter = name.is_empty() || name.starts_with(' ') || name.contains(['<', '>']);
    let help = if is_rest_of_filter {
        "write `&&` as `%26%26` in an address".to_owned()
    } else {
        proposal(&name, OF_PAGE.into_iter().chain(OF_ROW))
    };
    invalid(format!("unknown field `{name}`; {help}"))
}
