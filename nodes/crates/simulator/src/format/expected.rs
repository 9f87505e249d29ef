//! `then` of a step: what is expected after it. Sections that are not written are not compared.
//!
//! ```yaml
//! then:
//!   events: [{ event: booking.booked, id: b-1, payload: { cents: 9000 } }]   # all new events, in order
//!   refusal: { code: sold_out }
//!   views: { bookings/b-1: { status: open }, bookings/b-2: null }            # null: there is no row
//!   work: [{ name: payment, effect: charge }, { name: seats, command: show.sell, id: s-1 }]
//!   requests: [{ effect: charge, method: POST, url: "http://…", headers: {}, body: {}, attempts: 1 }]
//!   sagas: { reservation/b-1: { status: running, state: {} } }
//!   state: { booking/b-1: { status: booked } }
//!   timers: [patience]                     # the pending ones, in order of time
//!   dead_letters: 1                        # or a text for each cause that it must contain
//!   parked: [charge]                       # effects that only an operator can continue
//! ```

use super::expected_types::{check_spelling, check_value};
use super::names;
use cloudlysis_core::cel::Type;
use cloudlysis_core::manifest::{App, Subject, Trigger};
use cloudlysis_core::program::reader::{Fields, Reader};
use cloudlysis_core::source::yaml::{Node, Yaml};
use cloudlysis_core::wire::id::Name;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The states of a saga instance, as `saga show` prints them.
const STATUSES: [&str; 5] = ["running", "compensating", "completed", "compensated", "killed"];

/// What can be compared after a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Section {
    Denied,
    Events,
    Refusal,
    Reply,
    Views,
    Queries,
    Work,
    Requests,
    Sagas,
    State,
    Timers,
    DeadLetters,
    ManualAction,
}

impl Section {
    const ALL: [Self; 13] = [
        Self::Denied,
        Self::Refusal,
        Self::Reply,
        Self::Events,
        Self::State,
        Self::Views,
        Self::Queries,
        Self::Sagas,
        Self::Work,
        Self::Requests,
        Self::Timers,
        Self::DeadLetters,
        Self::ManualAction,
    ];

    fn find_in<'n>(self, fields: &mut Fields<'n>) -> Option<&'n Node> {
        if self == Self::ManualAction {
            return fields.optional_with_alias(self.name(), "manual_action");
        }
        fields.optional(self.name())
    }

    /// The name of the field.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Denied => "denied",
            Self::Events => "events",
            Self::Refusal => "refusal",
            Self::Reply => "reply",
            Self::Views => "views",
            Self::Queries => "queries",
            Self::Work => "work",
            Self::Requests => "requests",
            Self::Sagas => "sagas",
            Self::State => "state",
            Self::Timers => "timers",
            Self::DeadLetters => "dead_letters",
            Self::ManualAction => "parked",
        }
    }
}

/// The written sections, in the order in which they are compared.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Expected(Vec<(Section, Node)>);

impl Expected {
    pub(super) fn read(node: &Node, app: &App, reader: &mut Reader<'_>) -> Self {
        let mut fields = Fields::of(node, "`then`", reader);
        let written = Section::ALL.map(|section| (section, section.find_in(&mut fields)));
        fields.finish(reader);

        let mut sections = Vec::new();
        for (section, node) in written {
            let Some(mut node) = node.cloned() else { continue };
            check(section, &mut node, app, reader);
            check_spelling(&node, reader);
            sections.push((section, node));
        }
        Self(sections)
    }

    pub(crate) fn sections(&self) -> impl Iterator<Item = (Section, &Node)> {
        self.0.iter().map(|(section, node)| (*section, node))
    }

    pub(crate) fn has(&self, section: Section) -> bool {
        self.0.iter().any(|(written, _)| *written == section)
    }
}

/// Checks the shape of a section, and the names in it.
fn check(section: Section, node: &mut Node, app: &App, reader: &mut Reader<'_>) {
    match section {
        Section::Events => each(node, reader, |item, reader| event(item, app, reader)),
        Section::Refusal => {
            if node.value != Yaml::Null {
                texts(node, "refusal", ["code", "message"], reader);
            }
        }
        Section::Denied => {
            reader.flag(node);
        }
        Section::Reply => {}
        Section::Views => {
            keys(node, "view", &app.projections, reader);
            check_values(node, |view| app.types.of(&Subject::Row(view)), reader);
        }
        Section::Queries => each(node, reader, |item, reader| super::query::check(item, app, reader)),
        Section::Work => each(node, reader, |item, reader| work(item, app, reader)),
        Section::Requests => {
            lower_case_headers(node);
            each(node, reader, |item, reader| request(item, app, reader));
        }
        Section::Sagas => sagas(node, app, reader),
        Section::State => {
            keys(node, "aggregate", &app.aggregates, reader);
            check_values(node, |aggregate| app.state_type(&aggregate), reader);
        }
        Section::Timers => each(node, reader, |item, reader| timer(item, app, reader)),
        Section::DeadLetters => dead_letters(node, reader),
        Section::ManualAction => each(node, reader, |item, reader| effect_name(item, app, reader)),
    }
}

fn sagas(node: &Node, app: &App, reader: &mut Reader<'_>) {
    keys(node, "saga", &app.sagas, reader);
    let instance = |saga| {
        Type::record([("state", app.types.of(&Subject::Instance(saga)))]).or(&Type::map(Type::never()))
    };
    check_values(node, instance, reader);

    for (_, instance) in reader.entries(node) {
        if instance.value != Yaml::Null {
            saga(instance, reader);
        }
    }
}

/// Checks a number of dead letters, or a list of their causes.
fn dead_letters(node: &Node, reader: &mut Reader<'_>) {
    if matches!(node.value, Yaml::Int(_) | Yaml::Float(_)) {
        reader.integer(node, 0, u64::from(u32::MAX));
    } else {
        each(node, reader, |item, reader| drop(reader.text(item)));
    }
}

fn each(node: &Node, reader: &mut Reader<'_>, mut check: impl FnMut(&Node, &mut Reader<'_>)) {
    for item in reader.items(node) {
        check(item, reader);
    }
}

/// Checks that the keys have the form `NAME/ID`.
fn keys<D>(node: &Node, word: &str, defs: &BTreeMap<Name, Arc<D>>, reader: &mut Reader<'_>) {
    for (key, _) in reader.entries(node) {
        names::of_id(word, &key.text, defs, key.span, reader);
    }
}

/// Checks the types of the values under keys of the form `NAME/ID`.
fn check_values(node: &Node, type_of: impl Fn(Name) -> Type, reader: &mut Reader<'_>) {
    let Yaml::Map(entries) = &node.value else { return };
    for (key, value) in entries {
        if let Some(name) = key.text.split_once('/').and_then(|(name, _)| Name::parse(name).ok()) {
            check_value(value, &type_of(name), reader);
        }
    }
}

/// Checks an object whose fields are texts.
fn texts<const N: usize>(node: &Node, what: &'static str, names: [&'static str; N], reader: &mut Reader<'_>) {
    let mut fields = Fields::of(node, what, reader);
    let values = names.map(|name| fields.optional(name));
    fields.finish(reader);
    for value in values.into_iter().flatten() {
        reader.text(value);
    }
}

fn event(node: &Node, app: &App, reader: &mut Reader<'_>) {
    let mut fields = Fields::of(node, "event", reader);
    let name = fields.required("event", reader);
    let id = fields.optional("id");
    let payload = fields.optional("payload");
    fields.finish(reader);

    if let Some((aggregate, event)) = name.and_then(|name| names::event(name, app, reader))
        && let Some(payload) = payload
    {
        check_value(payload, &app.types.of(&Subject::Event(aggregate, event)), reader);
    }
    if let Some(id) = id {
        names::id(id, reader);
    }
}

fn work(node: &Node, app: &App, reader: &mut Reader<'_>) {
    let mut fields = Fields::of(node, "work item", reader);
    let saga = fields.optional("saga");
    let name = fields.optional("name");
    let command = fields.optional("command");
    let id = fields.optional("id");
    let effect = fields.optional("effect");
    let read = fields.optional("read");
    let child = fields.optional("child");
    fields.allow("payload");
    fields.finish(reader);

    if let Some(saga) = saga
        && let Some(text) = reader.text(saga)
    {
        names::of_id("saga", &text, &app.sagas, saga.span, reader);
    }
    for name in name.into_iter().chain(read) {
        reader.name(name);
    }
    if let Some(child) = child
        && let Some(text) = reader.text(child)
    {
        names::find("saga", &text, &app.sagas, child.span, reader);
    }
    if let Some(command) = command {
        names::command(command, app, reader);
    }
    if let Some(id) = id {
        names::id(id, reader);
    }
    if let Some(effect) = effect {
        effect_name(effect, app, reader);
    }
}

fn effect_name(node: &Node, app: &App, reader: &mut Reader<'_>) {
    if let Some(text) = reader.text(node) {
        names::find("effect", &text, &app.effects, node.span, reader);
    }
}

fn request(node: &Node, app: &App, reader: &mut Reader<'_>) {
    let mut fields = Fields::of(node, "request", reader);
    let effect = fields.optional("effect");
    let texts = ["method", "url", "subject"].map(|name| fields.optional(name));
    let headers = fields.optional("headers");
    let attempts = fields.optional("attempts");
    fields.allow("body");
    fields.finish(reader);

    if let Some(effect) = effect {
        effect_name(effect, app, reader);
    }
    for text in texts.into_iter().flatten() {
        reader.text(text);
    }
    if let Some(headers) = headers {
        reader.entries(headers);
    }
    if let Some(attempts) = attempts {
        reader.integer(attempts, 1, u64::from(u32::MAX));
    }
}

/// The names of headers have no case.
fn lower_case_headers(node: &mut Node) {
    let Yaml::List(items) = &mut node.value else { return };
    for item in items {
        let Yaml::Map(fields) = &mut item.value else { continue };
        for (key, value) in fields {
            if let ("headers", Yaml::Map(headers)) = (key.text.as_str(), &mut value.value) {
                headers.iter_mut().for_each(|(name, _)| name.text.make_ascii_lowercase());
            }
        }
    }
}

fn saga(node: &Node, reader: &mut Reader<'_>) {
    let mut fields = Fields::of(node, "saga instance", reader);
    let status = fields.optional("status");
    fields.allow("state");
    fields.allow("result");
    fields.finish(reader);

    if let Some(status) = status
        && let Some(text) = reader.text(status)
        && !STATUSES.contains(&text.as_str())
    {
        names::unknown(format!("unknown status `{text}`"), &text, STATUSES, status.span, reader);
    }
}

/// Checks that some saga reacts to a timer with this name.
fn timer(node: &Node, app: &App, reader: &mut Reader<'_>) {
    let Some(text) = reader.text(node) else { return };
    let triggers = app.sagas.values().flat_map(|saga| saga.on_event.keys());
    let known: Vec<&str> = triggers
        .filter_map(|trigger| match trigger {
            Trigger::Timer { timer } => Some(timer.as_str()),
            Trigger::Event { .. }
            | Trigger::Work { .. }
            | Trigger::Signal { .. }
            | Trigger::Schedule { .. }
            | Trigger::Parent { .. } => None,
        })
        .collect();

    if !known.contains(&text.as_str()) {
        names::unknown(format!("no saga has a timer `{text}`"), &text, known, node.span, reader);
    }
}
