//! Finds the fields of a payload that an effect replaces by optional ones. A call that waits would get the default of the new field.
//!
//! A plan stops that. But a folder changes without a plan, and a call can be requested after one. So the runner also parks such calls.

use super::meanings::sent;
use super::places::Place;
use super::texts::{Manifest, Writers};
use super::{Finding, Section, Severity};
use crate::CollectTree;
use crate::manifest::{App, RenamedField, WorkKind};
use crate::saga::queries::open_work::OpenWork;
use crate::wire::id::Name;
use std::collections::BTreeSet;

const READ_BOTH: &str = "read both fields until those calls have ended: `command.payload.?new.orValue(command.payload.?old.orValue(0))`";

pub(super) fn check([active, next]: [&App; 2], work: &OpenWork) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, after) in &next.effects {
        let Some(before) = active.effects.get(name) else { continue };
        let has_new_default = after.fields_beyond(before).iter().any(|(_, is_optional)| *is_optional);
        if !has_new_default && work.effects.get(name).is_none_or(|open| open.with_default == 0) {
            continue;
        }

        for (field, _) in before.fields_beyond(after) {
            let finding = Finding::new(Section::Effects, Severity::Error, title(name, &field));
            findings.push(finding.at(Place::of(next, "effect", name, &[""; 0])).with_remedy(READ_BOTH));
        }
    }
    findings
}

fn title(effect: &Name, field: &str) -> String {
    format!("effect `{effect}` no longer reads `{field}`, so a call that waits would get a default instead")
}

/// The fields that this change renames, except for those with an accepted finding.
pub(super) fn renamed([active, next]: [&App; 2], accepted: &[Finding]) -> Vec<RenamedField> {
    let mut found = Vec::new();
    for (effect, after) in &next.effects {
        let Some(before) = active.effects.get(effect) else { continue };
        let added = after.fields_beyond(before);

        for (old, _) in before.fields_beyond(after) {
            for (path, _) in after.fields().filter(|(_, is_optional)| *is_optional) {
                let field = RenamedField { effect: effect.clone(), old: old.clone(), new: path.join(".") };
                if added.iter().any(|(new, _)| *new == field.new) || reads_both(active, &field) {
                    found.push(field);
                }
            }
        }
    }

    found.retain(|field| accepted.iter().all(|finding| finding.title != title(&field.effect, &field.old)));
    found
}

/// Whether one expression has both names, as after the first of the two steps of a rename.
fn reads_both(app: &App, RenamedField { effect, old, new }: &RenamedField) -> bool {
    let manifest = Manifest::of(app, "effect", effect);
    let [of_old, of_new] = [old, new].map(|path| manifest.readers_in(&manifest.value, first_name(path)));
    !of_old.is_disjoint(&of_new)
}

/// Those that still count in an application: it reads only the new name, and nothing sends the old one instead.
pub(super) fn in_force(fields: impl IntoIterator<Item = RenamedField>, app: &App) -> BTreeSet<RenamedField> {
    let counts = |RenamedField { effect, old, new }: &RenamedField| {
        let Some(definition) = app.effects.get(effect) else { return false };
        let reads = |name: &str| definition.fields().any(|(path, _)| path.join(".") == name);

        let has_only_old = |payload: Writers| payload.contains_key(old) && !payload.contains_key(new);
        reads(new) && !reads(old) && !payloads(app, effect).any(has_only_old)
    };
    fields.into_iter().filter(counts).collect_tree()
}

/// What each saga and each schedule sends to an effect.
fn payloads(app: &App, effect: &Name) -> impl Iterator<Item = Writers> {
    let receiver = WorkKind::Effect { effect: effect.clone() };
    let of_sagas = app.sagas.values().map(move |saga| sent(saga, &Manifest::of_definition(saga), &receiver));

    let schedules = app.schedules.keys().map(|name| Manifest::of(app, "schedule", name));
    let of_schedules = schedules
        .filter(|schedule| schedule.value["effect"]["name"] == effect.as_str())
        .map(|schedule| schedule.writers_in(std::iter::once(&schedule.value["effect"]["payload"])));
    of_sagas.chain(of_schedules)
}

fn first_name(path: &str) -> &str {
    path.split('.').next().unwrap_or(path)
}
