//! The club in a world: the steps of its clients, its outages, and the responses of its receivers.
//!
//! A client bills a month, and only after that bill was accepted pays it and bills the next one.

use super::clients::{Step, command};
use super::event::Event;
use super::{MS, World};
use crate::club::{BROKEN_HOST, DUES, FAILING_INBOX, MEMBER, Member, Outage, Response, TRIAL};
use crate::oracles::Violation;
use cloudlysis_core::effect::Responded;
use cloudlysis_core::manifest::EffectRequest;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{Command, Occurrence, WorkflowEvent};
use cloudlysis_core::wire::id::{CommandId, Name};
use serde_json::json;
use std::ops::Range;

/// A signal of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Signal {
    pub member: usize,
    /// The month that is waived. Without one, the signal approves the trial.
    pub month: Option<usize>,
}

/// The months of one bill, which begins with `first`.
fn months_of_bill(member: &Member, first: usize) -> Range<usize> {
    let further = member.months[first + 1..].iter().take_while(|month| month.billed_after_ms == 0).count();
    first..first + 1 + further
}

pub(super) fn bill(member: &Member, first: usize) -> Box<Command> {
    let months: Vec<usize> = months_of_bill(member, first).collect();
    let payload = json!({ "months": months, "contact": member.contact });
    command(&member.tenant, MEMBER, member.id.as_str(), "bill", &format!("bill-{first}"), payload)
}

pub(super) fn payment(member: &Member, month: usize) -> Box<Command> {
    let mut payload = json!({ "month": month });
    if member.months[month].response == Response::Payment {
        payload["member"] = json!(member.id);
    }
    command(&member.tenant, MEMBER, member.id.as_str(), "pay", &format!("pay-{month}"), payload)
}

/// The signal names its own id, so that oracles find it in a history.
pub(super) fn signal(members: &[Member], signal: Signal) -> WorkflowEvent {
    let Member { tenant, id: correlation, .. } = members[signal.member].clone();
    let (saga, name) = if signal.month.is_some() { (DUES, "waive") } else { (TRIAL, "approve") };
    let id = format!("{name}-{}-{}", signal.member, signal.month.unwrap_or_default());
    let payload = json!({ "id": id, "month": signal.month });

    WorkflowEvent {
        tenant,
        saga: Name::parse(saga).expect("a name"),
        correlation,
        id: CommandId::parse(&id).expect("an id"),
        what: Occurrence::Signal { signal: Name::parse(name).expect("a name"), payload },
        timestamp: None,
        context: Context::generate(&id),
    }
}

impl World {
    /// Schedules the first bills, the outages and the loss of the runner.
    pub(super) fn begin_club(&mut self) {
        for member in 0..self.plan.club.members.len() {
            let after_ms = self.plan.club.members[member].months[0].billed_after_ms;
            self.step_later(after_ms * MS, Step::Bill { member, month: 0 });
        }
        for outage in self.plan.club.outages.clone() {
            self.after(outage.at_ms * MS, Event::OutageStarted(outage));
        }
        self.begin_loss();
    }

    /// A bill was accepted: schedules the responses to its months, and the next bill.
    pub(super) fn on_billed(&mut self, member: usize, first: usize) {
        let planned = self.plan.club.members[member].clone();
        let billed = months_of_bill(&planned, first);

        if let Some(after_ms) = planned.approved_after_ms.filter(|_| first == 0) {
            self.step_later(after_ms * MS, Step::Signal(Signal { member, month: None }));
        }
        if let Some(next) = planned.months.get(billed.end) {
            self.step_later(next.billed_after_ms * MS, Step::Bill { member, month: billed.end });
        }

        for month in billed {
            let step = match planned.months[month].response {
                Response::Nothing => continue,
                Response::Payment | Response::PaymentWithoutMember => Step::Pay { member, month },
                Response::Waiver => Step::Signal(Signal { member, month: Some(month) }),
            };
            self.step_later(planned.months[month].responds_after_ms * MS, step);
        }
    }

    /// Kills a node or the broker, and keeps it down.
    pub(super) fn on_outage_started(&mut self, outage: Outage) -> Result<(), Violation> {
        // A disaster has outages of its own, and needs the broker.
        if self.had_disaster() {
            return Ok(());
        }

        let until_ns = self.now_ns + outage.length_ms * MS;
        if let Some(id) = outage.node {
            return self.keep_down(id, until_ns);
        }

        self.broker_starts_after_ns = until_ns;
        if self.broker.is_up() {
            self.crash_broker();
        }
        Ok(())
    }

    /// The error with which a receiver of the club answers this request now, if it has a trouble.
    pub(super) fn trouble_of(&self, request: &EffectRequest) -> Option<Responded> {
        let EffectRequest::Http(http) = request else { return None };
        if !http.url.contains("/members/") {
            return None;
        }

        let troubles = self.plan.club.troubles;
        let lasts = |until_ms: u64| self.now_ns < until_ms * MS;
        let is_default_tenant =
            http.headers.iter().any(|(name, value)| name == "x-tenant-id" && value.is_empty());

        let status = if http.url.contains(BROKEN_HOST) && lasts(troubles.host_until_ms) {
            503
        } else if is_default_tenant && lasts(troubles.key_until_ms) {
            401
        } else if http.url.contains(FAILING_INBOX) && lasts(troubles.inbox_until_ms) {
            500
        } else {
            return None;
        };
        Some(Responded::new(status, json!({ "error": "simulated" })))
    }
}
