//! The broker: what the nodes request from the streams, and what it sends them.

use super::{Cluster, NodeFault, NodeId, Observation, with_node};
use crate::named::Named as _;
use cloudlysis_core::Halt;
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::stream::{INCARNATION_METADATA, PlatformStream, StreamCapacity};
use cloudlysis_io_sim::client::{Fact, Next, Outgoing, SimClient};
use cloudlysis_nats_core::jetstream::{Input, Output, Publish, Request};

impl Cluster {
    /// Creates the streams, as `dev` does.
    pub(super) fn make_streams(&mut self) {
        for stream in PlatformStream::ALL {
            let mut config = stream.policy(StreamCapacity::DEVELOPMENT);
            config.metadata.insert(INCARNATION_METADATA.to_owned(), stream.to_string());
            let request = Request::StreamCreate { config: Box::new(config), pedantic: false };
            self.to_broker.push_back(Input::Requested { reply: String::new(), request });
        }
    }

    /// Runs one turn of the broker, and gives what it sends to the nodes.
    pub(super) fn broker_turn(&mut self, input: Input) -> Result<(), Halt> {
        if matches!(input, Input::Published(_)) {
            self.observations.push_back(Observation::Published);
        }

        for output in self.broker.handle(self.now_ns, input)? {
            let Some((number, connection)) = SimClient::recipient(&output) else { continue };
            let id = NodeId::ALL[usize::from(number)];

            // What was meant for an earlier connection of the node is lost.
            if with_node!(self, id, |node| node.client.connection() == connection) {
                self.deliver(id, output);
            }
        }
        Ok(())
    }

    /// Gives a message of the broker to a node, unless a fault prevents it.
    pub(super) fn deliver(&mut self, id: NodeId, output: Output) {
        let outage = &mut self.outages[id];
        let fault =
            outage.next_fault.take_if(|fault| matches!(fault, NodeFault::Disconnect | NodeFault::Lag));
        self.observations.extend(fault.map(|fault| Observation::Faulted(id, fault)));
        if fault == Some(NodeFault::Disconnect) {
            return self.disconnect(id);
        }
        // Messages keep their order: after one is late, all later ones wait behind it until the node recovers.
        if fault == Some(NodeFault::Lag) || !outage.delayed.is_empty() {
            return outage.delayed.push(output);
        }

        match with_node!(self, id, |node| node.client.received(output)) {
            Next::Ask(request) => self.to_broker.push_back(request.input),
            Next::Done(fact) => self.tell(id, fact),
            Next::Ignored => {}
        }
    }

    /// Sends a message of a node. Without a connection, the outcome of a request is unknown at once.
    pub(super) fn send_to_broker(&mut self, id: NodeId, message: Outgoing) {
        if with_node!(self, id, |node| node.connected) {
            self.to_broker.push_back(message.input);
        } else if let Some(conversation) = message.conversation
            && let Some(fact) = with_node!(self, id, |node| node.client.timed_out(conversation))
        {
            self.tell(id, fact);
        }
    }

    /// Publishes a message of a client.
    pub(crate) fn publish(&mut self, subject: String, headers: Headers, payload: Vec<u8>) {
        let publish = Publish { subject, reply: None, headers: headers.into(), payload: payload.into() };
        self.to_broker.push_back(Input::Published(publish));
    }

    /// Gives a fact to the machine of a node.
    pub(super) fn tell(&mut self, id: NodeId, fact: Fact) {
        with_node!(self, id, |node| node.tell(fact));
    }
}
