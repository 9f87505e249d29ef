//! What the versions of views still have of an erased aggregate. A view that has read `erased` may not have applied it yet.

use super::{VersionRecord, keys};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_consumer::fairness::{self, Flow};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::wire::subject::Route;
use serde::{Deserialize, Serialize};

/// What one version still has of an erased aggregate.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Remains {
    /// The sequence of the first deferred event of its tenant.
    pub first_deferred: Option<u64>,
    /// The key under which its events are dead letters.
    pub blocked_key: Option<String>,
    /// Whether a row has its id. That row may be the one of another aggregate, or have no personal data.
    pub has_row: bool,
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

        Ok(Remains {
            first_deferred: fairness::first_order(
                txn,
                &Flow { tenant: tenant.clone(), name: self.name.clone() },
            )?,
            blocked_key: blocked.map(|blocked| blocked.key),
            has_row: txn.get(Table::View, &keys::view(tenant, &self.name, id))?.is_some(),
        })
    }

    /// Whether it has applied all erasures that it has read up to this sequence.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn has_applied_erasures(&self, txn: &dyn ReadTxn, seq: u64) -> Result<bool, Halt> {
        let is_deferred = self.first_deferred(txn)?.is_some_and(|first| first <= seq);
        Ok(!is_deferred && !DeadLetters::has_erasure(txn, self.consumer.as_str())?)
    }
}
