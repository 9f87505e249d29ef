//! Tells the aggregate nodes which erasures of aggregates the views of this store have finished.
//!
//! An erasure gets its record after every view has read it. So the node notes the last record and the position of its views, and
//! waits until no version includes an erasure up to that position. Then it waits for the next rewrite of the
//! [files](crate::files). Later erasures prolong neither wait.

use super::{Shared, stored_versions};
use crate::files::OtherStores;
use cloudlysis_core::projection::keys::ViewMeta;
use cloudlysis_core::projection::{ViewState, stored_names};
use cloudlysis_core::{Halt, ReadTxn};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::erasure::ErasureError;
use cloudlysis_io_nats::erasure::aggregates::AggregateErasures;
use cloudlysis_io_nats::erasure::views::ViewReport;
use cloudlysis_io_nats::store::Rewrites;
use cloudlysis_io_nats::task;
use cloudlysis_process::erasure::Failures;
use std::sync::Weak;
use std::time::Duration;

const READ_EVERY: Duration = Duration::from_secs(1);
/// The same while the views or the files have not finished.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// `aggregate erase` waits for a process whose stores are rewritten at least this often.
const AWAITED_INTERVAL_MAX: Duration = Duration::from_secs(8);

/// The record of an erasure, and a sequence that the stream had reached after it.
#[derive(Clone, Copy, Debug)]
struct Goal {
    revision: u64,
    seq: u64,
}

/// The record of an erasure, and the rewrites that each store had requested when it had removed those rows.
#[derive(Debug)]
struct FilesGoal {
    revision: u64,
    requests: Vec<(Rewrites, u64)>,
}

#[derive(Debug)]
pub struct Reporter {
    shared: Weak<Shared>,
    erasures: AggregateErasures,
    store: String,
    process: Option<String>,
    others: Option<OtherStores>,
    goal: Option<Goal>,
    files_goal: Option<FilesGoal>,
    /// The revision of the bucket at which it was read, and what it had then.
    read_at: Option<u64>,
    reported: Option<ViewReport>,
    is_mirror: bool,
}

impl Reporter {
    /// `process` is the store with which the process is a member.
    #[must_use]
    pub fn new(
        shared: Weak<Shared>,
        broker: JetStreamClient,
        store: String,
        process: Option<String>,
        others: Option<OtherStores>,
    ) -> Self {
        Self {
            shared,
            erasures: AggregateErasures::new(broker),
            store,
            process,
            others,
            goal: None,
            files_goal: None,
            read_at: None,
            reported: None,
            is_mirror: false,
        }
    }

    /// Runs until the node has stopped.
    pub async fn run(mut self) {
        let mut failures = Failures::default();
        while self.shared.strong_count() > 0 {
            if let Some(error) = failures.error_to_log(self.update().await) {
                tracing::error!(%error, "cannot report the erasures that the views have finished; will retry");
            }

            let is_waiting = self.goal.is_some() || self.files_goal.is_some();
            task::tick(if is_waiting { LOOK_EVERY } else { READ_EVERY }).await;
        }
    }

    async fn update(&mut self) -> Result<(), ErasureError> {
        let Some(of_bucket) = self.erasures.poll_revision().await? else { return Ok(()) };
        if self.read_at != Some(of_bucket) {
            self.read_bucket().await?;
            self.read_at = Some(of_bucket);
        }
        // A mirror has a copy of the bucket, and `stream mirror` reports for it.
        if self.is_mirror {
            return Ok(());
        }

        let last = self.reported.clone().unwrap_or_default();
        let mut report = ViewReport { store: self.store.clone(), process: self.process.clone(), ..last };
        if let Some(Goal { revision, seq }) = self.goal
            && self.has_finished(seq).await
        {
            report.revision = revision;
        }

        let Some(shared) = self.shared.upgrade() else { return Ok(()) };
        let own = shared.snapshots.rewrites();
        let now = shared.now();
        drop(shared);
        self.update_files(&mut report, own);

        if self.reported.as_ref() != Some(&report) {
            report.at = now;
            self.erasures.report_views(&report).await?;
            self.goal.take_if(|goal| goal.revision == report.revision);
            self.reported = Some(report);
        }
        Ok(())
    }

    /// Reads the last report, and sets the next goal.
    async fn read_bucket(&mut self) -> Result<(), ErasureError> {
        let revision = self.erasures.last_record().await?;
        self.reported = self.erasures.view_report(&self.store).await?;
        let reported = self.reported.as_ref().map(|report| report.revision);
        self.goal.take_if(|goal| Some(goal.revision) == reported);

        if self.goal.is_none() && reported != Some(revision) {
            let events = self.erasures.events().await?;
            self.is_mirror = events.config.mirror.is_some();
            self.goal = (!self.is_mirror).then_some(Goal { revision, seq: events.state.last_seq });
        }
        Ok(())
    }

    fn update_files(&mut self, ViewReport { revision, files, .. }: &mut ViewReport, own: Rewrites) {
        let all = self.others.iter().flat_map(OtherStores::all).chain([own.clone()]);
        files.is_slow = all.into_iter().any(|store| store.interval() > AWAITED_INTERVAL_MAX);

        if self.files_goal.is_none() && files.revision != *revision {
            self.files_goal = self.files_goal_for(*revision, own);
        }
        let is_done =
            |goal: &mut FilesGoal| goal.requests.iter().all(|(store, count)| store.has_done(*count));
        if let Some(goal) = self.files_goal.take_if(is_done) {
            files.revision = goal.revision;
        }

        // A runner that has not opened its store yet keeps its earlier time.
        if let Some(others) = &self.others {
            let sagas = files.sagas.get_or_insert_default();
            for (partition, until) in others.sagas_erased_until() {
                sagas.entry(partition).and_modify(|earlier| *earlier = until.max(*earlier)).or_insert(until);
            }
        }
    }

    /// `None` while the aggregates of this process have not removed their rows.
    fn files_goal_for(&self, revision: u64, own: Rewrites) -> Option<FilesGoal> {
        let mut stores = vec![own];
        if let Some(others) = &self.others {
            stores.push(others.aggregates_at(revision)?);
        }

        let requests = stores.into_iter().map(|store| (store.clone(), store.requested()));
        Some(FilesGoal { revision, requests: requests.collect() })
    }

    async fn has_finished(&self, seq: u64) -> bool {
        let Some(shared) = self.shared.upgrade() else { return false };
        let result =
            task::blocking(move || shared.snapshots.read(|txn| has_finished(&shared, txn, seq))).await;
        matches!(result, Ok(Ok(Ok(true))))
    }
}

/// Whether the store has no rows that include an erasure up to this sequence.
fn has_finished(shared: &Shared, txn: &dyn ReadTxn, seq: u64) -> Result<bool, Halt> {
    for name in stored_names(txn, ViewMeta::State)? {
        if ViewState::read(txn, &name)? == Some(ViewState::Clearing) {
            return Ok(false);
        }
    }

    for (_, version) in stored_versions(txn)? {
        // A build has begun after the deletion, or else the deletion has waited for it.
        let is_complete = matches!(ViewState::read(txn, &version.name)?, Some(ViewState::Complete { .. }));
        // Only its binding tells a version that an erasure has passed it.
        let may_be_retired = is_complete && !shared.status(&version.name).is_bound;

        let has_deferred = version.first_deferred(txn)?.is_some_and(|first| first <= seq);
        if may_be_retired || has_deferred || version.awaits_replacement(txn, seq)? {
            return Ok(false);
        }
    }
    Ok(true)
}
