//! The end of an inbox: the messages that arrive while the instance is paused. Each has a row, so that a long pause stays cheap.
//!
//! A paused instance never has dead letters, and an instance with dead letters is never paused. So its messages have one order.
//!
//! Limits: [`HELD_MAX`] messages and [`HELD_BYTES_MAX`]. With one more, all of them become dead letters, and the pause ends.

use crate::saga::instance::Instance;
use crate::saga::message::Incoming;
use crate::saga::registry::faults;
use crate::saga::transition::Transition;
use crate::saga::{InstanceKey, WORKS_MAX, keys};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::{InjectedFaults, Result, StoreCx, Table, Wall};
use serde::{Deserialize, Serialize};

/// Maximum number of messages held for a paused instance. With one more, all of them become dead letters.
pub const HELD_MAX: usize = 1_152;

// A pause has room for a small outcome of every work item.
const _: () = assert!(HELD_MAX > WORKS_MAX);

/// Maximum size of these messages in bytes.
pub const HELD_BYTES_MAX: u64 = 4 << 20;

pub(crate) const HELD: TypedTable<Incoming> = TypedTable::json(Table::SagaHeld);

/// The pause of an instance.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Paused {
    pub since: Wall,
    /// The operator's reason.
    pub reason: String,
    /// Number of held messages.
    pub messages: u64,
    /// Their total size.
    pub bytes: u64,
}

impl Paused {
    /// Stores a message behind the held ones. Returns `false` if there is no room for it.
    pub(crate) fn hold(&mut self, message: &Incoming, cx: &mut StoreCx<'_>) -> bool {
        let row = message.encode();
        let bytes = self.bytes + row.len() as u64;
        if self.messages >= HELD_MAX as u64 || bytes > HELD_BYTES_MAX {
            return false;
        }

        let (tenant, saga, correlation) = message.subject();
        cx.put(Table::SagaHeld, &keys::saga_waiting_input(tenant, saga, correlation, self.messages), &row);
        self.messages += 1;
        self.bytes = bytes;
        true
    }
}

impl Instance {
    /// Ends its pause. Removes the held messages, and returns them, oldest first.
    pub(crate) fn end_pause(
        &mut self,
        (tenant, saga, correlation): InstanceKey<'_>,
        faults: InjectedFaults,
        cx: &mut StoreCx<'_>,
    ) -> Result<Vec<Incoming>> {
        if self.paused.take().is_none() {
            return Ok(Vec::new());
        }

        let messages = HELD.take_all(&keys::saga_waiting_input_prefix(tenant, saga, correlation), cx)?;
        // Injected fault: the held messages are lost.
        Ok(if faults.has(faults::SAGA_FORGET_HELD) { Vec::new() } else { messages })
    }

    /// The same for an instance that finishes, and so waits for nothing (INV-SAGA-7). Returns the held outcomes and the messages
    /// that may be for later runs, and drops the rest.
    pub(crate) fn end_pause_for_good(
        &mut self,
        transition: &Transition<'_>,
        cx: &mut StoreCx<'_>,
    ) -> Result<Vec<Incoming>> {
        let mut released = self.end_pause(transition.subject(), transition.settings.faults, cx)?;
        // Without its outcome, a work item would stay in flight for ever.
        released.retain(|held| {
            transition.definition.has_many_runs
                || matches!(held, Incoming::WorkEnded(_) | Incoming::NextRows(_))
        });
        Ok(released)
    }
}
