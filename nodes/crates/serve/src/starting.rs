//! Answers requests while a node starts and waits for its broker: probes work, all other requests get status 503.
//!
//! ```text
//! listening ─► starting: /health 200, /ready 503 ── streams and tenants are known ─► the node itself, on the same socket
//! ```
//!
//! So each client gets a response, and no client takes a starting node for a ready one.

use crate::ServeError;
use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use cloudlysis_backends::upstream::not_processed;
use cloudlysis_backends::versions::Versions;
use cloudlysis_io_nats::connect::Connection;
use cloudlysis_process::probes::{self, Findings, Probes};
use cloudlysis_process::problem::Problem;
use cloudlysis_process::server::{self, ListenerAccess};
use cloudlysis_process::status::Status;
use cloudlysis_process::tls::ServerTls;
use metrics_exporter_prometheus::PrometheusHandle;
use serde_json::json;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// The network simulation has no sockets of the operating system.
#[cfg(network_simulation)]
type StdListener = TcpListener;
#[cfg(not(network_simulation))]
type StdListener = std::net::TcpListener;

/// The recommended delay before a retry. A broker is usually back within seconds, or much later.
const RETRY_AFTER_MS: u64 = 1_000;

/// What a node that starts says to all requests except probes.
pub const DETAIL: &str = "the node is starting: /ready shows what it waits for";

/// Answers requests until it is dropped. Requests in flight are still finished.
pub struct Starting {
    _stop: watch::Sender<bool>,
}

/// Where a listener is reached, and how it is protected.
pub struct Endpoint<'a> {
    pub address: SocketAddr,
    pub access: &'a ListenerAccess,
    pub tls: Option<ServerTls>,
}

fn listener_error(source: std::io::Error) -> ServeError {
    ServeError::System { what: "a copy of the listener", source }
}

/// A listening socket that several servers use, one after the other. No connection is refused in between.
#[derive(Debug)]
pub struct Socket(StdListener);

impl Socket {
    /// # Errors
    /// If the listener cannot be taken from its runtime.
    pub fn new(listener: TcpListener) -> Result<Self, ServeError> {
        listener.into_std().map(Self).map_err(listener_error)
    }

    /// # Errors
    /// If the socket cannot be duplicated.
    pub fn listener(&self) -> Result<TcpListener, ServeError> {
        self.0.try_clone().and_then(TcpListener::from_std).map_err(listener_error)
    }
}

pub(crate) fn is_grpc(request: &Request) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// The response to a request that was not processed, and can be repeated. `code` is for HTTP, and `status` for gRPC.
pub(crate) fn unavailable(request: &Request, code: &'static str, status: tonic::Status) -> Response {
    if is_grpc(request) {
        return status.into_http();
    }

    let problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, code, status.message());
    problem.retryable(RETRY_AFTER_MS).into_response()
}

impl Starting {
    /// Starts to answer requests on this socket.
    ///
    /// # Errors
    /// If the listener cannot be duplicated.
    pub fn respond(
        name: &'static str,
        socket: &Socket,
        endpoint: Endpoint<'_>,
        broker: &Connection,
        metrics: &PrometheusHandle,
        versions: &Versions,
    ) -> Result<Self, ServeError> {
        let probes = Probes::new(probes::Parts {
            broker: Some(broker.clone()),
            // These two never change, so their senders are dropped.
            partitions: vec![(name, watch::channel(Status::starting()).1)],
            draining: watch::channel(false).1,
            metrics: metrics.clone(),
            info: Arc::new(move || json!({ "node": name, "starting": true })),
        });
        let broker = broker.clone();
        let versions = versions.clone();
        let probes = probes.with_findings(move || Findings {
            not_ready: broker.missing_jetstream().into_iter().chain(versions.problem()).collect(),
            warnings: Vec::new(),
        });

        tracing::info!(address = %endpoint.address, "listening: waiting for the broker");
        Self::serve(socket, endpoint, probes.router(), DETAIL)
    }

    /// Like [`respond`](Self::respond), with any routes. `detail` is the response to all other requests.
    pub fn serve(
        socket: &Socket,
        endpoint: Endpoint<'_>,
        routes: Router,
        detail: &'static str,
    ) -> Result<Self, ServeError> {
        let refuse = async move |request: Request| unavailable(&request, "starting", not_processed(detail));
        let router = endpoint.access.check_origin(endpoint.address, routes.fallback(refuse));

        // The server ends when `_stop` is dropped.
        let (stop, stopping) = watch::channel(false);
        drop(server::serve(socket.listener()?, endpoint.tls, router, stopping));
        Ok(Self { _stop: stop })
    }
}
