//! The checkpoint: up to which sequence a stream was applied, and how its messages are recognised again.
//!
//! A sequence alone does not identify a message. When a log loses its end, or an older backup is restored, new messages
//! get the same sequences. The stream may then be as long as before and look unchanged. So the row also contains a
//! [`MessageFingerprint`] of the last message, and how many messages were missing. Every binding and every audit
//! compares this with the stream.
//!
//! If a log loses its end, it always loses the last message that was seen. So one fingerprint is enough for everything
//! before it. A gap in the middle changes the count of missing messages. Both are reliable while the stream has a
//! leader. A log is rewritten only while it has none, and its readers notice that (docs/internals/decisions/0007).
//!
//! - INV-CONSUMER-6: the last message seen is still at its sequence, and no message before it was removed; or the
//!   partition stops.
//!
//! Limit: a message that expires can no longer be compared. The count still covers the remaining messages.

use super::StreamFacts;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::restores::{self, without_history};
use cloudlysis_machine::wire::stream::{PlatformStream, have_same_id};
use sha2::{Digest, Sha256};

/// The byte after the sequence in a row with a fingerprint; no incarnation begins with it.
const EVIDENCE: u8 = 1;
const HASH_BYTES: usize = 16;
// The parts of a fingerprint in a row, as bits of the byte before them.
const CONTENT: u8 = 1;
const ID: u8 = 2;
const STORED_AT: u8 = 4;

/// What identifies a stored message. Unknown parts are not compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MessageFingerprint {
    content: Option<Hash>,
    /// The hash of its message id.
    id: Option<Hash>,
    /// When the broker stored it; its publisher does not know this.
    stored_at_ns: Option<u64>,
}

type Hash = [u8; HASH_BYTES];

/// A short hash of two parts. A zero byte separates them, so that the same bytes with another split differ.
fn hash(parts: [&[u8]; 2]) -> Hash {
    let digest = Sha256::new().chain_update(parts[0]).chain_update([0]).chain_update(parts[1]).finalize();
    let mut out = [0; HASH_BYTES];
    out.copy_from_slice(&digest[..HASH_BYTES]);
    out
}

impl MessageFingerprint {
    /// The fingerprint of a message. `stored_at_ns` is the broker's time in nanoseconds since 1970, if it is known.
    #[must_use]
    pub fn of(subject: &str, payload: &[u8], stored_at_ns: Option<u64>) -> Self {
        Self { content: Some(hash([subject.as_bytes(), payload])), id: None, stored_at_ns }
    }

    /// The fingerprint of a message of which only the id is known.
    #[must_use]
    pub fn of_id(id: &str) -> Self {
        Self { content: None, id: Some(hash([id.as_bytes(), b""])), stored_at_ns: None }
    }

    /// When the broker stored the message, if that is known.
    #[must_use]
    pub fn stored_at(&self) -> Option<Wall> {
        self.stored_at_ns.map(|ns| Wall::from_ms(ns / 1_000_000))
    }

    /// Adds the message id, if the message has one.
    #[must_use]
    pub fn identified(self, id: Option<&str>) -> Self {
        Self { id: id.map(|id| hash([id.as_bytes(), b""])), ..self }
    }

    /// Whether the message found on a stream can be this one. A found message has an id if it was published with one.
    fn agrees(&self, found: &Self) -> bool {
        fn same<T: PartialEq>(expected: Option<T>, found: Option<T>) -> bool {
            expected.zip(found).is_none_or(|(expected, found)| expected == found)
        }
        // The built-in server restores the times of a backup only in milliseconds.
        let restored_at_ns = self.stored_at_ns.map(|ns| ns - ns % 1_000_000);

        same(self.content, found.content)
            && (self.id.is_none() || self.id == found.id)
            && (same(self.stored_at_ns, found.stored_at_ns) || restored_at_ns == found.stored_at_ns)
    }
}

/// A message that was seen in a stream, or that is there now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ObservedMessage {
    pub seq: u64,
    /// `None` if there is no message at this sequence.
    pub fingerprint: Option<MessageFingerprint>,
}

/// The position up to which a stream was applied.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Checkpoint {
    /// The incarnation of the stream; `None` before the first binding.
    pub incarnation: Option<String>,
    /// The last applied sequence.
    pub seq: u64,
    /// The last applied message; `None` if it is not known.
    pub applied: Option<MessageFingerprint>,
    /// The message of our own that was stored at the highest sequence.
    pub published: Option<(u64, MessageFingerprint)>,
    /// How many messages were missing at the last binding.
    pub removed: u64,
}

impl Checkpoint {
    /// A short name for the stream in its current period (see [`restores`]).
    #[must_use]
    pub fn stream_hash(&self) -> u32 {
        let current = restores::periods(self.incarnation.as_deref().unwrap_or_default()).last();
        self.hash_in_period(current.map_or("", |period| period.id))
    }

    /// Whether a sequence that was given out under this [`stream_hash`](Self::stream_hash) means the same in this stream.
    #[must_use]
    pub fn shares_sequence(&self, stream_hash: u32, seq: u64) -> bool {
        restores::periods(self.incarnation.as_deref().unwrap_or_default())
            .any(|period| seq <= period.last_seq && self.hash_in_period(period.id) == stream_hash)
    }

    fn hash_in_period(&self, period: &str) -> u32 {
        let incarnation = without_history(self.incarnation.as_deref().unwrap_or_default());

        // An incarnation is `CREATED|ID`. A restore changes the creation time, so the id is used if there is one.
        let id = incarnation.split_once('|').map(|(_, id)| id).filter(|id| !id.is_empty());
        let digest = Sha256::new().chain_update(id.unwrap_or(&*incarnation)).chain_update(period).finalize();
        digest.first_chunk().copied().map_or(0, u32::from_be_bytes)
    }

    /// Advances to a message.
    pub const fn move_to(&mut self, seq: u64, fingerprint: MessageFingerprint) {
        self.seq = seq;
        self.applied = Some(fingerprint);
    }

    /// Records that a message of our own was stored. Returns whether the checkpoint changed.
    pub(crate) fn publish(&mut self, seq: u64, fingerprint: MessageFingerprint) -> bool {
        let is_newer = self.published.is_none_or(|(known, _)| known < seq);
        if is_newer {
            self.published = Some((seq, fingerprint));
        }
        is_newer
    }

    /// The messages that an inspection must compare with the stream.
    pub fn evidence(&self) -> Vec<ObservedMessage> {
        let applied = ObservedMessage { seq: self.seq, fingerprint: self.applied };
        let published =
            self.published.map(|(seq, fingerprint)| ObservedMessage { seq, fingerprint: Some(fingerprint) });
        [applied].into_iter().chain(published).collect()
    }

    /// Whether the checkpoint may be valid for a stream of this incarnation. A restored stream has another creation
    /// time. It is recognised by the last applied message, so that message must be known.
    pub fn may_continue_on(&self, found: &str) -> bool {
        let Some(expected) = &self.incarnation else { return true };
        without_history(expected) == without_history(found)
            || restores::are_of_same_restore(expected, found)
            || (have_same_id(expected, found) && (self.seq == 0 || self.applied.is_some()))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut row = self.seq.to_be_bytes().to_vec();
        row.push(EVIDENCE);
        row.extend_from_slice(&self.removed.to_be_bytes());
        put_fingerprint(&mut row, self.applied);
        row.extend_from_slice(&self.published.map_or(0, |(seq, _)| seq).to_be_bytes());
        put_fingerprint(&mut row, self.published.map(|(_, fingerprint)| fingerprint));
        row.extend_from_slice(self.incarnation.as_deref().unwrap_or_default().as_bytes());
        row
    }

    pub fn decode(row: &[u8]) -> Result<Self, Halt> {
        let mut rest = row;
        let seq = read_number(&mut rest)?;
        let mut checkpoint = Self { seq, ..Self::default() };

        // A row without a fingerprint was written by release 0.1.0. There is nothing to compare until the
        // checkpoint advances.
        if let Some((&EVIDENCE, after)) = rest.split_first() {
            rest = after;
            checkpoint.removed = read_number(&mut rest)?;
            checkpoint.applied = read_fingerprint(&mut rest)?;
            let published_seq = read_number(&mut rest)?;
            checkpoint.published =
                read_fingerprint(&mut rest)?.map(|fingerprint| (published_seq, fingerprint));
        }

        let incarnation =
            std::str::from_utf8(rest).map_err(|_| corrupt("the incarnation is not valid UTF-8"))?;
        checkpoint.incarnation = (!incarnation.is_empty()).then(|| incarnation.to_owned());
        Ok(checkpoint)
    }
}

/// How many messages are missing from a stream. Events never expire, so every missing event counts.
pub fn removed(stream: PlatformStream, facts: &StreamFacts) -> u64 {
    facts.extent().missing(stream)
}

/// Checks that a stream still contains what was seen of it, except for messages that erasures removed.
/// `known_removed` is the number of missing messages that were accepted earlier.
pub fn compare(
    stream: PlatformStream,
    seen: &[ObservedMessage],
    known_removed: u64,
    facts: &StreamFacts,
) -> Result<(), Fence> {
    let name = || stream.to_string();
    let removed = removed(stream, facts);
    if removed > facts.losses.explain(known_removed, facts.extent().counted_from(stream)) {
        return Err(Fence::MessagesRemoved { stream: name(), removed, known_removed });
    }

    for ObservedMessage { seq, fingerprint } in seen {
        if *seq > facts.last_seq {
            return Err(Fence::StreamTruncated { stream: name(), seen_seq: *seq, last_seq: facts.last_seq });
        }

        let Some(expected) = fingerprint else { continue };
        let Some(found) = facts.found.iter().find(|found| found.seq == *seq) else { continue };
        // Messages before the first one expired. Messages missing after it are in the count.
        if found.fingerprint.is_some_and(|found| !expected.agrees(&found)) {
            return Err(Fence::MessageReplaced { stream: name(), seq: *seq });
        }
    }
    Ok(())
}

fn corrupt(detail: &str) -> Halt {
    Table::Checkpoint.corrupt(detail)
}

fn read_number(row: &mut &[u8]) -> Result<u64, Halt> {
    let (number, rest) = row.split_first_chunk::<8>().ok_or_else(|| corrupt("it ends within a sequence"))?;
    *row = rest;
    Ok(u64::from_be_bytes(*number))
}

/// The first byte says which parts follow.
fn put_fingerprint(row: &mut Vec<u8>, fingerprint: Option<MessageFingerprint>) {
    let Some(MessageFingerprint { content, id, stored_at_ns }) = fingerprint else {
        row.push(0);
        return;
    };
    let bit = |is_there, bit| if is_there { bit } else { 0 };
    row.push(
        bit(content.is_some(), CONTENT) | bit(id.is_some(), ID) | bit(stored_at_ns.is_some(), STORED_AT),
    );
    row.extend(content.into_iter().flatten());
    row.extend(id.into_iter().flatten());
    row.extend(stored_at_ns.into_iter().flat_map(u64::to_be_bytes));
}

/// Reads what [`put_fingerprint`] wrote, and advances `row` past it.
fn read_fingerprint(row: &mut &[u8]) -> Result<Option<MessageFingerprint>, Halt> {
    let (kind, rest) = row.split_first().ok_or_else(|| corrupt("it ends before a fingerprint"))?;
    *row = rest;
    if *kind == 0 {
        return Ok(None);
    }
    let content = if kind & CONTENT == 0 { None } else { Some(read_hash(row)?) };
    let id = if kind & ID == 0 { None } else { Some(read_hash(row)?) };
    let stored_at_ns = if kind & STORED_AT == 0 { None } else { Some(read_number(row)?) };
    Ok(Some(MessageFingerprint { content, id, stored_at_ns }))
}

fn read_hash(row: &mut &[u8]) -> Result<Hash, Halt> {
    let (hash, rest) =
        row.split_first_chunk::<HASH_BYTES>().ok_or_else(|| corrupt("it ends within a fingerprint"))?;
    *row = rest;
    Ok(*hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_recognised_after_its_time_was_restored_in_milliseconds() {
        let at = |ns| MessageFingerprint::of("tenant.a.aggregate.order.1", b"{}", Some(ns));
        assert!(at(23_830_045).agrees(&at(23_000_000)));
        assert!(!at(23_830_045).agrees(&at(24_000_000)));
        assert!(!at(23_830_045).agrees(&at(23_830_046)));
    }

    #[test]
    fn checkpoints_are_decoded_with_and_without_fingerprints() {
        let fingerprint = |time| MessageFingerprint::of("tenant.a.aggregate.order.1", b"{}", time);
        for applied in [None, Some(fingerprint(None)), Some(fingerprint(Some(7)))] {
            for published in [None, Some((12, fingerprint(None))), Some((12, MessageFingerprint::of_id("c")))]
            {
                for incarnation in [None, Some("2026|a".to_owned())] {
                    let checkpoint = Checkpoint { incarnation, seq: 9, applied, published, removed: 3 };
                    assert_eq!(Checkpoint::decode(&checkpoint.encode()), Ok(checkpoint));
                }
            }
        }
        let mut without_fingerprint = 9_u64.to_be_bytes().to_vec();
        without_fingerprint.extend_from_slice(b"2026|a");
        let checkpoint = Checkpoint { incarnation: Some("2026|a".into()), seq: 9, ..Checkpoint::default() };
        assert_eq!(Checkpoint::decode(&without_fingerprint), Ok(checkpoint.clone()));
        let row = checkpoint.encode();
        assert!((0..row.len() - 6).all(|len| len == 8 || Checkpoint::decode(&row[..len]).is_err()));
    }

    /// A view that has only skipped erased events knows no message.
    #[test]
    fn a_restored_stream_stays_the_same_when_another_server_leads_it() {
        let checkpoint =
            Checkpoint { incarnation: Some("10:00~@5 r1|a".into()), seq: 2, ..Checkpoint::default() };
        assert!(checkpoint.may_continue_on("10:01~@5 r1|a"));

        for other in ["10:01~@5 r2|a", "10:01~@5 r1@7 r2|a", "10:01~@5 r1|b", "10:01|a"] {
            assert!(!checkpoint.may_continue_on(other), "{other}");
        }
    }

    #[test]
    fn a_message_is_recognised_by_content_id_and_storage_time() {
        let message = MessageFingerprint::of("a", b"x", Some(7));
        assert!(message.agrees(&message) && message.agrees(&MessageFingerprint::of("a", b"x", None)));
        assert!(
            !message.agrees(&MessageFingerprint::of("a", b"x", Some(8))),
            "the same once more is another message"
        );
        assert!(
            !message.agrees(&MessageFingerprint::of("a", b"y", Some(7)))
                && !message.agrees(&MessageFingerprint::of("b", b"x", Some(7)))
        );
        assert_ne!(MessageFingerprint::of("a", b"bx", None), MessageFingerprint::of("ab", b"x", None));
        let (one, two) = (message.identified(Some("1")), message.identified(Some("2")));
        assert!(
            !one.agrees(&two)
                && !one.agrees(&message)
                && message.agrees(&one)
                && MessageFingerprint::of_id("1").agrees(&one)
        );
        assert!(!MessageFingerprint::of_id("2").agrees(&one), "of an accepted command, only the id is known");
    }
}
