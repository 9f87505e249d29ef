//! Stores the spans of messages that a machine is processing, until the messages are acknowledged.
//!
//! The key of a span is the subject for the acknowledgement of its message, which is different at every delivery. A message
//! is acknowledged after the commit, so the span ends when the results of the message are durable. If spans are neither
//! logged nor exported, nothing is stored.
//!
//! Some deliveries are never acknowledged, for example when the node drains. When the consumer is positioned again, their
//! spans end without an outcome.
//!
//! Limit: `UNSETTLED_MAX` spans. When it is reached, all of them end.

use super::traces;
use cloudlysis_core::consumer::{Delivery, Output};
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::stream::PlatformStream;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tracing::Span;

/// Maximum number of spans. A consumer never has so many unacknowledged messages.
const UNSETTLED_MAX: usize = 16_384;

/// The spans of one consumer's messages.
#[derive(Clone, Debug, Default)]
pub struct UnsettledSpans(Arc<Mutex<HashMap<String, Span>>>);

impl UnsettledSpans {
    fn locked(&self) -> MutexGuard<'_, HashMap<String, Span>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a span when a message is passed to its machine. `view` is set for projections.
    pub fn delivered(
        &self,
        node: &'static str,
        view: Option<&Name>,
        stream: PlatformStream,
        delivery: &Delivery,
    ) {
        let span = traces::process(node, stream, delivery);
        if span.is_disabled() {
            return;
        }
        if let Some(view) = view {
            span.record("view", view.as_str());
        }

        let mut spans = self.locked();
        if spans.len() >= UNSETTLED_MAX {
            spans.clear();
        }
        spans.insert(delivery.ack.clone(), span);
    }

    /// Ends the span of a message if the output acknowledges or terminates it.
    pub fn output_requested(&self, output: &Output) {
        if !traces::is_enabled() {
            return;
        }
        match output {
            Output::Ack { ack } => self.settled(ack, "acked"),
            Output::Term { ack, .. } => self.settled(ack, "terminated"),
            // The consumer is positioned again, so the open spans end without an outcome.
            Output::Position { .. } => self.locked().clear(),
            Output::Inspect { .. } | Output::Remove { .. } | Output::Fetch { .. } => {}
        }
    }

    fn settled(&self, ack: &str, outcome: &'static str) {
        let span = self.locked().remove(ack);
        if let Some(span) = span {
            span.record("outcome", outcome);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::traces::tests::{RecordedSpans, delivery, with_spans_enabled};
    use super::*;

    const STREAM: PlatformStream = PlatformStream::AggregateEvents;

    fn ack(delivery: &Delivery) -> Output {
        Output::Ack { ack: delivery.ack.clone() }
    }

    #[test]
    fn a_span_ends_when_its_message_is_acknowledged_or_terminated() {
        let recorded = RecordedSpans::default();
        with_spans_enabled(&recorded, || {
            let unsettled = UnsettledSpans::default();
            let [first, second] = [1, 2].map(delivery);
            unsettled.delivered("projection", Name::parse("orders").ok().as_ref(), STREAM, &first);
            unsettled.delivered("projection", None, STREAM, &second);
            assert_eq!(recorded.closed(), 0);
            unsettled.output_requested(&ack(&first));
            assert_eq!(recorded.closed(), 1);
            unsettled.output_requested(&Output::Term {
                ack: second.ack.clone(),
                reason: "a secret reason".into(),
            });
            assert_eq!((recorded.closed(), unsettled.locked().len()), (2, 0));
        });
        let spans = recorded.spans();
        let field_of = |nth: usize, field: &str| spans[nth].get(field).cloned();
        assert_eq!(field_of(0, "outcome").as_deref(), Some("acked"));
        assert_eq!(field_of(0, "view").as_deref(), Some("orders"));
        assert_eq!(field_of(1, "outcome").as_deref(), Some("terminated"));
        assert!(!format!("{spans:?}").contains("secret"), "{spans:?}");
    }

    #[test]
    fn the_number_of_unsettled_spans_is_limited() {
        let recorded = RecordedSpans::default();
        with_spans_enabled(&recorded, || {
            let unsettled = UnsettledSpans::default();
            for seq in 0..=UNSETTLED_MAX as u64 {
                unsettled.delivered("runner", None, STREAM, &delivery(seq));
            }
            assert_eq!((recorded.closed(), unsettled.locked().len()), (UNSETTLED_MAX, 1));
        });
    }

    #[test]
    fn nothing_is_stored_if_spans_are_disabled() {
        let unsettled = UnsettledSpans::default();
        tracing::subscriber::with_default(tracing::subscriber::NoSubscriber::new(), || {
            unsettled.delivered("runner", None, STREAM, &delivery(1));
        });
        assert_eq!(unsettled.locked().len(), 0);
    }
}
