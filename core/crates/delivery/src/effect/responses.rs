//! Answers: what happens to an effect when one of its calls ends, with or without a response.
//!
//! | result of the call | all earlier attempts had a response | an earlier attempt had no response |
//! |---|---|---|
//! | success | succeeded | succeeded |
//! | refusal, or the request is not allowed | failed | failed and in doubt if its saga can compensate, or needs attention |
//! | not sent, or "not now" | retried | retried |
//! | no response, or one that proves nothing | retried, or needs attention if at most once | the same |
//!
//! A refusal is about one attempt only. The service may still work on an earlier attempt, or may have forgotten it.
//!
//! A service may ask to wait (`Retry-After`). Its effect then waits that long, but not beyond its time limit. With status
//! 429 or 503, all other calls to the same upstream wait too. The longest accepted wait is one hour.

use super::attempt::{OUT_OF_ATTEMPTS, OUT_OF_TIME};
use super::circuit::Failure;
use super::ledger::{LedgerRow, Phase};
use super::open_effects::Entry;
use super::registry::{faults, marks};
use super::upstreams::{Gates, UpstreamId};
use super::{Effects, Ended, NotSent, Obstacle, Output, Responded, State};
use cloudlysis_machine::backoff::full_jitter_ms;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::envelope::EffectOutcome;
use cloudlysis_manifest::manifest::{Delivery, EffectDef, StatusClass, UNAUTHORIZED_STATUSES, UsedUp};
use serde_json::{Value, json};

/// The longest pause that a service may ask for, in milliseconds.
pub(super) const RETRY_AFTER_MS_MAX: u64 = 3_600_000;

/// Statuses that are about the service as a whole, not about one request.
const OVERLOADED: [u16; 2] = [429, 503];

/// Reason for manual action: the effect was refused after an attempt without a response.
const REFUSED_IN_DOUBT: &str =
    "it was refused, but an earlier attempt had no response and may have been carried out";

/// The same for a job.
const JOB_FAILED_IN_DOUBT: &str =
    "its last attempt has failed for good, but an earlier attempt may have done some work";

/// Reason for manual action: the service asked to wait beyond the time limit.
const RETRY_AFTER_TOO_LONG: &str = "its time limit ends before the time for which its service asked to wait";

/// How an unsuccessful attempt ended, as text for operators; `None` after a success.
fn describe_failure(
    outcome: &Outcome<Responded, NotSent>,
    why: Option<String>,
    definition: &EffectDef,
) -> Option<String> {
    Some(match outcome {
        Outcome::Done(Responded { status, .. }) if definition.meaning(*status) == StatusClass::Succeeded => {
            return None;
        }
        Outcome::Done(Responded { status, body: Value::Null, .. }) => format!("status {status}"),
        Outcome::Done(Responded { status, body: Value::String(text), .. }) => {
            format!("status {status}: {text}")
        }
        Outcome::Done(Responded { status, body, .. }) => format!("status {status}: {body}"),
        Outcome::Refused(NotSent { detail, .. }) => format!("not sent: {detail}"),
        Outcome::Unknown => why.map_or_else(|| "no response".to_owned(), |why| format!("no response: {why}")),
    })
}

/// Like [`describe_failure`], without any text of the request or the response.
fn kind_of_failure(outcome: &Outcome<Responded, NotSent>) -> String {
    match outcome {
        Outcome::Done(Responded { status, .. }) => format!("status {status}"),
        Outcome::Refused(NotSent { obstacle: Obstacle::Credentials { .. }, .. }) => {
            "no credentials".to_owned()
        }
        Outcome::Refused(NotSent { obstacle: Obstacle::Unreachable | Obstacle::Forbidden, .. }) => {
            "no connection".to_owned()
        }
        Outcome::Unknown => "no response".to_owned(),
    }
}

/// What an attempt says about calls that were not tried yet, if it has failed.
fn failure_of(outcome: &Outcome<Responded, NotSent>, row: &LedgerRow) -> Failure {
    if row.attempts > 1 {
        return Failure::Repeated;
    }
    match outcome {
        // Also 503 can be about one request. Only 429 asks for fewer calls.
        Outcome::Done(Responded { status, .. }) if *status != 429 => Failure::OfRequest,
        Outcome::Done(_) | Outcome::Refused(_) | Outcome::Unknown => Failure::OfUpstream,
    }
}

/// What the end of a call says about its service.
enum Finding {
    Healthy,
    /// It is healthy, and does not accept the credentials.
    Unauthorized,
    /// It was not called, because the credentials are not available.
    NoCredentials,
    /// It asked all calls to wait.
    PauseRequested,
    Failing,
    /// The request was not allowed.
    Nothing,
}

impl Finding {
    const fn failed_upstream<'g>(&self, gates: &'g Gates) -> Option<&'g UpstreamId> {
        match self {
            Self::PauseRequested | Self::Failing => Some(&gates.service),
            Self::Unauthorized | Self::NoCredentials => Some(&gates.credentials),
            Self::Healthy | Self::Nothing => None,
        }
    }

    fn of(outcome: &Outcome<Responded, NotSent>, definition: &EffectDef, retry_after_ms: u64) -> Self {
        match outcome {
            Outcome::Done(Responded { status, .. }) => match definition.meaning(*status) {
                StatusClass::Succeeded | StatusClass::Failed => Self::Healthy,
                StatusClass::NotNow | StatusClass::Unclear
                    if retry_after_ms > 0 && OVERLOADED.contains(status) =>
                {
                    Self::PauseRequested
                }
                StatusClass::NotNow if UNAUTHORIZED_STATUSES.contains(status) => Self::Unauthorized,
                // The service is busy with this request only.
                StatusClass::NotNow if !OVERLOADED.contains(status) => Self::Healthy,
                StatusClass::NotNow | StatusClass::Unclear => Self::Failing,
            },
            Outcome::Refused(NotSent { obstacle, .. }) => match obstacle {
                Obstacle::Forbidden => Self::Nothing,
                Obstacle::Unreachable => Self::Failing,
                Obstacle::Credentials { .. } => Self::NoCredentials,
            },
            Outcome::Unknown => Self::Failing,
        }
    }
}

impl Effects {
    /// Handles the end of a call, as in the table above. Returns the end of the effect, if it is settled now.
    /// `why` tells operators why there was no response, if that is known.
    pub(super) fn on_returned<I>(
        &mut self,
        now: Now,
        token: Token,
        outcome: Outcome<Responded, NotSent>,
        why: Option<String>,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<Option<Ended>, Halt> {
        let Some(position) = self.finish_attempt(token) else {
            cx.mark(marks::EFFECT_STALE);
            return Ok(None);
        };
        let gates = self.on_call_ended(now, position);
        let Some(mut entry) = self.take_entry(position, cx.txn())? else { return Ok(None) };
        let Some(definition) = self.definition_of(&entry.row).cloned() else {
            return Ok(None);
        };

        entry.row.record_last(Some(now.wall), describe_failure(&outcome, why, &definition));
        let retry_after_ms = self.retry_after_ms(&outcome);
        if let Some(gates) = gates {
            self.update_circuits(now, &gates, token, &outcome, &entry.row, cx);
        }

        Ok(match outcome {
            Outcome::Done(Responded { status, body, body_lost, .. }) => {
                match self.meaning(&definition, status) {
                    StatusClass::Succeeded => {
                        entry.row.body_lost = body_lost;
                        Some(self.settle(now, entry, EffectOutcome::Succeeded, body, cx))
                    }
                    StatusClass::Failed => {
                        entry.row.body_lost = body_lost;
                        self.on_refused(now, entry, json!({ "status": status, "body": body }), cx)
                    }
                    StatusClass::NotNow => {
                        self.retry_or_give_up(now, position, entry, &definition, retry_after_ms, cx);
                        None
                    }
                    // The service may have done part of the work before this response.
                    StatusClass::Unclear => {
                        self.on_unanswered(now, position, entry, &definition, retry_after_ms, cx);
                        None
                    }
                }
            }
            Outcome::Refused(NotSent { detail, obstacle: Obstacle::Forbidden }) => {
                self.on_refused(now, entry, json!({ "error": detail }), cx)
            }
            Outcome::Refused(NotSent {
                obstacle: obstacle @ (Obstacle::Unreachable | Obstacle::Credentials { .. }),
                ..
            }) => {
                // Waiting for a secret or a token uses no attempt. The time limit continues.
                entry.row.attempts -= u32::from(obstacle != Obstacle::Unreachable);
                self.retry_or_give_up(now, position, entry, &definition, retry_after_ms, cx);
                None
            }
            Outcome::Unknown => {
                self.on_unanswered(now, position, entry, &definition, 0, cx);
                None
            }
        })
    }

    /// Ends the attempt with this token, and returns the position of its effect; `None` if the response comes too late.
    fn finish_attempt(&mut self, token: Token) -> Option<u64> {
        let position = self.attempts.finish(token);
        // Injected fault: a late response ends the oldest attempt in flight.
        if position.is_none() && self.config.faults.has(faults::EFFECT_ACCEPT_STALE) {
            return self.attempts.oldest().and_then(|other| self.attempts.finish(other));
        }
        position
    }

    /// INV-EFF-15: a status means what the definition says.
    fn meaning(&self, definition: &EffectDef, status: u16) -> StatusClass {
        // Injected fault: credentials that are not accepted count as a refusal of the request.
        if self.config.faults.has(faults::EFFECT_FAIL_UNAUTHORIZED) && UNAUTHORIZED_STATUSES.contains(&status)
        {
            return StatusClass::Failed;
        }
        definition.meaning(status)
    }

    /// How long the service asked to wait; 0 if it did not ask.
    fn retry_after_ms(&self, outcome: &Outcome<Responded, NotSent>) -> u64 {
        match outcome {
            Outcome::Done(responded) if !self.config.faults.has(faults::EFFECT_IGNORE_RETRY_AFTER) => {
                responded.retry_after_ms.unwrap_or(0).min(RETRY_AFTER_MS_MAX)
            }
            Outcome::Refused(NotSent { obstacle: Obstacle::Credentials { retry_after_ms }, .. }) => {
                (*retry_after_ms).min(RETRY_AFTER_MS_MAX)
            }
            Outcome::Done(_) | Outcome::Refused(_) | Outcome::Unknown => 0,
        }
    }

    /// Updates the circuit breakers of the service and of the credentials with the result of a call.
    fn update_circuits<I>(
        &mut self,
        now: Now,
        gates: &Gates,
        token: Token,
        outcome: &Outcome<Responded, NotSent>,
        row: &LedgerRow,
        cx: &mut Cx<'_, I, Output>,
    ) {
        let Gates { service, credentials } = gates;
        let effect = &row.effect;
        let Some(definition) = self.definition_of(row) else { return };
        let failure = failure_of(outcome, row);
        let retry_after_ms = self.retry_after_ms(outcome);

        let finding = Finding::of(outcome, definition, retry_after_ms);
        let failed = finding.failed_upstream(gates);
        let pause_before = self.upstreams.pause_of(service);

        match finding {
            Finding::Healthy => {
                self.on_upstream_responded(now, service, token);
                self.on_upstream_responded(now, credentials, token);
            }
            // Injected fault: the whole service counts as failing.
            Finding::Unauthorized if self.config.faults.has(faults::EFFECT_SHARE_CREDENTIALS) => {
                self.on_upstream_failed(now, service, effect, token, failure, cx);
            }
            // INV-EFF-16: only the calls that probably have the same credentials wait too, and so use no attempts.
            Finding::Unauthorized => {
                cx.mark(marks::EFFECT_UNAUTHORIZED);
                self.on_upstream_responded(now, service, token);
                self.on_upstream_failed(now, credentials, effect, token, failure, cx);
            }
            Finding::NoCredentials => {
                self.on_inconclusive(service, token);
                self.on_upstream_failed(now, credentials, effect, token, failure, cx);
            }
            Finding::PauseRequested => {
                self.on_pause_requested(now, service, effect, token, retry_after_ms, cx);
                self.on_inconclusive(credentials, token);
            }
            Finding::Failing => {
                self.on_upstream_failed(now, service, effect, token, failure, cx);
                self.on_inconclusive(credentials, token);
            }
            Finding::Nothing => {
                self.on_inconclusive(service, token);
                self.on_inconclusive(credentials, token);
            }
        }

        if let Some(upstream) = failed {
            self.note_failure(now, upstream, &kind_of_failure(outcome));
        }
        if self.upstreams.pause_of(service) != pause_before {
            self.upstreams.store(now, cx);
        }
    }

    /// INV-EFF-9: after a refusal, an effect has definitely failed only if every earlier attempt had a response.
    pub(super) fn on_refused<I>(
        &mut self,
        now: Now,
        mut entry: Entry,
        payload: Value,
        cx: &mut Cx<'_, I, Output>,
    ) -> Option<Ended> {
        if entry.row.ambiguous > 0 && !self.config.faults.has(faults::EFFECT_TRUST_REFUSAL) {
            cx.mark(marks::EFFECT_REFUSED_IN_DOUBT);

            // Without a compensation, nothing would undo an earlier attempt. A job can ask for a failure nevertheless.
            let can_be_undone = entry.row.call.as_ref().is_some_and(|call| call.can_be_undone);
            let is_job = entry.row.job.is_some();
            let then = self.config.definitions.get(&entry.row.effect).map(|definition| definition.retry.then);
            let wants_failure = is_job && then == Some(UsedUp::Fail);
            if !can_be_undone && !wants_failure {
                self.hand_to_operator(entry, if is_job { JOB_FAILED_IN_DOUBT } else { REFUSED_IN_DOUBT }, cx);
                return None;
            }
            entry.row.in_doubt = true;
        }
        Some(self.settle(now, entry, EffectOutcome::Failed, payload, cx))
    }

    /// Counts an attempt that may have been carried out, and retries if the manifest allows it.
    fn on_unanswered<I>(
        &mut self,
        now: Now,
        position: u64,
        mut entry: Entry,
        definition: &EffectDef,
        retry_after_ms: u64,
        cx: &mut Cx<'_, I, Output>,
    ) {
        entry.row.ambiguous += 1;
        if definition.delivery == Delivery::AtMostOnce
            && !self.config.faults.has(faults::EFFECT_RETRY_AT_MOST_ONCE)
        {
            let reason = "it is an at-most-once effect, and may have been carried out";
            self.hand_to_operator(entry, reason, cx);
            return;
        }

        cx.mark(marks::EFFECT_RETRY_UNKNOWN);
        self.retry_or_give_up(now, position, entry, definition, retry_after_ms, cx);
    }

    /// INV-EFF-10: the next attempt starts after a backoff, and not before the time for which the service asked to wait.
    fn retry_or_give_up<I>(
        &mut self,
        now: Now,
        position: u64,
        mut entry: Entry,
        definition: &EffectDef,
        retry_after_ms: u64,
        cx: &mut Cx<'_, I, Output>,
    ) {
        let retry = definition.retry;
        if retry.attempts_max.is_some_and(|max| entry.row.attempts_used() >= max) {
            self.give_up(now, entry, OUT_OF_ATTEMPTS, cx);
            return;
        }

        let backoff_ms = full_jitter_ms(
            entry.row.attempts_used(),
            retry.backoff_ms,
            retry.backoff_ms_max,
            self.config.seed ^ position,
        );
        let until = now.mono.plus_ms(backoff_ms.max(retry_after_ms));
        if self.ends_at(now, position, &entry.row, retry).is_some_and(|end| until >= end) {
            let reason = if retry_after_ms > backoff_ms { RETRY_AFTER_TOO_LONG } else { OUT_OF_TIME };
            self.end_out_of_time(now, entry, reason, cx);
            return;
        }

        // This attempt is counted already. If the process restarts during the backoff, the attempt is not ambiguous.
        if !self.config.faults.has(faults::EFFECT_PAUSE_IN_DOUBT) {
            entry.row.phase = Phase::Open;
        }
        entry.set_not_before((retry_after_ms > 0).then(|| Wall::from_ms(now.wall.as_ms() + retry_after_ms)));
        entry.write(cx);
        self.back_off(position, entry, until);
    }

    /// Lets an effect in memory wait until its next attempt.
    pub(super) fn back_off(&mut self, position: u64, entry: Entry, until: Mono) {
        self.put_back(position, entry);
        if let Some(tracked) = self.tracked.get_mut(&position) {
            tracked.state = State::Backoff { until };
            self.attempts.wake_at(position, until);
        }
    }
}
