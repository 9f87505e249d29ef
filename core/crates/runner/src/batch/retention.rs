//! Removes batches that have ended: after their retention, or to make room for a new one.
//!
//! ```text
//! ended ─► expired ─► its items are deleted, in steps ─► its row is deleted
//! ```
//!
//! Limits: a step reads [`READ_MAX`] batches, or deletes [`DELETED_MAX`] items.

use super::keys::{self, Section};
use super::{KEPT_MAX, RETENTION_MS, Row, TABLE, queries};
use crate::pass::Pass;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::{Mono, Now, ReadTxn, Result, StoreCx, WriteBatch};

const READ_MAX: usize = 256;
const DELETED_MAX: usize = 1_000;
const STEP_PAUSE_MS: u64 = 10;
/// The time between two searches for expired batches.
const SEARCH_PAUSE_MS: u64 = 3_600_000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Retention {
    pass: Pass,
}

impl Retention {
    pub(super) fn recover(txn: &dyn ReadTxn) -> Result<Self> {
        Ok(Self { pass: Pass::new(TABLE.has_any(txn, b"")?) })
    }

    pub(super) const fn deadline(&self) -> Option<Mono> {
        self.pass.deadline()
    }

    pub(super) fn on_ended(&mut self, now: Now) {
        self.pass.schedule(now.mono.plus_ms(SEARCH_PAUSE_MS));
    }

    /// If a tenant has no room for another batch, its oldest dry run expires, or else its oldest batch.
    pub(super) fn make_room(
        &mut self,
        now: Now,
        tenant: &TenantId,
        active: usize,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let ended = queries::rows(cx.txn(), &Section::Ended.prefix_of(tenant), b"", KEPT_MAX)?;
        let oldest = ended.iter().min_by_key(|row| (!row.batch.dry_run, row.batch.created_at));

        if let Some(oldest) = oldest.filter(|_| active + ended.len() >= KEPT_MAX) {
            expire(oldest, cx);
            self.pass.schedule(now.mono);
        }
        Ok(())
    }

    pub(super) fn step(&mut self, now: Now, cx: &mut StoreCx<'_>) -> Result<()> {
        self.pass.take_step(now);
        let has_more = match queries::rows(cx.txn(), &Section::Expired.prefix(), b"", 1)?.first() {
            Some(expired) => delete_some(expired, cx).map(|()| true)?,
            None => self.search(now, cx)?,
        };

        if has_more || TABLE.has_any(cx.txn(), &Section::Ended.prefix())? {
            self.pass.schedule(now.mono.plus_ms(if has_more { STEP_PAUSE_MS } else { SEARCH_PAUSE_MS }));
        }
        Ok(())
    }

    /// Lets the next batches expire whose retention is over. Returns whether another step has work.
    fn search(&mut self, now: Now, cx: &mut StoreCx<'_>) -> Result<bool> {
        let mut has_expired = false;
        for (_, row) in self.pass.next_page(cx.txn(), (TABLE, &Section::Ended.prefix()), READ_MAX)? {
            let row = Row::decode(&row)?;
            if now.wall.ms_since(row.batch.ended_at.unwrap_or(row.batch.created_at)) >= RETENTION_MS {
                expire(&row, cx);
                has_expired = true;
            }
        }
        Ok(has_expired || self.pass.has_more())
    }
}

fn expire(row: &Row, cx: &mut StoreCx<'_>) {
    let key = row.batch.key();
    cx.delete(TABLE, &keys::batch(Section::Ended, &key));
    cx.put(TABLE, &keys::batch(Section::Expired, &key), &row.encode());
}

/// Deletes items of an expired batch, and its row with the last ones.
fn delete_some(row: &Row, cx: &mut StoreCx<'_>) -> Result<()> {
    let key = row.batch.key();
    if TABLE.delete_some(&keys::items(&key), DELETED_MAX, cx)? < DELETED_MAX {
        cx.delete(TABLE, &keys::batch(Section::Expired, &key));
    }
    Ok(())
}

/// Stages a row from a backup. An active batch is stopped: it may have processed more items since the backup.
pub fn restore_row(key: &[u8], value: &[u8], out: &mut WriteBatch) -> Result<()> {
    if !key.starts_with(&Section::Active.prefix()) {
        out.put(TABLE, key, value);
        return Ok(());
    }

    let mut row = Row::decode(value)?;
    row.end(None, Some("it was restored from a backup, and may have processed more items".to_owned()));
    out.put(TABLE, &keys::batch(Section::Ended, &row.batch.key()), &row.encode());
    Ok(())
}
