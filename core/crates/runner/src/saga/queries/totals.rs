//! The numbers of instances by saga, status and step. It reads one row for each of these and each tenant, and no instance.

use super::WaitCause;
use crate::saga::index::keys::{TOTAL, TotalKey, corrupt};
use crate::saga::index::{Group, Stamp, TABLE};
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_machine::wire::keys::parse_position;
use cloudlysis_machine::{ReadTxn, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const TENANTS_MAX: usize = 100;

/// The tenants of some instances. A batch is for one tenant, so its caller must know them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SomeTenants {
    /// At most 100.
    pub tenants: BTreeSet<TenantId>,
    pub has_more_tenants: bool,
}

impl SomeTenants {
    pub(super) fn add(&mut self, tenant: &TenantId) {
        if self.tenants.contains(tenant) {
            return;
        }
        if self.tenants.len() < TENANTS_MAX {
            self.tenants.insert(tenant.clone());
        } else {
            self.has_more_tenants = true;
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        other.tenants.iter().for_each(|tenant| self.add(tenant));
        self.has_more_tenants |= other.has_more_tenants;
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Total {
    pub saga: Name,
    #[serde(flatten)]
    pub group: Group,
    pub instances: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Totals {
    /// Sorted, and without those that are zero. Empty while the index is being built.
    pub totals: Vec<Total>,
    #[serde(flatten)]
    pub tenants: SomeTenants,
    /// False while the index is being built.
    pub complete: bool,
    /// The searchable fields of each saga that has some.
    pub searchable: BTreeMap<Name, Vec<String>>,
}

impl Totals {
    /// Adds the totals of another partition.
    pub fn merge(&mut self, other: Self) {
        let mut counts = BTreeMap::<(Name, Group), u64>::new();
        for Total { saga, group, instances } in self.totals.drain(..).chain(other.totals) {
            *counts.entry((saga, group)).or_default() += instances;
        }

        self.complete &= other.complete;
        if self.complete {
            self.totals.extend(counts.into_iter().map(|((saga, group), instances)| Total {
                saga,
                group,
                instances,
            }));
        }
        self.tenants.merge(&other.tenants);
        self.searchable.extend(other.searchable);
    }
}

/// Calls `visit` for each total of one tenant, or of all.
pub(super) fn for_each_total(
    txn: &dyn ReadTxn,
    tenant: Option<&TenantId>,
    mut visit: impl FnMut(TotalKey<'_>, u64),
) -> Result<()> {
    let of_tenant = tenant.map(|tenant| format!("{}:", tenant.token())).unwrap_or_default();
    let prefix = [TOTAL, b":", of_tenant.as_bytes()].concat();

    for row in TABLE.rows(txn, &prefix) {
        let (key, count) = row?;
        visit(TotalKey::parse(&key).ok_or_else(corrupt)?, parse_position(&count).ok_or_else(corrupt)?);
    }
    Ok(())
}

/// The totals of one tenant, or the sums of all.
pub fn totals(txn: &dyn ReadTxn, tenant: Option<&TenantId>) -> Result<Totals> {
    let stamp = Stamp::read(txn)?;
    let complete = stamp.is_complete();

    let mut sums = BTreeMap::<(Name, Group), u64>::new();
    let mut tenants = SomeTenants::default();
    if complete {
        for_each_total(txn, tenant, |key, count| {
            tenants.add(&key.tenant);
            *sums.entry((key.saga, Group { cause: WaitCause::default(), ..key.group })).or_default() += count;
        })?;
    }

    let totals = sums.into_iter().map(|((saga, group), instances)| Total { saga, group, instances });
    Ok(Totals { totals: totals.collect(), tenants, complete, searchable: stamp.searchable })
}
