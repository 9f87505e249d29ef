//! A file that is being imported: finds its format, and gives each row its command id.

use crate::error::FileError;
use crate::identity::{Identities, Origin};
use crate::lines::Lines;
use crate::options::{Format, Options};
use crate::rejects::Rejects;
use crate::row::Row;
use crate::schema::Schema;
use crate::table::{Survey, Table};
use crate::text::Text;
use std::io::{Read, Seek};

enum Reader {
    Table(Box<Table>),
    Lines(Box<Lines>),
}

impl Reader {
    fn next(&mut self, text: &mut Text<impl Read + Seek>) -> Result<Option<Row>, FileError> {
        match self {
            Self::Table(table) => table.next(text),
            Self::Lines(lines) => lines.next(text),
        }
    }

    fn rewind(&mut self, text: &mut Text<impl Read + Seek>) -> Result<(), FileError> {
        match self {
            Self::Table(table) => table.rewind(text)?,
            Self::Lines(_) => text.rewind()?,
        }
        Ok(())
    }
}

pub struct Import<R> {
    text: Text<R>,
    reader: Reader,
    survey: Survey,
    identities: Identities,
    rows_read: u64,
}

impl<R: Read + Seek> Import<R> {
    /// Reads the whole file.
    ///
    /// # Errors
    /// If the file cannot be read as a whole, or has an ambiguous value.
    pub fn open(file: R, schema: &Schema, options: &Options) -> Result<Self, FileError> {
        let mut text = Text::open(file, options.encoding.as_deref())?;
        let (mut reader, survey) = match format(&mut text, options.format)? {
            Format::Csv => {
                let (table, survey) = Table::open(&mut text, schema, options)?;
                (Reader::Table(Box::new(table)), survey)
            }
            Format::JsonLines => {
                let (lines, rows) = Lines::open(&mut text, schema, options)?;
                (Reader::Lines(Box::new(lines)), Survey { rows, notes: Vec::new() })
            }
        };

        let mut identities = Identities::new(schema, options, survey.rows)?;
        for _ in 0..survey.rows {
            identities.note(&reader.next(&mut text)?.ok_or(FileError::Changed)?)?;
        }
        reader.rewind(&mut text)?;

        Ok(Self { text, reader, survey, identities, rows_read: 0 })
    }

    /// The number of rows, with those that will be rejected.
    pub const fn rows(&self) -> u64 {
        self.survey.rows
    }

    /// What the user should know: skipped lines, and notations that were concluded.
    pub fn notes(&self) -> &[String] {
        &self.survey.notes
    }

    pub const fn origin(&self) -> Origin {
        self.identities.origin
    }

    /// The form of the file for its rejected rows.
    pub fn rejects(&self) -> Rejects {
        match &self.reader {
            Reader::Table(table) => Rejects::of_table(table),
            Reader::Lines(_) => Rejects::of_lines(),
        }
    }

    /// `None` at the end of the file.
    ///
    /// # Errors
    /// If the file cannot be read, or has changed since it was opened.
    pub fn next_row(&mut self) -> Result<Option<Row>, FileError> {
        let row = self.reader.next(&mut self.text)?;
        if row.is_some() != (self.rows_read < self.survey.rows) {
            return Err(FileError::Changed);
        }

        let Some(mut row) = row else { return Ok(None) };
        self.rows_read += 1;
        self.identities.assign(&mut row)?;
        Ok(Some(row))
    }
}

/// The given format, or else the one that the first character shows.
fn format(text: &mut Text<impl Read + Seek>, given: Option<Format>) -> Result<Format, FileError> {
    text.skip(b" \t\r\n")?;
    let format = match (text.peek()?, given) {
        ([], _) => return Err(FileError::Empty),
        ([b'[', rest @ ..], _) if rest.trim_ascii_start().starts_with(b"{") => {
            return Err(FileError::JsonArray);
        }
        (_, Some(given)) => given,
        ([b'{', ..], None) => Format::JsonLines,
        (_, None) => Format::Csv,
    };
    text.rewind()?;
    Ok(format)
}
