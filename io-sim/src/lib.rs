//! The simulated adapters: each module stands in for a part of a real process, as plain values without threads or futures.
//!
//! | here | stands in for | additional abilities |
//! |---|---|---|
//! | [`node`] | the processes of `nodes` | crashes at every point of a turn |
//! | [`server`] | the NATS server | crashes, loses what a real server may lose, gives wrong responses on request |
//! | [`client`] | `io_nats::client`, `io_nats::consumer` | requests can be dropped or delayed, answers can be late |
//! | [`store`] | `io_nats::store` | fails or crashes at every point around a commit |
//! | [`clock`] | `io_nats::clock` | jumps |
//! | [`services`] | `io_nats::http` and the services behind it | forgets keys, answers with an error after it did the work |
//! | [`network`] | TCP | delays messages, cuts connections |
//! | [`replicas`] | a cluster, as its clients see it | loses its leader, its quorum or its power |
//!
//! The simulated broker is the JetStream engine of our own NATS server. The client translates outputs into its requests
//! exactly as `io-nats` translates them into the real protocol.

#![forbid(unsafe_code)]

pub mod client;
pub mod clock;
pub mod network;
pub mod node;
pub mod reads;
pub mod replicas;
pub mod rng;
pub mod search;
pub mod server;
pub mod services;
pub mod store;
