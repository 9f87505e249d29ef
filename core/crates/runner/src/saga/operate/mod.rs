//! Operator commands for one saga instance: pause, resume, cancel, kill, migrate and retry.
//!
//! Every command can be repeated safely. If the instance already is in the wanted state, nothing changes, and the
//! answer says so.

pub(crate) mod dropped;
pub(crate) mod migrate;
pub(crate) mod replay;
pub(crate) mod restart;
mod retry;

use super::history::Received;
use super::inbox::held::Paused;
use super::instance::{ForcedEnd, Instance, Intervention, Status};
use super::message::{Incoming, WorkEnded, event};
use super::receive::Sagas;
use super::recovery::Age;
use super::recovery::holds::Decision;
use super::registry::{faults, marks};
use super::store::PriorState;
use super::transition::Transition;
use super::{Requests, keys};
use crate::saga::recovery::holds;
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::marks::MarkCounts;
use cloudlysis_machine::operator::{Reason, Refusal};
use cloudlysis_machine::store::{ReadTxn, WriteBatch};
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::SagaRef;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use serde_json::{Value, json};

/// The cause of a compensation that an operator started. An instance has at most one.
const BY_OPERATOR: &str = "operator/cancel";

/// The command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verb {
    /// React to nothing, and hold all messages.
    Pause { reason: Reason },
    /// Apply the held messages, oldest first, and continue.
    Resume,
    /// Compensate, as if its own program had decided so.
    Cancel { reason: Reason },
    /// Finish without compensation.
    Kill { reason: Reason },
    /// Use the current definition instead of the one with which the instance started.
    Migrate { reason: Reason },
    /// If it is stuck: migrate, and react again to the failure that it did not handle.
    Retry { reason: Reason },
}

impl Verb {
    /// The name on the command line and in logs.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Pause { .. } => "pause",
            Self::Resume => "resume",
            Self::Cancel { .. } => "cancel",
            Self::Kill { .. } => "kill",
            Self::Migrate { .. } => "migrate",
            Self::Retry { .. } => "retry",
        }
    }

    /// The operator's reason, for commands that need one.
    #[must_use]
    pub const fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Pause { reason }
            | Self::Cancel { reason }
            | Self::Kill { reason }
            | Self::Migrate { reason }
            | Self::Retry { reason } => Some(reason),
            Self::Resume => None,
        }
    }
}

/// A command of an operator for one instance.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    pub tenant: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    pub verb: Verb,
}

/// The state of an instance after a command.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct InstanceAfterCommand {
    pub status: &'static str,
    pub paused: bool,
    /// Whether the command changed anything. `false` if the instance already was in the wanted state.
    pub changed: bool,
    /// The number of held messages that are applied now.
    pub released: usize,
    /// The names of the work items and timers that a restart requests first.
    pub asks: Vec<Name>,
}

/// The result of a command.
#[derive(Clone, PartialEq, Debug)]
pub enum CommandResult {
    /// The command was carried out, now or earlier.
    Done {
        /// The new state of the instance.
        operated: InstanceAfterCommand,
        /// What the rest of the partition must do in the same commit.
        asked: Box<Requests>,
        /// Held messages that must be applied to the instance now, in this order.
        released: Vec<Incoming>,
    },
    /// The command was refused.
    Refused(Refusal),
}

/// What a command changed.
#[derive(Default)]
struct Change {
    changed: bool,
    requests: Requests,
    released: Vec<Incoming>,
    /// The ends of held commands that are not sent.
    dropped: Vec<Incoming>,
}

impl Change {
    /// Adds what the command means for the work that a recovery has held back. That work is older than all other.
    fn with(mut self, Decision { is_made, sent, refused, .. }: Decision) -> Self {
        self.changed |= is_made;
        self.requests.work.splice(0..0, sent);
        self.dropped = refused;
        self
    }

    fn into_result(self, status: &'static str, paused: bool) -> CommandResult {
        let Self { changed, requests, mut released, dropped } = self;
        let operated =
            InstanceAfterCommand { status, paused, changed, released: released.len(), asks: Vec::new() };
        released.extend(dropped);
        CommandResult::Done { operated, asked: Box::new(requests), released }
    }
}

/// A change, or why the command is refused.
type Changed = Result<Change, Refusal>;

impl Sagas {
    /// Carries out the command of an operator.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn operate<I, O>(
        &mut self,
        now: Now,
        operation: &Operation,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<CommandResult, Halt> {
        self.carry_out(now, operation, false, cx)
    }

    /// What [`operate`](Self::operate) would answer. It changes nothing.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn preview(
        &mut self,
        now: Now,
        operation: &Operation,
        txn: &dyn ReadTxn,
    ) -> Result<Result<InstanceAfterCommand, Refusal>, Halt> {
        // All that the command stages is dropped.
        let mut writes = WriteBatch::default();
        let mut marks = MarkCounts::default();
        let mut follow_ups = Vec::<()>::new();
        let mut outputs = Vec::<()>::new();
        let mut cx = Cx::new(txn, &mut writes, &mut marks, &mut follow_ups, &mut outputs);

        Ok(match self.carry_out(now, operation, true, &mut cx)? {
            CommandResult::Done { operated, .. } => Ok(operated),
            CommandResult::Refused(refusal) => Err(refusal),
        })
    }

    /// The error of the program that would handle this end of a work item. `None` if it succeeds, or if no instance
    /// waits for it.
    pub(crate) fn program_error(
        &self,
        now: Now,
        ended: &WorkEnded,
        txn: &dyn ReadTxn,
    ) -> Result<Option<Cause>, Halt> {
        let WorkEnded { tenant, saga: SagaRef { saga, correlation, .. }, work_id, .. } = ended;
        let key = keys::saga(tenant, saga, correlation);
        let is_waiting = |instance: &Instance| {
            !instance.status.is_final() && instance.in_flight().any(|work| work.id == *work_id)
        };
        let Some(mut instance) = Instance::read(txn, &key)?.filter(is_waiting) else { return Ok(None) };
        let Some(definition) = self.definitions.get(&instance) else { return Ok(None) };

        let transition = Transition::new(
            (tenant, saga, correlation),
            &key,
            definition,
            "",
            (now, Age::New),
            self.settings,
        );
        let event = instance.event_of(ended, now.wall);
        Ok(transition.run(&mut instance, &ended.trigger(), &event).err())
    }

    /// In a dry run, the changed instance is not written, so the cache does not get it either.
    fn carry_out<I, O>(
        &mut self,
        now: Now,
        operation: &Operation,
        dry_run: bool,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<CommandResult, Halt> {
        let Operation { tenant, saga, correlation, verb } = operation;
        let what = || format!("instance `{correlation}` of saga `{saga}`");
        let key = keys::saga(tenant, saga, correlation);
        let Some(mut instance) = self.instances.load(&key, cx.txn())? else {
            return Ok(CommandResult::Refused(Refusal::NotFound { what: what() }));
        };

        let held = holds::decide(verb, &key, &mut instance, cx)?;
        if instance.status.is_final() || held.is_for_earlier_run {
            if !held.is_made && !is_repeated(verb, &instance) {
                return Ok(CommandResult::Refused(Refusal::Finished { what: what() }));
            }
            return Ok(Change::default()
                .with(held)
                .into_result(instance.status.as_str(), instance.paused.is_some()));
        }

        let definition = self.definitions.of(saga, &instance, cx)?;
        let time = (now, Age::Decided);
        let transition =
            Transition::new((tenant, saga, correlation), &key, &definition, BY_OPERATOR, time, self.settings);
        let change = match verb {
            Verb::Pause { reason } => Ok(pause(now, reason, &mut instance)),
            Verb::Resume => Ok(transition.resume(&mut instance, cx)?),
            Verb::Cancel { reason } => Ok(transition.cancel(reason, &mut instance, cx)?),
            Verb::Kill { reason } => Ok(transition.kill(reason, &mut instance, cx)?),
            Verb::Migrate { .. } => self.definitions.migrate(&transition, &mut instance, cx)?,
            Verb::Retry { .. } => transition.retry(&self.definitions, &mut instance, cx)?,
        };
        let mut change = match change {
            Ok(change) => change.with(held),
            Err(refusal) => return Ok(CommandResult::Refused(refusal)),
        };

        let status = instance.status.as_str();
        let paused = instance.paused.is_some();
        if change.changed && !dry_run {
            instance.record(&transition, Received::operator(verb), cx);
            change.requests =
                self.write(now, &transition, PriorState::Running, instance, change.requests, cx)?;
        }
        Ok(change.into_result(status, paused))
    }
}

impl Transition<'_> {
    /// Ends the pause, if there is one. The held messages are returned, not applied.
    fn resume<I, O>(&self, instance: &mut Instance, cx: &mut Cx<'_, I, O>) -> Result<Change, Halt> {
        let changed = instance.paused.is_some();
        let released = instance.end_pause(self.subject(), self.settings.faults, cx)?;
        Ok(Change { changed, released, ..Change::default() })
    }

    /// Starts the compensation. A paused instance resumes, and its held messages are applied afterwards.
    fn cancel<I, O>(
        &self,
        reason: &Reason,
        instance: &mut Instance,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Change, Halt> {
        // It already compensates, so only its pause is left to end.
        if matches!(instance.status, Status::Compensating { .. }) {
            return self.resume(instance, cx);
        }

        let further = [("reason", json!(reason.as_str()))];
        let timestamp = self.now.wall.rfc3339();
        let event = event(self.tenant, "operator", "cancelled", Some(&timestamp), &Value::Null, further);
        let mut timers = Vec::new();
        let Requests { unwanted, to_relatives, .. } = instance.cancellations(self, cx.txn())?;
        let compensation = self.start_compensation(instance, event, &mut timers, cx);
        cx.mark(marks::SAGA_CANCELLED);
        intervene(self.now, ForcedEnd::Cancelled, reason, instance);

        let Change { released, .. } = self.resume(instance, cx)?;
        let requests = Requests { unwanted, to_relatives, timers, ..Requests::from(compensation) };
        Ok(Change { changed: true, requests, released, dropped: Vec::new() })
    }

    /// Finishes the instance without compensation. Its work items in flight are still carried out, but it ignores their
    /// results.
    fn kill<I, O>(
        &self,
        reason: &Reason,
        instance: &mut Instance,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Change, Halt> {
        cx.mark(marks::SAGA_KILLED);

        let released = instance.end_pause_for_good(self, cx)?;

        let mut timers = Vec::new();
        // Injected fault: the timers are not cancelled.
        if !self.settings.faults.has(faults::SAGA_KILL_LEAVES_TIMERS) {
            instance.cancel_all_timers(self, &mut timers);
        }

        instance.status = Status::Killed;
        intervene(self.now, ForcedEnd::Killed, reason, instance);
        let requests = Requests { timers, ..Requests::default() };
        Ok(Change { changed: true, requests, released, dropped: Vec::new() })
    }
}

/// Whether the same command already finished the instance: then it is repeated.
fn is_repeated(verb: &Verb, instance: &Instance) -> bool {
    match (verb, instance.intervention.as_ref().map(|intervention| intervention.verb)) {
        (Verb::Cancel { .. }, Some(ForcedEnd::Cancelled)) | (Verb::Kill { .. }, Some(ForcedEnd::Killed)) => {
            true
        }
        (
            Verb::Pause { .. }
            | Verb::Resume
            | Verb::Cancel { .. }
            | Verb::Kill { .. }
            | Verb::Migrate { .. }
            | Verb::Retry { .. },
            _,
        ) => false,
    }
}

fn pause(now: Now, reason: &Reason, instance: &mut Instance) -> Change {
    let changed = instance.paused.is_none();
    if changed {
        let reason = reason.as_str().to_owned();
        instance.paused = Some(Paused { since: now.wall, reason, messages: 0, bytes: 0 });
    }
    Change { changed, ..Change::default() }
}

/// Records in the instance that an operator ended it, and why.
fn intervene(now: Now, verb: ForcedEnd, reason: &Reason, instance: &mut Instance) {
    instance.intervention = Some(Intervention { verb, at: now.wall, reason: reason.as_str().to_owned() });
}
