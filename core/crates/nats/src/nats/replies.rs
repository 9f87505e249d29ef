//! The reply subjects of requests that came from other accounts.
//!
//! A service cannot publish in the account of its client. So it gets a reply subject in its own account, which leads to
//! the real one until the last response, or until its time is over.
//!
//! Limits: [`OPEN_MAX`] open requests for the services of one account. Then the one that would expire first is forgotten.

use super::accounts::Responses;
use bytes::Bytes;
use cloudlysis_machine::time::Mono;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const OPEN_MAX: usize = 65_536;

/// What all these reply subjects begin with.
pub(super) const PREFIX: &[u8] = b"_R_.";

/// A request that awaits a response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct OpenRequest {
    /// The account from which the request came, and its subject and reply subject there.
    pub(super) account: Arc<str>,
    pub(super) subject: Bytes,
    pub(super) reply: Bytes,
    pub(super) responses: Responses,
    pub(super) expires: Mono,
}

/// The open requests for the services of one account, by their reply subject in that account.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Replies {
    open: BTreeMap<Bytes, OpenRequest>,
    by_expiry: BTreeSet<(Mono, Bytes)>,
}

impl Replies {
    pub(super) fn insert(&mut self, reply: Bytes, request: OpenRequest, now: Mono) {
        while let Some((expires, oldest)) = self.by_expiry.first().cloned()
            && (expires <= now || self.open.len() >= OPEN_MAX)
        {
            self.by_expiry.pop_first();
            self.open.remove(&oldest);
        }

        self.by_expiry.insert((request.expires, reply.clone()));
        self.open.insert(reply, request);
    }

    pub(super) fn get(&self, reply: &[u8], now: Mono) -> Option<&OpenRequest> {
        self.open.get(reply).filter(|request| request.expires > now)
    }

    pub(super) fn remove(&mut self, reply: &[u8]) -> Option<(Bytes, OpenRequest)> {
        let (reply, request) = self.open.remove_entry(reply)?;
        self.by_expiry.remove(&(request.expires, reply.clone()));
        Some((reply, request))
    }

    /// Ends a request after a response, or waits for the next response.
    pub(super) fn on_response(&mut self, reply: &[u8], is_last: bool, now: Mono) {
        let Some((reply, request)) = self.remove(reply) else { return };
        if request.responses.is_streamed && !is_last {
            let expires = now.plus_ms(request.responses.wait_ms);
            self.insert(reply, OpenRequest { expires, ..request }, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_requests_are_forgotten() {
        let request = |expires_ms: usize| OpenRequest {
            account: "A".into(),
            subject: Bytes::new(),
            reply: Bytes::new(),
            responses: Responses::DEFAULT,
            expires: Mono::ZERO.plus_ms(expires_ms as u64),
        };
        let mut replies = Replies::default();
        for number in 1..=OPEN_MAX + 1 {
            replies.insert(number.to_string().into(), request(number), Mono::ZERO);
        }

        assert_eq!(replies.open.len(), OPEN_MAX);
        assert_eq!(replies.get(b"1", Mono::ZERO), None);
        assert!(replies.get(b"2", Mono::ZERO.plus_ms(1)).is_some());
        assert_eq!(replies.get(b"2", Mono::ZERO.plus_ms(2)), None);
    }
}
