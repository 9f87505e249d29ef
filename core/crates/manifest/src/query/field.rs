//! A value of a row that a filter, a sort order or an index reads: `status`, `customer.city`, `decimal(total)`, `id`.

use super::key;
use super::parse::{self, SyntaxError};
use crate::cel::Shape;
use cloudlysis_machine::time::Wall;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::borrow::Cow;
use std::fmt;

/// A decoded row.
#[derive(Clone, Copy, Debug)]
pub struct RowRef<'r> {
    pub id: &'r str,
    pub seq: u64,
    pub value: &'r Value,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Place {
    Id,
    Seq,
    Path(Vec<String>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Function {
    Decimal,
    Timestamp,
    Size,
    LowerAscii,
    /// A decimal, a timestamp or a duration by its value, and any other value as it is. A field whose type is one of these
    /// gets it without being asked.
    Typed,
}

impl Function {
    pub const ALL: [Self; 5] = [Self::Decimal, Self::Timestamp, Self::Size, Self::LowerAscii, Self::Typed];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Decimal => "decimal",
            Self::Timestamp => "timestamp",
            Self::Size => "size",
            Self::LowerAscii => "lowerAscii",
            Self::Typed => "typed",
        }
    }

    /// Appends the key of the function's result. Writes nothing and returns `None` if the function does not accept the value.
    pub fn encode(self, value: &Value, out: &mut Vec<u8>) -> Option<()> {
        match (self, value) {
            (Self::Typed, _) => {
                if value.as_str().and_then(|text| encode_typed(text, out)).is_none() {
                    key::value(value, out);
                }
            }
            (Self::Decimal, Value::Number(_)) => key::value(value, out),
            (Self::Decimal, _) => key::number(value.as_str()?, out)?,
            (Self::Timestamp, _) => key::time(&with_time(value.as_str()?), out)?,
            (Self::LowerAscii, _) => key::text(&value.as_str()?.to_ascii_lowercase(), out),
            (Self::Size, Value::Array(items)) => key::value(&items.len().into(), out),
            (Self::Size, Value::Object(fields)) => key::value(&fields.len().into(), out),
            (Self::Size, _) => key::value(&value.as_str()?.chars().count().into(), out),
        }
        Some(())
    }
}

/// Appends the key of a string that is a decimal, a timestamp or a duration. That of a duration is its seconds.
fn encode_typed(text: &str, out: &mut Vec<u8>) -> Option<()> {
    let seconds = || crate::cel::parse_duration(text).map(|duration| duration.as_secs_f64().to_string());
    key::number(text, out)
        .or_else(|| key::time(&with_time(text), out))
        .or_else(|| key::number(&seconds()?, out))
}

/// A date stands for its beginning in UTC, as in expressions.
pub(super) fn with_time(text: &str) -> Cow<'_, str> {
    if text.len() == "2026-06-01".len() { format!("{text}T00:00:00Z").into() } else { text.into() }
}

/// A value of a row, perhaps with a function. It is serialized as its text, which can be parsed again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Field {
    pub place: Place,
    pub function: Option<Function>,
}

impl Field {
    pub const ID: Self = Self { place: Place::Id, function: None };

    #[must_use]
    pub const fn at(path: Vec<String>) -> Self {
        Self { place: Place::Path(path), function: None }
    }

    /// The names that lead to it in the row; `None` for `id` and `seq`.
    pub fn path(&self) -> Option<&[String]> {
        match &self.place {
            Place::Path(path) => Some(path),
            Place::Id | Place::Seq => None,
        }
    }

    /// Whether it is a value of the row without a function.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.function.is_none() && self.path().is_some()
    }

    /// Rows store times and decimals as text. So a field is converted like the value with which it is compared.
    pub fn convert_like(&mut self, other: Option<Function>) {
        let other = other
            .filter(|function| matches!(function, Function::Decimal | Function::Timestamp | Function::Typed));
        self.function = self.function.or(other);
    }

    /// Lets a decimal, a timestamp or a duration be compared by its value. `row` is the shape of the rows. Returns whether it
    /// is one. The timestamps of the platform need nothing: they sort as strings.
    pub fn apply_shape(&mut self, row: &Shape) -> bool {
        let Some(shape) = self.shape_in(row).filter(|_| self.function.is_none()) else { return false };
        let is_typed = shape.is_typed_string() && *shape != Shape::PlatformTime;
        self.function = is_typed.then_some(Function::Typed);
        is_typed
    }

    pub(super) fn is_time_in(&self, row: &Shape) -> bool {
        matches!(self.shape_in(row), Some(Shape::Timestamp | Shape::DateTime | Shape::PlatformTime))
    }

    /// The shape of its values in rows of this shape.
    pub fn shape_in<'s>(&self, row: &'s Shape) -> Option<&'s Shape> {
        Some(self.path()?.iter().fold(row, |shape, name| innermost_item(shape).field(name)))
    }

    /// The same field as a manifest or a query writes it.
    #[must_use]
    pub fn as_written(&self) -> Self {
        Self {
            place: self.place.clone(),
            function: self.function.filter(|function| *function != Function::Typed),
        }
    }

    /// The same field of the row, read as a time.
    pub fn as_time(&self) -> Option<Self> {
        let is_possible = self.path().is_some() && matches!(self.function, None | Some(Function::Timestamp));
        is_possible.then(|| Self { place: self.place.clone(), function: Some(Function::Timestamp) })
    }

    /// The time in this field of a row, rounded up to a millisecond.
    #[must_use]
    pub fn time_in(&self, value: &Value) -> Option<Wall> {
        // `id` and `seq` are never times, so the row needs only its value.
        Wall::not_before(&with_time(self.find(RowRef { id: "", seq: 0, value })?.as_str()?))
    }

    /// The value before the function is applied.
    pub fn find<'r>(&self, row: RowRef<'r>) -> Option<Cow<'r, Value>> {
        Some(match &self.place {
            Place::Id => Cow::Owned(row.id.into()),
            Place::Seq => Cow::Owned(row.seq.into()),
            Place::Path(path) => {
                Cow::Borrowed(path.iter().try_fold(row.value, |value, name| value.get(name))?)
            }
        })
    }

    /// Its values in the items of the lists on its path, as `lines.sku` has. `None` if there is no list on its path.
    pub fn find_in_lists<'r>(&self, row: RowRef<'r>) -> Option<Vec<Option<&'r Value>>> {
        let mut has_list = false;
        let mut found = Vec::new();
        let mut pending = vec![(row.value, self.path()?)];
        while let Some((value, path)) = pending.pop() {
            match (value.as_array(), path.split_first()) {
                (_, None) => found.push(Some(value)),
                (Some(items), Some(_)) => {
                    has_list = true;
                    pending.extend(items.iter().map(|item| (item, path)));
                }
                (None, Some((name, rest))) => match value.get(name) {
                    Some(inner) => pending.push((inner, rest)),
                    None => found.push(None),
                },
            }
        }
        has_list.then_some(found)
    }

    /// The value in this row after the function, encoded as a [`key`]. It counts as missing if the function refuses it.
    pub fn key(&self, row: RowRef<'_>) -> Vec<u8> {
        self.key_of(self.find(row).as_deref())
    }

    /// The key for a value of this field.
    pub fn key_of(&self, value: Option<&Value>) -> Vec<u8> {
        let mut out = Vec::with_capacity(32);
        match (value, self.function) {
            (None, _) => out.push(key::MISSING),
            (Some(value), None) => key::value(value, &mut out),
            (Some(value), Some(function)) => {
                if function.encode(value, &mut out).is_none() {
                    out.push(key::MISSING);
                }
            }
        }
        out
    }
}

fn innermost_item(shape: &Shape) -> &Shape {
    if let Shape::List(item) = shape { innermost_item(item) } else { shape }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = match &self.place {
            Place::Id => "id".to_owned(),
            Place::Seq => "seq".to_owned(),
            Place::Path(path) if parse::is_plain(path) => path.join("."),
            Place::Path(path) => {
                path.iter().fold("row".to_owned(), |text, name| format!("{text}[{}]", Value::from(&**name)))
            }
        };
        match self.function {
            None => f.write_str(&place),
            Some(function) => write!(f, "{}({place})", function.name()),
        }
    }
}

impl From<Field> for String {
    fn from(field: Field) -> Self {
        field.to_string()
    }
}

impl TryFrom<String> for Field {
    type Error = SyntaxError;

    fn try_from(text: String) -> Result<Self, SyntaxError> {
        parse::field(&text)
    }
}

/// A field of a sort order or of an index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SortField {
    pub field: Field,
    pub is_descending: bool,
}

impl SortField {
    pub const fn ascending(field: Field) -> Self {
        Self { field, is_descending: false }
    }

    /// The fields as a manifest lists them: `[status, -cents]`.
    pub fn list(fields: &[Self]) -> String {
        let text = |one: &Self| format!("{}{}", if one.is_descending { "-" } else { "" }, one.field);
        format!("[{}]", fields.iter().map(text).collect::<Vec<_>>().join(", "))
    }

    /// Appends the key of a value. For a descending field, its bytes are inverted, which reverses their order.
    pub fn append(&self, key: &[u8], out: &mut Vec<u8>) {
        out.extend(key.iter().map(|byte| if self.is_descending { !byte } else { *byte }));
    }
}
