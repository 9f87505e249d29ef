//! Calls that a gateway forwards to a node: who made them, and the service `NodeAdmin`.
//!
//! The gateway has checked the rights of the caller. The node checks only the gateway ([`cloudlysis_process::token`]).

use super::fields;
use super::verbs::Operation;
use axum::Router;
use axum::body::Body;
use axum::http::Method;
use axum::middleware::{Next, from_fn};
use cloudlysis_core::placement::Tenants;
use cloudlysis_process::context::{CALLER_HEADER, REQUEST_ID_HEADER, header_text, log_call};
use cloudlysis_process::problem::or_problem;
use cloudlysis_process::{operator, server};
use cloudlysis_proto::node::node_admin_server::{NodeAdmin, NodeAdminServer};
use cloudlysis_proto::node::{DescribeRequest, DescribeResponse, OperateRequest, OperateResponse};
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use tower::ServiceExt;
use tracing::Instrument;

/// Longer than every name that a gateway makes from a token or a key.
const CALLER_BYTES_MAX: usize = 512;

/// Makes the name of the operator known to the handlers of these routes, and to their lines in the log.
pub fn with_caller(router: Router) -> Router {
    router.route_layer(from_fn(|request: axum::extract::Request, next: Next| {
        log_call(request.uri().path(), request.headers());
        let caller = header_text(request.headers(), CALLER_HEADER)
            .map(|name| name[..name.floor_char_boundary(CALLER_BYTES_MAX)].to_owned());
        let span = tracing::info_span!(
            "operator",
            caller,
            request_id = header_text(request.headers(), REQUEST_ID_HEADER)
        );
        operator::as_caller(caller, next.run(request)).instrument(span)
    }))
}

pub struct Forwarded {
    /// Without `has_tenant`.
    pub description: DescribeResponse,
    pub tenants: watch::Receiver<Tenants>,
    /// The routes under `/admin`.
    pub routes: Router,
}

/// The extension of a request that no partition of this runner takes. Only reports about the process are still served.
#[derive(Clone, Debug)]
pub struct Refusal(pub Status);

impl Forwarded {
    pub fn router(self) -> Router {
        server::grpc(Routes::new(NodeAdminServer::new(self)))
    }
}

#[tonic::async_trait]
impl NodeAdmin for Forwarded {
    async fn describe(
        &self,
        request: Request<DescribeRequest>,
    ) -> Result<Response<DescribeResponse>, Status> {
        if let Some(Refusal(status)) = request.extensions().get() {
            return Err(status.clone());
        }

        let tenant = request.get_ref().tenant_id.as_deref().map(fields::tenant).transpose()?;
        let has_tenant = tenant.is_none_or(|tenant| self.tenants.borrow().has(&tenant));
        Ok(Response::new(DescribeResponse { has_tenant, ..self.description.clone() }))
    }

    /// Passes the HTTP request in this call to the routes under `/admin`, and returns their response.
    async fn operate(&self, request: Request<OperateRequest>) -> Result<Response<OperateResponse>, Status> {
        if let Some(Refusal(status)) = request.extensions().get()
            && !request.get_ref().target.starts_with(Operation::NodeList.route())
        {
            return Err(status.clone());
        }

        let request = http_request(request)?;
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

/// The HTTP request that a call contains. The metadata of the call becomes further headers.
fn http_request(call: Request<OperateRequest>) -> Result<axum::extract::Request, Status> {
    let (metadata, _, OperateRequest { changes, target, headers, body }) = call.into_parts();
    let method = if changes { Method::POST } else { Method::GET };

    let mut request = axum::http::Request::builder().method(method).uri(target);
    for (name, value) in headers {
        request = request.header(name, value);
    }
    for (name, value) in metadata.as_ref() {
        request = request.header(name, value);
    }
    request.body(Body::from(body)).map_err(|error| Status::invalid_argument(error.to_string()))
}
