//! The state of an aggregate for operators: its row, with the messages of the stream that the row does not contain yet.
//!
//! It stores nothing, and no command is decided on it.

use super::load::{is_applied, subject};
use super::record::{AcceptedGaps, Position, Record};
use super::{AggregateKey, StoredEvents, Tail};
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::wire::envelope::{EventMessage, GapsAccepted};
use cloudlysis_machine::wire::id::CommandId;
use cloudlysis_manifest::manifest::AggregateDef;
use std::collections::BTreeSet;

#[derive(Debug)]
pub struct Inspection<'d> {
    key: AggregateKey,
    definition: &'d AggregateDef,
    gas_max: u64,
    /// The commands of the messages that were applied.
    commands: BTreeSet<CommandId>,
    /// Whether the event log is read from its first event, without the row.
    reloaded: bool,
    pub subject: String,
    pub record: Record,
    /// Why a message cannot be applied. The inspection ends there.
    pub error: Option<String>,
}

impl<'d> Inspection<'d> {
    /// Begins with the stored row of the aggregate. Without a row, or if another fold made it, it begins without events.
    ///
    /// # Errors
    /// When the row cannot be read.
    pub fn start(
        key: &AggregateKey,
        definition: &'d AggregateDef,
        gas_max: u64,
        txn: &dyn ReadTxn,
    ) -> Result<Self, Halt> {
        let record = Record::read(key, definition, InjectedFaults::NONE, txn)?;
        Ok(Self {
            key: key.clone(),
            definition,
            gas_max,
            commands: BTreeSet::new(),
            reloaded: false,
            subject: subject(key),
            record,
            error: None,
        })
    }

    /// The sequence from which messages are needed.
    #[must_use]
    pub fn next_seq(&self) -> u64 {
        self.record.last_read_seq() + 1
    }

    /// Applies the messages from [`next_seq`](Self::next_seq) on. Returns whether the inspection has ended.
    pub fn apply(&mut self, tail: &Tail, txn: &dyn ReadTxn) -> bool {
        for message in &tail.messages {
            match self.apply_message(message, txn) {
                // The row contains events that the stream has lost. The next command is decided without them.
                Ok(Some(AcceptedGaps::More)) if !self.reloaded => {
                    (self.record, self.reloaded) = (Record::initial(self.definition), true);
                    return false;
                }
                Ok(_) => {}
                Err(error) => {
                    self.error = Some(format!("sequence {}: {error}", message.seq));
                    return true;
                }
            }
        }
        tail.complete
    }

    /// Applies one message. If it accepts gaps, returns how they compare with the gaps of the record.
    fn apply_message(
        &mut self,
        stored: &StoredEvents,
        txn: &dyn ReadTxn,
    ) -> Result<Option<AcceptedGaps>, String> {
        let StoredEvents { seq, headers, payload } = stored;
        let message =
            EventMessage::decode(&self.subject, headers, payload, "").map_err(|error| error.to_string())?;

        match self.record.position_of(message.version) {
            Position::Next => {}
            Position::AfterGap(gap) => self.record.add_gap(gap, *seq),
            Position::Earlier { last } => {
                if !is_applied(&self.key, &message, &self.commands, txn).map_err(|halt| halt.to_string())? {
                    return Err(format!("version {} follows version {last}", message.version));
                }
                // The message was stored twice.
                self.record.tip().last_seq = *seq;
                return Ok(None);
            }
        }

        self.record
            .apply(self.definition, *seq, &message, self.gas_max, InjectedFaults::NONE)
            .map_err(|error| error.to_string())?;
        self.commands.extend(message.command_id.clone());
        Ok(GapsAccepted::of(&message).map(|accepted| self.record.accept(&accepted)))
    }
}
