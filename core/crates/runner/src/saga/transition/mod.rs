//! A transition: one instance reacts to one message. It changes the instance in memory, and returns what that requests.
//!
//! Rows are staged only after its programs have run. So if one fails, nothing has changed.
//!
//! - INV-DEP-9: no instance runs a program that a plan has found unfit, unless a deployer has accepted that.

pub(crate) mod child;
pub(crate) mod compensate;
pub(crate) mod react;
pub(crate) mod requests;
pub(crate) mod rows;
mod timers;
pub(crate) mod unwanted;

use super::config::Settings;
use super::history::Received;
use super::instance::ids::Step;
use super::instance::{Instance, Status};
use super::keys::InstanceKey;
use super::message::WorkEnded;
use super::owned::Owned;
use super::registry::faults;
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::wire::envelope::{DecodeError, SagaRef};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::{Halt, Now, Result, StoreCx, Table};
use cloudlysis_manifest::manifest::{PastVersion, SagaDef};
use cloudlysis_manifest::program::ProgramError;
use requests::{Ending, Finished, Requests};

/// What an instance requests, or why it has not applied a message.
pub(crate) type Applied = Result<Requests, NotApplied>;

/// Why a message was not applied.
#[derive(Debug)]
pub(crate) enum NotApplied {
    /// It becomes a dead letter.
    Poisoned(Cause),
    /// The partition cannot continue. That is never the fault of a message.
    Halted(Halt),
}

impl From<Cause> for NotApplied {
    fn from(cause: Cause) -> Self {
        Self::Poisoned(cause)
    }
}

impl From<Halt> for NotApplied {
    fn from(halt: Halt) -> Self {
        Self::Halted(halt)
    }
}

impl NotApplied {
    pub(crate) fn into_cause(self) -> Result<Cause> {
        match self {
            Self::Poisoned(cause) => Ok(cause),
            Self::Halted(halt) => Err(halt),
        }
    }
}

impl From<DecodeError> for NotApplied {
    fn from(error: DecodeError) -> Self {
        Self::Poisoned(Cause { kind: "decode".into(), detail: error.to_string() })
    }
}

/// Why a message becomes a dead letter, if it does.
pub(crate) fn cause_of(applied: Result<(), NotApplied>) -> Result<Option<Cause>> {
    applied.err().map(NotApplied::into_cause).transpose()
}

/// The instance that a transition changes, and the reason for the transition.
#[derive(Clone, Copy)]
pub(crate) struct Transition<'s> {
    pub(crate) tenant: &'s TenantId,
    pub(crate) saga: &'s Name,
    pub(crate) correlation: &'s EntityId,
    /// The key of the instance's row.
    pub(crate) key: &'s [u8],
    pub(crate) definition: &'s SagaDef,
    /// The id of what the instance reacts to. It is not a [`Cause`], which is the error of a dead letter.
    pub(crate) cause: &'s str,
    /// The work item that is being compensated.
    pub(crate) undoes: Option<&'s CommandId>,
    /// The time of the reaction. For a rebuilt instance, it can be in the past.
    pub(crate) now: Now,
    /// The version of the application at that time, if a rebuild repeats the past.
    pub(crate) app_version: Option<PastVersion>,
    pub(crate) settings: Settings,
}

impl<'s> Transition<'s> {
    pub(crate) const fn new(
        (tenant, saga, correlation): InstanceKey<'s>,
        key: &'s [u8],
        definition: &'s SagaDef,
        cause: &'s str,
        now: Now,
        settings: Settings,
    ) -> Self {
        Self {
            tenant,
            saga,
            correlation,
            key,
            definition,
            cause,
            undoes: None,
            now,
            app_version: None,
            settings,
        }
    }

    pub(crate) const fn in_version(self, app_version: Option<PastVersion>) -> Self {
        Self { app_version, ..self }
    }

    pub(crate) const fn subject(&self) -> InstanceKey<'s> {
        (self.tenant, self.saga, self.correlation)
    }

    /// The reference of the instance to one of its steps.
    pub(crate) fn step(&self, work: &Name) -> SagaRef {
        SagaRef { saga: self.saga.clone(), correlation: self.correlation.clone(), work: work.clone() }
    }

    /// Stages the marker by which an open instance recognises a copy of this message (INV-SAGA-1).
    pub(crate) fn remember_cause(&self, instance: &Instance, cx: &mut StoreCx<'_>) {
        if !instance.status.is_final() {
            cx.put(Table::SagaCause, &Owned::Causes.key_for(self.key, self.cause), b"");
        }
    }

    /// Stages its entry in the history.
    pub(crate) fn record(&self, instance: &mut Instance, received: Received<'_>, cx: &mut StoreCx<'_>) {
        instance.record(self.now, self.key, received, self.cause, cx);
    }

    /// The id of the next request of a step. `at` is its position among the requests of this reaction.
    fn next_id(&self, instance: &mut Instance, step: Step<'_>, at: usize) -> CommandId {
        let injected = self.settings.faults;
        // Injected fault: restarts are not counted, so the ids repeat after one.
        let restarts = if injected.has(faults::SAGA_RESTART_REPEATS) { 0 } else { instance.restarts };

        match instance.next_id(self.subject(), step, self.undoes, restarts) {
            Some(id) if injected.has(faults::SAGA_NAMES_BY_CAUSE) => {
                CommandId::derive(&[id.as_str(), self.cause])
            }
            Some(id) => id,
            None => instance.id_by_cause(self.subject(), (self.cause, at), step, restarts),
        }
    }

    fn program_cause(&self, error: &ProgramError) -> Cause {
        let detail = format!("saga {}: {}", self.saga, error.describe(self.definition.names.hides_values));
        Cause { kind: format!("program_{}", error.kind()), detail }
    }

    /// Set if the instance is finished.
    pub(crate) fn finished(&self, instance: &Instance) -> Option<Finished> {
        let ending = match instance.status {
            Status::Running | Status::Compensating { .. } => return None,
            Status::Completed => Ending::Completed,
            Status::Compensated => Ending::Compensated,
            Status::Killed => Ending::Killed,
        };

        // A rebuilt parent reacts at the time at which its child has finished.
        let timestamp = instance.rebuild.map(|_| self.now.wall.rfc3339());
        let for_parent = instance.end_for_parent(self.subject(), self.settings.listed_sources_max);
        Some(Finished {
            tenant: self.tenant.clone(),
            saga: self.saga.clone(),
            correlation: self.correlation.clone(),
            ending,
            for_parent: for_parent.map(|ended| Box::new(WorkEnded { timestamp, ..ended })),
        })
    }
}
