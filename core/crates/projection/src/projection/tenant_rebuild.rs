//! Rebuilds the rows of one tenant in the serving version of a view, in place.
//!
//! ```text
//! request ─► Clearing: its deferred events, dead letters and rows are deleted ─► Reading: it catches up ─► done
//! ```
//!
//! The tenant catches up as one that joins the partition does. Its queries are refused until it has all its events again
//! (INV-PRJ-4). Other tenants can query, but the version applies none of their new events meanwhile.
//!
//! Persisted: the row [`ViewMeta::TenantRebuild`] with the stage. Only the consumer's catch-up names the tenant, so an erasure
//! ends the rebuild too.

use super::catalog::Role;
use super::keys::{self, ViewMeta};
use super::version::Version;
use super::{Progress, Projection, ProjectionCx, ViewRow, consumer_cx};
use cloudlysis_consumer::consumer::Members;
use cloudlysis_consumer::fairness::{Fairness, Flow};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json;
use cloudlysis_machine::operator::Refusal;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_machine::wire::stream::ConsumerName;
use cloudlysis_manifest::query::index;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// The consumer gets no ticks, so it does not bind.
    Clearing,
    Reading,
}

impl Stage {
    pub(super) fn read(txn: &dyn ReadTxn, version: &Name) -> Result<Option<Self>, Halt> {
        json::read_meta(txn, &ViewMeta::TenantRebuild.of(version))
    }
}

/// Whether the rows of a tenant are being rebuilt in this version.
///
/// # Errors
/// When a row cannot be decoded.
pub fn is_rebuilding(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    version: &Name,
    consumer: &ConsumerName,
) -> Result<bool, Halt> {
    if Stage::read(txn, version)?.is_none() {
        return Ok(false);
    }
    let catch_up = Members::read(consumer, txn)?.and_then(|members| members.catch_up);
    Ok(catch_up.is_some_and(|catch_up| catch_up.from.contains_key(tenant)))
}

impl Projection {
    /// Begins the rebuild. Returns the number of the serving version.
    pub(super) fn rebuild_tenant(
        &mut self,
        view: &Name,
        tenant: TenantId,
        cx: &mut ProjectionCx<'_>,
    ) -> Result<u32, Refusal> {
        let conflict = |detail| Err(Refusal::Conflict { detail });
        if !self.config.tenants.has(&tenant) || self.config.erased.has(&tenant) {
            return Err(Refusal::NotFound { what: format!("tenant `{tenant}` in this partition") });
        }

        let serving = self.catalogs[view].find(Role::is_serving);
        let version = serving.and_then(|record| self.versions.get_mut(&record.name));
        let (Some(serving), Some(version)) = (serving, version.filter(|version| version.is_running())) else {
            return conflict(format!("no version of `{view}` serves queries: `view ls` shows why"));
        };
        if version.consumer.catch_up().is_some() {
            return conflict(format!(
                "`{view}` is reading the events of a tenant again: `view ls` shows when it has finished"
            ));
        }

        // Before the first event there are no rows.
        if version.consumer.checkpoint().seq > 0 {
            consumer_cx(&version.name, cx, |cx| version.consumer.read_again(tenant, cx));
            version.set_rebuild_stage(Some(Stage::Clearing), cx);
            version.report(Progress::RebuildingTenant, cx);
        }
        Ok(serving.number)
    }

    /// Deletes a part of what the version has of the tenant. Each step deletes one kind of data.
    pub(super) fn clear_tenant(
        &mut self,
        now: Now,
        name: &Name,
        cx: &mut ProjectionCx<'_>,
    ) -> Result<(), Halt> {
        let rows_max = self.config.removed_at_once_max;
        let Some(version) = self.versions.get_mut(name) else { return Ok(()) };
        let tenants = version.consumer.catch_up().into_iter().flat_map(|catch_up| catch_up.from.keys());

        for tenant in Vec::from_iter(tenants.cloned()) {
            // Deferred events and dead letters come first, because they could write rows again.
            let flow = Flow { tenant: tenant.clone(), name: name.clone() };
            if self.fairness.remove_of_flow(&flow, rows_max, cx)? > 0 {
                return Ok(());
            }

            let consumer = version.consumer.name().as_str();
            let subjects = format!("tenant.{}.", tenant.token());
            if self.dead_letters.remove_of_consumer(now, consumer, &subjects, rows_max as u64, cx)? > 0
                || version.delete_rows(&tenant, rows_max, cx)?
            {
                return Ok(());
            }
        }

        version.set_rebuild_stage(Some(Stage::Reading), cx);
        Ok(())
    }
}

impl Version {
    pub(super) fn is_clearing_tenant(&self) -> bool {
        self.tenant_rebuild == Some(Stage::Clearing)
    }

    fn set_rebuild_stage(&mut self, stage: Option<Stage>, cx: &mut ProjectionCx<'_>) {
        let key = ViewMeta::TenantRebuild.of(&self.name);
        match stage {
            Some(stage) => cx.put(Table::Meta, &key, &json::encode(&stage)),
            None => cx.delete(Table::Meta, &key),
        }
        self.tenant_rebuild = stage;
    }

    /// Deletes rows of the tenant, or else its progress, or else index entries without a row. Returns whether it found any.
    fn delete_rows(
        &self,
        tenant: &TenantId,
        rows_max: usize,
        cx: &mut ProjectionCx<'_>,
    ) -> Result<bool, Halt> {
        let token = tenant.token();
        let rows = Table::View.keys(cx.txn(), &keys::view_prefix(tenant, &self.name), rows_max)?;
        for key in &rows {
            // A damaged row is a reason for a rebuild, so it must not stop one.
            let row = cx.txn().get(Table::View, key)?.and_then(|row| ViewRow::decode(row).ok());
            if let Some((row, id)) = row.zip(keys::view_id(key)) {
                self.indexes.update(&token, [Some(row.with_id(&id)), None], self.faults, cx);
            }
            cx.delete(Table::View, key);
        }
        if !rows.is_empty() {
            return Ok(true);
        }

        let progress = [
            (Table::ViewSource, keys::view_sources(tenant, &self.name)),
            (Table::Erasure, keys::of_view(keys::ERASED, &token, &self.name)),
            (Table::Erasure, keys::of_view(keys::REPAIRS, &token, &self.name)),
        ];
        let entries = self
            .indexes
            .all
            .iter()
            .map(|index| (Table::ViewIndex, keys::of_view(index::SPACE, &token, &index.id)));
        for (table, prefix) in progress.into_iter().chain(entries) {
            let found = table.keys(cx.txn(), &prefix, rows_max)?;
            found.iter().for_each(|key| cx.delete(table, key));
            if !found.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Ends the rebuild when the tenant has caught up.
    pub(super) fn check_tenant_rebuilt(&mut self, fairness: &Fairness, cx: &mut ProjectionCx<'_>) {
        if self.tenant_rebuild.is_none() || self.consumer.catch_up().is_some() {
            return;
        }

        self.wait_for_deferred(self.consumer.checkpoint().seq, fairness, cx);
        self.set_rebuild_stage(None, cx);
        self.report(Progress::RebuiltTenant, cx);
    }
}
