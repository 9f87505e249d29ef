//! Histories of saga instances, as `saga export` writes them: their stories, and simulations of them with faults.
//!
//! Such a simulation has one saga, and no aggregates or views. Commands and calls get their recorded answers, or succeed if
//! there is none. A recorded event or signal is sent when the instance has requested the steps that came before it.

use super::Simulation;
use super::scenario::{Message, MessageKind, MessageType, Request, Start};
use super::story::{InstanceStory, Story, StoryLine, payload_text, work_text};
use crate::sources::Sources;
use cloudlysis_core::manifest::{App, SagaDef, SourceFile, Trigger, WorkKind, WorkOutcome};
use cloudlysis_core::saga::compare::Difference;
use cloudlysis_core::saga::history::{Decided, Entry, Received, SagaHistory};
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::{CollectTree, Wall};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use thiserror::Error;

#[derive(Clone, Debug, Default)]
pub(super) struct Recording {
    pub(super) requests: Vec<Request>,
    /// The outcomes of steps with their payloads, in order, by the name and the item of the step.
    outcomes: BTreeMap<(Name, String), Vec<(WorkOutcome, Value)>>,
}

impl Recording {
    /// The messages that an instance has received since `began`, and the outcomes of its steps.
    fn of(history: &SagaHistory, began: Wall) -> Self {
        let mut recording = Self::default();
        let mut steps = 0;
        // The time of the last message or requested step. The delay of the next message counts from it.
        let mut since = began;

        for entry in &history.entries {
            let Received::Message { trigger, event } = &entry.received else { continue };
            if let Trigger::Work { work, outcome } = &**trigger {
                let outcomes =
                    recording.outcomes.entry((work.clone(), event["item"].to_string())).or_default();
                outcomes.push((*outcome, event["payload"].clone()));
            }

            if let Some(message) = message_from_outside(history, entry) {
                let previous = recording.requests.len().checked_sub(1);
                recording.requests.push(Request {
                    tenant: history.tenant_id.clone(),
                    message,
                    start: previous
                        .map_or(Start::Beginning, |previous| Start::AcceptedAndSteps(previous, steps)),
                    after_ms: entry.at.ms_since(since),
                });
                since = entry.at;
            }

            if !entry.decided.work.is_empty() {
                steps += entry.decided.work.len() as u64;
                since = entry.at;
            }
        }
        recording
    }

    /// The outcome of the `nth` request of a step, counted from 0. Later requests get the last recorded outcome.
    pub(super) fn outcome(
        &self,
        step: &Name,
        item: Option<&Value>,
        nth: usize,
    ) -> Option<&(WorkOutcome, Value)> {
        let outcomes = self.outcomes.get(&(step.clone(), item.unwrap_or(&Value::Null).to_string()))?;
        outcomes.get(nth).or(outcomes.last())
    }
}

/// The event or signal of an entry. `None` for what the simulated instance causes itself.
fn message_from_outside(history: &SagaHistory, entry: &Entry<'_>) -> Option<Message> {
    let Received::Message { trigger, event } = &entry.received else { return None };
    let message = |kind, owner: &Name, name: &Name, id| Message {
        of: MessageType { kind, owner: owner.clone(), name: name.clone() },
        id,
        payload: event["payload"].clone(),
        caller: event["caller"].as_str().map(str::to_owned),
    };

    match &**trigger {
        Trigger::Event { aggregate, event: name } => {
            let id = entry.received.event_message(&history.tenant_id)?.id;
            Some(message(MessageKind::Event, aggregate, name, id))
        }
        Trigger::Signal { signal } => {
            Some(message(MessageKind::Signal, &history.saga, signal, history.correlation.clone()))
        }
        Trigger::Work { .. } | Trigger::Timer { .. } | Trigger::Schedule { .. } | Trigger::Parent { .. } => {
            None
        }
    }
}

/// Why a history cannot be simulated with faults.
#[derive(Debug, Error)]
pub enum RecordedError {
    #[error("the application has no saga `{0}`")]
    UnknownSaga(Name),
    #[error("its history does not begin with an event of an aggregate")]
    NoFirstEvent,
    #[error("step `{0}` starts a child saga, which has a history of its own: use a simulation file")]
    StartsChild(Name),
    #[error("step `{0}` has `for_rows`, and no history has its rows: use a simulation file")]
    ReadsRows(Name),
}

impl Simulation {
    /// A simulation of one recorded instance, with the services and exceptions of this one.
    ///
    /// # Errors
    /// When the instance cannot be started.
    pub fn of_history(&self, history: &SagaHistory) -> Result<Self, RecordedError> {
        let SagaHistory { tenant_id: tenant, saga, correlation, entries, .. } = history;
        let def = self.app.sagas.get(saga).ok_or_else(|| RecordedError::UnknownSaga(saga.clone()))?;
        if let Some((step, _)) = def.steps().find(|(_, kind)| matches!(kind, WorkKind::Saga { .. })) {
            return Err(RecordedError::StartsChild(step.clone()));
        }
        if let Some(step) = def.for_rows.keys().next() {
            return Err(RecordedError::ReadsRows(step.clone()));
        }

        let first = entries.first().filter(|entry| entry.received.event_message(tenant).is_some());
        let at = first.ok_or(RecordedError::NoFirstEvent)?.at;

        let mut app = App::clone(&self.app);
        app.aggregates.clear();
        app.projections.clear();
        app.schedules.clear();
        app.sagas = [(saga.clone(), Arc::clone(def))].collect_tree();

        let mut allowed = self.allowed.clone();
        // On another path it may wait for an event that is not in its history.
        allowed.waiting.insert(saga.clone());
        // On another path it may also finish before a recorded start event.
        allowed.ignored_starts.insert(saga.clone());

        Ok(Self {
            name: format!("{saga}/{correlation}"),
            not_sent: Vec::new(),
            app: Arc::new(app),
            at,
            tenants: vec![tenant.clone()],
            given: Vec::new(),
            clients: Vec::new(),
            rules: Vec::new(),
            allowed,
            recording: Some(Recording::of(history, at)),
            ..self.clone()
        })
    }
}

/// The story of a history, with the lines of these manifests.
#[must_use]
pub fn describe_history(history: &SagaHistory, def: &SagaDef, manifests: &[SourceFile]) -> Story {
    let sources = Sources::of(manifests);
    let mut instance = InstanceStory::default();
    let mut story = Story::default();

    for entry in &history.entries {
        let mut lines = Vec::new();
        if let Received::Message { trigger, event } = &entry.received
            && !payload_text(&event["payload"]).is_empty()
        {
            lines.push((None, format!("{trigger}{}", payload_text(&event["payload"]))));
        }
        lines.extend(instance.next(entry, def, &history.correlation, &sources));
        lines.extend(entry.decided.work.iter().map(|step| (None, format!("  {}", work_text(step)))));

        let at_ms = entry.at.ms_since(history.entries[0].at);
        story.lines.extend(lines.into_iter().map(|(location, text)| StoryLine {
            at_ms,
            tenant: None,
            location,
            text,
        }));
    }
    story
}

/// What was decided (`-`), and what would be decided instead (`+`).
#[must_use]
pub fn describe_difference(difference: &Difference) -> Vec<String> {
    let Difference { received, recorded, instead, error, .. } = difference;
    let before = describe_decision(recorded);
    let mut after = instead.as_ref().map(describe_decision).unwrap_or_default();
    after.extend(error.iter().map(|error| format!("fails: {error}")));
    if after.is_empty() {
        after.push("does not get this message".to_owned());
    }

    // If only the order or the number of steps differs, all of them are shown.
    let shows_all =
        before.iter().all(|part| after.contains(part)) && after.iter().all(|part| before.contains(part));
    let mut lines = vec![format!("after {received}:")];
    for (sign, parts, others) in [('-', &before, &after), ('+', &after, &before)] {
        for part in parts.iter().filter(|part| shows_all || !others.contains(part)) {
            lines.push(format!("  {sign} {part}"));
        }
    }
    lines
}

fn describe_decision(decided: &Decided) -> Vec<String> {
    let work = decided.work.iter().map(|step| format!("requests {}", work_text(step)));
    let timers =
        decided.timers.iter().map(|(name, due)| format!("waits for timer `{name}`, due {}", due.rfc3339()));
    work.chain(timers).chain([format!("is {}", decided.status)]).collect()
}
