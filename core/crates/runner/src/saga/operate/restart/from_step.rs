//! Restart from a step: a finished instance goes back to the reaction that has requested the step, and keeps the earlier results.
//!
//! ```text
//! history:  placed ─► pay.succeeded ─► send.failed ─► kill
//!           └ kept ┘  └── the cut ──┘  └─── dropped ───┘
//! ```
//!
//! The entries before the cut run through the current definition, in memory, and must give the recorded decisions. That gives
//! the state, the ended work and the timers. Then the message of the cut is applied as a real transition, so a corrected payload
//! takes effect. Kept work has its old ids, so a compensation undoes it once. New work and all timers get new ids.
//!
//! A restart is refused if the past is not known, if a kept step was undone, or if the operator has not named a leftover.
//!
//! Limit: the history must be whole. The instance can have no parent, no children and no `for_rows`.
//!
//! - INV-SAGA-28: a restart keeps no step that was undone, and no step is undone twice.
//! - INV-SAGA-29: work that may have happened, and is not undone, is repeated only if the operator has named it.

use super::leftovers::{Leftover, times};
use super::past::{Past, message_of};
use super::{RESTART, Restart};
use crate::saga::correlate::cause_of_version;
use crate::saga::history::{self, Entry, Received, SagaHistory};
use crate::saga::instance::extent::Extent;
use crate::saga::operate::{CommandResult, compare};
use crate::saga::registry::faults;
use crate::saga::store::{PriorState, erase};
use crate::saga::transition::react::WorkEnd;
use crate::saga::transition::{NotApplied, Transition};
use crate::saga::{Inbox, Instance, InstanceEvent, InstanceKey, Requests, Sagas, WorkEnded, WorkState, keys};
use cloudlysis_delivery::outbox::WorkRef;
use cloudlysis_machine::operator::{Operated, Refusal, conflict};
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_machine::{InjectedFaults, Now, StoreCx, Table};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};
use cloudlysis_manifest::program::contract::{Target, TimerDue, TimerItem};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::str::FromStr;
use std::sync::Arc;
use thiserror::Error;

/// Where a restart begins.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FromStep {
    pub request: StepRequest,
    /// The names of the leftovers that the operator accepts.
    pub despite: BTreeSet<String>,
}

/// One of the reactions that have requested a step: `think:30`, or `think` for the last one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StepRequest {
    pub step: Name,
    pub number: Option<NonZeroUsize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "expected the name of a step, such as `send`, or the name and the number of its request, such as `think:30`"
)]
pub struct StepRequestError;

impl FromStr for StepRequest {
    type Err = StepRequestError;

    fn from_str(text: &str) -> Result<Self, StepRequestError> {
        let (step, number) = text.split_once(':').map_or((text, None), |(step, number)| (step, Some(number)));
        Ok(Self {
            step: Name::parse(step).map_err(|_| StepRequestError)?,
            number: number.map(str::parse).transpose().map_err(|_| StepRequestError)?,
        })
    }
}

impl fmt::Display for StepRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.step)?;
        self.number.map_or(Ok(()), |number| write!(f, ":{number}"))
    }
}

/// The entry at which a restart begins.
struct Cut<'h> {
    position: usize,
    trigger: &'h Trigger,
    event: &'h Value,
    /// The cause of its transition.
    cause: String,
    /// The causes of the events, signals and occurrences up to here, by which the instance recognises their copies.
    applied: Vec<String>,
}

/// Refuses a restart with this reason.
fn refuse<T>(restart: &Restart, from: &FromStep, why: &str) -> Operated<T> {
    conflict(format!("{} cannot restart from `{}`: {why}", restart.what(), from.request))
}

impl<'h> Past<'h> {
    /// Why the instance cannot restart from any step, if so.
    fn obstacle(&self) -> Option<&'static str> {
        let has_relatives = self.finished.parent.is_some()
            || self
                .steps
                .iter()
                .any(|step| matches!(step.request.work.target, Target::Saga(_) | Target::ForRows(_)));

        let obstacles = [
            (has_relatives, "it has a parent, a child saga or a step with `for_rows`"),
            (
                self.history.truncated || self.finished.steps.is_none(),
                "its history is incomplete: it has reached its limit of entries or bytes, or a migration or an erasure has changed the state",
            ),
            (self.finished.rebuild.is_some(), "it was rebuilt after a lost store, so its past is not known"),
            (
                self.finished.has_work_in_flight(),
                "one of its steps is still open or parked: wait for it, or use `effect settle`",
            ),
        ];
        obstacles.into_iter().find_map(|(applies, why)| applies.then_some(why))
    }

    /// The cut for a request. The error says why the instance cannot restart there.
    fn cut(&self, request: &StepRequest, injected: InjectedFaults) -> Result<Cut<'h>, String> {
        if let Some(why) = self.obstacle() {
            return Err(why.to_owned());
        }

        let requests = self.requests_of(&request.step);
        let chosen = request.number.map_or(requests.last(), |number| requests.get(number.get() - 1));
        let position = *chosen.ok_or_else(|| match requests.len() {
            0 => "it has never requested this step".to_owned(),
            count => format!("the last request of this step has the number {count}"),
        })?;
        // Injected fault: an undone step is kept.
        if !injected.has(faults::SAGA_RESTART_KEEPS_UNDONE) {
            self.check_not_undone(position)?;
        }

        let entry = &self.history.entries[position];
        let (trigger, event) = message_of(entry).ok_or("an operator has caused this request")?;
        let applied = self.applied_causes(position)?;
        let cause = match trigger {
            Trigger::Work { .. } => format!("work/{}", event["command_id"].as_str().unwrap_or_default()),
            Trigger::Timer { timer } => format!("timer/{timer}"),
            Trigger::Event { .. }
            | Trigger::Signal { .. }
            | Trigger::Schedule { .. }
            | Trigger::Parent { .. } => applied.last().cloned().unwrap_or_default(),
        };
        Ok(Cut { position, trigger, event, cause, applied })
    }

    /// The state would say that a step is done, although it was undone.
    fn check_not_undone(&self, cut: usize) -> Result<(), String> {
        let is_done_by_hand =
            |entry: &Entry<'_>| entry.received == Received::Discard && entry.decided.status != "running";
        if cut > 0 && self.history.entries.iter().any(is_done_by_hand) {
            return Err(
                "an operator has discarded a part of its compensation, so any step may be undone".to_owned()
            );
        }

        let Some(undone) = self.first_undone().filter(|undone| undone.entry < cut) else { return Ok(()) };
        let requests = self.requests_of(undone.name());
        let number = requests.iter().position(|entry| *entry == undone.entry).filter(|_| requests.len() > 1);
        let latest = StepRequest {
            step: undone.name().clone(),
            number: number.and_then(|at| NonZeroUsize::new(at + 1)),
        };
        Err(format!(
            "the earlier step `{}` was undone, or its compensation was tried; use `--from {latest}`",
            undone.name()
        ))
    }

    fn applied_causes(&self, cut: usize) -> Result<Vec<String>, String> {
        let mut causes = Vec::new();
        for (position, entry) in self.history.entries[..=cut].iter().enumerate() {
            let Some((trigger, _)) = message_of(entry) else { continue };
            if matches!(trigger, Trigger::Work { .. } | Trigger::Timer { .. }) {
                continue;
            }

            let message =
                entry.received.event_message(&self.history.tenant_id).filter(|message| message.version > 0);
            let recorded = entry.cause.as_deref().or(self.finished.first_cause().filter(|_| position == 0));
            let cause = recorded
                .map(str::to_owned)
                .or(message.map(|message| cause_of_version(&message, message.version)));
            causes.push(cause.ok_or_else(|| {
                format!("an earlier release has not recorded the id of `{trigger}`, so a copy of it would count twice")
            })?);
        }
        Ok(causes)
    }

    /// The outcomes and messages up to the cut, in the order of their first arrival.
    fn kept(&self, cut: usize) -> Vec<String> {
        let mut order = Vec::new();
        let mut counts = BTreeMap::new();
        for (trigger, _) in self.history.entries[..=cut].iter().filter_map(message_of) {
            let count: &mut usize = counts.entry(trigger).or_default();
            order.extend((*count == 0).then_some(trigger));
            *count += 1;
        }
        order.into_iter().map(|trigger| format!("{trigger}{}", times(counts[trigger]))).collect()
    }
}

impl Sagas {
    /// Restarts a finished instance from one of its steps.
    pub fn restart_from_step(
        &mut self,
        now: Now,
        restart: &Restart,
        from: &FromStep,
        cx: &mut StoreCx<'_>,
    ) -> Operated<CommandResult> {
        let key = keys::saga(&restart.tenant, &restart.saga, &restart.correlation);
        let finished = match self.load_for_restart(restart, &key, cx.txn())? {
            ControlFlow::Continue(finished) => finished,
            ControlFlow::Break(unchanged) => return Ok(unchanged),
        };

        let sources = erase::sources(restart.subject(), &finished, &self.definitions, cx.txn())?;
        restart.check_not_erased(sources.maybe_erased(&restart.tenant, cx.txn())?, cx.txn())?;

        let history = history::read(cx.txn(), restart.subject(), &finished)?;
        let past = Past::of(&history, &finished);
        let cut = past.cut(&from.request, self.settings.faults).or_else(|why| refuse(restart, from, &why))?;

        let definition = self.definitions.require_current(&restart.saga)?.clone();
        let transition =
            Transition::new(restart.subject(), &key, &definition, &cut.cause, now, self.settings);
        let mut instance =
            self.instance_at(&past, &cut, &definition)?.or_else(|why| refuse(restart, from, &why))?;

        let (requests, event) = match self.react_again(&transition, &mut instance, &cut, cx) {
            Ok(reacted) => reacted,
            Err(error) => {
                return Err(
                    Refusal::CannotStart { what: restart.what(), error: error.into_cause()?.detail }.into()
                );
            }
        };
        if instance.unrecorded.iter().all(|request| request.work.name != from.request.step) {
            let why = format!("after `{}`, the current definition does not request this step", cut.trigger);
            return refuse(restart, from, &why);
        }

        // Injected fault: each leftover counts as named.
        let accepts_all = self.settings.faults.has(faults::SAGA_RESTART_IGNORES_LEFTOVERS);
        let is_accepted = |name: &str| accepts_all || from.despite.contains(name);
        let mut leftovers = past.leftovers(cut.position, &is_accepted, cx.txn())?;
        let earlier = self.definitions.get(&finished);
        leftovers.extend(past.lost_compensations(cut.position, earlier, &definition, &is_accepted));
        leftovers.extend(overdue_timers(now, &instance, &is_accepted));

        let mut result = restart.result(&finished, &instance, leftovers);
        result.operated.keeps = past.kept(cut.position);
        result.operated.asks.truncate(instance.unrecorded.len());
        if restart.dry_run {
            return Ok(result);
        }
        if let Some(why) = Leftover::refusal(&result.operated.leftovers) {
            return refuse(restart, from, &why);
        }

        self.end_retention(&transition, &finished, &instance, cx)?;
        transition.keep_past(&mut instance, &history, &cut, cx);
        transition.record(&mut instance, Received::message(cut.trigger, &event), cx);
        let requests = transition.set_timers_again(restart, &mut instance, requests, cx);
        result.asked = self.write(now, &transition, PriorState::Missing, instance, requests, cx)?;
        Ok(result)
    }

    /// The restarted instance, as it was before the message of the cut. The inner error says why there is none.
    fn instance_at(
        &self,
        past: &Past<'_>,
        cut: &Cut<'_>,
        definition: &Arc<SagaDef>,
    ) -> cloudlysis_machine::Result<Result<Instance, String>> {
        let Past { history, finished, .. } = *past;
        let before = SagaHistory { entries: history.entries[..cut.position].to_vec(), ..history.clone() };
        let (comparison, repeated) = compare::repeat(&before, definition, self.settings.gas_max)?;
        if let Some(difference) = comparison.differences.first() {
            return Ok(Err(difference.summary()));
        }

        let blank = || {
            Instance::begin(
                definition,
                &cut.message((&history.tenant_id, &history.saga, &history.correlation), finished),
            )
        };
        let Some(repeated) = repeated.or_else(|| (cut.position == 0).then(blank)) else {
            return Ok(Err(
                "an operator has retried the instance before that, or discarded one of its messages"
                    .to_owned(),
            ));
        };

        // The outcome of another step would belong both to the past and to the new life of the instance.
        let ending = usize::from(matches!(cut.trigger, Trigger::Work { .. }));
        if repeated.in_flight().count() > ending {
            return Ok(Err("another step was in flight at that time; choose an earlier step".to_owned()));
        }

        Ok(Ok(Instance {
            restarts: finished.restarts + 1,
            began_at: finished.began_at,
            began_with: finished.began_with.clone(),
            starts: finished.starts.clone(),
            steps: finished.steps.as_ref().map(|steps| steps.with_counts_of(repeated.steps.clone())),
            reacted_to: finished.reacted_to,
            last_caused_event: finished.last_caused_event,
            context: finished.context.clone(),
            sources: finished.sources.clone(),
            erasure: finished.erasure.clone(),
            history: Some(Extent::default()),
            inbox: Inbox::default(),
            awaited_commands: Vec::new(),
            ..repeated
        }))
    }

    /// Applies the message of the cut. It stages nothing. Returns the requests, and the event for the history.
    fn react_again(
        &self,
        transition: &Transition<'_>,
        instance: &mut Instance,
        cut: &Cut<'_>,
        cx: &mut StoreCx<'_>,
    ) -> Result<(Requests, Value), NotApplied> {
        let Cut { trigger, event, .. } = *cut;
        let requests = match trigger {
            Trigger::Work { .. } => return transition.end_work_again(instance, cut, cx),
            Trigger::Timer { timer } => {
                instance.timers.retain(|pending| pending.name != *timer);
                transition.react(instance, trigger, event, cx)?
            }
            Trigger::Event { .. }
            | Trigger::Signal { .. }
            | Trigger::Schedule { .. }
            | Trigger::Parent { .. } => {
                let message = cut.message(transition.subject(), instance);
                let reading =
                    self.definitions.read(transition.definition, &message, self.settings.gas_max)?;
                transition.react(instance, &reading.trigger, &reading.event, cx)?
            }
        };
        Ok((requests, event.clone()))
    }
}

impl Cut<'_> {
    /// Its message, as if it were an event or a signal. A history has an event as the stream has it.
    fn message(&self, subject: InstanceKey<'_>, instance: &Instance) -> InstanceEvent {
        let Self { trigger, event, cause, .. } = self;
        let message = InstanceEvent::new(
            subject,
            cause.clone(),
            (*trigger).clone(),
            (*event).clone(),
            instance.context.clone(),
        );
        InstanceEvent { is_as_stored: matches!(trigger, Trigger::Event { .. }), ..message }
    }
}

fn overdue_timers(now: Now, instance: &Instance, is_accepted: &dyn Fn(&str) -> bool) -> Vec<Leftover> {
    let overdue = instance.timers.iter().filter(|timer| timer.is_overdue(now.wall));
    let leftovers = overdue.map(|timer| Leftover {
        name: timer.name.to_string(),
        detail: "is a timer that is overdue, and is dropped".to_owned(),
        accepted: is_accepted(timer.name.as_str()),
    });
    leftovers.collect()
}

impl Transition<'_> {
    /// Ends the only work item in flight, with the outcome of the cut.
    fn end_work_again(
        &self,
        instance: &mut Instance,
        cut: &Cut<'_>,
        cx: &mut StoreCx<'_>,
    ) -> Result<(Requests, Value), NotApplied> {
        let corrupt = || Table::SagaHistory.corrupt("an outcome has no step");
        let Trigger::Work { outcome, .. } = cut.trigger else { return Err(corrupt().into()) };
        let id =
            cut.event["command_id"].as_str().and_then(|id| CommandId::parse(id).ok()).ok_or_else(corrupt)?;
        let work =
            instance.works.iter_mut().find(|work| work.state == WorkState::InFlight).ok_or_else(corrupt)?;

        work.id = id.clone();
        let step = WorkRef { tenant: self.tenant.clone(), saga: self.step(&work.name), work_id: id };
        let ended = WorkEnded::recorded(step, *outcome, cut.event);

        let at = instance.end_work(&ended);
        let event = instance.event_of(&ended, self.now.wall);
        let requests =
            self.decide_after_end(instance, &ended, WorkEnd { at, trigger: cut.trigger, event: &event }, cx)?;
        Ok((requests, event))
    }

    /// Stages the entries before the cut, and the markers by which the instance recognises copies of its messages.
    fn keep_past(&self, instance: &mut Instance, history: &SagaHistory, cut: &Cut<'_>, cx: &mut StoreCx<'_>) {
        instance.record_again(self.key, &history.entries[..cut.position], cx);

        // Injected fault: the markers are not stored.
        if !self.settings.faults.has(faults::SAGA_RESTART_OMITS_CAUSE) {
            for cause in &cut.applied {
                Transition { cause, ..*self }.remember_cause(instance, cx);
            }
        }
    }

    /// Replaces the timer changes of the reaction. No timer of the finished instance is in the schedule any more.
    fn set_timers_again(
        &self,
        restart: &Restart,
        instance: &mut Instance,
        requests: Requests,
        cx: &mut StoreCx<'_>,
    ) -> Requests {
        let pending =
            std::mem::take(&mut instance.timers).into_iter().filter(|timer| !timer.is_overdue(self.now.wall));
        let items = pending.map(|timer| TimerItem {
            name: timer.name,
            due: TimerDue::At(timer.due),
            grace_ms: timer.grace_ms,
        });
        let timers =
            instance.change_timers(self, &[], items.collect()).expect("the instance has had as many timers");

        if !instance.status.is_final() {
            let reason = Some(restart.reason.as_str().into());
            self.record(instance, Received::Operator { verb: RESTART.into(), reason }, cx);
        }
        Requests { timers, ..requests }
    }
}
