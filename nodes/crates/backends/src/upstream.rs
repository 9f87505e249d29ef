//! Calls to other nodes, over gRPC or inside the process.
//!
//! ```text
//! call ─► Upstream ─► remote: an address whose circuit is closed, retries ─► pool: a connection ─► exchange
//!                  └► local: the services of this process, without a socket
//! ```
//!
//! Every call has a deadline. An error says whether the call was certainly not processed ([`was_not_sent`]).

mod circuit;
mod exchange;
mod pool;
mod remote;
#[cfg(test)]
mod tests;

pub use pool::{Bearer, Pool, PoolOptions};
pub use remote::{UpstreamError, addresses};

use crate::aggregate::Commands;
use crate::projection::Queries;
use crate::unprocessed::NOT_TAKEN;
pub use crate::unprocessed::not_processed;
use axum::Router;
use axum::http::Uri;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_process::context::{NODE_HEADER, TENANT_HEADER};
use cloudlysis_process::settings::NodeKind;
use cloudlysis_proto::command::submit_response::Outcome;
use cloudlysis_proto::command::{SubmitRequest, SubmitResponse, Unknown};
use cloudlysis_proto::query::query_service_server::QueryService;
use cloudlysis_proto::query::{GetRequest, GetResponse, ListRequest, ListResponse};
use prost::Message;
use remote::{Remote, Route};
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

/// The metadata key in the responses of [`not_owner`].
const STANDBY_OF: &str = "cloudlysis-standby-of";

/// The metadata key in the responses of [`several_stores`].
const STORES: &str = "cloudlysis-stores";

/// The deadline and the metadata of a call.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    pub deadline: Instant,
    /// The client chose the deadline. Then a timeout must not open a circuit for all other clients.
    pub is_shortened: bool,
    pub context: Option<&'a Context>,
    pub request_id: Option<&'a str>,
    pub caller: Option<&'a str>,
    /// The version of the application by which the call was made.
    pub version: Option<u32>,
}

impl Call<'_> {
    /// Adds time for which the node will wait, unless the client chose the deadline.
    pub fn extended(self, time: Duration) -> Self {
        if self.is_shortened { self } else { Self { deadline: self.deadline + time, ..self } }
    }

    pub fn within(time: Duration) -> Self {
        Self {
            deadline: Instant::now() + time,
            is_shortened: false,
            context: None,
            request_id: None,
            caller: None,
            version: None,
        }
    }
}

/// When a call may be repeated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retry {
    IfNotSent,
    /// Also if its response was lost, within the retry budget.
    Idempotent,
}

/// The nodes of this process.
#[derive(Debug)]
pub struct Local {
    pub commands: Commands,
    pub queries: Option<Queries>,
    /// All other gRPC services.
    pub router: Router,
    /// They are asked for a row that `queries` cannot give now.
    pub replicas: Option<Upstream>,
}

/// A node, or several equal nodes.
#[derive(Clone, Debug)]
pub struct Upstream(Kind);

#[derive(Clone, Debug)]
enum Kind {
    Local(Arc<Local>),
    Remote(Arc<Remote>, Route),
}

impl Upstream {
    /// `name` is for logs and metrics. `urls` are separated by commas.
    pub fn remote(name: String, urls: &str, pool: &Arc<Pool>) -> Result<Self, UpstreamError> {
        Ok(Self(Kind::Remote(Remote::start(name, urls, pool)?, Route::default())))
    }

    /// One role of this process, which `own` serves, and the same role of the processes at the addresses in `peers`.
    pub fn of_peers(
        role: NodeKind,
        own: Router,
        peers: watch::Receiver<BTreeSet<String>>,
        pool: &Arc<Pool>,
    ) -> Self {
        Self(Kind::Remote(Remote::follow(role.name().to_owned(), own, peers, pool), Route::default()))
            .of_role(role)
    }

    /// This role, if the address is that of a process with all roles.
    #[must_use]
    pub fn of_role(mut self, role: NodeKind) -> Self {
        if let Kind::Remote(_, route) = &mut self.0 {
            route.role = Some(role);
        }
        self
    }

    /// Names the other process that one of [`Self::each_address`] leads to.
    pub fn process(&self) -> Option<String> {
        match &self.0 {
            Kind::Local(_) => None,
            Kind::Remote(_, route) => route.process(),
        }
    }

    pub fn local(nodes: Local) -> Self {
        Self(Kind::Local(Arc::new(nodes)))
    }

    /// The aggregate node of this process.
    pub fn of_commands(commands: Commands) -> Self {
        Self::local(Local { commands, queries: None, router: Router::new(), replicas: None })
    }

    /// `None` if the node is in this process.
    pub fn name(&self) -> Option<&str> {
        match &self.0 {
            Kind::Local(_) => None,
            Kind::Remote(remote, _) => Some(&remote.name),
        }
    }

    /// One node for each of its addresses.
    pub fn each_address(&self) -> Vec<Self> {
        let Kind::Remote(remote, route) = &self.0 else { return vec![self.clone()] };
        remote.each_address(route).map(|route| Self(Kind::Remote(Arc::clone(remote), route))).collect()
    }

    /// The partition of a runner that has this tenant.
    #[must_use]
    pub fn of_tenant(self, tenant: &TenantId) -> Self {
        self.with_header(TENANT_HEADER, tenant.in_requests())
    }

    /// The partition of a runner whose store has this name.
    #[must_use]
    pub fn of_store(self, name: &str) -> Self {
        self.with_header(NODE_HEADER, name)
    }

    fn with_header(mut self, name: &'static str, value: &str) -> Self {
        if let Kind::Remote(_, route) = &mut self.0 {
            route.header = value.as_bytes().try_into().ok().map(|value| (name, value));
        }
        self
    }

    /// Calls the unary method with this path.
    pub async fn call<A: Message + Default>(
        &self,
        path: &'static str,
        message: &impl Message,
        retry: Retry,
        call: Call<'_>,
    ) -> Result<A, Status> {
        exchange::decode(self.call_encoded(path, &message.encode_to_vec(), retry, call).await?)
    }

    pub async fn call_encoded(
        &self,
        path: &'static str,
        message: &[u8],
        retry: Retry,
        call: Call<'_>,
    ) -> Result<bytes::Bytes, Status> {
        let request = exchange::frame(message);
        // Boxed, so that the futures of requests stay small.
        Ok(match &self.0 {
            Kind::Local(local) => {
                let head = exchange::head(Uri::from_static(path), call);
                let reply =
                    timeout_at(call.deadline, Box::pin(exchange::in_process(&local.router, head, request)));
                reply.await.map_err(|_| timed_out())??
            }
            Kind::Remote(remote, route) => {
                Box::pin(remote.call(route, path, request, retry, call)).await?.body
            }
        })
    }

    /// Submits a command. If the response is lost, it is sent again with the same id.
    pub async fn submit(&self, message: SubmitRequest, call: Call<'_>) -> Result<SubmitResponse, Status> {
        let (remote, route) = match &self.0 {
            Kind::Local(local) => {
                local.commands.gate().admit(call.version).await?;
                return timeout_at(call.deadline, local.commands.respond(message))
                    .await
                    .map_err(|_| timed_out());
            }
            Kind::Remote(remote, route) => (remote, route),
        };

        // A busy node has not processed the command. It may drain, or have lost its broker.
        let mut response = SubmitResponse::default();
        for route in remote.by_hash(route, hash_of_aggregate(&message)) {
            response = Box::pin(submit_to(remote, &route, &message, call)).await?;
            if !matches!(response.outcome, Some(Outcome::Busy(_))) {
                break;
            }
        }
        Ok(response)
    }

    pub async fn get_row(&self, message: &GetRequest, call: Call<'_>) -> Result<GetResponse, Status> {
        let mut node = self;
        if let Kind::Local(local) = &self.0
            && let Some(queries) = &local.queries
        {
            queries.admit(call.version).await?;
            let row = timeout_at(call.deadline, queries.row(message)).await.map_err(|_| timed_out())?;
            match (&row, &local.replicas) {
                (Err(status), Some(replicas)) if status.code() != Code::NotFound => node = replicas,
                (Ok(_) | Err(_), _) => return row,
            }
        }
        node.call("/projection.gateway.v1.QueryService/Get", message, Retry::Idempotent, call).await
    }

    pub async fn list_rows(&self, message: &ListRequest, call: Call<'_>) -> Result<ListResponse, Status> {
        let mut node = self;
        if let Kind::Local(local) = &self.0
            && let Some(queries) = &local.queries
        {
            queries.admit(call.version).await?;
            let page = queries.list(tonic::Request::new(message.clone()));
            let page = timeout_at(call.deadline, page).await.map_err(|_| timed_out())?;
            match (&page, &local.replicas) {
                (Err(status), Some(replicas)) if status.code() != Code::NotFound => node = replicas,
                (Ok(_) | Err(_), _) => return page.map(tonic::Response::into_inner),
            }
        }
        node.call("/projection.gateway.v1.QueryService/List", message, Retry::Idempotent, call).await
    }

    /// Whether one of the nodes is ready; `None` if none answers.
    pub async fn probe(&self, call: Call<'_>) -> Option<bool> {
        match &self.0 {
            Kind::Local(_) => Some(true),
            Kind::Remote(remote, _) => remote.probe(call).await,
        }
    }
}

/// It is the same in all processes of one release. A difference only costs reads.
fn hash_of_aggregate(command: &SubmitRequest) -> usize {
    let mut hasher = DefaultHasher::new();
    (&command.tenant_id, &command.aggregate_type, &command.aggregate_id).hash(&mut hasher);
    hasher.finish() as usize
}

async fn submit_to(
    remote: &Remote,
    route: &Route,
    message: &SubmitRequest,
    call: Call<'_>,
) -> Result<SubmitResponse, Status> {
    // Only a runner has refusals recorded, and its outbox repeats commands itself.
    let is_from_runner = message.record_refusal;
    let retry = if is_from_runner { Retry::IfNotSent } else { Retry::Idempotent };
    let path = "/aggregate.gateway.v1.CommandService/Submit";
    let received = remote.call(route, path, exchange::encode(message), retry, call).await?;
    let response: SubmitResponse = exchange::decode(received.body)?;

    // A refusal proves nothing about an earlier attempt, which may still be carried out (INV-ANS-1).
    if received.after_lost_attempt && !matches!(response.outcome, Some(Outcome::Accepted(_))) {
        return Ok(SubmitResponse { outcome: Some(Outcome::Unknown(Unknown {})) });
    }
    Ok(response)
}

fn timed_out() -> Status {
    Status::deadline_exceeded("the node did not respond in time")
}

/// The reason of a node that does not accept our credentials. As the source of a status, it is never sent to a client.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Denial(String);

/// The status of a call that a node has denied. It says nothing of that reason, so that a client does not think that its own
/// credentials are wrong.
fn denied(reason: &str) -> Status {
    let mut status = not_processed("the node refuses the token or the certificate of the calling node");
    status.set_source(Arc::new(Denial(reason.to_owned())));
    status
}

/// Why a node has denied a call, if it has.
#[must_use]
pub fn denial_of(status: &Status) -> Option<&str> {
    let Denial(reason) = std::error::Error::source(status)?.downcast_ref()?;
    Some(reason)
}

/// The response of a runner that is not the owner of its partition. `store` is the name of the partition's store.
#[must_use]
pub fn not_owner(store: &str) -> Status {
    let mut status = not_processed(
        "this runner is not the owner of its partition: `cloudlysis partition ls` names the owner",
    );
    if let Ok(store) = store.parse() {
        status.metadata_mut().insert(STANDBY_OF, store);
    }
    status
}

/// The name of the store, if this is a response of [`not_owner`].
#[must_use]
pub fn standby_of(status: &Status) -> Option<&str> {
    status.metadata().get(STANDBY_OF)?.to_str().ok()
}

/// The response of a runner to a request that does not say for which of these stores it is.
#[must_use]
pub fn several_stores(stores: &[String]) -> Status {
    let detail = format!(
        "there are several partitions: name a tenant, or choose with `{NODE_HEADER}` or --target: {}",
        stores.join(", ")
    );
    let mut status = not_processed(&detail);
    if let Ok(stores) = stores.join(",").parse() {
        status.metadata_mut().insert(STORES, stores);
    }
    status
}

/// The names of the stores, if this is a response of [`several_stores`].
#[must_use]
pub fn stores_of(status: &Status) -> Option<Vec<String>> {
    Some(status.metadata().get(STORES)?.to_str().ok()?.split(',').map(str::to_owned).collect())
}

/// Whether it is certain that a call was not processed. It can be repeated, also on another node.
#[must_use]
pub fn was_not_sent(status: &Status) -> bool {
    status.metadata().contains_key(NOT_TAKEN)
}
