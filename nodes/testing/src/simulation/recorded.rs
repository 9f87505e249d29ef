//! Histories of saga instances, as `saga export` writes them: their stories, and simulations of them with faults.
//!
//! Such a simulation has one saga, and no aggregates or views. Commands and calls get their recorded answers, or succeed if
//! there is none. A recorded event or signal is sent when the instance has requested the steps that came before it.

use super::Simulation;
use super::scenario::{Message, MessageKind, MessageType, Request, Start};
use super::story::{InstanceStory, Story, StoryLine, payload_text, work_text};
use crate::sources::Sources;
use cloudlysis_core::manifest::{App, SagaDef, SourceFile, Trigger, WorkOutcome};
use cloudlysis_core::saga::history::{Decided, Difference, Received, SagaHistory};
use cloudlysis_core::wire::id::Name;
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
    /// The outcome of the `nth` request of a step, counted from 0.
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

/// Why a history cannot be simulated with faults.
#[derive(Debug, Error)]
pub enum RecordedError {
    #[error("the application has no saga `{0}`")]
    UnknownSaga(Name),
    #[error("its history does not begin with an event of an aggregate")]
    NoFirstEvent,
}

impl Simulation {
    /// A simulation of one recorded instance, with the services and exceptions of this one.
    ///
    /// # Errors
    /// When the instance cannot be started.
    pub fn of_history(&self, history: &SagaHistory) -> Result<Self, RecordedError> {
        let SagaHistory { tenant_id: tenant, saga, correlation, entries, .. } = history;
        let def = self.app.sagas.get(saga).ok_or_else(|| RecordedError::UnknownSaga(saga.clone()))?;
        let first = entries.first().filter(|entry| entry.received.event_message(tenant).is_some());
        let at = first.ok_or(RecordedError::NoFirstEvent)?.at;
        let (mut recording, mut steps, mut since) = (Recording::default(), 0, at);
        for entry in entries {
            let Received::Message { trigger, event } = &entry.received else { continue };
            let payload = event["payload"].clone();
            let message = match &**trigger {
                Trigger::Event { aggregate, event: name } => entry
                    .received
                    .event_message(tenant)
                    .map(|message| (MessageKind::Event, aggregate, name, message.id)),
                Trigger::Signal { signal } => Some((MessageKind::Signal, saga, signal, correlation.clone())),
                Trigger::Work { work, outcome } => {
                    recording
                        .outcomes
                        .entry((work.clone(), event["item"].to_string()))
                        .or_default()
                        .push((*outcome, payload.clone()));
                    None
                }
                Trigger::Timer { .. } | Trigger::Schedule { .. } => None,
            };
            if let Some((kind, owner, name, id)) = message {
                let message = Message {
                    of: MessageType { kind, owner: owner.clone(), name: name.clone() },
                    id,
                    payload,
                };
                let start = recording
                    .requests
                    .len()
                    .checked_sub(1)
                    .map_or(Start::Beginning, |before| Start::AcceptedAndSteps(before, steps));
                recording.requests.push(Request {
                    tenant: tenant.clone(),
                    message,
                    start,
                    after_ms: entry.at.ms_since(since),
                });
                since = entry.at;
            }
            if !entry.decided.work.is_empty() {
                (steps, since) = (steps + entry.decided.work.len() as u64, entry.at);
            }
        }
        let app = App {
            aggregates: BTreeMap::new(),
            projections: BTreeMap::new(),
            schedules: BTreeMap::new(),
            sagas: [(saga.clone(), Arc::clone(def))].into(),
            ..App::clone(&self.app)
        };
        let mut allowed = self.allowed.clone();
        // On another path it may wait for an event that is not in its history.
        allowed.waiting.insert(saga.clone());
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
            recording: Some(recording),
            ..self.clone()
        })
    }
}

/// The story of a history, with the lines of these manifests.
#[must_use]
pub fn describe_history(history: &SagaHistory, def: &SagaDef, manifests: &[SourceFile]) -> Story {
    let (sources, mut instance, mut story) =
        (Sources::of(manifests), InstanceStory::default(), Story::default());
    for entry in &history.entries {
        let mut lines = Vec::new();
        if let Received::Message { trigger, event } = &entry.received
            && !payload_text(&event["payload"]).is_empty()
        {
            lines.push((None, format!("{trigger}{}", payload_text(&event["payload"]))));
        }
        lines.extend(instance.next(entry, (def, &history.correlation), &sources));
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
pub fn describe_difference(
    Difference { received, recorded, instead, error, .. }: &Difference,
) -> Vec<String> {
    let parts = |Decided { work, timers, status }: &Decided| -> Vec<String> {
        let timers =
            timers.iter().map(|(name, due)| format!("waits for timer `{name}`, due {}", due.rfc3339()));
        work.iter()
            .map(|step| format!("requests {}", work_text(step)))
            .chain(timers)
            .chain([format!("is {status}")])
            .collect()
    };
    let (before, mut after) = (parts(recorded), instead.as_ref().map(parts).unwrap_or_default());
    after.extend(error.iter().map(|error| format!("fails: {error}")));
    if after.is_empty() {
        after.push("does not get this message".to_owned());
    }
    // If only the order or the number of steps differs, all of them are shown.
    let shows_all =
        before.iter().all(|part| after.contains(part)) && after.iter().all(|part| before.contains(part));
    let mut lines = vec![format!("after {received}:")];
    for (sign, parts, others) in [('-', &before, &after), ('+', &after, &before)] {
        lines.extend(
            parts
                .iter()
                .filter(|part| shows_all || !others.contains(part))
                .map(|part| format!("  {sign} {part}")),
        );
    }
    lines
}
