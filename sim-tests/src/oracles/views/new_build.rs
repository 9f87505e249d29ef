//! Checks that a view equals a new build: when a world is quiet, its rows are those that the stored events give.
//!
//! A new build has no event of an erased aggregate but `erased`, also in a world that deletes none. A view that keeps its rows may
//! differ if it includes such events.

use super::{Fold, decode, text};
use crate::findings::{Findings, Kind};
use crate::oracles::{End, Violation};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_nats_core::jetstream::StoredMessage;
use serde_json::Value;
use std::collections::BTreeSet;

impl Fold {
    /// Compares this fold with a new one. Other checks have shown that the node has the rows of this one.
    ///
    /// Returns whether the view has applied all events. Otherwise its rows depend on what operators have discarded.
    pub(super) fn compare_with_new_build(
        &self,
        end: &End<'_>,
        findings: &mut Findings,
    ) -> Result<bool, Violation> {
        let log = end.broker.log(PlatformStream::AggregateEvents.name(), 1);
        let log = log.map_err(|halt| Violation::of_broker(&halt, 0))?;

        if !self.included.is_empty() && self.definition.as_ref().is_some_and(|view| view.keeps_erased) {
            return Ok(false);
        }

        let is_erasure = |message: &&StoredMessage| decode(message).is_some_and(|event| event.is_erasure());
        let erased = BTreeSet::from_iter(log.iter().filter(is_erasure).map(|message| &message.subject));
        let remaining =
            log.iter().filter(|message| is_erasure(message) || !erased.contains(&message.subject));

        let mut new = Self::new(self.name.clone(), self.definition.clone());
        for message in remaining {
            new.apply(message, &mut BTreeSet::new())?;
        }
        if !new.blocked.is_empty() {
            return Ok(false);
        }

        let row_in = |fold: &Self, key| fold.rows.get(key).map_or(Value::Null, |(_, row)| row.clone());
        let difference = self.rows.keys().chain(new.rows.keys()).find_map(|key| {
            let found = row_in(self, key);
            let expected = row_in(&new, key);
            (found != expected).then(|| format!("{} is {found}, and a new build has {expected}", text(key)))
        });
        let dead_letter = self
            .blocked
            .keys()
            .next()
            .map(|subject| format!("view {} has a dead letter for {subject}", self.name));
        let Some(detail) = dead_letter.or(difference) else { return Ok(true) };

        if !self.included.is_empty() {
            return Err(Violation::new(invariants::PRJ_11, detail));
        }
        // Otherwise it has followed a renaming that was rolled back.
        if self.names.len() == 1 {
            return Err(Violation::new(invariants::PRJ_2, detail));
        }
        findings.add(Kind::WrongSum, &findings.erasures.clone(), detail);
        Ok(true)
    }
}
