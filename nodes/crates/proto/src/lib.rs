//! The gRPC interfaces of the nodes.
//!
//! The folder `generated` is made from the files in `proto`, and is committed, so that a build needs no code generator.
//! After a change of a `.proto` file, `cargo test --workspace --test generated` writes it again, and fails once.

/// Commands for aggregates.
pub mod command {
    include!("../generated/aggregate.gateway.v1.rs");
}

/// Queries of views.
pub mod query {
    include!("../generated/projection.gateway.v1.rs");
}

/// Requests of operators that a gateway forwards to a node.
pub mod node {
    include!("../generated/node.admin.v1.rs");
}

/// Signals for saga instances.
pub mod signal {
    include!("../generated/runner.gateway.v1.rs");
}

/// Jobs for workers. They are in the same package as signals.
pub use signal as job;

/// Results of saga instances. They are in the same package too.
pub use signal as result;

/// The API for operators of a runner.
pub mod admin {
    include!("../generated/runner.admin.v1.rs");
}

/// The descriptors of all services, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("../generated/descriptors.bin");
