//! Outages of nodes and of the broker, and the recovery from them.
//!
//! A node always notices a lost message, because its connection breaks. So the machines need no timeouts (`settings`).

use super::node::Process;
use super::{Cluster, NodeFault, NodeId, Output, with_node};
use crate::named::Named as _;
use cloudlysis_core::Halt;
use cloudlysis_io_sim::store::SimStore;
use cloudlysis_nats_core::jetstream::Input;

impl Cluster {
    /// Sets the fault that happens with the next action of a node.
    pub(crate) fn set_next_fault(&mut self, id: NodeId, fault: Option<NodeFault>) {
        with_node!(self, id, |node| node.next_fault = fault);
    }

    /// Ends the process of a node, if it runs.
    pub(crate) fn crash(&mut self, id: NodeId, fault: NodeFault) {
        if with_node!(self, id, |node| node.is_up()) {
            self.end_process(id);
            self.output.push_back(Output::Faulted(id, fault));
        }
    }

    fn end_process(&mut self, id: NodeId) {
        self.disconnect(id);
        with_node!(self, id, |node| node.process = Process::Crashed);
    }

    pub(super) fn disconnect(&mut self, id: NodeId) {
        let (facts, inboxes) = with_node!(self, id, |node| {
            if node.process != Process::Connected {
                return;
            }
            node.delayed.clear();
            node.edge.disconnected()
        });
        facts.into_iter().for_each(|fact| self.tell(id, fact));
        with_node!(self, id, |node| node.set_connected(false));
        self.to_broker.extend(inboxes.into_iter().map(|inbox| Input::InboxInterestLost { inbox }));
    }

    /// Starts a node again, connects it, and delivers its late messages. Returns whether any of this was needed.
    pub(crate) fn recover(&mut self, id: NodeId) -> Result<bool, Halt> {
        let delayed = with_node!(self, id, |node| {
            if node.is_healthy() || node.process == Process::Halted {
                return Ok(false);
            }
            if node.process == Process::Crashed {
                node.restart()?;
            }
            std::mem::take(&mut node.delayed)
        });
        self.reconnect(id);
        delayed.into_iter().for_each(|effect| self.deliver(id, effect));
        Ok(true)
    }

    fn reconnect(&mut self, id: NodeId) {
        if self.broker.is_up() && with_node!(self, id, |node| node.process == Process::Disconnected) {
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
        let old = std::mem::take(&mut self.projection.store);
        self.projection.config.store_id.push_str("-rebuilt");
        self.projection.config.adopt = true;
        self.recover(NodeId::Projection).map(|_| old)
    }
}
