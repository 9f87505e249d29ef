//! The state of an aggregate for operators: its row, with the messages of the stream that the row does not contain yet.
//!
//! It stores nothing, and no command is decided on it.

use super::load::subject;
use super::record::Record;
use super::{AggregateKey, StoredEvents};
use crate::faults::InjectedFaults;
use crate::halt::Halt;
use crate::manifest::AggregateDef;
use crate::store::ReadTxn;
use crate::wire::envelope::{EventMessage, Gap, GapsAccepted};

#[derive(Debug)]
pub struct Inspection<'d> {
    definition: &'d AggregateDef,
    gas_max: u64,
    pub subject: String,
    pub record: Record,
    /// Why a message cannot be applied. Later ones are then ignored.
    pub error: Option<String>,
}

impl<'d> Inspection<'d> {
    /// # Errors
    /// When the row cannot be read.
    pub fn start(
        key: &AggregateKey,
        definition: &'d AggregateDef,
        gas_max: u64,
        txn: &dyn ReadTxn,
    ) -> Result<Self, Halt> {
        let record = Record::read(key, definition, InjectedFaults::NONE, txn)?;
        Ok(Self { definition, gas_max, subject: subject(key), record, error: None })
    }

    /// The sequence from which messages are needed.
    #[must_use]
    pub fn next_seq(&self) -> u64 {
        self.record.last_read_seq() + 1
    }

    pub fn apply(&mut self, message: &StoredEvents) {
        if self.error.is_none() {
            self.error =
                self.try_apply(message).err().map(|error| format!("sequence {}: {error}", message.seq));
        }
    }

    fn try_apply(&mut self, StoredEvents { seq, headers, payload }: &StoredEvents) -> Result<(), String> {
        let message =
            EventMessage::decode(&self.subject, headers, payload, "").map_err(|error| error.to_string())?;
        let next = self.record.tip().version + 1;
        if message.version > next {
            self.record.add_gap(Gap { from: next, to: message.version - 1 }, *seq);
        }
        let tip = self.record.tip();
        // An earlier version is a message that was stored twice.
        for event in message.events.iter().filter(|_| message.version >= next) {
            tip.evolve_with(self.definition, (&message, event), self.gas_max, InjectedFaults::NONE)
                .map_err(|error| error.to_string())?;
        }
        tip.last_seq = *seq;
        if let Some(accepted) = GapsAccepted::of(&message) {
            self.record.accept(&accepted);
        }
        Ok(())
    }
}
