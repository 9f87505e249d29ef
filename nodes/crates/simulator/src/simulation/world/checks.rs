//! The built-in checks: what must hold in every application. Dead letters and ignored start events are found at once, the
//! rest at the end of a world.
//!
//! The mistakes of sagas are checked before `eventually`, because they name a cause where a rule only shows its result.

use super::observe::{Key, Step};
use super::views::served_rows;
use super::{CheckResult, World};
use crate::flow;
use crate::named::Named as _;
use crate::simulation::format::When;
use crate::simulation::story::Violation;
use crate::sources::Location;
use cloudlysis_core::aggregate::{Record, keys};
use cloudlysis_core::dead_letters::{Cause, DeadLetter, DeadLetterKey, DeadLetters, KeyFilter, Subject};
use cloudlysis_core::projection::ViewRow;
use cloudlysis_core::saga::queries::{self, WaitsFor};
use cloudlysis_core::saga::{Incoming, Instance, Status, WorkState};
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::{Halt, ReadTxn as _, Table};

impl World<'_> {
    /// The checks at the end of a world.
    pub(super) fn check_end(&mut self) -> CheckResult {
        // After a loss, the only check is that each node which has applied a lost event has stopped.
        if let Some(loss) = &self.outages.loss {
            let Some(node) = loss.must_stop.first() else { return Ok(()) };
            return Err(Violation::of_platform(
                "a node does not notice lost events",
                format!("the {} node", node.name()),
            ));
        }

        self.cluster.aggregate.check()?;
        self.cluster.projection.check()?;
        self.cluster.runner.check()?;
        self.check_aggregates()?;
        self.observed.instances.iter().try_for_each(|(key, instance)| self.check_progress(key, instance))?;
        self.check_effects()?;

        let has_timers = self.has_timers();
        self.totals.cut_short = u64::from(has_timers);
        self.check_rules(When::Eventually).map_err(|violation| {
            let help = "Sagas still had timers when the world ended: `limits.timers` lets it run longer.";
            if has_timers { violation.with(help) } else { violation }
        })?;

        // Building the views again is slow, and only a fault can have made them differ.
        if self.outages.views_were_hit { self.check_views() } else { Ok(()) }
    }

    /// The stored state of each aggregate follows from its events.
    fn check_aggregates(&self) -> CheckResult {
        let rows = self.cluster.aggregate.store.committed();
        for ((tenant, aggregate, id), expected) in &self.observed.aggregates {
            let row =
                rows.get(Table::Aggregate, &keys::aggregate(tenant, aggregate, id)).map_err(Halt::from)?;
            if let Some(stored) = row.map(Record::decode).transpose()?
                // The row of an earlier version is computed again when it is used.
                && stored.fold == expected.fold
                && (stored.version, &stored.state) != (expected.version, &expected.state)
            {
                let detail = format!(
                    "{aggregate}/{id} is {}, not {}",
                    flow::line(&stored.state),
                    flow::line(&expected.state)
                );
                return Err(Violation::of_platform(
                    "the state of an aggregate does not match its events",
                    detail,
                ));
            }
        }
        Ok(())
    }

    /// Each event was applied to the views once: they are the same when they are built again without faults.
    fn check_views(&mut self) -> CheckResult {
        let old = self.cluster.rebuild_views()?;
        // The new rows are no changes of the application, so no rule sees them.
        while self.cluster.step()? {}
        let old = served_rows(&old.committed())?;
        let new = served_rows(&self.cluster.projection.store.committed())?;

        // An expired row is deleted at any later time.
        let has_expired = |(_, view, _): &Key, row: &ViewRow| {
            let field = self.simulation.app.projections.get(view).and_then(|view| view.expires.as_ref());
            field.and_then(|field| field.time_in(&row.value)).is_some_and(|at| at <= self.cluster.now().wall)
        };

        let mut rows = old.iter().chain(&new).filter(|(key, row)| !has_expired(key, row));
        let Some(((tenant, view, id), _)) = rows.find(|(key, _)| old.get(key) != new.get(key)) else {
            return Ok(());
        };
        Err(Violation::of_platform(
            "a view does not match its events",
            format!("{view}/{id} of tenant {tenant}"),
        ))
    }

    /// An instance has finished, or something will wake it.
    fn check_progress(&self, key: &Key, instance: &Instance) -> CheckResult {
        let (tenant, saga, id) = key;
        if instance.status.is_final() {
            return Ok(());
        }

        let def = self.definition_of(key);
        let stands_still =
            |location| Violation::new(format!("saga {saga} can stand still forever"), location);
        let mut awaited = Vec::new();
        let rows = self.cluster.runner.store.committed();
        for reason in queries::waits_for(&rows, (tenant, id), def, instance)? {
            match reason {
                // The child has its own check.
                WaitsFor::Timer { .. } | WaitsFor::Work { child: Some(_), .. } => return Ok(()),
                WaitsFor::Cancel { name, why, .. } => {
                    return Err(stands_still(self.simulation.sources.step(saga, &name))
                        .with(format!("{saga}/{id}: {why}")));
                }

                // Each occurrence of such a schedule starts a new instance, so none wakes this one.
                WaitsFor::Schedule { schedule }
                    if def.starts_on_schedules.contains(&schedule) && !self.shares_instance(&schedule) => {}
                WaitsFor::Schedule { .. } => return Ok(()),
                WaitsFor::Event { aggregate, event } => awaited.push(format!("{aggregate}.{event}")),
                WaitsFor::Signal { signal } => awaited.push(format!("signal.{signal}")),
                WaitsFor::Work { .. } | WaitsFor::Resume { .. } | WaitsFor::Operator { .. } => {
                    return Err(Violation::of_platform(
                        "accepted work does not finish",
                        format!("{saga}/{id}: {reason:?}"),
                    ));
                }
            }
        }

        // A retention whose command was refused waits until its aggregate finishes again.
        if self.simulation.allowed.waiting.contains(saga) || self.simulation.app.retentions.contains(saga) {
            return Ok(());
        }
        let awaited = if awaited.is_empty() { "nothing".to_owned() } else { awaited.join(", ") };
        Err(stands_still(self.observed.last_lines.get(key).cloned())
            .with(format!("{saga}/{id} has no step in flight and no timer. It still reacts to {awaited}."))
            .with("Add `complete`, `compensate` or a timer.")
            .with(format!(
                "If it may wait without a limit, add `allow: {{ waiting: [{saga}] }}` to the simulation."
            )))
    }

    /// Whether several occurrences of a schedule can reach one instance.
    fn shares_instance(&self, schedule: &Name) -> bool {
        !self.simulation.sources.text("schedule", schedule, "saga", "correlation").is_empty()
    }

    /// What a service has done belongs to a saga that knows it, or it is undone.
    fn check_effects(&self) -> CheckResult {
        for (key, execution) in &self.executions {
            let (Some(effect), Some(step)) = (&execution.done, self.observed.steps.get(key)) else {
                continue;
            };
            if step.is_undo_requested || self.simulation.allowed.not_undone.contains(effect) {
                continue;
            }
            let Some(why) = self.why_never_undone(&key.0, step) else { continue };

            let title = format!("effect {effect} is carried out and never undone");
            let help = format!(
                "If it needs no compensation, add `allow: {{ not_undone: [{effect}] }}` to the simulation."
            );
            let location = self.simulation.sources.step(&step.saga, &step.work.name);
            return Err(Violation::new(title, location).with(why).with(help));
        }
        Ok(())
    }

    /// For a step whose work was done and not undone: what is wrong with that, if anything.
    fn why_never_undone(&self, tenant: &TenantId, step: &Step) -> Option<String> {
        let Step { saga, correlation: id, work, ending, .. } = step;
        let name = &work.name;
        let is_completed = *ending == Some(Status::Completed);
        let is_compensated = *ending == Some(Status::Compensated);
        let def = self.definition_of(&(tenant.clone(), saga.clone(), id.clone()));
        let has_compensation = def.compensation.contains_key(name);
        let is_in_doubt = work.state == WorkState::InDoubt;

        if work.state == WorkState::NotDone || (is_in_doubt && is_completed) {
            Some(format!(
                "{saga}/{id} was told that `{name}` has failed, but the service did the work. Check `failed` of the effect."
            ))
        } else if is_compensated && step.is_forward && !has_compensation {
            Some(format!("{saga}/{id} is compensated, but `compensation` has no entry for step `{name}`."))
        } else if is_compensated && is_in_doubt {
            Some(format!(
                "`{name}` of {saga}/{id} has failed in doubt. The service did the work, but the compensation requests nothing."
            ))
        } else {
            None
        }
    }

    /// An instance has ignored no start event.
    pub(super) fn check_ignored_starts(&self, key: &Key, instance: &Instance) -> CheckResult {
        let (_, saga, id) = key;
        let is_allowed = self.simulation.allowed.ignored_starts.contains(saga);
        if instance.ignored_starts() == 0 || is_allowed || self.has_lost_messages() {
            return Ok(());
        }

        let location = self.simulation.sources.head("saga", saga);
        Err(Violation::new(format!("saga {saga} ignores a start event"), location)
            .with(format!("{saga}/{id} had finished when the event came."))
            .with("Add `runs: many` to the saga, or let `correlate` give each start event an id of its own.")
            .with(format!(
                "If it may be ignored, add `allow: {{ ignored_starts: [{saga}] }}` to the simulation."
            )))
    }

    /// No message has become a dead letter.
    pub(super) fn check_dead_letters(&self) -> CheckResult {
        for rows in [self.cluster.projection.store.committed(), self.cluster.runner.store.committed()] {
            let Some(blocked) = DeadLetters::list(&rows, &KeyFilter::default(), "", 1)?.items.pop() else {
                continue;
            };
            let Some(key) = DeadLetterKey::parse(&blocked.key) else { continue };
            let letter = DeadLetters::messages(&rows, &key, 0, 1)?.pop();

            let Cause { kind, detail } = blocked.cause;
            let origin = letter
                .as_ref()
                .zip(key.subject())
                .and_then(|(letter, subject)| self.origin(letter, &subject, &detail));
            let (what, location) = origin.unwrap_or_else(|| ("a message".to_owned(), None));
            let violation =
                Violation::new(format!("{what} becomes a dead letter ({kind})"), location).with(detail);

            let is_made_up = letter.is_some_and(|letter| letter.payload.to_string().contains("made-up-"));
            let help =
                "The response of the service was made up: describe it under `services` in the simulation.";
            return Err(if is_made_up { violation.with(help) } else { violation });
        }
        Ok(())
    }

    /// What a dead letter is, and the line that could not handle it.
    fn origin(
        &self,
        letter: &DeadLetter,
        subject: &Subject,
        detail: &str,
    ) -> Option<(String, Option<Location>)> {
        let sources = &self.simulation.sources;
        match subject {
            Subject::Source { .. } => {
                let mut views = self.simulation.app.projections.keys();
                let is_named = |view: &&Name| {
                    [":", "-v0"].iter().any(|end| detail.starts_with(&format!("view {view}{end}")))
                };
                let view = views.find(is_named)?;
                Some((format!("an event for view {view}"), self.projected_by(view, letter.stream_seq)))
            }
            Subject::Events { saga, .. } => {
                let events = self.event_names(letter.stream_seq);
                let location =
                    events.iter().find_map(|event| sources.program("saga", saga, "correlate", event, None));
                Some((format!("an event for saga {saga}"), location))
            }
            Subject::Instance { saga, .. } => self.origin_in_saga(letter, saga),
            Subject::Lane { .. } => None,
        }
    }

    /// Like [`origin`](Self::origin), for a message to an instance.
    fn origin_in_saga(&self, letter: &DeadLetter, saga: &Name) -> Option<(String, Option<Location>)> {
        let (section, program, step) = match cloudlysis_core::json::decode_value(&letter.payload).ok()? {
            Incoming::Happened(happened) => ("on_event", happened.trigger.to_string(), None),
            Incoming::TimerFired(fired) => ("on_event", format!("{}.fired", fired.timer), None),
            Incoming::WorkEnded(ended) => {
                let program = format!("{}.{}", ended.saga.work, ended.outcome.as_str());
                ("on_event", program, Some(ended.saga.work))
            }
            Incoming::NextRows(next) => ("for_rows", next.work.saga.work.to_string(), None),
            Incoming::Undoing(undoing) => ("compensation", undoing.work?.to_string(), None),
        };

        let sources = &self.simulation.sources;
        let location =
            sources.program("saga", saga, section, &program, None).or_else(|| sources.step(saga, &step?));
        Some((format!("`{program}` of saga {saga}"), location))
    }
}
