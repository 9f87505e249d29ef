//! The gRPC service for queries: checks a request, waits for its position, and reads a snapshot.

use super::Shared;
use super::errors::{BLOCKED, DECLINED, INCOMPLETE, invalid, of_query, unreadable};
use super::lookup::Lookups;
use super::row_rules::{CompiledRules, Cursors};
use super::waiting::Freshness;
use cloudlysis_core::ReadTxn;
use cloudlysis_core::access::RowRules;
use cloudlysis_core::erasure::{Erased, TENANT_ERASED};
use cloudlysis_core::manifest::App;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::query::{
    self, COUNT_MAX, LIMIT_DEFAULT, LIMIT_MAX, Page, Query, QueryError, Search, View,
};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_io_nats::task;
use cloudlysis_process::context::log_call;
use cloudlysis_process::limits::Limits;
use cloudlysis_process::settings::Tenancy;
use cloudlysis_process::status;
use cloudlysis_proto::query::query_service_server::QueryService;
use cloudlysis_proto::query::{
    self as wire, Explanation, GetRequest, GetResponse, ListRequest, ListResponse, WatchRequest,
    WatchResponse,
};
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
/// Queries that wait for a position at the same time; the same number of live queries can wait.
const WAITING_MAX: u64 = 16_384;

#[derive(Clone, Debug)]
pub struct Queries(pub(super) Arc<Service>);

#[derive(Debug)]
pub(super) struct Service {
    /// The application, which a reload can change.
    app: watch::Receiver<Arc<App>>,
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
    pub(super) live_pages: Arc<Semaphore>,
}

/// A query for an existing view and a tenant of this partition.
#[derive(Debug)]
pub(super) struct ParsedQuery {
    snapshots: Snapshots,
    pub(super) tenant: TenantId,
    pub(super) view: Name,
    query: Query,
    rules: Option<wire::RowRules>,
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
        Ok(ParsedQuery { tenant, view, query, rules, snapshots: self.shared.snapshots.clone() })
    }

    /// Reads the serving version from a new snapshot.
    pub(super) fn read<T>(
        &self,
        request: &ParsedQuery,
        read: impl FnOnce(&dyn ReadTxn, &View) -> Result<T, QueryError>,
    ) -> Result<T, Status> {
        let ParsedQuery { tenant, view, .. } = request;
        let incomplete = || {
            INCOMPLETE.status(format!(
                "view `{view}` is being built and does not have all its rows yet; `cloudlysis view ls` shows the \
                 progress"
            ))
        };
        if self.is_being_built(request) {
            return Err(incomplete());
        }

        let result = request
            .snapshots
            .read_for_query(|txn| View::open(txn, tenant, view)?.map(|view| read(txn, &view)).transpose());

        // The snapshot can fail, then the query. No result means that the view is not complete.
        result.map_err(unreadable)?.map_err(of_query)?.ok_or_else(incomplete)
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
        let compile =
            |rules| self.rules.compile(rules).ok_or_else(|| Status::internal("the row rules cannot be read"));
        let rules = request.rules.as_ref().map(compile).transpose()?;
        let rules = rules.as_ref().map(|(rules, caller, claims)| RowRules {
            rules,
            caller,
            claims,
            tenant: request.tenant.as_str().into(),
        });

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

    /// Reads one page, with the count and the explanation if requested. `stale` says that the view lacks `at_least`.
    fn list(
        &self,
        search: &Search<'_>,
        parsed: &ParsedQuery,
        request: &ListRequest,
        stale: bool,
    ) -> Result<ListResponse, QueryError> {
        let limit = if request.limit == 0 { LIMIT_DEFAULT } else { request.limit as usize };
        let page = self.page(parsed, search, &request.after, limit)?;
        let count = (request.count > 0).then(|| search.count(request.count as usize)).transpose()?;
        Ok(ListResponse {
            explain: request.explain.then(|| Explanation {
                index: page.index.map(|name| name.to_string()),
                // With row rules, this number would tell the caller about hidden rows.
                examined: search.rules.is_none().then_some(page.examined as u64),
                version: search.view.version.number,
            }),
            rows: page.rows.into_iter().map(row_message).collect(),
            next: page.next.unwrap_or_default(),
            row_rules_applied: search.rules.is_some(),
            as_of: search.view.as_of(search.txn)?.to_string(),
            stale,
            count: count.map(|count| count.rows as u64),
            count_exact: count.is_some_and(|count| count.is_exact),
        })
    }

    /// Like [`Self::list`], if that is faster than moving the work to another thread.
    fn list_if_quick(
        &self,
        parsed: &ParsedQuery,
        request: &ListRequest,
        stale: bool,
    ) -> Result<Option<ListResponse>, Status> {
        let is_small = request.limit as usize <= LIMIT_DEFAULT && request.count == 0;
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
            tenant_id,
            view,
            id,
            fields,
            at_least,
            wait_ms,
            stale_ok,
            row_rules,
            routing,
            is_complete,
        } = request;
        let mut parsed = self.0.parse(tenant_id, view, ["", "", fields], row_rules.clone())?;
        let id = EntityId::parse(id).map_err(|error| invalid("id", error))?;

        let freshness =
            Freshness { at_least, wait_ms: *wait_ms, stale_ok: *stale_ok, routing: routing.as_ref() };
        let stale = self.0.wait_until_fresh(&parsed, freshness).await?;
        if !self.0.is_being_built(&parsed) {
            parsed.snapshots = parsed.snapshots.up_to_date().await;
        }

        let app = is_complete.then(|| Arc::clone(&self.0.app.borrow()));
        self.0.search(&parsed, |search| {
            let Search { txn, view, .. } = *search;
            if let Some(app) = app
                && let Some(detail) = why_incomplete(search, &app, &id)?
            {
                return Ok(Err(BLOCKED.status(detail)));
            }

            let row = search.get(&id)?;
            let version = query::version(txn, &view.tenant, &view.version.name, &id)?;
            // The version would reveal a row that the caller may not see.
            let version = if row.is_some() { version } else { None };
            Ok(Ok(GetResponse {
                row: row.map(row_message),
                version,
                as_of: view.as_of(txn)?.to_string(),
                stale,
            }))
        })?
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
        let parsed = self.0.parse(
            &request.tenant_id,
            &request.view,
            [&request.filter, &request.sort, &request.fields],
            request.row_rules.take(),
        )?;
        for (field, value, max) in [("limit", request.limit, LIMIT_MAX), ("count", request.count, COUNT_MAX)]
        {
            if value as usize > max {
                return Err(invalid(field, format!("{value} is more than {max}")));
            }
        }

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

        let stale = self.0.wait_until_fresh(&parsed, freshness).await?;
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

/// Why a saga must not read a row yet.
fn why_incomplete(search: &Search<'_>, app: &App, id: &EntityId) -> Result<Option<String>, QueryError> {
    let Search { txn, view, .. } = *search;
    let name = &view.name;
    let Some(definition) = app.projections.get(name) else { return Ok(None) };

    if let Some(key) = view.dead_letter_of_row(txn, definition, id)? {
        return Ok(Some(format!(
            "the row lacks an event that view `{name}` cannot apply: see `dlq show '{}'`",
            key.display()
        )));
    }
    if view.may_lack_row_of_later_version(txn, definition, id)? {
        return Ok(Some(format!(
            "the row may be missing until the new version of view `{name}` serves: see `view ls`"
        )));
    }

    let field = view.field_of_later_version(txn, app, id)?;
    Ok(field.map(|field| {
        format!("the row lacks `{field}` until the new version of view `{name}` serves: see `view ls`")
    }))
}

pub(super) fn row_message(row: query::Row) -> wire::Row {
    wire::Row { id: row.id.as_str().to_owned(), seq: row.seq, value: row.json }
}
