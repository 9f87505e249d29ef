//! The system account: events about clients, and requests for the state of the server.
//!
//! | subject | meaning |
//! |---|---|
//! | `$SYS.ACCOUNT.<account>.CONNECT`, `.DISCONNECT` | a client has authenticated, or such a client is gone |
//! | `$SYS.REQ.SERVER.PING`, `.PING.<page>`, `$SYS.REQ.SERVER.<server id>.<page>` | a request for a [`Page`] |
//!
//! The server does not have the data of the pages. It emits a [`Request`], and is given the [`Response`].

use super::connection::Connection;
use super::host::{Host, HostMessage, HostResponses};
use super::server::Server;
use super::sharing::Passage;
use super::{ConnectionId, Publish, Violation};
use bytes::Bytes;
use cloudlysis_machine::backoff::mix;
use serde_json::{Value, json};

/// What a request asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Page {
    /// The name, host and ID of the server.
    Identity,
    /// A summary of the traffic.
    Statistics,
    /// The monitoring page with this name.
    Monitoring(&'static str),
}

const MONITORING_PAGES: [&str; 9] =
    ["varz", "connz", "subsz", "jsz", "accountz", "healthz", "routez", "gatewayz", "leafz"];

impl Page {
    fn named(token: &str) -> Option<Self> {
        match token {
            "IDZ" => Some(Self::Identity),
            "STATSZ" => Some(Self::Statistics),
            _ => MONITORING_PAGES
                .into_iter()
                .find(|page| page.to_ascii_uppercase() == token)
                .map(Self::Monitoring),
        }
    }
}

/// A request in the system account.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    pub page: Page,
    /// JSON, or nothing.
    pub options: Bytes,
    pub reply: Bytes,
}

/// The response to a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    pub reply: Bytes,
    /// An object.
    pub body: Value,
    /// Whether the server adds its description to the body.
    pub names_server: bool,
}

/// Why a client is gone, in the words of the original server. `None` means that it closed the connection.
const fn reason(violation: Option<Violation>) -> &'static str {
    let Some(violation) = violation else { return "Client Closed" };
    match violation {
        Violation::Authorization => "Authentication Failure",
        Violation::AuthenticationTimeout => "Authentication Timeout",
        Violation::ControlLineExceeded => "Maximum Control Line Exceeded",
        Violation::PayloadExceeded => "Maximum Message Payload Exceeded",
        Violation::NoRespondersNeedHeaders => "No Responders Requires Headers",
        Violation::ConnectionsExceeded => "Maximum Connections Exceeded",
        Violation::SubscriptionsExceeded => "Maximum Subscriptions Exceeded",
        Violation::StaleConnection => "Stale Connection",
        Violation::UnknownOperation
        | Violation::Malformed
        | Violation::HeadersNotSupported
        | Violation::InvalidSubject
        | Violation::InvalidPublishSubject => "Protocol Violation",
    }
}

impl Server {
    /// Emits a message as a request, if it is one. Returns whether it is.
    pub(super) fn offer_to_system(
        &self,
        account: &str,
        publish: &Publish,
        responses: &mut HostResponses,
    ) -> bool {
        if self.accounts.system.as_deref() != Some(account) {
            return false;
        }
        let Some(page) = self.requested_page(&publish.subject) else { return false };

        if let Some(reply) = &publish.reply {
            responses.requests.push(Request { page, options: publish.payload.clone(), reply: reply.clone() });
        }
        true
    }

    fn requested_page(&self, subject: &[u8]) -> Option<Page> {
        let rest = std::str::from_utf8(subject).ok()?.strip_prefix("$SYS.REQ.SERVER.")?;
        match rest.split_once('.') {
            None => (rest == "PING").then_some(Page::Statistics),
            Some((server, page)) if server == "PING" || server == self.config.info.server_id => {
                Page::named(page)
            }
            Some(_) => None,
        }
    }

    pub(super) fn on_system_response(&mut self, Response { reply, mut body, names_server }: Response) {
        if names_server && let Some(fields) = body.as_object_mut() {
            fields.insert("server".to_owned(), self.describe());
        }
        self.system_messages.push((reply, body.to_string().into()));
    }

    pub(super) fn report_connect(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get(&id).filter(|_| self.accounts.system.is_some()) else {
            return;
        };
        let Some(account) = connection.account() else { return };

        let subject = format!("$SYS.ACCOUNT.{account}.CONNECT");
        let event =
            json!({ "type": "io.nats.server.advisory.v1.client_connect", "client": connection.describe(id) });
        self.report(subject, event);
    }

    pub(super) fn report_disconnect(
        &mut self,
        id: ConnectionId,
        connection: &Connection,
        violation: Option<Violation>,
    ) {
        let Some(account) = connection.account().filter(|_| self.accounts.system.is_some()) else { return };

        let mut client = connection.describe(id);
        client["stop"] = json!(self.now.wall.rfc3339());
        if let Some(round_trip_ns) = connection.round_trip_ns {
            client["rtt"] = json!(round_trip_ns);
        }

        // The directions are those of the client.
        let traffic = connection.traffic;
        let event = json!({
            "type": "io.nats.server.advisory.v1.client_disconnect",
            "client": client,
            "sent": { "msgs": traffic.in_messages, "bytes": traffic.in_bytes },
            "received": { "msgs": traffic.out_messages, "bytes": traffic.out_bytes },
            "reason": reason(violation),
        });
        self.report(format!("$SYS.ACCOUNT.{account}.DISCONNECT"), event);
    }

    fn report(&mut self, subject: String, mut event: Value) {
        // The name of an account can contain anything, but a subject cannot.
        if subject.contains(char::is_whitespace) {
            return;
        }

        event["client"]["name_tag"] = event["client"]["acc"].clone();
        event["server"] = self.describe();
        event["id"] = json!(format!("{:016X}{:06X}", mix(self.config.seed), self.system_seq));
        event["timestamp"] = json!(self.now.wall.rfc3339());
        self.system_messages.push((subject.into(), event.to_string().into()));
    }

    /// The description of the server for its next message.
    fn describe(&mut self) -> Value {
        self.system_seq += 1;
        let info = &self.config.info;
        let mut server = json!({
            "name": info.server_name,
            "host": info.host,
            "id": info.server_id,
            "ver": info.version,
            "jetstream": info.jetstream,
            "flags": u8::from(info.jetstream),
            "seq": self.system_seq,
            "time": self.now.wall.rfc3339(),
        });
        if let Some(domain) = &info.domain {
            server["domain"] = json!(domain);
        }
        server
    }

    /// Publishes the events and responses of the last input in the system account.
    pub(super) fn send_system_messages(&mut self, host: &mut dyn Host, responses: &mut HostResponses) {
        for (subject, payload) in std::mem::take(&mut self.system_messages) {
            let Some(account) = self.accounts.system.clone() else { return };
            let message =
                HostMessage { subject: &subject, reply: None, headers: &Bytes::new(), payload: &payload };
            self.send_in(&account, &subject, message, responses);
            self.share(Passage::new(&account, &subject, message, None), host, responses);
        }
    }
}
