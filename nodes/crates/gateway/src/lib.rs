//! The gateway: the API for clients and operators. It checks their rights, and calls the other nodes over gRPC.
//!
//! | module | contents |
//! |---|---|
//! | [`gateway`] | routes, admission, commands, queries and signals |
//! | [`authentication`] | tokens, API keys and certificates of callers |
//! | [`openapi`] | the description of an application's HTTP API |
//! | [`graph`] | the diagram of an application |

pub mod authentication;
pub mod gateway;
pub mod generate;
pub mod graph;
pub mod openapi;
