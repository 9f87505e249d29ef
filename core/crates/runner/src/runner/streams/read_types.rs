//! The aggregate types whose data the sagas of this store can have, also those of removed sagas.
//!
//! Finished instances keep that data. So the runner reads the events of all these types, and learns when one of their
//! aggregates is erased.
//!
//! Durable: one row in `meta` for each type.

use crate::saga::Sagas;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{ReadTxn, Result, StoreCx, Table};
use std::collections::{BTreeMap, BTreeSet};

const PREFIX: &[u8] = b"saga_reads:";

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReadTypes {
    all: BTreeSet<Name>,
    /// Those that have no row yet.
    new: Vec<Name>,
}

impl ReadTypes {
    pub(crate) fn recover(sagas: &Sagas, txn: &dyn ReadTxn) -> Result<Self> {
        let mut all = BTreeSet::new();
        for key in Table::Meta.keys(txn, PREFIX, usize::MAX)? {
            let name = str::from_utf8(&key[PREFIX.len()..]).ok();
            all.extend(name.and_then(|name| Name::parse(name).ok()));
        }

        let in_use = sagas.definitions.in_use().flat_map(|saga| saga.source_types());
        let new = in_use.filter(|kind| all.insert(kind.clone())).collect();
        Ok(Self { all, new })
    }

    /// Stages the rows of the new types. They are committed no later than the first instance.
    pub(crate) fn write_new(&mut self, cx: &mut StoreCx<'_>) {
        for kind in std::mem::take(&mut self.new) {
            cx.put(Table::Meta, &[PREFIX, kind.as_str().as_bytes()].concat(), b"");
        }
    }

    pub(crate) fn contains(&self, kind: &Name) -> bool {
        self.all.contains(kind)
    }

    /// The types whose data a row of this view can have. A node with earlier manifests can still serve a removed view.
    pub(crate) fn of_view(&self, view: &Name, view_sources: &BTreeMap<Name, Vec<Name>>) -> Vec<Name> {
        view_sources.get(view).cloned().unwrap_or_else(|| self.iter().cloned().collect())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Name> {
        self.all.iter()
    }
}
