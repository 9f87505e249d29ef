//! A store is rewritten beside its writer and its readers.

use super::{SMALL, batch, put};
use crate::store::{Commits, HeedStore};
use cloudlysis_machine::store::ERASED_AT;
use cloudlysis_machine::{Store, Table, Txn, Wall};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;

fn has_secret(directory: &Path) -> bool {
    let files = std::fs::read_dir(directory).expect("a folder").map(|entry| entry.expect("an entry").path());
    let mut contents = files.filter(|path| path.is_file()).map(|path| std::fs::read(path).expect("read"));
    contents.any(|bytes| bytes.windows(6).any(|window| window == b"secret"))
}

/// Writes a row, and erases it in a turn that is only in the journal.
fn write_and_erase(store: &mut HeedStore, at_ms: u64) {
    put(store, b"anna", b"secret").expect("committed");

    let mut writer = store.writer(Commits::Journaled);
    let mut txn = writer.begin().expect("begins");
    let erasure = batch(|batch| {
        batch.put(Table::View, b"anna", b"secret again");
        batch.delete(Table::View, b"anna");
        batch.put(Table::Meta, ERASED_AT, &at_ms.to_be_bytes());
    });
    txn.apply(&erasure).and_then(|()| txn.commit()).expect("committed");
}

fn continue_when_due(store: &mut HeedStore) {
    while !store.is_rewrite_due() {
        thread::yield_now();
    }
    store.continue_rewrite().expect("the store works");
}

#[test]
fn an_erased_row_leaves_no_copy_while_the_store_is_written_and_read() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = HeedStore::open(dir.path(), SMALL).expect("opens");
    put(&mut store, b"count", &0_u32.to_be_bytes()).expect("committed");
    assert!(!store.is_rewrite_due());

    write_and_erase(&mut store, 7);
    let rewrites = store.rewrites();
    let requests = rewrites.requested();
    assert!(has_secret(dir.path()) && !rewrites.has_done(requests));

    let snapshots = store.snapshots();
    let count = || {
        let row = snapshots
            .read_last_checkpoint(|txn| txn.get(Table::View, b"count").map(|row| row?.try_into().ok()));
        u32::from_be_bytes(row.flatten().expect("no reader fails").expect("the row"))
    };
    let is_finished = AtomicBool::new(false);
    let mut written = 0_u32;
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut last = 0;
            while !is_finished.load(Ordering::Relaxed) {
                let next = count();
                assert!(next >= last);
                last = next;
            }
        });

        while !rewrites.has_done(requests) {
            if store.is_rewrite_due() {
                store.continue_rewrite().expect("the store works");
            }
            written += 1;
            put(&mut store, b"count", &written.to_be_bytes()).expect("committed");
        }
        is_finished.store(true, Ordering::Relaxed);
    });

    assert!(!has_secret(dir.path()));
    assert_eq!((count(), rewrites.erased_until()), (written, Some(Wall::from_ms(7))));

    // The next process finds nothing to do.
    drop((store, snapshots));
    let store = HeedStore::open(dir.path(), SMALL).expect("opens");
    assert_eq!((store.rewrites().requested(), store.rewrites().erased_until()), (0, Some(Wall::from_ms(7))));
}

#[test]
fn an_erasure_during_a_rewrite_needs_the_next_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = HeedStore::open(dir.path(), SMALL).expect("opens");
    write_and_erase(&mut store, 7);
    continue_when_due(&mut store);
    write_and_erase(&mut store, 8);
    continue_when_due(&mut store);

    let rewrites = store.rewrites();
    assert!(!rewrites.has_done(rewrites.requested()));
    assert_eq!(rewrites.erased_until(), Some(Wall::from_ms(7)));

    drop(store);
    let store = HeedStore::open(dir.path(), SMALL).expect("opens");
    assert_eq!(store.rewrites().erased_until(), Some(Wall::from_ms(8)));
    assert!(!has_secret(dir.path()));
}

#[test]
fn a_long_reader_delays_the_rewrite_but_not_the_writer() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = HeedStore::open(dir.path(), SMALL).expect("opens");
    write_and_erase(&mut store, 7);
    continue_when_due(&mut store);

    let snapshots = store.snapshots();
    let (has_begun, begun) = mpsc::channel();
    let (end, ends) = mpsc::channel::<()>();
    let reader = thread::spawn(move || {
        snapshots.read_last_checkpoint(|_| {
            has_begun.send(()).expect("the test waits");
            ends.recv().expect_err("the sender is dropped");
        })
    });
    begun.recv().expect("the reader begins");

    continue_when_due(&mut store);
    put(&mut store, b"later", b"kept").expect("committed");
    assert_eq!(store.rewrites().erased_until(), None);

    drop(end);
    assert_eq!(reader.join().expect("no panic"), Ok(()));
    continue_when_due(&mut store);
    assert!(!has_secret(dir.path()));
    assert_eq!(
        store.snapshots().read(|txn| txn.get(Table::View, b"later").map(|row| row.is_some())),
        Ok(Ok(true))
    );
}

#[test]
fn a_reopened_store_begins_its_rewrite_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = HeedStore::open(dir.path(), SMALL).expect("opens");
    write_and_erase(&mut store, 7);
    continue_when_due(&mut store);

    store.reopen().expect("opens again");
    assert!(!dir.path().join("rewriting").exists());
    for _ in ["begin", "end"] {
        continue_when_due(&mut store);
    }
    assert!(!has_secret(dir.path()));
}
