//! Which messages of an origin are copied, and what the origin learns about it.
//!
//! | the mirror or source has | its messages are selected by | after a copy |
//! |---|---|---|
//! | no `consumer` | its own filters and start | the message leaves a work queue |
//! | a `consumer` | that consumer of the origin, which the user has created | the consumer has an ack |

use super::{Scanned, Upstream};
use crate::jetstream::api::{AckPolicy, ApiError, Retention, SourceConsumer};
use crate::jetstream::consumer::Consumer;
use crate::jetstream::error::{consumer_not_found, error};
use crate::jetstream::stream::Stream;
use crate::jetstream::{Input, JetStream, Output};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Now;

/// The messages of an origin for one mirror or source.
#[derive(Clone, Copy)]
pub(super) struct Selection<'a> {
    upstream: &'a Upstream,
    pub(super) origin: &'a Stream,
    consumer: Option<&'a Consumer>,
}

impl Selection<'_> {
    pub(super) fn is_paused(self) -> bool {
        self.consumer.is_some_and(Consumer::is_paused)
    }

    /// The first message to copy at or after `from`.
    pub(super) fn first(self, txn: &dyn ReadTxn, from: u64) -> Option<u64> {
        match self.consumer {
            Some(consumer) => consumer.first_unacked(&self.origin.log, txn, from),
            None => self.origin.log.next_matching(txn, &self.upstream.filters, from),
        }
    }

    /// The number of messages to copy, if `from` is the next sequence.
    pub(super) fn lag(self, from: u64) -> u64 {
        match self.consumer {
            Some(consumer) => consumer.num_pending + consumer.pending.len() as u64,
            None => self.origin.log.count_matching_at_most(&self.upstream.filters, from),
        }
    }

    /// The state after a scan to the end of the origin.
    pub(super) fn end(self) -> Scanned {
        let created_ns = self.consumer.map_or(self.origin.created_ns, |consumer| consumer.created_ns);
        Scanned { created_ns, to_seq: self.origin.log.last_seq() }
    }
}

impl Upstream {
    /// The error says why the consumer in the configuration cannot be used.
    pub(super) fn select<'a>(&'a self, origin: &'a Stream) -> Result<Selection<'a>, ApiError> {
        let consumer = self.source.consumer.as_ref().map(|wanted| self.find_consumer(wanted, origin));
        Ok(Selection { upstream: self, origin, consumer: consumer.transpose()? })
    }

    fn find_consumer<'a>(
        &self,
        wanted: &SourceConsumer,
        origin: &'a Stream,
    ) -> Result<&'a Consumer, ApiError> {
        let consumer = origin.consumers.get(wanted.name.as_str()).ok_or_else(consumer_not_found)?;
        if consumer.config.ack_policy != AckPolicy::FlowControl {
            let (number, kind) = if self.is_mirror { (10_214, "mirror") } else { (10_217, "source") };
            return Err(error(
                400,
                number,
                format!("stream {kind} consumer requires flow control ack policy"),
            ));
        }

        let unusable = |why| Err(unreachable(self.is_mirror, why));
        if consumer.config.deliver_subject.as_ref() != Some(&wanted.deliver_subject) {
            return unusable(format!(
                "consumer {} does not deliver to {}",
                wanted.name, wanted.deliver_subject
            ));
        }
        if let Some(field) = consumer.unsupported_for_copies() {
            return unusable(format!(
                "copying through a consumer with {field} is not supported by this broker"
            ));
        }
        Ok(consumer)
    }
}

/// The error that a mirror or a source reports if its origin cannot be read.
pub(super) fn unreachable(is_mirror: bool, why: String) -> ApiError {
    error(500, if is_mirror { 10_029 } else { 10_045 }, why)
}

/// How far an origin has been copied.
#[derive(Debug)]
pub(crate) struct Progress {
    /// The messages that were just copied.
    pub(super) copied: Vec<u64>,
    /// No selected message up to this sequence remains to be copied.
    pub(super) last: u64,
}

impl Progress {
    pub(crate) const fn has_copies(&self) -> bool {
        !self.copied.is_empty()
    }
}

impl JetStream {
    /// Tells an origin of this machine how far it has been copied, through `consumer` or without one.
    pub(super) fn settle_copied(
        &mut self,
        now: Now,
        origin: &str,
        consumer: Option<&str>,
        progress: &Progress,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some(name) = self.streams.get_key_value(origin).map(|(name, _)| name.clone()) else { return };
        let Some(stream) = self.streams.get_mut(origin) else { return };
        let Some(consumer_name) = consumer else {
            if stream.config.retention == Retention::Workqueue && progress.has_copies() {
                self.remove_messages(now, &name, &progress.copied, cx);
            }
            return;
        };

        let Some(consumer) = stream.consumers.get_mut(consumer_name) else { return };
        let settled = consumer.ack_copied(progress.last, &stream.log, cx.txn(), now);
        if !settled.is_empty() {
            self.arm_consumer(now, &name, &consumer_name.into());
            self.remove_settled(now, &name, settled, cx);
        }
    }
}
