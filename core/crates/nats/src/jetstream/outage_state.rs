//! The state that survives a failure of the store. It is the part that has no rows in the tables and that the recovered
//! machine can use.
//!
//! - Memory streams and their consumers continue.
//! - The inboxes of pull requests are remembered, so that the clients are told to send their requests again.
//! - The captured subjects are remembered, so that publishers are told why their messages are not stored.

use super::api::ApiError;
use super::capture::Captures;
use super::consumer::Consumer;
use super::error::{store_failed, unavailable};
use super::stream::Stream;
use super::{JetStream, Publish, Response};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::halt::StoreError;
use cloudlysis_machine::wire::headers::NATS_MSG_ID;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of remembered inboxes. Other clients wait until their pull requests expire.
const INBOXES_MAX: usize = 1 << 16;

/// See the module documentation.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct OutageState {
    captures: Captures,
    in_memory: BTreeMap<Arc<str>, Stream>,
    inboxes: BTreeSet<String>,
}

impl OutageState {
    /// Whether a stream captures the subject.
    #[must_use]
    pub fn captures(&self, subject: &str) -> bool {
        self.captures.stream_of(subject).is_some()
    }

    /// Remembers the inbox of a pull request.
    pub fn remember_inbox(&mut self, inbox: String) {
        if self.inboxes.len() < INBOXES_MAX {
            self.inboxes.insert(inbox);
        }
    }

    /// The inboxes of pull requests.
    pub fn inboxes(&self) -> impl Iterator<Item = &str> {
        self.inboxes.iter().map(String::as_str)
    }

    /// The response to a publish while the store is not available. It says "not stored" only if that is certain. It is
    /// not certain if the publish `was_tried`, or if it has a message id: then an earlier attempt may have stored it.
    #[must_use]
    pub fn publish_response(
        &self,
        publish: &Publish,
        fault: StoreError,
        was_tried: bool,
    ) -> Option<Response> {
        let stream = self.captures.stream_of(&publish.subject)?;
        // A memory stream is not rolled back with the failed turn.
        let may_be_stored = fault == StoreError::CommitUnknown || self.in_memory.contains_key(stream);
        let has_id = publish.headers.get(NATS_MSG_ID).is_some();

        let error = if (was_tried && may_be_stored) || has_id {
            unavailable()
        } else {
            match fault {
                StoreError::Full | StoreError::DiskFull => {
                    store_failed("insufficient storage resources available")
                }
                StoreError::Io | StoreError::CommitUnknown | StoreError::Busy => {
                    store_failed("input/output error")
                }
            }
        };
        Some(Response::NotPublished { stream: stream.to_string(), error })
    }

    /// The response to every other request.
    #[must_use]
    pub fn unavailable() -> ApiError {
        unavailable()
    }
}

impl JetStream {
    /// The state that survives without the store. `unanswered` are inboxes whose last messages were never sent.
    #[must_use]
    pub fn outage_state(&self, unanswered: &[String]) -> OutageState {
        let now = self.clock.unwrap_or_default();
        let mut in_memory = BTreeMap::new();
        for (name, stream) in self.streams.iter().filter(|(_, stream)| !stream.is_durable()) {
            let mut stream = stream.clone();
            stream.batches.clear();
            stream.fast_batches.clear();

            // The consumers continue as after a restart, but from their current state.
            for (name, consumer) in &mut stream.consumers {
                consumer.flush(now);
                *consumer = Consumer::recovered(consumer.row(name), &self.limits);
            }
            in_memory.insert(name.clone(), stream);
        }
        let mut remains =
            OutageState { captures: self.captures.clone(), in_memory, inboxes: BTreeSet::new() };

        let push_subjects: BTreeSet<&str> =
            self.deliver_subjects().map(|(subject, _)| subject).collect_tree();
        let pull_inboxes =
            unanswered.iter().map(String::as_str).filter(|inbox| !push_subjects.contains(inbox));
        for inbox in self.inboxes().chain(pull_inboxes) {
            remains.remember_inbox(inbox.to_owned());
        }
        remains
    }

    /// Restores the state that survived, before the first input. If the store has a stream with the same name or with
    /// overlapping subjects, the stream in the store wins.
    pub fn restore_outage_state(&mut self, remains: OutageState) {
        for (name, memory_stream) in remains.in_memory {
            let has_overlap =
                self.streams.values().any(|stream| stream.overlaps(&memory_stream.rules.subjects));
            if !has_overlap && !self.streams.contains_key(&name) {
                self.insert_recovered(memory_stream);
            }
        }
    }
}
