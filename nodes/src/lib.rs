//! The nodes: they run the state machines of the core, and connect them to the network. Also the command line.
//!
//! This crate makes no business decisions. A node collects inputs in a channel, runs a turn of its machine, and performs
//! the released effects. The rest is configuration, HTTP, gRPC, signals and metrics.
//!
//! | module | content |
//! |---|---|
//! | [`partition`] | the loop that runs a machine: one thread, one store, one driver |
//! | [`aggregate`], [`projection`], [`runner`] | the node types: each performs the effects of its machine |
//! | [`gateway`] | the API for clients and operators; it checks their rights, and calls the other nodes over gRPC |
//! | [`openapi`] | the description of an application's HTTP API |
//! | `graph` | the diagram of an application |
//! | [`server`], [`problem`] | the listener of a node, and its error responses |
//! | [`upstream`] | connections to other nodes |
//! | [`settings`] | the configuration of a node |
//! | `authentication` | tokens, API keys and certificates of a gateway's callers |
//! | [`token`], [`loopback`] | access control of the other nodes, and of a gateway without rules |
//! | [`tls`], [`watched`] | certificates; files that are loaded again when they change |
//! | [`admin`] | the API for operators, over HTTP and gRPC |
//! | [`probes`], [`introspection`] | `/health`, `/ready`, `/metrics`, `/info`; gRPC health checks and reflection |
//! | [`stream_usage`] | monitors how full the streams are |
//! | `testing` | how the results of an application's tests are printed |
//! | [`commands`] | the verbs of the command line |

/// Rows, messages and JSON trees are small, numerous and short-lived, and are often freed on another thread. With the
/// system's allocator a saga needs a tenth more processor time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub mod admin;
pub mod aggregate;
pub mod application;
mod authentication;
pub mod bench;
mod body;
pub mod cli;
pub mod commands;
pub mod erasure;
pub mod gateway;
mod graph;
mod host;
pub mod introspection;
pub mod loopback;
pub mod openapi;
pub mod partition;
pub mod placement;
pub mod probes;
pub mod problem;
pub mod projection;
pub mod runner;
pub mod server;
pub mod settings;
pub mod shutdown;
pub mod stream_usage;
pub mod telemetry;
mod testing;
pub mod time_zones;
pub mod tls;
pub mod token;
pub mod upstream;
pub mod watched;

use cloudlysis_core::program::Natives;
use std::process::ExitCode;

/// Runs the command line, with native programs that manifests can refer to. An application with its own programs calls
/// this in its `main`.
#[must_use]
pub fn run(natives: Natives) -> ExitCode {
    application::install(natives);
    cloudlysis_io_nats::install_tls_provider();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    match runtime {
        Ok(runtime) => runtime.block_on(commands::run(cli::reference::parse())),
        Err(_) => ExitCode::FAILURE,
    }
}

/// The generated gRPC code.
pub mod proto {
    pub mod command {
        tonic::include_proto!("aggregate.gateway.v1");
    }
    pub mod query {
        tonic::include_proto!("projection.gateway.v1");
    }
    pub mod node {
        tonic::include_proto!("node.admin.v1");
    }
    pub mod signal {
        tonic::include_proto!("runner.gateway.v1");
    }
    /// The API for operators of a runner.
    pub mod admin {
        tonic::include_proto!("runner.admin.v1");
    }
    /// The descriptors of all services, for reflection.
    pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
}
