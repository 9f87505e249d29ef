//! The key of a dead letter: what one consumer or one saga reads from one subject, one saga instance, or one lane of
//! the outbox.
//!
//! ```text
//! deadletter:source:<consumer>:<subject>       a `:` in the subject is replaced by a space
//! deadletter:events:<saga>:<subject>           the same
//! deadletter:saga:<tenant>:<saga>:<correlation>
//! deadletter:outbox:<lane>                     the lane as the outbox names it: a letter, the tenant, and the rest
//! ```
//!
//! Limit: a key is short enough for a row that has more than the key in its name ([`KEY_MAX`]).

use cloudlysis_machine::store::KEY_BYTES_MAX;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::wire::subject::Route;
use cloudlysis_machine::wire::token;

/// The key of a dead letter. While there is a dead letter, its key is blocked.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DeadLetterKey(pub(super) Vec<u8>);

/// Longest key. The row of a message appends a position to it; the row of a selection puts an id before it.
const KEY_MAX: usize = KEY_BYTES_MAX - 9;

impl DeadLetterKey {
    /// The prefix of the rows of all lanes.
    pub const OF_LANES: &[u8] = LANES.as_bytes();

    /// What a consumer reads from one subject: for events that a view cannot apply, and for messages that cannot be
    /// decoded.
    ///
    /// Returns `None` when the subject is too long. No subject of the platform is.
    #[must_use]
    pub fn source(consumer: &str, subject: &str) -> Option<Self> {
        // Other clients choose their subjects. A subject may contain a `:`, which separates the parts of a key, but
        // never a space.
        Self::compose("source", &[consumer], &subject.replace(':', " "))
    }

    /// What one saga reads from one subject: for events whose instance it cannot determine.
    ///
    /// Returns `None` when the subject is too long. No subject of the platform is.
    #[must_use]
    pub fn events(saga: &Name, subject: &str) -> Option<Self> {
        Self::compose("events", &[saga.as_str()], &subject.replace(':', " "))
    }

    #[must_use]
    pub fn instance(tenant: &TenantId, saga: &Name, correlation: &EntityId) -> Option<Self> {
        Self::compose("saga", &[tenant.as_str(), saga.as_str()], &token::escape(correlation.as_str()))
    }

    /// A lane of the outbox. It is always short enough: it has no more parts than the key of an instance.
    #[must_use]
    pub fn lane(lane: &str) -> Self {
        Self(format!("{LANES}{lane}").into_bytes())
    }

    /// The prefix of all keys of a consumer.
    pub(super) fn source_prefix(consumer: &str) -> Vec<u8> {
        let mut key = "deadletter:source:".to_owned();
        token::escape_into(&mut key, consumer);
        key.push(':');
        key.into_bytes()
    }

    /// Joins `kind`, the escaped `parts` and the unchanged `last`; `None` if the key is too long.
    fn compose(kind: &str, parts: &[&str], last: &str) -> Option<Self> {
        let mut key = String::with_capacity(128);
        key.extend(["deadletter:", kind]);
        for part in parts {
            key.push(':');
            token::escape_into(&mut key, part);
        }
        key.push(':');
        key.push_str(last);
        (key.len() <= KEY_MAX).then(|| Self(key.into_bytes()))
    }

    /// The key as text, for operators.
    #[must_use]
    pub fn display(&self) -> String {
        String::from_utf8_lossy(&self.0).into_owned()
    }

    /// Parses the text of [`display`](Self::display).
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_valid = text.len() <= KEY_MAX && Subject::parse(text).is_some();
        is_valid.then(|| Self(text.as_bytes().to_vec()))
    }

    /// What the key stands for.
    #[must_use]
    pub fn subject(&self) -> Option<Subject> {
        Subject::parse(std::str::from_utf8(&self.0).ok()?)
    }

    /// What the rows of all its messages begin with.
    pub(super) fn prefix(&self) -> Vec<u8> {
        let mut key = self.0.clone();
        key.push(b':');
        key
    }

    /// The key of the row of its message at this position.
    pub(super) fn row(&self, position: u64) -> Vec<u8> {
        let mut key = self.prefix();
        key.extend_from_slice(&position.to_be_bytes());
        key
    }
}

/// The prefix of all keys of lanes.
pub(super) const LANES: &str = "deadletter:outbox:";

/// What a key stands for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Subject {
    /// What a consumer reads from one subject.
    Source {
        consumer: String,
        subject: String,
    },
    /// What one saga reads from one subject.
    Events {
        saga: Name,
        subject: String,
    },
    Instance {
        tenant: TenantId,
        saga: Name,
        correlation: EntityId,
    },
    Lane {
        tenant: TenantId,
        lane: String,
    },
}

impl Subject {
    pub(super) fn parse(key: &str) -> Option<Self> {
        let (kind, whole) = key.strip_prefix("deadletter:")?.split_once(':')?;
        let (first, rest) = whole.split_once(':')?;

        match kind {
            "source" => {
                Some(Self::Source { consumer: token::unescape(first)?, subject: rest.replace(' ', ":") })
            }
            "events" => {
                Some(Self::Events { saga: Name::from_token(first)?, subject: rest.replace(' ', ":") })
            }
            "saga" => {
                let (saga, correlation) = rest.split_once(':')?;
                Some(Self::Instance {
                    tenant: TenantId::from_token(first)?,
                    saga: Name::from_token(saga)?,
                    correlation: EntityId::from_token(correlation)?,
                })
            }
            "outbox" => {
                let tenant = TenantId::from_token(rest.split(':').next()?)?;
                Some(Self::Lane { tenant, lane: whole.to_owned() })
            }
            _ => None,
        }
    }

    /// The tenant, if the subject is one of the platform.
    #[must_use]
    pub fn tenant(&self) -> Option<TenantId> {
        match self {
            Self::Source { subject, .. } | Self::Events { subject, .. } => {
                Some(Route::parse(subject)?.tenant().clone())
            }
            Self::Instance { tenant, .. } | Self::Lane { tenant, .. } => Some(tenant.clone()),
        }
    }
}
