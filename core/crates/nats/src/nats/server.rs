//! A core NATS server without I/O: connections, subscriptions and the delivery of messages.
//!
//! ```text
//!  Connected ─► INFO ─► CONNECT ─► operations ──► Send to the receivers
//!                 │                    │
//!                 └── timeout ─────────┴── violation, no pong ──► -ERR, Close
//! ```
//!
//! | input | result |
//! |---|---|
//! | `Connected` | `INFO`; beyond the maximum number of connections, the connection is closed |
//! | `Received` | the results of the received operations; a violation can close the connection |
//! | `Disconnected` | the subscriptions of the client end |
//! | `LameDuckBegan` | an `INFO` with `ldm` to all clients that accept an `INFO` at any time |
//! | `Reconfigured` | clients that are no longer authorized are disconnected |
//! | `Tick` | a `PING` to silent clients; those that do not answer or do not authenticate are disconnected |
//!
//! Nothing is durable. Therefore this is a plain value and not a [`Machine`](cloudlysis_machine::Machine), and its outputs
//! may be performed immediately. An input for a closed connection changes nothing.
//!
//! - Limits: the number of connections and subscriptions, and per connection the buffer of its parser and the fields of
//!   `CONNECT`. The output of one `Received` is limited only by its length times the number of subscriptions, but
//!   payloads are shared. The caller that performs the outputs must limit the unsent bytes of each connection, and
//!   disconnect slow clients.
//! - Each account has its own subjects. Messages reach other accounts only through imports.
//! - Difference from the original server: timers have no jitter.
//! - Not here: TLS, JetStream.

use super::accounts::Accounts;
use super::auth::Auth;
use super::certificate::Certificate;
use super::connection::{Connection, NewClient};
use super::host::{Host, HostResponses, NoHost};
use super::queries::Traffic;
use super::replies::Replies;
use super::routes::{InterestChange, Routes};
use super::{ConnectionId, Info, Limits, Operation, Violation, subject, system};
use bytes::Bytes;
use cloudlysis_machine::time::{Mono, Now};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The time until the first ping of a client, in milliseconds.
const FIRST_PING_MS: u64 = 2_000;

/// The configuration of a server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    /// The content of `INFO`. The server sets the fields that depend on the connection, on `limits` and on `auth`.
    pub info: Info,
    pub auth: Auth,
    pub limits: Limits,
    /// The first account with JetStream. The others are in the [`Accounts`] of `auth`.
    pub host_account: String,
    /// The seed of the random numbers that select the members of queue groups.
    pub seed: u64,
}

/// The inputs of a server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    /// A client connected.
    Connected {
        /// A new ID, never used before.
        connection: ConnectionId,
        /// IP address and port of the client.
        address: String,
        /// The nonce that the client may sign to authenticate, never used before.
        nonce: Option<String>,
    },
    /// A client presented a valid certificate, before it sent anything else.
    Certified { connection: ConnectionId, certificate: Box<Certificate> },
    /// A client sent bytes.
    Received { connection: ConnectionId, bytes: Bytes },
    /// A client disconnected.
    Disconnected { connection: ConnectionId },
    /// The lame duck mode began: the server accepts no new clients, and the existing ones are disconnected gradually.
    LameDuckBegan,
    /// A client became too slow for the messages that it is sent, or it recovered. Clients that publish to a slow
    /// client are stalled.
    Congested {
        connection: ConnectionId,
        /// Whether too many bytes wait for the client.
        is_congested: bool,
    },
    /// The configuration changed.
    Reconfigured {
        /// The new authentication rules. They also apply to connected clients. The settings of accounts do not change.
        auth: Auth,
        /// The new limits. They apply to new connections and subscriptions.
        limits: Limits,
    },
    /// The response to [`Output::AskSystem`] is ready.
    SystemResponded(Box<system::Response>),
    /// The time advanced.
    Tick,
}

/// The outputs of a server. Those for one connection are in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Send bytes to a client.
    Send { connection: ConnectionId, bytes: Bytes },
    /// Read nothing from this client for a moment: it publishes faster than the receivers can read.
    Stall { connection: ConnectionId },
    /// Close the connection after all previous bytes are sent.
    Close { connection: ConnectionId },
    /// Find the data for a request in the system account.
    AskSystem(Box<system::Request>),
}

/// A core NATS server. See the module documentation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Server {
    pub(super) config: Config,
    pub(super) connections: BTreeMap<ConnectionId, Connection>,
    /// The subscriptions of each account. An entry exists from the first subscription on.
    pub(super) routes: BTreeMap<String, Routes>,
    pub(super) accounts: Arc<Accounts>,
    /// The open requests from other accounts, by the account of the service.
    pub(super) replies: BTreeMap<Arc<str>, Replies>,
    /// Whether a host wants to know the changes of interest.
    records_interest: bool,
    /// The subjects and payloads that wait to be published in the system account; empty between inputs.
    pub(super) system_messages: Vec<(Bytes, Bytes)>,
    /// The number of messages that the server has published in the system account.
    pub(super) system_seq: u64,
    /// The `due` time of every connection.
    alarms: BTreeSet<(Mono, ConnectionId)>,
    /// The number of published messages: each message gets another random number for its queue groups.
    pub(super) published: u64,
    pub(super) traffic: Traffic,
    /// Clients that are too slow for the messages that they are sent.
    pub(super) congested: BTreeSet<ConnectionId>,
    /// The time of the last input.
    pub(super) now: Now,
}

impl Server {
    #[must_use]
    pub fn new(mut config: Config) -> Self {
        config.info.auth_required = !config.auth.is_open();
        config.info.max_payload = config.limits.payload_bytes_max;
        Self {
            routes: BTreeMap::new(),
            accounts: config.auth.account_settings(),
            replies: BTreeMap::new(),
            records_interest: false,
            system_messages: Vec::new(),
            system_seq: 0,
            config,
            connections: BTreeMap::new(),
            alarms: BTreeSet::new(),
            published: 0,
            traffic: Traffic::default(),
            congested: BTreeSet::new(),
            now: Now::default(),
        }
    }

    /// When the server next needs an [`Input::Tick`].
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.alarms.first().map(|(due, _)| *due)
    }

    /// The number of connections.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.connections.len()
    }

    /// The number of subscriptions.
    #[must_use]
    pub fn subscriptions(&self) -> usize {
        self.routes.values().map(Routes::len).sum()
    }

    /// Processes an input.
    pub fn handle(&mut self, now: Now, input: Input) -> Vec<Output> {
        let mut responses = HostResponses::default();
        self.handle_with(now, input, &mut NoHost, &mut responses);
        responses.into_outputs().collect()
    }

    /// Processes an input with a host.
    pub(crate) fn handle_with(
        &mut self,
        now: Now,
        input: Input,
        host: &mut dyn Host,
        responses: &mut HostResponses,
    ) {
        self.now = now;
        match input {
            Input::Connected { connection, address, nonce } => {
                self.on_connected(
                    now,
                    connection,
                    NewClient { address, nonce, certificate: None },
                    responses,
                );
            }
            Input::Certified { connection, certificate } => {
                if let Some(connection) = self.connections.get_mut(&connection) {
                    connection.client.certificate = Some(certificate);
                }
            }
            Input::Received { connection, bytes } => {
                self.on_received(now, connection, bytes, host, responses)
            }
            Input::Disconnected { connection } => self.remove_connection(connection, None),
            Input::LameDuckBegan => self.on_lame_duck_began(responses),
            Input::Congested { connection, is_congested: true } => {
                if self.connections.contains_key(&connection) {
                    self.congested.insert(connection);
                }
            }
            Input::Congested { connection, is_congested: false } => {
                self.congested.remove(&connection);
            }
            Input::Reconfigured { auth, limits } => self.on_reconfigured(auth, limits, responses),
            Input::SystemResponded(response) => self.on_system_response(*response),
            Input::Tick => self.on_tick(now, responses),
        }
        self.send_system_messages(host, responses);
    }

    pub(crate) const fn info(&self) -> &Info {
        &self.config.info
    }

    pub(crate) fn host_account(&self) -> &str {
        &self.config.host_account
    }

    /// Tells the server the time, before the host sends something by itself.
    pub(crate) const fn advance(&mut self, now: Now) {
        self.now = now;
    }

    /// Returns whether a subject has a subscriber, in its account or in one that its messages reach.
    pub(crate) fn has_listener(&self, account: &str, subject: &[u8]) -> bool {
        self.is_true_anywhere(account, subject, Routes::has_listener)
    }

    /// Like [`has_listener`](Self::has_listener), for the given queue group, or without a group if `queue` is `None`.
    pub(crate) fn has_member(&self, account: &str, subject: &[u8], queue: Option<&[u8]>) -> bool {
        self.is_true_anywhere(account, subject, |routes, subject| routes.has_member(subject, queue))
    }

    fn is_true_anywhere(&self, account: &str, subject: &[u8], test: impl Fn(&Routes, &[u8]) -> bool) -> bool {
        let is_true = |account: &str, subject: &[u8]| {
            self.routes.get(account).is_some_and(|routes| test(routes, subject))
        };
        is_true(account, subject)
            || self.destinations(account, subject).iter().any(|hop| is_true(&hop.account, &hop.subject))
    }

    /// The filters that got their first subscription or lost their last one since the last call, with their accounts.
    /// They are recorded from the first call on.
    pub(crate) fn take_interest_changes(&mut self) -> Vec<(String, InterestChange)> {
        self.records_interest = true;
        let mut changes = Vec::new();
        for (account, routes) in &mut self.routes {
            changes.extend(routes.take_changes().into_iter().map(|change| (account.clone(), change)));
        }
        changes
    }

    /// All messages so far were sent.
    pub(crate) fn confirm_sent(&mut self) {
        self.routes.values_mut().for_each(Routes::confirm_sent);
    }

    /// The messages of the host since the last [`confirm_sent`](Self::confirm_sent) were not sent.
    pub(crate) fn undo_unsent(&mut self) {
        self.routes.values_mut().for_each(Routes::undo_unsent);
    }

    fn on_connected(&mut self, now: Now, id: ConnectionId, client: NewClient, responses: &mut HostResponses) {
        let auth = &self.config.auth;
        responses.to(id).info(&Info {
            client_id: id.0,
            client_ip: client.ip(),
            // Authentication is required only if the client has no rights without it.
            auth_required: auth.anonymous_login().is_none(),
            nonce: if auth.has_keys() { client.nonce.clone() } else { None },
            ..self.config.info.clone()
        });
        if self.connections.len() >= self.config.limits.connections_max {
            responses.to(id).violation(Violation::ConnectionsExceeded);
            responses.closed.push(id);
            return;
        }
        let connection = Connection::new(now, &self.config.limits, &self.config.auth, client);
        self.alarms.insert((connection.due, id));
        self.connections.insert(id, connection);
    }

    fn on_received(
        &mut self,
        now: Now,
        id: ConnectionId,
        mut bytes: Bytes,
        host: &mut dyn Host,
        responses: &mut HostResponses,
    ) {
        // Looked up again for each operation, because an operation can close the connection.
        while let Some(connection) = self.connections.get_mut(&id) {
            connection.last_received = now.mono;
            connection.last_activity = now.wall;
            match connection.parser.next(&mut bytes) {
                Ok(Some(operation)) => self.on_operation(now, id, operation, host, responses),
                Ok(None) => return,
                Err(violation) => self.refuse(id, violation, responses),
            }
        }
    }

    fn on_operation(
        &mut self,
        now: Now,
        id: ConnectionId,
        operation: Operation,
        host: &mut dyn Host,
        responses: &mut HostResponses,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        match operation {
            Operation::Connect(connect) => self.on_connect(now, id, *connect, responses),
            Operation::Publish(publish) => self.publish(id, &publish, host, responses),
            Operation::Subscribe { subject, queue, sid } => {
                if !connection.may_subscribe(&subject, queue.as_deref()) {
                    return responses.to(id).subscription_denied(&subject, queue.as_deref());
                }
                if !subject::is_filter(&subject) {
                    return self.refuse(id, Violation::InvalidSubject, responses);
                }

                if self.subscribe(id, &sid, &subject, queue.as_deref()) {
                    self.acknowledge(id, responses);
                } else {
                    self.refuse(id, Violation::SubscriptionsExceeded, responses);
                }
            }
            Operation::Unsubscribe { sid, max } => {
                if let Some(routes) = self.routes_of(id) {
                    routes.unsubscribe(id, &sid, max);
                }
                self.acknowledge(id, responses);
            }
            Operation::Ping => {
                responses.to(id).pong();

                // As on the original server, a client learns its account after its first ping.
                if connection.mark_account_info_sent() {
                    self.send_info(id, true, responses);
                }
            }
            Operation::Pong => {
                connection.pings_out = 0;
                if let Some(pinged_at) = connection.pinged_at.take() {
                    connection.round_trip_ns = Some(now.mono.as_ns().saturating_sub(pinged_at.as_ns()));
                }
            }
        }
    }

    fn on_connect(
        &mut self,
        now: Now,
        id: ConnectionId,
        connect: super::Connect,
        responses: &mut HostResponses,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let previous_account = connection.account().map(str::to_owned);
        if !connection.on_connect(connect, &self.config.auth) {
            return self.refuse(id, Violation::Authorization, responses);
        }
        if previous_account.as_deref() != connection.account() {
            // The subscriptions of the previous account end.
            self.routes.values_mut().for_each(|routes| routes.remove(id));
        }
        if connection.no_responders() && !connection.headers() {
            return self.refuse(id, Violation::NoRespondersNeedHeaders, responses);
        }

        connection.parser.accept(connection.headers());
        self.acknowledge(id, responses);
        self.report_connect(id);

        // The client has just authenticated: the first ping replaces the authentication timeout.
        if previous_account.is_none() {
            let first_ping_ms = self.config.limits.ping_interval_ms.min(FIRST_PING_MS);
            self.schedule_check(id, now.mono.plus_ms(first_ping_ms));
        }
    }

    fn on_lame_duck_began(&mut self, responses: &mut HostResponses) {
        self.config.info.ldm = true;
        for (id, connection) in &self.connections {
            // Only these clients accept an `INFO` at any time.
            if connection.account_info_sent {
                self.send_info(*id, false, responses);
            }
        }
    }

    fn on_reconfigured(&mut self, auth: Auth, limits: Limits, responses: &mut HostResponses) {
        self.config.info.auth_required = !auth.is_open();
        self.config.info.max_payload = limits.payload_bytes_max;
        self.config.auth = auth;
        self.config.limits = limits;

        let mut unauthorized = Vec::new();
        for (id, connection) in &mut self.connections {
            if !connection.is_admitted() {
                continue;
            }
            let previous_account = connection.account().map(str::to_owned);
            let is_authorized = connection.authenticate(&self.config.auth);
            // Subscriptions stay in the account in which they were created, so no client can move to another account.
            if !is_authorized || connection.account() != previous_account.as_deref() {
                unauthorized.push(*id);
            }
        }

        unauthorized.into_iter().for_each(|id| self.refuse(id, Violation::Authorization, responses));
        self.end_forbidden_subscriptions(responses);
    }

    /// Ends the subscriptions that the new permissions do not allow.
    fn end_forbidden_subscriptions(&mut self, responses: &mut HostResponses) {
        for (id, connection) in &self.connections {
            let Some(routes) = connection.account().and_then(|account| self.routes.get_mut(account)) else {
                continue;
            };
            for (sid, filter, queue) in routes.subscriptions_of(*id) {
                if !connection.may_subscribe(&filter, queue.as_deref()) {
                    routes.unsubscribe(*id, &sid, None);
                    responses.to(*id).subscription_ended(&filter, &sid);
                }
            }
        }
    }

    /// Sends an `INFO` to a connected client. With `connect_info`, it names the client's account.
    fn send_info(&self, id: ConnectionId, connect_info: bool, responses: &mut HostResponses) {
        let Some(connection) = self.connections.get(&id) else { return };
        responses.to(id).info(&Info {
            client_id: id.0,
            client_ip: connection.client.ip(),
            connect_info,
            remote_account: if connect_info { connection.account().map(str::to_owned) } else { None },
            ..self.config.info.clone()
        });
    }

    /// Returns false if the maximum number of subscriptions is reached.
    fn subscribe(&mut self, id: ConnectionId, sid: &[u8], filter: &[u8], queue: Option<&[u8]>) -> bool {
        let limits = self.config.limits;
        let is_full = self.subscriptions() >= limits.subscriptions_max;
        let Some(account) = self.connections.get(&id).and_then(Connection::account) else { return false };
        if !self.routes.contains_key(account) {
            let mut routes = Routes::new(&limits);
            if self.records_interest {
                routes.take_changes();
            }
            self.routes.insert(account.to_owned(), routes);
        }
        let Some(routes) = self.routes.get_mut(account) else { return false };

        // A repeated subscription ID adds nothing, so it is accepted even at the maximum.
        (!is_full || routes.has_sid(id, sid)) && routes.subscribe(id, sid, filter, queue).is_ok()
    }

    fn routes_of(&mut self, id: ConnectionId) -> Option<&mut Routes> {
        let account = self.connections.get(&id)?.account()?;
        self.routes.get_mut(account)
    }

    /// Checks the connections that are due: pings them, or closes them if they did not authenticate or answer in time.
    fn on_tick(&mut self, now: Now, responses: &mut HostResponses) {
        while let Some(&(due, id)) = self.alarms.first().filter(|(due, _)| *due <= now.mono) {
            let Some(connection) = self.connections.get_mut(&id) else {
                unreachable!("{id:?} is looked after at {due:?}, but is gone");
            };
            let interval_ms = self.config.limits.ping_interval_ms;
            if !connection.is_admitted() {
                self.refuse(id, Violation::AuthenticationTimeout, responses);
                continue;
            }

            // A client that sent something recently needs no ping, except one to measure the round-trip time.
            let is_measured = connection.round_trip_ns.is_some() || connection.pinged_at.is_some();
            if !is_measured || now.mono.ms_since(connection.last_received) >= interval_ms {
                if connection.pings_out >= self.config.limits.pings_out_max {
                    self.refuse(id, Violation::StaleConnection, responses);
                    continue;
                }
                connection.pings_out += 1;
                connection.pinged_at.get_or_insert(now.mono);
                responses.to(id).ping();
            }

            // At least one millisecond, or the connection would be due again in this loop forever.
            self.schedule_check(id, now.mono.plus_ms(interval_ms.max(1)));
        }
    }

    /// Sends `+OK`, if the client is verbose.
    pub(super) fn acknowledge(&self, id: ConnectionId, responses: &mut HostResponses) {
        if self.connections.get(&id).is_some_and(Connection::verbose) {
            responses.to(id).ok();
        }
    }

    fn refuse(&mut self, id: ConnectionId, violation: Violation, responses: &mut HostResponses) {
        responses.to(id).violation(violation);
        if violation.closes() {
            self.remove_connection(id, Some(violation));
            responses.closed.push(id);
        }
    }

    fn schedule_check(&mut self, id: ConnectionId, due: Mono) {
        if let Some(connection) = self.connections.get_mut(&id) {
            self.alarms.remove(&(connection.due, id));
            connection.due = due;
            self.alarms.insert((due, id));
        }
    }

    /// `violation` is the reason, unless the connection was closed.
    fn remove_connection(&mut self, id: ConnectionId, violation: Option<Violation>) {
        self.congested.remove(&id);
        if let Some(connection) = self.connections.remove(&id) {
            self.alarms.remove(&(connection.due, id));
            self.routes.values_mut().for_each(|routes| routes.remove(id));
            self.report_disconnect(id, &connection, violation);
        }
    }
}
