//! Hints from the texts of manifests, for what the data flow cannot show: the conditions of commands, the strings in filters, and
//! what a service sends back in a webhook.

use super::places::Place;
use super::texts::{
    Manifest, Texts, Writers, files_in, names_in, parts_of, selections, split_at_quotes, strings_in, text_of,
};
use super::{Finding, Section, Severity};
use crate::CollectTree;
use crate::manifest::{App, Owner, SagaDef, WorkKind};
use crate::wire::id::Name;
use serde_json::Value;
use std::collections::BTreeSet;

const NEW_FIELD: &str = "keep this field as it is, and put the new value into a new field";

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

/// What a view writes into its rows.
fn row_of(app: &App, view: &Name) -> Writers {
    let manifest = Manifest::of(app, "projection", view);
    manifest.writers_in(parts_of(&manifest.value["on"]).flat_map(|part| [&part["set"], &part["view"]]))
}

/// `for_rows` would find no rows if its filter has a string that the view has replaced.
pub(super) fn in_filters(apps @ [_, next]: [&App; 2]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for saga in next.sagas.values() {
        for (step, kind) in saga.steps() {
            let WorkKind::ForRows { view, .. } = kind else { continue };
            let query = query_of(&Manifest::of_definition(saga), step);
            let writers = apps.map(|app| row_of(app, view));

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
                        Finding::new(Section::Views, Severity::Error, message)
                            .at(place)
                            .with_remedy(NEW_FIELD),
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

/// A shared definition that changes for a saga and for a manifest that can share work with it, and these two.
pub(super) fn definition_with_two_users(apps @ [active, next]: [&App; 2]) -> Option<(String, [Owner; 2])> {
    let [before, after] = apps.map(|app| files_in(app, "definitions.").next().unwrap_or_default());
    let mut changed =
        before.as_object()?.iter().filter(|(head, body)| after.get(head).is_some_and(|own| own != *body));
    let owners = active.rewritten_manifests(next);

    changed.find_map(|(head, body)| {
        let body: String = text_of(body).split_whitespace().collect();
        let uses_it = |owner: &&Owner| {
            let manifest = Manifest::of(active, owner.kind, &owner.name);
            strings_in(&manifest.value).any(|text| manifest.with_definitions(text).contains(&body))
        };
        Some((head.clone(), active.connected_pair(owners.iter().rev().filter(uses_it))?))
    })
}

/// Services send parts of a request back in their webhooks, perhaps days later.
pub(super) fn in_webhooks(apps @ [active, next]: [&App; 2]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for webhook in next.webhooks.keys() {
        let [before, after]: [Texts; 2] = apps.map(|app| {
            strings_in(&Manifest::of(app, "webhook", webhook).value).map(Into::into).collect_tree()
        });
        let with_fallback = after.difference(&before).filter(|text| text.contains('?'));
        let reread = &selected_in(before.difference(&after)) - &selected_in(with_fallback);
        if reread.is_empty() || !is_replaced([&before, &after]) {
            continue;
        }

        for effect in active.effects.keys().filter(|effect| next.effects.contains_key(*effect)) {
            let [before, after] = apps.map(|app| sent_by(&Manifest::of(app, "effect", effect).value));
            for (field, _) in before.difference(&after).filter(|(field, _)| reread.contains(field)) {
                let message = format!(
                    "webhook `{webhook}` no longer reads `{field}` as earlier calls of `{effect}` have sent it"
                );
                findings.push(
                    Finding::new(Section::Effects, Severity::Error, message)
                        .at(Place::of(next, "webhook", webhook, &["cases"]))
                        .with_remedy("send a new field, and read both until the service has reported those calls: `has(body.new) ? body.new : body.old`"),
                );
            }
        }
    }
    findings
}

fn selected_in<'t>(texts: impl Iterator<Item = &'t String>) -> Texts {
    texts.flat_map(|text| selections(text, "")).map(str::to_owned).collect_tree()
}

/// The fields of a request, each with its text. A key of a form can have several names, such as `metadata[order]`.
fn sent_by(effect: &Value) -> BTreeSet<(String, Option<String>)> {
    let fields = parts_of(effect).filter_map(Value::as_object).flatten();
    let named = fields.flat_map(|(key, value)| names_in(key).map(move |name| (name, value.as_str())));
    named.map(|(name, text)| (name.to_owned(), text.map(str::to_owned))).collect_tree()
}

/// The fields that get their values in another way.
fn rewritten([before, after]: &[Writers; 2]) -> Vec<String> {
    let is_rewritten =
        |field: &&String| after.get(*field).is_some_and(|after| is_replaced([&before[*field], after]));
    before.keys().filter(is_rewritten).cloned().collect()
}

/// An expression that is only added or removed changes no meaning.
fn is_replaced([before, after]: [&Texts; 2]) -> bool {
    !before.is_subset(after) && !after.is_subset(before)
}
