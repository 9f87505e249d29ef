//! Saga definitions in use: the current ones, and the older ones with which running instances were started.
//!
//! ```text
//! instance starts ─► its definition gets one more user ─► stored in `saga_definition` and `saga_pinned`
//! instance finishes, or is migrated ─► one user less ─► without users, the definition is deleted
//! ```
//!
//! An instance reacts by the definition it started with until it finishes or an operator migrates it. A newer manifest
//! does not change that. The stored form is the manifest without source positions and comments. It is compiled at every
//! start. Its types are a row in `meta`, which each new instance brings up to date.
//!
//! A recovery rebuilds an instance with the definition of the version under which its start event was stored.
//!
//! Limit: [`DEFINITIONS_MAX`] definitions in use besides the current ones. With more, the partition does not start. A recovery
//! uses the newest versions that fit.

use super::config::{SagaConfig, SagaDefs};
use super::correlate::Reading;
use super::instance::{INSTANCES, Instance};
use super::keys::{self, InstanceKey};
use super::message::InstanceEvent;
use super::registry::{faults, marks};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{CollectTree, Fence, Halt, InjectedFaults, ReadTxn, Result, StoreCx, Table};
use cloudlysis_manifest::manifest::SagaDef;
use cloudlysis_manifest::program::Natives;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of definitions that only running instances use.
pub const DEFINITIONS_MAX: usize = 256;

/// The definitions in use. They do not change while the machine runs.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Definitions {
    /// For new instances, by name.
    current: SagaDefs,
    /// For rebuilt instances. Each has the names and the upcasts of its own version.
    versions: BTreeMap<u32, SagaDefs>,
    by_hash: BTreeMap<String, Arc<SagaDef>>,
    pub(crate) faults: InjectedFaults,
}

pub(crate) fn text(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).map_err(|error| Table::SagaDefinition.corrupt(error))
}

/// The key in [`Table::Meta`] of the types with which a definition was compiled.
pub(crate) fn types_key(hash: &str) -> Vec<u8> {
    [b"saga_types:", hash.as_bytes()].concat()
}

/// Compiles a stored definition, and checks that it has the hash under which it is stored.
fn read(hash: &str, row: &[u8], natives: &Natives, txn: &dyn ReadTxn) -> Result<SagaDef> {
    let types = txn.get(Table::Meta, &types_key(hash))?.map(text).transpose()?;
    let unreadable = |detail: String| Fence::DefinitionUnreadable { hash: hash.to_owned(), detail };
    let definition = SagaDef::of_canonical(text(row)?, types, natives).map_err(unreadable)?;
    if definition.hash != hash {
        let detail = format!("the hash of a stored definition is {}", definition.hash);
        return Err(Halt::Corrupt { table: Table::SagaDefinition, detail });
    }
    Ok(definition)
}

pub(crate) fn user_count(row: Option<&[u8]>) -> u64 {
    row.and_then(keys::parse_position).unwrap_or_default()
}

/// The definition by which an instance reacts, read from the store. `current` is returned if it is that definition.
pub fn definition_of(
    txn: &dyn ReadTxn,
    instance: &Instance,
    current: Option<&Arc<SagaDef>>,
    natives: &Natives,
) -> Result<Option<Arc<SagaDef>>> {
    if let Some(current) = current.filter(|definition| definition.hash == instance.definition) {
        return Ok(Some(Arc::clone(current)));
    }
    let row = txn.get(Table::SagaDefinition, instance.definition.as_bytes())?;
    row.map(|row| read(&instance.definition, row, natives, txn).map(Arc::new)).transpose()
}

impl Definitions {
    /// Compiles the definitions that running instances use.
    pub(crate) fn recover(config: &SagaConfig, txn: &dyn ReadTxn) -> Result<Self> {
        let current = config.definitions.clone();
        let by_hash = current.values().map(|saga| (saga.hash.clone(), Arc::clone(saga))).collect_tree();
        let mut all = Self { current, versions: BTreeMap::new(), by_hash, faults: config.settings.faults };

        for row in Table::SagaDefinition.rows(txn, b"") {
            let (key, row) = row?;
            let hash = text(&key)?;
            if !all.by_hash.contains_key(hash) && !all.add_earlier(read(hash, &row, &config.natives, txn)?) {
                return Err(Fence::TooManyDefinitions { max: DEFINITIONS_MAX }.into());
            }
        }

        for (number, sagas) in config.versions.iter().rev() {
            if !sagas
                .values()
                .all(|saga| all.by_hash.contains_key(&saga.hash) || all.add_earlier(SagaDef::clone(saga)))
            {
                break;
            }
            all.versions.insert(*number, sagas.clone());
        }
        Ok(all)
    }

    /// Adds a definition that is not a current one. Returns `false` if there is no room for it.
    fn add_earlier(&mut self, mut definition: SagaDef) -> bool {
        if self.by_hash.len() >= DEFINITIONS_MAX + self.current.len() {
            return false;
        }

        if let Some(current) = self.current.values().next() {
            definition.continue_beside(current);
        }
        self.by_hash.insert(definition.hash.clone(), Arc::new(definition));
        true
    }

    /// The sagas of a version of the application. Without a known version, the current ones.
    pub(crate) fn of_version(&self, version: Option<u32>) -> &SagaDefs {
        // Injected fault: a recovery uses the current version.
        let version = version.filter(|_| !self.faults.has(faults::SAGA_REBUILT_WITH_CURRENT));
        version.and_then(|version| self.versions.get(&version)).unwrap_or(&self.current)
    }

    /// The definition of the run that this message would begin.
    pub(crate) fn for_start(&self, start: &InstanceEvent) -> Option<&Arc<SagaDef>> {
        self.of_version(start.app_version).get(&start.saga).or_else(|| self.current(&start.saga))
    }

    /// How an instance with this definition reads a message. In a recovery, the upcasts of later versions do not apply.
    pub(crate) fn read<'m>(
        &self,
        definition: &SagaDef,
        message: &'m InstanceEvent,
        gas_max: u64,
    ) -> Result<Reading<'m>, Cause> {
        let as_deployed = self
            .of_version(message.app_version)
            .get(&definition.name)
            .filter(|saga| saga.hash == definition.hash);
        Reading::of(as_deployed.map_or(definition, AsRef::as_ref), message, gas_max)
    }

    /// Whether a lost runner may have used other names for the steps of this definition, and so other idempotency keys. It may have
    /// migrated the instance, or have read its start event after the next deployment.
    pub(crate) fn may_have_had_other_steps(&self, definition: &SagaDef, version: Option<u32>) -> bool {
        let has_same_steps = |sagas: &SagaDefs| {
            let steps = sagas.get(&definition.name).map(|saga| saga.steps().map(|(name, _)| name));
            steps.is_some_and(|steps| steps.eq(definition.steps().map(|(name, _)| name)))
        };
        let is_unknown = version.is_some_and(|version| !self.versions.contains_key(&version));
        is_unknown || !self.versions.range(version.unwrap_or(0)..).all(|(_, sagas)| has_same_steps(sagas))
    }

    /// The definition for new instances of a saga.
    #[must_use]
    pub fn current(&self, saga: &Name) -> Option<&Arc<SagaDef>> {
        self.current.get(saga)
    }

    /// The definition of an open instance. That of a finished one may be gone.
    #[must_use]
    pub fn get(&self, instance: &Instance) -> Option<&SagaDef> {
        self.by_hash.get(&instance.definition).map(AsRef::as_ref)
    }

    /// The definitions of one saga.
    pub fn of_saga<'d>(&'d self, saga: &'d Name) -> impl Iterator<Item = &'d Arc<SagaDef>> {
        self.in_use().filter(move |definition| definition.name == *saga)
    }

    /// The hash of the definition by which a saga reads events.
    pub(crate) fn hash_of(&self, saga: &Name) -> Option<String> {
        self.current(saga).or_else(|| self.of_saga(saga).next()).map(|definition| definition.hash.clone())
    }

    /// The definitions for new instances.
    pub fn all_current(&self) -> impl Iterator<Item = &Arc<SagaDef>> {
        self.current.values()
    }

    /// Every definition in use, ordered by hash.
    pub fn in_use(&self) -> impl Iterator<Item = &Arc<SagaDef>> {
        self.by_hash.values()
    }

    /// Whether new instances start with this definition.
    #[must_use]
    pub fn is_current(&self, definition: &SagaDef) -> bool {
        self.current.get(&definition.name).is_some_and(|current| current.hash == definition.hash)
    }

    /// The sagas with `auto_migrate` that have instances of earlier definitions.
    pub(crate) fn to_migrate(&self) -> impl Iterator<Item = &Arc<SagaDef>> {
        let has_earlier = |current: &&Arc<SagaDef>| self.of_saga(&current.name).nth(1).is_some();
        self.all_current().filter(|current| current.auto_migrate).filter(has_earlier)
    }

    /// Whether an instance is found by this definition when an event arrives. An open instance is found by its own
    /// definition, a new or finished one by that which starts instances.
    pub(crate) fn is_found_by(
        &self,
        definition: &SagaDef,
        starts_instances: bool,
        (tenant, saga, correlation): InstanceKey<'_>,
        txn: &dyn ReadTxn,
    ) -> Result<bool> {
        let all_are_current = self.by_hash.len() == self.current.len();
        if all_are_current {
            // Each saga has only one definition, so the row need not be read.
            return Ok(true);
        }

        Ok(match INSTANCES.get(txn, &keys::saga(tenant, saga, correlation))? {
            Some(instance) if !instance.status.is_final() => instance.definition == definition.hash,
            Some(_) | None => starts_instances,
        })
    }

    /// The definitions by which a saga finds the instances of an event of this version.
    pub(crate) fn for_event<'d>(
        &'d self,
        saga: &'d Name,
        version: Option<u32>,
        txn: &dyn ReadTxn,
    ) -> Result<Vec<&'d Arc<SagaDef>>> {
        let starting = self.of_version(version).get(saga);
        let mut found = Vec::new();
        for definition in self.of_saga(saga) {
            match starting.filter(|starting| starting.hash == definition.hash) {
                Some(starting) => found.push(starting),
                None if txn.get(Table::SagaPinned, definition.hash.as_bytes())?.is_some() => {
                    found.push(definition)
                }
                None => {}
            }
        }
        Ok(found)
    }

    /// The definition by which an instance reacts.
    pub(crate) fn of(&self, saga: &Name, instance: &Instance, cx: &mut StoreCx<'_>) -> Result<Arc<SagaDef>> {
        // Injected fault: the current definition is used instead of the instance's own.
        if self.faults.has(faults::SAGA_FOLLOWS_MANIFEST)
            && let Some(current) = self.current.get(saga)
        {
            return Ok(Arc::clone(current));
        }

        let definition = self.by_hash.get(&instance.definition).ok_or_else(|| Halt::Corrupt {
            table: Table::SagaDefinition,
            detail: format!("definition {} of an instance of saga {saga} is missing", instance.definition),
        })?;
        if !self.is_current(definition) {
            cx.mark(marks::SAGA_PINNED);
        }
        Ok(Arc::clone(definition))
    }

    /// Adds a user to the definition, and stores it for the first one.
    pub(crate) fn pin(&self, definition: &SagaDef, cx: &mut StoreCx<'_>) -> Result<()> {
        let key = definition.hash.as_bytes();
        let before = user_count(cx.txn().get(Table::SagaPinned, key)?);
        if before == 0 {
            cx.put(Table::SagaDefinition, key, definition.canonical.as_bytes());
        }
        cx.put(Table::SagaPinned, key, &keys::position(before + 1));

        let types_key = types_key(&definition.hash);
        if let Some(types) = &definition.types
            && cx.txn().get(Table::Meta, &types_key)? != Some(types.as_bytes())
        {
            cx.put(Table::Meta, &types_key, types.as_bytes());
        }
        Ok(())
    }

    /// Removes a user from the definition, and deletes it with the last one.
    pub(crate) fn unpin(&self, hash: &str, cx: &mut StoreCx<'_>) -> Result<()> {
        let key = hash.as_bytes();
        let after = user_count(cx.txn().get(Table::SagaPinned, key)?).saturating_sub(1);
        if after == 0 || self.faults.has(faults::SAGA_UNPINS_TOO_SOON) {
            cx.delete(Table::SagaPinned, key);
            cx.delete(Table::SagaDefinition, key);
            cx.delete(Table::Meta, &types_key(hash));
        } else {
            cx.put(Table::SagaPinned, key, &keys::position(after));
        }
        Ok(())
    }
}
