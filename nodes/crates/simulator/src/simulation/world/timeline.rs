//! The order of timers and stored messages in the history of one instance, as `docs/concepts/guarantees.md` states it.
//!
//! - A message that was stored before a timer was due does not come after the timer.
//! - A message that was stored more than [`TOLERANCE_MS`] after it does not come first, unless the timer had to wait.

use super::CheckResult;
use crate::simulation::story::Violation;
use cloudlysis_core::Wall;
use cloudlysis_core::manifest::{Trigger, WorkOutcome};
use cloudlysis_core::program::contract::Target;
use cloudlysis_core::saga::history::{Entry, Received};
use cloudlysis_core::wire::id::Name;
use std::collections::BTreeMap;

/// How long after the time of a timer a message may be stored and still come first, in milliseconds.
const TOLERANCE_MS: u64 = 1_000;

/// What the entries of a history have shown so far.
#[derive(Clone, Debug, Default)]
pub(super) struct Timeline {
    pending: BTreeMap<Name, Wall>,
    /// The latest time at which a timer that has fired was due.
    fired_until: Wall,
    /// Timers that were due up to this time may be overtaken: they have waited for a command, or were set in the past.
    excused_until: Wall,
    /// The number of commands without a response.
    commands: usize,
    /// Timers also wait for the last commands of an earlier run, whose responses no history shows.
    may_wait_for_earlier_run: bool,
}

impl Timeline {
    pub(super) const TIMER_OVERTAKES: &str = "a timer overtakes a message that was stored in time";
    const MESSAGE_OVERTAKES: &str = "a late message overtakes a timer";

    pub(super) fn new(has_earlier_run: bool) -> Self {
        Self { may_wait_for_earlier_run: has_earlier_run, ..Self::default() }
    }

    /// When the timer of the next entry was due, after any outage has postponed it. `None` if the entry is not for a timer.
    pub(super) fn due_of(&self, entry: &Entry<'_>) -> Option<Wall> {
        let Received::Message { trigger, event } = &entry.received else { return None };
        let Trigger::Timer { timer } = &**trigger else { return None };
        Wall::of_rfc3339(event["due_at"].as_str()?).max(self.pending.get(timer).copied())
    }

    /// Checks and applies the next entry. `stored_at` is the time of its message, if that was stored.
    pub(super) fn follow(
        &mut self,
        instance: &str,
        entry: &Entry<'_>,
        stored_at: Option<Wall>,
    ) -> CheckResult {
        if self.commands > 0 || self.may_wait_for_earlier_run {
            self.excused_until = entry.at;
        }
        if let Some(stored_at) = stored_at {
            self.check_message(instance, entry, stored_at)?;
        }

        self.follow_timers(entry);
        self.follow_commands(entry);
        Ok(())
    }

    fn check_message(&self, instance: &str, entry: &Entry<'_>, stored_at: Wall) -> CheckResult {
        let message =
            || format!("{instance} gets {}, which was stored at {}", entry.received, stored_at.rfc3339());
        if stored_at < self.fired_until {
            let detail =
                format!("{}, after a timer that was due at {}.", message(), self.fired_until.rfc3339());
            return Err(Violation::of_platform(Self::TIMER_OVERTAKES, detail));
        }

        let is_overtaken = |due: Wall| due > self.excused_until && stored_at.ms_since(due) > TOLERANCE_MS;
        let Some((timer, due)) = self.pending.iter().find(|(_, due)| is_overtaken(**due)) else {
            return Ok(());
        };
        let detail = format!("{}, before timer `{timer}`, which was due at {}.", message(), due.rfc3339());
        Err(Violation::of_platform(Self::MESSAGE_OVERTAKES, detail))
    }

    fn follow_timers(&mut self, entry: &Entry<'_>) {
        if let Some(due) = self.due_of(entry) {
            self.fired_until = self.fired_until.max(due);
        }

        let timers = &entry.decided.timers;
        let sets_timer_in_past =
            timers.iter().any(|(name, due)| *due < entry.at && self.pending.get(name) != Some(due));
        if sets_timer_in_past {
            self.excused_until = entry.at;
        }
        self.pending.clone_from(timers);
    }

    fn follow_commands(&mut self, entry: &Entry<'_>) {
        if let Received::Message { trigger, .. } = &entry.received
            && let Trigger::Work { outcome: WorkOutcome::Accepted | WorkOutcome::Refused, .. } = &**trigger
        {
            self.commands = self.commands.saturating_sub(1);
            // Commands leave in order, so those of earlier runs have their responses too.
            self.may_wait_for_earlier_run = false;
        }

        let requested = entry.decided.work.iter();
        self.commands += requested.filter(|step| matches!(step.work.target, Target::Command(_))).count();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::saga::history::Decided;
    use serde_json::json;
    use std::borrow::Cow;

    const DUE_MS: u64 = 60_000;
    /// The end of an outage.
    const LATER_MS: u64 = 100_000;

    fn name(text: &str) -> Name {
        Name::parse(text).expect("a name")
    }

    fn entry(at_ms: u64, trigger: Trigger, is_timer_pending: bool) -> Entry<'static> {
        let due = Wall::from_ms(DUE_MS);
        let event = json!({ "due_at": due.rfc3339() });
        let timers = is_timer_pending.then(|| (name("deadline"), due)).into_iter().collect();
        Entry {
            at: Wall::from_ms(at_ms),
            received: Received::Message { trigger: Cow::Owned(trigger), event: Cow::Owned(event) },
            decided: Decided { work: Vec::new(), timers, status: "running".into() },
            cause: None,
        }
    }

    fn signal() -> Trigger {
        Trigger::Signal { signal: name("pay") }
    }

    /// A history whose first entry sets the timer.
    fn with_timer(set_at_ms: u64) -> Timeline {
        let mut timeline = Timeline::new(false);
        timeline.follow("a/1", &entry(set_at_ms, signal(), true), None).expect("no message is checked");
        timeline
    }

    /// The title of the violation, if the next entry is for a message that was stored at this time.
    fn failure(timeline: &Timeline, stored_ms: u64) -> Option<String> {
        let next = entry(LATER_MS, signal(), false);
        let result = timeline.clone().follow("a/1", &next, Some(Wall::from_ms(stored_ms)));
        result.err().map(|violation| violation.title)
    }

    #[test]
    fn a_message_that_was_stored_in_time_must_not_follow_the_timer() {
        let mut timeline = with_timer(0);
        let fired = entry(LATER_MS, Trigger::Timer { timer: name("deadline") }, false);
        timeline.follow("a/1", &fired, None).expect("no message is checked");

        assert_eq!(failure(&timeline, DUE_MS), None);
        assert_eq!(failure(&timeline, DUE_MS - 1).as_deref(), Some(Timeline::TIMER_OVERTAKES));
    }

    #[test]
    fn a_late_message_comes_first_only_if_the_timer_had_to_wait() {
        let late_ms = DUE_MS + TOLERANCE_MS + 1;
        assert_eq!(failure(&with_timer(0), late_ms - 1), None);
        assert_eq!(failure(&with_timer(0), late_ms).as_deref(), Some(Timeline::MESSAGE_OVERTAKES));

        assert_eq!(failure(&with_timer(LATER_MS), late_ms), None);
        assert_eq!(failure(&Timeline { commands: 1, ..with_timer(0) }, late_ms), None);
    }
}
