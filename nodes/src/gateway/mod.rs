//! The gateway: the HTTP API for clients, which calls the other nodes over gRPC.
//!
//! | request | is forwarded to |
//! |---|---|
//! | `POST /v1/commands/{type}/{id}` | `CommandService.Submit` of the aggregate node |
//! | `GET /v1/query/{view}/{id}` | `QueryService.Get` of the projection node that has the tenant |
//! | `GET /v1/query/{view}?limit=&after=` | `QueryService.List` of the same node |
//! | `POST /v1/signal/{saga}/{id}/{name}` | `SignalService.Send` of the runner that has the tenant |
//! | `GET /v1/openapi.json` | nothing: the gateway describes its application |
//! | `CommandService` over gRPC, used by runners | `CommandService` of the aggregate node |
//!
//! Every call to a node has a deadline. If the node does not answer, a query is repeated once. Commands and signals are
//! not repeated, but the caller can retry them with the same id. Errors are RFC 9457 problem details.

mod commands;
pub(crate) mod context;
mod description;
mod input;
mod partitions;
mod precondition;
mod queries;
mod relay;
mod response;
mod signals;

use crate::proto::command::command_service_client::CommandServiceClient;
use crate::proto::command::command_service_server::{self, CommandServiceServer};
use crate::proto::query::query_service_client::QueryServiceClient;
use crate::proto::signal::signal_service_client::SignalServiceClient;
use crate::telemetry;
use crate::upstream::ANSWER_BYTES_MAX;
use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::{get, post};
use cloudlysis_core::wire::envelope::PAYLOAD_BYTES_MAX;
pub use description::CurrentApp;
use description::CurrentDescription;
use partitions::PartitionNodes;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::service::Routes;
use tonic::transport::Channel;

/// Maximum size of a request body: the largest payload and the other fields.
const BODY_BYTES_MAX: usize = PAYLOAD_BYTES_MAX + (16 << 10);

/// The gRPC services of a gateway.
pub const GRPC_SERVICES: &[&str] = &[command_service_server::SERVICE_NAME];

/// The nodes that a gateway calls.
#[derive(Clone, Debug)]
pub struct Upstreams {
    /// The aggregate node, for commands.
    pub aggregate: Channel,
    /// The projection nodes, for queries. Each has the views of its partition's tenants.
    pub projections: Vec<Channel>,
    /// The runners, for signals. Each has the saga instances of its partition's tenants.
    pub runners: Vec<Channel>,
    pub deadlines: Deadlines,
}

/// The deadlines of calls to other nodes.
#[derive(Clone, Copy, Debug)]
pub struct Deadlines {
    pub command: Duration,
    pub query: Duration,
}

#[derive(Clone, Debug)]
struct Gateway {
    commands: CommandServiceClient<Channel>,
    queries: PartitionNodes<QueryServiceClient<Channel>>,
    signals: PartitionNodes<SignalServiceClient<Channel>>,
    deadlines: Deadlines,
    description: Arc<CurrentDescription>,
}

/// The HTTP routes of a gateway. `app` returns the application that they describe.
pub fn router(upstreams: Upstreams, app: CurrentApp) -> Router {
    let query_client = |node| QueryServiceClient::new(node).max_decoding_message_size(ANSWER_BYTES_MAX);
    let gateway = Gateway {
        commands: CommandServiceClient::new(upstreams.aggregate.clone()),
        queries: PartitionNodes::new(upstreams.projections.into_iter().map(query_client)),
        signals: PartitionNodes::new(upstreams.runners.into_iter().map(SignalServiceClient::new)),
        deadlines: upstreams.deadlines,
        description: Arc::new(CurrentDescription::new(app)),
    };
    telemetry::begin_gateway();
    Router::new()
        .route("/v1/commands/{kind}/{id}", post(commands::submit))
        .route("/v1/signal/{saga}/{id}/{name}", post(signals::send))
        .route("/v1/openapi.json", get(description::show))
        .route("/v1/query/{view}", get(queries::list))
        .route("/v1/query/{view}/{id}", get(queries::one))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(from_fn(count_request))
        .with_state(gateway)
}

/// The gRPC services of a gateway.
#[must_use]
pub fn services(upstreams: &Upstreams) -> Routes {
    let upstream = CommandServiceClient::new(upstreams.aggregate.clone());
    let relay = relay::Relay::new(upstream, upstreams.deadlines.command);
    Routes::new(CommandServiceServer::new(relay))
}

async fn count_request(request: Request, next: Next) -> Response {
    let route = match request.uri().path().split('/').nth(2) {
        Some("commands") => "commands",
        Some("query") => "query",
        Some("signal") => "signal",
        Some(_) | None => "other",
    };
    let started = Instant::now();
    let response = next.run(request).await;
    telemetry::gateway_request(route, response.status().as_u16(), started.elapsed());
    response
}
