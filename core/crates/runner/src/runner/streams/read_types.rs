//! The aggregate types whose data the sagas of this store can have, also those of removed sagas.
//!
//! Finished instances keep that data. So the runner reads the events of all these types, and learns when one of their
//! aggregates is erased.
//!
//! Durable: one row in `meta` for each type. It says whether the store has read the type from the beginning of the stream.

use crate::saga::Sagas;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{ReadTxn, Result, StoreCx, Table};
use std::collections::BTreeMap;

const PREFIX: &[u8] = b"saga_reads:";
const FROM_BEGINNING: &[u8] = b"all";

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReadTypes {
    /// Each with whether it was read from the beginning.
    all: BTreeMap<Name, bool>,
    /// Those that have no row yet.
    new: Vec<Name>,
}

impl ReadTypes {
    pub(crate) fn recover(sagas: &Sagas, txn: &dyn ReadTxn) -> Result<Self> {
        let mut types = Self::default();
        for row in Table::Meta.rows(txn, PREFIX) {
            let (key, row) = row?;
            let name = str::from_utf8(&key[PREFIX.len()..]).ok().and_then(|name| Name::parse(name).ok());
            types.all.extend(name.map(|name| (name, row == FROM_BEGINNING)));
        }

        let is_new_store = !Table::Checkpoint.has_any(txn, b"")?;
        for kind in sagas.definitions.in_use().flat_map(|saga| saga.source_types()) {
            if !types.contains(&kind) {
                types.all.insert(kind.clone(), is_new_store);
                types.new.push(kind);
            }
        }
        Ok(types)
    }

    /// Stages the rows of the new types. They are committed no later than the first instance.
    pub(crate) fn write_new(&mut self, cx: &mut StoreCx<'_>) {
        for kind in std::mem::take(&mut self.new) {
            let row = if self.has_unread_events(&kind) { b"" } else { FROM_BEGINNING };
            cx.put(Table::Meta, &[PREFIX, kind.as_str().as_bytes()].concat(), row);
        }
    }

    pub(crate) fn contains(&self, kind: &Name) -> bool {
        self.all.contains_key(kind)
    }

    /// Whether sagas read this type, but the stream may have earlier events of it.
    pub(crate) fn has_unread_events(&self, kind: &Name) -> bool {
        self.all.get(kind) == Some(&false)
    }

    /// The types whose data a row of this view can have. A node with earlier manifests can still serve a removed view.
    pub(crate) fn of_view(&self, view: &Name, view_sources: &BTreeMap<Name, Vec<Name>>) -> Vec<Name> {
        view_sources.get(view).cloned().unwrap_or_else(|| self.iter().cloned().collect())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Name> {
        self.all.keys()
    }
}
