//! Compares the rows of two versions, before an operator promotes one.
//!
//! Both apply events meanwhile. A row that was changed after the checkpoint of either one is left out.

use super::catalog::VersionRecord;
use super::walk::Walk;
use super::{ViewRow, keys};
use crate::projection::keys::id_of;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::{EntityId, TenantId};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

const EXAMPLES_MAX: usize = 10;
const FIELDS_MAX: usize = 1_000;
/// Most bytes that are read of each version.
const BYTES_MAX: usize = 256 << 20;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Diff {
    /// The numbers of the two versions.
    pub from: u32,
    pub to: u32,
    pub same: u64,
    pub changed: u64,
    pub added: u64,
    pub removed: u64,
    /// Rows with events that one version does not have yet.
    pub skipped: u64,
    /// Whether all rows were read.
    pub complete: bool,
    /// In how many changed rows each field differs.
    pub fields: BTreeMap<String, u64>,
    pub examples: Vec<Example>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Example {
    pub tenant_id: TenantId,
    pub id: EntityId,
    pub from: Option<Value>,
    pub to: Option<Value>,
}

/// What is the same for all rows of a comparison.
#[derive(Clone, Copy)]
struct Comparison<'c> {
    txn: &'c dyn ReadTxn,
    from: &'c VersionRecord,
    to: &'c VersionRecord,
    /// A row that was changed after this sequence is skipped.
    common_seq: u64,
    now: Wall,
}

impl Diff {
    /// Reads the first `sample` rows of each version, of one tenant or of all.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn of(
        txn: &dyn ReadTxn,
        versions: [&VersionRecord; 2],
        only: Option<&TenantId>,
        sample: usize,
        now: Wall,
    ) -> Result<Self, Halt> {
        let [from, to] = versions;
        let mut diff = Self { from: from.number, to: to.number, complete: true, ..Self::default() };
        // Checkpoints can only be compared if both versions read the same events.
        let common_seq = if from.aggregates == to.aggregates {
            from.checkpoint(txn)?.seq.min(to.checkpoint(txn)?.seq)
        } else {
            u64::MAX
        };

        let comparison = Comparison { txn, from, to, common_seq, now };

        // Both versions are walked, because each may have rows that the other lacks.
        for walked in versions {
            diff.compare_rows_of(walked, comparison, only, sample)?;
        }
        Ok(diff)
    }

    /// Compares the first `sample` rows of the version `walked` with those of the other version.
    fn compare_rows_of(
        &mut self,
        walked: &VersionRecord,
        comparison: Comparison<'_>,
        only: Option<&TenantId>,
        sample: usize,
    ) -> Result<(), Halt> {
        // `Break` ends only the rows of one tenant. The walk continues with the next one.
        const NEXT_TENANT: ControlFlow<()> = ControlFlow::Break(());

        let mut rows = 0;
        let mut bytes = 0;
        let mut visit = |token: &str, key: &[u8], stored: &[u8]| -> Result<ControlFlow<()>, Halt> {
            let is_selected = |tenant: &TenantId| only.is_none_or(|only| only == tenant);
            let Some(tenant) = TenantId::from_token(token).filter(is_selected) else {
                return Ok(NEXT_TENANT);
            };

            rows += 1;
            bytes += stored.len();
            if rows > sample || bytes > BYTES_MAX {
                self.complete = false;
                return Ok(NEXT_TENANT);
            }

            self.compare_row(walked, comparison, tenant, id_of(key)?)?;
            Ok(ControlFlow::Continue(()))
        };

        let mut walk = Walk::rows(&walked.name);
        let mut has_ended = false;
        while !has_ended {
            has_ended = walk.step(comparison.txn, usize::MAX, &mut visit)?;
        }
        Ok(())
    }

    /// Reads a row that was found in the version `walked` from both versions, and counts it.
    fn compare_row(
        &mut self,
        walked: &VersionRecord,
        comparison: Comparison<'_>,
        tenant: TenantId,
        id: EntityId,
    ) -> Result<(), Halt> {
        let Comparison { txn, from, to, common_seq, now } = comparison;
        let read = |version: &VersionRecord| {
            txn.get(Table::View, &keys::view(&tenant, &version.name, &id))?.map(ViewRow::decode).transpose()
        };
        let before = read(from)?;
        let after = read(to)?;

        let belongs_to_first_walk = walked == to && before.is_some();
        if belongs_to_first_walk {
            return Ok(());
        }
        if before.iter().chain(&after).any(|row| row.seq > common_seq) {
            self.skipped += 1;
            return Ok(());
        }

        let value = |row: Option<ViewRow>, version: &VersionRecord| {
            row.map(|row| row.value).filter(|row| !version.has_expired(row, now))
        };
        self.add(Example { tenant_id: tenant, id, from: value(before, from), to: value(after, to) });
        Ok(())
    }

    /// Counts one compared row. A row that differs is also kept as an example, up to the limit.
    fn add(&mut self, row: Example) {
        match (&row.from, &row.to) {
            (None, None) => return,
            (None, Some(_)) => self.added += 1,
            (Some(_), None) => self.removed += 1,
            (Some(from), Some(to)) if from == to => {
                self.same += 1;
                return;
            }
            (Some(from), Some(to)) => {
                self.changed += 1;
                let names: BTreeSet<&String> = [from, to]
                    .into_iter()
                    .filter_map(Value::as_object)
                    .flat_map(|row| row.keys())
                    .collect_tree();
                for name in names.into_iter().filter(|name| from.get(name) != to.get(name)) {
                    if self.fields.len() < FIELDS_MAX || self.fields.contains_key(name) {
                        *self.fields.entry(name.clone()).or_default() += 1;
                    }
                }
            }
        }

        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(row);
        }
    }
}
