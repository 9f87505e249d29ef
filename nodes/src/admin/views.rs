//! Lists, compares and changes the versions of the views of a projection node.

use super::fault::{Fault, Kind};
use super::messages::views::ShownVersion;
use super::operator::PendingRequests;
use super::{forwarded, rows};
use crate::projection::{Shared, stored_versions};
use cloudlysis_core::operator::Reason;
use cloudlysis_core::projection::diff::Diff;
use cloudlysis_core::projection::operate::ViewVerb;
use cloudlysis_core::projection::{Catalog, Input, Role, VersionRecord, ViewState};
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::{Halt, ReadTxn};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};

const SAMPLE_MAX: usize = 1_000_000;
/// A comparison can take seconds of a processor.
static DIFFS: Semaphore = Semaphore::const_new(1);

#[derive(Clone, Debug)]
pub struct Views {
    pub(crate) shared: Arc<Shared>,
    pub(crate) inputs: mpsc::WeakSender<Input>,
    pub(crate) waiting: PendingRequests<u32>,
}

impl Views {
    pub(super) fn list(&self) -> Result<Vec<ShownVersion>, Fault> {
        rows::read(&self.shared.snapshots, |txn| {
            stored_versions(txn)?.into_iter().map(|(view, version)| self.show(txn, view, &version)).collect()
        })
    }

    fn show(&self, txn: &dyn ReadTxn, view: Name, version: &VersionRecord) -> Result<ShownVersion, Halt> {
        let (status, lag, checkpoint) =
            (self.shared.status(&version.name), self.shared.lag(&version.name), version.checkpoint(txn)?.seq);
        let done = |seq: u64| (seq + 1).saturating_sub(version.from_seq);
        let percent = match ViewState::read(txn, &version.name)? {
            Some(ViewState::Building { until, .. }) => {
                Some((100 * done(checkpoint) / done(until.unwrap_or(0)).max(1)).min(99))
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
            remaining_ms: percent.and(lag).and_then(|lag| lag.remaining_ms),
            blocked: version.blocked(txn, u64::MAX)?,
            indexes: version.indexes(txn)?.into_iter().map(|index| (index.name, index.stage)).collect(),
            note: status.note,
        })
    }

    /// Compares the serving version with the candidate, or else the retired version with the serving one.
    pub(super) async fn diff(
        self,
        view: Name,
        tenant: Option<TenantId>,
        sample: usize,
    ) -> Result<Diff, Fault> {
        if !(1..=SAMPLE_MAX).contains(&sample) {
            return Err(Fault::invalid("sample", format!("use 1 to {SAMPLE_MAX}")));
        }
        let (permit, now) = (DIFFS.acquire().await, self.shared.now());
        let compare = move |txn: &dyn ReadTxn| {
            let _permit = permit;
            let Some(catalog) = Catalog::read(txn, &view)? else {
                return Ok(Err(Fault::new(
                    Kind::NotFound,
                    "not_found",
                    format!("view `{view}` does not exist"),
                )));
            };
            let [retired, serving, candidate] =
                [Role::is_retired, Role::is_serving, Role::is_candidate].map(|role| catalog.find(role));
            match serving.zip(candidate).or(retired.zip(serving)) {
                Some(pair) => Diff::of(txn, pair.into(), tenant.as_ref(), sample, now).map(Ok),
                None => Ok(Err(Fault::new(
                    Kind::Refused,
                    "conflict",
                    format!("view `{view}` has only one version"),
                ))),
            }
        };
        tokio::task::spawn_blocking(move || rows::read(&self.shared.snapshots, compare)?)
            .await
            .map_err(Fault::unreadable)?
    }

    pub(super) async fn operate(
        &self,
        view: Name,
        verb: ViewVerb,
        reason: Option<Reason>,
    ) -> Result<u32, Fault> {
        // Before the answer, because the caller may not wait for it. The machine logs what follows.
        let (reason, caller) = (reason.as_ref().map(Reason::as_str), forwarded::caller());
        tracing::info!(subject = view.as_str(), operation = ?verb, reason, caller, "operator request");
        let submit = |ticket| {
            self.inputs
                .upgrade()
                .is_some_and(|inputs| inputs.try_send(Input::ViewRequest { ticket, view, verb }).is_ok())
        };
        Ok(self.waiting.ask(submit).await?)
    }
}
