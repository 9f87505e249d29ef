//! Checks a computed URL or subject: no value may move a call to another path or subject.
//!
//! A value that is inserted into a path stays within one segment, and a value in a subject within one token. A value at the
//! beginning or the end of the address may have several: manifests use it for a base URL, a prefix, or the rest of a path.
//! No computed URL has a segment `.` or `..`, and a value that is a part of a host stays within that host.
//! The value of a query parameter adds no other parameter.
//!
//! An id at the end of a URL cannot be told from the rest of a path. So a field without `urlEncode` gets a warning.
//!
//! Errors do not repeat the value. Not here: which hosts and subjects may be called ([`Egress`](super::Egress)).

use crate::program::{Piece, ProgramError};
use cloudlysis_machine::wire::subject::Subject;

/// Clients treat a backslash like a slash.
const SLASHES: [char; 2] = ['/', '\\'];

/// The characters that end the path of a URL.
const PATH_ENDS: [char; 2] = ['?', '#'];

/// The characters that end a host, or turn it into the name of a user.
const HOST_ENDS: [char; 5] = ['/', '\\', '?', '#', '@'];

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

/// The first field of the payload that the outline of a URL puts into a segment or a query as it is.
pub(super) fn unencoded_field(outline: &[Piece]) -> Option<&str> {
    let mut before = String::new();
    for piece in outline {
        let text = match piece {
            Piece::Written(text) => text.as_str(),
            Piece::Inserted(field) if field.starts_with("command.payload.") && expects_id(&before) => {
                return Some(field);
            }
            Piece::Inserted(_) => "value",
        };
        before.push_str(text);
    }
    None
}

/// Whether the next value is in a path or a query. Directly after a word, it is a path or a query of its own.
fn expects_id(before: &str) -> bool {
    let from_host = before.split_once("://").map_or(before, |(_, rest)| rest);
    from_host.contains(['/', '?']) && !before.ends_with(char::is_alphanumeric)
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
    ProgramError::Output { detail }
}
