//! Commands in the event stream that show that an instance had finished before its store was lost.
//!
//! A rebuilt instance stops at its first effect, because the result of that effect is unknown. But the commands that the
//! instance sent later are in the stream, under ids that name their steps. If its last command was carried out, the
//! instance had finished. Then no operator has to decide about its effects.
//!
//! | instance | it had finished if this command was accepted |
//! |---|---|
//! | running | a command whose program for `accepted` has `complete: true`, whatever was requested before |
//! | running or compensating | the last command in the compensation of its first work item |
//! | has a start event that waits for the next run | the first command of that run |
//!
//! Such an instance skips its remaining steps. So it is not finished in this way if one of them may have started a child, or if its
//! parent needs its result. Then it is rebuilt step by step, and no input is new for it or its open children.
//!
//! Limits: nothing shows the end if the last step is an effect, or if the instance started under release 0.1.0.
//! Nothing shows whether an effect was called for which the instance did not wait, so such steps are listed (`lost`).

use super::clock::Age;
use super::evidence::Learned;
use super::progress::Recovery;
use super::{Past, first_command, lost};
use crate::saga::instance::ids::Step;
use crate::saga::instance::{Instance, Status, WorkState};
use crate::saga::message::{Incoming, InstanceEvent, event};
use crate::saga::receive::Sagas;
use crate::saga::registry::faults;
use crate::saga::store::PriorState;
use crate::saga::transition::Transition;
use crate::saga::{Child, Ending, InstanceKey, Requests, keys};
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_machine::{Now, Result, StoreCx, Wall};
use cloudlysis_manifest::manifest::step_graph::{OpenWork, StepGraph};
use cloudlysis_manifest::manifest::{SagaDef, Trigger, WorkOutcome};
use cloudlysis_manifest::program::Gas;
use cloudlysis_manifest::program::contract::{self, Target, Then};
use serde_json::{Value, json};

/// An instance that had finished before the store was lost.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct FinishedBeforeLoss {
    /// What the rest of the partition must do in the same commit.
    pub(crate) requests: Requests,
    /// Its effects whose outcome was unknown.
    pub(crate) effects: Vec<CommandId>,

    /// If it was paused in the backup: the held messages that the instance must receive now.
    pub(crate) released: Vec<Incoming>,
}

impl Past {
    /// Commands that prove, if they were accepted, that an instance had finished, and how.
    pub(super) fn last_commands(
        &self,
        key: InstanceKey<'_>,
        instance: &Instance,
    ) -> Vec<(CommandId, Ending)> {
        let (tenant, saga, _) = key;
        let Some(definition) = self.definitions.current(saga) else { return Vec::new() };

        // The ids of later commands can be predicted only if they derive from steps, by the current definition.
        if !instance.is_rebuilt || instance.steps.is_none() || instance.definition != definition.hash {
            return Vec::new();
        }

        let (completing, cause) = match &instance.status {
            // A timer, a signal, an effect or an operator may have started a compensation. The stream shows none of them.
            Status::Running => {
                let unknown_cause = event(tenant, "operator", "cancelled", None, &Value::Null, []);
                (self.completing_commands(key, instance, definition), unknown_cause)
            }
            Status::Compensating { event, .. } => (Vec::new(), event.clone()),
            Status::Completed | Status::Compensated | Status::Killed => return Vec::new(),
        };

        let compensating = self.last_compensating_command(key, instance, definition, &cause);
        let completing = completing.into_iter().map(|id| (id, Ending::Completed));
        completing.chain(compensating.map(|id| (id, Ending::Compensated))).collect()
    }

    /// The first command of the next run, if its start event waits. It shows that the open run had finished.
    ///
    /// A run from a backup needs this: the outcome of its last command can be before the checkpoint of the backup.
    pub(super) fn first_command_of_next_run(
        &self,
        key: InstanceKey<'_>,
        instance: &Instance,
    ) -> Option<CommandId> {
        let (_, saga, _) = key;
        let definition = self.definitions.current(saga)?;
        // Injected fault: the next run shows nothing.
        if !instance.is_rebuilt || !definition.has_many_runs || self.faults.has(faults::SAGA_IGNORES_NEXT_RUN)
        {
            return None;
        }

        // Only a run that starts later than all before it has ids that depend on its time alone.
        let latest_start = instance.starts.latest_start.max(instance.began_at);
        let is_later_start = |happened: &&InstanceEvent| {
            definition.is_started_by(&happened.trigger) && happened.at > latest_start
        };
        let start = instance.unapplied().find(is_later_start)?;

        let next_run = self.begin(definition, start);
        let reaction =
            self.try_program(definition.on_event.get(&start.trigger)?, &next_run.state, &start.event)?;
        next_run.coming_id(key, Step::Work(first_command(&reaction)?))
    }

    /// The last request of the compensation of the first step, if it is a command: steps are compensated in reverse order.
    fn last_compensating_command(
        &self,
        key: InstanceKey<'_>,
        instance: &Instance,
        definition: &SagaDef,
        event: &Value,
    ) -> Option<CommandId> {
        let (work, program) = instance
            .works
            .iter()
            .filter(|work| !work.compensates && work.state != WorkState::NotDone)
            .find_map(|work| Some((work, definition.compensation.get(&work.name)?)))?;

        let mut gas = Gas::new(self.gas_max);
        let last = contract::compensate(program, &instance.state, event, &mut gas).ok()?.pop()?;
        let is_command = matches!(last.target, Target::Command(_));
        is_command.then(|| instance.first_id(key, Step::Work(&last.name), Some(&work.id)))
    }

    /// The ids of the commands whose acceptance completes the instance. Each program is tried with a made-up acceptance.
    fn completing_commands(
        &self,
        key: InstanceKey<'_>,
        instance: &Instance,
        definition: &SagaDef,
    ) -> Vec<CommandId> {
        let (tenant, ..) = key;
        let mut commands = Vec::new();
        for (trigger, program) in &definition.on_event {
            let Trigger::Work { work, outcome: WorkOutcome::Accepted } = trigger else { continue };
            let further = [("work", json!(work)), ("command_id", json!("")), ("in_doubt", json!(false))];
            let payload = json!({ "seq": 0, "version": 0 });
            let event = event(tenant, work.as_str(), "accepted", None, &payload, further);

            // A program that needs the result of an effect fails here. Then its command shows nothing.
            if self
                .try_program(program, &instance.state, &event)
                .is_some_and(|reaction| reaction.then == Then::Complete)
            {
                commands.push(instance.first_id(key, Step::Work(work), None));
            }
        }
        commands
    }
}

impl Recovery {
    /// Finishes the rebuilt instance with this key, because the stream shows the command of `message`. Its waiting commands are
    /// not sent: the stream would show them before that one.
    pub(super) fn conclude(
        &mut self,
        now: Now,
        sagas: &mut Sagas,
        key: &[u8],
        ending: Ending,
        message: &EventMessage,
        cx: &mut StoreCx<'_>,
    ) -> Result<Learned> {
        let Some((tenant, saga, correlation)) = &keys::parse_saga(key) else { return Ok(Learned::Nothing) };
        let instance = sagas.instances.load(key, cx.txn())?;
        let Some(mut instance) =
            instance.filter(|instance| instance.is_rebuilt && !instance.status.is_final())
        else {
            return Ok(Learned::Nothing);
        };

        let definition = sagas.definitions.of(saga, &instance, cx)?;
        let transition = Transition::new(
            (tenant, saga, correlation),
            key,
            &definition,
            "history",
            (now, Age::Old),
            sagas.settings,
        );
        if self.needs_remaining_steps(&transition, &instance, ending, message) {
            note_finished_family(transition.subject(), &instance, cx)?;
            return Ok(Learned::Nothing);
        }

        for step in &self.graph_of(&definition).unawaited_effects {
            lost::list_unproven_step(now, sagas, tenant, saga, step, cx)?;
        }

        let released = instance.end_pause_for_good(&transition, cx)?;
        let mut requests = Requests::default();
        instance.cancel_all_timers(&transition, &mut requests.timers);
        instance.status = match ending {
            Ending::Completed => Status::Completed,
            Ending::Compensated => Status::Compensated,
            Ending::Killed => Status::Killed,
        };

        // Injected fault: its waiting commands are sent.
        let keeps_unsent = sagas.settings.faults.has(faults::SAGA_KEEPS_UNSENT_COMMANDS);
        let mut effects = Vec::new();
        for work in instance.works.iter_mut().filter(|work| work.state == WorkState::InFlight) {
            if work.handed_over {
                // The effect is not called again. Its outcome is unknown.
                work.state = WorkState::InDoubt;
                effects.push(work.id.clone());
            } else if !keeps_unsent && self.take_waiting(tenant, &work.id, cx)?.is_some() {
                work.state = WorkState::NotDone;
            }
        }

        instance.truncate_history();
        let requests = sagas.write(now, &transition, PriorState::Running, instance, requests, cx)?;
        Ok(Learned::Finished(Box::new(FinishedBeforeLoss { requests, effects, released })))
    }

    fn graph_of(&mut self, definition: &SagaDef) -> &StepGraph {
        self.graphs.entry(definition.hash.clone()).or_insert_with(|| StepGraph::of(definition))
    }

    /// Whether an instance that had finished must still be rebuilt step by step, for the sake of its parent or its children.
    fn needs_remaining_steps(
        &mut self,
        transition: &Transition<'_>,
        instance: &Instance,
        ending: Ending,
        message: &EventMessage,
    ) -> bool {
        let Transition { definition, settings, .. } = *transition;
        let graph = self.graph_of(definition);

        let is_shown = |name: &&Name| {
            message.command_id == Some(instance.first_id(transition.subject(), Step::Work(name), None))
        };
        // Injected fault: any case of the definition counts.
        let is_known = ending == Ending::Completed && !settings.faults.has(faults::SAGA_ANY_CHILD_DELAYS_END);
        let last_command = definition.steps().map(|(name, _)| name).find(is_shown).filter(|_| is_known);

        let stored_at = message.timestamp.as_deref().and_then(Wall::of_rfc3339).unwrap_or(Wall::MAX);
        let open = OpenWork {
            steps: instance.in_flight().map(|work| &work.name).collect(),
            timers: instance
                .timers
                .iter()
                .filter(|timer| timer.due <= stored_at)
                .map(|timer| &timer.name)
                .collect(),
            events: instance
                .unapplied()
                .filter(|happened| !happened.starts)
                .map(|happened| &happened.trigger)
                .collect(),
        };

        // A compensation would have cancelled the open children.
        let has_open_child = last_command.is_none() && instance.in_flight().any(|work| work.child.is_some());
        (instance.parent.is_some() && graph.has_result)
            || has_open_child
            || graph.may_start_child(&open, last_command)
    }
}

/// An open instance had finished, and may have cancelled its children. So none of them sends a command without an operator.
fn note_finished_family(key: InstanceKey<'_>, instance: &Instance, cx: &mut StoreCx<'_>) -> Result<()> {
    lost::note_incomplete(key, cx);

    let (tenant, ..) = key;
    for work in instance.in_flight() {
        if let Some((Child { saga, id }, child)) = work.open_child(tenant, cx.txn())? {
            note_finished_family((tenant, saga, id), &child, cx)?;
        }
    }
    Ok(())
}
