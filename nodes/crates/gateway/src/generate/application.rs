//! Finds the commands, signals, sagas, views and jobs among the paths of an OpenAPI document.

use super::schema::{Definitions, Reader, Type, items};
use super::view::{View, add_enums};
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::{App, Subject};
use serde_json::Value;
use std::collections::BTreeMap;

/// The types of payloads, by the name of their aggregate or saga, and then by their own name.
pub(super) type Messages = BTreeMap<String, BTreeMap<String, Type>>;

#[derive(Debug)]
pub(super) struct Job {
    pub(super) payload: Type,
    pub(super) result: Type,
}

/// A saga that a command can wait for.
#[derive(Debug)]
pub(super) struct Saga {
    /// The aggregate types whose events start it.
    pub(super) started_by: Vec<String>,
    pub(super) result: Type,
}

#[derive(Debug, Default)]
pub(super) struct Application {
    pub(super) commands: Messages,
    /// Only for the commands that can have a reply.
    pub(super) replies: Messages,
    pub(super) sagas: BTreeMap<String, Saga>,
    pub(super) signals: Messages,
    pub(super) views: BTreeMap<String, View>,
    pub(super) jobs: BTreeMap<String, Job>,
    pub(super) definitions: Definitions,
}

impl Application {
    pub(super) fn of(app: &App) -> Self {
        let mut document = crate::openapi::document(app);
        for projection in app.projections.values() {
            if let Some(row) = row_schema(&mut document, projection.name.as_str()) {
                add_enums(row, &app.types.of(&Subject::Row(projection.name.clone())));
            }
        }

        let mut application = Self::read(&document);
        for projection in app.projections.values() {
            if let Some(view) = application.views.get_mut(projection.name.as_str()) {
                view.add_references_and_words(projection);
            }
        }
        application
    }

    pub(super) fn read(document: &Value) -> Self {
        let mut application = Self::default();
        let mut reader = Reader::new(document);

        for (path, item) in document["paths"].as_object().into_iter().flatten() {
            match path.split('/').collect::<Vec<_>>()[..] {
                ["", "v1", "commands", aggregate, "{id}"] => {
                    application.commands.insert(aggregate.to_owned(), commands(&mut reader, &item["post"]));
                    application.replies.insert(aggregate.to_owned(), replies(&mut reader, &item["post"]));
                }
                ["", "v1", "results", saga, "{stream_seq}"] => {
                    let result = property(&mut reader, response(&item["get"]), "result");
                    let started_by = aggregates_that_start(document, saga);
                    application.sagas.insert(saga.to_owned(), Saga { started_by, result });
                }
                ["", "v1", "signal", saga, "{id}", signal] => {
                    let payload = property(&mut reader, request(&item["post"]), "payload");
                    application
                        .signals
                        .entry(saga.to_owned())
                        .or_default()
                        .insert(signal.to_owned(), payload);
                }
                ["", "v1", "query", view, "{id}"] => {
                    let row = &reader.follow(response(&item["get"]))["properties"]["row"];
                    application.views.insert(view.to_owned(), View::read(&mut reader, row));
                }
                ["", "v1", "jobs", effect, "take"] => {
                    let complete = &document["paths"][format!("/v1/jobs/{effect}/complete")];
                    let payload = property(&mut reader, response(&item["post"]), "payload");
                    let result = property(&mut reader, request(&complete["post"]), "result");
                    application.jobs.insert(effect.to_owned(), Job { payload, result });
                }
                _ => {}
            }
        }

        application.definitions = reader.finish();
        application
    }
}

fn row_schema<'a>(document: &'a mut Value, view: &str) -> Option<&'a mut Value> {
    let result = response(&document["paths"][format!("/v1/query/{view}/{{id}}")]["get"]);
    let row = &Reader::new(document).follow(result)["properties"]["row"];
    let pointer = row["$ref"].as_str()?.strip_prefix('#')?.to_owned();
    document.pointer_mut(&pointer)
}

fn commands<'a>(reader: &mut Reader<'a>, operation: &'a Value) -> BTreeMap<String, Type> {
    let mut commands = BTreeMap::new();
    for body in items(&request(operation)["oneOf"]) {
        if let Some(name) = reader.follow(body)["properties"]["command"]["const"].as_str() {
            commands.insert(name.to_owned(), property(reader, body, "payload"));
        }
    }
    commands
}

fn replies<'a>(reader: &mut Reader<'a>, operation: &'a Value) -> BTreeMap<String, Type> {
    let parts = items(&response(operation)["allOf"]);
    let schemas = parts.filter_map(|part| part["properties"]["reply"]["x-replies"].as_object()).flatten();
    schemas.map(|(command, schema)| (command.clone(), reader.read(schema))).collect_tree()
}

/// The aggregate types whose commands have this saga among the values of `wait`.
fn aggregates_that_start(document: &Value, saga: &str) -> Vec<String> {
    let can_wait = |item: &Value| {
        let waits = items(&item["post"]["parameters"]).filter(|parameter| parameter["name"] == "wait");
        waits.flat_map(|wait| items(&wait["schema"]["enum"])).any(|name| name == saga)
    };

    let paths = document["paths"].as_object().into_iter().flatten().filter(|(_, item)| can_wait(item));
    let aggregates = paths.filter_map(|(path, _)| path.strip_prefix("/v1/commands/")?.strip_suffix("/{id}"));
    aggregates.map(str::to_owned).collect()
}

fn property<'a>(reader: &mut Reader<'a>, object: &'a Value, name: &str) -> Type {
    reader.read(&reader.follow(object)["properties"][name])
}

fn request(operation: &Value) -> &Value {
    &operation["requestBody"]["content"]["application/json"]["schema"]
}

fn response(operation: &Value) -> &Value {
    &operation["responses"]["200"]["content"]["application/json"]["schema"]
}
