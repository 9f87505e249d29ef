//! Reports the shared fields whose meaning may change. Events, commands, replies, signals, states and rows cannot be pinned, so
//! one version can write them and another read them.
//!
//! This module is about the readers of the next version, and about views. `review` is about open instances.

use super::places::Place;
use super::{Finding, Section, Severity};
use crate::manifest::{
    App, Change, ChangedField, DividedField, Hazard, HazardScope, IgnoredEvent, MovedEvent, OmittedField,
    Subject,
};
use crate::wire::id::Name;

const NEW_FIELD: &str =
    "if its meaning changes, keep it, and put the new value into a new field; otherwise accept this";
const RECORD_PART: &str = "if the two changes are unrelated, deploy one after the other; otherwise let the first event of the work \
                           record which way applies, let both parts follow that, and accept this";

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
    of_next
        .chain(of_views)
        .chain(active.divided_fields(next).iter().map(|field| divided(next, field)))
        .chain(active.moved_events(next).iter().map(|event| moved(next, event)))
        .collect()
}

pub(super) fn ignored(IgnoredEvent { trigger, stale_field }: &IgnoredEvent) -> Hazard {
    let scope = if stale_field.is_some() { HazardScope::UntilMigrated } else { HazardScope::Doubt };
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

fn moved(next: &App, MovedEvent { aggregate, event, from, to }: &MovedEvent) -> Finding {
    let message = format!(
        "`{aggregate}.{event}` moves from the command `{from}` to `{to}`, so an aggregate that has had only one of them may get it \
         twice or not at all"
    );
    let finding = Finding::new(Section::Events, Severity::Error, message).with_remedy(RECORD_PART);
    finding.at(Place::of(next, "aggregate", aggregate, &["commands", to.as_str()]))
}

fn divided(
    next: &App,
    DividedField { subject, field, sender, rewritten_by: site }: &DividedField,
) -> Finding {
    let message = format!(
        "`{field}` of {subject} is computed differently in {site}, and {sender} sends it in only one version, so work that has \
         begun may get a part of an amount twice or not at all"
    );
    let finding = Finding::new(Section::Instances, Severity::Error, message).with_remedy(RECORD_PART);
    finding.at(Place::of(next, site.owner.kind, &site.owner.name, &site.keys))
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
