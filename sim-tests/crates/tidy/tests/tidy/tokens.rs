//! Splits Rust code into tokens, so that a comment or the content of a string is never taken for code.

/// Words, literals with their quotes, `::`, and single characters. Line comments are left out.
pub(crate) fn tokens(text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_length(rest));
        if !token.starts_with("//") {
            tokens.push(token);
        }
        rest = after.trim_start();
    }
    tokens
}

/// The tokens without the items that have `#[cfg(test)]`.
pub(crate) fn production_tokens<'t>(all: &[&'t str]) -> Vec<&'t str> {
    let mut kept = Vec::new();
    let mut rest = all;
    while let [first, after @ ..] = rest {
        if let Some(item) = rest.strip_prefix(&["#", "[", "cfg", "(", "test", ")", "]"]) {
            rest = &item[item_length(item)..];
        } else {
            kept.push(*first);
            rest = after;
        }
    }
    kept
}

/// The names of the functions with `#[test]` or `#[tokio::test]`.
pub(crate) fn test_names<'t>(tokens: &[&'t str]) -> Vec<&'t str> {
    let mut names = Vec::new();
    let mut is_test = false;
    for window in tokens.windows(3) {
        match *window {
            ["[", "test", "]"] | ["tokio", "::", "test"] => is_test = true,
            ["fn", name, _] if is_test => {
                names.push(name);
                is_test = false;
            }
            _ => {}
        }
    }
    names
}

/// The number of tokens of the item, statement or field at the start.
pub(crate) fn item_length(tokens: &[&str]) -> usize {
    let mut depth = 0;
    let mut may_have_generics = false;
    for (at, token) in tokens.iter().enumerate() {
        match (*token, depth) {
            ("fn" | "impl" | "struct" | "enum" | "type" | "const", 0) => may_have_generics = true,
            (",", 0) if !may_have_generics => return at + 1,
            (";", 0) | ("}", 1) => return at + 1,
            (")" | "]" | "}", 0) => return at,
            ("(" | "[" | "{", _) => depth += 1,
            (")" | "]" | "}", _) => depth -= 1,
            _ => {}
        }
    }
    tokens.len()
}

fn token_length(text: &str) -> usize {
    if text.starts_with("//") {
        return text.find('\n').unwrap_or(text.len());
    }
    if text.starts_with("::") {
        return 2;
    }
    if let Some(length) = raw_string_length(text).or_else(|| quoted_length(text)) {
        return length;
    }

    let word = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
    word.max(text.chars().next().map_or(0, char::len_utf8))
}

fn raw_string_length(text: &str) -> Option<usize> {
    let after_prefix = text.strip_prefix("br").or_else(|| text.strip_prefix('r'))?;
    let content = after_prefix.trim_start_matches('#').strip_prefix('"')?;
    let hashes = after_prefix.len() - content.len() - 1;

    let end = format!("\"{}", "#".repeat(hashes));
    Some(text.len() - content.len() + content.find(&end)? + end.len())
}

/// The length of a string or a character. A lifetime is neither.
fn quoted_length(text: &str) -> Option<usize> {
    let is_character =
        text.starts_with("'\\") || (text.starts_with('\'') && text.chars().nth(2) == Some('\''));
    if !is_character && !text.starts_with('"') {
        return None;
    }

    let mut characters = text.char_indices();
    let (_, quote) = characters.next()?;
    while let Some((at, character)) = characters.next() {
        if character == quote {
            return Some(at + 1);
        }
        if character == '\\' {
            characters.next();
        }
    }
    None
}

#[test]
fn literals_comments_and_test_code_are_not_taken_for_code() {
    let text = r##"a::<'b>('"', r#"}""#) // c
        #[cfg(test)] fn d<E, F>() { "\"}" } g"##;
    assert_eq!(production_tokens(&tokens(text)).join(" "), r##"a :: < ' b > ( '"' , r#"}""# ) g"##);
}
