//! Calls to services: they can fail before, while or after they are carried out.

use super::event::{CallFate, Event};
use super::{MS, World};
use crate::chance::Place;
use crate::fault_kinds::FaultKind;
use crate::generated::manifests::LOSES_BODY;
use crate::oracles::Violation;
use cloudlysis_core::effect::{self, NotSent, Responded};
use cloudlysis_core::manifest::EffectRequest;
use cloudlysis_core::runner::{Input, Runner};
use cloudlysis_core::{Outcome, Token};
use serde_json::{Value, json};

/// The shortest and the longest delay of a request or its response.
const CALL_NS: (u64, u64) = (MS, 300 * MS);

/// What happens to a call on its way to the service.
enum Sending {
    Arrives(CallFate),
    /// It never arrives, and the runner gets this outcome.
    Fails {
        after_ns: u64,
        outcome: Outcome<Responded, NotSent>,
    },
}

fn loses_body(request: &EffectRequest) -> bool {
    let EffectRequest::Http(http) = request else { return false };
    http.body
        .as_ref()
        .and_then(|body| body["order"].as_str())
        .is_some_and(|order| order.ends_with(LOSES_BODY))
}

impl World {
    fn call_delay(&mut self) -> u64 {
        self.chance.at(Place::Services).network.within(CALL_NS.0, CALL_NS.1)
    }

    /// Makes the call of an effect.
    pub(super) fn call(&mut self, call: effect::Output) {
        let effect::Output::Execute { token, idempotency_key: key, request, timeout_ms, .. } = call;
        let life = self.hosts[self.nodes.effects_id()].deaths;
        let delay = self.call_delay();

        match self.draw_call(delay, timeout_ms) {
            Sending::Arrives(fate) => {
                let request = Box::new(request);
                self.after(delay, Event::CallArrived { life, token, key, request, fate, timeout_ms });
            }
            Sending::Fails { after_ns, outcome } => {
                self.after(after_ns, Event::CallReturned { life, token, outcome })
            }
        }
    }

    /// Draws what happens to a call: nothing, a late response, or one of seven failures.
    fn draw_call(&mut self, delay_ns: u64, timeout_ms: u64) -> Sending {
        // Drawn for every call, so that its moments do not depend on the other fault.
        let late = self.draw_fault(FaultKind::ResponseLate, Place::Services);
        let Some(mut rng) = self.draw_fault(FaultKind::CallFails, Place::Services) else {
            return Sending::Arrives(match late {
                Some(mut rng) => CallFate::Late { late_ms: rng.within(1, 8_000) },
                None => CallFate::Responded,
            });
        };

        match rng.below(7) {
            0 => {
                let refused = NotSent {
                    detail: "connection refused".into(),
                    obstacle: cloudlysis_core::effect::Obstacle::Unreachable,
                };
                Sending::Fails { after_ns: delay_ns, outcome: Outcome::Refused(refused) }
            }
            1 => Sending::Fails { after_ns: timeout_ms * MS, outcome: Outcome::Unknown },
            2 => {
                let retry_after_ms = rng.one_in(2).then(|| rng.within(1, 3) * 1_000);
                Sending::Arrives(CallFate::Unavailable { status: *rng.pick(&[429, 503]), retry_after_ms })
            }
            3 => Sending::Arrives(CallFate::FailsAfterwards),
            4 => Sending::Arrives(CallFate::ResponseLost),
            // The service closed the idle connection while the request was being sent.
            5 => Sending::Fails { after_ns: delay_ns, outcome: Outcome::Unknown },
            _ => Sending::Arrives(CallFate::Slow { takes_ms: rng.within(timeout_ms, 3 * timeout_ms) }),
        }
    }

    /// A call reaches its service. Its fate decides whether it is carried out, and what the runner gets.
    pub(super) fn on_call_arrived(
        &mut self,
        life: u64,
        token: Token,
        key: &str,
        request: &EffectRequest,
        fate: CallFate,
        timeout_ms: u64,
    ) {
        let failed = |status| Outcome::Done(Responded::new(status, json!({ "error": "simulated" })));
        let response_delay = self.call_delay();
        if let Some(response) = self.trouble_of(request) {
            self.after(response_delay, Event::CallReturned { life, token, outcome: Outcome::Done(response) });
            return;
        }
        if let CallFate::Unavailable { status, retry_after_ms } = fate {
            let body = json!({ "error": "simulated" });
            let outcome = Outcome::Done(Responded { retry_after_ms, ..Responded::new(status, body) });
            self.after(response_delay, Event::CallReturned { life, token, outcome });
            return;
        }

        let takes_ms = if let CallFate::Slow { takes_ms } = fate { takes_ms } else { 0 };
        let mut response = self.services.call(self.now_ns, takes_ms * MS, request, key);
        if loses_body(request) {
            response = Responded { body: Value::Null, body_lost: true, ..response };
        }
        let response = Outcome::Done(response);

        let mut returns =
            |after_ns, outcome| self.after(after_ns, Event::CallReturned { life, token, outcome });
        match fate {
            CallFate::Responded | CallFate::Unavailable { .. } => returns(response_delay, response),
            CallFate::FailsAfterwards => returns(response_delay, failed(500)),
            CallFate::ResponseLost | CallFate::Slow { .. } => returns(timeout_ms * MS, Outcome::Unknown),
            CallFate::Late { late_ms } => {
                returns(timeout_ms * MS, Outcome::Unknown);
                self.after(
                    (timeout_ms + late_ms) * MS,
                    Event::CallReturned { life, token, outcome: response },
                );
            }
        }
    }

    pub(super) fn on_call_returned(
        &mut self,
        life: u64,
        token: Token,
        outcome: Outcome<Responded, NotSent>,
    ) -> Result<(), Violation> {
        let id = self.nodes.effects_id();

        // The result of a call of an earlier process reaches nobody.
        if self.hosts[id].deaths == life {
            let node = self.nodes.runner_of(id);
            let is_current = node.driver().is_some_and(|driver| driver.incarnation() == token.incarnation);
            self.oracles.on_returned(self.now_ns, &node.store.committed(), token, &outcome, is_current)?;

            let input = Input::Effect(effect::Input::Returned { token, outcome, why: None });
            self.push::<Runner>(id, input);
        }
        Ok(())
    }
}
