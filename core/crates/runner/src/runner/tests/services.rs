//! Simulated aggregates and services. They do everything once. The name of an order says what fails.

use cloudlysis_delivery::effect::{self, Responded};
use cloudlysis_delivery::outbox::{CommandAccepted, CommandRefused, PageRequest};
use cloudlysis_machine::outcome::Outcome;
use cloudlysis_machine::wire::envelope::Command;
use cloudlysis_manifest::program::contract::Refusal;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Services {
    /// What was requested, by command id or idempotency key.
    pub(super) done: BTreeMap<String, String>,
    /// In the order of execution.
    pub(super) log: Vec<String>,
    /// Commands and calls that arrived, including repeated ones.
    pub(super) calls: u64,
    /// The idempotency key of each call to a service.
    pub(super) requested: Vec<String>,
    /// Aggregates ignore commands and do not answer.
    pub(super) aggregates_are_down: bool,
    /// The programs of commands fail, unless the payload has the field `corrected`.
    pub(super) commands_fail: bool,
    /// Services ignore calls and do not answer.
    pub(super) services_are_down: bool,
    /// Services refuse every refund.
    pub(super) refuses_refunds: bool,
    /// Services carry calls out, but their responses are lost.
    pub(super) responses_are_lost: bool,
    /// The rows of every view, by id.
    pub(super) rows: BTreeMap<String, Value>,
    /// The reads of pages.
    pub(super) id_rule: &'static str,
    pub(super) pages: Vec<PageRequest>,
}

impl Services {
    /// Carries a request out once. Returns whether it succeeds; the same id always has the same result.
    fn carry_out(&mut self, id: &str, request: String, failing: &str) -> bool {
        self.calls += 1;
        let fails = request.contains(failing);
        if self.done.insert(id.to_owned(), request.clone()).is_none() {
            self.log.push(if fails { format!("{request}: no") } else { request });
        }
        !fails
    }

    pub(super) fn submit(&mut self, command: &Command) -> Outcome<CommandAccepted, CommandRefused> {
        if let Some(request) = PageRequest::of(command) {
            return Outcome::Done(self.page(request));
        }
        if self.aggregates_are_down {
            return Outcome::Unknown;
        }
        if self.commands_fail && command.payload.get("corrected").is_none() {
            return Outcome::Refused(CommandRefused::Failed(Refusal::new("program_failed", "a bug")));
        }
        let order = command.payload["order"].as_str().unwrap_or(command.id.as_str());
        let request = format!("{}/{order} {}", command.tenant, command.name);
        if self.carry_out(command.command_id.as_str(), request, "soldout reserve") {
            Outcome::Done(CommandAccepted { seq: 1, version: 1, reply: None })
        } else {
            let refusal = Refusal::new("out_of_stock", "none");
            Outcome::Refused(CommandRefused::Refusal(refusal))
        }
    }

    fn page(&mut self, request: PageRequest) -> CommandAccepted {
        let mut remaining = self.rows.iter().filter(|(id, _)| **id > request.after);
        let rows: Vec<_> = remaining.by_ref().take(request.limit).collect();
        let next = remaining.next().and(rows.last()).map(|(id, _)| id);

        self.pages.push(request);
        CommandAccepted {
            seq: 1,
            version: 0,
            reply: Some(json!({ "rows": rows, "next": next, "id_rules": [self.id_rule] })),
        }
    }

    pub(super) fn call(&mut self, output: &effect::Output) -> Responded {
        let effect::Output::Execute { idempotency_key, tenant, effect, request, .. } = output;
        self.requested.push(idempotency_key.clone());
        let body = request.body().cloned().unwrap_or_default();
        let order = body["order"].as_str().unwrap_or_default();
        // If the charge is in doubt, the saga asks for a refund. Here nothing was charged, so there is nothing to
        // refund.
        if effect.as_str() == "refund_card"
            && self.log_of(&format!("{tenant}/{order}")).contains(&"charge_card: no")
        {
            return Responded::new(200, json!({ "id": null }));
        }
        let ill_fate = if self.refuses_refunds { "refund_card" } else { "broke charge_card" };
        let done = self.carry_out(idempotency_key, format!("{tenant}/{order} {effect}"), ill_fate);
        let status = if done { 200 } else { 402 };
        Responded::new(status, json!({ "id": idempotency_key }))
    }

    /// What was done for one order, in order.
    pub(super) fn log_of(&self, order: &str) -> Vec<&str> {
        let lines =
            self.log.iter().filter_map(|line| line.split_once(' ').filter(|(name, _)| *name == order));
        lines.map(|(_, request)| request).collect()
    }
}
