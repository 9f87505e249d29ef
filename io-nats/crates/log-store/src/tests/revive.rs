//! Tests of `revive`: after a failure, a store contains all commits and no refused writes.

use super::*;
use std::fs::File;

fn all_keys(store: &mut LogStore) -> Vec<Vec<u8>> {
    rows(store).into_keys().map(|(_, key)| key).collect()
}

fn open_device(path: &str) -> File {
    File::options().read(true).write(true).open(path).expect("a device")
}

#[test]
fn all_commits_survive_a_failed_write() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    let syncs = store.sync_count();
    for seq in 1..50 {
        commit(&mut store, &[message("a", seq, &[7; 100])]).expect("committed");
    }
    let expected = rows(&mut store);
    store.segments.replace_tail(open_device("/dev/full"));
    assert_eq!(commit(&mut store, &[message("a", 50, b"refused")]), Err(StoreError::Io));
    assert_eq!(store.begin().map(drop).expect_err("unusable"), StoreError::Io);
    store.revive().expect("the disk works again");
    assert_eq!(rows(&mut store), expected);
    commit(&mut store, &[message("a", 51, b"x")]).expect("committed");
    let (after, synced) = (rows(&mut store), syncs.get());
    store.sync().expect("synced");
    assert!(syncs.get() > synced, "the old counter still counts");
    store.close().expect("closed");
    assert_eq!(rows(&mut open(dir.path(), SMALL)), after);
}

#[test]
fn an_incomplete_write_is_not_recovered() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    commit(&mut store, &[message("a", 1, b"x")]).expect("committed");
    let end = store.segments.end();
    store.segments.replace_tail(open_device("/dev/full"));
    assert_eq!(commit(&mut store, &[message("a", 2, b"y")]), Err(StoreError::Io));
    let file = segment_path(dir.path(), end.segment);
    let file = File::options().write(true).open(file).expect("opened");
    std::os::unix::fs::FileExt::write_all_at(&file, &[9; 30], u64::from(end.offset)).expect("written");
    store.revive().expect("the disk works again");
    assert_eq!(all_keys(&mut store), [message_key("a", 1)]);
    commit(&mut store, &[message("a", 3, b"z")]).expect("committed");
    drop(store);
    assert_eq!(all_keys(&mut open(dir.path(), SMALL)), [message_key("a", 1), message_key("a", 3)]);
}

#[test]
fn after_a_failed_sync_the_state_on_disk_is_valid() {
    let dir = tempdir();
    let always = Options { sync: SyncPolicy::Always, ..options(SMALL) };
    let (mut store, _) = LogStore::open(dir.path(), always).expect("opens");
    commit(&mut store, &[message("a", 1, b"synced")]).expect("committed");
    store.segments.replace_tail(open_device("/dev/null"));
    assert_eq!(commit(&mut store, &[message("a", 2, b"x")]), Err(StoreError::CommitUnknown));
    store.revive().expect("the disk works again");
    assert_eq!(all_keys(&mut store), [message_key("a", 1)]);
    commit(&mut store, &[message("a", 3, b"y")]).expect("committed");
}

#[test]
fn a_full_disk_cannot_be_revived() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    commit(&mut store, &[message("a", 1, b"x")]).expect("committed");
    store.segments.replace_tail(open_device("/dev/full"));
    assert_eq!(store.revive(), Err(StoreError::Io));
    store.revive().expect("the disk works again");
    assert_eq!(all_keys(&mut store), [message_key("a", 1)]);
}

#[test]
fn a_working_store_is_not_changed() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    commit(&mut store, &[message("a", 1, b"x")]).expect("committed");
    let (end, before) = (store.segments.end(), rows(&mut store));
    store.revive().expect("the disk works");
    assert_eq!((store.segments.end(), rows(&mut store)), (end, before));
    assert_eq!(store.segments.preallocated_bytes(), 0, "the space of the test write is released");
    commit(&mut store, &[message("a", 2, b"y")]).expect("committed");
}

#[test]
fn a_missing_log_is_not_replaced() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    commit(&mut store, &[message("a", 1, b"x")]).expect("committed");
    store.segments.replace_tail(open_device("/dev/full"));
    assert_eq!(commit(&mut store, &[message("a", 2, b"y")]), Err(StoreError::Io));
    let file = segment_path(dir.path(), 1);
    let away = dir.path().join("away");
    std::fs::rename(&file, &away).expect("moved");
    assert_eq!(store.revive(), Err(StoreError::Io));
    std::fs::rename(&away, &file).expect("moved back");
    store.revive().expect("the log exists again");
    assert_eq!(all_keys(&mut store), [message_key("a", 1)]);
}
