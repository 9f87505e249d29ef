//! Outages of nodes and of the broker, and the recovery from them.
//!
//! A node always notices a lost message, because its connection breaks. So the machines need no timeouts (`settings`).

use super::{Cluster, NodeFault, NodeId, Observation, with_node};
use crate::named::Named as _;
use cloudlysis_core::Halt;
use cloudlysis_io_sim::store::SimStore;
use cloudlysis_nats_core::jetstream::{Input, Output};
use std::ops::{Index, IndexMut};

/// What is wrong with a node, or will be.
#[derive(Clone, Debug, Default)]
pub(super) struct Outage {
    pub(super) next_fault: Option<NodeFault>,
    /// Messages from the broker that are late. Later messages wait behind them.
    pub(super) delayed: Vec<Output>,
    /// Whether it has stopped for good.
    is_halted: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Outages([Outage; NodeId::ALL.len()]);

impl Index<NodeId> for Outages {
    type Output = Outage;

    fn index(&self, id: NodeId) -> &Outage {
        &self.0[id as usize]
    }
}

impl IndexMut<NodeId> for Outages {
    fn index_mut(&mut self, id: NodeId) -> &mut Outage {
        &mut self.0[id as usize]
    }
}

impl Cluster {
    /// Sets the fault that happens with the next action of a node.
    pub(crate) fn set_next_fault(&mut self, id: NodeId, fault: Option<NodeFault>) {
        self.outages[id].next_fault = fault;
    }

    /// Whether a node runs, and has got all messages of the broker.
    pub(crate) fn is_healthy(&self, id: NodeId) -> bool {
        self.is_connected(id) && self.outages[id].delayed.is_empty()
    }

    const fn is_connected(&self, id: NodeId) -> bool {
        match id {
            NodeId::Aggregate => self.aggregate.connected,
            NodeId::Projection => self.projection.connected,
            NodeId::Runner => self.runner.connected,
        }
    }

    /// Ends the process of a node, if it runs.
    pub(crate) fn crash(&mut self, id: NodeId, fault: NodeFault) {
        if with_node!(self, id, |node| node.is_up()) {
            self.end_process(id);
            self.observations.push_back(Observation::Faulted(id, fault));
        }
    }

    /// Stops a node for good.
    pub(super) fn halt(&mut self, id: NodeId, halt: Halt) {
        with_node!(self, id, |node| node.end_process());
        self.outages[id].is_halted = true;
        self.observations.push_back(Observation::Halted(id, halt));
    }

    pub(super) fn end_process(&mut self, id: NodeId) {
        let inboxes = with_node!(self, id, |node| node.end_process());
        self.on_connection_lost(id, inboxes);
    }

    /// Breaks the connection of a node to the broker. Its process keeps running, and is told of the loss.
    pub(super) fn disconnect(&mut self, id: NodeId) {
        if !self.is_connected(id) {
            return;
        }

        let (facts, inboxes) = with_node!(self, id, |node| node.client.disconnected());
        for fact in facts {
            self.tell(id, fact);
        }
        with_node!(self, id, |node| node.set_connected(false));
        self.on_connection_lost(id, inboxes);
    }

    /// The late messages are lost, and the broker notices that nobody listens to these inboxes.
    fn on_connection_lost(&mut self, id: NodeId, inboxes: Vec<String>) {
        self.outages[id].delayed.clear();
        self.to_broker.extend(inboxes.into_iter().map(|inbox| Input::InboxInterestLost { inbox }));
    }

    /// Starts a node again, connects it, and delivers its late messages. Returns whether any of this was needed.
    pub(crate) fn recover(&mut self, id: NodeId) -> Result<bool, Halt> {
        if self.is_healthy(id) || self.outages[id].is_halted {
            return Ok(false);
        }

        with_node!(self, id, |node| {
            if !node.is_up() {
                node.start()?;
                // What was sent to the node while it was down is lost.
                node.inbox.clear();
                node.set_connected(false);
            }
        });
        self.reconnect(id);

        for message in std::mem::take(&mut self.outages[id].delayed) {
            self.deliver(id, message);
        }
        Ok(true)
    }

    fn reconnect(&mut self, id: NodeId) {
        if self.broker.is_up() && with_node!(self, id, |node| node.is_up() && !node.connected) {
            with_node!(self, id, |node| node.set_connected(true));
        }
    }

    pub(crate) fn crash_broker(&mut self) {
        self.broker.crash();
        NodeId::ALL.iter().for_each(|id| self.disconnect(*id));
    }

    pub(crate) fn restart_broker(&mut self) -> Result<(), Halt> {
        self.broker.restart(self.now_ns)?;
        NodeId::ALL.iter().for_each(|id| self.reconnect(*id));
        Ok(())
    }

    /// Starts the projection node with an empty store, so that it builds all views again. Returns the old store.
    pub(crate) fn rebuild_views(&mut self) -> Result<SimStore, Halt> {
        self.end_process(NodeId::Projection);
        self.outages[NodeId::Projection].is_halted = false;

        let old = self.replace_store_of_views();
        self.recover(NodeId::Projection)?;
        Ok(old)
    }

    /// The new store takes over the consumers of the old one.
    pub(super) fn replace_store_of_views(&mut self) -> SimStore {
        self.projection.config.store_id.push_str("-rebuilt");
        self.projection.config.adopt = true;
        std::mem::take(&mut self.projection.store)
    }
}
