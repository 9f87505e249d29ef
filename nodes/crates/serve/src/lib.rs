//! Starts and stops a process. A process is a set of roles: `serve runner` has one, and `serve all` and `dev` have them all.
//!
//! | module | contents |
//! |---|---|
//! | [`launch`] | what a process gets from the command line |
//! | [`lifecycle`] | opens the stores, checks the streams, starts the roles, and stops them in order |
//! | `process` | what these roles share |
//! | [`node`] | builds one role: its partition, and its services |
//! | [`folder`] | deploys the folder of a process that has all roles |
//! | [`runner`] | follows and owns the partitions of a runner whose journals are in streams |
//! | `partitions`, `routing` | these partitions, and which role or partition gets a request |
//! | [`gateway`] | the gateway, which has no store, and needs no broker if it runs alone |
//! | [`listener`], `starting` | the socket, and the responses while a process waits for its broker |
//! | [`built_in`] | the built-in NATS server |
//! | `peers`, `address` | find the other processes that have all roles |
//! | `membership` | registers a process, and detects absent members |

mod address;
pub mod built_in;
mod error;
pub mod folder;
pub mod gateway;
pub mod info;
pub mod launch;
pub mod lifecycle;
pub mod listener;
mod membership;
pub mod node;
pub mod node_store;
mod partitions;
mod peers;
mod process;
mod replica_names;
mod routing;
pub mod runner;
mod starting;
pub mod stopped;
pub mod streams;

pub use error::ServeError;
