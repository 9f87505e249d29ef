//! An audit of the ledger: for each effect, how certain it is that the service carried it out exactly once.
//!
//! An attempt is ambiguous if it had no response: the service may have carried it out.
//!
//! | verdict | state in the ledger | ambiguous attempts | was it carried out? |
//! |---|---|---|---|
//! | once | succeeded | none | yes, once |
//! | maybe twice | succeeded | some | yes; again, unless the service knows the idempotency key |
//! | refused | failed | none | no |
//! | maybe | failed, or needs attention | some | unknown; its saga compensates it if it can |
//! | never | needs attention | none | no |
//! | by hand | settled by an operator | any | as the operator says |
//! | open | not settled | any | not yet decided |
//!
//! The audit reads committed rows only, so it can run beside the machine. Pages are limited. Each page contains the key at
//! which the next page starts.

use super::keys;
use super::ledger::{LedgerRow, Phase};
use cloudlysis_consumer::of_tenant::OfTenant;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::envelope::EffectOutcome;
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How certain it is that an effect was carried out. See the table in the module documentation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// It was carried out once.
    Once,
    /// It was carried out, perhaps more than once.
    MaybeTwice,
    /// It was refused, and not carried out.
    Refused,
    /// It is unknown whether it was carried out.
    Maybe,
    /// It needs attention, and was not carried out.
    Never,
    /// An operator decided how it ended.
    ByHand,
    /// It is not settled.
    Open,
}

/// The number of effects with each verdict.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    pub once: u64,
    pub maybe_twice: u64,
    pub refused: u64,
    pub maybe: u64,
    pub never: u64,
    pub by_hand: u64,
    pub open: u64,
}

/// An effect that an operator should check.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Doubtful {
    pub tenant_id: TenantId,
    pub effect: Name,
    /// Its command. It is part of the idempotency key.
    pub command_id: CommandId,
    pub verdict: Verdict,
    pub attempts: u32,
    /// Attempts without a response.
    pub ambiguous: u32,
    /// Its saga was told that it failed, but may have been carried out.
    #[serde(default)]
    pub in_doubt: bool,
    /// When the effect was requested.
    pub since: Wall,
    /// Why it needs attention, if it does.
    pub reason: Option<String>,
}

/// The audit of some rows of the ledger.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// The verdicts on this page, by effect.
    pub counts: BTreeMap<Name, Counts>,
    /// Effects that an operator should check, in the order of their keys.
    pub doubtful: Vec<Doubtful>,
    /// The key at which the next page starts; `None` on the last page.
    pub next: Option<Vec<u8>>,
}

impl Verdict {
    /// The verdict for a row of the ledger.
    #[must_use]
    pub fn of(row: &LedgerRow) -> Self {
        match (&row.phase, row.ambiguous) {
            (Phase::Open | Phase::Started { .. }, _) => Self::Open,
            (Phase::Settled { .. }, _) if row.is_settled_by_hand() => Self::ByHand,
            (Phase::Settled { outcome: EffectOutcome::Succeeded }, 0) => Self::Once,
            (Phase::Settled { outcome: EffectOutcome::Succeeded }, _) => Self::MaybeTwice,
            (Phase::Settled { outcome: EffectOutcome::Failed }, 0) => Self::Refused,
            (Phase::Settled { outcome: EffectOutcome::Failed }, _) => Self::Maybe,
            (Phase::NeedsAttention { .. }, 0) => Self::Never,
            (Phase::NeedsAttention { .. }, _) => Self::Maybe,
        }
    }
}

impl Counts {
    const fn count(&mut self, verdict: Verdict) {
        match verdict {
            Verdict::Once => self.once += 1,
            Verdict::MaybeTwice => self.maybe_twice += 1,
            Verdict::Refused => self.refused += 1,
            Verdict::Maybe => self.maybe += 1,
            Verdict::Never => self.never += 1,
            Verdict::ByHand => self.by_hand += 1,
            Verdict::Open => self.open += 1,
        }
    }
}

/// Audits up to `rows_max` rows of the ledger, starting at the key `from`. `None` as the tenant means all tenants.
///
/// # Errors
/// When a row cannot be read.
pub fn audit(
    txn: &dyn ReadTxn,
    tenant: Option<&TenantId>,
    from: &[u8],
    rows_max: usize,
) -> Result<Page, Halt> {
    let mut page = Page::default();
    let txn = OfTenant(txn, tenant);
    for (seen, row) in Table::Effect.rows(&txn, b"").starting_at(from).enumerate() {
        let (key, row) = &row?;
        if seen == rows_max {
            page.next = Some(key.clone());
            break;
        }

        let corrupt = || Table::Effect.corrupt("the key or the row is invalid");
        let (tenant_id, command_id) = keys::parse_effect(key).ok_or_else(corrupt)?;
        let row = LedgerRow::decode(row).map_err(|_| corrupt())?;

        let verdict = Verdict::of(&row);
        page.counts.entry(row.effect.clone()).or_default().count(verdict);
        let is_doubtful = matches!(verdict, Verdict::MaybeTwice | Verdict::Maybe | Verdict::Never);
        if is_doubtful {
            let LedgerRow { effect, phase, attempts, ambiguous, in_doubt, since, .. } = row;
            let reason = if let Phase::NeedsAttention { reason } = phase { Some(reason) } else { None };
            page.doubtful.push(Doubtful {
                tenant_id,
                effect,
                command_id,
                verdict,
                attempts,
                ambiguous,
                in_doubt,
                since,
                reason,
            });
        }
    }
    Ok(page)
}
