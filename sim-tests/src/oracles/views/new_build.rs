//! Checks that a view equals a new build: when a world is quiet, its rows are those that today's stream gives.
//!
//! A new build has none of the events of an erased aggregate, so it does not run the program for `erased` either.

use super::{Fold, decode, text};
use crate::findings::{Findings, Kind};
use crate::oracles::{End, Violation};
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

        let story = findings.erasures.clone();
        let kind = if self.has_lone_erasure { Kind::LoneErasure } else { Kind::ViewKeepsErased };
        if let Some(subject) = self.blocked.keys().next() {
            findings.add(kind, &story, format!("view {} has a dead letter for {subject}", self.name));
        }

        let row_in = |fold: &Self, key| fold.rows.get(key).map_or(Value::Null, |(_, row)| row.clone());
        for key in self.rows.keys().chain(new.rows.keys()) {
            let (found, expected) = (row_in(self, key), row_in(&new, key));
            if found != expected {
                findings.add(
                    kind,
                    &story,
                    format!("{} is {found}, and a new build has {expected}", text(key)),
                );
            }
        }
        Ok(true)
    }
}
