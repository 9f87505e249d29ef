//! Schedules with `tenants: all`: a tenant gets its row when the runner learns that it has events.
//!
//! ```text
//! a new schedule ─► the tenants of the stream are listed, once ─┐
//! an event of a tenant without a row ───────────────────────────┴─► the row is added, and fires from then on
//! ```
//!
//! The list needs all subjects of the stream, so it is not read again at every start.
//!
//! Durable: the names of the schedules that have got the list, in `meta`.

use super::{Config, RowKey, Schedules};
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_machine::{CollectTree, Now, ReadTxn, Result, StoreCx, Table, json};
use std::collections::BTreeSet;

const LISTED: &[u8] = b"schedules_with_all_tenants";

/// The schedules that have got the list of tenants.
pub(super) fn read_listed(txn: &dyn ReadTxn) -> Result<BTreeSet<Name>> {
    let listed = txn.get(Table::Meta, LISTED)?.map(json::decode).transpose();
    listed.map(Option::unwrap_or_default).map_err(|error| Table::Meta.corrupt(error))
}

impl Config {
    /// The schedules with `tenants: all`.
    fn for_all_tenants(&self) -> impl Iterator<Item = &Name> {
        self.definitions.values().filter(|def| def.is_for_all_tenants).map(|def| &def.name)
    }

    /// Whether this row may exist.
    pub(super) fn allows(&self, key: &RowKey) -> bool {
        let is_own = self.tenants.has(&key.tenant) && !self.erased.has(&key.tenant);
        is_own && self.definitions.get(&key.schedule).is_some_and(|def| def.is_for(&key.tenant))
    }
}

impl Schedules {
    #[must_use]
    pub fn needs_tenants(&self) -> bool {
        self.config.for_all_tenants().any(|schedule| !self.listed.contains(schedule))
    }

    /// Adds the rows that a tenant with events lacks. They are staged with its event, so a crash loses no tenant.
    pub fn add_tenant(&mut self, now: Now, tenant: &TenantId, cx: &mut StoreCx<'_>) {
        let keys = self.config.for_all_tenants().map(|schedule| RowKey::new(schedule, tenant));
        let missing: Vec<RowKey> =
            keys.filter(|key| !self.rows.contains_key(key) && self.config.allows(key)).collect();
        for key in missing {
            self.reconcile(now, key, cx);
            self.next_check = Some(now.mono);
        }
    }

    pub fn on_tenants_listed(&mut self, now: Now, tenants: &BTreeSet<TenantId>, cx: &mut StoreCx<'_>) {
        for tenant in tenants {
            self.add_tenant(now, tenant, cx);
        }
        self.listed = self.config.for_all_tenants().cloned().collect_tree();
        cx.put(Table::Meta, LISTED, &json::encode(&self.listed));
    }

    /// A schedule that is no longer for all tenants misses new ones. If it is for all again later, it needs the list again.
    pub(super) fn forget_outdated_lists(&mut self, cx: &mut StoreCx<'_>) {
        let before = self.listed.len();
        self.listed.retain(|listed| self.config.for_all_tenants().any(|schedule| schedule == listed));
        if self.listed.len() < before {
            cx.put(Table::Meta, LISTED, &json::encode(&self.listed));
        }
    }
}
