//! The gRPC service for queries: checks a request, waits for its position, and reads a snapshot.

use super::Shared;
use super::errors::{DECLINED, invalid, of_query, unreadable};
use super::lookup::Lookups;
use super::row_rules::{CallerRules, CompiledRules, Cursors};
use super::waiting::Freshness;
use cloudlysis_core::erasure::{Erased, TENANT_ERASED};
use cloudlysis_core::manifest::App;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::query::{
    COUNT_MAX, GROUPS_MAX, Include, LIMIT_DEFAULT, LIMIT_MAX, Page, Query, QueryError, Search, Totals, View,
};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_core::{Now, ReadTxn};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_io_nats::task;
use cloudlysis_process::context::log_call;
use cloudlysis_process::limits::Limits;
use cloudlysis_process::settings::Tenancy;
use cloudlysis_process::status;
use cloudlysis_proto::query::query_service_server::QueryService;
use cloudlysis_proto::query::{
    self as wire, GetRequest, GetResponse, ListRequest, ListResponse, WatchRequest, WatchResponse,
};
use std::cell::OnceCell;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};
use tonic::{Request, Response, Status};

/// Pages that are read at the same time. Each one takes a thread, and one of the store's 126 readers.
const PAGES_AT_ONCE_MAX: usize = 16;
/// The same for live queries.
const LIVE_PAGES_AT_ONCE_MAX: usize = 2;
/// After this time a page or a count ends early.
const SEARCH_TIME_MAX: Duration = Duration::from_millis(100);
/// After this time totals fail. Their snapshot keeps the store from reusing its pages.
pub const TOTALS_TIME_MAX: Duration = Duration::from_secs(5);
/// Totals that need more than the time of a page, and are added up at the same time.
const LARGE_TOTALS_AT_ONCE_MAX: usize = 2;
/// Queries that wait for a position at the same time; the same number of live queries can wait.
const WAITING_MAX: u64 = 16_384;

#[derive(Clone, Debug)]
pub struct Queries(pub(super) Arc<Service>);

#[derive(Debug)]
pub(super) struct Service {
    /// The application, which a reload can change.
    pub(super) app: watch::Receiver<Arc<App>>,
    tenants: watch::Receiver<Tenants>,
    erased: watch::Receiver<Erased>,
    tenancy: Tenancy,
    pub(super) status: watch::Receiver<status::Status>,
    pub(super) shared: Arc<Shared>,
    pub(super) waiting: Limits,
    pub(super) lookups: Lookups,
    rules: CompiledRules,
    cursors: Cursors,
    pages: Arc<Semaphore>,
    large_totals: Arc<Semaphore>,
    pub(super) live_pages: Arc<Semaphore>,
}

/// A query for an existing view and a tenant of this partition.
#[derive(Debug)]
pub(super) struct ParsedQuery {
    snapshots: Snapshots,
    pub(super) tenant: TenantId,
    pub(super) view: Name,
    query: Query,
    pub(super) rules: Option<CallerRules>,
    /// Each with the query for its own view.
    pub(super) includes: Vec<(Include, Self)>,
}

impl ParsedQuery {
    /// What the cursors of this query are bound to: its tenant and its view.
    fn scope(&self) -> String {
        format!("{}:{}", self.tenant, self.view)
    }
}

impl Service {
    /// Checks the tenant and the view of a request, and parses its arguments. An empty argument is absent.
    pub(super) fn parse(
        &self,
        tenant: &str,
        view: &str,
        [filter, sort, fields]: [&str; 3],
        rules: Option<wire::RowRules>,
    ) -> Result<ParsedQuery, Status> {
        let tenant = TenantId::of_name(tenant).map_err(|error| invalid("tenant_id", error))?;
        self.tenancy.check(&tenant).map_err(|error| invalid("tenant_id", error))?;
        let view = Name::parse(view).map_err(|error| invalid("view", error))?;

        if !self.app.borrow().projections.contains_key(&view) {
            return Err(Status::not_found(format!("there is no view `{view}`")));
        }
        if self.erased.borrow().has(&tenant) {
            return Err(Status::not_found(TENANT_ERASED));
        }
        // After this response the gateway asks the nodes of other partitions.
        if !self.tenants.borrow().has(&tenant) {
            return Err(Status::failed_precondition("the tenant is not in this partition"));
        }

        let query = Query::parse(filter, sort, fields).map_err(of_query)?;
        let compile =
            |rules| self.rules.compile(rules).ok_or_else(|| Status::internal("the row rules cannot be read"));
        let rules = rules.as_ref().map(compile).transpose()?;
        Ok(ParsedQuery {
            tenant,
            view,
            query,
            rules,
            includes: Vec::new(),
            snapshots: self.shared.snapshots.clone(),
        })
    }

    /// Adds the references that a query follows. `allowed` is empty if no gateway is between the caller and this node.
    fn add_includes(
        &self,
        parsed: &mut ParsedQuery,
        text: &str,
        allowed: &[wire::IncludedView],
    ) -> Result<(), Status> {
        if text.is_empty() {
            return Ok(());
        }

        let other_manifests =
            || DECLINED.status("the gateway and the projection node have different references");
        let definition =
            self.app.borrow().projections.get(&parsed.view).cloned().ok_or_else(other_manifests)?;
        for include in Include::parse_all(text, &definition).map_err(of_query)? {
            let rules = match allowed.iter().find(|other| other.view == include.view.as_str()) {
                Some(other) => other.row_rules.clone(),
                None if allowed.is_empty() && parsed.rules.is_none() => None,
                None => return Err(other_manifests()),
            };
            let own = self.parse(parsed.tenant.in_requests(), include.view.as_str(), ["", "", ""], rules)?;
            parsed.includes.push((include, own));
        }
        Ok(())
    }

    /// Like [`Self::wait_until_fresh`], also for the included views.
    async fn wait_for_all(&self, parsed: &ParsedQuery, freshness: Freshness<'_>) -> Result<bool, Status> {
        let own = self.wait_until_fresh(parsed, freshness);
        if parsed.includes.is_empty() {
            return own.await;
        }

        let of_others = Freshness { routing: None, ..freshness };
        let others = parsed.includes.iter().map(|(_, other)| self.wait_until_fresh(other, of_others));
        let all = Vec::from_iter([own].into_iter().chain(others));
        Ok(futures_util::future::try_join_all(all).await?.contains(&true))
    }

    /// Reads the serving version from a new snapshot.
    pub(super) fn read<T>(
        &self,
        request: &ParsedQuery,
        read: impl FnOnce(&dyn ReadTxn, &View) -> Result<T, QueryError>,
    ) -> Result<T, Status> {
        let ParsedQuery { tenant, view, .. } = request;
        let incomplete = || of_query(QueryError::BeingBuilt { view: view.clone() });
        if self.is_being_built(request) {
            return Err(incomplete());
        }

        let began_at = self.shared.clock.now();
        let result = request.snapshots.read_for_query(|txn| {
            let opened = View::open(txn, tenant, view).map_err(unreadable)?.ok_or_else(incomplete)?;
            self.check_lease(txn, &opened, began_at)?;
            for (_, included) in &request.includes {
                if let Some(other) = View::open(txn, tenant, &included.view).map_err(unreadable)? {
                    self.check_lease(txn, &other, began_at)?;
                }
            }

            read(txn, &opened).map_err(of_query)
        });
        result.map_err(unreadable)?
    }

    fn check_lease(&self, txn: &dyn ReadTxn, view: &View, began_at: Now) -> Result<(), Status> {
        let name = &view.name;
        let Some(missed) = self.shared.leases.held(&view.version.name, began_at) else {
            return Err(
                DECLINED.status(format!("view `{name}` must first read the events that it may have missed"))
            );
        };

        if missed.tenants.has(&view.tenant) {
            return Err(Status::not_found(TENANT_ERASED));
        }
        if let Some(up_to) = missed.up_to
            && view.may_lack_erasure(txn, up_to).map_err(unreadable)?
        {
            let problem = format!(
                "view `{name}` must first apply the erasures that it may have missed: see `view ls` and `dlq ls`"
            );
            return Err(DECLINED.status(problem));
        }
        Ok(())
    }

    /// Whether the view has no serving version yet. This needs no checkpoint, so clients that retry do not slow the build down.
    fn is_being_built(&self, ParsedQuery { tenant, view, .. }: &ParsedQuery) -> bool {
        if !self.shared.unserved.borrow().contains(view) {
            return false;
        }

        // The store can show a turn a moment before the adapter has seen it.
        let stored = self.shared.snapshots.read_last_checkpoint(|txn| View::open(txn, tenant, view));
        matches!(stored, Ok(Ok(None)))
    }

    /// Prepares a search on a new snapshot, with the row rules and the time limit, and passes it to `read`.
    pub(super) fn search<T>(
        &self,
        request: &ParsedQuery,
        read: impl FnOnce(&Search<'_>) -> Result<T, QueryError>,
    ) -> Result<T, Status> {
        let rules = request.rules.as_ref().map(|rules| rules.in_tenant(&request.tenant));
        let started = Instant::now();
        let now = self.shared.now();
        let is_late = &|| started.elapsed() > SEARCH_TIME_MAX;
        self.read(request, |txn, view| {
            let query = request.query.typed(txn, view)?;
            read(&Search { txn, view, query: &query, rules: rules.as_ref(), now, is_late })
        })
    }

    /// Reads a page. Its cursor shows nothing that the caller may not know.
    pub(super) fn page(
        &self,
        request: &ParsedQuery,
        search: &Search<'_>,
        after: &str,
        limit: usize,
    ) -> Result<Page, QueryError> {
        let (known, position) = self.cursors.open(&request.scope(), after);
        let mut page = search.page(&position, limit)?;
        if search.rules.is_some() {
            // The caller knows the last row that it gets. After an empty page it knows no more than before.
            let known = if page.rows.is_empty() { known } else { &page.last };
            page.next = page.next.map(|next| self.cursors.seal(&request.scope(), known, &next));
        }
        Ok(page)
    }

    /// Like [`Self::list`], if that is faster than moving the work to another thread.
    fn list_if_quick(
        &self,
        parsed: &ParsedQuery,
        request: &ListRequest,
        stale: bool,
    ) -> Result<Option<ListResponse>, Status> {
        let is_small =
            request.limit as usize <= LIMIT_DEFAULT && request.count == 0 && parsed.includes.is_empty();
        if !is_small || parsed.rules.is_some() || self.shared.snapshots.needs_checkpoint() {
            return Ok(None);
        }
        let Ok(_permit) = self.pages.try_acquire() else { return Ok(None) };

        self.search(parsed, |search| {
            let is_quick = search.only_copies_rows(&request.after);
            is_quick.then(|| self.list(search, parsed, request, stale)).transpose()
        })
    }
}

impl Queries {
    pub fn new(
        app: watch::Receiver<Arc<App>>,
        tenants: watch::Receiver<Tenants>,
        erased: watch::Receiver<Erased>,
        status: watch::Receiver<status::Status>,
        shared: Arc<Shared>,
        broker: JetStreamClient,
        tenancy: Tenancy,
    ) -> Self {
        let pages = Arc::new(Semaphore::new(PAGES_AT_ONCE_MAX));
        let live_pages = Arc::new(Semaphore::new(LIVE_PAGES_AT_ONCE_MAX));
        Self(Arc::new(Service {
            app,
            tenants,
            erased,
            tenancy,
            status,
            shared,
            // The zeros turn the rate limits off. Only the number of waiting queries is limited.
            waiting: Limits::new(0, 0, WAITING_MAX),
            lookups: Lookups::new(broker),
            rules: CompiledRules::default(),
            cursors: Cursors::new(),
            pages,
            large_totals: Arc::new(Semaphore::new(LARGE_TOTALS_AT_ONCE_MAX)),
            live_pages,
        }))
    }

    /// The store and the state of the views.
    pub fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.0.shared)
    }

    /// The erased tenants. The store may still have some of their rows.
    pub fn erased(&self) -> watch::Receiver<Erased> {
        self.0.erased.clone()
    }

    /// See [`admit`](crate::versions::admit).
    pub(crate) async fn admit(&self, caller: Option<u32>) -> Result<(), Status> {
        crate::versions::admit(&self.0.app, caller).await
    }

    /// Reads one row, after waiting for the position that the request names. A hidden row is answered like a missing one.
    pub(crate) async fn row(&self, request: &GetRequest) -> Result<GetResponse, Status> {
        let GetRequest {
            tenant_id, view, id, fields, at_least, wait_ms, stale_ok, row_rules, routing, ..
        } = request;
        let mut parsed = self.0.parse(tenant_id, view, ["", "", fields], row_rules.clone())?;
        self.0.add_includes(&mut parsed, &request.include, &request.included_views)?;
        let id = EntityId::parse(id).map_err(|error| invalid("id", error))?;

        let freshness =
            Freshness { at_least, wait_ms: *wait_ms, stale_ok: *stale_ok, routing: routing.as_ref() };
        let stale = self.0.wait_for_all(&parsed, freshness).await?;
        if !self.0.is_being_built(&parsed) {
            parsed.snapshots = parsed.snapshots.up_to_date_for_query().await;
        }

        let response = self.0.search(&parsed, |search| self.0.get(search, &parsed, request, &id))?;
        Ok(GetResponse { stale, ..response })
    }

    /// Totals get the time of a page. If they need more, they take one of the places for large ones, or start again when one is free.
    async fn totals(
        &self,
        parsed: ParsedQuery,
        request: ListRequest,
        totals: Totals,
    ) -> Result<ListResponse, Status> {
        let arguments = Arc::new((parsed, request, totals));
        let attempt = |has_place: bool| {
            let arguments = Arc::clone(&arguments);
            move |service: &Service| {
                let (parsed, request, totals) = &*arguments;
                let started = Instant::now();
                let place = OnceCell::new();
                let lacks_place =
                    || !has_place && place.get_or_init(|| service.large_totals.try_acquire()).is_err();
                let is_late = &|| {
                    started.elapsed() > SEARCH_TIME_MAX
                        && (lacks_place() || started.elapsed() > TOTALS_TIME_MAX)
                };

                let response = service
                    .search(parsed, |search| service.groups(&Search { is_late, ..*search }, request, totals));
                if matches!(place.get(), Some(Err(_))) { Ok(None) } else { response.map(Some) }
            }
        };

        if let Some(response) = self.on_thread(&self.0.pages, attempt(false)).await? {
            return Ok(response);
        }
        Ok(self.on_thread(&self.0.large_totals, attempt(true)).await?.expect("it has a place"))
    }

    /// For a page that may parse megabytes, and so must not block a thread of the runtime.
    pub(super) async fn on_thread<T: Send + 'static>(
        &self,
        threads: &Arc<Semaphore>,
        read: impl FnOnce(&Service) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        let service = Arc::clone(&self.0);
        let permit = Arc::clone(threads).acquire_owned().await;
        let task = task::blocking(move || {
            let _permit = permit;
            read(&service)
        });
        task.await.map_err(unreadable)?
    }
}

#[tonic::async_trait]
impl QueryService for Queries {
    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        log_call("Get", request.metadata().as_ref());
        self.row(request.get_ref()).await.map(Response::new)
    }

    async fn list(&self, request: Request<ListRequest>) -> Result<Response<ListResponse>, Status> {
        log_call("List", request.metadata().as_ref());
        let mut request = request.into_inner();
        let of_totals = [request.group.as_str(), &request.totals, &request.sort, &request.time_zone];
        let totals = Totals::parse(of_totals, &self.0.app.borrow().zones).map_err(of_query)?;

        let sort = if totals.is_some() { "" } else { &request.sort };
        let arguments = [&request.filter, sort, &request.fields];
        let mut parsed =
            self.0.parse(&request.tenant_id, &request.view, arguments, request.row_rules.take())?;
        check_arguments(&request, totals.is_some())?;
        self.0.add_includes(&mut parsed, &request.include, &request.included_views)?;

        let mut freshness = Freshness::of(&request);
        if freshness.has_alternative() && self.0.cursors.is_foreign(&parsed.scope(), &request.after) {
            return Err(DECLINED.status("another replica made the cursor"));
        }
        let (known, _) = self.0.cursors.open(&parsed.scope(), &request.after);
        // A plain cursor is the position itself. A sealed one hides it, with a key that only one process has.
        let is_sealed = known != request.after;
        if is_sealed {
            // Only this replica can continue, even if it is behind.
            freshness.routing = None;
        }

        let stale = self.0.wait_for_all(&parsed, freshness).await?;
        if let Some(totals) = totals {
            let response = Box::pin(self.totals(parsed, request, totals)).await?;
            return Ok(Response::new(ListResponse { stale, ..response }));
        }
        if let Some(response) = self.0.list_if_quick(&parsed, &request, stale)? {
            return Ok(Response::new(response));
        }

        let list = move |service: &Service| {
            service.search(&parsed, |search| service.list(search, &parsed, &request, stale))
        };
        self.on_thread(&self.0.pages, list).await.map(Response::new)
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<WatchResponse>, Status> {
        log_call("Watch", request.metadata().as_ref());
        self.poll(request.into_inner()).await.map(Response::new)
    }
}

fn check_arguments(request: &ListRequest, has_totals: bool) -> Result<(), Status> {
    let limit_max = if has_totals { GROUPS_MAX } else { LIMIT_MAX };
    for (field, value, max) in [("limit", request.limit, limit_max), ("count", request.count, COUNT_MAX)] {
        if value as usize > max {
            return Err(invalid(field, format!("{value} is more than {max}")));
        }
    }

    let of_rows = [
        ("after", !request.after.is_empty()),
        ("fields", !request.fields.is_empty()),
        ("include", !request.include.is_empty()),
        ("count", request.count > 0),
    ];
    match of_rows.into_iter().find(|(_, is_given)| *is_given && has_totals) {
        Some((field, _)) => Err(invalid(field, "a query for totals does not have this argument")),
        None => Ok(()),
    }
}
