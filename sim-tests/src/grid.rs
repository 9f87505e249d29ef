//! The disaster grid: how often each kind of node reacted to each disaster in which way.
//!
//! | column | |
//! |---|---|
//! | detected | the node waits, is not ready, and reports the reason |
//! | halted | the node stopped for good, and says what an operator can do (docs/operations/recovery.md) |
//! | quarantined | the node stores messages that it cannot apply as dead letters, and blocks their keys |
//! | agrees | the state of the node matches the logs: there was nothing to notice |
//! | silent | the state of the node does not match the logs, but it says that it is ready: INV-DIV-1, the run fails |

use crate::disaster::Disaster;
use crate::node_id::Kind;
use crate::world::runbook::{Aftermath, Reaction};
use cloudlysis_core::wire::stream::PlatformStream;
use std::collections::BTreeMap;
use std::io::{self, Write};

/// The reactions of nodes in many runs.
#[derive(Clone, Debug, Default)]
pub struct Grid(BTreeMap<(Disaster, PlatformStream, Kind), BTreeMap<Reaction, u64>>);

impl Grid {
    /// Adds the reactions of one run. A power loss affects all streams, so it is counted under only one.
    pub fn add(&mut self, aftermath: &Aftermath) {
        let affects_all = aftermath.disaster == Disaster::PowerLost;
        let stream = if affects_all { PlatformStream::AggregateEvents } else { aftermath.stream };
        for (id, reaction) in &aftermath.reactions {
            let cell = self.0.entry((aftermath.disaster, stream, Kind::of(*id))).or_default();
            *cell.entry(*reaction).or_default() += 1;
        }
    }

    fn count(&self, disaster: Disaster, stream: PlatformStream, kind: Kind, reaction: Reaction) -> u64 {
        self.0.get(&(disaster, stream, kind)).and_then(|cell| cell.get(&reaction)).copied().unwrap_or(0)
    }

    pub(crate) fn total(&self, reaction: Reaction) -> u64 {
        self.0.values().filter_map(|cell| cell.get(&reaction)).sum()
    }

    /// Cells without any reaction, although the nodes read the damaged stream.
    pub fn unexplained(&self) -> Vec<(Disaster, PlatformStream, Kind)> {
        let noticed =
            |cell: &BTreeMap<Reaction, u64>| cell.keys().any(|reaction| *reaction != Reaction::NotAffected);
        let cells = self.0.iter().filter(|((_, stream, kind), cell)| kind.reads(*stream) && !noticed(cell));
        cells.map(|(key, _)| *key).collect()
    }

    /// Prints a table.
    pub fn print(&self, out: &mut impl Write) -> io::Result<()> {
        writeln!(out, "| fault | of | machine | detected | halted | quarantined | agrees |")?;
        writeln!(out, "|---|---|---|--:|--:|--:|--:|")?;
        for (disaster, stream, kind) in self.0.keys().copied() {
            let affects_all = disaster == Disaster::PowerLost;
            let affected = if affects_all { "every stream".to_owned() } else { stream.to_string() };
            write!(out, "| {} | {affected} | {kind:?} |", disaster.as_str())?;
            if !kind.reads(stream) {
                writeln!(
                    out,
                    " | | | {} (does not use it) |",
                    self.count(disaster, stream, kind, Reaction::NotAffected)
                )?;
                continue;
            }
            for reaction in Reaction::ALL {
                write!(out, " {} |", self.count(disaster, stream, kind, reaction))?;
            }
            writeln!(out)?;
        }
        Ok(())
    }
}
