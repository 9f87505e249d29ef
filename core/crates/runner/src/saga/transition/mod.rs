//! A transition: one instance reacts to one message. It changes the instance in memory, and returns what that requests.
//!
//! Rows are staged only after its programs have run. So if one fails, nothing has changed.
//!
//! - INV-DEP-9: no instance runs a program that a plan has found unfit, unless a deployer has accepted that.

pub(crate) mod compensate;
pub(crate) mod react;
mod timers;
pub(crate) mod unwanted;

use super::instance::{Instance, Status};
use super::recovery::Age;
use super::{Dispatch, Ending, Finished};
use crate::saga::{InstanceKey, keys};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::wire::envelope::{DecodeError, SagaRef};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::{Halt, InjectedFaults, Now, Result, StoreCx, Table};
use cloudlysis_manifest::manifest::{ProgramName, SagaDef, Unfit};
use cloudlysis_manifest::program::ProgramError;

/// Refuses a program of an earlier definition that a deployment has made wrong.
pub(crate) fn check_fit(definition: &SagaDef, program: impl FnOnce() -> ProgramName) -> Result<(), Cause> {
    refuse(definition.why_unfit(program))
}

fn refuse(unfit: Option<Unfit>) -> Result<(), Cause> {
    match unfit {
        Some(Unfit { kind, detail }) => Err(Cause { kind: kind.into(), detail }),
        None => Ok(()),
    }
}

/// The settings that all transitions share.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Settings {
    pub(crate) dispatch: Dispatch,
    pub(crate) gas_max: u64,
    pub(crate) listed_sources_max: usize,
    pub(crate) waiting_max: usize,
    pub(crate) faults: InjectedFaults,
}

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
    pub(crate) age: Age,
    pub(crate) settings: Settings,
}

impl<'s> Transition<'s> {
    pub(crate) const fn new(
        (tenant, saga, correlation): InstanceKey<'s>,
        key: &'s [u8],
        definition: &'s SagaDef,
        cause: &'s str,
        (now, age): (Now, Age),
        settings: Settings,
    ) -> Self {
        Self { tenant, saga, correlation, key, definition, cause, undoes: None, now, age, settings }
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
            cx.put(
                Table::SagaCause,
                &keys::saga_cause(self.tenant, self.saga, self.correlation, self.cause),
                b"",
            );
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
        Some(Finished {
            tenant: self.tenant.clone(),
            saga: self.saga.clone(),
            correlation: self.correlation.clone(),
            ending,
            for_parent: instance
                .end_for_parent(self.subject(), self.settings.listed_sources_max)
                .map(Box::new),
        })
    }
}
