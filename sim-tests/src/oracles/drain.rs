//! Checks when a drain ends: not after the deadline of the first stop, and before it only if no work is left.

use super::Violation;
use crate::node_id::NodeId;
use cloudlysis_core::Mono;
use cloudlysis_core::drain::{Remaining, Report};
use cloudlysis_core::registry::invariants;

/// The stops that one machine has got, and whether it has reported its drain.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stops {
    deadlines: Vec<Mono>,
    is_reported: bool,
}

impl Stops {
    pub(crate) fn on_stop(&mut self, deadline: Mono) {
        self.deadlines.push(deadline);
    }

    /// Checks INV-DRN-3 and INV-DRN-4: there is one report, and it does not come early.
    pub(crate) fn on_report(&mut self, node: NodeId, now: Mono, report: Report) -> Result<(), Violation> {
        let Remaining { in_flight, waiting, is_suspended } = report.left;
        let is_early = (in_flight > 0 || (waiting > 0 && !is_suspended)) && !self.is_due(now);
        let was_reported = std::mem::replace(&mut self.is_reported, true);
        if was_reported || is_early {
            // After a second stop, the likely cause is that it has started the drain again.
            let invariant = if self.deadlines.len() > 1 { invariants::DRN_4 } else { invariants::DRN_3 };
            let when = if is_early { "before its deadline" } else { "twice" };
            return Err(Violation::new(invariant, format!("{node} reports its drain {when}: {report:?}")));
        }
        Ok(())
    }

    /// Checks INV-DRN-3: the first turn after the deadline ends the drain.
    pub(crate) fn after_turn(&self, node: NodeId, now: Mono) -> Result<(), Violation> {
        if self.is_due(now) && !self.is_reported {
            return Err(Violation::new(invariants::DRN_3, format!("{node} still drains after its deadline")));
        }
        Ok(())
    }

    fn is_due(&self, now: Mono) -> bool {
        self.deadlines.first().is_some_and(|deadline| *deadline <= now)
    }
}
