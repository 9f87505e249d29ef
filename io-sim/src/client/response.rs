//! What the simulated server sends: replies, deliveries and statuses, as facts or as the next request of a sequence.

use super::{
    ConsumerIndex, Conversation, Fact, Next, SimClient, broker_request, created, inspected, parse_token,
};
use cloudlysis_core::aggregate::{StoredEvents, TailReader};
use cloudlysis_core::consumer::requests::{self, Reply};
use cloudlysis_core::consumer::{Delivery, Input as ConsumerInput, MessageFingerprint, PullEnd};
use cloudlysis_core::outbox::Found;
use cloudlysis_core::runner::SubjectRead;
use cloudlysis_core::wire::headers::NATS_MSG_ID;
use cloudlysis_core::wire::jetstream::err_code;
use cloudlysis_core::wire::response::{PublishResponse, publish_outcome};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Outcome, Token};
use cloudlysis_nats_core::jetstream::{self, AckSubject, PullStatus, Response, StoredMessage};
use std::convert::Infallible;

impl SimClient {
    /// The engine sent something to one of our reply subjects.
    pub fn received(&mut self, output: jetstream::Output) -> Next {
        match output {
            jetstream::Output::Reply { to, response } => self.responded(&to, response),
            jetstream::Output::Deliver(delivery) => {
                let Some((index, generation, _)) = self.parse_inbox(&delivery.inbox) else {
                    return Next::Ignored;
                };

                let AckSubject { stream_seq, consumer_seq, stored_at_ns, pending, .. } = delivery.ack;
                Next::Done(Fact::Delivered(
                    index,
                    Delivery {
                        generation,
                        subject: delivery.subject.to_string(),
                        headers: delivery.headers.to_headers(),
                        payload: delivery.payload,
                        stream_seq,
                        stored_at_ns,
                        consumer_seq,
                        pending,
                        ack: delivery.ack.to_string(),
                    },
                ))
            }
            jetstream::Output::Status { inbox, status } => {
                let Some((index, generation, pull)) = self.parse_inbox(&inbox) else { return Next::Ignored };
                Next::Done(Fact::Consumer(index, pull_status(generation, pull, &status)))
            }
            // A node listens to none of these.
            jetstream::Output::Advise { .. }
            | jetstream::Output::Republish { .. }
            | jetstream::Output::Chunk { .. }
            | jetstream::Output::SnapshotEnded { .. } => Next::Ignored,
        }
    }

    /// The consumer, generation and pull an inbox belongs to; whether the generation is still the present one is for the
    /// consumer to judge.
    fn parse_inbox(&self, inbox: &str) -> Option<(ConsumerIndex, Token, Token)> {
        let rest = inbox.strip_prefix(&self.inbox_prefix())?.strip_prefix('g')?;
        let mut parts = rest.split('.');
        let index: ConsumerIndex = parts.next()?.parse().ok()?;
        let generation = parse_token(parts.next()?)?;
        let pull = parse_token(parts.next()?)?;
        Some((index, generation, pull))
    }

    /// Ends the conversation that has this reply subject.
    fn take_conversation(&mut self, reply: &str) -> Option<Conversation> {
        let number = reply.strip_prefix(&self.inbox_prefix())?.strip_prefix('c')?.parse().ok()?;
        self.conversations.remove(&number)
    }

    /// A reply ends its conversation, and may lead to the next request. After a timeout it is ignored.
    fn responded(&mut self, to: &str, response: Response) -> Next {
        let Some(conversation) = self.take_conversation(to) else { return Next::Ignored };

        match conversation {
            Conversation::Publish { publisher, token } => {
                let outcome = publish_outcome(publish_response(response), self.faults);
                Next::Done(Fact::Published(publisher, token, outcome))
            }
            Conversation::Inspect { index, token, mut inspection } => {
                let mut next = inspection.on_reply(reply(response));
                if let requests::Next::Send(requests::Request::ErasedMessages(stream, _)) = next {
                    let losses =
                        (stream == PlatformStream::AggregateEvents).then(|| self.erased_events.clone());
                    next = inspection.on_reply(Reply::ErasedMessages(losses.unwrap_or_default()));
                }

                match next {
                    requests::Next::Send(request) => Next::Ask(
                        self.ask(Conversation::Inspect { index, token, inspection }, broker_request(request)),
                    ),
                    requests::Next::Done(outcome) => Next::Done(inspected(index, token, outcome)),
                }
            }
            Conversation::Create { index, token, mut creation } => match creation.on_reply(reply(response)) {
                requests::Next::Send(request) => Next::Ask(
                    self.ask(Conversation::Create { index, token, creation }, broker_request(request)),
                ),
                requests::Next::Done(outcome) => Next::Done(created(index, token, outcome)),
            },
            Conversation::ReadMessage { token } => Next::Done(Fact::MessageRead(token, found(response))),
            Conversation::ReadSubject(request) => {
                let outcome = if let Response::Message(message) = &response {
                    Outcome::Done(Some((message.seq, message.payload.to_vec())))
                } else if is_error(&response, err_code::NO_MESSAGE_FOUND) {
                    Outcome::Done(None)
                } else {
                    Outcome::Unknown
                };
                Next::Done(Fact::SubjectRead(SubjectRead { request, outcome }))
            }
            Conversation::Load { token, subject, reader } => self.loaded(token, subject, reader, response),
        }
    }

    /// One more message of a tail, or its end.
    fn loaded(&mut self, token: Token, subject: String, mut reader: TailReader, response: Response) -> Next {
        let done = |outcome| Next::Done(Fact::Loaded(token, outcome));
        let message = if is_error(&response, err_code::NO_MESSAGE_FOUND) {
            None
        } else {
            let Response::Message(message) = response else {
                return done(reader.interrupt().map_or(Outcome::Unknown, Outcome::Done));
            };
            let StoredMessage { seq, headers, payload, .. } = *message;
            Some(StoredEvents { seq, headers: headers.to_headers(), payload })
        };

        match reader.on_message(message) {
            Some(tail) => done(Outcome::Done(tail)),
            None => Next::Ask(self.load_next(token, subject, reader)),
        }
    }
}

fn is_error(response: &Response, code: u32) -> bool {
    matches!(response, Response::Failed(error) if error.err_code == code)
}

/// A response of the simulated server, as the request sequences take it.
fn reply(response: Response) -> Reply {
    match response {
        Response::StreamDescribed { info, .. } => Reply::StreamInfo(info),
        Response::Consumer(info) => Reply::ConsumerInfo(info),
        Response::ConsumerNames(page) => {
            let total = usize::try_from(page.paging.total).unwrap_or(usize::MAX);
            Reply::ConsumerNames { names: page.items, total }
        }
        Response::Message(message) => {
            let StoredMessage { subject, headers, payload, stored_at, .. } = *message;
            let fingerprint = MessageFingerprint::of(&subject, &payload, Some(stored_at.as_ms() * 1_000_000));
            Reply::Message(Some((subject.to_string(), fingerprint.identified(headers.text(NATS_MSG_ID)))))
        }
        Response::ConsumerDeleted => Reply::Deleted,
        Response::Failed(error) if error.err_code == err_code::NO_MESSAGE_FOUND => Reply::Message(None),
        Response::Failed(error) => Reply::Error(error),
        // The request sequences never get these answers.
        Response::Published { .. }
        | Response::BatchMessageStaged
        | Response::BatchPublished { .. }
        | Response::NotPublished { .. }
        | Response::Account(_)
        | Response::Stream(_)
        | Response::Streams(_)
        | Response::StreamNames(_)
        | Response::StreamDeleted
        | Response::Purged { .. }
        | Response::SnapshotBegun { .. }
        | Response::RestoreBegun { .. }
        | Response::Restored(_)
        | Response::Direct(_)
        | Response::DirectStatus(_)
        | Response::MessageDeleted
        | Response::Consumers(_)
        | Response::ConsumerPaused { .. }
        | Response::ConsumerReset { .. }
        | Response::ConsumerUnpinned
        | Response::AckProcessed
        | Response::NoResponders { .. } => Reply::NoReply,
    }
}

/// The outcome of reading a single message.
fn found(response: Response) -> Outcome<Found, Infallible> {
    if is_error(&response, err_code::NO_MESSAGE_FOUND) {
        return Outcome::Done(Found::Nothing);
    }
    let Response::Message(message) = response else { return Outcome::Unknown };
    let msg_id = message.headers.text(NATS_MSG_ID).map(str::to_owned);
    Outcome::Done(Found::Message { seq: message.seq, msg_id })
}

/// What the client library would have made of a response to a publish.
fn publish_response(response: Response) -> PublishResponse {
    if let Response::Published { seq, duplicate, .. } = response {
        return PublishResponse::Acked { seq, duplicate };
    }
    if let Response::NotPublished { error, .. } | Response::Failed(error) = response {
        return PublishResponse::Error { err_code: error.err_code, description: error.description };
    }
    if matches!(response, Response::NoResponders { .. }) {
        return PublishResponse::NoResponders;
    }
    // Any other response proves nothing about the publish, like a timeout.
    PublishResponse::TimedOut
}

/// The input of the consumer for a status of a pull. Every status but a heartbeat ends the pull.
fn pull_status(generation: Token, pull: Token, status: &PullStatus) -> ConsumerInput {
    if let PullStatus::IdleHeartbeat { last, .. } = status {
        return ConsumerInput::Heartbeat { generation, last_consumer_seq: last.consumer_seq };
    }
    ConsumerInput::PullEnded {
        generation,
        pull,
        end: PullEnd::of_status(status.code(), &status.description()),
    }
}
