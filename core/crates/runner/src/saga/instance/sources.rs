//! The sources of an instance: the aggregates whose data it may have. An erasure finds its instances by them.
//!
//! | an instance | records |
//! |---|---|
//! | receives an event | its aggregate |
//! | sends a command, or reads a state | that aggregate |
//! | reads a row | the aggregates with the id of the row, of all types that the view reads |
//! | gets the payload of its parent, or the result of a child | the sources of the sender |
//!
//! Durable: the first [`LISTED_MAX`] sources are in the row of the instance, and each further one has a row in `saga_done`.
//!
//! Limit: a message has only the types of those further sources. So the erasure of any aggregate of such a type reaches its receiver.

use crate::saga::keys;
use cloudlysis_machine::wire::id::{EntityId, Name};
use cloudlysis_machine::{ReadTxn, Result, StoreCx, Table};
use cloudlysis_manifest::manifest::SagaDef;
use cloudlysis_manifest::program::contract::{ReadTarget, Target};
use serde::{Deserialize, Serialize};

/// The most sources in the row of an instance, and in a message.
pub(crate) const LISTED_MAX: usize = 64;

/// The type and the id of an aggregate.
pub(crate) type Source = (Name, EntityId);

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Sources {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ids: Vec<Source>,
    /// Any aggregate of these types may be a source.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) types: Vec<Name>,
    /// The types of the sources that have rows of their own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) in_rows: Vec<Name>,
    /// An erased source that may be missing in `ids`. Messages name it, so that their receivers lose their data too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) erased: Option<Source>,
    /// An earlier release has written the instance, so only its history shows all its sources.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_partial: bool,
    /// What the current step has added, until it is stored.
    #[serde(skip)]
    added: Vec<Source>,
}

fn insert<T: PartialEq + Clone>(list: &mut Vec<T>, item: &T) {
    if !list.contains(item) {
        list.push(item.clone());
    }
}

impl Sources {
    pub(crate) fn partial() -> Self {
        Self { is_partial: true, ..Self::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The sources that are known without reading a row.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &Source> {
        self.ids.iter().chain(&self.added).chain(&self.erased)
    }

    /// Whether a source for which `is_wanted` holds may be among them.
    pub(crate) fn may_have(&self, is_wanted: impl Fn(&Source) -> bool) -> bool {
        self.ids().any(is_wanted) || !self.types.is_empty() || !self.in_rows.is_empty() || self.is_partial
    }

    pub(crate) fn add(&mut self, source: Source) {
        if !self.ids.contains(&source) {
            self.added.push(source);
        }
    }

    /// Adds the aggregates that a work item sends data to, or gets data from.
    pub(crate) fn add_target(&mut self, target: &Target, definition: &SagaDef) {
        match target {
            Target::Command(command) => self.add((command.aggregate.clone(), command.id.clone())),
            Target::Read(ReadTarget { source, id }) => {
                definition.types_behind(source).iter().for_each(|kind| self.add((kind.clone(), id.clone())));
            }
            Target::Effect { .. } | Target::Saga(_) => {}
        }
    }

    /// Adds the sources of another instance or run.
    pub(crate) fn add_all(&mut self, other: &Self) {
        other.ids().for_each(|source| self.add(source.clone()));
        other.types.iter().chain(&other.in_rows).for_each(|kind| insert(&mut self.types, kind));
    }

    /// The form for a message, which has no rows.
    pub(crate) fn summary(&self) -> Self {
        let mut summary = Self { ids: self.ids.clone(), erased: self.erased.clone(), ..Self::default() };
        self.types.iter().chain(&self.in_rows).for_each(|kind| insert(&mut summary.types, kind));

        for source in &self.added {
            if !summary.try_list(source) {
                insert(&mut summary.types, &source.0);
            }
        }
        summary
    }

    /// Returns whether `ids` has the source afterwards.
    fn try_list(&mut self, source: &Source) -> bool {
        if self.ids.len() < LISTED_MAX {
            insert(&mut self.ids, source);
        }
        self.ids.contains(source)
    }

    /// Lists the added sources, or stages their rows. Returns them. `key` is that of the instance.
    pub(crate) fn store(&mut self, key: &[u8], cx: &mut StoreCx<'_>) -> Vec<Source> {
        let added = std::mem::take(&mut self.added);
        for source in &added {
            if !self.try_list(source) {
                insert(&mut self.in_rows, &source.0);
                cx.put(Table::SagaDone, &keys::source(key, source), b"");
            }
        }
        added
    }

    /// Whether the instance with this key has a row for a source.
    pub(crate) fn has_row(key: &[u8], source: &Source, txn: &dyn ReadTxn) -> Result<bool> {
        Ok(txn.get(Table::SagaDone, &keys::source(key, source))?.is_some())
    }
}
