//! The text of a file of rejected rows. It has the format of its original, in UTF-8, and can be corrected and imported itself.
//!
//! Each row keeps its cells, unless they would be ambiguous without the other rows. The reason and the key come first, so that they are in their columns also if a row has too many cells.

use crate::cells::{append_row, protected, unprotected};
use crate::numbers::{self, MARKS};
use crate::row::{KEY_COLUMN, REASON_COLUMN, Row};
use crate::table::Table;
use crate::{key, members};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

pub struct Rejects(Layout);

enum Layout {
    /// `replaced` are the positions of the reason and the key, if the original is such a file itself.
    Table {
        delimiter: char,
        names: Vec<String>,
        replaced: [Option<usize>; 2],
    },
    Lines,
}

impl Rejects {
    pub(crate) fn of_table(Table { header, columns, .. }: &Table) -> Self {
        let replaced = [columns.reason, columns.key];
        Self(Layout::Table { delimiter: header.delimiter.into(), names: columns.names.clone(), replaced })
    }

    pub(crate) const fn of_lines() -> Self {
        Self(Layout::Lines)
    }

    /// Whether a file with this start is one of rejected rows.
    #[must_use]
    pub fn is_start(start: &[u8]) -> bool {
        String::from_utf8_lossy(start).contains(REASON_COLUMN)
    }

    /// Whether a file with this start is from a release that did not tie rejected rows to their originals.
    #[must_use]
    pub fn is_untied(start: &[u8]) -> bool {
        // In UTF-16, the characters of a key alternate with zeros. The last line may be cut.
        let text = String::from_utf8_lossy(start).replace('\0', "");
        key::has_untied_key(text.rsplit_once(['\r', '\n']).map_or(&text, |(lines, _)| lines))
    }

    /// The text before the first row. With the byte order mark, Excel recognises UTF-8.
    #[must_use]
    pub fn header(&self) -> String {
        match &self.0 {
            Layout::Table { delimiter, names, replaced } => {
                format!("\u{feff}{}", table_row([REASON_COLUMN, KEY_COLUMN], names, *replaced, *delimiter))
            }
            Layout::Lines => String::new(),
        }
    }

    /// The text for a row.
    #[must_use]
    pub fn row(&self, row: &Row, reason: &str) -> String {
        let reason = format!("line {}: {reason}", row.line);
        let key = row.key_in_file.to_string();

        match &self.0 {
            Layout::Table { delimiter, replaced, .. } => {
                let mut cells = Vec::from_iter(row.cells.iter().map(|cell| without_formula(cell)));
                row.settled.iter().for_each(|(at, cell)| cells[*at].clone_from(cell));
                table_row([&protected(&reason), &key], &cells, *replaced, *delimiter)
            }
            Layout::Lines => json_line(&reason, &key, &row.cells[0]),
        }
    }
}

/// A number with a sign is no formula, and its column may not allow an apostrophe.
fn without_formula(cell: &str) -> String {
    let is_number = MARKS.into_iter().any(|mark| numbers::parse(cell, mark).is_some());
    if is_number { cell.to_owned() } else { protected(&unprotected(cell)).into_owned() }
}

fn table_row(first: [&str; 2], cells: &[String], replaced: [Option<usize>; 2], delimiter: char) -> String {
    let kept = cells.iter().enumerate().filter(|(at, _)| !replaced.contains(&Some(*at)));
    let mut text = String::new();
    append_row(&mut text, first.into_iter().chain(kept.map(|(_, cell)| cell.as_str())), delimiter);
    text
}

/// Values are copied as text, so that no number is rounded. A line that is no object, or has a field twice, follows as it is,
/// for the user to repair.
fn json_line(reason: &str, key: &str, line: &str) -> String {
    let start =
        format!("{{\"{REASON_COLUMN}\":{},\"{KEY_COLUMN}\":{}", Value::from(reason), Value::from(key));
    let fields = serde_json::from_str::<BTreeMap<String, &RawValue>>(line);
    let (Ok(fields), Ok(())) = (fields, members::check(line)) else {
        let rest = split_key(line).map(|(_, rest)| rest).or_else(|| line.strip_prefix('{'));
        return format!("{start},{}\n", rest.unwrap_or(line));
    };

    let kept = fields.into_iter().filter(|(name, _)| name != REASON_COLUMN && name != KEY_COLUMN);
    let rest: String = kept.map(|(name, value)| format!(",{}:{value}", Value::from(name))).collect();
    format!("{start}{rest}}}\n")
}

/// The key with which such a line begins, and the text after it. That need not be JSON.
pub(crate) fn split_key(line: &str) -> Option<(&str, &str)> {
    let after_name = line.strip_prefix("{\"")?.strip_prefix(REASON_COLUMN)?;
    let (_, after_reason) = after_name.split_once(&format!(",\"{KEY_COLUMN}\":\""))?;
    after_reason.split_once("\",")
}
