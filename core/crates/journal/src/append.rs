//! One append, until it is decided.
//!
//! ```text
//! publish ─► stored
//!    ▲   └─► any other response: get the message at its sequence ─► the same bytes: stored
//!    └──────────────────── pause ◄── there is none ◄──┘       └───► another one, or a later one: taken
//! ```
//!
//! - INV-JRN-6: only a stored message decides an append. Outdated reads cannot mislead it, because a stored message never
//!   changes, and a missing one decides nothing.

use crate::Config;
use crate::message::Message;
use crate::position::Link;
use crate::registry::faults;
use crate::request::{Request, Response};
use bytes::Bytes;
use cloudlysis_machine::Mono;

const PAUSE_MS: u64 = 50;
const PAUSE_IF_FULL_MS: u64 = 1_000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Append {
    /// The sequence that it wants, and its hash.
    pub(crate) link: Link,
    pub(crate) bytes: Bytes,
    /// It is not stored before this time.
    pub(crate) began_at: Mono,
    /// The response to the last publish, until the message at its sequence is read.
    response: Option<Response>,
    publish_at: Mono,
    pub(crate) is_full: bool,
    /// Since when the stream is gone, or ends elsewhere without having the sequence.
    contradicted_since: Option<Mono>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    Stored,
    /// Another process has appended first.
    Taken,
    /// The journal has lost messages, so it is given up.
    Contradicted,
}

impl Append {
    pub(crate) fn new(now: Mono, after: u64, message: &Message) -> Self {
        Self::padded(now, after, message, 0)
    }

    pub(crate) fn padded(now: Mono, after: u64, message: &Message, zeros: usize) -> Self {
        let (bytes, hash) = message.encode_padded(zeros);
        Self {
            link: Link { seq: after + 1, hash },
            bytes,
            began_at: now,
            response: None,
            publish_at: now,
            is_full: false,
            contradicted_since: None,
        }
    }

    /// The next request. The error is the time of the next one.
    pub(crate) fn next(&self, now: Mono) -> Result<Request, Mono> {
        match self.response {
            Some(_) => Ok(Request::Get { from: self.link.seq }),
            None if now < self.publish_at => Err(self.publish_at),
            None => Ok(Request::Append { after: self.link.seq - 1, message: self.bytes.clone() }),
        }
    }

    pub(crate) fn on_response(&mut self, now: Mono, response: Response, config: &Config) -> Option<Decision> {
        let Some(of_publish) = self.response.take() else { return self.on_published(response, config) };

        if let Response::Messages(messages) = &response
            && let Some(found) = messages.first()
        {
            let is_ours = found.seq == self.link.seq && found.bytes == self.bytes;
            return Some(if is_ours { Decision::Stored } else { Decision::Taken });
        }

        self.publish_at = now.plus_ms(if self.is_full { PAUSE_IF_FULL_MS } else { PAUSE_MS });
        let is_contradicted = response == Response::NoStream
            || (of_publish == Response::Conflict && matches!(response, Response::Messages(_)));
        self.contradicted_since = is_contradicted.then(|| self.contradicted_since.unwrap_or(now));

        let has_lasted = |since| now.ms_since(since) >= config.limits.confirm_ms;
        self.contradicted_since.is_some_and(has_lasted).then_some(Decision::Contradicted)
    }

    fn on_published(&mut self, response: Response, config: &Config) -> Option<Decision> {
        // Injected faults: a response decides what it does not prove.
        if response == Response::Unknown && config.faults.has(faults::JOURNAL_CONFIRMS_EARLY) {
            return Some(Decision::Stored);
        }
        if response == Response::Conflict && config.faults.has(faults::JOURNAL_TRUSTS_CONFLICT) {
            return Some(Decision::Taken);
        }

        if response == Response::Done {
            return Some(Decision::Stored);
        }
        self.is_full = response == Response::Full;
        self.response = Some(response);
        None
    }
}
