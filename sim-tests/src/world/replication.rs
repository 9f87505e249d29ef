//! Replicated consumers. A delivery is sent only when a majority has stored it. Until then, the info of the consumer counts it as
//! pending an ack, but not as delivered.
//!
//! Limit: the deliveries of only one consumer wait at a time.

use super::event::Event;
use super::{MS, World};
use crate::fault_kinds::FaultKind;
use crate::node_id::NodeId;
use cloudlysis_core::wire::jetstream::{ClusterInfo, PeerInfo};
use cloudlysis_nats_core::jetstream::{Output, Response};
use std::sync::Arc;

/// The shortest and the longest wait, which is shorter than a heartbeat.
const WAIT_NS: (u64, u64) = (20 * MS, 400 * MS);

#[derive(Clone, Debug)]
pub(super) struct Replicating {
    consumer: Arc<str>,
    /// The consumer sequences of the first and the last delivery.
    first_seq: u64,
    last_seq: u64,
    /// The deliveries, and the statuses behind them.
    outputs: Vec<Output>,
}

fn cluster() -> ClusterInfo {
    let follower = PeerInfo { name: "follower".to_owned(), current: true, ..PeerInfo::default() };
    ClusterInfo { leader: "leader".to_owned(), replicas: vec![follower] }
}

impl Replicating {
    fn has_inbox(&self, inbox: &str) -> bool {
        self.outputs
            .iter()
            .any(|output| matches!(output, Output::Deliver(delivery) if delivery.inbox == inbox))
    }
}

impl World {
    /// Returns the output as a replicated server sends it, or `None` if it must wait.
    pub(super) fn replicate(&mut self, node: NodeId, mut output: Output) -> Option<Output> {
        if self.plan.faults.replication_slow == 0 {
            return Some(output);
        }

        if let Output::Reply { response, .. } = &mut output {
            self.describe_replicas(response);
        }
        let must_wait = self.must_wait_for_replicas(node, &output);
        match self.replicating.as_mut().filter(|_| must_wait) {
            Some(waiting) => waiting.outputs.push(output),
            None => return Some(output),
        }
        None
    }

    fn describe_replicas(&self, response: &mut Response) {
        if let Response::StreamDescribed { info, .. } = response {
            info.cluster = Some(cluster());
        }
        if let Response::Consumer(info) = response {
            info.cluster = Some(cluster());
            if let Some(waiting) = self.replicating.as_ref().filter(|waiting| *waiting.consumer == *info.name)
            {
                info.delivered.consumer_seq = info.delivered.consumer_seq.min(waiting.first_seq - 1);
            }
        }
    }

    fn must_wait_for_replicas(&mut self, node: NodeId, output: &Output) -> bool {
        if let Output::Status { inbox, .. } = output {
            return self.replicating.as_ref().is_some_and(|waiting| waiting.has_inbox(inbox));
        }
        let Output::Deliver(delivery) = output else { return false };
        let seq = delivery.ack.consumer_seq;

        match &mut self.replicating {
            Some(waiting) if waiting.consumer != delivery.ack.consumer => false,
            Some(waiting) if seq > waiting.last_seq => {
                waiting.last_seq = seq;
                true
            }
            // The consumer was created again.
            Some(_) => {
                self.on_replicated();
                false
            }
            None => {
                let Some(mut rng) = self.draw_fault(FaultKind::ReplicationSlow, node) else { return false };
                let consumer = Arc::clone(&delivery.ack.consumer);
                self.replicating =
                    Some(Replicating { consumer, first_seq: seq, last_seq: seq, outputs: Vec::new() });
                self.after(rng.within(WAIT_NS.0, WAIT_NS.1), Event::Replicated);
                true
            }
        }
    }

    pub(super) fn on_replicated(&mut self) {
        for output in self.replicating.take().into_iter().flat_map(|waiting| waiting.outputs) {
            self.send_to_node(output);
        }
    }
}
