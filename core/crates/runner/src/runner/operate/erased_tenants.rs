//! Operators cannot change anything of a tenant that was erased, or that a split gave away: its rows may be removed at the same time.

use super::{Operation, Runner};
use cloudlysis_consumer::erasure::TENANT_ERASED;
use cloudlysis_consumer::placement::Share;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::Refusal;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::wire::id::TenantId;

impl Operation {
    /// The tenant that the operation is about, if it is about one.
    #[must_use]
    pub fn tenant(&self) -> Option<&TenantId> {
        match self {
            Self::Saga(operation) => Some(&operation.tenant),
            Self::Restart(restart) => Some(&restart.instance.tenant),
            Self::Replay(replay) => Some(&replay.message.tenant),
            Self::DeadLetters(operation) => operation.tenant.as_ref(),
            Self::Schedule(operation) => Some(&operation.tenant),
            Self::Effect(operation) => Some(&operation.tenant),
            Self::Batch(operation) => Some(&operation.key.tenant),
        }
    }
}

impl Runner {
    pub(crate) fn is_of_erased_tenant(&self, operation: &Operation) -> bool {
        operation.tenant().is_some_and(|tenant| self.config.erased.has(tenant))
    }

    /// The requests for other tenants go on otherwise, and find nothing.
    pub(crate) fn is_of_foreign_tenant(
        &self,
        operation: &Operation,
        txn: &dyn ReadTxn,
    ) -> Result<bool, Halt> {
        let is_foreign = operation.tenant().is_some_and(|tenant| !self.config.tenants.has(tenant));
        Ok(is_foreign && Share::read(txn)?.has_foreign_rows)
    }
}

pub(crate) fn in_another_partition() -> Refusal {
    Refusal::Conflict { detail: "the tenant is in another partition".to_owned() }
}

pub(crate) fn refusal() -> Refusal {
    Refusal::Conflict { detail: TENANT_ERASED.to_owned() }
}
