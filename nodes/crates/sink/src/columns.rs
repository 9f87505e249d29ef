//! The columns of a table, from the inferred type of the rows of its view.
//!
//! A table has `tenant` and `id`, one column for each field, and then `_other` and `_unfit`. Layouts are stored in the database,
//! so their JSON must stay readable.
//!
//! Limit: [`FIELDS_MAX`] fields get a column. The others are in `_other`.

use cloudlysis_core::cel::{Kind, Type};
use cloudlysis_core::wire::id::derive_hex;
use serde::{Deserialize, Serialize};

/// PostgreSQL cuts longer names without an error.
pub(crate) const NAME_BYTES_MAX: usize = 63;
/// With more columns, a row might not fit into a page of PostgreSQL.
const FIELDS_MAX: usize = 200;
const HASH_DIGITS: usize = 8;

const KEY: [(&str, ColumnType); 2] = [("tenant", ColumnType::Text), ("id", ColumnType::Text)];
/// The fields without a column, and those whose values PostgreSQL cannot store in their column.
const REST: [(&str, ColumnType); 2] = [("_other", ColumnType::Jsonb), ("_unfit", ColumnType::Text)];
/// Every table of PostgreSQL has these.
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ColumnType {
    Bigint,
    Numeric,
    Double,
    Boolean,
    Timestamp,
    Text,
    Jsonb,
}

impl ColumnType {
    /// The narrowest type for all values of a field.
    fn of(field: &Type) -> Self {
        let kinds = Vec::from_iter(field.kinds().filter(|kind| *kind != Kind::Null));
        let are_all = |allowed: &[Kind]| kinds.iter().all(|kind| allowed.contains(kind));

        if kinds.is_empty() {
            Self::Jsonb
        } else if are_all(&[Kind::Bool]) {
            Self::Boolean
        } else if are_all(&[Kind::Int]) {
            Self::Bigint
        } else if are_all(&[Kind::Int, Kind::Double]) {
            Self::Double
        } else if are_all(&[Kind::Int, Kind::UInt, Kind::StoredDecimal]) {
            Self::Numeric
        } else if are_all(&[Kind::StoredTimestamp, Kind::DateTime, Kind::PlatformTime]) {
            Self::Timestamp
        } else if kinds.iter().all(|kind| kind.is_string()) {
            Self::Text
        } else {
            Self::Jsonb
        }
    }

    /// Its name, as `format_type` of PostgreSQL returns it.
    pub(crate) const fn sql(self) -> &'static str {
        match self {
            Self::Bigint => "bigint",
            Self::Numeric => "numeric",
            Self::Double => "double precision",
            Self::Boolean => "boolean",
            Self::Timestamp => "timestamp with time zone",
            Self::Text => "text",
            Self::Jsonb => "jsonb",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct FieldColumn {
    pub(crate) field: String,
    pub(crate) name: String,
    pub(crate) of: ColumnType,
}

/// The columns for one definition of a view.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Layout {
    /// The hash of the definition.
    pub(crate) definition: String,
    pub(crate) fields: Vec<FieldColumn>,
}

impl Layout {
    pub(crate) fn of(definition: &str, row: &Type) -> Self {
        let names = Vec::from_iter(row.as_object().into_iter().flat_map(|object| object.fields.keys()));

        let mut fields: Vec<FieldColumn> = Vec::new();
        for field in names.iter().take(FIELDS_MAX) {
            let is_free = |name: &String| {
                let is_other_field = name != *field && names.contains(&name);
                is_usable(name) && !is_other_field && fields.iter().all(|column| column.name != *name)
            };

            let candidates = [(*field).clone(), format!("{field}_"), with_hash(field)];
            if let Some(name) = candidates.into_iter().find(is_free) {
                fields.push(FieldColumn {
                    field: (*field).clone(),
                    name,
                    of: ColumnType::of(&row.field(field)),
                });
            }
        }
        Self { definition: definition.to_owned(), fields }
    }

    /// All columns in their order, with their types.
    pub(crate) fn columns(&self) -> impl Iterator<Item = (&str, ColumnType)> {
        let fields = self.fields.iter().map(|column| (column.name.as_str(), column.of));
        KEY.into_iter().chain(fields).chain(REST)
    }

    /// The columns without those of the primary key.
    pub(crate) fn value_columns(&self) -> impl Iterator<Item = (&str, ColumnType)> {
        self.columns().skip(KEY.len())
    }

    pub(crate) fn has_column(&self, name: &str) -> bool {
        self.columns().any(|(own, _)| own == name)
    }
}

fn is_usable(name: &str) -> bool {
    let is_reserved = KEY.iter().chain(&REST).any(|(own, _)| *own == name) || SYSTEM_COLUMNS.contains(&name);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains('\0') && !is_reserved
}

/// The beginning of a field, and a hash of all of it.
fn with_hash(field: &str) -> String {
    let printable = field.replace('\0', "_");
    let end = printable.floor_char_boundary(NAME_BYTES_MAX - HASH_DIGITS - 1);
    format!("{}_{}", &printable[..end], &derive_hex(&["column", field])[..HASH_DIGITS])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_has_the_narrowest_type() {
        for (kinds, expected) in [
            (&[Kind::Int, Kind::Null][..], ColumnType::Bigint),
            (&[Kind::Int, Kind::Double], ColumnType::Double),
            (&[Kind::Int, Kind::StoredDecimal], ColumnType::Numeric),
            (&[Kind::Bool], ColumnType::Boolean),
            (&[Kind::DateTime, Kind::PlatformTime], ColumnType::Timestamp),
            (&[Kind::DateTime, Kind::String], ColumnType::Text),
            (&[Kind::StoredDuration], ColumnType::Text),
            (&[Kind::Int, Kind::String], ColumnType::Jsonb),
            (&[Kind::Int, Kind::Dyn], ColumnType::Jsonb),
            (&[Kind::List], ColumnType::Jsonb),
            (&[Kind::Null], ColumnType::Jsonb),
        ] {
            let field = Type::union(kinds.iter().map(|kind| Type::from(*kind)));
            assert_eq!(ColumnType::of(&field), expected, "{kinds:?}");
        }
    }

    #[test]
    fn every_field_gets_a_usable_name_of_its_own() {
        let long = ["ä".repeat(40) + "1", "ä".repeat(40) + "2"];
        let fields =
            ["id", "tenant", "tenant_", "xmin", "_other", "", "a\0b", "Total", "total", &long[0], &long[1]];
        let layout = Layout::of("hash", &Type::record(fields.map(|field| (field, Type::from(Kind::Int)))));

        let name_of = |field: &str| {
            layout.fields.iter().find(|column| column.field == field).expect("a column").name.as_str()
        };
        assert_eq!(["id", "xmin", "tenant_", "Total"].map(name_of), ["id_", "xmin_", "tenant_", "Total"]);
        assert!(fields.map(name_of).into_iter().all(is_usable));

        let names = std::collections::BTreeSet::from_iter(layout.columns().map(|(name, _)| name));
        assert_eq!(names.len(), fields.len() + KEY.len() + REST.len());
    }
}
