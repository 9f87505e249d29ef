//! The effect ledger: one row for each effect command that this partition has received.
//!
//! A row is stored as JSON. Most effects are settled by their first call, and are kept for weeks. They have a short form:
//!
//! ```text
//! outcome 1 │ since 6 │ milliseconds until the call 4 │ name of the effect
//! ```

use super::Arrival;
use super::job::{JobPlace, Lease, Slot};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{EffectCommand, EffectOutcome, SagaRef};
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use cloudlysis_manifest::manifest::{Delivery, EffectDef, KEY_RETENTION_MS, Retry};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The longest stored description of how an attempt ended, in bytes.
const LAST_BYTES_MAX: usize = 256;
/// How many unsuccessful attempts a row keeps: the first one, and the last ones.
const FAILURES_KEPT: usize = 6;
/// The first byte of a row in the short form.
const SUCCEEDED: u8 = 1;
const FAILED: u8 = 2;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct LedgerRow {
    pub effect: Name,
    pub phase: Phase,
    /// Attempts started.
    pub attempts: u32,
    /// Attempts without a response: the service may have carried them out.
    pub ambiguous: u32,
    /// When the effect was requested.
    pub since: Wall,
    /// When its first attempt began. From then on the service may know its idempotency key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub called_at: Option<Wall>,
    /// It failed, and its saga was told that it may have been carried out nevertheless.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_doubt: bool,
    /// The body of the response that has settled it was too large, or was not text.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub body_lost: bool,
    /// How its last attempt ended, as text for operators; absent if it succeeded. At most 256 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<String>,
    /// Its unsuccessful attempts, oldest first. No decision reads them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<FailedAttempt>,
    /// The last operator action on this effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intervention: Option<Intervention>,
    /// Its result, if it was read from a stream and its saga may still ask for it.
    #[serde(rename = "answer", default, skip_serializing_if = "Option::is_none")]
    pub response: Option<Response>,
    /// What is needed to call the service. Removed when the effect is settled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub call: Option<Call>,
    /// Set while it is an open job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobPlace>,
    /// The last lease, if it is a job that a worker has taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Box<Lease>>,
}

/// An attempt that did not succeed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FailedAttempt {
    /// Starts at 1.
    pub attempt: u32,
    /// When it ended; `None` if the process ended during the call.
    pub at: Option<Wall>,
    pub error: String,
}

/// The result of an effect.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Response {
    pub payload: Value,
    /// The timestamp in the result, RFC 3339. Earlier releases did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<String>,
}

/// An operator action on an effect.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Intervention {
    pub verb: OperatorAction,
    pub at: Wall,
    /// Attempts started before the action.
    pub attempts: u32,
    pub reason: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperatorAction {
    /// The operator had the effect called again.
    Retried,
    /// The operator decided how the effect ended.
    Settled,
}

impl Intervention {
    pub(super) fn new(verb: OperatorAction, at: Wall, attempts: u32, reason: &Reason) -> Self {
        Self { verb, at, attempts, reason: reason.as_str().to_owned() }
    }
}

impl Call {
    pub(super) fn of(command: &EffectCommand, position: u64, arrival: Arrival) -> Self {
        let EffectCommand { payload, saga, can_be_undone, follows_read, pin, context, .. } = command;
        Self {
            position,
            payload: payload.clone(),
            saga: saga.clone(),
            can_be_undone: *can_be_undone,
            follows_read: *follows_read,
            context: context.clone(),
            arrival,
            progress: None,
            is_cancelled: false,
            slot: None,
            head_start_ms: 0,
            not_before: None,
            pin: pin.as_ref().map(|pin| pin.id.clone()),
            definition: pin.as_ref().map(|pin| pin.definition.clone()),
        }
    }
}

/// What an effect needs until it is settled.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Call {
    /// Its position in the index of open effects, also after it has left the index.
    pub position: u64,
    pub payload: Value,
    /// The saga instance that waits for the result.
    pub saga: Option<SagaRef>,
    /// Its saga compensates it if it may have been carried out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_be_undone: bool,
    /// See [`EffectCommand::follows_read`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_read: bool,
    pub context: Context,
    /// How the command arrived; its result is returned the same way.
    #[serde(default, skip_serializing_if = "Arrival::is_delivered")]
    pub arrival: Arrival,
    /// The last progress that a worker has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Value>,
    /// It is a job, and its saga compensates.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cancelled: bool,
    /// It is an open job whose effect has `at_once`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<Box<Slot>>,
    /// It is a job, and passes those that have waited less long.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub head_start_ms: u64,
    /// The time until which its service has asked it to wait. It counts when the effect is read into memory again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before: Option<Wall>,
    /// The id of its [pin](cloudlysis_machine::wire::envelope::EffectPin).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pin: Option<String>,
    /// The hash of the definition of its pin, of its last attempt, or of its job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// No attempt is in flight.
    Open,
    /// An attempt is in flight. If that process has ended since, the outcome of the attempt is unknown.
    Started {
        /// The incarnation of the process that made the attempt.
        incarnation: u64,
    },
    Settled {
        outcome: EffectOutcome,
    },
    /// An operator has to decide.
    #[serde(rename = "parked")]
    NeedsAttention {
        reason: String,
    },
}

const fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// How long the service is expected to remember an idempotency key. A manifest that allows retries for longer than
/// [`KEY_RETENTION_MS`] states that the service does.
fn key_known_ms(retry: Retry) -> u64 {
    retry.total_ms_max.max(KEY_RETENTION_MS)
}

impl LedgerRow {
    /// What the expressions of its manifest read as `command`.
    #[must_use]
    pub fn command(&self, tenant: &TenantId, command_id: &CommandId, payload: Value) -> Value {
        cloudlysis_machine::json::object([
            ("command_id", json!(command_id)),
            ("name", json!(self.effect)),
            ("payload", payload),
            ("tenant_id", json!(tenant)),
            ("timestamp", self.since.rfc3339().into()),
        ])
    }

    /// The row that an effect would get now.
    #[must_use]
    pub fn requested(command: &EffectCommand, now: Wall) -> Self {
        Self::open(command.effect.clone(), now, Call::of(command, 0, Arrival::HandedOver))
    }

    /// The row of a new effect.
    pub(super) const fn open(effect: Name, since: Wall, call: Call) -> Self {
        Self {
            effect,
            phase: Phase::Open,
            attempts: 0,
            ambiguous: 0,
            since,
            called_at: None,
            in_doubt: false,
            body_lost: false,
            last: None,
            failures: Vec::new(),
            intervention: None,
            response: None,
            call: Some(call),
            job: None,
            lease: None,
        }
    }

    /// The row of an effect that is settled at once, without a call.
    pub(super) const fn settled(effect: Name, since: Wall, outcome: EffectOutcome) -> Self {
        Self {
            effect,
            phase: Phase::Settled { outcome },
            attempts: 0,
            ambiguous: 0,
            since,
            called_at: None,
            in_doubt: false,
            body_lost: false,
            last: None,
            failures: Vec::new(),
            intervention: None,
            response: None,
            call: None,
            job: None,
            lease: None,
        }
    }

    /// The start of the time limit: the request, or the last operator action.
    pub(super) fn time_limit_since(&self) -> Wall {
        self.intervention.as_ref().map_or(self.since, |intervention| intervention.at)
    }

    /// The time that is left for the effect, in milliseconds. A retry by an operator restarts the time limit. It does not
    /// extend the time for which the service remembers the idempotency key.
    pub(super) fn remaining_ms(&self, now: Wall, retry: Retry) -> u64 {
        let remaining_ms = retry.total_ms_max.saturating_sub(now.ms_since(self.time_limit_since()));
        match self.key_age_ms(now) {
            // If the key was already too old when the limit began, the operator has accepted that with the retry.
            Some(age_ms) if self.expired_key_age_ms(retry).is_none() => {
                remaining_ms.min(key_known_ms(retry).saturating_sub(age_ms))
            }
            Some(_) | None => remaining_ms,
        }
    }

    /// The age of its idempotency key in milliseconds, if the service may have carried out an attempt under it.
    fn key_age_ms(&self, at: Wall) -> Option<u64> {
        (self.ambiguous > 0).then(|| at.ms_since(self.called_at.unwrap_or(self.since)))
    }

    /// The age of the key when the time limit began, in milliseconds, if the service may have forgotten the key by then.
    pub(super) fn expired_key_age_ms(&self, retry: Retry) -> Option<u64> {
        self.key_age_ms(self.time_limit_since()).filter(|age_ms| *age_ms >= key_known_ms(retry))
    }

    /// Attempts that count towards the limit: those since the last operator action.
    pub(super) fn attempts_used(&self) -> u32 {
        self.attempts - self.intervention.as_ref().map_or(0, |intervention| intervention.attempts)
    }

    /// The lease of the worker that has the job now.
    #[must_use]
    pub fn current_lease(&self) -> Option<&Lease> {
        let is_leased = self.job.is_some() && matches!(self.phase, Phase::Started { .. });
        self.lease.as_deref().filter(|_| is_leased)
    }

    /// Why it is retried only with `may_repeat`, if so. The text follows the name of the effect.
    #[must_use]
    pub fn risk_of_retry(&self, definition: &EffectDef) -> Option<&'static str> {
        if !matches!(self.phase, Phase::NeedsAttention { .. }) {
            return None;
        }
        if self.intervention.is_none() && self.call.as_ref().is_some_and(|call| call.follows_read) {
            return Some(
                "may be a new call, because its saga has read a value again or may have ended before the disk was lost, or a \
                 deployment has given it another key: ask the service about the order",
            );
        }

        let may_be_done = self.ambiguous > 0 && definition.delivery == Delivery::AtMostOnce;
        may_be_done.then_some("is an at-most-once effect and may have been carried out")
    }

    /// Whether an operator decided how it ended.
    #[must_use]
    pub fn is_settled_by_hand(&self) -> bool {
        self.intervention.as_ref().is_some_and(|intervention| intervention.verb == OperatorAction::Settled)
    }

    /// Stores how an unsuccessful attempt ended; `None` after a success.
    pub(super) fn record_last(&mut self, at: Option<Wall>, last: Option<String>) {
        self.last = last.map(|mut last| {
            last.truncate(last.floor_char_boundary(LAST_BYTES_MAX));
            last
        });
        let Some(error) = self.last.clone() else { return };
        if self.failures.len() >= FAILURES_KEPT {
            // The first failure stays. The oldest of the others makes room.
            self.failures.remove(1);
        }
        self.failures.push(FailedAttempt { attempt: self.attempts, at, error });
    }

    /// The row of a settled effect without what a service has responded, which can repeat erased data.
    #[must_use]
    pub fn without_responses(mut self) -> Self {
        // All fields are named, so that the compiler asks about a new one. A settled effect has no call.
        let Self {
            last,
            failures,
            response,
            effect: _,
            phase: _,
            attempts: _,
            ambiguous: _,
            since: _,
            called_at: _,
            in_doubt: _,
            body_lost: _,
            intervention: _,
            call: _,
            job: _,
            lease: _,
        } = &mut self;

        *last = None;
        failures.clear();
        *response = None;
        self
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encode_short().unwrap_or_else(|| cloudlysis_machine::json::encode(self))
    }

    /// The row of an effect that its first call has settled.
    fn settled_at_once(effect: Name, since: Wall, called_at: Wall, outcome: EffectOutcome) -> Self {
        Self { attempts: 1, called_at: Some(called_at), ..Self::settled(effect, since, outcome) }
    }

    /// `None` if the short form would lose something.
    fn encode_short(&self) -> Option<Vec<u8>> {
        let Phase::Settled { outcome } = self.phase else { return None };
        let called_at = self.called_at?;
        if *self != Self::settled_at_once(self.effect.clone(), self.since, called_at, outcome) {
            return None;
        }

        let [0, 0, since @ ..] = self.since.as_ms().to_be_bytes() else { return None };
        let delay_ms = u32::try_from(called_at.as_ms().checked_sub(self.since.as_ms())?).ok()?;
        let outcome = match outcome {
            EffectOutcome::Succeeded => SUCCEEDED,
            EffectOutcome::Failed => FAILED,
        };
        Some([&[outcome][..], &since, &delay_ms.to_be_bytes(), self.effect.as_str().as_bytes()].concat())
    }

    fn decode_short(outcome: EffectOutcome, row: &[u8]) -> Option<Self> {
        let (since, rest) = row.split_first_chunk::<6>()?;
        let (delay_ms, name) = rest.split_first_chunk::<4>()?;

        let since_ms = since.iter().fold(0, |ms, byte| ms << 8 | u64::from(*byte));
        let called_at = Wall::from_ms(since_ms + u64::from(u32::from_be_bytes(*delay_ms)));
        let effect = Name::parse(str::from_utf8(name).ok()?).ok()?;
        Some(Self::settled_at_once(effect, Wall::from_ms(since_ms), called_at, outcome))
    }

    /// Decodes a row.
    ///
    /// # Errors
    /// [`Halt::Corrupt`] when the bytes are not a ledger row.
    pub fn decode(row: &[u8]) -> Result<Self, Halt> {
        let corrupt = |detail: String| Halt::Corrupt { table: Table::Effect, detail };
        let short = match row {
            [SUCCEEDED, rest @ ..] => Self::decode_short(EffectOutcome::Succeeded, rest),
            [FAILED, rest @ ..] => Self::decode_short(EffectOutcome::Failed, rest),
            _ => return cloudlysis_machine::json::decode(row).map_err(|error| corrupt(error.to_string())),
        };
        short.ok_or_else(|| corrupt("the row is incomplete".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_settled_row_is_read_back_and_the_usual_one_is_short(
            since in 0..1_u64 << 49,
            delay_ms in -1..1_i64 << 33,
            attempts in 1..3_u32,
            has_failed: bool,
        ) {
            let outcome = if has_failed { EffectOutcome::Failed } else { EffectOutcome::Succeeded };
            let called_at = Wall::from_ms(since.saturating_add_signed(delay_ms));
            let effect = "pay".parse().expect("a name");
            let row = LedgerRow { attempts, ..LedgerRow::settled_at_once(effect, Wall::from_ms(since), called_at, outcome) };

            let is_usual = attempts == 1 && since < 1 << 48 && (0..1 << 32).contains(&delay_ms);
            assert!(!is_usual || row.encode().len() == 14);
            assert_eq!(LedgerRow::decode(&row.encode()), Ok(row));
        }
    }

    #[test]
    fn a_row_keeps_its_first_and_its_last_failures() {
        let mut row =
            LedgerRow::settled("pay".parse().expect("a name"), Wall::from_ms(0), EffectOutcome::Failed);
        for attempt in 1..=20 {
            row.attempts = attempt;
            row.record_last(Some(Wall::from_ms(attempt.into())), (attempt < 20).then(|| "é".repeat(999)));
        }
        let attempts: Vec<u32> = row.failures.iter().map(|failure| failure.attempt).collect();
        assert_eq!((attempts, &row.last), (vec![1, 15, 16, 17, 18, 19], &None));
        assert!(row.encode().len() < 2_048);
    }
}
