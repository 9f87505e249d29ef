//! Tests of preallocated space: zeros after the end of the log are ignored, but zeros instead of a record are data
//! loss.

use super::*;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;

fn file(path: &Path, segment: u32) -> std::path::PathBuf {
    segment_path(path, segment)
}

fn length(path: &Path, segment: u32) -> u64 {
    fs::metadata(file(path, segment)).expect("there").len()
}

fn overwrite(path: &Path, segment: u32, offset: u64, bytes: &[u8]) {
    let file = File::options().write(true).open(file(path, segment)).expect("opened");
    file.write_all_at(bytes, offset).expect("written");
}

/// A store with this many commits in one segment, and preallocated space after them.
fn preallocated_store(commits: u64) -> (tempfile::TempDir, LogStore) {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    for seq in 1..=commits {
        commit(&mut store, &[message("a", seq, &[7; 100])]).expect("committed");
    }
    assert_eq!(segment_files(dir.path()), [1]);
    assert!(length(dir.path(), 1) > u64::from(store.segments.end().offset));
    (dir, store)
}

#[test]
fn a_killed_store_continues_at_the_end_of_its_log() {
    let (dir, mut store) = preallocated_store(5);
    let (end, expected) = (store.segments.end(), rows(&mut store));
    let crash_dir = tempdir();
    copy_files(dir.path(), crash_dir.path());
    let mut reopened = open(crash_dir.path(), SMALL);
    assert_eq!((rows(&mut reopened), reopened.segments.end()), (expected, end));
    assert_eq!(length(crash_dir.path(), 1), u64::from(end.offset), "preallocated space is released");
    commit(&mut reopened, &[message("a", 6, b"x")]).expect("committed");
    assert_eq!(rows(&mut reopened).len(), 6);
}

#[test]
fn unused_space_is_released_at_the_end_of_a_segment() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    for seq in 1..60 {
        commit(&mut store, &[message("a", seq, &[7; 100])]).expect("committed");
    }
    let files = segment_files(dir.path());
    for segment in &files[..files.len() - 1] {
        assert_eq!(length(dir.path(), *segment), u64::from(store.segments.end_of(*segment).expect("there")));
    }
    let last = store.segments.last();
    store.close().expect("closed");
    let store = open(dir.path(), SMALL);
    assert_eq!(length(dir.path(), last), u64::from(store.segments.end().offset));
}

#[test]
fn an_incomplete_commit_in_preallocated_space_is_ignored() {
    let (dir, mut store) = preallocated_store(3);
    let (start, before) = (store.segments.end().offset, rows(&mut store));
    commit(&mut store, &[message("a", 4, &[7; 100])]).expect("committed");
    let record_bytes = store.segments.end().offset - start;
    let after = rows(&mut store);
    assert!(
        length(dir.path(), 1) > u64::from(store.segments.end().offset),
        "the record is in preallocated space"
    );
    // Either the end of the record is zero, or its beginning.
    for cut in 0..=record_bytes {
        for (from, to) in [(cut, record_bytes), (0, cut)] {
            let torn = tempdir();
            copy_files(dir.path(), torn.path());
            overwrite(torn.path(), 1, u64::from(start + from), &vec![0; (to - from) as usize]);
            let (mut store, dropped) =
                LogStore::open(torn.path(), options(SMALL)).expect("a log with an incomplete end opens");
            let recovered = rows(&mut store);
            let is_lost = fs::read(file(dir.path(), 1)).expect("read")
                [(start + from) as usize..(start + to) as usize]
                .iter()
                .any(|byte| *byte != 0);
            assert_eq!(recovered, if is_lost { before.clone() } else { after.clone() }, "{from}..{to}");
            assert!(dropped.is_none_or(|dropped| dropped.from.offset == start));
            commit(&mut store, &[message("a", 5, b"x")]).expect("committed");
            store.close().expect("closed");
            assert_eq!(rows(&mut open(torn.path(), SMALL)).len(), recovered.len() + 1);
        }
    }
}

#[test]
fn zeros_instead_of_a_synced_record_are_refused() {
    let (dir, mut store) = preallocated_store(3);
    let start = store.segments.end().offset;
    commit(&mut store, &[message("a", 4, &[7; 100])]).expect("committed");
    let end = store.segments.end().offset;
    store.close().expect("closed");
    // The sync mark after this record shows that it was on disk.
    overwrite(dir.path(), 1, u64::from(start), &vec![0; (end - start) as usize]);
    let error = LogStore::open(dir.path(), options(SMALL)).expect_err("refused");
    assert!(matches!(&error, OpenError::Corrupt { at, .. } if at.offset == start), "{error}");
}

#[test]
fn zeros_at_the_end_of_an_earlier_segment_are_refused() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    let mut ends = Vec::new();
    for seq in 1..40 {
        commit(&mut store, &[message("a", seq, &[7; 100])]).expect("committed");
        ends.push(store.segments.end());
    }
    store.close().expect("closed");
    let last_in_first = ends.iter().rposition(|end| end.segment == 1).expect("some");
    let (start, end) = (ends[last_in_first - 1].offset, ends[last_in_first].offset);
    assert_eq!(length(dir.path(), 1), u64::from(end));
    overwrite(dir.path(), 1, u64::from(start), &vec![0; (end - start) as usize]);
    let error = LogStore::open(dir.path(), options(SMALL)).expect_err("refused");
    assert!(
        matches!(&error, OpenError::Corrupt { at, .. } if (at.segment, at.offset) == (1, start)),
        "{error}"
    );
}

#[test]
fn commits_work_without_preallocation() {
    let (_dir, mut store) = preallocated_store(2);
    store.segments.refuse_preallocation();
    for seq in 3..10 {
        commit(&mut store, &[message("a", seq, &[7; 100])]).expect("committed");
    }
    assert_eq!((rows(&mut store).len(), store.segments.preallocated_bytes()), (9, 0));
}
