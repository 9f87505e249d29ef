//! The projection node: passes messages from JetStream to its machine, and answers queries over gRPC from snapshots.

mod row_rules;

use crate::admin::forwarded::log_call;
use crate::admin::operator::{OperatorClient, PendingRequests};
use crate::partition::Edge;
use crate::proto::query::query_service_server::QueryService;
use crate::proto::query::{self as wire, GetRequest, GetResponse, ListRequest, ListResponse};
use crate::telemetry::message_spans::UnsettledSpans;
use crate::telemetry::{self, attention};
use cloudlysis_core::access::RowRules;
use cloudlysis_core::drain::Report;
use cloudlysis_core::erasure::{Erased, TENANT_ERASED};
use cloudlysis_core::manifest::App;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::projection::rebuild::Progress;
use cloudlysis_core::projection::{self, Effect, Input, Projection};
use cloudlysis_core::query::{self, LIMIT_DEFAULT, LIMIT_MAX};
use cloudlysis_core::runner::operate::{Answered, Operation, OperationResult};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Halt, ReadTxn};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::consumer::{ConsumerEdge, Report as ConsumerReport, ReportSink};
use cloudlysis_io_nats::store::{Snapshots, Statistics};
use row_rules::{CompiledRules, Cursors};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

/// The stream from which views are built.
const STREAM: PlatformStream = PlatformStream::AggregateEvents;
/// Pages that are read at the same time. Each one takes a thread, and one of the store's 126 readers.
const PAGES_AT_ONCE_MAX: usize = 16;
/// Metadata that marks the response "this view does not have all its rows yet". Without it, the gateway would assume that
/// the node is not available.
const INCOMPLETE: &str = "cloudlysis-view-incomplete";

/// Sends the reports of a view's consumer to the partition as inputs.
#[derive(Clone, Debug)]
struct ViewSink {
    view: Name,
    inputs: mpsc::WeakSender<Input>,
    unsettled: UnsettledSpans,
}

impl ReportSink for ViewSink {
    async fn report(&self, report: ConsumerReport) -> bool {
        let view = self.view.clone();
        let input = match report {
            ConsumerReport::Delivered(delivery) => {
                self.unsettled.delivered("projection", Some(&view), STREAM, &delivery);
                Input::Delivered { view, delivery }
            }
            ConsumerReport::Input(input) => Input::Consumer { view, input },
        };
        match self.inputs.upgrade() {
            Some(inputs) => inputs.send(input).await.is_ok(),
            None => false,
        }
    }
}

/// Performs the effects of a projection node.
#[derive(Debug)]
pub struct ProjectionEdge {
    broker: JetStreamClient,
    inputs: mpsc::WeakSender<Input>,
    runtime: Handle,
    consumers: BTreeMap<Name, (ConsumerEdge<ViewSink>, UnsettledSpans)>,
    waiting: PendingRequests,
    drained: Option<Report>,
}

impl ProjectionEdge {
    /// Creates an edge that sends its results to `inputs`.
    #[must_use]
    pub fn new(broker: JetStreamClient, inputs: &mpsc::Sender<Input>, runtime: Handle) -> Self {
        let (consumers, waiting) = (BTreeMap::new(), PendingRequests::default());
        Self { broker, inputs: inputs.downgrade(), runtime, consumers, waiting, drained: None }
    }

    /// The access of operators to the dead letters of the views.
    pub(crate) fn operator(&self) -> OperatorClient {
        OperatorClient::for_projection(self.inputs.clone(), self.waiting.clone())
    }
}

impl Edge<Projection> for ProjectionEdge {
    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Consumer { view, effect } => {
                let (consumer, unsettled) = self.consumers.entry(view.clone()).or_insert_with(|| {
                    let unsettled = UnsettledSpans::default();
                    let sink = ViewSink { view, inputs: self.inputs.clone(), unsettled: unsettled.clone() };
                    (ConsumerEdge::new(self.broker.clone(), sink, self.runtime.clone()), unsettled)
                });
                unsettled.effect_requested(&effect);
                attention::message_terminated("projection", &effect);
                consumer.perform(effect);
            }
            Effect::KeyBlocked(blocked) => attention::dead_letter("projection", &blocked),
            Effect::Answered(answered) => {
                let projection::redrive::OperatorReply { ticket, operation, answer } = *answered;
                let (operation, answer) =
                    (Operation::DeadLetters(operation), answer.map(OperationResult::DeadLetters));
                self.waiting.answered(Answered { ticket, operation, answer });
            }
            Effect::Progressed { view, progress } => {
                log_progress(&view, &progress);
                if progress == Progress::Removed {
                    self.consumers.remove(&view);
                }
            }
            Effect::Drained(report) => self.drained = Some(report),
        }
    }

    fn is_request(input: &Input) -> bool {
        matches!(input, Input::OperatorRequest { .. })
    }

    fn recovered(&mut self, has_answered_all: bool) {
        self.consumers.clear();
        if !has_answered_all {
            self.waiting.drop_all();
        }
    }

    fn observe(&self, machine: &Projection, store: &Statistics) {
        let (used, size) = store.usage();
        telemetry::storage("projection", used, size);
        let dead_letters = machine.dead_letters();
        telemetry::dead_letters("projection", dead_letters.message_count(), dead_letters.keys());
        telemetry::deferred("projection", machine.fairness());
        for (view, consumer) in machine.consumers() {
            telemetry::view(view.as_str(), machine.is_complete(view));
            telemetry::consumer(
                "projection",
                consumer.name().as_str(),
                consumer.pending(),
                consumer.checkpoint().seq,
            );
        }
    }

    fn not_ready(&self, machine: &Projection) -> Vec<String> {
        machine.not_ready()
    }

    fn catching_up(&self, machine: &Projection) -> Vec<String> {
        machine.incomplete_views().into_iter().map(|(view, why)| format!("view {view}: {why}")).collect()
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

/// Logs the progress of a view that is being built or removed.
fn log_progress(view: &Name, progress: &Progress) {
    let view = view.as_str();
    match progress {
        Progress::Changed => {
            tracing::warn!(
                view,
                "the view will be rebuilt from the first event, because its definition has changed"
            );
        }
        Progress::Refused { first_seq } => tracing::error!(
            view,
            first_seq,
            "cannot build the view: the first events are no longer in the stream, so rows would be missing. Restore the \
             stream, or undo the change of the definition, or start with --adopt to build the view without these events"
        ),
        Progress::Building { until, missing: 0 } => {
            tracing::info!(view, until, "building the view from the first event");
        }
        Progress::Building { until, missing } => tracing::warn!(
            view,
            until,
            missing,
            "building the view from the remaining events: changes from the missing events will not be in its rows"
        ),
        Progress::Complete => tracing::info!(view, "the view is complete and answers queries"),
        Progress::Removed => {
            tracing::info!(view, "the view is no longer defined: its rows and its consumer were removed");
        }
    }
}

/// The gRPC service for queries.
#[derive(Clone, Debug)]
pub struct Queries {
    /// The application, which a reload can change.
    app: watch::Receiver<Arc<App>>,
    tenants: watch::Receiver<Tenants>,
    erased: watch::Receiver<Erased>,
    snapshots: Snapshots,
    rules: Arc<CompiledRules>,
    cursors: Arc<Cursors>,
    pages: Arc<Semaphore>,
}

impl Queries {
    /// Creates the service for the views of this application, and for these tenants.
    #[must_use]
    pub fn new(
        app: watch::Receiver<Arc<App>>,
        tenants: watch::Receiver<Tenants>,
        erased: watch::Receiver<Erased>,
        snapshots: Snapshots,
    ) -> Self {
        Self {
            app,
            tenants,
            erased,
            snapshots,
            rules: Arc::default(),
            cursors: Arc::new(Cursors::new()),
            pages: Arc::new(Semaphore::new(PAGES_AT_ONCE_MAX)),
        }
    }

    /// Parses the tenant and the view of a query, and returns them with the hash of the view's definition.
    fn scope(&self, tenant: &str, view: &str) -> Result<(TenantId, Name, String), Status> {
        let tenant = TenantId::parse(tenant).map_err(|error| invalid("tenant_id", &error))?;
        let view = Name::parse(view).map_err(|error| invalid("view", &error))?;
        let hash = self.app.borrow().projections.get(&view).map(|definition| definition.hash.clone());
        let Some(hash) = hash else {
            return Err(Status::not_found(format!("there is no view `{view}`")));
        };
        if self.erased.borrow().has(&tenant) {
            return Err(Status::not_found(TENANT_ERASED));
        }
        // After this response the gateway asks the nodes of other partitions.
        if !self.tenants.borrow().has(&tenant) {
            return Err(Status::failed_precondition("the tenant is not in this partition"));
        }
        Ok((tenant, view, hash))
    }
}

/// Reads a view from a snapshot. Returns `None` if the view does not have all its rows yet.
fn read_if_complete<T>(
    rows: &dyn ReadTxn,
    (tenant, view, hash): (&TenantId, &Name, &str),
    read: impl FnOnce() -> Result<T, Halt>,
) -> Result<Option<T>, Halt> {
    if projection::is_complete_for(rows, tenant, view, hash)? { read().map(Some) } else { Ok(None) }
}

fn incomplete(view: &Name) -> Status {
    let mut status = Status::unavailable(format!(
        "view `{view}` is being built and does not have all its rows yet; `/ready` of the projection node shows the progress"
    ));
    status.metadata_mut().insert(INCOMPLETE, MetadataValue::from_static("1"));
    status
}

/// Whether a response says that a view does not have all its rows yet.
pub(crate) fn is_incomplete(status: &Status) -> bool {
    status.metadata().contains_key(INCOMPLETE)
}

fn invalid(field: &str, error: &dyn Display) -> Status {
    Status::invalid_argument(format!("{field}: {error}"))
}

fn unavailable(error: &dyn Display) -> Status {
    tracing::error!(%error, "a query failed: cannot read the store");
    Status::unavailable("the store cannot be read")
}

fn row(row: query::Row) -> wire::Row {
    let value = serde_json::to_vec(&row.value).expect("JSON values serialise");
    wire::Row { id: row.id.to_string(), seq: row.seq, value }
}

impl Queries {
    pub(crate) fn row(&self, GetRequest { tenant_id, view, id }: &GetRequest) -> Result<GetResponse, Status> {
        let (tenant, view, hash) = self.scope(tenant_id, view)?;
        let id = EntityId::parse(id).map_err(|error| invalid("id", &error))?;
        let found = self
            .snapshots
            .read(|rows| {
                read_if_complete(rows, (&tenant, &view, &hash), || {
                    Ok((query::get(rows, &tenant, &view, &id)?, query::version(rows, &tenant, &view, &id)?))
                })
            })
            .map_err(|fault| unavailable(&fault))?
            .map_err(|halt| unavailable(&halt))?
            .ok_or_else(|| incomplete(&view))?;
        let (found, version) = found;
        Ok(GetResponse { version: version.filter(|_| found.is_some()), row: found.map(row) })
    }

    fn page(
        &self,
        ListRequest { tenant_id, view, after, limit, row_rules }: ListRequest,
    ) -> Result<ListResponse, Status> {
        let (tenant, view, hash) = self.scope(&tenant_id, &view)?;
        let scope = format!("{tenant}:{view}");
        let (known, position) = self.cursors.open(&scope, &after);
        let after = (!position.is_empty())
            .then(|| EntityId::parse(&position))
            .transpose()
            .map_err(|error| invalid("after", &error))?;
        let limit = match usize::try_from(limit).unwrap_or(usize::MAX) {
            0 => LIMIT_DEFAULT,
            limit if limit <= LIMIT_MAX => limit,
            limit => return Err(invalid("limit", &format!("{limit} is more than {LIMIT_MAX}"))),
        };
        let rules = row_rules
            .map(|rules| {
                self.rules.compile(&rules).ok_or_else(|| Status::internal("the row rules cannot be read"))
            })
            .transpose()?;
        let rules = rules.as_ref().map(|(rules, caller, claims)| RowRules {
            rules,
            caller,
            claims,
            tenant: tenant_id.into(),
        });
        let list =
            |rows: &dyn ReadTxn| query::list(rows, &tenant, &view, after.as_ref(), limit, rules.as_ref());
        let page = self
            .snapshots
            .read(|rows| read_if_complete(rows, (&tenant, &view, &hash), || list(rows)))
            .map_err(|fault| unavailable(&fault))?
            .map_err(|halt| unavailable(&halt))?
            .ok_or_else(|| incomplete(&view))?;
        let known = page.rows.last().map_or(known, |row| row.id.as_str());
        let next = page.next.map(|next| self.cursors.seal(&scope, known, next.as_str())).unwrap_or_default();
        Ok(ListResponse {
            rows: page.rows.into_iter().map(row).collect(),
            next,
            row_rules_applied: rules.is_some(),
        })
    }
}

#[tonic::async_trait]
impl QueryService for Queries {
    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        log_call("Get", request.metadata().as_ref());
        self.row(request.get_ref()).map(Response::new)
    }

    async fn list(&self, request: Request<ListRequest>) -> Result<Response<ListResponse>, Status> {
        log_call("List", request.metadata().as_ref());
        let (queries, request) = (self.clone(), request.into_inner());
        let permit = Arc::clone(&self.pages).acquire_owned().await;
        // A page can have megabytes, so it is not read on a thread of the runtime.
        let page = tokio::task::spawn_blocking(move || (queries.page(request), permit)).await;
        page.map_err(|error| unavailable(&error))?.0.map(Response::new)
    }
}
