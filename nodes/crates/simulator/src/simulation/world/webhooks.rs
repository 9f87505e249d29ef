//! The webhooks with which services call back after they have carried out a call.
//!
//! | fault | the delivery |
//! |---|---|
//! | `webhook_early` | arrives before the response to the call |
//! | `webhook_late` | is delayed |
//! | `webhook_twice` | is repeated later |
//! | `webhook_never` | does not arrive |
//!
//! The sender repeats a delivery until the gateway would respond with 200. It gives up on a signal after [`PAUSE_MS_MAX`].
//! Signatures are not simulated.

use super::commands::Caller;
use super::{CheckResult, Event, WorkKey, World};
use crate::cluster::webhook;
use crate::simulation::scenario::RequestFault;
use crate::simulation::story::{Violation, duration_text, payload_text};
use cloudlysis_core::manifest::{MessageKind, WebhookMessage};
use cloudlysis_core::program::contract::after_ms;
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas, Inputs, Program as _};
use cloudlysis_core::wire::id::Name;
use serde_json::Value;
use std::sync::Arc;

/// When a service calls back, unless `after` says otherwise.
const AFTER_MS: u64 = 1_000;

/// How long an early webhook is ahead of the response.
const LEAD_MS: u64 = 100;

const PAUSE_MS_MIN: u64 = 1_000;

/// The pause doubles, so all attempts together take about three days.
const PAUSE_MS_MAX: u64 = 2 * 86_400_000;

/// One attempt of a delivery.
#[derive(Clone, Debug)]
pub(super) struct Delivery {
    webhook: Name,
    message: WebhookMessage,
    /// The pause after this attempt.
    pause_ms: u64,
}

impl World<'_> {
    /// Runs the `callback` of a service, and queues its delivery. Returns by how much the response to the call is delayed.
    pub(super) fn call_back(
        &mut self,
        key: &WorkKey,
        effect: &Name,
        inputs: &Inputs<'_>,
    ) -> CheckResult<u64> {
        let Some((delivery, after_ms)) = self.callback_of(key, effect, inputs)? else { return Ok(0) };

        let service = &self.simulation.services[effect];
        let possible = Vec::from_iter(service.faults.iter().copied().filter(|fault| fault.is_of_webhook()));
        let step = self.observed.steps.get(key).map_or_else(|| effect.to_string(), ToString::to_string);
        let fault = self.attempt(&key.0, format!("{step}/webhook"), &possible);

        let (delays_ms, lead_ms, what) = match fault {
            Some((RequestFault::WebhookEarly, _)) => {
                (vec![0], LEAD_MS, "arrives before the response".to_owned())
            }
            Some((RequestFault::WebhookLate, ms)) => {
                (vec![after_ms + ms], 0, format!("is delayed by {}", duration_text(ms)))
            }
            Some((RequestFault::WebhookTwice, ms)) => {
                (vec![after_ms, after_ms + ms], 0, format!("is repeated after {}", duration_text(ms)))
            }
            Some((RequestFault::WebhookNever, _)) => (Vec::new(), 0, "never arrives".to_owned()),
            Some(_) | None => (vec![after_ms], 0, String::new()),
        };
        if fault.is_some() {
            self.tell(Some(&key.0), || format!("FAULT: the webhook for {effect} {what}"));
        }

        for delay_ms in delays_ms {
            self.after(delay_ms, Event::Webhook(Box::new(delivery.clone())));
        }
        Ok(lead_ms)
    }

    /// The delivery for a call, and its delay; `None` if the service sends none, or the application ignores it.
    fn callback_of(
        &self,
        key: &WorkKey,
        effect: &Name,
        inputs: &Inputs<'_>,
    ) -> CheckResult<Option<(Delivery, u64)>> {
        let Some((program, location)) = &self.simulation.services[effect].callback else { return Ok(None) };
        let invalid = |detail: String| {
            Violation::new(
                format!("the simulation cannot make the webhook for {effect}"),
                Some(location.clone()),
            )
            .with(detail)
        };

        let out = program
            .run(inputs, &mut Gas::new(GAS_MAX_DEFAULT))
            .map_err(|error| invalid(error.to_string()))?;
        let field = |name: &str| out.get(name).unwrap_or(&Value::Null);
        if field("webhook").is_null() && field("body").is_null() {
            return Ok(None);
        }

        let name = field("webhook").as_str().and_then(|name| Name::parse(name).ok());
        let def = name.and_then(|name| self.simulation.app.webhooks.get(&name));
        let def = def.ok_or_else(|| {
            invalid(format!("`webhook`: the application has no webhook {}", field("webhook")))
        })?;
        let after = Some(field("after")).filter(|after| !after.is_null());
        let after_ms = after.map_or(Ok(AFTER_MS), |after| after_ms(after.as_str().unwrap_or_default()));
        let after_ms = after_ms.map_err(|error| invalid(format!("`after`: {error}")))?;

        let delivery_id = format!("delivery-{}", self.scheduled);
        let message = webhook::message(def, &key.0, field("body"), field("headers"), &delivery_id).map_err(
            |error| {
                let title = format!("webhook {} cannot process a delivery", def.name);
                Violation::new(title, self.simulation.sources.head("webhook", &def.name))
                    .with(format!("Its body is{}", payload_text(field("body"))))
                    .with(error)
            },
        )?;
        Ok(message.map(|message| {
            (Delivery { webhook: def.name.clone(), message, pause_ms: PAUSE_MS_MIN }, after_ms)
        }))
    }

    pub(super) fn on_webhook(&mut self, delivery: Delivery) -> CheckResult {
        let Delivery { webhook, message, .. } = &delivery;
        let WebhookMessage { tenant, kind, receiver, id, name, payload, message_id } = message;
        if *kind == MessageKind::Signal && !self.can_signal((tenant, receiver, id)) {
            self.repeat_delivery(delivery);
            return Ok(());
        }

        self.tell(Some(tenant), || {
            format!(
                "webhook {webhook} sends {} {receiver}.{name} {id}{}",
                kind.as_str(),
                payload_text(payload)
            )
        });
        if *kind == MessageKind::Command {
            let command = webhook::command(webhook, message);
            let earlier = self.commands.all.get(&(tenant.clone(), message_id.clone()));
            if earlier.is_some_and(|earlier| **earlier != command) {
                let title = format!("different deliveries of webhook {webhook} have the same id");
                return Err(Violation::new(title, self.simulation.sources.head("webhook", webhook))
                    .with("Let `callback` give each delivery its own id, for example with `n`. Or check `id` of the webhook."));
            }
            self.send(Caller::Webhook, Arc::new(command));
            return Ok(());
        }

        let response = self.cluster.signal((tenant, receiver, id), message_id.clone(), name, payload)?;
        let Err(refusal) = response else { return Ok(()) };
        self.tell(Some(tenant), || format!("the signal is refused: {}", refusal.message));

        match refusal.code.as_str() {
            "already_finished" => {}
            "invalid_payload" | "unknown_signal" => {
                let title = format!("the signal of webhook {webhook} is never accepted");
                return Err(Violation::new(title, self.simulation.sources.head("webhook", webhook))
                    .with(refusal.message));
            }
            _ => self.repeat_delivery(delivery),
        }
        Ok(())
    }

    fn repeat_delivery(&mut self, delivery: Delivery) {
        let pause_ms = delivery.pause_ms;
        if pause_ms > PAUSE_MS_MAX {
            return self.tell(Some(&delivery.message.tenant), || {
                format!("the sender of {} gives up", delivery.webhook)
            });
        }
        self.after(pause_ms, Event::Webhook(Box::new(Delivery { pause_ms: 2 * pause_ms, ..delivery })));
    }
}
