//! Checks calls to services against the limits of their effects.
//!
//! A call is in flight until its response reaches the runner, or until its timeout. Calls of an earlier process of the runner
//! do not count as in flight. The rate, however, includes the calls of all processes.

use super::Violation;
use crate::app::Editions;
use cloudlysis_core::effect::{LedgerRow, NotSent, Output, Phase, Responded, keys};
use cloudlysis_core::manifest::{App, EffectDef};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::id::{CommandId, Name, TenantId};
use cloudlysis_core::{Outcome, Table, Token};
use cloudlysis_io_sim::store::Change;
use std::collections::BTreeMap;
use std::sync::Arc;

const SECOND_NS: u64 = 1_000_000_000;

/// An effect, and the tenant if its limits apply to each tenant.
type ThrottleKey = (Name, Option<TenantId>);

/// The calls of one throttle.
#[derive(Clone, Debug, Default)]
struct StartedCalls {
    /// The calls in flight, with their timeouts.
    until_ns: BTreeMap<Token, u64>,
    /// The start times of the calls in the last second.
    at_ns: Vec<u64>,
}

#[derive(Clone, Debug)]
pub struct Calls {
    app: Arc<App>,
    /// By row of the ledger: when the effect was requested, or at the latest its first call.
    requested_ns: BTreeMap<Vec<u8>, u64>,
    /// The sum of all jumps of the runner's wall clock, and of its slow commits.
    jumped_ms: u64,
    started: BTreeMap<ThrottleKey, StartedCalls>,
    /// The last call of each effect, by row of the ledger.
    last: BTreeMap<Vec<u8>, LastCall>,
}

/// The last call of an effect.
#[derive(Clone, Copy, Debug)]
struct LastCall {
    token: Token,
    /// Its timeout.
    until_ns: u64,
    /// Its `Retry-After`: no other call is allowed before.
    retry_at_ns: u64,
    /// The runner has committed that response.
    is_stored: bool,
}

/// The row of the ledger that the idempotency key of a call names.
pub(super) fn row_of_call(call: &Output) -> Option<Vec<u8>> {
    let Output::Execute { tenant, idempotency_key, .. } = call;
    let command = idempotency_key.strip_prefix(&format!("{}:", tenant.token()))?;
    Some(keys::effect(tenant, &CommandId::from_token(command)?))
}

impl Calls {
    pub(super) fn new(editions: &Editions) -> Self {
        Self {
            app: Arc::clone(&editions.first),
            requested_ns: BTreeMap::new(),
            jumped_ms: 0,
            started: BTreeMap::new(),
            last: BTreeMap::new(),
        }
    }

    /// A call leaves after its commit, so a slow commit may delay it beyond the time of its effect.
    pub(super) const fn on_slow_commit(&mut self, took_ms: u64) {
        self.jumped_ms += took_ms;
    }

    pub(super) const fn on_clock_jump(&mut self, by_ms: i64) {
        self.jumped_ms = self.jumped_ms.saturating_add(by_ms.unsigned_abs());
    }

    pub(super) fn on_changes(&mut self, now_ns: u64, changes: &[Change]) {
        for change in changes.iter().filter(|change| change.table == Table::Effect) {
            self.requested_ns.entry(change.key.clone()).or_insert(now_ns);

            // The row of the next attempt does not show that the response to the last one was stored.
            let row = change.after.as_ref().and_then(|row| LedgerRow::decode(row).ok());
            let is_next_attempt = row.is_some_and(|row| matches!(row.phase, Phase::Started { .. }));
            if let Some(last) = self.last.get_mut(&change.key).filter(|_| !is_next_attempt) {
                last.is_stored = last.retry_at_ns > 0;
            }
        }
    }

    /// After a retry by an operator, the time of the effect starts again when its row changes.
    pub(super) fn on_retried(&mut self, key: &[u8]) {
        self.requested_ns.remove(key);
        self.last.remove(key);
    }

    /// A call is no longer in flight. Its `Retry-After` counts only if it arrives before the timeout.
    pub(super) fn on_returned(&mut self, now_ns: u64, token: Token, outcome: &Outcome<Responded, NotSent>) {
        if let Outcome::Done(Responded { retry_after_ms: Some(retry_after_ms), .. }) = outcome
            && let Some(last) = self.last.values_mut().find(|last| last.token == token)
            && now_ns < last.until_ns
        {
            last.retry_at_ns = now_ns + retry_after_ms * 1_000_000;
        }
        for started in self.started.values_mut() {
            started.until_ns.remove(&token);
        }
    }

    pub(super) fn on_execute(&mut self, now_ns: u64, output: &Output) -> Result<(), Violation> {
        let Output::Execute { effect: name, .. } = output;
        let app = Arc::clone(&self.app);
        let Some(definition) = app.effects.get(name) else { return Ok(()) };
        self.check_total_time(now_ns, output, definition)?;
        self.check_retry_after(now_ns, output)?;
        self.check_limits(now_ns, output, definition)
    }

    /// Checks INV-EFF-6: no call begins after the total time of its effect. Jumps of the clock may extend that time.
    fn check_total_time(
        &mut self,
        now_ns: u64,
        output: &Output,
        definition: &EffectDef,
    ) -> Result<(), Violation> {
        let Output::Execute { idempotency_key, .. } = output;
        // Another oracle checks keys without a command id.
        let Some(key) = row_of_call(output) else { return Ok(()) };

        let requested_ns = *self.requested_ns.entry(key).or_insert(now_ns);
        let total_ms = definition.retry.total_ms_max;
        let passed_ms = (now_ns - requested_ns) / 1_000_000;
        if passed_ms <= total_ms + self.jumped_ms {
            return Ok(());
        }
        let detail = format!(
            "{idempotency_key} is called {passed_ms} ms after it was asked for, {total_ms} ms are its time"
        );
        Err(Violation::new(invariants::EFF_6, detail))
    }

    /// Checks INV-EFF-10. After a restart, the runner has only the wall clock, in whole milliseconds.
    fn check_retry_after(&mut self, now_ns: u64, output: &Output) -> Result<(), Violation> {
        let Output::Execute { idempotency_key, token, timeout_ms, .. } = output;
        let Some(key) = row_of_call(output) else { return Ok(()) };

        let last = LastCall {
            token: *token,
            until_ns: now_ns + timeout_ms * 1_000_000,
            retry_at_ns: 0,
            is_stored: false,
        };
        let slack_ns = (self.jumped_ms + 2) * 1_000_000;
        let is_early = |previous: &LastCall| match previous.token.incarnation == token.incarnation {
            true => now_ns < previous.retry_at_ns,
            false => previous.is_stored && now_ns + slack_ns < previous.retry_at_ns,
        };
        match self.last.insert(key, last) {
            Some(previous) if is_early(&previous) => {
                let early_ms = (previous.retry_at_ns - now_ns) / 1_000_000;
                let detail = format!("{idempotency_key} is called {early_ms} ms before its service wants it");
                Err(Violation::new(invariants::EFF_10, detail))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks INV-EFF-8: with this call, the calls in flight and those of the last second stay within their limits.
    fn check_limits(
        &mut self,
        now_ns: u64,
        output: &Output,
        definition: &EffectDef,
    ) -> Result<(), Violation> {
        let Output::Execute { tenant, effect: name, token, timeout_ms, .. } = output;
        let Some(limits) = &definition.limits else { return Ok(()) };

        // These limits are in the manifests: one effect has limits for each tenant, and the other for all tenants together.
        let throttled_tenant = (name.as_str() == "ship_parcel").then(|| tenant.clone());
        let started = self.started.entry((name.clone(), throttled_tenant.clone())).or_default();
        started.until_ns.retain(|other, until| other.incarnation == token.incarnation && *until > now_ns);
        started.until_ns.insert(*token, now_ns + timeout_ms * 1_000_000);
        started.at_ns.retain(|at| at + SECOND_NS > now_ns);
        started.at_ns.push(now_ns);

        let at_once = started.until_ns.len() as u64;
        let in_a_second = started.at_ns.len() as u64;
        let too_many = limits.each.in_flight_max.is_some_and(|most| at_once > most);
        let too_often = limits.each.rate.is_some_and(|rate| in_a_second >= rate.count + rate.burst);
        if !(too_many || too_often) {
            return Ok(());
        }
        let detail = format!(
            "{at_once} calls of {name} for {throttled_tenant:?} are under way, {in_a_second} began in a second: {:?}",
            limits.each
        );
        Err(Violation::new(invariants::EFF_8, detail))
    }
}
