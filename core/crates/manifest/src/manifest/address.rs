//! Checks a computed URL or subject: no value may move a call to another path or subject.
//!
//! A value that is inserted into a path stays within one segment, and a value in a subject within one token. A value at the
//! beginning or the end of the address may have several: manifests use it for a base URL, a prefix, or the rest of a path.
//! No computed URL has a segment `.` or `..`, and a value that is a part of a host stays within that host.
//! The value of a query parameter adds no other parameter.
//!
//! At run time, an id at the end of an address cannot be told from the rest of a path. So the manifest must say which it is. A
//! field that is neither encoded nor in `string(…)` is a finding: no deployment can add it, and a node still loads it.
//!
//! Errors do not repeat the value. Not here: which hosts and subjects may be called ([`Egress`](super::Egress)).

use crate::cel::Node;
use crate::program::dag::ValueTemplate;
use crate::program::{Piece, ProgramError};
use cloudlysis_machine::wire::subject::Subject;

/// Clients treat a backslash like a slash.
const SLASHES: [char; 2] = ['/', '\\'];

/// The characters that end the path of a URL.
const PATH_ENDS: [char; 2] = ['?', '#'];

/// The characters that end a host, or turn it into the name of a user.
const HOST_ENDS: [char; 5] = ['/', '\\', '?', '#', '@'];

/// The functions whose results have no character that ends a segment or a token, and `string`, which says that several are meant.
const SAFE_FUNCTIONS: [&str; 7] = ["bool", "date", "int", "sha256", "size", "string", "uint"];

/// Stands for a value in a URL that is not computed yet.
const ANY_VALUE: char = '\0';

/// The URL or the subject of one call, not checked yet. It is empty for `builtin`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Address {
    pub(super) text: String,
    pub(super) pieces: Vec<Piece>,
}

/// Checks a URL and the pieces from which it was built. A literal URL has no pieces.
pub(super) fn check_url(url: &str, pieces: &[Piece]) -> Result<(), ProgramError> {
    if pieces.is_empty() {
        return Ok(());
    }

    let up_to_query = url.split(PATH_ENDS).next().unwrap_or_default();
    if up_to_query.split(SLASHES).any(is_dot_segment) {
        return Err(moved("url", "makes a segment `.` or `..`"));
    }

    let mut before = String::new();
    let mut has_value_in_path = false;
    for (at, piece) in pieces.iter().enumerate() {
        let text = piece.text();
        let after = &pieces[at + 1..];
        let is_value = matches!(piece, Piece::Inserted(_));
        // Clients do not send what follows `#`.
        if is_value && text.contains('#') && (has_path(&before) || before.contains('?')) {
            return Err(moved("url", "needs `urlEncode`"));
        }
        if is_value && leaves_parameter(&before, text) {
            return Err(moved("url", "needs `urlEncode`"));
        }

        let is_in_query = before.contains(PATH_ENDS) || begins_query(&before, text, after);
        // A value may be a whole path after a base URL, but not after another value in the path, such as an id.
        let is_own_path = !has_value_in_path && continues_base(&before, text, after);
        if is_value && !is_in_query && !is_own_path {
            if !has_path(&before) {
                check_before_path(&before, text, after)?;
            } else {
                check_in_path(&before, text, after)?;
                has_value_in_path = true;
            }
        }
        before.push_str(text);
    }
    Ok(())
}

/// Whether the value of a query parameter would add further ones. After a whole parameter, `&limit=5` is meant to do that.
fn leaves_parameter(before: &str, value: &str) -> bool {
    let Some((_, query)) = before.split_once('?') else { return false };
    let parameter = query.rsplit('&').next().unwrap_or_default();
    let Some((_, so_far)) = parameter.split_once('=') else { return false };

    let is_own_parameter = value.starts_with('&') && !so_far.is_empty();
    value.contains('&') && !is_own_parameter
}

/// The message and the help if a field of the payload is joined to the path or the query of a URL as it is.
pub(super) fn unencoded_in_url(url: &ValueTemplate) -> Option<(String, String)> {
    let is_encoded = |node: &Node| {
        let mut functions = SAFE_FUNCTIONS.iter().chain(&["urlEncode", "decimal", "timestamp"]);
        functions.any(|name| node.arguments_of(name).is_some())
    };

    let mut before = String::new();
    for piece in url.outline(is_encoded) {
        match piece {
            Piece::Written(text) => before.push_str(&text),
            Piece::Inserted(field) if is_in_payload(&field) && !may_be_host(&before) => {
                let message = format!("`{field}` is joined to the URL without `urlEncode`");
                let help = format!(
                    "write `urlEncode({field})`, or `string({field})` if it is a path, a number or encoded already"
                );
                return Some((message, help));
            }
            Piece::Inserted(_) => before.push(ANY_VALUE),
        }
    }
    None
}

/// The message and the help if a field of the payload is joined to a subject with its dots. Other characters that a token cannot
/// have are refused at run time.
pub(super) fn unencoded_in_subject(subject: &ValueTemplate) -> Option<(String, String)> {
    let is_encoded = |node: &Node| {
        if let Some([_, old, new]) = node.arguments_of("replace") {
            return old.as_string_literal() == Some(".")
                && new.as_string_literal().is_some_and(|new| !new.contains('.'));
        }
        SAFE_FUNCTIONS.iter().any(|name| node.arguments_of(name).is_some())
    };

    // A single piece is the whole subject.
    let outline = Some(subject.outline(is_encoded)).filter(|outline| outline.len() > 1)?;
    let field =
        outline.iter().find(|piece| matches!(piece, Piece::Inserted(field) if is_in_payload(field)))?.text();

    let message = format!("`{field}` is joined to the subject with its dots, which begin further tokens");
    let help = format!(
        "write `urlEncode({field}).replace('.', '%2E')`, or `string({field})` if it is a number or several tokens"
    );
    Some((message, help))
}

fn is_in_payload(field: &str) -> bool {
    field.split('.').take(2).eq(["command", "payload"])
}

/// Whether the next value is the base URL, or follows the scheme or a written part of the host.
fn may_be_host(before: &str) -> bool {
    let is_in_host = |(_, host): (&str, &str)| !host.contains(['/', '?']) && !host.ends_with(ANY_VALUE);
    before.is_empty() || before.split_once("://").is_some_and(is_in_host)
}

/// Checks a subject and the pieces from which it was built.
pub(super) fn check_subject(subject: &str, pieces: &[Piece]) -> Result<(), ProgramError> {
    // A literal has no pieces, and a single piece is the whole subject. Neither has a value inside other text.
    if pieces.len() < 2 {
        return Ok(());
    }

    let inner = &pieces[1..pieces.len() - 1];
    if inner.iter().any(|piece| matches!(piece, Piece::Inserted(value) if value.contains('.'))) {
        return Err(moved("subject", "contains a dot"));
    }
    Subject::parse(subject).map(drop).map_err(|_| moved("subject", "is empty or not a valid token"))
}

/// Whether a client or a server removes the segment. Clients drop tabs and decode `%2e`; some servers ignore `;…`.
fn is_dot_segment(segment: &str) -> bool {
    let name = segment.split(';').next().unwrap_or_default();
    let name = name.replace('\t', "").to_ascii_lowercase().replace("%2e", ".");
    matches!(name.trim_matches(|c: char| c <= ' '), "." | "..")
}

fn has_path(url: &str) -> bool {
    url.split_once("://").is_some_and(|(_, rest)| rest.contains(SLASHES))
}

/// Whether a value adds a query to a complete path, as in `'…/orders/' + id + query`.
fn begins_query(before: &str, value: &str, after: &[Piece]) -> bool {
    let ends_path =
        after.first().is_none_or(|next| matches!(next, Piece::Written(text) if text.starts_with('&')));
    ends_path && value.starts_with('?') && !before.ends_with(SLASHES)
}

/// Whether a value is a path that continues a base URL, as in `'https://host/v1' + path + '/cancel'`.
fn continues_base(before: &str, value: &str, after: &[Piece]) -> bool {
    // Whether the pieces after the value keep their meaning: a path stays a path, and a query stays a query.
    let keeps_rest = match after.first() {
        None => true,
        Some(Piece::Written(text)) if text.starts_with('/') => !value.contains(PATH_ENDS),
        Some(Piece::Written(text)) => text.starts_with(['?', '&']),
        Some(Piece::Inserted(text)) => text.starts_with('?') || (text.is_empty() && after.len() == 1),
    };
    keeps_rest && before.ends_with(char::is_alphanumeric) && value.starts_with('/')
}

/// A base URL must not cut off the path that is written after it, and a host must not begin another one.
fn check_before_path(before: &str, value: &str, after: &[Piece]) -> Result<(), ProgramError> {
    let written = after.iter().flat_map(|piece| match piece {
        Piece::Written(text) => text.chars(),
        Piece::Inserted(_) => "".chars(),
    });
    let is_path_written = written.take_while(|c| !matches!(c, '?' | '&' | '#')).any(|c| c == '/');
    let is_host = before.contains("://");

    if is_path_written && (value.contains(PATH_ENDS) || (is_host && value.contains(SLASHES))) {
        return Err(moved("url", "stands before the path and contains `/`, `\\`, `?` or `#`"));
    }
    if is_part_of_host(before, value, after) && value.contains(HOST_ENDS) {
        return Err(moved("url", "is a part of the host and contains `/`, `\\`, `?`, `#` or `@`"));
    }
    Ok(())
}

/// Whether a value before the path stands next to other parts of the host, as in `'https://' + region + '.example.com'`.
fn is_part_of_host(before: &str, value: &str, after: &[Piece]) -> bool {
    let Some((_, host)) = before.split_once("://") else { return false };
    let follows_host =
        host.ends_with(|c: char| c.is_alphanumeric() || c == ']') && value.starts_with(['/', '?']);
    let host_goes_on =
        matches!(after.first(), Some(Piece::Written(text)) if !text.starts_with(['/', '?', '&', '#']));
    !follows_host && (!host.is_empty() || host_goes_on)
}

/// Checks that a value in the path stays within its segment. Only the last piece of a URL may be the whole rest of it.
/// `before` is the URL up to the value, and `after` are the pieces that follow it.
fn check_in_path(before: &str, value: &str, after: &[Piece]) -> Result<(), ProgramError> {
    // Clients drop tabs, and spaces at the end of a URL.
    let is_shortened = value.contains(char::is_control) || value.ends_with(' ');
    let is_rest = after.is_empty() && !value.starts_with(['/', '?']) && !value.contains('\\');
    let leaves_segment = value.contains(SLASHES) || value.contains(PATH_ENDS);
    if is_shortened || (leaves_segment && !is_rest) {
        return Err(moved("url", "needs `urlEncode`"));
    }

    // An empty value must not leave its segment empty. It is allowed as an optional prefix of another value.
    let is_prefix = matches!(after.first(), Some(Piece::Inserted(_)));
    if value.is_empty() && before.ends_with(SLASHES) && !is_prefix {
        return Err(moved("url", "is empty"));
    }
    Ok(())
}

fn moved(field: &str, problem: &str) -> ProgramError {
    let detail = format!("a value in `{field}` {problem}: the call would go to another address");
    ProgramError::output(crate::program::Message::plain(detail))
}
