//! Checks INV-PRJ-11: a version that has applied events of an erased aggregate has recorded that.
//!
//! A replacement leaves out the aggregates that its old copy knows as erased, and repeats the repairs of operators. That depends on the
//! order within a commit. So the fold does what the store says it has done, and the comparison of the rows shows whether that is true.

use super::{Fold, broken, decode};
use crate::generated::manifests::{ITEM, PEOPLE, PROFILES};
use crate::oracles::{Turn, Violation};
use cloudlysis_core::projection::{Repair, Source, keys};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Route;
use cloudlysis_core::{Halt, ReadTxn, Table};
use cloudlysis_nats_core::jetstream::StoredMessage;
use std::collections::BTreeSet;

impl Fold {
    /// Applies a message as the version has done it.
    pub(super) fn follow(
        &mut self,
        message: &StoredMessage,
        turn: &Turn<'_>,
        touched: &mut BTreeSet<Vec<u8>>,
    ) -> Result<(), Violation> {
        let subject = message.subject.to_string();
        let unreadable = |halt: Halt| Violation::of_halt(turn.node, &halt);
        if !self.sources.contains_key(&subject) {
            self.note_if_left_out(&subject, turn)?;
        }

        match Repair::read(&turn.rows, &self.name, &subject, message.seq).map_err(unreadable)? {
            Some(Repair::Dropped) if !self.blocked.contains_key(&subject) => {
                let source = self.sources.entry(subject).or_default();
                *source = source.without(message);
                Ok(())
            }
            Some(Repair::Edited(body)) => {
                self.apply(&StoredMessage { payload: body.to_vec().into(), ..message.clone() }, touched)
            }
            Some(Repair::Dropped) | None => self.apply(message, touched),
        }
    }

    /// Returns whether the version leaves out this aggregate. Only one that is erased may be left out.
    pub(super) fn note_if_left_out(&mut self, subject: &str, turn: &Turn<'_>) -> Result<bool, Violation> {
        let is_left_out =
            self.has_left_out(subject, turn).map_err(|halt| Violation::of_halt(turn.node, &halt))?;
        if is_left_out {
            self.check_is_erased(subject, turn)?;
            self.erased.insert(subject.to_owned());
        }
        Ok(is_left_out)
    }

    /// Whether the store says that the aggregate is erased, and that the rows have none of its events.
    fn has_left_out(&self, subject: &str, turn: &Turn<'_>) -> Result<bool, Halt> {
        let Some(Route::Aggregate { tenant, kind, id }) = Route::parse(subject) else { return Ok(false) };
        if self.definition.as_ref().is_none_or(|definition| definition.has_row_per_aggregate()) {
            return Ok(false);
        }

        let source = turn.rows.get(Table::ViewSource, &keys::view_source(&tenant, &self.name, &kind, &id))?;
        let is_erased = source.map(Source::decode).transpose()?.is_some_and(|source| source.is_erased);
        Ok(is_erased && !self.is_recorded(subject, turn)?)
    }

    fn is_recorded(&self, subject: &str, turn: &Turn<'_>) -> Result<bool, Halt> {
        let Some(Route::Aggregate { tenant, kind, id }) = Route::parse(subject) else { return Ok(false) };
        Ok(turn.rows.get(Table::Erasure, &keys::erased(&tenant, &self.name, &kind, &id))?.is_some())
    }

    fn check_is_erased(&self, subject: &str, turn: &Turn<'_>) -> Result<(), Violation> {
        let log = turn.broker.log(PlatformStream::AggregateEvents.name(), 1);
        let log = log.map_err(|halt| Violation::of_broker(&halt, turn.now_ns))?;

        let mut of_subject = log.iter().filter(|message| *message.subject == *subject);
        if of_subject.any(|message| decode(message).is_some_and(|event| event.is_erasure())) {
            return Ok(());
        }
        Err(broken(invariants::PRJ_11, self, &format!("it leaves out {subject}, which is not erased")))
    }

    /// Notes an erasure, and deletes the row of its aggregate in the views that do so. Returns whether its program runs.
    pub(super) fn erase(&mut self, erasure: &EventMessage, touched: &mut BTreeSet<Vec<u8>>) -> bool {
        let subject = erasure.route().subject().to_string();
        let is_first = self.erased.insert(subject.clone());
        let has_applied = is_first && self.applied.contains(&subject);
        let Some(definition) = &self.definition else { return false };

        if has_applied && !definition.has_row_per_aggregate() {
            self.included.insert(subject.clone());
            self.unchecked.push(subject.clone());
        }

        let loses_row =
            [PEOPLE, PROFILES].contains(&definition.name.as_str()) && erasure.aggregate.as_str() == ITEM;
        if let Some(key) = self.row_of(&subject).filter(|_| loses_row) {
            self.rows.remove(&key);
            touched.insert(key);
        }
        has_applied && !loses_row
    }

    /// Checks that the erasures of this commit are recorded.
    pub(super) fn check_included(&mut self, turn: &Turn<'_>) -> Result<(), Violation> {
        for subject in std::mem::take(&mut self.unchecked) {
            if !self.is_recorded(&subject, turn).map_err(|halt| Violation::of_halt(turn.node, &halt))? {
                return Err(broken(
                    invariants::PRJ_11,
                    self,
                    &format!("it includes {subject} without a record"),
                ));
            }
        }
        Ok(())
    }
}
