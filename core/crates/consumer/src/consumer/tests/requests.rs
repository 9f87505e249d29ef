//! The request sequences against a small model of the server.

use crate::consumer::requests::{Creation, Inspect, Inspection, Next, Reply, Request};
use crate::consumer::{MessageFingerprint, NoStream, PositionRefused, Positioned, PullEnd};
use crate::placement::{Tenants, read_tenant};
use cloudlysis_machine::outcome::Outcome;
use cloudlysis_machine::wire::jetstream::{ApiError, ConsumerConfig, ConsumerInfo, StreamInfo, err_code};
use cloudlysis_machine::wire::stream::{
    ConsumerName, ConsumerRole, LAST_DELIVERED_METADATA, OWNER_METADATA, PlatformStream, TENANTS_METADATA,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const STREAM: PlatformStream = PlatformStream::AggregateEvents;

/// Consumers by name, with their tenants, and a page size of two names.
struct Server {
    stream_exists: bool,
    consumers: BTreeMap<String, String>,
    /// The consumer of another partition that appears when ours is created.
    arrives: Option<(String, String)>,
    requests: Vec<String>,
}

impl Server {
    fn new(consumers: &[(&str, &str)]) -> Self {
        let consumers = consumers.iter().map(|(name, tenants)| ((*name).to_owned(), (*tenants).to_owned()));
        Self { stream_exists: true, consumers: consumers.collect(), arrives: None, requests: Vec::new() }
    }

    fn consumer_info(&self, name: &str) -> Reply {
        let Some(tenants) = self.consumers.get(name) else { return error(err_code::CONSUMER_NOT_FOUND) };
        let info = json!({
            "stream_name": STREAM.name(), "name": name, "created": "2026-01-01T00:00:00Z", "num_pending": 7,
            "delivered": { "consumer_seq": 0, "stream_seq": 0 }, "ack_floor": { "consumer_seq": 0, "stream_seq": 0 },
            "num_ack_pending": 0, "num_redelivered": 0, "num_waiting": 0,
            "config": { "durable_name": name, "metadata": { OWNER_METADATA: "store", TENANTS_METADATA: tenants } },
        });
        Reply::ConsumerInfo(Box::new(serde_json::from_value::<ConsumerInfo>(info).expect("a consumer")))
    }

    fn reply(&mut self, request: Request) -> Reply {
        match request {
            Request::StreamInfo(_) if !self.stream_exists => error(err_code::STREAM_NOT_FOUND),
            Request::StreamInfo(_) => {
                self.requests.push("stream info".into());
                let info = json!({
                    "config": { "name": STREAM.name(), "subjects": ["x"] }, "created": "2026-01-01T00:00:00Z",
                    "state": { "messages": 3, "bytes": 9, "first_seq": 1, "last_seq": 3, "consumer_count": 1 },
                });
                Reply::StreamInfo(Box::new(serde_json::from_value::<StreamInfo>(info).expect("a stream")))
            }
            Request::ErasedMessages(..) => {
                self.requests.push("erased messages".into());
                Reply::ErasedMessages(crate::erasure::losses::Losses::default())
            }
            Request::ConsumerInfo(_, name) => {
                self.requests.push(format!("info {name}"));
                self.consumer_info(&name)
            }
            Request::ConsumerNames(_, offset) => {
                self.requests.push(format!("names {offset}"));
                let names = self.consumers.keys().skip(offset).take(2).cloned().collect();
                Reply::ConsumerNames { names, total: self.consumers.len() }
            }
            Request::Message(_, seq) => {
                self.requests.push(format!("message {seq}"));
                Reply::Message(
                    (seq != 2).then(|| (format!("s.{seq}"), MessageFingerprint::of("s", b"x", None))),
                )
            }
            Request::DeleteConsumer(_, name) => {
                self.requests.push(format!("delete {name}"));
                if self.consumers.remove(&name).is_none() {
                    error(err_code::CONSUMER_NOT_FOUND)
                } else {
                    Reply::Deleted
                }
            }
            Request::CreateConsumer(_, config) => {
                let name = config.durable_name.clone().expect("a durable");
                self.requests.push(format!("create {name}"));
                self.consumers.insert(name.clone(), config.metadata[TENANTS_METADATA].clone());
                self.consumers.extend(self.arrives.take());
                self.consumer_info(&name)
            }
        }
    }

    /// Runs a sequence to its end; the request of number `silent` has no reply.
    fn run<T>(
        &mut self,
        first: Request,
        silent: Option<usize>,
        mut on_reply: impl FnMut(Reply) -> Next<T>,
    ) -> T {
        let (mut request, mut sent) = (first, 0);
        loop {
            let reply = if silent == Some(sent) { Reply::NoReply } else { self.reply(request) };
            sent += 1;
            match on_reply(reply) {
                Next::Send(next) => request = next,
                Next::Done(outcome) => return outcome,
            }
        }
    }
}

fn error(err_code: u32) -> Reply {
    Reply::Error(ApiError { code: 404, err_code, description: "refused".into() })
}

fn ours() -> ConsumerName {
    ConsumerName::new(ConsumerRole::SagaEvents, None, 1)
}

fn inspect() -> Inspect {
    let tenants: Tenants = [read_tenant("acme").expect("a tenant")].into_iter().collect();
    Inspect {
        consumer: Some(ours()),
        tenants: Some(tenants),
        look_at: vec![1, 2],
        losses: true,
        losses_if_missing: false,
    }
}

fn creation() -> (Creation, Request) {
    let config = ConsumerConfig {
        durable_name: Some(ours().to_string()),
        metadata: [(TENANTS_METADATA.to_owned(), "acme".to_owned())].into(),
        ..ConsumerConfig::default()
    };
    Creation::begin(STREAM, Box::new(config), false)
}

const OTHERS: &[(&str, &str)] = &[
    ("projection-a-p0", "acme"),
    ("saga_events-p0", "globex"),
    ("saga_events-p1", "acme"),
    ("saga_events-p2", "acme"),
];

#[test]
fn an_inspection_tells_what_the_counts_of_a_replicated_consumer_leave_out() {
    let left_out = |followers: &Value, leader_of_consumer: &str| {
        let mut server = Server::new(OTHERS);
        let (mut inspection, first) = Inspection::begin(STREAM, inspect());
        let cluster = |cluster: Value| serde_json::from_value(cluster).expect("a cluster");

        let outcome = server.run(first, None, |mut reply| {
            if let Reply::StreamInfo(info) = &mut reply {
                info.cluster = cluster(json!({ "leader": "a", "replicas": followers }));
            } else if let Reply::ConsumerInfo(info) = &mut reply {
                info.cluster = cluster(json!({ "leader": leader_of_consumer }));
                info.num_ack_pending = 62;
            }
            inspection.on_reply(reply)
        });
        let Outcome::Done(facts) = outcome else { panic!("{outcome:?}") };
        facts.consumer.map(|consumer| (consumer.replicating, consumer.lag)).expect("our consumer")
    };

    let followers = json!([{ "name": "b", "current": true }, { "name": "c", "lag": 53 }, { "name": "d" }]);
    let lags = ["a", "b", "c", "d", ""].map(|leader| left_out(&followers, leader));
    assert_eq!(lags, [Some(0), Some(0), Some(53), None, None].map(|lag| (62, lag)));
    assert_eq!(left_out(&json!([]), "a"), (0, Some(0)));
}

#[test]
fn an_inspection_reads_the_stream_our_consumer_its_siblings_and_messages() {
    let mut server = Server::new(OTHERS);
    let (mut inspection, first) = Inspection::begin(STREAM, inspect());
    let outcome = server.run(first, None, |reply| inspection.on_reply(reply));
    let Outcome::Done(facts) = outcome else { panic!("{outcome:?}") };
    assert_eq!(
        server.requests,
        [
            "stream info",
            "erased messages",
            "info saga_events-p1",
            "names 0",
            "info saga_events-p0",
            "names 2",
            "info saga_events-p2",
            "message 1",
            "message 2"
        ]
    );
    assert_eq!(facts.consumer.and_then(|consumer| consumer.owner).as_deref(), Some("store"));
    assert_eq!(facts.siblings.overlap.map(|overlap| overlap.consumer).as_deref(), Some("saga_events-p2"));
    assert_eq!(
        facts.found.iter().map(|found| found.fingerprint.is_some()).collect::<Vec<_>>(),
        [true, false]
    );
}

#[test]
fn a_partition_with_a_range_of_hashes_waits_for_no_consumer_of_another_partition() {
    let mut server = Server::new(OTHERS);
    let tenants = Tenants::All.upper_half();
    let (mut inspection, first) =
        Inspection::begin(STREAM, Inspect { tenants, look_at: Vec::new(), ..inspect() });

    let outcome = server.run(first, None, |reply| inspection.on_reply(reply));
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    assert_eq!(server.requests, ["stream info", "erased messages", "info saga_events-p1"]);
}

#[test]
fn a_consumer_is_recreated_and_then_deleted_if_another_partition_has_its_tenants() {
    let mut server = Server::new(&OTHERS[..3]);
    let (mut sequence, first) = creation();
    assert_eq!(
        server.run(first, None, |reply| sequence.on_reply(reply)),
        Outcome::Done(Positioned { pending: 7, reused_after: None })
    );
    assert!(server.consumers.contains_key("saga_events-p1"));

    server.arrives = Some(("saga_events-p2".into(), "acme".into()));
    let (mut sequence, first) = creation();
    let refused = server.run(first, None, |reply| sequence.on_reply(reply));
    assert_eq!(
        refused,
        Outcome::Refused(PositionRefused {
            detail: "consumer saga_events-p2 of another partition also has acme".into()
        })
    );
    assert!(!server.consumers.contains_key("saga_events-p1"), "{:?}", server.requests);
}

#[test]
fn a_consumer_is_reused_only_if_it_cannot_be_told_from_a_new_one() {
    let config = |start: u64| {
        let metadata = json!({
            OWNER_METADATA: "store", TENANTS_METADATA: "acme", LAST_DELIVERED_METADATA: (start - 1).to_string(),
        });
        json!({
            "durable_name": ours().as_str(), "opt_start_seq": start, "filter_subjects": ["a", "b"], "ack_wait": 30,
            "headers_only": false, "metadata": metadata,
        })
    };
    let existing = json!({
        "stream_name": STREAM.name(), "name": ours().as_str(), "created": "2026-01-01T00:00:00Z", "config": config(1),
        "delivered": { "consumer_seq": 5, "stream_seq": 9, "last_active": "2026-01-02T00:00:00Z" },
        "ack_floor": { "consumer_seq": 5, "stream_seq": 9 },
        "num_pending": 2, "num_ack_pending": 0, "num_redelivered": 0, "num_waiting": 0, "paused": false,
        "cluster": { "leader": "a" },
    });
    let position = |existing: &Value, wanted: &Value| {
        let wanted = serde_json::from_value(wanted.clone()).expect("a configuration");
        let mut existing =
            Some(Reply::ConsumerInfo(serde_json::from_value(existing.clone()).expect("a consumer")));

        let mut server = Server::new(&OTHERS[..3]);
        let (mut sequence, first) = Creation::begin(STREAM, wanted, true);
        let outcome = server.run(first, None, |reply| sequence.on_reply(existing.take().unwrap_or(reply)));
        (outcome, server.requests.iter().any(|request| request.starts_with("delete")))
    };

    let reused = (Outcome::Done(Positioned { pending: 2, reused_after: Some(5) }), false);
    let replaced = (Outcome::Done(Positioned { pending: 7, reused_after: None }), true);
    assert_eq!(position(&existing, &config(10)), reused);

    for (field, value) in [
        ("/delivered/stream_seq", json!(8)),
        ("/delivered/stream_seq", json!(10)),
        ("/delivered/last_active", Value::Null),
        ("/num_ack_pending", json!(1)),
        ("/num_waiting", json!(1)),
        ("/paused", json!(true)),
        ("/cluster/leader", json!("")),
        ("/config/filter_subjects", json!(["a"])),
        ("/config/ack_wait", json!(31)),
        ("/config/headers_only", json!(true)),
        (&format!("/config/metadata/{OWNER_METADATA}"), json!("another store")),
        (&format!("/config/metadata/{TENANTS_METADATA}"), json!("acme globex")),
    ] {
        let mut other = existing.clone();
        *other.pointer_mut(field).expect("a field") = value;
        assert_eq!(position(&other, &config(10)), replaced, "{field}");
    }

    // A lost store had read further, and only the metadata would tell that to the next one.
    let mut after_loss = config(10);
    after_loss["metadata"][LAST_DELIVERED_METADATA] = "12".into();
    assert_eq!(position(&existing, &after_loss), replaced);
}

#[test]
fn a_missing_reply_is_never_taken_for_a_response() {
    for silent in 0..9 {
        let (mut inspection, first) = Inspection::begin(STREAM, inspect());
        let outcome = Server::new(OTHERS).run(first, Some(silent), |reply| inspection.on_reply(reply));
        assert_eq!(outcome, Outcome::Unknown, "request {silent}");
    }
    for silent in 0..5 {
        let (mut sequence, first) = creation();
        let outcome = Server::new(&OTHERS[..3]).run(first, Some(silent), |reply| sequence.on_reply(reply));
        assert_eq!(outcome, Outcome::Unknown, "request {silent}");
    }
    let mut server = Server { stream_exists: false, ..Server::new(OTHERS) };
    let (mut inspection, first) = Inspection::begin(STREAM, inspect());
    assert_eq!(server.run(first, None, |reply| inspection.on_reply(reply)), Outcome::Refused(NoStream));
}

#[test]
fn every_status_of_a_pull_request_has_a_meaning() {
    for (status, description, end) in [
        (404, "No Messages", PullEnd::Served),
        (408, "Request Timeout", PullEnd::Served),
        (408, "Requests Pending", PullEnd::Served),
        (409, "Batch Completed", PullEnd::Served),
        (409, "Message Size Exceeds MaxBytes", PullEnd::Served),
        (409, "Leadership Change", PullEnd::LeaderChanged),
        (409, "Server Shutdown", PullEnd::LeaderChanged),
        (409, "Consumer Deleted", PullEnd::ConsumerGone),
        (409, "Consumer is push based", PullEnd::Refused),
        (409, "Exceeded MaxRequestBatch of 2", PullEnd::Refused),
        (503, "", PullEnd::ConsumerGone),
        (400, "Bad Request - heartbeat value too large", PullEnd::Refused),
        (423, "Nats-Pin-Id mismatch", PullEnd::Refused),
    ] {
        assert_eq!(PullEnd::of_status(status, description), end, "{status} {description}");
    }
}
