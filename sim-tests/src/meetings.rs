//! Counts how often each action of an operator has met each kind of step, in generated worlds.

use crate::generated::STEP_KINDS;
use std::collections::BTreeMap;
use std::io::{self, Write};

/// `batch` counts an action once more. `replay` is that of a dead letter, and `settle` any decision about an effect.
pub const ACTIONS: [&str; 13] = [
    "pause",
    "resume",
    "cancel",
    "kill",
    "migrate",
    "batch",
    "replay",
    "settle",
    "erasure",
    "lost store",
    "restore",
    "takeover",
    "split",
];

#[derive(Clone, Debug, Default)]
pub struct Meetings(BTreeMap<(&'static str, &'static str), u64>);

impl Meetings {
    /// Ignores an action that is not one of [`ACTIONS`].
    pub fn count(&mut self, step: &'static str, action: &str) {
        if let Some(action) = ACTIONS.into_iter().find(|known| *known == action) {
            *self.0.entry((step, action)).or_default() += 1;
        }
    }

    pub fn add(&mut self, other: &Self) {
        for (meeting, count) in &other.0 {
            *self.0.entry(*meeting).or_default() += count;
        }
    }

    /// Prints a table, unless nothing has met.
    pub fn print(&self, out: &mut impl Write) -> io::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }

        writeln!(out, "{:14}{}", "", ACTIONS.map(|action| format!("{action:>11}")).concat())?;
        for step in STEP_KINDS {
            let counts = ACTIONS.map(|action| format!("{:>11}", self.0.get(&(step, action)).unwrap_or(&0)));
            writeln!(out, "{step:14}{}", counts.concat())?;
        }
        Ok(())
    }
}
