//! The embedded broker: it connects the broker machine of the core to real sockets and a real disk.
//!
//! ```text
//!  accept ─► connection ─ Received ─┐                         ┌─► its outbox ─► socket
//!            connection ─ Received ─┼─► turn (one commit) ────┼─► its outbox ─► socket
//!            deadline, stop ────────┘                         └─► …
//! ```
//!
//! One thread does everything. So a message never changes the thread between the receiving and the sending socket, and
//! all inputs that arrive during a commit share the next commit.
//!
//! - Limits: one read per connection and turn. The unsent bytes of each connection are counted, and a connection with
//!   more than [`Options::pending_bytes_max`] is closed.
//! - Not here: the decisions of the protocol and of JetStream. They are in `cloudlysis_nats_core::server`.

mod connection;
mod handshake;
mod identity;
mod lame_duck;
mod listener;
mod memory;
pub mod options;
mod outage;
mod outbox;
mod shell;
pub mod statistics;
#[cfg(test)]
mod tests;
pub mod tls;
pub mod websocket;

pub use options::Options;
pub use statistics::{AccountStatistics, JetStreamStatistics, Statistics};

use cloudlysis_local::pem::TlsError;
use cloudlysis_local::worker::Worker;
use cloudlysis_log_store::{LogStore, OpenError, SyncCount};
use cloudlysis_machine::Halt;
use cloudlysis_nats_core::jetstream;
use cloudlysis_nats_core::nats::auth::GLOBAL_ACCOUNT;
use cloudlysis_nats_core::nats::{Auth, Info, Limits, server, system};
use cloudlysis_nats_core::server::{Config, has_streams_without_account};
use listener::{Addresses, Listeners};
use memory::MemoryStore;
use options::{Store, SyncPolicy};
use outage::Revive;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

/// The version of `nats-server` with the same features: clients decide by it which features to use.
pub const PROTOCOL_VERSION: &str = "2.14.0";

/// The limits of JetStream that the options do not contain.
const JETSTREAM_LIMITS: jetstream::Limits = jetstream::Limits {
    streams_max: 10_000,
    replicas_max: 1,
    consumers_per_stream_max: 10_000,
    messages_per_stream_max: 1 << 32,
    message_ids_per_stream_max: 1 << 24,
    run_messages: 1 << 16,
    message_bytes_max: 64 << 20,
    ack_pending_max: 1 << 20,
    waiting_max: 1 << 16,
    request_batch_max: None,
    memory_bytes_max: None,
    storage_bytes_max: None,
    deliveries_per_step_max: 512,
    expiries_per_step_max: 4096,
    flush_gap_ms: 100,
};

/// Why a broker cannot start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The address cannot be bound.
    #[error("cannot listen on {address}: {source}; choose another address, or stop the process that uses it")]
    Bind { address: String, source: std::io::Error },
    /// The TLS settings are invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("cannot open the store of the broker: {0}")]
    Store(#[from] OpenError),
    /// The store was opened, but its content is invalid.
    #[error("cannot read the store of the broker: {0}; restore it from a backup, or move the directory away")]
    Recovery(Halt),
    /// The operating system refused a thread or a runtime.
    #[error("cannot start the thread of the broker: {0}")]
    System(#[from] std::io::Error),
}

/// Maximum number of commands that wait for the thread of the broker.
const COMMANDS_MAX: usize = 16;

/// Maximum number of requests of the system account that wait for their response.
const SYSTEM_REQUESTS_MAX: usize = 256;

/// A command for a running broker.
#[derive(Debug)]
pub(crate) enum Command {
    /// Commit everything, close the connections and stop.
    Stop,
    /// Accept no new clients, disconnect the existing ones gradually, and stop.
    EnterLameDuckMode,
    /// Apply new authentication rules and limits.
    Reconfigure(Box<(Auth, Limits)>),
    /// Pass the requests of the system account to this channel.
    ForwardSystemRequests(mpsc::Sender<system::Request>),
    /// Send the response to such a request.
    Respond(Box<system::Response>),
    /// Return statistics.
    GetStatistics {
        /// Whether the statistics include every stream.
        has_streams: bool,
        reply: oneshot::Sender<Statistics>,
    },
}

/// A running broker.
#[derive(Debug)]
pub struct Running {
    /// The address for clients.
    pub address: SocketAddr,
    /// The address for WebSocket clients.
    pub websocket: Option<SocketAddr>,
    commands: mpsc::Sender<Command>,
    thread: Worker<Result<(), Halt>>,
    syncs: Arc<OnceLock<SyncCount>>,
}

/// A handle to send commands to a running broker.
#[derive(Clone, Debug)]
pub struct Handle(mpsc::Sender<Command>);

impl Handle {
    /// Returns statistics, optionally with every stream. Returns `None` if the broker has stopped.
    pub async fn statistics(&self, has_streams: bool) -> Option<Statistics> {
        let (reply, receiver) = oneshot::channel();
        self.0.send(Command::GetStatistics { has_streams, reply }).await.ok()?;
        receiver.await.ok()
    }

    /// Applies new authentication rules and limits. Clients that are no longer authorized are disconnected.
    pub async fn reconfigure(&self, auth: Auth, limits: Limits) {
        self.0.send(Command::Reconfigure(Box::new((auth, limits)))).await.ok();
    }

    /// The requests of the system account from now on. The channel ends when the broker stops.
    pub(crate) async fn system_requests(&self) -> mpsc::Receiver<system::Request> {
        let (sender, receiver) = mpsc::channel(SYSTEM_REQUESTS_MAX);
        self.0.send(Command::ForwardSystemRequests(sender)).await.ok();
        receiver
    }

    pub(crate) async fn respond(&self, response: system::Response) {
        self.0.send(Command::Respond(Box::new(response))).await.ok();
    }

    /// Starts the lame duck mode: the broker disconnects its clients gradually, and stops.
    pub async fn enter_lame_duck_mode(&self) {
        self.0.send(Command::EnterLameDuckMode).await.ok();
    }

    /// Waits until the broker has stopped.
    pub async fn stopped(&self) {
        self.0.closed().await;
    }
}

impl Running {
    /// Returns a handle to send commands to the broker.
    #[must_use]
    pub fn handle(&self) -> Handle {
        Handle(self.commands.clone())
    }

    /// Returns a function that reads the number of synced files.
    pub fn sync_count(&self) -> impl Fn() -> u64 + Send + Sync + 'static + use<> {
        let syncs = Arc::clone(&self.syncs);
        move || syncs.get().map_or(0, SyncCount::get)
    }

    /// Stops the broker in an orderly way.
    ///
    /// # Errors
    /// The reason if the broker had already failed, or if it could not write.
    pub async fn stop(self) -> Result<(), Halt> {
        self.commands.send(Command::Stop).await.ok();
        self.thread.join().await.unwrap_or_else(|| {
            tracing::error!("the thread of the broker panicked");
            Ok(())
        })
    }

    /// Returns whether the broker has stopped.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }
}

/// Creates a server ID in the format of the original server.
#[must_use]
pub fn new_server_id() -> String {
    identity::server_id()
}

/// Starts a broker. When this function returns, clients can connect.
///
/// # Errors
/// If the address cannot be bound, or if the store cannot be used.
pub async fn start(options: Options) -> Result<Running, StartError> {
    let (commands, command_receiver) = mpsc::channel(COMMANDS_MAX);
    let (started_sender, started_receiver) = oneshot::channel();
    let syncs = Arc::new(OnceLock::new());
    let thread_syncs = Arc::clone(&syncs);

    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let thread = Worker::spawn("broker".into(), runtime.enable_all(), move || async move {
        let work = async move {
            match options.jetstream.as_ref().map(|jetstream| jetstream.store.clone()) {
                None | Some(Store::Memory) => {
                    serve(&options, Ok(MemoryStore::default()), started_sender, command_receiver).await
                }
                Some(Store::Directory { directory, sync }) => {
                    let encryption =
                        options.jetstream.as_ref().and_then(|jetstream| jetstream.encryption.clone());
                    let store = open(&directory, sync, encryption);
                    if let Ok(store) = &store {
                        thread_syncs.get_or_init(|| store.sync_count());
                    }
                    serve(&options, store, started_sender, command_receiver).await
                }
            }
        };
        tokio::task::LocalSet::new().run_until(work).await
    })?;

    let thread_ended = |_| StartError::System(std::io::Error::other("it ended before the broker was ready"));

    // The outer error says that the thread has ended, the inner one why the broker cannot start.
    let Addresses { clients, websockets } = started_receiver.await.map_err(thread_ended)??;
    Ok(Running { address: clients, websocket: websockets, commands, thread, syncs })
}

/// The space that is preallocated in the log if every commit is synced.
const PREALLOCATE_BYTES: u32 = 1 << 20;

/// Opens the log, and logs what was lost in a power cut.
fn open(
    directory: &Path,
    sync: SyncPolicy,
    encryption: Option<cloudlysis_log_store::Encryption>,
) -> Result<LogStore, OpenError> {
    let sync = match sync {
        SyncPolicy::Always => cloudlysis_log_store::SyncPolicy::Always,
        SyncPolicy::Every(interval) => cloudlysis_log_store::SyncPolicy::Interval(interval),
    };
    let mut options = cloudlysis_log_store::Options { sync, ..cloudlysis_log_store::Options::default() };
    if sync == cloudlysis_log_store::SyncPolicy::Always {
        options.limits.preallocate_bytes = PREALLOCATE_BYTES;
    }
    let (store, dropped) = LogStore::open_with_encryption(directory, options, encryption)?;
    if let Some(dropped) = dropped {
        tracing::warn!(
            from = %dropped.from, bytes = dropped.bytes, records = dropped.records, kept = ?dropped.files,
            "dropped the end of the log, which was not synced to disk when the machine stopped"
        );
    }
    Ok(store)
}

/// Reports the result of the start to `started_sender`, then runs the broker until it stops.
async fn serve<S: Revive>(
    options: &Options,
    store: Result<S, OpenError>,
    started_sender: oneshot::Sender<Result<Addresses, StartError>>,
    command_receiver: mpsc::Receiver<Command>,
) -> Result<(), Halt> {
    match prepare(options, store).await {
        Ok((listeners, shell)) => {
            started_sender.send(Ok(listeners.addresses())).ok();
            shell
                .run(listeners, command_receiver)
                .await
                .inspect_err(|halt| tracing::error!(%halt, "the broker stopped because of an error"))
        }
        Err(error) => {
            // The caller of `start` gets the error, so it is not the result of the thread too.
            started_sender.send(Err(error)).ok();
            Ok(())
        }
    }
}

/// Opens the listeners, and recovers the broker from its store.
async fn prepare<S: Revive>(
    options: &Options,
    store: Result<S, OpenError>,
) -> Result<(Listeners, shell::Shell<S>), StartError> {
    let listeners = Listeners::open(options).await?;
    let config = config(options, listeners.addresses().clients);
    let mut store = store?;
    check_accounts(options, &mut store)?;
    let shell = shell::Shell::recover(config, store, options).map_err(StartError::Recovery)?;
    Ok((listeners, shell))
}

/// Refuses to guess which of several accounts owns the streams that an earlier release wrote.
fn check_accounts(options: &Options, store: &mut impl Revive) -> Result<(), StartError> {
    let Some(Store::Directory { directory, .. }) =
        options.jetstream.as_ref().map(|jetstream| &jetstream.store)
    else {
        return Ok(());
    };
    if options.auth.account_settings().jetstream.len() < 2 {
        return Ok(());
    }

    let is_unknown = store.begin().and_then(|txn| has_streams_without_account(&txn));
    if is_unknown.map_err(|error| StartError::Recovery(error.into()))? {
        let source = std::io::Error::other(
            "an earlier release wrote these streams, and did not record their account; start the server once with \
             `jetstream` only in the account that owns them, then add the other accounts",
        );
        return Err(OpenError::Io { path: directory.clone(), source }.into());
    }
    Ok(())
}

/// The configuration of the broker machine. `address` is the bound one, so `INFO` has the real port even for port 0.
fn config(options: &Options, address: SocketAddr) -> Config {
    let server_id = options.server_id.clone().unwrap_or_else(identity::server_id);
    let info = Info {
        server_name: options.server_name.clone().unwrap_or_else(|| server_id.clone()),
        server_id,
        version: PROTOCOL_VERSION.into(),
        proto: 1,
        git_commit: "cloudlysis".into(),
        go: "rust".into(),
        host: options.listen.host.clone(),
        port: address.port(),
        headers: true,
        auth_required: false,
        tls_required: options.tls.as_ref().is_some_and(|tls| !tls.optional),
        tls_verify: options.tls.as_ref().is_some_and(|tls| tls.verify),
        tls_available: options.tls.as_ref().is_some_and(|tls| tls.optional),
        max_payload: options.limits.payload_bytes_max,
        jetstream: options.jetstream.is_some(),
        client_id: 0,
        client_ip: String::new(),
        nonce: None,
        domain: options.jetstream.as_ref().and_then(|jetstream| jetstream.domain.clone()),
        connect_urls: Vec::new(),
        ldm: false,
        connect_info: false,
        remote_account: None,
        api_lvl: u32::from(jetstream::API_LEVEL),
    };

    let host_account = options.jetstream.as_ref().map_or(GLOBAL_ACCOUNT, |jetstream| &jetstream.account);
    Config {
        server: server::Config {
            info,
            auth: options.auth.clone(),
            limits: options.limits,
            host_account: host_account.to_owned(),
            seed: identity::seed(),
        },
        jetstream: options.jetstream.as_ref().map(|jetstream| jetstream::Limits {
            request_batch_max: jetstream.request_batch_max,
            memory_bytes_max: jetstream.memory_bytes_max,
            storage_bytes_max: jetstream.storage_bytes_max,
            ..JETSTREAM_LIMITS
        }),
        domain: options.jetstream.as_ref().and_then(|jetstream| jetstream.domain.clone()),
    }
}
