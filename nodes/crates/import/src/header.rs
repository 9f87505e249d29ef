//! Finds the delimiter and the header of a CSV file.
//!
//! The first rows are read with each delimiter. The header is the row with the column of the ids that names the most fields,
//! and then the widest. Everything above it is a title. That includes Excel's `sep=;`, which so needs no rule of its own.
//! A line above it that looks like a header too is an error, because the rows of its table would be lost.

use crate::columns::{Columns, is_declared, is_same_name};
use crate::error::FileError;
use crate::options::Options;
use crate::records::{Record, Records};
use crate::schema::Schema;
use crate::text::Text;
use std::io::{Read, Seek};

const DELIMITERS: [u8; 4] = *b",;\t|";
/// The header is among this many rows, not counting empty ones.
const SEARCHED_ROWS_MAX: usize = 50;

pub(crate) struct Header {
    pub(crate) delimiter: u8,
    pub(crate) record: Record,
    /// The number of rows above it that are not empty.
    pub(crate) rows_above: usize,
    /// The most values in one of those.
    values_above: usize,
}

pub(crate) fn find(
    text: &mut Text<impl Read + Seek>,
    schema: &Schema,
    options: &Options,
) -> Result<Header, FileError> {
    let payload = schema.payload();
    let rank = |Record { cells, .. }: &Record| {
        let has_id = cells.iter().any(|cell| is_same_name(cell, &options.id_column));
        let declared = cells.iter().filter(|cell| is_declared(&payload, cell)).count();
        // A row of data can have a value that looks like a name. It is not wider than its header, which comes first.
        (has_id, declared, cells.len())
    };

    // A title such as `ID,4711` is no header.
    let could_be_header = |Record { cells, .. }: &Record| {
        let is_id = |cell: &String| is_same_name(cell, &options.id_column);
        let mut others = cells.iter().filter(|cell| !is_id(cell));
        let has_digits = others.clone().any(|cell| cell.contains(char::is_numeric));
        cells.iter().any(is_id) && (!has_digits || others.any(|cell| is_declared(&payload, cell)))
    };

    let mut first_possible_line = u64::MAX;
    let mut best: Option<(_, Header)> = None;
    for delimiter in DELIMITERS {
        text.rewind()?;
        let mut records = Records::new(delimiter);
        let mut values_above = 0;
        for rows_above in 0..SEARCHED_ROWS_MAX {
            let record = match records.next(text) {
                Ok(Some(record)) => record,
                // Quotes look wrong if this is not the delimiter. Otherwise the error comes again when the rows are read.
                Ok(None) | Err(FileError::Quote { .. } | FileError::RowTooLarge { .. }) => break,
                Err(error) => return Err(error),
            };

            if could_be_header(&record) {
                first_possible_line = first_possible_line.min(record.line);
            }
            let rank = rank(&record);
            let values = count_values(&record);
            if best.as_ref().is_none_or(|(best_rank, _)| rank > *best_rank) {
                best = Some((rank, Header { delimiter, record, rows_above, values_above }));
            }
            values_above = values_above.max(values);
        }
    }

    let found = match best {
        // No field of the schema confirms it, so it can be a row of data with a value such as the country code `ID`.
        Some(((true, 0, _), header)) if header.values_above >= count_values(&header.record).max(2) => {
            return Err(FileError::UnclearHeader { line: header.record.line });
        }
        Some(((true, ..), header)) if first_possible_line < header.record.line => {
            return Err(FileError::UnclearHeader { line: header.record.line });
        }
        Some(((true, ..), header)) => return Ok(header),
        Some((_, Header { record, .. })) => {
            format!("`{:.200}` on line {}", record.cells.join("`, `"), record.line)
        }
        None => "no row with valid quotes and a value".to_owned(),
    };
    Err(FileError::NoHeader { id_column: options.id_column.clone(), found })
}

/// Recognises the header of another table below the first one. Its columns can have another order.
pub(crate) struct OtherHeaders {
    /// Those of the columns and of the declared fields.
    names: Vec<String>,
    id_position: usize,
    id_name: String,
    is_as_written: bool,
}

impl OtherHeaders {
    pub(crate) fn new(columns: &Columns, schema: &Schema, options: &Options) -> Self {
        let fields = schema.payload().fields().into_iter().map(str::to_owned);
        Self {
            names: columns.names.iter().cloned().chain(fields).filter(|name| !name.is_empty()).collect(),
            id_position: columns.id,
            id_name: options.id_column.clone(),
            is_as_written: options.is_as_written,
        }
    }

    /// Fails if a row looks like a header. It must not be an exact repetition of the first one.
    pub(crate) fn check(&self, Record { line, cells }: &Record) -> Result<(), FileError> {
        let is_name = |cell: &&String| self.names.iter().any(|name| is_same_name(name, cell));
        let is_id_name = |cell: &String| is_same_name(cell, &self.id_name);
        let id = cells.get(self.id_position);

        let is_suspect = id.iter().any(is_name) || cells.iter().any(is_id_name);
        let help = if is_suspect && cells.iter().filter(is_name).count() >= 2 {
            ""
        } else if id.is_some_and(is_id_name) && !self.is_as_written {
            ", or add --as-written if this is an id"
        } else {
            return Ok(());
        };
        Err(FileError::Ambiguous {
            line: *line,
            column: self.id_name.clone(),
            value: format!("{:.60}", id.map_or("", String::as_str)),
            question: format!("the row looks like another header; put each table into its own file{help}"),
        })
    }
}

fn count_values(record: &Record) -> usize {
    record.cells.iter().filter(|cell| !cell.is_empty()).count()
}
