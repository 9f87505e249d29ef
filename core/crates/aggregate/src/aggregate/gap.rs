//! Event logs with missing events. Their commands wait until an operator restores the events, or accepts that they are
//! lost.
//!
//! ```text
//! version 5 follows 2 ─► later events are read and stored separately ─► commands: Unreadable
//!                                        │
//!   an operator accepts the gap ─► read again from the first event ─► appended at the last sequence ─► commands continue
//! ```
//!
//! The accepted gap is an event of the aggregate ([`GapsAccepted`]). So it is valid for every node, also for one with
//! an empty data directory. A node may have applied events before they were lost. When it reads that event, it reads
//! the whole event log again. Then all nodes have the same state, the one in the stream.
//!
//! A message with the version of another one counts as missing too: no node can apply it.
//!
//! Limit: if an event log has more than [`GAPS_MAX`](cloudlysis_machine::wire::envelope::GAPS_MAX) gaps, the last ones are merged into
//! one.

use super::append::NewEvents;
use super::command::invalid;
use super::record::{AfterGaps, Record};
use super::registry::marks;
use super::{Aggregate, AggregateKey, Input, Output, Reply, Response, keys};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::{GAP_ACCEPTED, GapsAccepted};
use cloudlysis_manifest::manifest::AggregateDef;
use cloudlysis_manifest::program::contract::Refusal;
use std::sync::Arc;

impl Aggregate {
    /// Discards the stored state of an aggregate, and reads its event log from the first event.
    pub(super) fn reload_events(
        &mut self,
        now: Now,
        key: &AggregateKey,
        definition: &AggregateDef,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        if let Some(current) = self.queues.current_mut(key) {
            current.reloaded = true;
            current.has_read_tail = false;
        }
        let row = Record::initial(definition).encode();
        cx.put(Table::Aggregate, &keys::aggregate(&key.tenant, &key.kind, &key.id), &row);
        self.load(now, key, 1, cx);
    }

    /// Handles a command for an event log with missing events. The end of the event log is read first, because the gap may
    /// have been accepted.
    pub(super) fn on_missing_events(
        &mut self,
        now: Now,
        key: &AggregateKey,
        after_gaps: &AfterGaps,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        if self.queues.current(key).is_some_and(|current| !current.has_read_tail) {
            self.load(now, key, after_gaps.record.last_seq + 1, cx);
            return;
        }
        cx.mark(marks::AGGREGATE_UNREADABLE);
        self.finish(key, Reply::Unreadable { detail: after_gaps.to_string() }, cx);
    }

    /// An operator accepts the missing events of an event log.
    pub(super) fn accept_gaps(
        &mut self,
        now: Now,
        key: &AggregateKey,
        definition: &Arc<AggregateDef>,
        record: Record,
        reason: &Reason,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(current) = self.queues.current(key) else { return Ok(()) };
        if !current.reloaded {
            // The gaps of the stream count. Our row may contain events that were lost later.
            self.reload_events(now, key, definition, cx);
            return Ok(());
        }
        if !current.has_read_tail {
            self.load(now, key, record.last_read_seq() + 1, cx);
            return Ok(());
        }

        // The acceptance is appended like a recorded refusal: it counts as a version, and changes no state.
        match record.behind {
            Some(after_gaps) => {
                let AfterGaps { gaps, record, .. } = *after_gaps;
                let accepted = GapsAccepted { gaps, reason: reason.as_str().to_owned() };
                let refusal = Refusal::new(GAP_ACCEPTED, accepted.reason.clone());
                let recorded =
                    NewEvents { events: vec![accepted.event()], response: Response::Refused(refusal) };
                self.append(now, key, definition, record, recorded, cx)?;
            }
            None => {
                let message = "this aggregate has no missing events, or they were already accepted";
                self.finish(key, invalid("no_gap", message.to_owned()), cx);
            }
        }
        Ok(())
    }
}
