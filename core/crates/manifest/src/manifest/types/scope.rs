//! The variables that an expression can read at a place in a manifest, for editors.
//!
//! The manifest may be half written. Its program need not be a part of the application yet.

use super::Subject;
use super::inference::Inference;
use super::inputs::{self, variables};
use super::sagas::Saga;
use crate::access;
use crate::cel::{self, Checker, Definitions, Type, Variables};
use crate::manifest::json_schema::FileKind;
use crate::manifest::timer::{FIRED, SIGNAL};
use crate::manifest::trigger::SCHEDULE;
use crate::manifest::{App, Trigger, WorkOutcome, for_rows};
use crate::program::reader::Reader;
use crate::program::shared_definitions::signature;
use crate::source::yaml::{Node, Yaml};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::calendar::Zones;
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default)]
pub struct Scope {
    pub variables: Variables,
    definitions: Definitions,
    zones: Zones,
}

impl Scope {
    /// `path` has each object from the root of the file to the expression, with the key that leads on.
    #[must_use]
    pub fn at(app: &App, kind: FileKind, path: &[(&Node, &str)]) -> Self {
        let Some((root, _)) = path.first() else { return Self::default() };

        let mut errors = Vec::new();
        let mut reader = Reader::new("", &mut errors);
        app.definitions.add_to(&mut Node::clone(root), &mut reader);

        let owner = name(root.field(kind.as_str()).and_then(Node::as_text).unwrap_or_default());
        let mut scope = Self {
            variables: inputs_of(app, kind, owner, &long_keys(kind, path)),
            definitions: reader.definitions().clone(),
            zones: app.zones.clone(),
        };
        for (object, key) in path {
            scope.add_declared(app, object, key);
        }
        scope
    }

    /// `None` if the expression cannot be parsed.
    #[must_use]
    pub fn type_of(&self, source: &str) -> Option<Type> {
        let names = Vec::from_iter(self.variables.keys().map(String::as_str));
        let parsed = cel::parse(source.trim_start_matches('='), &names, &self.definitions).ok()?;
        Some(Checker::new(&self.variables, &self.zones).check(&parsed.root))
    }

    fn type_of_node(&self, node: &Node) -> Type {
        let Some(source) = node.as_text() else { return Type::of_json(&node.to_json()) };
        self.type_of(source).unwrap_or_else(Type::dynamic)
    }

    /// Adds the variables that an object declares for its field `key`.
    fn add_declared(&mut self, app: &App, object: &Node, key: &str) {
        let other = |field: &str| object.field(field).filter(|_| field != key);

        // Steps can read each other in any order.
        let steps = object.field("steps").map(Node::entries).unwrap_or_default();
        for _ in steps {
            let types =
                Vec::from_iter(steps.iter().map(|(name, step)| (name.text.clone(), self.type_of_node(step))));
            if types.iter().all(|(name, of)| self.variables.get(name) == Some(of)) {
                break;
            }
            self.variables.extend(types);
        }

        for (variable, list) in other("for").map(Node::entries).unwrap_or_default() {
            self.variables.insert(variable.text.clone(), self.type_of_node(list).item());
        }
        if let Some(list) = other("for_each").filter(|list| list.value != Yaml::Null) {
            self.variables.insert("item".to_owned(), self.type_of_node(list).item());
        }
        for (variable, query) in other(for_rows::FIELD).map(Node::entries).unwrap_or_default() {
            let view = name(query.field("view").and_then(Node::as_text).unwrap_or_default());
            self.variables.insert(variable.text.clone(), inputs::row(app.types.of(&Subject::Row(view))));
        }
    }
}

/// The keys that the place has in the long form. A part that several programs share counts as one of the first.
fn long_keys<'n>(kind: FileKind, path: &[(&'n Node, &'n str)]) -> Vec<&'n str> {
    let first = |key: &'n str| key.split(',').next().unwrap_or_default().trim();
    let keys_of = |section| {
        path[0].0.field(section).into_iter().flat_map(Node::entries).map(|(key, _)| key.text.as_str())
    };
    let keys = Vec::from_iter(path.iter().map(|(_, key)| *key));

    if let (FileKind::Saga, Some((step, _))) = (kind, path.iter().find(|(_, key)| *key == "undo")) {
        let names = ["name", "command", "effect", "saga"].into_iter().filter_map(|field| step.field(field));
        let name = names.filter_map(|name| name.field("name").unwrap_or(name).as_text()).next();
        return vec!["compensation", name.and_then(|name| name.rsplit('.').next()).unwrap_or_default()];
    }

    match (kind, &keys[..]) {
        (FileKind::Aggregate, ["refusals", name, ..]) => {
            let commands = path[0].0.field("commands").into_iter().flat_map(Node::entries);
            let uses = |program: &Node| {
                program
                    .field("refuse_if")
                    .into_iter()
                    .flat_map(Node::items)
                    .any(|item| item.as_text() == Some(name))
            };
            vec![
                "commands",
                commands
                    .filter(|(_, program)| uses(program))
                    .map(|(key, _)| key.text.as_str())
                    .next()
                    .unwrap_or_default(),
            ]
        }
        (FileKind::Projection, ["view_id"]) => {
            vec!["on", keys_of("on").next().map(first).unwrap_or_default()]
        }
        (FileKind::Projection, ["on", triggers, "view_id" | "for_each"]) => vec!["on", first(triggers)],
        (FileKind::Projection, ["on", triggers, ..]) => vec!["on", first(triggers), "project"],
        (FileKind::Saga, ["correlate", aggregate]) if !aggregate.contains('.') => {
            let mut triggers = keys_of("on_event").flat_map(|key| key.split(',')).map(str::trim);
            vec![
                "correlate",
                triggers.find(|trigger| trigger.split('.').next() == Some(aggregate)).unwrap_or_default(),
            ]
        }
        (FileKind::Saga, ["on_event", triggers, ..]) => vec!["on_event", first(triggers)],
        _ => keys,
    }
}

/// An invalid name becomes one that has no types.
fn name(text: &str) -> Name {
    Name::parse(text).or_else(|_| Name::parse("not-a-valid-name")).expect("the second one is valid")
}

fn names(text: &str) -> (Name, Name) {
    let (first, second) = text.split_once('.').unwrap_or_default();
    (name(first), name(second))
}

/// What the platform gives to the program at these keys of the manifest of `owner`.
fn inputs_of(app: &App, kind: FileKind, owner: Name, keys: &[&str]) -> Variables {
    use FileKind::{Aggregate, Definitions, Effect, Projection, Role, Saga, Schedule, Webhook};

    let of = |subject| app.types.of(&subject);
    let of_pair = |subject: fn(Name, Name) -> Subject, (first, second)| of(subject(first, second));
    let event = |names| ("event", inputs::event(of_pair(Subject::Event, names)));
    let state = ("state", app.state_type(&owner));
    let instance = ("state", of(Subject::Instance(owner.clone())));

    match (kind, keys) {
        (Definitions, [head, ..]) | (_, ["define", head, ..]) => {
            let (_, parameters) = signature(head);
            parameters.into_iter().flatten().map(|name| (name, Type::dynamic())).collect_tree()
        }
        (Aggregate, ["commands", own, ..]) => {
            variables([state, ("command", inputs::command(of(Subject::Command(owner, name(own)))))])
        }
        (Aggregate, ["events", _, "upcast", ..]) => variables([("event", inputs::event(Type::dynamic()))]),
        (Aggregate, ["events", own, ..]) => variables([state, event((owner, name(own)))]),
        (Aggregate, ["unique", ..]) => variables([state]),
        (Projection, ["on", source, "project", ..]) => {
            variables([event(names(source)), ("view", of(Subject::Row(owner)))])
        }
        (Projection, ["on", source, ..]) | (Saga, ["correlate", source]) => variables([event(names(source))]),
        (Saga, ["on_event" | "compensation", trigger, ..]) => {
            variables([instance, ("event", message(app, &owner, trigger))])
        }
        (Saga, ["migrate", ..]) => variables([instance]),
        (Effect, _) => variables([("command", inputs::call(of(Subject::Call(owner))))]),
        (Schedule, _) => variables([("occurrence", inputs::occurrence())]),
        (Webhook, _) => inputs::delivery(),
        (Role, ["commands", rule, ..]) => {
            access::variables([("payload", of_pair(Subject::Command, names(rule)))])
        }
        (Role, ["signals", rule, ..]) => {
            access::variables([("payload", of_pair(Subject::Signal, names(rule)))])
        }
        (Role, ["views", view, ..]) => access::variables([("row", of(Subject::Row(name(view))))]),
        _ => Variables::new(),
    }
}

/// The `event` of a saga for a trigger, or for the compensation of a step.
fn message(app: &App, saga: &Name, key: &str) -> Type {
    let none = BTreeMap::new();
    let works = app.sagas.get(saga).map_or(&none, |def| &def.works);
    let (first, second) = names(key);

    let trigger = match (first.as_str(), WorkOutcome::parse(second.as_str()), works.get(&name(key))) {
        (_, _, Some((kind, _))) => Trigger::Work { work: name(key), outcome: kind.outcomes().0 },
        (SIGNAL, ..) => Trigger::Signal { signal: second },
        (SCHEDULE, ..) => Trigger::Schedule { schedule: second },
        _ if app.aggregates.contains_key(&first) => Trigger::Event { aggregate: first, event: second },
        (_, Some(outcome), _) => Trigger::Work { work: first, outcome },
        _ if second.as_str() == FIRED => Trigger::Timer { timer: first },
        _ if key == Trigger::PARENT_STARTED.to_string() => Trigger::PARENT_STARTED,
        _ => return Type::dynamic(),
    };
    Inference::with(app.types.clone()).trigger(Saga { name: saga, works }, &trigger)
}
