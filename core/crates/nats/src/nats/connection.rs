//! The state of one client connection: its parser, its identity and rights, and the times of its health checks.

use super::auth::{Auth, Login, Proof};
use super::certificate::Certificate;
use super::permissions::{AllowedResponses, Permissions};
use super::queries::Traffic;
use super::{Connect, ConnectionId, Limits, Parser};
use cloudlysis_machine::time::{Mono, Now, Wall};
use serde_json::{Value, json};
use std::net::SocketAddr;

/// The address of a new connection, and the nonce that it was sent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct NewClient {
    /// IP address and port, if they are known.
    pub(super) address: String,
    /// The nonce that the client may sign.
    pub(super) nonce: Option<String>,
    /// The certificate that the client presented in the TLS handshake.
    pub(super) certificate: Option<Box<Certificate>>,
}

impl NewClient {
    /// The IP address without the port.
    pub(super) fn ip(&self) -> String {
        let address: Result<SocketAddr, _> = self.address.parse();
        address.map_or_else(|_| self.address.clone(), |address| address.ip().to_string())
    }
}

/// The state of one connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Connection {
    pub(super) parser: Parser,
    pub(super) client: NewClient,
    /// The merged fields of all `CONNECT`s so far; `None` before the first one.
    connect: Option<Connect>,
    /// `None` until the client is authenticated.
    login: Option<Login>,
    /// The reply subjects on which the client may still respond.
    allowed_responses: AllowedResponses,
    /// Whether the client was sent an `INFO` with its account. After that, it may be sent an `INFO` at any time.
    pub(super) account_info_sent: bool,
    /// When the last bytes of the client arrived.
    pub(super) last_received: Mono,
    /// The number of pings without a response.
    pub(super) pings_out: u32,
    /// When the server next checks this connection.
    pub(super) due: Mono,
    /// When the last ping was sent, if it was not answered yet.
    pub(super) pinged_at: Option<Mono>,
    /// The duration between the last ping and its response.
    pub(super) round_trip_ns: Option<u64>,
    /// Counters of the messages to and from the client.
    pub(super) traffic: Traffic,
    /// When the client connected.
    pub(super) since: Wall,
    /// When the client last sent something.
    pub(super) last_activity: Wall,
}

impl Connection {
    pub(super) fn new(now: Now, limits: &Limits, auth: &Auth, client: NewClient) -> Self {
        // Without anonymous rights, the client must send `CONNECT` first, before the authentication timeout.
        let login = auth.anonymous_login();
        let wait_ms = if login.is_none() { limits.auth_timeout_ms } else { limits.ping_interval_ms };
        Self {
            parser: Parser::new(limits, login.is_none()),
            client,
            connect: None,
            login,
            allowed_responses: AllowedResponses::default(),
            account_info_sent: false,
            last_received: now.mono,
            pings_out: 0,
            due: now.mono.plus_ms(wait_ms),
            pinged_at: None,
            round_trip_ns: None,
            traffic: Traffic::default(),
            since: now.wall,
            last_activity: now.wall,
        }
    }

    /// Merges a `CONNECT` with the previous ones. Returns whether the client is authenticated.
    pub(super) fn on_connect(&mut self, connect: Connect, auth: &Auth) -> bool {
        let previous = self.connect.take().unwrap_or_default();
        self.connect = Some(connect.or_previous(previous));
        self.authenticate(auth)
    }

    /// Authenticates the client by its last `CONNECT` and the given rules. Returns whether it may connect, or stay
    /// connected.
    pub(super) fn authenticate(&mut self, auth: &Auth) -> bool {
        let proof =
            Proof { nonce: self.client.nonce.as_deref(), certificate: self.client.certificate.as_deref() };
        self.login = match &self.connect {
            Some(connect) => auth.authenticate(connect, proof),
            None => auth.anonymous_login(),
        };
        self.login.is_some()
    }

    /// The client, as events and the headers of requests describe it.
    pub(super) fn describe(&self, id: ConnectionId) -> Value {
        let connect = self.connect.as_ref();
        let mut client = json!({
            "start": self.since.rfc3339(),
            "host": self.client.ip(),
            "id": id.0,
            "acc": self.account(),
            "user": self.login.as_ref().and_then(|login| login.user.as_ref()),
            "name": connect.and_then(|connect| connect.name.as_ref()),
            "lang": connect.and_then(|connect| connect.lang.as_ref()),
            "ver": connect.and_then(|connect| connect.version.as_ref()),
            "kind": "Client",
            "client_type": "nats",
        });

        if let Some(fields) = client.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        client
    }

    pub(super) const fn connect(&self) -> Option<&Connect> {
        self.connect.as_ref()
    }

    pub(super) const fn is_admitted(&self) -> bool {
        self.login.is_some()
    }

    pub(super) fn account(&self) -> Option<&str> {
        self.login.as_ref().map(|login| login.grant.account.as_str())
    }

    fn permissions(&self) -> Option<&Permissions> {
        self.login.as_ref().and_then(|login| login.grant.permissions.as_ref())
    }

    /// Returns whether the client may publish to a subject now. An allowed response is counted.
    pub(super) fn may_publish(&mut self, subject: &[u8], now: Mono) -> bool {
        self.permissions().is_none_or(|permissions| permissions.may_publish(subject))
            || self.allowed_responses.take(subject, now)
    }

    pub(super) fn may_subscribe(&self, filter: &[u8], queue: Option<&[u8]>) -> bool {
        self.permissions().is_none_or(|permissions| permissions.may_subscribe(filter, queue))
    }

    pub(super) fn may_receive(&self, subject: &[u8]) -> bool {
        self.permissions().is_none_or(|permissions| permissions.may_receive(subject))
    }

    /// The client is sent a request: it may respond to it, if its permissions say so.
    pub(super) fn allow_response(&mut self, reply: &[u8], now: Mono) {
        if let Some(permission) = self.permissions().and_then(|permissions| permissions.responding) {
            self.allowed_responses.allow(reply, now, permission);
        }
    }

    /// Returns whether the client must now be sent an `INFO` with its account. This happens once, and only if the
    /// client accepts an `INFO` at any time.
    pub(super) fn mark_account_info_sent(&mut self) -> bool {
        let is_supported =
            self.connect.as_ref().is_some_and(|connect| connect.protocol.is_some_and(|version| version >= 1));
        if !is_supported || self.account_info_sent {
            return false;
        }
        self.account_info_sent = true;
        true
    }

    // The defaults are those of the original server.

    pub(super) fn verbose(&self) -> bool {
        self.connect.as_ref().and_then(|connect| connect.verbose).unwrap_or(true)
    }

    pub(super) fn pedantic(&self) -> bool {
        self.connect.as_ref().and_then(|connect| connect.pedantic).unwrap_or(true)
    }

    pub(super) fn echo(&self) -> bool {
        self.connect.as_ref().and_then(|connect| connect.echo).unwrap_or(true)
    }

    pub(super) fn headers(&self) -> bool {
        self.connect.as_ref().and_then(|connect| connect.headers).unwrap_or(false)
    }

    pub(super) fn no_responders(&self) -> bool {
        self.connect.as_ref().and_then(|connect| connect.no_responders).unwrap_or(false)
    }
}
