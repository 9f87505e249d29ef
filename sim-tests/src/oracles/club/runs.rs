//! Checks start events: each bill begins one run of the dues, in order, and the trial reports those that it ignores.

use crate::club::{DUES, Member, TRIAL};
use crate::oracles::logs::Logs;
use crate::oracles::rows::{broken, unreadable};
use crate::oracles::{End, Turn, Violation};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::history::{self, Received};
use cloudlysis_core::saga::{Instance, Status, keys, queries};
use cloudlysis_core::wire::id::{CommandId, Name};
use cloudlysis_io_sim::store::Change;
use std::collections::BTreeMap;

/// The work items and the runs so far.
#[derive(Clone, Debug, Default)]
pub(in crate::oracles) struct Runs {
    /// By work item of any saga of the club: the month of its run.
    works: BTreeMap<CommandId, Option<u64>>,
    /// By row of the dues: the month of the last run.
    months: BTreeMap<Vec<u8>, Option<u64>>,
}

impl Runs {
    /// Checks INV-RENEW-2 and INV-RENEW-3: no two runs share an id, and no run follows one for a later month.
    pub(in crate::oracles) fn on_written(
        &mut self,
        turn: &Turn<'_>,
        change: &Change,
        instance: &Instance,
    ) -> Result<(), Violation> {
        let month = instance.state["month"].as_u64();
        for work in &instance.works {
            let first = *self.works.entry(work.id.clone()).or_insert(month);
            if first != month {
                let detail = format!("the months {first:?} and {month:?} both have {work:?}");
                return Err(broken(invariants::RENEW_2, turn, change, &detail));
            }
        }

        let is_dues = keys::parse_saga(&change.key).is_some_and(|(_, saga, _)| saga.as_str() == DUES);
        match self.months.insert(change.key.clone(), month) {
            Some(earlier) if is_dues && earlier > month => Err(broken(
                invariants::RENEW_3,
                turn,
                change,
                &format!("month {month:?} follows {earlier:?}"),
            )),
            Some(_) | None => Ok(()),
        }
    }
}

/// Checks INV-RENEW-2 at the end: each month was opened exactly once, and ended at most once.
pub(in crate::oracles) fn check_months(member: &Member, logs: &Logs) -> Result<(), Violation> {
    let notes = logs.notes_of(member);
    let count = |month: usize, kinds: &[&str]| {
        let is_counted = |note: &&&serde_json::Value| kinds.iter().any(|what| note["what"] == *what);
        notes.iter().filter(|note| note["month"] == month).filter(is_counted).count()
    };

    for month in 0..member.months.len() {
        if count(month, &["opened"]) != 1 || count(month, &["settled", "waived", "expired"]) > 1 {
            let detail =
                format!("month {month} of {:?} {}: the notes are {notes:?}", member.tenant, member.id);
            return Err(Violation::new(invariants::RENEW_2, detail));
        }
    }
    Ok(())
}

/// Checks INV-RENEW-1 at the end: the history of a trial has each bill once, whether the trial had finished or not.
pub(in crate::oracles) fn check_ignored(member: &Member, end: &End<'_>) -> Result<(), Violation> {
    let key = (&member.tenant, &Name::parse(TRIAL).expect("a name"), &member.id);
    let instance = queries::show(&end.runner, key.0, key.1, key.2).map_err(|halt| unreadable(&halt))?;

    // An operator who kills an instance also drops the messages that were held for it.
    let Some(instance) = instance.filter(|instance| instance.status != Status::Killed) else { return Ok(()) };
    let history = history::read(&end.runner, key, &instance).map_err(|halt| unreadable(&halt))?;

    let is_bill = |received: &Received<'_>| matches!(received, Received::Message { event, .. } if event["name"] == "month_billed");
    let bills = history.entries.iter().filter(|entry| is_bill(&entry.received)).count();
    if bills == member.months.len() {
        return Ok(());
    }
    let detail = format!("the trial of {key:?} has {bills} of {} bills in its history", member.months.len());
    Err(Violation::new(invariants::RENEW_1, detail))
}
