//! Open effects in memory: they are read from disk in order of arrival, and stay in memory while they wait or are in flight.
//!
//! A step that works on an effect takes its row, and puts it back unless the effect has ended. The row in memory always
//! equals the row on disk after the last step.

use super::ledger::LedgerRow;
use super::registry::marks;
use super::{Effects, Output, State, TrackedEffect, keys};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::id::{CommandId, TenantId};
use cloudlysis_manifest::manifest::Address;
use serde_json::Value;

/// The largest number of rows to read from disk at once.
const ROWS_READ_MAX: usize = 256;

/// The largest row that stays in memory, in bytes. There are up to `tracked_max` of them.
const CACHED_BYTES_MAX: usize = 4 << 10;

/// An open effect while a step works on it. Unless the step ends the effect, it must write the entry or put it back.
pub(super) struct Entry {
    pub(super) key: Vec<u8>,
    pub(super) tenant: TenantId,
    pub(super) command_id: CommandId,
    pub(super) row: Box<LedgerRow>,
    /// The size of the row when it was last written.
    pub(super) bytes: usize,
    /// The address of its next call, if this step has computed it already.
    pub(super) address: Option<Address>,
}

impl Entry {
    pub(super) const fn set_not_before(&mut self, at: Option<Wall>) {
        if let Some(call) = &mut self.row.call {
            call.not_before = at;
        }
    }

    /// Reads the effect with this key from the ledger.
    pub(super) fn read(txn: &dyn ReadTxn, key: &[u8]) -> Result<Option<Self>, Halt> {
        let Some(row) = txn.get(Table::Effect, key)? else { return Ok(None) };
        let corrupt = || Table::Effect.corrupt("a key is invalid");
        let (tenant, command_id) = keys::parse_effect(key).ok_or_else(corrupt)?;

        let bytes = row.len();
        let row = Box::new(LedgerRow::decode(row)?);
        Ok(Some(Self { key: key.to_vec(), tenant, command_id, row, bytes, address: None }))
    }

    /// The value of `command` in the expressions of the manifest.
    pub(super) fn command(&self) -> Value {
        let payload = self.row.call.as_ref().map(|call| &call.payload);
        self.row.command(&self.tenant, &self.command_id, payload.cloned().unwrap_or_default())
    }

    pub(super) fn write<I>(&mut self, cx: &mut Cx<'_, I, Output>) {
        let row = self.row.encode();
        self.bytes = row.len();
        cx.put(Table::Effect, &self.key, &row);
    }
}

impl Effects {
    /// Adds an effect after all open effects, and starts it if possible.
    pub(super) fn enqueue<I>(&mut self, now: Now, mut entry: Entry, cx: &mut Cx<'_, I, Output>) {
        if self.definition_of(&entry.row).is_some_and(|definition| definition.worker().is_some()) {
            return self.queue_job(now, entry, cx);
        }

        // It may have been a job until a deployment.
        self.release_slot(&mut entry);

        let position = self.tail;
        if let Some(call) = &mut entry.row.call {
            call.position = position;
        }
        if self.open >= self.config.limits.tracked_max as u64 {
            cx.mark(marks::EFFECT_QUEUED);
        }

        // An effect must not overtake those that wait on disk.
        let fits_in_memory = !self.has_more_on_disk() && self.has_capacity();
        self.tail += 1;
        self.open += 1;
        cx.put(Table::EffectOpen, &keys::position(position), &entry.key);
        if !fits_in_memory {
            entry.write(cx);
            return;
        }

        self.cursor = self.tail;
        self.track(position, entry.tenant.clone(), entry.command_id.clone());
        match self.starts_at_once(now, position, &mut entry) {
            Some(definition) => self.call(now, position, entry, &definition, None, cx),
            // The tick at the end of this turn starts it, in the same commit.
            None => {
                entry.write(cx);
                self.put_back(position, entry);
                self.ready.insert(position);
            }
        }
    }

    pub(super) fn track(&mut self, position: u64, tenant: TenantId, command_id: CommandId) {
        let state = State::Ready;
        let tracked = TrackedEffect { tenant, command_id, state, gates: None, ends_at: None, row: None };
        self.tracked.insert(position, tracked);
    }

    /// Takes the row of an effect in memory for a step to work on. Reads the row if it is not cached.
    pub(super) fn take_entry(&mut self, position: u64, txn: &dyn ReadTxn) -> Result<Option<Entry>, Halt> {
        let Some(TrackedEffect { tenant, command_id, row, .. }) = self.tracked.get_mut(&position) else {
            return Ok(None);
        };
        let key = keys::effect(tenant, command_id);
        let (row, bytes) = match row.take() {
            // Its size is not kept. It was small enough to be cached, and may be put back.
            Some(row) => (row, CACHED_BYTES_MAX),
            None => {
                let row = txn.get(Table::Effect, &key)?.ok_or_else(|| Halt::Corrupt {
                    table: Table::Effect,
                    detail: format!("open effect {position} has no row"),
                })?;
                (Box::new(LedgerRow::decode(row)?), row.len())
            }
        };
        Ok(Some(Entry {
            key,
            tenant: tenant.clone(),
            command_id: command_id.clone(),
            row,
            bytes,
            address: None,
        }))
    }

    /// Keeps the row in memory, so that it need not be read again. Large rows are read again.
    pub(super) fn put_back(&mut self, position: u64, entry: Entry) {
        if let Some(tracked) = self.tracked.get_mut(&position)
            && entry.bytes <= CACHED_BYTES_MAX
        {
            tracked.row = Some(entry.row);
        }
    }

    /// Reads open effects from disk, from the cursor on, while memory has space. They become ready.
    pub(super) fn load_more(&mut self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        while self.has_more_on_disk() && self.has_capacity() {
            let rows_max = (self.config.limits.tracked_max - self.tracked.len()).min(ROWS_READ_MAX);
            let mut found = Vec::new();
            for row in
                Table::EffectOpen.rows(txn, b"").starting_at(&keys::position(self.cursor)).take(rows_max)
            {
                let (key, row) = row?;
                found.push((keys::parse_position(&key), row));
            }
            let Some((last, _)) = found.last() else { return Ok(()) };

            let corrupt = || Table::EffectOpen.corrupt("a row cannot be read");
            self.cursor = last.ok_or_else(corrupt)? + 1;
            for (position, key) in found {
                let position = position.ok_or_else(corrupt)?;

                // A new pass finds effects that are in memory, and the scan finds those that this step has closed.
                if self.tracked.contains_key(&position) || self.closed_now.contains(&position) {
                    continue;
                }
                let (tenant, command_id) = keys::parse_effect(&key).ok_or_else(corrupt)?;
                self.track(position, tenant, command_id);
                self.ready.insert(position);
            }
        }
        Ok(())
    }

    /// Removes an open effect from its index and from memory. The caller writes its row.
    pub(super) fn close<I>(&mut self, entry: &mut Entry, cx: &mut Cx<'_, I, Output>) {
        if entry.row.job.is_some() {
            self.remove_job(entry, cx);
            return self.release_slot(entry);
        }

        let Some(position) = entry.row.call.as_ref().map(|call| call.position) else { return };
        cx.delete(Table::EffectOpen, &keys::position(position));
        self.open -= 1;
        self.closed_now.insert(position);
        self.tracked.remove(&position);
    }
}
