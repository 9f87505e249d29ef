//! Checks the ledger of effects: finished effects do not change, and effects that need attention change only on request of
//! an operator.

use super::removed_rows::Forgotten;
use super::rows::{broken, unreadable};
use super::{Context, Turn, Violation};
use cloudlysis_core::effect::operate::Verb;
use cloudlysis_core::effect::{Call, LedgerRow, Phase, keys};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::envelope::EffectOutcome;
use cloudlysis_core::{ReadTxn, Table};
use cloudlysis_io_sim::store::Change;
use std::collections::BTreeMap;

/// The requests of operators about one effect, whether or not they were carried out.
#[derive(Clone, Copy, Debug, Default)]
struct OperatorRequests {
    retried: bool,
    may_repeat: bool,
    succeeded: bool,
    failed: bool,
}

/// The requests of operators, by row of the ledger.
#[derive(Clone, Debug, Default)]
pub(super) struct EffectRequests(BTreeMap<Vec<u8>, OperatorRequests>);

impl EffectRequests {
    pub(super) fn on_requested(&mut self, key: Vec<u8>, verb: &Verb) {
        let requests = self.0.entry(key).or_default();
        match verb {
            Verb::Retry { may_repeat, .. } => {
                requests.retried = true;
                requests.may_repeat |= *may_repeat;
            }
            Verb::Migrate { .. } => {}
            Verb::Settle { outcome: EffectOutcome::Succeeded, .. } => requests.succeeded = true,
            Verb::Settle { outcome: EffectOutcome::Failed, .. } => requests.failed = true,
        }
    }

    pub(super) fn was_retried(&self, key: &[u8]) -> bool {
        self.0.get(key).is_some_and(|requests| requests.retried)
    }

    /// Whether an operator allowed another execution, although the effect may already have been executed.
    pub(super) fn may_repeat(&self, key: &[u8]) -> bool {
        self.0.get(key).is_some_and(|requests| requests.may_repeat)
    }

    /// Whether an operator requested the new phase of an effect that is open or needs attention.
    fn explains(&self, key: &[u8], phase: &Phase) -> bool {
        let requests = self.0.get(key).copied().unwrap_or_default();
        match phase {
            Phase::Open | Phase::Started { .. } | Phase::NeedsAttention { .. } => requests.retried,
            Phase::Settled { outcome: EffectOutcome::Succeeded } => requests.succeeded,
            Phase::Settled { outcome: EffectOutcome::Failed } => requests.failed,
        }
    }
}

/// Checks one change of a row of the ledger.
pub(super) fn check_ledger(turn: &Turn<'_>, change: &Change, context: &Context<'_>) -> Result<(), Violation> {
    let decode = |row: &[u8]| LedgerRow::decode(row).map_err(|halt| unreadable(&halt));
    let after = change.after.as_deref().map(decode).transpose()?;

    // INV-EFF-4: the index has exactly the effects that need attention.
    let needs_attention = after.as_ref().is_some_and(|row| matches!(row.phase, Phase::NeedsAttention { .. }));
    let indexed = turn.rows.get(Table::EffectNeedsAttention, &change.key).ok().flatten().is_some();
    if needs_attention != indexed {
        let detail = format!("is {after:?}, and indexed as parked: {indexed}");
        return Err(broken(invariants::EFF_4, turn, change, &detail));
    }

    let before = change.before.as_deref().map(decode).transpose()?;

    // INV-DRN-5: a draining node starts no attempt.
    if turn.was_draining
        && let Some(after) = &after
        && matches!(after.phase, Phase::Started { .. })
        && before.as_ref().is_none_or(|before| before.attempts < after.attempts)
    {
        return Err(broken(invariants::DRN_5, turn, change, "is called by a node that was stopped before"));
    }

    let Some(before) = before else { return Ok(()) };

    // INV-EFF-5: if an attempt was in flight when the process crashed, the next change counts it as ambiguous. The lease of
    // a job survives a crash.
    let current_incarnation =
        turn.rows.get(Table::Meta, b"incarnation").ok().flatten().and_then(|row| row.first_chunk::<8>());
    if let (Phase::Started { incarnation }, Some(after), Some(current_incarnation)) =
        (&before.phase, &after, current_incarnation)
        && before.job.is_none()
        && *incarnation < u64::from_be_bytes(*current_incarnation)
        && after.ambiguous <= before.ambiguous
    {
        let detail = format!("was under way in life {incarnation}, and changes to {after:?}");
        return Err(broken(invariants::EFF_5, turn, change, &detail));
    }

    // INV-EFF-9: after an attempt without a response, an effect fails only "in doubt", and only if it can be undone, or is a
    // job whose instance has given it up.
    let is_cancelled_job = before.job.is_some()
        && keys::parse_effect(&change.key).is_some_and(|(_, id)| context.requested.is_given_up(&id));
    if let Some(after) = &after
        && after.phase == (Phase::Settled { outcome: EffectOutcome::Failed })
        && before.phase != after.phase
        && !after.is_settled_by_hand()
        && after.ambiguous > 0
        && !(after.in_doubt
            && before.call.as_ref().is_some_and(|call| call.can_be_undone || is_cancelled_job))
    {
        let detail = format!("has failed for good, though an attempt had no answer: {after:?}");
        return Err(broken(invariants::EFF_9, turn, change, &detail));
    }

    // An erasure, a later run and the retention of its instance remove the responses from a settled row, and nothing else.
    let is_erasure = matches!(before.phase, Phase::Settled { .. })
        && after == Some(LedgerRow { last: None, failures: Vec::new(), response: None, ..before.clone() });
    // A parked job records its cancellation, and stays parked.
    let call = before.call.clone().map(|call| Call { is_cancelled: true, ..call });
    let is_cancellation = matches!(before.phase, Phase::NeedsAttention { .. })
        && after == Some(LedgerRow { call, ..before.clone() });

    if is_erasure
        || is_cancellation
        || may_follow(change, &before, after.as_ref(), context.forgotten, context.effect_requests)
    {
        return Ok(());
    }
    let detail = format!("{:?}, and changes to {after:?}", before.phase);
    Err(broken(invariants::EFF_4, turn, change, &detail))
}

/// Whether the change of phase is allowed (INV-EFF-4): see the header.
fn may_follow(
    change: &Change,
    before: &LedgerRow,
    after: Option<&LedgerRow>,
    forgotten: &Forgotten,
    effect_requests: &EffectRequests,
) -> bool {
    match (&before.phase, after) {
        (Phase::Settled { .. }, _) => forgotten.is_expired(change),
        (Phase::Open | Phase::Started { .. } | Phase::NeedsAttention { .. }, None) => false,
        (Phase::Open | Phase::Started { .. }, Some(after)) => {
            !after.is_settled_by_hand() || effect_requests.explains(&change.key, &after.phase)
        }
        (Phase::NeedsAttention { .. }, Some(after)) => effect_requests.explains(&change.key, &after.phase),
    }
}
