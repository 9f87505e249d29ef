//! Operators of schedules: at any time they pause and resume schedules, trigger them, and fill in missed occurrences.
//!
//! ```text
//! committed rows ─► an operation ─► the runner's machine ─► the response, compared with the row
//! ```
//!
//! There is one request at a time for each schedule and tenant. If a response is missing, its result is unknown, and the next
//! request is sometimes the same with the same key. After the faults have ended they resume everything.

use super::event::Event;
use super::operators::PendingRequest;
use super::operators::reason;
use super::{MS, World};
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::operator::Refusal;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::operate::{Operation, OperationResult};
use cloudlysis_core::runner::{Input, Runner};
use cloudlysis_core::schedules::{self, Row, RowKey, Verb};
use cloudlysis_core::wire::id::CommandId;
use cloudlysis_core::{Invariant, ReadTxn, Table, Wall};
use std::collections::BTreeMap;

/// The shortest and the longest time between two requests.
const PAUSE_NS: (u64, u64) = (100 * MS, 3_500 * MS);

#[derive(Clone, PartialEq, Debug, Default)]
pub struct ScheduleOperators {
    next_key: u64,
    /// The requests without a response.
    waiting: BTreeMap<RowKey, PendingRequest>,
    /// The last trigger or backfill of each schedule.
    last: BTreeMap<RowKey, Verb>,
    /// They pause all schedules, so that the world can end.
    pub(super) are_stopping: bool,
}

impl ScheduleOperators {
    /// A new store does not know the keys of earlier requests. To repeat one of them would be a request to run it again.
    pub(super) fn forget_requests(&mut self) {
        self.last.clear();
    }
}

impl World {
    pub(super) fn begin_schedule_operators(&mut self) {
        if self.plan.operators {
            self.wake_schedule_operator_later();
        }
    }

    fn wake_schedule_operator_later(&mut self) {
        let delay = self.random.schedule_operators.within(PAUSE_NS.0, PAUSE_NS.1);
        self.after(delay, Event::ScheduleOperatorActed);
    }

    /// The schedules of all tenants, in the order of keys.
    fn schedules(&self) -> Vec<(RowKey, Row)> {
        let rows = self.nodes.runner.store.committed().table(Table::Recurring);
        rows.filter_map(|(key, row)| RowKey::parse(key).zip(Row::decode(row))).collect()
    }

    /// A random request that fits the row: pause or resume, the last trigger or backfill again, or a new one.
    fn draw_schedule_verb(&mut self, key: &RowKey, row: &Row) -> Verb {
        let random = &mut self.random.schedule_operators;
        match random.below(8) {
            0..=3 if row.paused.is_some() => Verb::Resume,
            0..=2 => Verb::Pause { reason: reason() },
            3 | 4 => match self.schedule_operators.last.get(key) {
                Some(last) => last.clone(),
                None => Verb::Resume,
            },
            5 if row.backfill.is_some() => Verb::StopBackfill { reason: reason() },
            choice => {
                self.schedule_operators.next_key += 1;
                let request_key = format!("request {}", self.schedule_operators.next_key);
                let request_key = CommandId::parse(&request_key).expect("a key");
                if choice == 6
                    && let Some(next) = row.next
                {
                    let before_next = |ms: u64| Wall::from_ms(next.as_ms().saturating_sub(ms));
                    let from = before_next(random.within(5, 30) * 1_000);
                    let to = before_next(random.within(1, 20) * 1_000);
                    Verb::Backfill { key: request_key, from, to, reason: reason() }
                } else {
                    Verb::Trigger { key: request_key, reason: reason() }
                }
            }
        }
    }

    /// Pauses all schedules for good, unless one has not been resumed yet.
    pub(super) fn stop_schedules(&mut self) {
        let schedules = self.schedules();
        if schedules.iter().all(|(_, row)| row.paused.is_none() && row.backfill.is_none()) {
            self.schedule_operators.are_stopping = true;
            for (key, _) in schedules {
                self.ask_schedule(key, Verb::Pause { reason: reason() });
            }
        }
    }

    pub(super) fn on_schedule_operator_acted(&mut self) {
        if self.schedule_operators.are_stopping {
            return;
        }

        let schedules = self.schedules();
        if self.faults_ended_at.is_some() {
            for (key, _) in schedules.into_iter().filter(|(_, row)| row.paused.is_some()) {
                self.ask_schedule(key, Verb::Resume);
            }
        } else if !schedules.is_empty() {
            let (key, row) = self.random.schedule_operators.pick(&schedules).clone();
            let verb = self.draw_schedule_verb(&key, &row);
            self.ask_schedule(key, verb);
        }
        self.wake_schedule_operator_later();
    }

    /// Sends a request, unless the runner is down or the last request for this schedule still waits for its response.
    fn ask_schedule(&mut self, key: RowKey, verb: Verb) {
        let pending = self.schedule_operators.waiting.get(&key);
        if pending.is_some_and(|pending| pending.is_awaited(self.now_ns)) || !self.is_up(NodeId::Runner) {
            return;
        }

        let pending = self.operators.open_request(self.now_ns);
        let ticket = pending.ticket;
        self.schedule_operators.waiting.insert(key.clone(), pending);
        match &verb {
            Verb::Pause { .. } | Verb::Resume | Verb::StopBackfill { .. } => {}
            Verb::Trigger { .. } | Verb::Backfill { .. } => {
                drop(self.schedule_operators.last.insert(key.clone(), verb.clone()))
            }
        }

        let RowKey { schedule, tenant } = key;
        let operation = Operation::Schedule(schedules::Operation { schedule, tenant, verb });
        self.push::<Runner>(
            NodeId::Runner,
            Input::OperatorRequest { ticket, operation: Box::new(operation) },
        );
    }

    /// Checks INV-CRON-6 and INV-CRON-7: the response to the operator matches the committed row.
    pub(super) fn on_schedule_operator_responded(
        &mut self,
        ticket: u64,
        operation: &schedules::Operation,
        response: &Result<OperationResult, Refusal>,
    ) -> Result<(), Violation> {
        let key = RowKey::new(&operation.schedule, &operation.tenant);

        // The response to an earlier request is too late: the row may have changed since.
        if self.schedule_operators.waiting.get(&key).is_none_or(|pending| pending.ticket != ticket) {
            return Ok(());
        }
        self.schedule_operators.waiting.remove(&key);
        let Ok(OperationResult::Schedule(done)) = response else { return Ok(()) };

        let rows = self.nodes.runner.store.committed();
        let row = rows.get(Table::Recurring, &key.encode()).ok().flatten().and_then(Row::decode);
        let violated = |invariant: Invariant| {
            let detail = format!("{operation:?} is answered {done:?}, the row says {row:?}");
            Err(Violation::new(invariant, detail))
        };
        if row.as_ref().map(|row| row.paused.is_some()) != Some(done.paused) {
            return violated(invariants::CRON_6);
        }

        let is_recorded = |request_key: &CommandId| {
            row.as_ref().is_some_and(|row| row.asked.iter().any(|request| request.key == *request_key))
        };
        match &operation.verb {
            Verb::Trigger { key: request_key, .. } | Verb::Backfill { key: request_key, .. }
                if !is_recorded(request_key) =>
            {
                violated(invariants::CRON_7)
            }
            Verb::Trigger { .. }
            | Verb::Backfill { .. }
            | Verb::StopBackfill { .. }
            | Verb::Pause { .. }
            | Verb::Resume => Ok(()),
        }
    }
}
