//! Checks schedules: every occurrence fires exactly once, in order and not early, or it is skipped or missed for a valid
//! reason. None fires while its schedule is paused. What operators request in addition fires once.
//!
//! The schedules of the simulated application are due every five seconds since 1970, so this module can compute the times.

use super::{Turn, Violation};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::{Instance, keys};
use cloudlysis_core::schedules::{Counts, Request, Row, RowKey, Running};
use cloudlysis_core::wire::id::{CommandId, TenantId};
use cloudlysis_core::{Invariant, ReadTxn, Table, Wall};
use cloudlysis_io_sim::store::Change;
use std::collections::{BTreeMap, BTreeSet};

/// The values of the manifests.
const PERIOD_MS: u64 = 5_000;
const WINDOW_MS: u64 = 20_000;
const OCCURRENCES_MAX: u64 = 3;
const SAGA: &str = "round";
/// The schedules that start this saga.
const SAGAS_BY: [&str; 2] = ["rounds", "queued_rounds"];

fn broken(invariant: Invariant, key: &RowKey, detail: &str) -> Violation {
    Violation::new(invariant, format!("schedule {} of {}: {detail}", key.schedule, key.tenant))
}

/// Checks the changed rows of schedules, and the instances that their occurrences start.
pub(super) fn on_changes(turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
    let mut fired: BTreeMap<TenantId, u64> = BTreeMap::new();
    for change in changes.iter().filter(|change| change.table == Table::Recurring) {
        let read = |row: &Option<Vec<u8>>| row.as_deref().and_then(Row::decode);
        let (Some(key), Some(after)) = (RowKey::parse(&change.key), read(&change.after)) else {
            let detail = format!("{} is not a row of a schedule", String::from_utf8_lossy(&change.key));
            return Err(Violation::new(invariants::CRON_4, detail));
        };

        let before = read(&change.before);
        if let Some(before) = &before {
            check_passed(&key, before, &after)?;
            check_late(&key, before, &after)?;
        }

        // A new row has not fired before.
        let before = before.unwrap_or_else(|| untouched(&after));
        let by_operators = check_requests(&key, &before, &after)?;
        let by_calendar = after.counts.fired - before.counts.fired;
        // The other schedule requests an effect, which may be executed earlier.
        if SAGAS_BY.contains(&key.schedule.as_str()) {
            *fired.entry(key.tenant.clone()).or_default() += by_calendar + by_operators;
        }

        let by_backfill = after.counts.backfilled - before.counts.backfilled;
        if by_calendar + by_backfill > 0 {
            check_pause(&key, &before, &after)?;
        }
        if by_calendar > 0 {
            check_fired(&key, &before, &after)?;
        }
        if by_calendar + by_operators > 0 {
            check_overlap(turn, &key, &before)?;
        }
    }
    check_started(changes, &fired)
}

/// The row of a schedule that has not fired yet.
fn untouched(row: &Row) -> Row {
    Row {
        counts: Counts::default(),
        fired: None,
        running: None,
        asked: Vec::new(),
        backfill: None,
        ..row.clone()
    }
}

/// Checks INV-CRON-6: while a schedule is paused, only triggers of operators fire.
fn check_pause(key: &RowKey, before: &Row, after: &Row) -> Result<(), Violation> {
    match (&before.paused, &after.paused) {
        (Some(paused), Some(still)) if paused.since == still.since => {
            let detail = format!("{:?} fires, {paused:?}", after.fired);
            Err(broken(invariants::CRON_6, key, &detail))
        }
        _ => Ok(()),
    }
}

/// Checks INV-CRON-7 and returns how many occurrences fired on request of operators. Each request has its own key. A
/// backfill fires as many occurrences as its position has moved.
fn check_requests(key: &RowKey, before: &Row, after: &Row) -> Result<u64, Violation> {
    let keys: BTreeSet<&CommandId> = after.asked.iter().map(|request| &request.key).collect();
    let mut triggers = 0;
    let mut expected = remaining_backfill(before);
    for request in &after.asked {
        if before.asked.iter().any(|other| other.key == request.key) {
            continue;
        }
        match request.what {
            Request::Trigger => triggers += 1,
            Request::Backfill { from, to } => expected += due_between(from, to),
        }
    }

    let counts = after.counts;
    let triggered = counts.triggered - before.counts.triggered;
    let backfilled = counts.backfilled - before.counts.backfilled;
    let dropped = counts.dropped - before.counts.dropped;
    let is_once = keys.len() == after.asked.len() && triggers == triggered;
    if is_once && expected == backfilled + dropped + remaining_backfill(after) {
        return Ok(triggered + backfilled);
    }
    let detail =
        format!("{triggered} and {backfilled} fired, {dropped} were given up: {before:?}, {after:?}");
    Err(broken(invariants::CRON_7, key, &detail))
}

/// The number of occurrences from `from` to `to`, both included.
fn due_between(from: Wall, to: Wall) -> u64 {
    (to.as_ms() / PERIOD_MS + 1).saturating_sub(from.as_ms().div_ceil(PERIOD_MS))
}

/// Number of occurrences that a backfill still has to do.
fn remaining_backfill(row: &Row) -> u64 {
    row.backfill.as_ref().map_or(0, |backfill| due_between(backfill.next, backfill.to))
}

/// Checks INV-CRON-3: every occurrence that has passed has fired, is queued, was skipped or was missed.
fn check_passed(key: &RowKey, before: &Row, after: &Row) -> Result<(), Violation> {
    let position = |row: &Row| row.next.map_or(0, |next| next.as_ms() / PERIOD_MS);
    if position(after) < position(before) {
        let detail = format!("{:?} is next after {:?} was", after.next, before.next);
        return Err(broken(invariants::CRON_1, key, &detail));
    }

    // A backfill can repeat all of these occurrences: a failed one has fired before.
    let accounted_for = |row: &Row| {
        let counts = row.counts;
        counts.fired + counts.missed + counts.skipped + u64::from(row.queued.is_some())
    };
    let passed = position(after) - position(before);
    let accounted = accounted_for(after).saturating_sub(accounted_for(before));
    if passed != accounted {
        let detail =
            format!("{passed} occurrences passed, {accounted} are accounted for: {before:?}, {after:?}");
        return Err(broken(invariants::CRON_3, key, &detail));
    }
    Ok(())
}

/// Checks INV-CRON-3: an occurrence that was due when a schedule began to catch up is not skipped.
fn check_late(key: &RowKey, before: &Row, after: &Row) -> Result<(), Violation> {
    let Some((until, next)) = before.late_until.zip(after.next) else { return Ok(()) };
    if after.counts.skipped > before.counts.skipped && next.as_ms() <= until.as_ms() + PERIOD_MS {
        return Err(broken(
            invariants::CRON_3,
            key,
            &format!("a late occurrence is skipped: {before:?}, {after:?}"),
        ));
    }
    Ok(())
}

/// Checks the last occurrence that fired by the calendar: it is not early (INV-CRON-2), it is a new one (INV-CRON-1), and
/// the one before it was not missed without a reason (INV-CRON-3).
fn check_fired(key: &RowKey, before: &Row, after: &Row) -> Result<(), Violation> {
    let Some(fired) = &after.fired else {
        return Err(broken(invariants::CRON_1, key, "counts an occurrence that is not on record"));
    };
    if fired.at < fired.due {
        return Err(broken(invariants::CRON_2, key, &format!("due {:?}, fires {:?}", fired.due, fired.at)));
    }
    let due = fired.due.as_ms();
    if due % PERIOD_MS != 0 || before.fired.as_ref().is_some_and(|last| last.due >= fired.due) {
        let detail = format!("{:?} fires after {:?} did", fired.due, before.fired);
        return Err(broken(invariants::CRON_1, key, &detail));
    }

    // Whether the previous occurrence was allowed to be missed: it was too old, or there were too many.
    let missed = after.counts.missed > before.counts.missed;
    let is_recent = fired.at.as_ms() - (due - PERIOD_MS) <= WINDOW_MS;
    let later = (fired.at.as_ms() - due) / PERIOD_MS + 1;
    if missed && before.queued.is_none() && is_recent && later < OCCURRENCES_MAX {
        let detail = format!("the one before {:?} was missed at {:?}", fired.due, fired.at);
        return Err(broken(invariants::CRON_3, key, &detail));
    }
    Ok(())
}

/// Checks INV-CRON-5: no occurrence fires while the instance of the previous one runs, whoever asks for it.
fn check_overlap(turn: &Turn<'_>, key: &RowKey, before: &Row) -> Result<(), Violation> {
    if let Some(Running::Instance { saga, correlation }) = &before.running {
        let row = turn.rows.get(Table::Saga, &keys::saga(&key.tenant, saga, correlation)).ok().flatten();
        let instance = row.and_then(|row| Instance::decode(row).ok());
        if instance.is_some_and(|instance| !instance.status.is_final()) {
            let detail = format!("another one fires while {correlation} runs");
            return Err(broken(invariants::CRON_5, key, &detail));
        }
    }
    Ok(())
}

/// Checks INV-CRON-1: an occurrence starts its instance in the same commit, and nothing else starts such instances.
fn check_started(changes: &[Change], fired: &BTreeMap<TenantId, u64>) -> Result<(), Violation> {
    let mut started: BTreeMap<TenantId, u64> = BTreeMap::new();
    for change in changes.iter().filter(|change| change.table == Table::Saga && change.before.is_none()) {
        if let Some((tenant, saga, _)) = keys::parse_saga(&change.key)
            && saga.as_str() == SAGA
        {
            *started.entry(tenant).or_default() += 1;
        }
    }

    for tenant in started.keys().chain(fired.keys()) {
        let count = |counts: &BTreeMap<TenantId, u64>| counts.get(tenant).copied().unwrap_or_default();
        if count(&started) != count(fired) {
            let detail = format!(
                "{} rounds of {tenant} fired, {} were started with it",
                count(fired),
                count(&started)
            );
            return Err(Violation::new(invariants::CRON_1, detail));
        }
    }
    Ok(())
}
