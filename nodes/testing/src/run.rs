//! Runs one test: its steps one after the other, up to the first one that is not as expected.

use crate::compare::{Difference, compare};
use crate::format::{Action, Expected, Section, Step, Test};
use crate::world::{Answer, NotDone, World};
use cloudlysis_core::manifest::yaml::{Node, Span, Yaml};
use cloudlysis_core::program::contract::Refusal;
use serde_json::{Value, json};

/// Why a test failed.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Failed {
    /// The step: `command booking.book b-1`.
    pub(crate) step: String,
    pub(crate) span: Span,
    /// What happened that the test does not expect.
    pub(crate) notes: Vec<String>,
    pub(crate) differences: Vec<Difference>,
}

/// Runs a test in a world that has just begun.
pub(crate) fn run(test: &Test, world: &World) -> Result<(), Failed> {
    let mut world = world.of_test(&test.answers);
    let mut steps = test.given.iter().chain(&test.steps);
    steps.try_for_each(|step| run_step(step, &mut world))
}

fn run_step(step: &Step, world: &mut World) -> Result<(), Failed> {
    world.begin_step();
    let answer = act(&step.action, world);
    let mut notes = Vec::new();
    let mut differences = Vec::new();
    let refusal = match answer {
        Ok(answer) => answer.err(),
        Err(error) => {
            notes.push(error.to_string());
            None
        }
    };
    if let Some(Refusal { code, message, .. }) = &refusal
        && !step.expected.has(Section::Refusal)
    {
        notes.push(format!("refused: {code}: {message}"));
    }
    for trouble in world.troubles() {
        if !trouble.section.is_some_and(|section| step.expected.has(section)) {
            notes.push(trouble.text);
        }
    }
    // After an action that was not carried out, everything else differs too.
    if notes.is_empty() {
        let refusal = refusal.map_or(Value::Null, |refusal| json!(refusal));
        match all_differences(&step.expected, &refusal, world) {
            Ok(found) => differences = found,
            Err(error) => notes.push(error.to_string()),
        }
    }
    if notes.is_empty() && differences.is_empty() {
        return Ok(());
    }
    if notes.is_empty() {
        let unanswered = world.unanswered_effects().into_iter();
        notes.extend(
            unanswered
                .map(|effect| format!("effect {effect} has no answer: `effects` or `answer` gives one")),
        );
    }
    Err(Failed { step: step.action.to_string(), span: step.span, notes, differences })
}

fn act(action: &Action, world: &mut World) -> Result<Answer, NotDone> {
    match action {
        Action::Command { aggregate, name, id, payload } => world.command((aggregate, id), name, payload),
        Action::Event { aggregate, name, id, payload } => {
            world.append((aggregate, id), name, payload).map(Ok)
        }
        Action::Signal { saga, name, id, payload } => world.signal((saga, id), name, payload),
        Action::Schedule { schedule } => world.trigger(schedule),
        Action::Answer { answers } => world.answer(answers).map(Ok),
        Action::Wait { ms, .. } => world.wait(*ms).map(Ok),
        Action::Until { at } => world.wait_until(*at).map(Ok),
    }
}

fn all_differences(expected: &Expected, refusal: &Value, world: &World) -> Result<Vec<Difference>, NotDone> {
    let mut found = Vec::new();
    for (section, node) in expected.sections() {
        let keys: Vec<&str> = match &node.value {
            Yaml::Map(entries) => entries.iter().map(|(key, _)| key.text.as_str()).collect(),
            Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) | Yaml::List(_) => {
                Vec::new()
            }
        };
        let actual = match section {
            Section::Refusal => refusal.clone(),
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
    let as_expected = |cause: Value| {
        let found = texts.iter().position(|text| cause.as_str().is_some_and(|cause| cause.contains(text)));
        found.map_or(cause, |at| Value::from(texts.remove(at)))
    };
    causes.into_iter().map(as_expected).collect()
}
