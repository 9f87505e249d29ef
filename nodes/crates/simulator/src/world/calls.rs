//! Calls of effects: the requests that would be sent, and the responses that the test gives.
//!
//! | the test has for the effect | a call |
//! |---|---|
//! | one response | gets this response, every time |
//! | a list | gets the next answer; after the last one, it stays in flight |
//! | nothing | stays in flight; `builtin` gives its own response |
//!
//! A later step can answer the calls in flight.
//!
//! A request that `egress` forbids is not sent, as in production.

use super::{MS, World};
use crate::format::responses::Responses;
use cloudlysis_core::effect::job::JobStatus;
use cloudlysis_core::effect::queries::{self, EffectFilter, ListedEffect, Stage};
use cloudlysis_core::effect::{NotSent, Output, Phase, Responded};
use cloudlysis_core::manifest::{App, BuiltinRequest, EffectRequest};
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::{Outcome, Token};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How many open effects are looked at to find those that are called again.
const OPEN_MAX: usize = 1_000;

/// A request of an effect.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct SentRequest {
    idempotency_key: String,
    pub(super) tenant: TenantId,
    pub(super) effect: Name,
    pub(super) request: EffectRequest,
    /// How often it was sent.
    pub(super) attempts: u32,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Calls {
    responses: Arc<BTreeMap<Name, Responses>>,
    /// How many answers of each list were given.
    given: BTreeMap<Name, usize>,
    /// The requests that were first sent in this step.
    pub(super) sent: Vec<SentRequest>,
    /// The calls without a response, with their effects.
    pub(super) in_flight: BTreeMap<Token, Name>,
    /// The calls that end, by time.
    ending: BTreeMap<(u64, Token), Outcome<Responded, NotSent>>,
}

impl Calls {
    pub(super) fn with(responses: &Arc<BTreeMap<Name, Responses>>) -> Self {
        Self { responses: Arc::clone(responses), ..Self::default() }
    }

    pub(super) fn begin_step(&mut self) {
        self.sent.clear();
    }

    /// Makes a call.
    pub(super) fn start(&mut self, app: &App, now_ns: u64, call: Output) {
        let Output::Execute { token, tenant, effect, idempotency_key, attempt, request, timeout_ms, .. } =
            call;
        if let Some(detail) = request.forbidden_by(&app.egress) {
            let outcome =
                Outcome::Refused(NotSent { detail, obstacle: cloudlysis_core::effect::Obstacle::Forbidden });
            self.ending.insert((now_ns, token), outcome);
            return;
        }

        let response = match self.next_response(&effect) {
            Some(response) => Some((now_ns, Outcome::Done(response))),
            None => builtin_outcome(&request, timeout_ms).map(|(ms, outcome)| (now_ns + ms * MS, outcome)),
        };
        match response {
            Some((at_ns, outcome)) => drop(self.ending.insert((at_ns, token), outcome)),
            None => drop(self.in_flight.insert(token, effect.clone())),
        }

        // A repetition only updates the count of its request, and only if that was first sent in this step.
        if attempt == 1 {
            self.sent.push(SentRequest { idempotency_key, tenant, effect, request, attempts: 1 });
        } else if let Some(sent) = self.sent.iter_mut().find(|sent| sent.idempotency_key == idempotency_key) {
            sent.attempts = attempt;
        }
    }

    /// From now on, services answer like this. The calls in flight are answered first, the oldest one before the others.
    pub(super) fn respond(&mut self, now_ns: u64, responses: &BTreeMap<Name, Responses>) {
        Arc::make_mut(&mut self.responses).extend(responses.clone());

        // A new list of responses begins at its first item.
        self.given.retain(|effect, _| !responses.contains_key(effect));

        for (token, effect) in std::mem::take(&mut self.in_flight) {
            let response = if responses.contains_key(&effect) { self.next_response(&effect) } else { None };
            match response {
                Some(response) => drop(self.ending.insert((now_ns, token), Outcome::Done(response))),
                None => drop(self.in_flight.insert(token, effect)),
            }
        }
    }

    fn next_response(&mut self, effect: &Name) -> Option<Responded> {
        match self.responses.get(effect)? {
            Responses::Always(response) => Some(response.clone()),
            Responses::InTurn(responses) => {
                let given = self.given.entry(effect.clone()).or_default();
                let response = responses.get(*given)?;
                *given += 1;
                Some(response.clone())
            }
        }
    }

    /// Whether the next call of an effect is worth waiting for: it is the first one, or a list has a response for it.
    fn is_awaited(&self, effect: &Name, attempts: u32) -> bool {
        if attempts == 0 {
            return true;
        }
        let given = self.given.get(effect).copied().unwrap_or(0);
        matches!(self.responses.get(effect), Some(Responses::InTurn(responses)) if given < responses.len())
    }

    /// When the next call ends.
    pub(super) fn next_ns(&self) -> Option<u64> {
        self.ending.first_key_value().map(|((at_ns, _), _)| *at_ns)
    }

    /// Removes and returns the calls that have ended by now.
    pub(super) fn ended(
        &mut self,
        now_ns: u64,
    ) -> impl Iterator<Item = (Token, Outcome<Responded, NotSent>)> {
        std::iter::from_fn(move || {
            let due = self.ending.first_entry().filter(|entry| entry.key().0 <= now_ns)?;
            let ((_, token), outcome) = due.remove_entry();
            Some((token, outcome))
        })
    }
}

/// After how many milliseconds a call of `builtin` ends, and how. `None` for other requests.
fn builtin_outcome(request: &EffectRequest, timeout_ms: u64) -> Option<(u64, Outcome<Responded, NotSent>)> {
    match request {
        EffectRequest::Builtin(BuiltinRequest { status, body, delay_ms }) if *delay_ms <= timeout_ms => {
            Some((*delay_ms, Outcome::Done(Responded::new(*status, body.clone()))))
        }
        EffectRequest::Builtin(_) => Some((timeout_ms, Outcome::Unknown)),
        EffectRequest::Http(_) | EffectRequest::Nats(_) | EffectRequest::Job(_) => None,
    }
}

impl World {
    /// Whether time has to pass until services have answered: a call ends later, or an effect is called again.
    pub(super) fn waits_for_calls(&self) -> bool {
        let effects = self.cluster.runner.machine().effects();
        if !self.calls.ending.is_empty() {
            return true;
        }

        // Every open effect is in flight, so none waits for its next call.
        if effects.durable().open <= effects.in_flight() as u64 {
            return false;
        }

        let open = EffectFilter { tenant: Some(self.tenant.clone()), effect: None, stage: Some(Stage::Open) };
        let page = queries::list(&self.cluster.runner.store.committed(), &open, b"", OPEN_MAX);
        page.is_ok_and(|page| {
            page.effects.iter().any(|ListedEffect { row, .. }| {
                // A slot becomes free when another job ends, so time alone does not help.
                let waits_for_time =
                    row.phase == Phase::Open && row.job_status() != Some(JobStatus::WaitingForSlot);
                waits_for_time && self.calls.is_awaited(&row.effect, row.attempts)
            })
        })
    }
}
