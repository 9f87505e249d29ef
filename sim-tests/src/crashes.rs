//! Counts process crashes and their results over all worlds of a run: machine × crash point × outcome.
//!
//! ```text
//!   inputs ─► turn ─► commit ─► released outputs ─► …
//!          C1        C2  C3    C4             C5       C6 between two turns
//! ```
//!
//! The oracles check whether a world survives a crash. This module checks whether each kind of crash happened at all. If a
//! cell stays at zero, the reason must be listed here; otherwise the worlds miss a kind of crash.

use crate::node_id::{Kind, NodeId};
use std::collections::BTreeMap;
use std::io::{self, Write};

/// The point at which a process crashes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CrashPoint {
    /// Before the turn.
    C1,
    /// The commit fails. The process continues and recovers its machine.
    C2,
    /// The commit is interrupted.
    C3,
    /// After the commit, before the first output.
    C4,
    /// After some outputs.
    C5,
    /// Between two turns.
    C6,
}

/// The result of a crash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CrashOutcome {
    /// The turn had no outputs, or no request was in flight: the crash changes nothing.
    Nothing,
    /// Inputs were received but not applied.
    FactsUnapplied,
    /// The changes of the turn are not on disk.
    NotLanded,
    /// The changes of the turn are on disk, but the process does not know it.
    LandedUntold,
    /// No output of the turn was carried out.
    NoEffects,
    /// Some outputs were carried out.
    SomeEffects,
    /// All outputs were carried out.
    AllEffects,
    /// Requests were in flight, and their responses are lost.
    WithoutResponse,
}

impl CrashPoint {
    pub const ALL: [Self; 6] = [Self::C1, Self::C2, Self::C3, Self::C4, Self::C5, Self::C6];

    /// The possible results of a crash at this point.
    pub const fn outcomes(self) -> &'static [CrashOutcome] {
        match self {
            Self::C1 => &[CrashOutcome::FactsUnapplied],
            Self::C2 => &[CrashOutcome::NotLanded],
            Self::C3 => &[CrashOutcome::NotLanded, CrashOutcome::LandedUntold],
            Self::C4 => &[CrashOutcome::Nothing, CrashOutcome::NoEffects],
            Self::C5 => &[CrashOutcome::SomeEffects, CrashOutcome::AllEffects],
            Self::C6 => &[CrashOutcome::Nothing, CrashOutcome::WithoutResponse],
        }
    }

    const fn sentence(self) -> &'static str {
        match self {
            Self::C1 => "before the turn",
            Self::C2 => "the commit fails, the process lives on",
            Self::C3 => "the commit is interrupted",
            Self::C4 => "after the commit, before the first effect",
            Self::C5 => "after some effects",
            Self::C6 => "between two turns",
        }
    }
}

/// Why a cell is always zero.
fn explained(cell: (Kind, CrashPoint, CrashOutcome)) -> Option<&'static str> {
    (cell == (Kind::Projection, CrashPoint::C6, CrashOutcome::WithoutResponse))
        .then_some("views ask for nothing but messages, which come again")
}

/// The number of crashes by machine, crash point and outcome.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Crashes(BTreeMap<(Kind, CrashPoint, CrashOutcome), u64>);

impl Crashes {
    /// Counts one crash.
    pub fn count(&mut self, node: NodeId, at: CrashPoint, outcome: CrashOutcome) {
        *self.0.entry((Kind::of(node), at, outcome)).or_default() += 1;
    }

    /// Adds the crashes of another run.
    pub fn add(&mut self, other: &Self) {
        for (cell, times) in &other.0 {
            *self.0.entry(*cell).or_default() += times;
        }
    }

    /// All possible cells.
    fn cells(&self) -> impl Iterator<Item = ((Kind, CrashPoint, CrashOutcome), u64)> {
        Kind::ALL.into_iter().flat_map(move |kind| {
            CrashPoint::ALL.into_iter().flat_map(move |at| {
                let outcomes = at.outcomes().iter().copied();
                outcomes.map(move |outcome| {
                    let cell = (kind, at, outcome);
                    (cell, self.0.get(&cell).copied().unwrap_or_default())
                })
            })
        })
    }

    /// Cells that are zero without a listed reason.
    pub fn unexplained(&self) -> Vec<(Kind, CrashPoint, CrashOutcome)> {
        let never = self.cells().filter(|(cell, times)| *times == 0 && explained(*cell).is_none());
        never.map(|(cell, _)| cell).collect()
    }

    /// Prints a table.
    pub fn print(&self, out: &mut impl Write) -> io::Result<()> {
        writeln!(out, "| machine | crash point | what it left | times |")?;
        writeln!(out, "|---|---|---|--:|")?;
        for ((kind, at, outcome), times) in self.cells() {
            let reason =
                explained((kind, at, outcome)).map(|reason| format!(": {reason}")).unwrap_or_default();
            writeln!(out, "| {kind:?} | {at:?}: {} | {outcome:?}{reason} | {times} |", at.sentence())?;
        }
        Ok(())
    }
}
