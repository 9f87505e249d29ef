//! Advisories: notifications about events in JetStream.
//!
//! They are published as plain messages on `$JS.EVENT.ADVISORY.…` and `$JS.EVENT.METRIC.…`. They are not stored, so
//! nothing here may depend on their arrival.

use super::api::StreamState;
use super::stream::rfc3339_ns;
use super::{Input, JetStream, Output};
use cloudlysis_machine::cx::Cx;
use serde::Serialize;

/// The account of all streams and consumers.
const ACCOUNT: &str = "$G";

/// An advisory, in the form of its JSON.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Advisory {
    #[serde(rename = "type")]
    pub schema: &'static str,
    /// A unique id.
    pub id: String,
    /// The time, RFC 3339.
    pub timestamp: String,
    #[serde(flatten)]
    pub event: Event,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Create,
    Modify,
    Delete,
}

/// Why an atomic batch was abandoned.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AbandonReason {
    /// The next message did not arrive in time.
    Timeout,
    /// The batch is too large.
    Large,
    /// A message of the batch is missing.
    Incomplete,
}

/// The events that advisories report.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(untagged)]
pub enum Event {
    Consumer {
        stream: String,
        consumer: String,
        action: Action,
    },
    Stream {
        stream: String,
        action: Action,
    },
    /// A snapshot has started.
    SnapshotCreated {
        stream: String,
        state: Box<StreamState>,
    },
    /// A snapshot has ended.
    SnapshotCompleted {
        stream: String,
        /// The start, RFC 3339.
        start: String,
        /// The end, RFC 3339.
        end: String,
        /// The error, if the snapshot is not complete.
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<String>,
    },
    /// A restore has started.
    RestoreCreated {
        stream: String,
    },
    /// A restore has ended, with or without an error.
    RestoreCompleted {
        stream: String,
        /// The start, RFC 3339.
        start: String,
        /// The end, RFC 3339.
        end: String,
        /// The number of received bytes.
        bytes: u64,
    },
    /// An atomic batch was abandoned.
    BatchAbandoned {
        stream: String,
        batch: String,
        reason: AbandonReason,
    },
    /// A message reached the maximum number of deliveries.
    MaxDeliveries {
        stream: String,
        consumer: String,
        stream_seq: u64,
        deliveries: u64,
    },
    /// A client rejected a delivery with a NAK.
    Naked(AdvisedDelivery),
    /// A client terminated a message, or a pending message was deleted.
    Terminated {
        #[serde(flatten)]
        delivery: AdvisedDelivery,
        /// The reason; may be empty.
        #[serde(skip_serializing_if = "String::is_empty")]
        reason: String,
    },
    /// A message was acked. Only a sample of acks is reported.
    Acked {
        #[serde(flatten)]
        delivery: AdvisedDelivery,
        /// The time from delivery to ack, in nanoseconds.
        #[serde(rename = "ack_time")]
        ack_time_ns: u64,
    },
    /// A consumer was paused or resumed.
    Paused {
        stream: String,
        consumer: String,
        paused: bool,
        /// The end of the pause, RFC 3339.
        pause_until: String,
    },
    /// A client was pinned to a priority group.
    Pinned {
        account: &'static str,
        stream: String,
        consumer: String,
        group: String,
        /// The id of the pinned client.
        pinned_id: String,
    },
    /// A client was unpinned from a priority group.
    Unpinned {
        account: &'static str,
        stream: String,
        consumer: String,
        group: String,
        /// The reason: `admin` or `timeout`.
        reason: &'static str,
    },
}

/// The delivery that an advisory is about.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct AdvisedDelivery {
    pub stream: String,
    pub consumer: String,
    pub consumer_seq: u64,
    pub stream_seq: u64,
    /// The number of deliveries so far.
    pub deliveries: u64,
}

impl Event {
    /// Creates [`Self::Pinned`] for the only account.
    #[must_use]
    pub fn pinned(stream: &str, consumer: &str, group: &str, pinned_id: &str) -> Self {
        Self::Pinned {
            account: ACCOUNT,
            stream: stream.to_owned(),
            consumer: consumer.to_owned(),
            group: group.to_owned(),
            pinned_id: pinned_id.to_owned(),
        }
    }

    /// Creates [`Self::Unpinned`] for the only account.
    #[must_use]
    pub fn unpinned(stream: &str, consumer: &str, group: &str, reason: &'static str) -> Self {
        Self::Unpinned {
            account: ACCOUNT,
            stream: stream.to_owned(),
            consumer: consumer.to_owned(),
            group: group.to_owned(),
            reason,
        }
    }

    /// The subject on which the advisory is published.
    #[must_use]
    pub fn subject(&self) -> String {
        const ADVISORY: &str = "$JS.EVENT.ADVISORY";
        let about =
            |kind: &str, stream: &str, consumer: &str| format!("{ADVISORY}.{kind}.{stream}.{consumer}");

        match self {
            Self::Consumer { stream, consumer, action } => {
                about(&format!("CONSUMER.{}", action.past()), stream, consumer)
            }
            Self::Stream { stream, action } => format!("{ADVISORY}.STREAM.{}.{stream}", action.past()),
            Self::SnapshotCreated { stream, .. } => format!("{ADVISORY}.STREAM.SNAPSHOT_CREATE.{stream}"),
            Self::SnapshotCompleted { stream, .. } => format!("{ADVISORY}.STREAM.SNAPSHOT_COMPLETE.{stream}"),
            Self::RestoreCreated { stream } => format!("{ADVISORY}.STREAM.RESTORE_CREATE.{stream}"),
            Self::RestoreCompleted { stream, .. } => format!("{ADVISORY}.STREAM.RESTORE_COMPLETE.{stream}"),
            Self::BatchAbandoned { stream, .. } => format!("{ADVISORY}.STREAM.BATCH_ABANDONED.{stream}"),
            Self::MaxDeliveries { stream, consumer, .. } => {
                about("CONSUMER.MAX_DELIVERIES", stream, consumer)
            }
            Self::Naked(delivery) => about("CONSUMER.MSG_NAKED", &delivery.stream, &delivery.consumer),
            Self::Terminated { delivery, .. } => {
                about("CONSUMER.MSG_TERMINATED", &delivery.stream, &delivery.consumer)
            }
            Self::Acked { delivery: AdvisedDelivery { stream, consumer, .. }, .. } => {
                format!("$JS.EVENT.METRIC.CONSUMER.ACK.{stream}.{consumer}")
            }
            Self::Paused { stream, consumer, .. } => about("CONSUMER.PAUSE", stream, consumer),
            Self::Pinned { stream, consumer, .. } => about("CONSUMER.PINNED", stream, consumer),
            Self::Unpinned { stream, consumer, .. } => about("CONSUMER.UNPINNED", stream, consumer),
        }
    }

    const fn schema(&self) -> &'static str {
        match self {
            Self::Consumer { .. } => "io.nats.jetstream.advisory.v1.consumer_action",
            Self::Stream { .. } => "io.nats.jetstream.advisory.v1.stream_action",
            Self::SnapshotCreated { .. } => "io.nats.jetstream.advisory.v1.snapshot_create",
            Self::SnapshotCompleted { .. } => "io.nats.jetstream.advisory.v1.snapshot_complete",
            Self::RestoreCreated { .. } => "io.nats.jetstream.advisory.v1.restore_create",
            Self::RestoreCompleted { .. } => "io.nats.jetstream.advisory.v1.restore_complete",
            Self::BatchAbandoned { .. } => "io.nats.jetstream.advisory.v1.stream_batch_abandoned",
            Self::MaxDeliveries { .. } => "io.nats.jetstream.advisory.v1.max_deliver",
            Self::Naked(_) => "io.nats.jetstream.advisory.v1.nak",
            Self::Terminated { .. } => "io.nats.jetstream.advisory.v1.terminated",
            Self::Acked { .. } => "io.nats.jetstream.metric.v1.consumer_ack",
            Self::Paused { .. } => "io.nats.jetstream.advisory.v1.consumer_pause",
            Self::Pinned { .. } => "io.nats.jetstream.advisory.v1.consumer_group_pinned",
            Self::Unpinned { .. } => "io.nats.jetstream.advisory.v1.consumer_group_unpinned",
        }
    }
}

impl Action {
    const fn past(self) -> &'static str {
        match self {
            Self::Create => "CREATED",
            Self::Modify => "UPDATED",
            Self::Delete => "DELETED",
        }
    }
}

impl JetStream {
    /// Publishes an advisory.
    pub(super) fn advise(&mut self, event: Event, cx: &mut Cx<'_, Input, Output>) {
        let subject = event.subject();
        let schema = event.schema();
        let now = self.clock.unwrap_or_default();
        let timestamp = rfc3339_ns(now.wall.as_ms().saturating_mul(1_000_000));
        let body = Advisory { schema, id: self.nuid.next(), timestamp, event };
        cx.emit(Output::Advise { subject, body: Box::new(body) });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(event: Event) -> (String, String) {
        let (schema, subject) = (event.schema(), event.subject());
        let (id, timestamp) = ("i".to_owned(), "t".to_owned());
        let json = serde_json::to_string(&Advisory { schema, id, timestamp, event }).expect("JSON");
        (subject, json)
    }

    /// The expected JSON was recorded from an original server.
    #[test]
    fn subjects_and_json_are_those_of_the_original_server() {
        let (stream, consumer) = (String::from("S"), String::from("d"));
        let responded = || AdvisedDelivery {
            stream: stream.clone(),
            consumer: consumer.clone(),
            consumer_seq: 3,
            stream_seq: 2,
            deliveries: 1,
        };
        let advisory = "io.nats.jetstream.advisory.v1";
        let about = r#""stream":"S","consumer":"d""#;
        let delivery = format!(r#"{about},"consumer_seq":3,"stream_seq":2,"deliveries":1"#);
        let cases = [
            (
                Event::Stream { stream: stream.clone(), action: Action::Modify },
                "ADVISORY.STREAM.UPDATED.S",
                format!("{advisory}.stream_action"),
                r#""stream":"S","action":"modify""#.to_owned(),
            ),
            (
                Event::Consumer {
                    stream: stream.clone(),
                    consumer: consumer.clone(),
                    action: Action::Create,
                },
                "ADVISORY.CONSUMER.CREATED.S.d",
                format!("{advisory}.consumer_action"),
                format!(r#"{about},"action":"create""#),
            ),
            (
                Event::MaxDeliveries {
                    stream: stream.clone(),
                    consumer: consumer.clone(),
                    stream_seq: 2,
                    deliveries: 4,
                },
                "ADVISORY.CONSUMER.MAX_DELIVERIES.S.d",
                format!("{advisory}.max_deliver"),
                format!(r#"{about},"stream_seq":2,"deliveries":4"#),
            ),
            (
                Event::BatchAbandoned {
                    stream: stream.clone(),
                    batch: "5".into(),
                    reason: AbandonReason::Incomplete,
                },
                "ADVISORY.STREAM.BATCH_ABANDONED.S",
                format!("{advisory}.stream_batch_abandoned"),
                r#""stream":"S","batch":"5","reason":"incomplete""#.to_owned(),
            ),
            (
                Event::Naked(responded()),
                "ADVISORY.CONSUMER.MSG_NAKED.S.d",
                format!("{advisory}.nak"),
                delivery.clone(),
            ),
            (
                Event::Terminated { delivery: responded(), reason: "because".into() },
                "ADVISORY.CONSUMER.MSG_TERMINATED.S.d",
                format!("{advisory}.terminated"),
                format!(r#"{delivery},"reason":"because""#),
            ),
            (
                Event::Terminated { delivery: responded(), reason: String::new() },
                "ADVISORY.CONSUMER.MSG_TERMINATED.S.d",
                format!("{advisory}.terminated"),
                delivery.clone(),
            ),
            (
                Event::Paused {
                    stream: stream.clone(),
                    consumer: consumer.clone(),
                    paused: true,
                    pause_until: "2026-11-21T11:36:35Z".into(),
                },
                "ADVISORY.CONSUMER.PAUSE.S.d",
                format!("{advisory}.consumer_pause"),
                format!(r#"{about},"paused":true,"pause_until":"2026-11-21T11:36:35Z""#),
            ),
            (
                Event::pinned("S", "d", "g", "p"),
                "ADVISORY.CONSUMER.PINNED.S.d",
                format!("{advisory}.consumer_group_pinned"),
                format!(r#""account":"$G",{about},"group":"g","pinned_id":"p""#),
            ),
            (
                Event::unpinned("S", "d", "g", "timeout"),
                "ADVISORY.CONSUMER.UNPINNED.S.d",
                format!("{advisory}.consumer_group_unpinned"),
                format!(r#""account":"$G",{about},"group":"g","reason":"timeout""#),
            ),
        ];
        for (event, subject, schema, fields) in cases {
            let json = format!(r#"{{"type":"{schema}","id":"i","timestamp":"t",{fields}}}"#);
            assert_eq!(text(event), (format!("$JS.EVENT.{subject}"), json));
        }
        // This advisory has its fields in another order, which does not matter in JSON.
        let (subject, json) = text(Event::Acked { delivery: responded(), ack_time_ns: 7 });
        assert_eq!(subject, "$JS.EVENT.METRIC.CONSUMER.ACK.S.d");
        assert!(json.ends_with(&format!(r#"{delivery},"ack_time":7}}"#)), "{json}");
    }
}
