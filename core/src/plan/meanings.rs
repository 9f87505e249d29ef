//! Finds the fields that keep their name and their type, but probably get another meaning, such as euros instead of cents.
//!
//! The sign is that one change alters both sides: an expression that writes the field, and one that reads it. Work that has begun
//! would combine one old side with one new side. A change of only one side, such as a new price, is no such sign.
//!
//! | writer | reader | what is from before the change |
//! |---|---|---|
//! | a saga | a command, an effect or a child | open instances, and their steps in flight |
//! | a command | a saga, or a view | open instances and stored events |
//! | a reply, a row, a state or the result of a child | a saga | open instances, and results that wait |
//! | the request of an effect | a webhook | the calls that a service has got |

use super::places::Place;
use super::texts::{Manifest, Texts, Writers, names_in, parts_of, selections, split_at_quotes, strings_in};
use super::{Finding, Section, Severity};
use crate::CollectTree;
use crate::manifest::{App, SagaDef, WorkKind};
use crate::program::contract::ReadSource;
use crate::wire::id::Name;
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) const REMEDY: &str = "keep this field as it is, and put the new value into a new field; accept this only if the field \
                                 means the same as before";

/// The fields that a saga sends, each with its receiver.
pub(super) fn in_steps<'d>(
    earlier: &'d SagaDef,
    successor: &SagaDef,
    apps: [&App; 2],
) -> Vec<(&'d WorkKind, String)> {
    let [before, after] = [earlier, successor].map(Manifest::of_definition);
    let receivers: BTreeSet<&WorkKind> = earlier.steps().map(|(_, kind)| kind).collect_tree();

    let mut found = Vec::new();
    for receiver in receivers {
        let mut fields = rewritten(&[sent(earlier, &before, receiver), sent(successor, &after, receiver)]);
        fields.retain(|field| is_replaced(apps.map(|app| readers_of(app, receiver, field)).each_ref()));
        found.extend(fields.into_iter().map(|field| (receiver, field)));
    }
    found
}

/// Pairs of commands for one aggregate. The first has other conditions now, and only the successor sends the second.
pub(super) fn new_preconditions<'d>(
    earlier: &'d SagaDef,
    successor: &'d SagaDef,
    apps: [&App; 2],
) -> Vec<(&'d Name, &'d Name)> {
    let [own, of_successor]: [BTreeSet<_>; 2] =
        [earlier, successor].map(|saga| saga.steps().filter_map(|(_, kind)| kind.command()).collect_tree());

    let mut found = Vec::new();
    for (aggregate, added) in of_successor.difference(&own) {
        for (_, command) in own.iter().filter(|(kind, _)| kind == aggregate) {
            let [before, after] =
                apps.map(|app| conditions_of(&Manifest::of(app, "aggregate", aggregate), command));
            found.extend((!after.is_subset(&before)).then_some((*command, *added)));
        }
    }
    found
}

/// What a command tests in the state.
fn conditions_of(aggregate: &Manifest, command: &Name) -> Texts {
    let cases = parts_of(&aggregate.value["commands"][command.as_str()]);
    let conditions = cases.filter_map(|case| case["when"].as_str());
    let on_state = conditions.filter(|text| names_in(text).any(|name| name == "state"));
    on_state.flat_map(|text| aggregate.with_definitions(text)).collect_tree()
}

/// The fields that a saga gets from its steps, each with the name of its step.
pub(super) fn in_results<'d>(
    earlier: &'d SagaDef,
    successor: &SagaDef,
    apps: [&App; 2],
) -> BTreeSet<(&'d Name, String)> {
    let manifests = [earlier, successor].map(Manifest::of_definition);

    let mut found = BTreeSet::new();
    for (step, kind) in earlier.steps() {
        for field in rewritten(&apps.map(|app| returned(app, kind))) {
            let readers = manifests.each_ref().map(|saga| readers_of_result(saga, step, kind, &field));
            found.extend(is_replaced(readers.each_ref()).then_some((step, field)));
        }
    }
    found
}

/// What a step gets back.
fn returned(app: &App, step: &WorkKind) -> Writers {
    let (kind, name, keys, outputs): (_, _, &[&str], &[&str]) = match step {
        WorkKind::Command { aggregate, command } => {
            ("aggregate", aggregate, &["commands", command.as_str()], &["reply"])
        }
        WorkKind::Read { source: ReadSource::Aggregate(name) } => {
            ("aggregate", name, &["events"], &["set", "state"])
        }
        WorkKind::Read { source: ReadSource::View(view) } | WorkKind::ForRows { view, .. } => {
            ("projection", view, &["on"], &["set", "view"])
        }
        WorkKind::Saga { saga } => ("saga", saga, &["on_event"], &["result", "set", "state"]),
        // A deployment does not change the service.
        WorkKind::Effect { .. } => return Writers::new(),
    };

    let manifest = Manifest::of(app, kind, name);
    let programs = keys.iter().fold(&manifest.value, |value, key| &value[key]);
    manifest.writers_in(parts_of(programs).flat_map(|part| outputs.iter().map(move |output| &part[output])))
}

fn readers_of_result(saga: &Manifest, step: &Name, kind: &WorkKind, field: &str) -> Texts {
    if !matches!(kind, WorkKind::ForRows { .. }) {
        let ends =
            ["accepted", "succeeded"].map(|outcome| &saga.value["on_event"][format!("{step}.{outcome}")]);
        return ends.iter().flat_map(|program| saga.readers_in(program, field)).collect_tree();
    }

    let mut readers = Vec::new();
    for item in parts_of(&saga.value).filter(|part| part["name"] == step.as_str()) {
        let query = &item["for_rows"];
        let is_in_filter = strings_in(query).flat_map(names_in).any(|name| name == field);
        readers.extend(is_in_filter.then(|| query.to_string()));

        let selects_field = |text: &&str| selections(text, "row").any(|own| own == field);
        readers.extend(strings_in(&item["command"]).filter(selects_field).map(str::to_owned));
    }
    readers.iter().flat_map(|text| saga.with_definitions(text)).collect_tree()
}

/// The fields of an event. `readers` are the earlier and the next manifest, which have its program in `section`.
pub(super) fn in_event(
    aggregate: &Name,
    event: &Name,
    (readers, section): (&[Manifest; 2], &str),
    apps: [&App; 2],
) -> Vec<String> {
    let key = format!("{aggregate}.{event}");
    let [before, after] = readers
        .each_ref()
        .map(|manifest| manifest.with_definitions(&manifest.value[section][&key].to_string()));
    if before == after {
        return Vec::new();
    }

    let mut fields = rewritten(&apps.map(|app| written(&Manifest::of(app, "aggregate", aggregate), event)));
    fields.retain(|field| {
        let texts =
            readers.each_ref().map(|manifest| manifest.readers_in(&manifest.value[section][&key], field));
        is_replaced(texts.each_ref())
    });
    fields
}

/// Whether an upcast now computes this field. It is trusted to give earlier events the new meaning.
pub(super) fn has_new_upcast((aggregate, event): (&Name, &Name), field: &str, apps: [&App; 2]) -> bool {
    let [before, after] = apps.map(|app| {
        let manifest = Manifest::of(app, "aggregate", aggregate);
        let cases = parts_of(&manifest.value["events"][event.as_str()]["upcast"]);
        manifest.writers_in(cases.map(|case| &case["payload"])).remove(field).unwrap_or_default()
    });

    let copy = format!("event.payload.{field}");
    after.difference(&before).any(|text| text.trim_start_matches('=') != copy)
}

/// A view is built again from the stored events of this type. They have the earlier meaning, unless an upcast converts them.
pub(super) fn in_views(aggregate: &Name, event: &Name, apps @ [active, next]: [&App; 2]) -> Vec<Finding> {
    let key = format!("{aggregate}.{event}");

    let mut findings = Vec::new();
    for (name, view) in &next.projections {
        let is_changed = active.projections.get(name).is_some_and(|earlier| earlier.hash != view.hash);
        if !is_changed || view.source(aggregate, event).is_none() {
            continue;
        }

        let readers = apps.map(|app| Manifest::of(app, "projection", name));
        let fields = in_event(aggregate, event, (&readers, "on"), apps);
        for field in fields.iter().filter(|field| !has_new_upcast((aggregate, event), field, apps)) {
            let message = format!(
                "`{field}` is now written and read in another way, but `{name}` is built from stored `{key}` events"
            );
            let place = Place::of(next, "projection", name, &["on", &key]);
            findings
                .push(Finding::new(Section::Views, Severity::Error, message).at(place).with_remedy(REMEDY));
        }
    }
    findings
}

/// `for_rows` would find no rows if its filter has a string that the view has replaced.
pub(super) fn in_filters(apps @ [_, next]: [&App; 2]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for saga in next.sagas.values() {
        for (step, kind) in saga.steps() {
            let WorkKind::ForRows { view, .. } = kind else { continue };
            let query = query_of(&Manifest::of_definition(saga), step);
            let writers = apps.map(|app| returned(app, kind));

            for field in
                rewritten(&writers).iter().filter(|field| query.iter().any(|text| text.contains(*field)))
            {
                let [before, after] = writers.each_ref().map(|writers| constants_in(&writers[field]));
                for string in (&before - &after).intersection(&constants_in(&query)) {
                    let message = format!(
                        "`{field}` of `{view}` is no longer `{string}`, which `for_rows` in `{}` looks for",
                        saga.name
                    );
                    let place = Place::of(next, "projection", view, &["on"]);
                    findings.push(
                        Finding::new(Section::Views, Severity::Error, message).at(place).with_remedy(REMEDY),
                    );
                }
            }
        }
    }
    findings
}

fn query_of(saga: &Manifest, step: &Name) -> Texts {
    let items = parts_of(&saga.value).filter(|part| part["name"] == step.as_str());
    items
        .flat_map(|item| strings_in(&item["for_rows"]))
        .flat_map(|text| saga.with_definitions(text))
        .collect_tree()
}

/// The plain values, and the strings in the expressions.
fn constants_in(texts: &Texts) -> BTreeSet<&str> {
    let plain = texts.iter().map(String::as_str).filter(|text| !text.starts_with('='));
    plain.chain(texts.iter().flat_map(|text| split_at_quotes(text).skip(1).step_by(2))).collect_tree()
}

/// Services send parts of a request back in their webhooks, perhaps days later.
pub(super) fn in_webhooks(apps @ [active, next]: [&App; 2]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for webhook in next.webhooks.keys() {
        let [before, after] = apps.map(|app| selected_in(&Manifest::of(app, "webhook", webhook).value));
        if !is_replaced([&before, &after]) {
            continue;
        }

        for effect in active.effects.keys().filter(|effect| next.effects.contains_key(*effect)) {
            let [sent_before, sent_after] =
                apps.map(|app| keys_in(&Manifest::of(app, "effect", effect).value));
            for field in (&before - &after).intersection(&(&sent_before - &sent_after)) {
                let message = format!(
                    "webhook `{webhook}` no longer reads `{field}`, which earlier calls of `{effect}` have sent"
                );
                findings.push(
                    Finding::new(Section::Effects, Severity::Error, message)
                        .at(Place::of(next, "webhook", webhook, &["cases"]))
                        .with_remedy("read both fields until the service has reported those calls: `has(body.new) ? body.new : body.old`"),
                );
            }
        }
    }
    findings
}

fn selected_in(manifest: &Value) -> Texts {
    strings_in(manifest).flat_map(|text| selections(text, "")).map(str::to_owned).collect_tree()
}

/// A key of a form can have several names, such as `metadata[order]`.
fn keys_in(manifest: &Value) -> Texts {
    let keys = parts_of(manifest).filter_map(Value::as_object).flat_map(|fields| fields.keys());
    keys.flat_map(|key| names_in(key)).map(str::to_owned).collect_tree()
}

/// The fields that get their values in another way.
pub(super) fn rewritten([before, after]: &[Writers; 2]) -> Vec<String> {
    let is_rewritten =
        |field: &&String| after.get(*field).is_some_and(|after| is_replaced([&before[*field], after]));
    before.keys().filter(is_rewritten).cloned().collect()
}

/// An expression that is only added or removed changes no meaning.
fn is_replaced([before, after]: [&Texts; 2]) -> bool {
    !before.is_subset(after) && !after.is_subset(before)
}

/// What the commands of an aggregate write into an event.
pub(super) fn written(aggregate: &Manifest, event: &Name) -> Writers {
    let events = parts_of(&aggregate.value["commands"]).filter(|part| part["type"] == event.as_str());
    aggregate.writers_in(events.map(|event| &event["payload"]))
}

/// What programs write into their state.
pub(super) fn state_of(manifest: &Manifest, programs: &Value) -> Writers {
    manifest.writers_in(parts_of(programs).flat_map(|part| [&part["set"], &part["state"]]))
}

/// What a saga sends to a receiver. A field that comes from the state also has the expressions that set it there.
pub(super) fn sent(saga: &SagaDef, manifest: &Manifest, receiver: &WorkKind) -> Writers {
    let is_step =
        |part: &&Value| saga.steps().any(|(name, kind)| kind == receiver && part["name"] == name.as_str());
    let steps = parts_of(&manifest.value).filter(is_step);
    let payloads =
        Vec::from_iter(steps.flat_map(|step| ["command", "effect", "saga"].map(|key| &step[key]["payload"])));
    let sends_state = payloads
        .iter()
        .filter_map(|payload| payload.as_str()?.strip_prefix('='))
        .any(|text| text.trim() == "state");

    let mut writers = manifest.writers_in(payloads.into_iter());
    for (field, of_field) in state_of(manifest, &manifest.value["on_event"]) {
        let reads_field = |texts: &&mut Texts| {
            texts.iter().flat_map(|text| selections(text, "state")).any(|own| own == field)
        };
        writers.values_mut().filter(reads_field).for_each(|texts| texts.extend(of_field.clone()));
        if sends_state {
            writers.entry(field).or_default().extend(of_field);
        }
    }
    writers
}

fn readers_of(app: &App, receiver: &WorkKind, field: &str) -> Texts {
    let (kind, name, keys): (_, _, &[&str]) = match receiver {
        WorkKind::Command { aggregate, command } | WorkKind::ForRows { aggregate, command, .. } => {
            ("aggregate", aggregate, &["commands", command.as_str()])
        }
        WorkKind::Effect { effect } => ("effect", effect, &[]),
        WorkKind::Saga { saga } => ("saga", saga, &["on_event", "parent.started"]),
        WorkKind::Read { .. } => return Texts::new(),
    };
    let manifest = Manifest::of(app, kind, name);
    manifest.readers_in(keys.iter().fold(&manifest.value, |value, key| &value[key]), field)
}
