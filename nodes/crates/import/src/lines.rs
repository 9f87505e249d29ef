//! The lines of a JSON Lines file as commands. Each is an object with the id and the fields of the payload.
//!
//! JSON has its own types, so no value changes its type. Decimals and times get their [`canonical`] form.

use crate::canonical;
use crate::error::FileError;
use crate::options::Options;
use crate::rejects::split_key;
use crate::row::{Command, Fields, KEY_COLUMN, REASON_COLUMN, ROW_BYTES_MAX, Row};
use crate::schema::Schema;
use crate::text::Text;
use crate::{columns, key_columns, members};
use serde_json::{Map, Value};
use std::io::{Read, Seek};

pub(crate) struct Lines {
    options: Options,
    schema: Schema,
    /// Whether the id is also a field of the payload.
    keeps_id: bool,
}

impl Lines {
    /// Also returns the number of rows.
    pub(crate) fn open(
        text: &mut Text<impl Read + Seek>,
        schema: &Schema,
        options: &Options,
    ) -> Result<(Self, u64), FileError> {
        let for_csv = [
            ("--column", !options.renamed.is_empty()),
            ("--type", !options.kinds.is_empty()),
            ("--decimal-mark", options.decimal_mark.is_some()),
            ("--date-order", options.date_order.is_some()),
            ("--time-zone", options.time_zone.is_some()),
        ];
        if let Some((flag, _)) = for_csv.into_iter().find(|(_, is_given)| *is_given) {
            return Err(FileError::OnlyForCsv(flag));
        }

        let mut rows = 0;
        while next_line(text)?.is_some() {
            rows += 1;
        }
        text.rewind()?;

        let keeps_id = schema.payload().fields().contains(options.id_column.as_str());
        Ok((Self { options: options.clone(), schema: schema.clone(), keeps_id }, rows))
    }

    /// The next row, with the key that the file has for it; `None` at the end.
    pub(crate) fn next(&self, text: &mut Text<impl Read + Seek>) -> Result<Option<Row>, FileError> {
        let Some((line, json)) = next_line(text)? else { return Ok(None) };

        let fields = serde_json::from_str::<Map<String, Value>>(&json);
        let key = match &fields {
            Ok(fields) => fields.get(KEY_COLUMN).and_then(Value::as_str),
            Err(_) => split_key(&json).map(|(key, _)| key),
        };
        let key = key.unwrap_or_default().to_owned();
        let fields = fields.map_err(|error| {
            format!(
                "the line is not a JSON object: {}",
                error.to_string().replace("line 1 column", "character")
            )
        });

        let command = fields.and_then(|fields| self.command(fields, &json));
        let fault = members::check(&json).err().map(|twice| format!("the line {twice}"));
        let mut row = Row { fault, ..Row::new(line, &key, command, self.fields(&json), Vec::new()) };

        row.has_unsent_key = self.options.key_columns.iter().any(|name| self.is_unsent_key(name));
        match self.key(&json) {
            Ok(key) => row.fields.key = key,
            Err(reason) => row.fault = Some(reason),
        }
        Ok(Some(Row { cells: vec![json], ..row }))
    }

    /// The values in the key columns.
    fn key(&self, json: &str) -> Result<Vec<String>, String> {
        if self.options.key_columns.is_empty() {
            return Ok(Vec::new());
        }

        let object: Value = serde_json::from_str(json).unwrap_or_default();
        let value = |name: &String| key_columns::of_field(name, object.get(name), &self.options);
        columns::sorted_keys(&self.options).into_iter().map(value).collect()
    }

    /// Whether a field is a key column, and neither the id nor a part of the payload.
    fn is_unsent_key(&self, name: &String) -> bool {
        let payload = self.schema.payload();
        let has_field = payload.expects_other_fields() || payload.fields().contains(name.as_str());
        self.options.key_columns.contains(name)
            && *name != self.options.id_column
            && !(has_field && self.counts(name))
    }

    /// The fields that count, or the whole line if it is no object.
    fn fields(&self, json: &str) -> Fields {
        let Ok(mut values) = serde_json::from_str::<Map<String, Value>>(json) else {
            let line = json.trim_end();
            return Fields { values: line.into(), as_written: line.to_owned(), ..Fields::default() };
        };

        let mut as_written = Value::from(values.clone());
        as_written[KEY_COLUMN] = Value::Null;
        as_written[REASON_COLUMN] = Value::Null;
        as_written.sort_all_objects();

        let id = values.remove(&self.options.id_column).unwrap_or_default().to_string();
        values.retain(|name, _| self.counts(name));
        Fields { id, values: values.into(), as_written: as_written.to_string(), key: Vec::new() }
    }

    fn counts(&self, name: &String) -> bool {
        name != KEY_COLUMN && name != REASON_COLUMN && !self.options.ignored.contains(name)
    }

    fn command(&self, mut fields: Map<String, Value>, json: &str) -> Result<Command, String> {
        let Options { id_column, check_numbers, .. } = &self.options;
        check_numbers(json)?;

        let id = match fields.get(id_column) {
            Some(Value::String(id)) => id.clone(),
            Some(Value::Number(id)) if !id.is_f64() => id.to_string(),
            Some(_) => return Err(format!("field `{id_column}` is neither a string nor an integer")),
            None => {
                return Err(format!(
                    "field `{id_column}` is missing; --id-column names the field with the id"
                ));
            }
        };

        fields.retain(|name, _| {
            self.counts(name) && !self.is_unsent_key(name) && (self.keeps_id || name != id_column)
        });
        let mut payload = fields.into();
        canonical::apply(&mut payload, &self.schema.payload());
        Ok(Command { id, payload })
    }
}

/// The next line that is not empty, with its number.
fn next_line(text: &mut Text<impl Read + Seek>) -> Result<Option<(u64, String)>, FileError> {
    text.skip(b" \t\r\n")?;
    let line = text.line();

    let mut bytes = Vec::new();
    loop {
        let input = text.peek()?;
        let length = input.iter().position(|byte| matches!(byte, b'\r' | b'\n')).unwrap_or(input.len());
        if length == 0 {
            return Ok((!bytes.is_empty()).then(|| (line, String::from_utf8_lossy(&bytes).into_owned())));
        }

        bytes.extend_from_slice(&input[..length]);
        text.consume(length);
        if bytes.len() > ROW_BYTES_MAX {
            return Err(FileError::RowTooLarge { line, bytes_max: ROW_BYTES_MAX });
        }
    }
}
