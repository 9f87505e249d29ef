//! Erasure: all data of a tenant is deleted for good, from every node and every stream, while all other tenants
//! continue.
//!
//! ```text
//! the command   writes the record ─► waits for all nodes ─► records the planned purge ─► purges the streams
//!               ─► records the finished purge
//! every node    sees the record ─► drains ─► deletes the rows that its machine has in memory
//!               ─► recovers without the tenant ─► deletes all other rows ─► done
//! ```
//!
//! - The record of an erasure contains a hash of the tenant's name, not the name. Nodes read the records before they
//!   start a machine and while it runs, and keep them forever. So an erased tenant does not come back. Otherwise a
//!   retried command or a restored backup would bring back its data.
//! - After the recovery, the machine skips messages of the tenant and refuses its commands ([`Erased`]).
//! - Rows are deleted in steps of limited work (`sweep` in `cloudlysis-runner`). The rows that the machine has in memory are deleted before
//!   it is recovered, the others between its turns.
//! - Nodes accept missing messages only if an erasure removed them ([`losses`]).
//!
//! Durable: a row for each erasure that this store has finished. Derived: nothing. After a crash, the deletion starts
//! again.
//!
//! - INV-ERS-1: after an erasure, nothing of the tenant is left, and nothing of another tenant is missing.
//! - INV-ERS-2: an erasure explains the missing messages that it removed, and no others.
//!
//! Limit: [`ERASED_MAX`] tenants.
//!
//! Not here: where the records are stored, and who purges the streams.

pub mod losses;
pub mod registry;

use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::{TenantId, derive_hex};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// Maximum number of erased tenants.
pub const ERASED_MAX: usize = 10_000;

/// The response to requests for an erased tenant.
pub const TENANT_ERASED: &str = "the tenant was erased: nothing of it may begin again under this name";

/// The id of a tenant's erasure. It does not contain the tenant's name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ErasureId(String);

impl ErasureId {
    /// The id for this tenant.
    #[must_use]
    pub fn of(tenant: &TenantId) -> Self {
        Self(derive_hex(&["erased tenant", tenant.as_str()]))
    }

    /// Parses the text form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        (text.len() == 32 && text.bytes().all(is_hex)).then(|| Self(text.to_owned()))
    }

    /// The text in keys and subjects.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ErasureId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The set of erased tenants.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Erased(Arc<BTreeSet<ErasureId>>);

impl Erased {
    /// Whether this tenant was erased.
    #[must_use]
    pub fn has(&self, tenant: &TenantId) -> bool {
        // Most installations have no erased tenants. Then no name is hashed.
        !self.0.is_empty() && self.0.contains(&ErasureId::of(tenant))
    }

    /// The union of both sets.
    #[must_use]
    pub fn and(&self, others: &Self) -> Self {
        self.iter().chain(others.iter()).cloned().collect()
    }

    pub fn iter(&self) -> impl Iterator<Item = &ErasureId> {
        self.0.iter()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<ErasureId> for Erased {
    fn from_iter<I: IntoIterator<Item = ErasureId>>(erasures: I) -> Self {
        Self(Arc::new(erasures.into_iter().collect_tree()))
    }
}
