//! Checks the order of timers and messages against the timestamps in the broker's log (INV-TIME-1, INV-TIME-2).
//!
//! The timestamps say nothing about timers after a clock has jumped, so the checks end then.

pub(super) mod grace;

use super::progress::checkpoint_seq;
use super::{Turn, Violation};
use crate::node_id::NodeId;
use crate::plan::{Application, WorldPlan};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::{Instance, keys};
use cloudlysis_core::timers::Timer;
use cloudlysis_core::wire::stream::{ConsumerName, ConsumerRole, PlatformStream};
use cloudlysis_core::wire::subject::Route;
use cloudlysis_core::{ReadTxn, Table, Wall, consumer};
use cloudlysis_io_sim::store::Change;
use cloudlysis_nats_core::jetstream::StoredMessage;
use grace::{Grace, has_entry_of_timer};

/// How long after the time of a timer a message may be stored and still come first, in milliseconds.
pub(super) const TOLERANCE_MS: u64 = 1_000;

const STREAMS: [(PlatformStream, ConsumerRole); 2] = [
    (PlatformStream::AggregateEvents, ConsumerRole::SagaEvents),
    (PlatformStream::WorkflowEvents, ConsumerRole::SagaResults),
];

#[derive(Clone, Debug)]
pub(super) struct Order {
    clock_has_jumped: bool,
    /// Single timers may wait for dead letters or for commands. The checkpoints then pass them, and only the history of an
    /// instance shows the order (`runs`).
    timers_may_wait: bool,
    grace: Grace,
}

impl Order {
    pub(super) fn of(plan: &WorldPlan) -> Self {
        Self {
            clock_has_jumped: false,
            timers_may_wait: plan.application != Application::Shop,
            grace: Grace::default(),
        }
    }

    /// Whether the timestamps of the broker can be compared with the times of timers.
    pub(super) const fn has_true_times(&self) -> bool {
        !self.clock_has_jumped
    }

    pub(super) const fn on_clock_jump(&mut self, by_ms: i64) {
        self.clock_has_jumped |= by_ms != 0;
    }

    pub(super) fn on_changes(&mut self, turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
        if turn.node != NodeId::Runner || self.clock_has_jumped {
            return Ok(());
        }

        self.grace.on_changes(turn, changes)?;

        let removed =
            changes.iter().filter(|change| change.table == Table::TimerDue && change.after.is_none());
        for timer in removed.filter_map(|change| timer(change.before.as_deref()?)) {
            if has_fired(timer.due, changes) || has_fired_late(&timer, changes) {
                check_nothing_is_missing(turn, &timer)?;
            }
        }

        self.timers_may_wait |= changes.iter().any(|change| change.table == Table::DeadLetterKey);
        if self.timers_may_wait { Ok(()) } else { check_no_timer_is_overtaken(turn, changes) }
    }
}

fn timer(row: &[u8]) -> Option<Timer> {
    serde_json::from_slice(row).ok()
}

fn checkpoint_key(role: ConsumerRole) -> Vec<u8> {
    consumer::keys::checkpoint(&ConsumerName::new(role, None, 0))
}

fn log(turn: &Turn<'_>, stream: PlatformStream, from_seq: u64) -> Result<Vec<StoredMessage>, Violation> {
    turn.broker.log(stream.name(), from_seq).map_err(|halt| Violation::of_broker(&halt, turn.now_ns))
}

/// A timer that was not cancelled leaves its event in a history, or in a queue.
fn has_fired(due: Wall, changes: &[Change]) -> bool {
    let trace = format!("\"due_at\":\"{}\"", due.rfc3339());
    let mut rows = changes.iter().filter_map(|change| change.after.as_deref());
    rows.any(|row| row.windows(trace.len()).any(|part| part == trace.as_bytes()))
}

/// The event of a postponed timer has its first time.
fn has_fired_late(timer: &Timer, changes: &[Change]) -> bool {
    let key = keys::saga(&timer.tenant, &timer.saga, &timer.correlation);
    let change = changes.iter().find(|change| change.table == Table::Saga && change.key == key);
    let instance = change.and_then(|change| Instance::decode(change.before.as_ref()?).ok());

    let mut pending = instance.into_iter().flat_map(|instance| instance.timers);
    let postponed = pending.find(|pending| pending.id == timer.id).and_then(|pending| pending.postponed);
    postponed.is_some() && has_entry_of_timer(changes, &key, &timer.name)
}

/// INV-TIME-1: the checkpoints have passed all events, results and signals of the tenant from before the timer was due.
fn check_nothing_is_missing(turn: &Turn<'_>, timer: &Timer) -> Result<(), Violation> {
    let is_for_sagas = |message: &StoredMessage| match Route::parse(&message.subject) {
        Some(Route::Aggregate { tenant, kind, .. }) => {
            tenant == timer.tenant && turn.editions.sources_of_sagas().any(|source| *source == kind)
        }
        Some(Route::EffectResult { tenant, .. } | Route::WorkflowEvent { tenant, .. }) => {
            tenant == timer.tenant
        }
        Some(Route::Effect { .. }) | None => false,
    };

    for (stream, role) in STREAMS {
        let applied = checkpoint_seq(turn.rows.get(Table::Checkpoint, &checkpoint_key(role)).ok().flatten());
        let unread = log(turn, stream, applied + 1)?;
        if let Some(missing) =
            unread.iter().find(|message| message.stored_at < timer.due && is_for_sagas(message))
        {
            let detail = format!(
                "timer {} was due at {:?}, and fires before {stream}:{} of {:?}",
                timer.id, timer.due, missing.seq, missing.stored_at
            );
            return Err(Violation::new(invariants::TIME_1, detail));
        }
    }
    Ok(())
}

/// INV-TIME-2: when a checkpoint moves, no timer is left that was due long before its message was stored.
fn check_no_timer_is_overtaken(turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
    for (stream, role) in STREAMS {
        let key = checkpoint_key(role);
        let change = changes.iter().find(|change| change.table == Table::Checkpoint && change.key == key);
        let Some(change) = change else { continue };
        let applied = checkpoint_seq(change.after.as_deref());
        if applied <= checkpoint_seq(change.before.as_deref()) {
            continue;
        }

        let Some(timer) = first_timer(turn) else { continue };
        let messages = log(turn, stream, applied)?;
        let Some(message) = messages.first().filter(|message| message.seq == applied) else { continue };
        if message.stored_at.ms_since(timer.due) > TOLERANCE_MS {
            let detail = format!(
                "{stream}:{applied} of {:?} is applied before timer {}, which was due at {:?}",
                message.stored_at, timer.id, timer.due
            );
            return Err(Violation::new(invariants::TIME_2, detail));
        }
    }
    Ok(())
}

fn first_timer(turn: &Turn<'_>) -> Option<Timer> {
    turn.rows.table(Table::TimerDue).next().and_then(|(_, row)| timer(row))
}
