//! The broker: what the nodes request from the streams, and what it sends them.

use super::node::Process;
use super::{Cluster, NodeFault, NodeId, Output, with_node};
use crate::named::Named as _;
use cloudlysis_core::aggregate::{Effect as AggregateEffect, Input as AggregateInput};
use cloudlysis_core::consumer::Input as ConsumerInput;
use cloudlysis_core::consumer::requests::Inspect;
use cloudlysis_core::projection::{Effect as ProjectionEffect, Input as ProjectionInput};
use cloudlysis_core::runner::{Effect as RunnerEffect, Input as RunnerInput, Source};
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::stream::{INCARNATION_METADATA, PlatformStream, StreamCapacity};
use cloudlysis_core::{Halt, outbox};
use cloudlysis_io_sim::edge::{ConsumerIndex, Edge, Fact, NO_CONSUMER, Next, Publisher};
use cloudlysis_nats_core::jetstream::{Effect, Input, Publish, Request};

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
            self.output.push_back(Output::Published);
        }
        for effect in self.broker.handle(self.now_ns, input)? {
            let to = match &effect {
                Effect::Reply { to, .. } => to,
                Effect::Deliver(delivery) => &delivery.inbox,
                Effect::Status { inbox, .. } => inbox,
                // No node subscribes to these.
                Effect::Advise { .. }
                | Effect::Republish { .. }
                | Effect::Chunk { .. }
                | Effect::SnapshotEnded { .. } => continue,
            };
            // Nobody waits for the answers to other requests.
            let Some((node, connection)) = Edge::owner_of(to) else { continue };
            let id = NodeId::ALL[usize::from(node)];
            if with_node!(self, id, |node| node.edge.connection() == connection) {
                self.deliver(id, effect);
            }
        }
        Ok(())
    }

    /// Gives a message of the broker to a node, unless a fault prevents it.
    pub(super) fn deliver(&mut self, id: NodeId, effect: Effect) {
        let next = with_node!(self, id, |node| {
            let fault =
                node.next_fault.take_if(|fault| matches!(fault, NodeFault::Disconnect | NodeFault::Lag));
            self.output.extend(fault.map(|fault| Output::Faulted(id, fault)));
            if fault == Some(NodeFault::Disconnect) {
                return self.disconnect(id);
            }
            if fault.is_some() || !node.delayed.is_empty() {
                return node.delayed.push(effect);
            }
            node.edge.received(effect)
        });
        match next {
            Next::Ask(_, input) => self.to_broker.push_back(input),
            Next::Done(fact) => self.tell(id, fact),
            Next::Ignored => {}
        }
    }

    /// Sends a request of a node. Without a connection, its outcome is unknown at once.
    fn request(&mut self, id: NodeId, (conversation, input): (Option<u64>, Option<Input>)) {
        if with_node!(self, id, |node| node.process == Process::Connected) {
            self.to_broker.extend(input);
        } else if let Some(conversation) = conversation
            && let Some(fact) = with_node!(self, id, |node| node.edge.timed_out(conversation))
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
        match id {
            NodeId::Aggregate => for_aggregate(fact).into_iter().for_each(|input| self.aggregate.send(input)),
            NodeId::Projection => {
                self.for_projection(fact).into_iter().for_each(|input| self.projection.send(input))
            }
            NodeId::Runner => for_runner(fact).into_iter().for_each(|input| self.runner.send(input)),
        }
    }

    fn for_projection(&self, fact: Fact) -> Option<ProjectionInput> {
        let view = |consumer: ConsumerIndex| self.views.get(usize::from(consumer)).cloned();
        match fact {
            Fact::Consumer(consumer, input) => {
                Some(ProjectionInput::Consumer { view: view(consumer)?, input })
            }
            Fact::Delivered(consumer, delivery) => {
                Some(ProjectionInput::Delivered { view: view(consumer)?, delivery })
            }
            Fact::Published(..) | Fact::MessageRead(..) | Fact::Loaded(..) => None,
        }
    }

    pub(super) fn perform_aggregate(&mut self, effect: AggregateEffect) {
        let edge = &mut self.aggregate.edge;
        let (conversation, input) = match effect {
            AggregateEffect::Inspect { token, look_at, .. } => {
                let inspect = Inspect { look_at, ..Inspect::default() };
                edge.inspect(NO_CONSUMER, token, PlatformStream::AggregateEvents, inspect)
            }
            AggregateEffect::Load { token, subject, from_seq, messages_max } => {
                edge.load(token, subject, from_seq, messages_max)
            }
            AggregateEffect::Append { token, subject, headers, payload } => {
                edge.publish(Publisher::Aggregate, token, subject, headers, payload)
            }
            AggregateEffect::Reply { request, reply } => {
                return self.output.push_back(Output::Reply { request, reply });
            }
            AggregateEffect::Drained(_) => return,
        };
        self.request(NodeId::Aggregate, (Some(conversation), Some(input)));
    }

    pub(super) fn perform_projection(&mut self, effect: ProjectionEffect) {
        match effect {
            ProjectionEffect::Consumer { view, effect } => {
                let number = self.views.iter().position(|other| *other == view);
                let number = number.and_then(|number| ConsumerIndex::try_from(number).ok());
                let request = self.projection.edge.consumer(number.unwrap_or(NO_CONSUMER), effect);
                self.request(NodeId::Projection, request);
            }
            // For logs and operators, and for nodes that stop.
            ProjectionEffect::KeyBlocked(_)
            | ProjectionEffect::Answered(_)
            | ProjectionEffect::ViewAnswered(_)
            | ProjectionEffect::RowChanged(_)
            | ProjectionEffect::Progressed { .. }
            | ProjectionEffect::Drained(_) => {}
        }
    }

    pub(super) fn perform_runner(&mut self, effect: RunnerEffect) {
        let edge = &mut self.runner.edge;
        let (conversation, input) = match effect {
            RunnerEffect::Consumer { source, effect } => {
                let request = edge.consumer(source as ConsumerIndex, effect);
                return self.request(NodeId::Runner, request);
            }
            RunnerEffect::Outbox(outbox::Effect::Publish { token, stream: _, subject, headers, payload }) => {
                edge.publish(Publisher::Outbox, token, subject, headers, payload.into())
            }
            RunnerEffect::Outbox(outbox::Effect::ReadMessage { token, stream, subject, place }) => {
                edge.look(token, stream, subject, place)
            }
            RunnerEffect::Outbox(outbox::Effect::Submit { token, command }) => {
                return self.output.push_back(Output::Command { token, command: Box::new(command) });
            }
            RunnerEffect::Effect(call) => return self.output.push_back(Output::Call(Box::new(call))),
            RunnerEffect::Answered(answered) => return self.output.push_back(Output::Operated(answered)),
            // For statistics and logs, and for nodes that stop.
            RunnerEffect::EntryEnded(_)
            | RunnerEffect::Finished(_)
            | RunnerEffect::KeyBlocked(_)
            | RunnerEffect::Drained(_) => return,
        };
        self.request(NodeId::Runner, (Some(conversation), Some(input)));
    }
}

fn for_aggregate(fact: Fact) -> Option<AggregateInput> {
    match fact {
        Fact::Consumer(NO_CONSUMER, ConsumerInput::Inspected { token, outcome }) => {
            Some(AggregateInput::Inspected { token, outcome })
        }
        Fact::Published(Publisher::Aggregate, token, outcome) => {
            Some(AggregateInput::Appended { token, outcome })
        }
        Fact::Loaded(token, outcome) => Some(AggregateInput::Loaded { token, outcome }),
        Fact::Consumer(..) | Fact::Delivered(..) | Fact::Published(..) | Fact::MessageRead(..) => None,
    }
}

fn for_runner(fact: Fact) -> Option<RunnerInput> {
    let source = |consumer: ConsumerIndex| Source::ALL.get(usize::from(consumer)).copied();
    match fact {
        Fact::Consumer(consumer, input) => Some(RunnerInput::Consumer { source: source(consumer)?, input }),
        Fact::Delivered(consumer, delivery) => {
            Some(RunnerInput::Delivered { source: source(consumer)?, delivery })
        }
        Fact::Published(Publisher::Outbox, token, outcome) => {
            Some(RunnerInput::Outbox(outbox::Input::PublishAnswered { token, outcome }))
        }
        Fact::MessageRead(token, outcome) => {
            Some(RunnerInput::Outbox(outbox::Input::MessageRead { token, outcome }))
        }
        Fact::Published(..) | Fact::Loaded(..) => None,
    }
}
