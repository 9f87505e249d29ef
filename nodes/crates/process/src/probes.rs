//! The probes `/health`, `/ready`, `/metrics` and `/info`, which are the same on every node.
//!
//! | probe | 200 when | 503 when |
//! |---|---|---|
//! | `/health` | the process runs and its stores can be written | a store cannot be written, or a partition has halted |
//! | `/ready` | the node accepts work | it does not; the reasons are in `reasons` |
//! | `/metrics`, `/info` | always | – |
//!
//! A node that is ready may still be unable to do a part of its work, such as queries of a view that is being built:
//! `catching_up` in `/ready` lists these parts. `warnings` lists problems that will soon make the node not ready,
//! such as an election of NATS (`election`).
//!
//! The bodies of `/health` and `/ready` also contain:
//!
//! - `storage`: `writable`, `failing`, or `none` if the node has no store
//! - `nats`: `connected`, `since` when, and to which `server`; `null` if the node has no connection to the broker
//! - `uptime_s` and `version`
//!
//! The health does not depend on the broker. `/livez`, `/readyz` and `/healthz` are aliases.

mod election;

use crate::shutdown::stopped;
use crate::status::Status;
use crate::stream_usage::{self, StreamUsage};
use crate::telemetry::samples::{self, Sample, Samples};
use crate::telemetry::{self, exposition};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::connect::Connection;
use cloudlysis_io_nats::task;
use election::Elections;
use futures_util::future::select;
use metrics_exporter_prometheus::PrometheusHandle;
use serde_json::{Value, json};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;
use tokio::sync::watch;

/// The probes of a process.
#[derive(Clone)]
pub struct Probes {
    inner: Arc<Inner>,
    findings: Vec<Arc<dyn Fn() -> Findings + Send + Sync>>,
    name: Arc<dyn Fn() -> String + Send + Sync>,
    metrics_filter: Option<LineFilter>,
    samples: Arc<Mutex<Samples>>,
}

type LineFilter = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// What a gateway, a replica or a sink adds to `/ready`.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    pub not_ready: Vec<String>,
    pub warnings: Vec<String>,
}

struct Inner {
    started: Instant,
    broker: Option<Connection>,
    partitions: Vec<(&'static str, watch::Receiver<Status>)>,
    streams: watch::Receiver<StreamUsage>,
    draining: watch::Receiver<bool>,
    metrics: PrometheusHandle,
    info: Info,
    elections: Elections,
}

impl Inner {
    /// Whether the process has work that goes on during an election.
    fn serves_queries_of_cluster(&self) -> bool {
        let has_views = self.partitions.iter().any(|(name, _)| *name == "projection");
        has_views && self.broker.as_ref().is_some_and(Connection::is_cluster)
    }

    fn is_connected(&self) -> bool {
        self.broker.as_ref().is_none_or(Connection::is_connected)
    }

    /// The fields that `/health` and `/ready` have in common.
    fn state(&self) -> Value {
        let is_failing = |status: &watch::Receiver<Status>| status.borrow().store_error.is_some();
        let storage = match &self.partitions[..] {
            [] => "none",
            partitions if partitions.iter().any(|(_, status)| is_failing(status)) => "failing",
            _ => "writable",
        };
        let nats = self.broker.as_ref().map(|broker| {
            json!({ "connected": broker.is_connected(), "since": broker.since().rfc3339(), "server": broker.server() })
        });
        json!({
            "storage": storage,
            "nats": nats,
            "uptime_s": self.started.elapsed().as_secs(),
            "version": env!("CARGO_PKG_VERSION"),
        })
    }
}

impl std::fmt::Debug for Probes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Probes").field("started", &self.inner.started).finish_non_exhaustive()
    }
}

/// Returns the current body of `/info`.
pub type Info = Arc<dyn Fn() -> Value + Send + Sync>;

/// The sources of the probes.
pub struct Parts {
    /// The connection to the broker. A gateway has none.
    pub broker: Option<Connection>,
    pub partitions: Vec<(&'static str, watch::Receiver<Status>)>,
    /// Whether the process is shutting down.
    pub draining: watch::Receiver<bool>,
    pub metrics: PrometheusHandle,
    /// Returns the body of `/info`, which a reload can change.
    pub info: Info,
}

impl Probes {
    /// Creates the probes, and starts to monitor the streams if there is a broker.
    #[must_use]
    pub fn new(parts: Parts) -> Self {
        let Parts { broker, partitions, draining, metrics, info } = parts;
        let started = Instant::now();
        let streams = match &broker {
            Some(connection) => {
                let statuses = partitions.iter().map(|(_, status)| status.clone()).collect();
                stream_usage::follow(JetStreamClient::new(connection.clone()), statuses)
            }

            // Without a broker there are no streams, so this value never changes.
            None => watch::channel(StreamUsage::default()).1,
        };
        let elections = Elections::default();
        Self {
            inner: Arc::new(Inner {
                started,
                broker,
                partitions,
                streams,
                draining,
                metrics,
                info,
                elections,
            }),
            findings: Vec::new(),
            name: Arc::new(String::new),
            metrics_filter: None,
            samples: Arc::default(),
        }
    }

    /// Gives the process its name for operators, and samples its metrics until it shuts down.
    pub fn start_sampling(self, name: &str) -> Self {
        let name = name.to_owned();
        self.start_sampling_as(move || name.clone())
    }

    /// The same, for a process whose name changes.
    pub fn start_sampling_as(self, name: impl Fn() -> String + Send + Sync + 'static) -> Self {
        let probes = self.clone();
        let sample = async move {
            let mut due = tokio::time::Instant::now();
            loop {
                let started = tokio::time::Instant::now();
                // The time of the work must not add up, or a sample would be missing now and then.
                due = (due + samples::INTERVAL).max(started + samples::INTERVAL / 2);
                tokio::time::sleep_until(due).await;

                let now = Clock::default().now().wall;
                let metrics = exposition::all(&probes.metrics_text());
                let mut samples = probes.samples.lock().unwrap_or_else(PoisonError::into_inner);
                samples.add(now, started.elapsed(), metrics);
            }
        };

        self.until_shutdown(sample);
        self.until_shutdown(self.clone().note_when_ready());
        Self { name: Arc::new(name), ..self }
    }

    fn until_shutdown(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut draining = self.draining();
        task::spawn(async move {
            select(pin!(work), pin!(stopped(&mut draining))).await;
        });
    }

    async fn note_when_ready(self) {
        loop {
            task::tick(election::LOOK_EVERY).await;
            if self.inner.serves_queries_of_cluster() {
                self.inner.elections.excuse(&self.problems(), Instant::now());
            }
        }
    }

    pub fn name(&self) -> String {
        (self.name)()
    }

    pub fn samples(&self) -> Vec<Sample> {
        self.samples.lock().unwrap_or_else(PoisonError::into_inner).kept.iter().cloned().collect()
    }

    /// Adds what a gateway or a replica finds to `/ready`.
    #[must_use]
    pub fn with_findings(mut self, findings: impl Fn() -> Findings + Send + Sync + 'static) -> Self {
        self.findings.push(Arc::new(findings));
        self
    }

    /// Shows only these lines in `/metrics`.
    #[must_use]
    pub fn with_metrics_filter(self, is_shown: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self { metrics_filter: Some(Arc::new(is_shown)), ..self }
    }

    fn findings(&self) -> Findings {
        let mut all = Findings::default();
        for Findings { not_ready, warnings } in self.findings.iter().map(|findings| findings()) {
            all.not_ready.extend(not_ready);
            all.warnings.extend(warnings);
        }
        all
    }

    /// The reasons why the process is not ready; empty if it is.
    #[must_use]
    pub fn not_ready(&self) -> Vec<String> {
        self.reasons_and_excused().0
    }

    /// The problems of the process, either as reasons why it is not ready, or as warnings of an election.
    fn reasons_and_excused(&self) -> (Vec<String>, Vec<String>) {
        let problems = self.problems();
        let is_excused =
            self.inner.serves_queries_of_cluster() && self.inner.elections.excuse(&problems, Instant::now());
        if is_excused { (Vec::new(), problems) } else { (problems, Vec::new()) }
    }

    /// Why the process cannot do all its work.
    fn problems(&self) -> Vec<String> {
        let mut reasons = self.findings().not_ready;
        if *self.inner.draining.borrow() {
            reasons.push("draining".to_owned());
        }
        if !self.inner.is_connected() {
            reasons.push("broker_disconnected".to_owned());
        }

        // A full stream does not matter to a projection: it writes to no stream, and can still answer queries.
        let writes_to_streams =
            self.inner.partitions.iter().any(|(name, _)| !matches!(*name, "projection" | "sink"));
        if writes_to_streams {
            reasons.extend_from_slice(&self.inner.streams.borrow().full);
        }

        for (name, status) in &self.inner.partitions {
            let status = status.borrow();
            // All processes switch at the same time, so a load balancer would have none left.
            let own = status.not_ready.iter().filter(|_| !status.is_switching);
            reasons.extend(own.map(|reason| format!("{name}: {reason}")));
            reasons.extend(status.store_error.iter().map(|error| format!("{name}: {error}")));
        }
        reasons
    }

    /// The parts of its work that the process cannot do yet although it is ready.
    fn catching_up(&self) -> Vec<String> {
        let mut parts = Vec::new();
        for (name, status) in &self.inner.partitions {
            let status = status.borrow();
            let passing = status.not_ready.iter().filter(|_| status.is_switching);
            parts.extend(status.catching_up.iter().chain(passing).map(|part| format!("{name}: {part}")));
        }
        parts
    }

    /// Whether the process is ready, also with the machines that have just replaced others.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let are_ready = self.inner.partitions.iter().all(|(_, status)| status.borrow().not_ready.is_empty());
        are_ready && self.problems().is_empty()
    }

    /// Whether the process is shutting down, and later changes.
    #[must_use]
    pub fn draining(&self) -> watch::Receiver<bool> {
        self.inner.draining.clone()
    }

    pub fn metrics(&self) -> Response {
        ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], self.metrics_text()).into_response()
    }

    /// The metrics in the text format of Prometheus. Those of the connection and the statuses are updated only here.
    pub fn metrics_text(&self) -> String {
        let inner = &self.inner;
        if let Some(broker) = &inner.broker {
            telemetry::broker(broker.is_connected(), broker.reconnects(), broker.failed_acks());
        }
        for (name, status) in &inner.partitions {
            telemetry::partition_status(name, &status.borrow(), *inner.draining.borrow());
        }

        let text = inner.metrics.render();
        let Some(is_shown) = &self.metrics_filter else { return text };
        text.split_inclusive('\n').filter(|line| is_shown(line)).collect()
    }

    pub fn info(&self) -> Value {
        (self.inner.info)()
    }

    /// The body of `/ready`.
    pub fn readiness(&self) -> Value {
        let mut body = self.inner.state();
        let (mut reasons, excused) = self.reasons_and_excused();
        let of_streams = self.inner.streams.borrow().warnings.clone();
        let mut warnings =
            [excused, self.findings().warnings, crate::watched::warnings(), of_streams].concat();

        // A missing leader is the likely cause of other reasons. Alone it is none, because queries need no leader.
        if let Some(problem) = self.inner.broker.as_ref().and_then(Connection::missing_leader) {
            if reasons.is_empty() { warnings.push(problem) } else { reasons.insert(0, problem) }
        }

        body["ready"] = reasons.is_empty().into();
        body["reasons"] = reasons.into();
        body["catching_up"] = self.catching_up().into();
        body["warnings"] = warnings.into();
        body
    }

    pub fn router(&self) -> Router {
        Router::new()
            .route("/metrics", get(async |State(probes): State<Self>| probes.metrics()))
            .route("/info", get(async |State(probes): State<Self>| Json(probes.info())))
            .with_state(self.clone())
            .merge(self.health_router())
    }

    /// Only `/health` and `/ready`. A gateway checks the rights for the other probes.
    pub fn health_router(&self) -> Router {
        Router::new()
            .route("/health", get(health))
            .route("/healthz", get(health))
            .route("/livez", get(health))
            .route("/ready", get(ready))
            .route("/readyz", get(ready))
            .with_state(self.clone())
    }
}

/// Answers `/health`: 503 if a partition has halted or cannot write to its store.
async fn health(State(probes): State<Probes>) -> (StatusCode, Json<Value>) {
    let mut errors = Vec::new();
    for (name, status) in &probes.inner.partitions {
        let status = status.borrow();
        errors
            .extend(status.halted.iter().chain(&status.store_error).map(|error| format!("{name}: {error}")));
    }

    let status = if errors.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let mut body = probes.inner.state();
    body["status"] = if errors.is_empty() { "ok" } else { "failing" }.into();
    body["faults"] = errors.into();
    (status, Json(body))
}

async fn ready(State(probes): State<Probes>) -> (StatusCode, Json<Value>) {
    let body = probes.readiness();
    let status = if body["ready"] == true { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(body))
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics_exporter_prometheus::PrometheusBuilder;

    fn probes(status: Status) -> Probes {
        Probes::new(Parts {
            broker: None,
            partitions: vec![("runner", watch::channel(status).1)],
            draining: watch::channel(false).1,
            metrics: PrometheusBuilder::new().build_recorder().handle(),
            info: Arc::new(|| Value::Null),
        })
    }

    #[tokio::test]
    async fn a_halted_partition_is_neither_healthy_nor_ready() {
        let healthy = probes(Status::default());
        assert_eq!(health(State(healthy.clone())).await.0, StatusCode::OK);
        assert_eq!(ready(State(healthy)).await.0, StatusCode::OK);
        let why = "the partition's thread panicked: why".to_owned();
        let not_ready = vec![format!("halted: {why}")];
        let halted = probes(Status { halted: Some(why), not_ready, ..Status::default() });
        let (status, Json(body)) = health(State(halted.clone())).await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(body["faults"], json!(["runner: the partition's thread panicked: why"]));
        let (status, Json(body)) = ready(State(halted)).await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(body["reasons"], json!(["runner: halted: the partition's thread panicked: why"]));
    }
}
