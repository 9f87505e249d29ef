//! The rows of one tenant, for lists.
//!
//! A list that scanned a whole table and filtered it would reveal other tenants: their keys in its cursor, and the number of
//! their rows in its duration. These scans jump over the rows of other tenants (INV-TEN-1).

use cloudlysis_machine::halt::StoreError;
use cloudlysis_machine::store::{ReadTxn, Table, Visit};
use cloudlysis_machine::wire::id::TenantId;
use std::ops::ControlFlow;

/// A transaction whose scans see only one tenant, or all if it is `None`. It knows the keys of saga instances, effects,
/// schedules and dead letters.
pub struct OfTenant<'a>(pub &'a dyn ReadTxn, pub Option<&'a TenantId>);

/// Where the rows of `tenant` begin among keys like `key`.
/// Returns that prefix, and the length of its part before the tenant.
fn prefix(table: Table, key: &[u8], tenant: &str) -> (Vec<u8>, usize) {
    // The number of parts that end with `:` before the tenant, and the text directly before and after it.
    let (parts, before, after) = if table == Table::Recurring {
        // These keys end with the tenant, so longer ids with the same beginning are visited too.
        (2, "", "")
    } else if table != Table::DeadLetterKey {
        (1, "", ":")
    } else if key.starts_with(b"deadletter:saga:") {
        (2, "", ":")
    } else if key.starts_with(b"deadletter:outbox:") {
        (3, "", ":")
    } else {
        // The other dead letters have the tenant inside a subject.
        (3, "tenant.", ".")
    };

    let common = key.split_inclusive(|byte| *byte == b':').take(parts).map(<[u8]>::len).sum();
    ([&key[..common], before.as_bytes(), tenant.as_bytes(), after.as_bytes()].concat(), common)
}

impl ReadTxn for OfTenant<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        self.0.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        let Self(txn, tenant) = self;
        let Some(tenant) = tenant.map(TenantId::token) else {
            return txn.scan(table, from, visit);
        };

        // At every key of another tenant, the scan ends and starts again at `next`.
        let mut next = Some(from.to_vec());
        while let Some(from) = next.take() {
            txn.scan(table, &from, &mut |key, row| {
                let (own, common) = prefix(table, key, &tenant);
                if key.starts_with(&own) {
                    return visit(key, row);
                }

                // Jump to the rows of our tenant or, if they are behind us, past all keys with this beginning.
                // These keys are UTF-8, which never has the largest byte.
                let target = if key < &own[..] { own } else { [&key[..common], &[u8::MAX]].concat() };
                // A jump that does not move forwards would repeat forever.
                if target[..] > *key {
                    next = Some(target);
                }
                ControlFlow::Break(())
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_machine::store::memory::{MemoryStore, rows};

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
