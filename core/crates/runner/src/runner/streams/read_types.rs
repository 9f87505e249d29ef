//! The aggregate types whose events the sagas of this store have ever read.
//!
//! Finished instances keep the data of such events, also after their saga was removed. So the runner goes on reading these
//! types, and learns when one of their aggregates is erased.
//!
//! Durable: one row in `meta` for each type.

use crate::saga::Sagas;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{ReadTxn, Result, StoreCx, Table};
use std::collections::BTreeSet;

const PREFIX: &[u8] = b"saga_reads:";

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReadTypes(BTreeSet<Name>);

impl ReadTypes {
    pub(crate) fn recover(txn: &dyn ReadTxn) -> Result<Self> {
        let mut types = BTreeSet::new();
        for key in Table::Meta.keys(txn, PREFIX, usize::MAX)? {
            let name = str::from_utf8(&key[PREFIX.len()..]).ok();
            types.extend(name.and_then(|name| Name::parse(name).ok()));
        }
        Ok(Self(types))
    }

    /// Records the type of a delivered event, if a saga reads it.
    pub(crate) fn record(&mut self, kind: &Name, sagas: &Sagas, cx: &mut StoreCx<'_>) {
        if !self.0.contains(kind) && sagas.definitions.in_use().any(|saga| saga.aggregates().contains(kind)) {
            cx.put(Table::Meta, &[PREFIX, kind.as_str().as_bytes()].concat(), b"");
            self.0.insert(kind.clone());
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Name> {
        self.0.iter()
    }
}
