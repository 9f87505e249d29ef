//! What every process of Cloudlysis has, whatever its kind of node.
//!
//! | module | contents |
//! |---|---|
//! | [`settings`], [`application`], [`time_zones`] | the configuration of a node, and its manifests |
//! | [`partition`], [`status`], `repair` | the loop that runs a machine: one thread, one store, one driver |
//! | [`replica`] | a partition with its journal in a stream: standby and owner |
//! | [`placement`], [`erasure`] | follow the tenants of a partition |
//! | [`operator`], [`admin_error`] | requests of operators to a machine, and the errors of the admin API |
//! | [`server`], [`body`], [`problem`] | the listener of a node, request bodies, and error responses |
//! | [`context`], [`limits`], [`memory`] | the tenant and the ids of a request; how many requests may run, and in how much memory |
//! | [`token`], [`loopback`] | access control of the nodes behind a gateway, and of a gateway without rules |
//! | [`tls`], [`client_names`], [`watched`] | certificates; files that are loaded again when they change |
//! | [`probes`], [`introspection`] | `/health`, `/ready`, `/metrics`, `/info`; gRPC health checks and reflection |
//! | [`telemetry`], [`stream_usage`], [`host`] | logs, metrics and traces; how full the streams and the disk are |
//! | [`shutdown`], [`random`] | signals; random bytes for secrets |

pub mod admin_error;
pub mod application;
pub mod body;
pub mod client_names;
pub mod context;
pub mod erasure;
pub mod growth;
pub mod host;
pub mod introspection;
pub mod limits;
pub mod loopback;
pub mod memory;
pub mod operator;
pub mod partition;
pub mod placement;
pub mod probes;
pub mod problem;
pub mod random;
mod repair;
pub mod replica;
pub mod server;
pub mod settings;
pub mod shutdown;
pub mod status;
pub mod stream_usage;
pub mod telemetry;
pub mod time_zones;
pub mod tls;
pub mod token;
pub mod watched;
