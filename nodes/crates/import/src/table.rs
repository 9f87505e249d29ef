//! The rows of a CSV file as commands.
//!
//! [`Table::open`] reads all rows once. It finds the notation of each column, and fails if a value stays ambiguous. Columns do
//! not settle each other, because they can come from different sources.

use crate::canonical;
use crate::columns::{Columns, Field};
use crate::error::FileError;
use crate::evidence::{self, Findings, Group};
use crate::fingerprint::{Fingerprint, Role, Suspicion};
use crate::header::{self, Header, OtherHeaders};
use crate::options::{Kind, Options};
use crate::records::{Record, Records};
use crate::row::{Command, Fields, Reading, Retyped, Row};
use crate::schema::Schema;
use crate::text::Text;
use crate::totals::{Likeness, Totals};
use crate::values::{CellError, Converter, Notation};
use crate::{key_columns, members, retyped};
use jiff::tz::TimeZone;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Seek};

/// A note names this many skipped rows.
const NOTED_LINES_MAX: usize = 10;

const RESPELLED: &str = "had another notation when the row was rejected, so a spreadsheet may have changed it, like 007 to 7: write it as \
in the original file";
const REREAD: &str = "had another value or lacked digits when the row was rejected, so a spreadsheet may have changed it: write it as its \
source has it";
const PADDED: &str = "the row had a wrong length, and only empty cells at its end have changed, as in a spreadsheet: correct its cells";
const OR_TRUST: &str = "; if all such changes in the file are yours, add --trust-corrections";

type Notations = BTreeMap<(usize, Group), Notation>;

pub(crate) struct Table {
    pub(crate) header: Header,
    pub(crate) columns: Columns,
    records: Records,
    /// The notations that values have shown, by the index of the field and the group.
    concluded: Notations,
    /// The last row, if it is skipped because it has the sums of the others.
    totals: Option<Record>,
    /// The lines of rows that are rejected, because they may be totals.
    suspect_lines: BTreeSet<u64>,
    schema: Schema,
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

        let mut table = Self {
            records: Records::new(header.delimiter),
            concluded: BTreeMap::new(),
            totals: None,
            suspect_lines: BTreeSet::new(),
            schema: schema.clone(),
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
        let mut findings = Vec::from_iter(table.read_all(text, &mut survey)?);
        findings.sort_by_key(|(_, found)| found.ambiguous.as_ref().map(|(line, _)| *line));
        for ((index, group), findings) in findings {
            survey.notes.extend(table.settle(index, group, &findings)?);
        }

        table.rewind(text)?;
        Ok((table, survey))
    }

    /// Moves to the first row below the header.
    pub(crate) fn rewind(&mut self, text: &mut Text<impl Read + Seek>) -> Result<(), FileError> {
        text.rewind()?;
        self.records = Records::new(self.header.delimiter);
        for _ in 0..self.header.rows_above {
            self.records.next(text)?;
        }

        let is_same = self.records.next(text)?.as_ref() == Some(&self.header.record);
        if is_same { Ok(()) } else { Err(FileError::Changed) }
    }

    /// Counts the rows, and returns what is found in each group of each field.
    fn read_all(
        &mut self,
        text: &mut Text<impl Read + Seek>,
        survey: &mut Survey,
    ) -> Result<BTreeMap<(usize, Group), Findings>, FileError> {
        let other_headers = OtherHeaders::new(&self.columns, &self.schema, &self.options);
        let mut findings = BTreeMap::new();
        let mut sums = Totals::new(&self.columns);
        let mut totals = None;
        let mut skipped = 0;

        self.rewind(text)?;
        while let Some(record) = self.records.next(text)? {
            if self.repeats_header(&record) {
                skipped += 1;
                if skipped <= NOTED_LINES_MAX {
                    survey.notes.push(format!("line {} is skipped: it repeats the header", record.line));
                }
                continue;
            }
            other_headers.check(&record)?;

            survey.rows += 1;
            totals = sums.are_in(&self.columns, &record.cells).then(|| record.clone());
            // The cells of a row that is rejected anyway may be in other columns, or be units.
            if self.id(&record).is_ok() {
                self.examine(&record, &mut findings);
                sums.add(&self.columns, &record);
            } else {
                sums.end_section(&self.columns);
            }
        }

        if skipped > NOTED_LINES_MAX {
            survey.notes.push(format!("{} more such lines are skipped", skipped - NOTED_LINES_MAX));
        }
        if let Some(totals) = totals {
            self.skip_totals(totals, survey);
        }
        if !self.options.is_as_written {
            self.suspect(sums, survey);
        }
        Ok(findings)
    }

    fn suspect(&mut self, Totals { suspect_lines, last_likeness, .. }: Totals, survey: &mut Survey) {
        self.suspect_lines = suspect_lines;
        match last_likeness {
            Some((line, Likeness::Slight)) => {
                survey.notes.push(format!("line {line} is the sum of two lines above it; it is imported"))
            }
            Some((line, Likeness::IfLast | Likeness::Strong)) => drop(self.suspect_lines.insert(line)),
            None => {}
        }
    }

    fn skip_totals(&mut self, totals: Record, survey: &mut Survey) {
        let line = totals.line;
        if self.options.is_as_written {
            survey.notes.push(format!("line {line} has the sums of its columns, but --as-written keeps it"));
        } else {
            survey.notes.push(format!("line {line} is skipped: it has the sums of its columns"));
            survey.rows -= 1;
            self.totals = Some(totals);
        }
    }

    fn examine(&self, record: &Record, findings: &mut BTreeMap<(usize, Group), Findings>) {
        for (index, field) in self.columns.fields.iter().enumerate() {
            let cell = &record.cells[field.position];
            let found = findings.entry((index, evidence::group(cell, field.kind))).or_default();
            found.add(Notation::shown_by(cell, field.kind), record.line);
            if found.ambiguous.is_none()
                && matches!(self.value(index, cell, &self.concluded), Err(CellError::Ambiguous(_)))
            {
                found.ambiguous = Some((record.line, cell.clone()));
            }
        }
    }

    /// Gives a group with an ambiguous cell the notation that its other cells show. Returns a note about that.
    fn settle(
        &mut self,
        index: usize,
        group: Group,
        findings: &Findings,
    ) -> Result<Option<String>, FileError> {
        let Some((line, value)) = findings.ambiguous.clone() else { return Ok(None) };
        let column = self.columns.names[self.columns.fields[index].position].clone();

        // In a file of rejected rows, corrections can have another notation than the cells of the original.
        let mut note = None;
        if let Some((notation, text)) = findings.conclusion(group).filter(|_| self.columns.key.is_none()) {
            self.concluded.insert((index, group), notation);
            note = Some(format!("column `{column}` has {text}"));
        }

        match self.value(index, &value, &self.concluded) {
            Err(CellError::Ambiguous(question)) => {
                Err(FileError::Ambiguous { line, column, value: format!("{value:.60}"), question })
            }
            Ok(_) | Err(CellError::Invalid(_)) => Ok(note),
        }
    }

    /// The next row, with the key that the file has for it; `None` at the end.
    pub(crate) fn next(&mut self, text: &mut Text<impl Read + Seek>) -> Result<Option<Row>, FileError> {
        while let Some(record) = self.records.next(text)? {
            if !self.repeats_header(&record) && self.totals.as_ref() != Some(&record) {
                return Ok(Some(self.row(record)));
            }
        }
        Ok(None)
    }

    fn row(&self, record: Record) -> Row {
        let key = self.columns.key.and_then(|at| record.cells.get(at)).cloned().unwrap_or_default();
        let command = self.command(&record, &self.concluded);
        let other_readings =
            command.as_ref().map(|command| self.other_readings(&record, command)).unwrap_or_default();
        let retyped = command.as_ref().map(|command| self.retyped(&record, command)).unwrap_or_default();

        let mut row = Row {
            other_readings,
            retyped,
            has_unsent_key: !self.columns.is_key_in_command(),
            may_be_total: self.suspect_lines.contains(&record.line),
            settled: self.settled_cells(&record),
            ..Row::new(record.line, &key, command, self.fields(&record.cells), Vec::new())
        };
        row.is_unchecked = row.key_in_file.fingerprint.is_none();

        let fingerprint = row.key_in_file.fingerprint.get_or_insert_default();
        let corrections = self.check_corrections(&record.cells, &row.settled, fingerprint);
        row.fault = corrections.and_then(|()| self.check_members(&record.cells)).err();

        match self.key(&record.cells) {
            Ok(key) => row.fields.key = key,
            Err(reason) => row.fault = Some(reason),
        }
        Row { cells: record.cells, ..row }
    }

    /// The values in the key columns.
    fn key(&self, cells: &[String]) -> Result<Vec<String>, String> {
        let value = |at: &usize| {
            let column = &self.columns.names[*at];
            let cell = cells.get(*at).filter(|cell| !cell.is_empty());
            let cell = cell.ok_or_else(|| format!("the key column `{column}` is empty"))?;

            let text = self.converter(*at, Notation::default()).string(cell);
            text.and_then(|text| key_columns::of_cell(&text, &self.options))
                .map_err(|error| reason(column, cell, error))
        };
        self.columns.key_columns.iter().map(value).collect()
    }

    fn retyped(&self, record: &Record, own: &Command) -> Vec<Retyped> {
        let fields = &self.columns.fields;
        retyped::of(fields, &own.payload, |index, kind| {
            let cell = Some(&record.cells[fields[index].position]).filter(|cell| !cell.is_empty())?;
            let notation = self.notation(index, cell, &self.concluded);
            self.converter(fields[index].position, notation).value(cell, Some(kind)).ok()
        })
    }

    /// Compares the cells of a row with those that it had when it was rejected, and records them for its next rejection.
    fn check_corrections(
        &self,
        cells: &[String],
        settled: &[(usize, String)],
        fingerprint: &mut Fingerprint,
    ) -> Result<(), String> {
        let Columns { names, key, reason: reason_column, .. } = &self.columns;
        let are_in_columns = self.check_length(cells).is_ok();
        let cell = |at: usize| {
            let text = settled.iter().find(|(other, _)| *other == at).map_or(&cells[at], |(_, text)| text);
            (at, text.as_str(), if are_in_columns { self.role(at, text) } else { Role::Unknown })
        };
        let own = (0..cells.len()).filter(|at| ![*key, *reason_column].contains(&Some(*at)));

        if self.options.trusts_corrections {
            *fingerprint = Fingerprint::default();
        }
        let (at, why) = match fingerprint.update(&Vec::from_iter(own.map(cell)), &self.options) {
            None => return Ok(()),
            Some(Suspicion::Padded) => return Err([PADDED, OR_TRUST].concat()),
            Some(Suspicion::Respelled(at)) => (at, RESPELLED),
            Some(Suspicion::Reread(at)) => (at, REREAD),
        };
        Err(reason(
            names.get(at).map_or("", String::as_str),
            &cells[at],
            CellError::Invalid([why, OR_TRUST].concat()),
        ))
    }

    fn role(&self, position: usize, cell: &str) -> Role {
        let converter = self.converter(position, Notation::default());
        if position == self.columns.id || self.columns.key_columns.contains(&position) {
            return if converter.id(cell).is_ok() { Role::String } else { Role::Unreadable };
        }

        let Some(index) = self.columns.fields.iter().position(|field| field.position == position) else {
            return Role::Ignored;
        };
        // A spreadsheet rounds numbers with an exponent.
        let has_exponent = cell.contains("E+") || cell.contains("E-");
        let is_string = matches!(self.columns.fields[index].kind, None | Some(Kind::String));
        match self.value(index, cell, &Notations::new()) {
            Ok(_) if is_string || has_exponent => Role::String,
            Ok(_) => Role::Value,
            Err(_) => Role::Unreadable,
        }
    }

    fn check_members(&self, cells: &[String]) -> Result<(), String> {
        for Field { position, kind, .. } in &self.columns.fields {
            if let (Some(Kind::Json), Some(cell)) = (kind, cells.get(*position)) {
                let column = &self.columns.names[*position];
                members::check(cell).map_err(|twice| reason(column, cell, CellError::Invalid(twice)))?;
            }
        }
        Ok(())
    }

    /// The cells of the payload by their fields, and those that have no column.
    fn fields(&self, cells: &[String]) -> Fields {
        let Columns { names, id, fields, .. } = &self.columns;
        let cell = |at: usize| cells.get(at).filter(|cell| !cell.is_empty());
        let mut values: Map<_, _> = fields
            .iter()
            .filter_map(|field| Some((field.path.join("."), json!(cell(field.position)?))))
            .collect();

        let unnamed = (0..cells.len()).filter(|at| names.get(*at).is_none_or(String::is_empty));
        values.insert(String::new(), json!(Vec::from_iter(unnamed.filter_map(cell))));
        Fields {
            id: cell(*id).cloned().unwrap_or_default(),
            values: values.into(),
            as_written: self.columns.as_written(cells),
            key: Vec::new(),
        }
    }

    /// A file of rejected rows lacks the rows that have shown a notation. So it gets the ambiguous cells in a certain one.
    fn settled_cells(&self, record: &Record) -> Vec<(usize, String)> {
        let settled = |(index, _): &(usize, Group)| {
            let position = self.columns.fields[*index].position;
            let cell = record.cells.get(position)?;
            let Err(CellError::Ambiguous(_)) = self.value(*index, cell, &Notations::new()) else {
                return None;
            };

            let value = self.value(*index, cell, &self.concluded).ok()??;
            let mut text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            // A number such as `1.234` is certain only with an exponent.
            if let Err(CellError::Ambiguous(_)) = self.value(*index, &text, &Notations::new()) {
                text.push_str("E+00");
            }
            Some((position, text))
        };

        // The cells of a row with a wrong length may be in other columns.
        self.concluded.keys().filter(|_| self.id(record).is_ok()).filter_map(settled).collect()
    }

    /// What a row would mean if a concluded notation were the opposite one, or if all were. The keys are still empty.
    fn other_readings(&self, record: &Record, own: &Command) -> Vec<Reading> {
        let singly = self.concluded.keys().map(Some);
        let mut readings: Vec<Reading> = Vec::new();

        for changed in singly.chain((self.concluded.len() > 1).then_some(None)) {
            let mut notations = self.concluded.clone();
            for (_, notation) in
                notations.iter_mut().filter(|(group, _)| changed.is_none_or(|changed| changed == *group))
            {
                *notation = notation.opposite();
            }

            if let Ok(command) = self.command(record, &notations)
                && command != *own
                && readings.iter().all(|reading| reading.command != command)
            {
                readings.push(Reading { key: String::new(), command });
            }
        }
        readings
    }

    fn repeats_header(&self, Record { cells, .. }: &Record) -> bool {
        cells.iter().map(|cell| cell.trim_start_matches('\u{feff}')).eq(&self.columns.names)
    }

    /// Fails if the cells of a row may be in other columns.
    fn check_length(&self, cells: &[String]) -> Result<(), String> {
        let names = &self.columns.names;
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
        Ok(())
    }

    /// The id of the aggregate, if the cells of the row are in their columns.
    fn id(&self, Record { cells, .. }: &Record) -> Result<String, String> {
        self.check_length(cells)?;

        let Columns { names, id, .. } = &self.columns;
        if cells[*id].is_empty() {
            return Err(format!("column `{}` is empty", names[*id]));
        }
        let converter = self.converter(*id, Notation::default());
        converter.id(&cells[*id]).map_err(|error| reason(&names[*id], &cells[*id], error))
    }

    fn command(&self, record: &Record, notations: &Notations) -> Result<Command, String> {
        let id = self.id(record)?;

        let mut payload = json!({});
        let mut reasons = Vec::new();
        for (index, Field { position, path, .. }) in self.columns.fields.iter().enumerate() {
            let cell = &record.cells[*position];
            match self.value(index, cell, notations) {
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
    fn value(&self, index: usize, cell: &str, notations: &Notations) -> Result<Option<Value>, CellError> {
        if cell.is_empty() {
            return Ok(None);
        }
        let field = &self.columns.fields[index];
        let notation = self.notation(index, cell, notations);

        let mut value = self.converter(field.position, notation).value(cell, field.kind)?;
        if field.kind == Some(Kind::Json) {
            let schema = field.path.iter().fold(self.schema.payload(), |object, name| object.field(name));
            canonical::apply(&mut value, &schema);
        }
        Ok(Some(value))
    }

    fn notation(&self, index: usize, cell: &str, notations: &Notations) -> Notation {
        let group = evidence::group(cell, self.columns.fields[index].kind);
        let shown = notations.get(&(index, group)).copied().unwrap_or_default();
        Notation {
            mark: self.options.decimal_mark.or(shown.mark),
            order: self.options.date_order.or(shown.order),
        }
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
