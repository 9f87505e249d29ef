//! Faults that happen in a real cluster without a client's request: the leader changes, a consumer's state is rolled
//! back, or the end of a log is lost.
//!
//! A fault is an input like any other, so its consequences are durable and checked. [`Fault::LogTruncated`] and
//! [`Fault::MessagesLost`] break the guarantees of the original server. The other faults can happen at any time.

use super::pull::status_sender;
use super::stream::Stream;
use super::{Input, JetStream, Output, PullStatus};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::Now;

/// A fault of a stream or a consumer. If the stream or consumer does not exist, the fault has no effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Message ids left the duplicate window early, or were lost in a restart.
    MessageIdsLost { stream: String, ids: Vec<String> },
    /// The pull requests that wait at a consumer were lost.
    PullsLost {
        stream: String,
        consumer: String,
        /// The status that the clients get: [`PullStatus::LeadershipChange`] if the leader stepped down, none if it crashed.
        status: Option<PullStatus>,
    },
    /// The ack wait of a pending delivery ended early.
    AckWaitEnded { stream: String, consumer: String, stream_seq: u64 },
    /// A consumer lost all changes since its last flush. Its waiting pull requests stay.
    ConsumerRolledBack { stream: String, consumer: String },
    /// The position of a consumer is after the end of the stream, because an earlier leader had delivered more
    /// messages. Its pull requests are lost without a status.
    ConsumerAhead {
        stream: String,
        consumer: String,
        /// The distance from the end of the stream.
        by: u64,
    },
    /// Acknowledged messages in the middle of a stream were lost. Consumers that have not received them never will.
    MessagesLost {
        stream: String,
        /// The first lost sequence.
        from_seq: u64,
        /// The last lost sequence.
        to_seq: u64,
    },
    /// Acknowledged messages at the end of a stream were lost, together with their message ids. Their sequences are
    /// assigned again.
    LogTruncated {
        stream: String,
        /// The new last sequence.
        last_seq: u64,
    },
}

impl JetStream {
    pub(super) fn on_faulted(
        &mut self,
        now: Now,
        fault: &Fault,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        match fault {
            Fault::MessageIdsLost { stream, ids } => {
                let Some((name, _)) = self.streams.get_key_value(stream.as_str()) else { return Ok(()) };
                let name = name.clone();
                if let Some(stream) = self.streams.get_mut(&name) {
                    for id in ids {
                        stream.ids.remove(id);
                    }
                }
                self.arm_stream(now, &name);
            }
            Fault::PullsLost { stream, consumer, status: told } => {
                let Some((stream, consumer, state)) = self.consumer_mut(stream, consumer) else {
                    return Ok(());
                };
                state.pulls.end(|_| told.clone(), status_sender(cx));
                self.arm_consumer(now, &stream, &consumer);
            }
            Fault::AckWaitEnded { stream, consumer, stream_seq } => {
                let Some((stream, consumer, state)) = self.consumer_mut(stream, consumer) else {
                    return Ok(());
                };
                state.end_ack_wait(*stream_seq);
                self.publish_advisories(&stream, &consumer, cx);
                self.mark_ready(&stream, &consumer);
                self.arm_consumer(now, &stream, &consumer);
            }
            Fault::ConsumerRolledBack { stream, consumer } => {
                let Some((stream, consumer, _)) = self.consumer_mut(stream, consumer) else { return Ok(()) };
                if let Some(stream) = self.streams.get_mut(&stream)
                    && let Some(consumer) = stream.consumers.get_mut(&consumer)
                {
                    consumer.restore(now, &stream.log, cx.txn());
                }
                self.mark_ready(&stream, &consumer);
                self.arm_consumer(now, &stream, &consumer);
            }
            Fault::ConsumerAhead { stream, consumer, by } => {
                let Some((stream, consumer, state)) = self.consumer_mut(stream, consumer) else {
                    return Ok(());
                };
                state.pulls.end(|_| None, status_sender(cx));
                if let Some(stream) = self.streams.get_mut(&stream)
                    && let Some(consumer) = stream.consumers.get_mut(&consumer)
                {
                    consumer.run_ahead(&stream.log, cx.txn(), *by);
                }
                self.arm_consumer(now, &stream, &consumer);
            }
            Fault::MessagesLost { stream, from_seq, to_seq } => {
                let Some((name, stream)) = self.streams.get_key_value(stream.as_str()) else { return Ok(()) };
                let name = name.clone();
                let in_hole = stream.log.range(*from_seq).map(|(seq, _)| seq).take_while(|seq| seq <= to_seq);
                let lost: Vec<u64> = in_hole.collect();
                self.remove_messages(now, &name, &lost, cx);
            }
            Fault::LogTruncated { stream, last_seq } => self.truncate_log(now, stream, *last_seq, cx)?,
        }
        Ok(())
    }

    /// Loses the messages after `last_seq`, as if they had never been published.
    fn truncate_log(
        &mut self,
        now: Now,
        stream: &str,
        last_seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some((name, _)) = self.streams.get_key_value(stream) else { return Ok(()) };
        let name = name.clone();
        let Some(stream) = self.streams.get_mut(&name).filter(|stream| last_seq < stream.log.last_seq())
        else {
            return Ok(());
        };

        stream.lose_messages_after(last_seq, cx)?;

        // The lost sequences are assigned again, so a run that lists them must be rewritten in this turn. That cannot
        // wait for a tick.
        self.indexing.may_write_runs = true;

        // Consumers that were past the new end move back to it.
        for consumer in stream.consumers.values_mut() {
            consumer.reconcile(&stream.log, cx.txn());
        }
        for consumer in stream.consumers.keys().cloned().collect::<Vec<_>>() {
            self.mark_ready(&name, &consumer);
        }
        self.arm_stream_and_consumers(now, &name);
        Ok(())
    }
}

impl Stream {
    /// Removes the messages after `last_seq`, and everything that remembers them. Their sequences become free again.
    fn lose_messages_after(&mut self, last_seq: u64, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        let lost: Vec<u64> = self.log.range(last_seq + 1).map(|(seq, _)| seq).collect();
        for seq in lost {
            self.remove_from_indexes(cx.txn(), seq);
            self.remove_message(seq, cx);
        }
        self.log.move_last(last_seq, self.log.last_at());

        // A lost message is no duplicate if it is published or copied again.
        self.last_msg_id = None;
        self.ids.remove_after(last_seq);
        self.rewind_copies(last_seq, cx.txn())?;

        self.store_row(cx);
        Ok(())
    }
}
