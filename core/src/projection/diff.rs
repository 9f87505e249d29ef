//! Compares the rows of two versions, before an operator promotes one.
//!
//! Both apply events meanwhile. A row that was changed after the checkpoint of either one is left out.

use super::ViewRow;
use super::catalog::VersionRecord;
use super::walk::Walk;
use crate::halt::Halt;
use crate::query::id_of;
use crate::store::{ReadTxn, Table};
use crate::time::Wall;
use crate::wire::id::{EntityId, TenantId};
use crate::wire::keys;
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
        for walked in versions {
            let (mut walk, mut rows, mut bytes) = (Walk::rows(&walked.name), 0, 0);
            while !walk.step(txn, usize::MAX, &mut |tenant, key, stored| {
                let Some(tenant) =
                    TenantId::from_token(tenant).filter(|tenant| only.is_none_or(|only| only == tenant))
                else {
                    return Ok(ControlFlow::Break(()));
                };
                (rows, bytes) = (rows + 1, bytes + stored.len());
                if rows > sample || bytes > BYTES_MAX {
                    diff.complete = false;
                    return Ok(ControlFlow::Break(()));
                }
                let id = id_of(key)?;
                let read = |version: &VersionRecord| {
                    txn.get(Table::View, &keys::view(&tenant, &version.name, &id))?
                        .map(ViewRow::decode)
                        .transpose()
                };
                let (before, after) = (read(from)?, read(to)?);
                let value = |row: Option<ViewRow>, version: &VersionRecord| {
                    row.map(|row| row.value).filter(|row| !version.has_expired(row, now))
                };
                if walked == to && before.is_some() {
                    // The first walk has counted it.
                } else if before.iter().chain(&after).any(|row| row.seq > common_seq) {
                    diff.skipped += 1;
                } else {
                    diff.add(Example {
                        tenant_id: tenant,
                        id,
                        from: value(before, from),
                        to: value(after, to),
                    });
                }
                Ok(ControlFlow::Continue(()))
            })? {}
        }
        Ok(diff)
    }

    fn add(&mut self, row: Example) {
        match (&row.from, &row.to) {
            (None, None) => return,
            (None, Some(_)) => self.added += 1,
            (Some(_), None) => self.removed += 1,
            (Some(from), Some(to)) if from == to => return self.same += 1,
            (Some(from), Some(to)) => {
                self.changed += 1;
                let names: BTreeSet<&String> =
                    [from, to].into_iter().filter_map(Value::as_object).flat_map(|row| row.keys()).collect();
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
