//! The turns of the cluster's nodes: when they run, where they crash, and what becomes of their actions.

use super::{Cluster, Observation};
use crate::named::named_enum;
use cloudlysis_core::aggregate::Aggregate;
use cloudlysis_core::projection::Projection;
use cloudlysis_core::runner::Runner;
use cloudlysis_core::{Checks, Halt, InjectedFaults};
use cloudlysis_io_sim::node::{Action, Fate, NodeMachine, Share, SimNode, TurnEnd};
use cloudlysis_io_sim::store::CommitFate;

named_enum! {
    /// A node. Its position is its number in reply subjects.
    NodeId {
        Aggregate = "aggregate",
        Projection = "projection",
        Runner = "runner",
    }
}

named_enum! {
    /// A fault that waits for the next action of a node.
    NodeFault {
        /// The next commit is not stored.
        CrashBeforeCommit = "crash_before_commit",
        /// The next commit is stored, but its outputs are not performed.
        CrashAfterCommit = "crash_after_commit",
        /// The next outputs are performed, but their responses do not arrive.
        CrashAfterSending = "crash_after_sending",
        /// The connection breaks, and the next message from the broker is lost.
        Disconnect = "disconnect",
        /// Messages from the broker arrive later.
        Lag = "lag",
        /// A runner is lost with requests in flight. A standby continues from the journal, which has every released turn.
        Takeover = "takeover",
    }
}

impl NodeFault {
    /// The faults that every kind of node can have.
    pub(crate) const OF_ALL_NODES: [Self; 5] = [
        Self::CrashBeforeCommit,
        Self::CrashAfterCommit,
        Self::CrashAfterSending,
        Self::Disconnect,
        Self::Lag,
    ];

    /// What this fault does to a turn.
    const fn fate(self) -> Fate {
        match self {
            Self::CrashBeforeCommit => {
                Fate::Commit { fate: CommitFate::Unknown { landed: false }, dies: true }
            }
            Self::CrashAfterCommit => Fate::Commit { fate: CommitFate::Unknown { landed: true }, dies: true },
            Self::CrashAfterSending | Self::Takeover => Fate::DiesAfter(Share::All),
            Self::Disconnect | Self::Lag => Fate::Lives,
        }
    }
}

/// A machine that has a node in the cluster.
pub(super) trait Member: NodeMachine {
    const ID: NodeId;

    fn node(cluster: &mut Cluster) -> &mut SimNode<Self>;
}

impl Member for Aggregate {
    const ID: NodeId = NodeId::Aggregate;

    fn node(cluster: &mut Cluster) -> &mut SimNode<Self> {
        &mut cluster.aggregate
    }
}

impl Member for Projection {
    const ID: NodeId = NodeId::Projection;

    fn node(cluster: &mut Cluster) -> &mut SimNode<Self> {
        &mut cluster.projection
    }
}

impl Member for Runner {
    const ID: NodeId = NodeId::Runner;

    fn node(cluster: &mut Cluster) -> &mut SimNode<Self> {
        &mut cluster.runner
    }
}

/// Starts a connected node with an empty store.
pub(super) fn start<M: Member>(config: M::Config, injected: InjectedFaults) -> Result<SimNode<M>, Halt> {
    let mut node = SimNode::new(M::ID as u8, config, Checks::AtRecovery, injected);
    node.start()?;
    node.connected = true;
    Ok(node)
}

impl Cluster {
    /// Whether a node has something to do now.
    pub(super) fn is_due<M: Member>(&self, node: &SimNode<M>) -> bool {
        node.is_up() && (!node.inbox.is_empty() || node.deadline().is_some_and(|at| at <= self.now().mono))
    }

    /// Runs one turn of a node with its next input, and performs the outputs.
    ///
    /// With one input in each turn, the order of commits shows what happened first.
    pub(super) fn turn<M: Member>(&mut self) {
        let now = self.now();
        let fate = self.outages[M::ID].next_fault.map_or(Fate::Lives, NodeFault::fate);
        let node = M::node(self);
        let input = node.inbox.pop_front();
        let Some(report) = node.turn(now, input, fate) else { return };
        if !report.changes.is_empty() {
            self.observations.push_back(Observation::Committed(report.changes));
        }

        let outputs = match report.end {
            TurnEnd::Released(outputs) => outputs,
            // The injected crash at the commit. It is no halt: the node crashes below, and starts again later.
            TurnEnd::Faulted(_) | TurnEnd::Halted(_) if report.commit_failed => Vec::new(),
            TurnEnd::Faulted(fault) => return self.halt(M::ID, Halt::Store(fault)),
            TurnEnd::Halted(halt) => return self.halt(M::ID, halt),
        };
        // A fault waits for a turn that commits or sends something.
        let crashes = report.commit_failed || (matches!(fate, Fate::DiesAfter(_)) && !outputs.is_empty());

        for output in outputs {
            if let Some(action) = M::node(self).route(output) {
                self.perform(M::ID, action);
            }
        }
        if crashes && let Some(fault) = self.outages[M::ID].next_fault.take() {
            self.crash(M::ID, fault);
        }
    }

    fn perform(&mut self, id: NodeId, action: Action) {
        match action {
            Action::Send(message) => self.send_to_broker(id, message),
            Action::Submit { token, command } => {
                self.observations.push_back(Observation::Command { token, command })
            }
            Action::Reply { request, reply } => {
                self.observations.push_back(Observation::Reply { request, reply })
            }
            Action::Call(call) => self.observations.push_back(Observation::Call(call)),
            Action::RunnerResponded(response) => self.observations.push_back(Observation::Operated(response)),
            Action::JobResponded(response) => self.on_job_responded(*response),
            Action::JobsQueued(queued) => self.on_jobs_queued(queued),
            // Nobody operates the projection node of a cluster, or drains a node.
            Action::ProjectionResponded(_) | Action::Drained(_) => {}
        }
    }
}
