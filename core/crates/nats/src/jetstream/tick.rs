//! Deadlines: streams, consumers and archives run when their deadline has passed.

use super::alarm::Owner;
use super::pull::{PullStatus, status_sender};
use super::{ConsumerKey, Input, JetStream, Output};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::Now;
use std::sync::Arc;

impl JetStream {
    pub(super) fn on_tick(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        for owner in self.alarms.due(now.mono) {
            match owner {
                Owner::Stream(name) => self.wake_stream(now, &name, cx)?,
                Owner::Consumer(key) => self.wake_consumer(now, &key, cx),
                Owner::Archive(id) => self.archives.set_due(&id),
            }
        }
        Ok(())
    }

    fn wake_stream(&mut self, now: Now, name: &Arc<str>, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        if let Some(stream) = self.streams.get_mut(name) {
            stream.ids.trim(now.wall, stream.config.duplicate_window_ns);
        }
        self.expire_messages(now, name, cx)?;
        self.end_idle_batches(now, name, cx);
        self.retry_refused_copies(now, name);
        self.fire_schedules(now, name, cx)?;
        self.arm_stream(now, name);
        Ok(())
    }

    fn wake_consumer(&mut self, now: Now, key: &ConsumerKey, cx: &mut Cx<'_, Input, Output>) {
        let Some((stream, name, consumer)) = self.consumer_mut(&key.stream, &key.consumer) else { return };
        if consumer.inactive_at().is_some_and(|at| at <= now.mono) {
            return self.delete_consumer(now, &stream, &name, cx);
        }

        consumer.catch_up(now.mono, status_sender(cx));
        let is_due = consumer.flush_due.is_some_and(|at| at <= now.mono);
        self.publish_advisories(&stream, &name, cx);
        if is_due {
            self.flush_consumer(now, &stream, &name, cx);
        }

        self.mark_ready(&stream, &name);
        self.arm_consumer(now, &stream, &name);
    }

    fn flush_consumer(
        &mut self,
        now: Now,
        stream: &str,
        consumer_name: &str,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some((_, _, consumer)) = self.consumer_mut(stream, consumer_name) else { return };
        consumer.flush(now);
        if let Some(stream) = self.streams.get(stream) {
            stream.store_consumer(consumer_name, cx);
        }
    }

    /// Writes all consumer states that have changed, and ends all waiting pull requests.
    pub(super) fn on_stopping(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) {
        let keys = self.streams.iter().flat_map(|(stream, entry)| {
            entry.consumers.keys().map(|consumer_name| (stream.clone(), consumer_name.clone()))
        });
        for (stream, consumer_name) in keys.collect::<Vec<_>>() {
            let Some((_, _, consumer)) = self.consumer_mut(&stream, &consumer_name) else { continue };
            consumer.pulls.end(|unserved| Some(PullStatus::ServerShutdown(unserved)), status_sender(cx));
            if consumer.changed {
                self.flush_consumer(now, &stream, &consumer_name, cx);
            }
            self.arm_consumer(now, &stream, &consumer_name);
        }
    }
}
