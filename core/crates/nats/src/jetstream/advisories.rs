//! Publishes the advisories of consumers. A consumer only notes an event; the advisory also needs the names of the
//! stream and the consumer.

use super::advisory::{AdvisedDelivery, Event};
use super::consumer::Notice;
use super::{AckSubject, Input, JetStream, Output};
use cloudlysis_machine::cx::Cx;

/// The reason in the advisory if a pending message was deleted.
const REMOVED: &str = "Unacknowledged message was deleted";

impl JetStream {
    /// Publishes the events that a consumer has noted.
    pub(super) fn publish_advisories(
        &mut self,
        stream: &str,
        consumer: &str,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some((_, _, state)) = self.consumer_mut(stream, consumer) else { return };
        if state.notices.is_empty() {
            return;
        }

        let group = state.config.priority_groups.first().cloned().unwrap_or_default();
        let pause_until = state.config.pause_until.clone();
        for notice in std::mem::take(&mut state.notices) {
            let stream = stream.to_owned();
            let consumer = consumer.to_owned();
            let event = match notice {
                Notice::Exhausted { stream_seq, deliveries } => {
                    Event::MaxDeliveries { stream, consumer, stream_seq, deliveries }
                }
                Notice::Removed { stream_seq, consumer_seq, deliveries } => {
                    let delivery = AdvisedDelivery { stream, consumer, consumer_seq, stream_seq, deliveries };
                    Event::Terminated { delivery, reason: REMOVED.to_owned() }
                }
                Notice::PinLost => Event::unpinned(&stream, &consumer, &group, "timeout"),
                Notice::Pinned { id } => Event::pinned(&stream, &consumer, &group, &id),
                Notice::Paused { is_paused } => {
                    let pause_until = pause_until.clone().unwrap_or_else(|| super::api::ZERO_TIME.to_owned());
                    Event::Paused { stream, consumer, paused: is_paused, pause_until }
                }
            };
            self.advise(event, cx);
        }
    }
}

/// The delivery that an ack belongs to.
pub(super) fn responded(delivery: &AckSubject) -> AdvisedDelivery {
    AdvisedDelivery {
        stream: delivery.stream.to_string(),
        consumer: delivery.consumer.to_string(),
        consumer_seq: delivery.consumer_seq,
        stream_seq: delivery.stream_seq,
        deliveries: delivery.deliveries,
    }
}
