//! Permissions: which subjects a user may publish to and subscribe to.
//!
//! ```text
//!  publish ──► denied? ── no ──► allowed, or empty allow list? ── no ──► a response to a recent request?
//! ```
//!
//! - An empty list has no effect: an empty `allow` allows all subjects.
//! - An entry for subscriptions may contain a queue group, which may have wildcards. If entries with a queue group
//!   match a subject, only they decide which queue groups are allowed for it.
//! - Messages on denied subjects are not delivered through wider subscriptions either. The original server checks only
//!   wildcards that cover a whole denied entry. This server checks every message, so `a.*` in `deny` also blocks `a.b`
//!   for a subscription to `*.b`.
//! - Responses (`allow_responses`) are limited in number and time per reply subject. Each connection has at most
//!   [`REPLY_SUBJECTS_MAX`] reply subjects; the oldest is removed first.

use super::subject::{is_filter, is_routable, matches};
use bytes::Bytes;
use cloudlysis_machine::time::Mono;
use std::collections::BTreeMap;
use thiserror::Error;

/// Maximum number of reply subjects on which a connection may still respond.
pub const REPLY_SUBJECTS_MAX: usize = 4096;

/// An entry is neither a subject nor a subject with a queue group.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("subject {0:?} is not a valid subject")]
pub struct NotASubject(pub String);

/// A list of subjects, and of subjects with a queue group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subjects {
    plain: Vec<Bytes>,
    groups: Vec<(Bytes, Bytes)>,
}

impl Subjects {
    /// Parses the entries. They may contain queue groups only if `groups` is set.
    ///
    /// # Errors
    /// [`NotASubject`] with the first invalid entry.
    pub fn new<'e>(entries: impl IntoIterator<Item = &'e str>, groups: bool) -> Result<Self, NotASubject> {
        let mut out = Self::default();
        for entry in entries {
            let mut words =
                entry.split_ascii_whitespace().map(|word| Bytes::copy_from_slice(word.as_bytes()));
            match [words.next(), words.next(), words.next()] {
                [Some(subject), None, None] if is_filter(&subject) => out.plain.push(subject),
                [Some(subject), Some(group), None] if groups && is_filter(&subject) && is_filter(&group) => {
                    out.groups.push((subject, group));
                }
                _ => return Err(NotASubject(entry.to_owned())),
            }
        }
        Ok(out)
    }

    fn is_empty(&self) -> bool {
        self.plain.is_empty() && self.groups.is_empty()
    }

    fn covers(&self, subject: &[u8]) -> bool {
        is_routable(subject) && self.plain.iter().any(|filter| matches(filter, subject))
    }

    /// Returns whether an entry covers a subject and its queue group; `None` if no entry with a queue group matches the
    /// subject.
    fn covers_group(&self, subject: &[u8], group: &[u8]) -> Option<bool> {
        let mut matching = self.groups.iter().filter(|(filter, _)| matches(filter, subject)).peekable();
        matching.peek()?;
        Some(matching.any(|(_, pattern)| matches(pattern, group)))
    }
}

/// Allowed and denied subjects. `deny` has priority.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Lists {
    /// All subjects are allowed if this is empty.
    pub allow: Subjects,
    pub deny: Subjects,
}

impl Lists {
    fn is_empty(&self) -> bool {
        self.allow.is_empty() && self.deny.is_empty()
    }

    fn allows(&self, subject: &[u8]) -> bool {
        (self.allow.is_empty() || self.allow.covers(subject)) && !self.deny.covers(subject)
    }
}

/// The permission to respond to requests, even on subjects that the user may not publish to. The configuration calls it
/// `allow_responses`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Responding {
    /// Maximum number of responses to each request; unlimited if absent.
    pub count_max: Option<u32>,
    /// How long a response is allowed, in milliseconds; unlimited if absent.
    pub ttl_ms: Option<u64>,
}

impl Responding {
    /// One response within two minutes.
    pub const DEFAULT: Self = Self { count_max: Some(1), ttl_ms: Some(120_000) };
}

/// The permissions of a user.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Permissions {
    pub publish: Lists,
    pub subscribe: Lists,
    /// Whether the user may respond to requests that it received.
    pub responding: Option<Responding>,
}

impl Permissions {
    /// Returns whether the user may publish to a subject, without regard to responses.
    #[must_use]
    pub fn may_publish(&self, subject: &[u8]) -> bool {
        // A user whose only permission is to respond may not publish anything else.
        let only_responses = self.responding.is_some() && self.publish.is_empty();
        !only_responses && self.publish.allows(subject)
    }

    /// Returns whether the user may subscribe to a filter.
    #[must_use]
    pub fn may_subscribe(&self, filter: &[u8], queue: Option<&[u8]>) -> bool {
        let Lists { allow, deny } = &self.subscribe;
        let covers_group = |list: &Subjects| queue.and_then(|queue| list.covers_group(filter, queue));
        let allowed = allow.is_empty() || covers_group(allow).unwrap_or_else(|| allow.covers(filter));
        allowed && !deny.covers(filter) && covers_group(deny) != Some(true)
    }

    /// Returns whether a message may be delivered to the user, through any subscription.
    #[must_use]
    pub fn may_receive(&self, subject: &[u8]) -> bool {
        !self.subscribe.deny.covers(subject)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct AllowedResponse {
    number: u64,
    remaining: Option<u32>,
    expires_at: Option<Mono>,
}

/// The reply subjects on which a connection may still respond.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct AllowedResponses {
    by_reply: BTreeMap<Bytes, AllowedResponse>,
    by_age: BTreeMap<u64, Bytes>,
    next_number: u64,
}

impl AllowedResponses {
    /// Allows responses to a request that was just delivered.
    pub(super) fn allow(&mut self, reply: &[u8], now: Mono, permission: Responding) {
        self.remove(reply);
        let reply = Bytes::copy_from_slice(reply);
        let response = AllowedResponse {
            number: self.next_number,
            remaining: permission.count_max,
            expires_at: permission.ttl_ms.map(|ttl_ms| now.plus_ms(ttl_ms)),
        };
        self.next_number += 1;
        self.by_age.insert(response.number, reply.clone());
        self.by_reply.insert(reply, response);
        if self.by_reply.len() > REPLY_SUBJECTS_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.by_reply.remove(&oldest);
        }
    }

    /// Returns whether a response is allowed now. If so, it is counted.
    pub(super) fn take(&mut self, subject: &[u8], now: Mono) -> bool {
        let Some(response) = self.by_reply.get_mut(subject) else { return false };
        let in_time = response.expires_at.is_none_or(|expires_at| now <= expires_at);
        let is_below_maximum = response.remaining.is_none_or(|remaining| remaining > 0);
        if !in_time || !is_below_maximum {
            self.remove(subject);
            return false;
        }

        response.remaining = response.remaining.map(|remaining| remaining - 1);
        true
    }

    fn remove(&mut self, reply: &[u8]) {
        if let Some(response) = self.by_reply.remove(reply) {
            self.by_age.remove(&response.number);
        }
    }
}
