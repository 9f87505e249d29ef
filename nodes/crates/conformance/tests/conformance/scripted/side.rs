//! The interface of both brokers, and the text form in which their responses are compared.

use cloudlysis_core::Wall;
use cloudlysis_core::wire::jetstream::{
    AccountInfo, ApiError, ConsumerInfo, MessageGet, Page, Paging, PriorityGroupState, PullRequest,
    SequenceInfo, StreamInfo, ZERO_TIME,
};
use cloudlysis_nats_core::jetstream::{AckSubject, Publish, Request, Response};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a script waits for an expected message or answer.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// A broker, with the requests and answers of the engine.
pub(crate) trait Broker {
    /// The subscription to the inbox of a pull request, or to another subject.
    type Pull;

    /// Publishes a message; `None` if there is no response.
    async fn publish(&mut self, publish: Publish) -> Option<Response>;

    async fn request(&mut self, request: Request) -> Response;

    /// Sends a direct get. Returns all messages and the final status.
    async fn read_directly(&mut self, stream: &str, get: MessageGet) -> Vec<Response>;

    /// Sends a pull request, and returns when the broker has received it.
    async fn pull(&mut self, stream: &str, consumer: &str, request: PullRequest) -> Self::Pull;

    /// Subscribes to a subject, and returns when the subscription is active.
    async fn listen(&mut self, subject: &str) -> Self::Pull;

    /// Unsubscribes, and returns when the subscription has ended.
    async fn unsubscribe(&mut self, listening: Self::Pull);

    /// Sends an empty message, for example the response to a flow control request.
    async fn confirm(&mut self, subject: &str);

    /// The next message or status on a subscription; `None` after the timeout.
    async fn next(&mut self, pull: &mut Self::Pull, within: Duration) -> Option<Received>;

    /// Acknowledges a delivery; `None` if the broker does not confirm it.
    async fn ack(&mut self, delivery: &AckSubject, payload: &str) -> Option<Response>;

    /// Acknowledges a delivery with an ack that is also a pull request.
    async fn ack_and_pull(&mut self, delivery: &AckSubject, payload: &str) -> Self::Pull;

    /// The next advisory about a consumer with its subject; `None` after the timeout.
    async fn advisory(&mut self, within: Duration) -> Option<(String, Value)>;

    /// The wall clock of the broker.
    fn wall(&self) -> Wall;

    /// Waits, or advances the simulated clock.
    async fn sleep(&mut self, time: Duration);

    /// Time since the start of the script.
    fn elapsed(&self) -> Duration;

    /// Shuts the broker down and starts it again.
    async fn restart(&mut self);

    /// Kills the broker and starts it again.
    async fn crash(&mut self);
}

/// A message or a status on an inbox.
#[derive(Clone, Debug)]
pub(crate) enum Received {
    Message { ack: AckSubject, subject: String, headers: Vec<(String, String)>, payload: String },
    Status { code: u16, description: String, headers: Vec<(String, String)>, reply: Option<String> },
}

impl Received {
    /// `deliveries.stream_seq.consumer_seq pending subject headers payload`, or the status with its headers.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Message { ack, subject, headers, payload } => {
                let AckSubject { stream, consumer, deliveries, stream_seq, consumer_seq, pending, .. } = ack;
                let numbers = format!("{deliveries}.{stream_seq}.{consumer_seq} {pending}");
                format!("{stream}/{consumer} {numbers} {subject} {} {payload}", pairs(headers))
            }
            Self::Status { code, description, headers, reply } => {
                let reply = reply.as_deref().map(without_token).unwrap_or_default();
                format!("{code} {description} {} {reply}", pairs(headers)).trim_end().to_owned()
            }
        }
    }

    /// On a slow machine there are more heartbeats, so they are not compared.
    pub(crate) const fn is_heartbeat(&self) -> bool {
        matches!(self, Self::Status { code: 100, reply: None, .. })
    }
}

fn group_text(group: &PriorityGroupState) -> String {
    let pinned = if group.pinned_client_id.is_some() { "pinned" } else { "free" };
    assert_eq!(group.pinned_client_id.is_some(), group.pinned_ts != ZERO_TIME);
    format!("{} {pinned}", group.group)
}

/// A flow control subject without its last token, which is random.
fn without_token(subject: &str) -> &str {
    if subject.starts_with("$JS.FC.") {
        subject.rsplit_once('.').map_or(subject, |(prefix, _)| prefix)
    } else {
        subject
    }
}

fn pairs(headers: &[(String, String)]) -> String {
    let shown = |(name, value): &(String, String)| match name.as_str() {
        // Pin ids are random.
        "Nats-Pin-Id" => format!("{name}=…"),
        // Only the name of the source is comparable. The server adds more to distinguish sources with the same name.
        "Nats-Stream-Source" => format!("{name}={}", value.rsplit_once(' ').map_or("", |(shown, _)| shown)),
        _ => format!("{name}={}", without_token(value)),
    };
    let mut pairs: Vec<String> = headers.iter().map(shown).collect();
    pairs.sort_unstable();
    pairs.join(",")
}

/// Replaces a time that differs between the brokers. Only the start of a year is kept.
pub(crate) fn comparable_time(text: &str) -> &str {
    if text.ends_with("-01-01T00:00:00Z") { text } else { "some day" }
}

/// Whether scripts compare an advisory.
pub(crate) fn is_about_consumer(subject: &str) -> bool {
    ["$JS.EVENT.ADVISORY.CONSUMER.", "$JS.EVENT.METRIC.CONSUMER."]
        .iter()
        .any(|prefix| subject.starts_with(prefix))
}

/// The text of an advisory, without random values and timestamps.
pub(crate) fn advisory_text(subject: &str, mut body: Value) -> String {
    let fields = body.as_object_mut().expect("an object");
    for random in ["id", "timestamp", "pinned_id", "ack_time"] {
        if let Some(value) = fields.get_mut(random) {
            *value = "…".into();
        }
    }
    if let Some(until) = fields.get_mut("pause_until") {
        *until = comparable_time(until.as_str().unwrap_or_default()).into();
    }
    format!("{subject} {body}")
}

pub(crate) fn refused(error: &ApiError) -> String {
    format!("{} {} {}", error.code, error.err_code, error.description)
}

/// The text of a response, without timestamps and without the metadata that a server adds.
pub(crate) fn text(response: Response) -> String {
    match response {
        Response::Published { stream, seq, duplicate, val } => {
            let val = val.map_or_else(String::new, |total| format!(" counts {total}"));
            format!("{stream} {seq}{}{val}", if duplicate { " duplicate" } else { "" })
        }
        Response::BatchPublished { stream, seq, batch, count } => {
            format!("{stream} {seq} of {batch}/{count}")
        }
        Response::NotPublished { stream, error } => format!("{stream}: {}", refused(&error)),
        Response::Failed(error) => refused(&error),
        Response::Stream(info) => stream_text(*info),
        Response::StreamDescribed { info, subjects } => {
            let origins = origins_text(&info);
            format!("{subjects:?} {}{origins}", stream_text(*info))
        }
        Response::Account(account) => account_text(*account),
        Response::Streams(all) => page_text(all, stream_text),
        Response::Consumer(info) => consumer_text(*info),
        // A real server may return the previous state in the other fields.
        Response::ConsumerReset { info, reset_seq } => format!("{} to {reset_seq}", info.name),
        Response::ConsumerPaused { is_paused, pause_until, pause_remaining_ns } => {
            let remaining = if pause_remaining_ns > 0 { ", for a while" } else { "" };
            format!("paused {is_paused} until {}{remaining}", comparable_time(&pause_until))
        }
        Response::Consumers(all) => page_text(all, consumer_text),
        Response::StreamNames(names) | Response::ConsumerNames(names) => page_text(names, |name| name),
        Response::Message(message) => {
            let headers: Vec<_> =
                message.headers.to_headers().iter().map(|(a, b)| (a.to_owned(), b.to_owned())).collect();
            format!("{} {} {} {:?}", message.seq, message.subject, pairs(&headers), message.payload)
        }
        Response::Direct(reply) => {
            let headers = reply.headers().to_headers();
            let mut headers: Vec<_> = headers.iter().map(|(a, b)| (a.to_owned(), b.to_owned())).collect();
            headers.retain(|(name, _)| name != "Nats-Time-Stamp");
            format!("direct {} {:?}", pairs(&headers), reply.message.payload)
        }
        Response::NoResponders { .. } => "503".to_owned(),
        done @ (Response::StreamDeleted
        | Response::SnapshotBegun { .. }
        | Response::RestoreBegun { .. }
        | Response::Restored(_)
        | Response::Purged { .. }
        | Response::BatchMessageStaged
        | Response::DirectStatus(_)
        | Response::MessageDeleted
        | Response::ConsumerDeleted
        | Response::ConsumerUnpinned
        | Response::AckProcessed) => format!("{done:?}"),
    }
}

fn page_text<T>(page: Page<T>, text: impl Fn(T) -> String) -> String {
    let Paging { total, offset, limit } = page.paging;
    let items: Vec<String> = page.items.into_iter().map(text).collect();
    format!("{offset} of {total}, {limit} a page\n{}", items.join("\n"))
}

/// Without the number of API requests: a script that waits sends more of them.
fn account_text(mut info: AccountInfo) -> String {
    (info.api.total, info.api.errors) = (0, 0);
    // Our API level is lower than that of the real server.
    info.api.level = 0;
    format!("{info:?}")
}

fn stream_text(mut info: StreamInfo) -> String {
    remove_server_metadata(&mut info.config.metadata);
    for timestamp in [&mut info.state.first_ts, &mut info.state.last_ts] {
        *timestamp = if timestamp == ZERO_TIME { "never" } else { "once" }.to_owned();
    }
    assert!(info.created.ends_with('Z'), "{}", info.created);
    format!("{:?} {:?}", info.state, info.config)
}

/// The mirror or the sources of a stream, without the time of the last copy. A real server knows them shortly after it
/// created the stream.
fn origins_text(info: &StreamInfo) -> String {
    let mut lines: Vec<String> = info
        .mirror
        .iter()
        .chain(&info.sources)
        .map(|origin| format!(" {} {:?} {:?}", origin.name, origin.filter_subject, origin.subject_transforms))
        .collect();
    lines.sort_unstable();
    lines.concat()
}

fn consumer_text(mut info: ConsumerInfo) -> String {
    remove_server_metadata(&mut info.config.metadata);
    for at in [&mut info.config.opt_start_time, &mut info.config.pause_until].into_iter().flatten() {
        *at = comparable_time(at).to_owned();
    }
    assert!(info.created.ends_with('Z'), "{}", info.created);
    assert!(info.ts.ends_with('Z'), "{}", info.ts);
    let ConsumerInfo { stream_name, delivered, ack_floor, .. } = &info;
    let ConsumerInfo { num_ack_pending, num_redelivered, num_waiting, num_pending, config, .. } = &info;
    let name = if config.name.is_some() { &info.name } else { "(generated)" };
    let bound = if info.push_bound { " bound" } else { "" };
    let paused = if info.paused { " paused" } else { "" };
    assert_eq!(info.paused, info.pause_remaining_ns > 0);
    let groups: Vec<String> = info.priority_groups.iter().map(group_text).collect();
    let position_text = |position: &SequenceInfo| {
        let active = if position.last_active.is_some() { "*" } else { "" };
        format!("{}/{}{active}", position.consumer_seq, position.stream_seq)
    };
    format!(
        "{stream_name}/{name} del {} floor {} ackp {num_ack_pending} redel {num_redelivered} \
         wait {num_waiting} pend {num_pending}{bound}{paused} {groups:?} {config:?}",
        position_text(delivered),
        position_text(ack_floor)
    )
}

fn remove_server_metadata(metadata: &mut BTreeMap<String, String>) {
    metadata.retain(|key, _| !key.starts_with("_nats."));
}
