//! Finds the shared fields that may have another meaning in the next version.
//!
//! | the writers of a field | its readers, at any distance | verdict |
//! |---|---|---|
//! | stay, or only whole programs or constants are added or removed | | the same meaning |
//! | are replaced | stay, apart from new fields in views | the same meaning, such as a new price |
//! | are replaced | change | [`Change::Rewritten`] |
//! | are removed, and another field is added | | [`Change::Renamed`] |
//! | are removed | | [`Change::Removed`] |

use super::{Edge, Edges, Field, Flow, Origin, Place, Reach, Site, UNNAMED, Write, fingerprint};
use crate::manifest::types::{ProgramName, Subject};
use crate::manifest::{AggregateDef, App, EventNames, ProjectionDef, SagaDef};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::{Name, derive_hex};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    Rewritten,
    Renamed { to: String },
    Removed,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangedField {
    /// As the active version names it.
    pub subject: Subject,
    /// `None` if one expression gives the whole value.
    pub field: Option<String>,
    pub change: Change,
    /// A program of the next version that has a new expression for the field.
    pub rewritten_by: Option<Site>,
    /// A program of the next version that would misread the earlier values. There is none if a new upcast converts them.
    pub misread_by: Option<Site>,
    /// A hash of the expressions that differ. It tells this change from another one of the same field.
    pub edits: String,
    /// Only sagas and effects read it in another way, and none directly. That may be unrelated, and concerns only open work.
    pub is_read_indirectly: bool,
    place: Place,
}

/// One shared place in two versions.
struct Shared<'f> {
    flows: [&'f Flow; 2],
    place: &'f Place,
    /// The same under its name in the first version.
    earlier: &'f Place,
}

impl App {
    /// The shared fields whose values `next` may not write as this version does.
    #[must_use]
    pub fn changed_fields(&self, next: &Self) -> Vec<ChangedField> {
        let own = self.flow_with_names_of(next);
        let flows = [&*own, &*next.today.flow];

        let mut changed = Vec::new();
        for earlier in self.today.flow.by_target.keys().filter(|place| place.is_shared()) {
            let Some(place) = &successor_of(earlier, next) else { continue };
            changed.extend(Shared { flows, place, earlier }.changed_fields());
        }
        changed
    }

    /// The flow of this application, in which each event has its name in `next`.
    pub(super) fn flow_with_names_of(&self, next: &Self) -> Arc<Flow> {
        let is_renamed = |def: &AggregateDef| {
            let successor = next.aggregates.get(&def.name);
            def.events.keys().any(|event| {
                successor.and_then(|own| own.event(event)).is_some_and(|(name, _)| name != event)
            })
        };
        if !self.aggregates.values().any(|def| is_renamed(def)) {
            return Arc::clone(&self.today.flow);
        }

        let rename = |(place, _): &mut Field| {
            if let Place::Of(Subject::Event(aggregate, event)) | Place::Stored(aggregate, event) = place
                && let Some((name, _)) = next.aggregates.get(aggregate).and_then(|def| def.event(event))
            {
                *event = name.clone();
            }
        };

        let mut writes = self.today.flow.writes.clone();
        for write in &mut writes {
            write.inputs.iter_mut().chain([&mut write.target]).for_each(rename);
        }
        Arc::new(Flow::new(writes, None))
    }

    /// The programs of a saga that depend on one of these fields, if the saga runs in this application.
    #[must_use]
    pub fn programs_reading<'c>(
        &self,
        def: &SagaDef,
        fields: &'c [ChangedField],
    ) -> Vec<(ProgramName, &'c ChangedField)> {
        if fields.is_empty() {
            return Vec::new();
        }
        let flow = self.today.flow.with_saga(def);

        let mut found = Vec::new();
        for changed in fields {
            for write in flow.writes.iter().filter(|write| self.misreads(&flow, write, changed)) {
                found.extend(write.program.clone().map(|program| (program, changed)));
            }
        }
        found.dedup();
        found
    }

    fn misreads(&self, flow: &Flow, write: &Write, changed: &ChangedField) -> bool {
        let is_same = |place: &&Place| successor_of(place, self).as_ref() == Some(&changed.place);
        let mut places = write.inputs.iter().map(|(place, _)| place).filter(is_same);
        if !places.any(|place| write.reads(&(place.clone(), changed.field.clone()))) {
            return false;
        }

        // A whole copy loses a removed field in the next version too. That only matters if a program asks for it later.
        let is_named = |field: &str| match write.copies_except {
            Some(_) => flow.named_reads(&write.target.0).contains(field),
            None => write.inputs.iter().any(|(_, own)| own.as_deref() == Some(field)),
        };
        changed.change != Change::Removed || changed.field.as_deref().is_some_and(is_named)
    }

    /// Whether a view of this application reads the field.
    #[must_use]
    pub fn view_reads(&self, view: &Name, changed: &ChangedField) -> bool {
        let field = (changed.place.clone(), changed.field.clone());
        let readers = self.today.flow.writes_from(&changed.place);
        readers
            .iter()
            .any(|write| write.owner.kind == "projection" && write.owner.name == *view && write.reads(&field))
    }
}

impl Flow {
    /// A hash of the expressions that write the fields which a view names in its events. `today` gives the present name of an event.
    pub(in crate::manifest) fn fingerprint_of_inputs(
        &self,
        view: &ProjectionDef,
        today: &EventNames,
    ) -> String {
        let own = Self::of_view(view);

        let mut parts = Vec::new();
        for key @ (aggregate, event) in view.on.keys() {
            let [known, current] = [event, today.renamed().get(key).unwrap_or(event)]
                .map(|event| Place::Of(Subject::Event(aggregate.clone(), event.clone())));
            let writers = own
                .named_reads(&known)
                .into_iter()
                .map(|field| self.writers(&current, Some(field), Reach::SharedFields));
            parts.extend(writers.map(|writers| fingerprint(&writers)));
        }
        format!("{:.12}", derive_hex(&Vec::from_iter(parts.iter().map(String::as_str))))
    }
}

/// The place under the name that an application has for it. `None` if it is an event that the application lacks.
fn successor_of(place: &Place, app: &App) -> Option<Place> {
    let Place::Of(Subject::Event(aggregate, event)) = place else { return Some(place.clone()) };
    let (name, _) = app.aggregates.get(aggregate)?.event(event)?;
    Some(Place::Of(Subject::Event(aggregate.clone(), name.clone())))
}

pub(super) fn is_replaced([before, after]: &[Edges<'_>; 2]) -> bool {
    !before.is_subset(after) && !after.is_subset(before)
}

impl<'f> Shared<'f> {
    fn each<T>(&self, of_version: impl Fn(&'f Flow, &'f Place) -> T) -> [T; 2] {
        self.flows.map(|flow| of_version(flow, self.place))
    }

    fn changed_fields(&self) -> Vec<ChangedField> {
        let has_programs = self
            .each(|flow, place| flow.writes_to(place).iter().any(|write| write.origin == Origin::Program));
        if has_programs != [true, true] {
            return Vec::new();
        }

        let [before, after] = self.each(Flow::written_fields);
        let [read_before, read_after] = self.each(Flow::named_reads);
        let names = [&before, &after, &read_before, &read_after].into_iter().flatten().copied();
        let is_written = |version: usize, field: &str| {
            [&before, &after][version].contains(field) || self.has_unnamed_fields(version)
        };

        let mut changed = Vec::from_iter(self.rewritten(None));
        let mut removed = Vec::new();
        let mut added = Vec::new();
        for field in names.collect_tree::<BTreeSet<_>>() {
            match [is_written(0, field), is_written(1, field)] {
                [true, true] => changed.extend(self.rewritten(Some(field))),
                [true, false] => removed.push(field),
                [false, true] => added.push(field),
                [false, false] => {}
            }
        }

        added.retain(|field| !self.readers(1, Some(field)).is_empty());
        changed.extend(removed.into_iter().filter_map(|field| self.removed(field, &added)));
        changed
    }

    /// Whether the place can have fields that neither a program nor a schema names.
    fn has_unnamed_fields(&self, version: usize) -> bool {
        let flow = self.flows[version];
        let is_open =
            |place: &&Place| flow.writes_to(place).iter().all(|write| write.origin == Origin::Upcast);

        let edges = flow.writers(self.place, Some(UNNAMED), Reach::SharedFields);
        edges.iter().any(|edge| match edge.field {
            Some(_) => edge.inputs.iter().any(is_open),
            None => edge.code != "null",
        })
    }

    fn readers(&self, version: usize, field: Option<&str>) -> Edges<'f> {
        self.flows[version].readers(self.place, field, Reach::Everything)
    }

    fn changed(&self, field: Option<&str>, change: Change) -> Option<ChangedField> {
        Some(ChangedField {
            subject: self.earlier.subject()?.clone(),
            field: field.map(str::to_owned),
            change,
            rewritten_by: None,
            misread_by: None,
            edits: String::new(),
            is_read_indirectly: false,
            place: self.earlier.clone(),
        })
    }

    fn rewritten(&self, field: Option<&str>) -> Option<ChangedField> {
        let writers =
            self.each(|flow, place| flow.writers(place, field.or(Some(UNNAMED)), Reach::SharedFields));
        if !is_replaced(&writers) && !self.has_other_branch(&writers) {
            return None;
        }

        let readers = self.comparable_readers(field);
        let changed_readers = Vec::from_iter(readers[0].symmetric_difference(&readers[1]));
        // In a cycle, such as that of a balance, one expression is both before and after the field.
        let changed_writers = Vec::from_iter(writers[0].symmetric_difference(&writers[1]));
        let edited: BTreeSet<_> =
            changed_writers.iter().chain(&changed_readers).map(|edge| self.target_of(edge)).collect_tree();
        if !readers[0].is_empty() && (changed_readers.is_empty() || edited.len() == 1) {
            return None;
        }

        let is_converted = field.is_some_and(|field| self.has_new_upcast(field, field));
        let new_reader = readers[1].difference(&readers[0]).next().filter(|_| !is_converted);
        let is_indirect = |edge: &&Edge<'_>| {
            matches!(edge.owner.kind, "saga" | "effect") && !edge.inputs.contains(self.place)
        };
        let edits = [&writers, &readers].map(|[before, after]| [before - after, after - before]);
        Some(ChangedField {
            rewritten_by: writers[1].difference(&writers[0]).next().map(|edge| self.site_of(edge)),
            misread_by: new_reader.map(|edge| self.site_of(edge)),
            edits: edits.as_flattened().iter().map(fingerprint).collect(),
            is_read_indirectly: changed_readers.iter().all(is_indirect),
            ..self.changed(field, Change::Rewritten)?
        })
    }

    /// The program of an edge of the next version.
    fn site_of(&self, edge: &Edge<'f>) -> Site {
        self.flows[1].site_of(edge, self.place)
    }

    fn target_of(&self, edge: &Edge<'f>) -> (&'f Place, Option<String>) {
        (edge.place.unwrap_or(self.place), edge.field.clone())
    }

    /// Whether a program has gained or lost a way to calculate a value, beside one that it keeps.
    fn has_other_branch(&self, writers: &[Edges<'f>; 2]) -> bool {
        let kept = &writers[0] & &writers[1];
        [0, 1].into_iter().any(|version| {
            let site_of = |edge| self.flows[version].site_of(edge, self.place);
            let is_beside =
                |one, other| self.target_of(one) == self.target_of(other) && site_of(one) == site_of(other);

            let mut own = writers[version].difference(&kept).filter(|edge| !edge.inputs.is_empty());
            own.any(|edge| kept.iter().any(|other| is_beside(edge, other)))
        })
    }

    /// The readers of a field in both versions. A new field of a view is left out, if others show what the value means.
    fn comparable_readers(&self, field: Option<&str>) -> [Edges<'f>; 2] {
        let [before, mut after] = [0, 1].map(|version| self.readers(version, field));
        let targets: BTreeSet<_> = before.iter().map(|edge| self.target_of(edge)).collect_tree();
        if !before.is_empty() {
            after.retain(|edge| edge.owner.kind != "projection" || targets.contains(&self.target_of(edge)));
        }
        [before, after]
    }

    /// `added` are the new fields that have readers.
    fn removed(&self, field: &str, added: &[&str]) -> Option<ChangedField> {
        let was_read = !self.readers(0, Some(field)).is_empty();
        let converted = added.iter().find(|to| self.has_new_upcast(field, to));
        let Some(to) = converted.or(added.first()).filter(|_| was_read) else {
            return self.changed(Some(field), Change::Removed);
        };

        let new_reader = self.readers(1, Some(to)).pop_first().filter(|_| converted.is_none());
        Some(ChangedField {
            misread_by: new_reader.map(|edge| self.site_of(&edge)),
            ..self.changed(Some(field), Change::Renamed { to: (*to).to_owned() })?
        })
    }

    /// Whether only the next version has an upcast that computes one field from the other.
    fn has_new_upcast(&self, from: &str, to: &str) -> bool {
        let unchanged = format!("event.payload.{to}");
        let converts = |write: &&Write| {
            write.origin == Origin::Upcast
                && write.target.1.as_deref().map_or(write.copies_except.is_none(), |own| own == to)
                && write.code != unchanged
        };

        // Its condition counts too: an upcast can replace one constant by another.
        let Place::Of(Subject::Event(aggregate, event)) = self.place else { return false };
        let source = (Place::Stored(aggregate.clone(), event.clone()), Some(from.to_owned()));
        let is_read = |write: &&Write| write.copies_except.is_none() && write.reads(&source);
        if !self.flows[1].writes_from(&source.0).iter().any(is_read) {
            return false;
        }

        let [before, after]: [BTreeSet<&String>; 2] = self.each(|flow, place| {
            flow.writes_to(place).into_iter().filter(converts).map(|write| &write.code).collect_tree()
        });
        !after.is_subset(&before)
    }
}
