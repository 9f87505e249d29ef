//! The services that effects call, and the operator who handles effects that need manual action.
//!
//! | a call arrives, and its key is | the service |
//! |---|---|
//! | new, forgotten or ignored | does the work, and answers after its latency |
//! | still being processed | answers 409 with `Retry-After` |
//! | known | repeats its response |
//!
//! A worker counts as a service that gets its job as a call.
//!
//! Rules see what services have really done, whatever the runner was told. The operator asks the service, and settles the
//! effect accordingly. If the service has not decided anything, the operator retries the effect.

use super::{CheckResult, Event, WorkKey, World};
use crate::format::responses::status_with;
use crate::simulation::format::Collection;
use crate::simulation::scenario::RequestFault;
use crate::simulation::story::{Violation, duration_text, payload_text};
use cloudlysis_core::effect::operate::{Operation as EffectOperation, Verb};
use cloudlysis_core::effect::{NotSent, Output, Phase, Responded, queries};
use cloudlysis_core::manifest::{Delivery, EffectDef, EffectRequest, StatusClass};
use cloudlysis_core::operator::Reason;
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
    /// The request that it has carried out.
    request: Option<EffectRequest>,
    /// Its last definite response, and the time of it.
    response: Option<(Responded, u64)>,
    /// Until when it works on a call.
    busy_until_ms: Option<u64>,
    was_retried: bool,
    /// How often it answered with a status that means neither success nor failure.
    undecided: u32,
}

#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) key: WorkKey,
    token: Token,
    pub(super) effect: Name,
    /// The hash of the definition that the effect keeps, if it does.
    pub(super) definition: Option<String>,
    pub(super) payload: Value,
    pub(super) request: EffectRequest,
    fault: Option<(RequestFault, u64)>,
    /// When the runner stops waiting.
    timeout_at_ms: u64,
}

impl Call {
    pub(super) const fn is_job(&self) -> bool {
        matches!(self.request, EffectRequest::Job(_))
    }
}

#[derive(Clone, Debug)]
pub(super) enum CallEvent {
    Processed(Box<Call>),
    Returned(Token, Outcome<Responded, NotSent>),
    OperatorLooks(WorkKey),
}

impl RequestFault {
    /// The status with which a service answers in this fault.
    fn status(self, def: &EffectDef) -> Option<u16> {
        match self {
            Self::Refused => status_with(def, StatusClass::Failed),
            Self::Unavailable => Some(503),
            Self::ErrorAfterWork => Some(500),
            Self::RateLimited => Some(429),
            Self::Conflict => Some(409),
            Self::Lost
            | Self::ResponseLost
            | Self::Slow
            | Self::ResponseLate
            | Self::RunnerCrash
            | Self::WebhookEarly
            | Self::WebhookLate
            | Self::WebhookTwice
            | Self::WebhookNever => None,
        }
    }
}

impl World<'_> {
    /// The runner calls a service.
    pub(super) fn call(&mut self, call: Output) -> CheckResult {
        let Output::Execute { token, tenant, effect, idempotency_key, request, timeout_ms, .. } = call;
        let simulation = self.simulation;
        if let Some(detail) = request.forbidden_by(&simulation.app.egress) {
            let title = format!("effect {effect} calls a target that `egress` does not allow");
            return Err(Violation::new(title, simulation.sources.head("effect", &effect)).with(detail));
        }

        // The request does not contain the payload of the effect. The key leads to its row in the ledger, which does.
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

        let key = (tenant, id);
        self.check_may_be_sent(&key)?;
        self.check_same_request(&key, &effect, &request)?;

        let fault = self.fault_of_call(&key, &effect);
        let timeout_at_ms = self.now_ms() + timeout_ms;
        let definition = stored.definition;
        let payload = stored.payload;
        self.send_call(Call { key, token, effect, definition, payload, request, fault, timeout_at_ms });
        Ok(())
    }

    /// INV-DEP-4: a service that has done the work gets no other request under its key.
    fn check_same_request(&self, key: &WorkKey, effect: &Name, request: &EffectRequest) -> CheckResult {
        let done = self.executions.get(key).and_then(|execution| execution.request.as_ref());
        if done.is_none_or(|done| done == request) || self.has_lost_messages() {
            return Ok(());
        }
        Err(Violation::of_platform(
            "a call in doubt is repeated with another request",
            format!("effect {effect}"),
        ))
    }

    /// Counts an attempt, and chooses among the faults that the manifest of the effect leaves possible.
    fn fault_of_call(&mut self, key: &WorkKey, effect: &Name) -> Option<(RequestFault, u64)> {
        let def = self.effect(effect);
        let step = self.observed.steps.get(key);
        let compensates = step.is_some_and(|step| step.work.compensates);
        let is_possible = |fault: &RequestFault| match fault.status(def).map(|status| def.meaning(status)) {
            // A worker has no way to say that an attempt did nothing.
            Some(StatusClass::NotNow) if def.worker().is_some() => false,
            // The manifest says that the service uses this status for work that is done.
            Some(StatusClass::Succeeded) => false,
            // A refused compensation always needs an operator, so it would show nothing.
            Some(StatusClass::Failed) => !compensates,
            Some(StatusClass::NotNow | StatusClass::Unclear) => true,
            // The fault has no status. For a refusal this means that the manifest has none for failures.
            None => *fault != RequestFault::Refused && !fault.is_of_webhook(),
        };

        let service = &self.simulation.services[effect];
        let possible: Vec<_> = service.faults.iter().copied().filter(is_possible).collect();
        let request = step.map_or_else(|| effect.to_string(), ToString::to_string);
        self.attempt(&key.0, request, &possible)
    }

    /// Passes a call to its service, unless its fault prevents that.
    fn send_call(&mut self, call: Call) {
        let Some((fault, for_ms)) = call.fault else { return self.receive(call) };
        let tenant = Some(&call.key.0);
        let effect = &call.effect;

        match fault {
            RequestFault::Lost if call.is_job() => {
                self.tell(tenant, || format!("FAULT: the worker of {effect} dies before its work"));
                self.end_without_response(&call, 0);
            }
            RequestFault::Lost => {
                self.tell(tenant, || format!("FAULT: the call of {effect} is lost"));
                self.time_out(&call);
            }
            RequestFault::Unavailable | RequestFault::RateLimited | RequestFault::Conflict => {
                let status = fault.status(self.effect(effect)).unwrap_or_default();
                let retry_after_ms = (for_ms > 0).then_some(for_ms);
                self.tell(tenant, || {
                    let wait = retry_after_ms.map(|ms| format!(" and asks to wait {}", duration_text(ms)));
                    format!("FAULT: service {effect} returns {status}{}", wait.unwrap_or_default())
                });
                self.return_response(
                    &call,
                    Responded { retry_after_ms, ..Responded::new(status, Value::Null) },
                    1,
                );
            }
            RequestFault::RunnerCrash => {
                self.receive(call);
                self.crash_runner(for_ms);
            }
            RequestFault::ResponseLost
            | RequestFault::Slow
            | RequestFault::ResponseLate
            | RequestFault::Refused
            | RequestFault::ErrorAfterWork
            | RequestFault::WebhookEarly
            | RequestFault::WebhookLate
            | RequestFault::WebhookTwice
            | RequestFault::WebhookNever => self.receive(call),
        }
    }

    /// A call arrives at its service: see the table in the header.
    fn receive(&mut self, call: Call) {
        let now_ms = self.now_ms();
        let tenant = Some(&call.key.0);
        let effect = &call.effect;
        let service = &self.simulation.services[effect];
        let execution = self.executions.entry(call.key.clone()).or_default();

        let remembers_keys = service.keys_ms > 0;
        if remembers_keys && let Some(until_ms) = execution.busy_until_ms {
            self.tell(tenant, || {
                format!("service {effect} is called again, and returns 409: it still works on the first call")
            });
            let response =
                Responded { retry_after_ms: Some(until_ms - now_ms), ..Responded::new(409, Value::Null) };
            return self.return_response(&call, response, 1);
        }

        if let Some((response, at_ms)) = execution.response.clone()
            && now_ms - at_ms < service.keys_ms
        {
            self.tell(tenant, || {
                format!("service {effect} is called again, knows the key, and repeats its response")
            });
            return self.return_response(&call, response, 1);
        }

        let slow_ms = if let Some((RequestFault::Slow, ms)) = call.fault { ms } else { 0 };
        let builtin_ms =
            if let EffectRequest::Builtin(builtin) = &call.request { builtin.delay_ms } else { 0 };
        let takes_ms = service.latency_ms.max(builtin_ms) + slow_ms;
        execution.busy_until_ms = execution.busy_until_ms.max(Some(now_ms + takes_ms));
        if slow_ms > 0 {
            self.tell(tenant, || format!("FAULT: service {effect} needs {} longer", duration_text(slow_ms)));
        }

        // The runner stops waiting, but the service still does the work.
        if now_ms + takes_ms > call.timeout_at_ms {
            self.time_out(&call);
        }
        self.after(takes_ms, Event::Call(CallEvent::Processed(Box::new(call))));
    }

    /// Tells the runner at the timeout of the call that its outcome is unknown.
    fn time_out(&mut self, call: &Call) {
        self.end_without_response(call, call.timeout_at_ms - self.now_ms());
    }

    fn end_without_response(&mut self, call: &Call, delay_ms: u64) {
        self.after(delay_ms, Event::Call(CallEvent::Returned(call.token, Outcome::Unknown)));
    }

    /// Sends a response to the runner, if it still waits and no fault prevents it.
    fn return_response(&mut self, call: &Call, mut response: Responded, mut delay_ms: u64) {
        let tenant = Some(&call.key.0);
        let effect = &call.effect;

        // After the timeout, `receive` has already told the runner.
        let Some(left_ms) = call.timeout_at_ms.checked_sub(self.now_ms()) else { return };

        if let Some((RequestFault::ResponseLost, _)) = call.fault {
            if call.is_job() {
                self.tell(tenant, || format!("FAULT: the worker of {effect} dies after its work"));
                return self.end_without_response(call, 0);
            }
            self.tell(tenant, || format!("FAULT: the response of {effect} is lost"));

            // It never arrives, so the call times out below.
            delay_ms = u64::MAX;
        } else if let Some((RequestFault::ResponseLate, ms)) = call.fault {
            let late = if delay_ms + ms > left_ms { ", so the call times out" } else { "" };
            self.tell(tenant, || {
                format!("FAULT: the response of {effect} is delayed by {}{late}", duration_text(ms))
            });
            delay_ms += ms;
        } else if let Some((RequestFault::ErrorAfterWork, _)) = call.fault {
            self.tell(tenant, || {
                format!("FAULT: the runner gets status 500 instead of the response of {effect}")
            });
            response = Responded::new(500, Value::Null);
        }

        if delay_ms <= left_ms {
            self.after(delay_ms, Event::Call(CallEvent::Returned(call.token, Outcome::Done(response))));
        } else {
            self.time_out(call);
        }
    }

    pub(super) fn on_call_event(&mut self, event: CallEvent) -> CheckResult {
        match event {
            CallEvent::Processed(call) => self.process(&call),
            CallEvent::OperatorLooks(key) => self.handle_manually(key),
            CallEvent::Returned(token, outcome) => {
                self.cluster.end_call(token, outcome);
                Ok(())
            }
        }
    }

    /// The service decides a call, and does the work.
    fn process(&mut self, call: &Call) -> CheckResult {
        if self.cluster.is_lease_lost(call.token) {
            self.tell(Some(&call.key.0), || {
                format!("the worker of {} has lost its lease, and stops", call.effect)
            });
            self.end_work(call);
            return Ok(());
        }

        let def = &self.version_of(call).app.effects[&call.effect];
        let refusal = match call.fault {
            Some((RequestFault::Refused, _)) => RequestFault::Refused.status(def),
            Some(_) | None => None,
        };
        let response = match refusal {
            Some(status) => Responded::new(status, self.simulation.services[&call.effect].refusal.clone()),
            None => self.decide(call, def)?,
        };

        let meaning = def.meaning(response.status);
        self.tell_at(Some(&call.key.0), |world| {
            let marker = if refusal.is_some() { "FAULT: " } else { "" };
            let text = format!("{marker}{}", describe_response(call, &response, meaning));
            (world.simulation.sources.head("effect", &call.effect), text)
        });

        self.remember_response(call, &response, meaning)?;
        let mut delay_ms = 0;
        if meaning == StatusClass::Succeeded {
            let inputs = [
                ("payload", &call.payload),
                ("request", body(&call.request)),
                ("response", &response.body),
                ("n", &json!(self.nth_call(call))),
                ("tenant_id", &json!(call.key.0)),
            ];
            self.carry_out(call, &response, def)?;
            delay_ms = self.call_back(&call.key, &call.effect, &inputs)?;
        }
        self.return_response(call, response, delay_ms);
        Ok(())
    }

    /// The service stays busy if it still works on a later call with this key.
    fn end_work(&mut self, call: &Call) -> &mut Execution {
        let now_ms = self.now_ms();
        let execution = self.executions.entry(call.key.clone()).or_default();
        execution.busy_until_ms.take_if(|until_ms| *until_ms <= now_ms);
        execution
    }

    /// Updates what the service knows of the effect.
    fn remember_response(&mut self, call: &Call, response: &Responded, meaning: StatusClass) -> CheckResult {
        let now_ms = self.now_ms();
        let execution = self.end_work(call);

        execution.undecided += u32::from(matches!(meaning, StatusClass::NotNow | StatusClass::Unclear));
        if execution.undecided > UNDECIDED_MAX {
            let title = format!("effect {} is repeated without end", call.effect);
            let cause = format!(
                "The service always responds with {}, and this status means \"try again\".",
                response.status
            );
            let help = "If it is a refusal, add it to `failed`. Outages need no `response`: they are simulated as faults.";
            let location = self.simulation.sources.head("effect", &call.effect);
            return Err(Violation::new(title, location).with(cause).with(help));
        }

        // A refusal of a repeated call does not undo the work that is done.
        if meaning == StatusClass::Succeeded || (meaning == StatusClass::Failed && execution.done.is_none()) {
            execution.response = Some((response.clone(), now_ms));
        }
        Ok(())
    }

    /// Records the work of a successful call, for the checks and the rules.
    fn carry_out(&mut self, call: &Call, response: &Responded, def: &EffectDef) -> CheckResult {
        let Call { key, effect, payload, request, .. } = call;
        let method = if let EffectRequest::Http(http) = request { http.method } else { "POST" };

        // A GET changes nothing, so there is nothing to repeat or to undo.
        if method != "GET" {
            let execution = self.executions.entry(key.clone()).or_default();
            execution.request = (!call.is_job()).then(|| request.clone());
            let was_done = execution.done.replace(effect.clone()).is_some();
            // A repetition of the other methods changes nothing.
            let is_repeated = was_done && matches!(method, "POST" | "PATCH");
            self.check_execution(key, def, is_repeated)?;
        }

        let instance = self.observed.steps.get(key).map(|step| &step.correlation);
        // `response` is the earlier name of `response`.
        let item = json!({
            "instance": instance, "payload": payload, "request": body(request), "response": response.body, "answer": response.body,
        });
        self.data.push(&key.0, Collection::Effects, effect, item);
        Ok(())
    }

    /// An effect must not be carried out twice, or after its compensation.
    fn check_execution(&self, key: &WorkKey, def: &EffectDef, is_repeated: bool) -> CheckResult {
        let effect = &def.name;
        let location = || self.simulation.sources.head("effect", effect);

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

        if let Some(step) = self.observed.steps.get(key)
            && step.is_undo_requested
        {
            let title = format!("effect {effect} is carried out after its compensation");
            let cause =
                format!("Step {step} had ended for the saga, but the service still worked on a call.");
            let help = "This happens if 409 is in `failed` or `succeeded`, or if the service ignores idempotency keys.";
            return Err(Violation::new(title, location()).with(cause).with(help));
        }
        Ok(())
    }

    pub(super) fn call_operator(&mut self, key: WorkKey) {
        self.after(OPERATOR_MS, Event::Call(CallEvent::OperatorLooks(key)));
    }

    /// The operator looks at an effect, and settles or retries it if it still needs manual action.
    fn handle_manually(&mut self, key: WorkKey) -> CheckResult {
        let Some(row) = queries::show(&self.cluster.runner.store.committed(), &key.0, &key.1)? else {
            return Ok(());
        };
        let Phase::NeedsAttention { reason: why } = &row.phase else { return Ok(()) };
        let effect = &row.effect;

        // The request of the operator may be lost in a crash, so the operator looks again later.
        self.call_operator(key.clone());
        let def = self.effect(effect);
        let execution = self.executions.entry(key.clone()).or_default();

        // The operator waits for the decision of the service, and for a runner that can take the request.
        if execution.busy_until_ms.is_some() || !self.cluster.runner.is_up() {
            return Ok(());
        }

        // Even after a retry no call was made, so another retry would not help.
        if row.attempts == 0 && execution.was_retried {
            return Err(Violation::new(
                format!("effect {effect} cannot be called"),
                self.simulation.sources.head("effect", effect),
            )
            .with(why));
        }

        let verb = operator_verb(execution, def);
        execution.was_retried = true;
        self.totals.manual_actions += 1;
        self.tell(Some(&key.0), || {
            format!("effect {effect} is parked ({why}); an operator chooses: {}", verb.as_str())
        });
        self.cluster.operate(Operation::Effect(EffectOperation { tenant: key.0, command_id: key.1, verb }));
        Ok(())
    }
}

/// The operator settles an effect as its service has decided it, or else retries it.
fn operator_verb(execution: &Execution, def: &EffectDef) -> Verb {
    let reason = Reason::parse("simulated operator").expect("a short text is a reason");
    let Some((Responded { status, body, .. }, _)) = &execution.response else {
        return Verb::Retry { may_repeat: true, reason };
    };

    if def.meaning(*status) == StatusClass::Succeeded {
        Verb::Settle { outcome: EffectOutcome::Succeeded, payload: body.clone(), reason }
    } else {
        let payload =
            if def.worker().is_some() { body.clone() } else { json!({ "status": status, "body": body }) };
        Verb::Settle { outcome: EffectOutcome::Failed, payload, reason }
    }
}

fn describe_response(call: &Call, response: &Responded, meaning: StatusClass) -> String {
    let verb = match meaning {
        StatusClass::Succeeded => "carries out",
        StatusClass::Failed => "refuses",
        StatusClass::NotNow | StatusClass::Unclear => "does not decide",
    };
    let payload = payload_text(&call.payload);
    if call.is_job() {
        return format!("a worker {verb} {}{payload} →{}", call.effect, payload_text(&response.body));
    }
    format!("service {verb} {}{payload} → {}{}", call.effect, response.status, payload_text(&response.body))
}

/// The body that a service receives. `builtin` sends nothing: its body is its response.
pub(super) fn body(request: &EffectRequest) -> &Value {
    if matches!(request, EffectRequest::Builtin(_)) {
        return &Value::Null;
    }
    request.body().unwrap_or(&Value::Null)
}
