//! Finds the field of the payload that each column is for.
//!
//! Names match without regard to case, spaces, `_` and `-`. A dot leads into an object: `address.city`. A column without a field
//! is an error, because it is probably misspelt, and its values would be lost. A key column needs no field.

use crate::cells::unprotected;
use crate::error::FileError;
use crate::options::{Kind, Options};
use crate::records::Record;
use crate::row::{KEY_COLUMN, REASON_COLUMN};
use crate::schema::{Part, Schema};

/// The most names in the path of a column.
const DEPTH_MAX: usize = 16;

pub(crate) struct Columns {
    /// The cells of the header.
    pub(crate) names: Vec<String>,
    /// The position of the id of the aggregate.
    pub(crate) id: usize,
    /// The positions of the key columns, in the order of their names.
    pub(crate) key_columns: Vec<usize>,
    /// The positions of the columns that a file of rejected rows has.
    pub(crate) key: Option<usize>,
    pub(crate) reason: Option<usize>,
    pub(crate) fields: Vec<Field>,
}

/// A column that is a field of the payload.
pub(crate) struct Field {
    pub(crate) position: usize,
    pub(crate) path: Vec<String>,
    pub(crate) kind: Option<Kind>,
    /// An empty cell is `null`, because the field is required and can be that. Otherwise the field is left out.
    pub(crate) is_null_if_empty: bool,
}

/// What counts in the name of a column.
pub(crate) fn letters(name: &str) -> impl Iterator<Item = char> {
    let is_ignored = |c: char| c.is_whitespace() || matches!(c, '_' | '-' | '\'' | '\u{feff}');
    name.chars().filter(move |c| !is_ignored(*c)).flat_map(char::to_lowercase)
}

/// The names of the key columns, in an order that does not depend on the command line.
pub(crate) fn sorted_keys(options: &Options) -> Vec<&String> {
    let mut names = Vec::from_iter(&options.key_columns);
    names.sort_by(|left, right| letters(left).cmp(letters(right)));
    names.dedup_by(|left, right| is_same_name(left, right));
    names
}

pub(crate) fn is_same_name(left: &str, right: &str) -> bool {
    letters(left).eq(letters(right))
}

impl Columns {
    /// `header` must have the column with the ids.
    pub(crate) fn of(header: &Record, schema: &Schema, options: &Options) -> Result<Self, FileError> {
        let Record { line, cells: names } = header;
        check_options(names, options)?;

        let key_columns =
            sorted_keys(options).into_iter().filter_map(|name| position(header, name).transpose());
        let mut columns = Self {
            names: names.clone(),
            key_columns: key_columns.collect::<Result<_, _>>()?,
            id: position(header, &options.id_column)?.expect("the header was found by this column"),
            key: position(header, KEY_COLUMN)?,
            reason: position(header, REASON_COLUMN)?,
            fields: Vec::new(),
        };
        for position in 0..names.len() {
            let field = columns.field(position, *line, schema, options)?;
            columns.fields.extend(field);
        }

        columns.check_overlaps(*line)?;
        let has_column = |name: &&str| columns.fields.iter().any(|field| field.path[0] == *name);
        if let Some(field) = schema.payload().required().into_iter().find(|name| !has_column(name)) {
            return Err(FileError::MissingColumn { line: *line, field: field.to_owned() });
        }
        Ok(columns)
    }

    /// `None` if the column is not a part of the payload.
    fn field(
        &self,
        at: usize,
        line: u64,
        schema: &Schema,
        options: &Options,
    ) -> Result<Option<Field>, FileError> {
        let name = &self.names[at];
        let is_ignored = options.ignored.iter().any(|ignored| is_same_name(ignored, name));
        if name.is_empty() || is_ignored || [self.key, self.reason].contains(&Some(at)) {
            return Ok(None);
        }

        let renamed = options.renamed.iter().find(|(column, _)| is_same_name(column, name));
        let kind = options.kinds.iter().find(|(column, _)| is_same_name(column, name)).map(|(_, kind)| *kind);
        let payload = schema.payload();
        let is_only_id = at == self.id && renamed.is_none() && kind.is_none() && !is_declared(&payload, name);
        if is_only_id {
            return Ok(None);
        }

        let target = renamed.map_or_else(|| unprotected(name), |(_, field)| field.into());
        let Some(field) = resolve(&payload, &target, DEPTH_MAX) else {
            if self.key_columns.contains(&at) && renamed.is_none() {
                return Ok(None);
            }
            let fields = Vec::from_iter(payload.fields()).join(", ");
            return Err(FileError::UnknownColumn { line, column: name.clone(), fields });
        };
        Ok(Some(Field { position: at, kind: kind.or(field.kind), ..field }))
    }

    /// Whether the command of a row has all of its key.
    pub(crate) fn is_key_in_command(&self) -> bool {
        self.key_columns
            .iter()
            .all(|at| *at == self.id || self.fields.iter().any(|field| field.position == *at))
    }

    /// All cells that are not empty, with the names of their columns, and in the order of these.
    pub(crate) fn as_written(&self, cells: &[String]) -> String {
        let counts =
            |(at, cell): &(usize, &String)| !cell.is_empty() && ![self.key, self.reason].contains(&Some(*at));
        let name = |at: usize| String::from_iter(letters(self.names.get(at).map_or("", String::as_str)));

        let mut named =
            Vec::from_iter(cells.iter().enumerate().filter(counts).map(|(at, cell)| (name(at), cell)));
        named.sort_by(|(left, _), (right, _)| left.cmp(right));
        serde_json::json!(named).to_string()
    }

    fn check_overlaps(&self, line: u64) -> Result<(), FileError> {
        let mut sorted: Vec<&Field> = self.fields.iter().collect();
        sorted.sort_by_key(|field| &field.path);

        match sorted.windows(2).find(|pair| pair[1].path.starts_with(&pair[0].path)) {
            Some(pair) => {
                let [first, second] = [pair[0], pair[1]].map(|field| self.names[field.position].clone());
                Err(FileError::SameField { line, first, second })
            }
            None => Ok(()),
        }
    }
}

/// The position of the only column with this name.
fn position(header: &Record, name: &str) -> Result<Option<usize>, FileError> {
    let mut found = header.cells.iter().enumerate().filter(|(_, cell)| is_same_name(cell, name));
    match (found.next(), found.next()) {
        (Some((_, first)), Some((_, second))) => {
            Err(FileError::SameField { line: header.line, first: first.clone(), second: second.clone() })
        }
        (first, _) => Ok(first.map(|(position, _)| position)),
    }
}

/// An option for a column that the file does not have is probably misspelt.
fn check_options(names: &[String], options: &Options) -> Result<(), FileError> {
    let renamed = options.renamed.iter().map(|(column, _)| ("--column", column));
    let typed = options.kinds.iter().map(|(column, _)| ("--type", column));
    let ignored = options.ignored.iter().map(|column| ("--ignore-column", column));
    let keys = options.key_columns.iter().map(|column| ("--key-column", column));

    let mut named = renamed.chain(typed).chain(ignored).chain(keys);
    match named.find(|(_, column)| !names.iter().any(|name| is_same_name(name, column))) {
        Some((flag, column)) => Err(FileError::NoSuchColumn { flag, column: column.clone() }),
        None => Ok(()),
    }
}

/// Whether the schema declares the field of a column, or the object that it is in.
pub(crate) fn is_declared(payload: &Part<'_>, name: &str) -> bool {
    let first = name.split('.').next().unwrap_or(name);
    declared(payload, name).or_else(|| declared(payload, first)).is_some()
}

/// The declared field with this name, or else the only one with a similar name.
fn declared<'s>(object: &Part<'s>, name: &str) -> Option<&'s str> {
    let fields = object.fields();
    let similar: Vec<&str> = fields.iter().copied().filter(|field| is_same_name(field, name)).collect();
    fields.get(name).or_else(|| similar.first().filter(|_| similar.len() == 1)).copied()
}

/// The field of an object that a name with dots leads to. The name of a declared field can have dots itself.
fn resolve(object: &Part<'_>, name: &str, depth_max: usize) -> Option<Field> {
    let (first, rest) = match name.split_once('.') {
        Some((first, rest)) if declared(object, name).is_none() => (first, Some(rest)),
        Some(_) | None => (name, None),
    };
    let is_other = !first.is_empty() && object.expects_other_fields();
    let first = declared(object, first).or(is_other.then_some(first))?;

    let part = object.field(first);
    let mut field = match rest {
        Some(rest) => resolve(&part, rest, depth_max.checked_sub(1)?)?,
        None => {
            let is_null_if_empty = part.is_nullable() && object.required().contains(first);
            Field { position: 0, path: Vec::new(), kind: part.kind(), is_null_if_empty }
        }
    };
    field.path.insert(0, first.to_owned());
    Some(field)
}
