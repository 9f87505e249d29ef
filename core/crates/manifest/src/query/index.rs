//! The stored form of an index.
//!
//! ```text
//! view_index   i:TENANT:INDEX:<key of each field><id of the row>  →  the length of that id, little-endian
//!              i:TENANT:INDEX:<key of each field><token>\0<id>      →  the same, and where the row has the token
//! meta         indexes:view:VERSION                               →  the indexes of a version, with their stages
//! ```
//!
//! Limit: the fields share `FIELD_BYTES` equally. Long texts that are equal within their share have a fixed but arbitrary
//! order. Filters are exact for all lengths.
//!
//! A row with more than [`TOKENS_MAX`] tokens has one entry with the empty token instead. Every search tests such a row.

use super::field::{Field, RowRef, SortField};
use super::key;
use super::words::{self, Occurrence};
use cloudlysis_machine::wire::id::{Name, derive_hex};
use cloudlysis_machine::wire::{keys, token};
use serde::{Deserialize, Serialize};
use std::ops::Range;

pub const FIELDS_MAX: usize = 4;
/// The bytes of a store key that remain for the fields, besides the longest tenant and the longest id.
const FIELD_BYTES: usize = 236;
pub const SPACE: &str = "i:";
pub const TOKENS_MAX: usize = 2_000;
/// Ends the token in the key of an entry.
pub const TOKEN_END: u8 = 0;

/// The key and the value of an entry.
pub type Entry = (Vec<u8>, Vec<u8>);

/// An index as a manifest declares it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct IndexDef {
    pub fields: Vec<SortField>,
    /// The fields of its `words(…)`, which follows the others.
    pub words: Vec<Field>,
}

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
    /// With `words`, the last one is `id`, and stands for the token. No manifest has that field, so earlier releases drop the index.
    pub fields: Vec<SortField>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub words: Vec<Field>,
    pub stage: Stage,
}

/// How many bytes of each value count in an order by this number of fields.
#[must_use]
pub const fn bytes_per_field(fields: usize) -> usize {
    FIELD_BYTES / fields
}

impl Index {
    pub fn new(version: &Name, name: &Name, def: &IndexDef, stage: Stage) -> Self {
        let IndexDef { mut fields, words } = def.clone();
        let mut described = SortField::list(&fields);
        if !words.is_empty() {
            described.extend(words.iter().map(|field| format!("{field} ")).chain([words::version()]));
            fields.push(SortField::ascending(Field::ID));
        }

        // The `i` makes it a valid name: a hash can begin with a digit.
        let id = format!("i{:.11}", derive_hex(&[version.as_str(), &described]));
        Self { name: name.clone(), id: Name::parse(&id).expect("a name"), fields, words, stage }
    }

    pub const fn has_words(&self) -> bool {
        !self.words.is_empty()
    }

    /// Its fields without the token.
    pub fn leading_fields(&self) -> &[SortField] {
        &self.fields[..self.fields.len() - usize::from(self.has_words())]
    }

    /// Whether both have the same entries for the same rows.
    pub fn has_entries_of(&self, other: &Self) -> bool {
        self.fields == other.fields && self.words == other.words && (!self.has_words() || self.id == other.id)
    }

    /// Whether a changed row changes its entry.
    pub const fn is_updated(&self) -> bool {
        matches!(self.stage, Stage::Filling | Stage::Ready)
    }

    pub const fn bytes_per_field(&self) -> usize {
        bytes_per_field(self.fields.len())
    }

    /// The entries for a row, in order.
    pub fn entries(&self, tenant_token: &str, row: RowRef<'_>) -> Vec<Entry> {
        let mut start = keys::of_view(SPACE, tenant_token, &self.id);
        self.append_fields(0..self.leading_fields().len(), row, &mut start);

        let id = token::escape(row.id);
        let id_length = u16::try_from(id.len()).expect("an id is short").to_le_bytes();
        if !self.has_words() {
            start.extend_from_slice(id.as_bytes());
            return vec![(start, id_length.to_vec())];
        }

        let key_of = |token: &str| [&start, token.as_bytes(), &[TOKEN_END], id.as_bytes()].concat();
        let tokens = words::tokens_of(&self.words, row);
        if tokens.len() > TOKENS_MAX {
            return vec![(key_of(""), id_length.to_vec())];
        }

        let value_of = |at: &Occurrence| [&id_length[..], &[at.field], &at.length.to_le_bytes()].concat();
        tokens.iter().map(|(token, occurrence)| (key_of(token), value_of(occurrence))).collect()
    }

    /// Where the row of an entry has its token. `None` if it has too many.
    pub fn occurrence_in(value: &[u8]) -> Option<Occurrence> {
        let &[_, _, field, low, high] = value else { return None };
        Some(Occurrence { field, length: u16::from_le_bytes([low, high]) })
    }

    /// Appends the keys of a row for some of the fields.
    pub fn append_fields(&self, positions: Range<usize>, row: RowRef<'_>, entry: &mut Vec<u8>) {
        for field in &self.fields[positions] {
            let mut key = field.field.key(row);
            key::shorten(&mut key, self.bytes_per_field());
            field.append(&key, entry);
        }
    }

    /// Whether the entry of a row is certainly the same after a change.
    pub fn is_unchanged(&self, before: RowRef<'_>, after: RowRef<'_>) -> bool {
        // Words can be inside a list, so their outermost field is compared.
        let mut with_words = self.words.iter().filter_map(|field| field.path()?.first());
        self.fields.iter().all(|one| one.field.find(before) == one.field.find(after))
            && with_words
                .all(|name| after.value.is_object() && before.value.get(name) == after.value.get(name))
    }

    /// The escaped id of the row of an entry.
    pub fn row_of<'k>(key: &'k [u8], value: &[u8]) -> &'k [u8] {
        // Earlier releases have written only the first byte.
        let id_length = value.iter().take(2).rev().fold(0, |length, byte| length << 8 | usize::from(*byte));
        &key[key.len().saturating_sub(id_length)..]
    }
}
