//! Queries for operators: which saga instances exist, and what each one waits for.
//!
//! Reads committed rows only, so it can run while the machine runs. The size of every page is limited. The next page
//! starts at the key that the page returns.

use super::buffer::Incoming;
use super::instance::{Instance, Status, Work, WorkState};
use super::stuck;
use crate::dead_letters::{Cause, DeadLetterKey, DeadLetters};
use crate::effect::queries::Stage;
use crate::effect::{self, LedgerRow, Phase};
use crate::halt::Halt;
use crate::manifest::{SagaDef, Trigger};
use crate::outbox::lane_of_instance;
use crate::store::{OfTenant, ReadTxn, Table};
use crate::time::Wall;
use crate::wire::id::{CommandId, EntityId, Name, TenantId};
use crate::wire::keys;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::ops::ControlFlow;

/// Maximum number of rows that a query reads for one page.
pub const SCANNED_MAX: usize = 10_000;

/// A filter for instances.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct InstanceFilter {
    /// Only instances of this tenant.
    pub tenant: Option<TenantId>,
    /// Only instances of this saga.
    pub saga: Option<Name>,
    /// Only instances that are not finished.
    pub open: bool,
    /// Only instances of which an operator discarded the end of a work item, or marked a step as done by hand.
    pub by_hand: bool,
}

/// One instance in a list.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Listed {
    pub tenant_id: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    pub status: Cow<'static, str>,
    pub paused: bool,
}

/// A page of a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    /// The instances that match, ordered by key.
    pub instances: Vec<Listed>,
    /// The key at which the next page starts; `None` after the last page.
    pub next: Option<Vec<u8>>,
}

/// Something an instance waits for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum WaitsFor {
    /// An operator must resume the instance. Until then it reacts to nothing.
    Resume {
        /// The operator's reason for the pause.
        reason: String,
        since: Wall,
        /// The number of held messages.
        held: u64,
    },
    /// An operator must decide about a dead letter. Until then the instance receives and sends nothing else.
    Operator {
        /// The blocked key.
        key: String,
        /// The position of the first dead letter: the one to decide about.
        position: u64,
        cause: Cause,
        /// The commands that the operator can use.
        can: Vec<Remedy>,
    },
    /// Only an event, a signal or an operator who cancels the instance can change its state.
    Cancel {
        /// The name of the step to which no program reacted.
        name: Name,
        /// The id of its command.
        command_id: CommandId,
        /// What happened to the step.
        why: String,
    },
    /// The end of a work item.
    Work {
        /// The name in the manifest.
        name: Name,
        /// The id of the command.
        command_id: CommandId,
        /// Whether it compensates another work item.
        compensates: bool,
        /// The state of the effect, if it is an effect in the ledger of this partition.
        #[serde(skip_serializing_if = "Option::is_none")]
        effect: Option<EffectWaited>,
    },
    Timer {
        /// The name in the manifest.
        name: Name,
        due: Wall,
    },
    /// An event of an aggregate.
    Event {
        aggregate: Name,
        event: Name,
    },
    Signal {
        signal: Name,
    },
    /// The next occurrence of a schedule.
    Schedule {
        schedule: Name,
    },
}

/// A command with which an operator can handle a dead letter.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Remedy {
    /// The command, without `cloudlysis`. Words in capitals are placeholders.
    pub command: String,
    /// The result of the command.
    pub outcome: String,
}

/// The state of an effect for which an instance waits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EffectWaited {
    pub effect: Name,
    pub stage: Stage,
    /// The number of attempts.
    pub attempts: u32,
    /// The number of attempts that may have been carried out, although there was no answer.
    pub ambiguous: u32,
    /// Why it needs manual action, if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// How the last attempt ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<String>,
}

impl Status {
    /// The name in answers and logs.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Compensating { .. } => "compensating",
            Self::Completed => "completed",
            Self::Compensated => "compensated",
            Self::Killed => "killed",
        }
    }
}

/// Lists instances. The page starts at the key `from`.
///
/// # Errors
/// When a table cannot be read.
pub fn list(txn: &dyn ReadTxn, which: &InstanceFilter, from: &[u8], limit: usize) -> Result<Page, Halt> {
    let mut page = Page { instances: Vec::new(), next: None };
    let mut scanned = 0;
    let mut broken = None;
    OfTenant(txn, which.tenant.as_ref()).scan(Table::Saga, from, &mut |key, row| {
        if page.instances.len() == limit || scanned == SCANNED_MAX {
            page.next = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        scanned += 1;
        let parts = keys::parse_saga(key).zip(Instance::decode(row).ok());
        let Some(((tenant, saga, correlation), instance)) = parts else {
            broken = Some(Halt::Corrupt { table: Table::Saga, detail: "not an instance".to_owned() });
            return ControlFlow::Break(());
        };
        let matches = which.saga.as_ref().is_none_or(|wanted| *wanted == saga)
            && !(which.open && instance.status.is_final())
            && (!which.by_hand || instance.works.iter().any(|work| work.by_hand.is_some()));
        if matches {
            let (status, paused) = (instance.status.as_str().into(), instance.paused.is_some());
            page.instances.push(Listed { tenant_id: tenant, saga, correlation, status, paused });
        }
        ControlFlow::Continue(())
    })?;
    broken.map_or(Ok(page), Err)
}

/// # Errors
/// When the row cannot be read.
pub fn show(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    saga: &Name,
    correlation: &EntityId,
) -> Result<Option<Instance>, Halt> {
    txn.get(Table::Saga, &keys::saga(tenant, saga, correlation))?.map(Instance::decode).transpose()
}

/// What an instance waits for: first operators, then its work items, its timers, and the messages to which its
/// definition reacts.
///
/// # Errors
/// When the ledger of effects cannot be read.
pub fn waits_for(
    txn: &dyn ReadTxn,
    (tenant, correlation): (&TenantId, &EntityId),
    definition: &SagaDef,
    instance: &Instance,
) -> Result<Vec<WaitsFor>, Halt> {
    if instance.status.is_final() {
        return Ok(Vec::new());
    }
    let mut out: Vec<WaitsFor> = Vec::new();
    out.extend(instance.paused.iter().map(|paused| WaitsFor::Resume {
        reason: paused.reason.clone(),
        since: paused.since,
        held: paused.messages,
    }));
    out.extend(dead_letters(txn, (tenant, &definition.name, correlation), instance)?);
    if out.is_empty() {
        out.extend(stuck::reasons(txn, tenant, definition, instance)?);
    }
    out.extend(in_flight(txn, tenant, instance)?);
    let timers = instance.timers.iter();
    out.extend(timers.map(|timer| WaitsFor::Timer { name: timer.name.clone(), due: timer.due }));
    // While it compensates, events and signals change its state, but it only waits for its work items.
    if instance.status == Status::Running {
        out.extend(definition.on_event.keys().filter_map(|trigger| match trigger {
            Trigger::Event { aggregate, event } => {
                Some(WaitsFor::Event { aggregate: aggregate.clone(), event: event.clone() })
            }
            Trigger::Signal { signal } => Some(WaitsFor::Signal { signal: signal.clone() }),
            Trigger::Schedule { schedule } => Some(WaitsFor::Schedule { schedule: schedule.clone() }),
            Trigger::Work { .. } | Trigger::Timer { .. } => None,
        }));
    }
    Ok(out)
}

/// The work items of an instance that are in flight. They are carried out even if the instance is finished.
///
/// # Errors
/// When the ledger of effects cannot be read.
pub fn in_flight(txn: &dyn ReadTxn, tenant: &TenantId, instance: &Instance) -> Result<Vec<WaitsFor>, Halt> {
    let in_flight = instance.works.iter().filter(|work| work.state == WorkState::InFlight);
    let describe = |work: &Work| {
        Ok(WaitsFor::Work {
            name: work.name.clone(),
            command_id: work.id.clone(),
            compensates: work.compensates,
            effect: effect::queries::show(txn, tenant, &work.id)?.map(awaited_effect),
        })
    };
    in_flight.map(describe).collect()
}

/// The dead letters of an instance, and what an operator can do about them (INV-SAGA-11).
fn dead_letters(
    txn: &dyn ReadTxn,
    (tenant, saga, correlation): (&TenantId, &Name, &EntityId),
    instance: &Instance,
) -> Result<Vec<WaitsFor>, Halt> {
    let instance_key = DeadLetterKey::instance(tenant, saga, correlation);
    let lane = DeadLetterKey::lane(&lane_of_instance(tenant, saga, correlation));
    let mut waits = Vec::new();
    for key in instance_key.into_iter().chain([lane]) {
        let Some(blocked) = DeadLetters::find(txn, &key)? else { continue };
        let Some(first) = DeadLetters::messages(txn, &key, 0, 1)?.pop() else { continue };
        let incoming = serde_json::from_value::<Incoming>(first.payload).ok();
        let (replayed, skipped) = remedies(incoming.as_ref(), instance);
        // A program that failed fails again, until the instance gets the corrected definition.
        let needs_new_program =
            matches!(incoming, Some(Incoming::Undoing(_))) || blocked.cause.kind.starts_with("program_");
        let migrate = if needs_new_program { " --migrate" } else { "" };
        let (key, position) = (blocked.key, first.position);
        let can = vec![
            Remedy {
                command: format!("dlq replay --key '{key}'{migrate} --reason WHY"),
                outcome: replayed.to_owned(),
            },
            Remedy {
                command: format!("dlq skip '{key}' --position {position} --reason WHY"),
                outcome: skipped.to_owned(),
            },
        ];
        waits.push(WaitsFor::Operator { key, position, cause: blocked.cause, can });
    }
    Ok(waits)
}

/// What happens when this dead letter is replayed, and when it is skipped.
fn remedies(first: Option<&Incoming>, instance: &Instance) -> (&'static str, &'static str) {
    let is_compensation =
        |id: &CommandId| instance.works.iter().any(|work| work.id == *id && work.compensates);
    match first {
        Some(Incoming::WorkEnded(ended)) if is_compensation(&ended.work_id) => (
            "requests it again, under a new id",
            "marks it as done by hand, and compensates the steps before it",
        ),
        Some(Incoming::Undoing(_)) => (
            "compensates it by the current manifest; correct the manifest first",
            "marks it as compensated by hand, and compensates the steps before it",
        ),
        Some(Incoming::WorkEnded(_)) => (
            "the instance reacts to it again",
            "the instance records the result, but does not react to it; `saga cancel` then compensates it",
        ),
        Some(Incoming::Happened(_) | Incoming::TimerFired(_)) => {
            ("the instance reacts to it again", "the instance never receives it")
        }
        None => (
            "sends it again, and then the entries after it",
            "it counts as work that may have been done; `saga cancel` then compensates it",
        ),
    }
}

fn awaited_effect(row: LedgerRow) -> EffectWaited {
    let LedgerRow { effect, phase, attempts, ambiguous, last, .. } = row;
    let stage = phase.stage();
    let reason = match phase {
        Phase::NeedsAttention { reason } => Some(reason),
        Phase::Open | Phase::Started { .. } | Phase::Settled { .. } => None,
    };
    EffectWaited { effect, stage, attempts, ambiguous, reason, last }
}
