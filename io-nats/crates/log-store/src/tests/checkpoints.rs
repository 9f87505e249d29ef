//! Checkpoints: a store that is opened from one is the same as a store that reads its whole log.

use super::*;
use crate::checkpoint;
use crate::directory::Directory;
use cloudlysis_machine::testkit::quick_or_full;
use std::os::unix::fs::FileExt;

const OFTEN: Limits = Limits { checkpoint_bytes: 1, ..SMALL };

/// Commits, and waits for a checkpoint that is due.
fn commit_and_settle(store: &mut LogStore, changes: &[Change]) {
    commit(store, changes).expect("commits");
    for _ in 0..2 {
        store.maintain().expect("maintained");
        store.sync().expect("synced");
        store.checkpointer.join();
    }
}

fn fill(path: &Path, value: u8) -> Rows {
    let (mut store, mut model) = (open(path, OFTEN), Rows::new());
    for seq in 1..=300 {
        let changes = [message("a", seq, &[value; 200])];
        commit_and_settle(&mut store, &changes);
        apply_changes(&mut model, &changes);
    }
    model
}

fn skips_records(path: &Path) -> bool {
    let (recovered, _) =
        crate::recover::recover(&Directory::new(path, None), Repair::Nothing).expect("recovers");
    !recovered.expect("a log").skipped.records.is_empty()
}

#[test]
fn a_killed_store_is_the_same_with_and_without_its_checkpoint() {
    let dir = tempdir();
    let (mut store, mut model, mut used) = (open(dir.path(), OFTEN), Rows::new(), 0);
    for step in 1..=400_u64 {
        // Old rows are removed or moved, so segments that a checkpoint knows disappear.
        let mut changes =
            vec![message("a", step * 7, &[step as u8; 150]), message("a:", step % 3, b"irregular")];
        changes.extend(step.checked_sub(9).filter(|old| old % 20 != 0).map(|old| removal("a", old * 7)));
        changes.push((Table::JsConsumer, vec![step as u8 % 5], (step % 7 != 0).then(|| vec![step as u8])));
        commit_and_settle(&mut store, &changes);
        apply_changes(&mut model, &changes);
        if !step.is_multiple_of(quick_or_full(7, 1)) {
            continue;
        }

        let (with, without) = (tempdir(), tempdir());
        [&with, &without].iter().for_each(|copy| copy_files(dir.path(), copy.path()));
        checkpoint::remove(without.path()).expect("removed");
        used += usize::from(skips_records(with.path()));
        let [mut with, mut without] = [&with, &without].map(|copy| open(copy.path(), SMALL));
        let state =
            |store: &LogStore| (store.usage(), store.last_mark, store.content_end, store.segments.first());
        assert_eq!(state(&with), state(&without), "step {step}");
        with.checkpointer.join();
        assert_eq!((rows(&mut with), rows(&mut without)), (model.clone(), model.clone()), "step {step}");
    }
    assert!(
        used > quick_or_full(200 / 7, 200) && store.segments.first() > 10,
        "{used} used, first segment {}",
        store.segments.first()
    );
}

#[test]
fn a_damaged_checkpoint_or_one_of_another_log_is_ignored() {
    let (dir, other) = (tempdir(), tempdir());
    let (model, _) = (fill(dir.path(), 1), fill(other.path(), 2));
    let file = dir.path().join(checkpoint::FILE);
    let valid = std::fs::read(&file).expect("a checkpoint");
    let mut changed = valid.clone();
    *changed.last_mut().expect("bytes") ^= 1;
    let foreign = std::fs::read(other.path().join(checkpoint::FILE)).expect("a checkpoint");
    for content in [&changed, &valid[..valid.len() / 2], &[][..], &foreign] {
        std::fs::write(&file, content).expect("written");
        assert!(!skips_records(dir.path()) && !file.exists());
        assert_eq!(rows(&mut open(dir.path(), SMALL)), model);
    }
}

#[test]
fn a_checkpoint_does_not_hide_missing_segments() {
    let dir = tempdir();
    fill(dir.path(), 1);
    let files = segment_files(dir.path());
    let without = |segments: &[u32]| {
        let copy = tempdir();
        copy_files(dir.path(), copy.path());
        segments
            .iter()
            .for_each(|lost| std::fs::remove_file(segment_path(copy.path(), *lost)).expect("removed"));
        LogStore::open(copy.path(), options(SMALL)).map(|(mut store, _)| rows(&mut store).len())
    };
    assert!(matches!(without(&files[..1]), Err(OpenError::Missing { .. })));
    assert!(matches!(without(&files[3..4]), Err(OpenError::Corrupt { .. })));
    assert!(without(&files[2..]).is_ok_and(|rows| rows < 20), "an operator accepts the loss");
}

#[test]
fn damage_before_the_checkpoint_stops_the_store_and_is_refused_from_then_on() {
    let dir = tempdir();
    fill(dir.path(), 1);
    let file = std::fs::File::options().write(true).open(segment_path(dir.path(), 2)).expect("opens");
    file.write_all_at(b"rot", 1_500).expect("written");
    let unused = tempdir();
    copy_files(dir.path(), unused.path());
    drop(open(unused.path(), SMALL));
    assert!(!unused.path().join(checkpoint::FILE).exists(), "the next start reads the whole log");
    let mut store = open(dir.path(), SMALL);
    store.checkpointer.join();
    assert_eq!(store.begin().err(), Some(StoreError::Io));
    assert_eq!(store.revive(), Err(StoreError::Io));
    drop(store);
    let refused = LogStore::open(dir.path(), options(SMALL));
    assert!(
        matches!(refused, Err(OpenError::Corrupt { at: Position { segment: 2, .. }, .. })),
        "{refused:?}"
    );
}

#[test]
fn a_torn_write_after_the_checkpoint_is_cut_off() {
    let dir = tempdir();
    let model = fill(dir.path(), 1);
    let tail = segment_path(dir.path(), *segment_files(dir.path()).last().expect("a segment"));
    let file = std::fs::File::options().write(true).open(tail).expect("opens");
    file.write_all_at(b"torn", file.metadata().expect("a size").len()).expect("written");
    let (mut store, dropped) = LogStore::open(dir.path(), options(SMALL)).expect("opens");
    assert_eq!((rows(&mut store), dropped.map(|dropped| dropped.bytes)), (model, Some(4)));
    drop(store);
    assert!(skips_records(dir.path()));
}
