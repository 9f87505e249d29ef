//! The benchmarks of `cloudlysis bench`. Their results depend on the machine, so compare only results of the same machine.
//!
//! [`broker`] compares the embedded broker with a real `nats-server`, if its path is given. Both use the same client and the
//! same machine, and are measured alternately, so that other load on the machine affects both. [`saga`] measures sagas
//! from command to end, with the resources that they use. `gateway` measures commands and queries over HTTP, and `view`
//! the build and the queries of a view. [`cost`] counts instead of measuring time, so its results are the same on every machine.

pub mod broker;
pub mod child;
pub mod cost;
mod error;
pub mod gateway;
pub mod http;
mod jetstream;
mod rows;
pub mod saga;
mod table;
pub mod view;
