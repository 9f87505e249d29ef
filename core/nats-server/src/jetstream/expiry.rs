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
use super::{Effect, Input, JetStream, Timer, duration, keep};
use bytes::Bytes;
use cloudlysis_core::cx::Cx;
use cloudlysis_core::halt::Halt;
use cloudlysis_core::time::{Now, Wall};
use cloudlysis_core::wire::header_block::{self, HeaderBlock};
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
        let first = (age_ms > 0).then(|| self.log.iter().find(|(seq, _)| !self.expiries.never_expires(*seq)));
        let by_age =
            first.flatten().map(|(_, meta)| Wall::from_ms(meta.stored_at.as_ms().saturating_add(age_ms)));
        let by_age = by_age.map(|at| (at, Timer::MaxAge));
        let by_ttl = self.expiries.next_end().filter(|_| self.config.allow_msg_ttl);
        by_age.into_iter().chain(by_ttl.map(|at| (at, Timer::MessageTtl))).min()
    }

    /// The messages that have expired, up to `max`.
    fn expired(&self, now: Wall, max: usize) -> Vec<u64> {
        let age_ms = self.config.max_age_ns.div_ceil(1_000_000);
        let is_old = |stored_at: Wall| age_ms > 0 && now.as_ms().saturating_sub(stored_at.as_ms()) >= age_ms;
        let can_expire = self.log.iter().filter(|(seq, _)| !self.expiries.never_expires(*seq));
        let old = can_expire.take_while(|(_, meta)| is_old(meta.stored_at)).map(|(seq, _)| seq).take(max);
        let mut expired: BTreeSet<u64> = if age_ms > 0 { old.collect() } else { BTreeSet::new() };
        if self.config.allow_msg_ttl {
            expired.extend(self.expiries.ended(now).take(max));
        }
        expired.into_iter().collect()
    }
}

impl JetStream {
    /// Removes expired messages, up to a limit. If there are more, the alarm stays due.
    pub(super) fn expire_messages(
        &mut self,
        now: Now,
        name: &Arc<str>,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        let Some(stream) = self.streams.get(name) else { return Ok(()) };
        let expired = stream.expired(now.wall, self.limits.expiries_per_step_max);
        if expired.is_empty() {
            return Ok(());
        }
        let marker_ttl_ns = stream.config.subject_delete_marker_ttl_ns;
        let mut subjects: Vec<Arc<str>> = Vec::new();
        if marker_ttl_ns > 0 {
            for seq in expired.iter().filter(|seq| !stream.expiries.is_marker(**seq)) {
                let Some(meta) = stream.log.get(*seq) else { continue };
                // A message without headers is not a marker, so most messages need not be read.
                let is_marker = meta.header_bytes > 0
                    && Directives::of(
                        &keep::read_message(&stream.config, &stream.bodies, cx.txn(), *seq)?.headers,
                    )
                    .is_marker();
                if !is_marker {
                    subjects.extend(stream.log.subject(cx.txn(), *seq));
                }
            }
        }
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
        cx: &mut Cx<'_, Input, Effect>,
    ) {
        let ttl = duration::format_ns(ttl_ns);
        let headers = [(MARKER_REASON, "MaxAge"), (TTL, ttl.as_str()), (ROLLUP, "sub")];
        let marker = Arrival {
            subject: subject.to_owned(),
            headers: headers.into_iter().collect(),
            payload: Bytes::new(),
            msg_id: None,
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
