//! The progress of a view for one aggregate, and how many of its versions an operator dropped.
//!
//! INV-PRJ-3: every version up to the last one was applied or dropped, and the number of dropped versions is recorded.
//! The version of an unreadable message is unknown. When such a message is dropped, the version of the next message
//! shows how many versions it had.

use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};

/// The progress of a view for one aggregate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Source {
    /// The last version that was applied or dropped.
    pub version: u64,
    /// How many versions were dropped.
    pub dropped: u64,
    /// The last dropped message was unreadable, so the next message may have any later version.
    pub open: bool,
    /// The aggregate is erased, so no later message is applied.
    pub is_erased: bool,
}

impl Source {
    /// Decodes a row: a version, and the number of dropped versions if there are any. An erased aggregate has that long form
    /// with zeros, which earlier releases can read and have never written.
    ///
    /// # Errors
    /// [`Halt::Corrupt`] when the row is invalid.
    pub fn decode(row: &[u8]) -> Result<Self, Halt> {
        let corrupt = || Table::ViewSource.corrupt("the row is not a valid version");
        let (version, rest) = row.split_first_chunk::<8>().ok_or_else(corrupt)?;
        let version = u64::from_be_bytes(*version);
        match (rest.split_first_chunk::<8>(), rest) {
            (_, []) => Ok(Self { version, ..Self::default() }),
            (Some((dropped, [open @ (0 | 1)])), _) => {
                let dropped = u64::from_be_bytes(*dropped);
                Ok(Self { version, dropped, open: *open == 1, is_erased: dropped == 0 && *open == 0 })
            }
            (Some(_) | None, _) => Err(corrupt()),
        }
    }

    /// `None` if the view has read no event of the aggregate.
    pub(super) fn read(key: &[u8], txn: &dyn ReadTxn) -> Result<Option<Self>, Halt> {
        txn.get(Table::ViewSource, key)?.map(Self::decode).transpose()
    }

    /// Whether the rows have an event of the aggregate, and not its erasure. Events without a version leave the default.
    pub(super) fn has_applied(self) -> bool {
        !self.is_erased && (self.version > self.dropped || self == Self::default())
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let mut row = self.version.to_be_bytes().to_vec();
        if self.dropped > 0 || self.open || self.is_erased {
            row.extend_from_slice(&self.dropped.to_be_bytes());
            row.push(u8::from(self.open));
        }
        row
    }

    /// The version, if the view shows all events up to it.
    pub(crate) fn complete_version(self) -> Option<u64> {
        (self.version > 0 && self.dropped == 0 && !self.open && !self.is_erased).then_some(self.version)
    }

    /// Whether a message with this first version is the next one.
    pub(super) const fn is_next(self, version: u64) -> bool {
        version == self.version + 1 || (self.open && version > self.version)
    }

    /// The progress after a message with the versions `first` to `last` was applied. Versions before it that are missing
    /// count as dropped.
    pub(super) const fn applied(self, first: u64, last: u64) -> Self {
        Self {
            version: last,
            dropped: self.dropped + (first - 1).saturating_sub(self.version),
            open: false,
            ..self
        }
    }

    /// The progress after the event `erased`, which has this version.
    pub(super) const fn erased(version: u64) -> Self {
        Self { version, dropped: 0, open: false, is_erased: true }
    }

    /// The progress after a message was dropped, together with versions that are missing before it.
    pub(super) const fn dropped(self, last: u64) -> Self {
        if last <= self.version || self.is_erased {
            return self;
        }
        Self { version: last, dropped: self.dropped + last - self.version, open: false, ..self }
    }

    /// The progress after an unreadable message was dropped.
    pub(super) const fn dropped_unreadable(self) -> Self {
        Self { open: !self.is_erased, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_decoded_including_those_of_earlier_releases() {
        for (version, dropped, open) in [(7, 0, false), (7, 2, false), (0, 0, true)] {
            let source = Source { version, dropped, open, is_erased: false };
            assert_eq!(Source::decode(&source.encode()), Ok(source));
        }
        assert_eq!(Source::decode(&7_u64.to_be_bytes()), Ok(Source { version: 7, ..Source::default() }));
        let longest = Source { version: 7, dropped: 1, open: true, is_erased: false }.encode();
        assert!((0..longest.len()).all(|len| len == 8 || Source::decode(&longest[..len]).is_err()));
    }

    #[test]
    fn every_version_of_a_source_counts_as_applied_or_dropped() {
        let source = Source::default().applied(1, 2).dropped(5);
        assert_eq!(
            (source.version, source.dropped, source.is_next(6), source.is_next(7)),
            (5, 3, true, false)
        );
        assert_eq!(source.dropped(4), source, "it was applied before");
        let source = source.dropped_unreadable();
        assert!(source.is_next(6) && source.is_next(9) && !source.is_next(5));
        assert_eq!(source.applied(8, 9), Source { version: 9, dropped: 5, ..Source::default() });
    }
}
