//! Slow commits of the runner: its outputs leave late, and it handles no input meanwhile.

use super::event::Event;
use super::{MS, World};
use crate::fault_kinds::FaultKind;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::runner::{Output, Runner};
use cloudlysis_io_sim::node::Fate;

/// The shortest and the longest duration of a slow commit, in milliseconds. The calls of generated applications have a timeout of a second.
const SLOW_MS: (u64, u64) = (200, 3_000);

impl World {
    /// Decides whether the commit of a turn is slow. If so, it takes the outputs, and releases them later.
    pub(super) fn delay_commit(&mut self, id: NodeId, outputs: &mut Vec<Output>) {
        let starts_call = outputs.iter().any(|output| matches!(output, Output::Effect(_)));
        if !starts_call || id == NodeId::DuplicateRunner || self.hosts[id].draining {
            return;
        }
        let Some(mut rng) = self.draw_fault(FaultKind::SlowCommit, id) else { return };

        let took_ms = rng.within(SLOW_MS.0, SLOW_MS.1);
        let host = &mut self.hosts[id];
        host.blocked_until_ns = self.now_ns + took_ms * MS;
        let life = host.deaths;

        self.oracles.on_slow_commit(self.now_ns, took_ms);
        self.after(
            took_ms * MS,
            Event::CommitEnded { node: id, life, took_ms, outputs: std::mem::take(outputs) },
        );
    }

    pub(super) fn on_commit_ended(
        &mut self,
        id: NodeId,
        life: u64,
        took_ms: u64,
        outputs: Vec<Output>,
    ) -> Result<(), Violation> {
        // The process has crashed during the commit.
        if self.hosts[id].deaths != life {
            return Ok(());
        }

        self.nodes.runner_of_mut(id).was_blocked(took_ms);
        self.release::<Runner>(id, outputs, Fate::Lives)?;
        self.wake::<Runner>(id);
        Ok(())
    }
}
