//! The path of a message through a [`Server`]: permissions are checked, receivers are found, and the message is sent.

use super::connection::Connection;
use super::host::{Host, HostMessage, HostResponses};
use super::routes::Receiver;
use super::server::Server;
use super::sharing::{HopKind, Passage, is_reserved_reply};
use super::trace::{Trace, TraceContext};
use super::write::Message;
use super::{ConnectionId, Publish, Violation, subject};
use bytes::Bytes;
use cloudlysis_machine::backoff::mix;

impl Server {
    /// Delivers a client's message to the subscribers in its account, offers it to the host, and passes it on to
    /// other accounts.
    pub(super) fn publish(
        &mut self,
        id: ConnectionId,
        publish: &Publish,
        host: &mut dyn Host,
        responses: &mut HostResponses,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let Publish { subject, reply, headers, payload } = publish;
        let bytes = (headers.len() + payload.len()) as u64;
        for traffic in [&mut self.traffic, &mut connection.traffic] {
            traffic.in_messages += 1;
            traffic.in_bytes += bytes;
        }

        // The original server reports the error, too, and still delivers the message.
        if connection.pedantic() && !subject::is_literal(subject) {
            responses.to(id).violation(Violation::InvalidPublishSubject);
        }
        if !connection.may_publish(subject, self.now.mono) {
            return responses.to(id).publish_denied(subject);
        }
        // With such a reply subject, a client could make another one respond to a request that is not its own.
        if !self.accounts.imports.is_empty()
            && let Some(reply) = reply.as_deref().filter(|reply| is_reserved_reply(reply))
        {
            return responses.to(id).reply_denied(reply);
        }
        if let Some(trace) = Trace::from_headers(headers) {
            if !connection.may_publish(&trace.dest, self.now.mono) {
                return responses.to(id).publish_denied(&trace.dest);
            }
            self.trace(id, publish, &trace, host, responses);
            if trace.only {
                return self.acknowledge(id, responses);
            }
        }

        let Some(connection) = self.connections.get_mut(&id) else { return };
        let except = (!connection.echo()).then_some(id);
        let account = connection.account().unwrap_or_default();
        let draw = draw(self.config.seed, &mut self.published);
        let receivers = match self.routes.get_mut(account) {
            Some(routes) if subject::is_routable(subject) => routes.route(subject, except, draw),
            _ => Vec::new(),
        };

        self.acknowledge(id, responses);
        if !subject::is_routable(subject) {
            return self.report_no_responders(id, publish, responses);
        }

        for receiver in &receivers {
            let sid = &receiver.sid[..];
            let reply = reply.as_deref();
            self.deliver(receiver, subject, Message { subject, sid, reply, headers, payload }, responses);
            if self.congested.contains(&receiver.connection) {
                responses.stalled.insert(id);
            }
        }

        let is_accepted = self.pass_on(id, publish, host, responses);
        if !is_accepted && receivers.is_empty() {
            self.report_no_responders(id, publish, responses);
        }
    }

    /// Offers a client's message to everyone but the subscribers in its account. Returns whether someone takes it.
    fn pass_on(
        &mut self,
        id: ConnectionId,
        publish: &Publish,
        host: &mut dyn Host,
        responses: &mut HostResponses,
    ) -> bool {
        let Some(account) = self.connections.get(&id).and_then(Connection::account) else { return false };
        let mut is_accepted = host.offer(account, Some(id), publish);
        is_accepted |= self.offer_to_system(account, publish, responses);

        if self.has_imports() {
            let account = account.to_owned();
            let Publish { subject, reply, headers, payload } = publish;
            let message = HostMessage { subject, reply: reply.as_deref(), headers, payload };
            is_accepted |= self.share(Passage::new(&account, subject, message, Some(id)), host, responses);
        }
        is_accepted
    }

    /// Publishes the trace of a message: where it is delivered and stored, or would be.
    fn trace(
        &mut self,
        id: ConnectionId,
        publish: &Publish,
        trace: &Trace,
        host: &mut dyn Host,
        responses: &mut HostResponses,
    ) {
        let Some(connection) = self.connections.get(&id) else { return };
        let account = connection.account().unwrap_or_default().to_owned();
        let Publish { subject, .. } = publish;
        let except = (!connection.echo()).then_some(id);

        // The next random number, as `draw` computes it, but without counting a message.
        let next = mix(self.config.seed ^ mix(self.published));
        let egress = match self.routes.get(&account) {
            Some(routes) if subject::is_routable(subject) => routes.egress(subject, except, next),
            _ => Vec::new(),
        };

        let stream = host.stream_of(&account, publish);
        let context = TraceContext {
            info: &self.config.info,
            connection: id,
            name: connection.connect().and_then(|connect| connect.name.as_deref()),
            account: &account,
            at: self.now.wall,
            seq: self.published,
        };
        let payload = Trace::event(publish, context, stream.as_deref(), &egress);
        let event = Publish { subject: trace.dest.clone(), reply: None, headers: Bytes::new(), payload };

        if !subject::is_literal(&event.subject) || !subject::is_routable(&event.subject) {
            return;
        }
        let Publish { subject, reply: _, headers, payload } = &event;
        self.send_in(&account, subject, HostMessage { subject, reply: None, headers, payload }, responses);
        host.offer(&account, Some(id), &event);
    }

    /// Sends a message of the server or the host to the subscribers of `inbox` in `account`. They see the message's own
    /// subject, which can differ from `inbox`. Returns whether there are any, even if their permissions deny the message.
    pub(crate) fn send_in(
        &mut self,
        account: &str,
        inbox: &[u8],
        message: HostMessage<'_>,
        responses: &mut HostResponses,
    ) -> bool {
        self.send_from(None, account, inbox, message, responses)
    }

    /// Like [`send_in`](Self::send_in), for a message that a client may have published in another account.
    pub(super) fn send_from(
        &mut self,
        publisher: Option<ConnectionId>,
        account: &str,
        inbox: &[u8],
        message: HostMessage<'_>,
        responses: &mut HostResponses,
    ) -> bool {
        let HostMessage { subject, reply, headers, payload } = message;
        let except =
            publisher.filter(|id| self.connections.get(id).is_some_and(|connection| !connection.echo()));
        let draw = draw(self.config.seed, &mut self.published);
        let Some(routes) = self.routes.get_mut(account) else { return false };

        let receivers = routes.route(inbox, except, draw);
        for receiver in &receivers {
            let sid = &receiver.sid[..];
            self.deliver(receiver, inbox, Message { subject, sid, reply, headers, payload }, responses);
            if let Some(id) = publisher.filter(|_| self.congested.contains(&receiver.connection)) {
                responses.stalled.insert(id);
            }
        }
        !receivers.is_empty()
    }

    /// Writes a message to one subscription, if its client may receive `inbox`: the subject by which it was routed.
    fn deliver(
        &mut self,
        receiver: &Receiver,
        inbox: &[u8],
        message: Message<'_>,
        responses: &mut HostResponses,
    ) {
        let Some(connection) = self.connections.get_mut(&receiver.connection) else { return };
        if !connection.may_receive(inbox) {
            return;
        }

        if let Some(reply) = message.reply {
            connection.allow_response(reply, self.now.mono);
        }
        let bytes = (message.headers.len() + message.payload.len()) as u64;
        for traffic in [&mut self.traffic, &mut connection.traffic] {
            traffic.out_messages += 1;
            traffic.out_bytes += bytes;
        }

        responses.to(receiver.connection).message(message, connection.headers());
    }

    fn report_no_responders(&self, id: ConnectionId, publish: &Publish, responses: &mut HostResponses) {
        if let Some(reply) = &publish.reply {
            self.refuse_request(id, &publish.subject, reply, responses);
        }
    }

    /// Tells a client that the host does not respond to its request, unless someone else may. `account` is where the
    /// request has arrived. `is_for_host` says whether the host takes a subject in an account.
    pub(crate) fn refuse_arrived(
        &self,
        id: ConnectionId,
        account: &str,
        publish: &Publish,
        is_for_host: impl Fn(&str, &[u8]) -> bool,
        responses: &mut HostResponses,
    ) {
        let Some(origin) = self.connections.get(&id).and_then(Connection::account) else { return };
        let Some(reply) = &publish.reply else { return };
        let (subject, reply) = self
            .original_request(origin, account, reply)
            .unwrap_or_else(|| (publish.subject.clone(), reply.clone()));

        // An ack goes to the JetStream of both accounts, if one of them imports the acks of the other.
        let hops = self.destinations(origin, &subject);
        let imported =
            hops.iter().filter(|hop| hop.kind != HopKind::Stream && is_for_host(&hop.account, &hop.subject));
        let hosts = usize::from(is_for_host(origin, &subject)) + imported.count();
        if hosts <= 1 {
            self.refuse_request(id, &subject, &reply, responses);
        }
    }

    /// Tells a client that a request has no responders, if the client wants to know.
    fn refuse_request(&self, id: ConnectionId, subject: &[u8], reply: &[u8], responses: &mut HostResponses) {
        if let Some(connection) =
            self.connections.get(&id).filter(|connection| Connection::no_responders(connection))
            && subject::is_routable(reply)
            && let Some(routes) = connection.account().and_then(|account| self.routes.get(account))
            && let Some(listener) = routes.listener(id, reply)
        {
            // This message does not count towards the maximum of the subscription, as in the original server.
            responses.to(id).no_responders(reply, &listener.sid, subject);
        }
    }
}

/// The random number of the next message, which selects the members of queue groups. It counts the message.
fn draw(seed: u64, published: &mut u64) -> u64 {
    *published += 1;
    mix(seed ^ mix(*published - 1))
}
