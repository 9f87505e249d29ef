//! The stored form of an index.
//!
//! ```text
//! view_index   i:TENANT:INDEX:<key of each field><id of the row>  →  the length of that id, little-endian
//! meta         indexes:view:VERSION                               →  the indexes of a version, with their stages
//! ```
//!
//! Limit: the fields share `FIELD_BYTES` equally. Long texts that are equal within their share have a fixed but arbitrary
//! order. Filters are exact for all lengths.

use super::field::{RowRef, SortField};
use super::key;
use cloudlysis_machine::wire::id::{Name, derive_hex};
use cloudlysis_machine::wire::{keys, token};
use serde::{Deserialize, Serialize};

pub const FIELDS_MAX: usize = 4;
/// The bytes of a store key that remain for the fields, besides the longest tenant and the longest id.
const FIELD_BYTES: usize = 236;
pub const SPACE: &str = "i:";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Entries of an earlier time are removed.
    Clearing,
    /// Existing rows get their entries.
    Filling,
    Ready,
    /// The manifest no longer has it.
    Dropping,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Index {
    pub name: Name,
    /// Derived from the version and the fields, so a renamed index keeps its entries.
    pub id: Name,
    pub fields: Vec<SortField>,
    pub stage: Stage,
}

/// How many bytes of each value count in an order by this number of fields.
#[must_use]
pub const fn bytes_per_field(fields: usize) -> usize {
    FIELD_BYTES / fields
}

impl Index {
    pub fn new(version: &Name, name: &Name, fields: &[SortField], stage: Stage) -> Self {
        // The `i` makes it a valid name: a hash can begin with a digit.
        let id = format!("i{:.11}", derive_hex(&[version.as_str(), &SortField::list(fields)]));
        Self { name: name.clone(), id: Name::parse(&id).expect("a name"), fields: fields.to_vec(), stage }
    }

    /// Whether a changed row changes its entry.
    pub const fn is_updated(&self) -> bool {
        matches!(self.stage, Stage::Filling | Stage::Ready)
    }

    pub const fn bytes_per_field(&self) -> usize {
        bytes_per_field(self.fields.len())
    }

    /// The key and the value of the entry for a row.
    pub fn entry(&self, tenant_token: &str, row: RowRef<'_>) -> (Vec<u8>, [u8; 2]) {
        let mut entry = keys::of_view(SPACE, tenant_token, &self.id);
        self.append_fields(self.fields.len(), row, &mut entry);

        let id = token::escape(row.id);
        entry.extend_from_slice(id.as_bytes());
        (entry, u16::try_from(id.len()).expect("an id is short").to_le_bytes())
    }

    /// Appends the keys of a row for this number of the first fields.
    pub fn append_fields(&self, count: usize, row: RowRef<'_>, entry: &mut Vec<u8>) {
        for field in &self.fields[..count] {
            let mut key = field.field.key(row);
            key::shorten(&mut key, self.bytes_per_field());
            field.append(&key, entry);
        }
    }

    /// Whether the entry of a row is certainly the same after a change.
    pub fn is_unchanged(&self, before: RowRef<'_>, after: RowRef<'_>) -> bool {
        self.fields.iter().all(|one| one.field.find(before) == one.field.find(after))
    }

    /// The escaped id of the row of an entry.
    pub fn row_of<'k>(key: &'k [u8], value: &[u8]) -> &'k [u8] {
        // Earlier releases have written only the first byte.
        let id_length = value.iter().rev().fold(0, |length, byte| length << 8 | usize::from(*byte));
        &key[key.len().saturating_sub(id_length)..]
    }
}
