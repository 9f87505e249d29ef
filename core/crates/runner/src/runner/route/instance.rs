//! Stage 4: a message enters its instance, unless that has dead letters. If the instance cannot apply it, it becomes one.

use super::deferred::flow_of;
use super::delivery::reason;
use crate::runner::{Cx, Input, Runner};
use crate::saga::recovery::Recovery;
use crate::saga::{InboxReaction, Incoming, ReactionOutcome, Requests, holds, keys, removals};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_machine::{Now, Result};
use std::slice;

impl Runner {
    pub(crate) fn on_received(&mut self, now: Now, incoming: &Incoming, cx: &mut Cx<'_>) -> Result<()> {
        self.fairness.charge(flow_of(incoming));
        let (tenant, saga, correlation) = incoming.subject();
        let key = || DeadLetterKey::instance(tenant, saga, correlation);

        // The message may wait for a long time before its instance records these sources.
        if let Some(sources) = incoming.passed_sources() {
            let sources = sources.maybe_erased(tenant, cx.txn())?;
            self.sagas.instances.note_if_erased(incoming.subject(), &sources, cx)?;
        }

        if removals::add_if_new(incoming, cx)? {
            self.erasures.on_row_added(now);
        }

        // The streams have shown that the lost runner had sent this work.
        if let Incoming::WorkEnded(ended) = incoming
            && self.recovery.may_have_holds()
        {
            holds::remove(&incoming.instance_key(), &ended.work_id, cx)?;
        }

        // Usually no key is blocked. Then the key of the instance need not be built.
        if self.dead_letters.keys() > 0 && self.is_blocked(key().as_ref(), cx.txn())? {
            return self.dead_letter_internal(now, slice::from_ref(incoming), None, cx);
        }

        if let Incoming::Happened(signal) = incoming {
            self.keep_unchecked(now, signal, cx)?;
        }

        // A finished instance may have waited for this, to lose its data.
        if matches!(incoming, Incoming::WorkEnded(_)) {
            self.erasures.check_again(now);
        }

        match self.sagas.receive(now, incoming, cx)? {
            ReactionOutcome::Applied(requests) => self.on_applied(now, incoming, requests, cx),
            ReactionOutcome::Poisoned(cause) => {
                self.poison = Some(reason(&cause));
                self.dead_letter_internal(now, slice::from_ref(incoming), Some(cause), cx)
            }
        }
    }

    fn on_applied(
        &mut self,
        now: Now,
        message: &Incoming,
        requests: Requests,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        self.on_requested(now, requests, cx);
        Recovery::after_reaction(&self.sagas, message.subject(), message.happened(), cx);
        self.migrate_after(message, cx);
        message.happened().map_or(Ok(()), |start| self.request_early_signals(start, cx))
    }

    /// After each step: lets the instances that are ready look at their inboxes, as far as this turn has room for that.
    pub(crate) fn request_ready_inboxes(&mut self, cx: &mut Cx<'_>) {
        while self.inbox_steps > 0
            && !self.recovery.has_unmarked
            && let Some(row) = self.sagas.take_ready()
        {
            // The rows of a tenant that has left are about to be removed.
            let stays =
                |(tenant, ..): &(_, _, _)| self.config.tenants.has(tenant) && !self.config.erased.has(tenant);
            if keys::parse_saga(&row).as_ref().is_some_and(stays) {
                self.inbox_steps -= 1;
                cx.then(Input::InboxDue(row));
            }
        }
    }

    /// Applies the next message in the inbox of the instance with this row. It is older than the dead letters of the instance, so
    /// it does not wait for them.
    pub(crate) fn on_inbox_due(&mut self, now: Now, row: &[u8], cx: &mut Cx<'_>) -> Result<()> {
        // A migration writes the instance, so that is ready again in a later step.
        if self.migrate_before_inbox(now, row, cx)? {
            return Ok(());
        }

        let Some(reaction) = self.sagas.receive_next(now, row, cx)? else { return Ok(()) };
        // A finished instance may have waited for its last messages, to lose its data.
        self.erasures.check_again(now);

        match reaction {
            InboxReaction::Applied(message, requests) => self.on_applied(now, &message, *requests, cx),
            InboxReaction::Failed(messages, cause) => {
                self.dead_letter_internal(now, &messages, Some(cause), cx)?;
                let key = keys::parse_saga(row)
                    .and_then(|(tenant, saga, id)| DeadLetterKey::instance(&tenant, &saga, &id));
                key.map_or(Ok(()), |key| DeadLetters::move_behind_added(&key, messages.len() as u64, cx))
            }
        }
    }
}
