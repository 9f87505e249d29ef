//! The path of a message through a [`Server`]: permissions are checked, receivers are found, and the message is sent.

use super::connection::Connection;
use super::host::{Answers, Host, HostMessage};
use super::routes::Receiver;
use super::server::Server;
use super::trace::{Trace, TraceContext};
use super::write::Message;
use super::{ConnectionId, Publish, Violation, subject};
use bytes::Bytes;
use cloudlysis_machine::backoff::mix;

impl Server {
    /// Delivers a client's message to the subscribers in its account, and then offers it to the host.
    pub(super) fn publish(
        &mut self,
        id: ConnectionId,
        publish: &Publish,
        host: &mut dyn Host,
        answers: &mut Answers,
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
            answers.to(id).violation(Violation::InvalidPublishSubject);
        }
        if !connection.may_publish(subject, self.now.mono) {
            return answers.to(id).publish_denied(subject);
        }
        if let Some(trace) = Trace::from_headers(headers) {
            if !connection.may_publish(&trace.dest, self.now.mono) {
                return answers.to(id).publish_denied(&trace.dest);
            }
            self.trace(id, publish, &trace, host, answers);
            if trace.only {
                return self.acknowledge(id, answers);
            }
        }

        let Some(connection) = self.connections.get_mut(&id) else { return };
        let except = (!connection.echo()).then_some(id);
        let account = connection.account().unwrap_or_default();
        let for_host = account == self.config.host_account;
        let draw = draw(self.config.seed, &mut self.published);
        let receivers = match self.routes.get_mut(account) {
            Some(routes) if subject::is_routable(subject) => routes.route(subject, except, draw),
            _ => Vec::new(),
        };

        self.acknowledge(id, answers);
        if !subject::is_routable(subject) {
            return self.report_no_responders(id, publish, answers);
        }

        for receiver in &receivers {
            let sid = &receiver.sid[..];
            let reply = reply.as_deref();
            self.deliver(receiver, subject, Message { subject, sid, reply, headers, payload }, answers);
            if self.congested.contains(&receiver.connection) {
                answers.stalled.insert(id);
            }
        }

        let is_accepted =
            if for_host { host.offer(id, publish) } else { host.offer_from_other_account(id, publish) };
        if !is_accepted && receivers.is_empty() {
            self.report_no_responders(id, publish, answers);
        }
    }

    /// Publishes the trace of a message: where it is delivered and stored, or would be.
    fn trace(
        &mut self,
        id: ConnectionId,
        publish: &Publish,
        trace: &Trace,
        host: &mut dyn Host,
        answers: &mut Answers,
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

        let for_host = account == self.config.host_account;
        let stream = if for_host { host.stream_of(publish) } else { None };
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
        self.send_in(&account, subject, HostMessage { subject, reply: None, headers, payload }, answers);
        if for_host {
            host.offer(id, &event);
        }
    }

    /// Answers a client, in the account of that client.
    pub(crate) fn answer_to(&mut self, id: ConnectionId, message: HostMessage<'_>, answers: &mut Answers) {
        let account = self.connections.get(&id).and_then(Connection::account).map(str::to_owned);
        if let Some(account) = account {
            self.send_in(&account, message.subject, message, answers);
        }
    }

    /// Sends a message of the host to all subscribers of its subject. Returns whether there are any.
    pub(crate) fn send(&mut self, message: HostMessage<'_>, answers: &mut Answers) -> bool {
        self.send_to(message.subject, message, answers)
    }

    /// Sends a message to all subscribers of an inbox, which can differ from the message's subject. Returns whether
    /// there are any.
    pub(crate) fn send_to(&mut self, inbox: &[u8], message: HostMessage<'_>, answers: &mut Answers) -> bool {
        // The name is moved out and back, because `send_in` borrows the whole server and a clone would allocate.
        let account = std::mem::take(&mut self.config.host_account);
        let is_received = self.send_in(&account, inbox, message, answers);
        self.config.host_account = account;
        is_received
    }

    /// Sends a message of the server or the host to the subscribers of `inbox` in `account`. They see the message's own
    /// subject, which can differ from `inbox`. Returns whether there are any, even if their permissions deny the message.
    fn send_in(
        &mut self,
        account: &str,
        inbox: &[u8],
        message: HostMessage<'_>,
        answers: &mut Answers,
    ) -> bool {
        let HostMessage { subject, reply, headers, payload } = message;
        let draw = draw(self.config.seed, &mut self.published);
        let Some(routes) = self.routes.get_mut(account) else { return false };
        // No client sent the message, so no connection is left out. `draw` selects one member of each queue group.
        let receivers = routes.route(inbox, None, draw);
        for receiver in &receivers {
            let sid = &receiver.sid[..];
            self.deliver(receiver, inbox, Message { subject, sid, reply, headers, payload }, answers);
        }
        !receivers.is_empty()
    }

    /// Writes a message to one subscription, if its client may receive `inbox`: the subject by which it was routed.
    fn deliver(&mut self, receiver: &Receiver, inbox: &[u8], message: Message<'_>, answers: &mut Answers) {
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

        answers.to(receiver.connection).message(message, connection.headers());
    }

    fn report_no_responders(&self, id: ConnectionId, publish: &Publish, answers: &mut Answers) {
        if let Some(reply) = &publish.reply {
            self.refuse_request(id, &publish.subject, reply, answers);
        }
    }

    /// Tells a client that a request has no responders, if the client wants to know.
    pub(crate) fn refuse_request(
        &self,
        id: ConnectionId,
        subject: &[u8],
        reply: &[u8],
        answers: &mut Answers,
    ) {
        if let Some(connection) =
            self.connections.get(&id).filter(|connection| Connection::no_responders(connection))
            && subject::is_routable(reply)
            && let Some(routes) = connection.account().and_then(|account| self.routes.get(account))
            && let Some(listener) = routes.listener(id, reply)
        {
            // This message does not count towards the maximum of the subscription, as in the original server.
            answers.to(id).no_responders(reply, &listener.sid, subject);
        }
    }
}

/// The random number of the next message, which selects the members of queue groups. It counts the message.
fn draw(seed: u64, published: &mut u64) -> u64 {
    *published += 1;
    mix(seed ^ mix(*published - 1))
}
