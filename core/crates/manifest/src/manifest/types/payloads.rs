//! Compares the payload of a stored event with the type that the programs of today expect.
//!
//! A program that reads a renamed field with `.?` does not fail, so running it would not show the mistake.

use super::Subject;
use crate::cel::{Kind, Object, Type};
use crate::manifest::{AggregateDef, App, Trigger};
use crate::program::Reads;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::Name;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// The programs that get an event.
struct Readers<'a> {
    /// Those of its aggregate and of views. They read all stored events.
    folds: Vec<&'a Reads>,
    /// Those of sagas. They read only the events that are stored shortly before a deployment.
    sagas: Vec<&'a Reads>,
    misfits: BTreeSet<String>,
}

type ShowKey<'a> = &'a dyn Fn(&str) -> String;

impl App {
    /// Why a payload does not fit its event, after its upcast. No message has a value of it: `shown` hides the keys that may be one.
    #[must_use]
    pub fn misfits_of_payload(
        &self,
        aggregate: &Name,
        event: &Name,
        payload: &Value,
        shown: ShowKey<'_>,
    ) -> BTreeSet<String> {
        let mut readers = self.readers_of(aggregate, event);
        let expected = self.types.of(&Subject::Event(aggregate.clone(), event.clone()));
        readers.compare(&["event", "payload"], payload, &expected, shown);
        readers.misfits
    }

    fn readers_of(&self, aggregate: &Name, event: &Name) -> Readers<'_> {
        let trigger = Trigger::Event { aggregate: aggregate.clone(), event: event.clone() };
        let mut sagas = Vec::new();
        for saga in self.sagas.values() {
            sagas.extend(saga.on_event.get(&trigger).and_then(|program| Some(&program.as_written()?.reads)));
            sagas.extend(saga.correlate.get(&(aggregate.clone(), event.clone())).map(|id| &id.reads));
        }

        let views = self.projections.values().map(AsRef::as_ref);
        let folds =
            self.aggregates.get(aggregate).map(|def| def.fold_reads(event, views)).unwrap_or_default();
        Readers { folds, sagas, misfits: BTreeSet::new() }
    }

    /// The fields that programs read from payloads without a type, and that those of `earlier` did not read. Each comes with the
    /// name of its command or event. Nothing shows whether clients send them.
    #[must_use]
    pub fn new_untyped_reads(&self, earlier: &Self) -> Vec<(String, String)> {
        let mut all = Vec::new();
        for (aggregate, before) in &earlier.aggregates {
            let Some(after) = self.aggregates.get(aggregate) else { continue };
            let mut add = |subject: Subject, name: &Name, [before, after]: [BTreeSet<&str>; 2]| {
                let new = after.difference(&before).filter(|_| self.types.of(&subject).is_dynamic());
                all.extend(new.map(|field| (format!("{aggregate}.{name}"), (*field).to_owned())));
            };

            for (name, program) in &after.commands {
                let Some(own) = before.commands.get(name) else { continue };
                let fields = [own, program].map(|program| program.reads.payload_fields().collect_tree());
                add(Subject::Command(aggregate.clone(), name.clone()), name, fields);
            }
            for name in after.events.keys() {
                // Clients already send what becomes a new event of an existing command.
                let precedes = |own: &&Name| {
                    after.event(own).is_some_and(|(current, _)| current == name)
                        || !before.writers_of(own).is_disjoint(&after.writers_of(name))
                };
                let known = Vec::from_iter(
                    before.events.keys().filter(precedes).map(|own| earlier.readers_of(aggregate, own)),
                );
                if known.is_empty() {
                    continue;
                }

                let readers = self.readers_of(aggregate, name);
                let fields =
                    [known.iter().flat_map(Readers::payload_fields).collect_tree(), readers.payload_fields()];
                add(Subject::Event(aggregate.clone(), name.clone()), name, fields);
            }
        }
        all
    }
}

impl AggregateDef {
    /// Each command, with the fields of the state that it reads without a test.
    #[must_use]
    pub fn fields_that_commands_require(&self) -> BTreeSet<(&Name, &str)> {
        let mut all = BTreeSet::new();
        for (command, program) in &self.commands {
            all.extend(program.reads.required_fields("state").map(|field| (command, field)));
        }
        all
    }

    /// Whether an aggregate with these events would have a field, if its commands had run with this definition instead of
    /// `earlier`.
    #[must_use]
    pub fn would_have_set(&self, field: &str, stored: &BTreeSet<&Name>, earlier: &Self) -> bool {
        let replaces = |event: &Name, own: &Name| {
            let new_writers = &self.writers_of(event) - &earlier.writers_of(event);
            let is_retired = self.writers_of(own).is_empty() && earlier.event(event).is_none();
            is_retired || !new_writers.is_disjoint(&earlier.writers_of(own))
        };
        let is_past = |event: &Name| {
            stored
                .iter()
                .any(|own| self.event(own).is_some_and(|(name, _)| name == event || replaces(event, own)))
        };
        self.events.iter().any(|(event, program)| program.fields_set().contains(field) && is_past(event))
    }

    /// The commands that can write an event, under any of its names.
    #[must_use]
    pub fn writers_of(&self, event: &Name) -> BTreeSet<&Name> {
        let Some((name, _)) = self.event(event) else { return BTreeSet::new() };
        let writers =
            self.commands.iter().filter(|(_, program)| program.event_types().contains(name.as_str()));
        writers.map(|(command, _)| command).collect_tree()
    }
}

impl Readers<'_> {
    fn payload_fields(&self) -> BTreeSet<&str> {
        self.folds.iter().chain(&self.sagas).flat_map(|reads| reads.payload_fields()).collect_tree()
    }

    fn any(&self, is_wanted: impl Fn(&Reads) -> bool) -> bool {
        self.folds.iter().chain(&self.sagas).any(|reads| is_wanted(reads))
    }

    fn compare(&mut self, path: &[&str], value: &Value, expected: &Type, shown: ShowKey<'_>) {
        if expected.is_dynamic() || expected.is_never() || !self.any(|reads| reads.touches(path)) {
            return;
        }

        if let Some(kind) = other_kind(value, expected) {
            self.misfits
                .insert(format!("`{}` is {kind}, but the programs expect {expected}", path[1..].join(".")));
        } else if let Some(items) = value.as_array() {
            items.iter().for_each(|item| self.compare(path, item, &expected.item(), shown));
        } else if let Some(object) = expected.as_object().filter(|object| !object.is_open) {
            self.compare_fields(path, value.as_object().unwrap_or(&Map::new()), object, shown);
        }
    }

    fn compare_fields(
        &mut self,
        path: &[&str],
        stored: &Map<String, Value>,
        expected: &Object,
        shown: ShowKey<'_>,
    ) {
        let is_ignored = |field: &&String| {
            !expected.fields.contains_key(*field)
                && !self.any(|reads| reads.names(&[path, &[field]].concat()))
        };
        let ignored = stored.keys().find(is_ignored);

        for (field, of_field) in &expected.fields {
            let path = [path, &[field]].concat();
            let name = path[1..].join(".");
            if let Some(value) = stored.get(field) {
                self.compare(&path, value, of_field, shown);
            } else if let Some(ignored) = ignored.filter(|_| self.any(|reads| reads.touches(&path))) {
                self.misfits
                    .insert(format!("the programs read `{name}`, but they have `{}`", shown(ignored)));
            } else if self.folds.iter().any(|reads| reads.requires(&path)) {
                self.misfits.insert(format!("the programs read `{name}`, which they lack"));
            }
        }
    }
}

/// The kind of a value, if the type does not allow it. Null fits all, because it stands for an empty optional.
fn other_kind(value: &Value, expected: &Type) -> Option<&'static str> {
    let (kind, fits) = match value {
        Value::Null => return None,
        Value::Bool(_) => (Kind::Bool, expected.has(Kind::Bool)),
        Value::Number(number) if number.is_f64() => {
            let is_whole = number.as_f64().is_some_and(|number| number.fract() == 0.0);
            (Kind::Double, expected.has(Kind::Double) || (is_whole && expected.has(Kind::Int)))
        }
        Value::Number(_) => (Kind::Int, expected.has(Kind::Int) || expected.has(Kind::Double)),
        Value::String(_) => (Kind::String, expected.kinds().any(Kind::is_string)),
        Value::Array(_) => (Kind::List, expected.has(Kind::List)),
        Value::Object(_) => (Kind::Map, expected.has(Kind::Map)),
    };
    (!fits).then(|| kind.described())
}
