//! The listener of a node, which serves gRPC and HTTP on the same port.
//!
//! Limits: [`CONNECTIONS_MAX`] connections, or half of the files that the process may open. Further connections are refused
//! with status 503, or closed if the listener has TLS. If a client pauses for [`BODY_PAUSE_MAX`] while it sends a body, the request fails.

pub(crate) mod client_end;
mod connection;
pub mod id_in_query;
mod unary;

pub use client_end::ClientEnd;
pub use unary::unary;

use crate::shutdown::stopped;
use crate::tls::ServerTls;
use crate::token::Guard;
use axum::Router;
use axum::serve::Listener;
use cloudlysis_io_nats::task;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tonic::service::Routes;

/// Maximum number of connections of one listener.
pub const CONNECTIONS_MAX: usize = 10_000;
/// With TLS, so many more are accepted from this machine. A health check must not take a full listener for a dead one.
const LOCAL_CONNECTIONS_SPARE: usize = 4;
/// How long a client may pause while it sends the body of a request.
pub const BODY_PAUSE_MAX: Duration = Duration::from_secs(60);

/// How long [`finish`] waits for the last responses.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a node cannot listen.
#[derive(Debug, Error)]
pub enum ListenError {
    /// The address is in use, or does not belong to this machine.
    #[error("cannot listen on {address}: {source}; choose another with --listen")]
    Bind { address: String, source: std::io::Error },
    /// Without authentication, everyone on the network could send commands.
    #[error(
        "{0} is not a loopback address, and callers are not authenticated: enforce access rules with --access FILE \
         (docs/operations/access.md), or add a proxy that authenticates callers and start with --allow-unauthenticated"
    )]
    Unauthenticated(SocketAddr),
    #[error(
        "{0} is not a loopback address, and clients are not authenticated: add --tls-client-ca-file or --allow-unauthenticated"
    )]
    OpenBroker(SocketAddr),
    /// Without a token, everyone on the network could use the API for operators.
    #[error(
        "{0} can be reached from other machines, directly or through the proxy that --allow-unauthenticated implies, \
         and /admin is not protected: set a token with --admin-token-file"
    )]
    NoToken(SocketAddr),
}

/// Which requests a listener serves, and how they are protected.
#[derive(Clone, Debug)]
pub struct ListenerAccess {
    /// `None` if other machines need credentials for commands and queries. Otherwise the value of `--allow-unauthenticated`.
    pub unauthenticated: Option<bool>,
    /// The guard of `/admin`, if that is served.
    pub admin: Option<Guard>,
}

/// Binds a listener. Other addresses than loopback need authentication or `--allow-unauthenticated`. `/admin` always needs
/// credentials there.
///
/// # Errors
/// [`ListenError`] if the address cannot be used, or if it is not protected as described.
pub async fn bind(address: &str, openness: &ListenerAccess) -> Result<TcpListener, ListenError> {
    let bind_error = |source| ListenError::Bind { address: address.to_owned(), source };
    let listener = TcpListener::bind(address).await.map_err(bind_error)?;
    let local = listener.local_addr().map_err(bind_error)?;

    let is_loopback = local.ip().is_loopback();
    // `Some(false)`: commands and queries need no credentials, and `--allow-unauthenticated` is not set.
    if !is_loopback && openness.unauthenticated == Some(false) {
        return Err(ListenError::Unauthenticated(local));
    }

    // With `--allow-unauthenticated` a proxy probably forwards requests from other machines, also to a loopback address.
    let is_open = !is_loopback || openness.unauthenticated == Some(true);
    if is_open && openness.admin.as_ref().is_some_and(|guard| !guard.requires_credentials()) {
        return Err(ListenError::NoToken(local));
    }
    Ok(listener)
}

/// Turns gRPC services into a router that can be merged with others. Unknown methods get a plain 404, which gRPC clients
/// treat as "unimplemented".
pub fn grpc(routes: Routes) -> Router {
    routes.into_axum_router().reset_fallback()
}

/// Raises the soft limit of open files as far as the connections need and the hard limit allows. It is often only 1,024.
fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = (2 * CONNECTIONS_MAX as u64).min(limit.maximum.unwrap_or(u64::MAX));
    if limit.current.is_some_and(|current| current < wanted) {
        // If the system refuses, the listener has fewer connections.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit });
    }
}

/// The maximum number of connections: at most half of the files that the process may open, because it needs others too.
fn connections_max() -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    CONNECTIONS_MAX.min(usize::try_from(files / 2).unwrap_or(usize::MAX))
}

/// Waits until a stopped listener has answered the requests in flight, with a timeout, because some clients never read.
pub async fn finish(server: JoinHandle<()>) {
    // An error means a timeout, or that the task was cancelled.
    drop(tokio::time::timeout(FINISH_TIMEOUT, server).await);
}

/// Serves until `stop` is `true`, and then finishes the requests in flight.
#[must_use]
pub fn serve(
    listener: TcpListener,
    tls: Option<ServerTls>,
    router: Router,
    stop: watch::Receiver<bool>,
) -> JoinHandle<()> {
    raise_file_limit();
    serve_with_limit(listener, tls, router, stop, connections_max())
}

/// Serves at most `connections_max` connections at a time. The task ends after `stop`, when all of them are closed.
fn serve_with_limit(
    mut listener: TcpListener,
    tls: Option<ServerTls>,
    router: Router,
    mut stop: watch::Receiver<bool>,
    connections_max: usize,
) -> JoinHandle<()> {
    task::spawn(async move {
        // This prepares the routes once, and not for each request.
        let router: Router = router.with_state(());
        let permits = Arc::new(Semaphore::new(connections_max));
        let spare = Arc::new(Semaphore::new(if tls.is_some() { LOCAL_CONNECTIONS_SPARE } else { 0 }));

        loop {
            // The stop comes first, because another server may have taken over the socket.
            let (stream, client) = tokio::select! {
                biased;
                () = stopped(&mut stop) => break,
                accepted = Listener::accept(&mut listener) => accepted,
            };
            connection::prepare(&stream);

            let acquire = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_owned().ok();
            let Some(permit) =
                acquire(&permits).or_else(|| acquire(&spare).filter(|_| client.ip().is_loopback()))
            else {
                tracing::warn!(
                    connections_max,
                    "connection refused: the maximum number of connections is reached"
                );
                // With TLS it is only closed: a response would cost a handshake.
                if tls.is_none() {
                    task::spawn(connection::refuse(stream));
                }
                continue;
            };

            let tls = tls.clone();
            let router = router.clone();
            let stop = stop.clone();
            task::spawn(async move {
                connection::serve(stream, tls, router, stop).await;
                drop(permit);
            });
        }

        drop(listener);
        let all = u32::try_from(connections_max).unwrap_or(u32::MAX);
        // All permits are free when all connections are closed. The semaphore itself is never closed.
        drop(permits.acquire_many(all).await);
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::token::Token;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    #[tokio::test]
    async fn a_stopped_server_leaves_new_connections_to_the_next_one() {
        // Without a fixed order, each round would lose the connection with a chance of one half.
        for _ in 0..32 {
            let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
            socket.set_nonblocking(true).expect("a socket");
            let address = socket.local_addr().expect("an address");
            let listener = TcpListener::from_std(socket.try_clone().expect("a socket")).expect("a listener");

            // After the first connection, the listener knows that it can accept more.
            let _first = TcpStream::connect(address).await.expect("a connection");
            let _second = TcpStream::connect(address).await.expect("a connection");
            listener.accept().await.expect("the first connection");

            serve(listener, None, Router::new(), watch::channel(true).1).await.expect("an end");
            socket.accept().expect("the second connection");
        }
    }

    fn openness(unauthenticated: Option<bool>, admin: Option<Option<&str>>) -> ListenerAccess {
        let guard =
            |token: Option<&str>| Guard::new(token.map(|text| Token::parse(text).expect("a token")).as_ref());
        ListenerAccess { unauthenticated, admin: admin.map(guard) }
    }

    #[tokio::test]
    async fn a_public_address_needs_authentication_or_the_option_to_allow_it() {
        let bind_public = async |openness: ListenerAccess| bind("0.0.0.0:0", &openness).await;
        let token = Some("a-token-of-some-length");
        let refused = bind_public(openness(Some(false), None)).await;
        assert!(matches!(refused, Err(ListenError::Unauthenticated(_))), "{refused:?}");
        for unprotected in [openness(None, Some(None)), openness(Some(true), Some(None))] {
            let refused = bind_public(unprotected).await;
            assert!(matches!(refused, Err(ListenError::NoToken(_))), "{refused:?}");
        }
        for protected in
            [openness(None, Some(token)), openness(Some(true), Some(token)), openness(Some(true), None)]
        {
            assert!(bind_public(protected).await.is_ok());
        }
        assert!(bind("127.0.0.1:0", &openness(Some(false), Some(None))).await.is_ok());
        let behind_a_proxy = bind("127.0.0.1:0", &openness(Some(true), Some(None))).await;
        assert!(
            matches!(behind_a_proxy, Err(ListenError::NoToken(_))),
            "a proxy forwards requests of others: {behind_a_proxy:?}"
        );
    }

    #[tokio::test]
    async fn connections_are_prepared_with_nodelay() {
        let listener = bind("127.0.0.1:0", &openness(None, None)).await.expect("a port");
        let client = TcpStream::connect(listener.local_addr().expect("an address")).await.expect("connected");
        let (accepted, _) = listener.accept().await.expect("accepted");
        connection::prepare(&accepted);
        assert!(accepted.nodelay().expect("an option"));
        drop(client);
    }

    /// Starts a listener with this router. It runs until the sender is dropped.
    async fn start_listener(router: Router, connections_max: usize) -> (SocketAddr, watch::Sender<bool>) {
        let listener = bind("127.0.0.1:0", &openness(None, None)).await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let (stop, stopping) = watch::channel(false);
        drop(serve_with_limit(listener, None, router, stopping, connections_max));
        (address, stop)
    }

    #[tokio::test]
    async fn a_connection_above_the_limit_is_refused() {
        let (address, _stop) = start_listener(Router::new(), 1).await;
        let mut first = TcpStream::connect(address).await.expect("connected");
        first.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.expect("sent");
        assert!(first.read(&mut [0; 12]).await.expect("a response") > 0);
        let mut second = TcpStream::connect(address).await.expect("connected");
        let mut response = String::new();
        second.read_to_string(&mut response).await.expect("a response");
        assert!(
            response.starts_with("HTTP/1.1 503 ") && response.contains("too_many_connections"),
            "{response}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn connections_without_a_request_are_closed() {
        let (address, _stop) = start_listener(Router::new(), 4).await;
        for partial_request in ["", "P", "GET / HT"] {
            let mut silent = TcpStream::connect(address).await.expect("connected");
            silent.write_all(partial_request.as_bytes()).await.expect("sent");
            // The paused clock advances while all tasks wait. If the connection stayed open, the test would wait forever.
            assert_eq!(silent.read_to_end(&mut Vec::new()).await.ok(), Some(0), "{partial_request:?}");
        }
    }
}
