//! Queries for operators: which saga instances exist ([`list()`], [`totals()`]), and why they wait ([`waits_of`], [`census()`]).
//!
//! Reads committed rows only, so it can run while the machine runs.

pub(crate) mod abandoned;
mod by_start;
mod candidates;
mod census;
mod explain;
mod filter;
mod inbox;
mod list;
pub mod lost;
pub mod open_work;
pub mod result;
pub(crate) mod signal;
mod stuck;
mod totals;
mod waits;

pub use super::cause::WaitCause;
pub use census::{CENSUS_ROWS_MAX, Census, WaitingGroup, census};
pub use explain::{explain, mark_held_calls};
pub use filter::{InstanceFilter, Order, StatusFilter};
pub use inbox::{InboxMessage, InboxSummary, WaitingStart, inbox};
pub use list::{ListedInstance, Page, SCANNED_MAX, is_interrupted, list};
pub use totals::{SomeTenants, Total, Totals, totals};
pub use waits::{Delays, Moment, Wait, waits_of};

use super::instance::work::Work;
use super::instance::{INSTANCES, Instance, Status};
use super::keys;
use super::message::{Child, Incoming};
use super::receive::runs::TOO_MANY_RUNS;
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, DeadLetters};
use cloudlysis_delivery::effect::queries::Stage;
use cloudlysis_delivery::effect::{self, LedgerRow, Phase};
use cloudlysis_delivery::outbox::{COMMAND_FAILED, Origin, RowsPart, lane_of_instance, lanes_of_rows};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::{ReadTxn, Result, Table, Wall, json};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};
use serde::{Deserialize, Serialize};

/// Something an instance waits for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum WaitsFor {
    /// An operator must resume the instance. Until then it reacts to nothing.
    Resume {
        /// The operator's reason for the pause.
        reason: String,
        since: Wall,
        /// The number of messages that have arrived since.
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
    /// Only an event, a signal or an operator who retries or cancels the instance can change its state.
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
        /// The instance whose end it is, if it is a child saga.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        child: Option<Box<Child>>,
    },
    Timer {
        /// The name in the manifest.
        name: Name,
        due: Wall,
        /// When it was first due, if an outage of the broker has postponed it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        postponed_from: Option<Wall>,
        /// It should have fired, but waits for earlier messages. Only [`explain()`] sets it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        overdue: bool,
        /// For an overdue timer: a blocked key with events that may be for its instance.
        #[serde(skip_serializing_if = "Option::is_none")]
        blocked_by: Option<String>,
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

/// Something that an operator can do for an instance that waits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Remedy {
    /// Earlier releases do not send it.
    #[serde(default)]
    pub action: Option<RemedyAction>,
    /// The command, without `cloudlysis`. Words in capitals are placeholders.
    pub command: String,
    /// The result of the command.
    pub outcome: String,
}

/// The operation of a [`Remedy`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RemedyAction {
    ResumeSaga,
    RetrySaga,
    CancelSaga,
    KillSaga,
    ReplayDeadLetter,
    /// Migrate the instance first, because a program has failed.
    MigrateAndReplayDeadLetter,
    SkipDeadLetter,
    RetryEffect,
    /// Only a batch ends the wait of an effect that is not parked.
    RetryEffectInBatch,
    SettleEffect,
}

/// The state of an effect for which an instance waits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EffectWaited {
    pub effect: Name,
    pub stage: Stage,
    /// The number of attempts.
    pub attempts: u32,
    /// The number of attempts that may have been carried out, although there was no response.
    pub ambiguous: u32,
    /// Why it needs manual action, if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// How the last attempt ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<String>,
    /// The service did not accept the credentials of the last attempt, so the effect waits for new ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unauthorized: bool,
    /// The upstream whose circuit breaker holds the next attempt. Only [`mark_held_calls`] sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_by: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<effect::job::JobStatus>,
}

/// Reads an instance; `None` if there is none.
pub fn show(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    saga: &Name,
    correlation: &EntityId,
) -> Result<Option<Instance>> {
    Instance::read(txn, &keys::saga(tenant, saga, correlation))
}

/// Like [`show`], but without the items of long lists, unless the instance is being rebuilt.
pub(crate) fn row(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    saga: &Name,
    correlation: &EntityId,
) -> Result<Option<Instance>> {
    let key = keys::saga(tenant, saga, correlation);
    INSTANCES.get(txn, &key)?.map(|instance| instance.expanded_if_rebuilt(txn, &key)).transpose()
}

/// What an instance waits for: first operators, then its work items, its timers, and the messages to which its
/// definition reacts.
pub fn waits_for(
    txn: &dyn ReadTxn,
    (tenant, correlation): (&TenantId, &EntityId),
    definition: &SagaDef,
    instance: &Instance,
) -> Result<Vec<WaitsFor>> {
    if instance.status.is_final() {
        return Ok(Vec::new());
    }

    let mut out: Vec<WaitsFor> = Vec::new();
    out.extend(instance.paused.iter().map(|paused| WaitsFor::Resume {
        reason: paused.reason.clone(),
        since: paused.since,
        held: paused.messages,
    }));
    out.extend(dead_letters(txn, tenant, &definition.name, correlation, instance)?);
    // An instance that is paused or blocked is not stuck: messages may wait for it.
    if out.is_empty() {
        out.extend(stuck::reasons(txn, tenant, definition, instance)?);
    }

    out.extend(in_flight(txn, tenant, instance)?);
    let timers = instance.timers.iter();
    out.extend(timers.map(|timer| WaitsFor::Timer {
        name: timer.name.clone(),
        due: timer.due,
        postponed_from: timer.postponed.map(|postponed| postponed.from),
        overdue: false,
        blocked_by: None,
    }));

    // While it compensates, events and signals change its state, but it only waits for its work items.
    if instance.status == Status::Running {
        out.extend(definition.on_event.keys().filter_map(|trigger| match trigger {
            Trigger::Event { aggregate, event } => {
                Some(WaitsFor::Event { aggregate: aggregate.clone(), event: event.clone() })
            }
            Trigger::Signal { signal } => Some(WaitsFor::Signal { signal: signal.clone() }),
            Trigger::Schedule { schedule } => Some(WaitsFor::Schedule { schedule: schedule.clone() }),
            Trigger::Work { .. } | Trigger::Timer { .. } | Trigger::Parent { .. } => None,
        }));
    }
    Ok(out)
}

/// The work items of an instance that are in flight. They are carried out even if the instance is finished.
pub fn in_flight(txn: &dyn ReadTxn, tenant: &TenantId, instance: &Instance) -> Result<Vec<WaitsFor>> {
    let describe = |work: &Work| {
        Ok(WaitsFor::Work {
            name: work.name.clone(),
            command_id: work.id.clone(),
            compensates: work.compensates,
            effect: effect::queries::show(txn, tenant, &work.id)?.map(awaited_effect),
            child: work.child.clone(),
        })
    };
    instance.in_flight().map(describe).collect()
}

/// The dead letters of an instance, and what an operator can do about them (INV-SAGA-11).
fn dead_letters(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    saga: &Name,
    correlation: &EntityId,
    instance: &Instance,
) -> Result<Vec<WaitsFor>> {
    let instance_key = DeadLetterKey::instance(tenant, saga, correlation);
    let lane = DeadLetterKey::lane(&lane_of_instance(tenant, saga, correlation));
    let mut waits = Vec::new();
    for key in instance_key.into_iter().chain([lane]).chain(blocked_rows(txn, tenant, instance)?) {
        let Some(blocked) = DeadLetters::find(txn, &key)? else { continue };
        let Some(first) = DeadLetters::messages(txn, &key, 0, 1)?.pop() else { continue };

        let incoming = json::decode_value::<Incoming>(&first.payload).ok();
        let (replayed, skipped) = remedies(incoming.as_ref(), &blocked.cause, instance);
        let skipped = match json::decode_value(&first.payload["origin"]) {
            Ok(Origin::Rows(_, RowsPart::Command(_))) => SKIPS_ROW,
            Ok(Origin::Rows(..)) => SKIPS_ALL_ROWS,
            Ok(_) | Err(_) => skipped,
        };

        // A program that failed fails again, until the instance gets the corrected definition.
        let needs_new_program = matches!(incoming, Some(Incoming::Undoing(_)))
            || blocked.cause.kind.starts_with("program_")
            || blocked.cause.kind == "field_removed";
        let (replay, migrate) = if needs_new_program {
            (RemedyAction::MigrateAndReplayDeadLetter, " --migrate")
        } else {
            (RemedyAction::ReplayDeadLetter, "")
        };

        let key = blocked.key;
        let position = first.position;
        let can = vec![
            Remedy {
                action: Some(replay),
                command: format!("dlq replay --key '{key}'{migrate} --reason WHY"),
                outcome: replayed.to_owned(),
            },
            Remedy {
                action: Some(RemedyAction::SkipDeadLetter),
                command: format!("dlq skip '{key}' --position {position} --reason WHY"),
                outcome: skipped.to_owned(),
            },
        ];
        waits.push(WaitsFor::Operator { key, position, cause: blocked.cause, can });
    }
    Ok(waits)
}

/// The blocked lanes of the work items with `for_rows`.
pub fn blocked_rows(txn: &dyn ReadTxn, tenant: &TenantId, instance: &Instance) -> Result<Vec<DeadLetterKey>> {
    let mut keys = Vec::new();
    for work in instance.in_flight().filter(|work| work.rows.is_some()) {
        let prefix = DeadLetterKey::lane(&lanes_of_rows(tenant, &work.id)).display();
        let found = Table::DeadLetterKey.keys(txn, prefix.as_bytes(), usize::MAX)?;
        keys.extend(found.iter().filter_map(|key| DeadLetterKey::parse(str::from_utf8(key).ok()?)));
    }
    Ok(keys)
}

const SKIPS_ROW: &str = "this row counts as refused";
const SKIPS_ALL_ROWS: &str =
    "the remaining rows get no command, and the instance does not react to the end of the step";

/// What happens when this dead letter is replayed, and when it is skipped.
fn remedies(first: Option<&Incoming>, cause: &Cause, instance: &Instance) -> (&'static str, &'static str) {
    let is_compensation =
        |id: &CommandId| instance.works.iter().any(|work| work.id == *id && work.compensates);
    match first {
        Some(Incoming::WorkEnded(ended)) if is_compensation(&ended.work_id) => (
            "requests it again, under a new id",
            "marks it as done by hand, and compensates the steps before it",
        ),
        Some(Incoming::NextRows(next)) => (
            "continues with the remaining rows",
            if next.failed_row.is_some() { SKIPS_ROW } else { SKIPS_ALL_ROWS },
        ),
        Some(Incoming::Undoing(_)) => (
            "compensates it by the current manifest; correct the manifest first",
            "marks it as compensated by hand, and compensates the steps before it",
        ),
        Some(Incoming::WorkEnded(_)) => (
            "the instance reacts to it again",
            "the instance records the result, but does not react to it; `saga cancel` then compensates it",
        ),
        Some(Incoming::Happened(_)) if cause.kind == TOO_MANY_RUNS => {
            ("it waits for the next run; `saga kill` the open run first", "the instance never receives it")
        }
        Some(Incoming::Happened(_) | Incoming::TimerFired(_)) => {
            ("the instance reacts to it again", "the instance never receives it")
        }

        // It is no message for the instance, but an entry of its lane in the outbox.
        None => {
            let replayed = if cause.kind == COMMAND_FAILED {
                "sends the command again; first correct its aggregate, or its payload with `dlq edit`"
            } else {
                "sends it again, and then the entries after it"
            };
            (replayed, "it counts as work that may have been done; `saga cancel` then compensates it")
        }
    }
}

fn awaited_effect(row: LedgerRow) -> EffectWaited {
    let unauthorized = row.is_unauthorized();
    let job = row.job_status();
    let LedgerRow { effect, phase, attempts, ambiguous, last, .. } = row;
    let stage = phase.stage();
    let reason = match phase {
        Phase::NeedsAttention { reason } => Some(reason),
        Phase::Open | Phase::Started { .. } | Phase::Settled { .. } => None,
    };
    EffectWaited { effect, stage, attempts, ambiguous, reason, last, unauthorized, held_by: None, job }
}
