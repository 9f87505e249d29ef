//! The connection of a process to the NATS server: options, reconnect policy and state.
//!
//! The client reconnects for ever, with full jitter between 50 ms and 5 s. The state of the connection is a watch channel:
//! without a connection the node is not ready, and nothing is sent.

mod choice;
mod diagnosis;

pub use crate::connect_error::ConnectError;

use crate::access::Access;
use crate::address::Address;
use crate::clock::Clock;
use crate::names::Names;
use crate::servers::Servers;
use crate::task;
use async_nats::ReconnectToServer;
use choice::Choice;
use cloudlysis_core::Wall;
use cloudlysis_core::backoff::full_jitter_ms;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{broadcast, watch};

const RECONNECT_MS: u64 = 50;
const RECONNECT_MS_MAX: u64 = 5_000;
/// Three intervals without any message close the connection, so a node notices a silent server within 2 s.
const PING_INTERVAL: Duration = Duration::from_millis(600);
/// A frozen server still accepts connections, and a node must soon try the next one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for a command. It may use a slow link, on which a ping waits behind the chunks of a backup.
const PATIENT_PING_INTERVAL: Duration = Duration::from_secs(10);
const PATIENT_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The denials that are kept for a request which has not looked at them yet.
const DENIALS_MAX: usize = 16;

/// The advice when the server refuses a connection without credentials.
const LOGIN_ADVICE: &str = "put credentials into the address, nats://user:password@host or \
                            nats://token@host, or into a credentials file (`broker_credentials`, \
                            --broker-credentials)";

/// The advice when the server refuses our login.
fn advice(access: &Access) -> String {
    match &access.credentials {
        Some(path) => format!("check the credentials in {}; they may have expired", path.display()),
        None => LOGIN_ADVICE.to_owned(),
    }
}

/// How to connect to the NATS server.
#[derive(Clone, Debug)]
pub struct Options {
    /// `nats://host:port`, or several separated by commas.
    pub url: Address,
    /// Credentials and certificates.
    pub access: Access,
    /// The name of the connection in the monitoring of the server.
    pub name: String,
    /// Return an error if the first connect fails, instead of retrying for ever. Commands set it, and nodes do not.
    pub fail_fast: bool,
    /// The seed of the reconnect jitter.
    pub seed: u64,
}

#[derive(Clone, Debug)]
pub struct Connection {
    url: Address,
    advice: String,
    names: Arc<Names>,
    client: async_nats::Client,
    connected: watch::Receiver<bool>,
    refused: watch::Receiver<bool>,
    statistics: Arc<Statistics>,
}

/// Statistics of the connection.
#[derive(Debug)]
struct Statistics {
    /// Number of successful connects.
    connects: AtomicU64,
    /// When the state changed last, in milliseconds since 1970.
    since_ms: AtomicU64,
    /// This process stops the broker itself.
    expects_loss: AtomicBool,
    /// Nobody received the last request to the JetStream API.
    lacks_jetstream: AtomicBool,
    /// Acknowledgements of deliveries that could not be sent.
    failed_acks: AtomicU64,
    /// No leader of the events responds through the connected server.
    lacks_leader: AtomicBool,
    choice: Mutex<Choice>,
    /// The errors with which the server refuses subjects.
    denials: broadcast::Sender<String>,
    has_warned_of_registration: AtomicBool,
    server: Mutex<Option<ServerRun>>,
}

/// One run of a NATS server. Its id changes when it restarts.
#[derive(Debug)]
struct ServerRun {
    id: String,
    /// When we connected to it, if we were connected to another one before.
    since: Option<Wall>,
}

impl Statistics {
    fn choice(&self) -> MutexGuard<'_, Choice> {
        self.choice.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Updates the state and the statistics when the connection is established or lost.
#[derive(Clone, Debug)]
struct Recorder {
    state: watch::Sender<bool>,
    /// Whether the server refuses our credentials.
    refused: watch::Sender<bool>,
    advice: String,
    statistics: Arc<Statistics>,
}

impl Recorder {
    /// Records the state of the connection. Only a change wakes the watchers and updates the time.
    fn set_connected(&self, connected: bool) {
        self.state.send_if_modified(|state| {
            let changes = *state != connected;
            if changes {
                self.statistics.since_ms.store(wall_ms(), Ordering::Relaxed);
                *state = connected;
            }
            changes
        });
    }
}

fn wall_ms() -> u64 {
    Clock::default().now().wall.as_ms()
}

impl Connection {
    /// Connects. Without `fail_fast`, a task logs the reason whenever there is no connection.
    ///
    /// # Errors
    /// [`ConnectError`] if the address or the credentials are invalid. With `fail_fast` also if there is no server, or if it
    /// refuses the login.
    pub async fn open(options: &Options) -> Result<Self, ConnectError> {
        let connection = Self::begin(options).await?;
        if !options.fail_fast {
            task::spawn(diagnosis::explain(options.clone(), connection.changes()));
        }
        Ok(connection)
    }

    /// Like [`open`](Self::open), without that task. The task itself connects with this.
    async fn begin(options: &Options) -> Result<Self, ConnectError> {
        let Options { url, access, name, fail_fast, seed } = options.clone();
        let Some(servers) = Servers::read(&url) else { return Err(ConnectError::Address { url }) };
        let mut connect = access.options(&servers.addresses)?;
        let advice = advice(&access);
        match (&servers.login, &access.credentials) {
            (Some(_), Some(path)) => {
                return Err(ConnectError::ConflictingCredentials { url, path: path.clone() });
            }
            (Some(login), None) => connect = login.add_to(connect),
            (None, _) => {}
        }

        let choice = if fail_fast { Choice::default() } else { Choice::among(&servers.addresses).await };
        let (state, connected) = watch::channel(false);
        let statistics = Statistics {
            connects: AtomicU64::new(0),
            since_ms: AtomicU64::new(wall_ms()),
            expects_loss: AtomicBool::new(false),
            lacks_jetstream: AtomicBool::new(false),
            failed_acks: AtomicU64::new(0),
            lacks_leader: AtomicBool::new(false),
            choice: Mutex::new(choice),
            denials: broadcast::Sender::new(DENIALS_MAX),
            has_warned_of_registration: AtomicBool::new(false),
            server: Mutex::new(None),
        };
        let (refuse, refused) = watch::channel(false);
        let recorder =
            Recorder { state, refused: refuse, advice: advice.clone(), statistics: Arc::new(statistics) };
        let event_recorder = recorder.clone();
        let event_url = url.clone();

        connect = connect
            .name(&name)
            .connection_timeout(if fail_fast { PATIENT_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT })
            .ping_interval(if fail_fast { PATIENT_PING_INTERVAL } else { PING_INTERVAL })
            .max_reconnects(None)
            .reconnect_delay_callback(move |attempt| {
                let attempt = u32::try_from(attempt).unwrap_or(u32::MAX);
                Duration::from_millis(full_jitter_ms(attempt, RECONNECT_MS, RECONNECT_MS_MAX, seed))
            })
            .event_callback(move |event| {
                on_event(&event, &event_recorder, &event_url);
                std::future::ready(())
            });
        if !fail_fast {
            let statistics = Arc::clone(&recorder.statistics);
            connect = connect.retry_on_initial_connect().reconnect_to_server_callback(move |pool, _| {
                let next = statistics.choice().next(&pool);
                std::future::ready(next.map(|addr| ReconnectToServer { addr, delay: None }))
            });
        }

        let connect_error = |source: async_nats::ConnectError| {
            let url = url.clone();
            if source.kind() == async_nats::ConnectErrorKind::AuthorizationViolation {
                ConnectError::Unauthorised { url, advice: advice.clone() }
            } else {
                ConnectError::Unreachable { url, source }
            }
        };
        let client = connect.connect(servers.addresses).await.map_err(connect_error)?;

        // The event that reports this comes from a task that has not run yet.
        if client.connection_state() == async_nats::connection::State::Connected {
            recorder.set_connected(true);
        }
        let names = Arc::new(access.names);
        Ok(Self { url, advice, names, client, connected, refused, statistics: recorder.statistics })
    }

    /// Waits until the connection is established, or until a server refuses our credentials.
    ///
    /// # Errors
    /// [`ConnectError::Unauthorised`].
    pub async fn established(&self) -> Result<(), ConnectError> {
        let mut connected = self.connected.clone();
        let mut refused = self.refused.clone();
        tokio::select! {
            biased;
            // The senders exist as long as the connection.
            _ = connected.wait_for(|up| *up) => Ok(()),
            _ = refused.wait_for(|refused| *refused) => Err(ConnectError::Unauthorised {
                url: self.url.clone(),
                advice: self.advice.clone(),
            }),
        }
    }

    #[must_use]
    pub fn is_connected(&self) -> bool {
        *self.connected.borrow()
    }

    /// Number of times the connection was lost and established again.
    #[must_use]
    pub fn reconnects(&self) -> u64 {
        self.statistics.connects.load(Ordering::Relaxed).saturating_sub(1)
    }

    /// When the connection was established or lost last.
    #[must_use]
    pub fn since(&self) -> Wall {
        Wall::from_ms(self.statistics.since_ms.load(Ordering::Relaxed))
    }

    /// Whether the last server that we were connected to is part of a cluster.
    #[must_use]
    pub fn is_cluster(&self) -> bool {
        self.client.try_server_info().is_some_and(|info| info.cluster.is_some())
    }

    /// Whether the last server that we were connected to is our own. The original names its version of Go.
    #[must_use]
    pub fn is_built_in(&self) -> bool {
        self.client.try_server_info().is_some_and(|info| info.go == "rust")
    }

    /// When we connected to the server after its restart, if we knew it before. It says nothing about a cluster.
    pub(crate) fn server_restarted_at(&self) -> Option<Wall> {
        let info =
            self.client.try_server_info().filter(|info| info.cluster.is_none() && self.is_connected())?;

        let mut known = self.statistics.server.lock().unwrap_or_else(PoisonError::into_inner);
        if known.as_ref().is_none_or(|known| known.id != info.server_id) {
            let since = known.is_some().then(|| self.since());
            *known = Some(ServerRun { id: info.server_id, since });
        }
        known.as_ref()?.since
    }

    /// A channel with the state of the connection.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<bool> {
        self.connected.clone()
    }

    /// Is ready when the server next refuses a subject that contains this text, because our user lacks the permission.
    pub(crate) fn denial_of(&self, text: &'static str) -> impl Future<Output = ()> + use<> {
        let mut denials = self.statistics.denials.subscribe();
        async move {
            loop {
                match denials.recv().await {
                    Ok(denial) if denial.contains(text) => return,
                    Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
                }
            }
        }
    }

    /// Warns once. Each binding of a consumer meets the same refusal.
    pub(crate) fn warn_of_missing_registration(&self, error: &dyn std::error::Error) {
        if !self.statistics.has_warned_of_registration.swap(true, Ordering::Relaxed) {
            tracing::warn!(%error, "this node cannot register as a member, so a deployment or an erasure may not wait for it");
        }
    }

    /// The broker is about to be stopped, so the loss of the connection is not logged.
    pub fn expect_loss(&self) {
        self.statistics.expects_loss.store(true, Ordering::Relaxed);
    }

    #[must_use]
    pub fn names(&self) -> &Names {
        &self.names
    }

    /// The same connection, for streams with other names.
    pub(crate) fn with_names(&self, names: Names) -> Self {
        Self { names: Arc::new(names), ..self.clone() }
    }

    /// What an operator should check, if the server is connected but nobody received the last request to the JetStream API.
    #[must_use]
    pub fn missing_jetstream(&self) -> Option<String> {
        if !self.is_connected() || !self.statistics.lacks_jetstream.load(Ordering::Relaxed) {
            return None;
        }

        let advice = match &self.names.api_prefix {
            Some(_) => "check `broker_domain` or `broker_api_prefix`, and that the link to JetStream is up",
            None => {
                "enable it (`nats-server -js`); behind a leaf node, name the domain that has it in `broker_domain`"
            }
        };
        Some(format!(
            "the broker is connected, but no JetStream responds at {}: {advice}",
            self.names.api_prefix()
        ))
    }

    /// The name of the connected server.
    #[must_use]
    pub fn server(&self) -> Option<String> {
        self.is_connected().then_some(self.client.try_server_info()?.server_name)
    }

    /// A message for operators, if the server is connected but no leader responds through it.
    #[must_use]
    pub fn missing_leader(&self) -> Option<String> {
        let server = self.server().filter(|_| self.statistics.lacks_leader.load(Ordering::Relaxed))?;
        Some(format!("no leader: the events have none that the NATS server {server} can reach"))
    }

    pub(crate) fn record_leader(&self, has_leader: bool) {
        self.statistics.lacks_leader.store(!has_leader, Ordering::Relaxed);
        if has_leader {
            self.statistics.choice().begin_round();
        }
    }

    /// Connects to another server, if one is known.
    pub(crate) async fn leave_server(&self) {
        if self.client.server_pool().await.is_ok_and(|pool| pool.len() > 1) {
            tracing::warn!(
                server = self.server(),
                "no leader responds through this NATS server: trying the next one"
            );
            // An error means that the connection is closed.
            drop(self.client.force_reconnect().await);
        }
    }

    pub(crate) fn record_jetstream(&self, has_responder: bool) {
        self.statistics.lacks_jetstream.store(!has_responder, Ordering::Relaxed);
    }

    /// Number of acknowledgements of deliveries that could not be sent.
    #[must_use]
    pub fn failed_acks(&self) -> u64 {
        self.statistics.failed_acks.load(Ordering::Relaxed)
    }

    pub(crate) fn count_failed_ack(&self) {
        self.statistics.failed_acks.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) const fn client(&self) -> &async_nats::Client {
        &self.client
    }
}

/// Logs an event of async-nats, and records what it says about the connection and the login.
fn on_event(event: &async_nats::Event, recorder: &Recorder, broker: &Address) {
    match event {
        async_nats::Event::Connected => {
            let server = recorder.statistics.choice().current();
            tracing::info!(server, %broker, "connected to the broker");
            recorder.refused.send_replace(false);
            recorder.statistics.connects.fetch_add(1, Ordering::Relaxed);
            recorder.set_connected(true);
        }
        async_nats::Event::Disconnected => {
            if !recorder.statistics.expects_loss.load(Ordering::Relaxed) {
                tracing::warn!(%broker, "the connection to the broker was lost");
            }
            recorder.set_connected(false);
        }
        // We closed it ourselves: async-nats never stops reconnecting.
        async_nats::Event::Closed => {
            tracing::debug!(%broker, "the connection to the broker is closed");
            recorder.set_connected(false);
        }
        async_nats::Event::SlowConsumer(id) => {
            tracing::warn!(
                subscription = id,
                "the client dropped messages; the broker will deliver them again"
            );
        }
        async_nats::Event::ClientError(error) if is_unauthorised(error) => {
            recorder.refused.send_replace(true);
            tracing::error!(%broker, "the broker refused the credentials, or requires some: {}", recorder.advice);
        }
        // The event does not contain the reason. The module `diagnosis` finds and logs it.
        async_nats::Event::ClientError(error) => tracing::debug!(%broker, %error, "connection error"),
        async_nats::Event::ServerError(async_nats::ServerError::Other(text))
            if text.contains("Permissions Violation") =>
        {
            tracing::warn!(%broker, %event, "connection event");
            // An error means that no request waits.
            drop(recorder.statistics.denials.send(text.clone()));
        }
        async_nats::Event::LameDuckMode | async_nats::Event::Draining | async_nats::Event::ServerError(_) => {
            tracing::warn!(%broker, %event, "connection event")
        }
    }
}

/// Whether the server refused our login. async-nats passes on only the text of the error, not its kind.
fn is_unauthorised(error: &async_nats::ClientError) -> bool {
    let refused = async_nats::ConnectErrorKind::AuthorizationViolation.to_string();
    matches!(error, async_nats::ClientError::Other(text) if text.starts_with(&refused))
}
