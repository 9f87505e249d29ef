//! Checks the calls to inboxes: where they go, how they end, and that the trouble of one receiver does not delay others.
//!
//! A first attempt can wait for many reasons. Its delay is judged only if the runner has room for all calls, has already made
//! one since its start, and had no slow commit meanwhile.

use super::Violation;
use crate::generated::manifests::{INBOXES, MOVING_INBOX};
use crate::plan::WorldPlan;
use cloudlysis_core::effect::{LedgerRow, NotSent, Output, Phase, Responded};
use cloudlysis_core::manifest::EffectRequest;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::envelope::EffectOutcome;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::{Outcome, ReadTxn, Table, Token};
use cloudlysis_io_sim::store::{Change, Committed};
use std::collections::{BTreeMap, BTreeSet};

const MS: u64 = 1_000_000;
/// A first attempt at a healthy host starts within this time.
const AT_ONCE_NS: u64 = 50 * MS;
/// A first attempt behind failing retries starts within this time. Their pause grows to two seconds.
const FIRST_PAUSES_NS: u64 = 500 * MS;

/// One attempt of the current process.
#[derive(Clone, Debug)]
struct Attempt {
    /// The row of its effect.
    key: Vec<u8>,
    host: String,
    tenant: TenantId,
    is_first: bool,
    started_ns: u64,
    timeout_ns: u64,
    /// The attempts of its effect that had no response, before this one.
    ambiguous: u32,
    ending: Ending,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ending {
    InFlight,
    Status(u16),
    NoResponse,
}

#[derive(Clone, Debug)]
pub(super) struct Receivers {
    /// The limits of the runner leave room for all calls.
    has_room: bool,
    /// By row of the ledger: when the effect was requested.
    requested_ns: BTreeMap<Vec<u8>, u64>,
    attempts: BTreeMap<Token, Attempt>,
    /// The hosts whose calls have failed in an earlier process.
    may_be_open: BTreeSet<String>,
    /// The end of the last slow commit.
    blocked_until_ns: u64,
}

fn row_of(rows: &Committed<'_>, key: &[u8]) -> Option<LedgerRow> {
    LedgerRow::decode(rows.get(Table::Effect, key).ok()??).ok()
}

impl Receivers {
    pub(super) const fn of(plan: &WorldPlan) -> Self {
        Self {
            has_room: plan.effect.in_flight_max >= 64 && plan.effect.tracked_max >= 256,
            requested_ns: BTreeMap::new(),
            attempts: BTreeMap::new(),
            may_be_open: BTreeSet::new(),
            blocked_until_ns: 0,
        }
    }

    pub(super) const fn on_slow_commit(&mut self, until_ns: u64) {
        self.blocked_until_ns = until_ns;
    }

    /// Checks INV-EFF-15: the status 401 does not make an effect fail.
    pub(super) fn on_changes(&mut self, now_ns: u64, changes: &[Change]) -> Result<(), Violation> {
        for change in changes.iter().filter(|change| change.table == Table::Effect) {
            let Some(row) = change.after.as_ref().and_then(|row| LedgerRow::decode(row).ok()) else {
                continue;
            };
            self.requested_ns.entry(change.key.clone()).or_insert(now_ns);

            let has_failed =
                row.phase == Phase::Settled { outcome: EffectOutcome::Failed } && !row.is_settled_by_hand();
            let last = self.attempts.values().rfind(|attempt| attempt.key == change.key);
            if has_failed && last.is_some_and(|attempt| attempt.ending == Ending::Status(401)) {
                return Err(Violation::new(invariants::EFF_15, format!("after 401, the row is {row:?}")));
            }
        }
        Ok(())
    }

    /// Checks INV-EFF-17 and the delay of a first attempt, and records the attempt.
    pub(super) fn on_execute(
        &mut self,
        now_ns: u64,
        rows: &Committed<'_>,
        key: &[u8],
        call: &Output,
    ) -> Result<(), Violation> {
        let Output::Execute { token, tenant, attempt, request, timeout_ms, .. } = call;
        let EffectRequest::Http(http) = request else { return Ok(()) };
        if !http.url.contains(INBOXES) {
            return Ok(());
        }
        if http.url.split('/').any(|segment| segment == MOVING_INBOX) {
            return Err(Violation::new(invariants::EFF_17, format!("{} is called", http.url)));
        }

        let attempt = Attempt {
            key: key.to_vec(),
            host: http.url.split('/').nth(2).unwrap_or_default().to_owned(),
            tenant: tenant.clone(),
            is_first: *attempt == 1,
            started_ns: now_ns,
            timeout_ns: timeout_ms * MS,
            ambiguous: row_of(rows, key).map_or(0, |row| row.ambiguous),
            ending: Ending::InFlight,
        };

        // A new process keeps only the open circuit breakers.
        let failed = self.attempts.iter().filter(|(other, attempt)| {
            other.incarnation != token.incarnation && !matches!(attempt.ending, Ending::Status(..300))
        });
        self.may_be_open.extend(failed.map(|(_, attempt)| attempt.host.clone()));
        self.attempts.retain(|other, _| other.incarnation == token.incarnation);
        if attempt.is_first && !self.may_be_open.contains(&attempt.host) {
            self.check_delay(&attempt)?;
        }
        self.attempts.insert(*token, attempt);
        Ok(())
    }

    /// Checks INV-EFF-12: the runner still waits for a call that is answered within its timeout.
    pub(super) fn on_returned(
        &mut self,
        now_ns: u64,
        rows: &Committed<'_>,
        token: Token,
        outcome: &Outcome<Responded, NotSent>,
        is_current: bool,
    ) -> Result<(), Violation> {
        let Some(attempt) =
            self.attempts.get_mut(&token).filter(|attempt| attempt.ending == Ending::InFlight)
        else {
            return Ok(());
        };
        attempt.ending = match outcome {
            Outcome::Done(responded) => Ending::Status(responded.status),
            Outcome::Refused(_) | Outcome::Unknown => Ending::NoResponse,
        };

        let is_in_time = is_current && now_ns < attempt.started_ns + attempt.timeout_ns;
        match row_of(rows, &attempt.key) {
            Some(row) if is_in_time && row.ambiguous > attempt.ambiguous => Err(Violation::new(
                invariants::EFF_12,
                format!("{attempt:?} ends in time, but its row is {row:?}"),
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Checks INV-EFF-13, INV-EFF-14 and INV-EFF-16 for a first attempt.
    fn check_delay(&self, first: &Attempt) -> Result<(), Violation> {
        let requested_ns = self.requested_ns.get(&first.key).copied().unwrap_or(first.started_ns);
        let was_calling = self.attempts.values().any(|other| other.started_ns < requested_ns);
        if !self.has_room || !was_calling || requested_ns <= self.blocked_until_ns {
            return Ok(());
        }

        let at_host: Vec<&Attempt> =
            self.attempts.values().filter(|other| other.host == first.host).collect();
        let is_fine = |other: &Attempt| matches!(other.ending, Ending::InFlight | Ending::Status(..300));
        let is_foreign_key =
            |other: &Attempt| other.ending == Ending::Status(401) && other.tenant != first.tenant;
        // Another first attempt may have been the probe, or may have started a new pause.
        let is_old_or_retry =
            |other: &Attempt| !other.is_first || other.started_ns + other.timeout_ns < requested_ns;

        let (invariant, delay_ns_max) = if at_host.iter().all(|other| is_fine(other)) {
            (invariants::EFF_13, AT_ONCE_NS)
        } else if at_host.iter().all(|other| is_fine(other) || is_foreign_key(other)) {
            (invariants::EFF_16, AT_ONCE_NS)
        } else if at_host
            .iter()
            .all(|other| (is_fine(other) || other.ending == Ending::Status(500)) && is_old_or_retry(other))
        {
            (invariants::EFF_14, FIRST_PAUSES_NS)
        } else {
            return Ok(());
        };

        let delay_ns = first.started_ns - requested_ns;
        if delay_ns <= delay_ns_max {
            return Ok(());
        }
        Err(Violation::new(invariant, format!("{first:?} has waited for {} ms", delay_ns / MS)))
    }
}
