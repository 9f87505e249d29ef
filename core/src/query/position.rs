//! Positions in the event stream, with which a client reads its own writes.
//!
//! A command answers with `SEQ.STREAM.TYPE.ID`, a query with `SEQ.STREAM`. The aggregate is needed because a view reads only
//! some types, and because its checkpoint passes dead letters.
//!
//! - INV-PRJ-7: a view has reached the position of a command only if it has applied the events, does not read their aggregate
//!   type, or an operator has dropped them.

use super::View;
use crate::consumer::{Checkpoint, Members};
use crate::dead_letters::{DeadLetterKey, DeadLetters};
use crate::fairness::{self, Flow};
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::store::{ReadTxn, Table};
use crate::wire::id::{EntityId, Name};
use crate::wire::keys;
use crate::wire::subject::Route;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};
use std::fmt;
use std::str::FromStr;
use thiserror::Error;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Position {
    pub seq: u64,
    /// See [`Position::stream_of`].
    pub stream: u32,
    pub aggregate: Option<(Name, EntityId)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("use the `position` of a command, or the `as_of` of a query")]
pub struct PositionError;

impl Position {
    /// A short name for the stream of a checkpoint. A stream that was restored from a backup keeps it.
    #[must_use]
    pub fn stream_of(checkpoint: &Checkpoint) -> u32 {
        let incarnation = checkpoint.incarnation.as_deref().unwrap_or_default();
        let id = incarnation.split_once('|').map(|(_, id)| id).filter(|id| !id.is_empty());
        Sha256::digest(id.unwrap_or(incarnation)).first_chunk().copied().map_or(0, u32::from_be_bytes)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:08x}", self.seq, self.stream)?;
        self.aggregate
            .iter()
            .try_for_each(|(kind, id)| write!(f, ".{kind}.{}", URL_SAFE_NO_PAD.encode(id.as_str())))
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
pub enum Reached {
    Yes,
    NotYet,
    /// The events, or earlier ones of their aggregate, are dead letters.
    Blocked,
    OtherStream,
}

impl View {
    /// The position up to which the view has the events of its tenant.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn as_of(&self, txn: &dyn ReadTxn) -> Result<Position, Halt> {
        let (consumer, checkpoint) = (&self.version.consumer, self.version.checkpoint(txn)?);
        let mut seq = checkpoint.seq;
        // The list of tenants can be long, and matters only while one of them joins.
        if txn.get(Table::Meta, &keys::catch_up(consumer))?.is_some() || !self.has_sources(txn)? {
            seq = Members::read(consumer, txn)?.unwrap_or_default().applied_up_to(&self.tenant, seq);
        }
        let flow = Flow { tenant: self.tenant.clone(), name: self.version.name.clone() };
        let seq = fairness::first_order(txn, &flow)?.map_or(seq, |deferred| seq.min(deferred - 1));
        Ok(Position { seq, stream: Position::stream_of(&checkpoint), aggregate: None })
    }

    fn has_sources(&self, txn: &dyn ReadTxn) -> Result<bool, Halt> {
        Ok(crate::store::count_prefix(
            txn,
            Table::ViewSource,
            &keys::view_sources(&self.tenant, &self.version.name),
            1,
        )? > 0)
    }

    /// # Errors
    /// When the store cannot be read.
    pub fn has_reached(&self, txn: &dyn ReadTxn, position: &Position) -> Result<Reached, Halt> {
        let as_of = self.as_of(txn)?;
        if as_of.stream != position.stream {
            return Ok(Reached::OtherStream);
        }
        if let Some((kind, id)) = position.aggregate.clone() {
            if !self.version.aggregates.contains(&kind) {
                return Ok(Reached::Yes);
            }
            let subject = Route::Aggregate { tenant: self.tenant.clone(), kind, id }.subject();
            if let Some(key) = DeadLetterKey::source(self.version.consumer.as_str(), subject.as_str())
                && DeadLetters::first(txn, &key)?.is_some_and(|first| first.stream_seq <= position.seq)
                && !self.faults.has(InjectedFault::ProjectionReachesDeadLetter)
            {
                return Ok(Reached::Blocked);
            }
        }
        Ok(if as_of.seq >= position.seq { Reached::Yes } else { Reached::NotYet })
    }
}
