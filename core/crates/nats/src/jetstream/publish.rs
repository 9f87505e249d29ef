//! Publishing: an admitted message is appended to the log. Then the messages that it replaces, and those above the
//! limits, are removed.
//!
//! ```text
//!  published ─► subject transform ─► admit ─► counter ─► log ─► republish, notify consumers ─► limits, rollup
//! ```

use super::admit::{Admission, Rollup, admit};
use super::api::ApiError;
use super::consumer::Purge;
use super::counter::{self, Count};
use super::directives::Directives;
use super::expiry::{Expiry, Ttl};
use super::log::{Filters, Meta};
use super::{Input, JetStream, Output, Response, StoredMessage, fast_batch, keep, no_responders};
use bytes::Bytes;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::header_block::HeaderBlock;
use cloudlysis_machine::wire::subject::Filter;
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Publish {
    pub subject: String,
    /// Where the ack is sent. Without it, the publisher gets no response.
    pub reply: Option<String>,
    /// The headers, unchanged.
    pub headers: HeaderBlock,
    pub payload: Bytes,
}

impl JetStream {
    pub(super) fn on_published(
        &mut self,
        now: Now,
        mut publish: Publish,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let name = self.captures.stream_of(&publish.subject).cloned();
        let Some((name, stream)) = name.and_then(|name| self.streams.get_key_value(&name)) else {
            no_responders(publish.reply, || publish.subject, cx);
            return Ok(());
        };
        if stream.is_closed {
            no_responders(publish.reply, || publish.subject, cx);
            return Ok(());
        }

        let name = name.clone();
        if let Some(subject) = stream.rules.transformed(&publish.subject) {
            publish.subject = subject;
        }
        if let Some(reply) = publish.reply.take_if(|reply| reply.ends_with(fast_batch::SUFFIX)) {
            return self.on_fast_batched(now, &name, reply, publish, cx);
        }
        if stream.config.no_ack {
            publish.reply = None;
        }

        let headers = publish.headers.clone();
        let directives = Directives::of(&headers);
        if let Some(id) = directives.batch {
            return self.on_batched(now, &name, id, publish, cx);
        }

        let reply = publish.reply.take();
        let response = self.publish_one(now, &name, publish, &directives, cx)?;
        if let Some(to) = reply {
            cx.emit(Output::Reply { to, response });
        }
        Ok(())
    }

    /// Stores or refuses a message that belongs to no atomic batch. Returns the response for its publisher.
    pub(super) fn publish_one(
        &mut self,
        now: Now,
        name: &Arc<str>,
        mut publish: Publish,
        directives: &Directives<'_>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Response, Halt> {
        let stream = &self.streams[name];
        let admission =
            admit(cx.txn(), stream, &publish, directives, now, &self.limits).and_then(|admission| {
                if matches!(admission, Admission::Store(_)) {
                    self.check_space(stream, std::slice::from_ref(&publish))?;
                }
                Ok(admission)
            });

        let published =
            |seq, duplicate, val| Response::Published { stream: name.to_string(), seq, duplicate, val };
        let refused = |error| Response::NotPublished { stream: name.to_string(), error };
        Ok(match admission {
            Ok(Admission::Store(plan)) => {
                plan.schedule.add_rollup_header(&mut publish);
                match self.apply_increment(name, &mut publish, plan.incr.as_ref(), None, cx.txn())? {
                    Ok(val) => {
                        let seq =
                            self.store(name, Arrival::published(publish, directives, plan.ttl, now), cx);
                        self.remove_displaced(now, name, plan.rollup, seq, cx);
                        self.cancel_requested_schedule(now, name, &plan.schedule, cx);
                        published(seq, false, val)
                    }
                    Err(error) => refused(error),
                }
            }
            Ok(Admission::Skip(plan)) => {
                let seq = self.skip(now, name, &publish, directives.msg_id, plan.rollup, cx);
                self.cancel_requested_schedule(now, name, &plan.schedule, cx);
                published(seq, false, None)
            }
            // Nothing is stored. The ack has the sequence of the earlier message, and is marked as a duplicate.
            Ok(Admission::Duplicate { seq }) => published(seq, true, None),
            Err(error) => refused(error),
        })
    }

    /// Applies a counter increment: the new value becomes the body of the message. The last value may come from an
    /// earlier message of the same batch, which is staged and not stored yet.
    ///
    /// Returns the new value, or the reason why the message is refused. The outer error is a failed read of the store.
    pub(super) fn apply_increment(
        &self,
        name: &str,
        publish: &mut Publish,
        incr: Option<&Count>,
        staged: Option<Bytes>,
        txn: &dyn ReadTxn,
    ) -> Result<Result<Option<String>, ApiError>, Halt> {
        let Some(incr) = incr else { return Ok(Ok(None)) };
        let stream = &self.streams[name];
        let last = if staged.is_some() {
            staged
        } else {
            let last = stream.log.last_on(txn, &publish.subject);
            let last = last.map(|seq| keep::read_message(&stream.config, &stream.bodies, txn, seq));
            last.transpose()?.map(|last| last.payload)
        };

        Ok(counter::count(last.as_ref(), incr).map(|count| {
            publish.payload = count.body();
            Some(count.text())
        }))
    }

    /// Assigns a sequence to a message that no consumer wants, without storing it. Returns the sequence.
    pub(super) fn skip(
        &mut self,
        now: Now,
        name: &Arc<str>,
        publish: &Publish,
        msg_id: Option<&str>,
        rollup: Option<Rollup>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> u64 {
        let stream = self.streams.get_mut(name).expect("the stream that admitted the message");
        let seq = stream.log.last_seq() + 1;
        stream.log.move_last(seq, Some(now.wall));
        stream.remember_id(msg_id, seq, now.wall);

        // No message has this sequence, so the stream's row must remember it.
        stream.store_row(cx);
        self.roll_up(now, name, rollup, &publish.subject, seq, cx);
        self.arm_stream(now, name);
        seq
    }

    /// Removes messages above the limits, and messages that the stored message replaces.
    pub(super) fn remove_displaced(
        &mut self,
        now: Now,
        name: &Arc<str>,
        rollup: Option<Rollup>,
        seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some(subject) = self.streams[name].log.subject(cx.txn(), seq) else { return };
        self.enforce_limits(now, name, Some(&subject), cx);
        self.roll_up(now, name, rollup, &subject, seq, cx);
    }

    /// Purges the older messages that a rollup message replaces.
    fn roll_up(
        &mut self,
        now: Now,
        name: &Arc<str>,
        rollup: Option<Rollup>,
        subject: &str,
        seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let log = &self.streams[name].log;
        let (older, filter): (Vec<u64>, _) = match rollup {
            None => return,
            Some(Rollup::Subject) => {
                let filter = Filter::parse(subject).ok();
                let older = match &filter {
                    // A message on a subject with wildcards replaces all messages that match this subject.
                    Some(filter) => log.matching(cx.txn(), &Filters::new(vec![filter.clone()])),
                    None => log.on_subject(cx.txn(), subject).iter().collect(),
                };
                (older, filter)
            }
            Some(Rollup::All) => (log.iter().map(|(stored_seq, _)| stored_seq).collect(), None),
        };

        // The rollup message itself stays.
        let (older, _) = older.split_at(older.partition_point(|stored_seq| *stored_seq < seq));
        self.purge_messages(now, name, older, cx);
        let purge = Purge { seqs: older, filter: filter.as_ref(), needs_advisory: true };
        self.skip_purged(now, name, &purge, cx);
    }

    /// Appends a message to the log and notifies the consumers.
    pub(super) fn store(
        &mut self,
        name: &Arc<str>,
        arrival: Arrival<'_>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> u64 {
        let stream = self.streams.get_mut(name).expect("the stream that admitted the message");
        let Arrival { subject, headers, payload, msg_id, expiry, seq, stored_at } = arrival;
        let seq = seq.unwrap_or(stream.log.last_seq() + 1);
        let subject = stream.log.shared_subject(&subject);
        let message = StoredMessage { seq, subject: subject.clone(), headers, payload, stored_at };

        // Before the append, because the copy names the previous sequence on its subject.
        if let Some(republished) = stream.republished(cx.txn(), &message) {
            cx.emit(republished);
        }

        let meta = Meta::new(&subject, message.headers.len(), message.payload.len(), stored_at);
        stream.log.append(cx.txn(), seq, &subject, meta);
        stream.remember_id(msg_id, seq, stored_at);
        if let Some(expiry) = expiry {
            stream.expiries.insert(seq, expiry);
        }

        stream.index_schedule(&message, cx);
        stream.store_message(message, cx);
        self.notify_consumers(name, &subject, seq);
        seq
    }

    /// Notifies the consumers that want a message, and the streams that copy from this one.
    pub(super) fn notify_consumers(&mut self, name: &Arc<str>, subject: &Arc<str>, seq: u64) {
        let Some(stream) = self.streams.get_mut(name) else { return };
        let mut ready = Vec::new();
        for (consumer_name, consumer) in &mut stream.consumers {
            if consumer.on_stored(seq, subject) && consumer.can_deliver() {
                ready.push(consumer_name.clone());
            }
        }
        for consumer_name in ready {
            self.mark_ready(name, &consumer_name);
        }

        if !self.downstreams.is_empty() {
            self.mark_copies_due(name);
        }
    }
}

/// A message that is about to be stored.
pub(super) struct Arrival<'h> {
    pub(super) subject: String,
    pub(super) headers: HeaderBlock,
    pub(super) payload: Bytes,
    pub(super) msg_id: Option<&'h str>,
    pub(super) expiry: Option<Expiry>,
    /// Its sequence; `None` for the next one.
    pub(super) seq: Option<u64>,
    pub(super) stored_at: Wall,
}

impl<'h> Arrival<'h> {
    /// A message from a client.
    pub(super) fn published(
        publish: Publish,
        directives: &Directives<'h>,
        ttl: Option<Ttl>,
        now: Now,
    ) -> Self {
        let Publish { subject, headers, payload, reply: _ } = publish;
        let expiry = ttl.map(|ttl| ttl.from(now.wall, directives.is_marker()));
        Self { subject, headers, payload, msg_id: directives.msg_id, expiry, seq: None, stored_at: now.wall }
    }
}
