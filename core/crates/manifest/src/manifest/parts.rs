//! The definitions of an application by kind, and the checks of references between them.
//!
//! An error in a file is reported only for that file, and not for every reference to the definitions in it. So the names
//! that an invalid file would define count as known.

use super::aggregate::AggregateDef;
use super::effect::EffectDef;
use super::egress::Egress;
use super::flow::Flow;
use super::http_options::HttpOptions;
use super::pin::PinnedEffect;
use super::projection::ProjectionDef;
use super::renamed::EventNames;
use super::request::why_forbidden;
use super::saga::SagaDef;
use super::saga::StepSources;
use super::schedule::{ROWS_MAX, ScheduleDef, ScheduleTarget};
use super::trigger::{Trigger, WorkKind, WorkOutcome};
use super::types::earlier::Today;
use super::types::{self, Subject, Types};
use super::variables::Overrides;
use super::webhook::{MessageKind, WebhookCase, WebhookDef};
use super::{CLAIMS, children, for_rows, mistakes, personal, retention, unhandled};
use crate::program::contract::ReadSource;
use crate::program::reader::Reader;
use crate::source::SourceFile;
use crate::source::diagnostic::Diagnostic;
use crate::source::suggest::proposal;
use crate::source::yaml::{Node, Span, Yaml, first_of};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::Name;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// All definitions of one kind, each with its file.
pub(super) struct Kind<D> {
    /// The name of the field that contains the definition's name.
    word: &'static str,
    read: fn(&Node, &mut Reader<'_>) -> Option<D>,
    name: fn(&D) -> &Name,
    /// By name: the path of the file, its YAML, and the definition.
    defs: BTreeMap<Name, (String, Node, D)>,
    /// The names that invalid files would define.
    invalid: BTreeSet<String>,
}

impl<D> Kind<D> {
    const fn new(
        word: &'static str,
        read: fn(&Node, &mut Reader<'_>) -> Option<D>,
        name: fn(&D) -> &Name,
    ) -> Self {
        Self { word, read, name, defs: BTreeMap::new(), invalid: BTreeSet::new() }
    }

    /// Adds the definition in a file, or only its name if the definition is invalid.
    fn add(&mut self, file: &SourceFile, node: Node, reader: &mut Reader<'_>) {
        match (self.read)(&node, reader) {
            Some(def) => self.insert(&file.path, node, def, reader),
            None => self.add_invalid(file),
        }
    }

    fn insert(&mut self, path: &str, node: Node, def: D, reader: &mut Reader<'_>) {
        let name = (self.name)(&def).clone();
        if let Some((other, _, _)) = self.defs.get(&name) {
            reader.error(first_of(&node), format!("`{name}` is already defined in {other}"), None);
            return;
        }
        self.defs.insert(name, (path.to_owned(), node, def));
    }

    /// Handles an invalid file: guesses the name of its definition from the file name and from the line with the name field.
    fn add_invalid(&mut self, file: &SourceFile) {
        let stem = file.path.rsplit('/').next().and_then(|name| name.split('.').next());
        let named =
            file.text.lines().find_map(|line| line.strip_prefix(self.word)?.trim_start().strip_prefix(':'));
        let named = named.and_then(|rest| rest.split_whitespace().next());
        let names = stem.into_iter().chain(named.map(|name| name.trim_matches(['"', '\''])));
        self.invalid.extend(names.map(str::to_owned));
    }

    pub(super) fn defs(&self) -> impl Iterator<Item = &D> {
        self.defs.values().map(|(_, _, def)| def)
    }

    /// Each definition with the path of its file and its YAML.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&str, &Node, &D)> {
        self.defs.values().map(|(file, node, def)| (file.as_str(), node, def))
    }

    pub(super) fn entries_mut(&mut self) -> impl Iterator<Item = (&str, &Node, &mut D)> {
        self.defs.values_mut().map(|(file, node, def)| (file.as_str(), &*node, def))
    }

    pub(super) fn get(&self, name: &Name) -> Option<&D> {
        self.defs.get(name).map(|(_, _, def)| def)
    }

    /// Adds an error for an unknown name, except if an invalid file would define it.
    fn report_unknown(&self, name: &Name, span: Span, reader: &mut Reader<'_>) {
        if !self.invalid.contains(name.as_str()) {
            let message = format!("unknown {} `{name}`", self.word);
            report_unknown(message, name, self.defs.keys(), span, reader);
        }
    }

    pub(super) fn into_defs(self) -> BTreeMap<Name, Arc<D>> {
        self.defs.into_iter().map(|(name, (_, _, def))| (name, Arc::new(def))).collect_tree()
    }
}

/// The definitions of an application.
pub(super) struct Parts {
    pub(super) aggregates: Kind<AggregateDef>,
    pub(super) projections: Kind<ProjectionDef>,
    pub(super) sagas: Kind<SagaDef>,
    pub(super) effects: Kind<EffectDef>,
    pub(super) schedules: Kind<ScheduleDef>,
    pub(super) webhooks: Kind<WebhookDef>,
}

impl Default for Parts {
    fn default() -> Self {
        Self {
            aggregates: Kind::new("aggregate", AggregateDef::read, |def| &def.name),
            projections: Kind::new("projection", ProjectionDef::read, |def| &def.name),
            sagas: Kind::new("saga", SagaDef::read, |def| &def.name),
            effects: Kind::new("effect", EffectDef::read, |def| &def.name),
            schedules: Kind::new("schedule", ScheduleDef::read, |def| &def.name),
            webhooks: Kind::new("webhook", WebhookDef::read, |def| &def.name),
        }
    }
}

impl Parts {
    /// Reads a file. Its folder determines the kind of the definition.
    pub(super) fn read(&mut self, file: &SourceFile, node: Node, reader: &mut Reader<'_>) {
        match folder(file) {
            "aggregates" => self.aggregates.add(file, node, reader),
            "projections" => self.projections.add(file, node, reader),
            "sagas" => self.sagas.add(file, node, reader),
            "effects" => self.effects.add(file, node, reader),
            "schedules" => {
                if let Some((manifest, saga)) = for_rows::schedule::saga(&node, reader) {
                    self.sagas.insert(&file.path, manifest, saga, reader);
                }
                self.schedules.add(file, node, reader);
            }
            "webhooks" => self.webhooks.add(file, node, reader),
            folder => {
                let help = "manifests must be in aggregates/, projections/, sagas/, schedules/, effects/ or webhooks/"
                    .to_owned();
                reader.error(Span::default(), format!("unexpected file or folder `{folder}`"), Some(help));
            }
        }
    }

    /// Adds a saga for each aggregate that has a retention. Returns their names.
    pub(super) fn add_retentions(&mut self, errors: &mut Vec<Diagnostic>) -> BTreeSet<Name> {
        let mut names = BTreeSet::new();
        for (file, node, def) in self.aggregates.entries() {
            let reader = &mut Reader::new(file, errors);
            let saga = node.field(retention::FIELD).and_then(|section| retention::saga(section, def, reader));
            if let Some((manifest, saga)) = saga {
                names.insert(saga.name.clone());
                self.sagas.insert(file, manifest, saga, reader);
            }
        }
        names
    }

    /// Gives the definitions what they need of each other: the types of their inputs, and the former names of events. Their
    /// hashes are complete after this. The references between them must be valid.
    pub(super) fn link(
        &mut self,
        overrides: &Overrides,
        schema_files: &Arc<BTreeMap<String, Value>>,
        requires_types: bool,
        warnings: &mut Vec<Diagnostic>,
    ) -> (Types, Today) {
        let types = types::infer(self, &overrides.zones, requires_types, warnings);
        mistakes::check(self, &types, warnings);
        personal::check(self, &types, warnings);

        let hides_values =
            self.aggregates.defs().any(|def| !def.personal.is_empty()) && !overrides.shows_values;
        for (_, _, def) in self.aggregates.entries_mut() {
            def.add_types_to_hash();
            def.hides_values = hides_values;
        }
        for (_, node, def) in self.effects.entries_mut() {
            def.hides_values = hides_values;
            def.set_stored(node, schema_files);
        }

        let names = EventNames::of(self.aggregates.defs().map(|def| (&def.name, def)));
        for (file, node, def) in self.projections.entries_mut() {
            let row = types.of(&Subject::Row(def.name.clone()));
            def.set_types(node, &row, &mut Reader::new(file, warnings).with_schema_files(schema_files));
            def.set_event_names(&names);
        }

        let responses = self
            .effects
            .defs()
            .filter_map(|def| Some((def.name.clone(), def.response.clone()?)))
            .collect_tree();
        let step_sources = Arc::new(self.step_sources());
        let today = Today {
            types: Arc::new(types.clone()),
            zones: overrides.zones.clone(),
            flow: Arc::new(Flow::of(self)),
            stored_effects: Arc::new(
                self.effects.defs().map(|def| (def.hash.clone(), def.stored.clone())).collect_tree(),
            ),
            effects: Arc::new(
                self.effects
                    .defs()
                    .map(|def| (def.name.clone(), (PinnedEffect::of(def), def.auto_migrate)))
                    .collect_tree(),
            ),
            deployment: Arc::default(),
        };
        for (_, _, def) in self.sagas.entries_mut() {
            def.today = today.clone();
            def.set_types(&responses, schema_files);
            def.names = names.clone();
            def.step_sources = Arc::clone(&step_sources);
        }

        self.projections.entries_mut().for_each(|(_, _, def)| def.set_flow(&today.flow));
        self.set_pins(&today.flow);
        (types, today)
    }

    fn set_pins(&mut self, flow: &Arc<Flow>) {
        self.schedules.entries_mut().for_each(|(_, _, def)| def.set_pin(flow));
        self.sagas.entries_mut().for_each(|(_, _, def)| def.set_pin());

        let children: BTreeMap<_, _> =
            self.sagas.defs().map(|def| (def.name.clone(), def.as_child())).collect_tree();
        self.sagas
            .entries_mut()
            .for_each(|(_, _, def)| def.pin_children(|child| children.get(child).cloned()));
    }

    fn step_sources(&self) -> StepSources {
        let carries_data = |def: &&AggregateDef| {
            !def.personal.is_empty() || def.commands.values().any(|program| program.has_section("reply"))
        };
        StepSources {
            views: self.projections.defs().map(|def| (def.name.clone(), def.aggregates())).collect_tree(),
            commands: self.aggregates.defs().filter(carries_data).map(|def| def.name.clone()).collect_tree(),
        }
    }

    /// The names that its sagas, schedules and webhooks have as callers.
    pub(super) fn callers(&self) -> BTreeSet<String> {
        let sagas = self.sagas.defs().map(|def| format!("saga:{}", def.name));
        let schedules = self.schedules.entries().filter(|(_, node, _)| node.field(for_rows::FIELD).is_none());
        let schedules = schedules.map(|(_, _, def)| format!("schedule:{}", def.name));
        let webhooks = self.webhooks.defs().map(|def| format!("webhook:{}", def.name));
        sagas.chain(schedules).chain(webhooks).collect_tree()
    }

    /// Notes a file that could not be parsed.
    pub(super) fn add_invalid(&mut self, file: &SourceFile) {
        match folder(file) {
            "aggregates" => self.aggregates.add_invalid(file),
            "projections" => self.projections.add_invalid(file),
            "sagas" => self.sagas.add_invalid(file),
            "effects" => self.effects.add_invalid(file),
            "schedules" => self.schedules.add_invalid(file),
            "webhooks" => self.webhooks.add_invalid(file),
            _ => {}
        }
    }

    /// Checks the references between definitions.
    /// `egress` is `None` if `app.yaml` has errors. Then the targets of effects are not checked.
    pub(super) fn resolve(&self, egress: Option<&Egress>, errors: &mut Vec<Diagnostic>) {
        for (file, node, _) in self.aggregates.entries().filter(|(_, _, def)| def.name.as_str() == CLAIMS) {
            let help = "choose another name: the platform stores unique values under this one".to_owned();
            Reader::new(file, errors).error(first_of(node), format!("`{CLAIMS}` is reserved"), Some(help));
        }
        for (file, node, def) in self.projections.defs.values() {
            let mut reader = Reader::new(file, errors);
            for (aggregate, event) in def.on.keys() {
                self.check_event(aggregate, event, key_span(node, "on", aggregate, event), &mut reader);
            }
            for view in def.references.values().filter(|view| self.projections.get(view).is_none()) {
                self.projections.report_unknown(view, field_span(node, "references"), &mut reader);
            }
        }
        for (file, node, def) in self.sagas.defs.values() {
            self.resolve_saga(node, def, &mut Reader::new(file, errors));
        }

        for (file, _, def) in self.webhooks.entries() {
            for case in &def.cases {
                self.check_case(case, &mut Reader::new(file, errors));
            }
        }

        self.resolve_schedules(errors);
        if let Some(egress) = egress {
            self.resolve_calls(egress, errors);
        }
    }

    /// Checks the events, schedules and work items that a saga names.
    fn resolve_saga(&self, node: &Node, def: &SagaDef, reader: &mut Reader<'_>) {
        for (aggregate, event) in def.correlate.keys() {
            self.check_event(aggregate, event, key_span(node, "correlate", aggregate, event), reader);
        }

        for trigger in def.on_event.keys() {
            match trigger {
                Trigger::Event { aggregate, event } => {
                    let span = key_span(node, "on_event", aggregate, event);
                    self.check_event(aggregate, event, span, reader);
                }
                Trigger::Schedule { schedule } => {
                    let word = Name::parse("schedule").expect("a name");
                    let span = key_span(node, "on_event", &word, schedule);
                    self.check_schedule_of_saga(&def.name, schedule, span, reader);
                }
                Trigger::Parent { .. } if !def.starts_on_parent => {
                    let message = format!("`{trigger}` is missing from `starts_on`");
                    reader.error(field_span(node, "starts_on"), message, None);
                }
                Trigger::Work { .. }
                | Trigger::Timer { .. }
                | Trigger::Signal { .. }
                | Trigger::Parent { .. } => {}
            }
        }

        for (work, (kind, span)) in &def.works {
            self.check_work(&def.name, work, kind, *span, reader);
        }

        let place = |work: &Name, outcome: WorkOutcome| {
            let outcome = Name::parse(outcome.as_str()).expect("a name");
            key_span(node, "on_event", work, &outcome)
        };
        unhandled::check(def, place, |work| self.may_refuse(def, work), reader);
    }

    /// If the target of an effect is known before it runs, `egress` must allow it. Otherwise every call would be refused,
    /// and sagas would take that for a failure.
    fn resolve_calls(&self, egress: &Egress, errors: &mut Vec<Diagnostic>) {
        for (file, node, def) in self.effects.defs.values() {
            let token_url = def.http_options().and_then(HttpOptions::token_url);
            if let Some(why) = token_url.and_then(|url| why_forbidden(url, egress)) {
                let token_url = ["http", "auth", "oauth2", "token_url"]
                    .iter()
                    .try_fold(node, |node, name| node.field(name));
                let span = token_url.map_or(node.span, |node| node.span);
                let help = format!("`egress` allows {egress}");
                Reader::new(file, errors).error(
                    span,
                    format!("`token_url` cannot be called: {why}"),
                    Some(help),
                );
            }

            mistakes::check_shared_secrets(def, egress, target_span(node), &mut Reader::new(file, errors));
            if let Some(target) = def.forbidden_target(egress) {
                let message =
                    format!("`{target}` is not in `egress` of app.yaml, so every call would be refused");
                let help = format!("`egress` allows {egress}");
                Reader::new(file, errors).error(target_span(node), message, Some(help));
            }
        }
    }

    /// Checks the target of each schedule, and the limit for the tenants of all schedules together.
    fn resolve_schedules(&self, errors: &mut Vec<Diagnostic>) {
        let mut rows = 0;
        for (file, node, def) in self.schedules.defs.values() {
            let mut reader = Reader::new(file, errors);
            rows += def.tenants.len();
            if rows > ROWS_MAX {
                let message = format!("all schedules together have more than {ROWS_MAX} tenants");
                reader.error(field_span(node, "tenants"), message, None);
            }
            match &def.target {
                ScheduleTarget::Saga { saga, .. } => {
                    self.check_saga_of_schedule(&def.name, saga, node, &mut reader)
                }
                ScheduleTarget::Command { aggregate, command, .. } => {
                    self.check_command(aggregate, command, field_span(node, "command"), &mut reader);
                }
                ScheduleTarget::Effect { effect, .. } => {
                    self.check_effect(effect, field_span(node, "effect"), &mut reader);
                }
            }
        }
    }

    /// Checks the command or the signal that a case of a webhook sends.
    fn check_case(&self, case: &WebhookCase, reader: &mut Reader<'_>) {
        let WebhookCase { kind, receiver, name, span, .. } = case;
        if *kind == MessageKind::Command {
            return self.check_command(receiver, name, *span, reader);
        }

        let Some(saga) = self.sagas.get(receiver) else {
            return self.sagas.report_unknown(receiver, *span, reader);
        };
        let signals = || saga.on_event.keys().filter_map(Trigger::signal);
        if !signals().any(|signal| signal == name) {
            report_unknown(
                format!("saga `{receiver}` has no signal `{name}`"),
                name,
                signals(),
                *span,
                reader,
            );
        }
    }

    /// The saga of a schedule must react to the schedule.
    fn check_saga_of_schedule(&self, schedule: &Name, saga: &Name, node: &Node, reader: &mut Reader<'_>) {
        let span = field_span(node, "saga");
        let Some(def) = self.sagas.get(saga) else {
            return self.sagas.report_unknown(saga, span, reader);
        };
        if !def.on_event.contains_key(&Trigger::Schedule { schedule: schedule.clone() }) {
            let help = format!("add `schedule.{schedule}` to its `on_event`");
            reader.error(span, format!("saga `{saga}` does not react to schedule `{schedule}`"), Some(help));
        }
    }

    /// A schedule to which a saga reacts must have this saga as its target.
    fn check_schedule_of_saga(&self, saga: &Name, schedule: &Name, span: Span, reader: &mut Reader<'_>) {
        let Some(def) = self.schedules.get(schedule) else {
            return self.schedules.report_unknown(schedule, span, reader);
        };
        if !matches!(&def.target, ScheduleTarget::Saga { saga: named, .. } if named == saga) {
            let help = format!("set `saga: {{ name: {saga} }}` in the schedule");
            reader.error(
                span,
                format!("the target of schedule `{schedule}` is not saga `{saga}`"),
                Some(help),
            );
        }
    }

    fn check_command(&self, aggregate: &Name, command: &Name, span: Span, reader: &mut Reader<'_>) {
        match self.aggregates.get(aggregate) {
            Some(def) if !def.commands.contains_key(command) => {
                let message = format!("`{aggregate}` has no command `{command}`");
                report_unknown(message, command, def.commands.keys(), span, reader);
            }
            Some(_) => {}
            None => self.aggregates.report_unknown(aggregate, span, reader),
        }
    }

    /// Whether a step of a saga can fail: a command only if its program can refuse it, and all others always.
    fn may_refuse(&self, saga: &SagaDef, work: &Name) -> bool {
        match saga.works.get(work) {
            Some((WorkKind::Command { aggregate, command }, _)) => {
                let program = self.aggregates.get(aggregate).and_then(|def| def.commands.get(command));
                let has_unique_values =
                    self.aggregates.get(aggregate).is_some_and(|def| !def.unique.is_empty());
                has_unique_values
                    || program.is_some_and(|program| !program.always_has_one_of(&["events", "erase"]))
            }
            Some((WorkKind::Effect { .. } | WorkKind::Read { .. } | WorkKind::Saga { .. }, _)) => true,
            Some((WorkKind::ForRows { .. }, _)) | None => false,
        }
    }

    fn check_effect(&self, effect: &Name, span: Span, reader: &mut Reader<'_>) {
        if self.effects.get(effect).is_none() {
            self.effects.report_unknown(effect, span, reader);
        }
    }

    fn check_event(&self, aggregate: &Name, event: &Name, span: Span, reader: &mut Reader<'_>) {
        let Some(def) = self.aggregates.get(aggregate) else {
            return self.aggregates.report_unknown(aggregate, span, reader);
        };
        if let Some(today) = def.renamed.get(event) {
            let message = format!("event `{event}` of `{aggregate}` was renamed to `{today}`");
            return reader.error(
                span,
                message,
                Some("use the new name: it includes the old events".to_owned()),
            );
        }
        if !def.has_event(event.as_str()) {
            let message = format!("`{aggregate}` has no event `{event}`");
            report_unknown(message, event, def.events.keys(), span, reader);
        }
    }

    fn check_work(&self, parent: &Name, work: &Name, kind: &WorkKind, span: Span, reader: &mut Reader<'_>) {
        if self.aggregates.get(work).is_some() {
            let message = format!(
                "work item `{work}` has the name of an aggregate: its outcomes would be read as events"
            );
            reader.error(span, message, Some("choose another name".into()));
        }
        match kind {
            WorkKind::Command { aggregate, command } => self.check_command(aggregate, command, span, reader),
            WorkKind::Effect { effect } => self.check_effect(effect, span, reader),
            WorkKind::ForRows { view, aggregate, command } => {
                self.check_read(&ReadSource::View(view.clone()), span, reader);
                self.check_command(aggregate, command, span, reader);
            }
            WorkKind::Read { source } => self.check_read(source, span, reader),
            WorkKind::Saga { saga } => match self.sagas.get(saga) {
                Some(child) => children::check_step(&self.sagas, parent, child, span, reader),
                None => self.sagas.report_unknown(saga, span, reader),
            },
        }
    }

    fn check_read(&self, source: &ReadSource, span: Span, reader: &mut Reader<'_>) {
        match source {
            ReadSource::Aggregate(name) if self.aggregates.get(name).is_none() => {
                self.aggregates.report_unknown(name, span, reader);
            }
            ReadSource::View(name) if self.projections.get(name).is_none() => {
                self.projections.report_unknown(name, span, reader);
            }
            ReadSource::Aggregate(_) | ReadSource::View(_) => {}
        }
    }
}

/// Adds an error for an unknown name, with the most similar known name.
fn report_unknown<'k>(
    message: String,
    name: &Name,
    known: impl Iterator<Item = &'k Name>,
    span: Span,
    reader: &mut Reader<'_>,
) {
    reader.error(span, message, Some(proposal(name.as_str(), known.map(Name::as_str))));
}

/// The folder of a file.
fn folder(file: &SourceFile) -> &str {
    file.path.split('/').next().unwrap_or_default()
}

/// The position of the target of an effect.
fn target_span(node: &Node) -> Span {
    let Yaml::Map(fields) = &node.value else { return node.span };
    let http = fields.iter().find(|(key, _)| key.text == "http").map(|(_, http)| field_span(http, "url"));
    let nats = fields.iter().find(|(key, _)| key.text == "nats").map(|(_, nats)| field_span(nats, "subject"));
    http.or(nats).unwrap_or(node.span)
}

/// The position of the value of a field.
fn field_span(node: &Node, field: &str) -> Span {
    let Yaml::Map(fields) = &node.value else { return node.span };
    fields.iter().find(|(key, _)| key.text == field).map_or(node.span, |(_, value)| value.span)
}

/// The position of the key in `section: { aggregate.event: … }`.
fn key_span(node: &Node, section: &str, aggregate: &Name, event: &Name) -> Span {
    let wanted = format!("{aggregate}.{event}");
    let Yaml::Map(fields) = &node.value else { return node.span };
    let Some((_, section)) = fields.iter().find(|(key, _)| key.text == section) else { return node.span };
    let Yaml::Map(entries) = &section.value else { return section.span };
    entries.iter().find(|(key, _)| key.text == wanted).map_or(section.span, |(key, _)| key.span)
}
