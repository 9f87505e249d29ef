//! The projection node: passes messages from JetStream to its machine, and answers queries over gRPC from snapshots.
//!
//! ```text
//! JetStream ─► machine ─ commit ─► adapter ─► Shared ◄─ lag: asks the broker every second
//!                 └─► store ─ snapshots ─► queries, live queries
//! ```

mod changes;
pub mod erasures;
pub mod errors;
pub mod lag;
mod leases;
mod live;
mod lookup;
pub mod membership;
mod observer;
mod queries;
mod responses;
mod row_rules;
mod waiters;
mod waiting;

pub use live::POLL_TIME;
pub use observer::RowObserver;
pub use queries::{Queries, TOTALS_TIME_MAX};
pub use responses::{REVISION, blocked};
pub use waiting::{WAIT_MS_MAX, wait_time};

use crate::versions::Gate;
use changes::ChangeLogs;
use cloudlysis_core::Now;
use cloudlysis_core::drain::Report;
use cloudlysis_core::projection::keys::ViewMeta;
use cloudlysis_core::projection::{
    self, Catalog, Failure, Input, Output, Progress, Projection, RowChanged, VersionRecord, VersionStatus,
};
use cloudlysis_core::runner::operate::{Operation, OperationResult, Responded};
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::wire::stream::{ConsumerName, PlatformStream};
use cloudlysis_core::{CollectTree, Halt, ReadTxn, Wall, consumer};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::consumer::{ConsumerAdapter, Report as ConsumerReport, ReportSink};
use cloudlysis_io_nats::store::{Snapshots, Usage};
use cloudlysis_process::operator::{OperatorClient, PendingRequests};
use cloudlysis_process::partition::Adapter;
use cloudlysis_process::telemetry::message_spans::UnsettledSpans;
use cloudlysis_process::telemetry::redeliveries::Redeliveries;
use cloudlysis_process::telemetry::{self, attention};
use lag::Lag;
use leases::{Missed, ReadLeases};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

/// The stream from which views are built.
const STREAM: PlatformStream = PlatformStream::AggregateEvents;
/// Deliveries leave this much of the channel to operators, whose requests do not wait.
const RESERVED_INPUTS: usize = 256;

/// What the machine, the queries and the measurement of the lag share.
#[derive(Debug)]
pub struct Shared {
    pub snapshots: Snapshots,
    clock: Clock,
    /// Zero if readiness does not depend on the lag.
    lag_ms_max: u64,
    /// Changes after every turn.
    turns: watch::Sender<()>,
    changes: ChangeLogs,
    /// Both by the names of the versions.
    statuses: watch::Sender<BTreeMap<Name, VersionStatus>>,
    lags: watch::Sender<BTreeMap<Name, Lag>>,
    leases: ReadLeases,
    /// The views that had no serving version after the last turn.
    unserved: watch::Sender<Vec<Name>>,
}

impl Shared {
    pub fn new(snapshots: Snapshots, lag_ms_max: u64, consumers_expire: bool) -> Arc<Self> {
        Arc::new(Self {
            snapshots,
            clock: Clock::default(),
            lag_ms_max,
            turns: watch::Sender::default(),
            changes: ChangeLogs::default(),
            statuses: watch::Sender::default(),
            lags: watch::Sender::default(),
            leases: ReadLeases::new(consumers_expire),
            unserved: watch::Sender::default(),
        })
    }

    pub(crate) fn now(&self) -> Wall {
        self.clock.now().wall
    }

    fn lease(&self, version: &Name) -> Option<Missed> {
        self.leases.held(version, self.clock.now())
    }

    /// Returns a test for the next snapshot: whether a version has applied all finished erasures in a tenant.
    pub(crate) fn erasure_test(self: &Arc<Self>) -> impl Fn(&Name, &TenantId) -> bool + use<> {
        let shared = Arc::clone(self);
        let now = self.clock.now();
        move |version, tenant| {
            shared
                .leases
                .held(version, now)
                .is_some_and(|missed| missed.up_to.is_none() && !missed.tenants.has(tenant))
        }
    }

    pub(crate) fn status(&self, version: &Name) -> VersionStatus {
        self.statuses.borrow().get(version).cloned().unwrap_or_default()
    }

    /// The durable consumers of all versions.
    pub fn consumers(&self) -> Vec<ConsumerName> {
        self.statuses.borrow().values().filter_map(|status| status.consumer.clone()).collect()
    }

    /// A sequence up to which a version has all its events, as far as the broker has said. `None` unless its consumer is bound.
    pub fn complete_up_to(&self, version: &Name) -> Option<u64> {
        self.status(version).is_bound.then(|| self.lag(version).map_or(0, |lag| lag.complete_up_to))
    }

    pub(crate) fn lag(&self, version: &Name) -> Option<Lag> {
        self.lags.borrow().get(version).copied()
    }
}

/// Every version, with its view.
pub(crate) fn stored_versions(txn: &dyn ReadTxn) -> Result<Vec<(Name, VersionRecord)>, Halt> {
    let mut all = Vec::new();
    for view in projection::stored_names(txn, ViewMeta::Catalog)? {
        let catalog = Catalog::read(txn, &view)?.unwrap_or_default();
        all.extend(catalog.versions.into_iter().map(|version| (view.clone(), version)));
    }
    Ok(all)
}

/// The same with the replacements. Each of these has a consumer.
fn stored_readers(txn: &dyn ReadTxn) -> Result<Vec<(Name, VersionRecord)>, Halt> {
    let mut all = stored_versions(txn)?;
    let of_version =
        |(view, version): &(Name, VersionRecord)| Some((view.clone(), version.of_replacement()?));
    all.extend(Vec::from_iter(all.iter().filter_map(of_version)));
    Ok(all)
}

/// Sends the reports of a view's consumer to the partition as inputs.
#[derive(Clone, Debug)]
struct ViewSink {
    view: Name,
    inputs: mpsc::WeakSender<Input>,
    unsettled: UnsettledSpans,
    redeliveries: Redeliveries,
    gate: Gate,
}

impl ReportSink for ViewSink {
    /// Waits while only the reserved part of the channel is free. Returns false if the partition has ended.
    async fn report(&self, report: ConsumerReport) -> bool {
        let view = self.view.clone();
        let input = match report {
            ConsumerReport::Delivered(delivery) => {
                if !self.gate.wait_for(&delivery.headers).await {
                    return false;
                }
                self.unsettled.delivered("projection", Some(&view), STREAM, &delivery);
                self.redeliveries.delivered(delivery.stream_seq);
                Input::Delivered { view, delivery }
            }
            ConsumerReport::Retired => {
                tracing::warn!(%view, "the view is built again, because this node was retired while it was away");
                Input::EventsMissed { view }
            }
            ConsumerReport::Input(input) => Input::Consumer { view, input },
        };

        let Some(inputs) = self.inputs.upgrade() else { return false };
        while inputs.capacity() < RESERVED_INPUTS && !inputs.is_closed() {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
        inputs.send(input).await.is_ok()
    }
}

/// Performs the outputs of a projection node.
#[derive(Debug)]
pub struct ProjectionAdapter {
    broker: JetStreamClient,
    inputs: mpsc::WeakSender<Input>,
    runtime: Handle,
    shared: Arc<Shared>,
    consumers: BTreeMap<Name, Consumer>,
    /// They outlive the consumers, which a failed commit replaces.
    redeliveries: BTreeMap<Name, Redeliveries>,
    /// The changes of this turn.
    changes: Vec<RowChanged>,
    observer: Option<Arc<dyn RowObserver>>,
    waiting: PendingRequests,
    waiting_for_views: PendingRequests<u32>,
    drained: Option<Report>,
    gate: Gate,
}

#[derive(Debug)]
struct Consumer {
    adapter: ConsumerAdapter<ViewSink>,
    unsettled: UnsettledSpans,
}

impl ProjectionAdapter {
    /// Creates an adapter that sends its results to `inputs`.
    pub fn new(
        broker: JetStreamClient,
        inputs: &mpsc::Sender<Input>,
        runtime: Handle,
        shared: Arc<Shared>,
        observer: Option<Arc<dyn RowObserver>>,
        gate: Gate,
    ) -> Self {
        Self {
            broker,
            inputs: inputs.downgrade(),
            runtime,
            shared,
            consumers: BTreeMap::new(),
            redeliveries: BTreeMap::new(),
            changes: Vec::new(),
            observer,
            waiting: PendingRequests::default(),
            waiting_for_views: PendingRequests::default(),
            drained: None,
            gate,
        }
    }

    /// The access of operators to the versions of the views.
    pub fn views(&self) -> ViewsHandle {
        ViewsHandle {
            shared: Arc::clone(&self.shared),
            inputs: self.inputs.clone(),
            waiting: self.waiting_for_views.clone(),
        }
    }

    /// The access of operators to the dead letters of the views.
    pub fn operator(&self) -> OperatorClient {
        OperatorClient::for_projection(self.inputs.clone(), self.waiting.clone())
    }

    /// Passes a request to the consumer of a view, which is created at its first use.
    fn perform_on_consumer(&mut self, view: Name, output: consumer::Output) {
        let consumer = self.consumers.entry(view.clone()).or_insert_with(|| {
            let unsettled = UnsettledSpans::default();
            let redeliveries =
                self.redeliveries.entry(view.clone()).or_insert_with(Redeliveries::of_view).clone();
            let sink = ViewSink {
                view,
                redeliveries,
                inputs: self.inputs.clone(),
                unsettled: unsettled.clone(),
                gate: self.gate.clone(),
            };
            let adapter = ConsumerAdapter::new(self.broker.clone(), sink, self.runtime.clone());
            Consumer { adapter, unsettled }
        });

        consumer.unsettled.output_requested(&output);
        consumer.adapter.perform(output);
    }
}

impl Adapter<Projection> for ProjectionAdapter {
    const TURN_INPUTS_MAX: usize = 4_096;

    fn committed(&mut self, machine: &Projection, outputs: Vec<Output>) {
        // Another version may serve now, and live queries must notice that.
        let changes_status =
            |output: &Output| matches!(output, Output::Progressed { .. } | Output::ViewResponded(_));
        if outputs.iter().any(changes_status) {
            self.shared.statuses.send_replace(machine.statuses().collect_tree());
            self.shared.changes.wake_all();
        }

        let unserved = machine.views().filter(|(_, responses)| !responses);
        self.shared.unserved.send_replace(unserved.map(|(view, _)| view.clone()).collect());

        if let Some(observer) = &self.observer {
            observer.committed(machine, &outputs);
        }
        for output in outputs {
            self.perform(output);
        }

        self.shared.changes.append(self.changes.drain(..));

        // Wakes the queries that wait for a position.
        self.shared.turns.send_replace(());
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Consumer { view, output } => self.perform_on_consumer(view, output),
            Output::RowChanged(change) => self.changes.push(change),
            Output::ViewResponded(reply) => self.waiting_for_views.reply(reply.ticket, reply.response),
            Output::KeyBlocked(blocked) => attention::dead_letter("projection", &blocked),
            Output::Responded(responded) => {
                let projection::redrive::OperatorReply { ticket, operation, response } = *responded;
                let operation = Operation::DeadLetters(operation);
                let response = response.map(OperationResult::DeadLetters);
                self.waiting.responded(Responded { ticket, operation, response });
            }
            Output::Progressed { view, progress } => {
                log_progress(&view, &progress);
                match progress {
                    Progress::Building { .. } => self.shared.leases.grant(&view, self.shared.clock.now()),
                    Progress::Removed => {
                        // A later replacement gets the same name.
                        self.shared.changes.remove_version(&view);
                        self.shared.lags.send_modify(|lags| _ = lags.remove(&view));
                        self.shared.leases.remove(&view);
                        self.consumers.remove(&view);
                        self.redeliveries.remove(&view);
                    }
                    // Deleted rows are in no log of changes, so live queries must read their rows again.
                    Progress::RebuildingTenant | Progress::RebuiltTenant => {
                        self.changes.clear();
                        self.shared.changes.clear();
                    }
                    Progress::Failed(_) | Progress::Complete | Progress::Promoted | Progress::Replaced => {}
                }
            }
            Output::Drained(report) => self.drained = Some(report),
        }
    }

    fn is_request(input: &Input) -> bool {
        matches!(input, Input::OperatorRequest { .. } | Input::ViewRequest { .. })
    }

    fn recovered(&mut self, has_responded_to_all: bool) {
        self.consumers.clear();
        // The changes of a commit with an unknown outcome are missing, and an erased tenant must leave no rows.
        self.shared.changes.clear();
        self.shared.unserved.send_modify(Vec::clear);
        if let Some(observer) = &self.observer {
            observer.recovered();
        }
        self.shared.statuses.send_modify(|all| all.values_mut().for_each(|status| status.is_bound = false));
        if !has_responded_to_all {
            self.waiting.drop_all();
            self.waiting_for_views.drop_all();
        }
    }

    fn observe(&self, machine: &Projection, _: Now, _: Usage) {
        let dead_letters = machine.dead_letters();
        telemetry::dead_letters("projection", dead_letters.message_count(), dead_letters.keys());
        telemetry::deferred("projection", machine.fairness());
        machine.views().for_each(|(view, responses)| telemetry::views::complete(view, responses));

        self.shared.statuses.send_replace(machine.statuses().collect_tree());
        self.shared.changes.remove_unused();
    }

    fn not_ready(&self, machine: &Projection) -> Vec<String> {
        let mut reasons = machine.not_ready();
        for (view, version) in machine.serving() {
            let is_bound = || machine.statuses().any(|(name, status)| name == *version && status.is_bound);
            if self.shared.lease(version).is_none() && is_bound() {
                reasons
                    .push(format!("view {view}: it reads the events that came while the process was away"));
            }
        }

        // The lag matters only if it has a limit, and if the node is ready otherwise.
        let ms_max = self.shared.lag_ms_max;
        if ms_max == 0 || !reasons.is_empty() {
            return reasons;
        }

        let lags = self.shared.lags.borrow();
        for (view, version) in machine.serving() {
            // Before the first measurement every view is late. Later, a version without one was promoted a moment ago.
            let is_late = lags.get(version).map_or(lags.is_empty(), |lag| lag.ms() > ms_max);
            if is_late {
                reasons.push(format!("view {view}: its lag is unknown or above `ready.lag_ms_max`"));
            }
        }
        reasons
    }

    fn catching_up(&self, machine: &Projection) -> Vec<String> {
        machine.unfinished()
    }

    fn stopped(deadline_ms: u64) -> Input {
        Input::Stopped { deadline_ms }
    }

    fn is_idle(&self, _: &Projection) -> bool {
        true
    }

    fn drained(&mut self) -> Option<Report> {
        self.drained.take()
    }
}

fn log_progress(version: &Name, progress: &Progress) {
    let view = version.as_str();
    match progress {
        Progress::Failed(Failure::EventsLost { first_seq }) => tracing::error!(
            view,
            first_seq,
            "cannot build the view: the first events are no longer in the stream, so rows would be missing. Restore the \
             stream, or use `view rebuild --from-seq` to build the view without these events"
        ),
        Progress::Failed(Failure::DeadLetters) => {
            tracing::error!(
                view,
                "a version of the view has stopped because of its dead letters: correct the manifest, or use `view drop`"
            );
        }
        Progress::Building { until, missing: 0 } => tracing::info!(view, until, "building the view"),
        Progress::Building { until, missing } => tracing::warn!(
            view,
            until,
            missing,
            "building the view from the remaining events: changes from the missing events will not be in its rows"
        ),
        Progress::Complete => tracing::info!(view, "the view is complete"),
        Progress::Promoted => tracing::info!(view, "this version of the view now serves queries"),
        Progress::Replaced => tracing::info!(view, "the view was built again without the erased events"),
        Progress::RebuildingTenant => tracing::info!(view, "rebuilding the rows of a tenant"),
        Progress::RebuiltTenant => tracing::info!(view, "the rows of the tenant are complete"),
        Progress::Removed => {
            tracing::info!(view, "a version of a view was removed, with its rows and its consumer")
        }
    }
}

/// What the operations on views need of a running projection node.
#[derive(Clone, Debug)]
pub struct ViewsHandle {
    pub(crate) shared: Arc<Shared>,
    pub(crate) inputs: mpsc::WeakSender<Input>,
    pub(crate) waiting: PendingRequests<u32>,
}
