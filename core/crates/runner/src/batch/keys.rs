//! The keys of batches and of their items.
//!
//! They are part of the stored format, and never change.

use super::BatchKey;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::keys::{compose, position};

cloudlysis_machine::named_enum! {
    /// The first part of the key of a batch. So a start reads only the active ones.
    pub enum Section {
        Active = "active",
        Ended = "ended",
        /// Its rows are being removed. Queries do not find it.
        Expired = "expired",
    }
}

impl Section {
    pub(super) fn prefix(self) -> Vec<u8> {
        [self.as_str().as_bytes(), b":"].concat()
    }

    pub(super) fn prefix_of(self, tenant: &TenantId) -> Vec<u8> {
        [&compose(self.as_str(), &[tenant.as_str()])[..], b":"].concat()
    }
}

#[must_use]
pub fn batch(section: Section, key: &BatchKey) -> Vec<u8> {
    compose(section.as_str(), &[key.tenant.as_str(), key.id.as_str()])
}

/// Whether this is the key of a batch. In the store of a projection node, the table has other rows.
pub(super) fn is_batch(key: &[u8]) -> bool {
    Section::ALL.iter().any(|section| key.starts_with(&section.prefix()))
}

pub(super) fn is_item(key: &[u8]) -> bool {
    key.starts_with(b"item:")
}

/// The common prefix of the items of a batch.
pub(super) fn items(key: &BatchKey) -> Vec<u8> {
    [&compose("item", &[key.tenant.as_str(), key.id.as_str()])[..], b":"].concat()
}

#[must_use]
pub fn item(key: &BatchKey, nth: u64) -> Vec<u8> {
    [&items(key)[..], &position(nth)].concat()
}
