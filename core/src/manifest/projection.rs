//! `projections/*.yaml`: a view, and how events change its rows.
//!
//! ```yaml
//! projection: order_summary
//! on:
//!   order.order_placed:
//!     view_id: event.aggregate_id          # the id of the row; null for none
//!     project:                             # project {view, event} → {view | delete}
//!       set: { status: placed, sku: = event.payload.sku }
//! ```

use super::reader::{Fields, Reader};
use super::renamed::EventNames;
use super::yaml::Node;
use super::{definitions, known_fields};
use crate::program::contract::PROJECT;
use crate::program::dag::{DagProgram, Expression};
use crate::program::fields::KnownFields;
use crate::wire::id::{Name, derive_hex};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Debug)]
pub struct ProjectionDef {
    pub name: Name,
    /// The events that change the view, by aggregate type and event type.
    pub on: BTreeMap<(Name, Name), ProjectionSource>,
    /// The fields that the programs give to a row.
    pub row: KnownFields,
    /// The same with the fields inside them, for roles that hide some.
    pub(crate) nested_row: KnownFields,
    /// A hash that changes with the definition. A view with another hash is rebuilt.
    pub hash: String,
    /// How events changed.
    pub(crate) names: EventNames,
}

/// How one event type changes a view.
#[derive(Clone, PartialEq, Debug)]
pub struct ProjectionSource {
    /// The id of the row, computed from `event`.
    pub view_id: Expression,
    /// The program that computes the new content of the row.
    pub project: DagProgram,
}

impl ProjectionDef {
    pub(super) fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "projection", reader);
        let name = fields.required("projection", reader).and_then(|name| reader.name(name));
        let on_node = fields.required("on", reader);
        definitions::accept(&mut fields);
        fields.finish(reader);
        let sources = on_node.map(|node| reader.entries(node)).unwrap_or_default();
        let programs: Vec<&Node> = sources.iter().filter_map(|(_, source)| source.field("project")).collect();
        let row = known_fields::written(KnownFields::named(&[]), &programs, &["view", "set"]);
        reader.set_fields("view", row.clone());
        let mut on = BTreeMap::new();
        for (key, source) in on_node.map(|node| reader.entries(node)).unwrap_or_default() {
            let trigger = event_key(&key.text);
            if trigger.is_none() {
                reader.error(
                    key.span,
                    format!("`{}` does not have the form `aggregate.event`", key.text),
                    None,
                );
            }
            if let Some((aggregate, event)) = &trigger {
                let event = known_fields::event_of(aggregate.as_str(), event.as_str(), reader);
                reader.set_fields("event", event);
            }
            let mut fields = Fields::of(source, "source of a projection", reader);
            let view_id = fields.required("view_id", reader);
            let project = fields.required("project", reader);
            fields.finish(reader);
            let view_id = view_id.and_then(|node| Expression::compile(node, &["event"], reader));
            let project = project.map(|node| DagProgram::compile(node, PROJECT, reader));
            if let (Some(trigger), Some(view_id), Some(project)) = (trigger, view_id, project) {
                on.insert(trigger, ProjectionSource { view_id, project });
            }
        }
        let hash = derive_hex(&["projection", &node.to_json().to_string()]);
        Some(Self {
            name: name?,
            on,
            row,
            nested_row: known_fields::nested_in_rows(&programs),
            hash,
            names: EventNames::default(),
        })
    }

    /// Sets the former names of events. If the view uses events that were renamed, its hash changes, because rows that were
    /// built without the old events are incomplete.
    pub(super) fn set_event_names(&mut self, names: &EventNames) {
        let uses = |kind: &Name, event: &Name| self.on.contains_key(&(kind.clone(), event.clone()));
        let (renamed, names_of_view) = (names.former(uses), names.only(uses));
        if !renamed.is_empty() {
            let manifest = std::mem::take(&mut self.hash);
            let mut parts = vec!["renamed", manifest.as_str()];
            parts.extend(renamed);
            self.hash = derive_hex(&parts);
        }
        self.names = names_of_view;
    }

    /// Finds the program for a stored event. Returns it with the name that the event has in this definition.
    #[must_use]
    pub fn source<'e>(
        &'e self,
        aggregate: &Name,
        stored: &'e Name,
    ) -> Option<(&'e Name, &'e ProjectionSource)> {
        let on = |event: &Name| self.on.get(&(aggregate.clone(), event.clone()));
        let event = self.names.known(aggregate, stored, |event| on(event).is_some())?;
        Some((event, on(event)?))
    }

    /// The aggregate types whose events the view uses, without duplicates.
    #[must_use]
    pub fn aggregates(&self) -> Vec<Name> {
        let mut kinds: Vec<Name> = self.on.keys().map(|(kind, _)| kind.clone()).collect();
        kinds.dedup();
        kinds
    }
}

pub(super) fn event_key(text: &str) -> Option<(Name, Name)> {
    let (aggregate, event) = text.split_once('.')?;
    Some((Name::parse(aggregate).ok()?, Name::parse(event).ok()?))
}
