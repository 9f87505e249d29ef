//! What the instances know about a lost runner: which of them are rebuilt, and at which time they react.
//!
//! ```text
//! starts with an event that the lost runner may have read ─► rebuilt, and held
//! an operator resumes it ──────────────────────────────────► no longer held: it sends its work
//! nothing is in flight, and a new message arrives ─────────► no longer rebuilt: its calls are not parked any more
//! ```
//!
//! After a restore of the streams, a new message may repeat a lost one, and lead to the same calls. So an instance then stays rebuilt
//! for [`RECOVERY_MS_MAX`].
//!
//! A rebuilt instance reacts at the time of each message, not now. So its timers fire as often as before, and its steps get the
//! same ids.
//!
//! Some outcomes have no time, such as the result of a call that an operator has retried. They may be new, so their timers run
//! from now. They may also be as old as their request, so the rebuild lasts longer by the difference.

pub(crate) mod children;

use super::definitions::Definitions;
use super::instance::{Instance, Rebuild};
use super::message::{Incoming, InstanceEvent, WorkEnded};
use super::registry::faults;
use cloudlysis_consumer::consumer::PreviousOwner;
use cloudlysis_machine::wire::id::derive_hex;
use cloudlysis_machine::{InjectedFaults, Now, ReadTxn, Result, StoreCx, Table, Wall};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};

/// A recovery ends after this time in any case.
const RECOVERY_MS_MAX: u64 = 31 * 24 * 60 * 60 * 1_000;

/// Prefix of the row of an instance for which old input may still come. A hash of its key follows, and the row has the key.
pub(crate) const BEHIND: &[u8] = b"behind:";

/// By default there is no lost runner.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Past {
    faults: InjectedFaults,
    /// What a lost store had read of the events, if our store replaces one.
    pub(crate) before: Option<PreviousOwner>,
    /// Instances that started with an event up to this sequence use the ids of release 0.1.0.
    by_cause: u64,
    /// Some instance may not have caught up with the lost runner.
    pub(crate) is_recovering: bool,
    /// The size of the messages that are kept for absent children.
    pub(crate) kept_bytes: usize,
}

impl Past {
    pub(crate) fn recover(faults: InjectedFaults, txn: &dyn ReadTxn) -> Result<Self> {
        let kept_bytes = children::kept_bytes(txn)?;
        let is_recovering = kept_bytes > 0 || Table::Recovery.has_any(txn, b"")?;
        Ok(Self { faults, is_recovering, kept_bytes, ..Self::default() })
    }

    /// The consumer of the events learns these when it is bound, so the runner passes them on before every input.
    pub(crate) fn update(&mut self, before: Option<PreviousOwner>, by_cause: u64) {
        self.before = before;
        self.by_cause = by_cause;
        self.is_recovering |= self.reads_past_events();
    }

    /// Whether the events from before the loss of the store are being read.
    pub(crate) fn reads_past_events(&self) -> bool {
        self.before.is_some_and(|before| !before.read)
    }

    /// Whether the lost runner may have read the event with this sequence.
    pub(crate) fn is_old(&self, stream_seq: u64) -> bool {
        self.before.is_some_and(|before| stream_seq <= before.seen)
    }

    /// Whether the store and the streams are of one moment. Then no input is missing, and no instance is held.
    pub(crate) fn is_exact(&self) -> bool {
        // Injected fault: every store counts as one from an exact backup.
        self.before
            .is_some_and(|before| before.is_exact || self.faults.has(faults::SAGA_ANY_RESTORE_IS_EXACT))
    }

    /// Whether a store was lost less than [`RECOVERY_MS_MAX`] ago.
    pub(crate) fn is_recent(&self, now: Now) -> bool {
        self.before.is_some_and(|before| now.wall.ms_since(before.at) < RECOVERY_MS_MAX)
    }

    /// Whether a lost runner may have begun the work of an instance. One of a schedule is not rebuilt, but can start again with its ids.
    pub(crate) fn may_have_begun(&self, definition: &SagaDef, instance: &Instance) -> bool {
        let Some(before) = self.before.filter(|_| !self.is_exact()) else { return false };
        instance.rebuild.is_some()
            || (!definition.starts_on_schedules.is_empty() && instance.began_at <= Some(before.at))
    }

    /// Creates an instance. It is rebuilt if the lost runner may have read its first event, or if its parent is.
    pub(crate) fn begin(
        &self,
        definitions: &Definitions,
        definition: &SagaDef,
        start: &InstanceEvent,
        gas_max: u64,
    ) -> Instance {
        let mut instance = Instance::begin(definition, start);
        if start.stream_seq.is_some_and(|seq| seq <= self.by_cause) {
            instance.steps = None;
        }

        if start.stream_seq.is_some_and(|seq| self.is_old(seq)) || self.earliest_start(start).is_some() {
            // A child is as late as its parent.
            let delay_ms = instance
                .requested_at
                .zip(start.first_sent_after)
                .map_or(0, |(at, earliest)| at.ms_since(earliest));
            let may_diverge =
                !self.is_exact() && definitions.may_have_had_other_keys(definition, start, gas_max);
            instance.rebuild = Some(Rebuild { delay_ms, may_diverge, app_version: None });
            instance.is_held = self.holds_instances();
        }
        instance
    }

    /// Whether a rebuilt instance waits for an operator.
    pub(crate) fn holds_instances(&self) -> bool {
        // Injected fault: it continues by itself.
        !self.is_exact() && !self.faults.has(faults::SAGA_REBUILT_IS_NOT_HELD)
    }

    /// If the lost runner may have sent this start of a child too: the earliest time for that.
    pub(crate) fn earliest_start(&self, start: &InstanceEvent) -> Option<Wall> {
        // A backup can have a start that was still on its way to the child.
        let in_backup = || start.timestamp().filter(|at| self.before.is_some_and(|before| *at <= before.at));
        (start.trigger == Trigger::PARENT_STARTED).then(|| start.first_sent_after.or_else(in_backup))?
    }

    /// Whether the lost runner may have fired a timer of this instance that is due at this time.
    pub(crate) fn may_have_fired(&self, instance: &Instance, due: Wall) -> bool {
        self.before.is_some_and(|before| due <= before.at || instance.may_have_fired(due, before))
    }

    /// The time up to which timers come before a message.
    pub(crate) fn place_of(&self, instance: &Instance, message: &Incoming) -> Option<Wall> {
        // The result of a parked call comes late, but the lost runner may have had it before any timer.
        let is_late =
            |place: &Wall| self.before.is_some_and(|before| super::inbox::place_of(before.at) < *place);
        let may_be_late = instance.rebuild.is_some() && message.happened().is_none();
        let place = message.place().or_else(|| place_in_rebuild(message).filter(|_| may_be_late));
        place.filter(|place| !(may_be_late && is_late(place)))
    }

    /// When an instance reacts to an event, a signal or its parent. A new message may end the rebuild.
    pub(crate) fn time_of_event(&self, now: Now, happened: &InstanceEvent, instance: &mut Instance) -> Now {
        instance.is_held |= happened.is_held;
        let Some(before) = self.before.filter(|_| instance.rebuild.is_some()) else { return now };
        let at = happened.at.or_else(|| happened.timestamp());

        // Injected fault: the message of a parent is as new as the reaction that sends it again.
        let sent_after =
            happened.first_sent_after.filter(|_| !self.faults.has(faults::SAGA_CHILD_FORGETS_REBUILD));
        let is_new = match (happened.stream_seq, sent_after) {
            (Some(seq), _) => seq > before.seen,
            // The lost runner may have reached this step of the parent in another way.
            (None, Some(_)) => false,
            (None, None) => at > Some(before.at),
        };
        if is_new {
            self.on_new_message(now, before, instance);
        }

        if let Some(rebuild) = &mut instance.rebuild {
            rebuild.may_diverge |= happened.follows_read;
            rebuild.app_version = happened.app_version.or(rebuild.app_version).filter(|_| !is_new);
        }
        // Another producer may give its event no time, or one in the future.
        instance.reaction_time(now, at.into_iter().chain(happened.stored_at).min())
    }

    /// When an instance reacts to a timer that was due at `due`.
    pub(crate) fn time_of_timer(&self, now: Now, due: Option<Wall>, instance: &mut Instance) -> Now {
        if let Some((before, due)) = self.before.zip(due)
            && !instance.may_have_fired(due, before)
        {
            self.on_new_message(now, before, instance);
        }
        instance.reaction_time(now, due)
    }

    /// The lost runner has not got this message. That ends the rebuild, unless old work, an old timer or a lost message can still
    /// have consequences.
    fn on_new_message(&self, now: Now, before: PreviousOwner, instance: &mut Instance) {
        let may_repeat_lost_calls = before.has_lost_messages && self.is_recent(now);
        if instance.has_old_timer(before) {
            // That timer may have ended the instance, so no service knows the keys of the calls that follow.
            instance.rebuild.iter_mut().for_each(|rebuild| rebuild.may_diverge = true);
        } else if !instance.has_work_in_flight() && !may_repeat_lost_calls {
            instance.rebuild = None;
        }
    }

    /// When an instance reacts to the end of a work item.
    pub(crate) fn time_of_outcome(&self, now: Now, ended: &WorkEnded, instance: &mut Instance) -> Now {
        let started_at = instance.started_at();
        let (Some(before), Some(rebuild)) = (self.before, &mut instance.rebuild) else { return now };
        // Injected fault: a read counts as if it had returned the same value as before.
        rebuild.may_diverge |= ended.follows_read && !self.faults.has(faults::SAGA_TRUSTS_REPEATED_READ);

        // After an exact restore, the stream also lacks the commands of the lost runner. Injected fault: every outcome is new.
        let is_stored = ended.caused_event().map(|seq| seq <= before.stored);
        if (is_stored == Some(false) && !self.is_exact()) || self.faults.has(faults::SAGA_OLD_OUTCOME_IS_NEW)
        {
            return now;
        }

        // A command that was accepted before the loss is usually only a moment later than its request.
        let requested_after =
            instance.works.iter().find(|work| work.id == ended.work_id).and_then(|work| work.requested_after);
        let requested_at = requested_after.map(|after| Wall::from_ms(after.as_ms() + rebuild.delay_ms));
        let stored_at = ended.timestamp.as_deref().and_then(Wall::of_rfc3339).filter(|at| *at <= before.at);
        let ended_at = stored_at.or(requested_at.filter(|_| is_stored == Some(true)));
        if ended_at.is_none() {
            let earliest = requested_after.or(started_at).unwrap_or(before.at);
            rebuild.delay_ms = rebuild.delay_ms.max(now.wall.ms_since(earliest));
        }
        instance.reaction_time(now, ended_at)
    }

    /// Records whether old input may still come for an instance, whenever its row is written. A child has a row of its own.
    pub(crate) fn on_written(&self, key: &[u8], instance: &Instance, cx: &mut StoreCx<'_>) {
        let Some(before) = self.before.filter(|_| self.is_recovering) else { return };
        let has_old_work =
            instance.in_flight().any(|work| work.child.is_none()) || instance.has_old_timer(before);
        let is_behind = instance.inbox.has_current() || (has_old_work && !instance.status.is_final());
        // A run that waits can need old responses, also for its children. It may wait behind a run whose rebuild has ended.
        let may_have_old_run =
            instance.inbox.next_run > 0 && instance.first_seq().is_some_and(|seq| self.is_old(seq));

        let row = [BEHIND, derive_hex(&[&String::from_utf8_lossy(key)]).as_bytes()].concat();
        if (is_behind && instance.rebuild.is_some()) || may_have_old_run {
            cx.put(Table::Recovery, &row, key)
        } else {
            cx.delete(Table::Recovery, &row)
        }
    }
}

/// Timers and the results of children usually arrive in order. But a repeated migration can set a timer that was due before them.
fn place_in_rebuild(message: &Incoming) -> Option<Wall> {
    let time = match message {
        Incoming::TimerFired(fired) => &fired.due_at,
        Incoming::WorkEnded(ended) => ended.timestamp.as_ref()?,
        Incoming::Happened(_) | Incoming::Undoing(_) | Incoming::NextRows(_) => return None,
    };
    Some(Wall::from_ms(Wall::of_rfc3339(time)?.as_ms().saturating_sub(1)))
}

impl Instance {
    fn has_old_timer(&self, before: PreviousOwner) -> bool {
        self.timers.iter().any(|timer| self.may_have_fired(timer.due, before))
    }

    /// Whether a timer that is due at this time may have fired before the store was lost.
    fn may_have_fired(&self, due: Wall, before: PreviousOwner) -> bool {
        self.earliest_time_of(due).is_some_and(|earliest| earliest <= before.at)
    }

    /// While the instance is rebuilt, its clock shows the time of the message, but never the future.
    fn reaction_time(&self, now: Now, moment: Option<Wall>) -> Now {
        moment
            .filter(|_| self.rebuild.is_some())
            .map_or(now, |moment| Now { wall: moment.min(now.wall), ..now })
    }
}
