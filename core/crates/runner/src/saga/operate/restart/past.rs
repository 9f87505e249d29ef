//! The steps of a finished instance, from its history: which entry has requested each, and how it has ended.
//!
//! A request has no id in a history, so an outcome is matched by name and item. Equal requests can be confused. Therefore only
//! their numbers count.

use crate::saga::history::{Entry, Received, RequestedWork, SagaHistory};
use crate::saga::{Instance, Work, WorkState};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_manifest::manifest::Trigger;
use cloudlysis_manifest::program::contract::{CommandTarget, Target};
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) struct Past<'h> {
    pub(super) history: &'h SagaHistory,
    pub(super) finished: &'h Instance,
    /// In the order of their requests, so the index of each is its [`nth`](crate::saga::Work::nth).
    pub(super) steps: Vec<PastStep<'h>>,
    /// The accepted commands, each with the version that it has given to its aggregate.
    pub(super) written_versions: Vec<(&'h CommandTarget, u64)>,
}

pub(super) struct PastStep<'h> {
    /// The position of the entry that has requested it.
    pub(super) entry: usize,
    pub(super) request: &'h RequestedWork,
    /// `InFlight` also if its end is unknown.
    pub(super) state: WorkState,
}

impl<'h> PastStep<'h> {
    pub(super) const fn name(&self) -> &'h Name {
        &self.request.work.name
    }

    pub(super) const fn is_compensation(&self) -> bool {
        self.request.undoes.is_some()
    }

    /// Whether it may have changed something, and is no compensation.
    pub(super) fn may_have_had_effect(&self) -> bool {
        let is_read = matches!(self.request.work.target, Target::Read(_));
        self.state != WorkState::NotDone && !is_read && !self.is_compensation()
    }

    const fn command(&self) -> Option<&'h CommandTarget> {
        if let Target::Command(command) = &self.request.work.target { Some(command) } else { None }
    }
}

pub(super) fn message_of<'e>(entry: &'e Entry<'_>) -> Option<(&'e Trigger, &'e Value)> {
    if let Received::Message { trigger, event } = &entry.received { Some((trigger, event)) } else { None }
}

impl<'h> Past<'h> {
    pub(super) fn of(history: &'h SagaHistory, finished: &'h Instance) -> Self {
        let mut past = Self { history, finished, steps: Vec::new(), written_versions: Vec::new() };
        let mut in_flight = Vec::new();
        let mut ended_ids = BTreeSet::new();

        for (position, entry) in history.entries.iter().enumerate() {
            if let Some((Trigger::Work { work, outcome }, event)) = message_of(entry) {
                let state = WorkState::ended(*outcome, event["in_doubt"] == true);
                past.end_step(&mut in_flight, work, state, event);
                ended_ids.extend(event["command_id"].as_str());
            }
            for request in &entry.decided.work {
                in_flight.push(past.steps.len());
                past.steps.push(PastStep { entry: position, request, state: WorkState::InFlight });
            }
        }

        // Only the row says how a step has ended after its instance. What an operator has discarded is not known to be done.
        let is_late = |work: &&Work| !ended_ids.contains(work.id.as_str()) && work.by_hand.is_none();
        for work in finished.works.iter().filter(is_late) {
            if let Some(nth) = in_flight.iter().find(|nth| **nth as u64 == work.nth) {
                past.steps[*nth].state = work.state;
            }
        }
        past
    }

    /// Ends one of the steps in flight that have this name and the item of the event.
    fn end_step(&mut self, in_flight: &mut Vec<usize>, name: &Name, state: WorkState, event: &Value) {
        let fits = |nth: &usize| {
            let work = &self.steps[*nth].request.work;
            work.name == *name && *work.item.as_ref().unwrap_or(&Value::Null) == event["item"]
        };
        let Some(at) = in_flight.iter().position(fits) else { return };
        let nth = in_flight.remove(at);

        let is_unique = !in_flight.iter().any(fits);
        let version = event["payload"]["version"].as_u64().filter(|_| is_unique && state == WorkState::Done);
        self.written_versions.extend(self.steps[nth].command().zip(version));
        self.steps[nth].state = state;
    }

    /// The number of steps with this name whose compensation has succeeded.
    pub(super) fn undone(&self, name: &Name) -> usize {
        let compensations = Vec::from_iter(self.steps.iter().filter(|step| step.is_compensation()));
        let reactions = compensations.chunk_by(|one, next| one.entry == next.entry);

        // A compensation that was refused is requested again, or done by hand. Only its last request counts.
        let is_done = |reaction: &&[&PastStep<'_>]| {
            reaction
                .iter()
                .all(|step| step.state == WorkState::Done && step.request.undoes.as_ref() == Some(name))
        };
        reactions.filter(is_done).count()
    }

    /// The first step for which a compensation was requested. Compensation goes backwards, so the row still has that request.
    pub(super) fn first_undone(&self) -> Option<&PastStep<'h>> {
        let nth = self.finished.works.iter().filter_map(|work| Some(work.undoes?.nth)).min()?;
        self.steps.get(usize::try_from(nth).ok()?)
    }

    /// The positions of the entries that have requested a step with this name, other than as a compensation.
    pub(super) fn requests_of(&self, name: &Name) -> Vec<usize> {
        let steps = self.steps.iter().filter(|step| step.name() == name && !step.is_compensation());
        let mut entries = Vec::from_iter(steps.map(|step| step.entry));
        entries.dedup();
        entries
    }
}
