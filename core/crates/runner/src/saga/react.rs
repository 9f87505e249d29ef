//! Reactions: a program handles a message, changes the state of its instance, and requests work items and timers.
//!
//! While an instance compensates, these programs only change its state. Work is then requested by the compensation
//! programs.

use super::child::{Child, ToChild};
use super::instance::{Instance, Status, Work, WorkState};
use super::registry::faults;
use super::steps::Step;
use super::transition::{Sagas, Transition, WorkEnded, program_cause};
use super::{Dispatch, Requests, WORKS_MAX, WorkRequest, keys};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_delivery::outbox::Entry;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{Command, EffectCommand, Read, SagaRef};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name};
use cloudlysis_manifest::manifest::{ParentEvent, SagaProgram, Trigger};
use cloudlysis_manifest::program::Gas;
use cloudlysis_manifest::program::contract::{
    self, CommandTarget, Reaction, ReadSource, ReadTarget, SagaTarget, Target, Then, WorkItem,
};
use serde_json::Value;

/// The end of a work item, as the program of a saga sees it.
#[derive(Clone, Copy)]
pub(super) struct WorkEnd<'a> {
    /// The position of the work item in its instance.
    pub(super) at: usize,
    pub(super) trigger: &'a Trigger,
    pub(super) event: &'a Value,
}

/// A work item that is being requested.
#[derive(Clone, Copy)]
struct NewWork<'a> {
    name: &'a Name,
    id: &'a CommandId,
    compensates: bool,
}

impl Sagas {
    /// Runs the program for a trigger, if there is one, and stores the new state in the instance.
    fn run(
        &self,
        transition: &Transition<'_>,
        instance: &mut Instance,
        trigger: &Trigger,
        event: &Value,
    ) -> Result<Option<Reaction>, Cause> {
        let Some(program) = transition.definition.on_event.get(trigger) else { return Ok(None) };
        let mut gas = Gas::new(self.config.gas_max);
        let mut reaction = contract::react(program, &instance.state, event, &mut gas)
            .map_err(|error| program_cause(transition, &error))?;
        instance.state = reaction.state.take();
        Ok(Some(reaction))
    }

    /// The error of the program that would handle this end of a work item. `None` if it succeeds, or if no instance
    /// waits for it.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn program_error<I, O>(
        &self,
        now: Now,
        ended: &WorkEnded,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Option<Cause>, Halt> {
        let WorkEnded { tenant, saga: SagaRef { saga, correlation, .. }, work_id, .. } = ended;
        let key = keys::saga(tenant, saga, correlation);
        let Some(mut instance) = Instance::read(cx.txn(), &key)? else {
            return Ok(None);
        };
        let is_awaited = |work: &Work| work.id == *work_id && work.state == WorkState::InFlight;
        if instance.status.is_final() || !instance.works.iter().any(is_awaited) {
            return Ok(None);
        }

        let definition = &*self.definition_of(saga, &instance, cx)?;
        let transition =
            Transition { tenant, saga, correlation, key: &key, definition, cause: "", undoes: None };
        let event = instance.event_of(ended, now.wall);
        Ok(self.run(&transition, &mut instance, &ended.trigger(), &event).err())
    }

    /// Runs a program only for the new state: the compensation may need it. Requests of the program are ignored.
    pub(super) fn update_state(
        &self,
        transition: &Transition<'_>,
        instance: &mut Instance,
        trigger: &Trigger,
        event: &Value,
    ) -> Result<(), Cause> {
        // Injected fault: the state stays as it is.
        if self.config.faults.has(faults::SAGA_IGNORE_WHILE_UNDOING) {
            return Ok(());
        }
        self.run(transition, instance, trigger, event).map(drop)
    }

    /// Runs the program for a trigger and applies its result to the instance.
    pub(super) fn react<I, O>(
        &self,
        now: Now,
        transition: &Transition<'_>,
        instance: &mut Instance,
        trigger: &Trigger,
        event: &Value,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Requests, Cause> {
        if matches!(instance.status, Status::Compensating { .. }) {
            self.update_state(transition, instance, trigger, event)?;
            return Ok(Requests::default());
        }
        let reaction = match trigger {
            Trigger::Parent { event: ParentEvent::Cancelled } => Some(cancellation()),
            Trigger::Parent { event: ParentEvent::Started }
            | Trigger::Event { .. }
            | Trigger::Work { .. }
            | Trigger::Timer { .. }
            | Trigger::Signal { .. }
            | Trigger::Schedule { .. } => self.run(transition, instance, trigger, event)?,
        };
        self.apply(now, transition, instance, reaction, event, cx)
    }

    /// Like [`react`](Self::react), for the end of a work item in a running instance. It also records
    /// whether a failure was handled, because the definition cannot tell that later.
    pub(super) fn react_to_end<I, O>(
        &self,
        now: Now,
        transition: &Transition<'_>,
        instance: &mut Instance,
        end: WorkEnd<'_>,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Requests, Cause> {
        let WorkEnd { at, trigger, event } = end;
        let reaction = self.run(transition, instance, trigger, event)?;

        // A case that does nothing on purpose looks as if no case applied, so it counts as handled.
        let is_handled = match transition.definition.on_event.get(trigger) {
            Some(SagaProgram::Written(program)) => {
                program.has_empty_case() || reaction.as_ref().is_some_and(|reaction| !reaction.is_empty)
            }
            Some(SagaProgram::Native(_)) => true,
            None => false,
        };
        let work = &mut instance.works[at];
        work.unhandled = !is_handled && work.state != WorkState::Done;
        self.apply(now, transition, instance, reaction, event, cx)
    }

    /// Applies what a program decided: its timers, its work items, and whether the instance completes or compensates.
    fn apply<I, O>(
        &self,
        now: Now,
        transition: &Transition<'_>,
        instance: &mut Instance,
        reaction: Option<Reaction>,
        event: &Value,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Requests, Cause> {
        let Some(reaction) = reaction else { return Ok(Requests::default()) };

        let mut timers =
            instance.change_timers(now, transition, &reaction.cancel, reaction.timers, self.config.faults)?;

        // Work that this reaction requests is wanted, even if it also starts the compensation.
        let cancellations = match reaction.then {
            Then::Continue | Then::Complete => Requests::default(),
            Then::Compensate => instance
                .cancellations(now.wall, transition, cx.txn())
                .map_err(|halt| Cause { kind: "decode".into(), detail: halt.to_string() })?,
        };

        // `false`: these work items compensate nothing.
        let mut work = self.request_work(now, transition, instance, reaction.work, false)?;
        let mut next = None;
        instance.result = reaction.result;

        match reaction.then {
            Then::Continue => {}
            Then::Complete => {
                instance.cancel_all_timers(transition, &mut timers);
                instance.status = Status::Completed;
            }
            Then::Compensate => {
                let compensation =
                    self.start_compensation(now, transition, instance, event.clone(), &mut timers, cx);
                work.extend(compensation.work);
                next = compensation.next;
            }
        }

        self.classify_old_timers(transition, instance);
        Ok(Requests { work, timers, next, ..cancellations })
    }

    /// Adds work items to the instance, and turns them into outbox entries and effects.
    /// `compensates` is set if a compensation program requested them.
    pub(super) fn request_work(
        &self,
        now: Now,
        transition: &Transition<'_>,
        instance: &mut Instance,
        items: Vec<WorkItem>,
        compensates: bool,
    ) -> Result<Vec<WorkRequest>, Cause> {
        // Only work in flight counts. Compensation starts when nothing is in flight, so this limit does not block it.
        let in_flight = instance.works.iter().filter(|work| work.state == WorkState::InFlight).count();
        if in_flight + instance.list_items(|_| true) + items.len() > WORKS_MAX {
            let detail = format!("the instance would wait for more than {WORKS_MAX} work items at once");
            return Err(Cause { kind: "too_much_work".into(), detail });
        }

        let mut requests = Vec::with_capacity(items.len());
        for (at, item) in items.into_iter().enumerate() {
            let id = instance.next_id(transition, Step::Work(&item.name), at, self.config.faults);
            instance.note_request(transition, &item);

            let WorkItem { name, target, item } = item;
            let step = NewWork { name: &name, id: &id, compensates };
            let request = self.request_of(now, transition, instance, step, target);
            let child = match &request {
                WorkRequest::Child(start) => {
                    Some(Box::new(Child { saga: start.saga.clone(), id: start.correlation.clone() }))
                }
                WorkRequest::ThroughOutbox(_) | WorkRequest::InCommit(_) | WorkRequest::Doubtful(_) => None,
            };
            let handed_over = !matches!(request, WorkRequest::ThroughOutbox(_));

            // In a rebuild, the stream may have shown the outcome of this command already. Then it need not be sent.
            if !instance.has_late_outcome(&id) {
                requests.push(request);
            }

            instance.works.push(Work {
                id,
                name,
                nth: instance.asked,
                compensates,
                undoes: None,
                state: WorkState::InFlight,
                item,
                child,
                handed_over,
                by_hand: None,
                unhandled: false,
                requested_after: instance.earliest_time_of(now.wall),
            });
            instance.asked += 1;
        }
        Ok(requests)
    }

    /// The message that carries out a work item.
    fn request_of(
        &self,
        now: Now,
        transition: &Transition<'_>,
        instance: &Instance,
        step: NewWork<'_>,
        target: Target,
    ) -> WorkRequest {
        let NewWork { name: work, id, compensates } = step;
        let saga = SagaRef {
            saga: transition.saga.clone(),
            correlation: transition.correlation.clone(),
            work: work.clone(),
        };
        let context = instance.context.caused_by(transition.cause);

        match target {
            Target::Command(target) => {
                let command = command_of(transition, target, id.clone(), context);
                WorkRequest::ThroughOutbox(Entry::command(saga, command))
            }
            Target::Effect { name, payload } => {
                let has_compensation = transition.definition.compensation.contains_key(work);
                let command = EffectCommand {
                    tenant: transition.tenant.clone(),
                    effect: name,
                    command_id: id.clone(),
                    payload,
                    saga: Some(saga.clone()),
                    can_be_undone: !compensates && has_compensation,
                    maybe_called: instance.remade,
                    timestamp: Some(now.wall.rfc3339()),
                    context,
                };
                self.route_effect(instance, saga, command)
            }
            Target::Read(ReadTarget { source, id: read_id }) => {
                let (aggregate, read) = match source {
                    ReadSource::Aggregate(aggregate) => (aggregate, Read::State),
                    ReadSource::View(view) => (view, Read::Row),
                };
                let target =
                    CommandTarget { aggregate, id: read_id, name: read_name(), payload: Value::Null };
                let command =
                    Command { read: Some(read), ..command_of(transition, target, id.clone(), context) };
                WorkRequest::ThroughOutbox(Entry::command(saga, command))
            }
            Target::Saga(SagaTarget { name, id: chosen, payload }) => {
                let own = || EntityId::parse(id.as_str()).expect("the id of a work item is a valid id");
                let child = &Child { saga: name, id: chosen.unwrap_or_else(own) };
                let start =
                    ToChild { work, work_id: id, child, event: ParentEvent::Started, payload: &payload };
                WorkRequest::Child(instance.tell_child(now.wall, transition, &start))
            }
        }
    }

    /// Chooses how an effect of an instance reaches the ledger.
    fn route_effect(&self, instance: &Instance, saga: SagaRef, command: EffectCommand) -> WorkRequest {
        if instance.remade {
            WorkRequest::Doubtful(command)
        } else if self.dispatches_in_commit(instance) {
            WorkRequest::InCommit(command)
        } else {
            WorkRequest::ThroughOutbox(Entry::effect(saga, &command))
        }
    }

    /// Whether an effect may be added to the ledger in this commit: no other work of the instance is on its way through
    /// the outbox.
    fn dispatches_in_commit(&self, instance: &Instance) -> bool {
        let is_in_outbox = |work: &Work| work.state == WorkState::InFlight && !work.handed_over;
        match self.config.dispatch {
            Dispatch::Broker => false,
            Dispatch::Commit => {
                self.config.faults.has(faults::SAGA_DISPATCH_AHEAD)
                    || !instance.works.iter().any(is_in_outbox)
            }
        }
    }
}

/// The reaction of a child whose parent compensates. Its state stays as it is.
const fn cancellation() -> Reaction {
    Reaction {
        state: Value::Null,
        work: Vec::new(),
        timers: Vec::new(),
        cancel: Vec::new(),
        then: Then::Compensate,
        result: None,
        is_empty: false,
    }
}

/// The name of a read where that of a command is expected. An aggregate node of an earlier release refuses it as unknown.
fn read_name() -> Name {
    Name::parse("cloudlysis-read").expect("a name")
}

/// The command of a work item for an aggregate.
fn command_of(
    transition: &Transition<'_>,
    target: CommandTarget,
    command_id: CommandId,
    context: Context,
) -> Command {
    let CommandTarget { aggregate, id, name, payload } = target;
    Command {
        tenant: transition.tenant.clone(),
        aggregate,
        id,
        name,
        payload,
        command_id,
        context,
        record_refusal: true,
        precondition: None,
        caller: Some(format!("saga:{}", transition.saga)),
        read: None,
    }
}
