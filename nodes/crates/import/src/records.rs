//! Splits CSV into records, with `csv-core`.
//!
//! That parser accepts any input: a quote that is not closed takes the next rows into one cell. So it is called for one cell at
//! a time, and the quotes of each are checked here. Spaces before a quote are allowed, and white space around a value is removed.

use crate::error::FileError;
use crate::row::ROW_BYTES_MAX;
use crate::text::Text;
use csv_core::{ReadFieldResult, Reader, ReaderBuilder};
use std::io::{Read, Seek};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Record {
    pub(crate) line: u64,
    pub(crate) cells: Vec<String>,
}

pub(crate) struct Records {
    parser: Reader,
    /// The bytes of the current record, as they are in the file.
    written: Vec<u8>,
    output: Vec<u8>,
}

impl Records {
    pub(crate) fn new(delimiter: u8) -> Self {
        let parser = ReaderBuilder::new().delimiter(delimiter).build();
        Self { parser, written: Vec::new(), output: vec![0; 4 << 10] }
    }

    /// The next record that has a value; `None` at the end of the file.
    pub(crate) fn next(&mut self, text: &mut Text<impl Read + Seek>) -> Result<Option<Record>, FileError> {
        loop {
            text.skip(b" \r\n")?;
            if text.peek()?.is_empty() {
                return Ok(None);
            }

            let record = self.record(text)?;
            if record.cells.iter().any(|cell| !cell.is_empty()) {
                return Ok(Some(record));
            }
        }
    }

    fn record(&mut self, text: &mut Text<impl Read + Seek>) -> Result<Record, FileError> {
        let mut record = Record { line: text.line(), cells: Vec::new() };
        self.written.clear();
        loop {
            let (cell, is_last) = self.cell(text)?;
            record.cells.push(cell);
            if is_last {
                return Ok(record);
            }
        }
    }

    /// The next cell, and whether it is the last of its record.
    fn cell(&mut self, text: &mut Text<impl Read + Seek>) -> Result<(String, bool), FileError> {
        text.skip(b" ")?;
        let line = text.line();
        let start = self.written.len();

        let mut value = Vec::new();
        loop {
            let input = text.peek()?;
            let (result, read, produced) = self.parser.read_field(input, &mut self.output);
            self.written.extend_from_slice(&input[..read]);
            value.extend_from_slice(&self.output[..produced]);
            text.consume(read);
            if self.written.len() > ROW_BYTES_MAX {
                return Err(FileError::RowTooLarge { line, bytes_max: ROW_BYTES_MAX });
            }

            let is_last = match result {
                ReadFieldResult::InputEmpty | ReadFieldResult::OutputFull => continue,
                ReadFieldResult::Field { record_end } => record_end,
                ReadFieldResult::End => true,
            };

            // A delimiter or a line break ends the cell, except at the end of the file.
            let end = self.written.len() - read.min(1);
            if !has_valid_quotes(&self.written[start..end]) {
                return Err(FileError::Quote { line });
            }
            return Ok((String::from_utf8_lossy(&value).trim().to_owned(), is_last));
        }
    }
}

/// Whether a cell that begins with a quote also ends with one, and has only pairs of them inside.
fn has_valid_quotes(written: &[u8]) -> bool {
    let Some(rest) = written.strip_prefix(b"\"") else { return true };
    let Some(inside) = rest.trim_ascii_end().strip_suffix(b"\"") else { return false };
    inside.split(|byte| *byte != b'"').all(|quotes| quotes.len() % 2 == 0)
}
