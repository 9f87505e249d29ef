//! Compensation: the steps of an instance are compensated one at a time, last step first, after all work in flight has
//! ended.
//!
//! ```text
//!          ┌───────────────────── it is done ◄────────────────────┐
//!          ▼                                                      │
//! last step that is not compensated ─ its program requests ─► work in flight
//!    │     ▲      └─ its program fails ─► dead letter ◄─ refused ─┘
//!    │     ├─── discarded: it is done by hand ──┤
//!    │     └─── replayed: the step is repeated ─┘
//!    └─ no step is left ─► Compensated
//! ```
//!
//! A step in flight may be carried out. So compensation waits until it ends. Every work item ends: it is retried until
//! there is a response, or an operator discards its end (`dropped`).
//!
//! A compensation step that fails becomes a dead letter of its instance, and the earlier steps wait. An operator
//! replays the dead letter: then the compensation is requested again, under new ids. Or an operator discards it: then
//! the step counts as done by hand, and the earlier steps are compensated.
//!
//! - INV-SAGA-3: compensation starts with the last step. It covers every step that was done or may have been done, and
//!   waits until nothing is in flight.
//! - INV-SAGA-11: an instance that compensates either finishes, or shows what an operator can do.
//!
//! Limit: one step of the machine checks at most [`LOOKED_AT_MAX`] work items whose programs request nothing.

use super::requests::{Requests, TimerChange, WorkRequest};
use super::{Applied, Transition};
use crate::saga::instance::moved_work;
use crate::saga::registry::{faults, marks};
use crate::saga::{ByOperator, CompensationStep, Instance, Status, Undoes, Work};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{StoreCx, Table};
use cloudlysis_manifest::manifest::ProgramName;
use cloudlysis_manifest::program::Gas;
use cloudlysis_manifest::program::contract::{self, WorkItem};
use serde_json::Value;

/// Maximum number of work items that are checked in one step of the machine, if nothing is requested for them.
const LOOKED_AT_MAX: usize = 64;

/// A compensation step that is not part of the current reaction.
#[derive(Clone, PartialEq, Debug)]
pub struct NextStep {
    pub undoing: CompensationStep,
    /// Why the step failed: it becomes a dead letter. `None` if it runs next.
    pub cause: Option<Cause>,
}

/// No work now: the compensation goes on in another step of the machine, or becomes a dead letter if there is a cause.
fn later(transition: &Transition<'_>, nth: u64, work: Option<Name>, cause: Option<Cause>) -> Requests {
    let undoing = CompensationStep::new(transition.subject(), nth, work);
    Requests { next: Some(Box::new(NextStep { undoing, cause })), ..Requests::default() }
}

impl Transition<'_> {
    /// Starts the compensation because of an event.
    pub(crate) fn start_compensation(
        &self,
        instance: &mut Instance,
        event: Value,
        timers: &mut Vec<TimerChange>,
        cx: &mut StoreCx<'_>,
    ) -> Requests {
        instance.status = Status::Compensating { event, remaining: instance.requested };
        instance.cancel_all_timers(self, timers);
        self.continue_compensation(instance, cx)
    }

    /// Requests the compensation of the next step, if no work item is in flight.
    pub(crate) fn continue_compensation(&self, instance: &mut Instance, cx: &mut StoreCx<'_>) -> Requests {
        let Status::Compensating { event, remaining } = &instance.status else { return Requests::default() };
        let event = event.clone();
        let mut remaining = *remaining;
        let in_flight = instance.has_work_in_flight();
        // Injected fault: the compensation does not wait for work in flight.
        if in_flight && !self.settings.faults.has(faults::SAGA_FORGET_IN_FLIGHT) {
            cx.mark(marks::SAGA_COMPENSATION_WAITED);
            return Requests::default();
        }

        for _ in 0..LOOKED_AT_MAX {
            let in_row = self.last_to_compensate(instance, remaining);
            let moved_out = instance.last_moved_out.filter(|nth| *nth < remaining);
            // The later of the two is next. `None` is less than any position.
            let is_next_moved_out = moved_out > in_row.map(|(at, _)| at);
            if is_next_moved_out {
                // A step of its own moves that work item back into the row.
                instance.status = Status::Compensating { event, remaining };
                return later(self, moved_out.unwrap_or_default(), None, None);
            }
            let Some((at, compensated)) = in_row else {
                cx.mark(marks::SAGA_COMPENSATED);
                instance.status = Status::Compensated;
                return Requests::default();
            };

            let Work { name, nth, id, .. } = compensated.clone();
            // Release 0.1.0 derived ids from causes. One event can start the compensation of two steps, so each step
            // gets its own cause.
            let cause = format!("{}/undo/{id}", self.cause);
            let step = Transition { cause: &cause, ..*self };
            let requested = self.compensation_items(compensated, instance, &event).and_then(|items| {
                let items = items.into_iter().enumerate().collect();
                step.request_compensation(instance, nth, items)
            });

            match requested {
                // Nothing has to be done for this work item: on to the one before it.
                Ok(work) if work.is_empty() => remaining = at,
                Ok(work) => {
                    instance.status = Status::Compensating { event, remaining: at };
                    return Requests { work, ..Requests::default() };
                }
                Err(cause) => {
                    // The work item stays among the remaining ones, so that a replay tries it again.
                    instance.status = Status::Compensating { event, remaining: at + 1 };
                    return later(self, nth, Some(name), Some(cause));
                }
            }
        }

        // The limit for one step of the machine is reached. The next step continues.
        instance.status = Status::Compensating { event, remaining };
        later(self, remaining, None, None)
    }

    /// The last work item in the row that has to be compensated and comes before the position `before`, with its position.
    fn last_to_compensate<'i>(&self, instance: &'i Instance, before: u64) -> Option<(u64, &'i Work)> {
        let is_due = |(at, work): &(u64, &Work)| {
            let has_compensation = self.definition.compensation.contains_key(&work.name);
            *at < before && has_compensation && work.state.may_have_happened()
        };

        let candidates = instance.works.iter().filter(|work| !work.compensates);
        // Injected fault: the first step is compensated first.
        if self.settings.faults.has(faults::SAGA_COMPENSATE_FORWARDS) {
            let count = candidates.clone().count() as u64;
            return (0..count).rev().zip(candidates).find(is_due);
        }
        candidates.rev().map(|work| (work.nth, work)).find(is_due)
    }

    /// Runs the compensation program of a work item.
    fn compensation_items(
        &self,
        compensated: &Work,
        instance: &Instance,
        event: &Value,
    ) -> Result<Vec<WorkItem>, Cause> {
        let Work { name, item, .. } = compensated;
        let Some(program) = self.definition.compensation.get(name) else { return Ok(Vec::new()) };
        self.check_fit(|| ProgramName::Compensation(name.clone()))?;

        // The program reads the `item` of the work item that it compensates.
        let mut event = event.clone();
        if let (Some(item), Value::Object(fields)) = (item, &mut event) {
            fields.insert("item".to_owned(), item.clone());
        }

        contract::compensate(program, &instance.state, &event, &mut Gas::new(self.settings.gas_max)).map_err(
            |error| {
                let Cause { kind, detail } = self.program_cause(&error);
                Cause { kind, detail: format!("`{name}` cannot be compensated: {detail}") }
            },
        )
    }

    /// Requests the compensation of the work item at position `nth`. Each item comes with its position in the output of
    /// the program.
    fn request_compensation(
        &self,
        instance: &mut Instance,
        nth: u64,
        items: Vec<(usize, WorkItem)>,
    ) -> Result<Vec<WorkRequest>, Cause> {
        let before = instance.works.len();
        let compensated = instance.works.iter().find(|work| work.nth == nth).map(|work| work.id.clone());
        let transition = &Transition { undoes: compensated.as_ref(), ..*self };
        let (positions, items): (Vec<usize>, Vec<WorkItem>) = items.into_iter().unzip();
        // `true`: these work items are compensations.
        let wanted = transition.request_work(instance, items, true)?;

        // Each new work item records what it compensates, for the case that it is refused and retried.
        for (work, item) in instance.works[before..].iter_mut().zip(positions) {
            work.undoes = Some(Undoes { nth, item });
        }
        Ok(wanted)
    }

    /// Retries a refused compensation. Its program runs again and may return something else now. The refused item is
    /// requested again, and so are new items. Items that were requested before and not refused are skipped.
    /// `refused` is the index of the refused item in `instance.works`.
    pub(crate) fn retry_refused(
        &self,
        instance: &mut Instance,
        refused: usize,
        cx: &mut StoreCx<'_>,
    ) -> Result<Requests, Cause> {
        let Status::Compensating { event, remaining } = &instance.status else {
            return Ok(Requests::default());
        };

        // Runs the program of the compensated step again. Work items of earlier releases do not record that step.
        let Work { name, undoes, .. } = &instance.works[refused];
        let step = undoes.map_or(*remaining, |undoes| undoes.nth);
        let compensated = instance.works.iter().find(|work| work.nth == step);
        let items = match compensated {
            Some(compensated) => self.compensation_items(compensated, instance, event)?,
            None => Vec::new(),
        };

        // Finds the refused item by its name: from its old position on, or else anywhere.
        let first = undoes.map_or(0, |undoes| undoes.item);
        let is_same = |item: &WorkItem| item.name == *name;
        let retried = items.iter().skip(first).position(is_same).map(|at| first + at);
        let retried = retried.or_else(|| items.iter().position(is_same));

        let is_of_step =
            |work: &&Work| work.compensates && work.undoes.is_none_or(|undoes| undoes.nth == step);
        let is_new =
            |item: &WorkItem| !instance.works.iter().filter(is_of_step).any(|work| work.name == item.name);
        let to_request: Vec<(usize, WorkItem)> =
            items.into_iter().enumerate().filter(|(at, item)| Some(*at) == retried || is_new(item)).collect();

        cx.mark(marks::SAGA_UNDOING_REPEATED);
        if to_request.is_empty() {
            return Ok(self.continue_compensation(instance, cx));
        }

        let cause = format!("{}/again", self.cause);
        let transition = Transition { cause: &cause, ..*self };
        let work = transition.request_compensation(instance, step, to_request)?;
        Ok(Requests { work, ..Requests::default() })
    }

    /// Runs the next compensation step, when no work is in flight.
    pub(crate) fn take_compensation_step(
        &self,
        instance: &mut Instance,
        step: &CompensationStep,
        cx: &mut StoreCx<'_>,
    ) -> Applied {
        let CompensationStep { nth, work, by_operator, .. } = step;
        let Status::Compensating { remaining, .. } = instance.status else { return Ok(Requests::default()) };
        let restored_key = moved_work::restore_last_work(self.key, instance, remaining, cx.txn())?;

        // An operator discarded the step whose program failed, and the compensation still stands at this step.
        if let Some(ByOperator::Dropped { reason }) = by_operator
            && work.is_some()
            && remaining == nth + 1
        {
            cx.mark(marks::SAGA_DONE_BY_HAND);
            if let Some(work) = instance.works.iter_mut().find(|work| work.nth == *nth) {
                work.by_hand = Some(reason.clone());
            }
            if let Status::Compensating { remaining, .. } = &mut instance.status {
                *remaining = *nth;
            }
        }

        // A replayed step that fails again stays the same dead letter. Nothing has been staged so far.
        let requests = self.continue_compensation(instance, cx);
        if *by_operator == Some(ByOperator::Replayed)
            && let Some(cause) = requests.next.as_ref().and_then(|next| next.cause.clone())
        {
            return Err(cause.into());
        }

        if let Some(restored_key) = restored_key {
            cx.delete(Table::SagaDone, &restored_key);
        }
        Ok(requests)
    }
}
