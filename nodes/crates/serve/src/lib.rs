//! Starts and stops the nodes of a process. The command line decides which nodes it has.
//!
//! | module | contents |
//! |---|---|
//! | [`node`] | builds a node: its partition, and its services |
//! | [`node_store`] | opens the store of a node |
//! | [`starting`] | answers requests while a node waits for its broker |
//! | [`partitions`], [`routing`] | the partitions of a runner with its journals in streams, and which one gets a request |
//! | [`peers`] | finds the other processes that have all roles |
//! | [`stopped`] | the result of stopping the nodes |

mod error;
pub mod node;
pub mod node_store;
pub mod partitions;
pub mod peers;
pub mod routing;
pub mod starting;
pub mod stopped;

pub use error::ServeError;
