//! Calls that a gateway forwards to a node: who made them, and the service `NodeAdmin`.
//!
//! The gateway has checked the rights of the caller. The node checks only the gateway ([`crate::token`]).

use super::fields;
use crate::problem::or_problem;
use crate::proto::node::node_admin_server::{NodeAdmin, NodeAdminServer};
use crate::proto::node::{DescribeRequest, DescribeResponse, OperateRequest, OperateResponse};
use crate::server;
use crate::upstream::{CALLER_HEADER, REQUEST_ID_HEADER};
use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, Method};
use axum::middleware::{Next, from_fn};
use cloudlysis_core::placement::Tenants;
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use tower::ServiceExt;
use tracing::Instrument;

/// Longer than every name that a gateway makes from a token or a key.
const CALLER_BYTES_MAX: usize = 512;

tokio::task_local! {
    static CALLER: Option<String>;
}

/// The operator who has sent the current request, if a gateway has authenticated them.
pub(super) fn caller() -> Option<String> {
    CALLER.try_with(Clone::clone).ok().flatten()
}

fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

/// Logs the context of a call from another node.
pub(crate) fn log_call(method: &str, headers: &HeaderMap) {
    tracing::debug!(
        method,
        caller = text(headers, CALLER_HEADER),
        request_id = text(headers, REQUEST_ID_HEADER),
        correlation_id = text(headers, "x-correlation-id"),
        traceparent = text(headers, "traceparent"),
        "call"
    );
}

/// Makes the name of the operator known to the handlers of these routes, and to their lines in the log.
pub(crate) fn with_caller(router: Router) -> Router {
    router.route_layer(from_fn(|request: axum::extract::Request, next: Next| {
        log_call(request.uri().path(), request.headers());
        let caller = text(request.headers(), CALLER_HEADER)
            .map(|name| name[..name.floor_char_boundary(CALLER_BYTES_MAX)].to_owned());
        let span =
            tracing::info_span!("operator", caller, request_id = text(request.headers(), REQUEST_ID_HEADER));
        CALLER.scope(caller, next.run(request)).instrument(span)
    }))
}

pub(crate) struct Forwarded {
    /// Without `has_tenant`.
    pub(crate) description: DescribeResponse,
    pub(crate) tenants: watch::Receiver<Tenants>,
    /// The routes under `/admin`.
    pub(crate) routes: Router,
}

impl Forwarded {
    pub(crate) fn router(self) -> Router {
        server::grpc(Routes::new(NodeAdminServer::new(self)))
    }
}

#[tonic::async_trait]
impl NodeAdmin for Forwarded {
    async fn describe(
        &self,
        request: Request<DescribeRequest>,
    ) -> Result<Response<DescribeResponse>, Status> {
        let tenant = request.get_ref().tenant_id.as_deref().map(fields::tenant).transpose()?;
        let has_tenant = tenant.is_none_or(|tenant| self.tenants.borrow().has(&tenant));
        Ok(Response::new(DescribeResponse { has_tenant, ..self.description.clone() }))
    }

    async fn operate(&self, request: Request<OperateRequest>) -> Result<Response<OperateResponse>, Status> {
        let (context, _, OperateRequest { changes, target, headers, body }) = request.into_parts();
        let request = axum::http::Request::builder()
            .method(if changes { Method::POST } else { Method::GET })
            .uri(target);
        let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let request =
            context.as_ref().iter().fold(request, |request, (name, value)| request.header(name, value));
        let request =
            request.body(Body::from(body)).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let Ok(response) = self.routes.clone().oneshot(request).await;
        let (head, body) = or_problem(response).into_parts();
        let body = axum::body::to_bytes(body, usize::MAX)
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        let headers =
            head.headers.iter().map(|(name, value)| (name.to_string(), value.as_bytes().to_vec())).collect();
        Ok(Response::new(OperateResponse { status: head.status.as_u16().into(), headers, body: body.into() }))
    }
}
