//! `sagas/*.yaml`: which events belong to one instance, what the instance does next, and how its steps are compensated.
//!
//! ```yaml
//! saga: checkout
//! correlate:                               # the instance that an event belongs to
//!   order.order_placed: event.aggregate_id
//! starts_on: [order.order_placed]
//! on_event:                                # {state, event} → {state, work, complete | compensate}
//!   order.order_placed:
//!     work:
//!       - name: reserve
//!         command: { aggregate: stock, id: = event.payload.sku, name: reserve, payload: { qty: 1 } }
//!   reserve.accepted:
//!     work: [{ name: charge, effect: { name: charge_card, payload: {} } }]
//!   reserve.refused: { compensate: true }
//!   charge.succeeded: { complete: true }
//!   charge.failed: { compensate: true }
//! compensation:                            # compensates a work item that was done, or may have been done
//!   reserve:
//!     work: [{ name: release, command: { aggregate: stock, id: = state.sku, name: release } }]
//! ```
//!
//! A program may also be [native](super::native), in Rust. `work.accepted` and `work.refused` are the outcomes of commands,
//! `work.succeeded` and `work.failed` those of effects. Timers and signals are described in [`timer`]. `schedule.nightly`
//! is an occurrence of that [schedule](super::schedule). The schedule itself determines the instance, so a saga that is
//! started only by schedules needs no `correlate`. Neither does a child saga, which starts on `parent.started`.

use super::for_rows::{self, RowsDef};
use super::native::{self, SagaProgram};
use super::pin::Pin;
use super::projection::event_key;
use super::renamed::EventNames;
use super::schemas::SagaSchemas;
use super::searchable;
use super::timer::{self, FIRED, SIGNAL};
use super::trigger::{ParentEvent, SCHEDULE, Trigger, WorkKind, WorkOutcome};
use super::types::ProgramName;
use super::types::earlier::Today;
use super::work_item::collect_works;
use crate::program::contract::ReadSource;
use crate::program::contract::{COMPENSATION, MIGRATE, ON_EVENT};
use crate::program::dag::{DagProgram, Expression};
use crate::program::reader::{Fields, Reader};
use crate::program::{Expected, shared_definitions};
use crate::source::yaml::{Key, Node, Span};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::envelope::ERASED;
use cloudlysis_machine::wire::id::{Name, derive_hex};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The aggregates of an application whose data the steps of sagas can get.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StepSources {
    /// The types whose events each view reads.
    pub(super) views: BTreeMap<Name, Vec<Name>>,
    /// The types whose commands carry data: they have personal fields, or replies.
    pub(super) commands: BTreeSet<Name>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct SagaDef {
    pub name: Name,
    /// The correlation id for an event, by aggregate type and event type.
    pub correlate: BTreeMap<(Name, Name), Expression>,
    /// The aggregate events that may start an instance.
    pub starts_on: BTreeSet<(Name, Name)>,
    /// The schedules whose occurrences may start an instance.
    pub starts_on_schedules: BTreeSet<Name>,
    /// Whether a step of another saga may start an instance.
    pub starts_on_parent: bool,
    /// `runs: many`: each start event begins a run of its own.
    pub has_many_runs: bool,
    /// The programs, by trigger.
    pub on_event: BTreeMap<Trigger, SagaProgram>,
    /// The compensations, by work item.
    pub compensation: BTreeMap<Name, SagaProgram>,
    /// The work items with `for_rows`.
    pub for_rows: BTreeMap<Name, RowsDef>,
    /// Prepares an instance of an earlier definition for this one.
    pub migrate: Option<DagProgram>,
    /// Open instances change to this definition without an operator.
    pub auto_migrate: bool,
    /// The schemas of its state and of its signals.
    pub schemas: SagaSchemas,
    /// The paths of the fields of its state by which operators can find instances.
    pub searchable: Vec<String>,
    /// The manifest as JSON, without positions, comments and `searchable`. It is stored for the instances that start with it.
    pub canonical: String,
    /// The hash of `canonical`. It is stored with every instance, and also covers a part of `pin`.
    pub hash: String,
    /// What it needs of the types of its application, and its pin, as JSON. It is stored beside `canonical`.
    pub types: Option<String>,
    pub pin: Pin,
    pub names: EventNames,
    /// Earlier definitions get it from those of today.
    pub step_sources: Arc<StepSources>,
    pub(super) today: Today,
    /// It is stored, and the current definition has another pin.
    pub(super) is_earlier: bool,
    /// By program, the paths that it reads with `.?` or `has`, and that exist. They are stored with [`types`](Self::types).
    pub(super) found_fields: BTreeMap<String, BTreeSet<String>>,
    /// For an earlier definition: one such path of each program that does not exist today.
    pub(super) lost_fields: BTreeMap<ProgramName, String>,
    /// The work items that the saga may start, with their positions.
    pub(crate) works: BTreeMap<Name, (WorkKind, Span)>,
}

impl SagaDef {
    /// The effect that a work item requests; `None` for another kind of work item.
    #[must_use]
    pub fn effect_of(&self, work: &Name) -> Option<&Name> {
        match self.works.get(work)? {
            (WorkKind::Effect { effect }, _) => Some(effect),
            (
                WorkKind::Command { .. }
                | WorkKind::Read { .. }
                | WorkKind::Saga { .. }
                | WorkKind::ForRows { .. },
                _,
            ) => None,
        }
    }

    pub(super) fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "saga", reader);
        let name = fields.required("saga", reader).and_then(|name| reader.name(name));
        let correlate_node = fields.optional("correlate");
        let starts_node = fields.required("starts_on", reader);
        let runs = fields
            .optional("runs")
            .and_then(|node| reader.one_of(node, "value of `runs`", ["one", "many"].into_iter()));
        let on_event_node = fields.required("on_event", reader);
        let compensation_node = fields.optional("compensation");
        let migrate_node = fields.optional("migrate");
        let auto_migrate = fields.optional("auto_migrate").is_some_and(|node| reader.flag(node));
        let schemas_node = fields.optional("schemas");
        let searchable_node = fields.optional(searchable::FIELD);
        shared_definitions::accept(&mut fields);
        fields.finish(reader);

        // Collect all work items and timers first: a trigger can name one that a later program starts.
        let works = collect_all_works(on_event_node.into_iter().chain(compensation_node), reader);
        let programs = on_event_node.map(|node| reader.entries(node)).unwrap_or_default();
        let timers = collect_timers(programs, migrate_node, reader);

        let correlate = read_correlate(correlate_node, reader);
        let StartsOn { events: starts_on, schedules: starts_on_schedules, parent } =
            StartsOn::read(starts_node, &correlate, reader);

        let known = Known { works: &works, timers: &timers, correlate: &correlate };
        let mut for_rows = BTreeMap::new();
        let on_event = read_on_event(on_event_node, &known, &mut for_rows, reader);

        let has_many_runs = runs == Some("many");
        check_reactions(&on_event, &timers, &starts_on_schedules, reader);
        if let Some(span) = parent {
            check_child(span, &on_event, has_many_runs, reader);
        }

        let compensation = read_compensation(compensation_node, &works, reader);

        let migrate = migrate_node.map(|program| DagProgram::compile(program, MIGRATE, reader));

        let signals: Vec<&str> = on_event.keys().filter_map(Trigger::signal).map(Name::as_str).collect();
        let schemas = SagaSchemas::read(schemas_node, &signals, reader);

        let is_written = |program: &SagaProgram| matches!(program, SagaProgram::Written(_));
        let sources: Vec<&Node> = programs.iter().map(|(_, program)| program).chain(migrate_node).collect();
        let sources = on_event.values().all(is_written).then_some(&sources[..]);
        let searchable = searchable::read(searchable_node, sources, reader);

        let canonical = canonical_form(node);
        let hash = derive_hex(&["saga", &canonical]);
        let starts_on_schedules = starts_on_schedules.into_keys().collect_tree();
        let name = name?;
        let saga = Self {
            name,
            correlate,
            starts_on,
            starts_on_schedules,
            starts_on_parent: parent.is_some(),
            has_many_runs,
            on_event,
            compensation,
            for_rows,
            migrate,
            auto_migrate,
            schemas,
            searchable,
            canonical,
            hash,
            types: None,
            pin: Pin::default(),
            names: EventNames::default(),
            step_sources: Arc::default(),
            today: Today::default(),
            is_earlier: false,
            found_fields: BTreeMap::new(),
            lost_fields: BTreeMap::new(),
            works,
        };

        if let Some(node) = starts_node.filter(|_| saga.may_ignore_erasure()) {
            let message = "a finished instance would ignore `erased`, and leave its work undone";
            reader.warning(node.span, message.into(), Some("add `runs: many`".into()));
        }
        Some(saga)
    }

    /// Whether `erased` starts it, and another start may have had the same id.
    fn may_ignore_erasure(&self) -> bool {
        let has_one_start = self.starts_on.len() == 1 && self.starts_on_schedules.is_empty();
        let may_share_id = |kind| !has_one_start || !self.correlates_by_id(kind);

        !self.has_many_runs
            && !self.starts_on_parent
            && self.starts_on.iter().any(|(kind, event)| event.as_str() == ERASED && may_share_id(kind))
    }

    /// Finds the event type of this definition, and the correlation expression, for an event that is stored with this name.
    /// Returns `None` if the saga does not use the event.
    pub fn trigger(&self, aggregate: &Name, stored: &Name) -> Option<(&(Name, Name), &Expression)> {
        let is_correlated = |event: &Name| self.correlate.contains_key(&(aggregate.clone(), event.clone()));
        let event = self.names.known(aggregate, stored, is_correlated)?;
        self.correlate.get_key_value(&(aggregate.clone(), event.clone()))
    }

    /// Whether `starts_on` lists this trigger.
    #[must_use]
    pub fn is_started_by(&self, trigger: &Trigger) -> bool {
        match trigger {
            Trigger::Event { aggregate, event } => {
                self.starts_on.iter().any(|(kind, name)| kind == aggregate && name == event)
            }
            Trigger::Schedule { schedule } => self.starts_on_schedules.contains(schedule),
            Trigger::Parent { event } => self.starts_on_parent && *event == ParentEvent::Started,
            Trigger::Work { .. } | Trigger::Timer { .. } | Trigger::Signal { .. } => false,
        }
    }

    /// The aggregate types whose events the saga uses, without duplicates.
    #[must_use]
    pub fn aggregates(&self) -> Vec<Name> {
        let mut kinds: Vec<Name> = self.correlate.keys().map(|(kind, _)| kind.clone()).collect();
        kinds.dedup();
        kinds
    }

    /// The types of the aggregates whose data a read can return.
    fn types_behind<'d>(&'d self, source: &'d ReadSource) -> &'d [Name] {
        match source {
            ReadSource::Aggregate(kind) => std::slice::from_ref(kind),
            ReadSource::View(view) => self.step_sources.views.get(view).map_or(&[], Vec::as_slice),
        }
    }

    /// The types of the aggregates whose data an instance can have: through events, commands and reads.
    #[must_use]
    pub fn source_types(&self) -> Vec<Name> {
        let mut kinds = self.aggregates();
        for (_, work) in self.steps() {
            match work {
                WorkKind::Command { aggregate, .. } => {
                    kinds.extend(self.step_sources.commands.get(aggregate).cloned())
                }
                WorkKind::ForRows { view, aggregate, .. } => {
                    kinds.extend(self.step_sources.commands.get(aggregate).cloned());
                    kinds.extend_from_slice(self.types_behind(&ReadSource::View(view.clone())));
                }
                WorkKind::Read { source } => kinds.extend_from_slice(self.types_behind(source)),
                WorkKind::Effect { .. } | WorkKind::Saga { .. } => {}
            }
        }
        kinds
    }

    /// Whether every event of this aggregate type is for the instance that has the id of the aggregate.
    #[must_use]
    pub fn correlates_by_id(&self, aggregate: &Name) -> bool {
        let mut of_aggregate = self.correlate.iter().filter(|((kind, _), _)| kind == aggregate);
        of_aggregate
            .all(|(_, expression)| expression.path().is_some_and(|path| path == ["event", "aggregate_id"]))
    }

    /// The outcomes of a work item: the one for success, then the one for failure. `None` if the saga has no such work item.
    #[must_use]
    pub fn outcomes_of(&self, work: &Name) -> Option<(WorkOutcome, WorkOutcome)> {
        self.works.get(work).map(|(kind, _)| kind.outcomes())
    }

    /// The work items that the saga may start, by name.
    pub fn steps(&self) -> impl Iterator<Item = (&Name, &WorkKind)> {
        self.works.iter().map(|(name, (kind, _))| (name, kind))
    }

    /// The effects that the saga may start, without duplicates.
    #[must_use]
    pub fn effects(&self) -> BTreeSet<Name> {
        self.works
            .values()
            .filter_map(|(kind, _)| match kind {
                WorkKind::Effect { effect } => Some(effect.clone()),
                WorkKind::Command { .. }
                | WorkKind::Read { .. }
                | WorkKind::Saga { .. }
                | WorkKind::ForRows { .. } => None,
            })
            .collect_tree()
    }
}

fn canonical_form(manifest: &Node) -> String {
    let mut json = manifest.to_json();
    if let Some(fields) = json.as_object_mut() {
        fields.remove(searchable::FIELD);
    }
    json.to_string()
}

fn collect_all_works<'n>(
    sections: impl Iterator<Item = &'n Node>,
    reader: &mut Reader<'_>,
) -> BTreeMap<Name, (WorkKind, Span)> {
    let mut works = BTreeMap::new();
    for section in sections {
        for (_, program) in reader.entries(section) {
            collect_works(program, &mut works, reader);
        }
    }
    works
}

fn collect_timers(
    programs: &[(Key, Node)],
    migrate: Option<&Node>,
    reader: &mut Reader<'_>,
) -> BTreeMap<Name, Span> {
    let mut timers = BTreeMap::new();
    for (_, program) in programs {
        timer::collect(program, &mut timers, reader);
        native::timers_set(program, &mut timers, reader);
    }

    // `migrate` also cancels the timers of earlier definitions, so those names are not checked.
    migrate.into_iter().for_each(|program| timer::collect(program, &mut timers, reader));
    for (_, program) in programs {
        timer::check_cancelled(program, &timers, reader);
    }
    timers
}

/// Checks that the saga reacts to each of its timers, and to each schedule that starts it.
fn check_reactions(
    on_event: &BTreeMap<Trigger, SagaProgram>,
    timers: &BTreeMap<Name, Span>,
    schedules: &BTreeMap<Name, Span>,
    reader: &mut Reader<'_>,
) {
    for (name, span) in timers {
        if !on_event.contains_key(&Trigger::Timer { timer: name.clone() }) {
            let help = format!("add `{name}.{FIRED}` to `on_event`");
            reader.error(*span, format!("nothing reacts to timer `{name}`"), Some(help));
        }
    }
    for (schedule, span) in schedules {
        if !on_event.contains_key(&Trigger::Schedule { schedule: schedule.clone() }) {
            let help = format!("add `{SCHEDULE}.{schedule}` to `on_event`");
            reader.error(*span, format!("nothing reacts to schedule `{schedule}`"), Some(help));
        }
    }
}

/// Checks a saga that has `parent.started` in `starts_on`, at `span`.
fn check_child(
    span: Span,
    on_event: &BTreeMap<Trigger, SagaProgram>,
    has_many_runs: bool,
    reader: &mut Reader<'_>,
) {
    let started = Trigger::PARENT_STARTED;
    if !on_event.contains_key(&started) {
        reader.error(span, format!("nothing reacts to `{started}`"), Some("add it to `on_event`".into()));
    }
    if has_many_runs {
        let help = "remove `runs`: each step of a parent starts an instance of its own";
        reader.error(span, "a child saga cannot have `runs: many`".into(), Some(help.into()));
    }
}

fn report_unknown_work(key: &Key, works: &BTreeMap<Name, (WorkKind, Span)>, reader: &mut Reader<'_>) {
    let help = crate::source::suggest::closest(&key.text, works.keys().map(Name::as_str))
        .map(|close| format!("did you mean `{close}`?"));
    reader.error(key.span, format!("no work item is named `{}`", key.text), help);
}

/// Everything a saga can react to, except for signals and schedules.
struct Known<'s> {
    works: &'s BTreeMap<Name, (WorkKind, Span)>,
    timers: &'s BTreeMap<Name, Span>,
    correlate: &'s BTreeMap<(Name, Name), Expression>,
}

/// Reads a key of `on_event`. All kinds of triggers have the form `first.second`, so the names decide which kind it is.
fn read_trigger(key: &Key, known: &Known<'_>, reader: &mut Reader<'_>) -> Option<Trigger> {
    let Known { works, timers, correlate } = known;
    let Some((first, second)) = event_key(&key.text) else {
        let message = format!(
            "`{}` is not a valid trigger: expected `aggregate.event`, `work.outcome`, `timer.{FIRED}`, \
             `{SIGNAL}.name` or `{SCHEDULE}.name`",
            key.text
        );
        reader.error(key.span, message, None);
        return None;
    };

    if first.as_str() == SIGNAL {
        return Some(Trigger::Signal { signal: second });
    }

    // An aggregate may be named `schedule`, and an event `fired`. Then `correlate` lists it.
    let is_event = correlate.contains_key(&(first.clone(), second.clone()));
    if first.as_str() == SCHEDULE && !is_event {
        return Some(Trigger::Schedule { schedule: second });
    }
    if key.text == Trigger::PARENT_STARTED.to_string() && !is_event {
        return Some(Trigger::PARENT_STARTED);
    }
    if second.as_str() == FIRED && !is_event {
        if !timers.contains_key(&first) {
            timer::report_unknown(&first, key.span, timers, reader);
            return None;
        }
        return Some(Trigger::Timer { timer: first });
    }

    if let Some((kind, _)) = works.get(&first) {
        let allowed: [WorkOutcome; 2] = kind.outcomes().into();
        let outcome = WorkOutcome::parse(second.as_str()).filter(|outcome| allowed.contains(outcome));
        if outcome.is_none() {
            let mut names = allowed.map(WorkOutcome::as_str).to_vec();
            names.dedup();
            let help = format!("the outcome of `{first}` is `{}`", names.join("` or `"));
            reader.error(key.span, format!("work item `{first}` has no outcome `{second}`"), Some(help));
        }
        return Some(Trigger::Work { work: first, outcome: outcome? });
    }

    // A key such as `resreve.accepted` is more likely a misspelt work item than an event.
    let is_aggregate = correlate.keys().any(|(aggregate, _)| *aggregate == first);
    if WorkOutcome::parse(second.as_str()).is_some() && !is_aggregate {
        report_unknown_work(&Key { text: first.to_string(), span: key.span }, works, reader);
        return None;
    }
    if timers.contains_key(&first) && !is_event {
        let help = format!("did you mean `{first}.{FIRED}`?");
        reader.error(key.span, format!("timer `{first}` has no outcome `{second}`"), Some(help));
        return Some(Trigger::Timer { timer: first });
    }
    if !is_event {
        let events =
            correlate.keys().filter(|(aggregate, _)| *aggregate == first).map(|(_, event)| event.as_str());
        let help = match crate::source::suggest::closest(second.as_str(), events) {
            Some(close) => format!("did you mean `{first}.{close}`? Otherwise add it to `correlate`"),
            None => "add it to `correlate`, with an expression that returns the correlation id".to_owned(),
        };
        reader.error(key.span, format!("`{}` is missing from `correlate`", key.text), Some(help));
        return None;
    }
    Some(Trigger::Event { aggregate: first, event: second })
}

fn read_correlate(section: Option<&Node>, reader: &mut Reader<'_>) -> BTreeMap<(Name, Name), Expression> {
    let mut correlate = BTreeMap::new();
    for (key, source) in section.map(|node| reader.entries(node)).unwrap_or_default() {
        let expression = Expression::compile(source, &["event"], Expected::OptionalId, reader);
        let Some(event) = event_key(&key.text) else {
            let message = format!("`{}` does not have the form `aggregate.event`", key.text);
            reader.error(key.span, message, None);
            continue;
        };
        if let Some(expression) = expression {
            correlate.insert(event, expression);
        }
    }
    correlate
}

/// The section `starts_on`.
#[derive(Default)]
struct StartsOn {
    events: BTreeSet<(Name, Name)>,
    schedules: BTreeMap<Name, Span>,
    /// The position of `parent.started`.
    parent: Option<Span>,
}

impl StartsOn {
    fn read(
        section: Option<&Node>,
        correlate: &BTreeMap<(Name, Name), Expression>,
        reader: &mut Reader<'_>,
    ) -> Self {
        let mut starts_on = Self::default();
        for item in section.map(|node| reader.items(node)).unwrap_or_default() {
            let Some(text) = reader.text(item) else { continue };
            match event_key(&text) {
                Some(event) if correlate.contains_key(&event) => {
                    starts_on.events.insert(event);
                }
                Some((first, schedule)) if first.as_str() == SCHEDULE => {
                    starts_on.schedules.insert(schedule, item.span);
                }
                _ if text == Trigger::PARENT_STARTED.to_string() => starts_on.parent = Some(item.span),
                _ => {
                    let message = format!("`{text}` is missing from `correlate`");
                    let help = "add it to `correlate`, with an expression that returns the correlation id";
                    reader.error(item.span, message, Some(help.into()));
                }
            }
        }
        starts_on
    }
}

fn read_on_event(
    section: Option<&Node>,
    known: &Known<'_>,
    rows: &mut BTreeMap<Name, RowsDef>,
    reader: &mut Reader<'_>,
) -> BTreeMap<Trigger, SagaProgram> {
    let mut on_event = BTreeMap::new();
    for (key, program) in section.map(|node| reader.entries(node)).unwrap_or_default() {
        let trigger = read_trigger(key, known, reader);
        let compiled = SagaProgram::read(&for_rows::extract(program, rows, reader), ON_EVENT, reader);
        on_event.extend(trigger.zip(compiled));
    }
    on_event
}

fn read_compensation(
    section: Option<&Node>,
    works: &BTreeMap<Name, (WorkKind, Span)>,
    reader: &mut Reader<'_>,
) -> BTreeMap<Name, SagaProgram> {
    let mut compensation = BTreeMap::new();
    for (key, program) in section.map(|node| reader.entries(node)).unwrap_or_default() {
        let mut rows = BTreeMap::new();
        let compiled =
            SagaProgram::read(&for_rows::extract(program, &mut rows, reader), COMPENSATION, reader);

        let Some(work) = reader.key_name(key) else { continue };
        if !works.contains_key(&work) {
            report_unknown_work(key, works, reader);
        }
        if !rows.is_empty() || matches!(works.get(&work), Some((WorkKind::ForRows { .. }, _))) {
            let message = "a work item with `for_rows` can neither have a compensation nor be one";
            let help = "let the event of each command start a saga, and compensate there";
            reader.error(key.span, message.into(), Some(help.into()));
        }
        compensation.extend(compiled.map(|compiled| (work, compiled)));
    }
    compensation
}
