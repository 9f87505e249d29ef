//! Stores signals for saga instances, from operators and from the gateway.
//!
//! ```text
//! signal ─► would it change the instance? ─► WORKFLOW_EVENTS ─► the machine
//! ```
//!
//! A runner that is behind may not have the instance yet, or not its present state. It refuses a signal only when it has caught
//! up with events and earlier signals. Only the streams show that: in a cluster, a consumer can be without a leader while its
//! stream takes messages.
//!
//! After `CATCH_UP_WAIT`, the signal of a client is stored unchecked. An operator is asked to repeat it.
//! So is a tenant whose own messages are deferred, because it could otherwise fill the dead letters of all tenants.

pub use super::signal_stream::{Signal, StoredSignal};

use super::rows;
use super::sagas::{EVENTS, Key, Sagas};
use super::signal_stream::{Checked, SignalStream};
use super::unchecked_signals::Quota;
use cloudlysis_core::erasure::sweep::tables::of_recovery;
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use cloudlysis_core::runner;
use cloudlysis_core::saga::{self, SignalWithoutEffect};
use cloudlysis_core::store::Table;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::wire::stream::PlatformStream;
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

const RESULTS: PlatformStream = PlatformStream::WorkflowEvents;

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
        self.store_signal(key, signal, None).await
    }

    /// Like [`Self::signal`]. With a quota, a runner that is behind stores the signal unchecked.
    pub(super) async fn store_signal(
        &self,
        key: Key,
        signal: Signal<'_>,
        quota: Option<&Quota>,
    ) -> Result<StoredSignal, AdminError> {
        let check = |key: Key, signal, payload, now| async move {
            if self.check_signal(&key, &signal, &payload, now).await? == Checked::Instance {
                return Ok(Checked::Instance);
            }

            let is_deferred = self.progress.borrow().deferred.has(&key.tenant);
            let admits =
                |quota: &Quota| quota.admits(&self.application.borrow().app, &key.saga, &signal, &payload);
            if !is_deferred && quota.is_some_and(admits) {
                return Ok(Checked::OnlyDefinition);
            }
            let detail = "the runner has not read all events and signals yet: send the signal again";
            Err(AdminError::new(Kind::Unavailable, "busy", detail))
        };
        SignalStream(&self.broker).store(key, signal, check).await
    }

    /// Waits until the runner has applied the stored messages of the tenant. Returns whether it has done so in time.
    async fn catch_up(&self, tenant: &TenantId) -> bool {
        timeout(CATCH_UP_WAIT, self.wait_for_stored_messages(tenant)).await == Ok(Some(()))
    }

    /// `None` if the broker does not respond, or the runner has stopped.
    async fn wait_for_stored_messages(&self, tenant: &TenantId) -> Option<()> {
        // The present value can be older than a deferred message that starts the instance.
        let mut progress = self.progress.clone();
        progress.mark_unchanged();

        let last_event = self.last_seq(EVENTS).await?;
        let last_result = self.last_seq(RESULTS).await?;

        loop {
            progress.changed().await.ok()?;
            let now = progress.borrow_and_update().clone();
            let is_behind = now.is_behind(tenant)
                || self.has_message_for_sagas(tenant, EVENTS, now.events_read + 1..=last_event).await?
                || self.has_message_for_sagas(tenant, RESULTS, now.results_read + 1..=last_result).await?;
            if !is_behind {
                return Some(());
            }
        }
    }

    async fn last_seq(&self, stream: PlatformStream) -> Option<u64> {
        let info = streams::describe(&self.broker, stream).await.ok()?;
        Some(info.map_or(0, |info| info.state.last_seq))
    }

    /// Whether one of these sequences has a message of the tenant that sagas read. `None` if the broker does not respond.
    async fn has_message_for_sagas(
        &self,
        tenant: &TenantId,
        stream: PlatformStream,
        sequences: RangeInclusive<u64>,
    ) -> Option<bool> {
        if sequences.is_empty() {
            return Some(false);
        }

        for filter in self.filters(stream) {
            let filter = filter.of_tenant(tenant).to_string();
            let next =
                self.message(stream, MessageSelector::NextOn(&filter, *sequences.start())).await.ok()?;
            if next.is_some_and(|message| sequences.contains(&message.seq)) {
                return Some(true);
            }
        }
        Some(false)
    }

    /// The subjects of a stream that sagas read.
    fn filters(&self, stream: PlatformStream) -> Vec<Filter> {
        if stream == RESULTS {
            return runner::result_filters();
        }

        let app = Arc::clone(&self.application.borrow().app);
        let types: BTreeSet<Name> = app.sagas.values().flat_map(|saga| saga.aggregates()).collect_tree();
        types.iter().map(Filter::aggregates).collect()
    }

    /// Fails if the instance does not exist, or if the signal would not change it. A runner that is behind cannot know that.
    async fn check_signal(
        &self,
        key: &Key,
        signal: &Name,
        payload: &Value,
        now: Wall,
    ) -> Result<Checked, AdminError> {
        let check = |snapshots| -> Result<_, AdminError> {
            let (instance, definition) = self.find_in(&snapshots, key)?;
            let definition = definition.as_deref();
            Ok(saga::check_signal(&key.tenant, &instance, definition, signal, payload, now, GAS_MAX_DEFAULT))
        };

        let mut refusal = check(self.snapshots.up_to_date().await);
        if refusal.as_ref().map_or(true, |reason| reason.as_ref().is_some_and(depends_on_events)) {
            if !self.catch_up(&key.tenant).await {
                return Ok(Checked::OnlyDefinition);
            }
            refusal = check(self.snapshots.up_to_date().await);
        }
        if refusal.as_ref().is_err_and(AdminError::is_not_found) && self.may_be_rebuilt_later(key).await? {
            let detail = "a recovery may still rebuild this child: send the signal again later";
            return Err(AdminError::new(Kind::Unavailable, "busy", detail));
        }
        refusal?.map_or(Ok(Checked::Instance), |reason| Err(signal_refusal(key, &reason)))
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
