//! The page `/varz`: the settings and totals of the server.
//!
//! Numeric durations are nanoseconds, except `auth_timeout` and `tls_timeout`, which are seconds. A field of the original
//! server is absent if this server does not measure it. The settings are those of the start, also after a reload.

use super::process::{self, Sample};
use super::{Monitor, Shared, config, limits, nanoseconds, now, stats, system_account, uptime};
use crate::command::config::TLS_TIMEOUT_DEFAULT;
use crate::server::options::{Listen, WebsocketOptions};
use crate::server::{Options, PROTOCOL_VERSION, Statistics};
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use cloudlysis_nats_core::nats::Auth;
use cloudlysis_nats_core::nats::queries::Traffic;
use serde_json::{Map, Value, json};
use std::sync::PoisonError;
use std::time::Duration;

/// The number of threads that can serve clients at the same time.
const BROKER_THREADS: usize = 1;

pub(super) async fn varz(State(monitor): State<Monitor>) -> Result<Json<Value>, Response> {
    let statistics = monitor.statistics(false).await?;
    let shared = &*monitor.shared;

    let parts = [
        identity(shared),
        listeners(shared),
        client_settings(&shared.options),
        activity(shared),
        totals(&statistics),
        json!({ "jetstream": jetstream(&shared.options, &statistics) }),
    ];

    let mut fields = Map::new();
    for mut part in parts {
        if let Some(part) = part.as_object_mut() {
            fields.append(part);
        }
    }
    fields.retain(|_, value| !value.is_null());
    Ok(Json(Value::Object(fields)))
}

fn identity(shared: &Shared) -> Value {
    let tags = &shared.options.tags;
    json!({
        "server_id": shared.server_id,
        "server_name": shared.server_name,
        "version": PROTOCOL_VERSION,
        "proto": 1,
        "git_commit": "cloudlysis",
        "go": "rust",
        "tags": (!tags.is_empty()).then_some(tags),
        "system_account": system_account(&shared.options),
    })
}

fn listeners(shared: &Shared) -> Value {
    let options = &shared.options;
    json!({
        "host": options.listen.host,
        "port": shared.port,
        "http_host": options.monitor.as_ref().map(|listen| &listen.host),
        "http_port": options.monitor.as_ref().map(configured_port),
        "http_base_path": "",
        "https_port": 0,
        "websocket": options.websocket.as_ref().map_or_else(|| json!({}), websocket),
        "cluster": {},
        "gateway": {},
        "leaf": {},
        "mqtt": {},
    })
}

/// The port as the configuration has it, where -1 is any free port.
fn configured_port(listen: &Listen) -> i32 {
    if listen.port == 0 { -1 } else { listen.port.into() }
}

fn websocket(options: &WebsocketOptions) -> Value {
    json!({
        "host": options.listen.host,
        "port": configured_port(&options.listen),
        "handshake_timeout": nanoseconds(options.handshake_timeout),
        "no_tls": options.tls.is_none(),
    })
}

fn client_settings(options: &Options) -> Value {
    let limits = &options.limits;
    let tls = options.tls.as_ref();
    json!({
        "auth_required": options.auth != Auth::Open,
        "auth_timeout": Duration::from_millis(limits.auth_timeout_ms).as_secs_f64(),
        "tls_required": tls.is_some_and(|tls| !tls.optional),
        "tls_verify": tls.is_some_and(|tls| tls.verify),
        "tls_timeout": tls.map_or(TLS_TIMEOUT_DEFAULT, |tls| tls.timeout).as_secs_f64(),
        "max_connections": limits.connections_max,
        "max_subscriptions": limits.subscriptions_per_connection_max,
        "max_payload": limits.payload_bytes_max,
        "max_pending": options.pending_bytes_max,
        "max_control_line": limits.control_line_bytes_max,
        "ping_interval": nanoseconds(Duration::from_millis(limits.ping_interval_ms)),
        "ping_max": limits.pings_out_max,
        "write_deadline": nanoseconds(options.write_deadline),
    })
}

/// The times and resources of the process, and the requests to the monitor.
fn activity(shared: &Shared) -> Value {
    let cpu = shared.load.lock().unwrap_or_else(PoisonError::into_inner).percent(Sample::now());
    let requests = shared.requests.lock().unwrap_or_else(PoisonError::into_inner).clone();
    json!({
        "start": shared.start,
        "now": now(),
        "uptime": uptime(shared.started.elapsed()),
        "mem": process::resident_bytes(),
        "cpu": cpu,
        "cores": std::thread::available_parallelism().ok(),
        "gomaxprocs": BROKER_THREADS,
        "http_req_stats": requests,
    })
}

/// All connections are those of clients, so their counters are also the totals.
fn totals(statistics: &Statistics) -> Value {
    let Traffic { in_messages, in_bytes, out_messages, out_bytes } = statistics.traffic;
    json!({
        "connections": statistics.clients.len(),
        "total_connections": statistics.connections_total,
        "subscriptions": statistics.subscriptions,
        "routes": 0,
        "remotes": 0,
        "leafnodes": 0,
        "in_msgs": in_messages,
        "in_bytes": in_bytes,
        "out_msgs": out_messages,
        "out_bytes": out_bytes,
        "in_client_msgs": in_messages,
        "in_client_bytes": in_bytes,
        "out_client_msgs": out_messages,
        "out_client_bytes": out_bytes,
        "slow_consumers": statistics.slow_consumers,
        "slow_consumer_stats": { "clients": statistics.slow_consumers, "routes": 0, "gateways": 0, "leafs": 0 },
    })
}

fn jetstream(options: &Options, statistics: &Statistics) -> Value {
    match &statistics.jetstream {
        None => json!({}),
        Some(totals) => {
            json!({ "config": config(options), "stats": stats(totals), "limits": limits(options) })
        }
    }
}
