//! Compares what a runner does with the histories of its instances.
//!
//! | check | invariant |
//! |---|---|
//! | each command, read, call and job was requested by a reaction, and no request has two ids | INV-ONCE-1 |
//! | each command that a reaction has requested is sent | INV-ONCE-1 |
//! | no event is in two runs of an instance | INV-SAGA-1 |
//! | a step ends as its child has ended | INV-SAGA-22 |
//! | a row has the events to which its reader has reacted, and those of its earlier commands | INV-PRJ-8 |
//! | the definition gives each history again, and the same state | INV-SAGA-4 |

use super::logs::Logs;
use super::rows::unreadable;
use super::{End, Violation};
use crate::app::Editions;
use crate::generated::manifests::{CORRECTED_LEVEL, RETAKE, TOTALS};
use crate::generated::payments::is_of_bills;
use cloudlysis_core::aggregate::AggregateKey;
use cloudlysis_core::effect::{self, LedgerRow};
use cloudlysis_core::manifest::{SagaDef, Trigger, WorkOutcome};
use cloudlysis_core::outbox::{self, Body, Origin, Row, RowsPart};
use cloudlysis_core::program::contract::{CommandTarget, ReadSource, ReadTarget, Target};
use cloudlysis_core::query::{Position, PositionStatus, View};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::compare::Difference;
use cloudlysis_core::saga::history::{self, Entry, Received};
use cloudlysis_core::saga::{Instance, Status, keys};
use cloudlysis_core::wire::envelope::{Command, Read, SagaRef};
use cloudlysis_core::wire::id::{CommandId, TenantId};
use cloudlysis_core::{Halt, ReadTxn, Table};
use cloudlysis_io_sim::store::Change;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The suffix of the key of an entry: a colon and its position.
const POSITION_BYTES: usize = 3;

/// A target, with everything that is sent to it.
#[derive(Clone, Debug, Default)]
struct Demand {
    /// How often reactions have requested it.
    requests: usize,
    /// The ids under which it was sent.
    ids: BTreeSet<CommandId>,
    is_command: bool,
}

/// The aggregate and the sequence of a message in the event stream.
type Stored = (AggregateKey, u64);

#[derive(Clone, Debug, Default)]
pub(super) struct Histories {
    /// By tenant and target, as JSON.
    demands: BTreeMap<(TenantId, String), Demand>,
    /// The work that has been in the outbox or in its dead letters. A replay puts it into the outbox, and is no new request.
    queued: BTreeSet<CommandId>,
    /// By row of an instance: the events that it knows.
    known: BTreeMap<Vec<u8>, Vec<Stored>>,
    /// The events in all histories: by row of an instance, aggregate and version.
    applied: BTreeSet<(Vec<u8>, String, u64)>,
    /// By read: the events that its instance knew.
    promised: BTreeMap<CommandId, Vec<Stored>>,
    /// By step that has started a child: how the child has ended.
    children: BTreeMap<CommandId, (Status, Value)>,
}

fn once(detail: String) -> Violation {
    Violation::new(invariants::ONCE_1, detail)
}

fn written(changes: &[Change], table: Table) -> impl Iterator<Item = (&[u8], &[u8])> {
    let of_table = changes.iter().filter(move |change| change.table == table);
    of_table.filter_map(|change| Some((change.key.as_slice(), change.after.as_deref()?)))
}

/// The entries that a commit adds to histories, each with the key of its instance.
pub(super) fn entries(
    changes: &[Change],
) -> impl Iterator<Item = Result<(&[u8], Entry<'static>), Violation>> {
    written(changes, Table::SagaHistory).map(|(key, row)| {
        Ok((&key[..key.len() - POSITION_BYTES], Entry::decode(row).map_err(|halt| unreadable(&halt))?))
    })
}

/// The work that a change adds as a hold, or as an effect that may have been called.
fn undecided_work(change: &Change, rows: &dyn ReadTxn) -> Option<(TenantId, SagaRef, Target)> {
    let row = change.after.as_ref().filter(|_| change.before.is_none())?;
    if change.table == Table::Effect {
        let row = LedgerRow::decode(row).ok().filter(|row| row.ambiguous > 0)?;
        let (tenant, _) = effect::keys::parse_effect(&change.key)?;
        let call = row.call?;
        return Some((tenant, call.saga?, Target::Effect { name: row.effect, payload: call.payload }));
    }

    let entry: outbox::Entry = if let Some(entry) = queued_entry(change) {
        // A new run may have made the other entries, and its history has those.
        Some(entry).filter(|entry| entry.origin.work().is_some_and(|work| !has_step(rows, work)))?
    } else {
        let is_hold = change.table == Table::SagaDone && change.key.starts_with(b"hold:");
        let hold: Value = is_hold.then(|| serde_json::from_slice(row).ok())??;
        serde_json::from_value(hold["entry"].clone()).ok()?
    };
    let target = match &entry.body {
        Body::Command(command) => target_of(command),
        Body::Message { .. } => {
            let call = entry.body.effect_command()?;
            Target::Effect { name: call.effect, payload: call.payload }
        }
    };
    let work = entry.origin.work()?;
    Some((work.tenant.clone(), work.saga.clone(), target))
}

/// The entry that a change adds to the outbox or to its dead letters. Behind a dead letter, an entry becomes one at once.
fn queued_entry(change: &Change) -> Option<outbox::Entry> {
    let row = change.after.as_ref().filter(|_| change.before.is_none())?;
    if change.table == Table::Outbox {
        return Some(Row::decode(row).ok()?.entry);
    }

    let is_dead_letter = change.table == Table::DeadLetter && change.key.starts_with(b"deadletter:outbox:");
    let body = row.splitn(2, |byte| *byte == b'\n').nth(1).filter(|_| is_dead_letter)?;
    serde_json::from_slice(body).ok()
}

fn queued_work(change: &Change) -> Option<CommandId> {
    Some(queued_entry(change)?.origin.work()?.work_id.clone())
}

fn has_step(rows: &dyn ReadTxn, work: &outbox::WorkRef) -> bool {
    let row = rows.get(Table::Saga, &keys::saga(&work.tenant, &work.saga.saga, &work.saga.correlation));
    let instance = row.ok().flatten().and_then(|row| Instance::decode(row).ok());
    instance.is_some_and(|instance| instance.works.iter().any(|own| own.id == work.work_id))
}

/// The number of the run in the row of an instance.
fn run_in(row: Option<&Vec<u8>>) -> u64 {
    row.and_then(|row| Instance::decode(row).ok()).map_or(1, |instance| instance.run())
}

/// Whether an operator has restarted a `retake` in this commit.
pub(super) fn is_restarted(change: &Change) -> bool {
    let restarts = |row: &Option<Vec<u8>>| Some(Instance::decode(row.as_ref()?).ok()?.restarts);
    let is_retake = change.table == Table::Saga
        && keys::parse_saga(&change.key).is_some_and(|(_, saga, _)| saga.as_str() == RETAKE);
    is_retake && restarts(&change.before).is_some_and(|before| restarts(&change.after) > Some(before))
}

/// The step that has this command.
pub(super) fn target_of(command: &Command) -> Target {
    let Command { aggregate, id, name, mut payload, .. } = command.clone();
    // An operator has added this level.
    if payload["contact"]["level"] == CORRECTED_LEVEL {
        payload["contact"] = json!({});
    }

    match command.read {
        None => Target::Command(CommandTarget { aggregate, id, name, payload }),
        Some(Read::State) => Target::Read(ReadTarget { source: ReadSource::Aggregate(aggregate), id }),
        Some(Read::Row | Read::Page) => Target::Read(ReadTarget { source: ReadSource::View(aggregate), id }),
    }
}

impl Histories {
    pub(super) fn on_changes(
        &mut self,
        changes: &[Change],
        rows: &dyn ReadTxn,
        logs: &Logs,
    ) -> Result<(), Violation> {
        for (_, row) in written(changes, Table::Saga) {
            let instance = Instance::decode(row).map_err(|halt| unreadable(&halt))?;
            if let Some(parent) = instance.parent.filter(|_| instance.status.is_final()) {
                // An erasure can remove the result of a child while it is on its way to the parent.
                let may_be_erased =
                    instance.state.is_null() && logs.timelines().any(|timeline| timeline.is_erased);
                if !may_be_erased {
                    self.children
                        .insert(parent.command_id, (instance.status, instance.result.unwrap_or_default()));
                }
            }
        }

        let mut new_entries = entries(changes).collect::<Result<Vec<_>, _>>()?;
        for restarted in changes.iter().filter(|change| is_restarted(change)) {
            self.on_restart(&restarted.key, &mut new_entries);
        }
        for (instance, entry) in new_entries {
            self.on_entry(instance, &entry, logs)?;
        }

        self.add_requests_of_replaced_runs(changes, rows);
        self.add_requests_of_equal_entries(changes, rows)?;
        self.queued.extend(changes.iter().filter_map(queued_work));

        for (_, row) in written(changes, Table::Outbox) {
            let Row { entry, .. } = Row::decode(row).map_err(|halt| unreadable(&halt))?;
            if let Origin::Read(work) | Origin::Rows(work, RowsPart::FirstPage) = entry.origin {
                let instance = keys::saga(&work.tenant, &work.saga.saga, &work.saga.correlation);
                self.promised.insert(work.work_id, self.known.get(&instance).cloned().unwrap_or_default());
            }
        }
        Ok(())
    }

    /// A restart writes the kept entries again, so they are not new. Then it applies one message again, and records itself.
    fn on_restart(&mut self, instance: &[u8], entries: &mut Vec<(&[u8], Entry<'static>)>) {
        let is_restart = |entry: &Entry<'_>| matches!(&entry.received, Received::Operator { verb, .. } if verb == "restart");
        let first = entries.iter().position(|(key, _)| *key == instance);
        let restart = entries.iter().rposition(|(key, entry)| *key == instance && is_restart(entry));
        let Some((first, restart)) = first.zip(restart).filter(|(first, restart)| first < restart) else {
            return;
        };

        entries.drain(first..restart - 1);
        let tenant = keys::parse_saga(instance).map(|(tenant, ..)| tenant);
        if let Some(event) = tenant.and_then(|tenant| entries[first].1.received.event_message(&tenant)) {
            self.applied.remove(&(instance.to_vec(), event.route().subject().to_string(), event.version));
        }
    }

    /// An entry of a new run can equal the one that it replaces, and then it is no change.
    fn add_requests_of_equal_entries(
        &mut self,
        changes: &[Change],
        rows: &dyn ReadTxn,
    ) -> Result<(), Violation> {
        let is_replaced = |change: &&Change| {
            change.table == Table::Saga && run_in(change.after.as_ref()) > run_in(change.before.as_ref())
        };
        let is_changed =
            |key: &[u8]| changes.iter().any(|change| change.table == Table::SagaHistory && change.key == key);

        for Change { key, .. } in changes.iter().filter(is_replaced) {
            let Some((tenant, ..)) = keys::parse_saga(key) else { continue };
            let prefix = [key.as_slice(), b":"].concat();
            for (_, row) in
                Table::SagaHistory.rows(rows, &prefix).flatten().filter(|(key, _)| !is_changed(key))
            {
                for requested in Entry::decode(&row).map_err(|halt| unreadable(&halt))?.decided.work {
                    self.demand_for(&tenant, &requested.work.target).requests += 1;
                }
            }
        }
        Ok(())
    }

    /// A rebuild or a kill can replace a run in the commit in which that has requested work. Only the work itself shows that.
    fn add_requests_of_replaced_runs(&mut self, changes: &[Change], rows: &dyn ReadTxn) {
        let is_replaced = |tenant: &TenantId, step: &SagaRef| {
            let key = keys::saga(tenant, &step.saga, &step.correlation);
            let change = changes.iter().find(|change| change.table == Table::Saga && change.key == key);
            change.is_some_and(|change| run_in(change.after.as_ref()) > run_in(change.before.as_ref()))
        };

        let is_replayed = |change: &Change| queued_work(change).is_some_and(|id| self.queued.contains(&id));
        let new = changes.iter().filter(|change| !is_replayed(change));
        for (tenant, step, target) in Vec::from_iter(new.filter_map(|change| undecided_work(change, rows))) {
            if is_replaced(&tenant, &step) {
                self.demand_for(&tenant, &target).requests += 1;
            }
        }
    }

    fn on_entry(&mut self, instance: &[u8], entry: &Entry<'_>, logs: &Logs) -> Result<(), Violation> {
        let Some((tenant, ..)) = keys::parse_saga(instance) else { return Ok(()) };
        for requested in &entry.decided.work {
            let demand = self.demand_for(&tenant, &requested.work.target);
            demand.requests += 1;
            demand.is_command = matches!(requested.work.target, Target::Command(_));
        }

        if let Some(event) = entry.received.event_message(&tenant)
            && !self.applied.insert((instance.to_vec(), event.route().subject().to_string(), event.version))
        {
            return Err(Violation::new(
                invariants::SAGA_1,
                format!("{} gets {event:?} again", instance.escape_ascii()),
            ));
        }

        let Received::Message { trigger, event } = &entry.received else { return Ok(()) };
        let stored = match &**trigger {
            Trigger::Work { outcome: WorkOutcome::Accepted, .. } => {
                event["payload"]["seq"].as_u64().and_then(|seq| logs.aggregate_at(seq).zip(Some(seq)))
            }
            Trigger::Work { outcome, .. } => return self.check_end_of_child(*outcome, event),
            Trigger::Timer { .. }
            | Trigger::Signal { .. }
            | Trigger::Schedule { .. }
            | Trigger::Parent { .. } => None,
            Trigger::Event { .. } => entry.received.event_message(&tenant).and_then(|event| {
                let seq = logs.sequence_of(&event)?;
                Some((AggregateKey { tenant, kind: event.aggregate, id: event.id }, seq))
            }),
        };
        self.known.entry(instance.to_vec()).or_default().extend(stored);
        Ok(())
    }

    fn demand_for(&mut self, tenant: &TenantId, target: &Target) -> &mut Demand {
        self.demands.entry((tenant.clone(), json!(target).to_string())).or_default()
    }

    fn check_end_of_child(&self, outcome: WorkOutcome, event: &Value) -> Result<(), Violation> {
        let step = event["command_id"].as_str().and_then(|id| CommandId::parse(id).ok());
        let Some((status, result)) = step.and_then(|step| self.children.get(&step)) else { return Ok(()) };

        let expected = if *status == Status::Completed {
            (WorkOutcome::Succeeded, result.clone())
        } else {
            (WorkOutcome::Failed, json!({ "error": status.as_str(), "result": result }))
        };
        if expected == (outcome, event["payload"].clone()) {
            return Ok(());
        }
        Err(Violation::new(
            invariants::SAGA_22,
            format!("a child has ended with {expected:?}, and its parent gets {event}"),
        ))
    }

    /// Called when a command or a read is sent, a call is made, or a job is taken.
    pub(super) fn on_sent(
        &mut self,
        tenant: &TenantId,
        id: &CommandId,
        target: &Target,
    ) -> Result<(), Violation> {
        let demand = self.demand_for(tenant, target);
        demand.ids.insert(id.clone());
        if demand.ids.len() <= demand.requests {
            return Ok(());
        }
        Err(once(format!("{target:?} of {tenant:?} is sent as {id}, but histories have only {demand:?}")))
    }

    pub(super) fn on_row_read(&self, read: &Command, rows: &dyn ReadTxn) -> Result<(), Halt> {
        let Some(view) = View::open(rows, &read.tenant, &read.aggregate)? else { return Ok(()) };
        let stream = view.as_of(rows)?.stream;

        for (key, seq) in self.promised.get(&read.command_id).into_iter().flatten() {
            // The dead letters of an aggregate do not concern the rows of others.
            let is_in_row = read.aggregate.as_str() != TOTALS || key.id == read.id;
            let position = Position {
                seq: *seq,
                stream,
                aggregate: is_in_row.then(|| (key.kind.clone(), key.id.clone())),
            };
            let status = view.has_reached(rows, &position)?;
            cloudlysis_core::invariant!(
                status == PositionStatus::Yes,
                invariants::PRJ_8,
                "{} reads view {}, which lacks {position}: {status:?}",
                read.command_id,
                read.aggregate
            );
        }
        Ok(())
    }

    /// The new store applies old events again, and its children can end differently.
    pub(super) fn on_runner_lost(&mut self) {
        self.children.clear();
        self.queued.clear();
        self.known.clear();
        self.promised.clear();
        self.applied.clear();
    }

    /// `blocked` has the instances in which a deployment has made a program fail.
    pub(super) fn check_end(
        &self,
        end: &End<'_>,
        logs: &Logs,
        blocked: &BTreeSet<Vec<u8>>,
    ) -> Result<(), Violation> {
        let is_unsent = |demand: &Demand| demand.is_command && demand.ids.len() < demand.requests;
        if let Some((target, demand)) = self
            .demands
            .iter()
            .find(|((tenant, _), demand)| is_unsent(demand) && !logs.departed.contains(tenant))
        {
            return Err(once(format!("{target:?} was requested more often than sent: {demand:?}")));
        }

        for (key, row) in end.runner.table(Table::Saga) {
            let instance = Instance::decode(row).map_err(|halt| unreadable(&halt))?;
            let difference =
                difference_to_replay(&end.runner, key, &instance, end.editions, blocked.contains(key));
            if let Some(detail) = difference.map_err(|halt| unreadable(&halt))? {
                return Err(Violation::new(invariants::SAGA_4, detail));
            }
        }
        Ok(())
    }
}

/// What the definition of an instance decides differently when it gets the history again.
fn difference_to_replay(
    rows: &dyn ReadTxn,
    key: &[u8],
    instance: &Instance,
    editions: &Editions,
    was_blocked: bool,
) -> Result<Option<String>, Halt> {
    let Some((tenant, saga, id)) = keys::parse_saga(key) else { return Ok(None) };
    let history = history::read(rows, (&tenant, &saga, &id), instance)?;
    let Some(definition) = editions.saga(&instance.definition) else { return Ok(None) };
    let is_of_other_definition = |entry: &Entry<'_>| match &entry.received {
        Received::Operator { verb, .. } => verb == "migrate",
        // An event can wait for a run whose definition does not correlate it. A replay does not deliver it.
        Received::Message { trigger, .. } => {
            let is_unknown =
                matches!(**trigger, Trigger::Event { .. }) && !definition.on_event.contains_key(trigger);
            is_unknown && editions.deployed.len() > 1
        }
        Received::NextCompensation | Received::Discard | Received::Postponed { .. } => false,
    };
    // A history does not say which upcasts its events have had.
    let may_have_other_upcasts = is_of_bills(saga.as_str()) && editions.deployed.len() > 1;
    // A finished run records the start events that a later definition with `runs: one` ignores.
    let has_lost_runs = |current: &Arc<SagaDef>| definition.has_many_runs && !current.has_many_runs;
    let may_ignore_starts = editions.all().filter_map(|app| app.sagas.get(&saga)).any(has_lost_runs);
    if may_have_other_upcasts
        || may_ignore_starts
        || history.entries.iter().chain(&history.newest).any(is_of_other_definition)
    {
        return Ok(None);
    }

    let comparison = cloudlysis_core::saga::compare::compare(&history, definition, &editions.first.natives)?;
    // A history does not say that the compensation after a step has failed, and the replay knows no deployment.
    let has_failed_compensation = |difference: &Difference| {
        difference.recorded.status == "compensating" && difference.recorded.work.is_empty()
    };
    if was_blocked && comparison.differences.first().is_some_and(has_failed_compensation) {
        return Ok(None);
    }

    let has_same_state = comparison.state.as_ref().is_none_or(|state| *state == instance.state);
    if comparison.differences.is_empty() && has_same_state {
        return Ok(None);
    }
    let state = &instance.state;
    Ok(Some(format!("{saga} {id} of {tenant:?} has the state {state}, and its replay {comparison:?}")))
}
