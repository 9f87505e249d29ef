//! The gateway: the one address for clients, runners and operators. It calls the other nodes over gRPC.
//!
//! ```text
//! request ─► CORS ─► who? ─► which tenant, may they? ─► limits ─► audit ─► node
//!            routes, grpc    └────────── edge: Incoming ─► Permit ──────┘
//! ```
//!
//! | module | content |
//! |---|---|
//! | [`routes`], `grpc` | all HTTP routes and gRPC methods |
//! | `edge` | the checks of every request. A handler reaches the nodes only with the `Permit` for an action |
//! | `commands`, `signals`, `queries`, `admin`, `nodes`, `description` | the handlers |
//! | `console` | the files of the web console |
//! | `partitions` | finds the node that has a tenant |
//! | `limits`, `audit`, `readiness` | rates and requests in flight; the audit log; probes of the nodes |
//!
//! Nothing of a request is forwarded by default: calls to nodes are built from parsed fields.

mod admin;
mod audit;
mod commands;
pub(crate) mod console;
pub(crate) mod context;
mod description;
mod edge;
mod grpc;
mod input;
pub(crate) mod limits;
mod live;
mod nodes;
mod partitions;
mod precondition;
mod queries;
mod query_arguments;
mod readiness;
mod replicas;
mod response;
pub mod routes;
mod signals;

pub(crate) use audit::AuditStream;
pub(crate) use edge::Gateway;
pub use grpc::GRPC_SERVICES;

use crate::upstream::Upstream;

/// The nodes that a gateway calls.
#[derive(Clone, Debug)]
pub(crate) struct Upstreams {
    pub(crate) aggregate: Upstream,
    /// Each has the views of its partition's tenants.
    pub(crate) projections: Vec<Upstream>,
    /// Each has the saga instances of its partition's tenants.
    pub(crate) runners: Vec<Upstream>,
}

impl Upstreams {
    /// All nodes are in this process.
    pub(crate) fn local(nodes: Upstream) -> Self {
        Self { projections: vec![nodes.clone()], runners: vec![nodes.clone()], aggregate: nodes }
    }
}
