//! Answers requests while a node starts and waits for its broker: probes work, all other requests get status 503.
//!
//! ```text
//! listening ─► starting: /health 200, /ready 503 ── streams and tenants are known ─► the node itself, on the same socket
//! ```
//!
//! So each client gets an answer, and no client takes a starting node for a ready one.

use crate::ServeError;
use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use cloudlysis_backends::upstream::not_processed;
use cloudlysis_io_nats::connect::Connection;
use cloudlysis_process::probes::{self, Probes};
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

/// The recommended delay before a retry. A broker is usually back within seconds, or much later.
const RETRY_AFTER_MS: u64 = 1_000;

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

impl Starting {
    /// Starts to answer requests on this listener, and returns the listener for the node.
    ///
    /// # Errors
    /// If the listener cannot be duplicated.
    pub fn answer(
        name: &'static str,
        listener: TcpListener,
        endpoint: Endpoint<'_>,
        broker: &Connection,
        metrics: &PrometheusHandle,
    ) -> Result<(Self, TcpListener), ServeError> {
        let probes = Probes::new(probes::Parts {
            broker: Some(broker.clone()),
            // These two never change, so their senders are dropped.
            partitions: vec![(name, watch::channel(Status::starting()).1)],
            draining: watch::channel(false).1,
            metrics: metrics.clone(),
            info: Arc::new(move || json!({ "node": name, "starting": true })),
        });
        tracing::info!(address = %endpoint.address, "listening: waiting for the broker");
        Self::serve(
            listener,
            endpoint,
            probes.router(),
            "the node is starting: /ready shows what it waits for",
        )
    }

    /// Like [`answer`](Self::answer), with any routes. `detail` is the answer to all other requests.
    pub fn serve(
        listener: TcpListener,
        endpoint: Endpoint<'_>,
        routes: Router,
        detail: &'static str,
    ) -> Result<(Self, TcpListener), ServeError> {
        // Both listeners use the same socket, so no connection is refused when the node takes over.
        let listener = listener.into_std().map_err(listener_error)?;
        let copy = listener.try_clone().and_then(TcpListener::from_std).map_err(listener_error)?;

        let refuse = async move |request: Request| {
            let content_type = request.headers().get(header::CONTENT_TYPE);
            if content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
                return not_processed(detail).into_http();
            }
            let problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, "starting", detail);
            problem.retryable(RETRY_AFTER_MS).into_response()
        };
        let router = endpoint.access.check_origin(endpoint.address, routes.fallback(refuse));

        // The server ends when `_stop` is dropped.
        let (stop, stopping) = watch::channel(false);
        drop(server::serve(copy, endpoint.tls, router, stopping));
        Ok((Self { _stop: stop }, TcpListener::from_std(listener).map_err(listener_error)?))
    }
}
