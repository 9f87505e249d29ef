//! The connections of a process to other nodes: at most one to each address, and a bounded number in total.
//!
//! A connection is opened at its first use; calls at the same time wait for the same attempt. It leaves the pool when it is
//! lost, does not answer a ping, is idle, or is the least recently used one of a full pool. Calls in flight still finish.

use axum::http::HeaderValue;
use bytes::Bytes;
use cloudlysis_io_nats::task;
use cloudlysis_process::tls::ClientTls;
use cloudlysis_process::token::Token;
use cloudlysis_process::watched::Watched;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use h2::client::SendRequest;
use rustls::pki_types::ServerName;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const PING_EVERY: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// The flow control window of a call. It holds a full page of rows.
const WINDOW_BYTES: u32 = 4 << 20;

/// The token that is sent with every call.
#[derive(Debug)]
pub enum Bearer {
    Fixed(Token),
    File(Watched<Token>),
}

#[derive(Debug)]
pub struct PoolOptions {
    pub connections_max: usize,
    pub idle_max: Duration,
    pub tls: Option<ClientTls>,
    pub bearer: Option<Bearer>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Target {
    pub(super) port: u16,
    pub(super) host: String,
    /// One of several addresses of the host. `None`: the host is resolved for each connection.
    pub(super) address: Option<SocketAddr>,
    pub(super) has_tls: bool,
}

type Opening = Shared<BoxFuture<'static, Result<SendRequest<Bytes>, String>>>;

/// A connection, the future that drives it, and its pings.
type Opened = (SendRequest<Bytes>, BoxFuture<'static, Result<(), h2::Error>>, h2::PingPong);

#[derive(Debug)]
struct Slot {
    /// Distinguishes it from earlier connections to the same target.
    id: u64,
    connection: Opening,
    used_at: Instant,
}

#[derive(Debug)]
pub struct Pool {
    options: PoolOptions,
    slots: Mutex<BTreeMap<Target, Slot>>,
    next_id: AtomicU64,
}

impl Pool {
    pub fn new(options: PoolOptions) -> Arc<Self> {
        Arc::new(Self { options, slots: Mutex::default(), next_id: AtomicU64::new(0) })
    }

    pub const fn has_tls(&self) -> bool {
        self.options.tls.is_some()
    }

    pub(super) fn authorization(&self) -> Option<HeaderValue> {
        let text = match self.options.bearer.as_ref()? {
            Bearer::Fixed(token) => format!("Bearer {}", token.as_str()),
            Bearer::File(token) => format!("Bearer {}", token.get().as_str()),
        };
        let mut value = HeaderValue::try_from(text.into_bytes()).ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<Target, Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A connection that is ready for a call.
    pub(super) async fn connection(self: &Arc<Self>, target: &Target) -> Result<SendRequest<Bytes>, String> {
        let (id, opening) = self.slot(target);
        let ready = async { opening.await?.ready().await.map_err(|error| error.to_string()) };
        ready.await.inspect_err(|_| self.remove(target, id, Duration::ZERO))
    }

    /// The id of the connection to a target, and the future that yields it. Starts to open one if there is none.
    fn slot(self: &Arc<Self>, target: &Target) -> (u64, Opening) {
        let mut slots = self.slots();
        let used_at = Instant::now();
        if let Some(slot) = slots.get_mut(target) {
            slot.used_at = used_at;
            return (slot.id, slot.connection.clone());
        }

        if slots.len() >= self.options.connections_max {
            let oldest = slots.values().min_by_key(|slot| slot.used_at).map(|slot| slot.id);
            slots.retain(|_, slot| Some(slot.id) != oldest);
        }

        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (opened, opening) = oneshot::channel();
        let connection = opening
            .map(|result| result.map_err(|error: oneshot::error::RecvError| error.to_string())?)
            .boxed()
            .shared();
        slots.insert(target.clone(), Slot { id, connection: connection.clone(), used_at });
        task::spawn(Arc::clone(self).run(target.clone(), id, opened));
        (id, connection)
    }

    /// Removes a connection if it has not been used for the time `idle`. With zero, it is always removed.
    fn remove(&self, target: &Target, id: u64, idle: Duration) {
        let mut slots = self.slots();
        if slots.get(target).is_some_and(|slot| slot.id == id && slot.used_at.elapsed() >= idle) {
            slots.remove(target);
        }
    }

    /// The task of one connection: opens it, reports that to `opened`, and drives it until it ends.
    async fn run(
        self: Arc<Self>,
        target: Target,
        id: u64,
        opened: oneshot::Sender<Result<SendRequest<Bytes>, String>>,
    ) {
        let result = timeout(CONNECT_TIMEOUT, self.open(&target)).await;
        match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            // An error of `send` means that the slot was removed and that nobody waits.
            Err(error) => drop(opened.send(Err(error.to_string()))),
            Ok((sender, connection, pings)) => {
                drop(opened.send(Ok(sender)));
                let check = pin!(self.check_periodically(&target, id, pings));
                futures_util::future::select(connection, check).await;
            }
        }
        self.remove(&target, id, Duration::ZERO);
    }

    /// Removes a connection from the pool when it is idle, and pings it. Returns when a ping gets no response.
    async fn check_periodically(&self, target: &Target, id: u64, mut pings: h2::PingPong) {
        loop {
            sleep(PING_EVERY.min(self.options.idle_max)).await;
            self.remove(target, id, self.options.idle_max);

            let pong = timeout(PING_TIMEOUT, pings.ping(h2::Ping::opaque())).await;
            if !matches!(pong, Ok(Ok(_))) {
                return;
            }
        }
    }

    async fn open(&self, target: &Target) -> io::Result<Opened> {
        let stream = match target.address {
            Some(address) => TcpStream::connect(address).await?,
            None => TcpStream::connect((target.host.as_str(), target.port)).await?,
        };
        stream.set_nodelay(true)?;

        match &self.options.tls {
            Some(tls) if target.has_tls => {
                let name = ServerName::try_from(target.host.clone()).map_err(io::Error::other)?;
                handshake(TlsConnector::from(tls.get()).connect(name, stream).await?).await
            }
            Some(_) | None => handshake(stream).await,
        }
    }
}

/// Begins HTTP/2 on a stream, and waits for the response to a first ping.
async fn handshake(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> io::Result<Opened> {
    let mut builder = h2::client::Builder::new();
    builder
        .initial_window_size(WINDOW_BYTES)
        .initial_connection_window_size(4 * WINDOW_BYTES)
        .enable_push(false);
    // Late responses to calls that clients have cancelled must not close the connection of all clients.
    builder.max_local_error_reset_streams(None);

    let (sender, mut connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
    let mut pings = connection.ping_pong().expect("taken once");
    // The node may be frozen, or may refuse our certificate. Without this ping, the first calls would have unknown outcomes.
    tokio::select! {
        biased;
        ended = &mut connection => return Err(ended.err().map_or_else(|| io::Error::other("closed by the node"), io::Error::other)),
        pong = pings.ping(h2::Ping::opaque()) => pong.map_err(io::Error::other)?,
    };
    Ok((sender, connection.boxed(), pings))
}
