//! A lexer for the identifiers of an expression. The expression may be incomplete, as in an editor.

/// The identifiers of an expression, with their offsets. Strings and comments have none.
#[must_use]
pub fn identifiers(source: &str) -> Vec<(usize, &str)> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(first) = source[at..].chars().next() {
        let rest = &source[at..];
        let word = &rest[..rest.find(|c| !is_in_identifier(c)).unwrap_or(rest.len())];

        at += if rest[word.len()..].starts_with(['\'', '"']) && is_string_prefix(word) {
            word.len() + string_length(&rest[word.len()..], word.contains(['r', 'R']))
        } else if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if word.is_empty() {
            first.len_utf8()
        } else {
            found.push((at, word));
            word.len()
        };
    }
    found
}

/// The reads of a variable, each with the field that follows it, if there is one.
pub fn reads_of<'s>(variable: &'s str, source: &'s str) -> impl Iterator<Item = Option<&'s str>> {
    let is_field = |at: usize| source[..at].trim_end().trim_end_matches('?').ends_with('.');
    let mut words = identifiers(source).into_iter().peekable();
    std::iter::from_fn(move || {
        let (at, _) = words.find(|(at, word)| *word == variable && !is_field(*at))?;
        let is_selected = |next: usize| matches!(source[at + variable.len()..next].trim(), "." | ".?");
        Some(words.next_if(|(next, _)| is_selected(*next)).map(|(_, field)| field))
    })
}

#[must_use]
pub const fn is_in_identifier(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn is_string_prefix(word: &str) -> bool {
    ["", "r", "b", "br"].iter().any(|prefix| word.eq_ignore_ascii_case(prefix))
}

/// The length of the string with which a text begins. A string that is not closed reaches to the end.
fn string_length(text: &str, is_raw: bool) -> usize {
    let quotes = ["\"\"\"", "'''"].into_iter().find(|quotes| text.starts_with(quotes)).unwrap_or(&text[..1]);

    let mut characters = text.char_indices().skip(quotes.len());
    while let Some((at, c)) = characters.next() {
        if text[at..].starts_with(quotes) {
            return at + quotes.len();
        }
        if c == '\\' && !is_raw {
            characters.next();
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_and_comments_have_no_identifiers() {
        for source in [
            "a + 'x\\' y' + b",
            "a // it's\n+ b",
            r"a + r'\' + b",
            "a + \"\"\"x \" é\"\"\" + b",
            "a + b + 'x",
        ] {
            assert_eq!(
                Vec::from_iter(identifiers(source).iter().map(|(_, word)| *word)),
                ["a", "b"],
                "{source}"
            );
        }
    }

    #[test]
    fn a_read_has_its_field() {
        let source = "event.id + state.event.x + f(event, y) + event.?name + 'event.z'";
        assert_eq!(Vec::from_iter(reads_of("event", source)), [Some("id"), None, Some("name")]);
    }
}
