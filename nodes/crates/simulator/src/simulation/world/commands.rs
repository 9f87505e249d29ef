//! The requests of clients, and the way of all commands to the aggregate node and back.
//!
//! A client repeats a command under the same id until it has a definite response. A signal waits until the runner is up to date.

use super::{CheckResult, Event, WorkKey, World};
use crate::cluster::NodeId;
use crate::simulation::scenario::{Message, MessageKind, Request, RequestFault, Start};
use crate::simulation::story::{Violation, duration_text, payload_text};
use crate::sources::Location;
use cloudlysis_core::Token;
use cloudlysis_core::aggregate::{Input, Reply, RequestId};
use cloudlysis_core::program::contract::Refusal;
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::saga::{Instance, Status, queries};
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{self, Command, EventMessage, Read};
use cloudlysis_core::wire::id::{CommandId, EntityId, Name, TenantId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a command or its response is on its way.
const LATENCY_MS: u64 = 1;
/// After this time a caller notices a lost message, and a client tries again.
const RETRY_MS: u64 = 1_000;
/// If the broker is away for longer than this, a client waits for it. Days of attempts would show nothing.
const RETRYING_MS_MAX: u64 = 30_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Caller {
    /// With the position of its request.
    Client(usize),
    Runner(Token),
    /// The sender of a webhook.
    Webhook,
}

/// One attempt of a command.
#[derive(Clone, Debug)]
pub(super) struct SentCommand {
    caller: Caller,
    command: Arc<Command>,
    fault: Option<(RequestFault, u64)>,
}

#[derive(Clone, Debug)]
pub(super) enum CommandEvent {
    /// A client sends the request at this position. The second value is its next pause, if it has to wait.
    Due(usize, u64),
    Repeated(SentCommand),
    Arrived(SentCommand),
    Responded(SentCommand, Reply),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Commands {
    /// The source of ids.
    count: u64,
    /// The commands that the aggregate node has not answered.
    open: BTreeMap<RequestId, SentCommand>,
    /// The requests that follow each request.
    followers: BTreeMap<usize, Vec<usize>>,
    /// A request that waits for steps of a recorded instance, and their number.
    pub(super) awaits_steps: Option<(usize, u64)>,
    pub(super) all: BTreeMap<WorkKey, Arc<Command>>,
    /// The commands whose events are in the stream.
    pub(super) stored: BTreeSet<WorkKey>,
    refused: BTreeSet<WorkKey>,
    /// The sequences of the messages that stand for the events of recorded commands.
    pub(super) placeholders: BTreeMap<WorkKey, u64>,
}

fn key(command: &Command) -> WorkKey {
    (command.tenant.clone(), command.command_id.clone())
}

impl World<'_> {
    pub(super) fn schedule_requests(&mut self) {
        for at in 0..self.scenario.requests.len() {
            match self.scenario.requests[at].start.parent() {
                Some(parent) => self.commands.followers.entry(parent).or_default().push(at),
                None => self.schedule_request(at),
            }
        }
    }

    pub(super) fn schedule_request(&mut self, at: usize) {
        self.totals.requests += 1;
        self.after(self.scenario.requests[at].after_ms, Event::Command(CommandEvent::Due(at, RETRY_MS)));
    }

    pub(super) fn on_command_event(&mut self, event: CommandEvent) -> CheckResult {
        match event {
            CommandEvent::Due(at, pause_ms) => match self.postponed_switch_ms() {
                Some(wait_ms) => self.after(wait_ms, Event::Command(event)),
                None => self.send_request(at, pause_ms)?,
            },
            CommandEvent::Repeated(sent) => self.send(sent.caller, sent.command),
            CommandEvent::Arrived(sent) => self.on_arrived(sent)?,
            CommandEvent::Responded(sent, reply) => self.on_responded(sent, reply)?,
        }
        Ok(())
    }

    /// Gives a command to the aggregate node. It stays open until the node replies or crashes.
    fn on_arrived(&mut self, sent: SentCommand) -> CheckResult {
        if let Some(reply) = self.reply_without_aggregate(&sent.command)? {
            self.respond(sent, reply);
            return Ok(());
        }

        self.commands.count += 1;
        let request = RequestId(self.commands.count);
        self.cluster.aggregate.send(Input::Commanded { request, command: Command::clone(&sent.command) });
        self.commands.open.insert(request, sent);
        Ok(())
    }

    /// The reply to a command that does not reach the aggregate node.
    fn reply_without_aggregate(&mut self, command: &Command) -> CheckResult<Option<Reply>> {
        let unreachable = Reply::Busy { reason: "unreachable" };

        // A simulation of a recorded instance has no aggregates and no views.
        Ok(if self.simulation.recording.is_some() {
            Some(self.recorded_reply(command))
        } else if matches!(command.read, Some(Read::Row | Read::Page)) {
            let is_up_to_date = self.cluster.is_healthy(NodeId::Projection)
                && self.cluster.projection.machine().not_ready().is_empty();
            Some(if is_up_to_date { self.cluster.read_row(command)? } else { unreachable })
        } else {
            (!self.cluster.aggregate.is_up()).then_some(unreachable)
        })
    }

    /// A reply has reached its caller. A client repeats its command after a reply that is not definite.
    fn on_responded(&mut self, sent: SentCommand, reply: Reply) -> CheckResult {
        let at = match sent.caller {
            Caller::Client(at) => Some(at),
            Caller::Webhook => None,
            Caller::Runner(token) => {
                self.cluster.respond_to_runner(token, reply);
                return Ok(());
            }
        };

        match reply {
            Reply::Accepted { .. } => at.map_or(Ok(()), |at| self.on_request_responded(at, Ok(()))),
            Reply::Refused(refusal) | Reply::Invalid(refusal) => {
                at.map_or(Ok(()), |at| self.on_request_responded(at, Err(refusal)))
            }
            Reply::Busy { .. }
            | Reply::Unknown
            | Reply::Unreadable { .. }
            | Reply::PreconditionFailed { .. } => {
                // A node that never answers would keep a client busy without any turn.
                self.cluster.turns += 1;

                let away_ms = self.broker_away_ms();
                let pause_ms = if away_ms > RETRYING_MS_MAX { away_ms } else { RETRY_MS };
                self.after(pause_ms, Event::Command(CommandEvent::Repeated(sent)));
                Ok(())
            }
        }
    }

    /// A signal is checked against its instance, so the runner must be up to date. While the runner is away, the broker is enough.
    ///
    /// A node also stores a signal then whose instance does not exist yet, and it may become a dead letter. Here its sender waits.
    pub(super) fn can_signal(&self, (tenant, saga, id): (&TenantId, &Name, &EntityId)) -> bool {
        let runner = &self.cluster.runner;
        if runner.is_up() {
            return self.cluster.is_healthy(NodeId::Runner) && runner.machine().not_ready().is_empty();
        }

        let instance = queries::show(&runner.store.committed(), tenant, saga, id);
        let is_running =
            |instance: Option<Instance>| instance.is_some_and(|instance| instance.status == Status::Running);
        self.cluster.broker.is_up() && instance.is_ok_and(is_running)
    }

    /// Sends the request at this position. If that is not possible yet, tries again after `pause_ms`, which grows by half.
    fn send_request(&mut self, at: usize, pause_ms: u64) -> CheckResult {
        let Request { tenant, message: Message { of, id, payload, caller }, .. } =
            self.scenario.requests[at].clone();
        let can_send = match of.kind {
            MessageKind::Command => true,
            MessageKind::Event => self.cluster.broker.is_up(),
            MessageKind::Signal => self.can_signal((&tenant, &of.owner, &id)),
        };
        if !can_send {
            self.after(pause_ms, Event::Command(CommandEvent::Due(at, pause_ms + pause_ms / 2)));
            return Ok(());
        }

        let sender = caller.as_deref().unwrap_or("a client");
        self.tell(Some(&tenant), || format!("{sender} sends {of} {id}{}", payload_text(&payload)));
        self.commands.count += 1;
        let now = self.cluster.now().wall;
        let command_id =
            CommandId::derive_at(Some(now), &["client", &self.commands.count.to_string()]).of_client();
        let context = Context::generate(command_id.as_str());

        match of.kind {
            MessageKind::Command => {
                let command = Command {
                    tenant,
                    aggregate: of.owner,
                    id,
                    name: of.name,
                    payload,
                    command_id,
                    context,
                    record_refusal: false,
                    precondition: None,
                    caller,
                    read: None,
                };
                self.send(Caller::Client(at), Arc::new(command));
                Ok(())
            }
            MessageKind::Signal => {
                let response =
                    self.cluster.signal((&tenant, &of.owner, &id), command_id, &of.name, &payload)?;
                if let Err(refusal) = &response {
                    self.tell(Some(&tenant), || format!("the signal is refused: {}", refusal.message));
                }
                self.on_request_responded(at, response)
            }
            MessageKind::Event => {
                let message = EventMessage {
                    tenant,
                    aggregate: of.owner,
                    id,
                    version: 0,
                    events: vec![envelope::Event { kind: of.name, payload }],
                    command_id: None,
                    timestamp: Some(now.rfc3339()),
                    context,
                    caller,
                    reply: None,
                };
                let subject = message.route().subject().to_string();
                self.cluster.publish(subject, message.context.headers(&message.tenant), message.encode());
                self.on_request_responded(at, Ok(()))
            }
        }
    }

    /// Counts the definite response to the request at this position. If it is accepted, the requests that follow it begin.
    fn on_request_responded(&mut self, at: usize, response: Result<(), Refusal>) -> CheckResult {
        let Message { of, id, .. } = &self.scenario.requests[at].message;
        if let Err(Refusal { code, message, .. }) = response {
            // Clients may be refused, but what is `given` must succeed.
            let is_given = self.began_ms.is_none();
            if is_given {
                return Err(Violation::new(format!("`given`: {of} {id} is refused"), None)
                    .with(format!("{code}: {message}")));
            }
            self.totals.refused.entry(of.clone()).or_default().insert(code);
            return Ok(());
        }

        self.totals.accepted.insert(of.clone());
        for next in self.commands.followers.remove(&at).unwrap_or_default() {
            match self.scenario.requests[next].start {
                Start::AcceptedAndSteps(_, steps) => self.commands.awaits_steps = Some((next, steps)),
                Start::Beginning | Start::Accepted(_) => self.schedule_request(next),
            }
        }
        self.continue_recording();
        Ok(())
    }

    pub(super) fn send_for_runner(&mut self, token: Token, command: Command) -> CheckResult {
        self.check_may_be_sent(&key(&command))?;
        self.send(Caller::Runner(token), Arc::new(command));
        Ok(())
    }

    /// Sends one attempt of a command, which a fault may lose or delay.
    pub(super) fn send(&mut self, caller: Caller, command: Arc<Command>) {
        let Command { tenant, aggregate, id, name, .. } = &*command;
        let step = self.observed.steps.get(&key(&command));
        let request = step.map_or_else(|| format!("{aggregate}/{id}/{name}"), ToString::to_string);
        let fault = self.attempt(tenant, request, &RequestFault::OF_COMMANDS);

        self.commands.all.entry(key(&command)).or_insert_with(|| Arc::clone(&command));
        let sent = SentCommand { caller, command: Arc::clone(&command), fault };

        if let Some((RequestFault::Lost, _)) = fault {
            self.tell(Some(tenant), || format!("FAULT: command {aggregate}.{name} {id} is lost"));
            self.after(RETRY_MS, Event::Command(CommandEvent::Responded(sent, Reply::Unknown)));
        } else if let Some((RequestFault::Slow, ms)) = fault {
            self.tell(Some(tenant), || {
                format!("FAULT: command {aggregate}.{name} {id} is delayed by {}", duration_text(ms))
            });
            self.after(LATENCY_MS + ms, Event::Command(CommandEvent::Arrived(sent)));
        } else {
            self.after(LATENCY_MS, Event::Command(CommandEvent::Arrived(sent)));
        }
    }

    /// Returns a reply to the caller, unless the fault of the attempt loses or delays it.
    fn respond(&mut self, sent: SentCommand, mut reply: Reply) {
        let Command { tenant, aggregate, id, name, .. } = &*sent.command;
        let mut delay_ms = LATENCY_MS;
        if let Some((RequestFault::ResponseLost, _)) = sent.fault {
            self.tell(Some(tenant), || format!("FAULT: the response to {aggregate}.{name} {id} is lost"));
            delay_ms = RETRY_MS;
            reply = Reply::Unknown;
        } else if let Some((RequestFault::ResponseLate, ms)) = sent.fault {
            self.tell(Some(tenant), || {
                format!("FAULT: the response to {aggregate}.{name} {id} is delayed by {}", duration_text(ms))
            });
            delay_ms += ms;
        }

        self.after(delay_ms, Event::Command(CommandEvent::Responded(sent, reply)));
    }

    /// The aggregate node has crashed: the outcomes of its open commands are unknown.
    pub(super) fn abandon_open_commands(&mut self) {
        for sent in std::mem::take(&mut self.commands.open).into_values() {
            self.respond(sent, Reply::Unknown);
        }
    }

    pub(super) fn on_reply(&mut self, request: RequestId, reply: Reply) -> CheckResult {
        // A command that was open at a crash has its response already.
        let Some(sent) = self.commands.open.remove(&request) else { return Ok(()) };
        if !self.has_lost_messages() && sent.command.read.is_none() {
            self.check_reply(&sent.command, &reply)?;
        }
        self.respond(sent, reply);
        Ok(())
    }

    /// The program of a command must not fail, and a command is accepted exactly if its events are in the stream.
    fn check_reply(&mut self, command: &Command, reply: &Reply) -> CheckResult {
        let Command { tenant, aggregate, id, name, payload, .. } = command;
        let fails = |detail: &str| {
            let title = format!("command {aggregate}.{name} cannot be carried out");
            let cause = format!("{aggregate}/{id} gets `{name}`{}", payload_text(payload));
            Err(Violation::new(title, self.case_of(command)).with(cause).with(detail))
        };

        let is_accepted = match reply {
            Reply::Unreadable { detail } => return fails(detail),
            Reply::Invalid(refusal) => return fails(&refusal.message),
            Reply::Refused(refusal) => {
                let is_first_refusal = self.commands.refused.insert(key(command));
                if is_first_refusal {
                    self.tell_at(Some(tenant), |world| {
                        let text = format!("{aggregate}/{id} refuses `{name}`: {}", refusal.code);
                        (world.case_of(command), text)
                    });
                }
                false
            }
            Reply::Accepted { .. } => true,
            Reply::Busy { .. } | Reply::Unknown | Reply::PreconditionFailed { .. } => return Ok(()),
        };

        if is_accepted == self.commands.stored.contains(&key(command)) {
            return Ok(());
        }
        Err(Violation::of_platform(
            "the response to a command does not match the stream",
            format!("{aggregate}.{name} {id}: {reply:?}"),
        ))
    }

    /// The line that decides a command in the present state of its aggregate.
    pub(super) fn case_of(&self, command: &Command) -> Option<Location> {
        let Command { tenant, aggregate, id, name, .. } = command;
        let def = self.simulation.app.aggregates.get(aggregate)?;
        let record = self.observed.aggregates.get(&(tenant.clone(), aggregate.clone(), id.clone()));

        let input = command.program_input(self.cluster.now().wall);
        let inputs =
            [("state", record.map_or(&def.initial_state, |record| &record.state)), ("command", &input)];
        let case = def.commands.get(name)?.case_for(&inputs, &mut Gas::new(GAS_MAX_DEFAULT));
        self.simulation.sources.program("aggregate", aggregate, "commands", name.as_str(), case)
    }
}
