//! Delivers messages: consumers that are ready are served in round robin, and so are the pull requests of a consumer.
//!
//! This is a step of its own, after the step that stored the messages. It delivers at most `deliveries_per_step_max`
//! messages. A consumer that has more to deliver goes to the end of the queue, and the next turn continues.

use super::api::{AckPolicy, PriorityPolicy};
use super::consumer::{Next, Notice};
use super::groups::{PIN_ID, Pin, Rule};
use super::log::Meta;
use super::pull::{Served, status_sender};
use super::{AckSubject, ConsumerKey, Delivery, Effect, Input, JetStream, keep};
use bytes::Bytes;
use cloudlysis_core::cx::Cx;
use cloudlysis_core::halt::Halt;
use cloudlysis_core::time::Now;

/// The header with the size of the payload, for consumers that deliver headers only.
const MESSAGE_SIZE: &str = "Nats-Msg-Size";

impl JetStream {
    pub(super) fn on_signalled(&mut self, now: Now, cx: &mut Cx<'_, Input, Effect>) -> Result<(), Halt> {
        let mut budget = self.limits.deliveries_per_step_max;
        while budget > 0
            && let Some(key) = self.ready.pop_front()
        {
            let is_done = self.serve(now, &key, &mut budget, cx)?;
            if !is_done {
                self.mark_ready(&key.stream, &key.consumer);
            }
        }
        Ok(())
    }

    /// Serves one consumer until it has no recipient, no message, or the budget is used up. Returns whether it is done.
    fn serve(
        &mut self,
        now: Now,
        key: &ConsumerKey,
        budget: &mut usize,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<bool, Halt> {
        let Some(stream) = self.streams.get_mut(&key.stream) else { return Ok(true) };
        let Some(consumer) = stream.consumers.get_mut(&key.consumer) else { return Ok(true) };
        consumer.in_ready_queue = false;
        consumer.catch_up(now.mono, status_sender(cx));
        let mut is_done = true;
        let policy = consumer.config.priority_policy;
        let mut settled = Vec::new();
        while consumer.can_deliver() {
            if *budget == 0 {
                is_done = false;
                break;
            }
            let (seq, deliveries, pending) = match consumer.next(&stream.log, cx.txn()) {
                Next::Redelivery(seq) => (seq, consumer.pending[&seq].deliveries + 1, consumer.num_pending),
                Next::New(seq) => (seq, 1, consumer.num_pending - 1),
                Next::Stalled => break,
                Next::End => {
                    consumer.pulls.end_no_wait(status_sender(cx));
                    break;
                }
            };
            let meta = stream.log.get(seq).expect("what is pending or next is stored");
            if consumer.replay.as_mut().is_some_and(|replay| !replay.admits(seq, meta.stored_at, now)) {
                break;
            }
            let ack = AckSubject {
                stream: key.stream.clone(),
                consumer: key.consumer.clone(),
                deliveries,
                stream_seq: seq,
                consumer_seq: consumer.next_delivery,
                stored_at_ns: meta.stored_at.as_ms().saturating_mul(1_000_000),
                pending,
            };
            let reply_and_message =
                ack.to_string().len() as u64 + message_bytes(meta, consumer.config.headers_only);
            // The size that `max_bytes` of a pull request and a rate limit count: subject, reply subject, headers, payload.
            let bytes = u64::from(meta.subject_bytes) + reply_and_message;
            let (inbox, mut then) = match &mut consumer.push {
                None => {
                    let rule = (policy != PriorityPolicy::None).then(|| Rule {
                        policy,
                        pin: consumer.pin.as_ref().map(|pin| pin.id.clone()),
                        candidate: consumer.pin.is_none().then(|| self.nuid.next()),
                        pending: pending + 1,
                        ack_pending: consumer.pending.len() as u64,
                    });
                    let served = consumer.pulls.serve(bytes, now.mono, rule.as_ref(), status_sender(cx));
                    let Some(Served { inbox, then, is_pinned }) = served else {
                        consumer.pulls.end_no_wait(status_sender(cx));
                        break;
                    };
                    if let Some(id) = rule.and_then(|rule| rule.candidate).filter(|_| is_pinned) {
                        consumer.pin = Some(Pin::new(id.clone(), &consumer.config, now));
                        consumer.notices.push(Notice::Pinned { id });
                    }
                    (inbox, then)
                }
                Some(push) => {
                    if !push.admits(bytes, now.mono) {
                        break;
                    }
                    (push.subject.to_string(), None)
                }
            };
            let mut message = keep::read_message(&stream.config, &stream.bodies, cx.txn(), seq)?;
            if consumer.config.headers_only {
                message.headers.append(MESSAGE_SIZE, &message.payload.len().to_string());
                message.payload = Bytes::new();
            }
            if let Some(pin) = &consumer.pin {
                message.headers.append(PIN_ID, &pin.id);
            }
            consumer.record_delivery(seq, now);
            if consumer.config.ack_policy == AckPolicy::None {
                settled.push(seq);
            }
            if let Some(push) = &mut consumer.push
                && push.record(inbox.len() as u64 + reply_and_message, now.mono)
            {
                let token = self.nuid.token();
                then = Some(push.request_confirmation(Self::flow_control_subject(
                    &key.stream,
                    &key.consumer,
                    &token,
                )));
            }
            *budget -= 1;
            cx.emit(Effect::Deliver(Box::new(Delivery {
                inbox: inbox.clone(),
                ack,
                subject: message.subject,
                headers: message.headers,
                payload: message.payload,
            })));
            if let Some(status) = then {
                cx.emit(Effect::Status { inbox, status });
            }
        }
        self.publish_advisory(&key.stream, &key.consumer, cx);
        self.arm_consumer(now, &key.stream, &key.consumer);
        self.remove_settled(now, &key.stream, settled, cx);
        Ok(is_done)
    }
}

/// The size of a message on the wire, without its subject and reply subject.
fn message_bytes(meta: Meta, headers_only: bool) -> u64 {
    let headers = u64::from(meta.header_bytes);
    if !headers_only {
        return headers + u64::from(meta.payload_bytes);
    }
    let line = MESSAGE_SIZE.len() + ": \r\n".len() + meta.payload_bytes.to_string().len();
    let block = if headers == 0 { "NATS/1.0\r\n\r\n".len() as u64 } else { headers };
    block + line as u64
}
