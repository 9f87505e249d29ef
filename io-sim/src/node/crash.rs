//! The points of a turn at which a process can crash.
//!
//! ```text
//!   inputs ─► turn ─► commit ─► released outputs ─► …
//!          C1        C2  C3    C4             C5
//! ```

use crate::store::CommitFate;

/// What happens to the process in a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// Nothing fails.
    Lives,
    /// C1: the process crashes before the turn.
    DiesBefore,
    /// C2, C3: the commit fails or is interrupted. Then the process crashes or continues.
    Commit {
        fate: CommitFate,
        /// Whether the process crashes.
        dies: bool,
    },
    /// C4, C5: the process crashes after it has performed some of the released outputs.
    DiesAfter(Share),
}

impl Fate {
    /// How many of the released outputs are performed.
    #[must_use]
    pub const fn performed(self, released: usize) -> usize {
        match self {
            Self::DiesAfter(Share::None) => 0,
            Self::DiesAfter(Share::Some(count)) if count < released => count,
            Self::DiesAfter(Share::Some(_)) => released.saturating_sub(1),
            Self::DiesAfter(Share::All) | Self::Lives | Self::DiesBefore | Self::Commit { .. } => released,
        }
    }
}

/// How many outputs of a turn are performed before a crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Share {
    None,
    /// This number, but never the last one.
    Some(usize),
    All,
}
