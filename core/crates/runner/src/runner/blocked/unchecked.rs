//! Signals that were stored while no runner was up, and that find no instance.
//!
//! Their senders got no refusal, and will not send them again. So they become dead letters. Each has the key of its own subject,
//! because the key of the instance would hold back the event that starts it.
//!
//! - INV-SIGNAL-1: a signal whose sender was not told that its instance is missing reaches the instance, or is a dead letter.

use crate::runner::registry::faults;
use crate::runner::{Cx, Runner, Source};
use crate::saga::{self, InstanceEvent};
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, NewDeadLetter};
use cloudlysis_machine::wire::envelope::{Occurrence, WorkflowEvent};
use cloudlysis_machine::wire::headers::SIGNAL_UNCHECKED;
use cloudlysis_machine::wire::id::CommandId;
use cloudlysis_machine::wire::stream::ConsumerName;
use cloudlysis_machine::{Now, ReadTxn, Result};
use cloudlysis_manifest::manifest::Trigger;

impl Runner {
    /// Whether this is such a signal. A recovery reads signals again, whose instances may be removed or not rebuilt yet.
    pub(crate) fn lacks_instance(&self, signal: &InstanceEvent, txn: &dyn ReadTxn) -> Result<bool> {
        // Injected fault: the signal is ignored, like one that was checked.
        if signal.unchecked_seq.is_none() || self.config.faults.has(faults::UNCHECKED_SIGNAL_DROPPED) {
            return Ok(false);
        }

        let before = self.streams.previous_owner(Source::Results);
        let is_read_again = before.is_some_and(|before| signal.unchecked_seq <= Some(before.seen));
        let InstanceEvent { tenant, saga, correlation, .. } = signal;
        Ok(!is_read_again && saga::queries::row(txn, tenant, saga, correlation)?.is_none())
    }

    pub(crate) fn dead_letter_unchecked(
        &mut self,
        now: Now,
        signal: &InstanceEvent,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let (Some(event), Some(stream_seq)) = (message_of(signal), signal.unchecked_seq) else {
            return Ok(());
        };
        let subject = event.route().subject().to_string();
        let consumer = ConsumerName::new(Source::Results.role(), None, self.config.partition);
        let Some(key) = DeadLetterKey::source(consumer.as_str(), &subject) else { return Ok(()) };

        let mut headers = event.context.headers(&event.tenant);
        headers.append(SIGNAL_UNCHECKED, "true");
        let stream = Source::Results.stream();
        let message = NewDeadLetter {
            stream: stream.name(),
            stream_seq,
            stored_at: signal.stored_at,
            subject: &subject,
            headers: &headers,
            payload: &event.encode(),
            definition: None,
        };

        let detail = format!(
            "saga `{}` has no instance \"{}\": replay the signal when it exists",
            event.saga, event.correlation
        );
        let cause = Cause { kind: "instance_not_found".to_owned(), detail };
        self.add_dead_letters(now, &key, &[message], Some((stream, stream_seq)), Some(cause), cx)
    }
}

/// The message from which a signal came.
fn message_of(signal: &InstanceEvent) -> Option<WorkflowEvent> {
    let InstanceEvent { tenant, saga, correlation, cause, trigger, event, context, .. } = signal.clone();
    let Trigger::Signal { signal } = trigger else { return None };

    Some(WorkflowEvent {
        id: CommandId::parse(cause.strip_prefix("signal/")?).ok()?,
        tenant,
        saga,
        correlation,
        what: Occurrence::Signal { signal, payload: event["payload"].clone() },
        timestamp: event["timestamp"].as_str().map(str::to_owned),
        context,
    })
}
