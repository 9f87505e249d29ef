//! Replaces tokio for all crates of the network simulation, so that hyper, tonic, reqwest and async-nats run unchanged.
//!
//! TCP ([`net`]), the start of tasks ([`task`], [`runtime`]) and [`signal`]s belong to the simulation. Everything else is the
//! real tokio. The simulator is chosen at run time, so one build serves turmoil and madsim.
//!
//! Limit: the replaced types have only the methods that somebody calls. Add one when the compiler asks for it.

pub mod net;
pub mod runtime;
pub mod signal;
pub mod task;

pub use real::*;
pub use task::spawn;
