//! Runs one test: its steps one after the other, up to the first one that is not as expected.

use crate::compare::{Difference, compare};
use crate::format::{Action, Expected, Section, Step};
use crate::test_case::Test;
use crate::world::{NotDone, Response, World};
use cloudlysis_core::program::contract::Refusal;
use cloudlysis_core::source::yaml::{Node, Span, Yaml};
use serde_json::{Value, json};

/// Why a test failed.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct StepFailure {
    /// The step: `command booking.book b-1`.
    pub(crate) step: String,
    pub(crate) span: Span,
    /// What happened that the test does not expect.
    pub(crate) notes: Vec<String>,
    pub(crate) differences: Vec<Difference>,
}

/// Runs a test in a world that has just begun.
pub(crate) fn run(test: &Test, world: &World) -> Result<(), StepFailure> {
    let mut world = world.of_test(&test.responses);
    let mut steps = test.given.iter().chain(&test.steps);
    steps.try_for_each(|step| run_step(step, &mut world))
}

fn run_step(step: &Step, world: &mut World) -> Result<(), StepFailure> {
    world.begin_step();
    let denial = step.rights.as_ref().and_then(|rights| world.why_denied(rights, &step.action));
    let is_denied = denial.is_some();
    let mut notes = Vec::from_iter(denial.filter(|_| !step.expected.has(Section::Denied)));

    let done = if is_denied { Ok(Ok(Value::Null)) } else { act(step, world) };
    let response = done.unwrap_or_else(|error| {
        notes.push(error.to_string());
        Ok(Value::Null)
    });
    notes.extend(surprises(&step.expected, response.as_ref().err(), world));

    let mut differences = Vec::new();
    // After an action that was not carried out, everything else differs too.
    if notes.is_empty() {
        match all_differences(&step.expected, &response, is_denied, world) {
            Ok(found) => differences = found,
            Err(error) => notes.push(error.to_string()),
        }
    }
    if notes.is_empty() && differences.is_empty() {
        return Ok(());
    }

    // A call that is still in flight is a likely cause of the differences.
    if notes.is_empty() {
        for effect in world.unanswered_effects() {
            notes.push(format!("effect {effect} has no response: `effects` or `respond` gives one"));
        }
    }
    Err(StepFailure { step: step.action.to_string(), span: step.span, notes, differences })
}

/// Refusals, dead letters and the like fail a step, unless it has a section for them.
fn surprises(expected: &Expected, refusal: Option<&Refusal>, world: &World) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(Refusal { code, message, .. }) = refusal
        && !expected.has(Section::Refusal)
    {
        notes.push(format!("refused: {code}: {message}"));
    }
    for trouble in world.troubles() {
        let is_expected = trouble.section.is_some_and(|section| expected.has(section));
        if !is_expected {
            notes.push(trouble.text);
        }
    }
    notes
}

fn act(step: &Step, world: &mut World) -> Result<Response, NotDone> {
    let done = |()| Ok(Value::Null);
    match &step.action {
        Action::Command { aggregate, name, id, payload, caller } => {
            let caller = step.rights.as_ref().map(|rights| &*rights.caller.name).or(caller.as_deref());
            world.command(aggregate, id, name, payload, caller)
        }
        Action::Event { aggregate, name, id, payload } => {
            world.append(aggregate, id, name, payload).map(done)
        }
        Action::Signal { saga, name, id, payload } => world.signal(saga, id, name, payload),
        Action::Webhook { webhook, body, headers } => world.webhook(webhook, body, headers),
        Action::Schedule { schedule } => world.trigger(schedule),
        Action::Migrate { saga, id, state } => world.migrate(saga, id, state),
        Action::Response { responses } => world.respond(responses).map(done),
        Action::Wait { ms, .. } => world.wait(*ms).map(done),
        Action::Until { at } => world.wait_until(*at).map(done),
    }
}

/// Compares each written section with the world. `response` is that of the step's action.
fn all_differences(
    expected: &Expected,
    response: &Response,
    is_denied: bool,
    world: &World,
) -> Result<Vec<Difference>, NotDone> {
    let mut found = Vec::new();
    for (section, node) in expected.sections() {
        let keys: Vec<&str> = match &node.value {
            Yaml::Map(entries) => entries.iter().map(|(key, _)| key.text.as_str()).collect(),
            Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) | Yaml::List(_) => {
                Vec::new()
            }
        };
        let actual = match section {
            Section::Denied => is_denied.into(),
            Section::Refusal => json!(response.as_ref().err()),
            Section::Reply => json!(response.as_ref().ok()),
            Section::Queries => world.queries(&node.to_json()),
            Section::DeadLetters => causes(node, world.actual(section, &keys)?),
            Section::Events
            | Section::Views
            | Section::Work
            | Section::Requests
            | Section::Sagas
            | Section::State
            | Section::Timers
            | Section::ManualAction => world.actual(section, &keys)?,
        };
        found.extend(compare(node, &actual, section.name()));
    }
    Ok(found)
}

/// The causes of dead letters in the form in which the test expects them: their number, or texts that they contain.
fn causes(expected: &Node, actual: Value) -> Value {
    let Value::Array(causes) = actual else { return actual };
    let Yaml::List(items) = &expected.value else { return causes.len().into() };

    let mut texts: Vec<&str> = items
        .iter()
        .filter_map(|item| match &item.value {
            Yaml::Text(text) => Some(text.as_str()),
            Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::List(_) | Yaml::Map(_) => None,
        })
        .collect();

    // A cause that contains an expected text is replaced by it, so that the two compare as equal. Each text counts once.
    let as_expected = |cause: Value| {
        let found = texts.iter().position(|text| cause.as_str().is_some_and(|cause| cause.contains(text)));
        found.map_or(cause, |at| Value::from(texts.remove(at)))
    };
    causes.into_iter().map(as_expected).collect()
}
