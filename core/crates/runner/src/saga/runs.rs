//! Sagas with `runs: many`: each start event begins a run of its own.
//!
//! ```text
//! new start event ─┬─ the instance has finished ─► a new run replaces its row and its history
//!                  └─ the instance is open ──────► waits in the row ── the run finishes ─► received again
//! ```
//!
//! A run is like a new instance. Its ids begin with the time of its start event (`steps`), and do not count the runs. So they
//! are the same whether the earlier run is still stored, was removed, or is being rebuilt. Only if that time is not later than
//! the start of every earlier run, the ids also contain the cause.
//!
//! A start event never joins an open run. Otherwise its ids would depend on how fast that run finishes.
//!
//! - INV-RENEW-2: each start event begins one run, whose ids are its own and do not depend on when earlier runs finish.
//! - INV-RENEW-3: start events begin their runs in the order in which they arrived.
//! - INV-RENEW-4: a message behind a waiting start event is kept for the next run, unless the open run reacts to it. It does
//!   not reach a run that only waits for its last command (`late`).
//!
//! Limits: [`WAITING_MAX`] waiting messages, and [`WAITING_BYTES_MAX`].

use super::erase::remove_responses;
use super::history::Received;
use super::instance::Instance;
use super::registry::{faults, marks};
use super::replay::ReplayResult;
use super::starts::{Starts, covers};
use super::transition::{InstanceEvent, PriorState, Sagas, Transition};
use super::{Incoming, ReactionOutcome, Requests, WAITING_MAX, keys};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json;
use cloudlysis_machine::store::{ReadTxn, Table, scan_prefix};
use cloudlysis_machine::time::Now;
use cloudlysis_manifest::manifest::SagaDef;
use cloudlysis_manifest::program::{Gas, contract};
use std::ops::ControlFlow;
use std::sync::Arc;

/// No further message can wait if those that wait already are larger than this.
const WAITING_BYTES_MAX: usize = 256 << 10;

/// The cause of the dead letter for a message that can no longer wait.
pub(super) const TOO_MANY_RUNS: &str = "too_many_runs";

impl Instance {
    /// The number of runs before this one, since the retention last removed the instance.
    #[must_use]
    pub const fn earlier_runs(&self) -> u64 {
        self.starts.earlier_runs
    }

    /// The number of this run. The first one is 1.
    #[must_use]
    pub const fn run(&self) -> u64 {
        self.earlier_runs() + 1
    }

    /// Takes over what an earlier row knew about start events. `cause` is the one with which this row starts.
    /// If this run starts no later than an earlier one, the time does not tell their ids apart, so `cause` becomes part of
    /// them.
    pub(super) fn inherit(&mut self, starts: Starts, cause: &str) {
        if self.began_at <= starts.latest_start
            && let Some(steps) = &mut self.steps
        {
            steps.set_first_cause(cause);
        }
        self.starts = starts;
    }

    /// What a finished run passes on to the next one, which starts with `cause`.
    fn starts_for_next_run(&self, cause: &str) -> Starts {
        let mut starts = self.starts.clone();
        if let Some(first) = self.first_cause() {
            starts.remember(first);
        }
        starts.remember(cause);

        starts.overtakers.retain(|overtaker| !covers(cause, overtaker));
        starts.earlier_runs += 1;
        starts.latest_start = starts.latest_start.max(self.began_at);
        starts.reacted_to = starts.reacted_to.max(self.reacted_to);
        starts
    }

    fn first_seq(&self) -> Option<u64> {
        self.began_with.as_ref().map(|began| began.stream_seq)
    }

    /// Whether an event is from the time of an earlier run. Its sequence alone does not tell: the stream may be a new one.
    fn is_of_earlier_run(&self, happened: &InstanceEvent) -> bool {
        let is_earlier_in_stream = happened.stream_seq.is_some() && happened.stream_seq < self.first_seq();
        // A copy that was published again has a new sequence, but its old version.
        let has_earlier_version = self.first_cause().is_some_and(|first| covers(first, &happened.cause));
        let is_before_start = (is_earlier_in_stream || has_earlier_version) && happened.at <= self.began_at;
        self.earlier_runs() > 0 && (is_before_start || self.starts.overtakers.contains(&happened.cause))
    }
}

impl Sagas {
    /// Whether a message for an open instance is for another run than the current one.
    pub(super) fn is_for_other_run(
        &self,
        definition: &SagaDef,
        instance: &Instance,
        happened: &InstanceEvent,
    ) -> bool {
        definition.has_many_runs
            && (definition.is_started_by(&happened.trigger)
                || instance.is_of_earlier_run(happened)
                || self.is_left_for_next_run(definition, instance, happened))
    }

    /// Whether a start event waits, and no case of the program for this message applies to the open run.
    fn is_left_for_next_run(
        &self,
        definition: &SagaDef,
        instance: &Instance,
        happened: &InstanceEvent,
    ) -> bool {
        // Injected fault: the open run gets the message anyway.
        if instance.starts.waiting.is_empty() || self.config.faults.has(faults::SAGA_RUN_TAKES_ALL) {
            return false;
        }
        let Some(program) = definition.on_event.get(&happened.trigger) else { return false };

        let mut gas = Gas::new(self.config.gas_max);
        contract::react(program, &instance.state, &happened.event, &mut gas)
            .is_ok_and(|reaction| reaction.is_empty)
    }

    /// The definition of the run that this message begins, if it begins one.
    pub(super) fn definition_of_next_run(
        &self,
        finished: &Instance,
        happened: &InstanceEvent,
    ) -> Option<&Arc<SagaDef>> {
        let current = self.config.definitions.get(&happened.saga)?;
        let may_run_again = current.has_many_runs || finished.is_replaced_by(happened);
        let starts = may_run_again && current.is_started_by(&happened.trigger);
        (starts && !finished.has_received_start(&happened.cause)).then_some(current)
    }

    /// Whether a finished instance begins a new run with this message.
    pub(crate) fn begins_next_run(&self, finished: &Instance, incoming: &Incoming) -> bool {
        let Incoming::Happened(happened) = incoming else { return false };
        self.definition_of_next_run(finished, happened).is_some()
    }

    /// Handles a message for another run than the open one. It waits, unless it is repeated or its run is over.
    pub(super) fn wait_for_next_run<I, O>(
        &mut self,
        now: Now,
        transition: &Transition<'_>,
        mut instance: Instance,
        happened: &InstanceEvent,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<ReactionOutcome, Halt> {
        let starts = transition.definition.is_started_by(&happened.trigger);
        let is_past = if starts {
            instance.has_received_start(&happened.cause)
        } else {
            instance.is_of_earlier_run(happened)
        };
        if is_past {
            cx.mark(marks::SAGA_DUPLICATE_CAUSE);
            return Ok(ReactionOutcome::Applied(Requests::default()));
        }

        let waiting = &instance.starts.waiting;
        if waiting.len() >= WAITING_MAX || json::encode(waiting).len() > WAITING_BYTES_MAX {
            let detail = format!("{} messages already wait until the current run finishes", waiting.len());
            return Ok(ReactionOutcome::Poisoned(Cause { kind: TOO_MANY_RUNS.into(), detail }));
        }

        instance.starts.waiting.push(InstanceEvent { starts, ..happened.clone() });
        self.write(now, transition, PriorState::Running, instance, None, cx)?;
        Ok(ReactionOutcome::Applied(Requests::default()))
    }

    /// A run has finished: the messages that have waited for that become the first late messages of the instance.
    pub(super) fn release_waiting(&self, instance: &mut Instance) {
        let mut waiting = instance.starts.take_waiting();
        // Injected fault: the last one comes first.
        if self.config.faults.has(faults::SAGA_RUNS_OUT_OF_ORDER) {
            waiting.reverse();
        }
        instance.put_first(waiting);
    }

    /// Replaces a finished run by a new one. If its first program fails, nothing changes.
    pub(super) fn begin_next_run<I, O>(
        &mut self,
        now: Now,
        transition: &Transition<'_>,
        finished: &Instance,
        happened: &InstanceEvent,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<ReactionOutcome, Halt> {
        let InstanceEvent { tenant, saga, correlation, cause, trigger, event, .. } = happened;
        let mut starts = finished.starts_for_next_run(cause);
        // Injected fault: the time of earlier runs is forgotten, so two runs can get the same ids.
        if self.config.faults.has(faults::SAGA_RUNS_SHARE_IDS) {
            starts.latest_start = None;
        }
        let mut instance = self.begin(transition.definition, happened);
        instance.inherit(starts, cause);
        instance.late.clone_from(&finished.late);

        let moment = self.event_time(now, happened, &mut instance);
        let mut requests = match self.react(moment, transition, &mut instance, trigger, event, cx) {
            Ok(requests) => requests,
            Err(error) => return Ok(ReactionOutcome::Poisoned(error)),
        };
        requests.finished = transition.finished(&instance);

        remove_finished_run(transition, finished, cx)?;
        let cause_key = keys::saga_cause(tenant, saga, correlation, cause);
        cx.put(Table::SagaCause, &cause_key, b"");
        instance.record(moment, transition.key, Received::message(trigger, event), cx);
        self.write(now, transition, PriorState::Missing, instance, Some(&cause_key), cx)?;
        Ok(ReactionOutcome::Applied(requests))
    }

    /// What a replayed event means for an instance with many runs. `None` if it means the same as for any instance.
    pub(super) fn replay_result_of_runs(
        &self,
        instance: &Instance,
        happened: &InstanceEvent,
    ) -> Option<ReplayResult> {
        let is_final = instance.status.is_final();
        let definition = if is_final {
            self.config.definitions.get(&happened.saga)?
        } else {
            self.by_hash.get(&instance.definition)?
        };
        if !definition.has_many_runs {
            return None;
        }

        let starts = definition.is_started_by(&happened.trigger);
        if starts && instance.has_received_start(&happened.cause) {
            return Some(ReplayResult::Known);
        }

        // An event up to the last one that a finished run reacted to may have been applied.
        let earlier = instance.starts.reacted_to;
        if is_final {
            let last = earlier.max(instance.reacted_to);
            let is_later = last.is_some() && happened.stream_seq > last;
            return (starts && is_later).then_some(ReplayResult::Begins);
        }
        // An event up to the start of the open run belongs to an earlier run, which has ended.
        (happened.stream_seq <= earlier.max(instance.first_seq())).then_some(ReplayResult::Ended)
    }
}

/// Deletes what belongs to a finished run, apart from its row.
fn remove_finished_run<I, O>(
    transition: &Transition<'_>,
    finished: &Instance,
    cx: &mut Cx<'_, I, O>,
) -> Result<(), Halt> {
    let Transition { tenant, saga, correlation, key, .. } = *transition;
    if let Some(index) = retention_index(cx.txn(), key, finished)? {
        cx.delete(Table::Ended, &index);
    }

    // An erasure finds effects only through the row and the history of their run.
    if transition.definition.names.hides_values {
        remove_responses((tenant, saga, correlation), finished, cx)?;
    }

    for (table, prefix) in [
        (Table::SagaDone, keys::saga_done_prefix(tenant, saga, correlation)),
        (Table::SagaHistory, keys::saga_history_prefix(key)),
    ] {
        let mut parts = Vec::new();
        scan_prefix(cx.txn(), table, &prefix, &mut |part, _| {
            parts.push(part.to_vec());
            ControlFlow::Continue(())
        })?;
        parts.iter().for_each(|part| cx.delete(table, part));
    }
    Ok(())
}

/// The key of a finished instance in the index for retention.
fn retention_index(txn: &dyn ReadTxn, key: &[u8], finished: &Instance) -> Result<Option<Vec<u8>>, Halt> {
    if let Some(at) = finished.ended_at {
        return Ok(Some(retention::finished(FinishedKind::Instance, at, key)));
    }

    // Earlier releases did not record the time in the row. Their entries are the oldest, so they are found first.
    let mut found = None;
    scan_prefix(txn, Table::Ended, &[FinishedKind::Instance.byte()], &mut |index, _| {
        if retention::parse_finished(index).is_some_and(|(_, _, row)| row == key) {
            found = Some(index.to_vec());
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;
    Ok(found)
}
