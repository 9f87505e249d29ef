//! The HTTP monitoring endpoints: `/`, `/healthz`, `/varz`, `/connz`, `/subsz`, `/jsz`, `/accountz` and `/accstatz`.
//! `/routez`, `/gatewayz` and `/leafz` are always empty, because this server has no connections to other servers.
//!
//! The responses have the fields of the original server, as far as this server has the data. Each response shows the
//! state of the broker at the time of the request.

mod process;
mod subsz;
mod varz;

use crate::server::options::{Store, SyncPolicy};
use crate::server::{AccountStatistics, Handle, JetStreamStatistics, Options, Statistics};
use axum::extract::{Query, Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use cloudlysis_machine::Wall;
use cloudlysis_nats_core::jetstream::API_LEVEL;
use cloudlysis_nats_core::nats::auth::GLOBAL_ACCOUNT;
use cloudlysis_nats_core::nats::queries::{Client, SubscriptionInfo, Traffic};
use jiff::{SignedDuration, Timestamp};
use process::{Load, Sample};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The monitoring service of a broker.
#[derive(Clone, Debug)]
pub struct Monitor {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    handle: Handle,
    options: Options,
    server_id: String,
    server_name: String,
    port: u16,
    started: Instant,
    start: String,
    load: Mutex<Load>,
    /// The number of requests for each page. Unknown paths are not counted, so the size is limited.
    requests: Mutex<BTreeMap<String, u64>>,
}

impl Monitor {
    #[must_use]
    pub fn of(handle: Handle, options: Options, server_id: String, port: u16) -> Self {
        let server_name = options.server_name.clone().unwrap_or_else(|| server_id.clone());
        let shared = Shared {
            handle,
            options,
            server_id,
            server_name,
            port,
            started: Instant::now(),
            start: now(),
            load: Mutex::new(Load::since(Sample::now())),
            requests: Mutex::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// The HTTP router with all endpoints.
    pub fn router(self) -> Router {
        Router::new()
            .route("/", get(index))
            .route("/healthz", get(healthz))
            .route("/varz", get(varz::varz))
            .route("/connz", get(connz))
            .route("/subsz", get(subsz::subsz))
            .route("/jsz", get(jsz))
            .route("/accountz", get(accountz))
            .route("/accstatz", get(accstatz))
            .route("/routez", get(routez))
            .route("/gatewayz", get(gatewayz))
            .route("/leafz", get(leafz))
            .route_layer(middleware::from_fn_with_state(self.clone(), count_request))
            .with_state(self)
    }

    /// The statistics of the broker, with every stream if `has_streams`. The error is the response if it has stopped.
    async fn statistics(&self, has_streams: bool) -> Result<Statistics, Response> {
        let unavailable =
            || (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "status": "unavailable" }))).into_response();
        self.shared.handle.statistics(has_streams).await.ok_or_else(unavailable)
    }
}

async fn count_request(State(monitor): State<Monitor>, request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    *monitor.shared.requests.lock().unwrap_or_else(PoisonError::into_inner).entry(path).or_default() += 1;
    next.run(request).await
}

async fn index() -> Html<String> {
    let links =
        ["varz", "connz", "subsz", "jsz", "accountz", "accstatz", "routez", "gatewayz", "leafz", "healthz"]
            .map(|name| format!("<a href=\"/{name}\">{name}</a><br/>"));
    Html(format!("<html lang=\"en\"><body>{}</body></html>", links.join("\n")))
}

/// Answers `/healthz`, for the server or for one account, stream or consumer.
async fn healthz(
    State(monitor): State<Monitor>,
    Query(query): Query<QueryOptions>,
) -> Result<Json<Value>, Response> {
    let statistics = monitor.statistics(query.stream.is_some()).await?;
    let problem = if statistics.is_lame_duck_mode {
        Err((StatusCode::INTERNAL_SERVER_ERROR, "server is in lame duck mode".to_owned()))
    } else {
        check_existence(&statistics, &query)
    };

    match problem {
        Ok(()) => Ok(Json(json!({ "status": "ok" }))),
        Err((status, error)) => {
            Err((status, Json(json!({ "status": "error", "error": error }))).into_response())
        }
    }
}

fn check_existence(statistics: &Statistics, query: &QueryOptions) -> Result<(), (StatusCode, String)> {
    let missing =
        |kind: &str, name: &str| (StatusCode::NOT_FOUND, format!("JetStream {kind} {name:?} not found"));
    if (query.stream.is_some() && query.account.is_none())
        || (query.consumer.is_some() && query.stream.is_none())
    {
        return Err((
            StatusCode::BAD_REQUEST,
            "a consumer needs its stream, and a stream its account".to_owned(),
        ));
    }

    let Some(name) = &query.account else { return Ok(()) };
    let account = statistics.accounts.get(name).ok_or_else(|| missing("account", name))?;

    let Some(name) = &query.stream else { return Ok(()) };
    let stream = account.streams.iter().find(|(info, _)| info.config.name == *name);
    let (_, consumers) = stream.ok_or_else(|| missing("stream", name))?;

    let Some(name) = &query.consumer else { return Ok(()) };
    consumers.iter().find(|info| info.name == *name).map(drop).ok_or_else(|| missing("consumer", name))
}

async fn routez(State(monitor): State<Monitor>) -> Json<Value> {
    let Shared { server_id, server_name, .. } = &*monitor.shared;
    Json(
        json!({ "server_id": server_id, "server_name": server_name, "now": now(), "num_routes": 0, "routes": [] }),
    )
}

async fn gatewayz(State(monitor): State<Monitor>) -> Json<Value> {
    let server_id = &monitor.shared.server_id;
    Json(json!({ "server_id": server_id, "now": now(), "outbound_gateways": {}, "inbound_gateways": {} }))
}

async fn leafz(State(monitor): State<Monitor>) -> Json<Value> {
    Json(json!({ "server_id": monitor.shared.server_id, "now": now(), "leafnodes": 0, "leafs": [] }))
}

/// The query parameters of a request. Unknown parameters are ignored, as in the original server.
#[derive(Deserialize, Default)]
#[serde(default)]
struct QueryOptions {
    subs: Option<String>,
    offset: usize,
    limit: Option<usize>,
    cid: Option<u64>,
    state: Option<String>,
    acc: Option<String>,
    accounts: Option<String>,
    streams: Option<String>,
    consumers: Option<String>,
    config: Option<String>,
    account: Option<String>,
    stream: Option<String>,
    consumer: Option<String>,
    user: Option<String>,
    filter_subject: Option<String>,
    test: Option<String>,
    sort: Option<String>,
}

/// Returns whether a parameter is true.
fn is_on(parameter: Option<&String>) -> bool {
    parameter.is_some_and(|text| matches!(text.as_str(), "1" | "t" | "T" | "true" | "TRUE" | "True"))
}

/// The default number of connections or accounts in one response.
const PAGE: usize = 1024;

/// Answers `/connz`: one page of the open connections, or only the one with the id `cid`. It needs no stream details.
async fn connz(
    State(monitor): State<Monitor>,
    Query(query): Query<QueryOptions>,
) -> Result<Json<Value>, Response> {
    if query.user.is_some() || query.filter_subject.is_some() {
        let error = "the filters user and filter_subject are not supported by this server";
        return Err((StatusCode::BAD_REQUEST, error).into_response());
    }

    if query.sort.as_deref().is_some_and(|order| !["", "cid", "start"].contains(&order)) {
        return Err(
            (StatusCode::BAD_REQUEST, "this server sorts connections only by cid or start").into_response()
        );
    }

    let statistics = monitor.statistics(false).await?;

    // Closed connections are not stored.
    let only_closed = query.state.as_deref() == Some("closed");
    let matching: Vec<&Client> = statistics
        .clients
        .iter()
        .filter(|client| !only_closed && query.cid.is_none_or(|cid| cid == client.connection.0))
        .filter(|client| query.acc.is_none() || query.acc == client.account)
        .collect();

    let limit = query.limit.filter(|limit| *limit > 0).unwrap_or(PAGE);
    let page = matching.iter().skip(query.offset).take(limit);
    let connections: Vec<Value> = page.map(|client| connection(client, &statistics, &query)).collect();
    Ok(Json(json!({
        "server_id": monitor.shared.server_id, "now": now(), "num_connections": connections.len(),
        "total": matching.len(), "offset": query.offset, "limit": limit, "connections": connections,
    })))
}

/// One entry of `/connz`.
fn connection(client: &Client, statistics: &Statistics, query: &QueryOptions) -> Value {
    let time_since = |time: Wall| {
        let ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis());
        uptime(Duration::from_millis((ms as u64).saturating_sub(time.as_ms())))
    };
    let (ip, port) = client.address.rsplit_once(':').unwrap_or((&client.address, "0"));
    let Traffic { in_messages, in_bytes, out_messages, out_bytes } = client.traffic;

    let mut out = json!({
        "cid": client.connection.0, "kind": "Client", "type": "nats", "ip": ip.trim_matches(['[', ']']),
        "port": port.parse::<u16>().unwrap_or_default(), "start": client.since.rfc3339(),
        "last_activity": client.last_activity.rfc3339(),
        "rtt": format!("{}us", client.round_trip_ns.unwrap_or_default() / 1_000), "uptime": time_since(client.since),
        "idle": time_since(client.last_activity), "pending_bytes": statistics.pending_bytes.get(&client.connection),
        "in_msgs": in_messages, "out_msgs": out_messages, "in_bytes": in_bytes, "out_bytes": out_bytes,
        "subscriptions": client.subscriptions.len(), "name": client.name, "lang": client.lang,
        "version": client.version, "account": client.account,
    });

    if query.subs.as_deref() == Some("detail") {
        let subscriptions =
            client.subscriptions.iter().map(|subscription| subscription_details(client, subscription));
        out["subscriptions_list_detail"] = subscriptions.collect();
    } else if is_on(query.subs.as_ref()) {
        out["subscriptions_list"] =
            client.subscriptions.iter().map(|subscription| subscription.subject.as_str()).collect();
    }

    // Absent values are omitted.
    if let Some(fields) = out.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    out
}

fn subscription_details(client: &Client, subscription: &SubscriptionInfo) -> Value {
    let SubscriptionInfo { subject, queue, sid, messages } = subscription;
    let mut details = json!({ "subject": subject, "sid": sid, "msgs": messages, "cid": client.connection.0 });
    if let Some(queue) = queue {
        details["qgroup"] = queue.as_str().into();
    }
    details
}

/// Answers `/jsz`: the totals of JetStream and, if the query asks for them, the details of each account.
async fn jsz(
    State(monitor): State<Monitor>,
    Query(query): Query<QueryOptions>,
) -> Result<Json<Value>, Response> {
    let streams = is_on(query.streams.as_ref());
    let consumers = is_on(query.consumers.as_ref());
    let has_details = is_on(query.accounts.as_ref()) || query.acc.is_some() || streams || consumers;
    let statistics = monitor.statistics(has_details).await?;

    let mut out = stats(&statistics.jetstream.unwrap_or_default());
    out["server_id"] = json!(monitor.shared.server_id);
    out["now"] = json!(now());
    let Some(totals) = &statistics.jetstream else {
        out["disabled"] = json!(true);
        return Ok(Json(out));
    };

    out["config"] = config(&monitor.shared.options);
    out["limits"] = limits(&monitor.shared.options);
    out["total"] = out["accounts"].clone();
    out["streams"] = json!(totals.streams);
    out["consumers"] = json!(totals.consumers);
    out["messages"] = json!(totals.messages);
    out["bytes"] = json!(totals.memory_bytes + totals.storage_bytes);

    let mut details = Vec::new();
    for (name, account) in &statistics.accounts {
        if has_details && query.acc.as_ref().is_none_or(|wanted| wanted == name) {
            let mut detail = stats(&account.totals);
            detail["name"] = json!(name);
            detail["id"] = json!(name);
            if streams || consumers {
                detail["stream_detail"] = stream_details(account, &query);
            }
            details.push(detail);
        }
    }

    let limit = query.limit.filter(|limit| *limit > 0).unwrap_or(PAGE);
    let page: Vec<Value> = details.into_iter().skip(query.offset).take(limit).collect();
    if !page.is_empty() {
        out["account_details"] = Value::Array(page);
    }
    Ok(Json(out))
}

/// The streams, with their configurations and consumers if the query asks for them.
fn stream_details(account: &AccountStatistics, query: &QueryOptions) -> Value {
    let has_config = is_on(query.config.as_ref());
    let describe_consumer = |consumer| {
        let mut details = json!(consumer);
        if !has_config && let Some(fields) = details.as_object_mut() {
            fields.remove("config");
        }
        details
    };

    let mut streams = Vec::new();
    for (info, consumers) in &account.streams {
        let mut stream = json!({ "name": info.config.name, "created": info.created, "state": info.state });
        if let Some(mirror) = &info.mirror {
            stream["mirror"] = json!(mirror);
        }
        if !info.sources.is_empty() {
            stream["sources"] = json!(info.sources);
        }
        if has_config {
            stream["config"] = json!(info.config);
        }
        if is_on(query.consumers.as_ref()) {
            stream["consumer_detail"] = consumers.iter().map(describe_consumer).collect();
        }
        streams.push(stream);
    }
    Value::Array(streams)
}

/// All accounts of the configuration, with their clients.
fn accounts(monitor: &Monitor, statistics: &Statistics) -> BTreeMap<String, Vec<Client>> {
    let options = &monitor.shared.options;
    let jetstream = statistics.accounts.keys().cloned();
    let names = options.auth.accounts().into_iter().chain(jetstream).chain([GLOBAL_ACCOUNT.to_owned()]);
    let mut out: BTreeMap<String, Vec<Client>> = names.map(|name| (name, Vec::new())).collect();
    for client in &statistics.clients {
        if let Some(account) = &client.account {
            out.entry(account.clone()).or_default().push(client.clone());
        }
    }
    out
}

/// Answers `/accountz`: the names of all accounts, or the details of the account `acc`. It needs no stream details.
async fn accountz(
    State(monitor): State<Monitor>,
    Query(query): Query<QueryOptions>,
) -> Result<Json<Value>, Response> {
    let statistics = monitor.statistics(false).await?;
    let accounts = accounts(&monitor, &statistics);
    let system = system_account(&monitor.shared.options);
    let mut out = json!({ "server_id": monitor.shared.server_id, "now": now(), "system_account": system });

    match query.acc {
        None => out["accounts"] = accounts.keys().map(String::as_str).collect(),
        Some(name) => {
            out["account_detail"] = accounts.get(&name).map_or(Value::Null, |clients| {
                json!({
                    "account_name": name, "expired": false, "complete": true,
                    "jetstream_enabled": statistics.accounts.contains_key(&name), "leafnode_connections": 0,
                    "client_connections": clients.len(),
                    "subscriptions": clients.iter().map(|client| client.subscriptions.len()).sum::<usize>(),
                })
            });
        }
    }
    Ok(Json(out))
}

/// Answers `/accstatz`: the traffic of the connected clients, summed for each account. It needs no stream details.
async fn accstatz(State(monitor): State<Monitor>) -> Result<Json<Value>, Response> {
    let statistics = monitor.statistics(false).await?;
    let stats: Vec<Value> = accounts(&monitor, &statistics)
        .into_iter()
        .filter(|(_, clients)| !clients.is_empty())
        .map(|(name, clients)| {
            let sum = |field: fn(&Traffic) -> u64| clients.iter().map(|client| field(&client.traffic)).sum::<u64>();
            json!({
                "acc": name, "name": name, "conns": clients.len(), "leafnodes": 0, "total_conns": clients.len(),
                "num_subscriptions": clients.iter().map(|client| client.subscriptions.len()).sum::<usize>(),
                "sent": { "msgs": sum(|traffic| traffic.out_messages), "bytes": sum(|traffic| traffic.out_bytes) },
                "received": { "msgs": sum(|traffic| traffic.in_messages), "bytes": sum(|traffic| traffic.in_bytes) },
                "slow_consumers": 0,
            })
        })
        .collect();
    Ok(Json(json!({ "server_id": monitor.shared.server_id, "now": now(), "account_statz": stats })))
}

/// The totals of JetStream, for `/varz` and `/jsz`.
fn stats(totals: &JetStreamStatistics) -> Value {
    json!({
        "memory": totals.memory_bytes, "storage": totals.storage_bytes,
        "reserved_memory": totals.reserved_memory_bytes, "reserved_storage": totals.reserved_storage_bytes,
        "accounts": totals.accounts, "ha_assets": 0,
        "api": { "level": API_LEVEL, "total": totals.api_calls, "errors": totals.api_errors },
    })
}

fn system_account(options: &Options) -> String {
    options.auth.account_settings().system.clone().unwrap_or_else(|| "$SYS".to_owned())
}

/// How NATS writes that a size has no limit.
const UNLIMITED: i64 = -1;

/// The configuration of JetStream, for `/varz` and `/jsz`.
fn config(options: &Options) -> Value {
    let Some(jetstream) = &options.jetstream else { return json!({}) };
    let limit = |bytes: Option<u64>| bytes.map_or(json!(UNLIMITED), Value::from);
    let mut out = json!({
        "max_memory": limit(jetstream.memory_bytes_max),
        "max_storage": limit(jetstream.storage_bytes_max),
        "strict": true,
    });

    if let Some(domain) = &jetstream.domain {
        out["domain"] = json!(domain);
    }
    if let Store::Directory { directory, sync, .. } = &jetstream.store {
        out["store_dir"] = json!(directory.display().to_string());
        match sync {
            SyncPolicy::Always => out["sync_always"] = json!(true),
            SyncPolicy::Every(interval) => out["sync_interval"] = json!(nanoseconds(*interval)),
        }
    }
    out
}

/// The limits of JetStream that the configuration sets, for `/varz` and `/jsz`.
fn limits(options: &Options) -> Value {
    match options.jetstream.as_ref().and_then(|jetstream| jetstream.request_batch_max) {
        Some(batch_max) => json!({ "max_request_batch": batch_max }),
        None => json!({}),
    }
}

fn nanoseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// A duration such as `2d0h5m7s`, from its largest unit on. A year has 365 days.
fn uptime(duration: Duration) -> String {
    const UNITS: [(u64, char); 4] = [(365 * 86_400, 'y'), (86_400, 'd'), (3_600, 'h'), (60, 'm')];

    let mut text = String::new();
    let mut rest = duration.as_secs();
    for (seconds, unit) in UNITS.into_iter().filter(|(seconds, _)| *seconds <= duration.as_secs()) {
        text += &format!("{}{unit}", rest / seconds);
        rest %= seconds;
    }
    format!("{text}{rest}s")
}

fn now() -> String {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let since_epoch = SignedDuration::try_from(since_epoch).unwrap_or_default();
    Timestamp::from_duration(since_epoch).unwrap_or_default().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_uptime_begins_with_its_largest_unit() {
        let texts =
            [0, 59, 60, 3_601, 173_107, 366 * 86_400].map(|seconds| uptime(Duration::from_secs(seconds)));
        assert_eq!(texts, ["0s", "59s", "1m0s", "1h0m1s", "2d0h5m7s", "1y1d0h0m0s"]);
    }
}
