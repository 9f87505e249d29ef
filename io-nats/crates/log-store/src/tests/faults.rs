//! Tests of a failing disk, and of directories that cannot be opened.

use super::*;
use std::fs::{self, File};

#[test]
fn a_directory_in_use_is_refused() {
    let dir = tempdir();
    let store = open(dir.path(), SMALL);
    let error = LogStore::open(dir.path(), options(SMALL)).expect_err("refused").to_string();
    assert!(error.contains("is in use by process"), "{error}");
    drop(store);
    open(dir.path(), SMALL);
}

#[test]
fn a_failed_write_makes_the_store_unusable() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    commit(&mut store, &[message("a", 1, b"x")]).expect("committed");
    let read_only = File::open(segment_path(dir.path(), 1)).expect("opened");
    store.segments.replace_tail(read_only);
    assert_eq!(commit(&mut store, &[message("a", 2, b"y")]), Err(StoreError::Io));
    assert_eq!(store.begin().map(drop).expect_err("poisoned"), StoreError::Io);
    assert_eq!(store.sync(), Err(StoreError::Io));
    drop(store);
    let recovered = rows(&mut open(dir.path(), SMALL));
    assert_eq!(recovered.into_keys().map(|(_, key)| key).collect::<Vec<_>>(), [message_key("a", 1)]);
}

#[test]
fn a_full_disk_that_cannot_be_truncated_makes_the_store_unusable() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    let full = File::options().read(true).write(true).open("/dev/full").expect("a device");
    store.segments.replace_tail(full);
    assert_eq!(commit(&mut store, &[message("a", 2, b"y")]), Err(StoreError::Io));
    assert_eq!(store.begin().map(drop).expect_err("poisoned"), StoreError::Io);
}

#[test]
fn a_failed_sync_is_never_retried() {
    let dir = tempdir();
    let always = Options { sync: SyncPolicy::Always, ..options(SMALL) };
    let (mut store, _) = LogStore::open(dir.path(), always).expect("opens");
    commit(&mut store, &[message("a", 0, b"synced")]).expect("committed");
    // This device accepts all writes, but cannot be synced.
    let null = File::options().read(true).write(true).open("/dev/null").expect("a device");
    store.segments.replace_tail(null);
    assert_eq!(commit(&mut store, &[message("a", 1, b"x")]), Err(StoreError::CommitUnknown));
    assert_eq!(store.begin().map(drop).expect_err("poisoned"), StoreError::Io);
    assert_eq!(store.close(), Err(StoreError::Io));
}

#[test]
fn a_log_of_a_newer_version_is_refused() {
    let dir = tempdir();
    open(dir.path(), SMALL).close().expect("closed");
    let file = segment_path(dir.path(), 1);
    let mut bytes = fs::read(&file).expect("read");
    bytes[8] = 4;
    let header_bytes = u32::from_le_bytes([bytes[12], bytes[13], bytes[14], bytes[15]]) as usize;
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes[..16]);
    hasher.update(&bytes[20..header_bytes]);
    bytes[16..20].copy_from_slice(&hasher.finalize().to_le_bytes());
    fs::write(&file, &bytes).expect("written");
    let error = LogStore::open(dir.path(), options(SMALL)).expect_err("refused").to_string();
    assert!(error.contains("newer version") && error.contains("format 4"), "{error}");
    assert_eq!(fs::read(&file).expect("read"), bytes);
}

#[test]
fn an_interrupted_creation_is_repeated() {
    for length in [0, 10, 100] {
        let dir = tempdir();
        fs::write(segment_path(dir.path(), 1), vec![0; length]).expect("written");
        assert!(rows(&mut open(dir.path(), SMALL)).is_empty());
    }
    let dir = tempdir();
    fs::write(segment_path(dir.path(), 1), vec![0; 5000]).expect("written");
    let error = LogStore::open(dir.path(), options(SMALL)).expect_err("the file is larger than a header");
    let OpenError::Corrupt { at, .. } = error else { panic!("{error}") };
    let repair = Options { repair: Repair::DropFrom(at), ..options(SMALL) };
    let (_, dropped): (LogStore, Option<Dropped>) = LogStore::open(dir.path(), repair).expect("opens");
    assert_eq!(dropped.map(|dropped| dropped.bytes), Some(5000));
}

#[test]
fn a_message_may_contain_a_copy_of_a_log() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    commit(&mut store, &[message("a", 1, b"x")]).expect("committed");
    store.sync().expect("synced");
    commit(&mut store, &[message("a", 2, b"y")]).expect("committed");
    // The message contains a copy of this log, including its sync marks, and it is stored after the last sync.
    let image = fs::read(segment_path(dir.path(), 1)).expect("read");
    commit(&mut store, &[message("a", 3, &image)]).expect("committed");
    let end = store.segments.end().offset as usize;
    let crash_dir = tempdir();
    copy_files(dir.path(), crash_dir.path());
    let file = segment_path(crash_dir.path(), 1);
    let mut bytes = fs::read(&file).expect("read");
    bytes[end - image.len() - 40] ^= 1;
    fs::write(&file, bytes).expect("written");
    let (mut store, dropped) = LogStore::open(crash_dir.path(), options(SMALL)).expect("opens");
    assert_eq!((rows(&mut store).len(), dropped.expect("reported").records), (2, 0));
}
