//! Classifies what clients publish for JetStream, by its subject.
//!
//! ```text
//!  $JS.API.…            an API request             (also $JS.<domain>.API.…)
//!  $JS.ACK.…            an acknowledgement of a delivery
//!  $JS.FC.…             a response to a flow control request
//!  $JS.SNAPSHOT.…       an ack of a snapshot chunk, or a chunk of an archive to restore
//!  other subjects       a message for the stream that captures the subject
//! ```

use super::decode;
use crate::jetstream::api::ApiError;
use crate::jetstream::{self, AckKind, AckSubject, Request};
use crate::nats::Publish;
use cloudlysis_machine::wire::header_block::HeaderBlock;

/// The kind of an API request, as far as the response depends on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Api {
    AccountInfo,
    StreamCreate,
    StreamUpdate,
    StreamInfo,
    StreamDelete,
    StreamPurge,
    StreamNames,
    StreamList,
    StreamSnapshot,
    StreamRestore,
    StreamStepdown,
    StreamPeerRemove,
    MessageGet,
    MessageDelete,
    ConsumerCreate,
    ConsumerInfo,
    ConsumerDelete,
    ConsumerPause,
    ConsumerReset,
    ConsumerUnpin,
    ConsumerStepDown,
    ConsumerNames,
    ConsumerList,
    /// A pull request or a direct get: the response has no envelope.
    Bare,
}

/// The meaning of a message for JetStream.
pub(super) enum Call {
    /// A message for a stream, or an ack.
    Engine(jetstream::Input),
    /// An API request, or the error if it is invalid.
    Api { api: Api, request: Result<jetstream::Input, ApiError> },
    /// A direct get with an invalid body.
    Malformed { stream: String },
    /// A request that gets no response.
    Ignored,
}

const API: &str = "$JS.API.";
const ACK: &str = "$JS.ACK.";
const FLOW_CONTROL: &str = "$JS.FC.";
const SNAPSHOT: &str = "$JS.SNAPSHOT.";

/// Returns the part of an API subject after its prefix.
pub(super) fn api_of<'s>(domain: Option<&str>, subject: &'s str) -> Option<&'s str> {
    subject.strip_prefix(API).or_else(|| {
        let api = subject.strip_prefix("$JS.")?.strip_prefix(domain?)?;
        api.strip_prefix(".API.")
    })
}

/// The deliver subject and queue group of the push consumer or snapshot that a request is about to create or change.
pub(super) fn deliver_subject(input: &jetstream::Input) -> Option<(String, Option<String>)> {
    let jetstream::Input::Requested { request, .. } = input else { return None };
    if let Request::StreamSnapshot { asked, .. } = request {
        return Some((asked.deliver_subject.clone(), None));
    }
    let Request::ConsumerCreate { config, .. } = request else { return None };
    let group = config.deliver_group.clone().filter(|group| !group.is_empty());
    config.deliver_subject.clone().map(|subject| (subject, group))
}

/// Returns whether a message on this subject is for JetStream itself, and not for a stream.
pub(super) fn is_call(domain: Option<&str>, subject: &str) -> bool {
    subject.starts_with("$JS.")
        && (subject.starts_with(ACK)
            || subject.starts_with(FLOW_CONTROL)
            || archive_of(subject).is_some()
            || api_of(domain, subject).is_some())
}

/// Returns whether a message is an API request whose response has an envelope.
pub(super) fn is_request(domain: Option<&str>, publish: &Publish) -> bool {
    let is_api = std::str::from_utf8(&publish.subject).is_ok_and(|subject| api_of(domain, subject).is_some());
    let is_bare = || matches!(read(domain, publish), Call::Api { api: Api::Bare, .. });
    is_api && publish.reply.is_some() && !is_bare()
}

/// For the subject of a snapshot ack or of a restore chunk: whether it is an ack, and the ID of the snapshot or restore.
fn archive_of(subject: &str) -> Option<(bool, &str)> {
    let tokens: Vec<&str> = subject.strip_prefix(SNAPSHOT)?.splitn(5, '.').collect();
    match tokens[..] {
        ["ACK", _, id, _, _] => Some((true, id)),
        ["RESTORE", _, id] => Some((false, id)),
        _ => None,
    }
}

/// The last delivery that a client names in its response to a flow control request.
fn last_delivery(publish: &Publish) -> Option<jetstream::api::SequencePair> {
    let headers = HeaderBlock::from_wire(publish.headers.clone());
    let number = |name| headers.text(name)?.parse::<u64>().ok();
    let stream_seq = number("Nats-Last-Stream")?;
    Some(jetstream::api::SequencePair { consumer_seq: number("Nats-Last-Consumer").unwrap_or(0), stream_seq })
}

/// Parses a message for JetStream.
pub(super) fn read(domain: Option<&str>, publish: &Publish) -> Call {
    // Subjects that are not valid UTF-8 are ignored.
    let Ok(subject) = std::str::from_utf8(&publish.subject) else { return Call::Ignored };
    let reply = publish.reply.as_deref().map(|reply| String::from_utf8_lossy(reply).into_owned());

    if subject.starts_with("$JS.") {
        if let Some(call) = api_of(domain, subject) {
            return decode::decode(call, reply, publish);
        }
        if let Some(delivery) = AckSubject::parse(subject) {
            let kind = AckKind::parse(&publish.payload);
            return Call::Engine(jetstream::Input::Acked { delivery, kind, reply });
        }
        if let Some((is_ack, id)) = archive_of(subject) {
            let id = id.to_owned();
            return Call::Engine(if is_ack {
                jetstream::Input::SnapshotAcked { snapshot: id, reply }
            } else {
                let payload = publish.payload.clone();
                jetstream::Input::RestoreChunk { restore: id, reply, payload }
            });
        }
        if let Some(rest) = subject.strip_prefix(FLOW_CONTROL) {
            let mut tokens = rest.split('.').map(str::to_owned);
            let (Some(stream), Some(consumer), Some(token)) = (tokens.next(), tokens.next(), tokens.next())
            else {
                return Call::Ignored;
            };
            let last = last_delivery(publish);
            return Call::Engine(jetstream::Input::FlowControlled { stream, consumer, token, last });
        }
    }

    Call::Engine(jetstream::Input::Published(jetstream::Publish {
        subject: subject.to_owned(),
        reply,
        headers: HeaderBlock::from_wire(publish.headers.clone()),
        payload: publish.payload.clone(),
    }))
}
