//! Stage 4: a message enters its instance, unless that has dead letters. If the instance cannot apply it, it becomes one.

use super::deferred::flow_of;
use super::delivery::reason;
use crate::runner::{Cx, Input, Runner};
use crate::saga::{InboxReaction, Incoming, ReactionOutcome, keys};
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, DeadLetters};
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
            self.sagas.instances.hold_if_erased(incoming.subject(), &sources, cx)?;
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
            ReactionOutcome::Applied(requests) => {
                self.on_requested(now, requests, cx);
                self.after_reaction(incoming, cx);
                if let Incoming::Happened(start) = incoming {
                    self.request_early_signals(start, cx)?;
                }
                Ok(())
            }
            ReactionOutcome::Held => Ok(()),
            ReactionOutcome::Overflowed(held) => {
                // The last message is the one that did not fit.
                let detail =
                    format!("more than {} messages arrived while the instance was paused", held.len() - 1);
                self.dead_letter_internal(
                    now,
                    &held,
                    Some(Cause { kind: "paused_too_long".into(), detail }),
                    cx,
                )
            }
            ReactionOutcome::Poisoned(cause) => {
                self.poison = Some(reason(&cause));
                self.dead_letter_internal(now, slice::from_ref(incoming), Some(cause), cx)
            }
        }
    }

    /// Continues with an inbox whose next message is in its overflow. The rows of a tenant that has left are about to be removed.
    pub(crate) fn refill_next_inbox(&mut self, now: Now, cx: &mut Cx<'_>) {
        let Some(row) = self.sagas.take_refill() else { return };
        let Some((tenant, ..)) = keys::parse_saga(&row) else { return };

        if self.config.tenants.has(&tenant) && !self.config.erased.has(&tenant) {
            // A finished instance may have waited for its last messages, to lose its data.
            self.erasures.check_again(now);
            cx.then(Input::InboxDue(row));
        }
    }

    /// Applies the next message in the inbox of the instance with this row. It is older than the dead letters of the instance, so
    /// it does not wait for them.
    pub(crate) fn on_inbox_due(&mut self, now: Now, row: &[u8], cx: &mut Cx<'_>) -> Result<()> {
        let Some(reaction) = self.sagas.receive_next(now, row, cx)? else { return Ok(()) };
        let InboxReaction { message, outcome } = reaction;
        let (tenant, saga, correlation) = message.subject();

        match outcome {
            ReactionOutcome::Applied(requests) => {
                self.on_requested(now, requests, cx);
                self.after_reaction(&message, cx);
                Ok(())
            }
            // A paused instance applies nothing from its inbox.
            ReactionOutcome::Held | ReactionOutcome::Overflowed(_) => Ok(()),
            ReactionOutcome::Poisoned(cause) => {
                let Some(key) = DeadLetterKey::instance(tenant, saga, correlation) else { return Ok(()) };
                let messages = self.sagas.take_inbox(row, cx)?;
                self.dead_letter_internal(now, &messages, Some(cause), cx)?;
                DeadLetters::move_behind_added(&key, messages.len() as u64, cx)
            }
        }
    }
}
