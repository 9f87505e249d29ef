//! Replicated consumers. A delivery is sent only when a majority has stored it. Until then, the info of the consumer counts it as
//! pending an ack, but not as delivered.
//!
//! An outdated leader of a stream and its consumer has none of these messages. It counts them nowhere, and has not heard its follower.
//!
//! Limit: the deliveries of only one consumer wait at a time.

use super::event::Event;
use super::{MS, World};
use crate::fault_kinds::FaultKind;
use crate::node_id::NodeId;
use cloudlysis_core::wire::jetstream::{ClusterInfo, PeerInfo, StreamInfo};
use cloudlysis_nats_core::jetstream::{AckSubject, Output, Response};
use std::sync::Arc;

/// The shortest and the longest wait, which is shorter than a heartbeat.
const WAIT_NS: (u64, u64) = (20 * MS, 400 * MS);
/// How long an outdated leader has not heard its follower.
const SILENCE_NS: u64 = 60_000 * MS;

#[derive(Clone, Debug)]
pub(super) struct Replicating {
    consumer: Arc<str>,
    /// The consumer sequences of the first and the last delivery.
    first_seq: u64,
    last_seq: u64,
    /// The deliveries, and the statuses behind them.
    outputs: Vec<Output>,
    /// The first delivery, if the runner asks an outdated leader meanwhile.
    unknown_to_leader: Option<AckSubject>,
    /// The outdated leader has described its stream. Before that, the audit has got the true end, and so it gets true counts.
    has_described_stream: bool,
}

/// Makes the description of a stream end before this delivery.
fn forget_from(delivery: &AckSubject, info: &mut StreamInfo) {
    let unknown = (info.state.last_seq + 1).saturating_sub(delivery.stream_seq);
    info.state.last_seq -= unknown;
    info.state.messages = info.state.messages.saturating_sub(unknown);

    for follower in info.cluster.iter_mut().flat_map(|cluster| &mut cluster.replicas) {
        follower.current = false;
        follower.active = SILENCE_NS;
    }
}

fn cluster() -> ClusterInfo {
    let follower = PeerInfo { name: "follower".to_owned(), current: true, ..PeerInfo::default() };
    ClusterInfo { leader: "leader".to_owned(), leader_since: None, replicas: vec![follower] }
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
            self.describe_replicas(node, response);
        }
        let must_wait = self.must_wait_for_replicas(node, &output);
        match self.replicating.as_mut().filter(|_| must_wait) {
            Some(waiting) => waiting.outputs.push(output),
            None => return Some(output),
        }
        None
    }

    fn describe_replicas(&mut self, node: NodeId, response: &mut Response) {
        if let Response::StreamDescribed { info, .. } = response {
            let leader_since = info.cluster.take().and_then(|cluster| cluster.leader_since);
            info.cluster = Some(ClusterInfo { leader_since, ..cluster() });
            if let Some(waiting) = self.replicating.as_mut().filter(|_| node == NodeId::Runner)
                && let Some(delivery) = &waiting.unknown_to_leader
                && *delivery.stream == *info.config.name
            {
                forget_from(delivery, info);
                waiting.has_described_stream = true;
            }
        }
        if let Response::Consumer(info) = response {
            info.cluster = Some(cluster());
            if let Some(waiting) = self.replicating.as_ref().filter(|waiting| *waiting.consumer == *info.name)
            {
                info.delivered.consumer_seq = info.delivered.consumer_seq.min(waiting.first_seq - 1);
                if waiting.has_described_stream && node == NodeId::Runner {
                    info.num_pending = 0;
                    info.num_ack_pending = 0;
                }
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
                let slow = self.draw_fault(FaultKind::ReplicationSlow, node);
                let may_be_outdated = slow.is_none() && node == NodeId::Runner;
                let outdated =
                    may_be_outdated.then(|| self.draw_fault(FaultKind::LeaderOutdated, node)).flatten();
                let unknown_to_leader = outdated.as_ref().map(|_| delivery.ack.clone());
                let Some(mut rng) = slow.or(outdated) else { return false };

                let consumer = Arc::clone(&delivery.ack.consumer);
                self.replicating = Some(Replicating {
                    consumer,
                    first_seq: seq,
                    last_seq: seq,
                    outputs: Vec::new(),
                    unknown_to_leader,
                    has_described_stream: false,
                });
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
