//! Operator commands for one saga instance: pause, resume, cancel, kill, migrate and retry.
//!
//! Every command can be repeated safely. If the instance already is in the wanted state, nothing changes, and the
//! response says so. A command is refused if it would mean two decisions ([`Verb::first_decision`]), because its repetition would
//! make the second one.

pub mod compare;
mod meanings;
pub(crate) mod migrate;
mod past_migrations;
pub(crate) mod replay;
pub(crate) mod restart;
mod retry;

use super::history::Received;
use super::holds::{self, Decision, Verdict};
use super::inbox;
use super::instance::{ForcedEnd, Instance, Intervention, Paused, Status};
use super::keys;
use super::message::{Incoming, WorkEnded, event};
use super::receive::Sagas;
use super::registry::{faults, marks};
use super::store::PriorState;
use super::transition::Transition;
use super::transition::requests::{Requests, WorkRequest};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::operator::{Operated, Reason, Refusal, conflict};
use cloudlysis_machine::wire::envelope::SagaRef;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{MarkCounts, Now, ReadTxn, Result, StoreCx, WriteBatch};
use serde_json::{Value, json};

/// The cause of a compensation that an operator started. An instance has at most one.
const BY_OPERATOR: &str = "operator/cancel";

/// The command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verb {
    /// React to nothing. Messages wait in the inbox.
    Pause { reason: Reason },
    /// End the pause. Or, after a rebuild, send the held work and continue.
    Resume,
    /// End the pause, and send no held work.
    EndPause,
    /// Drop the held work of earlier runs, and leave the current run alone.
    KillEarlierRuns { reason: Reason },
    /// Compensate, as if its own program had decided so.
    Cancel { reason: Reason },
    /// Finish without compensation.
    Kill { reason: Reason },
    /// Use the current definition instead of the one with which the instance started.
    /// `force` skips the checks of what its values mean.
    Migrate { reason: Reason, force: bool },
    /// In a rebuild: repeat the automatic migrations of the versions up to this one, or of all. Only the runner requests it.
    RepeatMigrations { until: Option<u32> },
    /// If it is stuck: migrate, and react again to the failure that it did not handle.
    Retry { reason: Reason },
}

impl Verb {
    /// The name on the command line and in logs.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Pause { .. } => "pause",
            Self::Resume | Self::EndPause => "resume",
            Self::Cancel { .. } => "cancel",
            Self::Kill { .. } | Self::KillEarlierRuns { .. } => "kill",
            Self::Migrate { .. } | Self::RepeatMigrations { .. } => "migrate",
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
            | Self::KillEarlierRuns { reason }
            | Self::Migrate { reason, .. }
            | Self::Retry { reason } => Some(reason),
            Self::Resume | Self::EndPause | Self::RepeatMigrations { .. } => None,
        }
    }

    /// What the command does with held work.
    fn verdict(&self) -> Option<Verdict<'_>> {
        match self {
            Self::Resume => Some(Verdict::Resume),
            Self::Cancel { reason } => Some(Verdict::Cancel(reason.as_str())),
            Self::Kill { reason } => Some(Verdict::Kill(reason.as_str())),
            Self::KillEarlierRuns { reason } => Some(Verdict::KillEarlierRuns(reason.as_str())),
            Self::Pause { .. }
            | Self::EndPause
            | Self::Migrate { .. }
            | Self::RepeatMigrations { .. }
            | Self::Retry { .. } => None,
        }
    }

    /// The narrower command that must come first, if this one would mean two decisions for the instance with this key.
    pub fn first_decision(&self, key: &[u8], instance: &Instance, txn: &dyn ReadTxn) -> Result<Option<Self>> {
        Ok(match self {
            Self::Resume => holds::is_paused_and_held(key, instance, txn)?.then_some(Self::EndPause),
            Self::Cancel { reason } | Self::Kill { reason } => holds::has_earlier_run(key, instance, txn)?
                .then(|| Self::KillEarlierRuns { reason: reason.clone() }),
            Self::Pause { .. }
            | Self::EndPause
            | Self::KillEarlierRuns { .. }
            | Self::Migrate { .. }
            | Self::RepeatMigrations { .. }
            | Self::Retry { .. } => None,
        })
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
    /// The number of messages that have waited for the end of its pause.
    pub released: usize,
    /// The names of the work items and timers that a restart requests first.
    pub asks: Vec<Name>,
    /// The outcomes, events and signals that a restart from a step keeps.
    pub keeps: Vec<String>,
    /// What a restart may do twice, or leaves out.
    pub leftovers: Vec<restart::Leftover>,
}

/// What a command has done, now or earlier.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct CommandResult {
    /// The new state of the instance.
    pub operated: InstanceAfterCommand,
    /// What the rest of the partition must do in the same commit.
    pub asked: Requests,
    /// The ends of held work that is dropped. The instance must receive them now.
    pub dropped: Vec<Incoming>,
}

impl CommandResult {
    fn new(changed: bool) -> Self {
        Self {
            operated: InstanceAfterCommand { changed, ..InstanceAfterCommand::default() },
            ..Self::default()
        }
    }

    /// Adds the state of the instance, and what becomes of the work that a recovery has held. That work is older than all other.
    fn with(mut self, instance: &Instance, Decision { is_made, sent, dropped, .. }: Decision) -> Self {
        self.operated.status = instance.status.as_str();
        self.operated.paused = instance.paused.is_some();
        self.operated.changed |= is_made;

        self.asked.work.splice(0..0, sent.into_iter().map(WorkRequest::ThroughOutbox));
        self.dropped = dropped;
        self
    }
}

impl Sagas {
    /// Carries out the command of an operator.
    pub fn operate(
        &mut self,
        now: Now,
        operation: &Operation,
        cx: &mut StoreCx<'_>,
    ) -> Operated<CommandResult> {
        self.carry_out(now, operation, false, cx)
    }

    /// What [`operate`](Self::operate) would respond. All that it stages is dropped.
    pub fn preview(&mut self, now: Now, operation: &Operation, txn: &dyn ReadTxn) -> Operated<CommandResult> {
        let mut writes = WriteBatch::default();
        self.carry_out(now, operation, true, &mut StoreCx::new(txn, &mut writes, &mut MarkCounts::default()))
    }

    /// The error of the program that would handle this end of a work item. `None` if it succeeds, or if no instance
    /// waits for it.
    pub(crate) fn program_error(
        &self,
        now: Now,
        ended: &WorkEnded,
        txn: &dyn ReadTxn,
    ) -> Result<Option<Cause>> {
        let WorkEnded { tenant, saga: SagaRef { saga, correlation, .. }, work_id, .. } = ended;
        let key = keys::saga(tenant, saga, correlation);
        let is_waiting = |instance: &Instance| {
            !instance.status.is_final() && instance.in_flight().any(|work| work.id == *work_id)
        };
        let Some(mut instance) = Instance::read(txn, &key)?.filter(is_waiting) else { return Ok(None) };
        let Some(definition) = self.definitions.get(&instance) else { return Ok(None) };

        let transition =
            Transition::new((tenant, saga, correlation), &key, definition, "", now, self.settings);
        let event = instance.event_of(ended, now.wall);
        Ok(transition.run(&mut instance, &ended.trigger(), &event).err())
    }

    /// In a dry run, the changed instance is not written, so the cache does not get it either.
    fn carry_out(
        &mut self,
        now: Now,
        operation: &Operation,
        dry_run: bool,
        cx: &mut StoreCx<'_>,
    ) -> Operated<CommandResult> {
        let Operation { tenant, saga, correlation, verb } = operation;
        let what = || format!("instance `{correlation}` of saga `{saga}`");
        let key = keys::saga(tenant, saga, correlation);
        let mut instance =
            self.instances.load(&key, cx.txn())?.ok_or_else(|| Refusal::NotFound { what: what() })?;

        if let Some(first) = verb.first_decision(&key, &instance, cx.txn())? {
            let advice = if first == Verb::EndPause {
                "is paused, and a recovery holds it; first end its pause with `saga resume --keep-hold`"
            } else {
                "has held work of an earlier run; first drop that with `saga kill --earlier-runs`"
            };
            return conflict(format!("{} {advice}", what()));
        }

        let verdict = verb.verdict();
        let held = verdict.map(|verdict| holds::decide(verdict, &key, &mut instance, cx)).transpose()?;
        let held = held.unwrap_or_default();
        if instance.status.is_final() {
            if !held.is_made && !is_repeated(verb, &instance) {
                return Err(Refusal::Finished { what: what() }.into());
            }
            return Ok(CommandResult::new(false).with(&instance, held));
        }

        let definition = self.definitions.of(saga, &instance, cx)?;
        let transition =
            Transition::new((tenant, saga, correlation), &key, &definition, BY_OPERATOR, now, self.settings);
        let result = match verb {
            Verb::Pause { reason } => pause(now, reason, &mut instance),
            Verb::Resume | Verb::EndPause => transition.resume(&mut instance, cx)?,
            Verb::KillEarlierRuns { .. } => return Ok(CommandResult::new(false).with(&instance, held)),
            Verb::Cancel { reason } => transition.cancel(reason, &mut instance, cx)?,
            Verb::Kill { reason } => transition.kill(reason, &mut instance, cx)?,
            Verb::Migrate { force, .. } => {
                self.definitions.migrate(&transition, &mut instance, *force, cx)?
            }
            Verb::RepeatMigrations { until } => {
                self.repeat_migrations(&transition, &mut instance, *until, cx)?
            }
            Verb::Retry { .. } => transition.retry(&self.definitions, &mut instance, cx)?,
        };

        let mut result = result.with(&instance, held);
        if result.operated.changed && !dry_run {
            let reason = if let Verb::RepeatMigrations { .. } = verb {
                past_migrations::reason(&instance).map(Into::into)
            } else {
                verb.reason().map(|reason| reason.as_str().into())
            };
            transition.record(&mut instance, Received::Operator { verb: verb.as_str().into(), reason }, cx);
            result.asked = self.write(now, &transition, PriorState::Running, instance, result.asked, cx)?;
        }
        Ok(result)
    }
}

impl Transition<'_> {
    /// Ends the pause, if there is one. Later steps apply the messages in the inbox.
    fn resume(&self, instance: &mut Instance, cx: &mut StoreCx<'_>) -> Result<CommandResult> {
        let paused = instance.paused.take();
        // Injected fault: the messages are lost.
        if paused.is_some() && self.settings.faults.has(faults::SAGA_PAUSE_LOSES_MESSAGES) {
            inbox::take_current(self.key, &mut instance.inbox, cx)?;
        }

        let mut result = CommandResult::new(paused.is_some());
        result.operated.released = paused.map_or(0, |paused| paused.messages as usize);
        Ok(result)
    }

    /// Starts the compensation. A paused instance resumes, and applies its inbox afterwards.
    fn cancel(
        &self,
        reason: &Reason,
        instance: &mut Instance,
        cx: &mut StoreCx<'_>,
    ) -> Result<CommandResult> {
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

        self.end_with(Requests { unwanted, to_relatives, timers, ..compensation }, instance, cx)
    }

    /// Finishes the instance without compensation. Its work items in flight are still carried out, but it ignores their
    /// results.
    fn kill(&self, reason: &Reason, instance: &mut Instance, cx: &mut StoreCx<'_>) -> Result<CommandResult> {
        cx.mark(marks::SAGA_KILLED);

        let mut timers = Vec::new();
        // Injected fault: the timers are not cancelled.
        if !self.settings.faults.has(faults::SAGA_KILL_LEAVES_TIMERS) {
            instance.cancel_all_timers(self, &mut timers);
        }

        instance.status = Status::Killed;
        intervene(self.now, ForcedEnd::Killed, reason, instance);
        self.end_with(Requests { timers, ..Requests::default() }, instance, cx)
    }

    /// The result of a cancellation or a kill. Both end a pause.
    fn end_with(
        &self,
        asked: Requests,
        instance: &mut Instance,
        cx: &mut StoreCx<'_>,
    ) -> Result<CommandResult> {
        let operated = InstanceAfterCommand { changed: true, ..self.resume(instance, cx)?.operated };
        Ok(CommandResult { operated, asked, dropped: Vec::new() })
    }
}

/// Whether this command has nothing left to do for a finished instance, because it is repeated.
fn is_repeated(verb: &Verb, instance: &Instance) -> bool {
    matches!(verb, Verb::KillEarlierRuns { .. })
        || instance.intervention.as_ref().is_some_and(|intervention| match intervention.verb {
            ForcedEnd::Cancelled => matches!(verb, Verb::Cancel { .. }),
            ForcedEnd::Killed => matches!(verb, Verb::Kill { .. }),
        })
}

fn pause(now: Now, reason: &Reason, instance: &mut Instance) -> CommandResult {
    let changed = instance.paused.is_none();
    if changed {
        let reason = reason.as_str().to_owned();
        instance.paused = Some(Paused { since: now.wall, reason, messages: 0, bytes: 0 });
    }
    CommandResult::new(changed)
}

/// Records in the instance that an operator ended it, and why.
fn intervene(now: Now, verb: ForcedEnd, reason: &Reason, instance: &mut Instance) {
    instance.intervention = Some(Intervention { verb, at: now.wall, reason: reason.as_str().to_owned() });
}
