//! The faults of nodes and of the broker in a scenario.
//!
//! If the broker loses messages, the rules of the application cannot hold any more. The world then only checks that each node
//! which has applied a lost event stops (INV-DIV-1), and that no service does its work twice.

use super::{CheckResult, Event, World};
use crate::cluster::{NodeFault, NodeId};
use crate::named::Named as _;
use crate::simulation::scenario::{BrokerFault, FaultKind};
use crate::simulation::story::{Violation, duration_text};
use cloudlysis_core::runner::Source;
use cloudlysis_core::{CollectTree, Halt, Machine as _, defaults};
use cloudlysis_io_sim::server::SimulatedServer;
use std::collections::{BTreeMap, BTreeSet};

/// The time within which nodes must notice a loss.
const NOTICE_MS: u64 = 3 * defaults::CONSUMER.confirm_ms;

/// The disk of the broker at an earlier time.
#[derive(Clone, Debug)]
pub(super) struct Backup {
    broker: SimulatedServer,
    last_event: u64,
    published: u64,
}

#[derive(Clone, Debug)]
pub(super) enum OutageEvent {
    Node(NodeId, NodeFault, u64),
    NodeRecovers(NodeId),
    Broker(BrokerFault, u64),
    BrokerRestarts,
    BrokerReverts(Box<Backup>),
    NoticeEnds,
}

#[derive(Clone, Debug)]
pub(super) struct Loss {
    /// The nodes that have applied lost events, and still run.
    pub(super) must_stop: BTreeSet<NodeId>,
    pub(super) is_over: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Outages {
    /// The durations of the faults that wait for their nodes.
    durations_ms: BTreeMap<(NodeId, NodeFault), u64>,
    /// Whether the projection node may have got a message twice, or not at all.
    pub(super) views_were_hit: bool,
    pub(super) loss: Option<Loss>,
}

impl World<'_> {
    /// Whether the broker has lost acknowledged messages. From then on, only the checks in the header apply.
    pub(super) const fn has_lost_messages(&self) -> bool {
        self.outages.loss.is_some()
    }

    /// The time until the broker restarts; zero if it runs.
    pub(super) fn broker_away_ms(&self) -> u64 {
        if self.cluster.broker.is_up() {
            return 0;
        }

        self.ms_until(|event| matches!(event, Event::Outage(OutageEvent::BrokerRestarts))).unwrap_or(0)
    }

    pub(super) fn schedule_outages(&mut self) {
        for fault in self.scenario.faults.clone() {
            let for_ms = fault.for_ms;
            match fault.kind {
                FaultKind::Node { at_ms, node, fault } => {
                    self.after(at_ms, Event::Outage(OutageEvent::Node(node, fault, for_ms)))
                }
                FaultKind::Broker { at_ms, fault } => {
                    self.after(at_ms, Event::Outage(OutageEvent::Broker(fault, for_ms)))
                }
                FaultKind::Request { .. } => {}
            }
        }
    }

    pub(super) fn on_outage_event(&mut self, event: OutageEvent) -> CheckResult {
        // After a loss, no further outage begins: the nodes need their time to notice it.
        if let Some(loss) = &mut self.outages.loss {
            loss.is_over |= matches!(event, OutageEvent::NoticeEnds);
            return Ok(());
        }

        match event {
            OutageEvent::Node(node, fault, for_ms) => {
                self.outages.durations_ms.insert((node, fault), for_ms);
                self.cluster.set_next_fault(node, Some(fault));
            }
            OutageEvent::NodeRecovers(node) => {
                if self.cluster.recover(node)? {
                    self.tell(None, || format!("the {} node works again", node.name()));
                }
            }
            OutageEvent::Broker(BrokerFault::Crash, for_ms) => {
                self.crash_broker(|| format!("FAULT: the broker crashes, for {}", duration_text(for_ms)));
                self.after(for_ms, Event::Outage(OutageEvent::BrokerRestarts));
            }
            OutageEvent::BrokerRestarts if !self.cluster.broker.is_up() => {
                self.tell(None, || "the broker works again".to_owned());
                self.cluster.restart_broker()?;
            }
            OutageEvent::Broker(BrokerFault::DataLoss, for_ms) => {
                // The loss happens at the end of the duration, when the broker returns to this backup.
                let backup = Backup {
                    broker: self.cluster.broker.clone(),
                    last_event: self.observed.last_event,
                    published: self.observed.published,
                };
                self.after(for_ms, Event::Outage(OutageEvent::BrokerReverts(Box::new(backup))));
            }
            OutageEvent::BrokerReverts(backup) => self.revert_broker(*backup)?,
            // Another outage has restarted the broker already. `NoticeEnds` comes only after a loss, and is handled above.
            OutageEvent::BrokerRestarts | OutageEvent::NoticeEnds => {}
        }
        Ok(())
    }

    fn crash_broker(&mut self, text: impl FnOnce() -> String) {
        self.tell(None, text);
        self.totals.faults += 1;
        self.outages.views_were_hit = true;
        self.cluster.crash_broker();
    }

    /// Restarts the broker from a backup. If that loses messages, the nodes get [`NOTICE_MS`] to notice it.
    fn revert_broker(&mut self, backup: Backup) -> CheckResult {
        let Backup { broker, last_event, published } = backup;
        let lost = self.observed.published - published;
        self.crash_broker(|| format!("FAULT: the broker crashes, and loses its last {lost} message(s)"));
        self.cluster.broker = broker;
        self.cluster.restart_broker()?;
        if lost == 0 {
            return Ok(());
        }

        // A node that is down could not notice the loss.
        self.end_outages()?;
        let must_stop = self.nodes_beyond_event(last_event);

        self.outages.loss = Some(Loss { must_stop, is_over: false });
        self.totals.data_losses += 1;
        self.after(NOTICE_MS, Event::Outage(OutageEvent::NoticeEnds));
        Ok(())
    }

    /// The nodes that have applied an event after the one with this sequence.
    fn nodes_beyond_event(&self, last_event: u64) -> BTreeSet<NodeId> {
        let views =
            self.cluster.projection.machine().consumers().map(|(_, consumer)| (NodeId::Projection, consumer));
        let sagas =
            self.cluster.runner.machine().consumers().filter(|(source, _)| **source == Source::Events);
        let consumers = views.chain(sagas.map(|(_, consumer)| (NodeId::Runner, consumer)));

        let applied = consumers.map(|(node, consumer)| (node, consumer.checkpoint().seq));
        let applied = applied.chain([(NodeId::Aggregate, self.cluster.aggregate.machine().durable().seq)]);
        applied.filter(|(_, seq)| *seq > last_event).map(|(node, _)| node).collect_tree()
    }

    /// Recovers all nodes, and drops the faults that wait for them.
    pub(super) fn end_outages(&mut self) -> CheckResult {
        for node in NodeId::ALL {
            self.cluster.set_next_fault(*node, None);
            self.cluster.recover(*node)?;
        }
        Ok(())
    }

    /// Crashes the runner now, as the fault of a call.
    pub(super) fn crash_runner(&mut self, for_ms: u64) {
        // `attempt` has counted this fault, and `on_faulted` counts it again.
        self.totals.faults -= 1;
        self.outages.durations_ms.insert((NodeId::Runner, NodeFault::CrashAfterSending), for_ms);
        self.cluster.crash(NodeId::Runner, NodeFault::CrashAfterSending);
    }

    /// A fault has hit a node: tells and counts it, and schedules the recovery.
    pub(super) fn on_faulted(&mut self, node: NodeId, fault: NodeFault) {
        let for_ms = self.outages.durations_ms.get(&(node, fault)).copied().unwrap_or(0);
        let what = match fault {
            NodeFault::CrashBeforeCommit => "crashes before a commit",
            NodeFault::CrashAfterCommit => "crashes after a commit",
            NodeFault::CrashAfterSending => "crashes after it has sent a request",
            NodeFault::Disconnect => "loses its connection to the broker",
            NodeFault::Lag => "gets no messages from the broker",
            NodeFault::Takeover => "is lost with requests in flight, and waits for a standby",
        };
        self.tell(None, || format!("FAULT: the {} node {what}, for {}", node.name(), duration_text(for_ms)));

        self.totals.faults += 1;
        self.outages.views_were_hit |= node == NodeId::Projection;
        if !self.cluster.aggregate.is_up() {
            self.abandon_open_commands();
        }
        self.after(for_ms, Event::Outage(OutageEvent::NodeRecovers(node)));
    }

    /// A node may stop only by fencing itself after a loss. Any other halt is a violation.
    pub(super) fn on_halted(&mut self, node: NodeId, halt: Halt) -> CheckResult {
        let (Some(loss), Halt::Fenced(_)) = (&mut self.outages.loss, &halt) else {
            return Err(Violation::from(halt));
        };
        loss.must_stop.remove(&node);
        self.tell(None, || format!("the {} node notices the loss, and stops", node.name()));
        Ok(())
    }
}
