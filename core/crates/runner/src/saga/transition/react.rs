//! Reactions: a program handles a message, changes the state of its instance, and requests work items and timers.
//!
//! While an instance compensates, these programs only change its state. Work is then requested by the compensation
//! programs.

use super::child::ToChild;
use super::requests::{Requests, WorkRequest};
use super::{NotApplied, Transition};
use crate::saga::correlate::refuse;
use crate::saga::history::RequestedWork;
use crate::saga::instance::ids::Step;
use crate::saga::registry::{faults, marks};
use crate::saga::{
    Child, Dispatch, Incoming, Instance, Parent, RowsProgress, Status, WORKS_MAX, Work, WorkEnded, WorkState,
};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_delivery::outbox::{Entry, WorkRef};
use cloudlysis_machine::StoreCx;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::AGGREGATE_ERASED;
use cloudlysis_machine::wire::envelope::{Command, EffectCommand, Read, SagaRef};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_manifest::manifest::{ParentEvent, PastVersion, ProgramName, SagaProgram, Trigger};
use cloudlysis_manifest::program::contract::{
    self, CommandTarget, Reaction, ReadSource, ReadTarget, SagaTarget, Target, Then, WorkItem,
};
use cloudlysis_manifest::program::{Gas, quote};
use serde_json::Value;

/// The end of a work item, as the program of a saga sees it.
#[derive(Clone, Copy)]
pub(crate) struct WorkEnd<'a> {
    /// The position of the work item in its instance.
    pub(crate) at: usize,
    pub(crate) trigger: &'a Trigger,
    pub(crate) event: &'a Value,
}

/// A work item that is being requested.
#[derive(Clone, Copy)]
struct NewWork<'a> {
    name: &'a Name,
    id: &'a CommandId,
    compensates: bool,
}

/// The message that carries out a work item, and what the instance keeps about it.
struct Started {
    request: WorkRequest,
    child: Option<Box<Child>>,
    rows: Option<Box<RowsProgress>>,
}

impl Transition<'_> {
    /// Refuses a program that a deployment up to the version of the message has made wrong.
    pub(super) fn check_fit(&self, program: impl FnOnce() -> ProgramName) -> Result<(), Cause> {
        // Injected fault: a rebuilt instance is checked as if no deployment had followed its start.
        let is_unchecked = self.settings.faults.has(faults::REBUILD_IGNORES_DEPLOYMENTS);
        let version =
            if is_unchecked { Some(PastVersion { number: 0, is_own: false }) } else { self.app_version };
        refuse(self.definition.why_unfit(version, program))
    }

    /// Runs the program for a trigger, if there is one, and stores the new state in the instance.
    pub(crate) fn run(
        &self,
        instance: &mut Instance,
        trigger: &Trigger,
        event: &Value,
    ) -> Result<Option<Reaction>, Cause> {
        let Some(program) = self.definition.on_event.get(trigger) else { return Ok(None) };
        if !self.settings.faults.has(faults::UNFIT_PROGRAM_RUNS) {
            self.check_fit(|| ProgramName::Reaction(trigger.clone()))?;
        }
        refuse(self.definition.why_result_is_outdated(trigger, &event["payload"]))?;

        let mut gas = Gas::new(self.settings.gas_max);
        let mut reaction = contract::react(program, &instance.state, event, &mut gas)
            .map_err(|error| self.program_cause(&error))?;
        instance.state = reaction.state.take();
        Ok(Some(reaction))
    }

    /// Runs a program only for the new state: the compensation may need it. Requests of the program are ignored.
    pub(crate) fn update_state(
        &self,
        instance: &mut Instance,
        trigger: &Trigger,
        event: &Value,
    ) -> Result<(), Cause> {
        // Injected fault: the state stays as it is.
        if self.settings.faults.has(faults::SAGA_IGNORE_WHILE_UNDOING) {
            return Ok(());
        }
        self.run(instance, trigger, event).map(drop)
    }

    /// Runs the program for a trigger and applies its result to the instance.
    pub(crate) fn react(
        &self,
        instance: &mut Instance,
        trigger: &Trigger,
        event: &Value,
        cx: &mut StoreCx<'_>,
    ) -> Result<Requests, NotApplied> {
        if matches!(instance.status, Status::Compensating { .. }) {
            self.update_state(instance, trigger, event)?;
            return Ok(Requests::default());
        }
        let is_cancelled = *trigger == Trigger::PARENT_CANCELLED;
        let reaction = if is_cancelled { Some(cancellation()) } else { self.run(instance, trigger, event)? };
        self.apply(instance, reaction, event, cx)
    }

    /// Like [`react`](Self::react), for the end of a work item in a running instance. It also records
    /// whether a failure was handled, because the definition cannot tell that later.
    pub(crate) fn react_to_end(
        &self,
        instance: &mut Instance,
        end: WorkEnd<'_>,
        cx: &mut StoreCx<'_>,
    ) -> Result<Requests, NotApplied> {
        let WorkEnd { at, trigger, event } = end;
        let reaction = self.run(instance, trigger, event)?;

        let is_handled = match self.definition.on_event.get(trigger).zip(reaction.as_ref()) {
            Some((program @ SagaProgram::Written(_), reaction)) => {
                has_case(program, reaction, &instance.state, event, self.settings.gas_max)
            }
            Some((SagaProgram::Native(_), _)) => true,
            None => false,
        };
        let work = &mut instance.works[at];
        work.unhandled = !is_handled && work.state != WorkState::Done;
        self.apply(instance, reaction, event, cx)
    }

    /// What an open instance requests after one of its work items has ended. The error says why the message becomes a
    /// dead letter.
    pub(crate) fn decide_after_end(
        &self,
        instance: &mut Instance,
        ended: &WorkEnded,
        end: WorkEnd<'_>,
        cx: &mut StoreCx<'_>,
    ) -> Result<Requests, NotApplied> {
        let WorkEnd { at, trigger, event } = end;
        let Work { compensates, .. } = instance.works[at];
        let is_done = ended.outcome.is_done();
        let is_dropped = ended.is_dropped();

        if is_dropped {
            cx.mark(if compensates { marks::SAGA_DONE_BY_HAND } else { marks::SAGA_END_DROPPED });
            if is_done {
                // The compensation may need this data. If the program cannot read it, the state stays as it is.
                let _ = self.update_state(instance, trigger, event);
            }
        }

        match instance.status {
            Status::Completed | Status::Compensated | Status::Killed => Ok(Requests::default()),
            Status::Compensating { .. } if is_dropped => Ok(self.continue_compensation(instance, cx)),
            // A refused compensation becomes a dead letter. It is requested again when an operator replays that.
            Status::Compensating { .. } if compensates && !is_done => match ended.by_operator {
                Some(_) => Ok(self.retry_refused(instance, at, cx)?),
                None => Err(refusal_error(self, ended).into()),
            },
            Status::Compensating { .. } => {
                self.update_state(instance, trigger, event)?;
                Ok(self.continue_compensation(instance, cx))
            }
            Status::Running if is_dropped => Ok(Requests::default()),
            Status::Running => self.react_to_end(instance, end, cx),
        }
    }

    /// Applies what a program decided: its timers, its work items, and whether the instance completes or compensates.
    fn apply(
        &self,
        instance: &mut Instance,
        reaction: Option<Reaction>,
        event: &Value,
        cx: &mut StoreCx<'_>,
    ) -> Result<Requests, NotApplied> {
        let Some(reaction) = reaction else { return Ok(Requests::default()) };

        check_rows_can_finish(instance, &reaction)?;

        let mut timers = instance.change_timers(self, &reaction.cancel, reaction.timers)?;

        // Work that this reaction requests is wanted, even if it also starts the compensation.
        let cancellations = match reaction.then {
            Then::Continue | Then::Complete => Requests::default(),
            Then::Compensate => instance.cancellations(self, cx.txn())?,
        };

        // `false`: these work items compensate nothing.
        let mut work = self.request_work(instance, reaction.work, false)?;
        let mut next = None;
        instance.result = reaction.result;

        match reaction.then {
            Then::Continue => {}
            Then::Complete => {
                instance.cancel_all_timers(self, &mut timers);
                instance.status = Status::Completed;
            }
            Then::Compensate => {
                let compensation = self.start_compensation(instance, event.clone(), &mut timers, cx);
                work.extend(compensation.work);
                next = compensation.next;
            }
        }

        Ok(Requests { work, timers, next, ..cancellations })
    }

    /// Adds work items to the instance, and turns them into outbox entries and effects.
    /// `compensates` is set if a compensation program requested them.
    pub(crate) fn request_work(
        &self,
        instance: &mut Instance,
        items: Vec<WorkItem>,
        compensates: bool,
    ) -> Result<Vec<WorkRequest>, Cause> {
        // Only work in flight counts. Compensation starts when nothing is in flight, so this limit does not block it.
        let in_flight = instance.in_flight().count();
        if in_flight + instance.list_items(|_| true) + items.len() > WORKS_MAX {
            let detail = format!("the instance would wait for more than {WORKS_MAX} work items at once");
            return Err(Cause { kind: "too_much_work".into(), detail });
        }

        let mut requests = Vec::with_capacity(items.len());
        for (at, item) in items.into_iter().enumerate() {
            let id = self.next_id(instance, Step::Work(&item.name), at);
            let undone = self.undoes.and_then(|id| instance.works.iter().find(|work| work.id == *id));
            instance
                .unrecorded
                .push(RequestedWork { work: item.clone(), undoes: undone.map(|work| work.name.clone()) });

            if let Target::Command(command) = &item.target {
                instance.sources.add((command.aggregate.clone(), command.id.clone()));
            }

            let WorkItem { name, target, item } = item;
            let step = NewWork { name: &name, id: &id, compensates };
            let Started { request, child, rows } = self.request_of(instance, step, target)?;
            let handed_over = !matches!(request, WorkRequest::ThroughOutbox(_) | WorkRequest::Held(_));
            requests.push(request);

            instance.works.push(Work {
                id,
                name,
                nth: instance.requested,
                compensates,
                undoes: None,
                state: WorkState::InFlight,
                item,
                child,
                rows,
                handed_over,
                by_hand: None,
                unhandled: false,
                requested_after: instance.earliest_time_of(self.now.wall),
            });
            instance.requested += 1;
        }
        Ok(requests)
    }

    fn request_of(&self, instance: &Instance, step: NewWork<'_>, target: Target) -> Result<Started, Cause> {
        let NewWork { name: work, id, compensates } = step;
        let saga = self.step(work);
        let context = instance.context.caused_by(self.cause);

        let command = |target, context| {
            command_of(self.tenant, format!("saga:{}", self.saga), target, id.clone(), context)
        };

        let request = match target {
            Target::Command(target) => {
                WorkRequest::of_entry(Entry::command(saga, command(target, context)), instance.is_held)
            }
            Target::Effect { name, payload } => {
                let has_compensation = self.definition.compensation.contains_key(work);
                let command = EffectCommand {
                    tenant: self.tenant.clone(),
                    pin: self.definition.pin.of_effect(&name),
                    effect: name,
                    command_id: id.clone(),
                    payload,
                    saga: Some(saga.clone()),
                    can_be_undone: !compensates && has_compensation,
                    maybe_called: instance.rebuild.is_some(),
                    follows_read: instance.may_diverge(),
                    timestamp: Some(self.now.wall.rfc3339()),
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
                let command = Command { read: Some(read), ..command(target, context) };
                WorkRequest::of_entry(Entry::command(saga, command), instance.is_held)
            }
            Target::Saga(SagaTarget { name, id: chosen, payload }) => {
                let own = || EntityId::parse(id.as_str()).expect("the id of a work item is a valid id");
                let child = &Child { saga: name, id: chosen.unwrap_or_else(own) };
                let start =
                    ToChild { work, work_id: id, child, event: ParentEvent::Started, payload: &payload };
                return Ok(self.start_child(instance, &start));
            }
            Target::ForRows(target) => {
                let work = WorkRef { tenant: self.tenant.clone(), saga, work_id: id.clone() };
                let (request, rows) = self.begin_rows(instance, &work, target)?;
                return Ok(Started { request, child: None, rows: Some(Box::new(rows)) });
            }
        };
        Ok(Started { request, child: None, rows: None })
    }

    /// Starts a child. If the instance still waits for that child, the step fails, however fast the child is (INV-SAGA-22).
    fn start_child(&self, instance: &Instance, start: &ToChild<'_>) -> Started {
        let message = instance.tell_child(self, start);
        let is_taken = instance.in_flight().any(|work| work.child.as_deref() == Some(start.child));

        let message = match Parent::of(&message) {
            // Injected fault: the second start replaces the child, if that has finished meanwhile.
            Some(parent) if is_taken && !self.settings.faults.has(faults::SAGA_STARTS_CHILD_TWICE) => {
                Incoming::WorkEnded(Box::new(parent.instance_exists(self.tenant)))
            }
            Some(_) | None => Incoming::Happened(Box::new(message)),
        };
        Started {
            request: WorkRequest::ToRelative(message),
            child: Some(Box::new(start.child.clone())),
            rows: None,
        }
    }

    /// Chooses how an effect of an instance reaches the ledger.
    fn route_effect(&self, instance: &Instance, saga: SagaRef, command: EffectCommand) -> WorkRequest {
        let is_held = instance.is_held;
        match self.settings.dispatch {
            _ if command.maybe_called => WorkRequest::MaybeCalled { command, is_held },
            Dispatch::Broker => WorkRequest::of_entry(Entry::effect(saga, &command), is_held),
            Dispatch::Commit if is_held || self.may_have_work_in_outbox(instance) => {
                WorkRequest::of_entry(Entry::local_effect(saga, &command), is_held)
            }
            Dispatch::Commit => WorkRequest::InCommit(command),
        }
    }

    fn may_have_work_in_outbox(&self, instance: &Instance) -> bool {
        let is_in_outbox = |work: &Work| work.state == WorkState::InFlight && !work.handed_over;
        // The row does not have the work of an earlier run, or from before a restart.
        let has_earlier_work = instance.earlier_runs() > 0 || instance.restarts > 0;

        // Injected fault: an effect does not wait for earlier work.
        (has_earlier_work || instance.works.iter().any(is_in_outbox))
            && !self.settings.faults.has(faults::SAGA_DISPATCH_AHEAD)
    }
}

/// Whether a case of a program has given this reaction. A case that does nothing counts too.
pub(crate) fn has_case(
    program: &SagaProgram,
    reaction: &Reaction,
    state: &Value,
    event: &Value,
    gas_max: u64,
) -> bool {
    let inputs = [("state", state), ("event", event)];
    !reaction.is_empty
        || matches!(program, SagaProgram::Written(cases) if cases.case_for(&inputs, &mut Gas::new(gas_max)).is_some())
}

/// Only a running instance reads rows. A compensation stops earlier work on purpose, but a completion would hide that.
fn check_rows_can_finish(instance: &Instance, reaction: &Reaction) -> Result<(), Cause> {
    let new =
        reaction.work.iter().find(|item| matches!(item.target, Target::ForRows(_))).map(|item| &item.name);
    let unfinished = match reaction.then {
        Then::Continue => None,
        Then::Compensate => new,
        Then::Complete => {
            new.or_else(|| instance.in_flight().find(|work| work.rows.is_some()).map(|work| &work.name))
        }
    };

    let Some(name) = unfinished else { return Ok(()) };
    let detail =
        format!("the instance would end before `{name}` has sent its commands: wait for `{name}.finished`");
    Err(Cause { kind: "program_output".into(), detail })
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
pub(crate) fn read_name() -> Name {
    Name::parse("cloudlysis-read").expect("a name")
}

/// The command of a work item or an occurrence for an aggregate.
pub(crate) fn command_of(
    tenant: &TenantId,
    caller: String,
    target: CommandTarget,
    command_id: CommandId,
    context: Context,
) -> Command {
    let CommandTarget { aggregate, id, name, payload } = target;
    Command {
        tenant: tenant.clone(),
        aggregate,
        id,
        name,
        payload,
        command_id,
        context,
        record_refusal: true,
        precondition: None,
        caller: Some(caller),
        read: None,
    }
}

/// The error when a service or aggregate refuses a compensation: an operator has to decide.
fn refusal_error(transition: &Transition<'_>, ended: &WorkEnded) -> Cause {
    let name = &ended.saga.work;
    let is_erased = ended.payload["code"] == AGGREGATE_ERASED;
    let payload = quote(&ended.payload, transition.definition.names.hides_values && !is_erased);
    let doubt = if ended.in_doubt { ", but may have been carried out" } else { "" };
    Cause { kind: "compensation_refused".into(), detail: format!("`{name}` was refused{doubt}: {payload}") }
}
