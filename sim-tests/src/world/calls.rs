//! Calls to services: they can fail before, while or after they are carried out.

use super::event::{CallFate, Event};
use super::{MS, World};
use crate::chance::Place;
use crate::fault_kinds::FaultKind;
use cloudlysis_core::effect::{self, Answered, NotSent};
use cloudlysis_core::manifest::EffectRequest;
use cloudlysis_core::runner::{Input, Runner};
use cloudlysis_core::{Outcome, Token};
use serde_json::json;

/// The shortest and the longest delay of a request or its answer.
const CALL_NS: (u64, u64) = (MS, 300 * MS);

impl World {
    fn call_delay(&mut self) -> u64 {
        self.chance.at(Place::Services).network.within(CALL_NS.0, CALL_NS.1)
    }

    /// Makes the call of an effect.
    pub(super) fn call(&mut self, call: effect::Effect) {
        let effect::Effect::Execute { token, idempotency_key: key, request, timeout_ms, .. } = call;
        let life = self.nodes.of_effects().deaths;
        let delay = self.call_delay();
        let mut fate = CallFate::Answered;
        // Drawn for every call, so that its moments do not depend on the other fault.
        let late = self.draw_fault(FaultKind::AnswerLate, Place::Services);
        if let Some(rng) = &mut self.draw_fault(FaultKind::CallFails, Place::Services) {
            match rng.below(7) {
                0 => {
                    let outcome =
                        Outcome::Refused(NotSent { detail: "connection refused".into(), forbidden: false });
                    self.after(delay, Event::CallReturned { life, token, outcome });
                    return;
                }
                1 => {
                    let outcome = Outcome::Unknown;
                    self.after(timeout_ms * MS, Event::CallReturned { life, token, outcome });
                    return;
                }
                2 => {
                    let retry_after_ms = rng.one_in(2).then(|| rng.within(1, 3) * 1_000);
                    fate = CallFate::Unavailable { status: *rng.pick(&[429, 503]), retry_after_ms };
                }
                3 => fate = CallFate::FailsAfterwards,
                4 => fate = CallFate::AnswerLost,
                // The service closed the idle connection while the request was being sent.
                5 => {
                    self.after(delay, Event::CallReturned { life, token, outcome: Outcome::Unknown });
                    return;
                }
                _ => fate = CallFate::Slow { takes_ms: rng.within(timeout_ms, 3 * timeout_ms) },
            }
        } else if let Some(mut rng) = late {
            fate = CallFate::Late { late_ms: rng.within(1, 8_000) };
        }
        let request = Box::new(request);
        self.after(delay, Event::CallArrived { life, token, key, request, fate, timeout_ms });
    }

    pub(super) fn on_call_arrived(
        &mut self,
        life: u64,
        token: Token,
        key: &str,
        request: &EffectRequest,
        fate: CallFate,
        timeout_ms: u64,
    ) {
        let failed = |status| Outcome::Done(Answered::new(status, json!({ "error": "simulated" })));
        let answer_delay = self.call_delay();
        if let CallFate::Unavailable { status, retry_after_ms } = fate {
            let body = json!({ "error": "simulated" });
            let outcome = Outcome::Done(Answered { status, body, retry_after_ms });
            self.after(answer_delay, Event::CallReturned { life, token, outcome });
            return;
        }
        let takes_ms = if let CallFate::Slow { takes_ms } = fate { takes_ms } else { 0 };
        let answer = Outcome::Done(self.services.call(self.now_ns, takes_ms * MS, request, key));
        let mut returns =
            |after_ns, outcome| self.after(after_ns, Event::CallReturned { life, token, outcome });
        match fate {
            CallFate::Answered | CallFate::Unavailable { .. } => returns(answer_delay, answer),
            CallFate::FailsAfterwards => returns(answer_delay, failed(500)),
            CallFate::AnswerLost | CallFate::Slow { .. } => returns(timeout_ms * MS, Outcome::Unknown),
            CallFate::Late { late_ms } => {
                returns(timeout_ms * MS, Outcome::Unknown);
                self.after((timeout_ms + late_ms) * MS, Event::CallReturned { life, token, outcome: answer });
            }
        }
    }

    pub(super) fn on_call_returned(&mut self, life: u64, token: Token, outcome: Outcome<Answered, NotSent>) {
        let caller = self.nodes.of_effects();
        if caller.deaths == life {
            let id = caller.id;
            self.oracles.on_returned(self.now_ns, token, &outcome);
            let input = Input::Effect(effect::Input::Returned { token, outcome, why: None });
            self.push::<Runner>(id, input);
        }
    }
}
