//! Checks the rows that a node commits, against the logs and against its earlier rows.

use super::dead_letters::check_blocked;
use super::ledger::{EffectRequests, check_ledger};
use super::logs::Logs;
use super::outbox::check_outbox;
use super::postponed::is_postponed;
use super::progress::{Progress, checkpoint_seq};
use super::removed_rows::Forgotten;
use super::sagas::check_saga;
use super::{Context, Turn, Violation, upcast};
use crate::app::Editions;
use crate::node_id::NodeId;
use cloudlysis_core::aggregate::{CommandRow, Record};
use cloudlysis_core::effect::{self, LedgerRow, Phase};
use cloudlysis_core::manifest::Delivery;
use cloudlysis_core::outbox::{Origin, Row};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::{Instance, WorkState, keys};
use cloudlysis_core::wire::envelope::{EffectResult, JobCancellation, SagaRef, WorkflowEvent};
use cloudlysis_core::wire::id::{CommandId, TenantId};
use cloudlysis_core::wire::stream::{ConsumerName, PlatformStream};
use cloudlysis_core::wire::subject::Route;
use cloudlysis_core::{Halt, Invariant, ReadTxn, Table, consumer};
use cloudlysis_io_sim::store::{Change, Committed};
use cloudlysis_nats_core::jetstream::{AckSubject, StoredMessage};
use std::collections::BTreeMap;

#[derive(Clone, Debug)]
pub struct Rows {
    /// By checkpoint row: its stream and its consumer.
    checkpoints: BTreeMap<Vec<u8>, (PlatformStream, ConsumerName)>,
}

pub(super) fn broken(invariant: Invariant, turn: &Turn<'_>, change: &Change, detail: &str) -> Violation {
    let key = String::from_utf8_lossy(&change.key).into_owned();
    Violation::new(invariant, format!("{} {} {key}: {detail}", turn.node, change.table))
}

pub(super) fn unreadable(halt: &Halt) -> Violation {
    Violation::new(invariants::DRV_2, halt.to_string())
}

impl Rows {
    pub(super) fn new(editions: &Editions) -> Self {
        let checkpoints = editions
            .consumers()
            .into_iter()
            .map(|(stream, consumer)| (consumer::keys::checkpoint(&consumer), (stream, consumer)))
            .collect();
        Self { checkpoints }
    }

    pub(super) fn on_changes(
        &self,
        turn: &Turn<'_>,
        changes: &[Change],
        context: &Context<'_>,
    ) -> Result<(), Violation> {
        let Context { logs, .. } = *context;
        // Blocked keys explain why something is missing elsewhere, so they are checked first.
        for change in changes.iter().filter(|change| change.table == Table::DeadLetterKey) {
            check_blocked(turn, change, logs)?;
        }
        for consumed in self.checkpoints.values() {
            self.check_reach(turn, changes, consumed, context)?;
        }

        for change in changes {
            match change.table {
                Table::Aggregate => check_aggregate(turn, change, logs)?,
                Table::Command => check_command(turn, change, logs)?,
                Table::Saga => check_saga(turn, change, context)?,
                Table::Effect => check_ledger(turn, change, context)?,
                Table::Outbox => check_outbox(turn, change, context)?,
                Table::Meta
                | Table::Checkpoint
                | Table::Deferred
                | Table::Refusal
                | Table::View
                | Table::ViewSource
                | Table::ViewIndex
                | Table::Ended
                | Table::SagaDefinition
                | Table::SagaPinned
                | Table::SagaCause
                | Table::SagaHeld
                | Table::SagaDone
                | Table::SagaHistory
                | Table::SagaForgotten
                | Table::Recovery
                | Table::TimerDue
                | Table::Timer
                | Table::Recurring
                | Table::EffectOpen
                | Table::Job
                | Table::EffectNeedsAttention
                | Table::DeadLetter
                | Table::DeadLetterKey
                | Table::DeadLetterGroup
                | Table::Redrive
                | Table::RedriveKey
                | Table::JsStream
                | Table::JsMessage
                | Table::JsConsumer
                | Table::JsIndex
                | Table::Erasure
                | Table::JsSchedule => {}
            }
        }
        Ok(())
    }

    /// Checks how the checkpoint of a consumer has moved: never back (INV-CONSUMER-2, INV-CONSUMER-8), not during a drain
    /// (INV-DRN-1), and only past messages that were really applied.
    fn check_reach(
        &self,
        turn: &Turn<'_>,
        changes: &[Change],
        (stream, consumer): &(PlatformStream, ConsumerName),
        context: &Context<'_>,
    ) -> Result<(), Violation> {
        let Some((before, after)) = Progress::change(turn, changes, consumer)? else { return Ok(()) };
        // The view is being rebuilt or removed. The oracle of views checks that.
        let is_removed =
            turn.rows.get(Table::Checkpoint, &consumer::keys::checkpoint(consumer)).ok().flatten().is_none();
        if is_removed && turn.node == NodeId::Projection {
            return Ok(());
        }

        let broken = |invariant, detail: String| {
            Err(Violation::new(invariant, format!("{} {consumer}: {detail}", turn.node)))
        };
        if after.seq < before.seq {
            return broken(invariants::CONSUMER_2, format!("goes back from {} to {}", before.seq, after.seq));
        }
        if before.seq > 0 && before.has_regressed(&after) {
            return broken(
                invariants::CONSUMER_8,
                format!("a tenant goes back from {before:?} to {after:?}"),
            );
        }
        if turn.was_draining && before.seq < after.seq {
            return broken(invariants::DRN_1, format!("moves on to {} while draining", after.seq));
        }

        if turn.node.is_runner()
            && let Some((seq, missing)) = passed_over(turn, *stream, &before, &after, context)?
        {
            return broken(invariants::CONSUMER_2, format!("{seq} of {stream} is passed over: {missing}"));
        }
        Ok(())
    }

    /// Checks INV-CONSUMER-1: only committed messages are acknowledged.
    pub(super) fn on_ack(&self, node: NodeId, rows: &Committed<'_>, ack: &str) -> Result<(), Violation> {
        let Some(ack) = AckSubject::parse(ack) else { return Ok(()) };
        let found = self.checkpoints.iter().find(|(_, (_, consumer))| *consumer.as_str() == *ack.consumer);
        let Some((key, _)) = found else { return Ok(()) };
        let committed = checkpoint_seq(rows.get(Table::Checkpoint, key).ok().flatten());
        if ack.stream_seq <= committed {
            return Ok(());
        }
        let detail = format!("{node} acks {} of {}, committed is {committed}", ack.stream_seq, ack.consumer);
        Err(Violation::new(invariants::CONSUMER_1, detail))
    }

    /// Checks INV-EFF-1, INV-EFF-2 and INV-EFF-5: the row says that the attempt started, the key belongs to the effect, and
    /// an at-most-once effect that may have been executed is not called again, unless an operator allowed it.
    pub(super) fn on_execute(
        &self,
        rows: &Committed<'_>,
        sagas: &Committed<'_>,
        output: &effect::Output,
        effect_requests: &EffectRequests,
        editions: &Editions,
    ) -> Result<(), Violation> {
        let effect::Output::Execute { tenant, idempotency_key, request, .. } = output;
        let broken = |invariant, detail: String| Err(Violation::new(invariant, detail));
        let command = idempotency_key.strip_prefix(&format!("{}:", tenant.token()));
        let Some(command) = command.and_then(cloudlysis_core::wire::id::CommandId::from_token) else {
            return broken(
                invariants::EFF_2,
                format!("{idempotency_key:?} is not the key of an effect of {tenant:?}"),
            );
        };

        let key = effect::keys::effect(tenant, &command);
        let Some(row) = rows.get(Table::Effect, &key).ok().flatten() else {
            let detail = format!("{idempotency_key:?} names no effect in the ledger ({})", request.target());
            return broken(invariants::EFF_2, detail);
        };
        let row = LedgerRow::decode(row).map_err(|halt| unreadable(&halt))?;

        if let Some(saga) = row.call.as_ref().and_then(|call| call.saga.as_ref()) {
            check_earlier_work(sagas, tenant, saga, &command)?;
        }

        let definition = editions.effect(&row.effect);
        let at_most_once = definition.is_some_and(|definition| definition.delivery == Delivery::AtMostOnce);
        if at_most_once && row.ambiguous > 0 && !effect_requests.may_repeat(&key) {
            let detail = format!("{idempotency_key} is called, and may have happened: its row says {row:?}");
            return broken(invariants::EFF_5, detail);
        }

        match row.phase {
            Phase::Started { .. } => Ok(()),
            phase @ (Phase::Open | Phase::Settled { .. } | Phase::NeedsAttention { .. }) => {
                broken(invariants::EFF_1, format!("{idempotency_key} is called, its row says {phase:?}"))
            }
        }
    }
}

/// The first message that a checkpoint of the runner has passed without applying it: its sequence, and what is missing.
fn passed_over(
    turn: &Turn<'_>,
    stream: PlatformStream,
    before: &Progress,
    after: &Progress,
    context: &Context<'_>,
) -> Result<Option<(u64, &'static str)>, Violation> {
    let messages =
        turn.broker.log(stream.name(), before.common(after) + 1).map_err(|halt| unreadable(&halt))?;
    for message in messages.iter().take_while(|message| message.seq <= after.seq) {
        let subject = message.subject.as_ref();
        let is_new = !before.has(subject, message.seq) && after.has(subject, message.seq);
        let has_left =
            Route::parse(subject).is_some_and(|route| context.logs.departed.contains(route.tenant()));
        if !is_new || has_left || context.logs.is_poisoned(subject) {
            continue;
        }

        let missing = match Route::parse(subject) {
            Some(Route::Effect { command, .. }) if JobCancellation::has_id(&command) => None,
            Some(Route::Effect { tenant, command, .. }) => {
                let row = context.forgotten.get(
                    &turn.rows,
                    Table::Effect,
                    &effect::keys::effect(&tenant, &command),
                );
                row.is_none().then_some("an effect command without a row in the ledger")
            }
            Some(Route::EffectResult { .. }) => missing_result(turn, context.forgotten, message)?,
            Some(Route::WorkflowEvent { .. }) => missing_reminder(turn, context.forgotten, message)?,
            Some(Route::Aggregate { .. }) | None => None,
        };
        if let Some(missing) = missing {
            return Ok(Some((message.seq, missing)));
        }
    }
    Ok(None)
}

/// Checks INV-SAGA-5: when an effect is called, all earlier work of its saga has left the outbox.
fn check_earlier_work(
    rows: &Committed<'_>,
    tenant: &TenantId,
    saga: &SagaRef,
    command: &CommandId,
) -> Result<(), Violation> {
    let key = keys::saga(tenant, &saga.saga, &saga.correlation);
    let Some(row) = rows.get(Table::Saga, &key).ok().flatten() else { return Ok(()) };
    let instance = Instance::decode(row).map_err(|halt| unreadable(&halt))?;

    // The effect is of an earlier run. The oracle `runs` compares it with the work of other runs.
    if instance.works.iter().all(|work| work.id != *command) {
        return Ok(());
    }
    let earlier: Vec<&CommandId> =
        instance.works.iter().map(|work| &work.id).take_while(|id| *id != command).collect();

    let is_in_ledger = |id: &CommandId| {
        matches!(rows.get(Table::Effect, &cloudlysis_core::effect::keys::effect(tenant, id)), Ok(Some(_)))
    };

    let late = rows.table(Table::Outbox).find_map(|(_, row)| {
        let entry = Row::decode(row).ok().map(|row| row.entry);
        let waiting = match entry.map(|entry| entry.origin) {
            // It has arrived. Only the acknowledgement of its publish is missing.
            Some(Origin::EffectCommand(work)) if is_in_ledger(&work.work_id) => None,
            Some(Origin::Command(work) | Origin::Read(work) | Origin::EffectCommand(work)) => {
                Some(work.work_id)
            }
            Some(
                Origin::EffectResult { .. }
                | Origin::Occurrence { .. }
                | Origin::Reminder { .. }
                | Origin::Signal { .. }
                | Origin::Rows(..),
            )
            | None => None,
        };
        waiting.filter(|id| earlier.contains(&id))
    });

    let Some(late) = late else { return Ok(()) };
    let detail = format!("{command} of {key:?} is called while {late}, asked for before it, has not left");
    Err(Violation::new(invariants::SAGA_5, detail))
}

/// After its result was applied, a work item must not be in flight any more.
fn missing_result(
    turn: &Turn<'_>,
    forgotten: &Forgotten,
    message: &StoredMessage,
) -> Result<Option<&'static str>, Violation> {
    let headers = message.headers.to_headers();
    let Ok(result) = EffectResult::decode(&message.subject, &headers, &message.payload, "oracle") else {
        return Ok(None);
    };
    let Some(saga) = result.saga else { return Ok(None) };
    let key = keys::saga(&result.tenant, &saga.saga, &saga.correlation);
    let Some(row) = forgotten.get(&turn.rows, Table::Saga, &key) else {
        return Ok(Some("a result for a saga that is not there"));
    };

    let instance = Instance::decode(&row).map_err(|halt| unreadable(&halt))?;
    let work = instance.works.iter().find(|work| work.id == result.command_id);
    let is_in_flight =
        work.is_some_and(|work| work.state == WorkState::InFlight) && !instance.status.is_final();
    let is_waiting =
        is_postponed(turn, &result.tenant, &saga.saga, &saga.correlation, &instance, &result.command_id)?;
    Ok((is_in_flight && !is_waiting).then_some("a result whose work is still in flight"))
}

/// After its reminder was applied, a timer must not be pending any more.
fn missing_reminder(
    turn: &Turn<'_>,
    forgotten: &Forgotten,
    message: &StoredMessage,
) -> Result<Option<&'static str>, Violation> {
    let headers = message.headers.to_headers();
    let Ok(event) = WorkflowEvent::decode(&message.subject, &headers, &message.payload, "oracle") else {
        return Ok(None);
    };
    let key = keys::saga(&event.tenant, &event.saga, &event.correlation);
    let Some(row) = forgotten.get(&turn.rows, Table::Saga, &key) else {
        // INV-SIGNAL-1: without its instance, a signal that nobody has checked is a dead letter, unless it is deferred.
        let mut letters = [Table::DeadLetter, Table::Deferred]
            .into_iter()
            .flat_map(|table| table.rows(&turn.rows, b"").flatten());
        let is_kept = letters.any(|(_, row)| String::from_utf8_lossy(&row).contains(event.id.as_str()));
        return Ok((!is_kept).then_some("a reminder or a signal for a saga that is not there"));
    };

    let instance = Instance::decode(&row).map_err(|halt| unreadable(&halt))?;
    let is_set = instance.timers.iter().any(|timer| timer.id == event.id)
        && !is_postponed(turn, &event.tenant, &event.saga, &event.correlation, &instance, &event.id)?;
    Ok(is_set.then_some("a reminder its saga still waits for"))
}

/// Checks INV-AGG-6: the state and the version match the log at the sequence in the row, for the definition in the row.
fn check_aggregate(turn: &Turn<'_>, change: &Change, logs: &Logs) -> Result<(), Violation> {
    let Some(row) = &change.after else { return Ok(()) };
    let record = Record::decode(row).map_err(|halt| unreadable(&halt))?;
    upcast::check(turn, change, &record.state)?;

    let point = logs
        .timeline_of_row(&change.key)
        .and_then(|timeline| timeline.points.iter().find(|point| point.seq == record.last_seq));
    let agrees = point.is_some_and(|point| {
        point.version == record.version
            && turn
                .editions
                .state_under(&record.fold, &point.state)
                .is_some_and(|state| state == record.state)
    });
    if agrees {
        return Ok(());
    }
    Err(broken(invariants::AGG_6, turn, change, &format!("the row is {record:?}, the log says {point:?}")))
}

/// Checks INV-AGG-2: the row of a command has the correct position of its events.
fn check_command(turn: &Turn<'_>, change: &Change, logs: &Logs) -> Result<(), Violation> {
    let Some(row) = &change.after else { return Ok(()) };
    let CommandRow { seq, version, .. } = CommandRow::decode(row).map_err(|halt| unreadable(&halt))?;
    let stored = logs.command_of_row(&change.key);
    if stored == Some((seq, version)) {
        return Ok(());
    }
    let detail = format!("the row says {seq}, version {version}; the log {stored:?}");
    Err(broken(invariants::AGG_2, turn, change, &detail))
}
