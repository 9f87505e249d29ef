//! Checks INV-BRK-1 and INV-BRK-2 against the tables.
//!
//! Cheap checks run for every stream and consumer. Checks that scan a log run for one stream, one message and one
//! consumer at a time. The choice changes with the last sequences, so a long run checks all of them.

use super::alarm::Owner;
use super::consumer::{Consumer, Wait};
use super::log::Filters;
use super::registry::invariants;
use super::stream::Stream;
use super::{JetStream, record};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::store::{ReadTxn, Table};

/// Every recovery runs the checks, and counting needs all subjects in memory.
const MESSAGES_COUNTED_MAX: usize = 1 << 17;

impl JetStream {
    /// The checks whose cost does not grow with the number of messages.
    pub(super) fn check_without_scans(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let captured: usize = self.streams.values().map(|stream| stream.rules.subjects.len()).sum();
        invariant!(
            self.captures.len() == captured,
            invariants::BRK_1,
            "an index of {} for {captured}",
            self.captures.len()
        );

        for (name, stream) in &self.streams {
            check_log(name, stream, txn)?;
            for (consumer_name, consumer) in &stream.consumers {
                check_consumer(&format!("{name}/{consumer_name}"), stream, consumer)?;
            }
        }

        if self.clock.is_some() { self.check_alarms() } else { Ok(()) }
    }

    /// Runs the cheap checks, and the full ones for only one stream and one of its consumers. The choice changes as
    /// messages are stored.
    pub(super) fn check_invariants(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.check_without_scans(txn)?;

        let progress: u64 = self.streams.values().map(|stream| stream.log.last_seq()).sum();
        if let Some((name, stream)) = pick(self.streams.iter(), progress) {
            check_whole_log(name, stream, txn, progress)?;
            // Before the first input, a consumer is only its row.
            if self.clock.is_some()
                && let Some((consumer_name, consumer)) = pick(stream.consumers.iter(), progress)
            {
                let counted = consumer.count_undelivered(&stream.log, txn);
                invariant!(
                    consumer.num_pending == counted,
                    invariants::BRK_2,
                    "{name}/{consumer_name} counts {} never delivered, but {counted} are",
                    consumer.num_pending
                );
            }
        }
        Ok(())
    }

    /// Every stream, consumer and archive with a deadline has an alarm, and there are no other alarms.
    fn check_alarms(&self) -> Result<(), Halt> {
        for owner in self.alarms.owners() {
            let exists = match owner {
                Owner::Stream(name) => self.streams.contains_key(name),
                Owner::Consumer(key) => {
                    let stream = self.streams.get(&key.stream);
                    stream.is_some_and(|stream| stream.consumers.contains_key(&key.consumer))
                }
                Owner::Archive(id) => self.archives.contains(id),
            };
            invariant!(exists, invariants::BRK_2, "an alarm for {owner:?}, which is not there");
        }

        for (name, stream) in &self.streams {
            for (consumer_name, consumer) in &stream.consumers {
                let key = super::ConsumerKey { stream: name.clone(), consumer: consumer_name.clone() };
                let due = consumer.next_due();
                let alarm = self.alarms.get(&Owner::Consumer(key));
                invariant!(
                    due == alarm,
                    invariants::BRK_2,
                    "{name}/{consumer_name} is due {due:?}, its alarm is {alarm:?}"
                );
                invariant!(
                    consumer.changed == consumer.flush_due.is_some(),
                    invariants::BRK_2,
                    "{name}/{consumer_name} changed without a flush to come, or the other way round"
                );
            }
        }
        Ok(())
    }
}

/// Chooses one item; the choice changes with the progress.
fn pick<T>(mut all: impl ExactSizeIterator<Item = T>, progress: u64) -> Option<T> {
    let index = usize::try_from(progress % (all.len().max(1) as u64)).unwrap_or(0);
    all.nth(index)
}

/// The cheap checks of a log: only its first and its last message.
fn check_log(name: &str, stream: &Stream, txn: &dyn ReadTxn) -> Result<(), Halt> {
    let log = &stream.log;
    let first = log.first_seq();
    let last = log.last_seq();
    invariant!(first <= last + 1, invariants::BRK_1, "stream {name} begins at {first} and ends at {last}");
    let newest = log.iter().next_back();
    invariant!(
        newest.is_none_or(|(seq, _)| seq <= last),
        invariants::BRK_1,
        "stream {name} ends at {last}, but holds {newest:?}"
    );
    for (seq, is_stored) in [(first, log.len() > 0), (last, log.contains(last))] {
        if is_stored {
            check_message(name, stream, txn, seq)?;
        }
    }
    Ok(())
}

fn check_message(name: &str, stream: &Stream, txn: &dyn ReadTxn, seq: u64) -> Result<(), Halt> {
    let is_stored = if stream.is_durable() {
        txn.get(Table::JsMessage, &record::message_key(name, seq))?.is_some()
    } else {
        stream.bodies.contains_key(&seq)
    };
    invariant!(
        is_stored,
        invariants::BRK_1,
        "message {seq} of stream {name} is in the index and has no body"
    );
    Ok(())
}

/// The checks that scan a log: its counts, one message chosen by `progress`, and its message ids.
fn check_whole_log(name: &str, stream: &Stream, txn: &dyn ReadTxn, progress: u64) -> Result<(), Halt> {
    let log = &stream.log;
    let bytes: u64 = log.iter().map(|(_, meta)| log.bytes_of(meta)).sum();
    invariant!(
        bytes == log.bytes(),
        invariants::BRK_1,
        "stream {name} holds {bytes} bytes and counts {}",
        log.bytes()
    );

    if log.len() <= MESSAGES_COUNTED_MAX {
        let subjects = log.by_subject(txn, &Filters::default(), |count: &mut usize, _| *count += 1);
        let found = subjects.len() as u64;
        let counted = log.subject_count();
        invariant!(
            found == counted,
            invariants::BRK_1,
            "stream {name} holds {found} subjects and counts {counted}"
        );
        let by_subject: usize = subjects.values().sum();
        invariant!(
            by_subject == log.len(),
            invariants::BRK_1,
            "stream {name}: {by_subject} of {} have a subject",
            log.len()
        );
    }

    if let Some(index) = usize::try_from(progress).ok().and_then(|progress| progress.checked_rem(log.len()))
        && let Some((seq, _)) = log.iter().nth(index)
    {
        check_message(name, stream, txn, seq)?;
    }

    let bodies = stream.bodies.len();
    let expected = if stream.is_durable() { 0 } else { log.len() };
    invariant!(
        bodies == expected,
        invariants::BRK_1,
        "stream {name} holds {bodies} bodies for {} messages",
        log.len()
    );

    for (id, seq) in stream.ids.iter() {
        invariant!(
            seq <= log.last_seq(),
            invariants::BRK_1,
            "stream {name}: id {id:?} names {seq}, which was never stored"
        );
    }
    Ok(())
}

/// The ack floor, the pending deliveries, their waits and the exhausted messages agree with each other and the log.
fn check_consumer(name: &str, stream: &Stream, consumer: &Consumer) -> Result<(), Halt> {
    let delivered = consumer.delivered();
    let floor = consumer.floor;
    invariant!(
        floor.stream_seq <= delivered.stream_seq && floor.consumer_seq <= delivered.consumer_seq,
        invariants::BRK_2,
        "{name}: floor {floor:?} is above the last delivery {delivered:?}"
    );

    let mut queued = 0;
    for (seq, pending) in &consumer.pending {
        invariant!(
            stream.log.contains(*seq) && *seq <= delivered.stream_seq && *seq > floor.stream_seq,
            invariants::BRK_2,
            "{name}: {seq} is pending, floor {floor:?}, last delivery {delivered:?}"
        );
        let is_listed = match pending.wait {
            Wait::Until(at) => consumer.due.contains(&(at, *seq)),
            Wait::Queued(place) => {
                queued += 1;
                consumer.queue.get(&place) == Some(seq)
            }
        };
        invariant!(is_listed, invariants::BRK_2, "{name}: {seq} waits for nothing: {pending:?}");
    }
    invariant!(
        consumer.due.len() + queued == consumer.pending.len() && consumer.queue.len() == queued,
        invariants::BRK_2,
        "{name}: {} pending, {} waiting, {} queued",
        consumer.pending.len(),
        consumer.due.len(),
        consumer.queue.len()
    );

    let is_wrong = |seq: &u64| !stream.log.contains(*seq) || consumer.pending.contains_key(seq);
    let wrong = consumer.exhausted.iter().find(|seq| is_wrong(seq));
    invariant!(wrong.is_none(), invariants::BRK_2, "{name}: {wrong:?} is exhausted, but pending or gone");
    Ok(())
}
