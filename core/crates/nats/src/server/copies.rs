//! Mirrors and sources across accounts: which of them are allowed, and the steps that copy their messages.
//!
//! On the original server, the copying stream creates a push consumer through imports. Here the messages are read
//! directly, but only if the imports would allow that consumer:
//!
//! 1. A service import leads from `<api>.CONSUMER.CREATE.<origin>` to that request in an account with JetStream.
//! 2. The messages of that account on `<deliver>.M.*` for a mirror, or `<deliver>.S.*` for a source, arrive in the copying
//!    account on the same subjects.
//!
//! For an origin with a `consumer`, the request is `CONSUMER.RESET.<origin>.<consumer>`, and the subject is the consumer's.
//!
//! Limits: after a turn in which JetStream worked, each such origin is compared once with its copy. A tick copies from at
//! most [`ORIGINS_PER_TICK_MAX`] origins.

use super::accounts::AccountId;
use super::{Input, NatsServer, Output, call};
use crate::jetstream::ExternalOrigin;
use crate::jetstream::api::ApiError;
use crate::nats::sharing::{Hop, HopKind};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::Now;
use std::collections::VecDeque;

/// Each copy can be republished in a step of its own, and the steps of a tick are limited.
const ORIGINS_PER_TICK_MAX: usize = 4;

/// An origin that may be read.
#[derive(Clone, PartialEq, Debug)]
struct Link {
    /// The account of the copying stream.
    account: AccountId,
    /// The account of the origin.
    owner: AccountId,
    origin: ExternalOrigin,
}

/// The origins in other accounts. Not durable.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Links {
    all: VecDeque<Link>,
    /// How many of them, from the front, may have something to copy.
    unchecked: usize,
}

impl Links {
    pub(super) const fn is_due(&self) -> bool {
        self.unchecked > 0
    }

    /// Something has changed that may allow more copies.
    pub(super) fn mark_due(&mut self) {
        self.unchecked = self.all.len();
    }
}

impl NatsServer {
    /// After a step of an account's machine: follows the changes of its origins.
    pub(super) fn update_links(&mut self, account: AccountId) {
        let origins =
            self.accounts[account].engine.as_mut().and_then(|engine| engine.take_external_origins());
        if let Some(origins) = origins {
            self.links.all.retain(|link| link.account != account);
            for origin in origins {
                match self.owner_of(account, &origin) {
                    Ok(owner) => self.links.all.push_back(Link { account, owner, origin }),
                    Err(why) => self.set_origin_error(account, &origin, Some(origin.unreachable(why))),
                }
            }
        }
        self.links.mark_due();
    }

    /// The account that has an origin, or the reason why the imports do not allow it.
    fn owner_of(&self, account: AccountId, origin: &ExternalOrigin) -> Result<AccountId, String> {
        let name = &self.accounts[account].name;
        let (request, api_call) = origin.request();
        let is_api = |hop: &&Hop| {
            let subject = std::str::from_utf8(&hop.subject).unwrap_or_default();
            matches!(hop.kind, HopKind::Request { .. })
                && call::api_of(self.domain.as_deref(), subject) == Some(&api_call)
        };
        let hops = self.server.destinations(name, request.as_bytes());
        let owner = hops.iter().filter(is_api).find_map(|hop| self.accounts.find(&hop.account));
        let owner = owner.ok_or_else(|| format!("no service import leads from {request} to JetStream"))?;

        let subject = origin.deliver_subject();
        let hops = self.server.destinations(&self.accounts[owner].name, subject.as_bytes());
        let is_delivered = hops.iter().any(|hop| *hop.account == **name && hop.subject == subject);
        if owner != account && !is_delivered {
            return Err(format!("no import delivers subjects such as {subject} to this account"));
        }
        Ok(owner)
    }

    fn set_origin_error(&mut self, account: AccountId, origin: &ExternalOrigin, error: Option<ApiError>) {
        if let Some(engine) = &mut self.accounts[account].engine {
            engine.set_origin_error(origin, error);
        }
    }

    /// Copies from the next origin that is ahead of its copy. `step` counts these steps in one tick.
    pub(super) fn on_copies_due(
        &mut self,
        now: Now,
        step: usize,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(link) = self.next_link_behind() else { return Ok(()) };
        self.copy(now, &link, cx)?;

        // The next origin may be this copy, whose rows can be read only in a later step.
        if step + 1 < ORIGINS_PER_TICK_MAX && self.links.is_due() {
            cx.then(Input::CopiesDue { step: step + 1 });
        }
        Ok(())
    }

    /// The links take turns, so that a busy one does not delay the others.
    fn next_link_behind(&mut self) -> Option<Link> {
        while self.links.is_due() {
            self.links.unchecked -= 1;
            let link = self.links.all.pop_front()?;

            let engines =
                self.accounts[link.account].engine.as_ref().zip(self.accounts[link.owner].engine.as_ref());
            let is_behind =
                engines.map_or(Ok(false), |(engine, owner)| engine.is_behind(&link.origin, owner));
            let found = (is_behind == Ok(true)).then(|| link.clone());
            self.set_origin_error(link.account, &link.origin, is_behind.err());

            self.links.all.push_back(link);
            if found.is_some() {
                return found;
            }
        }
        None
    }

    fn copy(&mut self, now: Now, link: &Link, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        let Link { account, owner, origin } = link;
        let Some(engine) = &self.accounts[*account].engine else { return Ok(()) };
        let Some(owner_engine) = &self.accounts[*owner].engine else { return Ok(()) };
        let read =
            self.accounts[*owner].prefix.read(cx.txn(), |txn| engine.read_origin(origin, owner_engine, txn));
        let Some(copies) = read? else { return Ok(()) };

        let progress =
            self.with_engine(*account, None, cx, |engine, cx| engine.store_copies(now, origin, copies, cx))?;

        let Some(progress) = progress else { return Ok(()) };
        self.with_engine(*owner, None, cx, |engine, cx| engine.settle_origin(now, origin, &progress, cx))?;

        // Without a copy, the copying stream may be full. It is tried again after the next change.
        if progress.has_copies() {
            self.links.mark_due();
        }
        Ok(())
    }
}
