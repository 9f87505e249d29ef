//! The earlier definitions of effects. A deployment must not change what work that has begun means.
//!
//! | an effect | uses |
//! |---|---|
//! | a call whose pin is current, or whose effect has `auto_migrate` | the current definition, so that a corrected URL helps |
//! | any other call | the definition of its pin |
//! | a call after an attempt that may have been carried out | the request and the statuses of that attempt |
//! | a job | the schema of the result with which it was queued |
//!
//! Secrets, `egress`, limits and the times of retries are always the current ones. A call whose definition is unknown is parked.
//!
//! Durable: one row in `meta` for each definition, and one with the order in which they were current.
//!
//! - INV-DEP-4: after an attempt in doubt, all requests under its key are equal, unless an operator migrates the effect.
//! - INV-DEP-5: the result of a job is checked by its own definition.
//!
//! Limit: [`RECENT_MAX`] definitions that nothing in this store uses. The sagas of another runner may still ask for them.

use super::ledger::{Call, LedgerRow, Phase};
use super::registry::faults;
use super::{Config, Effects, queries};
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::{CollectTree, WriteBatch, json};
use cloudlysis_manifest::manifest::EffectDef;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const PREFIX: &[u8] = b"effect_definition:";
const RECENT: &[u8] = b"recent_effect_definitions";
const RECENT_MAX: usize = 1_000;

const UNDEFINED: &str = "the application does not define this effect";
const UNAVAILABLE: &str = "its payload is for an earlier definition of the effect, which this runner cannot use: \
                           if the current one suits it, use `effect migrate`, and retry";

/// What the effects know of the pins of sagas and schedules.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Pins {
    /// The ids of the current ones.
    pub current: BTreeSet<String>,
    /// The hashes of the definitions that the pins in this store have.
    pub definitions: BTreeSet<String>,
    /// By hash, the stored forms of those that the deployed versions have. A new or restored store lacks them.
    pub of_versions: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Definitions {
    /// By hash.
    earlier: BTreeMap<String, Arc<EffectDef>>,
    /// The hashes of the definitions that were current last, newest last.
    recent: Vec<String>,
    /// The hashes of the rows that can be removed.
    unused: Vec<String>,
}

fn key(hash: &str) -> Vec<u8> {
    [PREFIX, hash.as_bytes()].concat()
}

fn compile(hash: &str, row: &[u8]) -> Result<EffectDef, Halt> {
    let unreadable = |detail| Fence::DefinitionUnreadable { hash: hash.to_owned(), detail };
    Ok(EffectDef::of_stored(&String::from_utf8_lossy(row)).map_err(unreadable)?)
}

/// The definition with this hash, if the store has it.
///
/// # Errors
/// If its row cannot be read.
pub fn stored_definition(hash: &str, txn: &dyn ReadTxn) -> Result<Option<EffectDef>, Halt> {
    txn.get(Table::Meta, &key(hash))?.map(|row| compile(hash, row)).transpose()
}

fn read_recent(txn: &dyn ReadTxn) -> Result<Vec<String>, Halt> {
    let recent = txn.get(Table::Meta, RECENT)?.map(json::decode).transpose();
    Ok(recent.map_err(|error| Table::Meta.corrupt(error))?.unwrap_or_default())
}

impl Definitions {
    pub(super) fn recover(config: &Config, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let current: BTreeSet<&String> =
            config.definitions.values().map(|definition| &definition.hash).collect_tree();
        let mut recent = read_recent(txn)?;
        recent.retain(|hash| !current.contains(hash));
        recent.drain(..recent.len().saturating_sub(RECENT_MAX));

        let mut stored = BTreeMap::new();
        for row in Table::Meta.rows(txn, PREFIX) {
            let (key, row) = row?;
            stored.insert(String::from_utf8_lossy(&key[PREFIX.len()..]).into_owned(), row);
        }
        for (hash, row) in
            config.pins.of_versions.iter().filter(|(hash, _)| config.pins.definitions.contains(*hash))
        {
            stored.entry(hash.clone()).or_insert_with(|| row.clone().into_bytes());
        }
        stored.retain(|hash, _| !current.contains(hash));

        let mut used: BTreeSet<String> =
            recent.iter().chain(&config.pins.definitions).cloned().collect_tree();
        if stored.keys().any(|hash| !used.contains(hash)) {
            queries::for_each_unsettled(txn, &mut |row| {
                used.extend(row.call.and_then(|call| call.definition))
            })?;
        }

        recent.extend(current.into_iter().cloned());
        let mut definitions = Self { recent, ..Self::default() };
        for (hash, row) in stored {
            if !used.contains(&hash) {
                definitions.unused.push(hash);
                continue;
            }

            let earlier = compile(&hash, &row)?;
            if let Some(current) = config.definitions.get(&earlier.name) {
                definitions.earlier.insert(hash, Arc::new(earlier.with_limits_of(current)));
            }
        }
        Ok(definitions)
    }
}

impl Pins {
    /// Whether the payload of a call was written by other programs than the current ones.
    #[must_use]
    pub fn is_earlier(&self, call: &Call) -> bool {
        call.pin.as_ref().is_some_and(|pin| !self.current.contains(pin))
    }

    /// The hash of the earlier definition that an effect keeps for its next attempt, if it does.
    #[must_use]
    pub fn kept_definition<'r>(&self, row: &'r LedgerRow, current: &EffectDef) -> Option<&'r String> {
        let call = row.call.as_ref().filter(|call| row.has_begun() || !self.follows(call, current))?;
        call.definition.as_ref().filter(|hash| **hash != current.hash)
    }

    /// Whether a call uses the current definition, unless it is in doubt. A saga of an earlier release has given it no pin.
    #[must_use]
    pub fn follows(&self, call: &Call, current: &EffectDef) -> bool {
        current.auto_migrate
            || call.pin.as_ref().map_or(call.saga.is_none(), |pin| self.current.contains(pin))
    }
}

impl LedgerRow {
    /// Records which definition it uses.
    pub(super) fn set_definition(&mut self, definition: &EffectDef) {
        if let Some(call) = &mut self.call {
            call.definition = Some(definition.hash.clone());
        }
    }

    /// Whether it keeps its definition, whatever its pin is.
    #[must_use]
    pub const fn has_begun(&self) -> bool {
        self.ambiguous > 0 || self.job.is_some() || matches!(self.phase, Phase::Started { .. })
    }
}

impl Effects {
    /// Stages the rows of the definitions in use, and removes those that are no longer needed. The first turn must write that.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn store_definitions(&self, txn: &dyn ReadTxn, out: &mut WriteBatch) -> Result<(), Halt> {
        for definition in self.config.definitions.values().chain(self.definitions.earlier.values()) {
            if txn.get(Table::Meta, &key(&definition.hash))?.is_none() {
                out.put(Table::Meta, &key(&definition.hash), definition.stored.as_bytes());
            }
        }
        for hash in &self.definitions.unused {
            out.delete(Table::Meta, &key(hash));
        }

        if read_recent(txn)? != self.definitions.recent {
            out.put(Table::Meta, RECENT, &json::encode(&self.definitions.recent));
        }
        Ok(())
    }

    /// The definition that a row has recorded, unless that is the current one.
    pub(super) fn earlier_definition(&self, row: &LedgerRow) -> Option<&Arc<EffectDef>> {
        self.definitions.earlier.get(row.call.as_ref()?.definition.as_ref()?)
    }

    /// Whether the result of this effect need not match the schema that its saga has. With a pin, both have the same.
    #[must_use]
    pub fn has_earlier_definition(&self, row: &LedgerRow) -> bool {
        let follows = |call: &Call| {
            call.pin.is_none() || self.config.definitions.get(&row.effect).is_some_and(|own| own.auto_migrate)
        };
        self.earlier_definition(row).is_some() && row.call.as_ref().is_some_and(follows)
    }

    /// The definition of the attempt in flight, or else of the next one.
    pub(super) fn definition_of(&self, row: &LedgerRow) -> Option<&Arc<EffectDef>> {
        let current = self.config.definitions.get(&row.effect)?;
        let Some(call) = &row.call else { return Some(current) };
        if call.definition.is_none() {
            return (call.saga.is_none() || !current.has_renamed_field).then_some(current);
        }

        // Injected faults: it follows the current definition, although it has begun, or although its pin is not current.
        let always_follows = self.config.faults.has(match (row.has_begun(), &row.job) {
            (true, Some(_)) => faults::JOB_FOLLOWS_MANIFEST,
            (true, None) => faults::EFFECT_FOLLOWS_MANIFEST,
            (false, _) => faults::EFFECT_IGNORES_PIN,
        });
        let Some(hash) = self.config.pins.kept_definition(row, current).filter(|_| !always_follows) else {
            return Some(current);
        };

        // No worker can take a job of an effect that has no workers now.
        let earlier = self.definitions.earlier.get(hash)?;
        if earlier.worker().is_some() && current.worker().is_none() {
            self.config.pins.follows(call, current).then_some(current)
        } else {
            Some(earlier)
        }
    }

    /// Why [`definition_of`](Self::definition_of) finds none.
    pub(super) fn why_undefined(&self, row: &LedgerRow) -> &'static str {
        if self.config.definitions.contains_key(&row.effect) { UNAVAILABLE } else { UNDEFINED }
    }
}
