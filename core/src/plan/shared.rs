//! Reports the shared fields whose meaning may change. Events, commands, replies, signals, states and rows cannot be pinned, so
//! one version can write them and another read them.
//!
//! This module is about the readers of the next version, and about views. `review` is about open instances.

use super::places::Place;
use super::{Finding, Section, Severity, hints};
use crate::manifest::{
    App, Change, ChangedField, Hazard, HazardScope, IgnoredEvent, OmittedField, Site, Subject,
};
use crate::wire::id::Name;

const NEW_FIELD: &str =
    "if its meaning changes, keep it, and put the new value into a new field; otherwise accept this";
const RECORD_PART: &str = "if the two changes are unrelated, deploy one after the other; otherwise add a field such as `rule: 2` \
                           to the event that starts the work, test it in both places, and accept this";

/// Such as "`cents` of the event `order.placed` is computed differently".
pub(super) fn describe(ChangedField { subject, field, change, .. }: &ChangedField) -> String {
    let what = field.as_ref().map_or_else(|| subject.to_string(), |field| format!("`{field}` of {subject}"));
    match change {
        Change::Rewritten => format!("{what} is computed differently"),
        Change::Renamed { to } => format!("{what} is replaced by `{to}`"),
        Change::Removed => format!("{what} is removed"),
    }
}

pub(super) fn check(active: &App, next: &App, changed: &[ChangedField]) -> Vec<Finding> {
    let of_next = changed.iter().filter_map(|field| misread_by_next(next, field));
    let of_views = changed.iter().flat_map(|field| misread_by_views(active, next, field));
    of_next.chain(of_views).chain(moved_parts(active, next)).collect()
}

pub(super) fn ignored(IgnoredEvent { trigger, stale_field, is_end }: &IgnoredEvent) -> Hazard {
    let scope =
        if stale_field.is_some() || *is_end { HazardScope::UntilMigrated } else { HazardScope::Possible };
    let detail = stale_field.as_ref().map(|field| format!(", and keeps the earlier `state.{field}`"));
    let message = format!("it ignores the new event `{trigger}`{}", detail.unwrap_or_default());
    Hazard::new(scope, message)
        .with_remedy("give the saga `auto_migrate: true`, if the event can come for these instances")
}

pub(super) fn omitted(OmittedField { step, command, field }: &OmittedField) -> Hazard {
    let message =
        format!("its step `{step}` sends no `{field}`, which {command} now uses instead of another value");
    Hazard::new(HazardScope::Lasting, message)
        .with_remedy("let the command use the earlier value if the field is missing")
}

pub(super) fn outdated((step, event): &(Name, Subject)) -> Hazard {
    let message = format!("it computes `{step}` as before, although that step and {event} both change");
    Hazard::new(HazardScope::UntilMigrated, message).with_remedy(RECORD_PART)
}

/// The changes after which work that has begun gets a part from each version.
fn moved_parts(active: &App, next: &App) -> Vec<Finding> {
    let finding = |section, what: String, place| {
        let message =
            format!("{what}, so work that has begun may get a part of an amount twice or not at all");
        let finding = Finding::new(section, Severity::Error, message);
        finding
            .of_edits(&[&*active.fingerprint, &next.fingerprint].concat())
            .with_remedy(RECORD_PART)
            .at(place)
    };
    let place = |Site { owner, keys }: &Site| Place::of(next, owner.kind, &owner.name, keys);

    let mut findings = Vec::new();
    for field in active.divided_fields(next) {
        findings.push(finding(Section::Instances, field.to_string(), place(&field.rewritten_by)));
    }
    for balance in active.changed_balances(next) {
        findings.push(finding(Section::Events, balance.to_string(), place(&balance.commands[0])));
    }
    if let Some((name, [saga, other])) = hints::definition_with_two_users([active, next]) {
        let what = format!("the definition `{name}` changes for both {saga} and {other}");
        findings.push(finding(Section::Instances, what, place(&Site { owner: saga, keys: Vec::new() })));
    }
    for event in active.moved_events(next) {
        let command = Place::of(next, "aggregate", &event.aggregate, &["commands", event.to.as_str()]);
        findings.push(finding(Section::Events, event.to_string(), command));
    }
    findings
}

fn misread_by_next(next: &App, changed: &ChangedField) -> Option<Finding> {
    let reader = changed.misread_by.as_ref()?;
    let is_event = matches!(changed.subject, Subject::Event(..));
    let remedy = match (&changed.change, &changed.field) {
        (Change::Renamed { to }, Some(from)) if is_event => {
            format!("give the event an `upcast` that computes `{to}` from `{from}`")
        }
        (Change::Renamed { .. }, Some(from)) => {
            format!("write both fields, and remove `{from}` when no open work needs it")
        }
        (Change::Renamed { .. } | Change::Rewritten | Change::Removed, _) => NEW_FIELD.to_owned(),
    };

    let section = if is_event { Section::Events } else { Section::Instances };
    let writer = changed.rewritten_by.as_ref().map(|writer| format!(" in {writer}")).unwrap_or_default();
    let message = format!("{}{writer}, and {reader} changes too", describe(changed));
    let finding = Finding::new(section, Severity::Error, message).of_edits(&changed.edits);
    let finding = Finding { needs_open_work: changed.is_read_indirectly, ..finding };
    Some(finding.at(Place::of(next, reader.owner.kind, &reader.owner.name, &reader.keys)).with_remedy(remedy))
}

/// The earlier version of a view gets new events until its successor serves. No upcast converts backwards.
fn misread_by_views(active: &App, next: &App, changed: &ChangedField) -> Vec<Finding> {
    if changed.change != Change::Rewritten || changed.misread_by.is_some() {
        return Vec::new();
    }

    let is_rebuilt = |view: &&Name| {
        next.projections.get(*view).is_some_and(|own| own.hash != active.projections[*view].hash)
    };
    let finding = |view: &Name| {
        let message = format!(
            "{}, and the earlier version of `{view}` reads it until the new one serves",
            describe(changed)
        );
        let finding = Finding::new(Section::Views, Severity::Error, message).of_edits(&changed.edits);
        finding.at(Place::of(next, "projection", view, &["on"])).with_remedy(NEW_FIELD)
    };
    active
        .projections
        .keys()
        .filter(is_rebuilt)
        .filter(|view| active.view_reads(view, changed))
        .map(finding)
        .collect()
}
