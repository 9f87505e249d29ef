//! Lists, compares and changes the versions of the views of a projection node.

use super::messages::views::ShownVersion;
use super::rows;
use crate::projection::{ViewsHandle, stored_versions};
use cloudlysis_core::operator::Reason;
use cloudlysis_core::projection::diff::Diff;
use cloudlysis_core::projection::operate::ViewVerb;
use cloudlysis_core::projection::{Catalog, Input, Role, VersionRecord, ViewState};
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::{CollectTree, Halt, ReadTxn};
use cloudlysis_io_nats::task;
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::operator;
use tokio::sync::Semaphore;

const SAMPLE_MAX: usize = 1_000_000;
/// A comparison can take seconds of CPU time.
static DIFFS: Semaphore = Semaphore::const_new(1);

impl ViewsHandle {
    pub(super) fn list(&self) -> Result<Vec<ShownVersion>, AdminError> {
        rows::read(&self.shared.snapshots, |txn| {
            stored_versions(txn)?.into_iter().map(|(view, version)| self.show(txn, view, &version)).collect()
        })
    }

    /// Describes one version for operators: its state, its lag, and the progress of its build.
    fn show(&self, txn: &dyn ReadTxn, view: Name, version: &VersionRecord) -> Result<ShownVersion, Halt> {
        let status = self.shared.status(&version.name);
        let lag = self.shared.lag(&version.name);
        let checkpoint = version.checkpoint(txn)?.seq;

        // The number of sequences from the version's first one up to `seq`. A build is complete at the sequence `until`.
        let events_up_to = |seq: u64| (seq + 1).saturating_sub(version.from_seq);
        let percent = match ViewState::read(txn, &version.name)? {
            Some(ViewState::Building { until, .. }) => {
                let all_events = events_up_to(until.unwrap_or(0)).max(1);
                // A version that is still being built never shows 100 %.
                Some((100 * events_up_to(checkpoint) / all_events).min(99))
            }
            Some(ViewState::Complete { .. } | ViewState::Clearing) | None => None,
        };
        let state = match version.role {
            _ if status.has_failed => "failed",
            Role::Candidate { .. } if percent.is_some() => "building",
            Role::Candidate { .. } => "ready",
            Role::Serving => "serving",
            Role::Retired { .. } => "retired",
        };

        Ok(ShownVersion {
            view,
            version: version.number,
            state: state.to_owned(),
            definition: version.hash.clone(),
            consumer: version.consumer.to_string(),
            bound: status.is_bound,
            from_seq: version.from_seq,
            checkpoint,
            lag_messages: lag.filter(|lag| lag.is_current()).map(|lag| lag.messages),
            lag_ms: lag.map(|lag| lag.ms()),
            percent,
            remaining_ms: if percent.is_some() { lag.and_then(|lag| lag.remaining_ms) } else { None },
            blocked: version.blocked(txn, u64::MAX)?,
            indexes: version.indexes(txn)?.into_iter().map(|index| (index.name, index.stage)).collect_tree(),
            note: status.note,
        })
    }

    /// Compares the serving version with the candidate, or else the retired version with the serving one.
    pub(super) async fn diff(
        self,
        view: Name,
        tenant: Option<TenantId>,
        sample: usize,
    ) -> Result<Diff, AdminError> {
        if !(1..=SAMPLE_MAX).contains(&sample) {
            return Err(AdminError::invalid("sample", format!("use 1 to {SAMPLE_MAX}")));
        }

        let permit = DIFFS.acquire().await;
        let now = self.shared.now();
        let has_all_erasures = self.shared.erasure_test();

        // The outer error is one of the store; the inner one is a refusal of the request.
        let compare = move |txn: &dyn ReadTxn| {
            // The permit is held until the comparison ends, even if the caller disconnects.
            let _permit = permit;
            let Some(catalog) = Catalog::read(txn, &view)? else {
                let detail = format!("view `{view}` does not exist");
                return Ok(Err(AdminError::new(Kind::NotFound, "not_found", detail)));
            };

            let retired = catalog.find(Role::is_retired);
            let serving = catalog.find(Role::is_serving);
            let candidate = catalog.find(Role::is_candidate);
            let Some(pair) = serving.zip(candidate).or(retired.zip(serving)) else {
                let detail = format!("view `{view}` has only one version");
                return Ok(Err(AdminError::new(Kind::Refused, "conflict", detail)));
            };

            let versions = <[_; 2]>::from(pair);
            let mut diff = Diff::of(txn, versions, tenant.as_ref(), sample, now)?;
            diff.examples
                .retain(|row| versions.iter().all(|version| has_all_erasures(&version.name, &row.tenant_id)));
            Ok(Ok(diff))
        };

        task::blocking(move || rows::read(&self.shared.snapshots, compare)?)
            .await
            .map_err(AdminError::unreadable)?
    }

    /// Sends a verb for a view to the machine. Returns the number of the version that it has changed.
    pub(super) async fn change_versions(
        &self,
        view: Name,
        verb: ViewVerb,
        reason: Option<Reason>,
    ) -> Result<u32, AdminError> {
        // Before the response, because the caller may not wait for it. The machine logs what follows.
        let reason = reason.as_ref().map(Reason::as_str);
        let caller = operator::caller();
        tracing::info!(subject = view.as_str(), operation = ?verb, reason, caller, "operator request");

        // Returns false if the partition has stopped, or its channel is full.
        let submit = |ticket| {
            self.inputs
                .upgrade()
                .is_some_and(|inputs| inputs.try_send(Input::ViewRequest { ticket, view, verb }).is_ok())
        };
        Ok(self.waiting.ask(submit).await?)
    }
}
