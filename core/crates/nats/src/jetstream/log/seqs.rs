//! The ascending sequences of the messages on one subject. A short list takes one to three bytes for each sequence, a
//! long one only a few bits.
//!
//! ```text
//!  One │ Few: gaps in bytes │ Many: packed blocks in order, none of them empty │ the last sequences as gaps in bytes
//! ```
//!
//! New sequences are appended; any sequence can be removed. Limits: a removal rewrites at most one block and moves the
//! list of blocks.

use super::gaps::{GAPS_MAX, Gaps};
use crate::packed::Packed;
use std::collections::VecDeque;

type Block = Packed<1>;

#[derive(Clone, Debug)]
pub(super) struct Seqs(Packing);

#[derive(Clone, Debug)]
enum Packing {
    One(u64),
    /// At least two.
    Few(Gaps),
    Many(Box<Blocks>),
}

#[derive(Clone, Debug, Default)]
struct Blocks {
    packed: VecDeque<Block>,
    /// The newest sequences, not packed yet.
    open: Gaps,
    len: usize,
}

fn seqs(block: &Block, from: usize) -> impl DoubleEndedIterator<Item = u64> + '_ {
    block.remaining_in(from..block.len()).map(|row| block.number(row, 0))
}

fn pack(seqs: impl Iterator<Item = u64>) -> Block {
    Block::new(&seqs.map(|seq| [seq]).collect::<Vec<_>>())
}

impl Seqs {
    pub(super) const fn one(seq: u64) -> Self {
        Self(Packing::One(seq))
    }

    pub(super) fn len(&self) -> usize {
        match &self.0 {
            Packing::One(_) => 1,
            Packing::Few(few) => few.len(),
            Packing::Many(blocks) => blocks.len,
        }
    }

    /// `None` without sequences.
    pub(super) fn of(ascending: &[u64]) -> Option<Self> {
        let (first, rest) = ascending.split_first()?;
        let mut seqs = Self::one(*first);
        rest.iter().for_each(|seq| seqs.push(*seq));
        Some(seqs)
    }

    pub(super) fn last(&self) -> Option<u64> {
        match &self.0 {
            Packing::One(seq) => Some(*seq),
            Packing::Few(few) => few.last(),
            Packing::Many(blocks) => {
                blocks.open.last().or_else(|| seqs(blocks.packed.back()?, 0).next_back())
            }
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = u64> {
        let (one, few, many) = match &self.0 {
            Packing::One(seq) => (Some(*seq), None, None),
            Packing::Few(few) => (None, Some(few), None),
            Packing::Many(blocks) => (None, Some(&blocks.open), Some(&blocks.packed)),
        };
        let packed = many.into_iter().flatten().flat_map(|block| seqs(block, 0));
        one.into_iter().chain(packed).chain(few.into_iter().flat_map(Gaps::iter))
    }

    /// The first sequence that is not below `from`.
    pub(super) fn next(&self, from: u64) -> Option<u64> {
        match &self.0 {
            Packing::One(seq) => Some(*seq).filter(|seq| *seq >= from),
            Packing::Few(few) => few.next(from),
            Packing::Many(blocks) => {
                let blocks_from = blocks.packed.range(blocks.block_of(from)..);
                let mut packed = blocks_from.flat_map(|block| seqs(block, block.first_from(0, from)));
                packed.next().or_else(|| blocks.open.next(from))
            }
        }
    }

    /// Appends a sequence.
    pub(super) fn push(&mut self, seq: u64) {
        debug_assert!(self.last().is_none_or(|last| last < seq));
        match &mut self.0 {
            Packing::One(first) => self.0 = Packing::Few([*first, seq].into_iter().collect()),
            Packing::Few(few) if few.len() < GAPS_MAX => few.push(seq),
            Packing::Few(few) => {
                let mut blocks = Blocks { len: few.len(), open: std::mem::take(few), ..Blocks::default() };
                blocks.push(seq);
                self.0 = Packing::Many(Box::new(blocks));
            }
            Packing::Many(blocks) => blocks.push(seq),
        }
    }

    /// Removes a sequence; `true` if it was the only one.
    pub(super) fn remove(&mut self, seq: u64) -> bool {
        match &mut self.0 {
            Packing::One(only_seq) => return *only_seq == seq,
            Packing::Few(few) => drop(few.remove(seq)),
            Packing::Many(blocks) => {
                blocks.remove(seq);

                // Only at half the size, so that a list near the limit does not change its form with every message.
                if blocks.len <= GAPS_MAX / 2 {
                    self.0 = Packing::Few(self.iter().collect());
                }
            }
        }
        if let Packing::Few(few) = &self.0
            && few.len() == 1
            && let Some(last) = few.last()
        {
            self.0 = Packing::One(last);
        }
        false
    }

    /// Heap memory in bytes.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        match &self.0 {
            Packing::One(_) => 0,
            Packing::Few(few) => few.heap_bytes(),
            Packing::Many(blocks) => {
                size_of::<Blocks>()
                    + blocks.open.heap_bytes()
                    + blocks.packed.capacity() * size_of::<Block>()
                    + blocks.packed.iter().map(Block::heap_bytes).sum::<usize>()
            }
        }
    }
}

impl Blocks {
    /// The index of the packed block that has this sequence, or would have it.
    fn block_of(&self, seq: u64) -> usize {
        let ends_before = |block: &Block| block.number(block.len() - 1, 0) < seq;
        self.packed.partition_point(ends_before)
    }

    fn push(&mut self, seq: u64) {
        if self.open.len() == GAPS_MAX {
            self.packed.push_back(pack(std::mem::take(&mut self.open).iter()));
        }
        self.open.push(seq);
        self.len += 1;
    }

    fn remove(&mut self, seq: u64) {
        if self.open.remove(seq) {
            self.len -= 1;
            return;
        }

        let block_index = self.block_of(seq);
        let Some(block) = self.packed.get_mut(block_index) else { return };
        let row = block.first_from(0, seq);
        if block.number(row, 0) != seq || !block.remove(row) {
            return;
        }
        self.len -= 1;

        if block.remaining() == 0 {
            self.packed.remove(block_index);
        } else if block.should_repack() {
            // The next block is merged into this one if both together are small.
            let left = block.remaining();
            let joins = |next: &Block| left + next.remaining() <= GAPS_MAX / 2;
            let next = if self.packed.get(block_index + 1).is_some_and(joins) {
                self.packed.remove(block_index + 1)
            } else {
                None
            };
            let remaining = seqs(&self.packed[block_index], 0);
            self.packed[block_index] = pack(remaining.chain(next.iter().flat_map(|next| seqs(next, 0))));
        }
    }
}
