//! A packed table: the small rows of finished work move into [blocks](super::block), at the next commit of LMDB.
//!
//! ```text
//! effect          key ─► row            open work, and rows that are not packed yet
//! effect.packed   last key ─► block     the rows after the previous block, up to this key
//! ```
//!
//! Such rows have long, similar keys. They arrive almost in order, or shrink when their work ends. LMDB leaves their pages
//! half empty, and needs three times the space of blocks.
//!
//! - A row of its own hides a packed row with the same key. A deletion removes both.
//! - The keys of the blocks do not overlap, and no block is empty.

use super::block::{self, Block, Row};
use super::tracked::TrackedTxn;
use heed::types::Bytes;
use heed::{Database, Error, RoTxn};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Bound;

/// The database with the blocks of a table, and its index.
#[derive(Clone, Copy)]
pub(super) struct Blocks(pub(super) Database<'static, Bytes, Bytes>, pub(super) usize);

/// A row of a scan.
pub(super) type Scanned<'t> = Result<(Cow<'t, [u8]>, &'t [u8]), Error>;

impl Blocks {
    pub(super) fn get<'t>(self, txn: &'t RoTxn<'_>, key: &[u8]) -> Result<Option<&'t [u8]>, Error> {
        let Some((_, block)) = self.0.get_greater_than_or_equal_to(txn, key)? else { return Ok(None) };
        block::find(block, key)
    }

    /// The rows from this key on, and perhaps some before it.
    pub(super) fn rows_from<'t>(
        self,
        txn: &'t RoTxn<'_>,
        start: Bound<&[u8]>,
    ) -> Result<impl Iterator<Item = Scanned<'t>>, Error> {
        Ok(self.0.range(txn, &(start, Bound::Unbounded))?.flat_map(rows_of))
    }

    /// The rows before this key, and perhaps some after it. The last one comes first.
    pub(super) fn rows_before<'t>(
        self,
        txn: &'t RoTxn<'_>,
        end: &[u8],
    ) -> Result<impl Iterator<Item = Scanned<'t>>, Error> {
        let last_block = self.0.get_greater_than_or_equal_to(txn, end)?;
        let end = last_block.map_or(Bound::Unbounded, |(last_key, _)| Bound::Included(last_key));
        Ok(self
            .0
            .rev_range(txn, &(Bound::Unbounded, end))?
            .flat_map(|block| rows_of(block).into_iter().rev()))
    }

    pub(super) fn delete(self, txn: &mut TrackedTxn<'_>, key: &[u8]) -> Result<(), Error> {
        let Some((last_key, block)) = self.0.get_greater_than_or_equal_to(txn, key)? else { return Ok(()) };
        if block::find(block, key)?.is_none() {
            return Ok(());
        }

        let mut rows = block::decode(block)?;
        rows.retain(|(other, _)| other != key);
        Replacement { old: vec![last_key.to_vec()], new: block::encode(&rows) }.write(self, txn)
    }

    /// Inserts or replaces rows that are in key order.
    pub(super) fn insert(self, txn: &mut TrackedTxn<'_>, mut rows: Vec<Row<'_>>) -> Result<(), Error> {
        // From the last block to the first one, so that each takes its rows off the end.
        while let Some((key, _)) = rows.last() {
            let block = match self.0.get_greater_than_or_equal_to(txn, key)? {
                Some(block) => Some(block),
                None => self.0.last(txn)?,
            };
            let Some((last_key, block)) = block else {
                return Replacement { old: Vec::new(), new: block::encode(&rows) }.write(self, txn);
            };

            let previous = self.0.get_lower_than(txn, last_key)?.map(|(previous, _)| previous);
            let first = rows.partition_point(|(key, _)| Some(&key[..]) <= previous);
            self.with_rows(txn, (last_key, block), rows.split_off(first))?.write(self, txn)?;
        }
        Ok(())
    }

    /// Adds rows to one block. Those that overflow join the next block if that has room, so that no tiny blocks pile up.
    fn with_rows<'r>(
        self,
        txn: &'r RoTxn<'_>,
        (last_key, block): (&[u8], &'r [u8]),
        mut rows: Vec<Row<'r>>,
    ) -> Result<Replacement, Error> {
        // The sort is stable, so the new one of two rows stays.
        rows.extend(block::decode(block)?);
        rows.sort_by(|(one, _), (other, _)| one.cmp(other));
        rows.dedup_by(|(one, _), (other, _)| one == other);

        let mut old = vec![last_key.to_vec()];
        let mut new = block::encode(&rows);
        if let Some((next_key, next)) = self.0.get_greater_than(txn, last_key)?
            && let Some(last) = new.pop_if(|last| last.bytes.len() + next.len() <= block::BYTES_MAX)
        {
            old.push(next_key.to_vec());
            new.extend(block::encode(&[block::decode(&last.bytes)?, block::decode(next)?].concat()));
        }
        Ok(Replacement { old, new })
    }

    /// Turns the first block into rows of the database `table`. Returns whether there was one.
    pub(super) fn unpack_first(self, txn: &mut TrackedTxn<'_>, table: usize) -> Result<bool, Error> {
        let Some((last_key, block)) = self.0.first(txn)? else { return Ok(false) };
        let block = Block { last_key: last_key.to_vec(), bytes: block.to_vec() };

        for (key, value) in block::decode(&block.bytes)? {
            txn.put_if_absent(table, &key, value)?;
        }
        txn.delete(self.1, &block.last_key)
    }
}

/// Blocks that take the place of those with the keys `old`.
struct Replacement {
    old: Vec<Vec<u8>>,
    new: Vec<Block>,
}

impl Replacement {
    fn write(self, blocks: Blocks, txn: &mut TrackedTxn<'_>) -> Result<(), Error> {
        for key in &self.old {
            txn.delete(blocks.1, key)?;
        }
        self.new.iter().try_for_each(|block| txn.put(blocks.1, &block.last_key, &block.bytes))
    }
}

fn rows_of<'t>(block: Result<(&'t [u8], &'t [u8]), Error>) -> Vec<Scanned<'t>> {
    match block.and_then(|(_, block)| block::decode(block)) {
        Ok(rows) => rows.into_iter().map(|(key, value)| Ok((Cow::Owned(key), value))).collect(),
        Err(error) => vec![Err(error)],
    }
}

/// Merges the rows of their own with the packed ones. `Less` means that both ascend, and `Greater` that both descend.
pub(super) fn merge<'t>(
    own: impl Iterator<Item = Scanned<'t>>,
    packed: impl Iterator<Item = Scanned<'t>>,
    order: Ordering,
) -> impl Iterator<Item = Scanned<'t>> {
    let mut own = own.peekable();
    let mut packed = packed.peekable();

    std::iter::from_fn(move || match (own.peek(), packed.peek()) {
        (Some(Ok((one, _))), Some(Ok((other, _)))) if one == other => packed.next().and(own.next()),
        (Some(Ok((one, _))), Some(Ok((other, _)))) if one.cmp(other) == order => own.next(),
        (Some(Err(_)), _) | (_, None) => own.next(),
        (Some(Ok(_)) | None, Some(_)) => packed.next(),
    })
}
