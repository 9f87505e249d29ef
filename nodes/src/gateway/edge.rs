//! The checks that every request passes, over HTTP and over gRPC.
//!
//! ```text
//! Gateway::serve ─ authenticate ─► Incoming ─ permit(tenant, action): decide, limit, audit ─► Permit ─► nodes
//! ```
//!
//! The nodes are private to this module, and only a [`Permit`] gives them out. So a handler that names no action does not
//! compile. A caller is authenticated before the body of its request is read.
//!
//! | mode | clients | operators |
//! |---|---|---|
//! | no grants file | everyone, for the tenant that they name | the admin token; without one, programs on this machine |
//! | `report` | the same; the rules only write the audit log | the rules |
//! | `enforce` | the rules | the rules |

mod caller;

use super::audit::{Audit, AuditStream, Decision, Record};
use super::context::RequestContext;
use super::description::CurrentDescription;
use super::limits::{Class, Limits, Slot};
use super::partitions::PartitionNodes;
use super::replicas::Replicas;
use super::{Upstreams, readiness};
use crate::application::{ApplicationError, CurrentApp};
use crate::authentication::{AuthenticationError, Authenticator};
use crate::probes::Findings;
use crate::problem::{Problem, is_grpc};
use crate::settings::{Key, Settings};
use crate::telemetry::{gateway as metrics, traces};
use crate::token::Guard;
use crate::upstream::{Call, REQUEST_ID_HEADER, Upstream};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use cloudlysis_core::access::{Action, AdminVerb, Allowed, Denied, Rights, RowRule, RowRules, Scope, decide};
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::id::TenantId;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{Instrument, Span};

/// The deadline of operator verbs. It is longer than the nodes' own limits.
const ADMIN_DEADLINE: Duration = Duration::from_secs(90);
/// The same for a drain or a reload, which an operator can allow an hour.
const DRAIN_DEADLINE: Duration = Duration::from_secs(3_660);

pub(super) struct Nodes {
    pub(super) aggregate: Upstream,
    pub(super) projections: Replicas,
    pub(super) runners: PartitionNodes,
}

enum Access {
    /// With the guard for operators; `None` if there are no operators.
    Open(Option<Guard>),
    Rules {
        authenticator: Authenticator,
        is_enforced: bool,
    },
}

pub(crate) struct Gateway {
    nodes: Nodes,
    app: CurrentApp,
    description: CurrentDescription,
    access: Access,
    limits: Limits,
    audit: Audit,
    upstream_findings: watch::Receiver<Findings>,
    command_deadline: Duration,
    query_deadline: Duration,
    is_console_read_only: bool,
}

/// What is known of a request before it is parsed.
#[derive(Clone, Copy, Debug)]
pub(super) struct RouteInfo {
    /// The pattern of the path, or the gRPC service.
    pub(super) name: &'static str,
    /// As [`Action::kind`].
    pub(super) kind: &'static str,
    pub(super) is_for_operators: bool,
}

/// Whether a verb needs credentials even without access rules.
pub(super) const fn is_for_operators(verb: AdminVerb) -> bool {
    !matches!(verb, AdminVerb::NodeInfo | AdminVerb::NodeMetrics | AdminVerb::Openapi)
}

impl Gateway {
    pub(crate) fn start(
        settings: &Settings,
        guard: Guard,
        upstreams: Upstreams,
        app: CurrentApp,
        stream: Option<AuditStream>,
    ) -> Result<Arc<Self>, ApplicationError> {
        let access = match settings.file(Key::AccessFile) {
            Some(path) => Access::Rules {
                authenticator: Authenticator::start(path, Arc::clone(&app))?,
                is_enforced: settings.enforces_access(),
            },
            None => Access::Open(
                (guard.requires_credentials() || !settings.is_on(Key::AllowUnauthenticated)).then_some(guard),
            ),
        };
        metrics::begin();
        let upstream_findings = readiness::follow(upstreams.clone());
        let Upstreams { aggregate, projections, runners } = upstreams;
        Ok(Arc::new(Self {
            nodes: Nodes {
                aggregate,
                projections: Replicas::new(projections),
                runners: PartitionNodes::new(runners),
            },
            description: CurrentDescription::new(Arc::clone(&app)),
            app,
            access,
            limits: Limits::of(settings),
            audit: Audit(stream),
            upstream_findings,
            command_deadline: settings.time(Key::CommandDeadlineMs),
            query_deadline: settings.time(Key::QueryDeadlineMs),
            is_console_read_only: settings.text(Key::Console) == "read-only",
        }))
    }

    /// Whether all nodes are in this process, as in `dev`.
    fn has_all_nodes(&self) -> bool {
        self.nodes.aggregate.name().is_none()
    }

    /// What `/ready` says about the nodes, the issuers and the grants file.
    pub(crate) fn findings(&self) -> Findings {
        let mut findings = self.upstream_findings.borrow().clone();
        if let Access::Rules { authenticator, is_enforced } = &self.access {
            let mut of_rules = Findings::default();
            authenticator.report(&(self.app)().roles, &mut of_rules);
            findings.warnings.extend(of_rules.warnings);
            if *is_enforced { &mut findings.not_ready } else { &mut findings.warnings }
                .extend(of_rules.not_ready);
        }
        findings
    }

    /// Waits a moment for the last records of the audit stream.
    pub(crate) async fn finish(&self) {
        self.audit.flush().await;
    }

    /// Authenticates a request, and handles it inside its span.
    pub(super) async fn serve<F: Future<Output = Result<Response, Problem>>>(
        self: Arc<Self>,
        route: RouteInfo,
        request: Request,
        handle: impl FnOnce(Incoming, Request) -> F,
    ) -> Response {
        let (started, (parts, body)) = (Instant::now(), request.into_parts());
        let (mut context, is_grpc) = (RequestContext::read(&parts.headers), is_grpc(&parts.headers));
        let span =
            traces::request(parts.method.as_str(), route.name, &mut context.context, context.begins_trace);
        span.record("request_id", &context.id);
        let request_id = HeaderValue::from_str(&context.id);
        let mut incoming = Incoming {
            gateway: self,
            route,
            request: context,
            identity: Identity::Anonymous,
            started,
            is_continued: false,
        };
        let handled = async {
            incoming.identity = incoming.authenticate(&parts).await?;
            span.record("caller", incoming.caller());
            handle(incoming, Request::from_parts(parts, body)).await
        };
        let mut response = match handled.instrument(span.clone()).await {
            Ok(response) => response,
            Err(problem) if is_grpc => tonic::Status::from(problem).into_http(),
            Err(problem) => problem.into_response(),
        };
        if let Ok(id) = request_id {
            response.headers_mut().insert(REQUEST_ID_HEADER, id);
        }
        traces::record_response(&span, response.status().as_u16());
        if !is_grpc {
            metrics::request(route.kind, response.status(), started.elapsed());
        }
        response
    }
}

#[derive(Clone)]
enum Identity {
    /// There are no rules.
    Anonymous,
    Known(Arc<Rights>),
    /// The rules only report.
    Unknown(AuthenticationError),
}

/// A request that has passed the authentication.
#[derive(Clone)]
pub(super) struct Incoming {
    gateway: Arc<Gateway>,
    route: RouteInfo,
    pub(super) request: RequestContext,
    identity: Identity,
    started: Instant,
    /// It is a live query that has been admitted.
    is_continued: bool,
}

/// What a request is about, for the audit log.
#[derive(Clone, Copy, Default)]
pub(super) struct Ids<'a> {
    /// The aggregate, the instance or the row; for operators, the path or the key.
    pub(super) id: Option<&'a str>,
    /// The id of the command or the signal.
    pub(super) command_id: Option<&'a str>,
}

impl Incoming {
    fn caller(&self) -> Option<&str> {
        match &self.identity {
            Identity::Known(rights) => Some(&rights.caller.name),
            Identity::Anonymous | Identity::Unknown(_) => None,
        }
    }

    fn is_enforced(&self) -> bool {
        self.route.is_for_operators || matches!(self.gateway.access, Access::Rules { is_enforced: true, .. })
    }

    fn record<'a>(&'a self, subject: &'a dyn std::fmt::Display) -> Record<'a> {
        Record {
            request: &self.request,
            caller: self.caller(),
            tenant: None,
            action: self.route.kind,
            subject,
            ids: Ids::default(),
        }
    }

    async fn authenticate(&self, request: &Parts) -> Result<Identity, Problem> {
        let problem = match &self.gateway.access {
            Access::Open(_) if !self.route.is_for_operators => return Ok(Identity::Anonymous),
            Access::Open(Some(guard)) => match guard.check(&request.headers, &request.extensions) {
                Ok(()) => return Ok(Identity::Anonymous),
                Err(fault) => fault.into(),
            },
            Access::Open(None) => Problem::new(
                StatusCode::FORBIDDEN,
                "forbidden",
                "this gateway serves no operators: start it with --access or --admin-token-file",
            ),
            Access::Rules { authenticator, .. } => {
                let caller = authenticator.authenticate(&request.headers, request.extensions.get());
                let caller = match (self.is_enforced(), self.request.timeout) {
                    (true, None) => caller.await,
                    (true, Some(timeout)) => tokio::time::timeout(timeout, caller)
                        .await
                        .unwrap_or(Err(AuthenticationError::KeysUnavailable)),
                    // Rules that only report must not let a request wait for keys.
                    (false, _) => futures_util::FutureExt::now_or_never(caller)
                        .unwrap_or(Err(AuthenticationError::KeysUnavailable)),
                };
                match caller {
                    Ok(rights) => return Ok(Identity::Known(rights)),
                    Err(error) if !self.is_enforced() => return Ok(Identity::Unknown(error)),
                    Err(error) => unauthenticated(error),
                }
            }
        };
        Err(self.deny(problem))
    }

    /// Records that the credentials of this request were refused.
    fn deny(&self, problem: Problem) -> Problem {
        self.gateway
            .audit
            .write(&self.record(&self.route.name), Decision::Denied(problem.code(), problem.detail()));
        problem
    }

    /// Counts a live query for as long as it lasts.
    pub(super) fn live_slot(&self, tenant: &TenantId) -> Result<Slot<'_>, Problem> {
        self.gateway.limits.admit(Class::Live, Some(tenant))
    }

    /// Authenticates a live query again: tokens expire, and grants change.
    pub(super) async fn continued(&self, request: &Parts) -> Result<Self, Problem> {
        Ok(Self { identity: self.authenticate(request).await?, is_continued: true, ..self.clone() })
    }

    /// Decides about the action of this request. `requested` is the tenant that the request names.
    pub(super) fn permit(
        &self,
        requested: Option<TenantId>,
        action: Action<'_>,
        ids: Ids<'_>,
    ) -> Result<Permit<'_>, Problem> {
        let gateway = &*self.gateway;
        let audit = |tenant: Option<&TenantId>, decision: Decision<'_>| {
            gateway.audit.write(&Record { tenant, ids, ..self.record(&action) }, decision);
        };
        let named =
            || requested.clone().or_else(|| (action.scope() == Scope::Tenant).then(TenantId::default_tenant));
        let report = |reason: &str, detail: &str| {
            if !self.is_continued {
                audit(requested.as_ref(), Decision::Reported(reason, detail));
            }
            (named(), None, None, true)
        };
        let (tenant, rule, rows, is_reported) = match &self.identity {
            Identity::Anonymous => (named(), None, None, false),
            Identity::Unknown(error) => report(unauthenticated(*error).code(), &error.to_string()),
            Identity::Known(rights) => {
                match decide(&(gateway.app)().roles, rights, requested.as_ref(), &action) {
                    Ok(Allowed { tenant, rule, rows }) if self.is_enforced() => {
                        (tenant, Some(rule), rows, false)
                    }
                    Ok(Allowed { tenant, .. }) if tenant.is_some() && tenant != named() => report(
                        "tenant_changes",
                        "the request names no tenant, and will be for the caller's tenant",
                    ),
                    Ok(Allowed { rule, rows, .. }) => (named(), Some(rule), rows, false),
                    Err(denied) if self.is_enforced() => {
                        audit(
                            requested.as_ref().or(rights.only_tenant()),
                            Decision::Denied(denied.reason(), &denied.to_string()),
                        );
                        return Err(forbidden(denied, &rights.caller.name, &action));
                    }
                    Err(denied) => report(denied.reason(), &denied.to_string()),
                }
            }
        };
        let (class, deadline, is_audited) = match action {
            Action::Command(_) | Action::Signal(_) => (Some(Class::Commands), gateway.command_deadline, true),
            // Runners limit their own commands, and sagas must be able to finish.
            Action::RunnerCommand(_) => (None, gateway.command_deadline, true),
            Action::Query { .. } => {
                ((!self.is_continued).then_some(Class::Queries), gateway.query_deadline, false)
            }
            Action::Admin(verb) if !is_for_operators(verb) => (None, ADMIN_DEADLINE, false),
            Action::Admin(AdminVerb::NodeDrain | AdminVerb::NodeReload) => {
                (Some(Class::Operators), DRAIN_DEADLINE, true)
            }
            Action::Admin(verb) => {
                // An open console would fill the terminal of `dev` with lines that name no caller.
                let is_quiet = gateway.has_all_nodes() && self.caller().is_none();
                (
                    Some(Class::Operators),
                    ADMIN_DEADLINE,
                    !(is_quiet && ["read", "inspect"].contains(&verb.group())),
                )
            }
        };
        Span::current().record("tenant_id", tenant.as_ref().map(TenantId::as_str));
        let slot = class.map(|class| gateway.limits.admit(class, tenant.as_ref())).transpose();
        let slot = slot.inspect_err(|problem| {
            // An overloaded gateway only counts its refusals. A line for each would add to the load.
            if problem.code() != "overloaded" {
                audit(tenant.as_ref(), Decision::Denied(problem.code(), problem.detail()));
            }
        })?;
        if is_audited && !is_reported {
            audit(tenant.as_ref(), Decision::Allowed(rule.as_deref()));
        }
        let own = Instant::now() + deadline;
        let shorter =
            self.request.timeout.filter(|timeout| *timeout < deadline).map(|timeout| self.started + timeout);
        let call = Call {
            deadline: shorter.unwrap_or(own),
            is_shortened: shorter.is_some(),
            context: Some(&self.request.context),
            request_id: Some(&self.request.id),
            caller: self.caller(),
        };
        Ok(Permit { incoming: self, tenant, rows, call, _slot: slot })
    }
}

fn unauthenticated(error: AuthenticationError) -> Problem {
    let problem = |status, code| Problem::new(status, code, error.to_string());
    match error {
        AuthenticationError::Missing => problem(StatusCode::UNAUTHORIZED, "unauthenticated"),
        AuthenticationError::Invalid(_) => problem(StatusCode::UNAUTHORIZED, "invalid_token"),
        AuthenticationError::KeysUnavailable => {
            problem(StatusCode::SERVICE_UNAVAILABLE, "keys_unavailable").retryable(5_000)
        }
    }
}

fn forbidden(denied: Denied, caller: &str, action: &Action<'_>) -> Problem {
    if denied == Denied::TenantRequired {
        return Problem::new(
            StatusCode::BAD_REQUEST,
            denied.reason(),
            format!("{denied}: use `x-tenant-id` or --tenant"),
        );
    }
    Problem::new(
        StatusCode::FORBIDDEN,
        "forbidden",
        format!("`{:.200}` is denied for {caller}: {denied}", action.to_string()),
    )
}

/// The permission for one action. The request counts as in flight until it is dropped.
pub(super) struct Permit<'i> {
    incoming: &'i Incoming,
    /// `None` for all tenants.
    pub(super) tenant: Option<TenantId>,
    rows: Option<Vec<Arc<RowRule>>>,
    pub(super) call: Call<'i>,
    _slot: Option<Slot<'i>>,
}

impl Permit<'_> {
    pub(super) fn nodes(&self) -> &Nodes {
        &self.incoming.gateway.nodes
    }

    pub(super) fn app(&self) -> Arc<App> {
        (self.incoming.gateway.app)()
    }

    pub(super) fn description(&self) -> &CurrentDescription {
        &self.incoming.gateway.description
    }

    /// The tenant of a command, a signal or a query.
    pub(super) fn one_tenant(&self) -> &TenantId {
        self.tenant.as_ref().expect("these actions have a tenant")
    }

    /// Whether the row rules apply, or only report.
    pub(super) fn is_enforced(&self) -> bool {
        self.incoming.is_enforced()
    }

    /// Records that enforced rules would not show this row.
    pub(super) fn report_row(&self, view: &str, id: &str) {
        let ids = Ids { id: Some(id), command_id: None };
        let record = Record { tenant: self.tenant.as_ref(), ids, ..self.incoming.record(&view) };
        self.incoming
            .gateway
            .audit
            .write(&record, Decision::Reported("row", "no condition is true for this row"));
    }

    /// `None` if a query may read everything.
    pub(super) fn row_rules(&self) -> Option<RowRules<'_>> {
        let (Some(rules), Identity::Known(rights)) = (&self.rows, &self.incoming.identity) else {
            return None;
        };
        Some(RowRules {
            rules,
            caller: &rights.caller.fields,
            claims: &rights.caller.claims,
            tenant: self.one_tenant().as_str().into(),
        })
    }
}
