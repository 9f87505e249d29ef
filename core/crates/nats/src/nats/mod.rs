//! The server side of the NATS client protocol, as pure functions and values: bytes in, bytes out.
//!
//! ```text
//!  bytes ──► Parser ──► Operation ──► Routes ──► Outgoing ──► bytes
//! ```
//!
//! [`Server`] combines these parts into a core NATS server without I/O.
//!
//! The responses of the original server 2.15.1 were recorded byte by byte, and the scripts in `tests` compare ours with
//! them. Each module documents its intended differences.
//!
//! Not here: sockets, TLS. Not supported: clustering.

pub mod accounts;
pub mod auth;
pub mod certificate;
pub mod connect;
mod connection;
mod delivery;
pub(crate) mod host;
pub mod mapping;
pub mod nkey;
pub mod parse;
pub mod permissions;
pub mod queries;
mod replies;
pub mod routes;
pub mod server;
pub(crate) mod sharing;
pub mod subject;
pub mod system;
#[cfg(test)]
mod tests;
mod trace;
pub mod violation;
pub mod write;

pub use auth::Auth;
pub use connect::Connect;
pub use parse::{Operation, Parser, Publish};
pub use routes::Routes;
pub use server::Server;
pub use violation::Violation;
pub use write::{Info, Outgoing};

/// The limits of a server. Everything that an unknown client can make the server store has a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Maximum length of a control line in bytes, without the verb and the line break.
    pub control_line_bytes_max: usize,
    /// Maximum size of a message in bytes, including headers.
    pub payload_bytes_max: usize,
    /// Maximum number of subscriptions of all connections together.
    pub subscriptions_max: usize,
    /// Maximum number of subscriptions of one connection.
    pub subscriptions_per_connection_max: usize,
    pub connections_max: usize,
    /// How long a client may take to authenticate, in milliseconds.
    pub auth_timeout_ms: u64,
    /// After how much silence a client is sent a ping, in milliseconds.
    pub ping_interval_ms: u64,
    /// Maximum number of pings without a response.
    pub pings_out_max: u32,
}

impl Limits {
    /// The defaults of the original server, and limits where it has none.
    pub const DEFAULT: Self = Self {
        control_line_bytes_max: 4096,
        payload_bytes_max: 1024 * 1024,
        subscriptions_max: 100_000,
        subscriptions_per_connection_max: 10_000,
        connections_max: 65_536,
        auth_timeout_ms: 2_000,
        ping_interval_ms: 120_000,
        pings_out_max: 2,
    };
}

/// The ID of a client connection. It is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnectionId(pub u64);
