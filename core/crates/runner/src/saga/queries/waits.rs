//! Names the cause for each thing that an instance waits for, with its last error, its times and its remedies.
//!
//! Rows say most of it. Only the memory of the runner says why a call or a command is delayed ([`Delays`]).
//!
//! Limit: if another runner makes the calls, an effect is only known to be in progress.

use super::explain::OVERDUE_MS;
use super::{Remedy, RemedyAction, WaitCause, WaitsFor};
use crate::saga::holds::{self, Hold};
use crate::saga::instance::{INSTANCES, Instance};
use crate::saga::{InstanceKey, history, keys};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_delivery::effect::job::{JobStatus, slot_holder};
use cloudlysis_delivery::effect::{self, CallDelay, CallDelays, LedgerRow, Phase};
use cloudlysis_delivery::outbox::{Body, Entry, Origin, SendDelays, Target, lane_of_instance, lanes_of_rows};
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use cloudlysis_machine::{InjectedFaults, ReadTxn, Result, Wall};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most holds that are shown for one instance.
const HOLDS_SHOWN_MAX: usize = 16;
/// The most instances that are searched for a dead letter, for each child.
const DESCENDANTS_READ_MAX: usize = 100;

/// Why calls and commands are delayed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Delays {
    pub calls: CallDelays,
    pub sends: SendDelays,
    pub faults: InjectedFaults,
}

/// What a query must know besides the rows to name causes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Moment {
    pub now: Wall,
    pub delays: Arc<Delays>,
}

/// One reason for which an instance waits. Times are in milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Wait {
    pub cause: WaitCause,
    /// The work item or the timer.
    pub step: Option<Name>,
    /// The id of the work item.
    pub command_id: Option<CommandId>,
    pub effect: Option<Name>,
    /// The service whose circuit breaker is open.
    pub upstream: Option<String>,
    /// The blocked key, if there is a dead letter.
    pub dead_letter: Option<String>,
    /// The last error, or the reason of an operator.
    pub error: Option<String>,
    pub since: Option<Wall>,
    /// The time of the next attempt, or at which the timer is due.
    pub next_attempt_at: Option<Wall>,
    /// The one that usually helps comes first.
    pub remedies: Vec<Remedy>,
}

impl Wait {
    pub(super) fn new(cause: WaitCause) -> Self {
        Self { cause, ..Self::default() }
    }
}

fn remedy(action: RemedyAction, command: String, outcome: &str) -> Remedy {
    Remedy { action: Some(action), command, outcome: outcome.to_owned() }
}

/// The option that a command needs for a tenant. Without it, the command would change the default tenant.
fn tenant_option(tenant: &TenantId) -> String {
    format!("--tenant={}", tenant.token())
}

/// A command with the arguments for an instance. Neither a shell nor the command line takes its id for anything but text.
fn command_for(command: &str, (tenant, saga, correlation): InstanceKey<'_>) -> String {
    let id = correlation.as_str();
    let end_of_options = if id.starts_with('-') { " --" } else { "" };
    let is_plain = correlation.token() == id;
    let id = if is_plain { id.to_owned() } else { format!("'{}'", id.replace('\'', r"'\''")) };
    format!("{command} {}{end_of_options} {saga} {id}", tenant_option(tenant))
}

/// The causes of what an instance waits for, the most urgent one first. Messages are a cause only if there is no other.
pub fn waits_of(
    txn: &dyn ReadTxn,
    key: InstanceKey<'_>,
    instance: &Instance,
    waits_for: &[WaitsFor],
    moment: &Moment,
) -> Result<Vec<Wait>> {
    let (tenant, saga, correlation) = key;
    let holds = holds::first(&keys::saga(tenant, saga, correlation), HOLDS_SHOWN_MAX, txn)?;
    let mut waits: Vec<Wait> =
        holds.iter().map(|hold| of_hold(key, hold, hold.is_of_earlier_run(instance))).collect();
    // A paused instance waits for the end of its pause first.
    if instance.is_held && instance.paused.is_none() && waits.is_empty() {
        let error = Some("it would send only what follows from the things that it waits for".to_owned());
        waits.push(Wait { error, remedies: remedies_for_held(key, false), ..Wait::new(WaitCause::Recovery) });
    }
    for item in waits_for {
        waits.extend(wait_of(txn, key, instance, item, moment)?);
    }

    if holds::is_paused_and_held(&keys::saga(tenant, saga, correlation), instance, txn)? {
        let remedies = waits.iter_mut().flat_map(|wait| &mut wait.remedies);
        for resume in remedies.filter(|remedy| remedy.action == Some(RemedyAction::ResumeSaga)) {
            let command = command_for("saga resume --keep-hold", key);
            *resume = remedy(RemedyAction::ResumeSaga, command, "ends its pause; a recovery still holds it");
        }
    }

    // A held command is not in progress. Neither is a step whose outcome is a dead letter.
    if waits.iter().any(|wait| [WaitCause::DeadLetter, WaitCause::Recovery].contains(&wait.cause)) {
        waits.retain(|wait| wait.cause != WaitCause::InProgress || wait.effect.is_some());
    }
    if waits.is_empty() && !instance.status.is_final() {
        waits.push(Wait::new(WaitCause::Message));
    }
    waits.sort_by_key(|wait| wait.cause);

    // These have no time of their own. They have lasted since the last transition.
    let lacks_time = |wait: &&mut Wait| wait.since.is_none();
    let mut without_time = waits.iter_mut().filter(lacks_time).peekable();
    if without_time.peek().is_some() {
        let since = history::last_transition_at(txn, key, instance)?;
        without_time.for_each(|wait| wait.since = since);
    }
    Ok(waits)
}

fn wait_of(
    txn: &dyn ReadTxn,
    (tenant, saga, correlation): InstanceKey<'_>,
    instance: &Instance,
    item: &WaitsFor,
    Moment { now, delays }: &Moment,
) -> Result<Option<Wait>> {
    Ok(Some(match item {
        WaitsFor::Resume { reason, since, held: _ } => Wait {
            error: Some(reason.clone()),
            since: Some(*since),
            remedies: vec![remedy(
                RemedyAction::ResumeSaga,
                command_for("saga resume", (tenant, saga, correlation)),
                "it applies the messages in its inbox",
            )],
            ..Wait::new(WaitCause::Paused)
        },

        WaitsFor::Operator { key, cause, can, position: _ } => {
            let blocked = DeadLetterKey::parse(key).map(|key| DeadLetters::find(txn, &key)).transpose()?;
            Wait {
                dead_letter: Some(key.clone()),
                error: Some(cause.detail.clone()),
                since: blocked.flatten().map(|blocked| blocked.since),
                remedies: can.clone(),
                ..Wait::new(WaitCause::DeadLetter)
            }
        }

        WaitsFor::Cancel { name, command_id, why } => {
            let was_discarded =
                instance.works.iter().any(|work| work.id == *command_id && work.by_hand.is_some());
            Wait {
                step: Some(name.clone()),
                command_id: Some(command_id.clone()),
                error: Some(why.clone()),
                remedies: remedies_for_stuck((tenant, saga, correlation), was_discarded),
                ..Wait::new(WaitCause::Stuck)
            }
        }

        WaitsFor::Work { name, command_id, child, effect: _, compensates: _ } => {
            let wait = match (child, effect::queries::show(txn, tenant, command_id)?) {
                (Some(child), _) => of_child(txn, (tenant, &child.saga, &child.id))?,
                (None, Some(row)) => match row.job_status() {
                    Some(JobStatus::WaitingForSlot) => {
                        let holder = slot_holder(txn, tenant, &row)?;
                        let error =
                            holder.map(|holder| format!("it waits for a slot, and the job {holder} has one"));
                        Wait { error, ..of_effect(tenant, command_id, row, &delays.calls) }
                    }
                    Some(JobStatus::Queued | JobStatus::Leased { .. } | JobStatus::Backoff) | None => {
                        of_effect(tenant, command_id, row, &delays.calls)
                    }
                },
                (None, None) => {
                    let of_rows = delays.sends.lane_with_prefix(&lanes_of_rows(tenant, command_id));
                    of_send(
                        tenant,
                        of_rows.unwrap_or(&lane_of_instance(tenant, saga, correlation)),
                        &delays.sends,
                    )
                }
            };
            Wait { step: Some(name.clone()), command_id: Some(command_id.clone()), ..wait }
        }

        WaitsFor::Timer { name, due, blocked_by, overdue: _, postponed_from: _ } => {
            let is_overdue = now.ms_since(*due) > OVERDUE_MS;
            Wait {
                step: Some(name.clone()),
                dead_letter: blocked_by.clone(),
                since: is_overdue.then_some(*due),
                next_attempt_at: (!is_overdue).then_some(*due),
                ..Wait::new(if is_overdue { WaitCause::TimerOverdue } else { WaitCause::Timer })
            }
        }

        WaitsFor::Event { .. } | WaitsFor::Signal { .. } | WaitsFor::Schedule { .. } => return Ok(None),
    }))
}

/// Names a dead letter that blocks the child, or one of its own children.
fn of_child(txn: &dyn ReadTxn, (tenant, saga, id): InstanceKey<'_>) -> Result<Wait> {
    let mut pending = vec![(saga.clone(), id.clone())];
    for _ in 0..DESCENDANTS_READ_MAX {
        let Some((saga, id)) = pending.pop() else { break };
        let lane = DeadLetterKey::lane(&lane_of_instance(tenant, &saga, &id));
        for key in DeadLetterKey::instance(tenant, &saga, &id).into_iter().chain([lane]) {
            if let Some(blocked) = DeadLetters::find(txn, &key)? {
                let error = Some(format!("the child saga {saga} {id} is blocked by a dead letter"));
                let dead_letter = Some(key.display());
                return Ok(Wait {
                    error,
                    dead_letter,
                    since: Some(blocked.since),
                    ..Wait::new(WaitCause::ChildSaga)
                });
            }
        }

        let instance = INSTANCES.get(txn, &keys::saga(tenant, &saga, &id))?;
        let children = instance.iter().flat_map(Instance::in_flight).filter_map(|work| work.child.as_ref());
        pending.extend(children.map(|child| (child.saga.clone(), child.id.clone())));
    }
    Ok(Wait::new(WaitCause::ChildSaga))
}

/// A result that an operator has discarded is gone, so the instance cannot react to it again.
fn remedies_for_stuck(key: InstanceKey<'_>, was_discarded: bool) -> Vec<Remedy> {
    let retry = remedy(
        RemedyAction::RetrySaga,
        command_for("saga retry --reason WHY", key),
        "it reacts to that end again, by the current manifest; correct the manifest first",
    );
    let cancel = remedy(
        RemedyAction::CancelSaga,
        command_for("saga cancel --reason WHY", key),
        "only its compensations run; an aggregate that none of them changes stays as it is",
    );
    if was_discarded { vec![cancel] } else { vec![retry, cancel] }
}

/// What a held instance would send.
pub(super) fn of_hold(key: InstanceKey<'_>, Hold { since, entry }: &Hold, is_of_earlier_run: bool) -> Wait {
    let Some((entry, work)) = entry.as_ref().and_then(|entry| Some((entry, entry.origin.work()?))) else {
        let kill = remedy(
            RemedyAction::KillSaga,
            command_for("saga kill --reason WHY", key),
            "removes it from this list",
        );
        return Wait { since: Some(*since), remedies: vec![kill], ..Wait::new(WaitCause::NotRebuilt) };
    };

    let run = if is_of_earlier_run { "an earlier run" } else { "it" };
    Wait {
        step: Some(work.saga.work.clone()),
        command_id: Some(work.work_id.clone()),
        error: Some(format!("{run} would {}", describe(entry))),
        since: Some(*since),
        remedies: remedies_for_held(key, is_of_earlier_run),
        ..Wait::new(WaitCause::Recovery)
    }
}

/// What an entry does, without its payload.
fn describe(entry: &Entry) -> String {
    match (&entry.origin, &entry.body, entry.body.effect_command()) {
        (Origin::Rows(..), ..) => {
            "send commands for the rows of today; the lost runner may have finished this step".to_owned()
        }
        (Origin::Read(_), Body::Command(read), _) => format!("read {} `{}`", read.aggregate, read.id),
        (_, Body::Command(command), _) => {
            format!("send `{}` to {} `{}`", command.name, command.aggregate, command.id)
        }
        (_, _, Some(call)) => format!("call the effect `{}`", call.effect),
        (_, Body::Message { subject, .. }, None) => format!("publish to {subject}"),
    }
}

fn remedies_for_held(key: InstanceKey<'_>, is_of_earlier_run: bool) -> Vec<Remedy> {
    let (kill, killed) = if is_of_earlier_run {
        ("saga kill --earlier-runs --reason WHY", "drops the work of earlier runs; the current run goes on")
    } else {
        ("saga kill --reason WHY", "ends it, and sends nothing")
    };
    vec![
        remedy(
            RemedyAction::ResumeSaga,
            command_for("saga resume", key),
            "sends its work, and lets it continue",
        ),
        remedy(RemedyAction::KillSaga, command_for(kill, key), killed),
    ]
}

/// Why the entries of a lane are not delivered.
pub(super) fn of_send(tenant: &TenantId, lane: &str, delays: &SendDelays) -> Wait {
    if delays.is_suspended {
        return Wait::new(WaitCause::BrokerUnavailable);
    }
    let Some(delay) = delays.of(tenant, lane) else { return Wait::new(WaitCause::InProgress) };

    let cause = match delay.target {
        Target::Aggregates if delay.error.is_denied => WaitCause::CommandDenied,
        Target::Aggregates => WaitCause::CommandFailing,
        Target::Commands | Target::Events => WaitCause::BrokerUnavailable,
    };
    Wait {
        error: Some(delay.error.detail.clone()),
        since: Some(delay.since),
        next_attempt_at: delay.next_attempt_at,
        ..Wait::new(cause)
    }
}

/// Why an effect has no result.
pub(super) fn of_effect(tenant: &TenantId, id: &CommandId, row: LedgerRow, delays: &CallDelays) -> Wait {
    let first_failure_at = row.failures.first().and_then(|failure| failure.at);
    let known = Wait {
        effect: Some(row.effect.clone()),
        error: row.last.clone(),
        since: first_failure_at.or(Some(row.since)),
        ..Wait::new(WaitCause::InProgress)
    };

    match &row.phase {
        // Its result is on its way to the instance.
        Phase::Settled { .. } => Wait::new(WaitCause::InProgress),
        Phase::NeedsAttention { reason } => {
            let retry = format!("effect retry {id} --reason WHY {}", tenant_option(tenant));
            let settle =
                format!("effect settle {id} succeeded|failed --reason WHY {}", tenant_option(tenant));
            Wait {
                cause: WaitCause::ParkedEffect,
                error: Some(
                    row.last
                        .as_ref()
                        .map_or_else(|| reason.clone(), |last| format!("{reason}; last: {last}")),
                ),
                remedies: vec![
                    remedy(
                        RemedyAction::RetryEffect,
                        retry,
                        "calls the service again, with the same idempotency key",
                    ),
                    remedy(RemedyAction::SettleEffect, settle, "gives the instance the result that you name"),
                ],
                ..known
            }
        }
        Phase::Open if row.job_status() == Some(JobStatus::WaitingForSlot) => {
            Wait { cause: WaitCause::Throttled, error: Some("it waits for a slot".to_owned()), ..known }
        }
        Phase::Open if row.job_status() == Some(JobStatus::Queued) && delays.is_paced(&row.effect) => Wait {
            cause: WaitCause::Throttled,
            error: Some("it waits for the rate in `limits`".to_owned()),
            ..known
        },
        Phase::Open | Phase::Started { .. } => {
            let delay = delays.of(tenant, id, &row.effect).filter(|_| row.job.is_none());
            let mut wait = with_delay(&row, delay, known);
            if wait.cause.advice().is_some() {
                let retry = format!("batch retry {id} --reason WHY {}", tenant_option(tenant));
                wait.remedies.push(remedy(RemedyAction::RetryEffectInBatch, retry, "calls the service now"));
            }
            wait
        }
    }
}

/// Adds the cause to what the row of an open effect says.
fn with_delay(row: &LedgerRow, delay: Option<&CallDelay>, known: Wait) -> Wait {
    let by_row = if row.is_unauthorized() {
        WaitCause::EffectUnauthorized
    } else if row.job_status() == Some(JobStatus::Queued) {
        WaitCause::NoWorker
    } else if row.last.is_some() && row.current_lease().is_none() {
        WaitCause::EffectFailing
    } else {
        WaitCause::InProgress
    };

    match delay {
        None => Wait { cause: by_row, ..known },
        Some(CallDelay::Backoff { until }) => Wait { cause: by_row, next_attempt_at: Some(*until), ..known },
        Some(CallDelay::Throttled) => Wait { cause: WaitCause::Throttled, ..known },
        Some(CallDelay::Circuit(circuit)) => Wait {
            cause: if circuit.is_for_credentials {
                WaitCause::EffectUnauthorized
            } else {
                WaitCause::CircuitOpen
            },
            upstream: Some(circuit.upstream.to_string()),
            error: known.error.or_else(|| Some(circuit.error.to_string())),
            since: Some(circuit.since),
            next_attempt_at: circuit.next_call_at,
            ..known
        },
    }
}
