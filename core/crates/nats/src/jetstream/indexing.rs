//! When the index of a stream is written to the tables: see [`Log`](super::log::Log).
//!
//! ```text
//!  enough recent messages, or an older one was removed ─► the stream is marked ─► IndexDue (a step of its own)
//! ```
//!
//! The step is in the same turn as the removal, so the rows of the index always match the messages. Writing a run takes
//! milliseconds, so it needs a tick: a turn writes at most one run for each stream.

use super::stream::Stream;
use super::{Input, JetStream, Limits, Output};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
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
    /// Whether the next `IndexDue` step may write runs, which is slow. A tick allows it, and so does a truncated log.
    pub(super) may_write_runs: bool,
    /// Whether an `IndexDue` step is already scheduled in this turn.
    is_queued: bool,
}

impl Indexing {
    /// Schedules an `IndexDue` step if a stream needs one. One such step serves all earlier steps, because the number of
    /// steps in a turn is limited.
    pub(super) fn queue(&mut self, cx: &mut Cx<'_, Input, Output>) {
        if !self.due.is_empty() && !self.is_queued {
            self.is_queued = true;
            cx.then(Input::IndexDue);
        }

        // A permission that no step uses must not last into a later turn.
        if !self.is_queued {
            self.may_write_runs = false;
        }
    }
}

impl Stream {
    /// The number of recent messages that become a run. Recovery does not read the messages of a run, so a stream keeps
    /// its messages recent while recovery needs their headers.
    fn run_messages(&self, limits: &Limits) -> usize {
        let needs_headers = self.expiries.iter().next().is_some()
            || self.schedules.iter().next().is_some()
            || !self.config.sources.is_empty();
        let can_have_runs = self.is_durable()
            && !needs_headers
            && self.config.max_msgs_per_subject <= MESSAGES_PER_SUBJECT_MAX;
        if can_have_runs { limits.run_messages } else { usize::MAX }
    }

    pub(super) fn is_index_due(&self, limits: &Limits) -> bool {
        self.log.needs_maintenance(self.run_messages(limits))
    }
}

impl JetStream {
    /// Writes the indexes that are due. A stream with more work stays due, and continues with the next tick.
    pub(super) fn on_index_due(&mut self, cx: &mut Cx<'_, Input, Output>) {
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
