//! Expiry of messages: the maximum age of the stream, and the TTL of a message.
//!
//! | message | removed |
//! |---|---|
//! | without `Nats-TTL` | after the stream's `max_age` |
//! | `Nats-TTL: 5s`, `Nats-TTL: 5` | after this time, or after `max_age` if that is shorter |
//! | `Nats-TTL: never` | never because of its age |
//!
//! If the stream has subject delete markers, a marker replaces the last message of a subject when that message expires.
//! A marker is a message without a body. It expires after `subject_delete_marker_ttl` and leaves no further marker.

use super::directives::{Directives, ROLLUP, TTL};
use super::publish::Arrival;
use super::record::MessageRow;
use super::stream::Stream;
use super::{Input, JetStream, Output, Timer, duration, keep};
use bytes::Bytes;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::header_block::{self, HeaderBlock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const SECOND_NS: u64 = 1_000_000_000;
const MARKER_REASON: &str = "Nats-Marker-Reason";

/// The TTL of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Ttl {
    Never,
    Seconds(u64),
}

/// Parses a TTL: `never`, or at least one second. Fractions of a second are ignored. `None` if the text is not a TTL.
pub(super) fn parse_ttl(text: &str) -> Option<Ttl> {
    if text == "never" {
        return Some(Ttl::Never);
    }
    let seconds = match text.parse::<u64>() {
        Ok(seconds) => seconds,
        Err(_) => duration::parse_ns(text)? / SECOND_NS,
    };
    (seconds > 0).then_some(Ttl::Seconds(seconds))
}

impl Ttl {
    /// The expiry of a message that is stored at this time.
    pub(super) const fn from(self, stored_at: Wall, is_marker: bool) -> Expiry {
        let ends = match self {
            Self::Never => None,
            Self::Seconds(seconds) => {
                Some(Wall::from_ms(stored_at.as_ms().saturating_add(seconds.saturating_mul(1_000))))
            }
        };
        Expiry { ends, is_marker }
    }
}

/// When a message with a TTL expires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expiry {
    /// The time; `None` for never.
    pub ends: Option<Wall>,
    /// Whether the message is a delete marker, which leaves no further marker.
    pub is_marker: bool,
}

impl Expiry {
    /// The expiry of a stored message, from its headers.
    pub(super) fn of(headers: &HeaderBlock, stored_at: Wall) -> Option<Self> {
        let directives = Directives::of(headers);
        Some(parse_ttl(directives.ttl?)?.from(stored_at, directives.is_marker()))
    }

    pub(super) fn of_row(row: &MessageRow<'_>) -> Option<Self> {
        // Most messages have no TTL, and their headers need not be copied.
        header_block::text_in(row.headers, TTL)?;
        Self::of(&row.header_block(), row.stored_at)
    }
}

/// The messages that have a TTL. Built from their headers.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Expiries {
    by_seq: BTreeMap<u64, Expiry>,
    by_end: BTreeSet<(Wall, u64)>,
}

impl Expiries {
    pub(super) fn insert(&mut self, seq: u64, expiry: Expiry) {
        self.by_seq.insert(seq, expiry);
        self.by_end.extend(expiry.ends.map(|at| (at, seq)));
    }

    pub(super) fn remove(&mut self, seq: u64) -> Option<Expiry> {
        let expiry = self.by_seq.remove(&seq)?;
        if let Some(at) = expiry.ends {
            self.by_end.remove(&(at, seq));
        }
        Some(expiry)
    }

    /// Whether the message is also excluded from the maximum age of the stream.
    fn never_expires(&self, seq: u64) -> bool {
        self.by_seq.get(&seq).is_some_and(|expiry| expiry.ends.is_none())
    }

    fn is_marker(&self, seq: u64) -> bool {
        self.by_seq.get(&seq).is_some_and(|expiry| expiry.is_marker)
    }

    fn next_end(&self) -> Option<Wall> {
        self.by_end.first().map(|(at, _)| *at)
    }

    fn ended(&self, now: Wall) -> impl Iterator<Item = u64> {
        self.by_end.iter().take_while(move |(at, _)| *at <= now).map(|(_, seq)| *seq)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, Expiry)> {
        self.by_seq.iter().map(|(seq, expiry)| (*seq, *expiry))
    }
}

impl Stream {
    /// When the next message expires, by maximum age or by TTL.
    pub(super) fn next_expiry(&self) -> Option<(Wall, Timer)> {
        let age_ms = self.config.max_age_ns.div_ceil(1_000_000);
        let oldest = if age_ms > 0 {
            self.log.iter().find(|(seq, _)| !self.expiries.never_expires(*seq))
        } else {
            None
        };
        let by_age = oldest.map(|(_, meta)| Wall::from_ms(meta.stored_at.as_ms().saturating_add(age_ms)));
        let by_ttl = if self.config.allow_msg_ttl { self.expiries.next_end() } else { None };

        let alarms = [by_age.map(|at| (at, Timer::MaxAge)), by_ttl.map(|at| (at, Timer::MessageTtl))];
        alarms.into_iter().flatten().min()
    }

    /// The messages that have expired, up to `max`.
    fn expired(&self, now: Wall, max: usize) -> Vec<u64> {
        let mut expired = BTreeSet::new();
        let age_ms = self.config.max_age_ns.div_ceil(1_000_000);
        if age_ms > 0 {
            let is_old = |stored_at: Wall| now.as_ms().saturating_sub(stored_at.as_ms()) >= age_ms;
            let can_expire = self.log.iter().filter(|(seq, _)| !self.expiries.never_expires(*seq));
            let old = can_expire.take_while(|(_, meta)| is_old(meta.stored_at));
            expired = old.map(|(seq, _)| seq).take(max).collect_tree();
        }
        if self.config.allow_msg_ttl {
            expired.extend(self.expiries.ended(now).take(max));
        }
        expired.into_iter().collect()
    }

    /// The subjects of expired messages that may need a delete marker. A marker leaves no further marker.
    fn subjects_to_mark(&self, txn: &dyn ReadTxn, expired: &[u64]) -> Result<Vec<Arc<str>>, Halt> {
        let mut subjects = Vec::new();
        for seq in expired.iter().copied().filter(|seq| !self.expiries.is_marker(*seq)) {
            let Some(meta) = self.log.get(seq) else { continue };
            // A message without headers is not a marker, so most messages need not be read.
            if meta.header_bytes > 0 {
                let message = keep::read_message(&self.config, &self.bodies, txn, seq)?;
                if Directives::of(&message.headers).is_marker() {
                    continue;
                }
            }
            subjects.extend(self.log.subject(txn, seq));
        }
        Ok(subjects)
    }
}

impl JetStream {
    /// Removes expired messages, up to a limit. If there are more, the alarm stays due.
    pub(super) fn expire_messages(
        &mut self,
        now: Now,
        name: &Arc<str>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(stream) = self.streams.get(name) else { return Ok(()) };
        let expired = stream.expired(now.wall, self.limits.expiries_per_step_max);
        if expired.is_empty() {
            return Ok(());
        }

        let marker_ttl_ns = stream.config.subject_delete_marker_ttl_ns;
        let subjects =
            if marker_ttl_ns > 0 { stream.subjects_to_mark(cx.txn(), &expired)? } else { Vec::new() };
        self.remove_messages(now, name, &expired, cx);

        for subject in subjects {
            let is_gone =
                self.streams.get(name).is_some_and(|stream| stream.log.last_on(cx.txn(), &subject).is_none());
            if is_gone {
                self.mark_deleted(now, name, &subject, marker_ttl_ns, cx);
            }
        }
        self.arm_stream(now, name);
        Ok(())
    }

    /// Stores a delete marker for a subject that has no messages any more.
    fn mark_deleted(
        &mut self,
        now: Now,
        name: &Arc<str>,
        subject: &str,
        ttl_ns: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let ttl = duration::format_ns(ttl_ns);
        let headers = [(MARKER_REASON, "MaxAge"), (TTL, ttl.as_str()), (ROLLUP, "sub")];
        let marker = Arrival {
            subject: subject.to_owned(),
            headers: headers.into_iter().collect(),
            payload: Bytes::new(),
            msg_id: None,
            // The `true` is `is_marker`: when this message expires, it leaves no further marker.
            expiry: Some(Ttl::Seconds(ttl_ns / SECOND_NS).from(now.wall, true)),
            seq: None,
            stored_at: now.wall,
        };

        let seq = self.store(name, marker, cx);
        self.remove_displaced(now, name, None, seq, cx);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_is_never_or_at_least_one_second() {
        for (text, ttl) in [
            ("never", Some(Ttl::Never)),
            ("1", Some(Ttl::Seconds(1))),
            ("1500ms", Some(Ttl::Seconds(1))),
            ("1h", Some(Ttl::Seconds(3_600))),
            ("0", None),
            ("-1", None),
            ("500ms", None),
            ("x", None),
        ] {
            assert_eq!(parse_ttl(text), ttl, "{text}");
        }
    }
}
