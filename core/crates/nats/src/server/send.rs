//! Sends the output of JetStream to subscriptions, and to the streams that capture it.

use super::accounts::{AccountId, CapturingHost};
use super::call::{self, Api, Call};
use super::encode::ServerIdentity;
use super::{Captured, Cause, EMPTY, Input, NatsServer, Output, encode};
use crate::jetstream::api::ApiError;
use crate::jetstream::{self, DirectStatus, PullStatus, Response};
use crate::nats::host::{HostMessage, NoHost};
use crate::nats::sharing::Passage;
use crate::nats::{ConnectionId, Publish};
use bytes::Bytes;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::wire::headers::Headers;

/// Maximum number of messages that wait for the JetStream of another account. Only streams that republish into each other
/// reach it. Further messages are not stored.
const SHARED_MAX: usize = 1 << 18;

impl NatsServer {
    pub(super) fn send_output(
        &mut self,
        account: AccountId,
        output: jetstream::Output,
        cause: Option<&Cause<'_>>,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        match output {
            jetstream::Output::Reply { to, response } => {
                self.send_response(account, &to, response, cause, cx)
            }
            jetstream::Output::Deliver(delivery) => self.send_delivery(account, *delivery, cx),
            jetstream::Output::Chunk { to, reply, payload } => {
                self.publish(account, &to, reply.as_deref(), &EMPTY, &payload, cx);
            }
            jetstream::Output::SnapshotEnded { to, end } => {
                let headers = end
                    .status()
                    .map(|(code, description)| encode::status(code, description, &Headers::default()));
                self.publish(account, &to, None, headers.as_ref().unwrap_or(&EMPTY), &EMPTY, cx);
            }
            jetstream::Output::Status { inbox, status } => {
                self.send_status(account, &inbox, &status, cause);
                self.served_inboxes.push((account, inbox));
            }
            jetstream::Output::Republish { subject, headers, payload } => {
                self.publish(account, &subject, None, headers.as_bytes(), &payload, cx);
            }
            jetstream::Output::Advise { subject, body } => {
                let payload = encode::json(&body);
                self.publish(account, &subject, None, &EMPTY, &payload, cx);
            }
        }
    }

    /// Sends a consumer's message to its inbox. Tells JetStream if the inbox has no receiver.
    fn send_delivery(
        &mut self,
        account: AccountId,
        delivery: jetstream::Delivery,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let ack = delivery.ack.encode();
        let message = HostMessage {
            subject: delivery.subject.as_bytes(),
            reply: Some(ack.as_bytes()),
            headers: delivery.headers.as_bytes(),
            payload: &delivery.payload,
        };
        let inbox = delivery.inbox;

        let has_subscriber = self.send(account, inbox.as_bytes(), message);
        let is_captured = self.capture(account, &inbox, message, cx);
        if has_subscriber || is_captured {
            self.served_inboxes.push((account, inbox));
        } else {
            cx.then(Input::Engine(account, Box::new(jetstream::Input::InboxInterestLost { inbox })));
        }
    }

    /// Publishes a message of the broker itself, to all subscriptions and to the stream that captures its subject.
    fn publish(
        &mut self,
        account: AccountId,
        subject: &str,
        reply: Option<&str>,
        headers: &Bytes,
        payload: &Bytes,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let reply_bytes = reply.map(str::as_bytes);
        let message = HostMessage { subject: subject.as_bytes(), reply: reply_bytes, headers, payload };
        self.send(account, message.subject, message);
        self.capture(account, subject, message, cx);
    }

    /// Sends a message to the subscribers of an inbox, and to other accounts. Returns whether it has a receiver.
    fn send(&mut self, account: AccountId, inbox: &[u8], message: HostMessage<'_>) -> bool {
        let name = &self.accounts[account].name;
        let has_subscriber = self.server.send_in(name, inbox, message, &mut self.responses);
        if !self.server.has_imports() {
            return has_subscriber;
        }

        let mut host = CapturingHost::new(&self.accounts, self.domain.as_deref());
        let is_shared =
            self.server.share(Passage::new(name, inbox, message, None), &mut host, &mut self.responses);
        if self.outage.is_none() {
            let free = SHARED_MAX - self.shared.len();
            self.shared.extend(host.captured.into_iter().take(free));
        }
        has_subscriber || is_shared
    }

    /// If a stream captures the subject, passes a message of the broker itself to JetStream, in a step of its own. Returns
    /// whether one does.
    fn capture(
        &self,
        account: AccountId,
        subject: &str,
        message: HostMessage<'_>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> bool {
        let is_captured = self.accounts[account].captures(subject);
        if is_captured {
            let publish = Publish {
                subject: Bytes::copy_from_slice(subject.as_bytes()),
                reply: message.reply.map(Bytes::copy_from_slice),
                headers: message.headers.clone(),
                payload: message.payload.clone(),
            };
            cx.then(Input::Captured(Captured { account, from: None, publish }));
        }
        is_captured
    }

    fn report_no_responders(&mut self, account: AccountId, from: Option<ConnectionId>, publish: &Publish) {
        let Some(from) = from else { return };
        let is_for_jetstream = |name: &str, subject: &[u8]| {
            self.accounts.taking(name, self.domain.as_deref(), subject).is_some()
        };
        let name = &self.accounts[account].name;
        self.server.refuse_arrived(from, name, publish, is_for_jetstream, &mut self.responses);
    }

    /// Encodes a response and publishes it to the subject `to`. `cause` is the client request that led to it, if any.
    fn send_response(
        &mut self,
        account: AccountId,
        to: &str,
        response: Response,
        cause: Option<&Cause<'_>>,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        if let Response::NoResponders { .. } = response {
            if let Some(cause) = cause {
                self.report_no_responders(account, cause.from, cause.publish);
            }
            return;
        }

        // The deliver subjects of restored push consumers may already have subscribers.
        if let Response::Restored(_) = response {
            self.check_all_interest(account, cx);
        }

        let api = cause.and_then(|cause| cause.api).unwrap_or(Api::Bare);
        for (headers, payload) in encode::respond(&self.identity(), api, response) {
            self.publish(account, to, None, &headers, &payload, cx);
        }
    }

    pub(super) fn send_status(
        &mut self,
        account: AccountId,
        inbox: &str,
        status: &PullStatus,
        cause: Option<&Cause<'_>>,
    ) {
        if *status == PullStatus::NoResponders {
            if let Some(cause) = cause {
                self.report_no_responders(account, cause.from, cause.publish);
            }
            return;
        }
        let headers = encode::status(status.code(), &status.description(), &status.headers());
        let reply = status.reply().map(str::as_bytes);
        let message = HostMessage { subject: inbox.as_bytes(), reply, headers: &headers, payload: &EMPTY };
        self.send(account, message.subject, message);
    }

    /// Responds to a direct get that cannot be decoded, if the stream allows direct gets.
    pub(super) fn refuse_direct_get(
        &mut self,
        account: AccountId,
        from: Option<ConnectionId>,
        publish: &Publish,
        stream: &str,
    ) {
        let info = self.accounts[account].engine.as_ref().and_then(|engine| engine.stream(stream));
        if info.is_none_or(|info| !info.config.allow_direct) {
            return self.report_no_responders(account, from, publish);
        }
        let Some(reply) = &publish.reply else { return };
        let (headers, payload) = encode::direct_status(DirectStatus::MalformedRequest);
        let message = HostMessage { subject: reply, reply: None, headers: &headers, payload: &payload };
        self.send(account, message.subject, message);
    }

    /// Responds to an API request in an account that has no JetStream.
    pub(super) fn refuse_other_account(&mut self, account: &str, publish: &Publish) {
        let Call::Api { api, .. } = call::read(self.domain.as_deref(), publish) else { return };
        let Some(reply) = &publish.reply else { return };
        let description = "JetStream not enabled for account".to_owned();
        let error = ApiError { code: 503, err_code: 10_039, description };
        for (headers, payload) in encode::respond(&self.identity(), api, Response::Failed(error)) {
            let message = HostMessage { subject: reply, reply: None, headers: &headers, payload: &payload };
            self.server.send_in(account, reply, message, &mut self.responses);
            self.server.share(Passage::new(account, reply, message, None), &mut NoHost, &mut self.responses);
        }
    }

    fn identity(&self) -> ServerIdentity {
        let info = self.server.info();
        ServerIdentity { name: self.name.clone(), domain: self.domain.clone(), version: info.version.clone() }
    }

    /// Responds to a message on its reply subject only: no stream captures this response.
    pub(super) fn respond(&mut self, account: AccountId, publish: &Publish, api: Api, response: Response) {
        let Some(reply) = &publish.reply else { return };
        for (headers, payload) in encode::respond(&self.identity(), api, response) {
            let message = HostMessage { subject: reply, reply: None, headers: &headers, payload: &payload };
            self.send(account, message.subject, message);
        }
    }
}
