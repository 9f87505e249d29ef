//! Decodes the requests of the JetStream API from subject and JSON.
//!
//! Bodies are decoded as in the original server. Unknown fields are errors, so that a misspelt field does not silently
//! become a default. `null` has the same meaning as an absent field. If a request must not have a body, any body is
//! refused.

use super::call::{Api, Call};
use crate::jetstream::api::{ApiError, MessageGet, StreamConfig, err_code};
use crate::jetstream::{self, MessageBy, Request};
use crate::nats::Publish;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::header_block::HeaderBlock;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

mod archives;
mod consumers;

fn error(code: u16, err_code: u32, description: impl Into<String>) -> ApiError {
    ApiError { code, err_code, description: description.into() }
}

fn invalid_json(reason: impl std::fmt::Display) -> ApiError {
    error(400, err_code::INVALID_JSON, format!("invalid JSON: {reason}"))
}

/// The response of a single server to all requests that need a cluster.
fn not_clustered() -> ApiError {
    error(503, 10_010, "JetStream clustering support required")
}

/// Decodes a request with the subject `$JS.API.<call>`.
pub(super) fn decode(call: &str, reply: Option<String>, publish: &Publish) -> Call {
    let body = &publish.payload[..];
    let tokens: Vec<&str> = call.split('.').collect();
    let api_call = |api, request: Result<Request, ApiError>| {
        let reply = reply.clone().unwrap_or_default();
        let request = check_api_level(publish)
            .and(request)
            .map(|request| jetstream::Input::Requested { reply, request });
        Call::Api { api, request }
    };

    match tokens[..] {
        ["INFO"] => api_call(Api::AccountInfo, no_body(body).map(|()| Request::AccountInfo)),
        ["STREAM", "CREATE", stream] => api_call(
            Api::StreamCreate,
            stream_config(Api::StreamCreate, stream, body)
                .map(|(config, pedantic)| Request::StreamCreate { config: Box::new(config), pedantic }),
        ),
        ["STREAM", "UPDATE", stream] => api_call(
            Api::StreamUpdate,
            stream_config(Api::StreamUpdate, stream, body)
                .map(|(config, pedantic)| Request::StreamUpdate { config: Box::new(config), pedantic }),
        ),
        ["STREAM", "INFO", stream] => api_call(Api::StreamInfo, stream_info(stream, body)),
        ["STREAM", "DELETE", stream] => api_call(
            Api::StreamDelete,
            no_body(body).map(|()| Request::StreamDelete { stream: stream.into() }),
        ),
        ["STREAM", "PURGE", stream] => api_call(Api::StreamPurge, stream_purge(stream, body)),
        ["STREAM", "NAMES"] => api_call(Api::StreamNames, stream_names(body)),
        ["STREAM", "LIST"] => api_call(Api::StreamList, stream_list(body)),
        ["STREAM", "SNAPSHOT", stream] => api_call(Api::StreamSnapshot, archives::snapshot(stream, body)),
        ["STREAM", "RESTORE", stream] => api_call(Api::StreamRestore, archives::restore(stream, body)),
        ["STREAM", "LEADER", "STEPDOWN", _] => api_call(Api::StreamStepdown, Err(not_clustered())),
        ["STREAM", "PEER", "REMOVE", _] => api_call(Api::StreamPeerRemove, Err(not_clustered())),
        ["STREAM", "MSG", "GET", stream] => api_call(Api::MessageGet, message_get(stream, body)),
        ["STREAM", "MSG", "DELETE", stream] => api_call(Api::MessageDelete, message_delete(stream, body)),
        ["DIRECT", "GET", stream] => direct_get(stream, body, reply),
        ["DIRECT", "GET", stream, ..] => {
            let get = MessageGet { last_by_subj: tokens[3..].join("."), ..MessageGet::default() };
            api_call(Api::Bare, Ok(Request::DirectGet { stream: stream.into(), get: Box::new(get) }))
        }
        ["CONSUMER", "MSG", "NEXT", stream, consumer] => consumers::pull(stream, consumer, reply, body),
        ["CONSUMER", ref rest @ ..] => {
            consumers::decode(rest, body).map_or(Call::Ignored, |(api, request)| api_call(api, request))
        }
        _ => Call::Ignored,
    }
}

/// A client names a level if an older server would ignore a part of its request.
fn check_api_level(publish: &Publish) -> Result<(), ApiError> {
    let headers = HeaderBlock::from_wire(publish.headers.clone());
    let is_supported =
        |level: &str| level.parse().is_ok_and(|level: i64| level <= jetstream::API_LEVEL.into());

    if headers.text("Nats-Required-Api-Level").is_none_or(is_supported) {
        Ok(())
    } else {
        Err(error(412, 10_185, "JetStream minimum api level required"))
    }
}

/// Removes all `null` values, because they have the same meaning as absent ones.
fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let present = fields.into_iter().filter(|(_, value)| !value.is_null());
            Value::Object(present.map(|(name, value)| (name, without_nulls(value))).collect_tree())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(without_nulls).collect()),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value,
    }
}

fn value(body: &[u8]) -> Result<Value, ApiError> {
    let value = serde_json::from_slice(body).map_err(|error| {
        if body.is_empty() { invalid_json("unexpected end of JSON input") } else { invalid_json(error) }
    });
    Ok(without_nulls(value?))
}

/// Converts a value; an unknown field is an error.
fn typed<T: DeserializeOwned>(value: Value) -> Result<T, ApiError> {
    // A `null` at the root has the same meaning as an empty object. Without this check, serde would also accept an
    // array for a struct.
    let value = if value.is_null() { Value::Object(serde_json::Map::new()) } else { value };
    if !value.is_object() {
        return Err(not_an_object());
    }
    let mut unknown = None;
    let result = serde_ignored::deserialize(value, |path| {
        unknown.get_or_insert_with(|| path.to_string());
    });
    if let Some(path) = unknown {
        let field = path.rsplit('.').next().unwrap_or_default();
        return Err(invalid_json(format!("json: unknown field {field:?}")));
    }
    result.map_err(invalid_json)
}

fn strict<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    typed(value(body)?)
}

/// Decodes a body that may be absent.
fn optional<T: DeserializeOwned + Default>(body: &[u8]) -> Result<T, ApiError> {
    let body = body.trim_ascii();
    if body.is_empty() || body == b"null" { Ok(T::default()) } else { strict(body) }
}

fn negative_replicas() -> ApiError {
    error(400, 10_133, "replicas count cannot be negative")
}

fn not_an_object() -> ApiError {
    invalid_json("json: cannot unmarshal a value that is not an object")
}

/// Refuses a body. As on the original server, empty JSON values count as no body.
fn no_body(body: &[u8]) -> Result<(), ApiError> {
    if matches!(body.trim_ascii(), b"" | b"{}" | b"[]" | b"null") {
        Ok(())
    } else {
        Err(error(400, 10_038, "expected an empty request payload"))
    }
}

/// The configuration of a stream, and whether the request is pedantic: then invalid values are refused, not corrected.
fn stream_config(api: Api, stream: &str, body: &[u8]) -> Result<(StreamConfig, bool), ApiError> {
    let mut fields = value(body)?;
    let pedantic = fields.as_object_mut().and_then(|fields| fields.remove("pedantic"));

    // Negative replicas are reported after all JSON errors and after errors in the name. For an update, they are
    // reported before errors in the name.
    let has_negative_replicas = fields["num_replicas"].as_i64().is_some_and(|replicas| replicas < 0);
    if has_negative_replicas && let Some(fields) = fields.as_object_mut() {
        fields.remove("num_replicas");
    }
    let config: StreamConfig = typed(fields)?;

    if api == Api::StreamUpdate && config.name.is_empty() {
        let description = r"stream name is required and can not contain '.', '*', '>', '\', '/'";
        return Err(error(500, 10_052, description));
    }
    let is_reported_first = api == Api::StreamUpdate && has_negative_replicas;
    if config.name != stream && !is_reported_first {
        return Err(error(400, 10_056, "stream name in subject does not match request"));
    }
    // The server reports first that a new stream must not be sealed.
    if has_negative_replicas && !(api == Api::StreamCreate && config.sealed) {
        return Err(negative_replicas());
    }
    Ok((config, pedantic == Some(Value::Bool(true))))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StreamInfoBody {
    deleted_details: bool,
    subjects_filter: Option<String>,
    offset: u64,
}

fn stream_info(stream: &str, body: &[u8]) -> Result<Request, ApiError> {
    let StreamInfoBody { deleted_details, subjects_filter, offset } = optional(body)?;
    let subjects_filter = subjects_filter.filter(|filter| !filter.is_empty());
    Ok(Request::StreamInfo { stream: stream.into(), subjects_filter, offset, deleted_details })
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PurgeBody {
    filter: Option<String>,
    seq: Option<u64>,
    keep: Option<u64>,
}

fn stream_purge(stream: &str, body: &[u8]) -> Result<Request, ApiError> {
    let PurgeBody { filter, seq, keep } = optional(body)?;
    let is_set = |number: &u64| *number > 0;
    // This is checked before the stream is looked up.
    if seq.is_some_and(|seq| seq > 0) && keep.is_some_and(|keep| keep > 0) {
        return Err(error(400, 10_003, "bad request"));
    }
    Ok(Request::StreamPurge {
        stream: stream.into(),
        filter: filter.filter(|filter| !filter.is_empty()),
        seq: seq.filter(is_set),
        keep: keep.filter(is_set),
    })
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PageBody {
    offset: u64,
    subject: Option<String>,
}

fn stream_names(body: &[u8]) -> Result<Request, ApiError> {
    let PageBody { offset, subject } = optional(body)?;
    Ok(Request::StreamNames { subject: subject.filter(|subject| !subject.is_empty()), offset })
}

fn stream_list(body: &[u8]) -> Result<Request, ApiError> {
    let PageBody { offset, subject } = optional(body)?;
    Ok(Request::StreamList { subject: subject.filter(|subject| !subject.is_empty()), offset })
}

fn message_get(stream: &str, body: &[u8]) -> Result<Request, ApiError> {
    let get: MessageGet = strict(body)?;
    let by = match (get.seq, get.last_by_subj, get.next_by_subj) {
        (0, subject, next) if !subject.is_empty() && next.is_empty() => MessageBy::LastBySubject(subject),
        (seq, last, subject) if last.is_empty() && !subject.is_empty() => {
            MessageBy::NextBySubject { subject, seq }
        }
        (seq, last, next) if seq > 0 && last.is_empty() && next.is_empty() => MessageBy::Seq(seq),
        (_, _, _) => return Err(error(400, 10_003, "bad request")),
    };
    Ok(Request::MessageGet { stream: stream.into(), by })
}

/// Decodes a direct get as far as possible; JetStream reports the other errors.
fn direct_get(stream: &str, body: &[u8], reply: Option<String>) -> Call {
    let reply = reply.unwrap_or_default();
    let stream = stream.to_owned();
    match optional(body) {
        Ok(get) => {
            let request = Request::DirectGet { stream, get: Box::new(get) };
            Call::Api { api: Api::Bare, request: Ok(jetstream::Input::Requested { reply, request }) }
        }
        Err(_) => Call::Malformed { stream },
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct MessageDeleteBody {
    seq: u64,
    /// Whether to keep the deleted bytes on disk. It has no effect: this server always removes them, some time later.
    no_erase: bool,
}

fn message_delete(stream: &str, body: &[u8]) -> Result<Request, ApiError> {
    let MessageDeleteBody { seq, no_erase: _ } = strict(body)?;
    Ok(Request::MessageDelete { stream: stream.into(), seq })
}
