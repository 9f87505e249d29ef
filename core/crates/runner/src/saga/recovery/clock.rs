//! The clock of a rebuilt instance: which of its input is old, and when it reacts to it.
//!
//! ```text
//! starts with an event that the lost store may have read ─► it is being rebuilt: its effects may have been called
//!                                                           already, and its clock is the time of its events
//! nothing is in flight, and a new message arrives ────────► it is like any other instance
//! ```
//!
//! Its timers run from the time of the message that set them, not from now. So they fire as often as before, and the steps get
//! the same numbers.
//!
//! Some outcomes have no time: a refusal, and the end of an effect that an operator retried or settled. They may be new, so
//! their timers run from now. They may also be as old as their request, so the rebuild lasts longer by the difference.

use super::timers::OldTimer;
use super::{Past, lost};
use crate::saga::InstanceKey;
use crate::saga::instance::Instance;
use crate::saga::message::{InstanceEvent, WorkEnded};
use crate::saga::registry::faults;
use cloudlysis_consumer::consumer::PreviousOwner;
use cloudlysis_machine::{CollectTree, Now, ReadTxn, Result, Wall};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};

/// What the lost runner may have known about the input of a transition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Age {
    /// It cannot have got it. Without a recovery, all input is new.
    New,
    /// It may have got it, and reacted to it.
    Old,
    /// The same, but an operator has decided about it: about a parked effect, or to cancel the instance. That covers
    /// the commands of this reaction, but no later ones. Whoever handles a dead letter may not know of the rebuild.
    Decided,
}

impl Past {
    /// Creates an instance. It is being rebuilt if the lost store may have read its first event, or if its parent is.
    pub(crate) fn begin(&self, definition: &SagaDef, happened: &InstanceEvent) -> Instance {
        let is_old = self.before.zip(happened.stream_seq).is_some_and(|(before, seq)| seq <= before.seen);
        let has_ids_by_cause = happened.stream_seq.is_some_and(|seq| seq <= self.by_cause);
        let mut instance = Instance::begin(definition, happened);
        if has_ids_by_cause {
            instance.steps = None;
        }
        // A child is as late as its parent.
        if let Some((earliest, requested_at)) = happened.first_sent_after.zip(instance.requested_at) {
            instance.rebuild_delay_ms = requested_at.ms_since(earliest);
        }
        Instance { is_rebuilt: is_old || self.earliest_start(happened).is_some(), ..instance }
    }

    /// If the lost runner may have sent this start of a child too: the earliest time for that.
    pub(super) fn earliest_start(&self, start: &InstanceEvent) -> Option<Wall> {
        // A backup can have a start that was still on its way to the child.
        let sent_at = || Wall::of_rfc3339(start.event["timestamp"].as_str()?);
        let in_backup = || self.before.and_then(|before| sent_at().filter(|at| *at <= before.at));
        (start.trigger == Trigger::PARENT_STARTED).then(|| start.first_sent_after.or_else(in_backup))?
    }

    /// When an instance reacts to an event, and how old that is. A new event may end the rebuild.
    pub(crate) fn time_of_event(
        &self,
        now: Now,
        happened: &InstanceEvent,
        instance: &mut Instance,
        txn: &dyn ReadTxn,
    ) -> Result<(Now, Age)> {
        let (true, Some(before)) = (instance.is_rebuilt, self.before) else { return Ok((now, Age::New)) };
        let at = happened.at.or_else(|| happened.event["timestamp"].as_str().and_then(Wall::of_rfc3339));

        // Injected fault: the message of a parent is as new as the reaction that sends it again.
        let sent_after =
            happened.first_sent_after.filter(|_| !self.faults.has(faults::SAGA_CHILD_FORGETS_REBUILD));

        // Only events have a sequence. Any other message without a time counts as old.
        let is_new = match (happened.stream_seq, sent_after) {
            (Some(seq), _) => seq > before.seen,
            (None, Some(earliest)) => earliest > before.at,
            (None, None) => at > Some(before.at),
        };
        let key = (&happened.tenant, &happened.saga, &happened.correlation);
        let age = age_of_message(is_new, before, key, instance, txn)?;

        // Another producer may give its event no time, or one in the future.
        let time = instance.reaction_time(now, at.into_iter().chain(happened.stored_at).min());

        // The calls of a child are as doubtful as those of its parent: the lost runner may have reached them in another way.
        instance.is_rebuilt |= sent_after.is_some();
        instance.may_diverge |= sent_after.is_some() && happened.follows_read;
        Ok((time, age))
    }

    /// The same for the end of a work item. `key` is that of the row of the instance.
    pub(crate) fn time_of_outcome(
        &self,
        now: Now,
        ended: &WorkEnded,
        key: &[u8],
        instance: &mut Instance,
        txn: &dyn ReadTxn,
    ) -> Result<(Now, Age)> {
        let (true, Some(before)) = (instance.is_rebuilt, self.before) else { return Ok((now, Age::New)) };
        // Injected fault: a read counts as if it had returned the same value as before.
        instance.may_diverge |= ended.follows_read && !self.faults.has(faults::SAGA_TRUSTS_REPEATED_READ);

        // After an exact restore, the stream also lacks the commands of the lost runner.
        let is_not_stored = ended.caused_event().is_some_and(|seq| seq > before.stored);
        let is_new_command = is_not_stored && !self.is_exact();
        let is_new =
            is_new_command || instance.works.iter().any(|work| work.id == ended.work_id && work.is_new);

        // An earlier decision does not cover the value that it has read now.
        if ended.follows_read && !is_new {
            instance.is_reviewed = false;
        }

        // A call of a rebuilt instance is made only after a decision. Reads and children have no timestamp.
        let is_new_result =
            ended.is_result() && ended.timestamp.as_deref().and_then(Wall::of_rfc3339) > Some(before.at);
        let age = if is_new {
            Age::New
        } else if is_new_result || (ended.is_dropped() && instance.intervention.is_some()) {
            instance.is_reviewed = true;
            Age::Decided
        } else {
            Age::Old
        };

        // Injected fault: every outcome counts as new.
        if is_new_command || self.faults.has(faults::SAGA_OLD_OUTCOME_IS_NEW) {
            return Ok((now, age));
        }

        let stored_at = ended.timestamp.as_deref().and_then(Wall::of_rfc3339).filter(|at| *at <= before.at);
        if stored_at.is_some() {
            return Ok((instance.reaction_time(now, stored_at), age));
        }

        // A command that was accepted before the loss is usually only a moment later than its request. And an old event
        // without its command shows that the lost runner had got past this work. A result for which an old message has
        // waited gets the time of its request too.
        let requested_at = instance.requested_at(key, &ended.saga.work, txn)?;
        let is_old = (ended.caused_event().is_some() && !is_not_stored)
            || self.unconfirmed_command(instance).is_some()
            || self.has_delayed_old_message(instance, ended);
        if is_old {
            return Ok((instance.reaction_time(now, requested_at), age));
        }

        instance.rebuild_delay_ms = match requested_at.or(instance.started_at().filter(|_| is_not_stored)) {
            Some(at) => instance.rebuild_delay_ms + now.wall.ms_since(at),
            // Without a complete history, the request counts as the last thing before the loss.
            None => instance.rebuild_delay_ms.max(now.wall.ms_since(before.at)),
        };
        Ok((now, age))
    }

    /// The same for a timer that was due at `due`.
    pub(crate) fn time_of_timer(
        &self,
        now: Now,
        key: InstanceKey<'_>,
        due: Option<Wall>,
        instance: &mut Instance,
        txn: &dyn ReadTxn,
    ) -> Result<(Now, Age)> {
        let (true, Some(before)) = (instance.is_rebuilt, self.before) else { return Ok((now, Age::New)) };
        let is_new = due.is_some_and(|due| !instance.may_have_fired(due, before));
        let age = age_of_message(is_new, before, key, instance, txn)?;
        Ok((instance.reaction_time(now, due), age))
    }
}

/// A new message may end the rebuild. But nothing is new while the instance may have finished before: because of a pending timer, a
/// missing event, or another value of a read.
fn age_of_message(
    is_new: bool,
    before: PreviousOwner,
    key: InstanceKey<'_>,
    instance: &mut Instance,
    txn: &dyn ReadTxn,
) -> Result<Age> {
    if !is_new {
        return Ok(Age::Old);
    }

    let has_old_timer = instance.timers.iter().any(|timer| instance.may_have_fired(timer.due, before));
    let is_unproven =
        (instance.may_diverge && !before.is_exact) || lost::may_lack_events(key, instance, txn)?;
    if has_old_timer || (is_unproven && !instance.is_reviewed) {
        // The lost runner has not got this message, so no service knows the keys of the calls that follow.
        instance.may_diverge = true;
        return Ok(Age::Old);
    }

    instance.end_rebuild_if_idle();
    Ok(Age::New)
}

impl Instance {
    /// Its row in a store that is restored from a backup. It may have requested more work since.
    pub(crate) fn restored(mut self) -> Vec<u8> {
        self.is_rebuilt |= !self.status.is_final();
        self.is_reviewed = false;
        for work in &mut self.works {
            work.is_new = false;
            work.has_caught_up = false;
            if let Some(rows) = &mut work.rows {
                rows.is_doubtful = true;
                rows.has_stopped_for_targets = false;
            }
        }
        self.old_timers =
            self.timers.iter().map(|timer| (timer.id.clone(), OldTimer::InOrder)).collect_tree();
        self.encode()
    }

    fn end_rebuild_if_idle(&mut self) {
        if !self.has_work_in_flight() {
            self.is_rebuilt = false;
            self.is_reviewed = false;
            self.may_diverge = false;
            self.rebuild_delay_ms = 0;
            self.old_timers.clear();
        }
    }

    /// While it is being rebuilt: the earliest time at which the lost runner can have made the reaction of this moment.
    pub(crate) fn earliest_time_of(&self, moment: Wall) -> Option<Wall> {
        self.is_rebuilt.then(|| Wall::from_ms(moment.as_ms().saturating_sub(self.rebuild_delay_ms)))
    }

    /// Whether a timer that is due at this time may have fired before the store was lost.
    pub(super) const fn may_have_fired(&self, due: Wall, before: PreviousOwner) -> bool {
        due.ms_since(before.at) <= self.rebuild_delay_ms
    }

    /// While the instance is being rebuilt, its clock shows the time of the message, but never the future.
    fn reaction_time(&self, now: Now, moment: Option<Wall>) -> Now {
        match moment {
            Some(moment) if self.is_rebuilt => Now { wall: moment.min(now.wall), ..now },
            Some(_) | None => now,
        }
    }
}
