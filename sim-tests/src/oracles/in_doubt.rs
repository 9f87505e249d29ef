//! Checks INV-DEP-4: after an attempt in doubt, all requests under its key are equal. The operators of worlds migrate no effect.

use super::Violation;
use cloudlysis_core::effect::{LedgerRow, Output};
use cloudlysis_core::manifest::EffectRequest;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::{ReadTxn, Table};
use std::collections::BTreeMap;

/// By row of the ledger.
#[derive(Clone, Debug, Default)]
pub(super) struct Requests(BTreeMap<Vec<u8>, Attempt>);

#[derive(Clone, Debug)]
struct Attempt {
    number: u32,
    request: EffectRequest,
}

impl Requests {
    pub(super) fn on_execute(
        &mut self,
        rows: &dyn ReadTxn,
        key: &[u8],
        output: &Output,
    ) -> Result<(), Violation> {
        let Output::Execute { idempotency_key, attempt, request, .. } = output;
        let row = rows.get(Table::Effect, key).ok().flatten().and_then(|row| LedgerRow::decode(row).ok());
        let previous = self.0.insert(key.to_vec(), Attempt { number: *attempt, request: request.clone() });

        // After a crash, an attempt can be in doubt that was never sent. Its request is unknown.
        let previous = previous.filter(|previous| previous.number + 1 == *attempt);
        match previous.zip(row) {
            Some((previous, row)) if row.ambiguous > 0 && previous.request != *request => {
                let detail = format!("{idempotency_key} was {:?}, and is {request:?}", previous.request);
                Err(Violation::new(invariants::DEP_4, detail))
            }
            Some(_) | None => Ok(()),
        }
    }
}
