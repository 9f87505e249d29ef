//! Checks each change to the row of a saga instance.

use super::erased_aggregates::is_of_erased;
use super::rows::{broken, unreadable};
use super::{Context, Turn, Violation};
use crate::generated::payments::is_of_bills;
use cloudlysis_core::Table;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::history::{self, Received};
use cloudlysis_core::saga::{Instance, PendingTimer, Status, Work, WorkState, keys};
use cloudlysis_core::timers::Timer;
use cloudlysis_core::wire::id::CommandId;
use cloudlysis_io_sim::store::Change;
use serde_json::Value;
use std::collections::BTreeSet;

/// Checks INV-SAGA-1, INV-SAGA-2, INV-SAGA-3, INV-SAGA-6 and INV-SAGA-7 in the rows of instances.
pub(super) fn check_saga(turn: &Turn<'_>, change: &Change, context: &Context<'_>) -> Result<(), Violation> {
    let decode = |row: &Option<Vec<u8>>| row.as_deref().map(Instance::decode).transpose();
    let before = decode(&change.before).map_err(|halt| unreadable(&halt))?;
    let after = decode(&change.after).map_err(|halt| unreadable(&halt))?;
    if let (Some(before), Some(after)) = (&before, &after)
        && is_next_run(before, after)
        && !may_run_again(turn, before, after, context)
    {
        return Err(broken(invariants::SAGA_2, turn, change, "starts again, and has only one run"));
    }

    // A restarted instance and a new run are checked like a new instance.
    let is_restarted = matches!((&before, &after), (Some(before), Some(after)) if is_restart(before, after) || is_next_run(before, after));
    let before = if is_restarted { None } else { before };

    if let Some(before) = &before
        && before.status.is_final()
    {
        return check_finished(turn, change, before, after.as_ref(), context);
    }
    let Some(after) = after else {
        return Err(broken(invariants::SAGA_2, turn, change, "an instance vanishes"));
    };

    if let Some(before) = &before {
        check_paused(turn, change, before, &after)?;
    }
    check_edition(turn, change, before.as_ref(), &after)?;
    if after.status.is_final() {
        check_leftovers(turn, change)?;
    }
    check_names(turn, change, before.as_ref(), &after)?;
    check_repeats(turn, change, &after)?;
    check_children(turn, change, &after)?;
    check_compensations(turn, change, before.as_ref(), &after)
}

/// Whether a later start event or another step of a parent has started the instance again. The earlier run may have finished in
/// the same commit, or its retention may have ended in it.
pub(super) fn is_next_run(before: &Instance, after: &Instance) -> bool {
    after.earlier_runs() > before.earlier_runs()
        || start_of(after) > start_of(before)
        || after.parent != before.parent
}

/// Whether a definition allows several runs, the same parent starts its child again, or the retention of the earlier run has ended
/// in this commit.
fn may_run_again(turn: &Turn<'_>, before: &Instance, after: &Instance, context: &Context<'_>) -> bool {
    let has_many_runs =
        |run: &Instance| turn.editions.saga(&run.definition).is_some_and(|saga| saga.has_many_runs);
    let parent_of =
        |run: &Instance| run.parent.as_ref().map(|parent| (parent.saga.clone(), parent.id.clone()));
    let has_same_parent = after.parent.is_some() && parent_of(before) == parent_of(after);
    has_many_runs(before)
        || has_many_runs(after)
        || has_same_parent
        || (before.status.is_final() && context.forgotten.may_expire())
}

/// The sequence of the event with which an instance has started.
pub(super) fn start_of(instance: &Instance) -> Option<u64> {
    instance.began_with.as_ref().map(|event| event.stream_seq)
}

fn is_restart(before: &Instance, after: &Instance) -> bool {
    before.status.is_final() && after.restarts == before.restarts + 1 && after.began_with == before.began_with
}

/// Checks INV-SAGA-2: after the end of an instance, only the results of its last work items may still be recorded.
fn check_finished(
    turn: &Turn<'_>,
    change: &Change,
    before: &Instance,
    after: Option<&Instance>,
    context: &Context<'_>,
) -> Result<(), Violation> {
    let is_allowed = match after {
        None => context.forgotten.is_expired(change),
        Some(after) => {
            let has_same_works =
                after.works.iter().map(|work| &work.id).eq(before.works.iter().map(|work| &work.id));
            let is_erased = after.state.is_null() && is_of_erased(change, context.logs);
            let has_same_data = after.state == before.state && after.result == before.result;
            after.status == before.status && (has_same_data || is_erased) && has_same_works
        }
    };
    if is_allowed {
        return Ok(());
    }

    let detail = format!("finished as {:?}, and changes to {after:?}", before.status);
    Err(broken(invariants::SAGA_2, turn, change, &detail))
}

/// Checks INV-SAGA-6: an instance does not change while it is paused. Only a migration may convert its state.
fn check_paused(
    turn: &Turn<'_>,
    change: &Change,
    before: &Instance,
    after: &Instance,
) -> Result<(), Violation> {
    // `for_rows` still counts the commands that it has sent.
    let without_rows = |work: &Work| Work { rows: None, ..work.clone() };
    // An outage also postpones the timers of a paused instance, so that its inbox has the right order.
    let as_set = |timer: &PendingTimer| (timer.id.clone(), timer.name.clone(), timer.first_due());
    let stays_paused = before.paused.is_some() && after.paused.is_some();
    let is_unchanged = before.status == after.status
        && (before.state == after.state || before.definition != after.definition)
        && before.works.iter().map(without_rows).eq(after.works.iter().map(without_rows))
        && before.timers.iter().map(as_set).eq(after.timers.iter().map(as_set));
    if !stays_paused || is_unchanged {
        return Ok(());
    }

    let detail = format!("is paused, and goes from {before:?} to {after:?}");
    Err(broken(invariants::SAGA_6, turn, change, &detail))
}

/// Checks INV-SAGA-1. Our sagas never request a step twice. Only an operator can repeat a refused compensation.
fn check_repeats(turn: &Turn<'_>, change: &Change, after: &Instance) -> Result<(), Violation> {
    let counts =
        |work: &&Work| !work.compensates || matches!(work.state, WorkState::InFlight | WorkState::Done);
    let identity = |work: &Work| {
        (work.name.clone(), work.item.as_ref().map(Value::to_string), work.undoes.map(|undoes| undoes.nth))
    };

    // After a deployment, a start event can join an open run. The oracle of money judges that.
    let is_bill = keys::parse_saga(&change.key).is_some_and(|(_, saga, _)| is_of_bills(saga.as_str()));
    if is_bill && turn.editions.deployed.len() > 1 {
        return Ok(());
    }

    // An erasure removes the state, and the items by which the work of a list differs.
    let mut seen = BTreeSet::new();
    if after.state.is_null() || after.works.iter().filter(counts).all(|work| seen.insert(identity(work))) {
        return Ok(());
    }

    let detail = format!("the same work is asked for twice: {:?}", after.works);
    Err(broken(invariants::SAGA_1, turn, change, &detail))
}

/// Checks INV-SAGA-22: of the items of a list that name the same child, only one starts it.
fn check_children(turn: &Turn<'_>, change: &Change, after: &Instance) -> Result<(), Violation> {
    let done = after.works.iter().filter(|work| work.state == WorkState::Done && !work.compensates);
    let mut started = done.filter_map(|work| Some((&work.name, &work.child.as_ref()?.id)));

    let mut seen = BTreeSet::new();
    match started.find(|child| !seen.insert(*child)) {
        Some(child) => {
            Err(broken(invariants::SAGA_22, turn, change, &format!("it has started {child:?} twice")))
        }
        None => Ok(()),
    }
}

/// Checks INV-SAGA-15: no instance starts with an event up to this sequence.
pub(super) fn check_starts(
    turn: &Turn<'_>,
    changes: &[Change],
    last_old_event: u64,
) -> Result<(), Violation> {
    for change in changes.iter().filter(|change| last_old_event > 0 && change.table == Table::Saga) {
        let start = change.after.as_deref().and_then(|row| start_of(&Instance::decode(row).ok()?));
        if let Some(seq) = start.filter(|seq| *seq <= last_old_event) {
            return Err(broken(
                invariants::SAGA_15,
                turn,
                change,
                &format!("it starts with the old event {seq}"),
            ));
        }
    }
    Ok(())
}

/// Checks INV-SAGA-3: compensations begin when no step is in flight, are in the right order, and undo all that was done.
fn check_compensations(
    turn: &Turn<'_>,
    change: &Change,
    before: Option<&Instance>,
    after: &Instance,
) -> Result<(), Violation> {
    let violated = |detail: String| Err(broken(invariants::SAGA_3, turn, change, &detail));

    let old_works = before.map_or(0, |before| before.works.len());
    let compensates_now = after.works.iter().skip(old_works).any(|work| work.compensates);
    let in_flight = after.works.iter().find(|work| work.state == WorkState::InFlight && !work.compensates);
    if compensates_now && let Some(work) = in_flight {
        return violated(format!("undoes while {} is in flight", work.name));
    }

    // A compensation that was refused and then repeated is listed twice.
    let is_compensation = |work: &&Work| work.compensates && work.state != WorkState::NotDone;
    let undone = after.works.iter().filter(is_compensation).filter_map(|work| work.undoes);
    let undone = Vec::from_iter(undone.map(|undoes| undoes.nth));
    if !undone.is_sorted_by(|earlier, later| earlier >= later) {
        return violated(format!("undoes its work items in the order {undone:?}"));
    }

    let Some(definition) = turn.editions.saga(&after.definition) else { return Ok(()) };
    let is_left = |work: &&Work| {
        let must_be_undone =
            work.state.may_have_happened() && definition.compensation.contains_key(&work.name);
        must_be_undone && !undone.contains(&work.nth)
    };
    match after.works.iter().find(is_left).filter(|_| after.status == Status::Compensated) {
        Some(work) if !has_discarded_program(turn, change, after) => {
            violated(format!("{} is {:?}, and was not undone", work.name, work.state))
        }
        Some(_) | None => Ok(()),
    }
}

/// After a deployment, the program of a compensation can fail. An operator who discards it does its work by hand.
fn has_discarded_program(turn: &Turn<'_>, change: &Change, instance: &Instance) -> bool {
    let Some((tenant, saga, id)) = keys::parse_saga(&change.key) else { return false };
    let history = history::read(&turn.rows, (&tenant, &saga, &id), instance);
    turn.editions.deployed.len() > 1
        && history
            .is_ok_and(|history| history.entries.iter().any(|entry| entry.received == Received::Discard))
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

    // An instance forgets the steps of a compensation when the next one begins, which can be in the same turn.
    let is_forgotten = |work: &Work| work.compensates && work.state == WorkState::Done;

    for work in after.works.iter().filter(|work| !is_old(&work.id) && !is_forgotten(work)) {
        if !after.has_asked_for((&tenant, &saga, &correlation), &work.id) {
            return Err(broken(
                invariants::SAGA_13,
                turn,
                change,
                &format!("{work:?} is not named by its step"),
            ));
        }
    }
    Ok(())
}

/// Checks INV-SAGA-8: the edition in an instance's state belongs to the definition that the instance uses.
fn check_edition(
    turn: &Turn<'_>,
    change: &Change,
    before: Option<&Instance>,
    after: &Instance,
) -> Result<(), Violation> {
    let edition = &after.state["edition"];

    // A migrated instance keeps its old edition until it writes a new one, so only a change is checked.
    if before.is_some_and(|before| before.state["edition"] == *edition) {
        return Ok(());
    }

    match turn.editions.edition_of(&after.definition) {
        Some(expected) if edition.is_null() || *edition == expected => Ok(()),
        Some(_) | None => {
            let detail = format!("reacts by {}, and notes edition {edition}", after.definition);
            Err(broken(invariants::SAGA_8, turn, change, &detail))
        }
    }
}

/// Checks INV-SAGA-7: a finished instance has no timers and no stored messages.
fn check_leftovers(turn: &Turn<'_>, change: &Change) -> Result<(), Violation> {
    let left =
        |what: &str| Err(broken(invariants::SAGA_7, turn, change, &format!("finished, and {what} is left")));
    for (_, row) in turn.rows.table(Table::TimerDue) {
        if let Ok(Timer { tenant, saga, correlation, name, .. }) = serde_json::from_slice(row)
            && keys::saga(&tenant, &saga, &correlation) == change.key
        {
            return left(&format!("timer {name}"));
        }
    }

    let is_paused = change
        .after
        .as_ref()
        .and_then(|row| Instance::decode(row).ok())
        .is_some_and(|instance| instance.paused.is_some());
    if is_paused { left("its pause") } else { Ok(()) }
}
