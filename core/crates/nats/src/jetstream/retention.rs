//! Retention: removes messages that no consumer needs any more.
//!
//! | stream | a message is removed |
//! |---|---|
//! | limits | only by a limit |
//! | work queue | when any consumer acks or terminates it |
//! | interest | when all consumers whose filters match have settled it or were deleted; without such consumers it is never stored |
//!
//! A message that reached `max_deliver` is not needed, but it stays: only an ack checks whether a message can be
//! removed. This can be an ack of the message itself or, in an interest stream, the ack of another consumer.

use super::api::{AckPolicy, ApiError, ConsumerConfig, DeliverPolicy, Retention};
use super::consumer::Consumer;
use super::error::error;
use super::log::Filters;
use super::stream::Stream;
use super::{Input, JetStream, Output, consumer_config};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Now;
use std::sync::Arc;

impl Consumer {
    /// Whether a message must stay in the stream for this consumer.
    fn needs(&self, seq: u64, subject: &str) -> bool {
        seq > self.floor.stream_seq
            && self.filters.matches(subject)
            // If an ack includes all earlier deliveries, every message above the ack floor is unsettled.
            && (seq >= self.next_seq
                || matches!(self.config.ack_policy, AckPolicy::All | AckPolicy::FlowControl)
                || self.pending.contains_key(&seq))
    }
}

impl Stream {
    /// Whether a message on this subject is stored. An interest stream stores it only if a consumer wants it.
    pub(super) fn is_wanted(&self, subject: &str) -> bool {
        self.config.retention != Retention::Interest
            || self.consumers.values().any(|consumer| consumer.filters.matches(subject))
    }

    /// The messages at or after `from` that no consumer needs.
    fn unneeded(&self, txn: &dyn ReadTxn, from: u64) -> Vec<u64> {
        let mut unneeded = Vec::new();
        self.log.visit(txn, &Filters::default(), from, &mut |subject, seq| {
            if !self.is_needed(seq, subject) {
                unneeded.push(seq);
            }
        });
        unneeded.sort_unstable();
        unneeded
    }

    fn is_needed(&self, seq: u64, subject: &str) -> bool {
        self.consumers.values().any(|consumer| consumer.needs(seq, subject))
    }
}

impl JetStream {
    /// Removes messages that a consumer has settled, if no other consumer needs them.
    pub(super) fn remove_settled(
        &mut self,
        now: Now,
        name: &Arc<str>,
        settled: Vec<u64>,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some(stream) = self.streams.get(name) else { return };
        let released = match stream.config.retention {
            Retention::Limits => return,
            Retention::Workqueue => settled,
            Retention::Interest => {
                let is_unneeded = |seq: &u64| {
                    let subject = stream.log.subject(cx.txn(), *seq);
                    subject.is_some_and(|subject| !stream.is_needed(*seq, &subject))
                };
                settled.into_iter().filter(is_unneeded).collect()
            }
        };
        self.remove_messages(now, name, &released, cx);
    }

    /// The stream has changed to interest retention: removes all settled messages. Without consumers, it removes all
    /// messages. As on the original server, messages that no consumer ever wanted stay.
    pub(super) fn remove_settled_for_interest(
        &mut self,
        now: Now,
        name: &Arc<str>,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some(stream) = self.streams.get(name) else { return };
        let is_wanted =
            |seq: u64| stream.log.subject(cx.txn(), seq).is_some_and(|subject| stream.is_wanted(&subject));
        let mut settled = stream.unneeded(cx.txn(), 0);
        settled.retain(|seq| stream.consumers.is_empty() || is_wanted(*seq));
        self.remove_messages(now, name, &settled, cx);
    }

    /// Removes the messages at or after `from` that no consumer needs any more, after a consumer was deleted or changed.
    /// Only a stream with interest retention removes any.
    pub(super) fn remove_unneeded_messages(
        &mut self,
        now: Now,
        name: &Arc<str>,
        from: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some(stream) = self.streams.get(name) else { return };
        if stream.config.retention == Retention::Interest {
            let unneeded = stream.unneeded(cx.txn(), from);
            self.remove_messages(now, name, &unneeded, cx);
        }
    }
}

/// Whether a new consumer is compatible with the other consumers of its stream.
pub(super) fn check_new(stream: &Stream, name: &str, config: &ConsumerConfig) -> Result<(), ApiError> {
    if stream.config.retention != Retention::Workqueue {
        return Ok(());
    }
    if !matches!(config.ack_policy, AckPolicy::Explicit | AckPolicy::FlowControl) {
        return Err(error(400, 10_098, "workqueue stream requires explicit ack"));
    }
    if config.deliver_policy != DeliverPolicy::All {
        return Err(error(400, 10_101, "consumer must be deliver all on workqueue stream"));
    }
    let is_filtered = config.filter_subject.is_some() || !config.filter_subjects.is_empty();
    if !stream.consumers.is_empty() && !is_filtered {
        let why = "multiple non-filtered consumers not allowed on workqueue stream";
        return Err(error(400, 10_099, why));
    }
    check_unique(stream, name, config)
}

/// Whether no other consumer of a work queue has an overlapping filter.
pub(super) fn check_unique(stream: &Stream, name: &str, config: &ConsumerConfig) -> Result<(), ApiError> {
    if stream.config.retention != Retention::Workqueue {
        return Ok(());
    }
    let filters = consumer_config::filters(config)?;
    let others = stream.consumers.iter().filter(|(other, _)| other.as_ref() != name);
    if others.into_iter().any(|(_, other)| other.filters.overlap(&filters)) {
        return Err(error(400, 10_100, "filtered consumer not unique on workqueue stream"));
    }
    Ok(())
}
