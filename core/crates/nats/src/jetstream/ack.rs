//! Acks: what a client can answer to a delivery, and what each response does.
//!
//! An ack for any delivery of a message counts for the message: an ack of the first delivery settles it while the
//! second one is pending. A processed ack is confirmed, even if the message was already settled. An ack of a message
//! that this consumer has not delivered yet is not confirmed.

use super::advisories::responded;
use super::advisory::Event;
use super::api::{AckPolicy, AckSubject, PullRequest};
use super::consumer::Consumer;
use super::pull::Inbox;
use super::pull_status::PullStatus;
use super::{Input, JetStream, Output, Response, consumer_config, duration, no_responders};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::time::Now;

/// The response of a client to a delivery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AckKind {
    /// The message was processed.
    Ack,
    /// The message must be delivered again.
    Nak {
        /// The delay in nanoseconds; `None` for no delay.
        delay_ns: Option<u64>,
    },
    /// The client is still processing the message: the ack wait starts again.
    InProgress,
    /// The message will never be processed: it is not delivered again.
    Term {
        /// The reason; may be empty.
        reason: String,
    },
    /// The message was processed, and the client requests more. The messages are sent to the reply subject of the ack.
    Next {
        /// The pull request, or why it cannot be parsed.
        request: Result<PullRequest, &'static str>,
    },
    /// An unknown payload. It is confirmed and has no effect.
    Unknown,
}

impl AckKind {
    /// Parses the payload of an ack.
    #[must_use]
    pub fn parse(payload: &[u8]) -> Self {
        match payload {
            b"" | b"+ACK" | b"+OK" => return Self::Ack,
            b"+WPI" => return Self::InProgress,
            _ => {}
        }
        if let Some(request) = payload.strip_prefix(b"+NXT") {
            return Self::Next { request: PullRequest::parse(request) };
        }
        if let Some(delay) = payload.strip_prefix(b"-NAK") {
            return Self::Nak { delay_ns: parse_delay(delay) };
        }
        match payload.strip_prefix(b"+TERM") {
            Some(reason) => Self::Term { reason: String::from_utf8_lossy(reason).trim().to_owned() },
            None => Self::Unknown,
        }
    }
}

/// Parses `{"delay": 300000000}` or `300ms`. Any other text means no delay.
fn parse_delay(text: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(text).ok()?.trim();
    if text.starts_with('{') {
        let options: serde_json::Value = serde_json::from_str(text).ok()?;
        return options.get("delay").map_or(Some(0), serde_json::Value::as_u64);
    }
    duration::parse_ns(text)
}

impl JetStream {
    /// Applies a client's answer to a delivery. `reply` gets the confirmation; for `Next`, it is the inbox of a new pull.
    pub(super) fn on_acked(
        &mut self,
        now: Now,
        delivery: &AckSubject,
        kind: &AckKind,
        reply: Option<String>,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let AckSubject { stream_seq, consumer_seq, .. } = *delivery;
        let Some((stream, name, consumer)) = self.consumer_mut(&delivery.stream, &delivery.consumer) else {
            return no_responders(reply, || delivery.to_string(), cx);
        };

        // The ack subjects of these consumers have no subscriber.
        if matches!(consumer.config.ack_policy, AckPolicy::None | AckPolicy::FlowControl) {
            return no_responders(reply, || delivery.to_string(), cx);
        }

        consumer.touch(now);

        // `settled` is `None` if the message was never delivered. Such an ack is not confirmed.
        let mut event = None;
        let settled = match kind {
            AckKind::Ack | AckKind::Next { .. } => {
                event = consumer
                    .sampled_ack_time_ns(stream_seq, consumer_seq, now)
                    .map(|ack_time_ns| Event::Acked { delivery: responded(delivery), ack_time_ns });
                consumer.on_ack(stream_seq, consumer_seq, now)
            }
            AckKind::Term { reason } => {
                event = Some(Event::Terminated { delivery: responded(delivery), reason: reason.clone() });
                consumer.on_ack(stream_seq, consumer_seq, now)
            }
            AckKind::Nak { delay_ns } => {
                if consumer.nak(stream_seq, consumer_seq, *delay_ns, now) {
                    event = Some(Event::Naked(responded(delivery)));
                }
                Some(Vec::new())
            }
            AckKind::InProgress => {
                consumer.extend(stream_seq, now);
                Some(Vec::new())
            }
            AckKind::Unknown => Some(Vec::new()),
        };
        if let Some(event) = event {
            self.advise(event, cx);
        }

        self.mark_ready(&stream, &name);
        self.arm_consumer(now, &stream, &name);

        let is_processed = settled.is_some();
        if let Some(settled) = settled.filter(|settled| !settled.is_empty()) {
            self.remove_settled(now, &stream, settled, cx);
        }

        match (kind, reply) {
            (AckKind::Next { request: Ok(request) }, Some(inbox)) => {
                self.on_pulled(
                    now,
                    &stream,
                    &name,
                    Inbox { subject: inbox, has_interest: true },
                    request,
                    cx,
                );
            }
            (AckKind::Next { request: Err(why) }, Some(inbox)) => {
                cx.emit(Output::Status { inbox, status: PullStatus::BadRequest(why) });
            }
            (_, Some(to)) if is_processed => cx.emit(Output::Reply { to, response: Response::AckProcessed }),
            (_, Some(_) | None) => {}
        }
    }
}

impl Consumer {
    /// The time from delivery to ack, if this ack belongs to the sample. `sample_freq` is the percentage of acks to sample.
    fn sampled_ack_time_ns(&self, seq: u64, consumer_seq: u64, now: Now) -> Option<u64> {
        let percent = consumer_config::sampled_percent(self.config.sample_freq.as_deref()?)?.min(100);

        // No random numbers are needed: a delivery is sampled if the share of samples reaches the next whole number.
        let samples_among = |deliveries: u64| u128::from(deliveries) * u128::from(percent) / 100;
        let is_sampled = samples_among(consumer_seq) > samples_among(consumer_seq.saturating_sub(1));
        if !is_sampled || self.config.ack_policy != AckPolicy::Explicit {
            return None;
        }
        self.ack_time_ns(seq, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ack_subject_is_the_same_after_formatting_and_parsing() {
        let text = "$JS.ACK.P2.c.1.2.3.1795231870594117302.4";
        let subject = AckSubject::parse(text).expect("an ack subject");
        assert_eq!(
            (subject.deliveries, subject.stream_seq, subject.consumer_seq, subject.pending),
            (1, 2, 3, 4)
        );
        assert_eq!(subject.to_string(), text);
        for bad in ["", "$JS.ACK", "$JS.ACK.S.c.1.2.3.4", "$JS.ACK.S.c.1.2.x.4.5", "$JS.ACK.S.c.1.2.3.4.5.6"]
        {
            assert_eq!(AckSubject::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn payloads_are_parsed_as_clients_send_them() {
        let nak = |delay_ns| AckKind::Nak { delay_ns };
        for (payload, kind) in [
            ("", AckKind::Ack),
            ("+ACK", AckKind::Ack),
            ("+OK", AckKind::Ack),
            ("+WPI", AckKind::InProgress),
            ("-NAK", nak(None)),
            ("-NAK {\"delay\": 700000000}", nak(Some(700_000_000))),
            ("-NAK 300ms", nak(Some(300_000_000))),
            ("-NAK nonsense", nak(None)),
            ("+TERM", AckKind::Term { reason: String::new() }),
            ("+TERM bad thing", AckKind::Term { reason: "bad thing".into() }),
            ("bogus", AckKind::Unknown),
        ] {
            assert_eq!(AckKind::parse(payload.as_bytes()), kind, "{payload}");
        }
    }
}
