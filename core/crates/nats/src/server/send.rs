//! Sends the output of JetStream to subscriptions, and to the streams that capture it.

use super::call::{self, Api, Call};
use super::encode::ServerIdentity;
use super::{Captured, Cause, EMPTY, Input, NatsServer, Output, encode};
use crate::jetstream::api::ApiError;
use crate::jetstream::{self, Answer, DirectStatus, PullStatus};
use crate::nats::host::HostMessage;
use crate::nats::{ConnectionId, Publish};
use bytes::Bytes;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::wire::headers::Headers;

impl NatsServer {
    pub(super) fn send_output(
        &mut self,
        output: jetstream::Output,
        cause: Option<&Cause<'_>>,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        match output {
            jetstream::Output::Reply { to, answer } => self.send_answer(&to, answer, cause, cx),
            jetstream::Output::Deliver(delivery) => self.send_delivery(*delivery, cx),
            jetstream::Output::Chunk { to, reply, payload } => {
                self.publish(&to, reply.as_deref(), &EMPTY, &payload, cx);
            }
            jetstream::Output::SnapshotEnded { to, end } => {
                let headers = end
                    .status()
                    .map(|(code, description)| encode::status(code, description, &Headers::default()));
                self.publish(&to, None, headers.as_ref().unwrap_or(&EMPTY), &EMPTY, cx);
            }
            jetstream::Output::Status { inbox, status } => {
                self.send_status(&inbox, &status, cause);
                self.served_inboxes.push(inbox);
            }
            jetstream::Output::Republish { subject, headers, payload } => {
                self.publish(&subject, None, headers.as_bytes(), &payload, cx);
            }
            jetstream::Output::Advise { subject, body } => {
                let payload = encode::json(&body);
                self.publish(&subject, None, &EMPTY, &payload, cx);
            }
        }
    }

    /// Sends a consumer's message to its inbox. Tells JetStream if the inbox has no receiver.
    fn send_delivery(&mut self, delivery: jetstream::Delivery, cx: &mut Cx<'_, Input, Output>) {
        let ack = delivery.ack.to_string();
        let message = HostMessage {
            subject: delivery.subject.as_bytes(),
            reply: Some(ack.as_bytes()),
            headers: delivery.headers.as_bytes(),
            payload: &delivery.payload,
        };
        let inbox = delivery.inbox;

        let has_subscriber = self.server.send_to(inbox.as_bytes(), message, &mut self.answers);
        if has_subscriber || self.captures(&inbox) {
            self.capture(&inbox, Some(&ack), message.headers, message.payload, cx);
            self.served_inboxes.push(inbox);
        } else {
            cx.then(Input::Engine(Box::new(jetstream::Input::InboxInterestLost { inbox })));
        }
    }

    /// Publishes a message of the broker itself, to all subscriptions and to the stream that captures its subject.
    fn publish(
        &mut self,
        subject: &str,
        reply: Option<&str>,
        headers: &Bytes,
        payload: &Bytes,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let reply_bytes = reply.map(str::as_bytes);
        let message = HostMessage { subject: subject.as_bytes(), reply: reply_bytes, headers, payload };
        self.server.send(message, &mut self.answers);
        self.capture(subject, reply, headers, payload, cx);
    }

    pub(super) fn captures(&self, subject: &str) -> bool {
        self.engine.as_ref().is_some_and(|engine| engine.captures(subject))
    }

    /// If a stream captures the subject, passes a message of the broker itself to JetStream, in a step of its own.
    fn capture(
        &self,
        subject: &str,
        reply: Option<&str>,
        headers: &Bytes,
        payload: &Bytes,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        if self.captures(subject) {
            let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
            let publish = Publish {
                subject: bytes(subject),
                reply: reply.map(bytes),
                headers: headers.clone(),
                payload: payload.clone(),
            };
            cx.then(Input::Captured(Captured { from: None, publish }));
        }
    }

    /// Encodes an answer and publishes it to the subject `to`. `cause` is the client request that led to it, if any.
    fn send_answer(
        &mut self,
        to: &str,
        answer: Answer,
        cause: Option<&Cause<'_>>,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        if let Answer::NoResponders { .. } = answer {
            if let Some(cause) = cause {
                self.report_no_responders(cause.from, cause.publish);
            }
            return;
        }

        // The deliver subjects of restored push consumers may already have subscribers.
        if let Answer::Restored(_) = answer {
            self.check_all_interest(cx);
        }

        let api = cause.and_then(|cause| cause.api).unwrap_or(Api::Bare);
        for (headers, payload) in encode::answer(&self.identity(), api, answer) {
            self.publish(to, None, &headers, &payload, cx);
        }
    }

    pub(super) fn send_status(&mut self, inbox: &str, status: &PullStatus, cause: Option<&Cause<'_>>) {
        if *status == PullStatus::NoResponders {
            if let Some(cause) = cause {
                self.report_no_responders(cause.from, cause.publish);
            }
            return;
        }
        let headers = encode::status(status.code(), &status.description(), &status.headers());
        let reply = status.reply().map(str::as_bytes);
        let message = HostMessage { subject: inbox.as_bytes(), reply, headers: &headers, payload: &EMPTY };
        self.server.send(message, &mut self.answers);
    }

    /// Responds to a direct get that cannot be decoded, if the stream allows direct gets.
    pub(super) fn refuse_direct_get(&mut self, from: Option<ConnectionId>, publish: &Publish, stream: &str) {
        let info = self.engine.as_ref().and_then(|engine| engine.stream(stream));
        if info.is_none_or(|info| !info.config.allow_direct) {
            return self.report_no_responders(from, publish);
        }
        let Some(reply) = &publish.reply else { return };
        let (headers, payload) = encode::direct_status(DirectStatus::MalformedRequest);
        let message = HostMessage { subject: reply, reply: None, headers: &headers, payload: &payload };
        self.server.send(message, &mut self.answers);
    }

    /// Responds with the error of an invalid request.
    pub(super) fn refuse(&mut self, cause: &Cause<'_>, api: Api, error: ApiError) {
        self.answer(cause.publish, api, Answer::Failed(error));
    }

    /// Tells a client of another account that its account has no JetStream.
    pub(super) fn refuse_other_account(&mut self, from: ConnectionId, publish: &Publish) {
        let Call::Api { api, .. } = call::read(self.domain.as_deref(), publish) else { return };
        let Some(reply) = &publish.reply else { return };
        let description = "JetStream not enabled for account".to_owned();
        let error = ApiError { code: 503, err_code: 10_039, description };
        for (headers, payload) in encode::answer(&self.identity(), api, Answer::Failed(error)) {
            let message = HostMessage { subject: reply, reply: None, headers: &headers, payload: &payload };
            self.server.answer_to(from, message, &mut self.answers);
        }
    }

    fn identity(&self) -> ServerIdentity {
        let info = self.server.info();
        ServerIdentity { name: self.name.clone(), domain: self.domain.clone(), version: info.version.clone() }
    }

    /// Responds to a message on its reply subject only: no stream captures this response.
    pub(super) fn answer(&mut self, publish: &Publish, api: Api, answer: Answer) {
        let Some(reply) = &publish.reply else { return };
        for (headers, payload) in encode::answer(&self.identity(), api, answer) {
            let message = HostMessage { subject: reply, reply: None, headers: &headers, payload: &payload };
            self.server.send(message, &mut self.answers);
        }
    }
}
