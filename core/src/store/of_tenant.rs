//! The rows of one tenant, for lists.
//!
//! A list that scanned a whole table and filtered it would reveal other tenants: their keys in its cursor, and the number of
//! their rows in its duration. These scans jump over the rows of other tenants (INV-TEN-1).

use super::{ReadTxn, Table, Visit};
use crate::halt::StoreFault;
use crate::wire::id::TenantId;
use std::ops::ControlFlow;

/// A transaction whose scans see only one tenant, or all if it is `None`. It knows the keys of saga instances, effects,
/// schedules and dead letters.
pub(crate) struct OfTenant<'a>(pub(crate) &'a dyn ReadTxn, pub(crate) Option<&'a TenantId>);

/// The beginning that a key of this tenant would have among keys like `key`, and the length of their common part.
fn prefix(table: Table, key: &[u8], tenant: &str) -> (Vec<u8>, usize) {
    let (parts, before, after) = match table == Table::DeadLetterKey {
        // These keys end with the tenant, so longer ids with the same beginning are visited too.
        false if table == Table::Recurring => (2, "", ""),
        false => (1, "", ":"),
        true if key.starts_with(b"deadletter:saga:") => (2, "", ":"),
        true if key.starts_with(b"deadletter:outbox:") => (3, "", ":"),
        true => (3, "tenant.", "."),
    };
    let common = key.split_inclusive(|byte| *byte == b':').take(parts).map(<[u8]>::len).sum();
    ([&key[..common], before.as_bytes(), tenant.as_bytes(), after.as_bytes()].concat(), common)
}

impl ReadTxn for OfTenant<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreFault> {
        self.0.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        let Some(tenant) = self.1.map(TenantId::token) else {
            return self.0.scan(table, from, visit);
        };
        let mut next = Some(from.to_vec());
        while let Some(from) = next.take() {
            self.0.scan(table, &from, &mut |key, row| {
                let (own, common) = prefix(table, key, &tenant);
                if key.starts_with(&own) {
                    return visit(key, row);
                }
                // These keys are UTF-8, which never has the largest byte.
                next = Some(if key < &own[..] { own } else { [&key[..common], &[u8::MAX]].concat() });
                next.take_if(|next| next[..] <= *key);
                ControlFlow::Break(())
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::{MemoryStore, rows};

    #[test]
    fn a_scan_finds_all_keys_of_its_tenant_and_no_others() {
        let tenants = ["", "_", "a", "a-1", "a0", "aa", "b"].map(|id| TenantId::parse(id).expect("an id"));
        let keys = |tenant: &TenantId| {
            [
                "events:s:tenant.T.aggregate.a.1",
                "outbox:s:T:s:1",
                "saga:T:s:1",
                "saga:T:s:2",
                "source:v:tenant.T.x",
                "source:w:tenant.T.x",
            ]
            .map(|key| format!("deadletter:{}", key.replace('T', &tenant.token())).into_bytes())
        };
        let mut store = MemoryStore::default();
        for key in tenants.iter().flat_map(keys).chain([b"deadletter:source:v:other".to_vec()]) {
            store.rows.insert((Table::DeadLetterKey, key), Vec::new());
        }
        for tenant in &tenants {
            let found = rows(&OfTenant(&store, Some(tenant)), Table::DeadLetterKey);
            assert_eq!(found, keys(tenant).map(|key| (key, Vec::new())), "{tenant:?}");
        }
    }
}
