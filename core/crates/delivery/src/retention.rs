//! The index of finished effects and saga instances. A runner removes their rows when their retention is over.

use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::keys::position;

/// The kinds of rows that are removed some time after they finished.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FinishedKind {
    /// A saga instance.
    Instance,
    /// An effect.
    Effect,
}

impl FinishedKind {
    pub const ALL: [Self; 2] = [Self::Instance, Self::Effect];

    /// The first byte of the index keys of this kind.
    #[must_use]
    pub const fn byte(self) -> u8 {
        match self {
            Self::Instance => b'i',
            Self::Effect => b'e',
        }
    }
}

/// An entry in the index of finished rows. Entries are ordered by kind and by the time at which the row finished.
#[must_use]
pub fn finished(kind: FinishedKind, at: Wall, row: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(9 + row.len());
    key.push(kind.byte());
    key.extend_from_slice(&position(at.as_ms()));
    key.extend_from_slice(row);
    key
}

/// Reads an index entry of a finished row back; `None` if the key is not one.
#[must_use]
pub fn parse_finished(key: &[u8]) -> Option<(FinishedKind, Wall, &[u8])> {
    let (first, rest) = key.split_first()?;
    let kind = FinishedKind::ALL.into_iter().find(|kind| kind.byte() == *first)?;
    let (at, row) = rest.split_first_chunk::<8>()?;
    Some((kind, Wall::from_ms(u64::from_be_bytes(*at)), row))
}
