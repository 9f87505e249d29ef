//! The stored list of the versions of a view.
//!
//! ```text
//! changed manifest, rebuild ─► Candidate ─ promote ─► Serving ─ another is promoted ─► Retired ─ drop, time ─► removed
//!                                  └◄───── rollback ─────┘└◄────────── rollback ──────────┘
//! ```
//!
//! A view has at most one version in each role, and all of them apply events. Each version has a name of its own for its
//! rows, its consumer and its dead letters: `orders`, then `orders-v2`. So the first one is stored as release 0.1.0
//! stored a view, and that release takes the others for removed views. A [replacement](super::replacement) changes the name.

use super::walk::Walk;
use crate::projection::indexes;
use crate::projection::keys::ViewMeta;
use cloudlysis_consumer::consumer::{Checkpoint, keys};
use cloudlysis_consumer::dead_letters::DeadLetters;
use cloudlysis_consumer::fairness;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::wire::stream::ConsumerName;
use cloudlysis_manifest::cel::Shape;
use cloudlysis_manifest::program::fields::KnownFields;
use cloudlysis_manifest::query::field::Field;
use cloudlysis_manifest::query::index::Index;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::ops::ControlFlow;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// With `is_manual`, only an operator promotes it, whatever the manifest says.
    Candidate {
        is_manual: bool,
    },
    Serving,
    Retired {
        at: Wall,
    },
}

impl Role {
    #[must_use]
    pub const fn is_candidate(self) -> bool {
        matches!(self, Self::Candidate { .. })
    }

    #[must_use]
    pub const fn is_serving(self) -> bool {
        matches!(self, Self::Serving)
    }

    #[must_use]
    pub const fn is_retired(self) -> bool {
        matches!(self, Self::Retired { .. })
    }
}

/// What readers need to know of a version, without its definition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VersionRecord {
    pub number: u32,
    pub name: Name,
    pub hash: String,
    pub role: Role,
    /// Earlier events are left out.
    pub from_seq: u64,
    pub consumer: ConsumerName,
    pub aggregates: Vec<Name>,
    pub expires: Option<Field>,
    /// A hash of how the fields that it reads are written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) inputs: Option<String>,
    /// That has changed while its manifest was not the current one, so it may have wrong rows. It is dropped when it retires.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) may_misread: bool,
    /// The current manifest says that it is not replaced after erasures.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_erased: bool,
    /// Whether its rows may include erased events that an earlier release did not record. `None` in a record of such a release.
    #[serde(default)]
    pub(super) unrecorded_erasures: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) replacement: Option<Replacement>,
}

/// The copy of a version that is being built to take its place.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Replacement {
    pub(super) name: Name,
    pub(super) consumer: ConsumerName,
}

impl VersionRecord {
    pub(super) fn with_replacement(&self, name: Name, consumer: ConsumerName) -> Self {
        Self { replacement: Some(Replacement { name, consumer }), ..self.clone() }
    }

    /// The record of its replacement, if one is being built.
    #[must_use]
    pub fn of_replacement(&self) -> Option<Self> {
        let Replacement { name, consumer } = self.replacement.clone()?;
        Some(Self { name, consumer, unrecorded_erasures: Some(false), replacement: None, ..self.clone() })
    }

    pub(crate) fn has_expired(&self, row: &Value, now: Wall) -> bool {
        self.expires.as_ref().and_then(|field| field.time_in(row)).is_some_and(|at| at <= now)
    }

    /// # Errors
    /// When the store cannot be read.
    pub fn checkpoint(&self, txn: &dyn ReadTxn) -> Result<Checkpoint, Halt> {
        txn.get(Table::Checkpoint, &keys::checkpoint(&self.consumer))?
            .map_or_else(|| Ok(Checkpoint::default()), Checkpoint::decode)
    }

    /// # Errors
    /// When the store cannot be read.
    pub fn indexes(&self, txn: &dyn ReadTxn) -> Result<Vec<Index>, Halt> {
        indexes::stored(txn, &self.name)
    }

    /// The sequence of the first deferred event of any tenant.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn first_deferred(&self, txn: &dyn ReadTxn) -> Result<Option<u64>, Halt> {
        let mut walk = Walk::deferred(&self.name);
        let mut firsts = Vec::new();

        // `Break` goes on to the next tenant, so only the first event of each one is read.
        while !walk.step(txn, usize::MAX, &mut |_, _, row| {
            let (seq, _) = fairness::parse(row)?;
            firsts.push(seq);
            Ok(ControlFlow::Break(()))
        })? {}
        Ok(firsts.into_iter().min())
    }

    /// Counts the aggregates with dead letters, up to `max`.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn blocked(&self, txn: &dyn ReadTxn, max: u64) -> Result<u64, Halt> {
        DeadLetters::keys_of(txn, self.consumer.as_str(), max)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Catalog {
    /// The hash of the manifest at the last start. Only another one makes a candidate, so a restart undoes no rollback.
    pub deployed: String,
    pub(super) last_number: u32,
    /// The fields that any version has had. Queries that name them stay valid.
    pub(crate) fields: KnownFields,
    /// The same with the fields inside them. Earlier releases did not store it.
    #[serde(default)]
    pub(crate) nested_fields: Option<KnownFields>,
    /// Which fields are decimals or times, by the manifest. The indexes of all versions follow it.
    #[serde(default)]
    pub(crate) shape: Shape,
    /// The fields that are ids of other rows, by the manifest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) references: Vec<String>,
    pub versions: Vec<VersionRecord>,
}

impl Catalog {
    /// # Errors
    /// When the store cannot be read.
    pub fn read(txn: &dyn ReadTxn, view: &Name) -> Result<Option<Self>, Halt> {
        json::read_meta(txn, &ViewMeta::Catalog.of(view))
    }

    #[must_use]
    pub fn find(&self, has_role: fn(Role) -> bool) -> Option<&VersionRecord> {
        self.versions.iter().find(|version| has_role(version.role))
    }

    /// Replaces the record that has the same number.
    pub(super) fn update(&mut self, record: VersionRecord) {
        if let Some(version) = self.versions.iter_mut().find(|version| version.number == record.number) {
            *version = record;
        }
    }

    /// Removes a version or a replacement. Returns the name of the replacement of a removed version.
    pub(super) fn remove(&mut self, name: &Name) -> Option<Name> {
        for version in &mut self.versions {
            version.replacement.take_if(|replacement| replacement.name == *name);
        }
        let at = self.versions.iter().position(|version| version.name == *name)?;
        self.versions.remove(at).replacement.map(|replacement| replacement.name)
    }

    pub(super) fn set_role(&mut self, name: &Name, role: Role) {
        for version in self.versions.iter_mut().filter(|version| version.name == *name) {
            version.role = role;
        }
    }
}
