//! Clients: customers of several tenants place orders, cancel some of them, and repeat commands. All tenants use the same
//! ids.
//!
//! A client repeats a command with the same id until it gets a definite response. It ignores answers to earlier attempts. Some
//! clients repeat a command even after its response.

use super::event::{Caller, Event};
use super::{MS, World};
use crate::generated::requests::{self, Request};
use crate::oracles::{Violation, of_definite};
use crate::plan::{Application, WorldPlan};
use crate::workload::{Bank, DEPOSIT_CENTS, Deposit, GoodsIn, OrderPlan, SKUS, Transfer, tenant};
use cloudlysis_core::aggregate::{AggregateKey, Reply};
use cloudlysis_core::erasure::losses::Losses;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::Command;
use cloudlysis_core::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_io_sim::rng::Rng;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The shortest and the longest pause before a client retries.
const RETRY_NS: (u64, u64) = (20 * MS, 2_000 * MS);

/// An action of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Adds articles to the stock.
    Add {
        /// The index of the delivery.
        delivery: usize,
    },
    Place {
        order: usize,
    },
    Cancel {
        order: usize,
    },
    /// Deposits money into an account.
    Deposit {
        deposit: usize,
    },
    /// Requests a transfer.
    Transfer {
        transfer: usize,
    },
    DeleteErased,
    AnnounceErasures,
    /// A request of a generated application.
    Generated {
        request: usize,
    },
    /// The shipment of the bill in this request.
    Ship {
        request: usize,
    },
    /// Repeats a command that was already answered.
    Repeat {
        call: u64,
    },
}

/// A command that needs a definite response.
#[derive(Clone, PartialEq, Debug)]
struct Call {
    step: Step,
    command: Box<Command>,
    attempt: u32,
    done: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Clients {
    /// The deliveries to the stock.
    pub goods: Vec<GoodsIn>,
    pub orders: Vec<OrderPlan>,
    pub bank: Bank,
    pub(super) requests: Vec<Request>,
    /// The erased aggregates, in the order of their announcements.
    pub(super) erased: Vec<AggregateKey>,
    pub(super) erased_events: Losses,
    calls: BTreeMap<u64, Call>,
    next_call: u64,
    /// Number of scheduled steps.
    scheduled_steps: usize,
}

impl Clients {
    /// Draws the deliveries and the orders of a plan. Some orders are meant to fail: see [`OrderPlan`].
    pub fn of(plan: &WorldPlan) -> Self {
        let mut rng = Rng::new(plan.seed).fork("orders");
        let mut goods = Vec::new();
        let shops = if plan.application == Application::Generated { 0 } else { plan.tenants };
        for number in 0..shops {
            for sku in SKUS {
                for _ in 0..rng.within(1, 2) {
                    goods.push(GoodsIn { tenant: tenant(number), sku, qty: rng.within(1, 12) });
                }
            }
        }

        let orders = (0..plan.orders)
            .map(|number| OrderPlan {
                tenant: tenant(number % plan.tenants),
                id: EntityId::parse(&format!("o.{}", number / plan.tenants)).expect("an order id"),
                sku: if rng.one_in(6) { SKUS[2] } else { SKUS[usize::from(rng.one_in(2))] },
                qty: if rng.one_in(12) { 0 } else { rng.within(1, 4) },
                cents: 100 + 7 * number,
                card: if rng.one_in(5) { "declined" } else { "valid" },
                victim: rng.one_in(6),
                cancelled_after_ms: rng.one_in(4).then(|| rng.within(0, 4_000)),
                repeated_after_ms: rng.one_in(4).then(|| rng.within(0, 20_000)),
            })
            .collect();

        let bank = Bank::draw(plan.seed, plan.tenants, plan.transfers);
        Self {
            goods,
            orders,
            bank,
            requests: requests::draw(&plan.shape, plan.tenants),
            erased: Vec::new(),
            erased_events: Losses::default(),
            calls: BTreeMap::new(),
            next_call: 1,
            scheduled_steps: 0,
        }
    }

    /// A description of something that has not finished.
    pub fn unfinished(&self) -> Option<String> {
        if self.scheduled_steps > 0 {
            return Some(format!("{} client steps are still to come", self.scheduled_steps));
        }
        let call = self.calls.values().find(|call| !call.done)?;
        Some(format!("{:?} waits for an answer in attempt {}", call.step, call.attempt))
    }
}

pub(super) fn command(
    tenant: &TenantId,
    kind: &str,
    id: &str,
    name: &str,
    command_id: &str,
    payload: Value,
) -> Box<Command> {
    Box::new(Command {
        tenant: tenant.clone(),
        aggregate: Name::parse(kind).expect("an aggregate type"),
        id: EntityId::parse(id).expect("an id"),
        name: Name::parse(name).expect("a command name"),
        payload,
        command_id: CommandId::parse(command_id).expect("a command id"),
        context: Context::generate(command_id),
        record_refusal: false,
        precondition: None,
        caller: None,
        read: None,
    })
}

impl World {
    /// Schedules all deliveries and orders, and then the end of the faults or the disaster.
    pub(super) fn begin_workload(&mut self) {
        let mut at_ns = 0;
        for delivery in 0..self.clients.goods.len() {
            at_ns += self.random.clients.below(20 * MS);
            self.step_later(at_ns, Step::Add { delivery });
        }
        for order in 0..self.clients.orders.len() {
            at_ns += self.random.clients.below(2 * self.plan.pause_ms * MS + 1);
            self.step_later(at_ns, Step::Place { order });
        }

        at_ns = self.clients.requests.iter().map(|request| request.at_ms * MS).fold(at_ns, u64::max);

        let longest_ms = if self.plan.scenario == crate::plan::Scenario::Calm { 2_000 } else { 40_000 };
        let end_ns = at_ns + self.random.clients.within(1_000, longest_ms) * MS;
        let end_ns = end_ns.max(self.plan.last_planned_ms() * MS);

        // A disaster ends the faults by itself.
        if self.plan.disaster.is_some() {
            let disaster_ns = self.random.clients.within(500 * MS, at_ns + 10_000 * MS);
            self.after(disaster_ns, Event::DisasterStarted);
            return;
        }
        self.after(end_ns, Event::FaultsEnded);
    }

    pub(super) fn step_later(&mut self, delay_ns: u64, step: Step) {
        self.clients.scheduled_steps += 1;
        self.after(delay_ns, Event::Client(step));
    }

    /// A client takes its next step: it makes the command, and sends the first attempt.
    pub(super) fn on_client(&mut self, step: Step) -> Result<(), Violation> {
        self.clients.scheduled_steps -= 1;
        let command = match step {
            Step::Add { delivery } => {
                let GoodsIn { tenant, sku, qty } = &self.clients.goods[delivery];
                command(tenant, "stock", sku, "add", &format!("add-{delivery}"), json!({ "qty": qty }))
            }
            Step::Place { order } => {
                let OrderPlan { tenant, id, sku, qty, cents, card, .. } = &self.clients.orders[order];
                let payload = json!({ "sku": sku, "qty": qty, "cents": cents, "card": card });
                command(tenant, "order", id.as_str(), "place", &format!("place-{id}"), payload)
            }
            Step::Cancel { order } => {
                let OrderPlan { tenant, id, .. } = &self.clients.orders[order];
                command(tenant, "order", id.as_str(), "cancel", &format!("cancel-{id}"), Value::Null)
            }
            Step::Deposit { deposit } => {
                let Deposit { tenant, account } = &self.clients.bank.deposits[deposit];
                let payload = json!({ "cents": DEPOSIT_CENTS });
                command(tenant, "account", account, "deposit", &format!("deposit-{account}"), payload)
            }
            Step::Transfer { transfer } => {
                let Transfer { tenant, id, from, to, cents } = &self.clients.bank.transfers[transfer];
                let payload = json!({ "from": from, "to": to, "cents": cents });
                command(tenant, "transfer", id.as_str(), "ask", &format!("ask-{id}"), payload)
            }
            Step::DeleteErased => return self.delete_erased(),
            Step::AnnounceErasures => {
                self.announce_erasures();
                return Ok(());
            }
            Step::Generated { request } => match self.begin_request(request)? {
                Some(command) => command,
                None => return Ok(()),
            },
            Step::Ship { request } => self.command_of_bill(request, "ship"),
            Step::Repeat { call } => match self.clients.calls.get(&call) {
                Some(call) => call.command.clone(),
                None => return Ok(()),
            },
        };

        let number = self.clients.next_call;
        self.clients.next_call += 1;
        self.clients.calls.insert(number, Call { step, command, attempt: 0, done: false });
        self.send_call(number);
        Ok(())
    }

    /// Sends the next attempt of a command, unless it has its definite response.
    pub(super) fn send_call(&mut self, call: u64) {
        let Some(pending) = self.clients.calls.get_mut(&call).filter(|pending| !pending.done) else { return };
        pending.attempt += 1;
        let caller = Caller::Client { call, attempt: pending.attempt };
        let command = pending.command.clone();
        self.submit(caller, command);
    }

    pub(super) fn on_client_timed_out(&mut self, call: u64, attempt: u32) {
        let is_current =
            self.clients.calls.get(&call).is_some_and(|pending| !pending.done && pending.attempt == attempt);
        if is_current {
            self.send_call(call);
        }
    }

    /// A client gets a response, or `None` if the connection broke. Without a definite response it tries again later.
    pub(super) fn on_client_responded(
        &mut self,
        call: u64,
        attempt: u32,
        reply: Option<Reply>,
    ) -> Result<(), Violation> {
        let Some(pending) = self.clients.calls.get_mut(&call) else { return Ok(()) };
        if pending.done || pending.attempt != attempt {
            return Ok(());
        }
        let step = pending.step;
        let command = pending.command.clone();

        let accepted = match reply {
            // The clients of these worlds never set a precondition.
            None | Some(Reply::Unknown | Reply::Busy { .. } | Reply::PreconditionFailed { .. }) => {
                // This attempt is finished, and later answers to it are ignored.
                pending.attempt += 1;
                let pause = self.random.clients.within(RETRY_NS.0, RETRY_NS.1);
                self.after(pause, Event::ClientRetried { call });
                return Ok(());
            }
            Some(Reply::Unreadable { detail }) => {
                let detail = format!("the history of {} cannot be read: {detail}", command.id);
                if detail.contains("is not declared") && self.editions.deployed.len() > 1 {
                    self.oracles.on_unknown_event(&command, detail);
                } else if !self.may_be_unreadable(step) {
                    return Err(Violation::new(invariants::AGG_5, detail));
                }
                false
            }
            Some(reply @ (Reply::Accepted { .. } | Reply::Refused(_) | Reply::Invalid(_))) => {
                self.oracles.on_heard(&command, of_definite(&reply))?;
                matches!(reply, Reply::Accepted { .. })
            }
        };

        self.finish_call(call, accepted);
        Ok(())
    }

    /// Whether the aggregate of a step may be unreadable: a fault may damage it, or there was a disaster.
    fn may_be_unreadable(&self, step: Step) -> bool {
        let is_victim = match step {
            Step::Place { order } | Step::Cancel { order } => self.clients.orders[order].victim,
            Step::Add { .. }
            | Step::Deposit { .. }
            | Step::Transfer { .. }
            | Step::DeleteErased
            | Step::AnnounceErasures
            | Step::Generated { .. }
            | Step::Ship { .. } => false,
            // The step does not say which order it repeats.
            Step::Repeat { .. } => true,
        };
        is_victim || self.had_disaster()
    }

    /// Ends a command that has a definite response, and schedules what its customer does next.
    fn finish_call(&mut self, call: u64, accepted: bool) {
        let Some(pending) = self.clients.calls.get_mut(&call) else { return };
        pending.done = true;

        let step = pending.step;
        if let Step::Generated { request } = step {
            return self.on_request_responded(request);
        }

        let Step::Place { order } = step else { return };
        let OrderPlan { cancelled_after_ms, repeated_after_ms, .. } = self.clients.orders[order];
        if accepted && let Some(after_ms) = cancelled_after_ms {
            self.step_later(after_ms * MS, Step::Cancel { order });
        }
        if let Some(after_ms) = repeated_after_ms {
            self.step_later(after_ms * MS, Step::Repeat { call });
        }
    }
}
