//! Accepts ids in the query string of a request, for ids that cannot be sent in a path.
//!
//! Clients and proxies remove `.` and `..` from paths, even if they are escaped, and some merge `//` or unescape `%2F`. So
//! an id can be omitted from the path and sent as `id` in the query:
//!
//! ```text
//! POST /v1/commands/order/?id=..                      for /v1/commands/order/{id}
//! GET  /admin/sagas/checkout//history?id=a%2Fb        for /admin/sagas/{saga}/{id}/history
//! ```
//!
//! The id is moved into the path before the request is routed. An id is never empty, so such a path has no other meaning.

use axum::http::Uri;
use axum::http::uri::PathAndQuery;

/// The prefixes of the paths that contain ids.
const PREFIXES: [&str; 2] = ["/v1/", "/admin/"];
/// The name of the query field with the id.
pub const FIELD: &str = "id";

/// Moves the id from the query into the path.
pub(super) fn into_path(uri: &mut Uri) {
    if let Some(changed) = with_id_in_path(uri) {
        *uri = changed;
    }
}

/// `None` if the path has no empty segment for an id, or if the query has no id.
fn with_id_in_path(uri: &Uri) -> Option<Uri> {
    let path = uri.path();
    let query = uri.query()?;
    if !PREFIXES.iter().any(|prefix| path.starts_with(prefix)) {
        return None;
    }
    let id_start = match path.find("//") {
        Some(slash) => slash + 1,
        None if path.ends_with('/') => path.len(),
        None => return None,
    };

    let has_id = |pair: &&str| pair.split_once('=').is_some_and(|(name, id)| name == FIELD && !id.is_empty());
    let pair = query.split('&').find(has_id)?;
    let (_, id) = pair.split_once('=')?;
    // These characters have another meaning in a path than in a query.
    let id = id.replace('+', "%20").replace('/', "%2F").replace('?', "%3F");

    let other_fields: Vec<&str> = query.split('&').filter(|other| *other != pair).collect();
    let (before, after) = path.split_at(id_start);
    let query = if other_fields.is_empty() { String::new() } else { format!("?{}", other_fields.join("&")) };
    let path_and_query = PathAndQuery::try_from(format!("{before}{id}{after}{query}")).ok()?;
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(path_and_query);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn an_id_is_moved_only_if_the_path_has_none() {
        for (original, expected) in [
            ("/v1/commands/order/?id=..", Some("/v1/commands/order/..")),
            ("/v1/commands/order/?id=.", Some("/v1/commands/order/.")),
            ("/v1/query/orders/?limit=1&id=a/b%25+c&x=y", Some("/v1/query/orders/a%2Fb%25%20c?limit=1&x=y")),
            ("/admin/sagas/checkout//signals/hurry?id=..", Some("/admin/sagas/checkout/../signals/hurry")),
            ("http://127.0.0.1:1/v1/query/orders/?id=..", Some("http://127.0.0.1:1/v1/query/orders/..")),
            ("/v1/commands/order/o-1?id=..", None),
            ("/v1/commands/order/?id=", None),
            ("/v1/commands/order/", None),
            ("/?id=x", None),
        ] {
            let uri: Uri = original.parse().expect(original);
            assert_eq!(with_id_in_path(&uri).map(|uri| uri.to_string()).as_deref(), expected, "{original}");
        }
    }

    proptest! {
        /// Any id in a query arrives unchanged.
        #[test]
        fn any_id_in_the_query_reaches_the_route_unchanged(id in "[ -~é/.%+?&=#]{1,20}") {
            let url = reqwest::Url::parse_with_params("http://h/v1/query/orders/", [(FIELD, &id)]).expect("a URL");
            let uri: Uri = url.as_str().parse().expect("a URI");
            let moved = with_id_in_path(&uri).expect("moved").to_string();
            let segment = moved.strip_prefix("http://h/v1/query/orders/").expect("a segment");
            prop_assert!(!segment.contains(['/', '?', '#']));
            let form = format!("id={}", segment.replace('+', "%2B"));
            let parsed = reqwest::Url::parse(&format!("http://h/?{form}")).expect("a URL");
            let (_, decoded) = parsed.query_pairs().next().expect("a pair");
            prop_assert_eq!(decoded.as_ref(), id.as_str());
        }
    }
}
