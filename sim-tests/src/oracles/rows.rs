//! Checks the rows that a node commits, against the logs and against its earlier rows.

use super::dead_letters::check_blocked;
use super::ledger::{EffectRequests, check_ledger};
use super::logs::Logs;
use super::outbox::check_outbox;
use super::postponed::is_postponed;
use super::progress::{Progress, checkpoint_seq};
use super::removed_rows::Forgotten;
use super::{Context, Turn, Violation, upcast};
use crate::app::{next_edition, shop, state_under};
use crate::world::event::NodeId;
use crate::world::random_faults::consumers;
use cloudlysis_core::aggregate::{CommandRow, Record};
use cloudlysis_core::effect::{self, LedgerRow, Phase};
use cloudlysis_core::manifest::Delivery;
use cloudlysis_core::outbox::{Origin, Row};
use cloudlysis_core::saga::{Instance, Status, Work, WorkState};
use cloudlysis_core::schedule::Timer;
use cloudlysis_core::wire::envelope::{EffectResult, SagaRef, WorkflowEvent};
use cloudlysis_core::wire::id::{CommandId, TenantId};
use cloudlysis_core::wire::keys;
use cloudlysis_core::wire::stream::{ConsumerName, PlatformStream};
use cloudlysis_core::wire::subject::Route;
use cloudlysis_core::{Halt, Invariant, ReadTxn, Table};
use cloudlysis_io_sim::store::{Change, Committed};
use cloudlysis_nats_core::jetstream::{AckSubject, StoredMessage};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// The compensations of all sagas, in the order in which they must be requested.
const COMPENSATIONS: [&str; 3] = ["refund", "release", "give_back"];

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
    Violation::new(Invariant::Drv2, halt.to_string())
}

impl Rows {
    pub(super) fn new() -> Self {
        let checkpoints = consumers()
            .into_iter()
            .map(|(stream, consumer)| (keys::checkpoint(&consumer), (stream, consumer)))
            .collect();
        Self { checkpoints }
    }

    pub(super) fn on_changes(
        &self,
        turn: &Turn<'_>,
        changes: &[Change],
        context: &Context<'_>,
    ) -> Result<(), Violation> {
        let Context { logs, forgotten, .. } = *context;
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
                Table::Saga => check_saga(turn, change, forgotten)?,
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
                | Table::History
                | Table::TimerDue
                | Table::Timer
                | Table::Recurring
                | Table::EffectOpen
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
                | Table::JsSchedule => {}
            }
        }
        Ok(())
    }

    /// Checks INV-CONSUMER-2, INV-CONSUMER-8, INV-DRN-1, and that every message before the checkpoint was really applied.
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
            turn.rows.get(Table::Checkpoint, &keys::checkpoint(consumer)).ok().flatten().is_none();
        if is_removed && turn.node == NodeId::Projection {
            return Ok(());
        }
        let broken = |invariant, detail: String| {
            Err(Violation::new(invariant, format!("{} {consumer}: {detail}", turn.node)))
        };
        if after.seq < before.seq {
            return broken(Invariant::Consumer2, format!("goes back from {} to {}", before.seq, after.seq));
        }
        if before.seq > 0 && before.has_regressed(&after) {
            return broken(Invariant::Consumer8, format!("a tenant goes back from {before:?} to {after:?}"));
        }
        if turn.was_draining && before.seq < after.seq {
            return broken(Invariant::Drn1, format!("moves on to {} while draining", after.seq));
        }
        if !turn.node.is_runner() {
            return Ok(());
        }
        let from = before.common(&after) + 1;
        let messages = turn.broker.log(stream.name(), from).map_err(|halt| unreadable(&halt))?;
        for message in messages.iter().take_while(|message| message.seq <= after.seq) {
            let subject = message.subject.as_ref();
            let is_new = !before.has(subject, message.seq) && after.has(subject, message.seq);
            if !is_new || context.logs.is_poisoned(subject) {
                continue;
            }
            let missing = match Route::parse(subject) {
                Some(Route::Effect { tenant, command, .. }) => {
                    let key = keys::effect(&tenant, &command);
                    let row = context.forgotten.get(&turn.rows, Table::Effect, &key);
                    row.is_none().then_some("an effect command without a row in the ledger")
                }
                Some(Route::EffectResult { .. }) => missing_result(
                    turn,
                    context.forgotten,
                    subject,
                    &message.headers.to_headers(),
                    &message.payload,
                )?,
                Some(Route::WorkflowEvent { .. }) => missing_reminder(turn, context.forgotten, message)?,
                Some(Route::Aggregate { .. }) | None => None,
            };
            if let Some(missing) = missing {
                return broken(
                    Invariant::Consumer2,
                    format!("{} of {stream} is passed over: {missing}", message.seq),
                );
            }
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
        Err(Violation::new(Invariant::Consumer1, detail))
    }

    /// Checks INV-EFF-1, INV-EFF-2 and INV-EFF-5: the row says that the attempt started, the key belongs to the effect, and
    /// an at-most-once effect that may have been executed is not called again, unless an operator allowed it.
    pub(super) fn on_execute(
        &self,
        rows: &Committed<'_>,
        sagas: &Committed<'_>,
        effect: &effect::Effect,
        effect_requests: &EffectRequests,
    ) -> Result<(), Violation> {
        let effect::Effect::Execute { tenant, idempotency_key, request, .. } = effect;
        let broken = |invariant, detail: String| Err(Violation::new(invariant, detail));
        let command = idempotency_key.strip_prefix(&format!("{}:", tenant.token()));
        let Some(command) = command.and_then(cloudlysis_core::wire::id::CommandId::from_token) else {
            return broken(
                Invariant::Eff2,
                format!("{idempotency_key:?} is not the key of an effect of {tenant:?}"),
            );
        };
        let key = keys::effect(tenant, &command);
        let Some(row) = rows.get(Table::Effect, &key).ok().flatten() else {
            let detail = format!("{idempotency_key:?} names no effect in the ledger ({})", request.target());
            return broken(Invariant::Eff2, detail);
        };
        let row = LedgerRow::decode(row).map_err(|halt| unreadable(&halt))?;
        if let Some(saga) = row.call.as_ref().and_then(|call| call.saga.as_ref()) {
            check_earlier_work(sagas, tenant, saga, &command)?;
        }
        let app = shop();
        let definition = app.effects.get(&row.effect);
        let at_most_once = definition.is_some_and(|definition| definition.delivery == Delivery::AtMostOnce);
        if at_most_once && row.ambiguous > 0 && !effect_requests.may_repeat(&key) {
            let detail = format!("{idempotency_key} is called, and may have happened: its row says {row:?}");
            return broken(Invariant::Eff5, detail);
        }
        match row.phase {
            Phase::Started { .. } => Ok(()),
            phase @ (Phase::Open | Phase::Settled { .. } | Phase::NeedsAttention { .. }) => {
                broken(Invariant::Eff1, format!("{idempotency_key} is called, its row says {phase:?}"))
            }
        }
    }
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
    let earlier: Vec<&CommandId> =
        instance.works.iter().map(|work| &work.id).take_while(|id| *id != command).collect();
    let mut late = None;
    let scanned = rows.scan(Table::Outbox, b"", &mut |_, row| {
        let entry = Row::decode(row).ok().map(|row| row.entry);
        let waiting = match entry.map(|entry| entry.origin) {
            Some(Origin::Command(work) | Origin::EffectCommand(work)) => Some(work.work_id),
            Some(Origin::EffectResult { .. } | Origin::Occurrence { .. } | Origin::Reminder { .. })
            | None => None,
        };
        match waiting.filter(|id| earlier.contains(&id)) {
            Some(id) => {
                late = Some(id);
                ControlFlow::Break(())
            }
            None => ControlFlow::Continue(()),
        }
    });
    scanned.map_err(|halt| unreadable(&Halt::Store(halt)))?;
    late.map_or(Ok(()), |late| {
        let detail =
            format!("{command} of {key:?} is called while {late}, asked for before it, has not left");
        Err(Violation::new(Invariant::Saga5, detail))
    })
}

/// After its result was applied, a work item must not be in flight any more.
fn missing_result(
    turn: &Turn<'_>,
    forgotten: &Forgotten,
    subject: &str,
    headers: &cloudlysis_core::wire::headers::Headers,
    payload: &[u8],
) -> Result<Option<&'static str>, Violation> {
    let Ok(result) = EffectResult::decode(subject, headers, payload, "oracle") else { return Ok(None) };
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
        is_postponed(turn, &result.tenant, (&saga.saga, &saga.correlation), &instance, &result.command_id)?;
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
        return Ok(Some("a reminder for a saga that is not there"));
    };
    let instance = Instance::decode(&row).map_err(|halt| unreadable(&halt))?;
    let is_set = instance.timers.iter().any(|timer| timer.id == event.id)
        && !is_postponed(turn, &event.tenant, (&event.saga, &event.correlation), &instance, &event.id)?;
    Ok(is_set.then_some("a reminder its saga still waits for"))
}

/// Checks INV-AGG-6: the state and the version match the log at the sequence in the row, for the definition in the row.
fn check_aggregate(turn: &Turn<'_>, change: &Change, logs: &Logs) -> Result<(), Violation> {
    let Some(row) = &change.after else { return Ok(()) };
    let record = Record::decode(row).map_err(|halt| unreadable(&halt))?;
    upcast::check(turn, change, &record.state)?;
    let point = logs
        .history_of_row(&change.key)
        .and_then(|history| history.points.iter().find(|point| point.seq == record.last_seq));
    let agrees = point.is_some_and(|point| {
        point.version == record.version
            && state_under(&record.fold, &point.state).is_some_and(|state| state == record.state)
    });
    if agrees {
        return Ok(());
    }
    Err(broken(Invariant::Agg6, turn, change, &format!("the row is {record:?}, the log says {point:?}")))
}

/// Checks INV-AGG-2: the row of a command has the correct position of its events.
fn check_command(turn: &Turn<'_>, change: &Change, logs: &Logs) -> Result<(), Violation> {
    let Some(row) = &change.after else { return Ok(()) };
    let CommandRow { seq, version, fingerprint: _ } =
        CommandRow::decode(row).map_err(|halt| unreadable(&halt))?;
    let stored = logs.command_of_row(&change.key);
    if stored == Some((seq, version)) {
        return Ok(());
    }
    let detail = format!("the row says {seq}, version {version}; the log {stored:?}");
    Err(broken(Invariant::Agg2, turn, change, &detail))
}

/// Checks INV-SAGA-8: the edition in an instance's state belongs to the definition that the instance uses.
fn check_edition(
    turn: &Turn<'_>,
    change: &Change,
    before: Option<&Instance>,
    after: &Instance,
) -> Result<(), Violation> {
    let edition = &after.state["edition"];
    if before.is_some_and(|before| before.state["edition"] == *edition) {
        return Ok(());
    }
    let editions = [(shop(), 1), (next_edition(), 2)];
    let used = editions.iter().find(|(app, _)| app.sagas.values().any(|saga| saga.hash == after.definition));
    match used {
        Some((_, expected)) if edition.is_null() || edition == expected => Ok(()),
        Some(_) | None => {
            let detail = format!("reacts by {}, and notes edition {edition}", after.definition);
            Err(broken(Invariant::Saga8, turn, change, &detail))
        }
    }
}

/// Checks INV-SAGA-1, INV-SAGA-2, INV-SAGA-3, INV-SAGA-6 and INV-SAGA-7 in the rows of instances.
fn check_saga(turn: &Turn<'_>, change: &Change, forgotten: &Forgotten) -> Result<(), Violation> {
    let decode = |row: &Option<Vec<u8>>| row.as_deref().map(Instance::decode).transpose();
    let before = decode(&change.before).map_err(|halt| unreadable(&halt))?;
    let after = decode(&change.after).map_err(|halt| unreadable(&halt))?;
    let is_restarted = |before: &Instance| {
        after.as_ref().is_some_and(|after| after.restarts == before.restarts + 1)
            && after.as_ref().is_some_and(|after| after.began_with == before.began_with)
    };
    let before = before.filter(|before| !(before.status.is_final() && is_restarted(before)));
    if let Some(before) = before.as_ref().filter(|before| before.status.is_final()) {
        // After the end of an instance, only the results of its last work items may still be recorded.
        let work_ids =
            |instance: &Instance| instance.works.iter().map(|work| work.id.clone()).collect::<Vec<_>>();
        let is_unchanged = |after: &Instance| {
            after.status == before.status
                && after.state == before.state
                && work_ids(after) == work_ids(before)
        };
        if after.as_ref().map_or_else(|| forgotten.is_expired(change), is_unchanged) {
            return Ok(());
        }
        let detail = format!("finished as {:?}, and changes to {after:?}", before.status);
        return Err(broken(Invariant::Saga2, turn, change, &detail));
    }
    let Some(after) = after else {
        return Err(broken(Invariant::Saga2, turn, change, "an instance vanishes"));
    };
    if let Some(before) = before.as_ref().filter(|before| before.paused.is_some() && after.paused.is_some()) {
        let is_unchanged = (&before.status, &before.state, &before.works, &before.timers)
            == (&after.status, &after.state, &after.works, &after.timers);
        if !is_unchanged {
            let detail = format!("is paused, and goes from {before:?} to {after:?}");
            return Err(broken(Invariant::Saga6, turn, change, &detail));
        }
    }
    check_edition(turn, change, before.as_ref(), &after)?;
    if after.status.is_final() {
        check_leftovers(turn, change)?;
    }
    check_names(turn, change, before.as_ref(), &after)?;
    // Our sagas never request a step twice. Only an operator can repeat a refused compensation.
    let counts =
        |work: &&Work| !work.compensates || matches!(work.state, WorkState::InFlight | WorkState::Done);
    let works: Vec<_> =
        after.works.iter().filter(counts).map(|work| (&work.name, work.compensates)).collect();
    if works.iter().collect::<BTreeSet<_>>().len() < works.len() {
        let detail = format!("the same work is asked for twice: {:?}", after.works);
        return Err(broken(Invariant::Saga1, turn, change, &detail));
    }
    let old_works = before.map_or(0, |before| before.works.len());
    let compensates_now = after.works.iter().skip(old_works).any(|work| work.compensates);
    let in_flight = |work: &&Work| work.state == WorkState::InFlight && !work.compensates;
    if let Some(work) = after.works.iter().find(in_flight).filter(|_| compensates_now) {
        let detail = format!("undoes while {} is in flight", work.name);
        return Err(broken(Invariant::Saga3, turn, change, &detail));
    }
    // A compensation that was refused and then repeated is listed twice.
    let is_compensation = |work: &&Work| work.compensates && work.state != WorkState::NotDone;
    let compensations: Vec<&str> =
        after.works.iter().filter(is_compensation).map(|work| work.name.as_str()).collect();
    let in_order = COMPENSATIONS
        .iter()
        .copied()
        .filter(|name| compensations.contains(name))
        .eq(compensations.iter().copied());
    if !in_order {
        return Err(broken(
            Invariant::Saga3,
            turn,
            change,
            &format!("undoes in the order {compensations:?}"),
        ));
    }
    if after.status == Status::Compensated {
        for (done, compensation) in [("charge", "refund"), ("reserve", "release"), ("withdraw", "give_back")]
        {
            let is_done =
                after.works.iter().any(|work| work.name.as_str() == done && work.state == WorkState::Done);
            if is_done && !compensations.contains(&compensation) {
                return Err(broken(
                    Invariant::Saga3,
                    turn,
                    change,
                    &format!("{done} was done and not undone"),
                ));
            }
        }
    }
    Ok(())
}

/// Checks INV-SAGA-13: the id of new work is derived from its step.
fn check_names(
    turn: &Turn<'_>,
    change: &Change,
    before: Option<&Instance>,
    after: &Instance,
) -> Result<(), Violation> {
    let Some((tenant, saga, correlation)) = keys::parse_saga(&change.key) else { return Ok(()) };
    let is_old = |id: &CommandId| before.is_some_and(|before| before.works.iter().any(|work| work.id == *id));
    let new_works = after.works.iter().filter(|work| !is_old(&work.id));
    let wrong =
        new_works.into_iter().find(|work| !after.has_asked_for((&tenant, &saga, &correlation), &work.id));
    wrong.map_or(Ok(()), |work| {
        Err(broken(Invariant::Saga13, turn, change, &format!("{work:?} is not named by its step")))
    })
}

/// Checks INV-SAGA-7: a finished instance has no timers and no stored messages.
fn check_leftovers(turn: &Turn<'_>, change: &Change) -> Result<(), Violation> {
    let mut leftover = None;
    let timers = turn.rows.scan(Table::TimerDue, b"", &mut |_, row| {
        if let Ok(Timer { tenant, saga, correlation, name, .. }) = serde_json::from_slice(row)
            && keys::saga(&tenant, &saga, &correlation) == change.key
        {
            leftover = Some(format!("timer {name}"));
        }
        ControlFlow::Continue(())
    });
    let Some((tenant, saga, correlation)) = keys::parse_saga(&change.key) else { return Ok(()) };
    let prefix = keys::saga_waiting_input_prefix(&tenant, &saga, &correlation);
    let messages = turn.rows.scan(Table::SagaHeld, &prefix, &mut |key, _| {
        if key.starts_with(&prefix) {
            leftover = Some("something held".to_owned());
        }
        ControlFlow::Break(())
    });
    timers.and(messages).map_err(|fault| unreadable(&Halt::Store(fault)))?;
    leftover.map_or(Ok(()), |leftover| {
        Err(broken(Invariant::Saga7, turn, change, &format!("finished, and {leftover} is left")))
    })
}
