//! Stores signals for saga instances, from operators and from the gateway.
//!
//! ```text
//! signal ─► would it change the instance? ─► WORKFLOW_EVENTS ─► the machine
//! ```
//!
//! A runner that is behind may not have the instance yet, or not its present state. It refuses a signal only when it has caught
//! up, and after `CATCH_UP_WAIT` it asks the caller to repeat it. Only the stream shows whether it has caught up: in a
//! cluster, a consumer can be without a leader while the stream takes events.

pub use super::signal_stream::{Signal, StoredSignal};

use super::rows;
use super::sagas::{EVENTS, Key, Sagas};
use super::signal_stream::{Checked, SignalStream};
use crate::runner::Progress;
use cloudlysis_core::erasure::sweep::tables::of_recovery;
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use cloudlysis_core::saga::{self, SignalWithoutEffect};
use cloudlysis_core::store::Table;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::wire::subject::Filter;
use cloudlysis_core::{CollectTree, Halt, ReadTxn, Wall};
use cloudlysis_io_nats::client::MessageSelector;
use cloudlysis_io_nats::streams;
use cloudlysis_process::admin_error::{AdminError, Kind};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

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
    async fn catch_up(&self, tenant: &TenantId) -> Result<(), AdminError> {
        let caught_up = timeout(CATCH_UP_WAIT, self.wait_for_stored_events(tenant)).await;
        caught_up.ok().flatten().ok_or_else(|| {
            let detail = "the runner has not read all events yet: send the signal again";
            AdminError::new(Kind::Unavailable, "busy", detail)
        })
    }

    /// `None` if the broker does not respond, or the runner has stopped.
    async fn wait_for_stored_events(&self, tenant: &TenantId) -> Option<()> {
        // The present value can be older than a deferred message that starts the instance.
        let mut progress = self.progress.clone();
        progress.mark_unchanged();

        let stream = streams::describe(&self.broker, EVENTS).await.ok()?;
        let last_seq = stream.map_or(0, |stream| stream.state.last_seq);

        loop {
            progress.changed().await.ok()?;
            let Progress { read_up_to, tenants_behind } = progress.borrow_and_update().clone();
            if !tenants_behind.has(tenant)
                && !self.has_event_for_sagas(tenant, read_up_to + 1..=last_seq).await?
            {
                return Some(());
            }
        }
    }

    /// Whether one of these sequences has an event of the tenant that sagas read. `None` if the broker does not respond.
    async fn has_event_for_sagas(&self, tenant: &TenantId, sequences: RangeInclusive<u64>) -> Option<bool> {
        if sequences.is_empty() {
            return Some(false);
        }

        let app = Arc::clone(&self.application.borrow().app);
        let types: BTreeSet<Name> = app.sagas.values().flat_map(|saga| saga.aggregates()).collect_tree();
        for aggregate in types {
            let filter = Filter::aggregates(&aggregate).of_tenant(tenant).to_string();
            let next = self.event_message(MessageSelector::NextOn(&filter, *sequences.start())).await.ok()?;
            if next.is_some_and(|event| sequences.contains(&event.seq)) {
                return Some(true);
            }
        }
        Some(false)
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
            self.catch_up(&key.tenant).await?;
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
