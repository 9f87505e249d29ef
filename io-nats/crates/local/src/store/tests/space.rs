//! Compressed rows in the archive, and free space.

use super::{SMALL, batch};
use crate::store::rows::ARCHIVE;
use crate::store::{Commits, CompactError, HeedStore, OpenError, compact};
use cloudlysis_machine::store::COMPRESSED;
use cloudlysis_machine::{Store, Table, Txn, WriteBatch};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

pub(super) fn commit(store: &mut impl Store, batch: &WriteBatch) {
    let mut txn = store.begin().expect("begins");
    txn.apply(batch).and_then(|()| txn.commit()).expect("committed");
}

/// The instances by a scan. A scan backwards and `get` must agree with it.
fn instances(store: &HeedStore) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let rows = store.snapshots().read(|txn| {
        let mut rows = BTreeMap::new();
        let scanned = txn.scan(Table::Saga, b"", &mut |key, row| {
            rows.insert(key.to_vec(), row.to_vec());
            ControlFlow::Continue(())
        });
        let compared = txn.scan_backwards(Table::Saga, &[0][..]..&[u8::MAX][..], &mut |key, row| {
            assert_eq!((&rows[key][..], txn.get(Table::Saga, key)), (row, Ok(Some(row))));
            ControlFlow::Continue(())
        });
        scanned.and(compared).map(|()| rows)
    });
    rows.flatten().expect("read")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]
    #[test]
    fn compressed_rows_behave_like_others_and_leave_nothing_in_the_archive(
        writes in prop::collection::vec((1..6_u8, prop::sample::select(vec![None, Some(COMPRESSED), Some(b'{')])), 1..40),
    ) {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = HeedStore::open(dir.path(), SMALL).expect("opens");
        let mut expected = BTreeMap::new();
        let mut writer = store.writer(Commits::Journaled);
        for (nth, (key, first_byte)) in (0_u8..).zip(writes) {
            let row = first_byte.map(|first| vec![first, nth]);
            commit(&mut writer, &batch(|batch| match &row {
                Some(row) => batch.put(Table::Saga, &[key], row),
                None => batch.delete(Table::Saga, &[key]),
            }));
            match row {
                Some(row) => expected.insert(vec![key], row),
                None => expected.remove(&[key][..]),
            };
        }

        // The rows are only in the journal, as after a kill.
        drop(writer);
        drop(store);
        compact(dir.path()).expect("compacted");
        let store = HeedStore::open(dir.path(), SMALL).expect("opens");
        prop_assert_eq!(&instances(&store), &expected);

        let txn = store.opened().env.read_txn().expect("begins");
        let compressed = expected.values().filter(|row| row[0] == COMPRESSED).count();
        prop_assert_eq!(store.opened().tables[ARCHIVE].len(&txn).expect("counted"), compressed as u64);
    }
}

#[test]
fn the_used_size_falls_at_once_and_the_file_shrinks_when_it_is_compacted() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = HeedStore::open(dir.path(), crate::store::MapSize::default()).expect("opens");
    let keys = || (1..5_000_u32).map(u32::to_be_bytes);
    commit(
        &mut store,
        &batch(|batch| keys().for_each(|key| batch.put(Table::Saga, &key, &[COMPRESSED; 700]))),
    );
    let full = store.statistics().usage();

    commit(&mut store, &batch(|batch| keys().skip(10).for_each(|key| batch.delete(Table::Saga, &key))));
    let emptied = store.statistics().usage();
    assert!(
        emptied.used_bytes < full.used_bytes / 10 && emptied.file_bytes >= full.file_bytes,
        "{emptied:?}"
    );
    assert!(matches!(compact(dir.path()), Err(CompactError::Open(OpenError::InUse { .. }))));

    let (id, rows) = (store.store_id().to_owned(), instances(&store));
    drop(store);
    let [before, after] = compact(dir.path()).expect("compacted");
    assert!(after < before / 10, "{after} of {before} bytes");

    let store = HeedStore::open(dir.path(), SMALL).expect("opens");
    assert_eq!((store.store_id(), instances(&store)), (id.as_str(), rows));
}
