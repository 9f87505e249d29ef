//! When the index of a stream is written to the tables: see [`Log`](super::log::Log).
//!
//! ```text
//!  enough recent messages, or an older one was removed ─► the stream is marked ─► IndexDue (a step of its own)
//! ```
//!
//! The step is in the same turn as the removal, so the rows of the index always match the messages. Writing a run takes
//! milliseconds, so it needs a tick: a turn writes at most one run for each stream.

use super::stream::Stream;
use super::{Effect, Input, JetStream, Limits};
use cloudlysis_core::cx::Cx;
use cloudlysis_core::halt::Halt;
use std::collections::BTreeSet;
use std::sync::Arc;

/// With a higher limit for each subject, each publish would read too many runs.
const MESSAGES_PER_SUBJECT_MAX: i64 = 64;

/// Not durable.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Indexing {
    /// Streams that must write their index.
    pub(super) due: BTreeSet<Arc<str>>,
    /// Streams whose logs may read rows.
    pub(super) with_runs: BTreeSet<Arc<str>>,
    /// Whether the next step may write runs.
    pub(super) may_write_runs: bool,
    is_queued: bool,
}

impl Indexing {
    /// One step serves all earlier ones, because the steps of a turn are limited.
    pub(super) fn queue(&mut self, cx: &mut Cx<'_, Input, Effect>) {
        if !self.due.is_empty() && !std::mem::replace(&mut self.is_queued, true) {
            cx.then(Input::IndexDue);
        }
        self.may_write_runs &= self.is_queued;
    }
}

impl Stream {
    /// The number of recent messages that become a run. Recovery does not read the messages of a run, so a stream keeps
    /// its messages recent while recovery needs their headers.
    fn run_messages(&self, limits: &Limits) -> usize {
        let needs_headers = self.expiries.iter().next().is_some()
            || self.schedules.iter().next().is_some()
            || !self.config.sources.is_empty();
        let is_flushed = self.is_durable()
            && !needs_headers
            && self.config.max_msgs_per_subject <= MESSAGES_PER_SUBJECT_MAX;
        if is_flushed { limits.run_messages } else { usize::MAX }
    }

    pub(super) fn is_index_due(&self, limits: &Limits) -> bool {
        self.log.needs_maintenance(self.run_messages(limits))
    }
}

impl JetStream {
    pub(super) fn on_index_due(&mut self, cx: &mut Cx<'_, Input, Effect>) {
        let may_write_run = std::mem::take(&mut self.indexing.may_write_runs);
        self.indexing.is_queued = false;
        for name in std::mem::take(&mut self.indexing.due) {
            let Some(stream) = self.streams.get_mut(&name) else { continue };
            stream.log.maintain(stream.run_messages(&self.limits), may_write_run, cx);
            if stream.is_index_due(&self.limits) {
                self.indexing.due.insert(name.clone());
            }
            if stream.log.has_runs() {
                self.indexing.with_runs.insert(name);
            }
        }
    }

    /// Fails if a log could not read its rows.
    pub(super) fn check_reads(&self) -> Result<(), Halt> {
        self.indexing
            .with_runs
            .iter()
            .filter_map(|name| self.streams.get(name))
            .try_for_each(|stream| stream.log.check_reads())
    }
}
