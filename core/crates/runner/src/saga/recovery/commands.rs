//! Whether the command of a rebuilt instance is sent.
//!
//! ```text
//! requested ─► the past events are being read ─► waits ─┬─ the stream shows it ─► the instance gets its outcome
//!     │                                                 │ all events are read
//!     ▼ ◄───────────────────────────────────────────────┘
//! old input has requested it, and it is not in the stream ─┬─ yes ─► held for an operator (`holds`)
//!                                                          └─ no ──► the outbox
//! ```
//!
//! If the command were sent at once, its outcome would come too early or too late, and the instance could compensate the wrong
//! steps. Reads, and effects for the broker, wait in the same queue, because the work of an instance leaves in order.
//!
//! Durable, in [`Table::Recovery`]: the queue, and a row for each command in the stream that no instance has requested yet.

use super::holds;
use super::progress::Recovery;
use crate::saga::receive::Sagas;
use crate::saga::registry::{faults, marks};
use crate::saga::{InstanceKey, keys};
use cloudlysis_consumer::erasure::Erased;
use cloudlysis_delivery::effect;
use cloudlysis_delivery::outbox::{Body, Entry, Origin, WorkRef};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::envelope::{Command, EventMessage};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId, derive_hex};
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table};
use serde::{Deserialize, Serialize};

/// Prefix of the row of a waiting entry; its position follows.
pub(crate) const QUEUE: &[u8] = b"entry:";
/// Prefix of the row for a command in the stream. Its key has only hashes of the receiver.
pub(super) const STORED: &[u8] = b"stored:";

const WAITING: TypedTable<WaitingEntry> = TypedTable::json(Table::Recovery);

#[derive(Serialize, Deserialize)]
struct WaitingEntry {
    origin: Origin,
    body: Body,
    /// It is a command that old input has requested.
    #[serde(default)]
    is_doubtful: bool,
}

/// The tenant of a row of the queue.
pub(crate) fn tenant_of_entry(row: &[u8]) -> Option<TenantId> {
    Some(WAITING.decode(row).ok()?.origin.work()?.tenant.clone())
}

/// A row of the queue in a store that is restored from a backup.
pub(crate) fn restored_entry(row: &[u8]) -> Result<Vec<u8>> {
    let mut waiting = WAITING.decode(row)?;
    waiting.body.mark_maybe_called();
    Ok(serde_json::to_vec(&waiting).expect("an entry serialises"))
}

fn entry_key(position: u64) -> Vec<u8> {
    [QUEUE, &keys::position(position)[..]].concat()
}

/// The row with the position of an entry, by the id of its work item.
fn work_key(tenant: &TenantId, id: &CommandId) -> Vec<u8> {
    [b"work:", &effect::keys::effect(tenant, id)[..]].concat()
}

/// An aggregate recognises only its own commands, so the key names it too.
fn stored_key(tenant: &TenantId, aggregate: &Name, id: &EntityId, command: &CommandId) -> Vec<u8> {
    let receiver = derive_hex(&[tenant.as_str(), aggregate.as_str(), id.as_str()]);
    [STORED, command.as_str().as_bytes(), receiver.as_bytes()].concat()
}

/// Records that the stream has a command, which an instance may request later.
pub(super) fn note_stored(message: &EventMessage, id: &CommandId, cx: &mut StoreCx<'_>) {
    cx.put(Table::Recovery, &stored_key(&message.tenant, &message.aggregate, &message.id, id), b"");
}

pub(super) fn is_stored(entry: &Entry, txn: &dyn ReadTxn) -> Result<bool> {
    let Body::Command(Command { tenant, aggregate, id, command_id, .. }) = &entry.body else {
        return Ok(false);
    };
    Ok(txn.get(Table::Recovery, &stored_key(tenant, aggregate, id, command_id))?.is_some())
}

impl Recovery {
    /// Whether an entry may go to the outbox now. Otherwise it is stored here. While any entry waits, all later ones do.
    pub(crate) fn admit(
        &mut self,
        now: Now,
        sagas: &Sagas,
        entry: &Entry,
        is_doubtful: bool,
        cx: &mut StoreCx<'_>,
    ) -> Result<bool> {
        let Some(work) = entry.origin.work() else { return Ok(true) };
        if !sagas.past.reads_past_events() && self.waiting == 0 {
            return self.send_or_hold(now, sagas, entry, is_doubtful, cx);
        }

        let Entry { origin, body } = entry.clone();
        WAITING.put(&entry_key(self.next), &WaitingEntry { origin, body, is_doubtful }, cx);
        cx.put(Table::Recovery, &work_key(&work.tenant, &work.work_id), &keys::position(self.next));
        self.next += 1;
        self.waiting += 1;
        Ok(false)
    }

    /// After the past events are read: takes the first waiting entry. Returns it if it goes to the outbox.
    pub(crate) fn release_next(
        &mut self,
        now: Now,
        sagas: &Sagas,
        erased: &Erased,
        cx: &mut StoreCx<'_>,
    ) -> Result<Option<Entry>> {
        let Some((key, waiting)) = WAITING.page(cx.txn(), QUEUE, b"", 1)?.rows.pop() else { return Ok(None) };
        let WaitingEntry { origin, body, is_doubtful } = waiting;
        self.remove_waiting(&key, &origin, cx);

        let entry = Entry { origin, body };
        let is_sent =
            !erased.has(entry.tenant()) && self.send_or_hold(now, sagas, &entry, is_doubtful, cx)?;
        Ok(is_sent.then_some(entry))
    }

    /// The rule of the recovery (INV-SAGA-18). Returns whether the entry is sent.
    fn send_or_hold(
        &mut self,
        now: Now,
        sagas: &Sagas,
        entry: &Entry,
        is_doubtful: bool,
        cx: &mut StoreCx<'_>,
    ) -> Result<bool> {
        let Some(WorkRef { tenant, saga, .. }) = entry.origin.work() else { return Ok(true) };
        let instance = (tenant, &saga.saga, &saga.correlation);

        // Injected fault: old input is trusted.
        let is_unknown = is_doubtful
            && !sagas.past.is_exact()
            && !is_stored(entry, cx.txn())?
            && !sagas.settings.faults.has(faults::SAGA_SENDS_UNKNOWN_COMMAND);
        if !is_unknown && !self.holds_work_of(instance, cx.txn())? {
            return Ok(true);
        }

        cx.mark(marks::SAGA_COMMAND_HELD);
        self.may_have_holds = true;
        holds::add(now, instance, Some(entry), !is_unknown, cx)?;
        Ok(false)
    }

    /// Whether an operator must decide before the work of an instance leaves.
    pub(crate) fn holds_work_of(
        &self,
        (tenant, saga, correlation): InstanceKey<'_>,
        txn: &dyn ReadTxn,
    ) -> Result<bool> {
        Ok(self.may_have_holds && holds::exist(txn, &keys::saga(tenant, saga, correlation))?)
    }

    /// Removes the waiting entry of a work item, if there is one.
    pub(super) fn take_waiting(
        &mut self,
        tenant: &TenantId,
        id: &CommandId,
        cx: &mut StoreCx<'_>,
    ) -> Result<Option<WorkRef>> {
        let position = cx.txn().get(Table::Recovery, &work_key(tenant, id))?.and_then(keys::parse_position);
        let Some(key) = position.map(entry_key) else { return Ok(None) };
        let Some(WaitingEntry { origin, .. }) = WAITING.get(cx.txn(), &key)? else { return Ok(None) };

        self.remove_waiting(&key, &origin, cx);
        Ok(origin.work().cloned())
    }

    fn remove_waiting(&mut self, key: &[u8], origin: &Origin, cx: &mut StoreCx<'_>) {
        cx.delete(Table::Recovery, key);
        if let Some(work) = origin.work() {
            cx.delete(Table::Recovery, &work_key(&work.tenant, &work.work_id));
        }
        self.waiting -= 1;
    }
}
