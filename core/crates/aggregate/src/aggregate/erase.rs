//! Erased aggregates: their last event is `erased`. They have no state, and refuse every command.
//!
//! ```text
//! a command with `erase`, or an operator ─► `erased` is appended ─► the row loses its state, its commands are forgotten
//! another node has deleted the events ─► Erased ─► the row is removed, and a command in flight is given up
//! ```
//!
//! A node that has not heard of the erasure decides nothing wrong: its append has a conflict, and it reads the event.
//!
//! Durable: how far the announcements of other nodes were applied, in `meta`.
//!
//! - INV-ERS-3: after the erasure of an aggregate, no store has its data, and other aggregates keep theirs.
//!
//! Not here: who deletes the earlier events from the stream.

use super::append::NewEvents;
use super::command::invalid;
use super::load::subject;
use super::record::Record;
use super::registry::faults;
use super::responses::CommandRow;
use super::{Aggregate, AggregateKey, Input, Output, Reply, Response, Task, keys};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::{AGGREGATE_ERASED, Event};
use cloudlysis_manifest::manifest::AggregateDef;
use cloudlysis_manifest::program::contract::Refusal;
use std::sync::Arc;

const REVISION: &[u8] = b"erasures_applied";

/// The revision of the last announcement of erased aggregates that this store has applied.
///
/// # Errors
/// When the table cannot be read.
pub fn erasures_applied(txn: &dyn ReadTxn) -> Result<u64, Halt> {
    Ok(txn.get(Table::Meta, REVISION)?.and_then(keys::parse_position).unwrap_or_default())
}

impl Aggregate {
    /// Appends the event `erased` for an operator. Missing events do not prevent that.
    pub(super) fn erase(
        &mut self,
        now: Now,
        key: &AggregateKey,
        definition: &Arc<AggregateDef>,
        record: Record,
        reason: &Reason,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let record =
            record.behind.as_ref().map_or_else(|| record.clone(), |after_gaps| after_gaps.record.clone());
        let Some(current) = self.queues.current(key) else { return Ok(()) };
        let has_read_tail = current.has_read_tail;

        if record.last_seq > 0 || matches!(current.pending.task, Task::Erase { may_be_new: true, .. }) {
            let erased = NewEvents {
                events: vec![Event::erasure(Some(reason.as_str()))],
                response: Response::Accepted { reply: None },
            };
            self.append(now, key, definition, record, erased, cx)?;
        } else if has_read_tail {
            // A mistyped id must not be blocked for good.
            let message = format!("{} `{}` has no events", key.kind, key.id);
            self.finish(key, invalid("aggregate_not_found", message), cx);
        } else {
            self.load(now, key, 1, cx);
        }
        Ok(())
    }

    /// Answers the current command of an erased aggregate. Nothing is stored: the response can never change.
    pub(super) fn respond_as_erased(
        &mut self,
        key: &AggregateKey,
        record: &Record,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some(current) = self.queues.current(key) else { return };
        if current.pending.claims.has_claimed() {
            cx.emit(Output::DeleteClaims { subject: subject(key) });
        }

        let reply = match current.pending.task {
            Task::Erase { .. } => {
                let command_id = current.pending.command.command_id.clone();
                Reply::Accepted {
                    command_id,
                    seq: record.last_seq,
                    version: record.version,
                    duplicate: true,
                    reply: None,
                }
            }
            Task::Decide
            | Task::Read
            | Task::AcceptGaps(_)
            | Task::Claim
            | Task::AppendClaim { .. }
            | Task::ExpireClaim { .. } => Reply::Refused(Refusal::new(
                AGGREGATE_ERASED,
                "the aggregate was erased, and with it the outcomes of its earlier commands",
            )),
        };
        self.finish(key, reply, cx);
    }

    /// Removes what the store has of erased aggregates. `revision` is that of their announcement, if there was one.
    pub(super) fn on_erased(
        &mut self,
        now: Now,
        aggregates: &[AggregateKey],
        revision: Option<u64>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        for key in aggregates {
            let row_key = keys::aggregate(&key.tenant, &key.kind, &key.id);
            let record = cx.txn().get(Table::Aggregate, &row_key)?.map(Record::decode).transpose()?;
            let erased_at = record.filter(|record| record.is_erased).map(|record| record.last_seq);
            // Injected fault: the state stays.
            if erased_at.is_none() && !self.config.faults.has(faults::AGGREGATE_ERASURE_KEEPS_STATE) {
                // The response to its load or append could bring the old state back.
                self.finish(key, Reply::Unknown, cx);
                cx.delete(Table::Aggregate, &row_key);
            }

            // Injected fault: the last refusals stay.
            if !self.config.faults.has(faults::AGGREGATE_ERASURE_KEEPS_REFUSALS) {
                cx.delete(Table::Refusal, &row_key);
            }
            remove_commands(key, erased_at, cx)?;

            // Injected fault: the claims stay.
            if !self.config.faults.has(faults::AGGREGATE_KEEPS_CLAIMS) {
                self.evict_old_claims(now, &key.tenant, cx.txn())?;
            }
        }

        cx.remove_copies(now);
        if let Some(revision) = revision {
            cx.put(Table::Meta, REVISION, &keys::position(revision));
        }
        Ok(())
    }
}

/// Removes the rows of commands and recorded refusals, which have hashes of payloads and can quote the state. The command
/// that has stored `erased` stays, so that it gets the same response again.
fn remove_commands(
    key: &AggregateKey,
    erased_at: Option<u64>,
    cx: &mut Cx<'_, Input, Output>,
) -> Result<(), Halt> {
    for table in [Table::Command, Table::Refusal] {
        for row in table.rows(cx.txn(), &keys::commands_of(key)) {
            let (command, row) = &row?;
            let is_erasure = table == Table::Command
                && CommandRow::decode(row).is_ok_and(|row| Some(row.seq) == erased_at);
            if !is_erasure {
                cx.delete(table, command);
            }
        }
    }
    Ok(())
}

impl Input {
    /// The follow-up after the row of an aggregate has become an erased one.
    pub(super) fn erased(key: &AggregateKey) -> Self {
        Self::Erased { aggregates: vec![key.clone()], revision: None }
    }
}
