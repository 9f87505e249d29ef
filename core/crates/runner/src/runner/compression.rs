//! Compresses finished instances, some time after they have finished.
//!
//! ```text
//! check of the retention ─► the index of finished rows, from the cursor on ─► each instance is compressed ─► cursor
//! end of a turn ─► the instances that came to rest in earlier turns ─► each instance is compressed
//! ```
//!
//! The first way finds every instance. The second one is a shortcut for a busy runner: the store need not write most
//! uncompressed rows to its pages. It takes instances that expect no more responses, and a restart forgets them.
//!
//! The rows of earlier releases are in the same index, so they are converted in the same way. An instance, its history and
//! the cursor change in one commit. If the clock is set back, the instances of some seconds stay as they are.
//!
//! One more pass over the index writes each entry again, and the row of each effect. So the rows of earlier releases get their
//! short form, and the store can pack them.
//!
//! Durable: both cursors, in `meta`.
//!
//! - INV-KEEP-2: compression changes neither an instance nor its history.
//!
//! Limits: one step reads about `ENTRIES_MAX` entries, compresses `INSTANCES_MAX` instances or `BYTES_MAX`, and writes
//! `REWRITTEN_MAX` entries again.

use super::Cx;
use super::registry::marks;
use super::retention::{CHECK_MS_MIN, COMPRESSION_DELAY_MS, Retention};
use crate::pass::Pass;
use crate::saga::instance::long_lists::with_long_lists;
use crate::saga::store::Instances;
use crate::saga::store::compress::AtRest;
use cloudlysis_delivery::effect::LedgerRow;
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::store::COMPRESSED;
use cloudlysis_machine::wire::keys::{parse_position, position};
use cloudlysis_machine::{Now, ReadTxn, Result, Table, Wall};

/// The key of the cursor: all instances that finished before this time are compressed.
pub(super) const CURSOR: &[u8] = b"compressed_until";
/// The key of the other cursor: the next entry of the index that is written again. It is empty after the last one.
pub(super) const REWRITE_CURSOR: &[u8] = b"rewritten_until";
/// The shortcut waits for this many instances. So it seldom causes a commit in a quiet runner.
const AT_REST_MIN: usize = 8;
const INSTANCES_MAX: usize = 256;
const ENTRIES_MAX: usize = 1_024;
const REWRITTEN_MAX: usize = 256;
const BYTES_MAX: usize = 4 << 20;

/// Compresses the next instances. If there are more, it schedules the next step.
pub(super) fn compress_finished(
    store: &mut Instances,
    retention: &mut Retention,
    now: Now,
    cx: &mut Cx<'_>,
) -> Result<()> {
    let until = Wall::from_ms(now.wall.as_ms().saturating_sub(COMPRESSION_DELAY_MS));
    let cursor = cx.txn().get(Table::Meta, CURSOR)?.and_then(parse_position).map(Wall::from_ms);
    let from = cursor.unwrap_or(Wall::from_ms(0));
    let finished = finished_between(cx.txn(), from, until)?;

    let mut instances = 0;
    let mut bytes = 0;
    let mut next = until;
    for (nth, (ended_at, key)) in finished.iter().enumerate() {
        // A step ends only where the cursor can move, unless it has made progress: some instances stay uncompressed, and
        // would be read for ever.
        if instances == INSTANCES_MAX || (*ended_at > from && (nth >= ENTRIES_MAX || bytes > BYTES_MAX)) {
            next = *ended_at;
            retention.schedule_check(now, CHECK_MS_MIN);
            break;
        }

        if let Some(read) = compress_instance(store, key, cx)? {
            instances += 1;
            bytes += read;
        }
    }

    let was_clock_set_back = from > until;
    if !finished.is_empty() || was_clock_set_back {
        cx.put(Table::Meta, CURSOR, &position(next.as_ms()));
    }

    if rewrite_old_rows(cx)? {
        retention.schedule_check(now, CHECK_MS_MIN);
    }
    Ok(())
}

/// The instances of earlier turns that can be compressed at once. Lost on purpose.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Shortcut {
    at_rest: AtRest,
}

impl Shortcut {
    /// Compresses the instances that came to rest in earlier turns. The callers of those turns have not waited for it.
    pub(super) fn compress_at_rest(&mut self, instances: &mut Instances, cx: &mut Cx<'_>) -> Result<()> {
        let earlier =
            if self.at_rest.len() >= AT_REST_MIN { std::mem::take(&mut self.at_rest) } else { AtRest::new() };
        self.at_rest.append(&mut instances.take_at_rest());

        let mut bytes = 0;
        for (ended_at, key) in earlier {
            if bytes > BYTES_MAX {
                break;
            }

            // The instance may have been restarted or removed since.
            let index = retention::finished(FinishedKind::Instance, ended_at, &key);
            if cx.txn().get(Table::Ended, &index)?.is_some() {
                bytes += compress_instance(instances, &key, cx)?.unwrap_or(0);
            }
        }
        Ok(())
    }
}

/// Returns the size of the rows that it has read, or `None` if there was nothing to do.
fn compress_instance(instances: &mut Instances, key: &[u8], cx: &mut Cx<'_>) -> Result<Option<usize>> {
    let row = cx.txn().get(Table::Saga, key)?.filter(|row| row.first() != Some(&COMPRESSED));
    let Some(row) = row else { return Ok(None) };

    // An instance with a long list is compressed when that list ends.
    if with_long_lists(cx.txn(), key)?.is_some() {
        return Ok(None);
    }

    cx.mark(marks::INSTANCE_COMPRESSED);
    instances.compress(key, row, cx).map(Some)
}

/// Writes the next entries of the index again, with their effects. Returns whether there are more.
fn rewrite_old_rows(cx: &mut Cx<'_>) -> Result<bool> {
    let cursor = cx.txn().get(Table::Meta, REWRITE_CURSOR)?;
    if cursor.is_some_and(<[u8]>::is_empty) {
        return Ok(false);
    }

    let mut pass = Pass::at(cursor.unwrap_or_default().to_vec());
    for (index, _) in &pass.next_page(cx.txn(), (Table::Ended, b""), REWRITTEN_MAX)? {
        cx.put(Table::Ended, index, b"");
        if let Some((FinishedKind::Effect, _, key)) = retention::parse_finished(index)
            && let Some(Ok(row)) = cx.txn().get(Table::Effect, key)?.map(LedgerRow::decode)
        {
            cx.put(Table::Effect, key, &row.encode());
        }
    }

    cx.put(Table::Meta, REWRITE_CURSOR, &pass.cursor);
    Ok(pass.has_more())
}

/// The instances that finished in this period, each with its end and its key. It ends with the first one that a step leaves.
fn finished_between(txn: &dyn ReadTxn, from: Wall, until: Wall) -> Result<Vec<(Wall, Vec<u8>)>> {
    let mut found = Vec::new();
    let first = retention::finished(FinishedKind::Instance, from, b"");
    for row in Table::Ended.rows(txn, &[FinishedKind::Instance.byte()]).starting_at(&first) {
        let (index, _) = row?;
        let Some((_, ended_at, key)) = retention::parse_finished(&index).filter(|(_, at, _)| *at < until)
        else {
            break;
        };

        found.push((ended_at, key.to_vec()));
        if found.len() > ENTRIES_MAX && ended_at > from {
            break;
        }
    }
    Ok(found)
}
