//! Positions in the event stream, with which a client reads its own writes.
//!
//! A command answers with `SEQ.STREAM.TYPE.ID`, a query with `SEQ.STREAM`. The aggregate is needed because a view reads only
//! some types, and because its checkpoint passes dead letters.
//!
//! - INV-PRJ-7: a view has reached the position of a command only if it has applied the events, does not read their aggregate
//!   type, or an operator has dropped them. It never reaches a position that a restore has lost.

use super::View;
use crate::projection::keys::ViewMeta;
use crate::projection::registry::faults;
use crate::projection::rows::may_change_row;
use crate::projection::{self, ViewRow};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cloudlysis_consumer::consumer::{Members, keys};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_consumer::fairness::{self, Flow};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::id::{EntityId, Name};
use cloudlysis_machine::wire::subject::Route;
use cloudlysis_manifest::manifest::{App, ProjectionDef};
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

/// The most dead letters that are examined for one read of a saga.
const DEAD_LETTERS_READ_MAX: usize = 1_000;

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

    /// A field that sagas use, and that a row may lack only because an earlier version of the view serves. A saga does not read
    /// such a row: it would fail, or take a default.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn field_of_later_version(
        &self,
        txn: &dyn ReadTxn,
        app: &App,
        id: &EntityId,
    ) -> Result<Option<String>, Halt> {
        let Some(current) =
            app.projections.get(&self.name).filter(|current| current.hash != self.version.hash)
        else {
            return Ok(None);
        };
        let Some(row) = self.stored(txn, id)?.map(ViewRow::decode).transpose()? else { return Ok(None) };

        let mut absent = app.row_paths_of_sagas(&self.name);
        absent.retain(|path| path.iter().try_fold(&row.value, |value, field| value.get(field)).is_none());
        if absent.is_empty() {
            return Ok(None);
        }

        // The others are optional in the earlier version too.
        let own = self.own_definition(txn, current)?;
        let is_new = |path: &&Vec<String>| !own.as_ref().is_some_and(|own| own.nested_row.names(path));
        Ok(absent.iter().find(is_new).map(|path| path.join(".")))
    }

    /// Whether a row may be missing only because an earlier version of the view serves.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn may_lack_row_of_later_version(
        &self,
        txn: &dyn ReadTxn,
        current: &ProjectionDef,
        id: &EntityId,
    ) -> Result<bool, Halt> {
        if current.hash == self.version.hash || self.stored(txn, id)?.is_some() {
            return Ok(false);
        }
        Ok(self.own_definition(txn, current)?.is_none_or(|own| current.may_have_other_rows_than(&own)))
    }

    /// Whether an earlier version serves that may have other rows or fields.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn may_differ_from(&self, txn: &dyn ReadTxn, current: &ProjectionDef) -> Result<bool, Halt> {
        let differs = |own: ProjectionDef| {
            own.nested_row != current.nested_row || current.may_have_other_rows_than(&own)
        };
        Ok(current.hash != self.version.hash && self.own_definition(txn, current)?.is_none_or(differs))
    }

    fn own_definition(
        &self,
        txn: &dyn ReadTxn,
        current: &ProjectionDef,
    ) -> Result<Option<ProjectionDef>, Halt> {
        let manifest = json::read_meta(txn, &ViewMeta::Manifest.of(&self.version.name))?;
        Ok(manifest.and_then(|manifest| current.earlier(&manifest, None, &self.version.hash)))
    }

    /// Whether the rows of the tenant lack an event, because it is a dead letter.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_incomplete(&self, txn: &dyn ReadTxn) -> Result<bool, Halt> {
        // Most stores have no dead letter. Then a query builds no key.
        if Table::DeadLetter.first_key(txn, b"")?.is_none() {
            return Ok(false);
        }

        let Some(of_tenant) = self.dead_letters() else { return Ok(false) };
        Ok(DeadLetters::search_all(txn, &of_tenant, |_, _| Some(()))?.is_some())
    }

    /// What the keys of its dead letters begin with.
    fn dead_letters(&self) -> Option<DeadLetterKey> {
        // Injected fault: a read passes all dead letters.
        if self.faults.has(faults::PROJECTION_READ_PASSES_DEAD_LETTER) {
            return None;
        }
        DeadLetterKey::source(self.version.consumer.as_str(), &format!("tenant.{}.", self.tenant.token()))
    }

    /// The blocked key with an event that a row may lack, if there is one (INV-PRJ-8). A saga does not read such a row.
    ///
    /// Beyond `DEAD_LETTERS_READ_MAX` dead letters of the tenant in this view, every row counts as incomplete.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn dead_letter_of_row(
        &self,
        txn: &dyn ReadTxn,
        definition: &ProjectionDef,
        id: &EntityId,
    ) -> Result<Option<DeadLetterKey>, Halt> {
        let Some(of_tenant) = self.dead_letters() else { return Ok(None) };
        let consumer = self.version.consumer.as_str();

        let mut read = 0;
        DeadLetters::search_all(txn, &of_tenant, |subject, payload| {
            read += 1;
            let is_missing = read > DEAD_LETTERS_READ_MAX || may_change_row(definition, subject, payload, id);
            is_missing.then(|| DeadLetterKey::source(consumer, subject)).flatten()
        })
    }
}
