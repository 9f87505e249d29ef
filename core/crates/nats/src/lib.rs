//! The state machines of a NATS server with JetStream. They make all decisions and do no I/O.
//!
//! ```text
//! bytes of clients ─► broker ┬─ nats       protocol, subscriptions, accounts, permissions
//!                            └─ jetstream  streams, consumers, the JetStream API
//! ```
//!
//! | module | content |
//! |---|---|
//! | [`jetstream`] | streams and consumers; the simulator runs this module alone |
//! | [`nats`] | the client protocol: what a client may do, and what it is sent |
//! | [`server`] | the complete server: it combines both, and turns bytes into bytes |
//! | [`packed`] | a compact storage format for the rows of an index |
//!
//! The machines follow the rules of [`cloudlysis_machine`]: inputs are applied and their writes are staged, the writes are
//! committed once, then the outputs are released. The data types of the JetStream API are in
//! [`cloudlysis_machine::wire::jetstream`], because clients use them too.
//!
//! Not here: sockets, files and the configuration of the server.

#![forbid(unsafe_code)]
pub mod jetstream;
pub mod nats;
pub mod packed;
pub mod server;
