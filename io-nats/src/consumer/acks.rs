//! Delayed acknowledgements, as in TCP. A cluster replicates those that arrive together in one write.
//!
//! An acknowledgement only frees room at the broker, so a late or lost one changes no result. With the policy `all`, only the last
//! one is sent.
//!
//! Limits: [`DELAY`], and a quarter of the consumer's `max_ack_pending`.

use crate::client::JetStreamClient;
use crate::task;
use bytes::Bytes;
use cloudlysis_core::wire::jetstream::{AckPolicy, ConsumerConfig};
use futures_util::FutureExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;

const DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
struct Buffer {
    subjects: Vec<String>,
    /// The number of messages that they acknowledge.
    messages: i64,
    messages_max: i64,
    is_cumulative: bool,
    has_timer: bool,
}

impl Buffer {
    /// Returns whether they must be sent now.
    fn add(&mut self, subject: String) -> bool {
        if self.is_cumulative {
            self.subjects.clear();
        }
        self.subjects.push(subject);
        self.messages += 1;
        self.messages >= self.messages_max
    }
}

/// It sends the rest when it is dropped.
#[derive(Debug)]
pub(super) struct Acks {
    broker: JetStreamClient,
    runtime: Handle,
    buffered: Mutex<Buffer>,
}

impl Acks {
    pub(super) fn new(broker: JetStreamClient, runtime: Handle) -> Arc<Self> {
        Arc::new(Self { broker, runtime, buffered: Mutex::default() })
    }

    fn buffered(&self) -> MutexGuard<'_, Buffer> {
        self.buffered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn configure(&self, consumer: &ConsumerConfig) {
        let mut buffered = self.buffered();
        buffered.messages_max = consumer.max_ack_pending / 4;
        buffered.is_cumulative = consumer.ack_policy == AckPolicy::All;
    }

    pub(super) fn add(self: &Arc<Self>, subject: String) {
        let mut buffered = self.buffered();
        if buffered.add(subject) {
            self.send_all(&mut buffered);
        } else if !buffered.has_timer {
            buffered.has_timer = true;
            self.start_timer();
        }
    }

    fn start_timer(self: &Arc<Self>) {
        let acks = Arc::downgrade(self);
        task::spawn_on(&self.runtime, async move {
            tokio::time::sleep(DELAY).await;
            if let Some(acks) = acks.upgrade() {
                acks.buffered().has_timer = false;
                acks.flush();
            }
        });
    }

    pub(super) fn flush(&self) {
        self.send_all(&mut self.buffered());
    }

    fn send_all(&self, buffered: &mut Buffer) {
        buffered.messages = 0;
        for subject in buffered.subjects.drain(..) {
            self.send(subject, Bytes::from_static(b"+ACK"));
        }
    }

    pub(super) fn send(&self, subject: String, payload: Bytes) {
        let broker = self.broker.clone();
        let mut sending = Box::pin(async move { broker.acknowledge(subject, payload).await });
        // There is room in the client's queue almost always: a task of its own for every ack would cost more than the ack.
        if sending.as_mut().now_or_never().is_none() {
            task::spawn_on(&self.runtime, sending);
        }
    }
}

impl Drop for Acks {
    fn drop(&mut self) {
        self.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_counts_messages_although_one_acknowledgement_covers_them() {
        for (is_cumulative, expected) in [(false, "abc"), (true, "c")] {
            let mut buffered = Buffer { messages_max: 3, is_cumulative, ..Buffer::default() };
            assert_eq!(["a", "b", "c"].map(|subject| buffered.add(subject.to_owned())), [false, false, true]);
            assert_eq!(buffered.subjects.concat(), expected);
        }
    }
}
