//! The ways into the inbox of an instance, and out of it.
//!
//! A step does not see its own writes. So an instance whose row changes is only noted as ready, and a later step looks at its inbox.

use super::{ReactionOutcome, Sagas, is_copy};
use crate::saga::inbox::{self, Next, Waiting, is_long_ago};
use crate::saga::registry::{faults, marks};
use crate::saga::{Incoming, Instance, Paused, Requests, WorkState};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx};

/// What has become of the next message in an inbox.
#[derive(Debug)]
pub enum InboxReaction {
    Applied(Incoming, Box<Requests>),
    /// All messages for the open run have left the inbox, and become dead letters in this order.
    Failed(Vec<Incoming>, Cause),
}

impl Sagas {
    /// Whether a message goes into the inbox.
    pub(crate) fn must_wait(
        &self,
        now: Now,
        key: &[u8],
        instance: &Instance,
        incoming: &Incoming,
        txn: &dyn ReadTxn,
    ) -> Result<bool> {
        // Injected fault: a paused instance reacts.
        if instance.paused.is_some() && self.settings.faults.has(faults::SAGA_PAUSE_LEAKS) {
            return Ok(false);
        }
        if instance.paused.is_some() {
            return Ok(!instance.is_of_other_parent(incoming) && !has_applied(key, instance, incoming, txn)?);
        }

        let waiting = self.as_waiting(now, instance, incoming);
        let wait =
            || inbox::must_wait(self.definitions.get(instance), instance, &waiting, self.settings.faults);
        Ok(instance.inbox.has_current() || instance.inbox.earlier.is_some() || wait().is_some())
    }

    fn as_waiting<'m>(&self, now: Now, instance: &Instance, message: &'m Incoming) -> Waiting<&'m Incoming> {
        let after = self.past.place_of(instance, message);
        let is_backlog = instance.paused.is_some() || after.is_some_and(|after| is_long_ago(now, after));
        Waiting { after, is_backlog, message }
    }

    pub(super) fn add_to_inbox(
        &mut self,
        now: Now,
        key: &[u8],
        mut instance: Instance,
        incoming: &Incoming,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        inbox::convert(key, &mut instance, cx)?;
        self.add_waiting(now, key, &mut instance, incoming, cx)?;

        cx.mark(if instance.paused.is_some() { marks::SAGA_WAITED_IN_PAUSE } else { marks::SAGA_LATE });
        if let Some(paused) = &mut instance.paused {
            paused.messages += 1;
            paused.bytes += incoming.encode().len() as u64;
        }
        self.write_inbox(key, instance, cx)
    }

    /// Stages the row of a message. The caller writes the instance.
    pub(super) fn add_waiting(
        &mut self,
        now: Now,
        key: &[u8],
        instance: &mut Instance,
        incoming: &Incoming,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        // An operator can replay the event of an aggregate that is erased already.
        let source = incoming.happened().and_then(|happened| happened.source());
        self.instances.note_if_erased(incoming.subject(), source.as_slice(), cx)?;

        let Waiting { after, is_backlog, message } = self.as_waiting(now, instance, incoming);
        inbox::add(key, instance, &Waiting { after, is_backlog, message: message.clone() }, cx)
    }

    /// Stages the row of an instance outside a transition, usually because its inbox has changed.
    pub(crate) fn write_inbox(&mut self, key: &[u8], instance: Instance, cx: &mut StoreCx<'_>) -> Result<()> {
        self.on_written(key, &instance, cx);
        self.instances.put(key, &instance, cx)?;
        self.instances.keep(key, instance);
        Ok(())
    }

    /// After each change of an instance: it may be able to apply a message now.
    pub(super) fn on_written(&mut self, key: &[u8], instance: &Instance, cx: &mut StoreCx<'_>) {
        if instance.inbox.has_current() && instance.paused.as_ref().is_none_or(Paused::is_too_long) {
            self.ready.insert(key.to_vec());
        }
        self.past.on_written(key, instance, cx);
    }

    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The key of an instance for which [`receive_next`](Self::receive_next) may have work.
    pub fn take_ready(&mut self) -> Option<Vec<u8>> {
        self.ready.pop_first()
    }

    /// Applies the next message in the inbox of the instance with this key, if it need not wait any more.
    pub fn receive_next(
        &mut self,
        now: Now,
        key: &[u8],
        cx: &mut StoreCx<'_>,
    ) -> Result<Option<InboxReaction>> {
        let Some(mut instance) = self.instances.load(key, cx.txn())? else { return Ok(None) };
        if inbox::convert(key, &mut instance, cx)? {
            self.write_inbox(key, instance, cx)?;
            return Ok(None);
        }

        if let Some(paused) = instance.paused.take_if(|paused| paused.is_too_long()) {
            let detail =
                format!("more than {} messages arrived while the instance was paused", paused.messages - 1);
            return self.fail_inbox(key, instance, b"", Cause { kind: "paused_too_long".into(), detail }, cx);
        }

        let definition = self.definitions.get(&instance);
        let Next::Ready(next) = inbox::next(key, definition, &instance, self.settings.faults, cx.txn())?
        else {
            self.instances.keep(key, instance);
            return Ok(None);
        };

        // The row is written here, because a message that the instance ignores does not write it.
        instance.inbox.remove(&next, cx);
        self.on_written(key, &instance, cx);
        self.instances.put(key, &instance, cx)?;

        match self.apply(now, key, Some(instance), &next.waiting.message, cx)? {
            ReactionOutcome::Applied(requests) => {
                Ok(Some(InboxReaction::Applied(next.waiting.message, Box::new(requests))))
            }
            ReactionOutcome::Poisoned(cause) => {
                // A step does not see its own writes, so the stored inbox still has the message.
                let Some(stored) = self.instances.load(key, cx.txn())? else { return Ok(None) };
                self.fail_inbox(key, stored, &next.key, cause, cx)
            }
        }
    }

    /// Empties the inbox for the open run. The message with the key `failed` comes first.
    fn fail_inbox(
        &mut self,
        key: &[u8],
        mut instance: Instance,
        failed: &[u8],
        cause: Cause,
        cx: &mut StoreCx<'_>,
    ) -> Result<Option<InboxReaction>> {
        let mut all = inbox::take_current(key, &mut instance.inbox, cx)?;
        all.sort_by_key(|stored| stored.key != failed);

        self.write_inbox(key, instance, cx)?;
        Ok(Some(InboxReaction::Failed(all.into_iter().map(|stored| stored.waiting.message).collect(), cause)))
    }
}

/// Whether a message is a copy, which need not wait for the end of a pause.
fn has_applied(key: &[u8], instance: &Instance, incoming: &Incoming, txn: &dyn ReadTxn) -> Result<bool> {
    Ok(match incoming {
        Incoming::Happened(happened) => is_copy(key, instance, &happened.cause, txn)?,
        Incoming::WorkEnded(ended) => {
            instance.works.iter().any(|work| work.id == ended.work_id && work.state != WorkState::InFlight)
        }
        Incoming::TimerFired(_) | Incoming::Undoing(_) | Incoming::NextRows(_) => false,
    })
}
