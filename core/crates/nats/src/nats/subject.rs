//! Subjects and filters as the client protocol accepts them: bytes without white space, split into tokens by dots.
//!
//! These rules are less strict than [`wire::subject`](cloudlysis_machine::wire::subject), which defines the subjects that
//! *we* create. Here, everything that the original server accepts is valid, even if it is not text. A wildcard must be
//! a whole token: `a*` is a literal token.

/// Returns whether a client may subscribe to this filter: it has no empty token, and `>` only at the end.
#[must_use]
pub fn is_filter(subject: &[u8]) -> bool {
    let mut tokens = tokens(subject).peekable();
    while let Some(token) = tokens.next() {
        if token.is_empty() || (token == b">" && tokens.peek().is_some()) {
            return false;
        }
    }
    true
}

/// Returns whether a message can be delivered on this subject: it has no empty token. For clients that are not
/// pedantic, wildcards are literal tokens.
#[must_use]
pub fn is_routable(subject: &[u8]) -> bool {
    tokens(subject).all(|token| !token.is_empty())
}

/// Returns whether a pedantic client may publish to this subject: it has neither empty tokens nor wildcards.
#[must_use]
pub fn is_literal(subject: &[u8]) -> bool {
    tokens(subject).all(|token| !token.is_empty() && !is_wildcard(token))
}

/// Returns whether a filter matches a routable subject.
#[must_use]
pub fn matches(filter: &[u8], subject: &[u8]) -> bool {
    let mut subject_tokens = tokens(subject);
    for filter_token in tokens(filter) {
        match subject_tokens.next() {
            None => return false,
            Some(_) if filter_token == b">" => return true,
            Some(token) if filter_token == b"*" || filter_token == token => {}
            Some(_) => return false,
        }
    }
    subject_tokens.next().is_none()
}

/// The tokens of a filter before its first wildcard. Every subject that matches the filter begins with them.
#[must_use]
pub fn literal_prefix(filter: &[u8]) -> &[u8] {
    let mut end = 0;
    for token in tokens(filter) {
        if is_wildcard(token) {
            return &filter[..end];
        }

        // Each token but the first has a dot before it.
        end += token.len() + usize::from(end > 0);
    }
    filter
}

/// All possible [`literal_prefix`]es of the filters that match a subject, shortest first.
pub fn prefixes(subject: &[u8]) -> impl Iterator<Item = &[u8]> {
    let dots = subject.iter().enumerate().filter(|(_, byte)| **byte == b'.').map(|(index, _)| index);
    std::iter::once(0).chain(dots).chain([subject.len()]).map(|end| &subject[..end])
}

fn tokens(subject: &[u8]) -> impl Iterator<Item = &[u8]> {
    subject.split(|byte| *byte == b'.')
}

fn is_wildcard(token: &[u8]) -> bool {
    matches!(token, b"*" | b">")
}
