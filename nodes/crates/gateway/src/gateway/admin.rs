//! Operator verbs at the gateway: finds the one node that a request is for, and forwards HTTP requests to it over gRPC.
//!
//! A verb is never tried on several nodes, because ids such as that of a selection mean something else on each. The gateway
//! first asks the nodes what they have. If several fit, the operator must choose one by its name.

use super::admission::{Ids, Incoming, Nodes, Permit};
use super::input::{self, IDEMPOTENCY_KEY, bad_request};
use super::partitions::FAN_OUT_MAX;
use super::redact;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::Response;
use cloudlysis_backends::admin::http::BODY_BYTES_MAX;
use cloudlysis_backends::admin::verbs::NodeKind;
use cloudlysis_backends::upstream::{Call, Retry, Upstream, standby_of, stores_of, was_not_sent};
use cloudlysis_core::access::{Action, AdminVerb};
use cloudlysis_core::dead_letters::operate::EDITED_BYTES_MAX;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_process::context::{self, NODE_HEADER, TENANT_HEADER, WITH_SINKS_HEADER};
use cloudlysis_process::problem::Problem;
use cloudlysis_proto::node::{DescribeRequest, DescribeResponse, OperateRequest, OperateResponse};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

const DESCRIBE_WITHIN: Duration = Duration::from_secs(5);

fn unavailable(node: &str, status: &tonic::Status) -> Problem {
    let cause = if status.code() == tonic::Code::Unimplemented {
        "the node is of an earlier release"
    } else {
        status.message()
    };
    let detail = format!("cannot call {node}: {cause}; nothing was done");
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "node_unavailable", detail).retryable(1_000)
}

/// The response if a call to the chosen node has failed.
pub(super) fn no_response(status: &tonic::Status) -> Problem {
    if was_not_sent(status) || status.code() == tonic::Code::Unimplemented {
        return unavailable("the node", status);
    }
    Problem::new(
        StatusCode::GATEWAY_TIMEOUT,
        "outcome_unknown",
        "the node did not respond; the outcome is unknown",
    )
    .retryable(1_000)
}

/// Finds the node for a verb, by asking all candidates to describe themselves. `tenant` selects the partition.
pub(super) async fn locate(
    permit: &Permit<'_>,
    kind: NodeKind,
    tenant: Option<&TenantId>,
    headers: &HeaderMap,
) -> Result<Upstream, Problem> {
    let nodes = permit.nodes();
    let Some(candidates) = candidates(nodes, kind) else { return Ok(nodes.aggregate.clone()) };
    let chosen_name = headers.get(NODE_HEADER);

    let request = &DescribeRequest { tenant_id: tenant.map(|tenant| tenant.in_requests().to_owned()) };

    // The deadline of a verb is long, and a silent node must not use it up.
    let call = Call { deadline: permit.call.deadline.min(Instant::now() + DESCRIBE_WITHIN), ..permit.call };
    let addressed = |node: Upstream| match (chosen_name.and_then(|name| name.to_str().ok()), tenant) {
        (Some(name), _) => node.of_store(name),
        (None, Some(tenant)) => node.of_tenant(tenant),
        (None, None) => node,
    };
    let candidates = Vec::from_iter(candidates.into_iter().map(addressed));

    // With one replica, the sink counts only on request. Otherwise all callers would have to name a node.
    let wants_sinks = headers.get(WITH_SINKS_HEADER).is_some_and(|value| value == "true");
    let can_choose = candidates.len() > 1 || chosen_name.is_some() || wants_sinks;
    let sinks = nodes.sinks.as_ref().filter(|_| kind == NodeKind::Projection && can_choose);

    let responses = stream::iter(candidates).map(|node| describe_stores(node, request, call));
    let of_sinks = stream::once(Box::pin(describe_sinks(sinks, request, call)));
    let mut responses =
        stream::select(responses.buffer_unordered(FAN_OUT_MAX), of_sinks).flat_map(stream::iter);

    let mut search = Search::default();
    while let Some(described) = responses.next().await {
        let Some((node, description)) = search.add(described) else { continue };
        let can_serve = serves(&description, kind) && description.has_tenant;
        if !can_serve {
            continue;
        }

        // If only this node can be meant, a node of another partition that does not answer makes no difference.
        match chosen_name {
            Some(name) if *name == description.name => return Ok(node),
            Some(_) => search.not_chosen.push(description.name),
            None if tenant.is_some() && is_alone_in_partition(&description, kind) => return Ok(node),
            None => search.found.push((description.name, node)),
        }
    }

    search.settle_standbys(kind);

    // A node that did not answer may be the right one, so its error is returned instead of a guess.
    if search.is_incomplete(kind, tenant.is_some())
        && let Some(problem) = search.failure
    {
        return Err(problem);
    }
    if chosen_name.is_some() {
        return Err(unknown_node(search.not_chosen));
    }
    search.only_node(kind)
}

struct Described {
    response: Result<DescribeResponse, tonic::Status>,
    node: Upstream,
    /// The store that was asked for, if the node has named several.
    store: Option<String>,
}

/// Asks a node to describe itself. A runner with several partitions is asked again for each.
async fn describe_stores(node: Upstream, request: &DescribeRequest, call: Call<'_>) -> Vec<Described> {
    let describe = |node: Upstream, store: Option<String>| async move {
        let response = node.call("/node.admin.v1.NodeAdmin/Describe", request, Retry::Idempotent, call).await;
        Described { response, node, store }
    };

    let first = describe(node.clone(), None).await;
    let Some(stores) = first.response.as_ref().err().and_then(stores_of) else { return vec![first] };
    let each = stream::iter(stores).map(|store| describe(node.clone().of_store(&store), Some(store)));
    each.buffered(FAN_OUT_MAX).collect().await
}

/// Asks each process to describe its sink. Those that have none are left out.
async fn describe_sinks(
    sinks: Option<&Upstream>,
    request: &DescribeRequest,
    call: Call<'_>,
) -> Vec<Described> {
    let each = sinks.map(Upstream::each_address).unwrap_or_default();
    let responses = join_all(each.into_iter().map(|sink| describe_stores(sink, request, call))).await;

    let may_exist = |sink: &Described| {
        !sink.response.as_ref().is_err_and(|status| status.code() == tonic::Code::Unimplemented)
    };
    responses.into_iter().flatten().filter(may_exist).collect()
}

/// The nodes to ask. `None` if the aggregate node serves the request.
fn candidates(nodes: &Nodes, kind: NodeKind) -> Option<Vec<Upstream>> {
    // In `dev`, one router serves the operations of all nodes.
    if nodes.runners.are_local() {
        return None;
    }
    match kind {
        NodeKind::Aggregate => None,
        NodeKind::Projection => Some(nodes.projections.each_address()),
        NodeKind::Runner | NodeKind::Sagas | NodeKind::Effects => Some(nodes.runners.each_address()),
        NodeKind::Any => Some([nodes.runners.each_address(), nodes.projections.each_address()].concat()),
    }
}

const fn serves(node: &DescribeResponse, kind: NodeKind) -> bool {
    match kind {
        NodeKind::Sagas => node.sagas,
        NodeKind::Effects => node.effects,
        NodeKind::Aggregate | NodeKind::Projection | NodeKind::Runner | NodeKind::Any => true,
    }
}

/// Whether the partition of this node cannot have another node of the kind.
const fn is_alone_in_partition(node: &DescribeResponse, kind: NodeKind) -> bool {
    match kind {
        NodeKind::Aggregate | NodeKind::Sagas | NodeKind::Effects => true,
        NodeKind::Runner => node.sagas && node.effects,
        NodeKind::Any | NodeKind::Projection => false,
    }
}

/// Whether a projection node is one of several replicas. Only then does its name contain `_`, before the replica's name.
fn has_replica_name(node_name: &str) -> bool {
    node_name.contains('_')
}

/// What the nodes have answered so far.
#[derive(Default)]
struct Search {
    /// The nodes that can serve the request, with their names.
    found: Vec<(String, Upstream)>,
    /// The names of nodes that could serve it, if the operator has chosen another name.
    not_chosen: Vec<String>,
    /// The names of nodes that did not answer.
    silent: Vec<String>,
    /// The error of the last node that did not answer.
    failure: Option<Problem>,
    /// The stores that have described themselves.
    responded: BTreeSet<String>,
    /// The stores that runners with several partitions have named.
    all_stores: BTreeSet<String>,
    /// The standbys with their refusals.
    standbys: Vec<(Upstream, tonic::Status)>,
}

impl Search {
    /// Records a response. Returns the node, if it has described itself.
    fn add(
        &mut self,
        Described { response, node, store }: Described,
    ) -> Option<(Upstream, DescribeResponse)> {
        self.all_stores.extend(store);
        match response {
            Ok(description) => {
                self.responded.insert(description.name.clone());
                return Some((node.of_store(&description.name), description));
            }
            Err(status) if standby_of(&status).is_some() => self.standbys.push((node, status)),
            Err(status) => self.add_silent(&node, &status),
        }
        None
    }

    /// Counts a standby as silent only if the owner of its partition has not answered.
    fn settle_standbys(&mut self, kind: NodeKind) {
        // Runners that share partitions name all of them. If these have answered, a silent runner is a standby.
        if kind != NodeKind::Any && !self.all_stores.is_empty() && self.all_stores.is_subset(&self.responded)
        {
            self.silent.clear();
            self.failure = None;
        }

        for (node, status) in std::mem::take(&mut self.standbys) {
            if standby_of(&status).is_some_and(|store| !self.responded.contains(store)) {
                self.add_silent(&node, &status);
            }
        }
    }

    fn add_silent(&mut self, node: &Upstream, status: &tonic::Status) {
        self.silent.extend(node.name().map(str::to_owned));
        self.failure = Some(unavailable(node.name().unwrap_or("a node"), status));
    }

    /// Whether a node that did not answer could change the result.
    fn is_incomplete(&self, kind: NodeKind, has_tenant: bool) -> bool {
        // If the node is no replica, one that does not answer is taken to be of another partition.
        let is_only_one = kind == NodeKind::Projection
            && has_tenant
            && self.found.iter().any(|(name, _)| !has_replica_name(name));

        // With two nodes found, the operator must choose in any case.
        self.found.len() < 2 && !is_only_one
    }

    /// The node for a request that names none.
    fn only_node(self, kind: NodeKind) -> Result<Upstream, Problem> {
        match &self.found[..] {
            [] => Err(Problem::new(
                StatusCode::NOT_FOUND,
                "tenant_not_placed",
                "no node of this gateway serves the request for this tenant",
            )),
            // A verb for any node, such as a drain, always needs the name of the node.
            [(_, node)] if kind != NodeKind::Any => Ok(node.clone()),
            found => {
                let mut names: Vec<String> = found.iter().map(|(name, _)| name.clone()).collect();
                names.sort_unstable();
                let detail = format!("choose a node with `{NODE_HEADER}` or --target: {}", names.join(", "));
                Err(bad_request("node_required", detail).with_nodes(names, self.silent))
            }
        }
    }
}

fn unknown_node(mut known: Vec<String>) -> Problem {
    known.sort();
    let hint = if known.is_empty() { String::new() } else { format!("; use one of: {}", known.join(", ")) };
    let detail = format!("no node with this name serves the request{hint}");
    Problem::new(StatusCode::NOT_FOUND, "unknown_node", detail)
}

/// Checks an operator's HTTP request, and forwards it to the one node that it is for.
pub(super) async fn forward(
    incoming: &Incoming,
    right: AdminVerb,
    kind: NodeKind,
    request: Request,
) -> Result<Response, Problem> {
    let (request, body) = request.into_parts();
    let body = input::body(incoming.caller(), body, BODY_BYTES_MAX, EDITED_BYTES_MAX).await?;

    let requested = context::tenant(&request.headers)?;
    let id = audit_id(&request.uri);
    let permit =
        incoming.permit(requested.clone(), Action::Admin(right), Ids { id: Some(&id), command_id: None })?;

    // A process with all roles reloads its own folder, wherever the runner is.
    let is_own_reload = right == AdminVerb::NodeReload && permit.nodes().aggregate.name().is_none();
    let kind = if is_own_reload { NodeKind::Aggregate } else { kind };
    let node = locate(&permit, kind, permit.tenant.as_ref().or(requested.as_ref()), &request.headers).await?;

    let message = operate_request(&request, permit.tenant.as_ref(), body.to_vec());
    let retry = if message.changes { Retry::IfNotSent } else { Retry::Idempotent };
    let response = node.call("/node.admin.v1.NodeAdmin/Operate", &message, retry, permit.call).await;
    let mut response: OperateResponse = response.map_err(|status| no_response(&status))?;

    if let Some(redact) = redact::for_json(right, |verb| permit.allows(verb)) {
        response.body = redact(response.body);
        // The node has given the length of the original body.
        response.headers.remove("content-length");
    }
    http_response(response)
}

/// Like [`forward`], for the start of a batch. Without the right to list, a caller could change and count items that it may
/// not see.
pub(super) async fn forward_batch(
    incoming: &Incoming,
    right: AdminVerb,
    list: AdminVerb,
    kind: NodeKind,
    request: Request,
) -> Result<Response, Problem> {
    let id = audit_id(request.uri());
    let ids = Ids { id: Some(&id), command_id: None };
    drop(incoming.permit(context::tenant(request.headers())?, Action::Admin(list), ids)?);

    forward(incoming, right, kind, request).await
}

/// The path, and the query parameters that name the object. Other parameters could contain anything.
fn audit_id(uri: &Uri) -> String {
    let pairs = uri.query().unwrap_or_default().split('&');
    let mut parts = vec![uri.path()];
    parts.extend(pairs.filter(|pair| pair.starts_with("key=") || pair.starts_with("id=")));
    parts.join(" ")
}

/// The node gets only two headers: the tenant of the permit, and the idempotency key.
fn operate_request(request: &Parts, tenant: Option<&TenantId>, body: Vec<u8>) -> OperateRequest {
    let tenant = tenant.map(|tenant| (TENANT_HEADER.to_owned(), tenant.in_requests().as_bytes().to_vec()));
    let key = request.headers.get(IDEMPOTENCY_KEY);
    let key = key.map(|key| (IDEMPOTENCY_KEY.to_owned(), key.as_bytes().to_vec()));

    let target = request.uri.path_and_query().map_or("", |target| target.as_str());
    OperateRequest {
        changes: request.method == Method::POST,
        target: target.strip_prefix("/v1").unwrap_or(target).to_owned(),
        headers: tenant.into_iter().chain(key).collect(),
        body,
    }
}

fn http_response(operated: OperateResponse) -> Result<Response, Problem> {
    let OperateResponse { status, headers, body } = operated;
    let mut response = Response::builder().status(u16::try_from(status).unwrap_or_default());
    for (name, value) in headers {
        response = response.header(name, value);
    }
    response.body(body.into()).map_err(|error| no_response(&tonic::Status::internal(error.to_string())))
}
