//! Reads the entries of an archive during a restore: the state of the stream, the consumers and the messages.

use super::{Phase, Restore, Target, failed, failed_because, name_exists, out_of_resources};
use crate::jetstream::api::{AckPolicy, ApiError, Discard, StreamConfig, StreamState};
use crate::jetstream::archive::{CONSUMER, Head, STATE, consumers};
use crate::jetstream::archives::Budget;
use crate::jetstream::directives::TTL;
use crate::jetstream::error::error;
use crate::jetstream::expiry::{Expiry, Ttl, parse_ttl};
use crate::jetstream::log::Meta;
use crate::jetstream::record::{ConsumerRow, ConsumerState};
use crate::jetstream::upstream::record_position;
use crate::jetstream::{Input, JetStream, Output, StoredMessage, consumer_config, stream_config};
use bytes::Bytes;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::header_block::HeaderBlock;
use cloudlysis_machine::wire::subject::Subject;
use std::collections::BTreeMap;

/// Maximum size of an entry that is not a message.
const ENTRY_BYTES_MAX: usize = 16 << 20;
const CONSUMERS_BYTES_MAX: usize = 64 << 20;
/// Maximum size of headers that the index can store.
const HEADER_BYTES_MAX: usize = 1 << 24;
/// Larger sequences are invalid.
const SEQ_MAX: u64 = u64::MAX >> 1;

/// Checks that the state of a stream is consistent.
fn check_state(state: &StreamState) -> Result<(), ApiError> {
    let StreamState { messages, first_seq, last_seq, .. } = *state;
    let refused = |why: &str| Err(failed(format_args!("invalid stream state: {why}")));
    let is_new = (messages, first_seq, last_seq) == (0, 0, 0);
    if !is_new && (first_seq == 0 || last_seq > SEQ_MAX || first_seq > last_seq + 1) {
        return refused("inconsistent message count or sequence range");
    }
    if !is_new && messages > last_seq + 1 - first_seq {
        return refused("message count exceeds sequence range");
    }
    Ok(())
}

/// Parses `state.json`.
fn read_state(body: &[u8]) -> Result<StreamState, ApiError> {
    let error = |why| failed(format_args!("error in {STATE}: {why}"));
    let state: serde_json::Value = serde_json::from_slice(body).map_err(error)?;
    if state["consumer_count"].as_i64().is_some_and(|count| count < 0) {
        return Err(failed("invalid stream state: negative consumer count"));
    }
    let state = serde_json::from_value(state).map_err(error)?;
    check_state(&state)?;
    Ok(state)
}

impl JetStream {
    /// Reads the next entry. Returns `false` if it is not complete yet.
    pub(super) fn read_entry(
        &mut self,
        now: Now,
        restore: &mut Restore,
        budget: &mut Budget,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<bool, ApiError> {
        let Some(head) = restore.reader.head().map_err(failed)? else { return Ok(false) };

        // The head is checked first, so that the body of a refused entry is never buffered.
        match restore.phase {
            Phase::State if head.name != STATE => return Err(failed("expected state.json first")),
            Phase::Consumers(_) if !head.name.starts_with(CONSUMER) => {
                return Err(failed(format_args!("expected consumer, found {:?}", head.name)));
            }
            Phase::State | Phase::Consumers(_) if head.body_bytes() > ENTRY_BYTES_MAX => {
                return Err(out_of_resources());
            }
            Phase::Messages if head.is_end() => {
                restore.phase = Phase::Done;
                return Ok(true);
            }
            Phase::Messages => self.check_message(head, restore.target.as_ref(), &restore.config)?,
            Phase::State | Phase::Consumers(_) | Phase::Done => {}
        }

        let Some((head, body)) = restore.reader.entry().map_err(failed)? else { return Ok(false) };
        budget.spend(body.len());
        match restore.phase {
            Phase::State => self.create_closed_stream(now, restore, &body, cx)?,
            Phase::Consumers(remaining) => {
                let name = head.name.strip_prefix(CONSUMER).unwrap_or_default();
                self.buffer_consumer(now, restore, name, &body)?;
                restore.phase = if remaining > 1 { Phase::Consumers(remaining - 1) } else { Phase::Messages };
            }
            Phase::Messages => self.restore_message(now, restore, &head, &body, cx)?,
            Phase::Done => {}
        }
        Ok(true)
    }

    /// Creates the stream. Until the end of the restore, nobody else can use it.
    fn create_closed_stream(
        &mut self,
        now: Now,
        restore: &mut Restore,
        body: &[u8],
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), ApiError> {
        let state = read_state(body)?;
        let config = restore.config.clone();
        if self.streams.contains_key(config.name.as_str()) {
            return Err(name_exists());
        }

        let add_error = |why| failed_because("error adding stream", &why);
        stream_config::check_replicas(&config, self.limits.replicas_max).map_err(add_error)?;
        let name = self.insert_stream(now, config, cx).map_err(add_error)?;

        let Some(stream) = self.streams.get_mut(&name) else { return Ok(()) };
        stream.is_closed = true;

        // The sequences before the first message of the archive stay assigned.
        let restored_seq = state.first_seq.saturating_sub(1);
        stream.log.move_last(restored_seq, None);
        stream.store_row(cx);

        let created_ns = stream.created_ns;
        restore.target = Some(Target { name, created_ns, last_seq: state.last_seq, restored_seq });
        let consumers = state.consumer_count;
        restore.phase = if consumers > 0 { Phase::Consumers(consumers) } else { Phase::Messages };
        Ok(())
    }

    /// Keeps a consumer in memory until all messages are restored: until then it has nothing to deliver.
    fn buffer_consumer(
        &mut self,
        now: Now,
        restore: &mut Restore,
        name: &str,
        body: &[u8],
    ) -> Result<(), ApiError> {
        let (config, mut state) = consumers::read(name, body).map_err(failed)?;
        let add_error = |why: ApiError| failed_because(&format!("failed to add consumer {name:?}"), &why);
        let name_in_config = consumer_config::name(&config).map_err(add_error)?.unwrap_or(name).to_owned();
        let config = consumer_config::normalise(config, &restore.config, &self.limits, &self.account, false)
            .map_err(add_error)?;

        let max = self.account.consumers_max(&restore.config);
        if restore.consumers.len() >= max.min(self.limits.consumers_per_stream_max) {
            return Err(add_error(error(400, 10_026, "maximum consumers limit reached")));
        }
        restore.consumers_bytes += body.len();
        if restore.consumers_bytes > CONSUMERS_BYTES_MAX {
            return Err(out_of_resources());
        }

        // Sequences below the first message are settled.
        let last_removed_seq = restore.target.as_ref().map_or(0, |target| target.restored_seq);
        for position in [&mut state.delivered, &mut state.ack_floor] {
            position.stream_seq = position.stream_seq.max(last_removed_seq);
        }
        if config.ack_policy == AckPolicy::None {
            state = ConsumerState { pending: BTreeMap::new(), ..state };
        }

        let created_ns = self.created_ns(now);
        restore.consumers.push(ConsumerRow { name: name_in_config, config, created_ns, state });
        Ok(())
    }

    /// Checks the head of a message entry before its body is read. `target` is the stream that the restore has created.
    fn check_message(
        &self,
        head: &Head,
        target: Option<&Target>,
        config: &StreamConfig,
    ) -> Result<(), ApiError> {
        let Head { seq, header_bytes, .. } = *head;
        let Some(target) = target else { return Ok(()) };
        let bytes = head.body_bytes();

        if seq == 0 {
            return Err(failed("expected message sequence"));
        }
        if bytes > self.limits.message_bytes_max || header_bytes >= HEADER_BYTES_MAX {
            return Err(failed(format_args!("message sequence {seq} exceeds maximum payload size")));
        }
        if usize::try_from(config.max_msg_size).is_ok_and(|max| bytes > max) {
            return Err(failed(format_args!("message sequence {seq} exceeds maximum message size")));
        }
        if seq <= target.restored_seq || seq > SEQ_MAX {
            return Err(failed(format_args!("message sequence {seq} out of order")));
        }
        if Subject::parse(&head.name).is_err() {
            return Err(failed(format_args!("message sequence {seq} has no valid subject")));
        }
        Ok(())
    }

    /// Stores a message at its original sequence.
    fn restore_message(
        &mut self,
        now: Now,
        restore: &mut Restore,
        head: &Head,
        body: &Bytes,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), ApiError> {
        let Head { seq, header_bytes, timestamp_ns, .. } = *head;
        let Some(target) = &mut restore.target else { return Ok(()) };
        let meta = Meta::new(&head.name, header_bytes, head.payload_bytes, Wall::default());
        let bytes = || self.streams.get(&target.name).map_or(0, |stream| stream.log.bytes_of(meta));
        if let Err(error) = self.check_bytes(restore.config.storage, bytes) {
            return Err(failed(format!("{} ({})", error.description, error.err_code)));
        }

        let messages_max = self.limits.messages_per_stream_max;
        let stream =
            self.streams.get_mut(&target.name).filter(|stream| stream.created_ns == target.created_ns);
        let stream = stream.ok_or_else(|| failed("the stream was deleted"))?;
        if stream.log.len() >= messages_max {
            return Err(out_of_resources());
        }
        // Another client may have purged the stream to a later sequence in the meantime.
        if seq <= stream.log.last_seq() {
            return Err(failed(format_args!("failed to store message sequence {seq}: sequence mismatch")));
        }
        target.restored_seq = seq;

        let headers = HeaderBlock::from_wire(body.slice(..header_bytes));
        let stored_at = Wall::from_ms(u64::try_from(timestamp_ns).unwrap_or(0) / 1_000_000);

        // A message whose TTL has ended is not restored.
        if let Some(ttl) = headers.text(TTL) {
            let ttl = parse_ttl(ttl)
                .ok_or_else(|| failed("failed to parse message TTL: invalid per-message TTL (10165)"))?;
            // `ends` is `None` for `never`, and `None` is less than any `Some`, so only a TTL in seconds is compared.
            // The `false` is `is_marker`, which has no effect on `ends`.
            let is_over = matches!(ttl, Ttl::Seconds(_)) && ttl.from(stored_at, false).ends < Some(now.wall);
            if is_over {
                return Ok(());
            }
        }

        if !restore.config.sources.is_empty() {
            record_position(&mut restore.copies, &headers, seq);
        }

        let name = target.name.clone();
        let subject = stream.log.shared_subject(&head.name);
        let meta = Meta::new(&subject, header_bytes, head.payload_bytes, stored_at);
        stream.log.append(cx.txn(), seq, &subject, meta);
        if let Some(expiry) = Expiry::of(&headers, stored_at) {
            stream.expiries.insert(seq, expiry);
        }

        let payload = body.slice(header_bytes..);
        let message = StoredMessage { seq, subject: subject.clone(), headers, payload, stored_at };
        stream.index_schedule(&message, cx);
        stream.store_message(message, cx);
        self.notify_consumers(&name, &subject, seq);

        // A stream that refuses new messages at its limits keeps all restored messages.
        if restore.config.discard == Discard::Old {
            self.enforce_limits(now, &name, Some(&subject), cx);
        } else {
            self.arm_stream(now, &name);
        }
        Ok(())
    }
}
