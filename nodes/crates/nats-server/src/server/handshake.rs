//! The steps between an accepted socket and a served client: TLS and WebSocket handshakes.
//!
//! ```text
//!  clients ───────────────────► Connected ─► INFO ─► served
//!  clients, TLS ──────────────► Connected ─► INFO in clear ─► handshake ─► served
//!  clients, handshake first ──► handshake ─► Connected ─► INFO ─► served
//!  WebSocket ─► (handshake) ──► HTTP upgrade ─► Connected ─► INFO ─► served
//! ```
//!
//! Every step has a time limit, so that an inactive client cannot occupy a socket.

use super::options::{HandshakeFirst, TlsOptions, WebsocketOptions};
use super::outbox::{Next, Outbox};
use super::shell::Inbox;
use super::tls::RenewedAcceptor;
use super::websocket::WebSocketBytes;
use super::{connection, identity};
use cloudlysis_local::pem::TlsError;
use cloudlysis_nats_core::nats::ConnectionId;
use cloudlysis_nats_core::nats::certificate::Certificate;
use cloudlysis_nats_core::nats::server::Input;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 0x16;

/// The TLS settings of a listener, with loaded certificates.
#[derive(Clone)]
struct Encryption {
    acceptor: Arc<RenewedAcceptor>,
    timeout: Duration,
    first: HandshakeFirst,
    optional: bool,
}

impl Encryption {
    fn new(options: &TlsOptions) -> Result<Self, TlsError> {
        let TlsOptions { timeout, first, optional, .. } = *options;
        Ok(Self { acceptor: Arc::new(RenewedAcceptor::new(options)?), timeout, first, optional })
    }

    async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        within(self.timeout, self.acceptor.get().accept(stream)).await
    }
}

/// The protocol of a listener.
#[derive(Clone)]
enum Kind {
    Plain,
    Encrypted(Encryption),
    WebSocket { encryption: Option<Encryption>, timeout: Duration },
}

/// The handshake that a listener requires.
#[derive(Clone)]
pub(super) struct Handshake(Kind);

impl Handshake {
    pub(super) fn of_clients(options: Option<&TlsOptions>) -> Result<Self, TlsError> {
        Ok(Self(match options {
            None => Kind::Plain,
            Some(options) => Kind::Encrypted(Encryption::new(options)?),
        }))
    }

    pub(super) fn of_websockets(options: &WebsocketOptions) -> Result<Self, TlsError> {
        let encryption = options.tls.as_ref().map(Encryption::new).transpose()?;
        Ok(Self(Kind::WebSocket { encryption, timeout: options.handshake_timeout }))
    }
}

/// An accepted connection before its handshake.
pub(super) struct PendingConnection {
    pub(super) id: ConnectionId,
    pub(super) address: SocketAddr,
    pub(super) inbox: Rc<Inbox>,
    pub(super) outbox: Rc<Outbox>,
    pub(super) write_deadline: Duration,
}

impl PendingConnection {
    /// Performs the handshake, and serves the connection until one side closes it. Always reports `Disconnected` at the
    /// end.
    pub(super) async fn run(self, stream: TcpStream, handshake: Handshake) {
        if let Err(error) = self.handshake(stream, handshake).await {
            tracing::debug!(client = self.id.0, address = %self.address, %error, "a client handshake failed");
        }
        self.outbox.abort();
        self.inbox.push(Input::Disconnected { connection: self.id });
    }

    /// Performs the handshake, then serves the connection. An error is always one of the handshake.
    async fn handshake(&self, stream: TcpStream, Handshake(kind): Handshake) -> io::Result<()> {
        match kind {
            Kind::Plain => {
                self.report_connected();
                let (reader, writer) = stream.into_split();
                self.serve(reader, writer).await;
            }
            Kind::Encrypted(encryption) => self.encrypted(stream, &encryption).await?,
            Kind::WebSocket { encryption: None, timeout } => self.websocket(stream, timeout).await?,
            Kind::WebSocket { encryption: Some(encryption), timeout } => {
                self.websocket(encryption.accept(stream).await?, timeout).await?;
            }
        }
        Ok(())
    }

    /// Serves a client of a TLS listener. The handshake comes before or after the first `INFO`.
    async fn encrypted(&self, mut stream: TcpStream, encryption: &Encryption) -> io::Result<()> {
        let is_tls_first = match encryption.first {
            HandshakeFirst::No => false,
            HandshakeFirst::Yes => true,
            HandshakeFirst::Within(time_limit) => {
                // A client that sends nothing in time is taken to wait for `INFO`.
                begins_handshake(&stream, time_limit).await.unwrap_or(false)
            }
        };

        if !is_tls_first {
            // The broker answers `Connected` with `INFO`, which is sent in clear.
            self.report_connected();
            let Next::Write(pieces) = self.outbox.next().await else { return Ok(()) };
            for piece in pieces {
                within(self.write_deadline, stream.write_all(&piece)).await?;
                self.outbox.written(piece.len());
            }

            // The broker has refused the connection, or is stopping.
            if self.outbox.is_closed() {
                return Ok(());
            }
            if encryption.optional && !begins_handshake(&stream, encryption.timeout).await? {
                let (reader, writer) = stream.into_split();
                self.serve(reader, writer).await;
                return Ok(());
            }
        }

        let stream = encryption.accept(stream).await.inspect_err(|error| {
            tracing::error!("{} - cid:{} - TLS handshake error: {error}", self.address, self.id.0);
        })?;
        if is_tls_first {
            self.report_connected();
        }
        self.report_certificate(&stream);

        let (reader, writer) = tokio::io::split(stream);
        self.serve(reader, writer).await;
        Ok(())
    }

    async fn websocket<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        time_limit: Duration,
    ) -> io::Result<()> {
        let stream = within(time_limit, WebSocketBytes::accept(stream)).await?;
        self.report_connected();
        let (reader, writer) = tokio::io::split(stream);
        self.serve(reader, writer).await;
        Ok(())
    }

    fn report_connected(&self) {
        let address = self.address.to_string();
        let nonce = Some(identity::nonce());
        self.inbox.push(Input::Connected { connection: self.id, address, nonce });
    }

    /// A client has a certificate only if the listener asks for one, and then the handshake has verified it.
    fn report_certificate(&self, stream: &TlsStream<TcpStream>) {
        let (_, session) = stream.get_ref();
        let presented = session.peer_certificates().and_then(<[_]>::first);
        if let Some(certificate) = presented.and_then(|der| Certificate::parse(der)) {
            self.inbox.push(Input::Certified { connection: self.id, certificate: Box::new(certificate) });
        }
    }

    async fn serve(&self, reader: impl AsyncRead + Unpin, writer: impl AsyncWrite + Unpin) {
        connection::serve(self.id, reader, writer, &self.inbox, &self.outbox, self.write_deadline).await;
    }
}

async fn within<T>(time_limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(time_limit, work).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Returns whether the first received byte begins a TLS handshake.
async fn begins_handshake(stream: &TcpStream, time_limit: Duration) -> io::Result<bool> {
    let mut first = [0];
    within(time_limit, stream.peek(&mut first)).await?;
    Ok(first == [HANDSHAKE])
}
