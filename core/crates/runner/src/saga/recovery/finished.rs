//! Commands in the event stream that show that an instance had finished before its store was lost.
//!
//! A rebuilt instance stops at its first effect, because the result of that effect is unknown. But the commands that the
//! instance sent later are in the stream, under ids that name their steps. If its last command was carried out, the
//! instance had finished. Then no operator has to decide about its effects.
//!
//! | instance | it had finished if this command was accepted |
//! |---|---|
//! | running | a command whose program for `accepted` has `complete: true`, and requests no further command |
//! | running or compensating | the last command in the compensation of its first work item |
//! | has a start event that waits for the next run | the first command of that run |
//!
//! Such an instance skips its remaining steps. So it is not finished in this way if one of them may have started a child, or if its
//! parent needs its result. Then it is rebuilt step by step, and is held like any other.
//!
//! Limits: nothing shows the end if the last step is an effect, or if the instance started under release 0.1.0.
//! Nothing shows whether an effect was called for which the instance did not wait, so such steps get a placeholder.

use super::Recovery;
use crate::saga::correlate::trigger_in;
use crate::saga::instance::ids::Step;
use crate::saga::message::event;
use crate::saga::receive::placeholders::placeholder_id;
use crate::saga::registry::faults;
use crate::saga::store::PriorState;
use crate::saga::transition::Transition;
use crate::saga::{
    Incoming, Instance, InstanceEvent, InstanceKey, Requests, Sagas, Status, WorkState, holds, inbox, keys,
};
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Wall};
use cloudlysis_manifest::manifest::step_graph::{OpenWork, StepGraph};
use cloudlysis_manifest::manifest::{SagaDef, Trigger, WorkOutcome};
use cloudlysis_manifest::program::Gas;
use cloudlysis_manifest::program::contract::{self, Reaction, Target, Then};
use serde_json::{Value, json};

/// An instance that had finished before the store was lost.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct FinishedBeforeLoss {
    /// What the rest of the partition must do in the same commit.
    pub(crate) requests: Requests,
    /// Its effects whose outcome was unknown.
    pub(crate) effects: Vec<CommandId>,
}

/// The commands that prove, if they were accepted, that an instance had completed, or that it was compensated.
pub(super) fn last_commands(
    sagas: &Sagas,
    key: InstanceKey<'_>,
    instance: &Instance,
) -> (Vec<CommandId>, Option<CommandId>) {
    let gas_max = sagas.settings.gas_max;
    // The ids of later commands can be predicted only if they derive from steps.
    let Some(definition) = sagas.definitions.get(instance).filter(|_| instance.steps.is_some()) else {
        return (Vec::new(), None);
    };

    match &instance.status {
        // An effect or an operator may have started a compensation. The stream shows neither.
        Status::Running => {
            let unknown_cause = event(key.0, "operator", "cancelled", None, &Value::Null, []);
            let compensating = last_compensating_command(key, instance, definition, &unknown_cause, gas_max);
            (completing_commands(key, instance, definition, gas_max), compensating)
        }
        Status::Compensating { event, .. } => {
            (Vec::new(), last_compensating_command(key, instance, definition, event, gas_max))
        }
        Status::Completed | Status::Compensated | Status::Killed => (Vec::new(), None),
    }
}

/// The first command of the next run, if this message waits to start that. It shows that the open run had finished.
pub(super) fn first_command_of_next_run(
    sagas: &Sagas,
    instance: &Instance,
    start: &InstanceEvent,
) -> Option<CommandId> {
    let Sagas { definitions, past, settings, .. } = sagas;
    let definition = definitions.started_by(start).filter(|saga| saga.has_many_runs)?;

    // Only a run that starts later than all before it has ids that depend on its time alone. Injected fault: it shows nothing.
    if start.at <= instance.starts.latest_start.max(instance.began_at)
        || settings.faults.has(faults::SAGA_IGNORES_NEXT_RUN)
    {
        return None;
    }

    let next_run = past.begin(definitions, definition, start, settings.gas_max);
    let reading = definitions.read(definition, start, settings.gas_max).ok()?;
    let program = definition.on_event.get(&reading.trigger)?;
    let reaction =
        contract::react(program, &next_run.state, &reading.event, &mut Gas::new(settings.gas_max)).ok()?;

    let first = reaction.work.iter().find(|item| matches!(item.target, Target::Command(_)))?;
    Some(next_run.first_id(start.subject(), Step::Work(&first.name), None))
}

/// The last request of the compensation of the first step, if it is a command: steps are compensated in reverse order.
fn last_compensating_command(
    key: InstanceKey<'_>,
    instance: &Instance,
    definition: &SagaDef,
    event: &Value,
    gas_max: u64,
) -> Option<CommandId> {
    let (work, program) = instance
        .works
        .iter()
        .filter(|work| !work.compensates && work.state != WorkState::NotDone)
        .find_map(|work| Some((work, definition.compensation.get(&work.name)?)))?;

    let last = contract::compensate(program, &instance.state, event, &mut Gas::new(gas_max)).ok()?.pop()?;
    let is_command = matches!(last.target, Target::Command(_));
    is_command.then(|| instance.first_id(key, Step::Work(&last.name), Some(&work.id)))
}

/// The ids of the commands whose acceptance completes the instance. Each program is tried with a made-up acceptance.
fn completing_commands(
    key: InstanceKey<'_>,
    instance: &Instance,
    definition: &SagaDef,
    gas_max: u64,
) -> Vec<CommandId> {
    let (tenant, ..) = key;
    let mut commands = Vec::new();
    for (trigger, program) in &definition.on_event {
        let Trigger::Work { work, outcome: WorkOutcome::Accepted } = trigger else { continue };
        let further = [("work", json!(work)), ("command_id", json!("")), ("in_doubt", json!(false))];
        let payload = json!({ "seq": 0, "version": 0 });
        let event = event(tenant, work.as_str(), "accepted", None, &payload, further);

        // A program that needs the result of an effect fails here. Then its command shows nothing.
        let reaction = contract::react(program, &instance.state, &event, &mut Gas::new(gas_max));
        if reaction.is_ok_and(|reaction| reaction.then == Then::Complete && !has_command(&reaction)) {
            commands.push(instance.first_id(key, Step::Work(work), None));
        }
    }
    commands
}

/// The lost runner may not have sent the commands of the last reaction.
fn has_command(reaction: &Reaction) -> bool {
    reaction.work.iter().any(|item| matches!(item.target, Target::Command(_)))
}

impl Recovery {
    /// Finishes the rebuilt instance with this key, because the stream shows the command of `message`. Its held commands are
    /// not sent: the stream would show them before that one.
    pub(super) fn conclude(
        &mut self,
        now: Now,
        sagas: &mut Sagas,
        key: &[u8],
        status: Status,
        message: &EventMessage,
        cx: &mut StoreCx<'_>,
    ) -> Result<Option<FinishedBeforeLoss>> {
        let Some((tenant, saga, correlation)) = &keys::parse_saga(key) else { return Ok(None) };
        let instance = sagas.instances.load(key, cx.txn())?;
        let Some(mut instance) =
            instance.filter(|instance| instance.rebuild.is_some() && !instance.status.is_final())
        else {
            return Ok(None);
        };

        let definition = sagas.definitions.of(saga, &instance, cx)?;
        let transition =
            Transition::new((tenant, saga, correlation), key, &definition, "history", now, sagas.settings);
        if self.needs_remaining_steps(&transition, &instance, &status, message, cx.txn())? {
            return Ok(None);
        }

        for step in &self.graph_of(&definition).unawaited_effects {
            let why =
                format!("no stream shows whether the finished instances have made the call of step `{step}`");
            sagas.list_placeholder(now, (tenant, saga, &placeholder_id("step", step.as_str())), &why, cx)?;
        }

        instance.paused = None;
        let mut requests = Requests::default();
        instance.cancel_all_timers(&transition, &mut requests.timers);
        instance.status = status;

        let mut effects = Vec::new();
        for work in instance.works.iter_mut().filter(|work| work.state == WorkState::InFlight) {
            let was_held = holds::remove(key, &work.id, cx)?;
            if work.handed_over {
                // The effect is not called again. Its outcome is unknown.
                work.state = WorkState::InDoubt;
                effects.push(work.id.clone());
            } else if was_held {
                work.state = WorkState::NotDone;
            }
        }

        instance.truncate_history();
        let requests = sagas.write(now, &transition, PriorState::Running, instance, requests, cx)?;
        Ok(Some(FinishedBeforeLoss { requests, effects }))
    }

    fn graph_of(&mut self, definition: &SagaDef) -> &StepGraph {
        self.graphs.entry(definition.hash.clone()).or_insert_with(|| StepGraph::of(definition))
    }

    /// Whether an instance that had finished must still be rebuilt step by step, for the sake of its parent or its children.
    fn needs_remaining_steps(
        &mut self,
        transition: &Transition<'_>,
        instance: &Instance,
        status: &Status,
        message: &EventMessage,
        txn: &dyn ReadTxn,
    ) -> Result<bool> {
        let Transition { definition, settings, .. } = *transition;
        let graph = self.graph_of(definition);

        let is_shown = |name: &&Name| {
            message.command_id == Some(instance.first_id(transition.subject(), Step::Work(name), None))
        };
        // Injected fault: any case of the definition counts.
        let is_known =
            *status == Status::Completed && !settings.faults.has(faults::SAGA_ANY_CHILD_DELAYS_END);
        let last_command = definition.steps().map(|(name, _)| name).find(is_shown).filter(|_| is_known);

        let stored_at = message.timestamp.as_deref().and_then(Wall::of_rfc3339).unwrap_or(Wall::MAX);
        let waiting = inbox::messages(transition.key, instance, txn)?;
        let waiting = waiting.iter().filter_map(Incoming::happened).filter(|happened| !happened.starts);
        let triggers: Vec<_> = waiting.map(|happened| trigger_in(definition, &happened.trigger)).collect();
        let open = OpenWork {
            steps: instance.in_flight().map(|work| &work.name).collect(),
            timers: instance
                .timers
                .iter()
                .filter(|timer| timer.due <= stored_at)
                .map(|timer| &timer.name)
                .collect(),
            events: triggers.iter().map(AsRef::as_ref).collect(),
        };

        // A compensation would have cancelled the open children.
        let has_open_child = last_command.is_none() && instance.in_flight().any(|work| work.child.is_some());
        Ok((instance.parent.is_some() && graph.has_result)
            || has_open_child
            || graph.may_start_child(&open, last_command))
    }
}
