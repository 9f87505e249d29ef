//! Keeps the store of an aggregate node small: when it is full, the rows of the less recently changed half are removed.
//!
//! ```text
//! CacheFull ─► find the median sequence ─► aggregates up to it ─► commands without an aggregate ─► refusals without one
//! ```
//!
//! The median is that of all batches. A batch has neighbouring keys, so all its aggregates can be busy ones with long histories.
//!
//! An aggregate without a row is read from the stream again, as at a new node. That also restores the rows of its commands
//! and recorded refusals. Refusals that are not recorded are forgotten.
//!
//! Not persisted: the progress. The next pass removes what an interrupted one has left.
//!
//! - INV-AGG-12: the rows of an aggregate's commands are removed only after its own row.
//!
//! Limit: [`ROWS_MAX`] rows in one step.

use super::record::Record;
use super::registry::{faults, marks};
use super::{Aggregate, AggregateKey, Input, Output, keys};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, try_scan};
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::id::TenantId;
use std::ops::ControlFlow;

const ROWS_MAX: usize = 512;
/// A step also ends after rows of this size.
const BYTES_MAX: usize = 4 << 20;
/// The pause between two steps, in milliseconds.
const PAUSE_MS: u64 = 2;
/// The tables in the order of a pass.
const TABLES: [Table; 3] = [Table::Aggregate, Table::Command, Table::Refusal];

/// A pass over the tables.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Eviction {
    /// An index into [`TABLES`].
    table: usize,
    /// The key at which the next step begins.
    from: Vec<u8>,
    cutoff: Cutoff,
    pub(super) due_at: Mono,
}

/// Which aggregates a pass removes.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Cutoff {
    /// The aggregates are being read for the first time. These are the median sequences of the batches so far.
    Medians(Vec<u64>),
    /// Those whose last message has at most this sequence.
    UpTo(u64),
    /// Only the claims of unique values.
    Claims,
}

impl Eviction {
    const fn begin(cutoff: Cutoff, now: Now) -> Self {
        Self { table: 0, from: Vec::new(), cutoff, due_at: now.mono }
    }
}

fn median(mut sequences: Vec<u64>) -> Option<u64> {
    sequences.sort_unstable();
    sequences.get(sequences.len().saturating_sub(1) / 2).copied()
}

/// A row that may be removed.
struct Candidate {
    key: Vec<u8>,
    /// For the row of an aggregate: the sequence of its last message.
    last_seq: u64,
    is_of_claim: bool,
}

impl Aggregate {
    /// Begins a pass, unless one is running.
    pub(super) fn on_cache_full(&mut self, now: Now) {
        self.eviction.get_or_insert(Eviction::begin(Cutoff::Medians(Vec::new()), now));
    }

    /// Begins a pass if an earlier release has left claims of this tenant in the store. They may be those of an erased aggregate.
    pub(super) fn evict_old_claims(
        &mut self,
        now: Now,
        tenant: &TenantId,
        txn: &dyn ReadTxn,
    ) -> Result<(), Halt> {
        for row in Table::Aggregate.rows(txn, &keys::claims_of(tenant)) {
            if keys::owner(&row?.0).is_some_and(|claim| self.queues.len_of(&claim) == 0) {
                self.eviction.get_or_insert(Eviction::begin(Cutoff::Claims, now));
                break;
            }
        }
        Ok(())
    }

    /// Requests the next step of a pass if it is due. The step must see all earlier writes, so it is a follow-up.
    pub(super) fn continue_eviction(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) {
        if let Some(eviction) = self.eviction.as_mut().filter(|eviction| eviction.due_at <= now.mono) {
            eviction.due_at = now.mono.plus_ms(PAUSE_MS);
            cx.then(Input::EvictionDue);
        }
    }

    /// Removes rows of the next batch.
    pub(super) fn evict(&mut self, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        let Some(mut eviction) = self.eviction.take() else { return Ok(()) };
        let table = TABLES[eviction.table];
        let (candidates, next) = self.candidates(table, &eviction.from, cx.txn())?;

        let cutoff = match &mut eviction.cutoff {
            Cutoff::UpTo(cutoff) => Some(*cutoff),
            Cutoff::Claims => None,
            Cutoff::Medians(medians) => {
                medians.extend(median(candidates.iter().map(|candidate| candidate.last_seq).collect()));
                if next.is_none() {
                    eviction.cutoff = Cutoff::UpTo(median(std::mem::take(medians)).unwrap_or(0));
                }
                self.eviction = Some(Eviction { from: next.unwrap_or_default(), ..eviction });
                return Ok(());
            }
        };

        let is_removed = |candidate: &Candidate| candidate.is_of_claim || Some(candidate.last_seq) <= cutoff;
        for Candidate { key, .. } in candidates.into_iter().filter(is_removed) {
            cx.mark(marks::AGGREGATE_EVICTED);
            cx.delete(table, &key);
        }

        self.eviction = match next {
            Some(from) => Some(Eviction { from, ..eviction }),
            None if eviction.table + 1 < TABLES.len() => {
                Some(Eviction { table: eviction.table + 1, from: Vec::new(), ..eviction })
            }
            None => None,
        };
        Ok(())
    }

    /// The rows of a batch that nothing needs, and the key after the batch.
    fn candidates(
        &self,
        table: Table,
        from: &[u8],
        txn: &dyn ReadTxn,
    ) -> Result<(Vec<Candidate>, Option<Vec<u8>>), Halt> {
        let mut candidates = Vec::new();
        let mut next = None;
        let mut rows = 0;
        let mut bytes = 0;
        try_scan(txn, table, from, &mut |key, row| {
            if rows == ROWS_MAX || bytes >= BYTES_MAX {
                next = Some(key.to_vec());
                return Ok(ControlFlow::Break(()));
            }
            rows += 1;
            bytes += row.len();

            if let Some(owner) = keys::owner(key)
                && self.is_unused(table, &owner, txn)?
            {
                let last_seq = if table == Table::Aggregate { Record::decode(row)?.last_seq } else { 0 };
                candidates.push(Candidate { key: key.to_vec(), last_seq, is_of_claim: owner.is_claim() });
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((candidates, next))
    }

    /// Whether the rows of an aggregate in this table may be removed.
    fn is_unused(&self, table: Table, owner: &AggregateKey, txn: &dyn ReadTxn) -> Result<bool, Halt> {
        if self.queues.len_of(owner) > 0 {
            return Ok(false);
        }

        // Injected fault: commands are forgotten while the state stays, so a repeated command is decided again.
        if table == Table::Aggregate || self.config.faults.has(faults::AGGREGATE_EVICTS_COMMANDS) {
            return Ok(true);
        }
        Ok(txn.get(Table::Aggregate, &keys::aggregate(&owner.tenant, &owner.kind, &owner.id))?.is_none())
    }
}
