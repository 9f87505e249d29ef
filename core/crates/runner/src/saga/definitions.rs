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
//! Limit: [`DEFINITIONS_MAX`] definitions in use besides the current ones. With more, the partition does not start.

use super::instance::Instance;
use super::keys;
use super::registry::{faults, invariants, marks};
use super::transition::Sagas;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::cx::{ChangedRows, Cx};
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::invariant;
use cloudlysis_machine::store::{ReadTxn, Table, try_scan};
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_manifest::manifest::SagaDef;
use cloudlysis_manifest::program::Natives;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Maximum number of definitions that only running instances use.
pub const DEFINITIONS_MAX: usize = 256;

/// Definitions by their hash.
pub(super) type ByHash = BTreeMap<String, Arc<SagaDef>>;

/// Compiles the definitions that running instances use.
pub(super) fn recover(
    current: &BTreeMap<Name, Arc<SagaDef>>,
    natives: &Natives,
    txn: &dyn ReadTxn,
) -> Result<ByHash, Halt> {
    let mut by_hash: ByHash =
        current.values().map(|definition| (definition.hash.clone(), Arc::clone(definition))).collect_tree();

    // An older definition reads events under the current names, which all current definitions share.
    let names = current.values().next().map(|definition| definition.names.clone()).unwrap_or_default();

    try_scan(txn, Table::SagaDefinition, b"", &mut |key, row| {
        let hash = text(key)?;
        if !by_hash.contains_key(hash) {
            let mut definition = read(hash, row, natives, txn)?;
            definition.names = names.clone();
            by_hash.insert(hash.to_owned(), Arc::new(definition));
        }
        let over = by_hash.len() > DEFINITIONS_MAX + current.len();
        Ok(if over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;

    if by_hash.len() > DEFINITIONS_MAX + current.len() {
        return Err(Fence::TooManyDefinitions { max: DEFINITIONS_MAX }.into());
    }
    Ok(by_hash)
}

fn text(bytes: &[u8]) -> Result<&str, Halt> {
    std::str::from_utf8(bytes)
        .map_err(|error| Halt::Corrupt { table: Table::SagaDefinition, detail: error.to_string() })
}

/// The key in [`Table::Meta`] of the types with which a definition was compiled.
pub(crate) fn types_key(hash: &str) -> Vec<u8> {
    [b"saga_types:", hash.as_bytes()].concat()
}

/// Compiles a stored definition, and checks that it has the hash under which it is stored.
fn read(hash: &str, row: &[u8], natives: &Natives, txn: &dyn ReadTxn) -> Result<SagaDef, Halt> {
    let types = txn.get(Table::Meta, &types_key(hash))?.map(text).transpose()?;
    let unreadable = |detail: String| Fence::DefinitionUnreadable { hash: hash.to_owned(), detail };
    let definition = SagaDef::of_canonical(text(row)?, types, natives).map_err(unreadable)?;
    if definition.hash != hash {
        let detail = format!("the hash of a stored definition is {}", definition.hash);
        return Err(Halt::Corrupt { table: Table::SagaDefinition, detail });
    }
    Ok(definition)
}

/// Called with the key and the row of each instance.
type VisitInstance<'v> = &'v mut dyn FnMut(&[u8], &Instance) -> Result<(), Halt>;

fn user_count(row: Option<&[u8]>) -> u64 {
    row.and_then(keys::parse_position).unwrap_or_default()
}

/// The definition by which an instance reacts, read from the store. `current` is returned if it is that definition.
///
/// # Errors
/// When the definition cannot be read.
pub fn definition_of(
    txn: &dyn ReadTxn,
    instance: &Instance,
    current: Option<&Arc<SagaDef>>,
    natives: &Natives,
) -> Result<Option<Arc<SagaDef>>, Halt> {
    if let Some(current) = current.filter(|definition| definition.hash == instance.definition) {
        return Ok(Some(Arc::clone(current)));
    }
    let row = txn.get(Table::SagaDefinition, instance.definition.as_bytes())?;
    row.map(|row| read(&instance.definition, row, natives, txn).map(Arc::new)).transpose()
}

impl Sagas {
    /// Every definition in use, ordered by hash.
    pub fn in_use(&self) -> impl Iterator<Item = &Arc<SagaDef>> {
        self.by_hash.values()
    }

    /// Whether new instances start with this definition.
    #[must_use]
    pub fn is_current(&self, definition: &SagaDef) -> bool {
        self.config.definitions.get(&definition.name).is_some_and(|current| current.hash == definition.hash)
    }

    /// Whether an instance is found by this definition when an event arrives. An open instance is found by its own
    /// definition, a new or finished one by the current definition.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn is_found_by(
        &self,
        definition: &SagaDef,
        tenant: &TenantId,
        correlation: &EntityId,
        txn: &dyn ReadTxn,
    ) -> Result<bool, Halt> {
        let all_are_current = self.by_hash.len() == self.config.definitions.len();
        if all_are_current {
            // Each saga has only one definition, so the row need not be read.
            return Ok(true);
        }

        let row = txn.get(Table::Saga, &keys::saga(tenant, &definition.name, correlation))?;
        Ok(match row.map(Instance::decode).transpose()? {
            Some(instance) if !instance.status.is_final() => instance.definition == definition.hash,
            Some(_) | None => self.is_current(definition),
        })
    }

    /// The definition by which an instance reacts.
    pub(super) fn definition_of<I, O>(
        &self,
        saga: &Name,
        instance: &Instance,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Arc<SagaDef>, Halt> {
        // Injected fault: the current definition is used instead of the instance's own.
        if self.config.faults.has(faults::SAGA_FOLLOWS_MANIFEST)
            && let Some(current) = self.config.definitions.get(saga)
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
    pub(super) fn pin<I, O>(&self, definition: &SagaDef, cx: &mut Cx<'_, I, O>) -> Result<(), Halt> {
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
    pub(super) fn unpin<I, O>(&self, hash: &str, cx: &mut Cx<'_, I, O>) -> Result<(), Halt> {
        let key = hash.as_bytes();
        let after = user_count(cx.txn().get(Table::SagaPinned, key)?).saturating_sub(1);
        if after == 0 || self.config.faults.has(faults::SAGA_UNPINS_TOO_SOON) {
            cx.delete(Table::SagaPinned, key);
            cx.delete(Table::SagaDefinition, key);
            cx.delete(Table::Meta, &types_key(hash));
        } else {
            cx.put(Table::SagaPinned, key, &keys::position(after));
        }
        Ok(())
    }

    /// INV-SAGA-8: every definition in use is stored, with the number of its users. INV-SAGA-4: the cached instances
    /// are equal to their rows. Calls `visit` for every instance.
    ///
    /// # Errors
    /// [`Halt::Broken`] when an invariant does not hold, and the errors of `visit`.
    pub fn check(&self, txn: &dyn ReadTxn, visit: VisitInstance<'_>) -> Result<(), Halt> {
        let mut running = BTreeMap::<String, u64>::new();
        try_scan(txn, Table::Saga, b"", &mut |key, row| {
            let instance = Instance::decode(row)?.expanded_if_rebuilt(txn, key)?;
            self.check_cached(key, &instance)?;
            visit(key, &instance)?;
            if !instance.status.is_final() {
                *running.entry(instance.definition.clone()).or_default() += 1;
            }
            Self::check_last_stored_work(txn, key, &instance)?;
            Ok(ControlFlow::Continue(()))
        })?;
        try_scan(txn, Table::SagaDone, b"", &mut |key, _| {
            Self::check_owner_of_stored_work(txn, key).map(ControlFlow::Continue)
        })?;
        Self::check_users(txn, &running)
    }

    /// INV-SAGA-8: the stored counts equal `running`, the number of open instances of each definition.
    pub(crate) fn check_users(txn: &dyn ReadTxn, running: &BTreeMap<String, u64>) -> Result<(), Halt> {
        let mut pinned = BTreeMap::<String, u64>::new();
        try_scan(txn, Table::SagaPinned, b"", &mut |key, row| {
            pinned.insert(text(key)?.to_owned(), user_count(Some(row)));
            Ok(ControlFlow::Continue(()))
        })?;
        invariant!(
            *running == pinned,
            invariants::SAGA_8,
            "used by running instances: {running:?}; counted: {pinned:?}"
        );
        pinned.keys().try_for_each(|hash| check_definition_is_stored(txn, hash))
    }

    /// Like [`check`](Self::check), but only for the instances that a turn changed.
    ///
    /// # Errors
    /// As [`check`](Self::check).
    pub fn check_changes(
        &self,
        txn: &dyn ReadTxn,
        changed: &ChangedRows,
        visit: VisitInstance<'_>,
    ) -> Result<(), Halt> {
        for key in changed.keys(Table::Saga) {
            let Some(row) = txn.get(Table::Saga, key)? else { continue };
            let instance = Instance::decode(row)?.expanded_if_rebuilt(txn, key)?;

            self.check_cached(key, &instance)?;
            visit(key, &instance)?;
            Self::check_rows_of(txn, key, &instance)?;
        }
        Ok(())
    }

    /// An open instance finds its stored work items (INV-SAGA-3) and its definition (INV-SAGA-8).
    pub(crate) fn check_rows_of(txn: &dyn ReadTxn, key: &[u8], instance: &Instance) -> Result<(), Halt> {
        if instance.status.is_final() {
            return Ok(());
        }
        Self::check_last_stored_work(txn, key, instance)?;
        check_definition_is_stored(txn, &instance.definition)
    }

    /// INV-SAGA-4: if the instance is cached, the cached copy equals its row.
    fn check_cached(&self, key: &[u8], instance: &Instance) -> Result<(), Halt> {
        let cached = self.cache.get(key);
        let agrees = cached.is_none_or(|cached| cached == instance);
        invariant!(
            agrees,
            invariants::SAGA_4,
            "{} is {cached:?} in memory, but its row says {instance:?}",
            text(key)?
        );
        Ok(())
    }
}

fn check_definition_is_stored(txn: &dyn ReadTxn, hash: &str) -> Result<(), Halt> {
    let is_stored = txn.get(Table::SagaDefinition, hash.as_bytes())?.is_some();
    invariant!(is_stored, invariants::SAGA_8, "definition {hash} is in use, but not stored");
    Ok(())
}
