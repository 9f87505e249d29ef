//! Checks INV-SAGA-19.

use super::keys::InstanceKey;
use super::{Index, TABLE};
use crate::saga::instance::Instance;
use crate::saga::registry::invariants;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::keys::parse_position;
use cloudlysis_machine::{ReadTxn, Result, invariant};
use std::collections::BTreeMap;

/// The rows that the index must have. The value of an entry counts as 0.
pub(crate) type ExpectedRows = BTreeMap<Vec<u8>, u64>;

fn tenant_of(key: &[u8]) -> Option<TenantId> {
    TenantId::from_token(str::from_utf8(key.split(|byte| *byte == b':').nth(1)?).ok()?)
}

impl Index {
    /// Adds what the index must have for one instance.
    pub(crate) fn expect(
        &self,
        row_key: &[u8],
        instance: &Instance,
        expected: &mut ExpectedRows,
    ) -> Result<()> {
        if self.rebuild.has_reached(row_key) {
            let key = InstanceKey::parse(row_key)?;
            let listing = self.listing_of(key, instance);
            expected.extend(listing.entries(key).map(|entry| (entry, 0)));
            *expected.entry(key.total(&listing.group)).or_default() += 1;
        }
        Ok(())
    }

    /// Compares the whole index with what is expected. Only tenants that stay count: a sweep removes the instances of the
    /// others before their entries.
    pub(crate) fn check(
        &self,
        txn: &dyn ReadTxn,
        mut expected: ExpectedRows,
        stays: impl Fn(&TenantId) -> bool,
    ) -> Result<()> {
        if self.rebuild.is_clearing() {
            return Ok(());
        }
        let is_swept = |key: &[u8]| tenant_of(key).is_some_and(|tenant| !stays(&tenant));

        for row in TABLE.rows(txn, b"") {
            let (key, value) = row?;
            let found = parse_position(&value).unwrap_or(0);
            let wanted = expected.remove(&key);
            invariant!(
                wanted == Some(found) || is_swept(&key),
                invariants::SAGA_19,
                "the index has {} with {found}, instead of {wanted:?}",
                key.escape_ascii()
            );
        }

        let missing = expected.keys().find(|key| !is_swept(key)).map(|key| key.escape_ascii().to_string());
        invariant!(missing.is_none(), invariants::SAGA_19, "the index lacks {missing:?}");
        Ok(())
    }
}
