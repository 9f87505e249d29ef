//! Calls of effects: the requests that would be sent, and the answers that the test gives.
//!
//! | the test has for the effect | a call |
//! |---|---|
//! | one answer | gets this answer, every time |
//! | a list | gets the next answer; after the last one, it stays in flight |
//! | nothing | stays in flight; `builtin` gives its own answer |
//!
//! A later step can answer the calls in flight.
//!
//! A request that `egress` forbids is not sent, as in production.

use super::{MS, World};
use crate::format::answers::Answers;
use cloudlysis_core::effect::queries::{self, EffectFilter, ListedEffect, Stage};
use cloudlysis_core::effect::{Answered, NotSent, Output, Phase};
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
    answers: Arc<BTreeMap<Name, Answers>>,
    /// How many answers of each list were given.
    given: BTreeMap<Name, usize>,
    /// The requests that were first sent in this step.
    pub(super) sent: Vec<SentRequest>,
    /// The calls without an answer, with their effects.
    pub(super) in_flight: BTreeMap<Token, Name>,
    /// The calls that end, by time.
    ending: BTreeMap<(u64, Token), Outcome<Answered, NotSent>>,
}

impl Calls {
    pub(super) fn with(answers: &Arc<BTreeMap<Name, Answers>>) -> Self {
        Self { answers: Arc::clone(answers), ..Self::default() }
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

        let answer = match self.next_answer(&effect) {
            Some(answer) => Some((now_ns, Outcome::Done(answer))),
            None => builtin_outcome(&request, timeout_ms).map(|(ms, outcome)| (now_ns + ms * MS, outcome)),
        };
        match answer {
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
    pub(super) fn answer(&mut self, now_ns: u64, answers: &BTreeMap<Name, Answers>) {
        Arc::make_mut(&mut self.answers).extend(answers.clone());

        // A new list of answers begins at its first item.
        self.given.retain(|effect, _| !answers.contains_key(effect));

        for (token, effect) in std::mem::take(&mut self.in_flight) {
            let answer = if answers.contains_key(&effect) { self.next_answer(&effect) } else { None };
            match answer {
                Some(answer) => drop(self.ending.insert((now_ns, token), Outcome::Done(answer))),
                None => drop(self.in_flight.insert(token, effect)),
            }
        }
    }

    fn next_answer(&mut self, effect: &Name) -> Option<Answered> {
        match self.answers.get(effect)? {
            Answers::Always(answer) => Some(answer.clone()),
            Answers::InTurn(answers) => {
                let given = self.given.entry(effect.clone()).or_default();
                let answer = answers.get(*given)?;
                *given += 1;
                Some(answer.clone())
            }
        }
    }

    /// Whether the next call of an effect is worth waiting for: it is the first one, or a list has an answer for it.
    fn is_awaited(&self, effect: &Name, attempts: u32) -> bool {
        if attempts == 0 {
            return true;
        }
        let given = self.given.get(effect).copied().unwrap_or(0);
        matches!(self.answers.get(effect), Some(Answers::InTurn(answers)) if given < answers.len())
    }

    /// When the next call ends.
    pub(super) fn next_ns(&self) -> Option<u64> {
        self.ending.first_key_value().map(|((at_ns, _), _)| *at_ns)
    }

    /// Removes and returns the calls that have ended by now.
    pub(super) fn ended(&mut self, now_ns: u64) -> impl Iterator<Item = (Token, Outcome<Answered, NotSent>)> {
        std::iter::from_fn(move || {
            let due = self.ending.first_entry().filter(|entry| entry.key().0 <= now_ns)?;
            let ((_, token), outcome) = due.remove_entry();
            Some((token, outcome))
        })
    }
}

/// After how many milliseconds a call of `builtin` ends, and how. `None` for other requests.
fn builtin_outcome(request: &EffectRequest, timeout_ms: u64) -> Option<(u64, Outcome<Answered, NotSent>)> {
    match request {
        EffectRequest::Builtin(BuiltinRequest { status, body, delay_ms }) if *delay_ms <= timeout_ms => {
            Some((*delay_ms, Outcome::Done(Answered::new(*status, body.clone()))))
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
                row.phase == Phase::Open && self.calls.is_awaited(&row.effect, row.attempts)
            })
        })
    }
}
