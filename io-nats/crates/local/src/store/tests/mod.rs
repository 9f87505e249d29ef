//! Tests of the store with real files.

mod journal;
mod packed;
mod rewrite;
mod space;

use super::*;
use cloudlysis_machine::WriteBatch;
use std::ops::ControlFlow;

const SMALL: MapSize = MapSize { initial_bytes: 1 << 20, max_bytes: 64 << 20 };

fn batch(writes: impl FnOnce(&mut WriteBatch)) -> WriteBatch {
    let mut batch = WriteBatch::default();
    writes(&mut batch);
    batch
}

fn put(store: &mut HeedStore, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    let mut txn = store.begin()?;
    txn.apply(&batch(|batch| batch.put(Table::View, key, value)))?;
    txn.commit()
}

#[test]
fn no_lmdb_flag_weakens_durability() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = HeedStore::open(dir.path(), SMALL).expect("opens");
    let flags = store.opened().env.get_flags().expect("flags");
    let no_sync = heed::EnvFlags::NO_SYNC.bits() | heed::EnvFlags::NO_META_SYNC.bits();
    let map_async = heed::EnvFlags::MAP_ASYNC.bits() | heed::EnvFlags::WRITE_MAP.bits();
    assert_eq!(flags & (no_sync | map_async), 0, "{flags:#x}");
}

#[test]
fn a_transaction_reads_its_own_writes_and_a_dropped_one_changes_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = HeedStore::open(dir.path(), SMALL).expect("opens");
    put(&mut store, b"a", b"1").expect("committed");
    {
        let mut txn = store.begin().expect("begins");
        txn.apply(&batch(|batch| {
            batch.put(Table::View, b"b", b"2");
            batch.delete(Table::View, b"a");
            batch.delete(Table::View, b"never");
        }))
        .expect("applied");
        assert_eq!(txn.get(Table::View, b"a"), Ok(None));
        assert_eq!(txn.get(Table::View, b"b"), Ok(Some(&b"2"[..])));
    }
    let snapshots = store.snapshots();
    let rows = snapshots.read(|txn| {
        let mut rows = Vec::new();
        txn.scan(Table::View, b"", &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        })
        .expect("scanned");
        rows
    });
    assert_eq!(rows, Ok(vec![(b"a".to_vec(), b"1".to_vec())]));
    let id = store.store_id().to_owned();
    drop((store, snapshots));
    let store = HeedStore::open(dir.path(), SMALL).expect("opens again");
    assert_eq!(store.store_id(), id);
}

#[test]
fn a_scan_starts_at_its_key_and_stays_in_its_table() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = HeedStore::open(dir.path(), SMALL).expect("opens");
    for key in [b"a", b"b", b"c"] {
        put(&mut store, key, b"x").expect("committed");
    }
    let txn = store.begin().expect("begins");
    let mut seen = Vec::new();
    txn.scan(Table::View, b"b", &mut |key, _| {
        seen.push(key.to_vec());
        ControlFlow::Continue(())
    })
    .expect("scanned");
    assert_eq!(seen, [b"b", b"c"]);
    txn.scan(Table::Saga, b"", &mut |_, _| panic!("another table")).expect("scanned");
}

#[test]
fn a_full_map_is_reported_and_grows() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = HeedStore::open(dir.path(), SMALL).expect("opens");
    let snapshots = store.snapshots();
    let value = vec![7; 64 << 10];
    let mut grown = 0;
    for at in 0..200_u32 {
        while let Err(error) = put(&mut store, &at.to_be_bytes(), &value) {
            assert_eq!(error, StoreError::Full);
            assert!(store.grow().expect("resized"), "within the limit");
            grown += 1;
        }
        let is_stored =
            snapshots.read(|txn| txn.get(Table::View, &at.to_be_bytes()).map(|row| row.is_some()));
        assert_eq!(is_stored, Ok(Ok(true)));
    }
    assert!(grown >= 4, "{grown}");
    let Usage { file_bytes: used, map_bytes: size, .. } = store.statistics().usage();
    assert!(used <= size && used > 12 << 20, "{used} of {size}");
    drop((store, snapshots));
    // The map is larger than the configured initial size, because the stored data need it.
    let mut store = HeedStore::open(dir.path(), SMALL).expect("opens again");
    put(&mut store, b"more", b"1").expect("there is room");
}

#[test]
fn the_limit_of_the_map_holds() {
    let dir = tempfile::tempdir().expect("a directory");
    let map = MapSize { initial_bytes: 1 << 20, max_bytes: 1 << 20 };
    let mut store = HeedStore::open(dir.path(), map).expect("opens");
    let value = vec![7; 64 << 10];
    let error = (0..100_u32).find_map(|at| put(&mut store, &at.to_be_bytes(), &value).err());
    assert_eq!(error, Some(StoreError::Full));
    assert!(!store.grow().expect("asked"));
    assert_eq!(put(&mut store, b"small", b"x"), Ok(()), "a full map still takes what fits");
}

#[test]
fn removed_rows_leave_no_copy_after_the_directory_is_reopened() {
    let dir = tempfile::tempdir().expect("a directory");
    let has_copy = || {
        let files =
            std::fs::read_dir(dir.path()).expect("a folder").map(|entry| entry.expect("an entry").path());
        let mut texts = files.filter(|path| path.is_file()).map(|path| std::fs::read(path).expect("read"));
        texts.any(|text| text.windows(6).any(|window| window == b"secret"))
    };
    let mut store = HeedStore::open(dir.path(), SMALL).expect("opens");
    let id = store.store_id().to_owned();
    let mut writer = store.writer(Commits::Journaled);
    for at in 0..2_000_u32 {
        let (name, key) = (format!("secret-{at}"), at.to_be_bytes());
        let mut txn = writer.begin().expect("begins");
        txn.apply(&batch(|batch| {
            batch.put(Table::View, name.as_bytes(), b"x");
            batch.put(Table::Saga, &key, b"kept");
        }))
        .expect("applied");
        txn.commit().expect("committed");
    }
    writer.checkpoint().expect("in LMDB");
    let mut txn = writer.begin().expect("begins");
    let names: Vec<String> = (0..2_000).map(|at| format!("secret-{at}")).collect();
    txn.apply(&batch(|batch| names.iter().for_each(|name| batch.delete(Table::View, name.as_bytes()))))
        .expect("applied");
    txn.commit().expect("committed");
    writer.remove_copies().expect("wiped");
    // This row is only in the journal when the process dies.
    let mut txn = writer.begin().expect("begins");
    txn.apply(&batch(|batch| batch.put(Table::Saga, b"later", b"kept"))).expect("applied");
    txn.commit().expect("committed");
    drop(writer);
    drop(store);
    assert!(has_copy(), "LMDB has them in free pages: otherwise this would be for nothing");
    // Files of an interrupted rewrite.
    std::fs::create_dir_all(dir.path().join("rewriting")).expect("created");
    std::fs::write(dir.path().join("rewriting/data.mdb"), b"half").expect("written");
    for _ in 0..2 {
        let store = HeedStore::open(dir.path(), SMALL).expect("opens");
        assert_eq!(store.store_id(), id);
        let count = |table| {
            let mut rows = 0;
            let counted = store.snapshots().read(|txn| {
                txn.scan(table, b"", &mut |_, _| {
                    rows += 1;
                    ControlFlow::Continue(())
                })
            });
            assert_eq!(counted, Ok(Ok(())));
            rows
        };
        assert_eq!((count(Table::View), count(Table::Saga)), (0, 2_001));
        drop(store);
        assert!(!has_copy());
        assert!(!dir.path().join("rewriting").exists() && !dir.path().join("rewrite").exists());
    }
}

#[test]
fn a_second_process_gets_an_error_that_names_the_first() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = HeedStore::open(dir.path(), SMALL).expect("opens");
    let error = HeedStore::open(dir.path(), SMALL).expect_err("refused").to_string();
    assert!(error.contains("is in use by process"), "{error}");
    assert!(error.contains(&std::process::id().to_string()), "{error}");
    drop(store);
    HeedStore::open(dir.path(), SMALL).expect("free again");
}

#[test]
fn a_reopened_store_has_all_commits_and_its_readers_still_work() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = HeedStore::open(dir.path(), SMALL).expect("opens");
    let (snapshots, statistics, id) = (store.snapshots(), store.statistics(), store.store_id().to_owned());
    put(&mut store, b"a", b"1").expect("committed");
    store.reopen().expect("opens again");
    put(&mut store, b"b", b"2").expect("committed");
    let rows =
        |key: &[u8]| snapshots.read(|txn| txn.get(Table::View, key).expect("read").map(<[u8]>::to_vec));
    assert_eq!((rows(b"a"), rows(b"b")), (Ok(Some(b"1".to_vec())), Ok(Some(b"2".to_vec()))));
    assert_eq!((statistics.commits(), store.store_id()), (2, &*id));
}

#[test]
fn the_map_grows_before_a_turn_fills_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = HeedStore::open(dir.path(), SMALL).expect("opens");
    let mut writer = store.writer(Commits::Each);
    for number in 0..400_u32 {
        let mut txn = writer.begin().expect("begins");
        let row = batch(|batch| batch.put(Table::View, &number.to_be_bytes(), &[7; 20_000]));
        txn.apply(&row).and_then(|()| txn.commit()).expect("there is always room");
    }
}
