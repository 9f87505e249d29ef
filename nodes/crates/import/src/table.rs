//! The rows of a CSV file as commands.
//!
//! [`Table::open`] reads all rows once. It finds the notation of each column, and fails if a value stays ambiguous. Columns do
//! not settle each other, because they can come from different sources.

use crate::columns::{Columns, Field};
use crate::error::FileError;
use crate::header::{self, Header};
use crate::options::{DateOrder, DecimalMark, Options};
use crate::records::{Record, Records};
use crate::row::{Command, Row};
use crate::schema::Schema;
use crate::text::Text;
use crate::values::{CellError, Converter, Notation};
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use std::io::{Read, Seek};

/// The labels of rows with totals.
const TOTALS: [&str; 14] = [
    "total",
    "totals",
    "grand total",
    "subtotal",
    "sum",
    "summe",
    "gesamt",
    "gesamtsumme",
    "gesamtergebnis",
    "zwischensumme",
    "totaal",
    "totale",
    "итого",
    "合计",
];
/// A note names this many skipped rows.
const NOTED_LINES_MAX: usize = 10;

pub(crate) struct Table {
    pub(crate) header: Header,
    pub(crate) columns: Columns,
    records: Records,
    /// For each of the fields of `columns`.
    notations: Vec<Notation>,
    options: Options,
    zone: Option<TimeZone>,
}

/// The result of reading all rows once.
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) rows: u64,
    /// What was skipped or concluded.
    pub(crate) notes: Vec<String>,
}

/// What the values of one column show about its notation.
#[derive(Clone, Default)]
enum Evidence {
    #[default]
    None,
    Shown {
        notation: Notation,
        line: u64,
    },
    Contradictory,
}

/// What is found in one column.
#[derive(Clone, Default)]
struct Findings {
    evidence: Evidence,
    /// The first cell that is ambiguous by itself, with its line.
    ambiguous: Option<(u64, String)>,
}

impl Evidence {
    fn add(&mut self, shown: Notation, line: u64) {
        match self {
            _ if shown == Notation::default() => {}
            Self::None => *self = Self::Shown { notation: shown, line },
            Self::Shown { notation, .. } if *notation != shown => *self = Self::Contradictory,
            Self::Shown { .. } | Self::Contradictory => {}
        }
    }
}

impl Table {
    pub(crate) fn open(
        text: &mut Text<impl Read + Seek>,
        schema: &Schema,
        options: &Options,
    ) -> Result<(Self, Survey), FileError> {
        let zone = |name: &String| TimeZone::get(name).map_err(|_| FileError::UnknownTimeZone(name.clone()));
        let zone = options.time_zone.as_ref().map(zone).transpose()?;
        let header = header::find(text, schema, options)?;
        let columns = Columns::of(&header.record, schema, options)?;

        let given = Notation { mark: options.decimal_mark, order: options.date_order };
        let mut table = Self {
            records: Records::new(header.delimiter),
            notations: vec![given; columns.fields.len()],
            header,
            columns,
            options: options.clone(),
            zone,
        };

        let mut survey = Survey::default();
        if table.header.rows_above > 0 {
            survey.notes.push(format!(
                "the header is on line {}; the lines above it are skipped",
                table.header.record.line
            ));
        }
        let findings = table.read_all(text, &mut survey)?;
        for (index, findings) in findings.into_iter().enumerate() {
            survey.notes.extend(table.settle(index, findings)?);
        }

        table.rewind(text)?;
        Ok((table, survey))
    }

    /// Moves to the first row below the header.
    fn rewind(&mut self, text: &mut Text<impl Read + Seek>) -> Result<(), FileError> {
        text.rewind()?;
        self.records = Records::new(self.header.delimiter);
        for _ in 0..self.header.rows_above {
            self.records.next(text)?;
        }

        let is_same = self.records.next(text)?.as_ref() == Some(&self.header.record);
        if is_same { Ok(()) } else { Err(FileError::Changed) }
    }

    /// Counts the rows, and returns what is found in the column of each field.
    fn read_all(
        &mut self,
        text: &mut Text<impl Read + Seek>,
        survey: &mut Survey,
    ) -> Result<Vec<Findings>, FileError> {
        let mut findings = vec![Findings::default(); self.columns.fields.len()];
        let mut skipped = 0;

        self.rewind(text)?;
        while let Some(record) = self.records.next(text)? {
            if let Some(what) = self.other_content(&record) {
                skipped += 1;
                if skipped <= NOTED_LINES_MAX {
                    survey.notes.push(format!("line {} is skipped: it {what}", record.line));
                }
                continue;
            }

            survey.rows += 1;
            // The cells of a row that is rejected anyway may be in other columns, or be units.
            if self.id(&record).is_ok() {
                self.examine(&record, &mut findings);
            }
        }

        if skipped > NOTED_LINES_MAX {
            survey.notes.push(format!("{} more such lines are skipped", skipped - NOTED_LINES_MAX));
        }
        Ok(findings)
    }

    fn examine(&self, record: &Record, findings: &mut [Findings]) {
        for (index, (field, found)) in self.columns.fields.iter().zip(findings).enumerate() {
            let cell = &record.cells[field.position];
            found.evidence.add(Notation::shown_by(cell, field.kind), record.line);
            if found.ambiguous.is_none() && matches!(self.value(index, cell), Err(CellError::Ambiguous(_))) {
                found.ambiguous = Some((record.line, cell.clone()));
            }
        }
    }

    /// Gives a column with an ambiguous cell the notation that its other cells show. Returns a note about that.
    fn settle(&mut self, index: usize, findings: Findings) -> Result<Option<String>, FileError> {
        let Some((line, value)) = findings.ambiguous else { return Ok(None) };
        let column = self.columns.names[self.columns.fields[index].position].clone();

        let mut note = None;
        if let Evidence::Shown { notation: shown, line } = findings.evidence {
            let given = self.notations[index];
            self.notations[index] =
                Notation { mark: given.mark.or(shown.mark), order: given.order.or(shown.order) };
            note = Some(format!("column `{column}` has {}, as line {line} shows", describe(shown)));
        }

        match self.value(index, &value) {
            Err(CellError::Ambiguous(question)) => {
                Err(FileError::Ambiguous { line, column, value: format!("{value:.60}"), question })
            }
            Ok(_) | Err(CellError::Invalid(_)) => Ok(note),
        }
    }

    /// The next row, with the key that the file has for it; `None` at the end.
    pub(crate) fn next(&mut self, text: &mut Text<impl Read + Seek>) -> Result<Option<Row>, FileError> {
        while let Some(record) = self.records.next(text)? {
            if self.other_content(&record).is_none() {
                let key = self.columns.key.and_then(|at| record.cells.get(at)).cloned().unwrap_or_default();
                return Ok(Some(Row {
                    line: record.line,
                    key,
                    command: self.command(&record),
                    cells: record.cells,
                }));
            }
        }
        Ok(None)
    }

    /// What a row has, if that is no data. A row of totals has a label in place of its id, or no id, and no other words.
    fn other_content(&self, Record { cells, .. }: &Record) -> Option<&'static str> {
        if cells.iter().map(|cell| cell.trim_start_matches('\u{feff}')).eq(&self.columns.names) {
            return Some("repeats the header");
        }

        let mut words = cells.iter().filter(|cell| cell.contains(char::is_alphabetic));
        let label = words.next().filter(|_| words.next().is_none())?;
        let has_no_id = cells.get(self.columns.id).is_none_or(|id| id.is_empty() || id == label);
        (has_no_id && TOTALS.contains(&label.trim_end_matches(':').to_lowercase().as_str()))
            .then_some("has totals")
    }

    /// The id of the aggregate, if the cells of the row are in their columns.
    fn id(&self, Record { cells, .. }: &Record) -> Result<String, String> {
        let Columns { names, id, .. } = &self.columns;
        let named = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
        if cells.len() > names.len() {
            let help = "put a value that contains the delimiter in quotes";
            return Err(format!("the row has {} cells, and the header {}: {help}", cells.len(), names.len()));
        }
        if cells.len() < named {
            return Err(format!("the row has only {} of {named} cells", cells.len()));
        }
        if let Some(at) = (0..cells.len()).find(|at| names[*at].is_empty() && !cells[*at].is_empty()) {
            return Err(format!("column {} has the value `{:.60}`, but no name", at + 1, cells[at]));
        }

        if cells[*id].is_empty() {
            return Err(format!("column `{}` is empty", names[*id]));
        }
        let converter = self.converter(*id, Notation::default());
        converter.id(&cells[*id]).map_err(|error| reason(&names[*id], &cells[*id], error))
    }

    fn command(&self, record: &Record) -> Result<Command, String> {
        let id = self.id(record)?;

        let mut payload = json!({});
        let mut reasons = Vec::new();
        for (index, Field { position, path, .. }) in self.columns.fields.iter().enumerate() {
            let cell = &record.cells[*position];
            match self.value(index, cell) {
                Ok(Some(value)) => *path.iter().fold(&mut payload, |object, name| &mut object[name]) = value,
                Ok(None) => {}
                Err(error) => reasons.push(reason(&self.columns.names[*position], cell, error)),
            }
        }
        if !reasons.is_empty() {
            return Err(reasons.join("; "));
        }

        self.add_nulls(&mut payload);
        Ok(Command { id, payload })
    }

    /// Adds the required fields whose cells are empty, but no object that would have only these.
    fn add_nulls(&self, payload: &mut Value) {
        for field in self.columns.fields.iter().filter(|field| field.is_null_if_empty) {
            let Some((name, parents)) = field.path.split_last() else { continue };
            let object = parents.iter().try_fold(&mut *payload, |object, name| object.get_mut(name));
            if let Some(object) = object.and_then(Value::as_object_mut) {
                object.entry(name).or_insert(Value::Null);
            }
        }
    }

    /// The value for the field with this index; `None` if the cell is empty.
    fn value(&self, index: usize, cell: &str) -> Result<Option<Value>, CellError> {
        if cell.is_empty() {
            return Ok(None);
        }
        let field = &self.columns.fields[index];
        self.converter(field.position, self.notations[index]).value(cell, field.kind).map(Some)
    }

    fn converter(&self, position: usize, notation: Notation) -> Converter<'_> {
        Converter {
            column: &self.columns.names[position],
            notation,
            options: &self.options,
            zone: self.zone.as_ref(),
        }
    }
}

fn reason(column: &str, cell: &str, error: CellError) -> String {
    match error {
        CellError::Invalid(text) => format!("column `{column}`: `{cell:.60}` {text}"),
        CellError::Ambiguous(question) => format!("column `{column}`: `{cell:.60}` is ambiguous: {question}"),
    }
}

const fn describe(notation: Notation) -> &'static str {
    match (notation.mark, notation.order) {
        (Some(DecimalMark::Point), _) => "decimal points",
        (Some(DecimalMark::Comma), _) => "decimal commas",
        (None, Some(DateOrder::DayFirst)) => "the day before the month",
        (None, Some(DateOrder::MonthFirst)) => "the month before the day",
        (None, None) => "no notation",
    }
}
