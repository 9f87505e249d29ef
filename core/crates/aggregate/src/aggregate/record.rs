//! The stored state of an aggregate.

use super::limits::Config;
use super::registry::faults;
use super::{AggregateKey, keys};
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::envelope::{COMMAND_REFUSED, Event, EventMessage, GAPS_MAX, Gap, GapsAccepted};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::wire::precondition::Precondition;
use cloudlysis_manifest::manifest::AggregateDef;
use cloudlysis_manifest::program::dag::SizeBound;
use cloudlysis_manifest::program::{Gas, ProgramError};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::cmp::Ordering;
use std::fmt;
use thiserror::Error;

/// The state of an aggregate and the position up to which its stream was read.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Record {
    /// The number of events so far.
    pub version: u64,
    /// The sequence of the last message.
    pub last_seq: u64,
    /// The state after these events.
    pub state: Value,
    /// The [`fold`](AggregateDef::fold) that made the state. Rows of release 0.1.0 do not have it, so their state is
    /// computed again.
    #[serde(default)]
    pub fold: String,
    /// The events after missing versions. Earlier releases do not have this field, and stop before the gap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<Box<AfterGaps>>,
    /// Its last event is `erased`. Then the state is null.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_erased: bool,
    /// Whether the row was made by another fold. Then the event log must be read from its first event before anything is
    /// decided.
    #[serde(skip)]
    pub(super) is_outdated: bool,
    #[serde(skip)]
    pub(super) size: SizeBound,
}

/// The state with the events that come after missing versions. No command is decided on it until an operator accepts
/// the gaps.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct AfterGaps {
    /// The missing versions, in order.
    pub gaps: Vec<Gap>,
    /// The sequence of the first message after the first gap.
    pub seq: u64,
    /// That message has the version of another one.
    #[serde(default)]
    is_conflict: bool,
    /// The new row if the gaps are accepted.
    pub record: Record,
}

/// The position of a message, compared with the events that a record contains.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Position {
    Next,
    AfterGap(Gap),
    /// The record already has this version.
    Earlier,
}

/// How accepted gaps compare with the gaps of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AcceptedGaps {
    /// They are the same: the record continues.
    Exactly,
    /// They include more. The record has events that the stream has lost since.
    More,
    /// They do not include all gaps of the record.
    NotAll,
}

/// Why an event cannot be applied.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum EvolveError {
    /// The event type is not declared.
    #[error("event type `{0}` is not declared by this aggregate")]
    UnknownEvent(Name),
    /// The program failed.
    #[error("event `{event}`: {}", error.describe(*hides_values))]
    Program { event: Name, error: ProgramError, hides_values: bool },
}

impl EvolveError {
    fn of(definition: &AggregateDef, event: &Event, error: ProgramError) -> Self {
        Self::Program { event: event.kind.clone(), error, hides_values: definition.hides_values }
    }
}

impl Record {
    /// The record of an aggregate without events.
    #[must_use]
    pub fn initial(definition: &AggregateDef) -> Self {
        Self {
            version: 0,
            last_seq: 0,
            state: definition.initial_state.clone(),
            fold: definition.fold.clone(),
            behind: None,
            is_erased: false,
            is_outdated: false,
            size: SizeBound::default(),
        }
    }

    /// Whether it exists for reads and preconditions. Recorded refusals do not count: nothing has happened to the aggregate.
    pub(super) fn exists(
        &self,
        key: &AggregateKey,
        definition: &AggregateDef,
        txn: &dyn ReadTxn,
    ) -> Result<bool, Halt> {
        if self.version == 0 {
            return Ok(self.last_seq > 0);
        }

        let commands = keys::commands_of(key);
        if self.state != definition.initial_state || Table::Command.has_any(txn, &commands)? {
            return Ok(true);
        }

        // An event of another producer can lack a command id, and then has no row.
        let refusals =
            Table::Refusal.rows(txn, &commands).try_fold(0, |count, row| row.map(|_| count + 1))?;
        Ok(refusals < self.version)
    }

    /// The version for the response, if a precondition does not hold.
    pub(super) fn fails(
        &self,
        precondition: &Precondition,
        key: &AggregateKey,
        definition: &AggregateDef,
        txn: &dyn ReadTxn,
    ) -> Result<Option<u64>, Halt> {
        let (tested, shown) = match (self.exists(key, definition, txn)?, self.version) {
            (false, _) => (0, 0),
            // It has only events without a version, so no version matches.
            (true, 0) => (u64::MAX, 0),
            (true, version) => (version, version),
        };
        Ok((!precondition.holds(tested)).then_some(shown))
    }

    /// The sequence up to which the event log was read.
    pub(super) fn last_read_seq(&self) -> u64 {
        self.behind.as_ref().map_or(self.last_seq, |after_gaps| after_gaps.record.last_seq)
    }

    /// The record that the next event is applied to.
    pub(super) fn tip(&mut self) -> &mut Self {
        match self.behind {
            Some(ref mut after_gaps) => &mut after_gaps.record,
            None => self,
        }
    }

    /// Where a message belongs.
    pub(super) fn position_of(&mut self, message: &EventMessage) -> Position {
        // Like views, an aggregate applies the events of a producer that counts no versions.
        if message.version == 0 || message.is_erasure() {
            return Position::Next;
        }

        let next = self.tip().version + 1;
        match message.version.cmp(&next) {
            Ordering::Equal => Position::Next,
            Ordering::Greater => Position::AfterGap(Gap { from: next, to: message.version - 1 }),
            Ordering::Less => Position::Earlier,
        }
    }

    /// Adds a gap that the message with this sequence shows.
    pub(super) fn add_gap(&mut self, gap: Gap, seq: u64) {
        if self.behind.is_none() {
            let record = self.clone();
            let is_conflict = gap.from <= self.version;
            self.behind = Some(Box::new(AfterGaps { gaps: Vec::new(), seq, is_conflict, record }));
        }
        let Some(after_gaps) = &mut self.behind else { return };

        // At the limit, the last gap grows to include the new one.
        let is_full = after_gaps.gaps.len() >= GAPS_MAX;
        match after_gaps.gaps.last_mut() {
            Some(last) if is_full => *last = Gap { from: last.from.min(gap.from), to: last.to.max(gap.to) },
            Some(_) | None => after_gaps.gaps.push(gap),
        }
        after_gaps.record.version = after_gaps.record.version.max(gap.to);
    }

    /// Passes a message whose version is taken. Unless it is a copy, its events are lost, like those of a gap.
    pub(super) fn skip(&mut self, seq: u64, message: &EventMessage, is_copy: bool) {
        // Views and sagas count the versions of a message that they drop, so one that has new versions is no copy.
        if !is_copy || message.last_version() > self.tip().version {
            self.add_gap(Gap { from: message.version, to: message.last_version() }, seq);
        }
        self.tip().last_seq = seq;
    }

    /// Drops a conflict that a node has passed: it has appended a message with this version after it. Earlier releases took a
    /// repetition with more events for a copy, and the commands that they accepted afterwards must stay.
    pub(super) fn pass_conflict(&mut self, own_version: u64) {
        let version = self.version;
        let was_passed = |AfterGaps { gaps, record, .. }: &AfterGaps| {
            let has_later_events = gaps.iter().all(|gap| gap.to < record.version);
            own_version == version + 1
                && own_version <= record.version
                && !has_later_events
                && gaps.iter().all(|gap| gap.from <= version)
        };

        if let Some(after_gaps) = self.behind.take_if(|after_gaps| was_passed(after_gaps)) {
            *self = Self { version, ..after_gaps.record };
        }
    }

    /// An operator accepts gaps. If these are all gaps of the record, it continues after them.
    pub(super) fn accept(&mut self, accepted: &GapsAccepted) -> AcceptedGaps {
        let missing = self.behind.as_ref().map_or(&[][..], |after_gaps| after_gaps.gaps.as_slice());
        if !missing.iter().all(|gap| accepted.covers(*gap)) {
            return AcceptedGaps::NotAll;
        }
        let is_exact = missing == accepted.gaps.as_slice();
        if let Some(after_gaps) = self.behind.take() {
            *self = after_gaps.record;
        }
        if is_exact { AcceptedGaps::Exactly } else { AcceptedGaps::More }
    }

    /// Reads the row. Without a row, or if another fold made it, this is an aggregate without events.
    pub(super) fn read(
        key: &AggregateKey,
        definition: &AggregateDef,
        faults: InjectedFaults,
        txn: &dyn ReadTxn,
    ) -> Result<Self, Halt> {
        let row = txn.get(Table::Aggregate, &keys::aggregate(&key.tenant, &key.kind, &key.id))?;
        let Some(row) = row else { return Ok(Self::initial(definition)) };
        let row = Self::decode(row)?;
        // Injected fault: in the middle branch, the state of an older definition is used as the current one.
        Ok(if row.fold == definition.fold {
            row
        } else if faults.has(faults::AGGREGATE_KEEPS_OLD_STATE) {
            Self { fold: definition.fold.clone(), ..row }
        } else {
            Self { is_outdated: true, ..Self::initial(definition) }
        })
    }

    /// Decodes a row.
    ///
    /// # Errors
    /// [`Halt::Corrupt`] when the row is invalid.
    pub fn decode(row: &[u8]) -> Result<Self, Halt> {
        cloudlysis_machine::json::decode(row).map_err(|error| Table::Aggregate.corrupt(error))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        cloudlysis_machine::json::encode(self)
    }

    /// Applies one event. `message` is the one that contains it.
    ///
    /// # Errors
    /// When the event is not declared, or its program fails.
    pub fn evolve(
        &mut self,
        definition: &AggregateDef,
        (message, event): (&EventMessage, &Event),
        config: &Config,
    ) -> Result<(), EvolveError> {
        self.evolve_with(definition, message, event, config.gas_max, config.faults)
    }

    /// Checks the state after the last event of a command against its schema. A replay does not: its events are facts.
    pub(super) fn check_state(&self, definition: &AggregateDef, last: &Event) -> Result<(), EvolveError> {
        if self.is_erased {
            return Ok(());
        }
        let (Some(schema), Some((_, program))) = (&definition.schemas.state, definition.event(&last.kind))
        else {
            return Ok(());
        };

        let located = |error: ProgramError| error.at(program.line_of_case(0).map(str::to_owned));
        schema.check("state", &self.state).map_err(|error| EvolveError::of(definition, last, located(error)))
    }

    /// Applies all events of the message with this sequence to the [`tip`](Self::tip).
    pub(super) fn apply(
        &mut self,
        definition: &AggregateDef,
        seq: u64,
        message: &EventMessage,
        gas_max: u64,
        faults: InjectedFaults,
    ) -> Result<(), EvolveError> {
        // The events before an erasure are missing on purpose.
        if message.is_erasure() {
            *self = Self { version: message.version.saturating_sub(1), ..Self::initial(definition) };
        }

        let tip = self.tip();
        let version_before = tip.version;
        for event in &message.events {
            tip.evolve_with(definition, message, event, gas_max, faults)?;
        }
        if message.version == 0 {
            tip.version = version_before;
        }
        tip.last_seq = seq;
        Ok(())
    }

    /// Applies one event to the state, after its `upcast` if it has one, and counts it as a version.
    fn evolve_with(
        &mut self,
        definition: &AggregateDef,
        message: &EventMessage,
        event: &Event,
        gas_max: u64,
        faults: InjectedFaults,
    ) -> Result<(), EvolveError> {
        if event.is_erasure() {
            self.is_erased = true;
            self.state = Value::Null;
        }

        // A recorded refusal counts as a version, but changes no state.
        if self.is_erased || event.kind.as_str() == COMMAND_REFUSED {
            self.version += 1;
            return Ok(());
        }

        let (kind, program) =
            definition.event(&event.kind).ok_or_else(|| EvolveError::UnknownEvent(event.kind.clone()))?;
        let version = self.version + 1;
        let mut gas = Gas::new(gas_max);
        let failed = |error| EvolveError::of(definition, event, error);

        let mut input =
            message.program_input(kind, &event.payload, if message.version == 0 { 0 } else { version });
        if let Some(upcast) = definition.upcasts.get(kind)
            && !faults.has(faults::AGGREGATE_SKIP_UPCAST)
        {
            input = upcast.apply(input, &mut gas).map_err(failed)?;
        }

        program.evolve(&mut self.state, &mut self.size, &input, &mut gas).map_err(failed)?;
        self.version = version;
        Ok(())
    }
}

impl fmt::Display for AfterGaps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Gap { from, to }) = self.gaps.first() else { return Ok(()) };
        if self.is_conflict {
            return write!(
                f,
                "sequence {}: other events already have version {from}. Drop this message with \
                 `cloudlysis aggregate accept-gap`. Check that no saga has reacted to its events before you send them again",
                self.seq
            );
        }

        write!(
            f,
            "sequence {}: version {} follows version {}: events are missing. Restore the stream, or accept \
             that with `cloudlysis aggregate accept-gap`",
            self.seq,
            to + 1,
            from - 1
        )
    }
}
