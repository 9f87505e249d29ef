//! A JSON Schema of manifests, for editors: they complete fields, show their descriptions and mark mistakes.
//!
//! It is draft-07, which all YAML editors support. Each field has the text of `docs/reference/manifests.md`. The schema describes one
//! file: names of other files, expressions and variables are checked only by `validate`. What `validate` accepts is valid.
//!
//! Tests compare the schema with the page, and its objects with those that the readers of this module know.

mod application;
mod effect;
pub(super) mod parts;
mod programs;
mod schedule;
mod simulation;
mod test_file;
mod webhook;

use cloudlysis_machine::CollectTree;
use parts::reference;
use serde_json::{Map, Value, json};

/// A kind of file in the folder of an application.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileKind {
    App,
    Aggregate,
    Projection,
    Saga,
    Effect,
    Schedule,
    Webhook,
    /// `access/*.yaml`.
    Role,
    /// `definitions.yaml`.
    Definitions,
    /// `tests/*.yaml`.
    Test,
    /// `simulation/*.yaml`.
    Simulation,
}

impl FileKind {
    pub const ALL: [Self; 11] = [
        Self::App,
        Self::Aggregate,
        Self::Projection,
        Self::Saga,
        Self::Effect,
        Self::Schedule,
        Self::Webhook,
        Self::Role,
        Self::Definitions,
        Self::Test,
        Self::Simulation,
    ];

    /// The name of the kind. A manifest begins with it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::App => "app",
            Self::Aggregate => "aggregate",
            Self::Projection => "projection",
            Self::Saga => "saga",
            Self::Effect => "effect",
            Self::Webhook => "webhook",
            Self::Schedule => "schedule",
            Self::Role => "role",
            Self::Definitions => "definitions",
            Self::Test => "test",
            Self::Simulation => "simulation",
        }
    }

    /// The kind of the file at a path within an application.
    #[must_use]
    pub fn of_path(path: &str) -> Option<Self> {
        let stem =
            [".yaml", ".yml", ".json"].into_iter().find_map(|extension| path.strip_suffix(extension))?;
        match stem.split_once('/') {
            None => [Self::App, Self::Definitions].into_iter().find(|kind| kind.as_str() == stem),
            Some((_, name)) if name.starts_with('.') || name.contains('/') => None,
            Some((folder, _)) => Self::ALL.into_iter().find(|kind| kind.folder() == Some(folder)),
        }
    }

    const fn folder(self) -> Option<&'static str> {
        Some(match self {
            Self::App | Self::Definitions => return None,
            Self::Aggregate => "aggregates",
            Self::Projection => "projections",
            Self::Saga => "sagas",
            Self::Effect => "effects",
            Self::Schedule => "schedules",
            Self::Webhook => "webhooks",
            Self::Role => "access",
            Self::Test => "tests",
            Self::Simulation => "simulation",
        })
    }

    fn schema(self) -> Value {
        match self {
            Self::App => application::app(),
            Self::Aggregate => application::aggregate(),
            Self::Projection => application::projection(),
            Self::Saga => application::saga(),
            Self::Effect => effect::effect(),
            Self::Schedule => schedule::schedule(),
            Self::Webhook => webhook::webhook(),
            Self::Role => application::role(),
            Self::Definitions => application::definitions(),
            Self::Test => test_file::tests(),
            Self::Simulation => simulation::simulation(),
        }
    }
}

/// The schema of one kind of file.
#[must_use]
pub fn schema_of(kind: FileKind) -> Value {
    document(kind.schema(), Map::new())
}

/// One schema for all files. The fields of a file determine its kind.
#[must_use]
pub fn schema() -> Value {
    // A schedule can also have the fields `saga` and `effect`, so it comes first. The other fields recognise a manifest
    // whose first field is misspelt.
    const KINDS: [(FileKind, &[&str], &str); 9] = [
        (FileKind::Schedule, &["schedule", "cron"], "What happens at certain times."),
        (FileKind::Webhook, &["webhook", "verify"], "Signed requests of another service."),
        (
            FileKind::Aggregate,
            &["aggregate", "initial_state"],
            "An aggregate: its commands, its events and its state.",
        ),
        (FileKind::Projection, &["projection"], "A view: rows made from events, for queries."),
        (
            FileKind::Saga,
            &["saga", "starts_on", "on_event"],
            "What to do after each event, and how to undo it.",
        ),
        (FileKind::Effect, &["effect", "timeout_ms"], "A call to a service outside: HTTP or NATS."),
        (FileKind::Role, &["role"], "What callers with this role may do."),
        (FileKind::Simulation, &["simulation"], "What clients send in simulated worlds, and what must hold."),
        (FileKind::App, &["app", "egress"], "The application: its name, variables, where effects may call."),
    ];

    let all = FileKind::ALL.into_iter().filter(|kind| *kind != FileKind::Definitions);
    let definitions = all.map(|kind| (format!("{}_file", kind.as_str()), kind.schema()));

    // An empty file can still become any of them.
    let beginnings = KINDS.map(|(kind, _, text)| (kind.as_str().to_owned(), json!({ "description": text })));
    let mut other = FileKind::Definitions.schema();
    other["title"] = json!("manifest");
    other["properties"] = Value::Object(beginnings.into_iter().collect_tree());

    // Build a chain of `if` and `else` from its end, so that the first kind is tested first.
    for (kind, signs, _) in KINDS.into_iter().rev() {
        let signs: Vec<Value> = signs.iter().map(|sign| json!({ "required": [sign] })).collect();
        let file = reference(&format!("{}_file", kind.as_str()));
        other = json!({ "if": { "type": "object", "anyOf": signs }, "then": file, "else": other });
    }

    let root = json!({ "if": { "type": "array" }, "then": reference("test_file"), "else": other });
    document(root, definitions.collect_tree())
}

/// Adds the definitions that a schema refers to.
fn document(mut root: Value, mut definitions: Map<String, Value>) -> Value {
    let available: Map<String, Value> =
        programs::definitions().into_iter().chain(simulation::definitions()).collect_tree();
    let mut names = references(&root);
    names.extend(definitions.values().flat_map(references));
    while let Some(name) = names.pop() {
        if let (Some(definition), None) = (available.get(&name), definitions.get(&name)) {
            names.extend(references(definition));
            definitions.insert(name, definition.clone());
        }
    }

    root["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    if !definitions.is_empty() {
        root["definitions"] = Value::Object(definitions);
    }
    root
}

/// The names of the definitions that a schema refers to.
fn references(schema: &Value) -> Vec<String> {
    match schema {
        Value::Object(fields) => match fields.get("$ref").and_then(Value::as_str) {
            Some(path) => path.rsplit('/').next().map(str::to_owned).into_iter().collect(),
            None => fields.values().flat_map(references).collect(),
        },
        Value::Array(items) => items.iter().flat_map(references).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    }
}
