//! Compares the payload of a stored event with the type that the programs of today expect.
//!
//! A program that reads a renamed field with `.?` does not fail, so running it would not show the mistake.

use super::Subject;
use crate::cel::{Kind, Object, Type};
use crate::manifest::{App, Trigger};
use crate::program::Reads;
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

impl App {
    /// Why a payload does not fit its event, after its upcast. No message has a value of it.
    #[must_use]
    pub fn misfits_of_payload(&self, aggregate: &Name, event: &Name, payload: &Value) -> BTreeSet<String> {
        let Some(def) = self.aggregates.get(aggregate) else { return BTreeSet::new() };
        let trigger = Trigger::Event { aggregate: aggregate.clone(), event: event.clone() };

        let mut sagas = Vec::new();
        for saga in self.sagas.values() {
            sagas.extend(saga.on_event.get(&trigger).and_then(|program| Some(&program.as_written()?.reads)));
            sagas.extend(saga.correlate.get(&(aggregate.clone(), event.clone())).map(|id| &id.reads));
        }
        let folds = def.fold_reads(event, self.projections.values().map(AsRef::as_ref));

        let mut readers = Readers { folds, sagas, misfits: BTreeSet::new() };
        let expected = self.types.of(&Subject::Event(aggregate.clone(), event.clone()));
        readers.compare(&["event", "payload"], payload, &expected);
        readers.misfits
    }
}

impl Readers<'_> {
    fn any(&self, is_wanted: impl Fn(&Reads) -> bool) -> bool {
        self.folds.iter().chain(&self.sagas).any(|reads| is_wanted(reads))
    }

    fn compare(&mut self, path: &[&str], value: &Value, expected: &Type) {
        if expected.is_dynamic() || expected.is_never() || !self.any(|reads| reads.touches(path)) {
            return;
        }

        if let Some(kind) = other_kind(value, expected) {
            self.misfits
                .insert(format!("`{}` is {kind}, but the programs expect {expected}", path[1..].join(".")));
        } else if let Some(items) = value.as_array() {
            items.iter().for_each(|item| self.compare(path, item, &expected.item()));
        } else if let Some(object) = expected.as_object().filter(|object| !object.is_open) {
            self.compare_fields(path, value.as_object().unwrap_or(&Map::new()), object);
        }
    }

    fn compare_fields(&mut self, path: &[&str], stored: &Map<String, Value>, expected: &Object) {
        let is_ignored = |field: &&String| {
            !expected.fields.contains_key(*field)
                && !self.any(|reads| reads.names(&[path, &[field]].concat()))
        };
        let ignored = stored.keys().find(is_ignored);

        for (field, of_field) in &expected.fields {
            let path = [path, &[field]].concat();
            let name = path[1..].join(".");
            if let Some(value) = stored.get(field) {
                self.compare(&path, value, of_field);
            } else if let Some(ignored) = ignored.filter(|_| self.any(|reads| reads.touches(&path))) {
                self.misfits.insert(format!("the programs read `{name}`, but they have `{ignored:.64}`"));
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
