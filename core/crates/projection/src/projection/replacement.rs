//! Builds a version again after an erasure, while its old rows serve.
//!
//! ```text
//! a version includes erased events ─► pause ─► its replacement reads the stream ─► has caught up ─► takes its place
//! ```
//!
//! A replacement is a second copy of the version, with the same definition. It gets the number and the role of the version in one
//! commit, and the old copy is removed. So a rollback stays possible, and `promote: manual` does not delay an erasure.
//!
//! It leaves out the aggregates that the old copy knows as erased, and so need not wait for the deletion of their events. It may
//! apply the events of an aggregate that is erased later. Then it is replaced too.
//!
//! Replacements take turns with a few names, `orders-v01` and `orders-v02`. So metrics and the list of members do not grow.
//!
//! Limit: builds take at most a twentieth of the time. All erasures during a pause share the next build. A restart ends the pause.

use super::registry::marks;
use super::remove::Removal;
use super::version::Version;
use super::{Progress, Projection, ProjectionCx, VersionRecord, ViewState, consumer_cx};
use cloudlysis_consumer::consumer::ConsumerStatus;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::id::Name;

/// Builds take one part of the time in this many.
pub const TIME_DIVISOR: u64 = 20;
/// A build counts for at least this time, because it also creates and deletes a consumer.
const BUILD_MS_MIN: u64 = 100;
/// A longer time between two turns is a wait, not work.
const TURN_MS_MAX: u64 = 1_000;

/// The pause between builds. It grows with the time that they take.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Pause {
    until: Mono,
    /// The last turn, if a build was at work after it.
    busy_at: Option<Mono>,
    /// See [`Config::replacement_time_divisor`](super::Config::replacement_time_divisor).
    divisor: u64,
}

impl Pause {
    pub(super) const fn new(divisor: u64) -> Self {
        Self { until: Mono::ZERO, busy_at: None, divisor }
    }

    /// Counts work that has begun at `from`.
    fn add(&mut self, from: Mono, work_ms: u64) {
        self.until = self.until.max(from).plus_ms(work_ms * self.divisor);
    }

    fn end_turn(&mut self, now: Mono, is_busy: bool) {
        let Some(from) = self.busy_at else {
            self.busy_at = is_busy.then_some(now);
            return;
        };

        let work_ms = now.ms_since(from);
        self.add(from, work_ms.min(TURN_MS_MAX));
        // The rest of a millisecond counts in the next turn.
        self.busy_at = is_busy.then_some(from.plus_ms(work_ms));
    }
}

impl Projection {
    /// Whether a version includes erased events, and has no replacement yet.
    pub(super) fn needs_replacement(&self, record: &VersionRecord) -> bool {
        let version = &self.versions[&record.name];
        version.awaits_replacement
            && version.is_complete()
            && version.is_running()
            && record.replacement.is_none()
    }

    /// When the next replacements begin; `None` if no version needs one.
    pub(super) fn replacements_due(&self) -> Option<Mono> {
        self.records().any(|(_, record)| self.needs_replacement(record)).then_some(self.pause.until)
    }

    /// Begins the replacements of all versions that need one.
    pub(super) fn begin_replacements(&mut self, now: Now, cx: &mut ProjectionCx<'_>) -> Result<(), Halt> {
        let outdated = self.records().filter(|(_, record)| self.needs_replacement(record));
        for (view, record) in Vec::from_iter(outdated.map(|(view, record)| (view.clone(), record.clone()))) {
            self.begin_replacement(&view, &record, cx)?;
            self.save(&view, cx);
        }

        self.pause.add(now.mono, BUILD_MS_MIN);
        Ok(())
    }

    fn begin_replacement(
        &mut self,
        view: &Name,
        record: &VersionRecord,
        cx: &mut ProjectionCx<'_>,
    ) -> Result<(), Halt> {
        let name = self.name_for_replacement(view, cx)?;
        let replaced = record.with_replacement(name.clone(), self.consumer_of(&name));
        let state = ViewState::Building { hash: record.hash.clone(), until: None };
        self.start_replacement(&replaced, state, cx.txn())?;
        self.catalog(view).update(replaced);

        if let Some(version) = self.versions.get_mut(&name).filter(|_| record.from_seq > 1) {
            consumer_cx(&name, cx, |cx| version.consumer.begin_after(record.from_seq - 1, cx));
        }
        Ok(())
    }

    /// The first name that is free. No other version has a number that begins with a zero.
    fn name_for_replacement(&self, view: &Name, cx: &ProjectionCx<'_>) -> Result<Name, Halt> {
        let mut number = 0;
        loop {
            number += 1;
            let name = Name::parse(&format!("{:.52}-v0{number}", view.as_str())).expect("a name");
            if self.is_free(view, &name, cx.txn())? {
                return Ok(name);
            }
        }
    }

    /// Lets each replacement that has caught up take the place of its version. Called at the end of a turn.
    pub(super) fn finish_replacements(&mut self, now: Now, cx: &mut ProjectionCx<'_>) -> Result<(), Halt> {
        // An operator who waits for a switch has named the old copy.
        let is_ready = |(view, record): &(&Name, &VersionRecord)| {
            let has_caught_up = |name: &Name| self.has_events_of(name, &record.name);
            record.replacement.as_ref().is_some_and(|replacement| has_caught_up(&replacement.name))
                && !self.switches.contains_key(*view)
        };
        let ready = self.records().filter(is_ready).map(|(view, record)| (view.clone(), record.clone()));
        for (view, record) in Vec::from_iter(ready) {
            self.replace(&view, &record, cx)?;
        }

        let is_building = |version: &Version| {
            version.replaces.is_some() && version.consumer.status() == ConsumerStatus::Bound
        };
        let is_busy =
            self.versions.values().any(is_building) || self.removals.values().any(Removal::has_rows);
        self.pause.end_turn(now.mono, is_busy && (self.pause.busy_at.is_some() || self.has_replacement()));
        Ok(())
    }

    fn has_replacement(&self) -> bool {
        self.versions.values().any(|version| version.replaces.is_some())
    }

    fn replace(&mut self, view: &Name, old: &VersionRecord, cx: &mut ProjectionCx<'_>) -> Result<(), Halt> {
        let Some(new) = old.of_replacement() else { return Ok(()) };
        if let Some(version) = self.versions.get_mut(&new.name) {
            version.replaces = None;
            version.report(Progress::Replaced, cx);
        }

        cx.mark(marks::PROJECTION_REPLACED);
        self.catalog(view).update(new);
        self.remove(&old.name, cx.txn())?;
        self.save(view, cx);
        Ok(())
    }
}
