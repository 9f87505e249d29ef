//! Reads: a saga or a claim gets the state of an aggregate, and nothing is stored.
//!
//! A read waits in the queue of its aggregate, and is answered only after the tail was read from the stream's leader. So it
//! sees every command that was accepted before it arrived, at any node.

use super::{Aggregate, AggregateKey, Input, Output, Record, Reply};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::wire::envelope::NOT_FOUND;
use cloudlysis_manifest::manifest::AggregateDef;
use cloudlysis_manifest::program::contract::Refusal;

pub(super) fn not_found(key: &AggregateKey) -> Refusal {
    Refusal::new(NOT_FOUND, format!("{} `{}` has no events", key.kind, key.id))
}

impl Aggregate {
    /// Answers the current request with `record`, which is up to date.
    pub(super) fn respond_with_state(
        &mut self,
        key: &AggregateKey,
        definition: &AggregateDef,
        record: Record,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(current) = self.queues.current(key) else { return Ok(()) };

        // A claim of a unique value needs the sequence of its holder, also if that has only refusals.
        let is_for_caller = current.pending.command.read.is_some();
        let is_missing =
            if is_for_caller { !record.exists(key, definition, cx.txn())? } else { record.last_seq == 0 };
        let Record { version, last_seq, state, .. } = record;

        let reply = if is_missing {
            Reply::Refused(not_found(key))
        } else {
            let command_id = current.pending.command.command_id.clone();
            Reply::Accepted { command_id, seq: last_seq, version, duplicate: false, reply: Some(state) }
        };
        self.finish(key, reply, cx);
        Ok(())
    }
}
