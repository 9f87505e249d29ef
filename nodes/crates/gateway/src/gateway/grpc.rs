//! The gRPC services of a gateway. They pass the same checks as its HTTP routes.
//!
//! The tenant is in the message. A message is decoded, checked and encoded again, so the node reads exactly what was checked.

mod runner_admin;

use super::admission::{Gateway, Incoming, RouteInfo};
use super::input::bad_request;
use super::{commands, live, queries, signals};
use axum::Router;
use axum::middleware::{Next, from_fn};
use cloudlysis_backends::aggregate::{context_message, read_context};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_process::problem::Problem;
use cloudlysis_process::server;
use cloudlysis_proto::admin::runner_admin_server;
use cloudlysis_proto::command::command_service_server::{self, CommandService, CommandServiceServer};
use cloudlysis_proto::command::submit_response::Outcome;
use cloudlysis_proto::command::{Refusal, SubmitRequest, SubmitResponse};
use cloudlysis_proto::query::query_service_server::{self, QueryService, QueryServiceServer};
use cloudlysis_proto::query::{
    GetRequest, GetResponse, ListRequest, ListResponse, WatchRequest, WatchResponse,
};
use cloudlysis_proto::signal::signal_service_server::{self, SignalService, SignalServiceServer};
use cloudlysis_proto::signal::{SendRequest, SendResponse};
use std::sync::Arc;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

pub const GRPC_SERVICES: [&str; 4] = [
    command_service_server::SERVICE_NAME,
    signal_service_server::SERVICE_NAME,
    query_service_server::SERVICE_NAME,
    runner_admin_server::SERVICE_NAME,
];

pub(super) fn router(gateway: &Arc<Gateway>) -> Router {
    // In the order of `GRPC_SERVICES`.
    let services = [
        ("command", server::grpc(Routes::new(CommandServiceServer::new(Services)))),
        ("signal", server::grpc(Routes::new(SignalServiceServer::new(Services)))),
        ("query", server::grpc(Routes::new(QueryServiceServer::new(Services)))),
        ("admin", runner_admin::router()),
    ];

    let mut router = Router::new();
    for (name, (kind, service)) in GRPC_SERVICES.into_iter().zip(services) {
        let route = RouteInfo { name, kind, is_for_operators: kind == "admin" };
        router = router.merge(with_authentication(service, Arc::clone(gateway), route));
    }
    router
}

/// Authenticates each call of a service, and passes the [`Incoming`] to its handler.
fn with_authentication(service: Router, gateway: Arc<Gateway>, route: RouteInfo) -> Router {
    service.route_layer(from_fn(move |request: axum::extract::Request, next: Next| {
        Arc::clone(&gateway).serve(route, request, |incoming, mut request| async move {
            request.extensions_mut().insert(incoming);
            Ok(next.run(request).await)
        })
    }))
}

/// It has no state: only [`Incoming`] leads to the nodes.
struct Services;

/// Takes the authenticated request that [`with_authentication`] has attached to a call.
fn incoming<M>(request: &mut Request<M>) -> Incoming {
    request.extensions_mut().remove().expect("the layer of every service adds it")
}

fn tenant(id: &str) -> Result<Option<TenantId>, Problem> {
    TenantId::of_name(id)
        .map(Some)
        .map_err(|error| bad_request("invalid_tenant_id", format!("`tenant_id`: {error}")))
}

#[tonic::async_trait]
impl CommandService for Services {
    async fn submit(&self, mut request: Request<SubmitRequest>) -> Result<Response<SubmitResponse>, Status> {
        let mut incoming = incoming(&mut request);
        let mut message = request.into_inner();

        // The context in the message takes precedence over that in the metadata. Afterwards both are the same.
        match &message.context {
            Some(context) => incoming.request.context = read_context(context, &message.command_id),
            None => message.context = Some(context_message(&incoming.request.context)),
        }

        Ok(Response::new(match tenant(&message.tenant_id) {
            Ok(tenant) => commands::forward(&incoming, tenant, message).await??,
            // As an aggregate node answers.
            Err(problem) => {
                let refusal = Refusal {
                    code: problem.code().into(),
                    message: problem.detail().into(),
                    errors: Vec::new(),
                };
                SubmitResponse { outcome: Some(Outcome::Invalid(refusal)) }
            }
        }))
    }
}

#[tonic::async_trait]
impl SignalService for Services {
    async fn send(&self, mut request: Request<SendRequest>) -> Result<Response<SendResponse>, Status> {
        let incoming = incoming(&mut request);
        let message = request.into_inner();
        Ok(Response::new(signals::forward(&incoming, tenant(&message.tenant_id)?, message).await?))
    }
}

#[tonic::async_trait]
impl QueryService for Services {
    async fn get(&self, mut request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let incoming = incoming(&mut request);
        let mut message = request.into_inner();
        Ok(Response::new(queries::get(&incoming, tenant(&message.tenant_id)?, &mut message).await?))
    }

    async fn watch(&self, mut request: Request<WatchRequest>) -> Result<Response<WatchResponse>, Status> {
        let incoming = incoming(&mut request);
        let WatchRequest { query, resume, no_wait } = request.into_inner();
        let mut query = query.unwrap_or_default();
        let permit = queries::permit(&incoming, tenant(&query.tenant_id)?, &mut query)?;
        Ok(Response::new(live::poll(&permit, &query, &resume, no_wait).await?))
    }

    async fn list(&self, mut request: Request<ListRequest>) -> Result<Response<ListResponse>, Status> {
        let incoming = incoming(&mut request);
        let message = request.into_inner();
        Ok(Response::new(queries::page(&incoming, tenant(&message.tenant_id)?, message).await?))
    }
}
