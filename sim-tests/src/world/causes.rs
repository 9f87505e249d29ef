//! What operators see of the waiting instances: the list, and the counts by cause.

use super::World;
use super::departure::Stage;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use crate::plan::Application;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::queries::{self, InstanceFilter, ListedInstance, Moment, WaitCause};
use std::collections::BTreeMap;
use std::sync::Arc;

/// More than any world has.
const INSTANCES_MAX: usize = 10_000;

/// The census leaves out the usual causes. For a dead letter, it also counts instances that could not start.
const fn is_counted(cause: WaitCause) -> bool {
    use WaitCause::{ChildSaga, DeadLetter, InProgress, Message, Timer, TimerOverdue};
    !matches!(cause, InProgress | ChildSaga | Timer | TimerOverdue | Message | DeadLetter)
}

impl World {
    /// `None` while the runner is down.
    pub(super) fn moment(&self) -> Option<Moment> {
        let now = self.hosts[NodeId::Runner].clock.now(self.now_ns);
        Some(Moment { now: now.wall, delays: Arc::new(self.nodes.runner.running()?.delays(now)) })
    }

    /// Lists instances with their causes. There are none while the runner is down.
    pub(super) fn list_instances(&self, filter: InstanceFilter) -> Result<Vec<ListedInstance>, Violation> {
        let Some(moment) = self.moment() else { return Ok(Vec::new()) };
        let filter = InstanceFilter { moment: Some(moment), ..filter };

        let page = queries::list(
            &self.rows_of(NodeId::Runner),
            &self.editions.first.natives,
            &filter,
            b"",
            INSTANCES_MAX,
        );
        Ok(page.map_err(|halt| Violation::of_halt(NodeId::Runner, &halt))?.instances)
    }

    /// Checks INV-SAGA-23.
    pub(super) fn check_causes(&self) -> Result<(), Violation> {
        let Some(moment) = self.moment().filter(|_| self.plan.application == Application::Generated) else {
            return Ok(());
        };
        // The index still counts the instances that a sweep has removed.
        if matches!(self.departure, Stage::Sweeping(_)) {
            return Ok(());
        }
        let broken = |detail: String| Err(Violation::new(invariants::SAGA_23, detail));

        let mut listed = BTreeMap::new();
        for instance in self.list_instances(InstanceFilter { open: true, ..InstanceFilter::default() })? {
            let Some(cause) = instance.cause else { return broken(format!("{instance:?} has no cause")) };
            if is_counted(cause) && !cause.outlives_instance() {
                *listed.entry((cause, instance.saga)).or_insert(0) += 1;
            }
        }

        let census = queries::census(&self.rows_of(NodeId::Runner), None, &moment.delays);
        let census = census.map_err(|halt| Violation::of_halt(NodeId::Runner, &halt))?;
        let mut counted = BTreeMap::new();
        for group in census
            .groups
            .into_iter()
            .filter(|group| is_counted(group.cause) && !group.cause.outlives_instance())
        {
            *counted.entry((group.cause, group.saga)).or_insert(0) += group.instances;
        }

        // While the outbox fails, the list also blames it for work that has just left it.
        if census.complete && moment.delays.sends.is_empty() && listed != counted {
            return broken(format!("the list has {listed:?}, and the census {counted:?}"));
        }
        Ok(())
    }
}
