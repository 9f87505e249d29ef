//! A node in another process: chooses one of its addresses for each attempt, and repeats calls.
//!
//! If it has several URLs, or a host name has several addresses, the calls go to them in turn. Names are resolved every few seconds, because
//! containers are started and stopped. Only one family (IPv4 or IPv6) is used: `localhost` often has an address of each.
//!
//! The commands of one aggregate begin at the same address, because that node has its state. So all callers sort the addresses.
//!
//! In a process with all roles, the addresses are those of its peers. Its own role is among them, and is called without a socket.

use super::circuit::{Circuit, RetryBudget};
use super::exchange::{self, Failure, Reply};
use super::pool::{Pool, Target};
use super::{Call, Retry, denied, not_processed, standby_of, stores_of, timed_out, was_not_sent};
use axum::Router;
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderValue, Request, Uri, header};
use bytes::Bytes;
use cloudlysis_core::CollectTree;
use cloudlysis_core::backoff::full_jitter_ms;
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::task;
use cloudlysis_process::context::ROLE_HEADER;
use cloudlysis_process::settings::NodeKind;
use cloudlysis_process::telemetry::gateway as metrics;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

const RESOLVE_EVERY: Duration = Duration::from_secs(5);
const ATTEMPTS_MAX: u32 = 3;
/// The limits of the first and of the longest random delay before a retry.
const BACKOFF_FIRST_MS: u64 = 25;
const BACKOFF_MAX_MS: u64 = 100;
/// A failure that repeats is logged at this interval.
const LOG_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug, Error)]
pub enum UpstreamError {
    #[error("invalid address of a node `{0}`; use http://host:port or https://host:port")]
    Address(Address),
    #[error("`{0}` needs the setting `upstream.ca_file`: the CA certificates that verify the node")]
    NoAuthority(Address),
}

#[derive(Debug)]
struct Endpoint {
    uri: Uri,
    target: Target,
    circuit: Mutex<Circuit>,
    /// The routes, if it is this process.
    own: Option<Router>,
}

impl Endpoint {
    fn new(uri: Uri, target: Target) -> Arc<Self> {
        Arc::new(Self { uri, target, circuit: Mutex::default(), own: None })
    }

    fn in_process(routes: Router) -> Arc<Self> {
        let target = Target { port: 0, host: String::new(), address: None, has_tls: false };
        let uri = Uri::from_static("http://localhost");
        Arc::new(Self { uri, target, circuit: Mutex::default(), own: Some(routes) })
    }

    fn parse(url: &str, pool: &Pool) -> Result<Arc<Self>, UpstreamError> {
        let uri = url.parse::<Uri>().ok().filter(|uri| uri.scheme().is_some());
        let uri = uri.ok_or_else(|| UpstreamError::Address(url.into()))?;
        let has_tls = uri.scheme_str() == Some("https");
        if has_tls && !pool.has_tls() {
            return Err(UpstreamError::NoAuthority(url.into()));
        }

        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let port = uri.port_u16().unwrap_or(if has_tls { 443 } else { 80 });
        let address = host.parse::<IpAddr>().ok().map(|ip| (ip, port).into());
        Ok(Self::new(uri, Target { port, host, address, has_tls }))
    }
}

#[derive(Debug)]
pub(super) struct Remote {
    pub(super) name: String,
    pool: Arc<Pool>,
    /// Never empty.
    endpoints: Mutex<Vec<Arc<Endpoint>>>,
    calls: AtomicUsize,
    budget: RetryBudget,
    last_logged: Mutex<Option<(String, Instant)>>,
}

/// Where calls go within a node. By default they go to all its addresses in turn.
#[derive(Clone, Debug, Default)]
pub(super) struct Route {
    endpoint: Option<Arc<Endpoint>>,
    /// Chooses a partition of a runner.
    pub(super) header: Option<(&'static str, HeaderValue)>,
    pub(super) role: Option<NodeKind>,
    /// Chooses the first address.
    pub(super) hash: Option<usize>,
}

impl Route {
    pub(super) fn process(&self) -> Option<String> {
        let endpoint = self.endpoint.as_ref().filter(|endpoint| endpoint.own.is_none())?;
        Some(endpoint.target.address.map_or_else(|| endpoint.uri.to_string(), |address| address.to_string()))
    }
}

pub(super) struct Response {
    pub(super) body: Bytes,
    /// An earlier attempt may have been processed too.
    pub(super) after_lost_attempt: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn sort(endpoints: &mut [Arc<Endpoint>]) {
    endpoints.sort_by(|one, other| one.target.cmp(&other.target));
}

impl Remote {
    /// Checks the URLs, but does not connect yet. For each host name, it starts the task that resolves it. `name` is for logs.
    pub(super) fn start(name: String, urls: &str, pool: &Arc<Pool>) -> Result<Arc<Self>, UpstreamError> {
        let endpoints =
            urls.split(',').map(|url| Endpoint::parse(url.trim(), pool)).collect::<Result<Vec<_>, _>>()?;

        let remote = Self::new(name, endpoints.clone(), pool);
        for named in endpoints.into_iter().filter(|endpoint| endpoint.target.address.is_none()) {
            task::spawn(resolve(Arc::downgrade(&remote), named));
        }
        Ok(remote)
    }

    /// Starts with this process alone, and adds the peers as they come and go.
    pub(super) fn follow(
        name: String,
        own: Router,
        peers: watch::Receiver<BTreeSet<String>>,
        pool: &Arc<Pool>,
    ) -> Arc<Self> {
        let remote = Self::new(name, vec![Endpoint::in_process(own)], pool);
        task::spawn(follow_peers(Arc::downgrade(&remote), peers));
        remote
    }

    fn new(name: String, mut endpoints: Vec<Arc<Endpoint>>, pool: &Arc<Pool>) -> Arc<Self> {
        sort(&mut endpoints);
        metrics::open_circuits(&name, 0);
        Arc::new(Self {
            name,
            pool: Arc::clone(pool),
            endpoints: Mutex::new(endpoints),
            calls: AtomicUsize::new(0),
            budget: RetryBudget::default(),
            last_logged: Mutex::default(),
        })
    }

    /// The routes for the commands with this hash, the best one first. There is at least one.
    pub(super) fn by_hash(&self, route: &Route, hash: usize) -> impl Iterator<Item = Route> {
        let count = lock(&self.endpoints).len().min(ATTEMPTS_MAX as usize);
        (0..count).map(move |nth| Route { hash: Some(hash.wrapping_add(nth)), ..route.clone() })
    }

    pub(super) fn each_address(&self, route: &Route) -> impl Iterator<Item = Route> {
        let endpoints = lock(&self.endpoints).clone();
        endpoints.into_iter().map(|endpoint| Route { endpoint: Some(endpoint), ..route.clone() })
    }

    /// Makes a call, with up to [`ATTEMPTS_MAX`] attempts. One that was not processed is always repeated; one whose response was
    /// lost only if `retry` and the budget allow it.
    pub(super) async fn call(
        &self,
        route: &Route,
        path: &'static str,
        body: Bytes,
        retry: Retry,
        call: Call<'_>,
    ) -> Result<Response, Status> {
        self.budget.count_call();
        let mut turn = route.hash.unwrap_or_else(|| self.calls.fetch_add(1, Ordering::Relaxed));
        let mut after_lost_attempt = false;

        for attempt in 1..=ATTEMPTS_MAX {
            let started = Instant::now();
            // No attempt begins after the deadline. "Not sent" tells the client more than a timeout would.
            if started >= call.deadline {
                break;
            }
            let Some(endpoint) = self.choose(route, &mut turn, started) else { break };

            let result = self.attempt(&endpoint, route, path, body.clone(), call).await;
            // A short deadline that the client has chosen says nothing about the node.
            let is_timeout_of_client =
                result.is_err() && call.is_shortened && Instant::now() >= call.deadline;
            if !is_timeout_of_client {
                self.record(&endpoint, started, result.as_ref().err());
            }

            // `Ok` is a reply of the node, which can be an error. `Err` means that there is no reply.
            match result {
                Ok(Ok(body)) => return Ok(Response { body, after_lost_attempt }),
                Ok(Err(status)) if !after_lost_attempt && is_for_other_partition(&status) => {
                    return Err(status);
                }
                Ok(Err(status)) if was_not_sent(&status) => {}
                Ok(Err(status))
                    if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) =>
                {
                    self.log(
                        &endpoint,
                        format!("it refuses the credentials of this node: {}", status.message()),
                    );
                    if after_lost_attempt {
                        break;
                    }
                    return Err(denied(status.message()));
                }
                Ok(Err(status)) => return Err(status),
                Err(Failure::NotSent(_)) => {}
                Err(Failure::TimedOut) => return Err(timed_out()),
                Err(Failure::Lost(_)) => {
                    after_lost_attempt = true;
                    if retry == Retry::IfNotSent || attempt >= ATTEMPTS_MAX || !self.budget.take_retry() {
                        break;
                    }
                    metrics::retried(&self.name);
                    let delay_ms = full_jitter_ms(attempt, BACKOFF_FIRST_MS, BACKOFF_MAX_MS, turn as u64);
                    let delay = Duration::from_millis(delay_ms);
                    tokio::time::sleep_until(call.deadline.min(Instant::now() + delay)).await;
                }
            }
        }

        if after_lost_attempt {
            Err(Status::unavailable("the connection to the node was lost"))
        } else {
            Err(not_processed("the node is not available"))
        }
    }

    /// The next address whose circuit admits a call.
    fn choose(&self, route: &Route, turn: &mut usize, now: Instant) -> Option<Arc<Endpoint>> {
        let all = lock(&self.endpoints);
        let endpoints = if route.endpoint.is_some() { route.endpoint.as_slice() } else { &all[..] };
        (0..endpoints.len()).find_map(|_| {
            *turn = turn.wrapping_add(1);
            let endpoint = &endpoints[*turn % endpoints.len()];
            lock(&endpoint.circuit).admit(now).then(|| Arc::clone(endpoint))
        })
    }

    /// Makes one attempt at one address. The outer error means that the node has not answered.
    async fn attempt(
        &self,
        endpoint: &Endpoint,
        route: &Route,
        path: &'static str,
        body: Bytes,
        call: Call<'_>,
    ) -> Result<Reply, Failure> {
        let head = || self.head(endpoint, route, path, call);
        let reply = match &endpoint.own {
            Some(routes) => {
                timeout_at(call.deadline, exchange::in_process(routes, head(), body)).await.map(Ok)
            }
            None => {
                let connection = timeout_at(call.deadline, self.pool.connection(&endpoint.target)).await;
                let connection = connection
                    .unwrap_or_else(|_| Err("no connection in time".to_owned()))
                    .map_err(Failure::NotSent)?;
                timeout_at(call.deadline, exchange::over_http2(connection, head(), body)).await
            }
        };
        reply.unwrap_or(Err(Failure::TimedOut))
    }

    fn head(&self, endpoint: &Endpoint, route: &Route, path: &'static str, call: Call<'_>) -> Request<()> {
        let mut uri = endpoint.uri.clone().into_parts();
        uri.path_and_query = Some(PathAndQuery::from_static(path));
        let mut head = exchange::head(Uri::from_parts(uri).expect("it has a scheme and a host"), call);

        let headers = head.headers_mut();
        headers.extend(self.pool.authorization().map(|value| (header::AUTHORIZATION, value)));
        if let Some((name, value)) = &route.header {
            headers.insert(*name, value.clone());
        }
        if let Some(role) = route.role {
            headers.insert(ROLE_HEADER, HeaderValue::from_static(role.name()));
        }
        head
    }

    /// Updates the circuit of an endpoint with the result of an attempt, and reports failures and changes.
    fn record(&self, endpoint: &Endpoint, started: Instant, failure: Option<&Failure>) {
        let mut circuit = lock(&endpoint.circuit);
        let was_open = circuit.is_open();
        match failure {
            None => *circuit = Circuit::default(),
            Some(_) => circuit.failed(started, Instant::now()),
        }
        let is_open = circuit.is_open();

        // `report_circuits` locks this circuit again.
        drop(circuit);

        if let Some(failure) = failure {
            self.log(endpoint, failure.to_string());
        }
        if is_open != was_open {
            tracing::info!(
                upstream = self.name,
                "a circuit breaker {}",
                if is_open { "opened" } else { "closed" }
            );
            self.report_circuits();
        }
    }

    fn report_circuits(&self) {
        let open = lock(&self.endpoints).iter().filter(|endpoint| lock(&endpoint.circuit).is_open()).count();
        metrics::open_circuits(&self.name, open);
    }

    /// Logs a failure, unless the same one was logged within [`LOG_EVERY`].
    fn log(&self, endpoint: &Endpoint, error: String) {
        let mut last = lock(&self.last_logged);
        if last.as_ref().is_none_or(|(logged, at)| *logged != error || at.elapsed() >= LOG_EVERY) {
            tracing::warn!(upstream = self.name, address = %Address::from(endpoint.uri.to_string()), error, "a call to another node failed");
            *last = Some((error, Instant::now()));
        }
    }

    /// Whether one of the endpoints is ready; `None` if none answers. Probes do not change circuits: a node can answer them
    /// although its work hangs.
    pub(super) async fn probe(&self, call: Call<'_>) -> Option<bool> {
        let endpoints = lock(&self.endpoints).clone();
        let probes = endpoints.into_iter().map(|endpoint| async move {
            let request = exchange::encode(&HealthCheckRequest::default());
            let reply = self
                .attempt(&endpoint, &Route::default(), "/grpc.health.v1.Health/Check", request, call)
                .await;
            let health = reply
                .map_err(|failure| self.log(&endpoint, failure.to_string()))
                .ok()?
                .and_then(exchange::decode);
            Some(health.is_ok_and(|health: HealthCheckResponse| health.status() == ServingStatus::Serving))
        });
        // `true` is greater than `false`, so one ready endpoint is enough.
        join_all(probes).await.into_iter().flatten().max()
    }
}

/// Whether a runner has refused a call, and would do so again.
fn is_for_other_partition(status: &Status) -> bool {
    standby_of(status).is_some() || stores_of(status).is_some()
}

/// The addresses that get a connection each. `None` stands for the name, if it has only one node.
#[must_use]
pub fn addresses(resolved: &[SocketAddr]) -> BTreeSet<Option<SocketAddr>> {
    let of_family = |is_v4| -> BTreeSet<_> {
        resolved.iter().filter(|address| address.is_ipv4() == is_v4).copied().map(Some).collect_tree()
    };
    [of_family(true), of_family(false)]
        .into_iter()
        .find(|family| family.len() > 1)
        .unwrap_or_else(|| [None].collect_tree())
}

/// Updates the endpoints of the peers until the upstream is dropped. A peer that stays keeps its circuit.
async fn follow_peers(remote: Weak<Remote>, mut peers: watch::Receiver<BTreeSet<String>>) {
    while let Some(remote) = remote.upgrade() {
        let parse = |url: &String| {
            Endpoint::parse(url, &remote.pool)
                .inspect_err(|error| tracing::warn!("a peer is left out: {error}"))
                .ok()
        };
        let mut present = Vec::from_iter(peers.borrow_and_update().iter().filter_map(parse));
        {
            let mut endpoints = lock(&remote.endpoints);
            endpoints.retain(|known| known.own.is_some() || present.iter().any(|peer| peer.uri == known.uri));
            present.retain(|peer| endpoints.iter().all(|known| known.uri != peer.uri));
            endpoints.append(&mut present);
        }
        remote.report_circuits();

        drop(remote);
        if peers.changed().await.is_err() {
            return;
        }
    }
}

/// Updates the endpoints of one URL until the upstream is dropped. If its name cannot be resolved, the known ones are kept.
async fn resolve(remote: Weak<Remote>, named: Arc<Endpoint>) {
    let Endpoint { uri, target: name, .. } = &*named;
    while let Some(remote) = remote.upgrade() {
        if let Ok(resolved) = tokio::net::lookup_host((name.host.as_str(), name.port)).await {
            let mut endpoints = lock(&remote.endpoints);
            let known = Vec::from_iter(endpoints.extract_if(.., |endpoint| endpoint.uri == *uri));

            // An address that is known already keeps its circuit.
            let endpoint = |address| {
                let known = known.iter().find(|endpoint| endpoint.target.address == address).cloned();
                known.unwrap_or_else(|| Endpoint::new(uri.clone(), Target { address, ..name.clone() }))
            };
            endpoints.extend(addresses(&resolved.collect::<Vec<_>>()).into_iter().map(endpoint));
            sort(&mut endpoints);
        }
        remote.report_circuits();
        tokio::time::sleep(RESOLVE_EVERY).await;
    }
}
