//! A short list of ascending sequences in compact form: the last sequence, the number of sequences, the first sequence,
//! and the gaps between neighbours.
//!
//! ```text
//!  last: 8 bytes │ count: 2 bytes │ first │ gap │ gap … as varints
//! ```
//!
//! Limits: [`GAPS_MAX`] sequences. A lookup reads the list from its beginning.

use super::varint::{encoded, take};

/// Maximum number of sequences.
pub(super) const GAPS_MAX: usize = 256;

const LAST: usize = size_of::<u64>();
const HEAD: usize = LAST + size_of::<u16>();
/// The list grows by this many bytes, so that little memory is unused.
const GROWTH_BYTES: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct Gaps(Vec<u8>);

impl Gaps {
    pub(super) fn len(&self) -> usize {
        self.0.get(LAST..HEAD).map_or(0, |len| u16::from_le_bytes([len[0], len[1]]).into())
    }

    pub(super) fn last(&self) -> Option<u64> {
        self.0.first_chunk().map(|last| u64::from_le_bytes(*last))
    }

    fn gaps(&self) -> &[u8] {
        self.0.get(HEAD..).unwrap_or_default()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = u64> + '_ {
        let mut rest = self.gaps();
        let mut seq = 0;
        std::iter::from_fn(move || {
            seq += take(&mut rest)?;
            Some(seq)
        })
    }

    /// The first sequence that is not below `from`.
    pub(super) fn next(&self, from: u64) -> Option<u64> {
        if self.last()? < from {
            return None;
        }
        self.iter().find(|seq| *seq >= from)
    }

    /// Writes the head of the list: its last sequence and its length.
    fn set_head(&mut self, last: u64, len: usize) {
        self.0[..LAST].copy_from_slice(&last.to_le_bytes());
        self.0[LAST..HEAD].copy_from_slice(&(len as u16).to_le_bytes());
    }

    /// Appends a sequence.
    pub(super) fn push(&mut self, seq: u64) {
        let len = self.len() + 1;
        let gap = seq - self.last().unwrap_or(0);
        if self.0.is_empty() {
            self.0.reserve_exact(GROWTH_BYTES);
            self.0.resize(HEAD, 0);
        }
        for byte in encoded(gap) {
            if self.0.len() == self.0.capacity() {
                self.0.reserve_exact(GROWTH_BYTES);
            }
            self.0.push(byte);
        }
        self.set_head(seq, len);
    }

    /// Removes a sequence; `false` if it is not in the list.
    pub(super) fn remove(&mut self, seq: u64) -> bool {
        // Finds the first sequence that is not below `seq`: where its gap starts, and that gap.
        let mut rest = self.gaps();
        let mut previous = 0;
        let (start, gap) = loop {
            let start = self.0.len() - rest.len();
            let Some(gap) = take(&mut rest) else { return false };
            if previous + gap >= seq {
                break (start, gap);
            }
            previous += gap;
        };
        if previous + gap > seq {
            return false;
        }

        let last = self.last().unwrap_or(0);
        let len = self.len() - 1;
        // The gaps before and after the removed sequence become one.
        match take(&mut rest) {
            Some(next) => {
                let end = self.0.len() - rest.len();
                self.0.splice(start..end, encoded(gap + next));
                self.set_head(last, len);
            }
            None if len == 0 => *self = Self::default(),
            None => {
                self.0.truncate(start);
                self.set_head(previous, len);
            }
        }

        if self.0.capacity() > 2 * (self.0.len() + GROWTH_BYTES) {
            self.0.shrink_to_fit();
        }
        true
    }

    /// Heap memory in bytes.
    #[cfg(test)]
    pub(super) const fn heap_bytes(&self) -> usize {
        self.0.capacity()
    }
}

impl FromIterator<u64> for Gaps {
    fn from_iter<I: IntoIterator<Item = u64>>(seqs: I) -> Self {
        let mut gaps = Self::default();
        for seq in seqs {
            gaps.push(seq);
        }
        gaps
    }
}
