//! The partitions as their journals describe them.
//!
//! The metadata of a journal names the tenants with which it was created. Only the erasure of a tenant changes it. A request for a split is the new,
//! empty journal of the child. It gets the next free number, so the NATS server orders the requests.
//!
//! This is the state after all requested splits. What a partition has now is in its [`Share`](crate::placement::Share).
//!
//! Limit: [`HASHED_MAX`] partitions with a range of hashes.

use crate::placement::{PARTITION_MAX, Tenants};
use crate::wire::id::TenantId;
use crate::wire::stream::TENANTS_METADATA;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use thiserror::Error;

/// A partition with a range of hashes receives the events of all tenants, and skips most of them.
pub const HASHED_MAX: usize = 16;
const PARENT_METADATA: &str = "cloudlysis.parent";

/// How a journal began.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Origin {
    pub tenants: Tenants,
    /// `None` if it began with the rows of a data directory.
    pub parent: Option<u32>,
}

impl Origin {
    #[must_use]
    pub fn of(metadata: &BTreeMap<String, String>) -> Self {
        Self {
            tenants: metadata
                .get(TENANTS_METADATA)
                .and_then(|text| Tenants::decode(text))
                .unwrap_or_default(),
            parent: metadata.get(PARENT_METADATA).and_then(|text| text.parse().ok()),
        }
    }

    pub fn metadata(&self) -> impl Iterator<Item = (String, String)> {
        let parent = self.parent.map(|parent| (PARENT_METADATA.to_owned(), parent.to_string()));
        [(TENANTS_METADATA.to_owned(), self.tenants.encode())].into_iter().chain(parent)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    /// The id of its journal.
    pub journal: String,
    pub origin: Origin,
    /// Whether its journal was purged. Then that has a whole copy.
    pub is_purged: bool,
}

impl Partition {
    /// The parent, as long as the split from it is unfinished.
    #[must_use]
    pub fn splits_from(&self) -> Option<u32> {
        self.origin.parent.filter(|_| !self.is_purged)
    }
}

/// The journal to create for a split.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    pub parent: u32,
    pub child: u32,
    pub tenants: Tenants,
}

impl Request {
    #[must_use]
    pub fn origin(&self) -> Origin {
        Origin { tenants: self.tenants.clone(), parent: Some(self.parent) }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum SplitError {
    #[error("partition {0} has no journal in a stream: see `cloudlysis partition ls`")]
    Unknown(u32),
    #[error("partition {0} has one tenant, which cannot be divided")]
    OneTenant(u32),
    #[error(
        "there are {HASHED_MAX} partitions with a range of hashes already: move large tenants with `cloudlysis tenant move`"
    )]
    TooManyRanges,
    #[error("there are too many partitions: the highest number is {PARTITION_MAX}")]
    TooMany,
    #[error("the split into partition {0} is unfinished: wait for it, and see `cloudlysis partition ls`")]
    Unfinished(u32),
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Layout(pub BTreeMap<u32, Partition>);

impl Layout {
    /// The tenants of a partition after all requested splits.
    #[must_use]
    pub fn tenants_of(&self, number: u32) -> Option<Tenants> {
        let first = self.0.get(&number)?.origin.tenants.clone();
        let later = self.0.range(number + 1..).map(|(_, other)| &other.origin.tenants);
        Some(later.fold(first, |tenants, given| tenants.after_giving(given).unwrap_or(tenants)))
    }

    /// Whether the journals give a partition no more tenants than it has. Otherwise a journal is missing. They can give it fewer,
    /// as long as they name an erased tenant.
    #[must_use]
    pub fn explains(&self, number: u32, tenants: &Tenants) -> bool {
        self.tenants_of(number).is_some_and(|expected| expected.lacking_in(tenants).is_none())
    }

    /// The partition of a tenant after all requested splits. A child has a higher number than its parent.
    #[must_use]
    pub fn partition_of(&self, tenant: &TenantId) -> Option<u32> {
        self.0.iter().rfind(|(_, partition)| partition.origin.tenants.has(tenant)).map(|(number, _)| *number)
    }

    /// The child of a partition whose split is unfinished.
    #[must_use]
    pub fn unfinished_child(&self, parent: u32) -> Option<(u32, &Partition)> {
        self.0
            .iter()
            .find(|(_, child)| child.splits_from() == Some(parent))
            .map(|(number, child)| (*number, child))
    }

    /// Whether the tenants are divided by their hashes, and not by a placement.
    #[must_use]
    pub fn has_hashes(&self) -> bool {
        self.hashed().next().is_some()
    }

    /// Whether every possible tenant is in a partition. That is false after a restore that has left out a store.
    #[must_use]
    pub fn has_all_tenants(&self) -> bool {
        let all = Vec::from_iter(self.0.keys().filter_map(|number| self.tenants_of(*number)));
        let has_all_hashes = all.iter().map(Tenants::hashes).sum::<u64>() >= Tenants::All.hashes();
        let mut moved = all.iter().flat_map(Tenants::moved);
        has_all_hashes && moved.all(|tenant| all.iter().any(|tenants| tenants.has(tenant)))
    }

    fn hashed(&self) -> impl Iterator<Item = u32> {
        self.0
            .iter()
            .filter(|(_, partition)| partition.origin.tenants.hashes() > 0)
            .map(|(number, _)| *number)
    }

    /// The request that halves a partition.
    ///
    /// # Errors
    /// If that is not possible now.
    pub fn halve(&self, parent: u32) -> Result<Request, SplitError> {
        let tenants = self.tenants_of(parent).ok_or(SplitError::Unknown(parent))?;
        let half = tenants.upper_half().ok_or(SplitError::OneTenant(parent))?;
        if self.hashed().count() >= HASHED_MAX {
            return Err(SplitError::TooManyRanges);
        }
        self.request(parent, half)
    }

    /// The request that gives a tenant a partition of its own.
    ///
    /// # Errors
    /// If that is not possible now.
    pub fn separate(&self, tenant: &TenantId) -> Result<Request, SplitError> {
        let parent = self.partition_of(tenant).ok_or(SplitError::Unknown(0))?;
        if self.0[&parent].origin.tenants.hashes() == 0 {
            return Err(SplitError::OneTenant(parent));
        }
        self.request(parent, Tenants::from_iter([tenant.clone()]))
    }

    /// The next request on the way to this many partitions with a range of hashes. It halves the largest range.
    #[must_use]
    pub fn grow_to(&self, count: usize) -> Option<Request> {
        if self.hashed().count() >= count {
            return None;
        }
        let hashes = |number: &u32| self.tenants_of(*number).map(|tenants| tenants.hashes());
        self.halve(self.hashed().min_by_key(|number| Reverse(hashes(number)))?).ok()
    }

    fn request(&self, parent: u32, tenants: Tenants) -> Result<Request, SplitError> {
        let is_new = self.0[&parent].splits_from().map(|_| parent);
        if let Some(child) = is_new.or(self.unfinished_child(parent).map(|(child, _)| child)) {
            return Err(SplitError::Unfinished(child));
        }

        let child = self.0.keys().max().map_or(0, |last| last + 1);
        if child > PARTITION_MAX { Err(SplitError::TooMany) } else { Ok(Request { parent, child, tenants }) }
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

    fn journal(origin: &Origin, is_purged: bool) -> Partition {
        Partition { journal: String::new(), origin: Origin::of(&origin.metadata().collect()), is_purged }
    }

    fn first() -> Layout {
        Layout([(0, journal(&Origin::default(), false))].into())
    }

    #[test]
    fn the_largest_range_is_halved_until_there_are_enough() {
        let mut layout = first();
        while let Some(request) = layout.grow_to(HASHED_MAX + 1) {
            layout.0.insert(request.child, journal(&request.origin(), false));
            assert_eq!(
                layout.request(request.parent, Tenants::All),
                Err(SplitError::Unfinished(request.child))
            );
            layout.0.insert(request.child, journal(&request.origin(), true));
        }

        assert!(
            (0..16)
                .all(|number| layout.tenants_of(number).is_some_and(|tenants| tenants.hashes() == 1 << 28))
        );
        assert_eq!(layout.halve(0), Err(SplitError::TooManyRanges));
        assert_eq!(layout.separate(&tenant(0)).map(|request| request.child), Ok(16));
    }

    proptest! {
        #[test]
        fn the_journals_give_the_tenants_of_the_stores(steps in vec((0..3_u8, 0..8_u8), 0..20)) {
            let mut layout = first();
            let mut stores = vec![Tenants::All];

            for (step, number) in steps {
                let request = if step == 0 { layout.separate(&tenant(number)) } else { layout.halve(number.into()) };
                match (request, stores.get(usize::from(number))) {
                    // A reseed or a restore creates the journal again, with the tenants of its store.
                    (_, Some(tenants)) if step == 2 => {
                        layout.0.insert(number.into(), journal(&Origin { tenants: tenants.clone(), parent: None }, true));
                    }
                    (Ok(request), _) => {
                        let parent = &mut stores[request.parent as usize];
                        *parent = parent.after_giving(&request.tenants).expect("the parent has them");
                        stores.push(request.tenants.clone());
                        layout.0.insert(request.child, journal(&request.origin(), true));
                    }
                    (Err(_), _) => {}
                }
            }

            for (number, tenants) in (0..).zip(&stores) {
                assert_eq!(layout.tenants_of(number).as_ref(), Some(tenants));
                let own = (0..20).map(tenant).filter(|tenant| tenants.has(tenant));
                own.for_each(|tenant| assert_eq!(layout.partition_of(&tenant), Some(number)));
            }
            assert!(layout.has_all_tenants());

            for left_out in 0..stores.len() {
                let restored = (0..).zip(&stores).filter(|(number, _)| *number as usize != left_out);
                let journals = restored.map(|(number, tenants)| (number, journal(&Origin { tenants: tenants.clone(), parent: None }, true)));
                assert!(!Layout(journals.collect()).has_all_tenants());
            }
        }
    }
}
