//! Answers requests while a node starts and waits for its broker: probes work, all other requests get status 503.
//!
//! ```text
//! listening ─► starting: /health 200, /ready 503 ── streams and tenants are known ─► the node itself, on the same socket
//! ```
//!
//! So each client gets a response, and no client takes a starting node for a ready one.

use crate::ServeError;
use crate::listener::Listener;
use crate::process::Process;
use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use cloudlysis_backends::upstream::not_processed;
use cloudlysis_gateway::gateway::console;
use cloudlysis_process::probes::{self, Findings, Probes};
use cloudlysis_process::problem::Problem;
use cloudlysis_process::server;
use cloudlysis_process::status::Status;
use serde_json::json;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The recommended delay before a retry. A broker is usually back within seconds, or much later.
const RETRY_AFTER_MS: u64 = 1_000;

/// What a node that starts says to all requests except probes.
const DETAIL: &str = "the node is starting: /ready shows what it waits for";

/// Answers requests until it is dropped. Requests in flight are still finished.
pub(crate) struct Starting {
    stop: watch::Sender<bool>,
    server: JoinHandle<()>,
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
    /// Responds to the probes of a process that has no roles yet. `dev` also shows its console.
    pub(crate) fn respond(process: &Process, listener: &Listener) -> Result<Self, ServeError> {
        let name = process.settings.node().name();
        let broker = process.broker.connection().clone();
        let probes = Probes::new(probes::Parts {
            broker: Some(broker.clone()),
            // These two never change, so their senders are dropped.
            partitions: vec![(name, watch::channel(Status::starting()).1)],
            draining: watch::channel(false).1,
            metrics: process.metrics.clone(),
            info: Arc::new(move || json!({ "node": name, "starting": true })),
        });
        let versions = process.versions.clone();
        let probes = probes.with_findings(move || Findings {
            not_ready: broker.missing_jetstream().into_iter().chain(versions.problem()).collect(),
            warnings: Vec::new(),
        });

        tracing::info!(address = %listener.address, "listening: waiting for the broker");
        let is_dev = process.settings.is_dev();
        Self::serve(listener, if is_dev { console::router(&process.settings) } else { probes.router() })
    }

    /// Serves these routes, and refuses all other requests.
    pub(crate) fn serve(listener: &Listener, routes: Router) -> Result<Self, ServeError> {
        let refuse = async |request: Request| unavailable(&request, "starting", not_processed(DETAIL));

        // The server ends when `stop` is dropped.
        let (stop, stopping) = watch::channel(false);
        let server = listener.serve(routes.fallback(refuse), stopping)?;
        Ok(Self { stop, server })
    }

    /// Returns when this server can take no further connection.
    pub(crate) async fn finish(self) {
        drop(self.stop);
        server::finish(self.server).await;
    }
}
