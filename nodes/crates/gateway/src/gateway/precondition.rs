//! Parses the headers `If-Match` and `If-None-Match` of commands, as defined in RFC 9110.
//!
//! The entity tag of an aggregate is its version in quotes. The responses to commands and queries contain it. Other valid
//! tags are accepted, but match nothing. `If-Match` uses the strong comparison, so weak tags never match. `If-None-Match`
//! uses the weak comparison.

use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use cloudlysis_core::wire::precondition::{Precondition, VERSIONS_MAX, Versions};
use cloudlysis_process::problem::Problem;

/// Reads the conditions of a request. Returns `None` if it has neither header.
pub(super) fn read(headers: &HeaderMap) -> Result<Option<Precondition>, Problem> {
    let if_match = condition(headers, &header::IF_MATCH, "If-Match", Comparison::Strong)?;
    let if_none_match = condition(headers, &header::IF_NONE_MATCH, "If-None-Match", Comparison::Weak)?;
    let has_condition = if_match.is_some() || if_none_match.is_some();
    Ok(has_condition.then_some(Precondition { if_match, if_none_match }))
}

/// Whether the client has the document with this entity tag already, according to `If-None-Match`.
pub(super) fn has_current(headers: &HeaderMap, current: &str) -> bool {
    let lines = headers.get_all(header::IF_NONE_MATCH).iter().filter_map(|line| line.to_str().ok());
    let list = lines.collect::<Vec<_>>().join(",");
    list.trim() == "*" || tags(&list).is_some_and(|tags| tags.iter().any(|tag| tag.text == current))
}

/// How entity tags are compared. With the strong comparison, a weak tag matches nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Strong,
    Weak,
}

/// The versions that one of the two headers names. `None` if the request does not have it.
fn condition(
    headers: &HeaderMap,
    name: &HeaderName,
    display_name: &str,
    comparison: Comparison,
) -> Result<Option<Versions>, Problem> {
    let mut lines = Vec::new();
    for value in headers.get_all(name) {
        // Tags may contain bytes that are not ASCII. Those of aggregates do not.
        lines.push(String::from_utf8_lossy(value.as_bytes()).into_owned());
    }
    if lines.is_empty() {
        return Ok(None);
    }

    let code = format!("invalid_{}", name.as_str().replace('-', "_"));
    let invalid =
        |detail: String| Problem::new(StatusCode::BAD_REQUEST, &code, format!("{display_name}: {detail}"));
    // Several headers with the same name form one list.
    let list = lines.join(",");
    if list.trim_matches([' ', '\t']) == "*" {
        return Ok(Some(Versions::Any));
    }
    let Some(tags) = tags(&list) else {
        let detail = format!("expected `*`, or entity tags in double quotes such as \"7\", not `{list}`");
        return Err(invalid(detail));
    };

    let versions: Vec<u64> = tags
        .iter()
        .filter(|tag| comparison == Comparison::Weak || !tag.is_weak)
        .filter_map(|tag| version(tag.text))
        .collect();
    if versions.len() > VERSIONS_MAX {
        return Err(invalid(format!("{} entity tags; at most {VERSIONS_MAX} are allowed", versions.len())));
    }
    Ok(Some(Versions::OneOf(versions)))
}

struct Tag<'t> {
    is_weak: bool,
    text: &'t str,
}

/// Parses a list of entity tags. It may contain empty elements, but needs at least one tag.
fn tags(list: &str) -> Option<Vec<Tag<'_>>> {
    let mut tags = Vec::new();
    let mut rest = list;
    loop {
        rest = rest.trim_start_matches([' ', '\t', ',']);
        if rest.is_empty() {
            return (!tags.is_empty()).then_some(tags);
        }
        let weak_tag = rest.strip_prefix("W/");
        let (text, after) = weak_tag.unwrap_or(rest).strip_prefix('"')?.split_once('"')?;
        if text.contains(|character: char| character == ' ' || character.is_ascii_control()) {
            return None;
        }
        tags.push(Tag { is_weak: weak_tag.is_some(), text });
        rest = after.trim_start_matches([' ', '\t']);
        if !rest.is_empty() && !rest.starts_with(',') {
            return None;
        }
    }
}

/// The version in a tag. Tags are compared character by character, so only the usual form of a number is accepted.
fn version(tag: &str) -> Option<u64> {
    tag.parse::<u64>().ok().filter(|version| version.to_string() == tag)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;
    use axum::response::IntoResponse;

    fn parse(name: HeaderName, lines: &[&str]) -> Result<Option<Precondition>, u16> {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(name.clone(), HeaderValue::from_str(line).expect("a value"));
        }
        read(&headers).map_err(|problem| problem.into_response().status().as_u16())
    }

    #[test]
    fn tags_are_parsed_as_in_rfc_9110() {
        let one_of = |versions: &[u64]| Some(Versions::OneOf(versions.to_vec()));
        for (lines, strongly, weakly) in [
            (&["\"3\""][..], one_of(&[3]), one_of(&[3])),
            (&["\"3\", \"x,y\" ,,W/\"4\""], one_of(&[3]), one_of(&[3, 4])),
            (&["\"3\"", "\"5\""], one_of(&[3, 5]), one_of(&[3, 5])),
            (&["\"03\", \"\", \"+3\""], one_of(&[]), one_of(&[])),
            (&[" * "], Some(Versions::Any), Some(Versions::Any)),
        ] {
            let if_match = Precondition { if_match: strongly, if_none_match: None };
            assert_eq!(parse(header::IF_MATCH, lines), Ok(Some(if_match)), "{lines:?}");
            let if_none_match = Precondition { if_match: None, if_none_match: weakly };
            assert_eq!(parse(header::IF_NONE_MATCH, lines), Ok(Some(if_none_match)), "{lines:?}");
        }
        assert_eq!(parse(header::IF_MATCH, &[]), Ok(None));
    }

    #[test]
    fn a_client_may_have_the_current_document() {
        for (line, has_it) in [
            ("\"x\"", true),
            ("\"a\", W/\"x\"", true),
            ("*", true),
            ("\"a\"", false),
            ("x", false),
            ("", false),
        ] {
            let headers = HeaderMap::from_iter([(header::IF_NONE_MATCH, HeaderValue::from_static(line))]);
            assert_eq!(has_current(&headers, "x"), has_it, "{line}");
        }
        assert!(!has_current(&HeaderMap::new(), "x"));
    }

    #[test]
    fn invalid_lists_of_tags_are_refused() {
        let many =
            (1..=VERSIONS_MAX + 1).map(|version| format!("\"{version}\"")).collect::<Vec<_>>().join(",");
        for line in ["", ",", "3", "\"3", "\"3\" \"4\"", "w/\"3\"", "\"3\", *", "*, \"3\"", "\"a b\"", &many]
        {
            assert_eq!(parse(header::IF_MATCH, &[line]), Err(400), "{line}");
        }
    }
}
