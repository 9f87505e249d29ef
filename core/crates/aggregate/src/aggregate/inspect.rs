//! The state of an aggregate for operators: its row, with the messages of the stream that the row does not contain yet.
//!
//! An earlier state is computed from the first event on.
//!
//! It stores nothing, and no command is decided on it.

use super::load::{command_of, is_applied, subject};
use super::record::{AcceptedGaps, Position, Record};
use super::{AggregateKey, StoredEvents, Tail};
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::envelope::{EventMessage, GapsAccepted};
use cloudlysis_machine::wire::id::CommandId;
use cloudlysis_manifest::manifest::AggregateDef;
use std::collections::BTreeMap;

/// The last event of an earlier state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    Version(u64),
    /// The last one before the first that has a later timestamp.
    Time(Wall),
}

impl Until {
    /// How many events of a message come up to this point.
    fn events_of(self, message: &EventMessage) -> usize {
        let is_later = |at: Wall| message.timestamp.as_deref().and_then(Wall::of_rfc3339) > Some(at);
        match self {
            Self::Version(last) => (message.version..=last).take(message.events.len()).count(),
            Self::Time(at) if is_later(at) => 0,
            Self::Time(_) => message.events.len(),
        }
    }
}

#[derive(Debug)]
pub struct Inspection<'d> {
    key: AggregateKey,
    definition: &'d AggregateDef,
    gas_max: u64,
    /// The commands of the messages that were applied.
    commands: BTreeMap<CommandId, u64>,
    /// Whether the event log is read from its first event, without the row.
    reloaded: bool,
    until: Option<Until>,
    /// A message has an event after `until`.
    is_past_end: bool,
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
            commands: BTreeMap::new(),
            reloaded: false,
            until: None,
            is_past_end: false,
            subject: subject(key),
            record,
            error: None,
        })
    }

    /// Begins again without events, and ends at an earlier state.
    pub fn rewind(&mut self, until: Until) {
        self.record = Record::initial(self.definition);
        self.commands.clear();
        self.error = None;
        self.reloaded = true;
        self.until = Some(until);
    }

    /// The sequence from which messages are needed.
    #[must_use]
    pub fn next_seq(&self) -> u64 {
        self.record.last_read_seq() + 1
    }

    /// Applies the messages from [`next_seq`](Self::next_seq) on. Returns whether the inspection has ended.
    pub fn apply(&mut self, tail: &Tail, txn: &dyn ReadTxn) -> bool {
        for message in &tail.messages {
            if self.record.is_erased {
                return true;
            }

            match self.apply_message(message, txn) {
                // The row contains events that the stream has lost. The next command is decided without them.
                Ok(Some(AcceptedGaps::More)) if !self.reloaded => {
                    (self.record, self.reloaded) = (Record::initial(self.definition), true);
                    return false;
                }
                Ok(_) if self.is_past_end => return true,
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
        let mut message =
            EventMessage::decode(&self.subject, headers, payload, "").map_err(|error| error.to_string())?;

        let wanted = self.until.map_or(message.events.len(), |until| until.events_of(&message));
        self.is_past_end = wanted < message.events.len();
        message.events.truncate(wanted);
        if wanted == 0 {
            return Ok(None);
        }

        match self.record.position_of(&message) {
            Position::Next => {}
            Position::AfterGap(gap) => self.record.add_gap(gap, *seq),
            Position::Earlier => {
                let is_copy =
                    is_applied(&self.key, &message, &self.commands, txn).map_err(|halt| halt.to_string())?;
                self.record.skip(*seq, &message, is_copy);
                return Ok(None);
            }
        }

        self.record
            .apply(self.definition, *seq, &message, self.gas_max, InjectedFaults::NONE)
            .map_err(|error| error.to_string())?;
        self.commands.extend(command_of(&message).map(|id| (id, *seq)));
        Ok(GapsAccepted::of(&message).map(|accepted| self.record.accept(&accepted)))
    }
}
