//! Tests of damage in synced data: it is refused with its file and position, and dropped only if the operator allows
//! it.

use super::*;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;

/// A store with three segments that was closed. Everything is on disk, and a sync mark says so.
fn closed_store() -> (tempfile::TempDir, Rows) {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    let mut model = Rows::new();
    for seq in 0..25_u64 {
        // Each segment keeps live rows, because damage in a dead segment is allowed.
        let removed_seq = if seq % 2 == 0 { u64::MAX } else { seq.wrapping_sub(10) };
        let changes = [message("a", seq, &[seq as u8; 120]), removal("a", removed_seq)];
        commit(&mut store, &changes).expect("committed");
        apply_changes(&mut model, &changes);
    }
    store.close().expect("closed");
    assert_eq!(segment_files(dir.path()), [1, 2, 3]);
    (dir, model)
}

pub(super) fn flip(file: &Path, bit: u64) {
    let file = File::options().read(true).write(true).open(file).expect("opened");
    let mut byte = [0];
    file.read_exact_at(&mut byte, bit / 8).expect("read");
    file.write_all_at(&[byte[0] ^ 1 << (bit % 8)], bit / 8).expect("written");
}

#[test]
fn any_flipped_bit_is_refused() {
    let (dir, model) = closed_store();
    let mark_bytes = super::super::format::RECORD_HEADER_BYTES as u64;
    for segment in [1_u32, 2, 3] {
        let file = segment_path(dir.path(), segment);
        let length = fs::metadata(&file).expect("there").len();
        for at in 0..length {
            let bit = at * 8 + at % 8;
            flip(&file, bit);
            let result = LogStore::open(dir.path(), options(SMALL));
            if segment == 3 && at >= length - mark_bytes {
                // This is the sync mark itself. No data is lost with it.
                let (mut store, dropped) = result.expect("opens");
                assert_eq!((rows(&mut store), dropped.expect("reported").bytes), (model.clone(), mark_bytes));
                return;
            }
            let error = result.expect_err("refused");
            let OpenError::Corrupt { file: reported, at: position, .. } = &error else { panic!("{error}") };
            assert_eq!((reported, position.segment), (&file, segment));
            assert!(
                u64::from(position.offset) <= at && at - u64::from(position.offset) < 512,
                "{position}: {at}"
            );
            flip(&file, bit);
        }
    }
}

#[test]
fn an_operator_can_drop_the_damaged_end() {
    let (dir, model) = closed_store();
    let file = segment_path(dir.path(), 2);
    flip(&file, 8 * 1000);
    let before = fs::read(&file).expect("read");
    let error = LogStore::open(dir.path(), options(SMALL)).expect_err("refused");
    let OpenError::Corrupt { at, .. } = error else { panic!("{error}") };
    let text = OpenError::Corrupt { file: file.clone(), at, proof: "why".into() }.to_string();
    assert!(
        text.contains("0000000002.log") && text.contains("restore") && text.contains("all later ones"),
        "{text}"
    );
    let other_position = Position { offset: at.offset + 8, ..at };
    let repair = |at| Options { repair: Repair::DropFrom(at), ..options(SMALL) };
    LogStore::open(dir.path(), repair(other_position)).expect_err("the repair allows another position");
    assert_eq!(fs::read(&file).expect("read"), before, "a refused repair changes nothing");
    let (mut store, dropped) = LogStore::open(dir.path(), repair(at)).expect("opens");
    assert_eq!(dropped.map(|dropped| dropped.from), Some(at));
    let remaining = rows(&mut store);
    assert!(!remaining.is_empty() && remaining != model);
    drop(store);
    assert_eq!(rows(&mut open(dir.path(), SMALL)), remaining, "the repair is needed only once");
}

#[test]
fn damage_in_an_unneeded_segment_is_ignored() {
    let create_log = || {
        let dir = tempdir();
        let mut store = open(dir.path(), SMALL);
        for seq in 0..40_u64 {
            let changes = [message("a", seq, &[1; 120]), removal("a", seq.wrapping_sub(3))];
            commit(&mut store, &changes).expect("committed");
        }
        let model = rows(&mut store);
        store.sync().expect("synced");
        store.close().expect("closed");
        (dir, model)
    };
    // The store may already have removed the segment when it was closed.
    let (dir, model) = (0..100)
        .map(|_| create_log())
        .find(|(dir, _)| segment_files(dir.path())[0] == 1)
        .expect("a log whose first segment is retired, but not removed yet");
    for at in [0, 50, 1000] {
        flip(&segment_path(dir.path(), 1), 8 * at);
    }
    assert_eq!(rows(&mut open(dir.path(), SMALL)), model);
}

#[test]
fn a_missing_segment_is_refused() {
    for missing in [1, 2] {
        let (dir, _) = closed_store();
        fs::remove_file(segment_path(dir.path(), missing)).expect("removed");
        let error = LogStore::open(dir.path(), options(SMALL)).expect_err("refused").to_string();
        assert!(error.contains(&format!("{missing:010}.log")), "{error}");
    }
}

#[test]
fn damage_after_the_last_sync_is_dropped() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    for seq in 0..28_u64 {
        commit(&mut store, &[message("a", seq, &[seq as u8; 120])]).expect("committed");
    }
    let crash_dir = tempdir();
    copy_files(dir.path(), crash_dir.path());
    flip(&segment_path(crash_dir.path(), 2), 8 * 1000);
    let (mut store, dropped) = LogStore::open(crash_dir.path(), options(SMALL)).expect("opens");
    assert_eq!(dropped.map(|dropped| dropped.from.segment), Some(2));
    assert!(rows(&mut store).len() > 10);
}

#[test]
fn damage_in_a_synced_commit_is_refused() {
    let dir = tempdir();
    let always = Options { sync: SyncPolicy::Always, ..options(SMALL) };
    let (mut store, _) = LogStore::open(dir.path(), always).expect("opens");
    for seq in 0..10_u64 {
        commit(&mut store, &[message("a", seq, &[seq as u8; 120])]).expect("committed");
    }
    let crash_dir = tempdir();
    copy_files(dir.path(), crash_dir.path());
    let file = segment_path(crash_dir.path(), 1);
    let end = u64::from(store.segments.end().offset);
    flip(&file, 8 * (end - 300));
    LogStore::open(crash_dir.path(), always).expect_err("refused");
}
