//! Pins: what an open instance keeps of its version, besides the manifest of its saga.
//!
//! | part | in the hash of the definition | so, if only this changes |
//! |---|---|---|
//! | upcasts, and the schemas of responses | yes | open work keeps them |
//! | the writers of the values that it passes on, at any distance | yes | open work keeps its effects and children |
//! | effects and children | no | open work follows |
//!
//! Work may follow because the same hash means the same writers: the new effect gets what the current version would send it.
//!
//! The stored manifest has these parts as one constant, [`MARKER`]. So earlier releases compute the same hash for it.

use super::flow::{Edges, Flow, Place, Reach, UNNAMED, fingerprint};
use super::types::stored::StoredTypes;
use super::types::{ProgramName, Subject};
use super::{EffectDef, SagaDef, ScheduleDef, StoredEventNames, WorkKind};
use crate::cel::Shape;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::envelope::EffectPin;
use cloudlysis_machine::wire::id::{Name, derive_hex};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const MARKER: &str = "cloudlysis_pin";

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Pin {
    /// The beginning of the hash of its definition. A definition of an earlier release has that of an equal one of this release.
    pub id: String,
    pub effects: BTreeMap<Name, PinnedEffect>,
    pub children: BTreeMap<Name, PinnedChild>,
    pub fingerprints: Fingerprints,
    /// Which fields of the state are decimals or times. A later `migrate` reads them with these types.
    pub state: Shape,
    /// Set for the saga of a `retention`.
    pub keep_ms: Option<u64>,
    pub(super) names: StoredEventNames,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PinnedEffect {
    /// The hash of its definition.
    pub hash: String,
    /// A hash of the schema of its response.
    pub response: Option<String>,
    /// Its [`reading`](EffectDef::reading).
    #[serde(default)]
    pub reading: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PinnedChild {
    /// The hash of its definition.
    pub hash: String,
    pub result: Boundary,
}

/// Hashes of the expressions that write the values of an instance, up to the shared fields. A migration compares them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Fingerprints {
    /// By field. The entry `*` is for those that no program names.
    pub state: BTreeMap<String, String>,
    /// By step: its receiver, its payload and its item.
    pub steps: BTreeMap<Name, String>,
    /// What it gets from a parent.
    pub payload: Boundary,
    /// What it returns to a parent.
    pub result: Boundary,
}

/// The fingerprints of both sides of a value that goes from one saga to another.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Boundary {
    writers: String,
    readers: String,
}

impl Pin {
    /// The pin in the [`types`](SagaDef::types) of a stored definition.
    #[must_use]
    pub fn of_types(types: &str) -> Option<Self> {
        serde_json::from_str::<StoredTypes>(types).ok()?.pin
    }

    /// What a call of this effect carries.
    #[must_use]
    pub fn of_effect(&self, effect: &Name) -> Option<EffectPin> {
        Some(EffectPin { id: self.id.clone(), definition: self.effects.get(effect)?.hash.clone() })
    }
}

impl Boundary {
    fn of(flow: &Flow, subject: Subject) -> Self {
        let place = &Place::Of(subject);
        Self {
            writers: fingerprint(&flow.writers(place, None, Reach::SharedFields)),
            readers: fingerprint(&flow.readers(place, None, Reach::SharedFields)),
        }
    }

    /// Whether the value has the same meaning in both versions.
    #[must_use]
    pub fn agrees_with(&self, other: &Self) -> bool {
        self.writers == other.writers || self.readers == other.readers
    }
}

impl Fingerprints {
    fn of(def: &SagaDef, flow: &Flow) -> Self {
        let state = &Place::Of(Subject::Instance(def.name.clone()));
        let fields = flow.written_fields(state).into_iter().chain(flow.read_fields(state)).chain([UNNAMED]);
        let of_field = |field: &str| {
            (field.to_owned(), fingerprint(&flow.writers(state, Some(field), Reach::SharedFields)))
        };

        let of_step = |(step, kind): (&Name, &WorkKind)| {
            let places = [
                Place::Step(def.name.clone(), step.clone()),
                Place::Of(Subject::Item(def.name.clone(), step.clone())),
            ];
            let [payload, item] =
                places.map(|place| fingerprint(&flow.writers(&place, None, Reach::SharedFields)));
            (
                step.clone(),
                short(&derive_hex(&[&super::types::returned_by(kind).to_string(), &payload, &item])),
            )
        };

        let boundary =
            |subject| if def.starts_on_parent { Boundary::of(flow, subject) } else { Boundary::default() };
        Self {
            state: fields.map(of_field).collect_tree(),
            steps: def.steps().map(of_step).collect_tree(),
            payload: boundary(Subject::Start(def.name.clone())),
            result: boundary(Subject::Result(def.name.clone())),
        }
    }

    /// That of a field of the state.
    #[must_use]
    pub fn of_field(&self, field: &str) -> Option<&String> {
        self.state.get(field).or_else(|| self.state.get(UNNAMED))
    }
}

impl PinnedEffect {
    pub(super) fn of(def: &EffectDef) -> Self {
        let schema = def.response.as_ref().map(|schema| json!([schema.source, schema.files()]).to_string());
        Self {
            hash: def.hash.clone(),
            reading: def.reading(),
            response: schema.map(|schema| short(&derive_hex(&[&schema]))),
        }
    }
}

/// Each call that is not settled has the id of its pin, so that is short.
fn short(hash: &str) -> String {
    format!("{hash:.12}")
}

impl ScheduleDef {
    pub(super) fn set_pin(&mut self, flow: &Flow) {
        let payload =
            flow.writers(&Place::Of(Subject::Occurrence(self.name.clone())), None, Reach::Everything);
        self.pin = short(&derive_hex(&[self.name.as_str(), &fingerprint(&payload)]));
    }
}

impl SagaDef {
    /// The effects, upcasts and fingerprints that it has in the application of `today`.
    fn pin_in(&self, flow: &Flow) -> Pin {
        let effects = self.effects().into_iter().filter_map(|name| {
            let (effect, _) = self.today.effects.get(&name)?;
            Some((name, effect.clone()))
        });
        Pin {
            id: short(&self.hash),
            effects: effects.collect_tree(),
            children: BTreeMap::new(),
            fingerprints: Fingerprints::of(self, flow),
            state: Shape::Unknown,
            keep_ms: super::retention::keep_ms_of(self),
            names: self.names.only(|aggregate, event| self.trigger(aggregate, event).is_some()).stored(),
        }
    }

    /// Makes the pin of a current definition, and completes its hash. [`pin_children`](Self::pin_children) comes after that.
    pub(super) fn set_pin(&mut self) {
        let state = self.today.types.of(&Subject::Instance(self.name.clone())).shape();
        self.pin = Pin { state, ..self.pin_in(&self.today.flow) };

        let Pin { effects, names, .. } = &self.pin;
        let passed_on = self.passed_on();
        if !effects.is_empty() || !passed_on.is_empty() || *names != StoredEventNames::default() {
            let responses = Vec::from_iter(effects.values().map(|effect| &effect.response));
            let parts = json!([fingerprint(&passed_on), responses, names]).to_string();

            let mut manifest = self.manifest();
            manifest["define"][MARKER] = derive_hex(&[&parts]).into();
            self.canonical = manifest.to_string();
            self.hash = derive_hex(&["saga", &self.canonical]);
        }
        self.pin.id = short(&self.hash);
    }

    /// The writers of all that it gives to its effects, its children and its parent.
    fn passed_on(&self) -> Edges<'_> {
        let is_pinned = |kind: &WorkKind| matches!(kind, WorkKind::Effect { .. } | WorkKind::Saga { .. });
        let steps = self.steps().filter(|(_, kind)| is_pinned(kind));
        let payloads = steps.map(|(step, _)| Place::Step(self.name.clone(), step.clone()));
        let result = self.starts_on_parent.then(|| Place::Of(Subject::Result(self.name.clone())));

        payloads
            .chain(result)
            .flat_map(|place| self.today.flow.writers(&place, None, Reach::Everything))
            .collect()
    }

    /// `child_of` gives the current definition of a saga.
    pub(super) fn pin_children(&mut self, child_of: impl Fn(&Name) -> Option<PinnedChild>) {
        let children = self.steps().filter_map(|(_, kind)| {
            let WorkKind::Saga { saga } = kind else { return None };
            Some((saga.clone(), child_of(saga)?))
        });
        self.pin.children = children.collect_tree();
        self.store_pin();
    }

    pub(super) fn as_child(&self) -> PinnedChild {
        PinnedChild { hash: self.hash.clone(), result: self.pin.fingerprints.result.clone() }
    }

    /// Brings the pin of a stored definition up to date. `current` gives the current definition of a saga.
    pub(super) fn update_pin<'c>(&mut self, current: impl Fn(&Name) -> Option<&'c Self>) {
        let is_of_earlier_release = self.pin.id.is_empty();
        let is_same = |own: &&Self| {
            own.pin.id == self.pin.id || (is_of_earlier_release && own.manifest_hash() == self.hash)
        };

        if let Some(same) = current(&self.name).filter(is_same) {
            self.pin = same.pin.clone();
        } else if is_of_earlier_release {
            self.pin = self.pin_in(&self.today.flow.with_saga(self));
            self.pin_children(|child| current(child).map(Self::as_child));

            // That release would have parked these calls. No definition has an empty hash, so this one does too.
            let guarded = self.today.deployment.renamed_fields.iter().map(|field| &field.effect);
            for effect in guarded {
                self.pin.effects.entry(effect.clone()).and_modify(|effect| effect.hash.clear());
            }
        }

        for (name, effect) in &mut self.pin.effects {
            if let Some((own, true)) = self.today.effects.get(name) {
                effect.hash.clone_from(&own.hash);
            }
        }
        self.store_pin();
    }

    /// The hashes and the stored forms of the effects of its pin, as far as its application has them.
    pub fn stored_effects(&self) -> impl Iterator<Item = (&String, &String)> {
        self.pin.effects.values().filter_map(|effect| self.today.stored_effects.get_key_value(&effect.hash))
    }

    /// Whether it has the pin of this current definition.
    #[must_use]
    pub fn is_same_as(&self, current: &Self) -> bool {
        self.pin.id == current.pin.id
    }

    /// Whether its instances call another definition of this effect than new ones.
    #[must_use]
    pub fn keeps_effect(&self, effect: &Name) -> bool {
        let both = self.pin.effects.get(effect).zip(self.today.effects.get(effect));
        both.is_some_and(|(own, (current, _))| own.hash != current.hash)
    }

    /// The manifest as it is written, with the definitions that it uses.
    #[must_use]
    pub fn manifest(&self) -> Value {
        let mut manifest: Value = serde_json::from_str(&self.canonical).unwrap_or_default();
        let Some(fields) = manifest.as_object_mut() else { return manifest };

        let define = fields.get_mut("define").and_then(Value::as_object_mut);
        if define.is_some_and(|define| define.remove(MARKER).is_some() && define.is_empty()) {
            fields.remove("define");
        }
        manifest
    }

    /// Its hash without the pin, which is the one that earlier releases give it.
    #[must_use]
    pub fn manifest_hash(&self) -> String {
        derive_hex(&["saga", &self.manifest().to_string()])
    }

    /// The fields of events from which a field of the state is computed, each with its aggregate and its event.
    #[must_use]
    pub fn event_fields_behind(&self, field: &str) -> Vec<(Name, Name, String)> {
        let state = Place::Of(Subject::Instance(self.name.clone()));
        let of_event = |(place, field)| {
            let Place::Of(Subject::Event(aggregate, event)) = place else { return None };
            Some((aggregate, event, field?))
        };
        self.today.flow.inputs(&state, field).into_iter().filter_map(of_event).collect()
    }

    /// The programs that write a field of the state. Its fingerprint does not show that an assignment moves to another one.
    #[must_use]
    pub fn programs_writing(&self, field: &str) -> BTreeSet<ProgramName> {
        self.today.flow.with_saga(self).programs_writing(&self.name, field)
    }

    /// The fields of the state that its programs read. `None` if one reads the whole state.
    #[must_use]
    pub fn state_fields_read(&self) -> Option<Vec<&str>> {
        let fields = self.today.flow.read_fields(&Place::Of(Subject::Instance(self.name.clone())));
        (!fields.contains(UNNAMED)).then(|| Vec::from_iter(fields))
    }
}
