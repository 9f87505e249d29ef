//! Finds the delimiter and the header of a CSV file.
//!
//! The first rows are read with each delimiter. The header is the row with the column of the ids that names the most fields,
//! and then the widest. Everything above it is a title. That includes Excel's `sep=;`, which so needs no rule of its own.

use crate::columns::{is_declared, is_same_name};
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
        Some(((true, ..), header)) => return Ok(header),
        Some((_, Header { record, .. })) => {
            format!("`{:.200}` on line {}", record.cells.join("`, `"), record.line)
        }
        None => "no row with valid quotes and a value".to_owned(),
    };
    Err(FileError::NoHeader { id_column: options.id_column.clone(), found })
}

fn count_values(record: &Record) -> usize {
    record.cells.iter().filter(|cell| !cell.is_empty()).count()
}
