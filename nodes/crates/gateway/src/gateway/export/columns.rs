//! The columns of an export, and the cells of its rows.
//!
//! The columns come from the type of the view's rows, so they do not depend on the data. An object with known fields has a column
//! for each, such as `customer.city`. Lists and other objects are JSON.
//!
//! No value is dropped. What has no column is in a last one, as JSON. That exists if the type allows other fields, or if the
//! first page has some, as rows of an earlier version can. Without it, such a value is an error.

use super::incomplete;
use crate::gateway::admission::Permit;
use crate::gateway::queries;
use cloudlysis_core::access::RowRules;
use cloudlysis_core::cel::{Kind, Object, Type};
use cloudlysis_core::json;
use cloudlysis_core::manifest::Subject;
use cloudlysis_core::query::{Field, Totals};
use cloudlysis_core::wire::id::Name;
use cloudlysis_import::cells::{append_row, protected};
use cloudlysis_process::problem::Problem;
use cloudlysis_proto::query::{ListRequest, Row};
use serde_json::Value;

const ID: &str = "id";
/// By it, Excel recognises UTF-8.
const BYTE_ORDER_MARK: &str = "\u{feff}";
const OTHER_FIELDS: &str = "other_fields";

struct Column {
    path: Vec<String>,
    of: Type,
}

#[derive(Default)]
pub(super) struct Columns {
    fields: Vec<Column>,
    has_other_fields: bool,
    /// The columns of the included rows, after their references.
    included: Vec<(String, Self)>,
}

impl Columns {
    /// The columns for this caller.
    pub(super) fn of_query(permit: &Permit<'_>, query: &ListRequest) -> Result<Self, Problem> {
        let mut columns = Self::of_view(permit, &query.view, &query.fields);
        for (include, permit) in queries::includes(permit, &query.view, &query.include)? {
            let fields = Vec::from_iter(include.fields().iter().map(Field::to_string)).join(",");
            columns.included.push((include.field, Self::of_view(&permit, include.view.as_str(), &fields)));
        }
        Ok(columns)
    }

    /// `fields` is the argument of the query.
    fn of_view(permit: &Permit<'_>, view: &str, fields: &str) -> Self {
        // The node refuses an invalid name.
        let row = Name::parse(view)
            .map_or_else(|_| Type::dynamic(), |view| permit.app().types.of(&Subject::Row(view)));
        let mut columns = Self::of_type(&row, fields);
        if let Some(rules) = permit.row_rules().filter(|_| permit.is_enforced()) {
            columns.fields.retain(|column| !column.is_always_hidden(&rules));
        }
        columns
    }

    fn of_type(row: &Type, fields: &str) -> Self {
        let mut columns = Self::default();
        if fields.is_empty() {
            columns.add_fields(&[], row);
            columns.has_other_fields = known_fields(row).is_none();
        }
        for path in paths(fields) {
            columns.add_selected(path, row);
        }
        columns
    }

    /// A path that leads into a list selects a part of each item, so the column is the list.
    fn add_selected(&mut self, mut path: Vec<String>, row: &Type) {
        let mut of = row.clone();
        for length in 1..=path.len() {
            of = of.field(&path[length - 1]);
            if of.has(Kind::List) || of.is_dynamic() {
                path.truncate(length);
                break;
            }
        }
        self.add(path, of);
    }

    fn add(&mut self, path: Vec<String>, of: Type) {
        if known_fields(&of).is_some() {
            self.add_fields(&path, &of);
        } else if self.fields.iter().all(|column| !path.starts_with(&column.path)) {
            self.fields.push(Column { path, of });
        }
    }

    fn add_fields(&mut self, path: &[String], of: &Type) {
        for name in of.as_object().into_iter().flat_map(|object| object.fields.keys()) {
            self.add([path, std::slice::from_ref(name)].concat(), of.field(name));
        }
    }

    /// Adds the column for other fields if these rows need it. It must be called before [`header`](Self::header).
    pub(super) fn make_room_for(&mut self, rows: &[Row]) -> Result<(), Problem> {
        for row in rows {
            let (value, mut included) = decode(row)?;
            self.has_other_fields |= self.split(value).1.is_some();
            for (reference, columns) in &mut self.included {
                columns.has_other_fields |= columns.split(included[&*reference]["row"].take()).1.is_some();
            }
        }
        Ok(())
    }

    fn names(&self) -> impl Iterator<Item = String> {
        let names = self.fields.iter().map(|column| match column.path.join(".") {
            name if name == ID || name == OTHER_FIELDS => format!("row.{name}"),
            name => name,
        });
        names.chain(self.has_other_fields.then(|| OTHER_FIELDS.to_owned()))
    }

    pub(super) fn header(&self) -> String {
        let mut names = Vec::from_iter([ID.to_owned()].into_iter().chain(self.names()));
        for (reference, columns) in &self.included {
            names.extend(columns.names().map(|name| format!("{reference}.{name}")));
        }
        header_of(names.iter().map(String::as_str))
    }

    pub(super) fn append(&self, rows: &[Row], text: &mut String) -> Result<(), Problem> {
        for row in rows {
            let (value, mut included) = decode(row)?;
            let mut cells = vec![protected(&row.id).into_owned()];
            cells.extend(self.cells(&row.id, value)?);
            for (reference, columns) in &self.included {
                cells.extend(columns.cells(&row.id, included[reference]["row"].take())?);
            }
            append_row(text, cells, ',');
        }
        Ok(())
    }

    fn cells(&self, id: &str, value: Value) -> Result<Vec<String>, Problem> {
        let (mut cells, rest) = self.split(value);
        if self.has_other_fields {
            cells.push(rest.map(|rest| cell(rest, false)).unwrap_or_default());
        } else if rest.is_some() {
            return Err(incomplete(format!(
                "row `{id}` has a field that the manifests of the gateway do not have: name the columns with `fields`"
            )));
        }
        Ok(cells)
    }

    /// The cells for the fields, and the part of the row that has no column.
    fn split(&self, mut value: Value) -> (Vec<String>, Option<Value>) {
        let mut cells = Vec::new();
        for Column { path, of } in &self.fields {
            let field = path.iter().try_fold(&mut value, |object, name| object.get_mut(name));
            cells
                .push(field.map(|field| cell(field.take(), of.has(Kind::StoredDecimal))).unwrap_or_default());
        }
        (cells, remove_nulls(&mut value).then_some(value))
    }
}

/// A row, and the rows that it includes.
fn decode(row: &Row) -> Result<(Value, Value), Problem> {
    let decode =
        |json: &[u8]| json::decode(json).map_err(|error| incomplete(format!("row `{}`: {error}", row.id)));
    let included = if row.included.is_empty() { Value::Null } else { decode(&row.included)? };
    Ok((decode(&row.value)?, included))
}

fn header_of<'n>(names: impl Iterator<Item = &'n str>) -> String {
    let mut text = BYTE_ORDER_MARK.to_owned();
    append_row(&mut text, names.map(|name| protected(name).into_owned()), ',');
    text
}

/// A whole export of totals, with a line for each group.
pub(super) fn of_groups(totals: &Totals, groups: &[Vec<u8>]) -> Result<String, Problem> {
    let [keys, totals] = totals.labels();
    let mut text = header_of(keys.iter().chain(&totals).copied());
    for group in groups {
        let group: Value = json::decode(group).map_err(|error| incomplete(format!("a group: {error}")))?;
        let keys = keys.iter().map(|label| cell(group["key"][label].clone(), false));
        let totals = totals.iter().map(|label| cell(group["totals"][label].clone(), true));
        append_row(&mut text, keys.chain(totals), ',');
    }
    Ok(text)
}

impl Column {
    /// Whether each rule hides it. A rule may hide only a part of a list or an object, so those keep their column.
    fn is_always_hidden(&self, rules: &RowRules<'_>) -> bool {
        let has_parts = self.of.is_dynamic() || self.of.has(Kind::List) || self.of.has(Kind::Map);
        let hides =
            |rule| RowRules { rules: std::slice::from_ref(rule), ..rules.clone() }.may_hide(&self.path);
        !has_parts && rules.rules.iter().all(hides)
    }
}

/// The object, if a value of this type is null or has only known fields.
fn known_fields(of: &Type) -> Option<&Object> {
    let is_object = of.kinds().all(|kind| matches!(kind, Kind::Map | Kind::Null));
    of.as_object().filter(|object| is_object && !object.is_open && !object.fields.is_empty())
}

/// The paths in the argument `fields`. A name in quotes can contain a comma. The node refuses what is not a field.
fn paths(fields: &str) -> Vec<Vec<String>> {
    /// Bounds the work for a long argument that is invalid.
    const COMMAS_MAX: usize = 8;

    let mut paths = Vec::new();
    let mut pending = Vec::new();
    for part in fields.split(',') {
        pending.push(part);
        match Field::try_from(pending.join(",")) {
            Ok(field) => {
                paths.extend(field.path().map(<[String]>::to_vec));
                pending.clear();
            }
            Err(_) if pending.len() > COMMAS_MAX => break,
            Err(_) => {}
        }
    }
    paths
}

/// Removes the fields that are null or have only such fields. Returns whether something is left.
fn remove_nulls(value: &mut Value) -> bool {
    let Some(fields) = value.as_object_mut() else { return !value.is_null() };
    fields.retain(|_, field| remove_nulls(field));
    !fields.is_empty()
}

fn cell(value: Value, is_decimal: bool) -> String {
    let is_number = |text: &str| {
        text.strip_prefix('-').unwrap_or(text).bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
    };
    match value {
        Value::Null => String::new(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(text) if is_decimal && is_number(&text) => text,
        Value::String(text) => protected(&text).into_owned(),
        Value::Array(_) | Value::Object(_) => protected(&value.to_string()).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn columns(fields: &str) -> Columns {
        let example =
            json!({ "=a": 1, "id": "x", "customer": { "city": "x", "zip": "x" }, "lines": [{ "sku": "x" }] });
        Columns::of_type(&Type::of_json(&example), fields)
    }

    fn rows(value: &Value) -> [Row; 1] {
        [Row { id: "@1".to_owned(), value: value.to_string().into_bytes(), ..Row::default() }]
    }

    #[test]
    fn the_columns_come_from_the_type_and_from_the_selected_fields() {
        assert_eq!(columns("").header(), "\u{feff}id,'=a,customer.city,customer.zip,row.id,lines\r\n");
        let selected = columns("lines.sku, customer.zip,id,customer,row[\"a,b\"]");
        assert_eq!(selected.header(), "\u{feff}id,lines,customer.zip,customer.city,\"a,b\"\r\n");
        assert_eq!(Columns::of_type(&Type::dynamic(), "").header(), "\u{feff}id,other_fields\r\n");
    }

    #[test]
    fn a_field_without_a_column_is_never_dropped() {
        let rows = rows(&json!({ "=a": -1, "customer": { "city": "-1", "old": 2 }, "lines": [] }));
        let mut columns = columns("");
        let mut text = String::new();
        assert_eq!(columns.append(&rows, &mut text).expect_err("no column").code(), "export_incomplete");

        columns.make_room_for(&rows).expect("JSON");
        columns.append(&rows, &mut text).expect("a column");
        assert_eq!(text, "'@1,-1,'-1,,,[],\"{\"\"customer\"\":{\"\"old\"\":2}}\"\r\n");
    }
}
