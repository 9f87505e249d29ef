//! Saga definitions in use: the current ones, and the earlier ones that open work has pinned.
//!
//! ```text
//! the runner starts ─► the current definitions are stored ─► those that nothing needs any more are deleted
//! an instance starts ─► its definition gets one more user ─► it finishes, or is migrated ─► one user less
//! ```
//!
//! A definition is needed by its instances, by the start messages that wait for it, and by the parents that can start it.
//!
//! The stored form is the manifest without source positions and comments. It is compiled at every start. Its types and its pin are
//! a row in `meta`. A recovery rebuilds an instance with the definition of the version under which its start event was stored.
//!
//! Limit: [`DEFINITIONS_MAX`] definitions with instances, besides the current ones. With more, the partition does not start. A
//! recovery uses the newest versions that fit.

use super::config::{SagaConfig, SagaDefs, SagaVersion};
use super::correlate::{Reading, correlation_of, is_start};
use super::instance::{INSTANCES, Instance};
use super::keys::{self, InstanceKey};
use super::lineage::Lineage;
use super::message::InstanceEvent;
use super::registry::{faults, marks};
use super::waiting_pins;
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{
    CollectTree, Fence, Halt, InjectedFaults, ReadTxn, Result, StoreCx, Table, Wall, WriteBatch,
};
use cloudlysis_manifest::manifest::{PastVersion, SagaDef, Trigger};
use cloudlysis_manifest::program::Natives;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of definitions that only running instances use.
pub const DEFINITIONS_MAX: usize = 256;

/// The pin of an event that was deferred for a removed saga. It starts no instance, also after a rollback.
const NO_PIN: &str = "none";

/// The definitions in use. They do not change while the machine runs.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Definitions {
    /// For new instances, by name.
    current: SagaDefs,
    /// For rebuilt instances. Each has the names and the upcasts of its own version.
    versions: BTreeMap<u32, SagaVersion>,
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
    /// Compiles the definitions that open work needs.
    pub(crate) fn recover(config: &SagaConfig, txn: &dyn ReadTxn) -> Result<Self> {
        let current = config.definitions.clone();
        let by_hash = current.values().map(|saga| (saga.hash.clone(), Arc::clone(saga))).collect_tree();
        let mut all = Self { current, versions: BTreeMap::new(), by_hash, faults: config.settings.faults };

        let mut needed = BTreeSet::new();
        for key in Table::SagaPinned.keys(txn, b"", usize::MAX)? {
            needed.insert(text(&key)?.to_owned());
        }
        needed.retain(|hash| !all.by_hash.contains_key(hash));
        if needed.len() > DEFINITIONS_MAX {
            return Err(Fence::TooManyDefinitions { max: DEFINITIONS_MAX }.into());
        }
        all.add_stored(needed, &config.natives, txn)?;

        // The waiting messages are only read after a deployment.
        if !all.unneeded(txn)?.is_empty() {
            all.add_stored(waiting_pins::read(txn)?, &config.natives, txn)?;
        }

        for (number, version @ SagaVersion { sagas, .. }) in config.versions.iter().rev() {
            let new = Vec::from_iter(sagas.values().filter(|saga| !all.by_hash.contains_key(&saga.hash)));
            if all.by_hash.len() + new.len() > DEFINITIONS_MAX + all.current.len() {
                break;
            }

            new.into_iter().for_each(|saga| all.add_earlier(SagaDef::clone(saga)));
            all.versions.insert(*number, version.clone());
        }
        Ok(all)
    }

    /// Adds the stored definitions with these hashes, and those of their children.
    fn add_stored(
        &mut self,
        mut hashes: BTreeSet<String>,
        natives: &Natives,
        txn: &dyn ReadTxn,
    ) -> Result<()> {
        while let Some(hash) = hashes.pop_first() {
            let row = txn.get(Table::SagaDefinition, hash.as_bytes())?;
            let Some(row) = row.filter(|_| !self.by_hash.contains_key(&hash)) else { continue };

            self.add_earlier(read(&hash, row, natives, txn)?);
            hashes.extend(self.by_hash[&hash].pin.children.values().map(|child| child.hash.clone()));
        }
        Ok(())
    }

    fn add_earlier(&mut self, mut definition: SagaDef) {
        definition.continue_beside(&self.current);
        if let Some(any) =
            self.current.values().next().filter(|_| self.faults.has(faults::PIN_GETS_CURRENT_UPCASTS))
        {
            definition.names = any.names.clone();
        }
        self.by_hash.insert(definition.hash.clone(), Arc::new(definition));
    }

    /// The hashes of the stored definitions that are not in use.
    fn unneeded(&self, txn: &dyn ReadTxn) -> Result<Vec<Vec<u8>>> {
        let mut hashes = Table::SagaDefinition.keys(txn, b"", usize::MAX)?;
        hashes.retain(|hash| text(hash).is_ok_and(|hash| !self.by_hash.contains_key(hash)));
        Ok(hashes)
    }

    /// Stages the rows of the definitions in use, and the deletion of all others. The first turn must write that.
    pub(crate) fn store(&self, txn: &dyn ReadTxn, out: &mut WriteBatch) -> Result<()> {
        for hash in self.unneeded(txn)? {
            out.delete(Table::SagaDefinition, &hash);
            out.delete(Table::Meta, &types_key(text(&hash)?));
        }

        for SagaDef { hash, canonical, types, .. } in self.in_use().map(AsRef::as_ref) {
            if txn.get(Table::SagaDefinition, hash.as_bytes())?.is_none() {
                out.put(Table::SagaDefinition, hash.as_bytes(), canonical.as_bytes());
            }
            if let Some(types) = types
                && txn.get(Table::Meta, &types_key(hash))? != Some(types.as_bytes())
            {
                out.put(Table::Meta, &types_key(hash), types.as_bytes());
            }
        }

        for current in self.all_current() {
            let earlier = self.versions.values().filter_map(|version| version.sagas.get(&current.name));
            Lineage::store(earlier.map(AsRef::as_ref), current, txn, out)?;
        }
        Ok(())
    }

    /// The sagas of a version of the application. Without a known version, the current ones.
    pub(crate) fn of_version(&self, version: Option<u32>) -> &SagaDefs {
        // Injected fault: a recovery uses the current version.
        let version = version.filter(|_| !self.faults.has(faults::SAGA_REBUILT_WITH_CURRENT));
        version.and_then(|version| self.versions.get(&version)).map_or(&self.current, |known| &known.sagas)
    }

    /// The known version that was active at this time.
    pub(crate) fn version_at(&self, time: Wall) -> Option<u32> {
        self.versions
            .iter()
            .rfind(|(_, version)| version.deployed_at.is_some_and(|at| at <= time))
            .map(|(number, _)| *number)
    }

    pub(crate) fn deployed_at(&self, version: u32) -> Option<Wall> {
        self.versions.get(&version)?.deployed_at
    }

    /// The definitions of a saga in the known versions, in their order.
    pub(crate) fn deployed<'d>(
        &'d self,
        saga: &Name,
    ) -> impl DoubleEndedIterator<Item = (u32, &'d Arc<SagaDef>)> + use<'d> {
        let saga = saga.clone();
        self.versions.iter().filter_map(move |(number, version)| {
            Some((*number, self.by_hash.get(&version.sagas.get(&saga)?.hash)?))
        })
    }

    /// The version of a message, as the guards of a definition need it.
    pub(crate) fn version_for(&self, definition: &SagaDef, number: u32) -> PastVersion {
        let deployed = self.versions.get(&number).and_then(|version| version.sagas.get(&definition.name));
        PastVersion { number, is_own: deployed.is_some_and(|deployed| deployed.hash == definition.hash) }
    }

    /// The definition of the run that this message would begin.
    pub(crate) fn for_start(&self, start: &InstanceEvent) -> Option<&Arc<SagaDef>> {
        let is_child = matches!(start.trigger, Trigger::Parent { .. });
        let fault = if is_child { faults::CHILD_IGNORES_PIN } else { faults::START_IGNORES_PIN };
        let Some(hash) = start.pin.as_ref().filter(|_| !self.faults.has(fault)) else {
            return self.of_version(start.app_version).get(&start.saga).or_else(|| self.current(&start.saga));
        };

        let pinned = self.by_hash.get(hash);
        let successor =
            self.current(&start.saga).filter(|current| current.auto_migrate && start.app_version.is_none());
        successor
            .filter(|current| pinned.is_some_and(|pinned| can_take_start(current, pinned, start)))
            .or(pinned)
    }

    /// The definition with which this message begins a run, if it is a start.
    pub(crate) fn started_by(&self, message: &InstanceEvent) -> Option<&Arc<SagaDef>> {
        // Injected fault: the current definition decides again what is a start.
        let may_begin_run = message.may_begin_run() || self.faults.has(faults::START_IGNORES_PIN);
        self.for_start(message).filter(|definition| may_begin_run && is_start(definition, &message.trigger))
    }

    /// The definition with which an event would start an instance. `pin` is the one for which the event was deferred.
    pub(crate) fn starting(
        &self,
        saga: &Name,
        version: Option<u32>,
        pin: Option<&str>,
    ) -> Option<&Arc<SagaDef>> {
        let pin = pin.filter(|_| version.is_none() && !self.faults.has(faults::START_IGNORES_PIN));
        if pin == Some(NO_PIN) {
            return None;
        }
        pin.and_then(|hash| self.by_hash.get(hash)).or_else(|| self.of_version(version).get(saga))
    }

    /// The pin for an event that is deferred now.
    pub(crate) fn current_pin(&self, saga: &Name) -> &str {
        self.current(saga).map_or(NO_PIN, |current| &current.hash)
    }

    /// Lets a start that an operator replays use the current definition, so that a correction helps. A child keeps its pin if it
    /// would misread its parent, unless `is_forced`.
    pub(crate) fn repin_start(&self, start: &mut InstanceEvent, is_forced: bool) {
        let both = self.current(&start.saga).zip(start.pin.as_ref().and_then(|hash| self.by_hash.get(hash)));
        let is_event = !matches!(start.trigger, Trigger::Parent { .. });

        let can_change = both.map_or(is_event || is_forced, |(current, pinned)| {
            is_forced || can_take_start(current, pinned, start)
        });
        if let Some(current) = self.current(&start.saga).filter(|_| can_change && start.pin.is_some()) {
            let definition = self.of_version(start.app_version).get(&start.saga).unwrap_or(current);
            start.pin = Some(definition.hash.clone());
        }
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

    /// The definitions of a saga in this version and all later ones. `None` stands for versions without the saga.
    pub(crate) fn since(&self, saga: &Name, version: Option<u32>) -> Vec<Option<&SagaDef>> {
        let versions = self.versions.range(version.unwrap_or(0)..);
        let mut all: Vec<_> =
            versions.map(|(_, version)| version.sagas.get(saga).map(AsRef::as_ref)).collect();
        all.dedup_by_key(|definition| definition.map(|definition| &definition.hash));
        all
    }

    /// Whether a lost runner may have used other idempotency keys for this run. It may have migrated the instance, or have read its
    /// start event after a later deployment. A key depends on the saga's name, the instance's id and the step's name.
    pub(crate) fn may_have_had_other_keys(
        &self,
        definition: &SagaDef,
        start: &InstanceEvent,
        gas_max: u64,
    ) -> bool {
        let has_same_steps = |later: &SagaDef| {
            later.steps().map(|(name, _)| name).eq(definition.steps().map(|(name, _)| name))
        };
        let has_other_id = |later: &SagaDef| {
            let id = correlation_of(later, &start.trigger, &start.event, gas_max);
            id.is_ok_and(|id| id.is_some_and(|id| id != start.correlation))
        };

        let is_unknown = start.app_version.is_some_and(|version| !self.versions.contains_key(&version));
        let mut later = self.since(&definition.name, start.app_version).into_iter();
        is_unknown
            || later.any(|later| later.is_none_or(|later| !has_same_steps(later) || has_other_id(later)))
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
        self.current.get(&definition.name).is_some_and(|current| definition.is_same_as(current))
    }

    /// The earlier definitions whose instances are migrated without an operator. Those of a removed retention are ended.
    pub(crate) fn to_migrate(&self) -> impl Iterator<Item = &Arc<SagaDef>> {
        self.in_use().filter(|earlier| match self.current(&earlier.name) {
            Some(current) => current.auto_migrate && !earlier.is_same_as(current),
            None => earlier.pin.keep_ms.is_some(),
        })
    }

    /// The last definition with `auto_migrate` up to a version, or of all. Rebuilt instances may still have to change to it.
    pub(crate) fn last_migration(&self, saga: &Name, until: Option<u32>) -> Option<&Arc<SagaDef>> {
        let mut passed =
            self.deployed(saga).filter(|(version, _)| until.is_none_or(|until| *version <= until));
        passed.rfind(|(_, definition)| definition.auto_migrate).map(|(_, definition)| definition)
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

    /// The definitions by which a saga finds the instances of an event.
    pub(crate) fn for_event<'d>(
        &'d self,
        saga: &'d Name,
        starting: Option<&'d Arc<SagaDef>>,
        txn: &dyn ReadTxn,
    ) -> Result<Vec<&'d Arc<SagaDef>>> {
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

    /// Adds a user to the definition.
    pub(crate) fn pin(&self, definition: &SagaDef, cx: &mut StoreCx<'_>) -> Result<()> {
        let key = definition.hash.as_bytes();
        let before = user_count(cx.txn().get(Table::SagaPinned, key)?);
        cx.put(Table::SagaPinned, key, &keys::position(before + 1));
        Ok(())
    }

    /// Removes a user from the definition.
    pub(crate) fn unpin(&self, hash: &str, cx: &mut StoreCx<'_>) -> Result<()> {
        let key = hash.as_bytes();
        let after = user_count(cx.txn().get(Table::SagaPinned, key)?).saturating_sub(1);
        if after == 0 || self.faults.has(faults::SAGA_UNPINS_TOO_SOON) {
            cx.delete(Table::SagaPinned, key);
        } else {
            cx.put(Table::SagaPinned, key, &keys::position(after));
        }
        Ok(())
    }
}

/// Whether the current definition can begin the run of a start that was read for an earlier one.
fn can_take_start(current: &SagaDef, pinned: &SagaDef, start: &InstanceEvent) -> bool {
    let is_child = matches!(start.trigger, Trigger::Parent { .. });
    let [own, earlier] = [current, pinned].map(|definition| &definition.pin.fingerprints);
    let fits_parent = own.payload.agrees_with(&earlier.payload) && own.result.agrees_with(&earlier.result);
    is_start(current, &start.trigger) && (!is_child || fits_parent)
}
