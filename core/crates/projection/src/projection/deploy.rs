//! Compares the stored versions with the manifests when the machine starts.
//!
//! | the manifest is | result |
//! |---|---|
//! | as at the last start | nothing changes |
//! | that of the serving version | a candidate is dropped |
//! | that of the retired version | this version becomes the candidate, and needs no build |
//! | another one | a new candidate |
//! | missing | all versions are dropped |
//!
//! Each version keeps the upcasts with which it was built (INV-PRJ-2). It belongs to a manifest only if it has the same hash
//! and has read events in the same way.
//!
//! A recovery cannot write. It decides in memory, and the first step saves the result.
//!
//! Earlier releases stored no catalog and no manifest. Their view becomes a version if its hash is that of the manifest.
//! Otherwise it cannot be continued. Its rows stay until another version serves, so that the change can be undone.

use super::catalog::{Catalog, Role, VersionRecord};
use super::expiry::Expiry;
use super::indexes::Indexes;
use super::registry::faults;
use super::tenant_rebuild::Stage;
use super::version::{LastEvent, Version};
use super::version_state::stored_names;
use super::{Projection, ProjectionCx, ViewState};
use crate::projection::keys::ViewMeta;
use cloudlysis_consumer::consumer::{self, CheckpointedConsumer, keys};
use cloudlysis_consumer::placement::Tenants;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json;
use cloudlysis_machine::outcome::Tokens;
use cloudlysis_machine::store::{ERASED_AT, ReadTxn, Table};
use cloudlysis_machine::wire::id::{Name, derive_hex};
use cloudlysis_machine::wire::stream::{ConsumerName, ConsumerRole, PlatformStream};
use cloudlysis_machine::wire::subject::Filter;
use cloudlysis_manifest::manifest::{ProjectionDef, StoredEventNames};
use cloudlysis_manifest::program::fields::KnownFields;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Projection {
    pub(super) fn consumer_of(&self, version: &Name) -> ConsumerName {
        ConsumerName::new(ConsumerRole::Projection, Some(version), self.config.partition)
            .of_replica(self.config.replica.as_ref())
    }

    /// Starts the stored versions, compares them with the manifests, and removes what is left over.
    pub(super) fn recover_versions(&mut self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        // A consumer without filters would read every message.
        if self.config.tenants == Tenants::from_iter([]) {
            return Ok(());
        }

        let definitions = self.config.definitions.clone();

        // All catalogs are read first, so that a new version does not take the name of another view.
        for manifest in definitions.values() {
            self.recover_view(manifest, txn)?;
        }
        for manifest in definitions.values() {
            self.deploy(manifest, txn)?;
        }

        // Stored versions that were not started are removed.
        // The complete rows of an earlier release stay until a version serves.
        let stored = [stored_names(txn, ViewMeta::State)?, stored_names(txn, ViewMeta::Manifest)?].concat();
        for name in stored.collect_tree::<BTreeSet<_>>() {
            let has_no_serving_version =
                self.catalogs.get(&name).is_some_and(|catalog| catalog.find(Role::is_serving).is_none());
            let is_kept = has_no_serving_version
                && matches!(ViewState::read(txn, &name)?, Some(ViewState::Complete { .. }));
            if !self.versions.contains_key(&name) && !is_kept {
                self.remove(&name, txn)?;
            }
        }
        self.is_unsaved = true;
        Ok(())
    }

    /// The state of a stored version, if it can be continued with this definition.
    fn usable_state(&self, name: &Name, wanted: &str, txn: &dyn ReadTxn) -> Result<Option<ViewState>, Halt> {
        let has_checkpoint =
            txn.get(Table::Checkpoint, &keys::checkpoint(&self.consumer_of(name)))?.is_some();
        Ok(ViewState::read(txn, name)?.filter(|state| match state {
            // A build writes its first checkpoint when it learns `until`.
            ViewState::Building { hash, until } => hash == wanted && (has_checkpoint || until.is_none()),
            ViewState::Complete { hash } => hash == wanted && has_checkpoint,
            ViewState::Clearing => false,
        }))
    }

    /// How a version reads events. Earlier releases did not store that.
    fn stored_event_names(&self, name: &Name, txn: &dyn ReadTxn) -> Result<Option<StoredEventNames>, Halt> {
        // Injected fault: what the version stored is ignored, so it gets the upcasts of the current manifests.
        if self.config.faults.has(faults::PROJECTION_FORGETS_UPCASTS) {
            return Ok(None);
        }
        json::read_meta(txn, &ViewMeta::EventNames.of(name))
    }

    /// Reads the catalog of a view, and starts those of its versions that can be continued.
    fn recover_view(&mut self, manifest: &Arc<ProjectionDef>, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let mut catalog = Catalog::read(txn, &manifest.name)?
            .unwrap_or_else(|| Catalog { fields: manifest.row.clone(), ..Catalog::default() });
        catalog.fields = catalog.fields.or(manifest.row.clone());
        let nested_fields =
            catalog.nested_fields.into_iter().fold(manifest.nested_row.clone(), KnownFields::or);
        catalog.nested_fields = Some(nested_fields);
        catalog.shape = manifest.row_shape.clone();
        catalog.references = manifest.references.keys().cloned().collect();

        for mut record in std::mem::take(&mut catalog.versions) {
            let names = self.stored_event_names(&record.name, txn)?;
            let mut state = self.usable_state(&record.name, &record.hash, txn)?;
            let state_of_replacement = match &record.replacement {
                Some(replacement) => self.usable_state(&replacement.name, &record.hash, txn)?,
                None => None,
            };

            // The hash does not show that a version has followed a renaming, or which event an upcast belongs to.
            // Under another hash, such a version continues as an earlier one, and `deploy` builds a new one.
            let reads_differently = names.as_ref().is_some_and(|names| *names != manifest.names.stored());
            if record.hash == manifest.hash && (reads_differently || record.may_misread) {
                record.hash = derive_hex(&["other events", &record.hash]);
                state = state.map(|state| state.with_hash(record.hash.clone()));
                catalog.deployed.clear();
            }

            let definition = if record.hash == manifest.hash {
                Some(Arc::clone(manifest))
            } else {
                json::read_meta(txn, &ViewMeta::Manifest.of(&record.name))?
                    .and_then(|stored| manifest.earlier(&stored, names.as_ref(), &record.hash).map(Arc::new))
            };
            match definition.zip(state) {
                Some((definition, state)) if record.consumer == self.consumer_of(&record.name) => {
                    let inputs = manifest.fingerprint_of_inputs(&definition);
                    let has_changed =
                        record.inputs.replace(inputs.clone()).is_some_and(|before| before != inputs);
                    record.may_misread |= has_changed && record.hash != manifest.hash;

                    record.keeps_erased = manifest.keeps_erased;
                    record.unrecorded_erasures.get_or_insert(may_include_erased(&definition, txn)?);
                    self.start(&record, definition, state, txn)?;

                    match state_of_replacement.filter(|_| !record.keeps_erased) {
                        Some(state) => {
                            self.start_replacement(&record, state.with_hash(record.hash.clone()), txn)?
                        }
                        None => record.replacement = None,
                    }
                    catalog.versions.push(record);
                }
                // Release 0.1.0 has changed the store. The version is dropped, and `deploy` treats the manifest as new.
                Some(_) | None => catalog.deployed.clear(),
            }
        }
        self.catalogs.insert(manifest.name.clone(), catalog);
        Ok(())
    }

    /// Makes a changed manifest the candidate of its view: see the table in the module documentation.
    fn deploy(&mut self, manifest: &Arc<ProjectionDef>, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let view = &manifest.name;
        let candidate = Role::Candidate { is_manual: false };
        let previous_hash = std::mem::replace(&mut self.catalog(view).deployed, manifest.hash.clone());
        if previous_hash == manifest.hash {
            return Ok(());
        }

        // A candidate of another manifest is out of date.
        let previous_candidate = self.catalog(view).find(Role::is_candidate);
        if let Some(other) = previous_candidate.filter(|other| other.hash != manifest.hash).cloned() {
            self.remove(&other.name, txn)?;
        }

        // A version with this manifest needs no build. A retired one is used only if there is no other.
        let catalog = self.catalog(view);
        let same = catalog.versions.iter_mut().filter(|version| version.hash == manifest.hash);
        if let Some(version) = same.min_by_key(|version| version.role.is_retired()) {
            if version.role.is_retired() {
                version.role = candidate;
            }
            return Ok(());
        }

        // The rows of an earlier release have no catalog. They become the first version if this manifest made them.
        let is_first = catalog.versions.is_empty();
        match self.usable_state(view, &manifest.hash, txn)? {
            Some(state) if is_first => {
                let role =
                    if matches!(state, ViewState::Complete { .. }) { Role::Serving } else { candidate };
                self.catalog(view).last_number += 1;
                self.add(manifest, view.clone(), role, 1, state, txn)
            }
            Some(_) | None => self.add_candidate(manifest, candidate, 1, txn).map(drop),
        }
    }

    /// Adds a version without rows, with a role and a first sequence. Returns its name.
    pub(super) fn add_candidate(
        &mut self,
        manifest: &Arc<ProjectionDef>,
        role: Role,
        from_seq: u64,
        txn: &dyn ReadTxn,
    ) -> Result<Name, Halt> {
        let view = &manifest.name;

        // Numbers are skipped until the name is free.
        loop {
            self.catalog(view).last_number += 1;
            let name = match self.catalog(view).last_number {
                1 => view.clone(),
                // The name of the view is cut, to leave space for the suffix.
                number => Name::parse(&format!("{:.52}-v{number}", view.as_str())).expect("a name"),
            };

            if self.is_free(view, &name, txn)? {
                let state = ViewState::Building { hash: manifest.hash.clone(), until: None };
                self.add(manifest, name.clone(), role, from_seq, state, txn)?;
                return Ok(name);
            }
        }
    }

    /// Whether a new version of this view can have this name.
    pub(super) fn is_free(&self, view: &Name, name: &Name, txn: &dyn ReadTxn) -> Result<bool, Halt> {
        let is_other_view = name != view && self.catalogs.contains_key(name);
        Ok(!is_other_view && !self.knows(name, txn)?)
    }

    /// Whether a version with this name is stored, runs, or is being removed.
    pub(super) fn knows(&self, name: &Name, txn: &dyn ReadTxn) -> Result<bool, Halt> {
        let is_stored = ViewState::read(txn, name)?.is_some()
            || txn.get(Table::Meta, &ViewMeta::Manifest.of(name))?.is_some();
        Ok(is_stored || self.versions.contains_key(name) || self.removals.contains_key(name))
    }

    /// Starts a new version, and adds it to the catalog under the last number.
    fn add(
        &mut self,
        manifest: &Arc<ProjectionDef>,
        name: Name,
        role: Role,
        from_seq: u64,
        state: ViewState,
        txn: &dyn ReadTxn,
    ) -> Result<(), Halt> {
        let record = VersionRecord {
            number: self.catalog(&manifest.name).last_number,
            consumer: self.consumer_of(&name),
            name,
            hash: manifest.hash.clone(),
            role,
            from_seq,
            aggregates: manifest.aggregates(),
            expires: manifest.expires.clone(),
            inputs: Some(manifest.fingerprint_of_inputs(manifest)),
            may_misread: false,
            keeps_erased: manifest.keeps_erased,
            unrecorded_erasures: Some(false),
            replacement: None,
        };

        self.start(&record, Arc::clone(manifest), state, txn)?;
        self.catalog(&manifest.name).versions.push(record);
        Ok(())
    }

    /// Starts the replacement of a version that runs.
    pub(super) fn start_replacement(
        &mut self,
        replaced: &VersionRecord,
        state: ViewState,
        txn: &dyn ReadTxn,
    ) -> Result<(), Halt> {
        let Some(record) = replaced.of_replacement() else { return Ok(()) };
        self.start(&record, Arc::clone(&self.versions[&replaced.name].definition), state, txn)?;

        let tokens = self.next_tokens();
        if let Some(version) = self.versions.get_mut(&record.name) {
            version.replaces = Some(replaced.name.clone());
            version.consumer.use_tokens(tokens);
            // It reads the stream from its beginning, where an erasure may have removed events.
            if version.consumer.checkpoint().incarnation.is_none() {
                version.consumer.always_read_losses();
            }
        }
        Ok(())
    }

    /// Tokens that no consumer has had. A name is used again, and a late response to its last consumer must be ignored.
    pub(super) const fn next_tokens(&mut self) -> Tokens {
        self.token_ranges += 1;
        Tokens::of_range(self.incarnation, self.token_ranges)
    }

    /// Creates the running version for a record: recovers its consumer and its indexes.
    fn start(
        &mut self,
        record: &VersionRecord,
        definition: Arc<ProjectionDef>,
        state: ViewState,
        txn: &dyn ReadTxn,
    ) -> Result<(), Halt> {
        let config = &self.config;
        let consumer = consumer::Config {
            consumer: record.consumer.clone(),
            stream: PlatformStream::AggregateEvents,
            filters: record.aggregates.iter().map(Filter::aggregates).collect(),
            tenants: config.tenants.clone(),
            moved: config.moved.clone(),
            expires: config.consumers_expire,
            erased: config.erased.clone(),
            had_no_other_tenants: config.narrows,
            store_id: config.store_id.clone(),
            adopt: config.adopt,
            accepts_replaced_stream: false,
            limits: config.consumer_limits,
            // Each consumer gets another seed, so that they do not all retry at once.
            seed: config.seed ^ self.versions.len() as u64,
            faults: config.faults,
        };
        let mut consumer = CheckpointedConsumer::recover(consumer, self.incarnation, txn)?;

        // A later version reads the stream from its beginning, where an erasure may have removed events.
        if record.number > 1 && consumer.checkpoint().incarnation.is_none() {
            consumer.always_read_losses();
        }

        let manifest = &config.definitions[&definition.name];
        let seq = consumer.checkpoint().seq;
        let deferred_until = txn
            .get(Table::Meta, &ViewMeta::DeferredUntil.of(&record.name))?
            .and_then(keys::parse_position)
            .unwrap_or(0);
        // Earlier versions get the new indexes too, so that no query fails after a rollback.
        let is_earlier_version = record.hash != manifest.hash;
        let indexes = Indexes::recover(txn, &record.name, seq, &manifest.indexes, is_earlier_version)?;

        let last_event =
            |aggregate: &Name| LastEvent { aggregate: aggregate.clone(), seq, committed_seq: seq };
        let version = Version {
            name: record.name.clone(),
            definition,
            from_seq: record.from_seq,
            state,
            deferred_until,
            tenant_rebuild: Stage::read(txn, &record.name)?,
            failure: None,
            consumer,
            indexes,
            expiry: Expiry::default(),
            last_events: record.aggregates.iter().map(last_event).collect(),
            is_worse: false,
            keeps_erased: record.keeps_erased,
            awaits_replacement: record.awaits_replacement(txn, u64::MAX)?,
            replaces: None,
            faults: config.faults,
        };

        self.removals.remove(&record.name);
        self.versions.insert(record.name.clone(), version);
        Ok(())
    }

    pub(super) fn catalog(&mut self, view: &Name) -> &mut Catalog {
        self.catalogs.get_mut(view).expect("the view is defined")
    }

    /// Stages the versions of a view, and the removals.
    pub(super) fn save(&self, view: &Name, cx: &mut ProjectionCx<'_>) {
        let catalog = self.catalogs.get(view);
        let serving = catalog.and_then(|catalog| catalog.find(Role::is_serving));
        for (kind, row) in
            [(ViewMeta::Catalog, catalog.map(json::encode)), (ViewMeta::Serving, serving.map(json::encode))]
        {
            match row {
                Some(row) => cx.put(Table::Meta, &kind.of(view), &row),
                None => cx.delete(Table::Meta, &kind.of(view)),
            }
        }

        for version in self.versions.values().filter(|version| version.definition.name == *view) {
            cx.put(
                Table::Meta,
                &ViewMeta::Manifest.of(&version.name),
                &json::encode(&version.definition.manifest),
            );
            cx.put(
                Table::Meta,
                &ViewMeta::EventNames.of(&version.name),
                &json::encode(&version.definition.names.stored()),
            );
            version.save_state(cx);
            version.indexes.save(cx);
        }

        for name in self.removals.keys() {
            cx.put(Table::Meta, &ViewMeta::State.of(name), &ViewState::Clearing.encode());
        }
    }

    /// Stages what the recovery has decided.
    pub(super) fn save_all(&self, cx: &mut ProjectionCx<'_>) -> Result<(), Halt> {
        let stored = stored_names(cx.txn(), ViewMeta::Catalog)?;
        let views: BTreeSet<&Name> =
            stored.iter().chain(self.catalogs.keys()).chain(self.removals.keys()).collect_tree();
        views.into_iter().for_each(|view| self.save(view, cx));
        Ok(())
    }
}

/// Whether the rows that an earlier release has made with this definition may include erased events. That release has only recorded
/// that some view has read an erasure.
fn may_include_erased(definition: &ProjectionDef, txn: &dyn ReadTxn) -> Result<bool, Halt> {
    Ok(!definition.has_row_per_aggregate() && txn.get(Table::Meta, ERASED_AT)?.is_some())
}
