//! A NATS server with JetStream in one process: it connects the machines of [`cloudlysis_nats_core`] to real sockets
//! and a real disk.
//!
//! | module | content |
//! |---|---|
//! | [`server`] | listeners, connections, the main loop and storage; `cloudlysis dev` embeds it |
//! | [`command`] | a command that replaces `nats-server` |
//!
//! Not here: the nodes of the platform. They are clients of this server, or of any other NATS server.

pub mod command;
pub mod server;
