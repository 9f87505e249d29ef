//! A world that repeats a recorded instance: when its messages are sent, and how its steps end.

use super::observe::Step;
use super::{WorkKey, World};
use cloudlysis_core::aggregate::Reply;
use cloudlysis_core::program::contract::Refusal;
use serde_json::Value;

impl World<'_> {
    /// Sends the next message of a recording, if the steps before it have been requested.
    pub(super) fn continue_recording(&mut self) {
        let requested = self.observed.steps.len() as u64;
        if let Some((at, _)) = self.commands.awaits_steps.take_if(|(_, steps)| *steps <= requested) {
            self.schedule_request(at);
        }
    }

    /// Whether a step was done in the recording, and the payload of its outcome.
    pub(super) fn recorded_outcome(&self, key: &WorkKey) -> Option<(bool, Value)> {
        let (recording, work) = (self.simulation.recording.as_ref()?, &self.observed.steps.get(key)?.work);
        let is_earlier = |other: &&Step| {
            other.work.name == work.name && other.work.item == work.item && other.work.nth < work.nth
        };
        let (outcome, payload) = recording.outcome(
            &work.name,
            work.item.as_ref(),
            self.observed.steps.values().filter(is_earlier).count(),
        )?;
        Some((outcome.is_done(), payload.clone()))
    }

    pub(super) fn recorded_reply(&self, key: &WorkKey) -> Reply {
        let (is_done, payload) = self.recorded_outcome(key).unwrap_or((true, Value::Null));
        if !is_done {
            let text = |field: &str| payload[field].as_str().unwrap_or_default();
            return Reply::Refused(Refusal::new(text("code"), text("message")));
        }
        // Not the recorded sequence: the runner would find that this stream has lost messages.
        let (seq, version) = (self.observed.last_event, payload["version"].as_u64().unwrap_or(1));
        Reply::Accepted { command_id: key.1.clone(), seq, version, duplicate: false }
    }
}
