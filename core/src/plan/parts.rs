//! Compares the manifests of the active and the next application.

use super::places::Place;
use super::{Finding, Section, Severity};
use crate::CollectTree;
use crate::cel::Type;
use crate::manifest::{App, EffectDef, LostField, Subject, Trigger, WorkKind, how_to_keep_totals};
use crate::program::payload::limits::Limit;
use crate::saga::queries::open_work::{OpenEffects, OpenWork};
use crate::wire::id::Name;
use std::collections::{BTreeMap, BTreeSet};

const READ_BOTH: &str = "wait until they have ended, or read both fields: `command.payload.?new.orValue(command.payload.?old.orValue(null))`";
pub(super) const LET_KEEP_EFFECT: &str = "remove `auto_migrate` from the effect, so that open work keeps its own; accept this only if it understands the earlier payloads";
pub(super) const KEEP_ROLE: &str = "keep it in the `jobs` of a role until open work no longer needs it";

pub(super) fn check(active: &App, next: &App, work: &OpenWork, unclaimed: &BTreeSet<Name>) -> Vec<Finding> {
    let unique = unclaimed.iter().map(|kind| {
        let message = format!("`{kind}` gets a unique value: commands that take a new one wait until the stored ones are claimed");
        Finding::note(Section::Unique, message)
    });

    let mut findings = new_type_findings(active, next);
    findings.extend(lost_fields(active, next));
    findings.extend(views(active, next));
    findings.extend(serving_views(active, next));
    findings.extend(effects(active, next, work));
    findings.extend(unique);
    findings.extend(clients(active, next));
    findings.extend(erasures_in_views(active, next));
    findings.extend(rights(active, next));
    findings.extend(new_limits(active, next));
    findings.extend(next.new_untyped_reads(active).into_iter().map(|(name, field)| {
        let message = format!(
            "whether each `{name}` has `{field}`, which programs now read: its payload has no schema"
        );
        Finding::note(Section::Unchecked, message)
    }));
    findings.extend(rollback(active, next).filter(|_| !active.aggregates.is_empty()));
    findings
}

/// The names of the unique values that an existing aggregate type gets, or that its stored events may give in another way.
pub(super) fn new_unique_values<'a>(
    active: &'a App,
    next: &'a App,
    kind: &Name,
) -> impl Iterator<Item = &'a Name> + use<'a> {
    let both = active.aggregates.get(kind).zip(next.aggregates.get(kind));
    both.into_iter().flat_map(|(before, after)| {
        after.unique.keys().filter(|name| !after.keeps_unique_value(name, before))
    })
}

pub(super) fn with_new_unique_values(active: &App, next: &App) -> BTreeSet<Name> {
    let has_new = |kind: &&Name| new_unique_values(active, next, kind).next().is_some();
    next.aggregates.keys().filter(has_new).cloned().collect_tree()
}

/// The checker only warns, because a node must load what earlier releases accepted. A change must not add such a warning.
fn new_type_findings(active: &App, next: &App) -> Vec<Finding> {
    let mut findings = Vec::new();
    for new in &next.warnings {
        if active.warnings.iter().any(|old| old.file == new.file && old.message == new.message) {
            continue;
        }

        let severity = if new.finding.is_some() { Severity::Error } else { Severity::Warning };
        let place = Place::at(next, &new.file, new.span.start);
        let finding = Finding::new(Section::Manifests, severity, format!("{}: {}", new.file, new.message));
        findings.push(Finding {
            message: new.message.clone(),
            remedy: new.help.clone(),
            ..finding.at(Some(place))
        });
    }
    findings
}

/// The expressions that stay as they are, and ask for a field that the change removes. They would silently use their default.
fn lost_fields(active: &App, next: &App) -> Vec<Finding> {
    let file_of = |line: &str| Place::parse(line).map(|place| place.file);
    let found = active.types.optional_reads.iter().filter(|read| read.is_found);
    let found: BTreeSet<_> =
        found.map(|read| (file_of(&read.line), &read.expression, &read.path)).collect_tree();

    let mut findings = Vec::new();
    for read in next.types.optional_reads.iter().filter(|read| !read.is_found) {
        let file = file_of(&read.line);
        if found.contains(&(file.clone(), &read.expression, &read.path)) {
            let message = format!(
                "{} still reads `{}`, which is not there any more",
                file.unwrap_or_default(),
                read.path
            );
            let finding = Finding::new(Section::Manifests, Severity::Error, message);
            findings.push(
                finding
                    .at(Place::parse(&read.line))
                    .with_remedy("change the expression too, or keep the field"),
            );
        }
    }
    findings
}

fn views(active: &App, next: &App) -> Vec<Finding> {
    let describe = |(name, view): (&Name, &std::sync::Arc<crate::manifest::ProjectionDef>)| match active
        .projections
        .get(name)
    {
        None => Some(format!("`{name}` is built from the stored events")),
        Some(before) if before.hash == view.hash => None,
        Some(_) if view.is_promoted_manually => {
            Some(format!("`{name}` is built again, and waits for `view promote`"))
        }
        Some(_) => Some(format!("`{name}` is built again; its earlier version responds until then")),
    };
    next.projections
        .iter()
        .filter_map(describe)
        .map(|message| Finding::note(Section::Views, message))
        .collect()
}

/// What an erasure does to each new or changed view.
fn erasures_in_views(active: &App, next: &App) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, view) in &next.projections {
        let before = active.projections.get(name);
        let is_unchanged =
            before.is_some_and(|before| before.hash == view.hash && before.keeps_erased == view.keeps_erased);
        let Some(message) = view.effect_of_erasure().filter(|_| !is_unchanged) else { continue };

        // What it has kept of earlier erasures is gone for good then.
        let loses_events = before.is_some_and(|before| before.keeps_erased);
        let severity = if loses_events { Severity::Warning } else { Severity::Note };
        let message = if loses_events {
            format!("{message}; with this deployment, it loses the erased events that it has kept")
        } else {
            message
        };

        let finding = Finding::new(Section::Views, severity, message).with_remedy(how_to_keep_totals());
        findings.push(finding.at(Place::of(next, "projection", name, &[""; 0])));
    }
    findings
}

/// The earlier version of a view responds until its successor is built, and gets the new events meanwhile.
fn serving_views(active: &App, next: &App) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, view) in &active.projections {
        let Some(successor) = next.projections.get(name).filter(|successor| successor.hash != view.hash)
        else {
            continue;
        };

        for LostField { event, path, has_default } in next.fields_that_view_loses(view, active) {
            let (severity, harm) = match (has_default, successor.is_promoted_manually) {
                (true, _) => (Severity::Error, "would use its default for"),
                (false, true) => (Severity::Warning, "cannot apply events without"),
                (false, false) => (Severity::Note, "cannot apply events without"),
            };
            let message = format!(
                "until the new version of `{name}` serves, the earlier one {harm} `{path}` of `{event}`"
            );
            findings.push(
                Finding::new(Section::Views, severity, message)
                    .at(Place::of(next, "projection", name, &["on", &event]))
                    .with_remedy(
                        "let the commands write this field too, and remove it in a later deployment",
                    ),
            );
        }
    }
    findings
}

fn effects(active: &App, next: &App, work: &OpenWork) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (
        name,
        OpenEffects { all, pinned, unfit, with_default, reread, kept, forbidden, missing_secret, .. },
    ) in &work.effects
    {
        let Some(before) = active.effects.get(name) else { continue };
        let is_job = before.worker().is_some();
        let section = if is_job { Section::Jobs } else { Section::Effects };
        let error = |message: &str, app| {
            let finding = Finding::new(section, Severity::Error, format!("effect `{name}` {message}"));
            finding
                .at(Place::of(app, "effect", name, &[""; 0]))
                .counting(*all)
                .with_remedy("keep it until they have ended")
        };

        if *all > 0 && loses_its_roles(name, active, next) {
            let finding = error("has jobs, but no role may take them any more", next);
            findings.push(finding.with_remedy(KEEP_ROLE));
        }
        if let Some(why) = missing_secret {
            let finding = error("keeps an earlier definition for open work, which a runner cannot use", next)
                .with_detail(&format!(": {why}"));
            findings.push(finding.with_remedy(
                "keep that secret until the work has ended, or give the effect `auto_migrate: true`",
            ));
        }
        for target in forbidden {
            let finding =
                error(&format!("keeps calling `{target}` for open work, but `egress` lacks that"), next);
            findings.push(finding.with_remedy("keep the target in `egress` until that work has ended, or give the effect `auto_migrate: true`"));
        }
        findings.extend(match next.effects.get(name) {
            _ if *all == 0 => None,
            None => Some(error("is removed, but some are not settled", active)),
            Some(after) if *reread > 0 && begins_to_follow(before, after) => {
                let finding = error("has `auto_migrate`, and reads the payloads of calls that wait in another way", next);
                Some(finding.counting(*reread).with_remedy(LET_KEEP_EFFECT))
            }
            Some(after) if after.auto_migrate && all > pinned && active.changes_with_payload(name, next) => {
                let finding = error("has `auto_migrate`, and changes together with the payloads of calls that wait", next);
                Some(finding.counting(all - pinned).with_remedy(LET_KEEP_EFFECT))
            }
            Some(after) if after.hash == before.hash => None,
            Some(after) if is_job && after.worker().is_none() => {
                Some(error("loses its `worker`, but has jobs", next))
            }
            Some(_) if *unfit > 0 => {
                let finding = error("cannot build its request from the payloads of calls that wait", next);
                Some(finding.counting(*unfit).with_remedy(READ_BOTH))
            }
            Some(after) if *with_default > 0 && !before.fields_beyond(after).is_empty() => {
                let finding = error("reads other fields, so calls that wait would get a default", next);
                Some(finding.counting(*with_default).with_remedy(READ_BOTH))
            }
            Some(_) if is_job => {
                Some(Finding::note(section, format!("`{name}`: {pinned} open job(s) keep their `key`, their `head_start` and the schema of their result; those that are queued need no slot")))
            }
            Some(_) => {
                let message = format!(
                    "`{name}`: {pinned} call(s) may have been sent, and are repeated unchanged; {kept} keep the earlier definition; {} use the new one",
                    all - pinned - kept
                );
                Some(Finding::note(section, message))
            }
        });
    }
    findings
}

/// Whether the deployment gives all open work another definition of an effect.
pub(super) fn begins_to_follow(before: &EffectDef, after: &EffectDef) -> bool {
    after.auto_migrate && (!before.auto_migrate || before.hash != after.hash)
}

/// Whether a role may take the jobs of an effect in the active application, and none in the next one.
pub(super) fn loses_its_roles(effect: &Name, active: &App, next: &App) -> bool {
    let has_role = |app: &App| app.roles.values().any(|role| role.may_take(effect));
    next.effects.get(effect).is_some_and(|def| def.worker().is_some()) && has_role(active) && !has_role(next)
}

fn rights(active: &App, next: &App) -> Vec<Finding> {
    let mut messages = Vec::new();
    for (name, role) in next.roles.iter().filter(|_| !active.aggregates.is_empty()) {
        let before = active.roles.get(name).map(|role| role.rights()).unwrap_or_default();
        let after = role.rights();

        let lost = before.keys().filter(|right| !after.contains_key(*right));
        messages.extend(lost.map(|right| format!("role `{name}` loses {right}")));
        messages.extend(after.iter().filter_map(|(right, rule)| match before.get(right) {
            None => Some(format!("role `{name}` gains {right}")),
            Some(earlier) => (earlier != rule).then(|| format!("role `{name}` has another rule for {right}")),
        }));
    }
    messages.into_iter().map(|message| Finding::note(Section::Clients, message)).collect()
}

/// What clients can name, with the type of what they send or get.
fn interface(app: &App) -> BTreeMap<(&'static str, String), Type> {
    let mut all = BTreeMap::new();
    for (kind, aggregate) in &app.aggregates {
        for name in aggregate.commands.keys() {
            all.insert(
                ("command", format!("{kind}.{name}")),
                app.types.of(&Subject::Command(kind.clone(), name.clone())),
            );
        }
    }
    for (saga, def) in &app.sagas {
        for trigger in def.on_event.keys() {
            let Trigger::Signal { signal } = trigger else { continue };
            all.insert(
                ("signal", format!("{saga}.{signal}")),
                app.types.of(&Subject::Signal(saga.clone(), signal.clone())),
            );
        }
    }

    all.extend(
        app.projections
            .keys()
            .map(|view| (("view", view.to_string()), app.types.of(&Subject::Row(view.clone())))),
    );
    all.extend(
        app.jobs()
            .map(|job| (("job", job.name.to_string()), app.types.of(&Subject::Response(job.name.clone())))),
    );
    all.extend(app.webhooks.keys().map(|name| (("webhook", name.to_string()), Type::never())));
    all.extend(app.roles.keys().map(|name| (("role", name.to_string()), Type::never())));
    all
}

fn clients(active: &App, next: &App) -> Vec<Finding> {
    let after = interface(next);
    let mut messages = Vec::new();
    for (key, before) in interface(active) {
        let (kind, name) = &key;
        let Some(after) = after.get(&key) else {
            messages.push(format!("the {kind} `{name}` is removed"));
            continue;
        };

        let [before, after] = [&before, after].map(|of| of.as_object().cloned().unwrap_or_default());
        if *kind == "view" {
            let removed = before
                .fields
                .keys()
                .filter(|field| !after.fields.contains_key(*field) && !after.fields.is_empty());
            messages.extend(removed.map(|field| format!("the rows of `{name}` lose `{field}`")));
        } else {
            let required = after.required.difference(&before.required);
            messages.extend(required.map(|field| format!("the {kind} `{name}` now requires `{field}`")));
        }
    }

    for (name, before) in &active.projections {
        let Some(after) = next.projections.get(name) else { continue };
        let lost =
            before.references.iter().filter(|(field, view)| after.references.get(*field) != Some(view));
        messages.extend(lost.map(|(field, view)| {
            format!("queries of `{name}` can no longer include `{field}` from `{view}`")
        }));

        let lost = before
            .indexes
            .iter()
            .filter(|(_, index)| !index.words.is_empty() && after.indexes.values().all(|own| own != *index));
        messages.extend(lost.map(|(index, _)| format!("searches in `{name}` lose the word index `{index}`")));
    }
    messages.into_iter().map(|message| Finding::new(Section::Clients, Severity::Warning, message)).collect()
}

/// No type shows whether the values that clients and sagas send are within a new limit.
fn new_limits(active: &App, next: &App) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (aggregate, def) in &next.aggregates {
        let Some(earlier) = active.aggregates.get(aggregate) else { continue };
        for (command, schema) in
            def.schemas.commands.iter().filter(|(command, _)| earlier.commands.contains_key(*command))
        {
            let sends_it = |step: &WorkKind| step.command() == Some((aggregate, command));
            let sender = active.sagas.values().find(|saga| saga.steps().any(|(_, step)| sends_it(step)));
            for Limit { path, keyword, .. } in schema.new_limits(earlier.schemas.commands.get(command)) {
                let message =
                    format!("the command `{aggregate}.{command}` has a new `{keyword}` for `{path}`");
                findings.extend(sender.map(|saga| {
                    Finding::note(Section::Unchecked, format!("what saga `{}` sends: {message}", saga.name))
                }));
                findings.push(Finding::new(Section::Clients, Severity::Warning, message));
            }
        }
    }
    findings
}

/// Until when the active version can read all stored events. `None` if it always can.
fn rollback(active: &App, next: &App) -> Option<Finding> {
    let new_inputs = active.changed_inputs(next).new;
    let mut unreadable = Vec::new();
    for (kind, aggregate) in &next.aggregates {
        for event in aggregate.events.keys() {
            let fields_in = |app: &App, name: &Name| {
                let payload = app.types.of(&Subject::Event(kind.clone(), name.clone()));
                payload.as_object().map(|object| object.fields.clone()).unwrap_or_default()
            };
            let known = active.aggregates.get(kind).and_then(|before| before.event(event));
            let after = fields_in(next, event);
            let has_field = |(field, of): (&String, &Type)| {
                after.get(field).is_some_and(|own| own.kinds().eq(of.kinds()))
            };

            let has_new_input = new_inputs.iter().any(|input| (&input.0, &input.1) == (kind, event));
            if has_new_input || !known.is_some_and(|(name, _)| fields_in(active, name).iter().all(has_field))
            {
                unreadable.push(format!("`{kind}.{event}`"));
            }
        }
    }

    let message = format!("may be refused once a new {} is stored", unreadable.join(" or "));
    (!unreadable.is_empty()).then(|| Finding::note(Section::Rollback, message))
}
