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
mod impersonation;
mod permit;
mod refusals;
mod webhook;

pub(super) use permit::Permit;
pub(super) use webhook::SignatureError;

use super::audit::{Audit, AuditStream, Decision, Record};
use super::description::CurrentDescription;
use super::hooks::FailedDeliveries;
use super::jobs::Queues;
use super::partitions::PartitionNodes;
use super::replicas::Replicas;
use super::{Upstreams, live, readiness};
use crate::authentication::sign_in::SignIn;
use crate::authentication::{AuthenticationError, Authenticator};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use cloudlysis_backends::upstream::{Call, Upstream};
use cloudlysis_backends::versions::Versions;
use cloudlysis_core::access::{Action, AdminVerb, Allowed, JobStep, Rights, RowRule, Scope, decide};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_process::application::{ApplicationError, CurrentApp};
use cloudlysis_process::context::{REQUEST_ID_HEADER, RequestContext};
use cloudlysis_process::limits::{Class, Limits, Slot};
use cloudlysis_process::probes::{Findings, Probes};
use cloudlysis_process::problem::{Problem, is_grpc};
use cloudlysis_process::settings::{Key, Settings, Tenancy};
use cloudlysis_process::telemetry::{gateway as metrics, traces};
use cloudlysis_process::token::Guard;
use refusals::{explain, forbidden, unauthenticated};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{Instrument, Span};

/// The deadline of operator verbs. It is longer than the nodes' own limits.
const ADMIN_DEADLINE: Duration = Duration::from_secs(90);
/// The same for a drain or a reload, which an operator can allow an hour.
const DRAIN_DEADLINE: Duration = Duration::from_secs(3_660);

/// The kind of the routes whose requests are signed.
pub(super) const WEBHOOK: &str = "webhook";

pub(super) struct Nodes {
    pub(super) aggregate: Upstream,
    pub(super) projections: Replicas,
    pub(super) sinks: Option<Upstream>,
    pub(super) runners: PartitionNodes,
    pub(super) queues: Arc<Queues>,
}

enum Access {
    /// With the guard for operators; `None` if there are no operators.
    Open(Option<Guard>),
    Rules {
        authenticator: Authenticator,
        is_enforced: bool,
    },
}

pub struct Gateway {
    nodes: Nodes,
    app: CurrentApp,
    pub(super) versions: Versions,
    description: CurrentDescription,
    access: Access,
    /// The keys of webhooks.
    secrets: Secrets,
    failed_deliveries: FailedDeliveries,
    tenancy: Tenancy,
    limits: Limits,
    audit: Audit,
    upstream_findings: watch::Receiver<Findings>,
    command_deadline: Duration,
    query_deadline: Duration,
    is_console_read_only: bool,
    is_dev: bool,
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

/// The verbs that find out why a process lacks the active version, or give it one.
const fn helps_without_version(verb: AdminVerb) -> bool {
    use AdminVerb::{Deploy, NodeInfo, NodeList, NodeMetrics, Plan, Rollback, VersionList};
    matches!(verb, Plan | Deploy | Rollback | VersionList | NodeList | NodeInfo | NodeMetrics)
}

impl Gateway {
    pub fn start(
        settings: &Settings,
        guard: Guard,
        upstreams: Upstreams,
        versions: Versions,
        secrets: Secrets,
        stream: Option<AuditStream>,
    ) -> Result<Arc<Self>, ApplicationError> {
        let app = versions.current_app();
        let access = match settings.file(Key::AccessFile) {
            Some(path) => Access::Rules {
                authenticator: Authenticator::start(path, Arc::clone(&app))?,
                is_enforced: settings.enforces_access(),
            },
            None => {
                // Without credentials the guard admits programs on this machine. With `--allow-unauthenticated` one of
                // them is probably a proxy, which would make everyone an operator.
                let serves_operators =
                    guard.requires_credentials() || !settings.is_on(Key::AllowUnauthenticated);
                Access::Open(serves_operators.then_some(guard))
            }
        };

        metrics::begin();
        let upstream_findings = readiness::follow(upstreams.clone());
        let Upstreams { aggregate, projections, runners, sinks, is_dev } = upstreams;
        Ok(Arc::new(Self {
            nodes: Nodes {
                aggregate,
                projections: Replicas::new(projections),
                sinks,
                queues: Queues::follow(runners.clone(), Arc::clone(&app)),
                runners: PartitionNodes::new(runners),
            },
            description: CurrentDescription::new(Arc::clone(&app)),
            app,
            versions,
            access,
            secrets,
            failed_deliveries: FailedDeliveries::default(),
            tenancy: settings.tenancy(),
            limits: Limits::of(settings),
            audit: Audit(stream),
            upstream_findings,
            command_deadline: settings.time(Key::CommandDeadlineMs),
            query_deadline: settings.time(Key::QueryDeadlineMs),
            is_console_read_only: settings.text(Key::Console) == "read-only",
            is_dev,
        }))
    }

    /// Makes `/ready` of these probes report the findings of this gateway.
    #[must_use]
    pub fn add_findings(self: &Arc<Self>, probes: Probes) -> Probes {
        let gateway = Arc::clone(self);
        probes.with_findings(move || gateway.findings())
    }

    /// What `/ready` says about the nodes, the issuers and the grants file.
    pub(crate) fn findings(&self) -> Findings {
        let mut findings = self.upstream_findings.borrow().clone();
        if let Access::Rules { authenticator, is_enforced } = &self.access {
            let mut of_rules = Findings::default();
            authenticator.report(&(self.app)().roles, &mut of_rules);
            findings.warnings.extend(of_rules.warnings);

            // Rules that only report refuse nothing, so the gateway is ready without their keys.
            if *is_enforced {
                findings.not_ready.extend(of_rules.not_ready);
            } else {
                findings.warnings.extend(of_rules.not_ready);
            }
        }

        findings.warnings.extend(self.webhook_warnings());
        findings
    }

    /// `None` if users of the console cannot sign in with OpenID Connect.
    pub(super) fn sign_in(&self) -> Option<SignIn> {
        match &self.access {
            Access::Open(_) => None,
            Access::Rules { authenticator, .. } => authenticator.sign_in(),
        }
    }

    /// Waits a moment for the last records of the audit stream.
    pub async fn finish(&self) {
        self.audit.flush().await;
    }

    /// Authenticates a request, and handles it inside its span.
    pub(super) async fn serve<F: Future<Output = Result<Response, Problem>>>(
        self: Arc<Self>,
        route: RouteInfo,
        request: Request,
        handle: impl FnOnce(Incoming, Request) -> F,
    ) -> Response {
        let started = Instant::now();
        let (parts, body) = request.into_parts();
        let mut context = RequestContext::read(&parts.headers);
        let is_grpc = is_grpc(&parts.headers);
        let resumes_live_query = route.name == live::ROUTE && live::is_resumed(&parts.headers);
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
            Err(problem) if resumes_live_query && problem.is_retryable() => live::problem_as_stream(&problem),
            Err(problem) => problem.into_response(),
        };

        if let Ok(id) = request_id {
            response.headers_mut().insert(REQUEST_ID_HEADER, id);
        }
        traces::record_response(&span, response.status().as_u16());

        // A gRPC response has the HTTP status 200 even for an error.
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
    /// The authentication has failed, but the rules only report.
    Unknown(AuthenticationError),
    /// A webhook whose signature is not checked yet. It may do nothing.
    Unverified,
    /// A webhook with a valid signature, as `webhook:NAME`.
    Webhook(Arc<str>),
}

/// A request that has passed the authentication.
#[derive(Clone)]
pub(super) struct Incoming {
    gateway: Arc<Gateway>,
    route: RouteInfo,
    pub(super) request: RequestContext,
    identity: Identity,
    started: Instant,
    /// It is a later round of a live query or a take, which was admitted and reported in its first round.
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
    pub(super) fn caller(&self) -> Option<&str> {
        match &self.identity {
            Identity::Known(rights) => Some(&rights.caller.name),
            Identity::Webhook(name) => Some(name),
            Identity::Anonymous | Identity::Unknown(_) | Identity::Unverified => None,
        }
    }

    /// Whether the grants of the caller select a tenant.
    fn has_one_tenant(&self) -> bool {
        matches!(&self.identity, Identity::Known(rights) if rights.only_tenant().is_some())
    }

    /// Whether the rules can refuse this request. For operators they always can.
    fn is_enforced(&self) -> bool {
        self.route.is_for_operators
            || self.is_impersonated()
            || matches!(self.gateway.access, Access::Rules { is_enforced: true, .. })
    }

    /// An audit record about this request, still without a tenant and ids.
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

    /// Finds out who the caller is. Without grants, the guard for operators applies to an impersonated caller too.
    async fn authenticate(&self, request: &Parts) -> Result<Identity, Problem> {
        let impersonated = self.impersonated(&request.headers)?;
        let problem = match &self.gateway.access {
            Access::Open(_) | Access::Rules { .. } if self.route.kind == WEBHOOK => {
                return Ok(Identity::Unverified);
            }
            Access::Open(_) if !self.route.is_for_operators => return Ok(impersonated),
            Access::Open(Some(guard)) => match guard.check(&request.headers, &request.extensions) {
                Ok(()) => return Ok(impersonated),
                Err(error) => error.into(),
            },
            Access::Open(None) => Problem::new(
                StatusCode::FORBIDDEN,
                "forbidden",
                "this gateway serves no operators: start it with --access or --admin-token-file",
            ),
            Access::Rules { authenticator, .. } => match self.identify(authenticator, request).await {
                Ok(rights) => return Ok(Identity::Known(rights)),
                Err(error) if !self.is_enforced() => return Ok(Identity::Unknown(error)),
                Err(error) => unauthenticated(error),
            },
        };
        Err(self.deny(problem))
    }

    /// Finds the rights of the caller. This may wait for the keys of an issuer, within the caller's timeout.
    async fn identify(
        &self,
        authenticator: &Authenticator,
        request: &Parts,
    ) -> Result<Arc<Rights>, AuthenticationError> {
        let rights = authenticator.authenticate(&request.headers, request.extensions.get());
        let in_time = if !self.is_enforced() {
            // Rules that only report must not let a request wait for keys.
            futures_util::FutureExt::now_or_never(rights)
        } else if let Some(timeout) = self.request.timeout {
            tokio::time::timeout(timeout, rights).await.ok()
        } else {
            Some(rights.await)
        };
        in_time.unwrap_or(Err(AuthenticationError::KeysUnavailable))
    }

    /// Records that the credentials of this request were refused.
    fn deny(&self, problem: Problem) -> Problem {
        self.gateway
            .audit
            .write(&self.record(&self.route.name), Decision::Denied(problem.code(), problem.detail()));
        problem
    }

    /// Counts a live query or an export for as long as it lasts.
    pub(super) fn live_slot(&self, tenant: &TenantId) -> Result<Slot<'_>, Problem> {
        self.gateway.limits.admit(Class::Live, Some(tenant))
    }

    /// Authenticates a live query or a take again: tokens expire, and grants change.
    pub(super) async fn continued(&self, request: &Parts) -> Result<Self, Problem> {
        Ok(Self { identity: self.authenticate(request).await?, is_continued: true, ..self.clone() })
    }

    /// The version of the application that the gateway has now.
    pub(super) fn version(&self) -> u32 {
        (self.gateway.app)().version()
    }

    /// Earlier roles would allow what the active version forbids. Without any, callers would be refused for good.
    pub(super) fn check_version(&self) -> Result<(), Problem> {
        let why = self.gateway.versions.why_unusable();
        why.map_or(Ok(()), |why| {
            Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "busy", why).retryable(1_000))
        })
    }

    /// Decides about the action of this request. `requested` is the tenant that the request names.
    pub(super) fn permit(
        &self,
        requested: Option<TenantId>,
        action: Action<'_>,
        ids: Ids<'_>,
    ) -> Result<Permit<'_>, Problem> {
        if !matches!(action, Action::Admin(verb) if helps_without_version(verb)) {
            self.check_version()?;
        }

        let has_default = (self.gateway.tenancy == Tenancy::Single || self.is_impersonated())
            && action.scope() == Scope::Tenant;
        let requested =
            requested.or_else(|| (has_default && !self.has_one_tenant()).then(TenantId::default_tenant));

        // A switch before the decision only makes the nodes refuse the call.
        let version = self.version();
        let Authorization { tenant, rule, rows, is_reported } =
            self.authorize(requested.as_ref(), &action, ids)?;
        let Treatment { class, deadline, is_audited } = self.treatment(&action);
        Span::current().record("tenant_id", tenant.as_ref().map(TenantId::as_str));

        // Operators can still reach the data of tenants from before the single-tenant mode.
        if let Some(tenant) = tenant.as_ref().filter(|_| !matches!(action, Action::Admin(_))) {
            let checked = self.gateway.tenancy.check(tenant);
            checked.map_err(|error| {
                Problem::new(StatusCode::BAD_REQUEST, "invalid_tenant_id", error.to_string())
            })?;
        }

        let slot = class.map(|class| self.gateway.limits.admit(class, tenant.as_ref())).transpose();
        let slot = slot.inspect_err(|problem| {
            // An overloaded gateway only counts its refusals. A line for each would add to the load.
            if problem.code() != "overloaded" {
                self.audit(tenant.as_ref(), &action, ids, Decision::Denied(problem.code(), problem.detail()));
            }
        })?;

        // A reported action has its audit record already.
        if is_audited && !is_reported {
            self.audit(tenant.as_ref(), &action, ids, Decision::Allowed(rule.as_deref()));
        }
        Ok(Permit { incoming: self, tenant, rows, call: self.call(deadline, version), _slot: slot })
    }

    fn audit(&self, tenant: Option<&TenantId>, action: &Action<'_>, ids: Ids<'_>, decision: Decision<'_>) {
        self.gateway.audit.write(&Record { tenant, ids, ..self.record(action) }, decision);
    }

    /// Applies the access rules, and writes refusals and reports to the audit log.
    fn authorize(
        &self,
        requested: Option<&TenantId>,
        action: &Action<'_>,
        ids: Ids<'_>,
    ) -> Result<Authorization, Problem> {
        // The named tenant. If there is none, an action that needs a tenant gets the default one; others are for all.
        let tenant_without_rules = || {
            requested.cloned().or_else(|| (action.scope() == Scope::Tenant).then(TenantId::default_tenant))
        };
        let without_rules =
            || Authorization { tenant: tenant_without_rules(), rule: None, rows: None, is_reported: false };
        let report = |reason: &str, detail: &str| {
            if !self.is_continued {
                self.audit(requested, action, ids, Decision::Reported(reason, detail));
            }
            Authorization { is_reported: true, ..without_rules() }
        };

        let rights = match &self.identity {
            Identity::Anonymous | Identity::Webhook(_) => return Ok(without_rules()),
            Identity::Unverified => return Err(unauthenticated(AuthenticationError::Missing)),
            Identity::Unknown(error) => {
                return Ok(report(unauthenticated(*error).code(), &error.to_string()));
            }
            Identity::Known(rights) => rights,
        };
        let decision = decide(&(self.gateway.app)().roles, rights, requested, action);

        if self.is_enforced() {
            return match decision {
                Ok(Allowed { tenant, rule, rows }) => {
                    Ok(Authorization { tenant, rule: Some(rule), rows, is_reported: false })
                }
                Err(denied) => {
                    let tenant = requested.or(rights.only_tenant());
                    self.audit(
                        tenant,
                        action,
                        ids,
                        Decision::Denied(denied.reason(), &explain(denied, rights)),
                    );
                    Err(self.with_verdicts(
                        forbidden(denied, &rights.caller.name, action),
                        rights,
                        requested,
                        action,
                    ))
                }
            };
        }

        // The rules only report: the action goes on as without rules, and each difference is logged.
        Ok(match decision {
            Ok(Allowed { tenant, .. }) if tenant.is_some() && tenant != tenant_without_rules() => {
                report("tenant_changes", "the request names no tenant, and will be for the caller's tenant")
            }
            Ok(Allowed { rule, rows, .. }) => Authorization { rule: Some(rule), rows, ..without_rules() },
            Err(denied) => report(denied.reason(), &explain(denied, rights)),
        })
    }

    /// Which limit and which deadline apply to an action, and whether it is audited when it is allowed.
    fn treatment(&self, action: &Action<'_>) -> Treatment {
        let gateway = &*self.gateway;
        match *action {
            Action::Command(_) | Action::Signal(_) | Action::Webhook(_) => Treatment {
                class: Some(Class::Commands),
                deadline: gateway.command_deadline,
                is_audited: true,
            },
            // Runners limit their own commands, and sagas must be able to finish.
            Action::RunnerCommand(_) => {
                Treatment { class: None, deadline: gateway.command_deadline, is_audited: true }
            }
            Action::Job { step, .. } => Treatment {
                class: match step {
                    // A waiting worker is counted once, and not in each round.
                    JobStep::Take => (!self.is_continued).then_some(Class::IdleWorkers),
                    JobStep::Heartbeat | JobStep::End => Some(Class::JobReports),
                },
                deadline: gateway.command_deadline,
                is_audited: step == JobStep::End,
            },
            Action::Query { .. } => {
                // A live query is counted once, by its live slot, and not in each round.
                let class = (!self.is_continued).then_some(Class::Queries);
                Treatment { class, deadline: gateway.query_deadline, is_audited: false }
            }
            Action::Result { .. } => {
                Treatment { class: Some(Class::Live), deadline: ADMIN_DEADLINE, is_audited: false }
            }
            Action::Admin(verb) if !is_for_operators(verb) => {
                Treatment { class: None, deadline: ADMIN_DEADLINE, is_audited: false }
            }
            Action::Admin(AdminVerb::NodeDrain | AdminVerb::NodeReload) => {
                Treatment { class: Some(Class::Operators), deadline: DRAIN_DEADLINE, is_audited: true }
            }
            Action::Admin(verb) => {
                // An open console would fill the terminal of `dev` with lines that name no caller.
                let is_quiet = gateway.is_dev && self.caller().is_none() && verb.only_reads();
                Treatment { class: Some(Class::Operators), deadline: ADMIN_DEADLINE, is_audited: !is_quiet }
            }
        }
    }

    /// The context for calls to nodes. The caller's own timeout applies if it is shorter than `deadline`.
    fn call(&self, deadline: Duration, version: u32) -> Call<'_> {
        let own = Instant::now() + deadline;
        let shorter =
            self.request.timeout.filter(|timeout| *timeout < deadline).map(|timeout| self.started + timeout);
        Call {
            deadline: shorter.unwrap_or(own),
            is_shortened: shorter.is_some(),
            context: Some(&self.request.context),
            request_id: Some(&self.request.id),
            caller: self.caller(),
            version: Some(version),
        }
    }
}

/// What the access rules say about an action that may go on.
struct Authorization {
    /// `None` for all tenants.
    tenant: Option<TenantId>,
    /// The rule that allows the action.
    rule: Option<Arc<str>>,
    rows: Option<Vec<Arc<RowRule>>>,
    /// Enforced rules would have decided differently.
    is_reported: bool,
}

/// How a kind of action is limited and audited.
struct Treatment {
    /// `None` if no limit applies.
    class: Option<Class>,
    deadline: Duration,
    is_audited: bool,
}
