//! The services that effects call, and the operator who handles effects that need manual action.
//!
//! | a call arrives, and its key is | the service |
//! |---|---|
//! | new, forgotten or ignored | does the work, and answers after its latency |
//! | still being processed | answers 409 with `Retry-After` |
//! | known | repeats its answer |
//!
//! Rules see what services have really done, whatever the runner was told. The operator asks the service, and settles the
//! effect accordingly. If the service has not decided anything, the operator retries the effect.

use super::{Checked, Event, WorkKey, World};
use crate::format::answers::status_with;
use crate::simulation::format::Collection;
use crate::simulation::scenario::RequestFault;
use crate::simulation::story::{Violation, duration_text, payload_text};
use cloudlysis_core::effect::operate::{Operation as EffectOperation, Verb};
use cloudlysis_core::effect::{Answered, Effect, Input, NotSent, Phase, queries};
use cloudlysis_core::manifest::{Delivery, EffectDef, EffectRequest, Meaning};
use cloudlysis_core::operator::Reason;
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas, Program as _};
use cloudlysis_core::runner::Input as RunnerInput;
use cloudlysis_core::runner::operate::Operation;
use cloudlysis_core::wire::envelope::EffectOutcome;
use cloudlysis_core::wire::id::{CommandId, Name};
use cloudlysis_core::{Outcome, Token};
use serde_json::{Value, json};

/// How long the operator needs to look at an effect.
const OPERATOR_MS: u64 = 60_000;

/// A service that is undecided this often for one effect will never decide it.
const UNDECIDED_MAX: u32 = 30;

/// What a service knows of one effect.
#[derive(Clone, Debug, Default)]
pub(super) struct Execution {
    /// The effect, if the service has carried it out and has changed something by that.
    pub(super) done: Option<Name>,
    /// Its last definite answer, and the time of it.
    answer: Option<(Answered, u64)>,
    /// Until when it works on a call.
    busy_until_ms: Option<u64>,
    was_retried: bool,
    /// How often it answered with a status that means neither success nor failure.
    undecided: u32,
}

#[derive(Clone, Debug)]
pub(super) struct Call {
    key: WorkKey,
    token: Token,
    effect: Name,
    payload: Value,
    request: EffectRequest,
    fault: Option<(RequestFault, u64)>,
    /// When the runner stops waiting.
    timeout_at_ms: u64,
}

#[derive(Clone, Debug)]
pub(super) enum CallEvent {
    Processed(Box<Call>),
    Returned(Token, Outcome<Answered, NotSent>),
    OperatorLooks(WorkKey),
}

impl RequestFault {
    /// The status with which a service answers in this fault.
    fn status(self, def: &EffectDef) -> Option<u16> {
        match self {
            Self::Refused => status_with(def, Meaning::Failed),
            Self::Unavailable => Some(503),
            Self::ErrorAfterWork => Some(500),
            Self::RateLimited => Some(429),
            Self::Conflict => Some(409),
            Self::Lost | Self::AnswerLost | Self::Slow | Self::AnswerLate | Self::RunnerCrash => None,
        }
    }
}

impl World<'_> {
    /// The runner calls a service.
    pub(super) fn call(&mut self, call: Effect) -> Checked {
        let Effect::Execute { token, tenant, effect, idempotency_key, request, timeout_ms, .. } = call;
        let simulation = self.simulation;
        let (def, service) = (&simulation.app.effects[&effect], &simulation.services[&effect]);
        if let Some(detail) = request.forbidden_by(&simulation.app.egress) {
            let title = format!("effect {effect} calls a target that `egress` does not allow");
            return Err(Violation::new(title, simulation.sources.head("effect", &effect)).with(detail));
        }
        let id = idempotency_key.split_once(':').and_then(|(_, id)| CommandId::from_token(id));
        let row = id
            .as_ref()
            .map(|id| queries::show(&self.cluster.runner.store.committed(), &tenant, id))
            .transpose()?;
        let Some((id, stored)) = id.zip(row.flatten().and_then(|row| row.call)) else {
            return Err(Violation::of_platform(
                "a call is not in the ledger",
                format!("its key is {idempotency_key}"),
            ));
        };
        let key = (tenant.clone(), id);
        let step = self.observed.steps.get(&key);
        let compensates = step.is_some_and(|step| step.work.compensates);
        let is_possible = |fault: &RequestFault| match fault.status(def).map(|status| def.meaning(status)) {
            // The manifest says that the service uses this status for work that is done.
            Some(Meaning::Succeeded) => false,
            Some(Meaning::Failed) => !compensates,
            Some(Meaning::NotNow | Meaning::Unclear) => true,
            None => *fault != RequestFault::Refused,
        };
        let possible: Vec<_> = service.faults.iter().copied().filter(is_possible).collect();
        let fault =
            self.attempt(&tenant, step.map_or_else(|| effect.to_string(), ToString::to_string), &possible);
        let timeout_at_ms = self.now_ms() + timeout_ms;
        let call = Call { key, token, effect, payload: stored.payload, request, fault, timeout_at_ms };
        let effect = &def.name;
        match fault {
            Some((RequestFault::Lost, _)) => {
                self.tell(Some(&tenant), || format!("FAULT: the call of {effect} is lost"));
                self.time_out(&call);
            }
            Some((
                fault @ (RequestFault::Unavailable | RequestFault::RateLimited | RequestFault::Conflict),
                ms,
            )) => {
                let (status, retry_after_ms) =
                    (fault.status(def).unwrap_or_default(), Some(ms).filter(|ms| *ms > 0));
                self.tell(Some(&tenant), || {
                    let wait = retry_after_ms.map(|ms| format!(" and asks to wait {}", duration_text(ms)));
                    format!("FAULT: service {effect} answers {status}{}", wait.unwrap_or_default())
                });
                self.return_answer(&call, Answered { status, body: Value::Null, retry_after_ms }, 1);
            }
            Some((RequestFault::RunnerCrash, ms)) => {
                self.receive(call);
                self.crash_runner(ms);
            }
            Some((
                RequestFault::AnswerLost
                | RequestFault::Slow
                | RequestFault::AnswerLate
                | RequestFault::Refused
                | RequestFault::ErrorAfterWork,
                _,
            ))
            | None => self.receive(call),
        }
        Ok(())
    }

    fn receive(&mut self, call: Call) {
        let (now_ms, service, effect) =
            (self.now_ms(), &self.simulation.services[&call.effect], &call.effect);
        let execution = self.executions.entry(call.key.clone()).or_default();
        if let Some(until_ms) = execution.busy_until_ms.filter(|_| service.keys_ms > 0) {
            self.tell(Some(&call.key.0), || {
                format!("service {effect} is called again, and answers 409: it still works on the first call")
            });
            self.return_answer(
                &call,
                Answered { status: 409, body: Value::Null, retry_after_ms: Some(until_ms - now_ms) },
                1,
            );
        } else if let Some((answer, _)) =
            execution.answer.clone().filter(|(_, at_ms)| now_ms - at_ms < service.keys_ms)
        {
            self.tell(Some(&call.key.0), || {
                format!("service {effect} is called again, knows the key, and repeats its answer")
            });
            self.return_answer(&call, answer, 1);
        } else {
            let slow_ms =
                call.fault.filter(|(fault, _)| *fault == RequestFault::Slow).map_or(0, |(_, ms)| ms);
            let builtin_ms =
                if let EffectRequest::Builtin(builtin) = &call.request { builtin.delay_ms } else { 0 };
            let takes_ms = service.latency_ms.max(builtin_ms) + slow_ms;
            execution.busy_until_ms = execution.busy_until_ms.max(Some(now_ms + takes_ms));
            if slow_ms > 0 {
                self.tell(Some(&call.key.0), || {
                    format!("FAULT: service {effect} needs {} longer", duration_text(slow_ms))
                });
            }
            if now_ms + takes_ms > call.timeout_at_ms {
                self.time_out(&call);
            }
            self.after(takes_ms, Event::Call(CallEvent::Processed(Box::new(call))));
        }
    }

    fn time_out(&mut self, call: &Call) {
        self.after(
            call.timeout_at_ms - self.now_ms(),
            Event::Call(CallEvent::Returned(call.token, Outcome::Unknown)),
        );
    }

    /// Sends an answer to the runner, if it still waits and no fault prevents it.
    fn return_answer(&mut self, call: &Call, mut answer: Answered, mut delay_ms: u64) {
        let (tenant, effect) = (Some(&call.key.0), &call.effect);
        let Some(left_ms) = call.timeout_at_ms.checked_sub(self.now_ms()) else { return };
        if let Some((RequestFault::AnswerLost, _)) = call.fault {
            self.tell(tenant, || format!("FAULT: the answer of {effect} is lost"));
            delay_ms = u64::MAX;
        } else if let Some((RequestFault::AnswerLate, ms)) = call.fault {
            let late = if delay_ms + ms > left_ms { ", so the call times out" } else { "" };
            self.tell(tenant, || {
                format!("FAULT: the answer of {effect} is delayed by {}{late}", duration_text(ms))
            });
            delay_ms += ms;
        } else if let Some((RequestFault::ErrorAfterWork, _)) = call.fault {
            self.tell(tenant, || {
                format!("FAULT: the runner gets status 500 instead of the answer of {effect}")
            });
            answer = Answered::new(500, Value::Null);
        }
        match delay_ms <= left_ms {
            true => self.after(delay_ms, Event::Call(CallEvent::Returned(call.token, Outcome::Done(answer)))),
            false => self.time_out(call),
        }
    }

    pub(super) fn on_call_event(&mut self, event: CallEvent) -> Checked {
        match event {
            CallEvent::Processed(call) => self.process(&call),
            CallEvent::OperatorLooks(key) => self.handle_manually(key),
            CallEvent::Returned(token, outcome) => {
                self.cluster.runner.send(RunnerInput::Effect(Input::Returned { token, outcome, why: None }));
                Ok(())
            }
        }
    }

    /// The service decides a call, and does the work.
    fn process(&mut self, call: &Call) -> Checked {
        let Call { key, effect, payload, request, .. } = call;
        let (def, service) = (&self.simulation.app.effects[effect], &self.simulation.services[effect]);
        let refusal = call
            .fault
            .filter(|(fault, _)| *fault == RequestFault::Refused)
            .and_then(|(fault, _)| fault.status(def));
        let answer = refusal.map_or_else(
            || self.decide(call, def),
            |status| Ok(Answered::new(status, service.refusal.clone())),
        )?;
        let meaning = def.meaning(answer.status);
        self.tell_at(Some(&key.0), |world| {
            let verb = match meaning {
                Meaning::Succeeded => "carries out",
                Meaning::Failed => "refuses",
                Meaning::NotNow | Meaning::Unclear => "does not decide",
            };
            let (fault, payload) = (if refusal.is_some() { "FAULT: " } else { "" }, payload_text(payload));
            let text = format!(
                "{fault}service {verb} {effect}{payload} → {}{}",
                answer.status,
                payload_text(&answer.body)
            );
            (world.simulation.sources.head("effect", effect), text)
        });
        let now_ms = self.now_ms();
        let execution = self.executions.entry(key.clone()).or_default();
        execution.busy_until_ms.take_if(|until_ms| *until_ms <= now_ms);
        execution.undecided += u32::from(matches!(meaning, Meaning::NotNow | Meaning::Unclear));
        if execution.undecided > UNDECIDED_MAX {
            return Err(Violation::new(format!("effect {effect} is repeated without end"), self.simulation.sources.head("effect", effect))
                .with(format!("The service always answers {}, and this status means \"try again\".", answer.status))
                .with("If it is a refusal, add it to `failed`. Outages need no `answer`: they are simulated as faults."));
        }
        if meaning == Meaning::Succeeded || meaning == Meaning::Failed && execution.done.is_none() {
            execution.answer = Some((answer.clone(), now_ms));
        }
        if meaning == Meaning::Succeeded {
            let method = if let EffectRequest::Http(http) = request { http.method } else { "POST" };
            if method != "GET" {
                let is_repeated =
                    execution.done.replace(effect.clone()).is_some() && matches!(method, "POST" | "PATCH");
                self.check_execution(key, def, is_repeated)?;
            }
            let instance = self.observed.steps.get(key).map(|step| &step.correlation);
            let item = json!({ "instance": instance, "payload": payload, "request": body(request), "answer": answer.body });
            self.data.push(&key.0, Collection::Effects, effect, item);
        }
        self.return_answer(call, answer, 0);
        Ok(())
    }

    /// The answer of a service that has no fault.
    fn decide(&self, call: &Call, def: &EffectDef) -> Checked<Answered> {
        let (tenant, effect, service) = (&call.key.0, &call.effect, &self.simulation.services[&call.effect]);
        let status_of = |value: &Value| {
            value
                .as_u64()
                .and_then(|status| u16::try_from(status).ok())
                .filter(|status| (100..600).contains(status))
        };
        let (succeeded, failed) = (
            status_with(def, Meaning::Succeeded).unwrap_or(200),
            status_with(def, Meaning::Failed).unwrap_or(422),
        );
        match self.recorded_outcome(&call.key) {
            Some((true, body)) => return Ok(Answered::new(succeeded, body)),
            Some((false, result)) => {
                return Ok(Answered::new(
                    status_of(&result["status"]).unwrap_or(failed),
                    result["body"].clone(),
                ));
            }
            None => {}
        }
        let effects = self.data.get(tenant, Collection::Effects);
        let n = effects[effect.as_str()].as_array().map_or(0, Vec::len) + 1;
        if let Some((program, location)) = &service.answer {
            let invalid = |detail: String| {
                Violation::new(
                    format!("the simulation cannot make the answer of {effect}"),
                    Some(location.clone()),
                )
                .with(detail)
            };
            let inputs = [
                ("payload", &call.payload),
                ("request", body(&call.request)),
                ("effects", effects),
                ("n", &json!(n)),
                ("tenant_id", &json!(tenant)),
            ];
            let out = program
                .run(&inputs, &mut Gas::new(GAS_MAX_DEFAULT))
                .map_err(|error| invalid(error.to_string()))?;
            match (out.get("succeeded"), out.get("failed"), out.get("status").map(status_of), out.get("body"))
            {
                (Some(body), None, None, None) => return Ok(Answered::new(succeeded, body.clone())),
                (None, Some(body), None, None) => return Ok(Answered::new(failed, body.clone())),
                (None, None, Some(Some(status)), body) => {
                    return Ok(Answered::new(status, body.cloned().unwrap_or_default()));
                }
                (None, None, None, None) => {}
                _ => {
                    return Err(invalid(
                        "a case has `succeeded`, or `failed`, or a `status` from 100 to 599 with a `body`"
                            .to_owned(),
                    ));
                }
            }
        }
        Ok(match &call.request {
            EffectRequest::Builtin(builtin) => Answered::new(builtin.status, builtin.body.clone()),
            EffectRequest::Http(_) | EffectRequest::Nats(_) => Answered::new(
                succeeded,
                service.fields_read.iter().map(|field| (field, format!("made-up-{n}"))).collect(),
            ),
        })
    }

    /// An effect must not be carried out twice, or after its compensation.
    fn check_execution(&self, key: &WorkKey, def: &EffectDef, is_repeated: bool) -> Checked {
        let (effect, location) = (&def.name, || self.simulation.sources.head("effect", &def.name));
        if is_repeated && def.delivery == Delivery::AtMostOnce {
            return Err(Violation::of_platform(
                "an at-most-once effect is carried out twice",
                effect.to_string(),
            ));
        }
        if is_repeated && !self.simulation.allowed.repeated.contains(effect) {
            return Err(Violation::new(format!("effect {effect} is carried out twice"), location())
                .with("The call was repeated, and the service did not know its idempotency key.")
                .with("Set `delivery: at_most_once`, or end the retries earlier with `retry.total_ms_max`.")
                .with(format!(
                    "If a repetition does no harm, add `allow: {{ repeated: [{effect}] }}` to the simulation."
                )));
        }
        match self.observed.steps.get(key).filter(|step| step.is_undo_requested) {
            Some(step) => Err(Violation::new(
                format!("effect {effect} is carried out after its compensation"),
                location(),
            )
            .with(format!("Step {step} had ended for the saga, but the service still worked on a call."))
            .with("This happens if 409 is in `failed` or `succeeded`, or if the service ignores idempotency keys.")),
            None => Ok(()),
        }
    }

    pub(super) fn call_operator(&mut self, key: WorkKey) {
        self.after(OPERATOR_MS, Event::Call(CallEvent::OperatorLooks(key)));
    }

    fn handle_manually(&mut self, key: WorkKey) -> Checked {
        let Some(row) = queries::show(&self.cluster.runner.store.committed(), &key.0, &key.1)? else {
            return Ok(());
        };
        let (Phase::NeedsAttention { reason: why }, effect) = (&row.phase, &row.effect) else {
            return Ok(());
        };
        // The request of the operator may be lost in a crash.
        self.call_operator(key.clone());
        let execution = self.executions.entry(key.clone()).or_default();
        if execution.busy_until_ms.is_some() || !self.cluster.runner.is_up() {
            return Ok(());
        }
        if row.attempts == 0 && execution.was_retried {
            return Err(Violation::new(
                format!("effect {effect} cannot be called"),
                self.simulation.sources.head("effect", effect),
            )
            .with(why));
        }
        let reason = Reason::parse("simulated operator").expect("a short text is a reason");
        let settle = |outcome, payload| Verb::Settle { outcome, payload, reason: reason.clone() };
        let verb = match &execution.answer {
            Some((Answered { status, body, .. }, _)) => {
                match self.simulation.app.effects[effect].meaning(*status) == Meaning::Succeeded {
                    true => settle(EffectOutcome::Succeeded, body.clone()),
                    false => settle(EffectOutcome::Failed, json!({ "status": status, "body": body })),
                }
            }
            None => Verb::Retry { may_repeat: true, reason: reason.clone() },
        };
        execution.was_retried = true;
        self.totals.manual_actions += 1;
        self.tell(Some(&key.0), || {
            format!("effect {effect} needs manual action ({why}); an operator chooses: {}", verb.as_str())
        });
        self.cluster.operate(Operation::Effect(EffectOperation { tenant: key.0, command_id: key.1, verb }));
        Ok(())
    }
}

/// The body that a service receives.
fn body(request: &EffectRequest) -> &Value {
    request.body().filter(|_| !matches!(request, EffectRequest::Builtin(_))).unwrap_or(&Value::Null)
}
