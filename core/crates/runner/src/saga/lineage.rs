//! The lineage of a saga: the manifests that a store has run, and the parts of `migrate` that each has brought.
//!
//! ```text
//! deploy A, B, C ─► A B C        rollback to A ─► A, with B and C as reverted        deploy D ─► A D
//! ```
//!
//! An instance needs the parts that came after its own manifest. So each part runs once, however long it stays in the file.
//!
//! Durable: one row in `meta` for each saga.
//!
//! Limit: [`MANIFESTS_MAX`] manifests. An older one counts as the predecessor of all.

use super::keys;
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::id::{Name, derive_hex};
use cloudlysis_machine::{CollectTree, ReadTxn, Result, Table, WriteBatch, json};
use cloudlysis_manifest::manifest::SagaDef;
use cloudlysis_manifest::program::dag::MigrationPart;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const MANIFESTS_MAX: usize = 1_000;
const ROWS: TypedTable<Lineage> = TypedTable::json(Table::Meta);

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// Oldest first.
    manifests: Vec<Manifest>,
    /// The id of the current pin.
    pin: String,
    /// By each field of its state, the fingerprint.
    #[serde(default)]
    forms: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Manifest {
    hash: String,
    /// By id, the parts that no earlier manifest has.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    parts: BTreeMap<String, Conversions>,
    /// The fields that it computes in another way than its predecessor, and that none of its parts converts. Also those whose
    /// inputs have changed while it was the last manifest.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    unconverted: BTreeSet<String>,
    /// The manifests that came after it, and were rolled back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reverted: Vec<String>,
    /// The ids of the forms that its state has had, oldest first. Other files change them, such as that of a parent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    forms: Vec<String>,
    /// The ids of the forms that were rolled back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reverted_forms: Vec<String>,
}

impl Manifest {
    /// Records the forms that its state has now. A return to earlier ones is a rollback.
    fn note_forms(&mut self, id: String) {
        if let Some(at) = self.forms.iter().position(|known| *known == id) {
            self.reverted_forms.extend(self.forms.drain(at + 1..));
            return;
        }

        self.reverted_forms.retain(|reverted| *reverted != id);
        self.forms.push(id);
        for ids in [&mut self.forms, &mut self.reverted_forms] {
            ids.drain(..ids.len().saturating_sub(MANIFESTS_MAX));
        }
    }
}

/// By each field that a part writes, the fingerprint that this field had then. That is the form to which it converts.
pub(crate) type Conversions = BTreeMap<String, String>;

/// What has happened to `migrate` since the manifest of an instance.
#[derive(Debug, Default)]
pub(crate) struct Since {
    /// The parts of the current manifest that the instance has not had.
    pub(crate) pending: Vec<(MigrationPart, Conversions)>,
    /// Those that it has not had, and that are removed.
    pub(crate) missed: Vec<Conversions>,
    /// The fields whose form has changed without a conversion, in its own manifest or before.
    pub(crate) unconverted: BTreeSet<String>,
    /// Its manifest or its input was rolled back, so no later part was written for its state.
    pub(crate) is_reverted: bool,
}

fn hash_of(definition: &SagaDef) -> String {
    format!("{:.12}", definition.manifest_hash())
}

fn id_of_forms(forms: &BTreeMap<String, String>) -> String {
    let parts = Vec::from_iter(forms.iter().flat_map(|(field, form)| [field.as_str(), form.as_str()]));
    format!("{:.12}", derive_hex(&parts))
}

fn parts_of(definition: &SagaDef) -> Vec<MigrationPart> {
    definition.migrate.as_ref().map(|program| program.migration_parts()).unwrap_or_default()
}

impl Lineage {
    /// The lineage that ends with this definition. For a plan, the store does not have that yet.
    pub(crate) fn up_to(current: &SagaDef, txn: &dyn ReadTxn) -> Result<Self> {
        let mut lineage = ROWS.get(txn, &keys::lineage(&current.name))?.unwrap_or_default();
        lineage.continue_with(current);
        Ok(lineage)
    }

    /// The id of the pin with which the store has last started the instances of a saga.
    pub(crate) fn current_pin(saga: &Name, txn: &dyn ReadTxn) -> Result<Option<String>> {
        Ok(ROWS.get(txn, &keys::lineage(saga))?.map(|lineage| lineage.pin))
    }

    /// Stages the row of a saga, if it changes. `earlier` are the deployed versions, with which a new store begins.
    pub(crate) fn store<'d>(
        earlier: impl Iterator<Item = &'d SagaDef>,
        current: &SagaDef,
        txn: &dyn ReadTxn,
        out: &mut WriteBatch,
    ) -> Result<()> {
        let stored = ROWS.get(txn, &keys::lineage(&current.name))?;
        let mut lineage = stored.clone().unwrap_or_default();
        earlier.filter(|_| stored.is_none()).for_each(|definition| lineage.continue_with(definition));
        lineage.continue_with(current);

        if stored.as_ref() != Some(&lineage) {
            out.put(Table::Meta, &keys::lineage(&current.name), &json::encode(&lineage));
        }
        Ok(())
    }

    fn continue_with(&mut self, definition: &SagaDef) {
        self.pin.clone_from(&definition.pin.id);
        let earlier_forms = std::mem::replace(&mut self.forms, definition.pin.fingerprints.state.clone());
        let forms_id = id_of_forms(&self.forms);
        let is_changed =
            |(field, earlier): &(String, String)| self.forms.get(field).is_some_and(|form| form != earlier);
        let mut changed: BTreeSet<String> =
            earlier_forms.into_iter().filter(is_changed).map(|(field, _)| field).collect_tree();

        // A field also gets another form if only its input changes, such as the payload from a parent.
        let hash = hash_of(definition);
        if let Some(last) = self.manifests.last_mut().filter(|last| last.hash == hash) {
            last.note_forms(forms_id);
            last.unconverted.extend(changed);
            return;
        }

        if let Some(at) = self.manifests.iter().position(|manifest| manifest.hash == hash) {
            self.manifests[at].note_forms(forms_id);

            let later = self.manifests.split_off(at + 1).into_iter();
            let reverted = &mut self.manifests[at].reverted;
            reverted.extend(later.flat_map(|manifest| manifest.reverted.into_iter().chain([manifest.hash])));
            reverted.drain(..reverted.len().saturating_sub(MANIFESTS_MAX));
            return;
        }

        let is_new = |part: &MigrationPart| {
            self.manifests.iter().all(|manifest| !manifest.parts.contains_key(&part.id))
        };
        let with_conversions = |part: MigrationPart| {
            let form_of =
                |field: String| Some((definition.pin.fingerprints.of_field(&field)?.clone(), field));
            (
                part.id,
                part.writes.into_iter().filter_map(form_of).map(|(form, field)| (field, form)).collect_tree(),
            )
        };
        let parts: BTreeMap<_, Conversions> =
            parts_of(definition).into_iter().filter(is_new).map(with_conversions).collect_tree();

        changed.retain(|field| parts.values().all(|forms| !forms.contains_key(field)));

        self.manifests.iter_mut().for_each(|manifest| manifest.reverted.retain(|reverted| *reverted != hash));
        self.manifests.push(Manifest {
            hash,
            parts,
            unconverted: changed,
            forms: vec![forms_id],
            ..Manifest::default()
        });
        self.manifests.drain(..self.manifests.len().saturating_sub(MANIFESTS_MAX));
    }

    /// `current` is the definition with which the lineage ends.
    pub(crate) fn since(&self, own: &SagaDef, current: &SagaDef) -> Since {
        let hash = hash_of(own);
        let at = self
            .manifests
            .iter()
            .position(|manifest| manifest.hash == hash || manifest.reverted.contains(&hash));
        let later = self.manifests[at.map_or(0, |at| at + 1)..].iter().flat_map(|manifest| &manifest.parts);

        let mut not_had: BTreeMap<&String, &Conversions> = later.collect_tree();
        let own_parts = parts_of(own);
        not_had.retain(|id, _| own_parts.iter().all(|part| part.id != **id));

        let with_conversions =
            |part: MigrationPart| not_had.get(&part.id).map(|forms| (part, Conversions::clone(forms)));
        let pending = Vec::from_iter(parts_of(current).into_iter().filter_map(with_conversions));
        not_had.retain(|id, _| pending.iter().all(|(part, _)| part.id != **id));

        let mut unconverted = BTreeSet::new();
        for manifest in &self.manifests[..at.map_or(0, |at| at + 1)] {
            unconverted.retain(|field| manifest.parts.values().all(|forms| !forms.contains_key(field)));
            unconverted.extend(manifest.unconverted.iter().cloned());
        }

        let own_forms = id_of_forms(&own.pin.fingerprints.state);
        let is_reverted =
            |manifest: &Manifest| manifest.hash != hash || manifest.reverted_forms.contains(&own_forms);
        Since {
            pending,
            unconverted,
            missed: not_had.into_values().cloned().collect(),
            is_reverted: at.is_some_and(|at| is_reverted(&self.manifests[at])),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_manifest::manifest::{App, SourceFile};

    /// The child, whose parent gives it this amount.
    fn child(amount: &str, migrate: &str) -> SagaDef {
        let parent = format!(
            "saga: parent\ncorrelate: {{ bill.sent: event.aggregate_id }}\nstarts_on: [bill.sent]\non_event:\n  bill.sent:\n    \
             work: [{{ name: pay, saga: {{ name: child, payload: {{ cents: = {amount} }} }} }}]\n    complete: true"
        );
        let child = format!(
            "saga: child\nstarts_on: [parent.started]\non_event:\n  parent.started:\n    \
             state: {{ cents: = event.payload.cents }}\n    complete: true\n{migrate}"
        );
        let bill = "aggregate: bill\ninitial_state: {}\ncommands: { send: { events: [{ type: sent }] } }\nevents: { sent: {} }";

        let files = [
            ("app", "app: a"),
            ("aggregates/bill", bill),
            ("sagas/parent", &parent),
            ("sagas/child", &child),
        ];
        let files =
            files.map(|(path, text)| SourceFile { path: format!("{path}.yaml"), text: text.to_owned() });
        let app = App::load(&files, &BTreeMap::new()).expect("valid manifests");
        SagaDef::clone(&app.sagas[&Name::parse("child").expect("a name")])
    }

    #[test]
    fn a_change_of_the_input_counts_like_one_of_the_manifest() {
        let in_cents = child("1200", "");
        let in_euros = child("1200 / 100", "");
        let converting = child("1200 / 100", "migrate: { set: { cents: = state.cents / 100 } }");
        let since = |own, deployed: &[&SagaDef]| {
            let mut lineage = Lineage::default();
            deployed.iter().chain([&&converting]).for_each(|definition| lineage.continue_with(definition));
            let since = lineage.since(own, &converting);
            (since.unconverted.contains("cents"), since.is_reverted)
        };

        assert_eq!(since(&in_cents, &[&in_cents]), (false, false));
        assert_eq!(since(&in_euros, &[&in_cents, &in_euros]), (true, false));
        assert_eq!(since(&in_euros, &[&in_cents, &in_euros, &in_cents]), (true, true));
        assert_eq!(since(&in_cents, &[&in_cents, &in_euros, &in_cents]), (true, false));
        assert_eq!(since(&in_euros, &[&in_cents, &in_euros, &in_cents, &in_euros]), (true, false));

        // One rollback reverts both the input and a later manifest.
        let later = child("1200 / 100", "auto_migrate: true");
        assert_eq!(since(&in_euros, &[&in_cents, &in_euros, &later, &in_cents]), (true, true));
    }
}
