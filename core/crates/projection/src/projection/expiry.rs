//! Deletes expired rows.
//!
//! Queries hide a row from the moment at which it expires, and an event with a later time does not see it. So the time of
//! the deletion changes no result, and a rebuild gives the same rows. An event with an earlier time may still be on its way:
//! a row is deleted only [`DELAY_MS`] later, and only while its version has all events.

use super::version::Version;
use super::walk::Walk;
use super::{ProjectionCx, ViewRow, keys};
use crate::projection::keys::id_in_token;
use cloudlysis_consumer::fairness::Fairness;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_manifest::query::field::SortField;
use cloudlysis_manifest::query::index::Index;
use std::ops::ControlFlow;

/// Longer than the deadline of a command, and than the time in which a consumer notices a lost connection.
const DELAY_MS: u64 = 60_000;
/// The pause after a walk, which reads a key of every tenant.
const PAUSE_MS: u64 = 10_000;
/// The due time while no row is known to expire.
const NEVER_MS: u64 = u64::MAX;

/// Not persisted: the first walk after a start finds the next row.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Expiry {
    /// The first row can be deleted then.
    due_ms: u64,
    paused_until_ms: u64,
    walk: Option<Walk>,
}

impl Expiry {
    /// A row expires at this time.
    pub(super) fn expect(&mut self, at: Wall) {
        self.due_ms = self.due_ms.min(at.as_ms() + DELAY_MS);
    }
}

impl Version {
    /// When rows must be deleted next; `None` if no row expires, or the version may still lack events or index entries.
    pub(super) fn expiry_due(&self, fairness: &Fairness) -> Option<Wall> {
        if self.definition.expires.is_none() || self.consumer.reach().is_none() {
            return None;
        }
        let has_all_events = self.consumer.pending() == 0 && !fairness.lacks(&self.name, u64::MAX);
        if !has_all_events || !self.indexes.are_ready() {
            return None;
        }

        let Expiry { due_ms, paused_until_ms, walk } = &self.expiry;
        // A walk that has begun continues at once.
        let next_ms = if walk.is_some() { 0 } else { *due_ms.max(paused_until_ms) };
        if next_ms == NEVER_MS { None } else { Some(Wall::from_ms(next_ms)) }
    }

    /// Deletes at most `rows_max` expired rows.
    /// It walks the index on the expiry time, so each tenant's oldest rows come first.
    pub(super) fn delete_expired(
        &mut self,
        now: Wall,
        rows_max: usize,
        cx: &mut ProjectionCx<'_>,
    ) -> Result<(), Halt> {
        let Some(field) = self.definition.expires.clone() else { return Ok(()) };
        if self.expiry.walk.is_none() {
            let index =
                self.indexes.all.iter().find(|index| index.fields == [SortField::ascending(field.clone())]);
            self.expiry = Expiry {
                // The walk lowers it to the first row that it leaves.
                due_ms: NEVER_MS,
                paused_until_ms: now.as_ms() + PAUSE_MS,
                walk: index.map(Walk::times),
            };
        }

        let Some(mut walk) = self.expiry.walk.take() else { return Ok(()) };
        let has_ended = walk.step(cx.txn(), rows_max, &mut |tenant, key, value| {
            let id = id_in_token(Index::row_of(key, value))?;
            let Some(tenant) = TenantId::from_token(tenant) else {
                return Ok(ControlFlow::Break(()));
            };

            // An erasure removes rows before their entries.
            let Some(stored) = cx.txn().get(Table::View, &keys::view(&tenant, &self.name, &id))? else {
                return Ok(ControlFlow::Break(()));
            };
            let row = ViewRow::decode(stored)?;
            let at = field.time_in(&row.value).unwrap_or(Wall::MAX);

            // If this row is not due yet, neither are the later ones of its tenant.
            if now.ms_since(at) < DELAY_MS {
                self.expiry.expect(at);
                return Ok(ControlFlow::Break(()));
            }

            self.write(&tenant, id, Some(&(row, stored)), None, cx);
            Ok(ControlFlow::Continue(()))
        })?;
        self.expiry.walk = (!has_ended).then_some(walk);
        Ok(())
    }
}
