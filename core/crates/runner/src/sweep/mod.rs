//! Deletes the rows of erased tenants from a store, in steps of limited work. After a split it also deletes those of
//! the tenants that the other side has.
//!
//! ```text
//! machine drained ─► first stage ─► machine recovered ─► second stage, a step between two turns ─► recorded as finished
//! ```
//!
//! A step reads what earlier steps left, and stages the rows to delete. The caller commits them. A crash only costs
//! time: a new sweep checks all tables again, and finds few rows. An index changes in the same step as its rows, and a
//! counter in the same step as the rows that it counts. So a machine can run between two steps of the second stage.
//!
//! [`count`] runs the same code without commits.
//!
//! This module only knows hashes of names. Most keys begin with the tenant. So a sweep needs one read for each other
//! tenant, not for each row. A few small tables have another order, and are read completely.
//!
//! Limits: one step deletes about [`ROWS_MAX`] rows and checks at most [`CHECKED_MAX`].

pub mod tables;

use crate::pass::Pass;
use crate::saga::Instance;
use crate::saga::keys::SWEEPING;
use cloudlysis_consumer::consumer::erase::erase_members;
use cloudlysis_consumer::dead_letters::erase as dead_letters;
use cloudlysis_consumer::erasure::registry::faults;
use cloudlysis_consumer::erasure::{Erased, ErasureId};
use cloudlysis_consumer::placement::{Share, Tenants};
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::keys;
use cloudlysis_machine::{InjectedFaults, ReadTxn, Result, Table, Wall, Write, WriteBatch};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use tables::{OwnerOf, Phase, ROW_NAMES, Removal, Search, removal, token};

/// Called for each deleted row, to change the rows that belong to it.
type OnRemoved<'e> = &'e mut dyn FnMut(&[u8], &[u8], &mut WriteBatch) -> Result<()>;

/// Maximum number of rows that one step deletes. There can be a few more.
pub const ROWS_MAX: usize = 1_000;
/// Maximum number of rows or tenants that one step checks.
pub const CHECKED_MAX: usize = 10_000;
/// Maximum number of tenants in the cache of [`TenantLookup`].
const KNOWN_MAX: usize = 10_000;
/// The prefix of the keys of finished erasures in [`Table::Meta`].
const FINISHED: &str = "erased:";

/// The number of rows by their name for operators.
pub type Counts = BTreeMap<String, u64>;

/// The two stages of a sweep.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// No machine runs.
    MachineStopped,
    /// Between the turns of a machine that knows the erased tenants.
    MachineRunning,
}

/// The deletion of the rows of some tenants.
#[derive(Clone, Debug)]
pub struct Sweep {
    tenants: TenantLookup,
    pub(super) tables: VecDeque<(Table, Search)>,
    /// Its cursor is in the first of these tables.
    pass: Pass,
    dead_letter_cursor: dead_letters::Cursor,
    removed: Counts,
    /// Nothing is deleted. A row that would be deleted together with another one is counted in its own table.
    counts_only: bool,
}

/// Finds out whether the rows of a tenant in a key are deleted, and caches the result.
#[derive(Clone, Debug)]
struct TenantLookup {
    erased: Erased,
    /// After a split: the only tenants whose rows stay.
    kept: Option<Tenants>,
    known: BTreeMap<String, bool>,
}

impl TenantLookup {
    /// `token` is a tenant as it is written in keys. Text that is no such token counts as not erased.
    fn is_erased(&mut self, token: &str) -> bool {
        if let Some(known) = self.known.get(token) {
            return *known;
        }
        let is_erased = TenantId::from_token(token).is_some_and(|tenant| {
            self.erased.has(&tenant) || self.kept.as_ref().is_some_and(|kept| !kept.has(&tenant))
        });
        if self.known.len() == KNOWN_MAX {
            self.known.clear();
        }
        self.known.insert(token.to_owned(), is_erased);
        is_erased
    }
}

/// The record of an erasure that this store has finished.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Finished {
    /// The number of deleted rows; after a crash, only those deleted since then. Tenants that are erased at the same
    /// time are counted together.
    pub removed: Counts,
}

impl Finished {
    /// Reads the record of an erasure. `None` if there may be rows left.
    pub fn read(erasure: &ErasureId, txn: &dyn ReadTxn) -> Result<Option<Self>> {
        let corrupt = |error: serde_json::Error| Table::Meta.corrupt(error);
        let row = txn.get(Table::Meta, &finished(erasure))?;
        row.map(|row| serde_json::from_slice(row).map_err(corrupt)).transpose()
    }

    /// All erasures that this store has finished.
    pub fn all(txn: &dyn ReadTxn) -> Result<Erased> {
        let mut found = Vec::new();
        for key in Table::Meta.keys(txn, FINISHED.as_bytes(), usize::MAX)? {
            let id = std::str::from_utf8(&key[FINISHED.len()..]).ok();
            found.extend(id.and_then(ErasureId::parse));
        }
        Ok(found.into_iter().collect())
    }
}

/// The key of the record of a finished erasure.
fn finished(erasure: &ErasureId) -> Vec<u8> {
    format!("{FINISHED}{erasure}").into_bytes()
}

/// Counts the rows of these tenants.
pub fn count(erased: &Erased, txn: &dyn ReadTxn) -> Result<Counts> {
    let mut sweep = Sweep { counts_only: true, ..Sweep::new(Stage::MachineStopped, erased.clone()) };
    for stage in [Stage::MachineStopped, Stage::MachineRunning] {
        sweep.tables = tables(stage);
        let mut batch = WriteBatch::default();

        // Nothing is committed, so the time that a step writes does not matter.
        while sweep.step(Wall::from_ms(0), txn, &mut batch)? {
            batch.clear();
        }
    }
    Ok(sweep.removed)
}

/// The tables of a stage, in the order of their phases. Only the rows that a machine keeps in memory need it stopped.
fn tables(stage: Stage) -> VecDeque<(Table, Search)> {
    let mut tables: Vec<(Phase, Table, Search)> = Table::ALL
        .iter()
        .filter_map(|table| match removal(*table) {
            Removal::Swept(phase, search) => Some((phase, *table, search)),
            Removal::With(_) | Removal::NoTenantRows => None,
        })
        .filter(|(phase, ..)| (*phase == Phase::InMemory) == (stage == Stage::MachineStopped))
        .collect();
    tables.sort_by_key(|(phase, table, _)| (*phase, *table));
    tables.into_iter().map(|(_, table, search)| (table, search)).collect()
}

impl Sweep {
    /// Leaves the rows of a table alone. It shows that the test of an erasure notices a forgotten table.
    #[doc(hidden)]
    pub fn forget_table(&mut self, forgotten: Table) {
        self.tables.retain(|(table, _)| *table != forgotten);
    }

    /// Injected fault: the histories are left alone.
    #[must_use]
    pub fn with_faults(mut self, faults: InjectedFaults) -> Self {
        if faults.has(faults::SWEEP_LEAVES_HISTORIES) {
            self.forget_table(Table::SagaHistory);
        }
        self
    }

    /// A sweep that starts with this stage.
    #[must_use]
    pub fn new(stage: Stage, erased: Erased) -> Self {
        Self {
            tenants: TenantLookup { erased, kept: None, known: BTreeMap::new() },
            tables: tables(stage),
            pass: Pass::default(),
            dead_letter_cursor: dead_letters::Cursor::default(),
            removed: Counts::new(),
            counts_only: false,
        }
    }

    /// The first stage for the erasures and the split that this store has not finished. `None` if there are none.
    pub fn of(erased: &Erased, txn: &dyn ReadTxn) -> Result<Option<Self>> {
        // A split can write the id of a tenant after its erasure, and earlier releases have left it.
        let Share { tenants, has_foreign_rows } = Share::read(txn)?;
        let named = Vec::from_iter(tenants.named().map(ErasureId::of));

        let mut unfinished = Vec::new();
        for erasure in erased.iter() {
            if named.contains(erasure) || txn.get(Table::Meta, &finished(erasure))?.is_none() {
                unfinished.push(erasure.clone());
            }
        }

        if unfinished.is_empty() && !has_foreign_rows {
            return Ok(None);
        }

        let mut sweep = Self::new(Stage::MachineStopped, unfinished.into_iter().collect());
        sweep.tenants.kept = has_foreign_rows.then(|| tenants.without(erased));
        Ok(Some(sweep))
    }

    /// The second stage. It follows the first one.
    #[must_use]
    pub fn beside(self) -> Self {
        Self {
            removed: self.removed,
            tenants: self.tenants,
            ..Self::new(Stage::MachineRunning, Erased::default())
        }
    }

    /// Stages the deletion of some rows in an empty batch. Returns whether there may be more. The caller must commit
    /// the batch even if this returns `false`.
    pub fn step(&mut self, now: Wall, txn: &dyn ReadTxn, batch: &mut WriteBatch) -> Result<bool> {
        let Some((table, search)) = self.tables.front().copied() else { return Ok(false) };

        let is_more = match search {
            Search::ByTenant(parts, related) => {
                let mut on_removed = |key: &[u8], row: &[u8], batch: &mut WriteBatch| -> Result<()> {
                    if let Some((table, key)) = related(key, row) {
                        batch.delete(table, &key);
                    }
                    Ok(())
                };
                self.by_tenant(table, parts, &mut on_removed, txn, batch)?
            }
            Search::Sagas => {
                let mut running = BTreeMap::<String, u64>::new();
                let mut on_removed = |_: &[u8], row: &[u8], _: &mut WriteBatch| -> Result<()> {
                    let instance = Instance::decode(row)?;
                    if !instance.status.is_final() {
                        *running.entry(instance.definition).or_default() += 1;
                    }
                    Ok(())
                };
                let is_more = self.by_tenant(table, 1, &mut on_removed, txn, batch)?;
                unpin(running, txn, batch)?;
                is_more
            }
            Search::Scan(owner_of) => self.scan_all(table, owner_of, txn, batch)?,
            Search::DeadLetters => {
                let tenants = &mut self.tenants;
                let mut is_erased = |tenant: &TenantId| tenants.is_erased(&tenant.token());
                dead_letters::erase(now, &mut is_erased, &mut self.dead_letter_cursor, ROWS_MAX, txn, batch)?
            }
            Search::Members => {
                erase_members(&self.tenants.erased, txn, batch)?;
                Share::erase_names(&self.tenants.erased, txn, batch)?;
                false
            }
        };

        self.count_removed(table, batch);
        if !batch.is_empty() {
            batch.put(Table::Meta, SWEEPING, b"");
        }
        if !is_more {
            self.tables.pop_front();
            self.pass.cursor.clear();
        }
        Ok(!self.tables.is_empty())
    }

    /// Stages the records of the finished erasures. They must be committed with the last step, or after it.
    pub fn finish(&self, batch: &mut WriteBatch) {
        batch.delete(Table::Meta, SWEEPING);

        let row = Finished { removed: self.removed.clone() };
        let row = serde_json::to_vec(&row).expect("a row serialises");
        self.tenants.erased.iter().for_each(|erasure| batch.put(Table::Meta, &finished(erasure), &row));

        if let Some(tenants) = self.tenants.kept.clone() {
            Share { tenants, has_foreign_rows: false }.stage(batch);
        }
    }

    /// Deletes rows whose keys contain the tenant after `parts` other parts. Jumps from one tenant to the next. Returns
    /// whether there may be more.
    fn by_tenant(
        &mut self,
        table: Table,
        parts: usize,
        on_removed: OnRemoved<'_>,
        txn: &dyn ReadTxn,
        batch: &mut WriteBatch,
    ) -> Result<bool> {
        let mut checked = 0;
        let mut removed = 0;
        while checked < CHECKED_MAX && removed < ROWS_MAX {
            checked += 1;
            let Some(key) = table.first_key(txn, &self.pass.cursor)? else { return Ok(false) };
            let Some(tenant) = token(&key, parts) else {
                // The row belongs to no tenant. A zero byte after a key makes the smallest key that follows it.
                self.pass.cursor = [&key[..], &[0]].concat();
                continue;
            };

            // The length of the key up to the end of the tenant: its parts, and the colons between them.
            let tenant_end =
                key.split(|byte| *byte == b':').take(parts + 1).map(|part| part.len() + 1).sum::<usize>() - 1;
            let prefix = [&key[..tenant_end], b":"].concat();
            if self.tenants.is_erased(tenant) {
                for row in table.rows(txn, &prefix).starting_at(&key) {
                    let (key, row) = row?;
                    batch.delete(table, &key);
                    on_removed(&key, &row, batch)?;
                    removed += 1;

                    // The step is full. The next one continues right after the last deleted key.
                    if removed == ROWS_MAX {
                        self.pass.cursor = [&key[..], &[0]].concat();
                        return Ok(true);
                    }
                }
            }

            // `;` is the next character after `:`. So this key follows all rows of the tenant.
            self.pass.cursor = [&key[..tenant_end], b";"].concat();
        }
        Ok(true)
    }

    /// Deletes rows of a table whose keys are not ordered by tenant. Reads the whole table, over several steps. Returns
    /// whether there may be more.
    fn scan_all(
        &mut self,
        table: Table,
        owner_of: OwnerOf,
        txn: &dyn ReadTxn,
        batch: &mut WriteBatch,
    ) -> Result<bool> {
        for (key, row) in self.pass.next_page(txn, (table, b""), ROWS_MAX)? {
            if let Some((_, related)) =
                owner_of(&key, &row).filter(|(token, _)| self.tenants.is_erased(token))
            {
                batch.delete(table, &key);
                if let Some((table, key)) = related {
                    batch.delete(table, &key);
                }
            }
        }
        Ok(self.pass.has_more())
    }

    /// Counts the rows that a step on the table `swept` has deleted.
    fn count_removed(&mut self, swept: Table, batch: &WriteBatch) {
        // If nothing is committed, a row that goes with an index entry is found again in its own table. It counts there.
        let is_counted_here = |table: Table| match removal(table) {
            Removal::With(other) => other == swept,
            Removal::Swept(..) | Removal::NoTenantRows => table == swept,
        };
        for write in batch.iter() {
            if let Write::Delete { table, .. } = write
                && (!self.counts_only || is_counted_here(table))
                && let Some((_, row_name)) = ROW_NAMES.into_iter().find(|(named, _)| *named == table)
            {
                *self.removed.entry(row_name.to_owned()).or_default() += 1;
            }
        }
    }
}

/// Removes users from saga definitions.
fn unpin(running: BTreeMap<String, u64>, txn: &dyn ReadTxn, batch: &mut WriteBatch) -> Result<()> {
    for (hash, removed) in running {
        let users = txn.get(Table::SagaPinned, hash.as_bytes())?.and_then(keys::parse_position);
        match users.unwrap_or_default().saturating_sub(removed) {
            0 => batch.delete(Table::SagaPinned, hash.as_bytes()),
            remaining => batch.put(Table::SagaPinned, hash.as_bytes(), &keys::position(remaining)),
        }
    }
    Ok(())
}
