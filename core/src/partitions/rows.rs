//! What a split writes. Both sides keep all rows at first, and continue from the same checkpoints with fewer tenants. Then
//! each removes the rows of the other, as those of [erased tenants](crate::erasure::sweep).

use crate::consumer::{Members, PreviousOwner, keys};
use crate::journal::split::Split;
use crate::placement::{Share, Tenants};
use crate::store::STORE_ID;
use crate::wire::stream::{ConsumerName, ConsumerRole};
use crate::{Halt, ReadTxn, Table, WriteBatch};

const ROLES: [ConsumerRole; 3] =
    [ConsumerRole::SagaEvents, ConsumerRole::SagaResults, ConsumerRole::EffectCommands];

/// The partition that a split creates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Child {
    pub partition: u32,
    /// The id of its journal, which also becomes the id of its store.
    pub journal: String,
    pub tenants: Tenants,
}

/// The writes of the parent, and the split with those of the child. No machine may be running.
///
/// `None` if the parent does not have the child's tenants, still reads what a lost runner has read, or has an unfinished split.
///
/// # Errors
/// If a row cannot be read.
pub fn divide(parent: u32, child: &Child, txn: &dyn ReadTxn) -> Result<Option<(WriteBatch, Split)>, Halt> {
    let tenants = Share::read(txn)?.tenants;
    let kept = tenants.after_giving(&child.tenants).filter(|_| child.tenants.lacking_in(&tenants).is_none());
    let Some(kept) = kept else { return Ok(None) };
    if Split::unfinished(txn)?.is_some() || reads_the_past(parent, txn)? {
        return Ok(None);
    }

    let mut of_parent = WriteBatch::default();
    stage_tenants(parent, kept, &mut of_parent);

    let mut of_child = WriteBatch::default();
    for role in ROLES {
        let [from, to] = [parent, child.partition].map(|number| ConsumerName::new(role, None, number));
        rename(&from, &to, txn, &mut of_child)?;
    }
    stage_tenants(child.partition, child.tenants.clone(), &mut of_child);
    of_child.put(Table::Meta, STORE_ID, child.journal.as_bytes());

    Ok(Some((of_parent, Split::new(child.partition, child.journal.clone(), &of_child))))
}

/// Afterwards a recovery can last for weeks, because it waits for operators. Each side then continues it for its own tenants.
fn reads_the_past(partition: u32, txn: &dyn ReadTxn) -> Result<bool, Halt> {
    for role in ROLES {
        let before = PreviousOwner::read(&ConsumerName::new(role, None, partition), txn)?;
        if before.is_some_and(|before| !before.read) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn stage_tenants(partition: u32, tenants: Tenants, batch: &mut WriteBatch) {
    let members = Members { tenants: tenants.clone(), catch_up: None }.encode();
    for role in ROLES {
        batch.put(Table::Meta, &keys::tenants(&ConsumerName::new(role, None, partition)), &members);
    }
    Share { tenants, has_foreign_rows: true }.stage(batch);
}

fn rename(
    from: &ConsumerName,
    to: &ConsumerName,
    txn: &dyn ReadTxn,
    batch: &mut WriteBatch,
) -> Result<(), Halt> {
    for ((table, old), (_, new)) in keys::all(from).into_iter().zip(keys::all(to)) {
        batch.delete(table, &old);
        if let Some(row) = txn.get(table, &old)? {
            batch.put(table, &new, row);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::{Layout, Origin, Partition};
    use super::*;
    use crate::erasure::sweep::Sweep;
    use crate::erasure::{Erased, ErasureId};
    use crate::{Store, Txn, Wall};
    use cloudlysis_machine::testkit::MemoryStore;

    fn commit(store: &mut MemoryStore, batch: &WriteBatch) {
        let mut txn = store.begin().expect("a transaction");
        txn.apply(batch).expect("applied");
        txn.commit().expect("committed");
    }

    fn read(store: &mut MemoryStore) -> impl ReadTxn {
        store.begin().expect("a transaction")
    }

    fn events_of(partition: u32) -> ConsumerName {
        ConsumerName::new(ConsumerRole::SagaEvents, None, partition)
    }

    /// A restored store, in which one instance of each tenant has not caught up with the lost runner.
    fn restored(has_read_all: bool) -> MemoryStore {
        let before = PreviousOwner {
            seen: 9,
            stored: 9,
            at: Wall::from_ms(1),
            read: has_read_all,
            is_exact: true,
            has_lost_messages: true,
        };

        let mut batch = WriteBatch::default();
        batch.put(
            Table::Meta,
            &keys::previous_owner(&events_of(0)),
            &serde_json::to_vec(&before).expect("JSON"),
        );
        batch.put(Table::Recovery, b"behind:1", b"saga:acme:checkout:o-1");
        batch.put(Table::Recovery, b"behind:2", b"saga:globex:checkout:o-1");

        let mut store = MemoryStore::default();
        commit(&mut store, &batch);
        store
    }

    fn move_of_acme(store: &mut MemoryStore) -> Option<(WriteBatch, Split)> {
        let whole = Partition { journal: "parent".to_owned(), origin: Origin::default(), is_purged: true };
        let request =
            Layout([(0, whole)].into()).separate(&"acme".parse().expect("a tenant")).expect("a request");
        let child = Child { partition: 1, journal: "child".to_owned(), tenants: request.origin().tenants };
        divide(0, &child, &read(store)).expect("readable")
    }

    /// The store of a partition after the move of `acme`.
    fn side_of_move(partition: u32) -> MemoryStore {
        let mut store = restored(true);
        let (mut batch, split) = move_of_acme(&mut store).expect("a split");
        if partition == 1 {
            split.stage_child(&mut batch);
        }
        commit(&mut store, &batch);
        store
    }

    fn sweep(store: &mut MemoryStore, erased: &Erased) {
        let mut sweep = Sweep::of(erased, &read(store)).expect("readable").expect("rows to remove");
        loop {
            let mut batch = WriteBatch::default();
            let has_more = sweep.step(Wall::from_ms(2), &read(store), &mut batch).expect("a step");
            if !has_more {
                sweep.finish(&mut batch);
            }
            commit(store, &batch);
            if !has_more {
                return;
            }
        }
    }

    #[test]
    fn a_split_waits_until_the_past_is_read() {
        assert!(move_of_acme(&mut restored(false)).is_none());
    }

    #[test]
    fn no_side_of_a_move_keeps_the_id_of_an_erased_tenant() {
        let erased = Erased::from_iter([ErasureId::of(&"acme".parse().expect("a tenant"))]);
        let erased_first = || {
            let mut store = restored(true);
            sweep(&mut store, &erased);
            let (batch, _) = move_of_acme(&mut store).expect("a split");
            commit(&mut store, &batch);
            store
        };
        let after_split = |partition| {
            let mut store = side_of_move(partition);
            sweep(&mut store, &Erased::default());
            store
        };

        for mut store in [side_of_move(0), side_of_move(1), after_split(0), after_split(1), erased_first()] {
            sweep(&mut store, &erased);

            assert!(store.rows.values().all(|row| !String::from_utf8_lossy(row).contains("acme")));
            assert!(Sweep::of(&erased, &read(&mut store)).expect("readable").is_none());
            assert_ne!(Share::read(&read(&mut store)).expect("readable").tenants, Tenants::All);
        }
    }

    #[test]
    fn each_side_of_a_split_continues_the_recovery_of_its_tenants() {
        for (partition, remaining) in [(0, b"behind:2"), (1, b"behind:1")] {
            let mut store = side_of_move(partition);
            sweep(&mut store, &Erased::default());

            let txn = read(&mut store);
            assert_eq!(Table::Recovery.keys(&txn, b"", 10).expect("readable"), [remaining]);
            assert!(PreviousOwner::read(&events_of(partition), &txn).expect("readable").is_some());
        }
    }
}
