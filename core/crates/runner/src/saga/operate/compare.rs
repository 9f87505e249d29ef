//! Compares a history with what a definition would have decided.
//!
//! The saga machine of production receives the recorded messages at the recorded times, on a store in memory. The entries
//! that it writes are compared with the recorded ones.
//!
//! The comparison ends when other steps or timers are requested, or the status differs: from there on, other messages would
//! have come. It also ends where an operator discarded a dead letter or retried a stuck instance.
//! Events that the recorded definition did not correlate are not in a history. Programs have the default gas limit.

use super::restart::RESTART;
use crate::saga::correlate::correlated;
use crate::saga::history::{Decided, Entry, Received, RequestedWork, SagaHistory};
use crate::saga::instance::moved_work;
use crate::saga::store::PriorState;
use crate::saga::transition::Transition;
use crate::saga::{
    ByOperator, CompensationStep, Incoming, Instance, InstanceEvent, Operation, PendingTimer,
    ReactionOutcome, Requests, SagaConfig, Sagas, Status, TimerFired, Verb, WorkEnded, WorkState, keys,
};
use cloudlysis_delivery::outbox::WorkRef;
use cloudlysis_machine::operator::{Reason, response_of};
use cloudlysis_machine::store::Store as _;
use cloudlysis_machine::store::memory::MemoryStore;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::SagaRef;
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_machine::{
    CollectTree, MarkCounts, Mono, Now, ReadTxn, Result, StoreCx, Table, Txn, Wall, Write, WriteBatch,
};
use cloudlysis_manifest::manifest::{SagaDef, Trigger, WorkOutcome};
use cloudlysis_manifest::program::{GAS_MAX_DEFAULT, Natives};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Comparison {
    /// The number of entries that were compared.
    pub compared: usize,
    pub differences: Vec<Difference>,
    /// The state that the definition gives to the instance, if all transitions were compared.
    #[serde(skip)]
    pub state: Option<Value>,
}

/// An entry for which the definition decides something else.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Difference {
    /// The position in the history, from 0.
    pub entry: usize,
    /// What the instance received: `charge.failed`.
    pub received: String,
    pub recorded: Decided,
    /// `None` if the message would not be applied.
    pub instead: Option<Decided>,
    /// Why a program would fail.
    pub error: Option<String>,
}

/// Compares a history with a definition of its saga.
///
/// # Errors
/// When the machine breaks one of its invariants.
pub fn compare(history: &SagaHistory, definition: &Arc<SagaDef>, natives: &Natives) -> Result<Comparison> {
    Ok(rerun(history, definition, natives, GAS_MAX_DEFAULT, &is_equal)?.0)
}

fn is_equal(recorded: &Decided, instead: Option<&Decided>) -> bool {
    Some(recorded) == instead
}

/// The comparison for a restart. It also returns the instance with all its work items, if all transitions were compared.
pub(super) fn repeat(
    history: &SagaHistory,
    definition: &Arc<SagaDef>,
    gas_max: u64,
) -> Result<(Comparison, Option<Instance>)> {
    rerun(history, definition, &Natives::default(), gas_max, &is_equal)
}

/// The comparison for a migration. Timers keep their times, so they do not count. Neither does the payload of a step for which
/// `may_differ` is true.
pub(crate) fn replay(
    history: &SagaHistory,
    definition: &SagaDef,
    may_differ: &dyn Fn(&Name) -> bool,
) -> Result<Comparison> {
    let is_same_work = |(recorded, instead): (&RequestedWork, &RequestedWork)| {
        recorded == instead || (recorded.work.name == instead.work.name && may_differ(&recorded.work.name))
    };
    let agrees = |recorded: &Decided, instead: Option<&Decided>| match instead {
        Some(Decided { work, status, .. }) => {
            *status == recorded.status
                && work.len() == recorded.work.len()
                && recorded.work.iter().zip(work).all(is_same_work)
        }
        None => recorded.work.is_empty(),
    };
    Ok(rerun(history, &Arc::new(definition.clone()), &Natives::default(), GAS_MAX_DEFAULT, &agrees)?.0)
}

/// `agrees` gets a recorded decision, and that of the definition, if the message reaches it.
fn rerun(
    history: &SagaHistory,
    definition: &Arc<SagaDef>,
    natives: &Natives,
    gas_max: u64,
    agrees: &dyn Fn(&Decided, Option<&Decided>) -> bool,
) -> Result<(Comparison, Option<Instance>)> {
    let mut config = SagaConfig {
        definitions: [(history.saga.clone(), Arc::clone(definition))].collect_tree(),
        natives: natives.clone(),
        ..SagaConfig::default()
    };
    config.settings.gas_max = gas_max;

    let mut store = MemoryStore::default();
    let mut txn = store.begin()?;
    let mut rerun = Rerun { history, definition, sagas: Sagas::recover(&config, &txn)? };

    let mut comparison = Comparison::default();
    while let Some(entry) = history.entries.get(comparison.compared) {
        let nth = comparison.compared;
        let mut writes = WriteBatch::default();
        let mut marks = MarkCounts::default();
        let cx = &mut StoreCx::new(&txn, &mut writes, &mut marks);
        let now = Now { mono: Mono::ZERO, wall: entry.at };

        let reacted = match &entry.received {
            Received::Discard => break,
            Received::Operator { verb, .. } if verb == "retry" => break,
            Received::Operator { verb, .. } if verb == RESTART => {
                rerun.drop_overdue_timers(now, cx)?;
                None
            }
            Received::Message { trigger, event } => rerun.receive(now, nth, trigger, event, cx)?,
            Received::NextCompensation => Some(rerun.continue_compensation(now, cx)?),
            Received::Postponed { timer, until } => {
                rerun.postpone_timer(now, timer, *until, cx)?;
                None
            }
            Received::Operator { verb, reason } => {
                if !rerun.operate(now, verb, reason.as_deref(), cx)? {
                    comparison.compared += 1;
                    continue;
                }
                None
            }
        };

        txn.apply(&writes)?;
        comparison.compared += 1;
        let instead = written_entry(&writes)?.map(|entry| entry.decided);
        let error = reacted.as_ref().and_then(error);
        if agrees(&entry.decided, instead.as_ref()) && (instead.is_some() || error.is_none()) {
            continue;
        }

        // A compensation can need further entries to find its next step. That depends on the storage, and is no decision.
        let further = further_compensation_entries(&history.entries[nth..]);
        let is_unfinished = reacted.as_ref().is_some_and(continues_compensation);
        let last = if is_unfinished { rerun.find_next_compensation(now, &mut txn)? } else { instead.clone() };
        if last.is_some() && agrees(&history.entries[nth + further].decided, last.as_ref()) {
            comparison.compared += further;
            continue;
        }

        // After other steps or timers, other messages would have come. Then the rest cannot be compared.
        let goes_on = instead.as_ref().is_some_and(|instead| instead.has_same_steps(&entry.decided));
        comparison.differences.push(Difference {
            entry: nth,
            received: entry.received.to_string(),
            recorded: entry.decided.clone(),
            instead,
            error,
        });
        if !goes_on {
            break;
        }
    }

    let is_complete = !history.truncated && comparison.compared == history.entries.len();
    let instance = if is_complete { rerun.whole_instance(&txn)? } else { None };
    comparison.state = instance.as_ref().map(|instance| instance.state.clone());
    Ok((comparison, instance))
}

/// The number of entries that only continue the compensation of the first one.
fn further_compensation_entries(entries: &[Entry<'_>]) -> usize {
    let continues = |pair: &&[Entry<'_>]| {
        pair[0].decided.work.is_empty() && pair[1].received == Received::NextCompensation
    };
    entries.windows(2).take_while(continues).count()
}

fn continues_compensation(reacted: &ReactionOutcome) -> bool {
    let ReactionOutcome::Applied(requests) = reacted else { return false };
    requests.next.as_ref().is_some_and(|next| next.cause.is_none())
}

/// The entry of the history that a transition has staged, if any.
fn written_entry(writes: &WriteBatch) -> Result<Option<Entry<'static>>> {
    let row = writes.iter().find_map(|write| match write {
        Write::Put { table: Table::SagaHistory, value, .. } => Some(value),
        Write::Put { .. } | Write::Delete { .. } => None,
    });
    row.map(Entry::decode).transpose()
}

/// Why a program failed in this reaction, if one did.
fn error(reacted: &ReactionOutcome) -> Option<String> {
    match reacted {
        ReactionOutcome::Poisoned(cause) => Some(cause.detail.clone()),
        ReactionOutcome::Applied(requests) => Some(requests.next.as_ref()?.cause.as_ref()?.detail.clone()),
    }
}

impl Difference {
    /// Names the step that differs. It has no value of the instance.
    pub(crate) fn summary(&self) -> String {
        let Self { received, recorded, instead, error, .. } = self;
        let other = instead.as_ref().map_or(&[][..], |instead| &instead.work);
        let changed = other.iter().find(|step| !recorded.work.contains(step));
        let omitted = recorded.work.iter().find(|step| !other.contains(step));

        let decision = match (changed, omitted) {
            _ if error.is_some() => "failed".to_owned(),
            (Some(step), Some(own)) if step.work.name == own.work.name => {
                format!("requested `{}` with other values", step.work.name)
            }
            (Some(step), _) => format!("requested `{}`", step.work.name),
            (None, Some(step)) => format!("left out `{}`", step.work.name),
            (None, None) => "decided otherwise".to_owned(),
        };
        format!("after `{}`, the current definition would have {decision}", received.trim_matches('`'))
    }
}

impl Decided {
    /// Whether only payloads and targets differ.
    fn has_same_steps(&self, other: &Self) -> bool {
        let steps = |decided: &Self| -> Vec<_> {
            decided.work.iter().map(|step| (step.work.name.clone(), step.work.item.clone())).collect()
        };
        self.status == other.status && self.timers == other.timers && steps(self) == steps(other)
    }
}

/// An instance that receives its recorded messages again.
struct Rerun<'a> {
    history: &'a SagaHistory,
    definition: &'a SagaDef,
    sagas: Sagas,
}

impl Rerun<'_> {
    fn instance(&self, cx: &StoreCx<'_>) -> Result<Option<Instance>> {
        Instance::read(
            cx.txn(),
            &keys::saga(&self.history.tenant_id, &self.history.saga, &self.history.correlation),
        )
    }

    fn whole_instance(&self, txn: &dyn ReadTxn) -> Result<Option<Instance>> {
        let key = keys::saga(&self.history.tenant_id, &self.history.saga, &self.history.correlation);
        let Some(mut instance) = Instance::read(txn, &key)? else { return Ok(None) };
        moved_work::restore_all(&key, &mut instance, txn)?;
        Ok(Some(instance))
    }

    /// Repeats the end of a restart from a step.
    fn drop_overdue_timers(&mut self, now: Now, cx: &mut StoreCx<'_>) -> Result<()> {
        let SagaHistory { tenant_id, saga, correlation, .. } = self.history;
        let key = keys::saga(tenant_id, saga, correlation);
        let instance = self.sagas.instances.load(&key, cx.txn())?;
        let Some(mut instance) = instance.filter(|instance| !instance.status.is_final()) else {
            return Ok(());
        };

        instance.timers.retain(|timer| !timer.is_overdue(now.wall));
        let transition = Transition::new(
            (tenant_id, saga, correlation),
            &key,
            self.definition,
            RESTART,
            now,
            self.sagas.settings,
        );
        transition.record(&mut instance, Received::Operator { verb: RESTART.into(), reason: None }, cx);
        self.sagas.write(now, &transition, PriorState::Running, instance, Requests::default(), cx).map(drop)
    }

    /// The history has the order of the messages, so none waits in the inbox.
    fn apply(&mut self, now: Now, incoming: Incoming, cx: &mut StoreCx<'_>) -> Result<ReactionOutcome> {
        let key = incoming.instance_key();
        let stored = self.sagas.instances.load(&key, cx.txn())?;
        self.sagas.apply(now, &key, stored, &incoming, cx)
    }

    /// Applies a message; `None` if it would not reach the instance.
    /// `nth` is the position of its entry in the history. It stands in for the sequence or the cause, which are not
    /// recorded.
    fn receive(
        &mut self,
        now: Now,
        nth: usize,
        trigger: &Trigger,
        event: &Value,
        cx: &mut StoreCx<'_>,
    ) -> Result<Option<ReactionOutcome>> {
        let history = self.history;

        let reacted = match trigger {
            Trigger::Event { .. } => {
                let Some(message) = history.entries[nth].received.event_message(&history.tenant_id) else {
                    return Ok(None);
                };
                match correlated(self.definition, &message, 0, nth as u64 + 1, self.sagas.settings.gas_max) {
                    Ok(Some(happened)) if happened.correlation == history.correlation => {
                        self.apply(now, Incoming::Happened(Box::new(happened)), cx)
                    }
                    Ok(_) => return Ok(None),
                    Err(cause) => Ok(ReactionOutcome::Poisoned(cause)),
                }
            }
            Trigger::Signal { .. } | Trigger::Schedule { .. } | Trigger::Parent { .. } => {
                let key = (&history.tenant_id, &history.saga, &history.correlation);
                let context = Context::generate("history");
                let mut happened =
                    InstanceEvent::new(key, format!("entry/{nth}"), trigger.clone(), event.clone(), context);
                happened.at = event["timestamp"].as_str().and_then(Wall::of_rfc3339);
                happened.starts = self.definition.is_started_by(trigger);
                self.apply(now, Incoming::Happened(Box::new(happened)), cx)
            }
            Trigger::Work { work, outcome } => return self.end_work(now, work, *outcome, event, cx),
            Trigger::Timer { timer } => return self.fire_timer(now, timer, event, cx),
        };
        reacted.map(Some)
    }

    /// Ends the work item that best matches the recorded event; `None` if none with this name is in flight.
    fn end_work(
        &mut self,
        now: Now,
        name: &Name,
        outcome: WorkOutcome,
        event: &Value,
        cx: &mut StoreCx<'_>,
    ) -> Result<Option<ReactionOutcome>> {
        let Some(mut instance) = self.instance(cx)? else { return Ok(None) };
        let awaited =
            instance.works.iter_mut().filter(|work| work.name == *name && work.state == WorkState::InFlight);
        // After a restart the recorded ids are others. Then the item tells steps with one name apart.
        let best = awaited.min_by_key(|work| {
            let other_id = event["command_id"] != work.id.as_str();
            let other_item = work.item.as_ref() != Some(&event["item"]);
            (other_id, other_item)
        });
        let Some(work) = best else { return Ok(None) };

        // The program must read the id that it read then.
        if let Some(id) = event["command_id"].as_str().and_then(|id| CommandId::parse(id).ok()) {
            work.id = id;
        }
        let work = work.clone();
        let SagaHistory { tenant_id, saga, correlation, .. } = self.history;
        self.sagas.instances.keep(&keys::saga(tenant_id, saga, correlation), instance);

        let saga = SagaRef { saga: saga.clone(), correlation: correlation.clone(), work: work.name };
        let work = WorkRef { tenant: tenant_id.clone(), saga, work_id: work.id };
        let ended = WorkEnded {
            // A refused compensation is in a history only if an operator replayed it.
            by_operator: Some(ByOperator::Replayed),
            ..WorkEnded::recorded(work, outcome, event)
        };
        self.apply(now, Incoming::WorkEnded(Box::new(ended)), cx).map(Some)
    }

    /// Fires the pending timer with this name; `None` if there is none.
    fn fire_timer(
        &mut self,
        now: Now,
        name: &Name,
        event: &Value,
        cx: &mut StoreCx<'_>,
    ) -> Result<Option<ReactionOutcome>> {
        let Some(instance) = self.instance(cx)? else { return Ok(None) };
        let Some(timer) = instance.timers.into_iter().find(|timer| timer.name == *name) else {
            return Ok(None);
        };

        let SagaHistory { tenant_id, saga, correlation, .. } = self.history;
        let tenant = tenant_id.clone();
        let saga = saga.clone();
        let correlation = correlation.clone();

        let PendingTimer { id, name, due, .. } = timer;
        let due_at = event["due_at"].as_str().map_or_else(|| due.rfc3339(), str::to_owned);
        let fired = TimerFired { tenant, saga, correlation, timer: name, id, due_at, dropped: false };
        self.apply(now, Incoming::TimerFired(Box::new(fired)), cx).map(Some)
    }

    /// Repeats a postponement. A timer without a grace period would not have had it.
    fn postpone_timer(&mut self, now: Now, name: &Name, until: Wall, cx: &mut StoreCx<'_>) -> Result<()> {
        let has_grace = |timer: &PendingTimer| timer.name == *name && timer.grace_period_ms() > 0;
        let instance = self.instance(cx)?.filter(|instance| instance.timers.iter().any(has_grace));
        let Some(instance) = instance else { return Ok(()) };

        let key = keys::saga(&self.history.tenant_id, &self.history.saga, &self.history.correlation);
        self.sagas.move_timer(now, &key, instance, (name, until), cx)
    }

    /// Runs the next compensation step. The instance knows which one that is, so the message needs no position.
    fn continue_compensation(&mut self, now: Now, cx: &mut StoreCx<'_>) -> Result<ReactionOutcome> {
        let SagaHistory { tenant_id, saga, correlation, .. } = self.history;
        let step = CompensationStep::new((tenant_id, saga, correlation), 0, None);
        self.apply(now, Incoming::Undoing(Box::new(step)), cx)
    }

    /// Continues the compensation until it requests work, fails or ends. Returns its last decision.
    fn find_next_compensation(&mut self, now: Now, txn: &mut impl Txn) -> Result<Option<Decided>> {
        loop {
            let mut writes = WriteBatch::default();
            let mut marks = MarkCounts::default();
            let reacted = self.continue_compensation(now, &mut StoreCx::new(txn, &mut writes, &mut marks))?;

            txn.apply(&writes)?;
            if !continues_compensation(&reacted) {
                return Ok(written_entry(&writes)?.map(|entry| entry.decided));
            }
        }
    }

    /// Repeats the command of an operator. Returns `false` for those that decide nothing, such as a pause.
    fn operate(&mut self, now: Now, verb: &str, reason: Option<&str>, cx: &mut StoreCx<'_>) -> Result<bool> {
        // A cancel of an instance that already compensates only ends its pause.
        let is_compensating = self.instance(cx)?.is_some_and(|instance| instance.status != Status::Running);
        let verb = match (verb, reason.map(Reason::stored)) {
            ("cancel", Some(reason)) if !is_compensating => Verb::Cancel { reason },
            ("kill", Some(reason)) => Verb::Kill { reason },
            _ => return Ok(false),
        };

        let SagaHistory { tenant_id, saga, correlation, .. } = self.history;
        let operation = Operation {
            tenant: tenant_id.clone(),
            saga: saga.clone(),
            correlation: correlation.clone(),
            verb,
        };
        response_of(self.sagas.operate(now, &operation, cx)).map(|_| true)
    }
}
