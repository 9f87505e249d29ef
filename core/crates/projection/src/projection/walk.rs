//! Visits the keys of one version or index in small steps, because it may have more than one transaction can change.
//!
//! Keys begin with the tenant, so a walk goes from tenant to tenant. Its position is not persisted.
//!
//! Limit: one step reads at most [`TENANTS_MAX`] tenants and about [`BYTES_MAX`] bytes.

use super::keys;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, try_scan};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::wire::keys::tenant_token;
use cloudlysis_manifest::query::index;
use std::ops::ControlFlow;

const TENANTS_MAX: usize = 1_000;
const BYTES_MAX: usize = 4 << 20;

/// Gets the token of a tenant, a key and its value. `Break` continues with the next tenant.
type Visit<'v> = dyn FnMut(&str, &[u8], &[u8]) -> Result<ControlFlow<()>, Halt> + 'v;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Walk {
    table: Table,
    space: &'static str,
    name: Name,
    /// What the visited keys have after the name.
    first_bytes: &'static [u8],
    from: Vec<u8>,
}

impl Walk {
    fn new(table: Table, space: &'static str, name: &Name) -> Self {
        Self { table, space, name: name.clone(), first_bytes: &[], from: space.into() }
    }

    pub(super) fn rows(version: &Name) -> Self {
        Self::new(Table::View, "view:", version)
    }

    pub(super) fn sources(version: &Name) -> Self {
        Self::new(Table::ViewSource, "source:", version)
    }

    pub(super) fn erased(version: &Name) -> Self {
        Self::new(Table::Erasure, keys::ERASED, version)
    }

    pub(super) fn repairs(version: &Name) -> Self {
        Self::new(Table::Erasure, keys::REPAIRS, version)
    }

    pub(super) fn deferred(version: &Name) -> Self {
        Self::new(Table::Deferred, "deferred:", version)
    }

    pub(super) fn entries(index: &index::Index) -> Self {
        Self::new(Table::ViewIndex, index::SPACE, &index.id)
    }

    /// The entries that begin with a time.
    pub(super) fn times(index: &index::Index) -> Self {
        Self { first_bytes: &[cloudlysis_manifest::query::key::TIME], ..Self::entries(index) }
    }

    /// Visits at most `rows_max` keys. Returns whether the walk has ended.
    pub(super) fn step(
        &mut self,
        txn: &dyn ReadTxn,
        rows_max: usize,
        visit: &mut Visit<'_>,
    ) -> Result<bool, Halt> {
        let mut rows = 0;
        let mut bytes = 0;
        for _ in 0..TENANTS_MAX {
            // The next key shows the next tenant.
            let tenant =
                self.table.first_key(txn, &self.from)?.and_then(|key| tenant_token(&key, self.space));
            let Some(tenant) = tenant else { return Ok(true) };

            // Visit its keys of this version or index. `next` is the first one that does not fit into this step.
            let prefix = [&keys::of_view(self.space, &tenant, &self.name)[..], self.first_bytes].concat();
            let mut next = None;
            try_scan(txn, self.table, (&prefix).max(&self.from), &mut |key, value| {
                if !key.starts_with(&prefix) {
                    return Ok(ControlFlow::Break(()));
                }
                if rows == rows_max || bytes > BYTES_MAX {
                    next = Some(key.to_vec());
                    return Ok(ControlFlow::Break(()));
                }
                rows += 1;
                bytes += value.len();
                visit(&tenant, key, value)
            })?;

            if let Some(next) = next {
                self.from = next;
                break;
            }
            // `;` is the character after `:`, so this key is after all rows of the tenant.
            self.from = format!("{}{tenant};", self.space).into_bytes();
        }
        Ok(false)
    }

    /// Deletes the next keys. Returns whether none are left.
    pub(super) fn delete<I, O>(&mut self, rows_max: usize, cx: &mut Cx<'_, I, O>) -> Result<bool, Halt> {
        let table = self.table;
        self.step(cx.txn(), rows_max, &mut |_, key, _| {
            cx.delete(table, key);
            Ok(ControlFlow::Continue(()))
        })
    }
}
