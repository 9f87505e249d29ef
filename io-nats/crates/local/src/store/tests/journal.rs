//! Tests of the journal with crashes: committed turns survive, other turns do not, whatever bytes are at the end of the
//! journal.

use super::super::journal::{BYTES_MAX, HEADER_BYTES, Position};
use super::super::pages::PAGE_BYTES;
use super::super::writer::EVICTED_MAX;
use super::super::{Commits, HeedStore, MapSize, Writer};
use super::{SMALL, batch};
use cloudlysis_machine::{ReadTxn, Store, StoreError, Table, Txn};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::Path;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;
/// A key and the size of its value; `None` deletes the key.
type Writes = Vec<(u8, Option<usize>)>;

fn open(path: &Path) -> HeedStore {
    HeedStore::open(path, SMALL).expect("opens")
}

fn stage(writer: &mut Writer<'_>, writes: &Writes, commits: bool) -> Result<(), StoreError> {
    let mut txn = writer.begin()?;
    for (key, size) in writes {
        txn.apply(&batch(|batch| match size {
            Some(size) => batch.put(Table::View, &[*key], &vec![*key; *size]),
            None => batch.delete(Table::View, &[*key]),
        }))?;
    }
    if commits { txn.commit() } else { Ok(()) }
}

fn put(writer: &mut Writer<'_>, key: u8, size: usize) -> Result<(), StoreError> {
    stage(writer, &vec![(key, Some(size))], true)
}

fn rows(txn: &dyn ReadTxn) -> Rows {
    let mut rows = Rows::new();
    txn.scan(Table::View, b"", &mut |key, value| {
        rows.insert(key.to_vec(), value.to_vec());
        ControlFlow::Continue(())
    })
    .expect("scanned");
    rows
}

fn keys(store: &HeedStore) -> Vec<u8> {
    store.snapshots().read(|txn| rows(txn).into_keys().flatten().collect()).expect("read")
}

fn position(writer: &Writer<'_>) -> Position {
    writer.open.as_ref().expect("open").position
}

fn damage(path: &Path, offset: usize, bytes: &[u8]) {
    let file = File::options().write(true).open(path.join("journal")).expect("a journal");
    file.write_all_at(bytes, offset as u64).expect("written");
}

#[test]
fn many_evicted_rows_cause_a_checkpoint() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path());
    let mut writer = store.writer(Commits::Journaled);

    let mut is_journaled_after = |deletions: usize| {
        let mut txn = writer.begin().expect("begun");
        for number in 0..deletions {
            txn.apply(&batch(|batch| batch.delete(Table::Command, &number.to_be_bytes()))).expect("applied");
        }
        txn.commit().expect("committed");
        writer.has_journaled_turns()
    };
    assert!(is_journaled_after(EVICTED_MAX));
    assert!(!is_journaled_after(1));
    assert!(is_journaled_after(1), "the count begins again");
}

#[test]
fn a_turn_in_the_journal_survives_without_a_checkpoint() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path());
    let mut writer = store.writer(Commits::Journaled);
    put(&mut writer, 1, 10).expect("committed");
    put(&mut writer, 2, 10).expect("committed");
    assert!(writer.has_journaled_turns());
    drop(writer);
    assert_eq!(store.statistics().syncs(), 2, "one for each");
    drop(store);
    assert_eq!(keys(&open(dir.path())), [1, 2]);
}

#[test]
fn a_record_does_not_cross_into_a_page_that_can_hold_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path());
    let mut writer = store.writer(Commits::Journaled);
    put(&mut writer, 1, 3_000).expect("committed");
    let record_bytes = position(&writer).offset;

    put(&mut writer, 2, 3_000).expect("committed");
    assert_eq!(position(&writer).offset, PAGE_BYTES + record_bytes);

    drop(writer);
    drop(store);
    assert_eq!(keys(&open(dir.path())), [1, 2]);
}

#[test]
fn records_that_are_in_lmdb_are_not_applied_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path());
    let mut writer = store.writer(Commits::Journaled);
    put(&mut writer, 1, 10).expect("committed");
    put(&mut writer, 2, 10).expect("committed");
    writer.checkpoint().expect("committed");
    assert!(!writer.has_journaled_turns());
    // This record is as long as the first record of the previous epoch. The second record of that epoch is still intact
    // behind it.
    let mut txn = writer.begin().expect("begins");
    txn.apply(&batch(|batch| batch.put(Table::View, &[2], &[9; 10]))).expect("applied");
    txn.commit().expect("committed");
    drop(writer);
    drop(store);
    let rows = open(dir.path()).snapshots().read(rows).expect("read");
    assert_eq!(rows.get(&vec![2]), Some(&vec![9; 10]));
}

#[test]
fn a_dropped_turn_does_not_lose_other_turns() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path());
    let mut writer = store.writer(Commits::Journaled);
    put(&mut writer, 1, 10).expect("committed");
    stage(&mut writer, &vec![(1, None), (2, Some(10))], false).expect("staged");
    let txn = writer.begin().expect("begins");
    assert_eq!(rows(&txn).into_keys().collect::<Vec<_>>(), [[1]]);
    drop(txn);
    put(&mut writer, 3, 10).expect("committed");
    drop(writer);
    drop(store);
    assert_eq!(keys(&open(dir.path())), [1, 3]);
}

#[test]
fn a_turn_that_does_not_fit_into_the_journal_is_a_checkpoint() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = HeedStore::open(dir.path(), MapSize::default()).expect("opens");
    let mut writer = store.writer(Commits::Journaled);
    let third = BYTES_MAX / 3;
    put(&mut writer, 1, third).expect("committed");
    put(&mut writer, 2, third).expect("committed");
    assert_eq!(position(&writer).number, 3);
    put(&mut writer, 3, third).expect("committed");
    assert!(!writer.has_journaled_turns(), "all three are in LMDB");
    // One turn of several steps that is larger than the journal.
    stage(&mut writer, &(10..15).map(|key| (key, Some(third))).collect(), true).expect("committed");
    assert!(!writer.has_journaled_turns());
    drop(writer);
    drop(store);
    assert_eq!(keys(&open(dir.path())), [1, 2, 3, 10, 11, 12, 13, 14]);
}

#[test]
fn after_a_write_error_lmdb_is_committed_first() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path());
    let mut writer = store.writer(Commits::Journaled);
    put(&mut writer, 1, 10).expect("committed");
    let epoch = position(&writer).epoch;
    writer.journal.file = Some(File::open(dir.path().join("journal")).expect("read only"));
    assert_eq!(put(&mut writer, 2, 10), Err(StoreError::CommitUnknown));
    writer.journal.file = None;
    put(&mut writer, 3, 10).expect("committed");
    assert_eq!(position(&writer).epoch, epoch + 1, "what is known is in LMDB first");
    drop(writer);
    drop(store);
    assert_eq!(keys(&open(dir.path())), [1, 3]);
}

#[test]
fn readers_see_everything_that_was_committed_before_they_began() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path());
    let snapshots = store.snapshots();
    let mut writer = store.writer(Commits::Journaled);
    put(&mut writer, 1, 10).expect("committed");
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| snapshots.read(|txn| rows(txn).len()));
        while !writer.has_waiting_reader() {
            std::thread::yield_now();
        }
        writer.checkpoint().expect("committed");
        assert_eq!(reader.join().expect("a reader"), Ok(1));
    });
    assert!(!writer.has_waiting_reader());
    assert_eq!(snapshots.read(|txn| rows(txn).len()), Ok(1), "nobody waits for what is there");
}

#[tokio::test]
async fn a_busy_writer_makes_a_read_fail_and_a_query_lag() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path());
    let snapshots = store.snapshots();
    let mut writer = store.writer(Commits::Journaled);
    put(&mut writer, 1, 10).expect("committed");

    let snapshots = snapshots.after_wait(std::time::Duration::ZERO).await;
    assert_eq!(snapshots.read(|txn| rows(txn).len()), Err(StoreError::Busy));
    assert_eq!(snapshots.read_for_query(|txn| rows(txn).len()), Ok(0));
}

#[test]
fn a_reader_of_the_last_checkpoint_causes_no_other_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path());
    let snapshots = store.snapshots();
    let mut writer = store.writer(Commits::Journaled);

    for key in [1, 2] {
        put(&mut writer, key, 10).expect("committed");
        assert_eq!(snapshots.read_last_checkpoint(|txn| rows(txn).len()), Ok(0));
    }
    assert!(snapshots.needs_checkpoint() && !writer.has_waiting_reader());

    writer.checkpoint().expect("committed");
    assert!(!snapshots.needs_checkpoint());
}

#[test]
fn a_reopened_store_keeps_the_records_in_the_page_where_it_continues() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path());
    for key in [1, 2, 3] {
        put(&mut store.writer(Commits::Journaled), key, 10).expect("committed");
        store.reopen().expect("reopened");
    }

    drop(store);
    assert_eq!(keys(&open(dir.path())), [1, 2, 3]);
}

#[test]
fn a_full_map_grows_and_no_journaled_turn_is_lost() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path());
    let mut grown = 0;
    for key in 0..40 {
        loop {
            let committed = put(&mut store.writer(Commits::Journaled), key, 100 << 10);
            let Err(error) = committed else { break };
            assert_eq!(error, StoreError::Full);
            assert!(store.grow().expect("resized"), "within the limit");
            grown += 1;
        }
    }
    assert!(grown >= 1, "{grown}");
    drop(store);
    assert_eq!(keys(&open(dir.path())).len(), 40);
}

#[test]
fn a_journal_of_a_later_release_is_an_error() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path());
    let mut writer = store.writer(Commits::Journaled);
    let mut txn = writer.begin().expect("begins");
    txn.writer.record.extend_from_slice(&[1, 3, b'n', b'e', b'w', 0, 1, b'k', 0, 0, 0, 0]);
    txn.is_dirty = true;
    txn.commit().expect("committed");
    drop(writer);
    drop(store);
    let error = HeedStore::open(dir.path(), SMALL).expect_err("refused").to_string();
    assert!(error.contains("the records of its journal cannot be applied"), "{error}");
}

#[derive(Clone, Debug)]
enum Action {
    Turn(Writes),
    Dropped(Writes),
    Checkpoint,
    /// A crash, and the bytes of an unacknowledged record at the end of the journal.
    Crash(Option<Vec<u8>>),
}

fn actions() -> impl Strategy<Value = Vec<Action>> {
    let writes = || prop::collection::vec((0..12_u8, prop::option::of(0..3_000_usize)), 0..6);
    let tail = prop::option::of(prop::collection::vec(any::<u8>(), 1..200));
    let action = prop_oneof![
        6 => writes().prop_map(Action::Turn),
        1 => writes().prop_map(Action::Dropped),
        1 => Just(Action::Checkpoint),
        2 => tail.prop_map(Action::Crash),
    ];
    prop::collection::vec(action, 1..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn exactly_the_committed_turns_survive_crashes(actions in actions()) {
        let dir = tempfile::tempdir().expect("a directory");
        let map = MapSize::default();
        let mut store = HeedStore::open(dir.path(), map).expect("opens");
        let mut writer = store.writer(Commits::Journaled);
        let mut model = Rows::new();
        for action in actions {
            match action {
                Action::Turn(writes) => {
                    stage(&mut writer, &writes, true).expect("committed");
                    for (key, size) in writes {
                        match size {
                            Some(size) => drop(model.insert(vec![key], vec![key; size])),
                            None => drop(model.remove(&vec![key])),
                        }
                    }
                }
                Action::Dropped(writes) => stage(&mut writer, &writes, false).expect("staged"),
                Action::Checkpoint => writer.checkpoint().expect("committed"),
                Action::Crash(tail) => {
                    let end = writer.open.as_ref().map(|open| open.position.offset);
                    drop(writer);
                    drop(store);
                    if let Some((end, tail)) = end.zip(tail).filter(|_| dir.path().join("journal").exists()) {
                        damage(dir.path(), end, &tail);
                    }
                    store = HeedStore::open(dir.path(), map).expect("opens");
                    prop_assert_eq!(&store.snapshots().read(rows).expect("read"), &model);
                    writer = store.writer(Commits::Journaled);
                }
            }
            let txn = writer.begin().expect("begins");
            prop_assert_eq!(&rows(&txn), &model);
        }
    }
}

#[test]
fn reading_stops_at_a_damaged_record() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path());
    let mut writer = store.writer(Commits::Journaled);
    put(&mut writer, 1, 10).expect("committed");
    let second = position(&writer).offset;
    put(&mut writer, 2, 10).expect("committed");
    drop(writer);
    drop(store);
    // Changes one byte in the value of the second record.
    damage(dir.path(), second + HEADER_BYTES + 20, &[0xff]);
    assert_eq!(keys(&open(dir.path())), [1]);
}
