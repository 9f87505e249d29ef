//! Decides how the store of a runner joins its journal.
//!
//! | the journal | the store | result |
//! |---|---|---|
//! | has begun | has read a journal, or is empty | it follows |
//! | has begun | has work of a local journal or of a restore | a conflict: that work would be discarded |
//! | is missing or empty | has read a journal | it follows, and reports the loss |
//! | is missing or empty | has work | it begins the journal, if no consumer names another store |
//! | is missing or empty | is empty | it begins the journal only in a new installation. Otherwise it waits |
//!
//! So a lost journal is never begun again from a store that lacks the work of the partition, unless an operator allows it.

use crate::position::Position;
use thiserror::Error;

/// A journal whose stream exists.
#[derive(Clone, Copy, Debug)]
pub struct Found<'j> {
    pub id: &'j str,
    /// It has messages, or is that of a split.
    pub has_begun: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Attach<'j> {
    /// Follow the journal with this id.
    Follow(&'j str),
    Conflict,
    /// See [`Beginning`].
    NotBegun,
}

#[must_use]
pub fn decide<'j>(journal: Option<Found<'j>>, position: Option<&'j Position>, has_work: bool) -> Attach<'j> {
    if let Some(position) = position.filter(|position| position.has_followed()) {
        return Attach::Follow(journal.map_or(&position.journal, |journal| journal.id));
    }
    let Some(Found { id, has_begun: true }) = journal else { return Attach::NotBegun };

    let is_its_journal = position.is_some_and(|position| position.journal == id);
    if has_work && !is_its_journal { Attach::Conflict } else { Attach::Follow(id) }
}

/// What decides whether a store may begin a journal.
#[derive(Clone, Copy, Debug)]
pub struct Beginning {
    pub has_work: bool,
    /// A consumer of the partition names another store.
    pub has_other_store: bool,
    /// The partition is the result of a split.
    pub is_child: bool,
    /// An operator has said that the partition is new.
    pub is_bootstrap: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum CannotBegin {
    #[error(
        "another data directory has the work of this partition: start its runner with --journal stream; if it is lost, see \
         docs/special/lost-data.md"
    )]
    OtherStore,
    #[error("only a split or a restore begins this partition: see docs/operations/backup.md")]
    Child,
    #[error("this data directory is empty: in a new partition, start a runner with --bootstrap")]
    Empty,
}

impl Beginning {
    /// # Errors
    /// If the store must wait for another one.
    pub const fn check(self) -> Result<(), CannotBegin> {
        match self {
            Self { has_other_store: true, .. } => Err(CannotBegin::OtherStore),
            Self { has_work: true, .. } => Ok(()),
            Self { is_child: true, .. } => Err(CannotBegin::Child),
            Self { is_bootstrap: true, .. } => Ok(()),
            Self { is_bootstrap: false, .. } => Err(CannotBegin::Empty),
        }
    }
}
