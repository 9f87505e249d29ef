//! Leftovers: what a restart may do twice, or leaves out. The *cut* is the entry of the history at which it begins.
//!
//! | leftover | its name |
//! |---|---|
//! | a step from the cut on that may have been carried out, and was not undone | the step |
//! | an event, a signal or an occurrence after the cut | its trigger, such as `signal.packed` |
//! | an event or a signal that came after the end, or still waited then | its trigger |
//! | kept steps whose compensation the current definition has lost | `compensation` |
//! | an aggregate with events that the instance never saw | its type |
//! | a timer that is overdue | the timer |
//! | a history that is incomplete | `history` |
//!
//! Limit: an aggregate is checked only if the instance has received an event of it.

use super::past::{Past, PastStep, message_of};
use crate::last_versions;
use crate::saga::message::aggregate_of;
use crate::saga::{Instance, WorkState};
use cloudlysis_machine::{CollectTree, ReadTxn, Result};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const COMPENSATION: &str = "compensation";
/// How many kinds of messages a finished instance notes. With that many, its list counts as incomplete.
const MISSED_MAX: usize = 100;

/// It has names, ids and numbers, and no value of the instance.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Leftover {
    /// The name by which an operator accepts it.
    pub name: String,
    /// The rest of a sentence that begins with the name.
    pub detail: String,
    /// False if the restart is refused because of it.
    pub accepted: bool,
}

impl Leftover {
    /// Why a restart with these leftovers is refused, if it is.
    #[must_use]
    pub fn refusal(leftovers: &[Self]) -> Option<String> {
        let refused = Vec::from_iter(leftovers.iter().filter(|leftover| !leftover.accepted));
        if refused.is_empty() {
            return None;
        }

        let details =
            Vec::from_iter(refused.iter().map(|Self { name, detail, .. }| format!("`{name}` {detail}")));
        let names = leftovers.iter().map(|leftover| leftover.name.as_str()).collect_tree::<BTreeSet<_>>();
        Some(format!(
            "{}; to accept that, use `--despite {}`",
            details.join("; "),
            Vec::from_iter(names).join(",")
        ))
    }
}

impl Instance {
    /// Notes that this finished instance has ignored a message. Returns whether its row has changed.
    pub(crate) fn note_missed(&mut self, trigger: &Trigger) -> bool {
        let is_new = self.missed.len() < MISSED_MAX && !self.missed.contains(trigger);
        self.missed.extend(is_new.then(|| trigger.clone()));
        is_new
    }
}

/// Nothing for one, and otherwise the number.
pub(super) fn times(count: usize) -> String {
    if count == 1 { String::new() } else { format!(" {count} times") }
}

impl Past<'_> {
    /// All leftovers except those that depend on the current definition: timers and compensations.
    pub(super) fn leftovers(
        &self,
        cut: usize,
        is_accepted: &dyn Fn(&str) -> bool,
        txn: &dyn ReadTxn,
    ) -> Result<Vec<Leftover>> {
        let mut found = self.repeated_steps(cut);
        found.extend(self.later_messages(cut));
        found.extend(self.missed_messages());
        found.extend(self.unseen_events(txn)?);
        if self.history.truncated || self.finished.missed.len() == MISSED_MAX {
            found.push(("history".to_owned(), "is incomplete, so this list may be too".to_owned()));
        }

        Ok(found
            .into_iter()
            .map(|(name, detail)| Leftover { accepted: is_accepted(&name), name, detail })
            .collect())
    }

    fn repeated_steps(&self, cut: usize) -> Vec<(String, String)> {
        let mut by_name = BTreeMap::new();
        for step in self.steps.iter().filter(|step| step.entry >= cut && step.may_have_had_effect()) {
            let (count, is_certain) = by_name.entry(step.name()).or_insert((0_usize, true));
            *count += 1;
            *is_certain &= step.state == WorkState::Done;
        }

        let leftovers = by_name.into_iter().filter_map(|(name, (count, is_certain))| {
            let left = count.checked_sub(self.undone(name)).filter(|left| *left > 0)?;
            let verb = if is_certain { "was" } else { "may have been" };
            Some((name.to_string(), format!("{verb} carried out{}, and is not undone", times(left))))
        });
        leftovers.collect()
    }

    fn later_messages(&self, cut: usize) -> Vec<(String, String)> {
        let mut counts = BTreeMap::new();
        for (trigger, _) in self.history.entries.iter().skip(cut + 1).filter_map(message_of) {
            match trigger {
                Trigger::Event { .. }
                | Trigger::Signal { .. }
                | Trigger::Schedule { .. }
                | Trigger::Parent { .. } => {
                    *counts.entry(trigger.to_string()).or_default() += 1;
                }
                Trigger::Work { .. } | Trigger::Timer { .. } => {}
            }
        }

        let detail = |count| format!("has arrived later{}, and is not applied again", times(count));
        counts.into_iter().map(|(name, count)| (name, detail(count))).collect()
    }

    fn missed_messages(&self) -> impl Iterator<Item = (String, String)> {
        let detail = "was ignored because the instance had ended, and is not applied";
        self.finished.missed.iter().map(|trigger| (trigger.to_string(), detail.to_owned()))
    }

    /// The kept steps that a compensation would no longer undo. `earlier` is `None` if that definition is gone.
    pub(super) fn lost_compensations(
        &self,
        cut: usize,
        earlier: Option<&SagaDef>,
        current: &SagaDef,
        is_accepted: &dyn Fn(&str) -> bool,
    ) -> Option<Leftover> {
        let is_lost = |step: &&PastStep<'_>| match earlier {
            Some(earlier) => {
                !current.can_compensate_step_of(earlier, step.name(), step.request.work.item.is_some())
            }
            None => !current.compensation.contains_key(step.name()),
        };
        let kept = self.steps.iter().filter(|step| step.entry < cut && step.may_have_had_effect());
        let names =
            kept.filter(is_lost).map(|step| format!("`{}`", step.name())).collect_tree::<BTreeSet<_>>();
        if names.is_empty() {
            return None;
        }

        let names = Vec::from_iter(names).join(", ");
        let detail = match earlier {
            Some(_) => {
                format!("of {names} is missing in the current definition, so nothing would undo that work")
            }
            None => format!(
                "of {names} is missing in the current definition, and may have been in the earlier one"
            ),
        };
        Some(Leftover { name: COMPENSATION.to_owned(), detail, accepted: is_accepted(COMPENSATION) })
    }

    fn unseen_events(&self, txn: &dyn ReadTxn) -> Result<Vec<(String, String)>> {
        let mut seen = BTreeMap::new();
        for (trigger, event) in self.history.entries.iter().filter_map(message_of) {
            if let Some((aggregate, version)) = aggregate_of(trigger, event).zip(event["version"].as_u64()) {
                let known: &mut u64 = seen.entry(aggregate).or_default();
                *known = version.max(*known);
            }
        }
        for (command, version) in &self.written_versions {
            seen.entry((command.aggregate.clone(), command.id.clone()))
                .and_modify(|known| *known = u64::max(*version, *known));
        }

        let mut leftovers = Vec::new();
        for ((aggregate, id), known) in seen {
            let last =
                last_versions::read(&last_versions::key(&self.history.tenant_id, &aggregate, &id), txn)?;
            let Some((last, _)) = last.filter(|(last, _)| *last > known) else { continue };

            let first = known + 1;
            let versions =
                if first == last { format!("version {last}") } else { format!("versions {first} to {last}") };
            leftovers.push((
                aggregate.to_string(),
                format!("{id} has events that the instance never saw ({versions})"),
            ));
        }
        Ok(leftovers)
    }
}
