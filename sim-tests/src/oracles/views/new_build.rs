//! Checks that a view equals a new build: when a world is quiet, its rows are those that the stored events give.
//!
//! A new build has none of the events of an erased aggregate, so it does not run the program for `erased` either.

use super::{Fold, decode, text};
use crate::findings::{Findings, Kind};
use crate::oracles::{End, Violation};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::stream::PlatformStream;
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

        let mut new = Self::new(self.name.clone(), self.definition.clone());
        for message in log.iter().filter(|message| self.reads(&message.subject)) {
            let is_lone_erasure = !new.sources.contains_key(&*message.subject)
                && decode(message).is_some_and(|event| event.is_erasure() && event.version > 1);
            if is_lone_erasure {
                new.erased.insert(message.subject.to_string());
            }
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

        let kind = match self.erased.len() + new.erased.len() {
            _ if self.has_lone_erasure => Kind::LoneErasure,
            1.. => Kind::ViewKeepsErased,
            // It has followed a renaming that was rolled back.
            0 if self.names.len() > 1 => Kind::WrongSum,
            0 => return Err(Violation::new(invariants::PRJ_2, detail)),
        };
        findings.add(kind, &findings.erasures.clone(), detail);
        Ok(true)
    }
}
