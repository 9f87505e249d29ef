//! Placement: the partition starts with some of its tenants, and the others join during the run.
//!
//! Nodes notice a new tenant at different times. As in `nodes::partition`, a node is drained and then restarted with the new
//! placement. A node that crashes in between starts with the current placement.

use super::event::Event;
use super::{MS, World};
use crate::node_id::NodeId;
use crate::workload::tenant;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::wire::id::TenantId;

/// A tenant joins within this time, in milliseconds. By then most orders are placed, or none.
const JOINS_MS_MAX: u64 = 12_000;
/// The time until a node notices a new tenant, in milliseconds.
const HEARD_MS_MAX: u64 = 2_000;

#[derive(Clone, Debug)]
pub enum Placing {
    Placed(TenantId),
    /// A node notices it.
    Heard(NodeId),
}

/// The placement of the tenants.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Placed {
    /// The tenants of the partition.
    pub(super) tenants: Tenants,
    /// Number of steps that are still scheduled.
    pub(super) ahead: u64,
}

impl World {
    /// Places the first tenant and some others at once, and schedules when the rest join.
    pub(super) fn begin_placement(&mut self) {
        if !self.plan.placement {
            return;
        }

        let mut tenants = vec![tenant(0)];
        let mut ahead = 0;
        for number in 1..self.plan.tenants {
            if self.random.placement.one_in(4) {
                tenants.push(tenant(number));
                continue;
            }
            ahead += 1;
            let at = self.random.placement.within(0, JOINS_MS_MAX) * MS;
            self.after(at, Event::Placing(Placing::Placed(tenant(number))));
        }
        self.placed = Some(Placed { tenants: tenants.into_iter().collect(), ahead });
    }

    pub(super) fn on_placing(&mut self, placing: Placing) {
        match placing {
            Placing::Placed(tenant) => self.on_placed(tenant),
            Placing::Heard(id) => {
                if let Some(placed) = &mut self.placed {
                    placed.ahead -= 1;
                }
                let deadline_ms = self.random.placement.within(0, 2_000);
                self.drain_node(id, deadline_ms);
            }
        }
    }

    /// A tenant joins the partition. Each node that reads the streams notices it some time later.
    fn on_placed(&mut self, joining: TenantId) {
        self.note(|| format!("tenant {joining:?} is placed"));
        let readers: Vec<NodeId> = self.nodes.runner_ids().chain([NodeId::Projection]).collect();
        if let Some(Placed { tenants, ahead }) = &mut self.placed
            && let Tenants::Of(placed) = &*tenants
        {
            *tenants = placed.iter().cloned().chain([joining]).collect();

            // This step is done, and each reader adds one.
            *ahead = *ahead - 1 + readers.len() as u64;
        }

        for id in readers {
            let delay = self.random.placement.within(0, HEARD_MS_MAX) * MS;
            self.after(delay, Event::Placing(Placing::Heard(id)));
        }
    }
}
