//! Checks the grace period of timers against the outages of the broker (INV-TIME-3).
//!
//! | a timer | must |
//! |---|---|
//! | falls due in the last outage, or within its grace period | be postponed before it fires |
//! | is postponed | have a grace period, and move no further than an outage explains |

use crate::oracles::histories::entries;
use crate::oracles::rows::broken;
use crate::oracles::{Turn, Violation};
use cloudlysis_core::manifest::Trigger;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::history::Received;
use cloudlysis_core::saga::{Instance, POSTPONEMENTS_MAX, PendingTimer, TIMERS_MAX};
use cloudlysis_core::wire::id::{CommandId, Name};
use cloudlysis_core::{Table, Wall};
use cloudlysis_io_sim::clock::Clock;
use cloudlysis_io_sim::server::Outage;
use cloudlysis_io_sim::store::Change;
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default)]
pub(super) struct Grace {
    /// The timers that got a time in the past. Later messages may have been applied before them.
    set_in_past: BTreeSet<CommandId>,
}

impl Grace {
    pub(super) fn on_changes(&mut self, turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
        let now = Clock::started(turn.now_ns, 0).now(turn.now_ns).wall;
        let outage = turn.broker.last_outage();

        for change in changes.iter().filter(|change| change.table == Table::Saga) {
            let decode = |row: &Option<Vec<u8>>| Instance::decode(row.as_ref()?).ok();
            let before = decode(&change.before);
            let earlier = before.as_ref().map_or(&[][..], |instance| &instance.timers);
            let timers = decode(&change.after).map_or_else(Vec::new, |instance| instance.timers);

            for timer in timers.iter().filter(|timer| !earlier.contains(timer)) {
                if timer.due <= now {
                    self.set_in_past.insert(timer.id.clone());
                }
                if timer.postponed.is_some() && !may_be_postponed(timer, outage) {
                    return Err(broken(
                        invariants::TIME_3,
                        turn,
                        change,
                        &format!("{outage:?} postpones {timer:?}"),
                    ));
                }
            }

            let Some((before, outage)) = before.as_ref().zip(outage) else { continue };
            for timer in earlier.iter().filter(|timer| self.needs_grace(before, timer, outage)) {
                if has_entry_of_timer(changes, &change.key, &timer.name)
                    && !is_postponed(changes, &change.key)
                {
                    return Err(broken(
                        invariants::TIME_3,
                        turn,
                        change,
                        &format!("{timer:?} fires despite {outage:?}"),
                    ));
                }
            }
        }
        Ok(())
    }

    fn needs_grace(&self, instance: &Instance, timer: &PendingTimer, outage: Outage) -> bool {
        let end = Wall::from_ms(outage.ended_at.as_ms() + timer.grace_period_ms());
        let is_affected = outage.began_at < timer.due && timer.due < end;

        is_affected
            && timer.grace_period_ms() > 0
            && timer.postponed.is_none_or(|postponed| postponed.times < POSTPONEMENTS_MAX)
            && instance.started_at() < Some(outage.ended_at)
            && !self.set_in_past.contains(&timer.id)
    }
}

/// A timer can follow the other timers of its instance, each by a millisecond.
fn may_be_postponed(timer: &PendingTimer, outage: Option<Outage>) -> bool {
    let longest_ms = timer.grace_period_ms() + TIMERS_MAX as u64;

    timer.grace_period_ms() > 0
        && timer.postponed.is_some_and(|postponed| postponed.times <= POSTPONEMENTS_MAX)
        && outage.is_some_and(|outage| timer.due.ms_since(outage.ended_at) <= longest_ms)
}

/// The timer that has caused an entry, if one has.
pub(in crate::oracles) fn fired_timer<'r>(received: &'r Received<'_>) -> Option<&'r Name> {
    let Received::Message { trigger, .. } = received else { return None };
    let Trigger::Timer { timer } = &**trigger else { return None };
    Some(timer)
}

/// Whether the instance with this key has reacted to the timer in this commit.
pub(super) fn has_entry_of_timer(changes: &[Change], key: &[u8], timer: &Name) -> bool {
    entries(changes).flatten().any(|(own, entry)| own == key && fired_timer(&entry.received) == Some(timer))
}

/// A runner that is behind can postpone a timer and fire it in one commit.
fn is_postponed(changes: &[Change], key: &[u8]) -> bool {
    entries(changes)
        .flatten()
        .any(|(own, entry)| own == key && matches!(entry.received, Received::Postponed { .. }))
}
