//! The HTTP routes of a gateway. The router is built from [`ROUTES`], and every route passes the checks of `edge`.
//!
//! Open to everyone are only `/health` and `/ready` with their aliases, the files of the console, gRPC health checks and
//! reflection, and CORS preflights. `/v1/me` needs credentials, but no right.
//! `/admin/…` is the same as `/v1/admin/…`, so the command line can use a gateway like a node.

use super::admin::NodeFor::{self, Aggregate, Any, Effects, Projection, Runner, Sagas};
use super::edge::{Gateway, Ids, Incoming, RouteInfo, is_for_operators};
use super::{GRPC_SERVICES, admin, commands, console, description, grpc, nodes, queries, signals};
use crate::admin::nodes::{NodeSamples, NodeStatus};
use crate::graph::{Diagram, Graph};
use crate::introspection;
use crate::probes::Probes;
use crate::problem::Problem;
use crate::settings::{Key, Settings};
use crate::telemetry::traces;
use axum::extract::Request;
use axum::http::{HeaderName, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on, post};
use axum::{Json, Router};
use cloudlysis_core::access::{Action, AdminVerb as Verb};
use std::sync::Arc;
use std::time::Duration;
use tower_http::cors::{AllowHeaders, AllowOrigin, CorsLayer};

#[derive(Debug)]
pub struct Route {
    pub method: &'static str,
    pub path: &'static str,
    handler: Handler,
}

#[derive(Clone, Copy, Debug)]
enum Handler {
    Command,
    Signal,
    Row,
    Page,
    Openapi,
    Graph,
    Caller,
    Nodes,
    Samples,
    Metrics,
    Info,
    Admin(Verb, NodeFor),
}

const GET: &str = "GET";
const POST: &str = "POST";

const fn route(method: &'static str, path: &'static str, handler: Handler) -> Route {
    Route { method, path, handler }
}

const fn admin(method: &'static str, path: &'static str, verb: Verb, node: NodeFor) -> Route {
    route(method, path, Handler::Admin(verb, node))
}

pub const ROUTES: &[Route] = &[
    route(POST, traces::COMMANDS, Handler::Command),
    route(POST, traces::SIGNALS, Handler::Signal),
    route(GET, "/v1/query/{view}", Handler::Page),
    route(POST, "/v1/query/{view}", Handler::Page),
    route(GET, "/v1/query/{view}/{id}", Handler::Row),
    route(GET, "/v1/openapi.json", Handler::Openapi),
    route(GET, "/v1/graph", Handler::Graph),
    route(GET, "/v1/me", Handler::Caller),
    route(GET, "/v1/admin/nodes", Handler::Nodes),
    route(GET, "/v1/admin/nodes/samples", Handler::Samples),
    route(GET, "/metrics", Handler::Metrics),
    route(GET, "/info", Handler::Info),
    admin(POST, "/v1/admin/drain", Verb::NodeDrain, Any),
    admin(POST, "/v1/admin/reload", Verb::NodeReload, Runner),
    admin(GET, "/v1/admin/aggregate/{type}/{id}", Verb::AggregateShow, Aggregate),
    admin(POST, "/v1/admin/aggregate/{type}/{id}/accept-gap", Verb::AcceptGap, Aggregate),
    admin(GET, "/v1/admin/events", Verb::EventShow, Aggregate),
    admin(GET, "/v1/admin/events/{seq}", Verb::EventShow, Aggregate),
    admin(GET, "/v1/admin/runner/sagas", Verb::SagaList, Sagas),
    admin(GET, "/v1/admin/runner/lost", Verb::AuditLost, Sagas),
    admin(POST, "/v1/admin/runner/replays/{saga}", Verb::SagaReplay, Sagas),
    admin(GET, "/v1/admin/runner/sagas/{saga}/{id}", Verb::SagaShow, Sagas),
    admin(GET, "/v1/admin/runner/sagas/{saga}/{id}/history", Verb::SagaExport, Sagas),
    admin(GET, "/v1/admin/runner/sagas/{saga}/{id}/timeline", Verb::SagaExport, Sagas),
    admin(GET, "/v1/admin/runner/sagas/{saga}/{id}/migration", Verb::SagaExport, Sagas),
    admin(POST, "/v1/admin/runner/sagas/{saga}/{id}/signals/{signal}", Verb::SagaSignal, Sagas),
    admin(POST, "/v1/admin/runner/sagas/{saga}/{id}/pause", Verb::SagaPause, Sagas),
    admin(POST, "/v1/admin/runner/sagas/{saga}/{id}/resume", Verb::SagaResume, Sagas),
    admin(POST, "/v1/admin/runner/sagas/{saga}/{id}/cancel", Verb::SagaCancel, Sagas),
    admin(POST, "/v1/admin/runner/sagas/{saga}/{id}/kill", Verb::SagaKill, Sagas),
    admin(POST, "/v1/admin/runner/sagas/{saga}/{id}/restart", Verb::SagaRestart, Sagas),
    admin(POST, "/v1/admin/runner/sagas/{saga}/{id}/migrate", Verb::SagaMigrate, Sagas),
    admin(GET, "/v1/admin/runner/schedules", Verb::ScheduleList, Sagas),
    admin(GET, "/v1/admin/runner/schedules/{schedule}", Verb::ScheduleShow, Sagas),
    admin(POST, "/v1/admin/runner/schedules/{schedule}/pause", Verb::SchedulePause, Sagas),
    admin(POST, "/v1/admin/runner/schedules/{schedule}/resume", Verb::ScheduleResume, Sagas),
    admin(POST, "/v1/admin/runner/schedules/{schedule}/trigger", Verb::ScheduleTrigger, Sagas),
    admin(POST, "/v1/admin/runner/schedules/{schedule}/backfill", Verb::ScheduleBackfill, Sagas),
    admin(POST, "/v1/admin/runner/schedules/{schedule}/stop-backfill", Verb::ScheduleBackfill, Sagas),
    admin(GET, "/v1/admin/runner/effects", Verb::AuditEffects, Effects),
    admin(GET, "/v1/admin/runner/effects/unknown", Verb::AuditEffects, Effects),
    admin(GET, "/v1/admin/runner/effects/ledger", Verb::EffectList, Effects),
    admin(GET, "/v1/admin/runner/effects/ledger/{id}", Verb::EffectShow, Effects),
    admin(POST, "/v1/admin/runner/effects/ledger/{id}/retry", Verb::EffectRetry, Effects),
    admin(POST, "/v1/admin/runner/effects/ledger/{id}/settle", Verb::EffectSettle, Effects),
    admin(GET, "/v1/admin/runner/dlq", Verb::DlqList, Runner),
    admin(GET, "/v1/admin/runner/dlq/groups", Verb::DlqGroups, Runner),
    admin(GET, "/v1/admin/runner/dlq/messages", Verb::DlqShow, Runner),
    admin(GET, "/v1/admin/runner/dlq/selections", Verb::DlqList, Runner),
    admin(POST, "/v1/admin/runner/dlq/selections", Verb::DlqSelect, Runner),
    admin(GET, "/v1/admin/runner/dlq/selections/{id}", Verb::DlqList, Runner),
    admin(POST, "/v1/admin/runner/dlq/selections/{id}/replay", Verb::DlqReplay, Runner),
    admin(POST, "/v1/admin/runner/dlq/selections/{id}/discard", Verb::DlqDiscard, Runner),
    admin(POST, "/v1/admin/runner/dlq/selections/{id}/unselect", Verb::DlqSelect, Runner),
    admin(POST, "/v1/admin/runner/dlq/skip", Verb::DlqDiscard, Runner),
    admin(POST, "/v1/admin/runner/dlq/edit", Verb::DlqEdit, Runner),
    admin(GET, "/v1/admin/projection/views", Verb::ViewList, Projection),
    admin(GET, "/v1/admin/projection/views/{view}/diff", Verb::ViewDiff, Projection),
    admin(POST, "/v1/admin/projection/views/{view}/rebuild", Verb::ViewRebuild, Projection),
    admin(POST, "/v1/admin/projection/views/{view}/promote", Verb::ViewPromote, Projection),
    admin(POST, "/v1/admin/projection/views/{view}/rollback", Verb::ViewRollback, Projection),
    admin(POST, "/v1/admin/projection/views/{view}/drop", Verb::ViewDrop, Projection),
    admin(GET, "/v1/admin/projection/dlq", Verb::DlqList, Projection),
    admin(GET, "/v1/admin/projection/dlq/groups", Verb::DlqGroups, Projection),
    admin(GET, "/v1/admin/projection/dlq/messages", Verb::DlqShow, Projection),
    admin(GET, "/v1/admin/projection/dlq/selections", Verb::DlqList, Projection),
    admin(POST, "/v1/admin/projection/dlq/selections", Verb::DlqSelect, Projection),
    admin(GET, "/v1/admin/projection/dlq/selections/{id}", Verb::DlqList, Projection),
    admin(POST, "/v1/admin/projection/dlq/selections/{id}/replay", Verb::DlqReplay, Projection),
    admin(POST, "/v1/admin/projection/dlq/selections/{id}/discard", Verb::DlqDiscard, Projection),
    admin(POST, "/v1/admin/projection/dlq/selections/{id}/unselect", Verb::DlqSelect, Projection),
    admin(POST, "/v1/admin/projection/dlq/skip", Verb::DlqDiscard, Projection),
    admin(POST, "/v1/admin/projection/dlq/edit", Verb::DlqEdit, Projection),
];

/// Paths that end with a verb. A misspelt one gets the list of the right ones.
const WITH_VERBS: [&str; 6] = [
    "/v1/admin/projection/views/{view}/",
    "/v1/admin/runner/sagas/{saga}/{id}/",
    "/v1/admin/runner/schedules/{schedule}/",
    "/v1/admin/runner/effects/ledger/{id}/",
    "/v1/admin/runner/dlq/selections/{id}/",
    "/v1/admin/projection/dlq/selections/{id}/",
];

impl Route {
    const fn info(&self) -> RouteInfo {
        let (kind, is_for_operators) = match self.handler {
            Handler::Command => ("command", false),
            Handler::Signal => ("signal", false),
            Handler::Row | Handler::Page => ("query", false),
            Handler::Openapi | Handler::Graph | Handler::Caller | Handler::Metrics | Handler::Info => {
                ("admin", false)
            }
            Handler::Nodes | Handler::Samples => ("admin", true),
            Handler::Admin(verb, _) => ("admin", is_for_operators(verb)),
        };
        RouteInfo { name: self.path, kind, is_for_operators }
    }

    /// The handlers are boxed. Otherwise every request would move the future of the largest one.
    async fn handle(
        &self,
        probes: Probes,
        incoming: Incoming,
        request: Request,
    ) -> Result<Response, Problem> {
        let permit = |verb| incoming.permit(None, Action::Admin(verb), Ids::default());
        match self.handler {
            Handler::Command => Box::pin(commands::submit(&incoming, request)).await,
            Handler::Signal => Box::pin(signals::send(&incoming, request)).await,
            Handler::Row => Box::pin(queries::one(&incoming, request.into_parts().0)).await,
            Handler::Page => Box::pin(queries::list(&incoming, request, &probes)).await,
            Handler::Openapi => Ok(description::show(&permit(Verb::Openapi)?, request.headers())),
            Handler::Graph => {
                Ok(Json(Diagram::of(&Graph::of(&permit(Verb::Openapi)?.app()))).into_response())
            }
            Handler::Caller => incoming.describe_caller(&request.into_parts().0),
            Handler::Nodes => {
                Ok(Box::pin(nodes::list::<NodeStatus>(&permit(Verb::NodeList)?, &probes)).await)
            }
            Handler::Samples => {
                Ok(Box::pin(nodes::list::<NodeSamples>(&permit(Verb::NodeList)?, &probes)).await)
            }
            Handler::Metrics => permit(Verb::NodeMetrics).map(|_| probes.metrics()),
            Handler::Info => permit(Verb::NodeInfo).map(|_| Json(probes.info()).into_response()),
            Handler::Admin(verb, node) => Box::pin(admin::forward(&incoming, verb, node, request)).await,
        }
    }
}

fn with_alias(path: &str) -> impl Iterator<Item = &str> {
    [path].into_iter().chain(path.strip_prefix("/v1").filter(|path| path.starts_with("/admin/")))
}

/// Everything that the listener of a gateway serves.
pub(crate) fn router(gateway: &Arc<Gateway>, probes: &Probes, settings: &Settings) -> Router {
    let mut router = probes
        .health_router()
        .merge(introspection::router(probes, &GRPC_SERVICES))
        .merge(console::router(settings))
        .merge(grpc::router(gateway));
    for route in ROUTES {
        let (gateway, probes) = (Arc::clone(gateway), probes.clone());
        let serve = move |request| {
            gateway.serve(route.info(), request, |incoming, request| route.handle(probes, incoming, request))
        };
        let method = if route.method == GET { MethodFilter::GET } else { MethodFilter::POST };
        router =
            with_alias(route.path).fold(router, |router, path| router.route(path, on(method, serve.clone())));
    }
    for prefix in WITH_VERBS {
        let verbs = ROUTES
            .iter()
            .filter(|route| route.method == POST)
            .filter_map(|route| route.path.strip_prefix(prefix));
        let detail = format!("unknown operation; known: {}", verbs.collect::<Vec<_>>().join(", "));
        let problem = Problem::new(StatusCode::NOT_FOUND, "unknown_verb", detail);
        router = with_alias(prefix)
            .fold(router, |router, path| router.route(&format!("{path}{{verb}}"), post(problem.clone())));
    }
    let origins: Vec<_> = settings.list(Key::CorsOrigins).filter_map(|origin| origin.parse().ok()).collect();
    if origins.is_empty() {
        return router;
    }
    let exposed = [
        "cloudlysis-position",
        "etag",
        "idempotency-replayed",
        "retry-after",
        "www-authenticate",
        "x-correlation-id",
        "x-request-id",
    ];
    let cors = CorsLayer::new()
        .allow_origin(AllowOrigin::list(origins))
        .allow_methods([Method::GET, Method::POST])
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers(exposed.map(HeaderName::from_static))
        .max_age(Duration::from_secs(600));
    router.layer(cors)
}
