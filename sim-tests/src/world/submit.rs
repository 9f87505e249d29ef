//! Commands between processes: commands and answers can be lost or late, and the target can be down.

use super::event::{Caller, Event};
use super::{MS, World};
use crate::fault_kinds::FaultKind;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::aggregate::{Aggregate, Input, Reply, RequestId};
use cloudlysis_core::outbox::{self, CommandAccepted, CommandRefused};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::{Input as RunnerInput, Runner};
use cloudlysis_core::wire::envelope::{Command, Read};
use cloudlysis_core::{Outcome, Token};

/// The shortest and the longest delay of a message between two processes.
const RPC_NS: (u64, u64) = (50_000, 5 * MS);

impl World {
    pub(super) fn rpc_delay(&mut self, caller: Caller) -> u64 {
        self.chance.at(caller).network.within(RPC_NS.0, RPC_NS.1)
    }

    /// How long the sender of a command waits for the response, in milliseconds. It is usually longer than all attempts of an
    /// aggregate node, and shorter than the timeout of the outbox.
    pub(super) const fn submit_timeout_ms(&self) -> u64 {
        self.plan.aggregate.response_timeout_ms * 3
    }

    /// Sends a command or a read of the runner.
    pub(super) fn submit_for_runner(&mut self, token: Token, command: Box<Command>) -> Result<(), Violation> {
        self.oracles.on_sent_by_runner(&command)?;
        self.submits.insert(token);

        let caller = Caller::Runner { life: self.hosts[NodeId::Runner].deaths, token };
        match command.read {
            Some(Read::Row | Read::Page) => self.request_row(caller, command),
            Some(Read::State) | None => self.submit(caller, command),
        }
        Ok(())
    }

    /// Sends a command to one of the aggregate nodes.
    pub(super) fn submit(&mut self, caller: Caller, command: Box<Command>) {
        let owner = self.chance.at(caller).network.below(u64::from(self.plan.owners));
        let target = NodeId::Aggregate(u8::try_from(owner).unwrap_or_default());
        self.after(self.submit_timeout_ms() * MS, Event::SubmitTimedOut(caller));
        self.oracles.on_submitted(&command);

        if self.draw_fault(FaultKind::RpcLost, caller).is_some() {
            self.note(|| format!("lost on the way to {target}"));
            return;
        }
        let delay = self.rpc_delay(caller);
        self.after(delay, Event::Submitted { caller, target, command });
    }

    pub(super) fn on_submitted(&mut self, caller: Caller, target: NodeId, command: Box<Command>) {
        if !self.is_up(target) {
            let delay = self.rpc_delay(caller);
            self.after(delay, Event::Replied { caller, reply: None });
            return;
        }

        let request = RequestId(self.next_request);
        self.next_request += 1;
        self.requests.insert((target, request), (caller, command.clone()));
        self.push::<Aggregate>(target, Input::Commanded { request, command: *command });
    }

    /// Sends the response of an aggregate node.
    pub(super) fn reply(&mut self, node: NodeId, request: RequestId, reply: Reply) -> Result<(), Violation> {
        self.claims.on_responded(request, &reply);

        // If the machine was recovered meanwhile, nobody waits for the response.
        let Some((caller, command)) = self.requests.remove(&(node, request)) else { return Ok(()) };
        self.oracles.on_responded(&command, &reply)?;
        self.accept_gap(node, &command, &reply);

        if self.draw_fault(FaultKind::RpcLost, node).is_some() {
            self.note(|| "the answer is lost".to_owned());
            return Ok(());
        }
        let mut delay = self.rpc_delay(caller);
        if self.draw_fault(FaultKind::ResponseLate, node).is_some() {
            delay += self.submit_timeout_ms() * MS;
        }
        self.after(delay, Event::Replied { caller, reply: Some(Box::new(reply)) });
        Ok(())
    }

    /// The connections to an aggregate node break. The senders of its open commands learn that the outcome is unknown.
    pub(super) fn break_requests(&mut self, id: NodeId) {
        let broken: Vec<_> = self.requests.keys().filter(|(node, _)| *node == id).copied().collect();
        for key in broken {
            let Some((caller, _)) = self.requests.remove(&key) else { continue };
            let delay = self.rpc_delay(caller);
            self.after(delay, Event::Replied { caller, reply: None });
        }
    }

    pub(super) fn on_replied(&mut self, caller: Caller, reply: Option<Reply>) -> Result<(), Violation> {
        match caller {
            Caller::Client { call, attempt } => self.on_client_responded(call, attempt, reply),
            // A response can arrive long after the timeout. The machine must detect that, not the adapter.
            Caller::Runner { life, token } => {
                self.submits.remove(&token);
                let unreadable = matches!(reply, Some(Reply::Unreadable { .. }));
                let has_failed = matches!(reply, Some(Reply::Invalid(_)));
                let outcome = reply.map_or(Outcome::Unknown, |reply| reply.outcome(self.plan.injected));
                if unreadable && matches!(outcome, Outcome::Refused(CommandRefused::Refusal(_))) {
                    let detail = format!("a saga hears that a command was refused: {outcome:?}");
                    return Err(Violation::new(invariants::AGG_5, detail));
                }
                if has_failed && matches!(outcome, Outcome::Refused(CommandRefused::Refusal(_))) {
                    let detail = format!("a saga hears that a command that failed was refused: {outcome:?}");
                    return Err(Violation::new(invariants::AGG_11, detail));
                }
                self.on_runner_responded(life, token, outcome);
                Ok(())
            }
        }
    }

    pub(super) fn on_submit_timed_out(&mut self, caller: Caller) {
        match caller {
            Caller::Client { call, attempt } => self.on_client_timed_out(call, attempt),
            Caller::Runner { life, token } => {
                // If the response has come already, the timeout means nothing.
                if self.submits.remove(&token) {
                    self.on_runner_responded(life, token, Outcome::Unknown);
                }
            }
        }
    }

    fn on_runner_responded(
        &mut self,
        life: u64,
        token: Token,
        outcome: Outcome<CommandAccepted, CommandRefused>,
    ) {
        // The response to a command of an earlier process reaches nobody.
        if self.hosts[NodeId::Runner].deaths == life {
            let input = RunnerInput::Outbox(outbox::Input::CommandResponded { token, outcome });
            self.push::<Runner>(NodeId::Runner, input);
        }
    }
}
