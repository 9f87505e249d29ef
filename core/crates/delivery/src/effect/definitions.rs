//! The earlier definitions of effects. A deployment must not change what work that has begun means.
//!
//! | an effect | uses |
//! |---|---|
//! | a call, until an attempt may have been carried out | the current definition, so that a corrected URL helps. It is parked if it has the old name of a renamed field |
//! | a call after such an attempt | the request and the statuses of that attempt |
//! | a job | the schema of the result with which it was queued |
//!
//! Secrets, `egress`, limits and the times of retries are always the current ones.
//!
//! Durable: one row in `meta` for each definition. The first attempt after a recovery adds the current ones, and removes those
//! that no unsettled effect has.
//!
//! - INV-DEP-4: after an attempt in doubt, all requests under its key are equal, unless an operator migrates the effect.
//! - INV-DEP-5: the result of a job is checked by its own definition.

use super::ledger::{LedgerRow, Phase};
use super::registry::faults;
use super::{Config, Effects, queries};
use cloudlysis_machine::StoreCx;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_manifest::manifest::{EffectDef, RenamedField};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const PREFIX: &[u8] = b"effect_definition:";

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Definitions {
    /// By hash.
    earlier: BTreeMap<String, Arc<EffectDef>>,
    /// The current definitions that have no row yet.
    new: Vec<Arc<EffectDef>>,
    /// The hashes of the rows that can be removed.
    unused: Vec<String>,
}

fn key(hash: &str) -> Vec<u8> {
    [PREFIX, hash.as_bytes()].concat()
}

impl Definitions {
    pub(super) fn recover(config: &Config, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let mut stored = BTreeMap::new();
        for row in Table::Meta.rows(txn, PREFIX) {
            let (key, row) = row?;
            let [hash, text] = [&key[PREFIX.len()..], &row[..]].map(String::from_utf8_lossy);
            stored.insert(hash.into_owned(), text.into_owned());
        }

        let current = config.definitions.values();
        let new = current.filter(|definition| stored.remove(&definition.hash).is_none()).cloned().collect();
        let mut definitions = Self { new, ..Self::default() };
        if stored.is_empty() {
            return Ok(definitions);
        }

        let mut used = BTreeSet::new();
        queries::for_each_unsettled(txn, &mut |row| used.extend(row.call.and_then(|call| call.definition)))?;
        for (hash, text) in stored {
            if !used.contains(&hash) {
                definitions.unused.push(hash);
                continue;
            }

            let unreadable = |detail| Fence::DefinitionUnreadable { hash: hash.clone(), detail };
            let earlier = EffectDef::of_stored(&text).map_err(unreadable)?;
            if let Some(current) = config.definitions.get(&earlier.name) {
                definitions.earlier.insert(hash, Arc::new(earlier.with_limits_of(current)));
            }
        }
        Ok(definitions)
    }

    /// Records in a row which definition it uses.
    pub(super) fn pin(&mut self, row: &mut LedgerRow, definition: &EffectDef, cx: &mut StoreCx<'_>) {
        for new in std::mem::take(&mut self.new) {
            cx.put(Table::Meta, &key(&new.hash), new.stored.as_bytes());
        }
        for hash in std::mem::take(&mut self.unused) {
            cx.delete(Table::Meta, &key(&hash));
        }

        if let Some(call) = &mut row.call {
            call.definition = Some(definition.hash.clone());
        }
    }
}

/// Why a call must not use this definition: it would get the default of a renamed field. An operator can migrate it anyway.
pub(super) fn why_unfit(row: &LedgerRow, definition: &EffectDef) -> Option<String> {
    let call = row.call.as_ref().filter(|call| call.definition.as_ref() != Some(&definition.hash))?;
    let RenamedField { old, new, .. } =
        definition.renamed_fields.iter().find(|field| field.is_missed_in(&call.payload))?;
    Some(format!(
        "its payload has `{old}`, but the effect now reads `{new}`: let the effect read both, or accept the default with `effect migrate`; then retry"
    ))
}

impl Effects {
    /// The definition that a row has recorded, unless that is the current one.
    pub(super) fn earlier_definition(&self, row: &LedgerRow) -> Option<&Arc<EffectDef>> {
        // Injected fault: every effect follows the current manifest.
        if self.config.faults.has(faults::EFFECT_FOLLOWS_MANIFEST) {
            return None;
        }
        self.definitions.earlier.get(row.call.as_ref()?.definition.as_ref()?)
    }

    /// Whether the result of this effect need not match the current schema.
    #[must_use]
    pub fn has_earlier_definition(&self, row: &LedgerRow) -> bool {
        self.earlier_definition(row).is_some()
    }

    /// The definition of the attempt in flight, or else of the next one.
    pub(super) fn definition_of(&self, row: &LedgerRow) -> Option<&Arc<EffectDef>> {
        let may_be_done = row.ambiguous > 0 || matches!(row.phase, Phase::Started { .. });
        let earlier =
            self.earlier_definition(row).filter(|earlier| may_be_done && earlier.worker().is_none());
        earlier.or_else(|| self.config.definitions.get(&row.effect))
    }

    /// The definition by which the result of a job is checked.
    pub(super) fn definition_of_job(&self, row: &LedgerRow) -> Option<&Arc<EffectDef>> {
        let earlier = self.earlier_definition(row).filter(|earlier| earlier.worker().is_some());
        earlier.or_else(|| self.config.definitions.get(&row.effect))
    }
}
