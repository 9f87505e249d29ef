//! The tenants whose hashes are in a range, and how a partition gives some of its tenants to a new one.
//!
//! ```text
//! all tenants          ├──────────────── 0 ────────────────┤
//! a split              ├─────── 0 ───────┼─────── 1 ───────┤
//! `acme` has moved     ├─────── 0 ───────┼── 1, not acme ──┤      2: acme
//! ```
//!
//! A partition always keeps the beginning of its range. The hash is part of the stored format, and never changes.

use super::{Tenants, tenant_list};
use crate::erasure::Erased;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::TenantId;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HashRange {
    first: u32,
    last: u32,
    /// The tenants in the range that have a partition of their own.
    moved: BTreeSet<TenantId>,
}

fn hash(tenant: &TenantId) -> u32 {
    u32::from_be_bytes(*Sha256::digest(tenant.as_str()).first_chunk().expect("SHA-256 has 32 bytes"))
}

impl HashRange {
    pub(super) const ALL: Self = Self { first: 0, last: u32::MAX, moved: BTreeSet::new() };

    fn covers(&self, tenant: &TenantId) -> bool {
        (self.first..=self.last).contains(&hash(tenant))
    }

    pub(super) fn has(&self, tenant: &TenantId) -> bool {
        self.covers(tenant) && !self.moved.contains(tenant)
    }

    pub(super) fn without(&self, erased: &Erased) -> Self {
        let moved = self.moved.iter().filter(|tenant| !erased.has(tenant));
        Self { moved: moved.cloned().collect_tree(), ..*self }
    }

    /// The part of it between two hashes.
    fn part(&self, first: u32, last: u32) -> Self {
        let mut part = Self { first, last, moved: BTreeSet::new() };
        part.moved = self.moved.iter().filter(|tenant| part.covers(tenant)).cloned().collect_tree();
        part
    }

    pub(super) fn overlap(&self, other: &Self) -> Option<Self> {
        let first = self.first.max(other.first);
        let last = self.last.min(other.last);
        (first <= last).then(|| self.part(first, last))
    }

    pub(super) fn includes(&self, other: &Self) -> bool {
        self.first <= other.first
            && other.last <= self.last
            && !self.moved.iter().any(|tenant| other.has(tenant))
    }

    pub(super) fn encode(&self) -> String {
        let range = format!("#{:08x}-{:08x}", self.first, self.last);
        Vec::from_iter([range].into_iter().chain(self.moved.iter().map(TenantId::token))).join(" ")
    }

    /// `text` follows the `#`.
    pub(super) fn decode(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let (first, last) = words.next()?.split_once('-')?;
        let range = Self {
            first: u32::from_str_radix(first, 16).ok()?,
            last: u32::from_str_radix(last, 16).ok()?,
            moved: words.map(TenantId::from_token).collect::<Option<_>>()?,
        };
        (range.first <= range.last).then_some(range)
    }
}

impl fmt::Display for HashRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if (self.first, self.last) == (0, u32::MAX) {
            f.write_str("all tenants")?;
        } else {
            let fraction = (1_u64 << 32) / (u64::from(self.last - self.first) + 1);
            write!(f, "1/{fraction} of the tenants (hashes {:08x} to {:08x})", self.first, self.last)?;
        }
        if self.moved.is_empty() { Ok(()) } else { write!(f, " except {}", tenant_list(&self.moved)) }
    }
}

impl From<HashRange> for Tenants {
    fn from(range: HashRange) -> Self {
        if range == HashRange::ALL { Self::All } else { Self::Hashed(Arc::new(range)) }
    }
}

/// One of several equal ranges of hashes, such as the second of four.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HashPart {
    /// It begins at 1.
    pub number: u32,
    pub count: u32,
}

impl HashPart {
    pub const COUNT_MAX: u32 = 64;

    /// Parses a text such as `2/4`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (number, count) = text.split_once('/')?;
        let part = Self { number: number.parse().ok()?, count: count.parse().ok()? };
        ((1..=part.count).contains(&part.number) && part.count <= Self::COUNT_MAX).then_some(part)
    }

    #[must_use]
    pub fn tenants(self) -> Tenants {
        let start_of = |nth: u32| (u64::from(nth) << 32) / u64::from(self.count);
        let first = start_of(self.number - 1) as u32;
        let last = (start_of(self.number) - 1) as u32;
        HashRange::ALL.part(first, last).into()
    }
}

impl Tenants {
    fn range(&self) -> Option<HashRange> {
        match self {
            Self::All => Some(HashRange::ALL),
            Self::Hashed(range) => Some(HashRange::clone(range)),
            Self::Of(_) => None,
        }
    }

    /// The number of hashes in its range. It is zero for tenants that are named.
    #[must_use]
    pub fn hashes(&self) -> u64 {
        self.range().map_or(0, |range| u64::from(range.last - range.first) + 1)
    }

    /// The tenants in its range that have a partition of their own.
    pub fn moved(&self) -> impl Iterator<Item = &TenantId> {
        let range = match self {
            Self::Hashed(range) => Some(range),
            Self::All | Self::Of(_) => None,
        };
        range.into_iter().flat_map(|range| &range.moved)
    }

    /// The half that a split gives away. `None` for tenants that are named.
    #[must_use]
    pub fn upper_half(&self) -> Option<Self> {
        let range = self.range().filter(|range| range.first < range.last)?;
        Some(range.part(range.first.midpoint(range.last) + 1, range.last).into())
    }

    /// What a range keeps when a new partition takes `given`. `None` if it does not have these tenants.
    #[must_use]
    pub fn after_giving(&self, given: &Self) -> Option<Self> {
        let mut range = self.range()?;
        match given {
            Self::Of(tenants) if !tenants.is_empty() && tenants.iter().all(|tenant| range.has(tenant)) => {
                range.moved.extend(tenants.iter().cloned());
                Some(range.into())
            }
            Self::Hashed(given) if range.first < given.first && given.first <= range.last => {
                Some(range.part(range.first, given.first - 1).into())
            }
            Self::All | Self::Of(_) | Self::Hashed(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn tenant(number: u8) -> TenantId {
        TenantId::parse(&format!("t{number}")).expect("a tenant")
    }

    #[test]
    fn the_hash_and_the_encoding_never_change() {
        let acme = TenantId::parse("acme").expect("a tenant");
        assert_eq!(hash(&acme), 0x822b_33ad);

        let upper = Tenants::All.upper_half().expect("a range");
        let without_acme = upper.after_giving(&Tenants::from_iter([acme])).expect("it is in this half");
        assert_eq!(without_acme.encode(), "#80000000-ffffffff acme");
        assert_eq!(without_acme.to_string(), "1/2 of the tenants (hashes 80000000 to ffffffff) except acme");
    }

    proptest! {
        #[test]
        fn after_any_splits_each_tenant_is_in_one_partition(
            splits in vec((any::<prop::sample::Index>(), proptest::option::of(0..20_u8)), 0..12),
        ) {
            let mut partitions = vec![Tenants::All];
            for (at, moved) in splits {
                let parent = at.get_mut(&mut partitions);
                let given = moved.map(|number| Tenants::from_iter([tenant(number)])).or_else(|| parent.upper_half());
                let Some((given, kept)) = given.and_then(|given| Some((given.clone(), parent.after_giving(&given)?))) else {
                    continue;
                };

                assert_eq!(given.lacking_in(parent), None);
                assert!(parent.lacking_in(&kept).is_some() && kept.after_giving(&given).is_none());
                *parent = kept;
                partitions.push(given);
            }

            for number in 0..40 {
                assert_eq!(partitions.iter().filter(|tenants| tenants.has(&tenant(number))).count(), 1);
            }
            for (nth, tenants) in partitions.iter().enumerate() {
                assert_eq!(Tenants::decode(&tenants.encode()).as_ref(), Some(tenants));
                assert_eq!(Vec::from_iter(partitions.iter().map(|other| tenants.shared_with(other).is_some())),
                    Vec::from_iter((0..partitions.len()).map(|other| other == nth)));
            }
        }

        #[test]
        fn each_tenant_is_in_one_of_equal_parts(count in 1..=HashPart::COUNT_MAX, number in any::<u8>()) {
            let parts = Vec::from_iter((1..=count).map(|number| HashPart { number, count }.tenants()));
            assert_eq!(parts.iter().filter(|part| part.has(&tenant(number))).count(), 1);
            assert_eq!(parts.iter().map(Tenants::hashes).sum::<u64>(), 1 << 32);
        }

        #[test]
        fn no_string_causes_a_panic(text in "#[0-9a-f]{0,9}-[0-9a-f]{0,9}( [a-z.]{0,3}){0,2}") {
            drop(Tenants::decode(&text).map(|tenants| (tenants.to_string(), tenants.upper_half())));
        }
    }
}
