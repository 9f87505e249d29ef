//! Queries on the ledger: lists effects, and shows one.
//!
//! Queries read committed rows only, so they can run beside the machine. Lists are limited. Each page contains the key at
//! which the next page starts.

use super::ledger::{LedgerRow, Phase};
use super::{job, keys};
use cloudlysis_consumer::of_tenant::OfTenant;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, try_scan};
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// The largest number of rows that a list reads to find matches.
pub const SCANNED_MAX: usize = 10_000;

/// The progress of an effect, as a filter for operators.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// It is not settled: a call is in flight, or will follow.
    Open,
    /// An operator has to decide.
    #[serde(rename = "parked")]
    NeedsAttention,
    /// It has ended.
    Settled,
}

impl Phase {
    #[must_use]
    pub const fn stage(&self) -> Stage {
        match self {
            Self::Open | Self::Started { .. } => Stage::Open,
            Self::NeedsAttention { .. } => Stage::NeedsAttention,
            Self::Settled { .. } => Stage::Settled,
        }
    }
}

/// A filter for effects. Fields that are `None` match all effects.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EffectFilter {
    pub tenant: Option<TenantId>,
    pub effect: Option<Name>,
    pub stage: Option<Stage>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct ListedEffect {
    pub tenant: TenantId,
    pub command_id: CommandId,
    pub row: LedgerRow,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Page {
    /// Matching effects, in the order of their keys.
    pub effects: Vec<ListedEffect>,
    /// The key at which the next page starts; `None` on the last page.
    pub next: Option<Vec<u8>>,
}

/// Lists up to `limit` effects, starting at the key `from`.
///
/// # Errors
/// When a row cannot be read.
pub fn list(txn: &dyn ReadTxn, which: &EffectFilter, from: &[u8], limit: usize) -> Result<Page, Halt> {
    if which.stage == Some(Stage::Open) {
        let keys = open_keys(txn, which, |key| key >= from, BTreeSet::pop_last)?;
        return page_of(txn, which, keys, limit);
    }

    let txn = &OfTenant(txn, which.tenant.as_ref());
    if which.stage == Some(Stage::NeedsAttention) {
        return list_needing_attention(txn, which, from, limit);
    }

    let mut page = Page { effects: Vec::new(), next: None };
    for (scanned, row) in Table::Effect.rows(txn, b"").starting_at(from).enumerate() {
        let (key, row) = &row?;
        if page.effects.len() == limit || scanned == SCANNED_MAX {
            page.next = Some(key.clone());
            break;
        }

        let listed = read(key, row)?;
        if which.matches(&listed) {
            page.effects.push(listed);
        }
    }
    Ok(page)
}

/// Like [`list`], but backwards. An id begins with the start time of its saga instance, so the newest effects of a tenant come
/// first. Effects that need attention keep their order.
///
/// # Errors
/// When a row cannot be read.
pub fn list_newest(
    txn: &dyn ReadTxn,
    which: &EffectFilter,
    before: &[u8],
    limit: usize,
) -> Result<Page, Halt> {
    if which.stage == Some(Stage::NeedsAttention) {
        return list(txn, which, before, limit);
    }

    if which.stage == Some(Stage::Open) {
        let keys = open_keys(txn, which, |key| before.is_empty() || key <= before, BTreeSet::pop_first)?;
        return page_of(txn, which, keys.into_iter().rev(), limit);
    }

    // The range of the keys of the tenant, or of all keys. The cursor comes from a client, so it is kept in this range.
    let start = which.tenant.as_ref().map_or_else(|| vec![0], keys::effect_prefix);
    let last = if which.tenant.is_some() { [&start[..], &[u8::MAX]].concat() } else { vec![u8::MAX] };
    let end = if before.is_empty() { &last[..] } else { before.clamp(&start[..], &last[..]) };

    let mut page = Page { effects: Vec::new(), next: None };
    let mut scanned = 0;
    let mut broken = None;
    txn.scan_backwards(Table::Effect, &start[..]..end, &mut |key, row| {
        scanned += 1;
        match read(key, row) {
            Ok(listed) if which.matches(&listed) => page.effects.push(listed),
            Ok(_) => {}
            Err(halt) => {
                broken = Some(halt);
                return ControlFlow::Break(());
            }
        }

        if page.effects.len() == limit || scanned == SCANNED_MAX {
            page.next = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;
    broken.map_or(Ok(page), Err)
}

/// Whether a call of this effect is in flight, or will follow. It reads only open effects.
///
/// # Errors
/// When a row cannot be read.
pub fn has_open(txn: &dyn ReadTxn, effect: &Name) -> Result<bool, Halt> {
    let mut is_found = false;
    scan_open(txn, &mut |key| {
        let row = txn.get(Table::Effect, key)?.unwrap_or_default();
        is_found = LedgerRow::decode(row)?.effect == *effect;
        Ok(if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(is_found)
}

/// Visits the effects that are open or need attention.
pub fn for_each_unsettled(txn: &dyn ReadTxn, visit: &mut dyn FnMut(LedgerRow)) -> Result<(), Halt> {
    let mut visit_key = |key: &[u8]| {
        visit(LedgerRow::decode(txn.get(Table::Effect, key)?.unwrap_or_default())?);
        Ok(ControlFlow::Continue(()))
    };
    scan_open(txn, &mut visit_key)?;
    try_scan(txn, Table::EffectNeedsAttention, b"", &mut |key, _| visit_key(key))
}

/// Gets the key of a row.
type Visit<'a> = dyn FnMut(&[u8]) -> Result<ControlFlow<()>, Halt> + 'a;

/// Visits the open calls, and then the open jobs.
fn scan_open(txn: &dyn ReadTxn, visit: &mut Visit<'_>) -> Result<(), Halt> {
    let mut flow = ControlFlow::Continue(());
    try_scan(txn, Table::EffectOpen, b"", &mut |_, key| {
        flow = visit(key)?;
        Ok(flow)
    })?;

    if flow.is_break() {
        return Ok(());
    }
    job::scan_open(txn, &mut |_, key| visit(key))
}

/// The keys of the open effects that are in a range, from their index. One key more than a page may check is kept;
/// `drop_farthest` removes the others.
///
/// The index is in the order of arrival, so all its keys are read, also those of other tenants. No settled effect is read.
fn open_keys(
    txn: &dyn ReadTxn,
    which: &EffectFilter,
    is_in_range: impl Fn(&[u8]) -> bool,
    drop_farthest: fn(&mut BTreeSet<Vec<u8>>) -> Option<Vec<u8>>,
) -> Result<BTreeSet<Vec<u8>>, Halt> {
    let prefix = which.tenant.as_ref().map(keys::effect_prefix).unwrap_or_default();
    let mut keys = BTreeSet::new();
    scan_open(txn, &mut |key| {
        if key.starts_with(&prefix) && is_in_range(key) {
            keys.insert(key.to_vec());
        }
        if keys.len() > SCANNED_MAX + 1 {
            drop_farthest(&mut keys);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(keys)
}

/// Effects that need attention have an index, so no other rows are read.
fn list_needing_attention(
    txn: &dyn ReadTxn,
    which: &EffectFilter,
    from: &[u8],
    limit: usize,
) -> Result<Page, Halt> {
    // One key more than a page may check is read: the next page starts with it.
    let rows = Table::EffectNeedsAttention.rows(txn, b"").starting_at(from).take(SCANNED_MAX + 1);
    let keys: Vec<Vec<u8>> = rows.map(|row| Ok(row?.0)).collect::<Result<_, Halt>>()?;
    page_of(txn, which, keys, limit)
}

/// Reads the effects with these keys until the page is full.
fn page_of(
    txn: &dyn ReadTxn,
    which: &EffectFilter,
    keys: impl IntoIterator<Item = Vec<u8>>,
    limit: usize,
) -> Result<Page, Halt> {
    let mut page = Page { effects: Vec::new(), next: None };
    for (at, key) in keys.into_iter().enumerate() {
        if page.effects.len() == limit || at == SCANNED_MAX {
            page.next = Some(key);
            break;
        }
        let row = txn.get(Table::Effect, &key)?.unwrap_or_default();
        let listed = read(&key, row)?;
        if which.matches(&listed) {
            page.effects.push(listed);
        }
    }
    Ok(page)
}

fn read(key: &[u8], row: &[u8]) -> Result<ListedEffect, Halt> {
    let corrupt = || Table::Effect.corrupt("the key or the row is invalid");
    let (tenant, command_id) = keys::parse_effect(key).ok_or_else(corrupt)?;
    Ok(ListedEffect { tenant, command_id, row: LedgerRow::decode(row)? })
}

impl EffectFilter {
    fn matches(&self, ListedEffect { tenant, command_id: _, row }: &ListedEffect) -> bool {
        self.tenant.as_ref().is_none_or(|wanted| wanted == tenant)
            && self.effect.as_ref().is_none_or(|wanted| *wanted == row.effect)
            && self.stage.is_none_or(|wanted| wanted == row.phase.stage())
    }
}

/// Shows one effect.
///
/// # Errors
/// When its row cannot be read.
pub fn show(txn: &dyn ReadTxn, tenant: &TenantId, command_id: &CommandId) -> Result<Option<LedgerRow>, Halt> {
    txn.get(Table::Effect, &keys::effect(tenant, command_id))?.map(LedgerRow::decode).transpose()
}
