//! Invariants of the outbox that are checked after a turn. The full check scans the whole table; the check of changes
//! reads no row.

use super::registry::invariants;
use super::{Outbox, State, parse_key};
use cloudlysis_machine::cx::ChangedRows;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::id::TenantId;
use std::collections::BTreeMap;

impl Outbox {
    /// Checks the invariants of the outbox.
    ///
    /// # Errors
    /// [`Halt::Broken`] with the invariant that does not hold.
    pub fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.check_table(txn)?;
        self.check_memory()
    }

    /// Checks the positions of the entries that a turn changed, and the entries in memory.
    ///
    /// # Errors
    /// [`Halt::Broken`] with the invariant that does not hold.
    pub fn check_changes(&self, changed: &ChangedRows) -> Result<(), Halt> {
        for key in changed.keys(Table::Outbox) {
            let (_, position) = parse_key(key)?;
            invariant!(
                position < self.tail,
                invariants::OUT_5,
                "entry {position} is not before the tail {}",
                self.tail
            );
        }
        self.check_memory()
    }

    fn check_table(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        // For each tenant, its first position and the number of its entries.
        let mut rows = BTreeMap::<TenantId, (u64, u64)>::new();
        let mut beyond = None;
        for key in &Table::Outbox.keys(txn, b"", usize::MAX)? {
            let (tenant, position) = parse_key(key)?;
            let (_, count) = rows.entry(tenant).or_insert((position, 0));
            *count += 1;
            if position >= self.tail {
                beyond.get_or_insert(position);
            }
        }
        invariant!(
            beyond.is_none(),
            invariants::OUT_5,
            "entry {beyond:?} is not before the tail {}",
            self.tail
        );

        let counted = |tenant: &TenantId| self.fair_queue.share(tenant).map_or(0, |share| share.depth);
        let miscounted = rows.iter().find(|(tenant, (_, count))| counted(tenant) != *count);
        invariant!(
            miscounted.is_none() && rows.len() == self.fair_queue.shares().len(),
            invariants::OUT_5,
            "in the table: {miscounted:?}, counted: {:?}",
            self.fair_queue.shares()
        );

        let total: u64 = rows.values().map(|(_, count)| count).sum();
        invariant!(
            total == self.depth(),
            invariants::OUT_5,
            "{total} entries are in the table, but the count is {}",
            self.depth()
        );

        for (tenant, (first, _)) in &rows {
            let cursor = self.fair_queue.share(tenant).map_or(0, |share| share.cursor);
            invariant!(
                *first >= cursor || self.tracked.contains_key(first),
                invariants::OUT_2,
                "entry {first} of {tenant:?} is not in memory, but the cursor is already at {cursor}"
            );
        }
        Ok(())
    }

    fn check_memory(&self) -> Result<(), Halt> {
        self.fair_queue.check()?;
        self.check_given_up()?;
        invariant!(
            self.fair_queue.tracked() == self.tracked.len(),
            invariants::OUT_7,
            "{} entries are in memory, but the count is different",
            self.tracked.len()
        );

        let busy = self.tracked.values().filter(|tracked| tracked.token().is_some()).count();
        invariant!(
            busy == self.in_flight(),
            invariants::OUT_4,
            "{busy} entries are in flight, but the count is {}",
            self.in_flight()
        );
        invariant!(
            busy <= self.config.limits.in_flight_max,
            invariants::OUT_4,
            "{busy} entries are in flight"
        );

        for (lane, positions) in &self.lanes {
            let in_order = positions.iter().zip(positions.iter().skip(1)).all(|(a, b)| a < b);
            let only_head = positions.iter().skip(1).all(|position| {
                self.tracked.get(position).is_some_and(|tracked| tracked.state == State::Waiting)
            });
            invariant!(
                in_order && only_head,
                invariants::OUT_1,
                "lane {lane} is not sent in order: {positions:?}"
            );
        }
        Ok(())
    }
}
