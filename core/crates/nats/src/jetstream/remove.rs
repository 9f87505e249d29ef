//! Removes messages: because of a limit, their age, a purge or a delete. The table, the index and the consumers are
//! updated together.

use super::api::Discard;
use super::consumer::{Consumer, Purge};
use super::log::Filters;
use super::stream::Stream;
use super::{Input, JetStream, Output};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Now;
use std::sync::Arc;

impl JetStream {
    /// Removes messages, in order, and skips those that are not stored. Returns the number of removed messages.
    pub(super) fn remove_messages(
        &mut self,
        now: Now,
        name: &Arc<str>,
        seqs: &[u64],
        cx: &mut Cx<'_, Input, Output>,
    ) -> u64 {
        let removed = self.remove_and_update(now, name, seqs, Consumer::on_removed, cx);
        if removed > 0
            && let Some(stream) = self.streams.get(name)
        {
            // A removed message is settled, so a consumer that had too many pending deliveries may continue.
            let consumers: Vec<Arc<str>> = stream.consumers.keys().cloned().collect();
            for consumer in &consumers {
                self.mark_ready(name, consumer);
            }
        }
        self.publish_all_advisories(name, cx);
        removed
    }

    fn publish_all_advisories(&mut self, name: &Arc<str>, cx: &mut Cx<'_, Input, Output>) {
        let consumers = self.streams.get(name).map(|stream| stream.consumers.iter());
        let with_notices =
            consumers.into_iter().flatten().filter(|(_, consumer)| !consumer.notices.is_empty());
        for consumer_name in with_notices.map(|(consumer_name, _)| consumer_name.clone()).collect::<Vec<_>>()
        {
            self.publish_advisories(name, &consumer_name, cx);
        }
    }

    /// Removes purged messages from the log. The caller must then call [`skip_purged`](Self::skip_purged) in the same step,
    /// which moves the consumers. As on the original server, a consumer that had too many pending deliveries continues
    /// with its next pull request, or when a message is stored.
    pub(super) fn purge_messages(
        &mut self,
        now: Now,
        name: &Arc<str>,
        seqs: &[u64],
        cx: &mut Cx<'_, Input, Output>,
    ) -> u64 {
        self.remove_and_update(
            now,
            name,
            seqs,
            |consumer, seq, subject, _| consumer.subtract_pending(seq, subject),
            cx,
        )
    }

    /// Removes the stored ones of these messages, and tells each consumer with `update_consumer`. Returns their number.
    fn remove_and_update(
        &mut self,
        now: Now,
        name: &Arc<str>,
        seqs: &[u64],
        update_consumer: impl Fn(&mut Consumer, u64, &str, Now),
        cx: &mut Cx<'_, Input, Output>,
    ) -> u64 {
        let Some(stream) = self.streams.get_mut(name) else { return 0 };

        let mut removed = 0;
        for seq in seqs {
            let Some(subject) = stream.remove_from_indexes(cx.txn(), *seq) else { continue };
            removed += 1;
            stream.remove_message(*seq, cx);
            for consumer in stream.consumers.values_mut() {
                update_consumer(consumer, *seq, &subject, now);
            }
        }
        if removed == 0 {
            return 0;
        }

        // Recovery finds the last sequence and the source positions in the messages. If those are gone, it needs the row.
        if !stream.log.contains(stream.log.last_seq()) || stream.has_lost_copies() {
            stream.store_row(cx);
        }
        let is_copy = !stream.upstreams.is_empty();
        if is_copy {
            // Copies that did not fit into the limits may fit now.
            self.copies_due.insert(name.clone());
        }
        self.arm_stream_and_consumers(now, name);
        removed
    }

    /// Moves the consumers past purged messages.
    pub(super) fn skip_purged(
        &mut self,
        now: Now,
        name: &Arc<str>,
        purge: &Purge<'_>,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some(stream) = self.streams.get_mut(name) else { return };
        for consumer in stream.consumers.values_mut() {
            consumer.on_purged(purge, &stream.log, cx.txn(), now);
        }
        self.publish_all_advisories(name, cx);
        self.arm_stream_and_consumers(now, name);
    }

    /// Removes the messages above the stream's limits: on one subject after a publish, on all subjects after a change
    /// of the limits.
    pub(super) fn enforce_limits(
        &mut self,
        now: Now,
        name: &Arc<str>,
        subject: Option<&Arc<str>>,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some(stream) = self.streams.get(name) else { return };
        let over = over_subject_limit(cx.txn(), stream, subject);
        self.remove_messages(now, name, &over, cx);
        let Some(stream) = self.streams.get(name) else { return };
        let over = over_stream_limits(stream);
        self.remove_messages(now, name, &over, cx);
        self.arm_stream(now, name);
    }
}

/// The oldest messages of each subject that has more messages than allowed.
fn over_subject_limit(txn: &dyn ReadTxn, stream: &Stream, subject: Option<&Arc<str>>) -> Vec<u64> {
    let Ok(max) = usize::try_from(stream.config.max_msgs_per_subject) else { return Vec::new() };
    if let Some(subject) = subject {
        let seqs = stream.log.on_subject(txn, subject);
        return seqs.iter().take(seqs.len().saturating_sub(max)).collect();
    }
    let over = |mut seqs: Vec<u64>| {
        seqs.truncate(seqs.len().saturating_sub(max));
        seqs
    };
    stream.log.by_subject(txn, &Filters::default(), Vec::push).into_values().flat_map(over).collect()
}

/// The oldest messages that exceed the stream's limits for messages and bytes. There are none if the stream refuses new
/// messages instead.
fn over_stream_limits(stream: &Stream) -> Vec<u64> {
    if stream.config.discard == Discard::New {
        return Vec::new();
    }

    let max = |limit: i64| u64::try_from(limit).unwrap_or(u64::MAX);
    let messages_max = max(stream.config.max_msgs);
    let bytes_max = max(stream.config.max_bytes);

    let mut messages = stream.log.len() as u64;
    let mut bytes = stream.log.bytes();
    let mut over = Vec::new();
    for (seq, meta) in stream.log.iter() {
        if messages <= messages_max && bytes <= bytes_max {
            break;
        }
        messages -= 1;
        bytes -= stream.log.bytes_of(meta);
        over.push(seq);
    }
    over
}
