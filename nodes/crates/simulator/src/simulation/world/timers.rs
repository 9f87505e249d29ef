//! Timers and schedules can go on for ever. This module decides how long a world waits for them.

use super::{CheckResult, World};
use crate::simulation::story::Violation;
use cloudlysis_core::operator::Reason;
use cloudlysis_core::runner::operate::Operation;
use cloudlysis_core::schedules::{self, Row, RowKey, Verb};

impl World<'_> {
    /// Follows the stored row of a schedule, and pauses it when it has fired often enough. Otherwise the world would never end.
    pub(super) fn on_schedule(&mut self, key: RowKey, row: Row) -> CheckResult {
        let previous = self.observed.schedules.get(&key).map(|(previous, _)| previous);
        // An occurrence was due, but it was not counted: its templates have failed.
        if let Some(error) = &row.error
            && previous.is_some_and(|previous| {
                previous.fired != row.fired && previous.counts.fired == row.counts.fired
            })
        {
            let location = self.simulation.sources.head("schedule", &key.schedule);
            return Err(
                Violation::new(format!("schedule {} cannot fire", key.schedule), location).with(error)
            );
        }

        // `fired` is the count before this commit. `limit` is the number of occurrences at which the schedule is paused.
        let before = self.observed.schedules.get(&key).map(|(row, limit)| (row.counts.fired, *limit));
        let (fired, limit) = before.unwrap_or((0, self.simulation.limits.occurrences));
        if row.counts.fired > fired {
            self.observed.steps_in_a_row = 0;
            self.tell_at(Some(&key.tenant), |world| {
                let location = world.simulation.sources.head("schedule", &key.schedule);
                (location, format!("schedule {} fires", key.schedule))
            });
        }

        if row.paused.is_none() && occurrences(&row) >= limit {
            let reason = Reason::parse("simulation").expect("a short text is a reason");
            self.operate_schedule(&key, Verb::Pause { reason });
        }
        self.observed.schedules.insert(key, (row, limit));
        Ok(())
    }

    /// Lets the schedules fire again, after all requests and faults: sagas may wait for them.
    pub(super) fn resume_schedules(&mut self) {
        for (key, (row, _)) in std::mem::take(&mut self.observed.schedules) {
            self.operate_schedule(&key, Verb::Resume);
            let limit = occurrences(&row) + self.simulation.limits.occurrences;
            self.observed.schedules.insert(key, (row, limit));
        }
    }

    fn operate_schedule(&mut self, RowKey { schedule, tenant }: &RowKey, verb: Verb) {
        self.cluster.operate(Operation::Schedule(schedules::Operation {
            schedule: schedule.clone(),
            tenant: tenant.clone(),
            verb,
        }));
    }

    pub(super) fn awaits_schedules(&self) -> bool {
        self.observed.schedules.values().any(|(row, _)| row.paused.is_none() && row.next.is_some())
    }

    pub(super) fn has_timers(&self) -> bool {
        self.cluster.runner.machine().timers().durable() > 0
    }

    /// Whether the world waits for timers. It does not if sagas set them again and again.
    pub(super) fn awaits_timers(&self) -> bool {
        // The cap ends a world whose timers start new instances again and again.
        let instances = self.observed.instances.len().min(10 * (self.scenario.requests.len() + 1)) as u64;
        self.has_timers() && self.observed.timers_set <= self.simulation.limits.timers * instances
    }
}

const fn occurrences(row: &Row) -> u64 {
    row.counts.fired + row.counts.skipped + row.counts.failed
}
