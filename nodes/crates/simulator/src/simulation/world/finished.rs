//! Checks that nothing is added to an instance that has finished, whatever crashes and restarts (INV-SAGA-2).
//!
//! Its last steps may still be in flight. So it requests no further step, and a step that has ended is not sent again.
//!
//! Not here: a runner that has lost its store. Its rebuilt instances may decide differently.

use super::observe::Key;
use super::{CheckResult, WorkKey, World};
use crate::simulation::story::Violation;
use cloudlysis_core::saga::{Instance, WorkState};

impl World<'_> {
    /// If the last row of this run was finished, the new row has the same status, no further step, and no timer.
    pub(super) fn check_stays_finished(&self, key: &Key, instance: &Instance) -> CheckResult {
        let Some(before) = self.observed.instances.get(key) else { return Ok(()) };
        if !before.status.is_final() || !is_same_run(before, instance) || self.has_lost_messages() {
            return Ok(());
        }

        if instance.status == before.status
            && instance.requested == before.requested
            && instance.timers.is_empty()
        {
            return Ok(());
        }
        let (_, saga, id) = key;
        let detail = format!("{saga}/{id} was {} already", before.status.as_str());
        Err(Violation::of_platform("a finished instance continues", detail))
    }

    /// A command or call that the runner sends is not for an ended step of a finished instance.
    pub(super) fn check_may_be_sent(&self, key: &WorkKey) -> CheckResult {
        let Some(step) = self.observed.steps.get(key) else { return Ok(()) };
        if step.ending.is_none() || step.work.state == WorkState::InFlight || self.has_lost_messages() {
            return Ok(());
        }
        Err(Violation::of_platform("a step of a finished instance is sent again", step.to_string()))
    }
}

/// An id is used again by the next run, and by a new instance after the retention. If a schedule starts that one,
/// only its context differs.
fn is_same_run(one: &Instance, other: &Instance) -> bool {
    one.earlier_runs() == other.earlier_runs()
        && one.context == other.context
        && one.began_with == other.began_with
}
