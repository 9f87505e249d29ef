//! Encodes the responses of JetStream: as JSON in an envelope, as an unchanged message, or as a status.
//!
//! The fields have the same order as in the original server.

use super::EMPTY;
use super::call::Api;
use crate::jetstream::api::{ApiError, ConsumerConfig, Page, Paging, StreamConfig, ZERO_TIME};
use crate::jetstream::{API_LEVEL, DirectStatus, Response, StoredMessage};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::headers::Headers;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Serializes plain data as JSON.
pub(super) fn json<T: Serialize>(data: &T) -> Bytes {
    serde_json::to_vec(data).expect("plain data with string keys is JSON").into()
}

/// A header block with a status line.
pub(super) fn status(code: u16, description: &str, headers: &Headers) -> Bytes {
    let mut block = format!("NATS/1.0 {code}");
    if !description.is_empty() {
        write!(block, " {description}").expect("writing to a string");
    }
    block.push_str("\r\n");
    for (name, value) in headers.iter() {
        write!(block, "{name}: {value}\r\n").expect("writing to a string");
    }
    block.push_str("\r\n");
    block.into()
}

impl Api {
    /// The schema name of the response, between `io.nats.jetstream.api.v1.` and `_response`.
    const fn schema(self) -> &'static str {
        match self {
            Self::AccountInfo => "account_info",
            Self::StreamCreate => "stream_create",
            Self::StreamUpdate => "stream_update",
            Self::StreamInfo => "stream_info",
            Self::StreamDelete => "stream_delete",
            Self::StreamPurge => "stream_purge",
            Self::StreamNames => "stream_names",
            Self::StreamList => "stream_list",
            Self::StreamSnapshot => "stream_snapshot",
            Self::StreamRestore => "stream_restore",
            Self::StreamStepdown => "stream_leader_stepdown",
            Self::StreamPeerRemove => "stream_remove_peer",
            Self::MessageGet => "stream_msg_get",
            Self::MessageDelete => "stream_msg_delete",
            Self::ConsumerCreate => "consumer_create",
            Self::ConsumerInfo => "consumer_info",
            Self::ConsumerDelete => "consumer_delete",
            Self::ConsumerPause => "consumer_pause",
            Self::ConsumerReset => "consumer_reset",
            Self::ConsumerUnpin => "consumer_unpin",
            Self::ConsumerStepDown => "consumer_leader_stepdown",
            Self::ConsumerNames => "consumer_names",
            Self::ConsumerList => "consumer_list",
            Self::Bare => "",
        }
    }
}

/// The data of this server that responses contain.
#[derive(Clone, Debug)]
pub(super) struct ServerIdentity {
    /// The name of the server, which is the leader of every stream.
    pub(super) name: String,
    /// The JetStream domain.
    pub(super) domain: Option<String>,
    /// The version of `nats-server` with the same features.
    pub(super) version: String,
}

impl ServerIdentity {
    /// Adds the metadata that the original server adds to every configuration.
    fn add_metadata(&self, metadata: &mut BTreeMap<String, String>, level: u8) {
        metadata.insert("_nats.ver".into(), self.version.clone());
        metadata.insert("_nats.level".into(), API_LEVEL.to_string());
        metadata.insert("_nats.req.level".into(), level.to_string());
    }

    fn add_stream_metadata(&self, config: &mut StreamConfig) {
        let level = config.api_level();
        self.add_metadata(&mut config.metadata, level);
    }

    fn add_consumer_metadata(&self, config: &mut ConsumerConfig) {
        let level = config.api_level();
        self.add_metadata(&mut config.metadata, level);
    }
}

#[derive(Serialize)]
struct Envelope<T> {
    #[serde(rename = "type")]
    schema: String,
    #[serde(flatten)]
    body: T,
}

fn envelope<T: Serialize>(api: Api, body: T) -> (Bytes, Bytes) {
    let schema = format!("io.nats.jetstream.api.v1.{}_response", api.schema());
    (EMPTY.clone(), json(&Envelope { schema, body }))
}

/// The ack of a published message. It is written without serde, because every message gets one.
fn published(stream: &str, domain: Option<&str>, seq: u64, duplicate: bool, val: Option<&str>) -> Bytes {
    let mut ack = String::with_capacity(64);
    let duplicate_field = if duplicate { ",\"duplicate\": true" } else { "" };
    // Stream names need no escapes, and the other values are numbers.
    write!(ack, "{{\"stream\":\"{stream}\"").expect("writing to a string");
    if let Some(domain) = domain {
        write!(ack, ",\"domain\":{}", json!(domain)).expect("writing to a string");
    }
    write!(ack, ",\"seq\":{seq}{duplicate_field}").expect("writing to a string");
    if let Some(val) = val {
        write!(ack, ",\"val\":\"{val}\"").expect("writing to a string");
    }
    ack.push('}');
    ack.into()
}

fn stored(message: &StoredMessage) -> Value {
    let mut fields = Map::new();
    fields.insert("subject".into(), json!(&*message.subject));
    fields.insert("seq".into(), json!(message.seq));
    if !message.headers.is_empty() {
        fields.insert("hdrs".into(), json!(BASE64.encode(message.headers.as_bytes())));
    }
    if !message.payload.is_empty() {
        fields.insert("data".into(), json!(BASE64.encode(&message.payload)));
    }
    fields.insert("time".into(), json!(message.stored_at.rfc3339()));
    Value::Object(fields)
}

/// Encodes a response as messages, each with a header block and a payload.
pub(super) fn respond(identity: &ServerIdentity, api: Api, response: Response) -> Vec<(Bytes, Bytes)> {
    let message = match response {
        Response::Published { stream, seq, duplicate, val } => {
            (EMPTY.clone(), published(&stream, identity.domain.as_deref(), seq, duplicate, val.as_deref()))
        }
        Response::BatchMessageStaged => (EMPTY.clone(), EMPTY.clone()),
        Response::BatchPublished { stream, seq, batch, count } => {
            (EMPTY.clone(), json(&BatchAck { stream, seq, batch, count }))
        }
        Response::NotPublished { stream, error } => {
            (EMPTY.clone(), json(&NotPublished { error, stream, seq: 0 }))
        }
        Response::Failed(error) => failed(api, &error),
        Response::Stream(mut info) => {
            identity.add_stream_metadata(&mut info.config);
            let did_create = (api == Api::StreamCreate).then_some(true);
            envelope(api, StreamCreated { info, did_create })
        }
        Response::StreamDescribed { mut info, subjects } => {
            identity.add_stream_metadata(&mut info.config);
            envelope(api, StreamDescribed { subjects, info, cluster: json!({ "leader": identity.name }) })
        }
        Response::SnapshotBegun { config, state } => envelope(api, SnapshotBegun { config, state }),
        Response::RestoreBegun { deliver_subject } => {
            envelope(api, json!({ "deliver_subject": deliver_subject }))
        }
        // This is the response to the last chunk, not to the restore request.
        Response::Restored(Ok(mut info)) => {
            identity.add_stream_metadata(&mut info.config);
            envelope(Api::StreamCreate, info)
        }
        Response::Restored(Err(error)) => failed(Api::StreamCreate, &error),
        Response::Account(info) => envelope(api, Account { info, domain: identity.domain.as_deref() }),
        Response::Streams(mut page) => {
            page.items.iter_mut().for_each(|info| identity.add_stream_metadata(&mut info.config));
            paged(api, "streams", &page)
        }
        Response::StreamNames(page) => paged(api, "streams", &page),
        Response::Consumers(mut page) => {
            page.items.iter_mut().for_each(|info| identity.add_consumer_metadata(&mut info.config));
            paged(api, "consumers", &page)
        }
        Response::ConsumerNames(page) => paged(api, "consumers", &page),
        Response::StreamDeleted | Response::MessageDeleted | Response::ConsumerDeleted => {
            envelope(api, json!({ "success": true }))
        }
        Response::Purged { messages } => envelope(api, Purged { success: true, purged: messages }),
        Response::Message(message) => envelope(api, json!({ "message": stored(&message) })),
        Response::Direct(direct) => (direct.headers().as_bytes().clone(), direct.message.payload),
        Response::DirectStatus(status) => direct_status(status),
        Response::Consumer(mut info) => {
            identity.add_consumer_metadata(&mut info.config);
            envelope(api, info)
        }
        Response::ConsumerPaused { is_paused, pause_until, pause_remaining_ns } => {
            envelope(api, Paused { paused: is_paused, pause_until: &pause_until, pause_remaining_ns })
        }
        Response::ConsumerReset { mut info, reset_seq } => {
            identity.add_consumer_metadata(&mut info.config);
            envelope(api, ConsumerReset { info, reset_seq })
        }
        Response::ConsumerUnpinned => envelope(api, json!({})),
        Response::AckProcessed => (EMPTY.clone(), EMPTY.clone()),
        Response::NoResponders { .. } => return Vec::new(),
    };
    vec![message]
}

#[derive(Serialize)]
struct BatchAck {
    stream: String,
    seq: u64,
    batch: String,
    count: u64,
}

#[derive(Serialize)]
struct NotPublished {
    error: ApiError,
    stream: String,
    seq: u64,
}

#[derive(Serialize)]
struct StreamCreated<T> {
    #[serde(flatten)]
    info: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    did_create: Option<bool>,
}

#[derive(Serialize)]
struct StreamDescribed<T> {
    #[serde(flatten)]
    subjects: Paging,
    #[serde(flatten)]
    info: T,
    cluster: Value,
}

#[derive(Serialize)]
struct SnapshotBegun<C, S> {
    config: C,
    state: S,
}

#[derive(Serialize)]
struct Account<'s, T> {
    #[serde(flatten)]
    info: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    domain: Option<&'s str>,
}

#[derive(Serialize)]
struct Purged {
    success: bool,
    purged: u64,
}

#[derive(Serialize)]
struct ConsumerReset<T> {
    #[serde(flatten)]
    info: T,
    reset_seq: u64,
}

/// The status that a direct get receives instead of a message, or after the last one.
pub(super) fn direct_status(direct: DirectStatus) -> (Bytes, Bytes) {
    (status(direct.code(), direct.description(), &direct.headers()), EMPTY.clone())
}

fn paged<T: Serialize>(api: Api, name: &str, page: &Page<T>) -> (Bytes, Bytes) {
    #[derive(Serialize)]
    struct Paged<'p, T> {
        #[serde(flatten)]
        paging: Paging,
        #[serde(flatten)]
        items: BTreeMap<&'p str, Option<&'p [T]>>,
    }
    // The original server returns `null` instead of an empty list here.
    let is_null = api == Api::StreamNames && page.items.is_empty();
    let items: BTreeMap<_, _> = [(name, (!is_null).then_some(page.items.as_slice()))].collect_tree();
    envelope(api, Paged { paging: page.paging, items })
}

/// The pause of a consumer, or the default values if there is none.
#[derive(Serialize)]
struct Paused<'p> {
    paused: bool,
    pause_until: &'p str,
    #[serde(rename = "pause_remaining", skip_serializing_if = "is_zero")]
    pause_remaining_ns: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "what serde calls")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// An error, together with the other fields of the response in their default values.
#[derive(Serialize)]
struct Failure<'e, T> {
    error: &'e ApiError,
    #[serde(flatten)]
    rest: T,
}

const NO_PAGE: Paging = Paging { total: 0, offset: 0, limit: 0 };

/// Encodes an error. As on the original server, the response also has the other fields of its type, with empty values.
fn failed(api: Api, error: &ApiError) -> (Bytes, Bytes) {
    #[derive(Serialize)]
    struct NoConsumers {
        #[serde(flatten)]
        paging: Paging,
        consumers: [u8; 0],
    }

    #[derive(Serialize)]
    struct NoStreams {
        #[serde(flatten)]
        paging: Paging,
        streams: Option<()>,
    }

    match api {
        Api::Bare => {
            (status(u16::min(error.code, 999), &error.description, &Headers::default()), EMPTY.clone())
        }
        Api::StreamRestore => envelope(api, Failure { error, rest: json!({ "deliver_subject": "" }) }),
        Api::ConsumerPause => {
            let rest = Paused { paused: false, pause_until: ZERO_TIME, pause_remaining_ns: 0 };
            envelope(api, Failure { error, rest })
        }
        Api::ConsumerReset => envelope(api, Failure { error, rest: json!({ "reset_seq": 0 }) }),
        Api::ConsumerNames | Api::ConsumerList => {
            envelope(api, Failure { error, rest: NoConsumers { paging: NO_PAGE, consumers: [] } })
        }
        Api::StreamInfo => envelope(api, Failure { error, rest: NO_PAGE }),
        Api::StreamNames => {
            envelope(api, Failure { error, rest: NoStreams { paging: NO_PAGE, streams: None } })
        }
        Api::AccountInfo
        | Api::StreamCreate
        | Api::StreamUpdate
        | Api::StreamDelete
        | Api::StreamList
        | Api::StreamSnapshot
        | Api::StreamStepdown
        | Api::StreamPeerRemove
        | Api::MessageGet
        | Api::MessageDelete
        | Api::ConsumerCreate
        | Api::ConsumerInfo
        | Api::ConsumerDelete
        | Api::ConsumerUnpin
        | Api::ConsumerStepDown => envelope(api, Failure { error, rest: json!({}) }),
        Api::StreamPurge => envelope(api, Failure { error, rest: json!({ "purged": 0 }) }),
    }
}
