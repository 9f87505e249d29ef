//! What a version still has of erased aggregates.
//!
//! A view is the fold of the events that the stream has today, and an erasure deletes events. With one row for each aggregate, it is
//! enough to delete that row. Any other version records that its rows include the aggregate, until it is [replaced](super::replacement).
//!
//! ```text
//! `erased` ─┬─ the view has one row for each aggregate ─► the row is deleted
//!           ├─ the version has read none of its events ─► no program runs
//!           └─ otherwise ─► a row in the table `erasure`, and the program for `erased`
//! ```
//!
//! - INV-PRJ-11: a version equals a build without the erased aggregates, or else it has recorded them, and its responses say so.

use super::keys;
use super::registry::faults;
use super::version::Version;
use super::walk::Walk;
use super::{ProjectionCx, Source, VersionRecord};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_consumer::fairness::{self, Flow};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, count_prefix};
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::wire::subject::Route;
use serde::{Deserialize, Serialize};
use std::ops::ControlFlow;

/// Whether a version has recorded an erasure up to this sequence, in any tenant. A record is the sequence of `erased`.
fn has_record(txn: &dyn ReadTxn, version: &Name, up_to: u64) -> Result<bool, Halt> {
    let mut walk = Walk::erased(version);
    let mut is_found = false;
    while !walk.step(txn, usize::MAX, &mut |_, _, row| {
        let seq =
            keys::parse_position(row).ok_or_else(|| Table::Erasure.corrupt("the row is not a sequence"))?;
        is_found |= seq <= up_to;
        Ok(if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })? {}
    Ok(is_found)
}

/// What one version still has of an erased aggregate.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Remains {
    /// The sequence of the first deferred event of its tenant.
    pub first_deferred: Option<u64>,
    /// The key under which its events are dead letters.
    pub blocked_key: Option<String>,
    /// Whether a row has its id. Unless the version includes the aggregate, other aggregates have made that row.
    pub has_row: bool,
    /// Whether the rows still include its events.
    #[serde(default)]
    pub is_included: bool,
}

impl VersionRecord {
    /// # Errors
    /// When the store cannot be read.
    pub fn remains_of(
        &self,
        txn: &dyn ReadTxn,
        tenant: &TenantId,
        kind: &Name,
        id: &EntityId,
    ) -> Result<Remains, Halt> {
        let route = Route::Aggregate { tenant: tenant.clone(), kind: kind.clone(), id: id.clone() };
        let key = DeadLetterKey::source(self.consumer.as_str(), route.subject().as_str());
        let blocked = key.map(|key| DeadLetters::find(txn, &key)).transpose()?.flatten();
        let flow = Flow { tenant: tenant.clone(), name: self.name.clone() };
        let is_recorded = txn.get(Table::Erasure, &keys::erased(tenant, &self.name, kind, id))?.is_some();
        let source = Source::read(&keys::view_source(tenant, &self.name, kind, id), txn)?;
        let lacks_erasure = source.is_some_and(|source| !source.is_erased);

        Ok(Remains {
            first_deferred: fairness::first_order(txn, &flow)?,
            blocked_key: blocked.map(|blocked| blocked.key),
            has_row: txn.get(Table::View, &keys::view(tenant, &self.name, id))?.is_some(),
            is_included: is_recorded || lacks_erasure || self.has_unrecorded_erasures(),
        })
    }

    /// Whether the rows of a tenant include the events of an erased aggregate (INV-PRJ-11).
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn includes_erased(&self, txn: &dyn ReadTxn, tenant: &TenantId) -> Result<bool, Halt> {
        if self.has_unrecorded_erasures() {
            return Ok(true);
        }

        // The table is usually empty. Then a query builds no key.
        if Table::Erasure.first_key(txn, b"")?.is_none() {
            return Ok(false);
        }
        let of_tenant = keys::of_view(keys::ERASED, &tenant.token(), &self.name);
        Ok(count_prefix(txn, Table::Erasure, &of_tenant, 1)? > 0)
    }

    /// Whether it has applied all erasures that it has read up to this sequence. It may still have to be replaced.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn has_applied_erasures(&self, txn: &dyn ReadTxn, seq: u64) -> Result<bool, Halt> {
        let is_deferred = self.first_deferred(txn)?.is_some_and(|first| first <= seq);
        Ok(!is_deferred && !DeadLetters::has_erasure(txn, self.consumer.as_str())?)
    }

    /// Whether it must be replaced because of an erasure up to this sequence.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn awaits_replacement(&self, txn: &dyn ReadTxn, seq: u64) -> Result<bool, Halt> {
        Ok(!self.keeps_erased && (self.has_unrecorded_erasures() || has_record(txn, &self.name, seq)?))
    }

    fn has_unrecorded_erasures(&self) -> bool {
        self.unrecorded_erasures == Some(true)
    }
}

impl Version {
    /// Records that the rows include the aggregate that this message erases.
    pub(super) fn record_erased(&mut self, message: &EventMessage, seq: u64, cx: &mut ProjectionCx<'_>) {
        // Injected fault: nothing is recorded, so the version is not replaced.
        if self.faults.has(faults::PROJECTION_KEEPS_ERASED_EVENTS) {
            return;
        }

        let key = keys::erased(&message.tenant, &self.name, &message.aggregate, &message.id);
        cx.put(Table::Erasure, &key, &keys::position(seq));
        self.awaits_replacement = !self.keeps_erased;
    }
}
