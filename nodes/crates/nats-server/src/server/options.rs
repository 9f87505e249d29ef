//! The options of a broker, as plain data.
//!
//! The `nats-server` command fills them from its flags and files. `cloudlysis dev` sets them in code.
//!
//! Not here: parsing, files, and defaults that depend on the machine.

use cloudlysis_log_store::Encryption;
use cloudlysis_nats_core::nats::Limits;
use cloudlysis_nats_core::nats::auth::GLOBAL_ACCOUNT;
use std::path::PathBuf;
use std::time::Duration;

pub use cloudlysis_nats_core::nats::Auth;

/// The default port for clients.
pub const CLIENT_PORT_DEFAULT: u16 = 4222;

/// The options of a broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Options {
    pub listen: Listen,
    /// The unique ID of this run of the server; random if absent.
    pub server_id: Option<String>,
    /// The name of the server. The default is its ID.
    pub server_name: Option<String>,
    /// Tags of the operator, shown in `/varz`.
    pub tags: Vec<String>,
    pub auth: Auth,
    /// The limits of the client protocol.
    pub limits: Limits,
    /// The maximum number of unsent bytes of a connection. A connection with more is closed.
    pub pending_bytes_max: usize,
    /// The time limit for a write to a client. After it, the connection is closed.
    pub write_deadline: Duration,
    /// The options of JetStream; it is disabled if they are absent.
    pub jetstream: Option<JetStream>,
    /// The TLS settings for client connections.
    pub tls: Option<TlsOptions>,
    /// A second listener, for WebSocket clients.
    pub websocket: Option<WebsocketOptions>,
    /// An HTTP listener for monitoring.
    pub monitor: Option<Listen>,
    /// The times of the lame duck mode.
    pub lame_duck: LameDuck,
}

impl Options {
    /// The defaults of `nats-server`, with this address.
    #[must_use]
    pub const fn on(listen: Listen) -> Self {
        Self {
            listen,
            server_id: None,
            server_name: None,
            tags: Vec::new(),
            auth: Auth::Open,
            limits: Limits::DEFAULT,
            pending_bytes_max: 64 * 1024 * 1024,
            write_deadline: Duration::from_secs(10),
            jetstream: None,
            tls: None,
            websocket: None,
            monitor: None,
            lame_duck: LameDuck { grace: Duration::from_secs(10), duration: Duration::from_secs(120) },
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listen {
    /// A host name or an IP address.
    pub host: String,
    /// The port; 0 means any free port.
    pub port: u16,
}

impl Listen {
    /// Any free port on the loopback address.
    #[must_use]
    pub fn loopback() -> Self {
        Self { host: "127.0.0.1".into(), port: 0 }
    }
}

/// The options of JetStream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JetStream {
    pub store: Store,
    /// The keys for the files of the store; they are not encrypted if absent.
    pub encryption: Option<Encryption>,
    /// The first account that has JetStream. The others are in the account settings of [`Options::auth`].
    pub account: String,
    /// The JetStream domain: a second prefix for the subjects of the API.
    pub domain: Option<String>,
    /// Maximum size of all memory streams together, in bytes; unlimited if absent.
    pub memory_bytes_max: Option<u64>,
    /// Maximum size of all file streams together, in bytes; unlimited if absent.
    pub storage_bytes_max: Option<u64>,
    /// Maximum batch size of a pull request; unlimited if absent.
    pub request_batch_max: Option<u64>,
}

impl JetStream {
    /// JetStream with a directory for its files and without limits.
    #[must_use]
    pub fn in_directory(directory: PathBuf, sync: SyncPolicy) -> Self {
        Self {
            store: Store::Directory { directory, sync },
            encryption: None,
            account: GLOBAL_ACCOUNT.to_owned(),
            domain: None,
            memory_bytes_max: None,
            storage_bytes_max: None,
            request_batch_max: None,
        }
    }
}

/// The place where streams are stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Store {
    /// In memory: all streams end with the process.
    Memory,
    /// In files.
    Directory {
        directory: PathBuf,
        /// When writes are synced to disk.
        sync: SyncPolicy,
    },
}

impl Store {
    /// Returns this store with the sync policy of another one.
    #[must_use]
    pub fn with_sync_of(self, other: &Self) -> Self {
        match (self, other) {
            (Self::Directory { directory, .. }, Self::Directory { sync, .. }) => {
                Self::Directory { directory, sync: *sync }
            }
            (store, _) => store,
        }
    }
}

/// When writes are synced to disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncPolicy {
    /// Before the write is acknowledged.
    Always,
    /// At this interval. A power cut can lose acknowledged writes of this time.
    Every(Duration),
}

/// The TLS settings of a listener.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsOptions {
    /// The certificate chain of the server, in PEM format.
    pub certificates: PathBuf,
    /// The private key of the server, in PEM format.
    pub key: PathBuf,
    /// The certificate authorities for client certificates, in PEM format.
    pub authorities: Option<PathBuf>,
    /// Whether clients must present a certificate.
    pub verify: bool,
    /// The time limit for a handshake.
    pub timeout: Duration,
    /// Whether the handshake comes before the first `INFO`.
    pub first: HandshakeFirst,
    /// Whether clients without TLS are accepted, too.
    pub optional: bool,
}

/// Whether the TLS handshake comes before the first `INFO`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandshakeFirst {
    /// `INFO` in clear, then the handshake.
    No,
    /// The handshake, then `INFO`.
    Yes,
    /// The handshake if the client begins it within this time; otherwise `INFO` in clear.
    Within(Duration),
}

/// The options of the WebSocket listener.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WebsocketOptions {
    pub listen: Listen,
    /// The TLS settings; not encrypted if absent.
    pub tls: Option<TlsOptions>,
    /// The time limit for the HTTP handshake.
    pub handshake_timeout: Duration,
}

/// The times of the lame duck mode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LameDuck {
    /// The time between the announcement and the first closed connection.
    pub grace: Duration,
    /// The time between the announcement and the last closed connection.
    pub duration: Duration,
}
