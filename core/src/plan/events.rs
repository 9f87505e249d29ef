//! Runs the programs of both applications on stored events, and reports what only the next one gets wrong.
//!
//! | check | on |
//! |---|---|
//! | the event type is declared, and has a type | the index |
//! | the upcast works, and its payload has the fields and the types that programs expect | each example |
//! | states can be computed, stay the same, and have the fields that commands read; rows and unique values can be computed | histories |

use super::histories::{History, StoredEvent, fold, input_of, project};
use super::parts::with_new_unique_values;
use super::places::Place;
use super::quotes::{self, UPCAST_FAILS};
use super::retyped::{retyped_string, schema_of};
use super::shapes::{self, Shapes};
use super::values::{self, ReplacedStrings};
use super::{Finding, Section, Severity};
use crate::CollectTree;
use crate::cel::Shape;
use crate::manifest::{AggregateDef, App, ChangedInputs, EventField, ProjectionDef, Subject, UniqueValue};
use crate::program::GAS_MAX_DEFAULT;
use crate::wire::envelope::EventMessage;
use crate::wire::id::{EntityId, Name, TenantId};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// A finding, and what it was found in.
#[derive(Debug)]
struct Found {
    finding: Finding,
    first_seq: u64,
    /// The number of events by the hash of their form, or 1 for each aggregate.
    counts: BTreeMap<String, u64>,
}

/// Why an event does not fit an application.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Misfit {
    what: String,
    /// It differs from one event to the next.
    detail: String,
}

impl Misfit {
    const fn new(what: String) -> Self {
        Self { what, detail: String::new() }
    }
}

#[derive(Debug)]
pub(super) struct EventChecks<'a> {
    active: &'a App,
    next: &'a App,
    forms: &'a Shapes,
    /// By what has failed. Only the first detail counts.
    found: BTreeMap<String, Found>,
    /// The event types and forms that were tried.
    tried: BTreeSet<(Name, Name, String)>,
    histories: u64,
    pub(super) skipped_histories: u64,
    unique: BTreeSet<(TenantId, EntityId)>,
    with_new_unique_values: BTreeSet<Name>,
    replaced: ReplacedStrings,
    inputs: ChangedInputs,
}

impl<'a> EventChecks<'a> {
    pub(super) fn new(active: &'a App, next: &'a App, forms: &'a Shapes) -> Self {
        Self {
            active,
            next,
            forms,
            found: BTreeMap::new(),
            tried: BTreeSet::new(),
            histories: 0,
            skipped_histories: 0,
            unique: BTreeSet::new(),
            with_new_unique_values: with_new_unique_values(active, next),
            replaced: forms.types().next().map(|_| ReplacedStrings::of([active, next])).unwrap_or_default(),
            inputs: active.changed_inputs(next),
        }
    }

    pub(super) fn concerns(&self, aggregate: &Name) -> bool {
        let Some(next) = self.next.aggregates.get(aggregate) else { return false };
        let has_type = |event: &Name| {
            let subject = Subject::Event(aggregate.clone(), event.clone());
            self.active.types.of(&subject) == self.next.types.of(&subject)
        };
        let is_same = self.active.aggregates.get(aggregate).is_some_and(|active| {
            active.fold == next.fold
                && active.unique == next.unique
                && next.fields_that_commands_require().is_subset(&active.fields_that_commands_require())
                && next.events.keys().all(has_type)
        });
        !is_same || !self.replaced.is_empty() || self.changed_views(aggregate).next().is_some()
    }

    fn changed_views(&self, aggregate: &Name) -> impl Iterator<Item = &'a ProjectionDef> {
        let active = self.active;
        let is_changed = move |view: &&ProjectionDef| {
            active.projections.get(&view.name).is_none_or(|own| own.hash != view.hash)
        };
        let views = self.next.projections.values().map(AsRef::as_ref).filter(is_changed);
        views.filter(move |view| view.aggregates().contains(aggregate))
    }

    fn add(
        &mut self,
        key: String,
        finding: impl FnOnce() -> Finding,
        seq: u64,
        (what, count): (String, u64),
    ) {
        let new = || Found { finding: finding(), first_seq: seq, counts: BTreeMap::new() };
        let found = self.found.entry(key).or_insert_with(new);
        found.first_seq = found.first_seq.min(seq);
        found.counts.insert(what, count);
    }

    pub(super) fn check_example(&mut self, StoredEvent { seq, message }: &StoredEvent) {
        let aggregate = &message.aggregate;
        let next = self.next;
        for (nth, event) in message.events.iter().enumerate() {
            let form = shapes::hash_of(&event.payload);
            let count = self.forms.count_of(aggregate, &event.kind, &form);
            self.tried.insert((aggregate.clone(), event.kind.clone(), form.clone()));

            let Some((name, mut misfits)) = self.misfits(next, message, nth) else { continue };
            misfits.extend(
                self.retyped_value(message, nth)
                    .map(|path| Misfit::new(format!("`payload{path}` would get another type"))),
            );
            let before =
                self.misfits(self.active, message, nth).map(|(_, misfits)| misfits).unwrap_or_default();
            for Misfit { what, detail } in misfits.difference(&before) {
                let text = format!("stored `{aggregate}.{}` events: {what}", event.kind);
                let finding = || {
                    Finding::new(Section::Events, Severity::Error, text.clone())
                        .with_detail(detail)
                        .at(Place::of(next, "aggregate", aggregate, &["events", name.as_str()]))
                        .with_remedy(format!(
                            "give `{name}` an `upcast` that converts them, or use `has` to read only the fields that they have"
                        ))
                };
                self.add(format!("{text:.160}"), finding, *seq, (form.clone(), count));
            }
            for finding in self.check_inputs(message, nth, name) {
                let place = || Place::of(next, "aggregate", aggregate, &["events", name.as_str()]);
                self.add(finding.id.clone(), || finding.at(place()), *seq, (form.clone(), count));
            }
        }
    }

    /// The name that an application has for an event, and why the event does not fit it. `None` if it has no such event.
    fn misfits(
        &self,
        app: &'a App,
        message: &EventMessage,
        nth: usize,
    ) -> Option<(&'a Name, BTreeSet<Misfit>)> {
        let def = app.aggregates.get(&message.aggregate)?;
        let (name, _) = def.event(&message.events[nth].kind)?;

        let shown = |key: &str| quotes::key(key, [self.active, self.next]);
        let misfits = match input_of(def, message, nth, name) {
            Ok(input) => {
                let misfits = app.misfits_of_payload(&def.name, name, &input["payload"], &shown);
                misfits.into_iter().map(Misfit::new).collect_tree()
            }
            Err(why) => [Misfit { what: UPCAST_FAILS.to_owned(), detail: format!(": {why}") }].into(),
        };
        Some((name, misfits))
    }

    /// `name` is that of the event in the next application.
    fn check_inputs(&self, message: &EventMessage, nth: usize, name: &Name) -> Vec<Finding> {
        let aggregate = &message.aggregate;
        let Ok(input) = input_of(&self.next.aggregates[aggregate], message, nth, name) else {
            return Vec::new();
        };
        let own = |fields: &BTreeSet<EventField>, is_stored: bool| {
            let of_event = fields.iter().filter(|field| (&field.0, &field.1) == (aggregate, name));
            let fields = of_event.map(|(.., field)| field.clone());
            Vec::from_iter(fields.filter(|field| input["payload"].get(field).is_some() == is_stored))
        };
        let error = |text: String| {
            Finding::new(
                Section::Events,
                Severity::Error,
                format!("stored `{aggregate}.{name}` events {text}"),
            )
        };

        let absent = own(&self.inputs.new, false).into_iter().map(|field| {
            error(format!("lack `{field}`, so commands now calculate with its default")).with_remedy(format!(
                "give `{name}` an `upcast` that sets it, or accept this if the default is right"
            ))
        });
        let ignored = own(&self.inputs.dropped, true).into_iter().map(|field| {
            error(format!("have `{field}`, but commands no longer calculate with it")).with_remedy(
                "deploy a version that stops writing it and goes on reading it, or accept this if it may be ignored",
            )
        });
        absent.chain(ignored).collect()
    }

    /// Examples do not suffice for this, because all strings have the same form.
    fn check_replaced_strings(&mut self, def: &AggregateDef, history: &History) {
        let mut found = Vec::new();
        for (at, StoredEvent { message, .. }) in history.messages.iter().enumerate() {
            let events = message.events.iter().enumerate();
            let inputs =
                events.filter_map(|(nth, event)| input_of(def, message, nth, def.event(&event.kind)?.0).ok());
            let strings = inputs.filter_map(|input| self.replaced.in_payload(&input["payload"]));
            found.extend(
                strings.map(|string| (at, format!("have `{string}`, which programs no longer compare"))),
            );
        }
        for (name, view) in &self.next.projections {
            let ids = project(view, history).unwrap_or_default().into_keys();
            let strings = ids.filter_map(|id| self.replaced.in_row_id(id.as_str()));
            found
                .extend(strings.map(|string| {
                    (0, format!("go to rows `{string}…` of `{name}`, and new ones to others"))
                }));
        }

        let next = self.next;
        for (at, harm) in found {
            let text = format!("stored events of `{}` {harm}", def.name);
            self.add_to_aggregate(text.clone(), history, at, || {
                Finding::new(Section::Events, Severity::Error, text)
                    .at(Place::of(next, "aggregate", &def.name, &["events"]))
                    .with_remedy("keep this string, or give these events an `upcast` that replaces it")
            });
        }
    }

    /// The path of a value that gets another type, and that no upcast converts.
    fn retyped_value(&self, message: &EventMessage, nth: usize) -> Option<String> {
        let payload_in = |app: &App| {
            let def = app.aggregates.get(&message.aggregate)?;
            let (name, _) = def.event(&message.events[nth].kind)?;
            let shape = app.types.of(&Subject::Event(def.name.clone(), name.clone())).shape();
            Some((shape, input_of(def, message, nth, name).ok()?["payload"].take()))
        };

        let (shape_before, before) = payload_in(self.active)?;
        let (shape_after, after) = payload_in(self.next)?;
        retyped_string([&shape_before, &shape_after], [&before, &after])
    }

    pub(super) fn check_history(&mut self, history: &History) {
        let Some(StoredEvent { message: first, .. }) = history.messages.first() else { return };
        let Some(next) = self.next.aggregates.get(&first.aggregate) else { return };
        self.histories += 1;
        if !self.replaced.is_empty() {
            self.check_replaced_strings(next, history);
        }

        let before = self.active.aggregates.get(&next.name).map(|active| fold(active, history));
        match (fold(next, history), before) {
            (Err(_), Some(Err(_))) => {}
            (Err((at, why)), _) => self.add_failure(history, at, ("aggregate", &next.name), &why),
            (Ok(state), before) => {
                if let Some(Ok(before)) = before {
                    self.compare(history, &before, &state);
                    self.check_commands(next, history, &before, &state);
                }
                self.check_unique_values(next, history, &state);
            }
        }

        for view in Vec::from_iter(self.changed_views(&next.name)) {
            let before = self.active.projections.get(&view.name).map(|own| project(own, history));
            match (project(view, history), before) {
                (Ok(after), Some(Ok(before))) => self.compare_rows(history, &view.name, [&before, &after]),
                (Err((at, why)), None | Some(Ok(_))) if has_only_own_rows(view) => {
                    self.add_failure(history, at, ("projection", &view.name), &why);
                }
                (Ok(_) | Err(_), _) => {}
            }
        }
    }

    /// A view that changes alone is probably corrected on purpose. Otherwise it may apply a new rule to earlier work.
    fn compare_rows(&mut self, history: &History, view: &Name, rows: [&BTreeMap<EntityId, Value>; 2]) {
        let active = self.active;
        let next = self.next;
        let is_kept = |field: &&str| active.keeps_computed_field(next, view, field);
        let Some(field) = values::lost_amounts(rows).into_iter().find(is_kept) else { return };

        let aggregate = &history.messages[0].message.aggregate;
        let is_alone = active.aggregates.get(aggregate) == next.aggregates.get(aggregate)
            && active.pins() == next.pins();
        let text = format!(
            "the stored events of `{aggregate}` would give another `{field:.64}` in the view `{view}`"
        );
        self.add_to_aggregate(text.clone(), history, 0, || {
            Finding::new(Section::Views, if is_alone { Severity::Warning } else { Severity::Error }, text)
                .of_edits(&next.projections[view].hash)
                .at(Place::of(next, "projection", view, &["on"]))
                .with_remedy("keep what the view does with stored events, and put a new price into new events; accept this if the earlier rows were wrong")
        });
    }

    fn add_to_aggregate(
        &mut self,
        key: String,
        history: &History,
        at: usize,
        finding: impl FnOnce() -> Finding,
    ) {
        let first_seq = history.messages[0].seq;
        self.add(key, finding, history.messages[at].seq, (first_seq.to_string(), 1));
    }

    fn add_failure(&mut self, history: &History, at: usize, (kind, name): (&str, &Name), why: &str) {
        let EventMessage { aggregate, events, .. } = &history.messages[at].message;
        let event = events.first().map_or("", |event| event.kind.as_str());
        let (section, keys) = if kind == "aggregate" {
            (Section::Events, ["events".to_owned(), event.to_owned()])
        } else {
            (Section::Views, ["on".to_owned(), format!("{aggregate}.{event}")])
        };

        let next = self.next;
        let names: BTreeSet<_> =
            events.iter().map(|event| format!("`{aggregate}.{}`", event.kind)).collect_tree();
        let text = format!("{kind} `{name}` fails on stored {} events", Vec::from_iter(names).join(" or "));
        self.add_to_aggregate(text.clone(), history, at, || {
            Finding::new(section, Severity::Error, text)
                .with_detail(&format!(": {why}"))
                .at(Place::of(next, kind, name, &keys))
                .with_remedy(
                    "correct the program, or give the event an `upcast` that converts its earlier form",
                )
        });
    }

    /// A field that is added or removed changes no meaning.
    fn compare(&mut self, history: &History, before: &Value, after: &Value) {
        let aggregate = &history.messages[0].message.aggregate;
        let next = self.next;
        let differs = |(field, value): &(&String, &Value)| {
            after.get(field).is_some_and(|own| !values::means_the_same(value, own))
        };
        for (field, _) in before.as_object().into_iter().flatten().filter(differs) {
            let field = quotes::key(field, [self.active, next]);
            let text = format!("the stored events of `{aggregate}` would give another `state.{field}`");
            self.add_to_aggregate(text.clone(), history, 0, || {
                Finding::new(Section::Events, Severity::Error, text)
                    .at(Place::of(next, "aggregate", aggregate, &["events"]))
                    .with_remedy("keep what the old events mean, and use a new event or a field in its payload for the new rule; \
                                  accept this if a value has only got another name")
            });
        }
    }

    /// A field that an aggregate has not got yet is missing for new aggregates too. So only one that it has missed counts.
    fn check_commands(&mut self, def: &AggregateDef, history: &History, before: &Value, after: &Value) {
        let Some(active) = self.active.aggregates.get(&def.name).filter(|_| history.is_whole) else { return };
        let events = history.messages.iter().flat_map(|stored| &stored.message.events);
        let stored: BTreeSet<&Name> = events.map(|event| &event.kind).collect_tree();
        let required_before = active.fields_that_commands_require();

        let next = self.next;
        for (command, field) in def.fields_that_commands_require() {
            let has_lost_it = before.get(field).is_some();
            let is_new = !required_before.contains(&(command, field));
            let is_missed = has_lost_it || (is_new && def.would_have_set(field, &stored, active));
            if !after.is_object() || after.get(field).is_some() || !is_missed {
                continue;
            }

            let name = &def.name;
            let text =
                format!("the command `{name}.{command}` reads `state.{field}`, which stored aggregates lack");
            self.add_to_aggregate(text.clone(), history, 0, || {
                Finding::new(Section::Events, Severity::Error, text)
                    .at(Place::of(next, "aggregate", name, &["commands", command.as_str()]))
                    .with_remedy(format!(
                        "give `{field}` a value in `initial_state`, or read `state.?{field}`"
                    ))
            });
        }
    }

    fn check_unique_values(&mut self, def: &AggregateDef, history: &History, state: &Value) {
        if !history.is_whole || !self.with_new_unique_values.contains(&def.name) {
            return;
        }

        let tenant = &history.messages[0].message.tenant;
        let problems: Vec<(Name, &str)> = match def.unique_values(state, GAS_MAX_DEFAULT) {
            Ok(values) => {
                let is_taken =
                    |value: &UniqueValue| !self.unique.insert((tenant.clone(), value.claim.clone()));
                values
                    .into_iter()
                    .filter(is_taken)
                    .map(|value| (value.name, "is the same in several"))
                    .collect()
            }
            Err((name, _)) => vec![(name, "cannot be computed for some")],
        };

        let next = self.next;
        for (name, problem) in problems {
            let text = format!("the unique value `{name}` {problem} stored `{}` aggregates", def.name);
            self.add_to_aggregate(text.clone(), history, 0, || {
                Finding::new(Section::Unique, Severity::Error, text)
                    .at(Place::of(next, "aggregate", &def.name, &["unique", name.as_str()]))
                    .with_remedy("change these aggregates first, or let the expression give null for them")
            });
        }
    }

    pub(super) fn finish(self) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut events = 0;
        for (aggregate, event, forms) in self.forms.types() {
            let count = forms.values().sum();
            events += count;
            findings.extend(self.check_type(aggregate, event).map(|finding| finding.counting(count)));

            let is_tried =
                |hash: &&str| self.tried.contains(&(aggregate.clone(), event.clone(), (*hash).to_owned()));
            if self.concerns(aggregate) && !forms.keys().all(is_tried) {
                let why =
                    if shapes::has_further(&forms) { "they have too many" } else { "no example was read" };
                findings.push(Finding::note(
                    Section::Unchecked,
                    format!("some forms of `{aggregate}.{event}`: {why}"),
                ));
            }
        }

        findings.extend(self.replaced_events());
        if self.skipped_histories > 0 {
            let message =
                format!("the histories of {} example(s): they are too large", self.skipped_histories);
            findings.push(Finding::note(Section::Unchecked, message));
        }

        let summary = format!(
            "{events} stored; checked {} shape(s) of them, and replayed {} aggregate(s)",
            self.tried.len(),
            self.histories
        );
        findings.push(Finding::note(Section::Events, summary));
        findings.extend(self.found.into_values().map(|Found { finding, first_seq, counts }| {
            finding
                .counting(counts.values().sum())
                .with_detail(&format!("; for example at sequence {first_seq}"))
        }));
        findings
    }

    /// The events that are not stored yet, but can be until the switch, and in whose place a command writes another one.
    fn replaced_events(&self) -> Vec<Finding> {
        let stored: BTreeSet<_> =
            self.forms.types().map(|(aggregate, event, _)| (aggregate, event)).collect_tree();

        let mut findings = Vec::new();
        for (name, before) in &self.active.aggregates {
            let Some(after) = self.next.aggregates.get(name) else { continue };
            for (command, program) in &before.commands {
                let Some(successor) = after.commands.get(command) else { continue };
                let [own, of_successor] = [program, successor].map(|program| program.event_types());

                let is_lost = |event: &&Name| {
                    own.contains(event.as_str())
                        && after.event(event).is_none()
                        && !stored.contains(&(name, *event))
                };
                let Some((lost, new)) =
                    before.events.keys().find(is_lost).zip(of_successor.difference(&own).next())
                else {
                    continue;
                };
                let message = format!(
                    "`{name}.{new}` replaces `{name}.{lost}`, which can be stored until the nodes switch"
                );
                let finding = Finding::new(Section::Events, Severity::Error, message);
                findings.push(
                    finding
                        .at(Place::of(self.next, "aggregate", name, &["events", new]))
                        .with_remedy(format!("give `{new}` `renamed_from: {lost}`, or keep the event")),
                );
            }
        }
        findings
    }

    /// Checks what all stored events of a type have in common.
    fn check_type(&self, aggregate: &Name, stored: &Name) -> Option<Finding> {
        let type_in = |app: &App| {
            let (name, _) = app.aggregates.get(aggregate)?.event(stored)?;
            Some((name.clone(), app.types.of(&Subject::Event(aggregate.clone(), name.clone()))))
        };
        let (_, before) = type_in(self.active)?;
        let error = |message, keys: &[&str]| {
            let place = [self.next, self.active]
                .into_iter()
                .find_map(|app| Place::of(app, "aggregate", aggregate, keys));
            Finding::new(Section::Events, Severity::Error, message).at(place)
        };

        let Some((name, after)) = type_in(self.next) else {
            let message = format!(
                "no manifest declares the stored `{aggregate}.{stored}` events, so their aggregates cannot be read"
            );
            let remedy = if self.next.aggregates.contains_key(aggregate) {
                format!("keep the event, or give the one that replaces it `renamed_from: {stored}`")
            } else {
                format!("keep `{aggregate}`: an aggregate type cannot be renamed")
            };
            return Some(error(message, &["events"]).with_remedy(remedy));
        };

        let has_typed_strings = |shape: &Shape| shape.contains(Shape::is_typed_string);
        let loses_types =
            after.is_dynamic() && has_typed_strings(&before.shape()) && !has_typed_strings(&after.shape());
        loses_types.then(|| {
            let message = format!(
                "the decimals and times of the stored `{aggregate}.{stored}` events become plain strings"
            );
            let remedy = format!("add `schemas: {{ events: {{ {name}: {} }} }}`", schema_of(&before.shape()));
            error(message, &["events", name.as_str()]).with_remedy(remedy)
        })
    }
}

/// Whether the history of one aggregate is all that its programs can need. Otherwise they may read a row that another has created.
fn has_only_own_rows(view: &ProjectionDef) -> bool {
    let is_by_aggregate =
        view.aggregates().len() == 1 && view.on.values().all(|source| source.has_aggregate_id());
    is_by_aggregate || !view.requires_rows()
}
