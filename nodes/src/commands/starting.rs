//! Answers requests while a node starts and waits for its broker: probes work, all other requests get status 503.
//!
//! ```text
//! listening ─► starting: /health 200, /ready 503 ── streams and tenants are known ─► the node itself, on the same socket
//! ```
//!
//! So each client gets an answer, and no client takes a starting node for a ready one.

use super::CommandError;
use crate::partition::Status;
use crate::probes::{self, Probes};
use crate::problem::Problem;
use crate::server::{self, ListenerAccess};
use crate::tls::ServerTls;
use crate::upstream::not_processed;
use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use cloudlysis_io_nats::connect::Connection;
use metrics_exporter_prometheus::PrometheusHandle;
use serde_json::json;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// The recommended delay before a retry. A broker is usually back within seconds, or much later.
const RETRY_AFTER_MS: u64 = 1_000;

/// Answers requests until it is dropped. Requests in flight are still finished.
pub(super) struct Starting {
    _stop: watch::Sender<bool>,
}

fn listener_error(source: std::io::Error) -> CommandError {
    CommandError::System { what: "a copy of the listener", source }
}

impl Starting {
    /// Starts to answer requests on this listener, and returns the listener for the node.
    ///
    /// # Errors
    /// If the listener cannot be duplicated.
    pub(super) fn answer(
        name: &'static str,
        listener: TcpListener,
        at: (SocketAddr, &ListenerAccess, Option<ServerTls>),
        broker: &Connection,
        metrics: &PrometheusHandle,
    ) -> Result<(Self, TcpListener), CommandError> {
        let probes = Probes::new(probes::Parts {
            broker: Some(broker.clone()),
            partitions: vec![(name, watch::channel(Status::starting()).1)],
            draining: watch::channel(false).1,
            metrics: metrics.clone(),
            info: Arc::new(move || json!({ "node": name, "starting": true })),
        });
        tracing::info!(address = %at.0, "listening: waiting for the broker");
        Self::serve(listener, at, probes.router(), "the node is starting: /ready shows what it waits for")
    }

    /// Like [`answer`](Self::answer), with any routes. `detail` is the answer to all other requests.
    pub(super) fn serve(
        listener: TcpListener,
        (address, openness, tls): (SocketAddr, &ListenerAccess, Option<ServerTls>),
        routes: Router,
        detail: &'static str,
    ) -> Result<(Self, TcpListener), CommandError> {
        let listener = listener.into_std().map_err(listener_error)?;
        let copy = listener.try_clone().and_then(TcpListener::from_std).map_err(listener_error)?;
        let (stop, stopping) = watch::channel(false);
        let refuse = async move |request: Request| {
            let content_type = request.headers().get(header::CONTENT_TYPE);
            if content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
                return not_processed(detail).into_http();
            }
            let problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, "starting", detail);
            problem.retryable(RETRY_AFTER_MS).into_response()
        };
        let router = routes.fallback(refuse);
        // The server ends when `_stop` is dropped.
        drop(server::serve(copy, tls, openness.check_origin(address, router), stopping));
        Ok((Self { _stop: stop }, TcpListener::from_std(listener).map_err(listener_error)?))
    }
}
