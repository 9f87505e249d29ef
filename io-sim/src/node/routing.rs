//! Where the outputs of each machine go, and which inputs the facts of its client become.
//!
//! This is the only place where a simulation performs outputs; `nodes` does it in production. The simulators see only
//! [`Action`]s, and add their own delays and faults.

use crate::client::{ConsumerIndex, Fact, NO_CONSUMER, Outgoing, Publisher, SimClient};
use cloudlysis_core::aggregate::{self, Aggregate, Reply, RequestId};
use cloudlysis_core::consumer::requests::Inspect;
use cloudlysis_core::drain::Report;
use cloudlysis_core::projection::redrive::OperatorReply;
use cloudlysis_core::projection::{self, Projection};
use cloudlysis_core::runner::operate::Responded;
use cloudlysis_core::runner::{self, Runner, Source};
use cloudlysis_core::wire::envelope::Command;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Machine, Token, consumer, effect, outbox};
use std::sync::Arc;

/// What a simulator must do for an output of a machine.
#[derive(Debug)]
pub enum Action {
    /// Send a message to the broker.
    Send(Outgoing),
    /// Send a command of the runner to an aggregate node.
    Submit { token: Token, command: Box<Command> },
    /// Send the response of an aggregate node to the sender of the command.
    Reply { request: RequestId, reply: Reply },
    /// Call a service.
    Call(Box<effect::Output>),
    /// Give an operator the response of the runner.
    RunnerResponded(Box<Responded>),
    /// Give a worker the response of the runner.
    JobResponded(Box<runner::JobResponded>),
    /// Wake the workers that wait.
    JobsQueued(effect::job::JobsQueued),
    /// Give an operator the response of the projection node about its dead letters.
    ProjectionResponded(Box<OperatorReply>),
    /// The node has drained, so its process may end.
    Drained(Report),
}

/// A machine that can run in a [`SimNode`](super::SimNode).
pub trait NodeMachine: Machine<Config: Clone> {
    /// The input for a new or a lost connection to the broker.
    fn connection_changed(connected: bool) -> Self::Input;
    /// The input for a fact of the client; `None` if this machine never asks for such a fact.
    fn input_of(fact: Fact, views: &Views) -> Option<Self::Input>;
    /// The action for an output; `None` if nothing leaves the node.
    fn route(output: Self::Output, client: &mut SimClient, views: &Views) -> Option<Action>;
}

impl NodeMachine for Aggregate {
    fn connection_changed(connected: bool) -> Self::Input {
        aggregate::Input::ConnectionChanged { connected }
    }

    fn input_of(fact: Fact, _: &Views) -> Option<Self::Input> {
        match fact {
            // An aggregate node has no consumer: it only inspects the stream.
            Fact::Consumer(NO_CONSUMER, consumer::Input::Inspected { token, outcome }) => {
                Some(aggregate::Input::Inspected { token, outcome })
            }
            Fact::Published(Publisher::Aggregate, token, outcome) => {
                Some(aggregate::Input::Appended { token, outcome })
            }
            Fact::Loaded(token, outcome) => Some(aggregate::Input::Loaded { token, outcome }),
            Fact::Consumer(..)
            | Fact::Delivered(..)
            | Fact::Published(..)
            | Fact::MessageRead(..)
            | Fact::SubjectRead(_) => None,
        }
    }

    fn route(output: Self::Output, client: &mut SimClient, _: &Views) -> Option<Action> {
        Some(match output {
            aggregate::Output::Inspect { token, look_at, losses } => {
                let inspect = Inspect { look_at, losses, ..Inspect::default() };
                Action::Send(client.inspect(NO_CONSUMER, token, PlatformStream::AggregateEvents, inspect))
            }
            aggregate::Output::Load { token, subject, from_seq, messages_max } => {
                Action::Send(client.load(token, subject, from_seq, messages_max))
            }
            aggregate::Output::Append { token, subject, headers, payload } => {
                Action::Send(client.publish(Publisher::Aggregate, token, subject, headers, payload))
            }
            // A world that deletes events finds the claims by itself.
            aggregate::Output::DeleteClaims { .. } => return None,
            aggregate::Output::Reply { request, reply } => Action::Reply { request, reply },
            aggregate::Output::Drained(report) => Action::Drained(report),
        })
    }
}

impl NodeMachine for Projection {
    fn connection_changed(connected: bool) -> Self::Input {
        projection::Input::ConnectionChanged { connected }
    }

    fn input_of(fact: Fact, views: &Views) -> Option<Self::Input> {
        match fact {
            Fact::Consumer(index, input) => {
                Some(projection::Input::Consumer { view: views.name(index)?, input })
            }
            Fact::Delivered(index, delivery) => {
                Some(projection::Input::Delivered { view: views.name(index)?, delivery })
            }
            Fact::Published(..) | Fact::MessageRead(..) | Fact::SubjectRead(_) | Fact::Loaded(..) => None,
        }
    }

    fn route(output: Self::Output, client: &mut SimClient, views: &Views) -> Option<Action> {
        match output {
            projection::Output::Consumer { view, output } => {
                client.consumer(views.index(&view), output).map(Action::Send)
            }
            projection::Output::Responded(response) => Some(Action::ProjectionResponded(response)),
            projection::Output::Drained(report) => Some(Action::Drained(report)),
            // For logs, and for callers that no simulator has.
            projection::Output::ViewResponded(_)
            | projection::Output::RowChanged(_)
            | projection::Output::Progressed { .. }
            | projection::Output::KeyBlocked(_) => None,
        }
    }
}

impl NodeMachine for Runner {
    fn connection_changed(connected: bool) -> Self::Input {
        runner::Input::ConnectionChanged { connected }
    }

    fn input_of(fact: Fact, _: &Views) -> Option<Self::Input> {
        // The index of a runner's consumer is the number of its `Source`, as in `route`.
        let source =
            |index: ConsumerIndex| Source::ALL.into_iter().find(|source| *source as ConsumerIndex == index);
        match fact {
            Fact::Consumer(index, input) => Some(runner::Input::Consumer { source: source(index)?, input }),
            Fact::Delivered(index, delivery) => {
                Some(runner::Input::Delivered { source: source(index)?, delivery })
            }
            Fact::Published(Publisher::Outbox, token, outcome) => {
                Some(runner::Input::Outbox(outbox::Input::PublishResponded { token, outcome }))
            }
            Fact::MessageRead(token, outcome) => {
                Some(runner::Input::Outbox(outbox::Input::MessageRead { token, outcome }))
            }
            Fact::SubjectRead(read) => Some(runner::Input::SubjectRead(Box::new(read))),
            Fact::Published(..) | Fact::Loaded(..) => None,
        }
    }

    fn route(output: Self::Output, client: &mut SimClient, _: &Views) -> Option<Action> {
        match output {
            runner::Output::Consumer { source, output } => {
                client.consumer(source as ConsumerIndex, output).map(Action::Send)
            }
            runner::Output::Outbox(output) => Some(route_outbox(output, client)),
            runner::Output::Effect(call) => Some(Action::Call(Box::new(call))),
            runner::Output::Responded(response) => Some(Action::RunnerResponded(response)),
            runner::Output::Drained(report) => Some(Action::Drained(report)),
            // For statistics and logs.
            runner::Output::EntryEnded(_)
            | runner::Output::Finished(_)
            | runner::Output::StartIgnored(_)
            | runner::Output::KeyBlocked(_) => None,
            // Only a batch requests them, and no simulated operator starts one.
            runner::Output::ReadEvents(_) => None,
            runner::Output::ReadSubject(request) => Some(Action::Send(client.read_subject(request))),
            runner::Output::JobResponded(response) => Some(Action::JobResponded(response)),
            runner::Output::JobsQueued(queued) => Some(Action::JobsQueued(queued)),
        }
    }
}

fn route_outbox(output: outbox::Output, client: &mut SimClient) -> Action {
    match output {
        outbox::Output::Publish { token, stream: _, subject, headers, payload } => {
            Action::Send(client.publish(Publisher::Outbox, token, subject, headers, payload.into()))
        }
        outbox::Output::ReadMessage { token, stream, subject, place } => {
            Action::Send(client.read_message(token, stream, subject, place))
        }
        outbox::Output::Submit { token, command } => Action::Submit { token, command: Box::new(command) },
    }
}

/// Numbers the consumers of a projection node: the first versions of all views come first, then the second ones. Replacements
/// follow in the same way, from `REPLACEMENTS` on.
#[derive(Clone, Debug, Default)]
pub struct Views(Arc<[Name]>);

const REPLACEMENTS: ConsumerIndex = NO_CONSUMER / 2;

impl Views {
    /// The version of a view that has this consumer.
    fn name(&self, index: ConsumerIndex) -> Option<Name> {
        let position = usize::from(index % REPLACEMENTS);
        let view = &self.0[position.checked_rem(self.0.len())?];
        match position / self.0.len() + 1 {
            number if index >= REPLACEMENTS => format!("{:.52}-v0{number}", view.as_str()).parse().ok(),
            1 => Some(view.clone()),
            number => format!("{view}-v{number}").parse().ok(),
        }
    }

    /// The consumer of this version of a view: the inverse of `name`.
    fn index(&self, version: &Name) -> ConsumerIndex {
        let first =
            if version.as_str().contains("-v0") && !self.0.contains(version) { REPLACEMENTS } else { 0 };
        let mut all = first..first + REPLACEMENTS;
        all.find(|index| self.name(*index).as_ref() == Some(version)).unwrap_or(NO_CONSUMER)
    }
}

impl FromIterator<Name> for Views {
    fn from_iter<I: IntoIterator<Item = Name>>(views: I) -> Self {
        Self(views.into_iter().collect())
    }
}
