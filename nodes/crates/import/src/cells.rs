//! Writes the cells of CSV (RFC 4180), and protects strings from being formulas in a spreadsheet. Exports use it too.
//!
//! A spreadsheet may split a row at semicolons or tabs, and then ignores the quotes of a cell inside the row. So each part of a
//! string that follows one of these, or a line break, is protected like its start.
//!
//! [`unprotected`] undoes [`protected`] for every string.

use std::borrow::Cow;

const SEPARATORS: [char; 4] = [';', '\t', '\r', '\n'];
/// Some spreadsheets also accept the full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Characters that have no width, such as the soft hyphen, marks of direction and the byte order mark.
const fn has_no_width(c: char) -> bool {
    let is_single = matches!(c, '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{180e}' | '\u{feff}');
    let is_mark = matches!(c, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}');
    is_single || is_mark || matches!(c, '\u{fe00}'..='\u{fe0f}')
}

/// Appends a row, with its line break.
pub fn append_row(out: &mut String, cells: impl IntoIterator<Item = impl AsRef<str>>, delimiter: char) {
    for (index, cell) in cells.into_iter().enumerate() {
        if index > 0 {
            out.push(delimiter);
        }

        let cell = cell.as_ref();
        if cell.contains([delimiter, '"']) || cell.contains(SEPARATORS) {
            out.push('"');
            out.push_str(&cell.replace('"', "\"\""));
            out.push('"');
        } else {
            out.push_str(cell);
        }
    }
    out.push_str("\r\n");
}

/// The string with an apostrophe before everything that a spreadsheet could take for a formula.
#[must_use]
pub fn protected(text: &str) -> Cow<'_, str> {
    if !parts(text).any(|(_, is_formula)| is_formula) {
        return Cow::Borrowed(text);
    }
    parts(text).flat_map(|(part, is_formula)| [if is_formula { "'" } else { "" }, part]).collect()
}

/// The string without the apostrophes of [`protected`].
#[must_use]
pub fn unprotected(text: &str) -> Cow<'_, str> {
    if !text.contains('\'') {
        return Cow::Borrowed(text);
    }
    parts(text)
        .map(|(part, is_formula)| part.strip_prefix('\'').filter(|_| is_formula).unwrap_or(part))
        .collect()
}

/// The parts of a string, and whether each looks like a formula. Apostrophes at its start do not change that.
fn parts(text: &str) -> impl Iterator<Item = (&str, bool)> {
    // A spreadsheet can drop control characters and invisible ones before it looks for a formula.
    let is_invisible = |c: char| c.is_whitespace() || c.is_control() || has_no_width(c);
    let is_padding = move |c: char| matches!(c, '\'' | '"') || (is_invisible(c) && !SEPARATORS.contains(&c));
    text.split_inclusive(SEPARATORS).enumerate().map(move |(index, part)| {
        let start = part.trim_start_matches(is_padding);
        (part, start.starts_with(FORMULA_STARTS) || (index == 0 && start.starts_with(['\t', '\r'])))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn formulas_get_an_apostrophe() {
        for (text, expected) in [
            ("=1+1", "'=1+1"),
            ("+49 30", "'+49 30"),
            ("-x", "'-x"),
            ("@SUM(A1)", "'@SUM(A1)"),
            ("\tx", "'\tx"),
            ("\rx", "'\rx"),
            (" =1", "' =1"),
            ("'=1", "''=1"),
            ("a;=1", "a;'=1"),
            ("a\r\n\r\n=1", "a\r\n\r\n'=1"),
            ("a=1, 'b'", "a=1, 'b'"),
        ] {
            assert_eq!(protected(text), expected);
        }
    }

    #[test]
    fn cells_are_quoted_if_they_need_it() {
        let mut out = String::new();
        append_row(&mut out, ["a", "", "b,c", "d\"e", "f\ng"], ',');
        assert_eq!(out, "a,,\"b,c\",\"d\"\"e\",\"f\ng\"\r\n");
    }

    proptest! {
        #[test]
        fn a_protected_string_has_no_formula_and_is_restored(text in "[a=+@'\"; \t\r\n-]{0,8}") {
            let protected = protected(&text);
            prop_assert!(!protected.split(SEPARATORS).any(|part| part.trim_start().starts_with(FORMULA_STARTS)));
            prop_assert_eq!(unprotected(&protected), text.as_str());
        }
    }
}
