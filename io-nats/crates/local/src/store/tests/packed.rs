//! Packed tables behave like others, and fill their pages.

use super::batch;
use super::space::commit;
use crate::store::{Commits, HeedStore, MapSize};
use cloudlysis_machine::store::COMPRESSED;
use cloudlysis_machine::{ReadTxn, Table};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

const KEYS: u32 = 300;

/// A block has about thirty of these keys, and some are too long for it.
fn key(number: u32) -> Vec<u8> {
    [number.to_string().into_bytes(), vec![b'.'; number as usize]].concat()
}

fn assert_rows(txn: &dyn ReadTxn, table: Table, expected: &Rows, mut bounds: [Vec<u8>; 2]) {
    for key in (0..KEYS).map(key) {
        assert_eq!(txn.get(table, &key), Ok(expected.get(&key).map(Vec::as_slice)));
    }

    bounds.sort();
    let [from, to] = bounds;
    let mut rows = expected.range(from.clone()..).chain(expected.range(from.clone()..to.clone()).rev());
    let mut compare = |key: &[u8], value: &[u8]| {
        assert_eq!(rows.next(), Some((&key.to_vec(), &value.to_vec())));
        ControlFlow::Continue(())
    };
    txn.scan(table, &from, &mut compare).expect("read");
    txn.scan_backwards(table, &from[..]..&to[..], &mut compare).expect("read");
    assert_eq!(rows.next(), None);
}

/// The rows that an earlier release sees.
fn own_rows(store: &HeedStore, table: Table) -> usize {
    let txn = store.opened().env.read_txn().expect("begins");
    store.opened().tables[table as usize].len(&txn).expect("counted") as usize
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]
    #[test]
    fn a_packed_table_equals_a_map_after_kills_and_when_it_is_unpacked(
        table in select(vec![Table::Saga, Table::Effect]),
        turns in vec(vec((0..KEYS, select(vec![None, Some(b'{'), Some(COMPRESSED), Some(COMPRESSED)])), 1..150), 1..8),
        bounds in [0..KEYS, 0..KEYS],
    ) {
        let dir = tempfile::tempdir().expect("a directory");
        let open = || HeedStore::open(dir.path(), MapSize::default()).expect("opens");
        let mut expected = Rows::new();

        for (turn, writes) in (0_u8..).zip(turns) {
            let writes = batch(|batch| for (number, first_byte) in writes {
                if let Some(first) = first_byte {
                    batch.put(table, &key(number), &[first, turn]);
                    expected.insert(key(number), vec![first, turn]);
                } else {
                    batch.delete(table, &key(number));
                    expected.remove(&key(number));
                }
            });

            // The turn is only in the journal when the store is opened again.
            commit(&mut open().writer(Commits::Journaled), &writes);
            open().snapshots().read(|txn| assert_rows(txn, table, &expected, bounds.map(key))).expect("read");
        }

        open().downgrade(&[], |_, _, _| Ok(())).expect("unpacked");
        let store = open();
        store.snapshots().read(|txn| assert_rows(txn, table, &expected, bounds.map(key))).expect("read");
        assert_eq!((own_rows(&store, table), own_rows(&store, Table::SagaDefinition)), (expected.len(), 0));
    }
}

#[test]
fn rows_need_less_than_their_own_size_in_any_order() {
    const ROWS: u32 = 10_000;
    let orders: [fn(u32) -> u32; 4] =
        [|nth| nth, |nth| nth ^ 0x95, |nth| ROWS - nth, |nth| nth * 7_919 % ROWS];
    let key = |number: u32| format!("dedupe:acme:effect:w-{number:012x}{number:032x}");

    for order in orders {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = HeedStore::open(dir.path(), MapSize::default()).expect("opens");
        for numbers in Vec::from_iter((0..ROWS).map(order)).chunks(200) {
            let keys = numbers.iter().copied().map(key);
            commit(
                &mut store,
                &batch(|batch| keys.for_each(|key| batch.put(Table::Effect, key.as_bytes(), &[1; 20]))),
            );
        }

        let bytes = store.statistics().usage().used_bytes / u64::from(ROWS);
        assert!(bytes < key(0).len() as u64 + 20, "{bytes} bytes for each row");

        // Only an earlier release sees the guard.
        assert_eq!(own_rows(&store, Table::SagaDefinition), 1);
        let scanned =
            store.snapshots().read(|txn| txn.scan(Table::SagaDefinition, b"", &mut |_, _| panic!("a row")));
        assert_eq!(scanned, Ok(Ok(())));
    }
}
