//! The sources of an instance: the aggregates whose data it may have. An erasure finds its instances by them.
//!
//! | an instance | records |
//! |---|---|
//! | receives an event | its aggregate |
//! | sends a command, or has found a state | that aggregate |
//! | has found a row | the aggregates with the id of the row, of all types that the view reads |
//! | gets the payload of its parent, or the result of a child | the sources that the sender had then |
//!
//! Durable: the row of the instance lists up to [`LISTED_SOURCES_MAX`] sources. With more, each one has a [row of its
//! own](rows), and messages refer to these rows. A child keeps such a reference, because there can be many
//! children. A parent copies the rows.
//!
//! - INV-ERS-3: after the erasure of an aggregate, no store has its data, and other aggregates keep theirs.

pub(crate) mod rows;

use super::keys::{self, Source};
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_machine::{ReadTxn, Result, StoreCx};
use rows::{Reference, Run};
use serde::{Deserialize, Serialize};

/// The most sources in the row of an instance, and in a message.
pub const LISTED_SOURCES_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Sources {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ids: Vec<Source>,
    /// The types of the sources that this run has in rows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) in_rows: Vec<Name>,
    /// How often this run has written such rows.
    #[serde(skip_serializing_if = "is_zero")]
    writes: u64,
    /// The rows of other runs. An instance has at most one reference for each ancestor, and no saga can start itself.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) references: Vec<Reference>,
    /// Any aggregate of these types may be a source: earlier releases have sent no references.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) types: Vec<Name>,
    /// An erased aggregate of those types. Messages name it, so that their receivers lose their data too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) erased: Option<Source>,
    /// An earlier release has written the instance, so only its history shows all its sources.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_partial: bool,
    /// What the current step has added, until it is stored.
    #[serde(skip)]
    added: Vec<Source>,
}

const fn is_zero(count: &u64) -> bool {
    *count == 0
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

    pub(crate) fn of(ids: Vec<Source>) -> Self {
        Self { ids, ..Self::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The sources that are known without reading a row.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &Source> {
        self.ids.iter().chain(&self.added).chain(&self.erased)
    }

    /// Whether the source with this [hash](keys::source_hash) may be among them.
    pub(crate) fn may_have(&self, tenant: &TenantId, hash: &[u8], txn: &dyn ReadTxn) -> Result<bool> {
        for reference in &self.references {
            if reference.may_have(tenant, hash, txn)? {
                return Ok(true);
            }
        }

        let is_listed = self.ids().any(|source| keys::source_hash(source) == hash);
        Ok(is_listed || !self.types.is_empty() || !self.in_rows.is_empty() || self.is_partial)
    }

    /// Those that may be erased already: the listed ones, and the erased ones in the rows of other runs.
    pub(crate) fn maybe_erased(&self, tenant: &TenantId, txn: &dyn ReadTxn) -> Result<Vec<Source>> {
        let mut found = Vec::from_iter(self.ids().cloned());
        for reference in &self.references {
            found.extend(reference.erased(tenant, txn)?);
        }
        Ok(found)
    }

    pub(crate) fn add(&mut self, source: Source) {
        // In rows, a repetition does no harm. So a long list is not searched.
        if !self.ids.iter().chain(&self.added).take(LISTED_SOURCES_MAX + 1).any(|known| *known == source) {
            self.added.push(source);
        }
    }

    /// Adds the sources of another instance or run, and keeps its references.
    pub(crate) fn add_all(&mut self, other: &Self) {
        self.add_ids_and_types(other);
        other.references.iter().for_each(|reference| insert(&mut self.references, reference));
    }

    /// The same, but it copies the rows behind new references. `run` is the one that has these sources.
    pub(crate) fn copy_all(&mut self, other: &Self, run: Run<'_>, txn: &dyn ReadTxn) -> Result<()> {
        self.add_ids_and_types(other);
        for reference in &other.references {
            if reference.is_to(run) || self.references.contains(reference) {
                continue;
            }

            match reference.read(run.tenant(), txn)? {
                Some(sources) => sources.into_iter().for_each(|source| self.add(source)),
                None => {
                    reference.types.iter().for_each(|kind| insert(&mut self.types, kind));
                    reference.erased(run.tenant(), txn)?.into_iter().for_each(|source| self.add(source));
                }
            }
        }
        Ok(())
    }

    fn add_ids_and_types(&mut self, other: &Self) {
        other.ids().for_each(|source| self.add(source.clone()));
        other.types.iter().chain(&other.in_rows).for_each(|kind| insert(&mut self.types, kind));
    }

    /// Replaces its own rows by a reference to them, so that it can be read without its run.
    pub(crate) fn detached(mut self, run: Run<'_>) -> Self {
        let types = std::mem::take(&mut self.in_rows);
        let writes = std::mem::take(&mut self.writes);
        if !types.is_empty() {
            self.references.push(Reference::new(run, writes, types));
        }
        self
    }

    /// The form for a message: what [`store`](Self::store) will make of it.
    pub(crate) fn for_message(&self, run: Run<'_>, listed_max: usize) -> Self {
        let Self { ids, in_rows, writes, references, types, erased, is_partial: _, added } = self;
        let mut message = Self {
            ids: ids.clone(),
            in_rows: in_rows.clone(),
            writes: *writes,
            references: references.clone(),
            types: types.clone(),
            erased: erased.clone(),
            ..Self::default()
        };

        if self.needs_rows(listed_max) {
            message.move_to_rows(added);
        } else {
            message.ids.extend_from_slice(added);
        }
        message.detached(run)
    }

    /// Only types stand for the sources that are not listed. That is enough to find an instance.
    pub(crate) fn by_type(&self) -> Self {
        let mut by_type = Self::default();
        for source in self.ids() {
            if by_type.ids.len() < LISTED_SOURCES_MAX {
                insert(&mut by_type.ids, source);
            } else {
                insert(&mut by_type.types, &source.0);
            }
        }

        let of_references = self.references.iter().flat_map(|reference| &reference.types);
        for kind in self.types.iter().chain(&self.in_rows).chain(of_references) {
            insert(&mut by_type.types, kind);
        }
        by_type
    }

    /// Forgets all but its rows, which other instances may refer to.
    pub(crate) fn clear(&mut self) {
        *self = Self { in_rows: std::mem::take(&mut self.in_rows), writes: self.writes, ..Self::default() };
    }

    fn needs_rows(&self, listed_max: usize) -> bool {
        !self.added.is_empty() && (!self.in_rows.is_empty() || self.ids.len() + self.added.len() > listed_max)
    }

    /// Counts the listed sources and these among those in rows. Returns the listed ones.
    fn move_to_rows(&mut self, added: &[Source]) -> Vec<Source> {
        let listed = std::mem::take(&mut self.ids);
        listed.iter().chain(added).for_each(|(kind, _)| insert(&mut self.in_rows, kind));
        self.writes += 1;
        listed
    }

    /// Lists the added sources, or stages their rows. Returns them.
    pub(crate) fn store(
        &mut self,
        run: Run<'_>,
        listed_max: usize,
        cx: &mut StoreCx<'_>,
    ) -> Result<Vec<Source>> {
        let needs_rows = self.needs_rows(listed_max);
        let added = std::mem::take(&mut self.added);
        if needs_rows {
            let listed = self.move_to_rows(&added);
            rows::write(run, self.writes, listed.iter().chain(&added), cx)?;
        } else {
            self.ids.extend_from_slice(&added);
        }
        Ok(added)
    }
}
