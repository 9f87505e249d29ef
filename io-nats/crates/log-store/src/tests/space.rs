//! Tests of the disk usage: it depends on the live rows, and removed rows never reappear.

use super::super::reclaim::SLACK_SEGMENTS;
use super::*;

fn disk_bytes(path: &Path) -> u64 {
    let bytes = |segment: u32| std::fs::metadata(segment_path(path, segment)).expect("there").len();
    segment_files(path).into_iter().map(bytes).sum()
}

/// The limit is twice the size of the live rows plus some segments, including those that wait for a sync.
fn check_disk_usage(store: &LogStore, path: &Path) {
    let usage = store.usage();
    assert_eq!(usage.disk_bytes, disk_bytes(path));
    let segment = u64::from(SMALL.segment_bytes) + 4096;
    let bound = 2 * usage.live_bytes + (SLACK_SEGMENTS + 6) * segment;
    assert!(usage.disk_bytes <= bound, "{usage:?} > {bound}");
}

#[test]
fn a_queue_needs_only_space_for_its_rows() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    for seq in 0..5000_u64 {
        let changes = [message("a", seq, &[1; 100]), removal("a", seq.wrapping_sub(50))];
        commit(&mut store, &changes).expect("committed");
        if seq % 20 == 0 {
            store.sync().expect("synced");
        }
        check_disk_usage(&store, dir.path());
    }
    assert_eq!(rows(&mut store).len(), 50);
}

#[test]
fn remaining_rows_do_not_block_the_removal_of_segments() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    let mut model = Rows::new();
    for seq in 0..4000_u64 {
        let mut changes = vec![message("queue", seq, &[1; 90]), removal("queue", seq.wrapping_sub(20))];
        if seq % 25 == 0 {
            changes.push(message("kept", seq, &[2; 200]));
            changes.push((Table::JsConsumer, b"hot".to_vec(), Some(vec![seq as u8; 300])));
        }
        commit(&mut store, &changes).expect("committed");
        apply_changes(&mut model, &changes);
        if seq % 20 == 0 {
            store.sync().expect("synced");
        }
        check_disk_usage(&store, dir.path());
    }
    assert!(segment_files(dir.path())[0] > 100, "rows were moved many times");
    assert_eq!(rows(&mut store), model);
    drop(store);
    assert_eq!(rows(&mut open(dir.path(), SMALL)), model);
}

/// An old row stays in a segment with live rows, and its delete is in a segment without live rows. If that segment were
/// removed first, the row would reappear after a restart.
#[test]
fn removed_rows_never_reappear() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    let mut model = Rows::new();
    let mut commit_both = |store: &mut LogStore, changes: &[Change]| {
        commit(store, changes).expect("committed");
        apply_changes(&mut model, changes);
        model.clone()
    };
    // Most rows of the first segments stay.
    for seq in 0..80 {
        commit_both(&mut store, &[message("kept", seq, &[1; 150]), message("gone", seq, &[2; 20])]);
    }
    // These segments contain only deletes and rows that are replaced immediately.
    for seq in 0..80 {
        commit_both(&mut store, &[removal("gone", seq)]);
        for _ in 0..5 {
            commit_both(&mut store, &[(Table::JsConsumer, b"hot".to_vec(), Some(vec![3; 150]))]);
        }
        store.sync().expect("synced");
        store.maintain().expect("maintained");
        let crash_dir = tempdir();
        copy_files(dir.path(), crash_dir.path());
        let recovered = rows(&mut open(crash_dir.path(), SMALL));
        assert_eq!(recovered, rows(&mut store));
    }
    let model = commit_both(&mut store, &[]);
    drop(store);
    assert_eq!(rows(&mut open(dir.path(), SMALL)), model);
}

#[test]
fn a_segment_is_removed_only_after_its_replacement_is_on_disk() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    for round in 0..20 {
        commit(&mut store, &[message("a", 1, &[round; 100])]).expect("committed");
    }
    store.maintain().expect("maintained");
    assert_eq!(segment_files(dir.path())[0], 1, "nothing was synced");
    assert_eq!(segment_files(dir.path()).len(), 2, "too few segments for an early sync");
    store.sync().expect("synced");
    store.maintain().expect("maintained");
    assert_eq!(segment_files(dir.path())[0], 1, "the announcement of the removal is not synced yet");
    store.sync().expect("synced");
    store.maintain().expect("maintained");
    assert_eq!(segment_files(dir.path()), [2]);
}

#[test]
fn the_thread_syncs_early_if_many_segments_wait() {
    let dir = tempdir();
    let mut store = open(dir.path(), SMALL);
    let deadline = std::time::Instant::now() + Duration::from_secs(30);
    while segment_files(dir.path())[0] < 20 {
        commit(&mut store, &[message("a", 1, &[7; 100])]).expect("committed");
        assert!(std::time::Instant::now() < deadline, "no early sync, and the interval is one hour");
    }
}

#[test]
fn an_idle_store_writes_one_sync_mark() {
    let dir = tempdir();
    let options = Options { sync: SyncPolicy::Interval(Duration::from_millis(1)), ..options(SMALL) };
    let (mut store, _) = LogStore::open(dir.path(), options).expect("opens");
    commit(&mut store, &[message("a", 1, b"x")]).expect("committed");
    let deadline = std::time::Instant::now() + Duration::from_secs(30);
    while store.last_mark < store.content_end {
        store.maintain().expect("maintained");
        assert!(std::time::Instant::now() < deadline);
    }
    let end = store.segments.end();
    for _ in 0..100 {
        store.maintain().expect("maintained");
    }
    store.close().expect("closed");
    for _ in 0..3 {
        open(dir.path(), SMALL).close().expect("closed");
    }
    assert_eq!(open(dir.path(), SMALL).segments.end(), end, "opening and closing writes nothing");
}
