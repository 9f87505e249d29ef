//! Serves one HTTP/1.1 or HTTP/2 connection of a listener, within limits.
//!
//! ```text
//! accepted ─► a request within IDLE_MAX ─► the routes ─► the next request ─► … ─► closed
//!                 └─ none: closed              └─ the process stops: finish the requests in flight, then close
//! ```
//!
//! - An HTTP/1.1 connection is closed if it is idle for [`IDLE_MAX`], or if the headers of a request take that long. Many
//!   load balancers keep idle connections for a minute, so they close them first.
//! - An HTTP/2 connection stays open as long as its client answers pings.
//! - A connection is closed when the certificate of its client expires, or is no longer trusted.
//! - The operating system detects clients that have disappeared (`SO_KEEPALIVE`).
//! - A gateway sends the calls of many clients over one HTTP/2 connection. If many clients cancel their calls at the same
//!   time, the HTTP library would close this connection by default, and the other calls would fail. So the limit of
//!   cancelled calls is higher here.

use super::client_end::ClientEnd;
use super::{BODY_PAUSE_MAX, id_in_query};
use crate::client_names::ClientNames;
use crate::problem::{is_grpc, or_problem};
use crate::shutdown::stopped;
use crate::tls::ServerTls;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use cloudlysis_io_nats::http::Stream;
use futures_util::TryFutureExt;
use futures_util::future::select;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use socket2::{SockRef, TcpKeepalive};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt as _;
use tower_http::timeout::TimeoutBody;

/// How long a connection may be idle between requests.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(75);
/// The interval of pings to HTTP/2 clients, and how long a response may take.
const PING_EVERY: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of calls in flight on an HTTP/2 connection. A gateway has one connection to each node.
const STREAMS_MAX: u32 = 8_192;
/// Maximum number of calls that a client may cancel before the routes process them.
const RESETS_MAX: usize = 4 * STREAMS_MAX as usize;
/// TCP keepalive: the idle time before the first probe, the interval of the probes, and their number.
const PROBE_AFTER: Duration = Duration::from_secs(30);
const PROBE_EVERY: Duration = Duration::from_secs(10);
const PROBES: u32 = 3;
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// How often the certificate of a client is verified again, and how long its requests may still take if it is not valid.
const VERIFY_EVERY: Duration = Duration::from_secs(5);
const CLOSE_WITHIN: Duration = Duration::from_secs(30);
/// The time limit for sending a refusal.
const REFUSAL_WITHIN: Duration = Duration::from_secs(1);
/// How long to wait for the first bytes of a client, to find out whether it uses HTTP/2.
const FIRST_BYTES_WITHIN: Duration = Duration::from_millis(100);

/// Sets the options of a new connection: no delay for small writes, and TCP keepalive.
///
/// An HTTP/2 response consists of several small writes. Without the first option, the second write waits for the
/// acknowledgement of the first one, which the client delays by 40 ms.
pub(super) fn prepare(stream: &TcpStream) {
    let keepalive =
        TcpKeepalive::new().with_time(PROBE_AFTER).with_interval(PROBE_EVERY).with_retries(PROBES);
    let result = stream.set_nodelay(true).and_then(|()| SockRef::from(stream).set_tcp_keepalive(&keepalive));
    if let Err(error) = result {
        tracing::debug!(%error, "cannot set the options of a connection; it keeps the defaults");
    }
}

/// Serves a connection until the client closes it, or the process stops.
pub(crate) async fn serve(
    stream: TcpStream,
    tls: Option<ServerTls>,
    router: Router,
    mut stop: watch::Receiver<bool>,
) {
    let stopping = async move { stopped(&mut stop).await };
    let Some(tls) = tls else { return serve_requests(Box::new(stream), None, router, stopping).await };

    let acceptor = TlsAcceptor::from(Arc::clone(&tls.get().config));
    let stream = match tokio::time::timeout(HANDSHAKE_WITHIN, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
            tracing::warn!(%error, "a TLS handshake failed");
            return;
        }

        // The connection broke, or the time limit has passed.
        Ok(Err(_)) | Err(_) => {
            tracing::debug!("a client did not finish its TLS handshake");
            return;
        }
    };
    let (_, session) = stream.get_ref();
    let Some(chain) = session.peer_certificates().map(<[_]>::to_vec) else {
        return serve_requests(Box::new(stream), None, router, stopping).await;
    };

    // When the client's certificate is no longer valid, the connection closes gracefully. If `verify` ends first, it is cut.
    let (invalidate, mut invalid) = watch::channel(false);
    let verify = async {
        tokio::time::sleep(VERIFY_EVERY).await;
        while tls.get().accepts(&chain) {
            tokio::time::sleep(VERIFY_EVERY).await;
        }
        invalidate.send_replace(true);
        tokio::time::sleep(CLOSE_WITHIN).await;
    };
    let closing = async {
        select(pin!(stopping), pin!(stopped(&mut invalid))).await;
    };
    let names = chain.first().and_then(ClientNames::of);
    select(pin!(verify), Box::pin(serve_requests(Box::new(stream), names, router, closing))).await;
}

fn connection_builder() -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());

    // With `half_close`, a client gets its response even if it has closed its side after the request.
    builder.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_MAX).half_close(true);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT)
        // Room for the longest token.
        .max_header_list_size(64 << 10)
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(RESETS_MAX);
    builder
}

/// Serves the requests of a connection. It closes gracefully when `closing` ends, or if no first request comes in time.
async fn serve_requests(
    stream: Box<dyn Stream>,
    names: Option<ClientNames>,
    router: Router,
    closing: impl Future<Output = ()>,
) {
    let has_request = Arc::new(AtomicBool::new(false));
    let request_received = Arc::clone(&has_request);
    let stream = ClientEnd::new(stream);
    let client_end = stream.clone();

    // These steps are no layers of the router, because each layer allocates several times for each request.
    let service = service_fn(move |mut request: Request<Incoming>| {
        request_received.store(true, Ordering::Relaxed);
        id_in_query::into_path(request.uri_mut());
        if let Some(names) = &names {
            request.extensions_mut().insert(names.clone());
        }
        // With HTTP/2, the library cancels a request that the client has given up.
        if request.uri().path().starts_with("/v1/jobs/") && request.version() <= axum::http::Version::HTTP_11
        {
            request.extensions_mut().insert(client_end.clone());
        }

        let is_grpc = is_grpc(request.headers());
        let request = request.map(|body| Body::new(TimeoutBody::new(BODY_PAUSE_MAX, body)));
        router
            .clone()
            .oneshot(request)
            .map_ok(move |response| if is_grpc { response } else { or_problem(response) })
    });

    let builder = connection_builder();
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let mut first_request_timeout = pin!(tokio::time::sleep(IDLE_MAX));
    let mut closing = pin!(closing);
    let mut waits_for_request = true;
    let mut is_stopping = false;
    loop {
        tokio::select! {
            result = connection.as_mut() => {
                if let Err(error) = result {
                    tracing::debug!(error, "a connection ended early");
                }
                return;
            }
            () = &mut first_request_timeout, if waits_for_request => {
                waits_for_request = false;
                if !has_request.load(Ordering::Relaxed) {
                    connection.as_mut().graceful_shutdown();
                }
            }
            () = &mut closing, if !is_stopping => {
                is_stopping = true;
                connection.as_mut().graceful_shutdown();
            }
        }
    }
}

/// An HTTP/2 `GOAWAY` frame without an error, whose last processed stream is 0: no request was processed.
pub(crate) const GO_AWAY: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
const EMPTY_SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];

/// Answers that there are too many connections, and closes the connection.
pub(super) async fn refuse(mut stream: TcpStream) {
    const BODY: &str = r#"{"title":"Service Unavailable","status":503,"code":"too_many_connections","detail":"the maximum number of connections is reached; retry later"}"#;
    let response = format!(
        "HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/problem+json\r\ncontent-length: {}\r\n\
         retry-after: 1\r\nconnection: close\r\n\r\n{BODY}",
        BODY.len()
    );

    let send_refusal = async {
        // HTTP/2 clients send their first bytes immediately. All others get an HTTP/1.1 response.
        let mut first = [0; 4];
        let peeked = tokio::time::timeout(FIRST_BYTES_WITHIN, stream.peek(&mut first)).await;
        if peeked.is_ok() && first == *b"PRI " {
            stream.write_all(&[&EMPTY_SETTINGS[..], &GO_AWAY].concat()).await?;
        } else {
            stream.write_all(response.as_bytes()).await?;
        }
        stream.shutdown().await?;

        // If the connection were closed before the request is read, the client would lose the response.
        let mut rest = [0; 1_024];
        while stream.read(&mut rest).await? > 0 {}
        Ok::<_, std::io::Error>(())
    };
    drop(tokio::time::timeout(REFUSAL_WITHIN, send_refusal).await);
}
