//! Messages for a child that has not been rebuilt yet.
//!
//! After the loss of a store, a parent starts its child again only when it reaches that step. That can be long after the events
//! and signals of the child were read, for example if an operator must first decide about an effect.
//!
//! ```text
//! message for a child saga, and no instance has its id ─► kept
//! a rebuilt parent starts the child ─► the child gets the messages since the earliest time at which it can have started
//! ```
//!
//! Durable: the messages, in `saga_held`.
//!
//! Limit: messages are kept until [`KEPT_MS`] after the loss of the store.

use super::starts::aggregate_and_version;
use super::transition::{InstanceEvent, Sagas};
use super::{Incoming, keys};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{Table, scan_prefix};
use cloudlysis_machine::time::{Now, Wall};
use std::ops::ControlFlow;

const KEPT_MS: u64 = 31 * 24 * 60 * 60 * 1_000;
/// The most messages that one tick removes.
const REMOVED_AT_ONCE_MAX: usize = 1_024;

impl Sagas {
    /// Whether messages are kept at this time. `None` if our store replaces no other.
    fn keeps_messages(&self, now: Now) -> Option<bool> {
        self.before.map(|before| now.wall.ms_since(before.at) < KEPT_MS)
    }

    /// Keeps a message for a child saga that has no instance with its id, if that may still be rebuilt.
    pub(super) fn keep_for_child<I, O>(&self, now: Now, happened: &InstanceEvent, cx: &mut Cx<'_, I, O>) {
        if self.keeps_messages(now) == Some(true) {
            let InstanceEvent { tenant, saga, correlation, cause, .. } = happened;
            let row = Incoming::Happened(Box::new(happened.clone())).encode();
            cx.put(Table::SagaHeld, &keys::kept_message(tenant, saga, correlation, cause), &row);
        }
    }

    /// Removes some of the kept messages, if their time is over.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn expire_kept_messages<I, O>(&self, now: Now, cx: &mut Cx<'_, I, O>) -> Result<(), Halt> {
        if self.keeps_messages(now) != Some(false) {
            return Ok(());
        }

        let mut expired = Vec::new();
        scan_prefix(cx.txn(), Table::SagaHeld, keys::KEPT_MESSAGES, &mut |key, _| {
            expired.push(key.to_vec());
            if expired.len() < REMOVED_AT_ONCE_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        expired.iter().for_each(|key| cx.delete(Table::SagaHeld, key));
        Ok(())
    }
}

/// Removes the messages that were kept for the child of this start. Returns those that it must receive, oldest first.
pub(super) fn take_kept<I, O>(start: &InstanceEvent, cx: &mut Cx<'_, I, O>) -> Result<Vec<Incoming>, Halt> {
    let Some(earliest) = start.first_sent_after else { return Ok(Vec::new()) };

    let mut rows = Vec::new();
    let prefix = keys::kept_messages(&start.tenant, &start.saga, &start.correlation);
    scan_prefix(cx.txn(), Table::SagaHeld, &prefix, &mut |key, row| {
        rows.push((key.to_vec(), Incoming::decode(row)));
        ControlFlow::Continue(())
    })?;

    let mut messages = Vec::new();
    for (key, message) in rows {
        cx.delete(Table::SagaHeld, &key);
        let message =
            message.map_err(|error| Halt::Corrupt { table: Table::SagaHeld, detail: error.to_string() })?;
        if let Incoming::Happened(happened) = message
            && happened.at.is_none_or(|at| at >= earliest)
        {
            messages.push(happened);
        }
    }

    messages.sort_by_key(|happened| order(happened));
    Ok(messages.into_iter().map(Incoming::Happened).collect())
}

/// Events and signals are in different streams, so only their times can be compared.
fn order(happened: &InstanceEvent) -> (Option<Wall>, Option<u64>, Option<u64>) {
    let version = aggregate_and_version(&happened.cause).map(|(_, version)| version);
    (happened.stored_at.or(happened.at), happened.stream_seq, version)
}
