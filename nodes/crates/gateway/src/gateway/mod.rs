//! The gateway: the one address for clients, runners and operators. It calls the other nodes over gRPC.
//!
//! ```text
//! request ─► CORS ─► who? ─► which tenant, may they? ─► limits ─► audit ─► node
//!            routes, grpc    └─────── admission: Incoming ─► Permit ────┘
//! ```
//!
//! | module | content |
//! |---|---|
//! | [`routes`], `grpc` | all HTTP routes and gRPC methods |
//! | `admission` | the checks of every request. A handler reaches the nodes only with the `Permit` for an action |
//! | `commands`, `signals`, `queries`, `hooks`, `jobs`, `admin`, `nodes`, `description` | the handlers |
//! | `live`, `export` | queries whose response is a stream: server-sent events, and CSV |
//! | `console`, `sign_in` | the files of the web console, and its sign-in with OpenID Connect |
//! | `redact` | removes error texts that may contain hidden values |
//! | `partitions`, `replicas` | find the runner or the projection node that has a tenant |
//! | `audit`, `readiness` | the audit log; probes of the nodes |
//!
//! Nothing of a request is forwarded by default: calls to nodes are built from parsed fields.

mod admin;
mod admission;
mod audit;
mod commands;
pub mod console;
mod description;
mod export;
mod grpc;
pub mod hooks;
mod input;
mod jobs;
mod live;
mod marks;
mod nodes;
mod partitions;
mod precondition;
mod queries;
mod query_arguments;
mod readiness;
mod redact;
mod replicas;
mod response;
pub(crate) mod results;
pub mod routes;
mod sign_in;
mod signals;

pub use admission::Gateway;
pub use audit::AuditStream;
pub use export::{END_MARK, WITH_END_MARK};
pub use grpc::GRPC_SERVICES;

use cloudlysis_backends::upstream::Upstream;

/// The nodes that a gateway calls.
#[derive(Clone, Debug)]
pub struct Upstreams {
    pub aggregate: Upstream,
    /// Each has the views of its partition's tenants.
    pub projections: Vec<Upstream>,
    /// Each has the saga instances of its partition's tenants.
    pub runners: Vec<Upstream>,
    /// The sinks of `serve all`. They get the verbs for views, but no queries.
    pub sinks: Option<Upstream>,
    /// Whether they are those of `cloudlysis dev`.
    pub is_dev: bool,
}

impl Upstreams {
    /// All nodes are in this process.
    pub fn local(nodes: Upstream) -> Self {
        Self {
            projections: vec![nodes.clone()],
            sinks: None,
            runners: vec![nodes.clone()],
            aggregate: nodes,
            is_dev: false,
        }
    }
}
