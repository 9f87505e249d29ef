//! Retry: an operator lets a stuck instance react again to the failures that it did not handle, by the current definition.
//!
//! ```text
//! stuck ── the manifest gets a program for the failure ── retry ─► migrated, and the program has run
//! ```
//!
//! The step itself is not requested again, unless the program does that. The failures are read from the history of the instance,
//! and are applied in one transition. If the current definition does not handle one of them either, the retry is refused and nothing changes.

use super::CommandResult;
use crate::saga::history::{self, Entry, Received, SagaHistory};
use crate::saga::instance::stuck;
use crate::saga::transition::Transition;
use crate::saga::transition::react::WorkEnd;
use crate::saga::{Definitions, Instance, Requests, Status};
use cloudlysis_machine::operator::{Operated, Refusal, conflict};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{Result, StoreCx};
use cloudlysis_manifest::manifest::Trigger;
use serde_json::Value;

/// The unhandled end of a work item, as its program has received it.
struct Failure {
    /// The index of the work item.
    at: usize,
    trigger: Trigger,
    event: Value,
}

/// The last entries of a history, without a gap between them.
fn last_entries(history: SagaHistory) -> Vec<Entry<'static>> {
    let SagaHistory { mut entries, newest, truncated, .. } = history;
    if truncated && !newest.is_empty() {
        entries.clear();
    }
    entries.extend(newest);
    entries
}

/// The failures of the stuck `steps` and of the steps that were requested with them, in the order in which they came.
/// The error says why they cannot be applied again.
fn failures(instance: &Instance, steps: &[usize], entries: &[Entry<'_>]) -> Result<Vec<Failure>, String> {
    let is_stuck_name = |name: &Name| steps.iter().any(|at| instance.works[*at].name == *name);
    let requests =
        |entry: &Entry<'_>, name: &Name| entry.decided.work.iter().any(|step| step.work.name == *name);

    let mut failures = Vec::new();
    for (nth, entry) in entries.iter().enumerate() {
        let Received::Message { trigger, event } = &entry.received else { continue };
        let Trigger::Work { work: name, outcome } = trigger.as_ref() else {
            if !failures.is_empty() && !entry.decided.work.is_empty() {
                return Err(format!("it has continued after the failure, with `{trigger}`"));
            }
            continue;
        };
        if outcome.is_done() || !is_stuck_name(name) {
            continue;
        }

        let at = instance.works.iter().position(|work| event["command_id"] == work.id.as_str());
        let is_of_last_request = !entries[nth..].iter().any(|later| requests(later, name));
        match at {
            Some(at) if steps.contains(&at) || (is_of_last_request && instance.works[at].unhandled) => {
                failures.push(Failure {
                    at,
                    trigger: trigger.as_ref().clone(),
                    event: event.as_ref().clone(),
                });
            }
            None if is_of_last_request => {
                return Err(format!(
                    "it does not keep all its failed steps `{name}`: send a signal, or cancel it"
                ));
            }
            Some(_) | None => {}
        }
    }

    match steps.iter().find(|at| !failures.iter().any(|failure| failure.at == **at)) {
        None => Ok(failures),
        Some(at) => {
            let name = &instance.works[*at].name;
            Err(format!("its history does not have the result of `{name}`: send a signal, or cancel it"))
        }
    }
}

/// The number of steps with the name of a failure that the instance still awaits, if the `later` failures are yet to come.
fn remaining(instance: &Instance, failure: &Failure, later: &[Failure]) -> usize {
    let name = &instance.works[failure.at].name;

    let failed = later.iter().map(|failure| &instance.works[failure.at]);
    instance.in_flight().chain(failed).filter(|work| work.name == *name).count()
}

impl Requests {
    /// Adds those of a later reaction in the same transition.
    fn append(&mut self, later: Self) {
        let Self { work, unwanted, to_relatives, timers, next, finished: _, ignored: _ } = later;
        self.work.extend(work);
        self.unwanted.extend(unwanted);
        self.to_relatives.extend(to_relatives);
        self.timers.extend(timers);
        self.next = next;
    }
}

impl Transition<'_> {
    /// Lets the instance react to all its failures, by the current definition.
    pub(super) fn retry(
        &self,
        definitions: &Definitions,
        instance: &mut Instance,
        cx: &mut StoreCx<'_>,
    ) -> Operated<CommandResult> {
        let steps: Vec<usize> = stuck::steps(self.definition, instance).collect();
        if steps.is_empty() {
            return Ok(CommandResult::new(false));
        }
        if instance.paused.is_some() {
            return conflict("the instance is paused: resume it first");
        }

        let current = definitions.require_current(self.saga)?;

        let entries = last_entries(history::read(cx.txn(), self.subject(), instance)?);
        let failures = failures(instance, &steps, &entries).or_else(conflict)?;
        let timers = self
            .migrate_to(current, instance, false, cx.txn())?
            .or_else(|obstacle| conflict(obstacle.to_string()))?;
        let mut change = Transition { definition: current, ..*self }.react_again(instance, &failures, cx)?;
        change.asked.timers.splice(0..0, timers);

        // An instance that finishes now releases the definition that it has pinned.
        if !instance.status.is_final() {
            definitions.change_definition(instance, current, cx)?;
        }
        Ok(change)
    }

    /// Reacts to one failure after the other, until the instance completes or compensates.
    fn react_again(
        &self,
        instance: &mut Instance,
        failures: &[Failure],
        cx: &mut StoreCx<'_>,
    ) -> Operated<CommandResult> {
        let mut change = CommandResult::new(true);
        for (nth, failure) in failures.iter().enumerate() {
            let Failure { at, trigger, event } = failure;
            let mut event = event.clone();
            event["remaining"] = remaining(instance, failure, &failures[nth + 1..]).into();

            // The same cause as for the end itself, because instances of release 0.1.0 derive the ids of their work from it.
            let cause = &format!("work/{}", instance.works[*at].id);
            let end = WorkEnd { at: *at, trigger, event: &event };
            match (Transition { cause, ..*self }).react_to_end(instance, end, cx) {
                Ok(requests) => change.asked.append(requests),
                Err(error) => {
                    return Err(
                        Refusal::Invalid { field: "result", detail: error.into_cause()?.detail }.into()
                    );
                }
            }

            if instance.status != Status::Running {
                return Ok(change);
            }
        }

        let Some(Failure { trigger, .. }) =
            failures.iter().find(|failure| instance.works[failure.at].unhandled)
        else {
            return Ok(change);
        };
        conflict(format!("the current manifest does not handle `{trigger}` either: add a program for it"))
    }
}
