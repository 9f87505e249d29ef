//! Stores signals for saga instances, from operators and from the gateway.
//!
//! ```text
//! signal ─► would it change the instance? ─► WORKFLOW_EVENTS ─► the machine
//! ```
//!
//! A runner that is behind may not have the instance yet, or not its present state. It refuses a signal only when it has caught
//! up, and after `CATCH_UP_WAIT` it asks the caller to repeat it.

pub use super::signal_stream::{Signal, StoredSignal};

use super::rows;
use super::sagas::{Key, Sagas};
use super::signal_stream::{Checked, SignalStream};
use cloudlysis_core::erasure::sweep::tables::of_recovery;
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use cloudlysis_core::saga::{self, SignalWithoutEffect};
use cloudlysis_core::store::Table;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::{Halt, ReadTxn, Wall};
use cloudlysis_process::admin_error::{AdminError, Kind};
use serde_json::Value;
use std::time::Duration;

/// The longest time for which a signal waits for a runner that is behind.
const CATCH_UP_WAIT: Duration = Duration::from_secs(2);
/// The most rows of a recovery that are read for one signal.
const RECOVERY_ROWS_MAX: usize = 1_000;

impl Sagas {
    /// Stores a signal for an instance.
    ///
    /// # Errors
    /// When the signal is invalid, the instance does not exist or has finished, the signal would have no effect, the id
    /// belongs to another signal, or the broker does not store it. If the same signal was stored before, the result is not
    /// an error, even if the instance has finished since.
    pub async fn signal(&self, key: Key, signal: Signal<'_>) -> Result<StoredSignal, AdminError> {
        let check = |key, signal, payload, now| async move {
            self.check_signal(&key, &signal, &payload, now).await.map(|()| Checked::Instance)
        };
        SignalStream(&self.broker).store(key, signal, check).await
    }

    /// Waits until the runner has applied the stored events of the tenant.
    async fn catch_up(&self, key: &Key) -> Result<(), AdminError> {
        let mut behind = self.tenants_behind.clone();
        let caught_up = async {
            // The present value can be older than the event that starts the instance.
            behind.mark_unchanged();
            behind.changed().await?;
            behind.wait_for(|tenants| !tenants.has(&key.tenant)).await.map(drop)
        };
        if tokio::time::timeout(CATCH_UP_WAIT, caught_up).await.is_ok_and(|result| result.is_ok()) {
            return Ok(());
        }
        Err(AdminError::new(
            Kind::Unavailable,
            "busy",
            "the runner has not read all events yet: send the signal again",
        ))
    }

    /// Fails unless the instance exists and the signal would change it.
    async fn check_signal(
        &self,
        key: &Key,
        signal: &Name,
        payload: &Value,
        now: Wall,
    ) -> Result<(), AdminError> {
        let check = |snapshots| -> Result<_, AdminError> {
            let (instance, definition) = self.find_in(&snapshots, key)?;
            let definition = definition.as_deref();
            Ok(saga::check_signal(&key.tenant, &instance, definition, signal, payload, now, GAS_MAX_DEFAULT))
        };

        let mut refusal = check(self.snapshots.up_to_date().await);
        if refusal.as_ref().map_or(true, |reason| reason.as_ref().is_some_and(depends_on_events)) {
            self.catch_up(key).await?;
            refusal = check(self.snapshots.up_to_date().await);
        }
        if refusal.as_ref().is_err_and(AdminError::is_not_found) && self.may_be_rebuilt_later(key).await? {
            let detail = "a recovery may still rebuild this child: send the signal again later";
            return Err(AdminError::new(Kind::Unavailable, "busy", detail));
        }
        refusal?.map_or(Ok(()), |reason| Err(signal_refusal(key, &reason)))
    }

    /// After a lost store, a child exists only when its parent has reached that step again.
    async fn may_be_rebuilt_later(&self, key: &Key) -> Result<bool, AdminError> {
        if !self.current_definition(&key.saga).is_some_and(|saga| saga.starts_on_parent) {
            return Ok(false);
        }
        rows::read(&self.snapshots.up_to_date().await, |txn| may_be_recovering(&key.tenant, txn))
    }
}

/// Whether a recovery has work left for a tenant. A large one counts for all tenants.
fn may_be_recovering(tenant: &TenantId, txn: &dyn ReadTxn) -> Result<bool, Halt> {
    let token = tenant.token();
    for (count, row) in Table::Recovery.rows(txn, b"").enumerate() {
        let (key, row) = row?;
        if count == RECOVERY_ROWS_MAX || of_recovery(&key, &row).is_none_or(|(owner, _)| owner == token) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether an event that the runner has not applied yet can remove this reason.
const fn depends_on_events(reason: &SignalWithoutEffect) -> bool {
    match reason {
        SignalWithoutEffect::Finished { .. } | SignalWithoutEffect::NoChange { .. } => true,
        SignalWithoutEffect::NoProgram { .. } | SignalWithoutEffect::InvalidPayload(_) => false,
    }
}

/// The error for a signal that is not stored, because it would change nothing.
fn signal_refusal(key: &Key, reason: &SignalWithoutEffect) -> AdminError {
    let (kind, code) = match reason {
        SignalWithoutEffect::Finished { .. } => (Kind::Refused, "already_finished"),
        SignalWithoutEffect::NoProgram { .. } => (Kind::NotFound, "unknown_signal"),
        SignalWithoutEffect::NoChange { .. } => (Kind::Refused, "signal_without_effect"),
        SignalWithoutEffect::InvalidPayload(_) => (Kind::Refused, "invalid_payload"),
    };
    AdminError::new(kind, code, format!("saga `{}`, instance `{}`: {reason}", key.saga, key.correlation))
}
