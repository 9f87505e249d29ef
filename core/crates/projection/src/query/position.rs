//! Positions in the event stream, with which a client reads its own writes.
//!
//! A command answers with `SEQ.STREAM.TYPE.ID`, a query with `SEQ.STREAM`. The aggregate is needed because a view reads only
//! some types, and because its checkpoint passes dead letters.
//!
//! - INV-PRJ-7: a view has reached the position of a command only if it has applied the events, does not read their aggregate
//!   type, or an operator has dropped them. It never reaches a position that a restore has lost.

use super::View;
use crate::projection;
use crate::projection::registry::faults;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cloudlysis_consumer::consumer::{Members, keys};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_consumer::fairness::{self, Flow};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::id::{EntityId, Name};
use cloudlysis_machine::wire::subject::Route;
use std::fmt;
use std::str::FromStr;
use thiserror::Error;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Position {
    pub seq: u64,
    /// See [`Checkpoint::stream_hash`](cloudlysis_consumer::consumer::Checkpoint::stream_hash).
    pub stream: u32,
    pub aggregate: Option<(Name, EntityId)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("use the `position` of a command, or the `as_of` of a query")]
pub struct PositionError;

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:08x}", self.seq, self.stream)?;
        if let Some((kind, id)) = &self.aggregate {
            write!(f, ".{kind}.{}", URL_SAFE_NO_PAD.encode(id.as_str()))?;
        }
        Ok(())
    }
}

impl FromStr for Position {
    type Err = PositionError;

    fn from_str(text: &str) -> Result<Self, PositionError> {
        let parse = || {
            let mut parts = text.splitn(4, '.');
            let seq = parts.next()?.parse().ok()?;
            let stream = u32::from_str_radix(parts.next().filter(|hex| hex.len() == 8)?, 16).ok()?;
            let Some(kind) = parts.next() else { return Some(Self { seq, stream, aggregate: None }) };
            let id = String::from_utf8(URL_SAFE_NO_PAD.decode(parts.next()?).ok()?).ok()?;
            Some(Self { seq, stream, aggregate: Some((kind.parse().ok()?, id.parse().ok()?)) })
        };
        parse().ok_or(PositionError)
    }
}

/// Whether a view has the events up to a position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PositionStatus {
    Yes,
    NotYet,
    /// The events, or earlier ones of their aggregate, are dead letters.
    Blocked,
    /// The position is of another stream, or the stream was restored from a backup that ends before it.
    OtherStream,
}

impl View {
    /// The position up to which the view has the events of its tenant.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn as_of(&self, txn: &dyn ReadTxn) -> Result<Position, Halt> {
        let consumer = &self.version.consumer;
        let checkpoint = self.version.checkpoint(txn)?;
        let mut seq = checkpoint.seq;
        // The list of tenants can be long. It matters only while one of them joins, or if this one may not be in it.
        if txn.get(Table::Meta, &keys::catch_up(consumer))?.is_some() || !self.has_sources(txn)? {
            seq = Members::read(consumer, txn)?.unwrap_or_default().applied_up_to(&self.tenant, seq);
        }

        // The checkpoint passes deferred events, so the position ends before the first one.
        let flow = Flow { tenant: self.tenant.clone(), name: self.version.name.clone() };
        let seq = fairness::first_order(txn, &flow)?.map_or(seq, |deferred| seq.min(deferred - 1));
        Ok(Position { seq, stream: checkpoint.stream_hash(), aggregate: None })
    }

    /// Whether the view has applied or dropped any event of this tenant.
    fn has_sources(&self, txn: &dyn ReadTxn) -> Result<bool, Halt> {
        Ok(cloudlysis_machine::store::count_prefix(
            txn,
            Table::ViewSource,
            &projection::keys::view_sources(&self.tenant, &self.version.name),
            1,
        )? > 0)
    }

    /// Whether the view has the events up to a position (INV-PRJ-7).
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn has_reached(&self, txn: &dyn ReadTxn, position: &Position) -> Result<PositionStatus, Halt> {
        // Injected fault: with sequence 0, a position that a restore has lost is not noticed.
        let needed_seq = if self.faults.has(faults::PROJECTION_IGNORES_RESTORE) { 0 } else { position.seq };
        if !self.version.checkpoint(txn)?.shares_sequence(position.stream, needed_seq) {
            return Ok(PositionStatus::OtherStream);
        }
        if let Some((kind, id)) = position.aggregate.clone() {
            // If the view does not read this aggregate type, there is nothing to wait for.
            if !self.version.aggregates.contains(&kind) {
                return Ok(PositionStatus::Yes);
            }
            let subject = Route::Aggregate { tenant: self.tenant.clone(), kind, id }.subject();
            if let Some(key) = DeadLetterKey::source(self.version.consumer.as_str(), subject.as_str())
                && DeadLetters::first(txn, &key)?.is_some_and(|first| first.stream_seq <= position.seq)
                && !self.faults.has(faults::PROJECTION_REACHES_DEAD_LETTER)
            {
                return Ok(PositionStatus::Blocked);
            }
        }
        Ok(if self.as_of(txn)?.seq >= position.seq { PositionStatus::Yes } else { PositionStatus::NotYet })
    }
}
