//! The bytes of erased rows leave the disk.

use super::{SMALL, commit, message, open, removal, rows, tempdir};
use cloudlysis_machine::Table;
use cloudlysis_machine::store::ERASED_AT;
use std::path::Path;
use std::time::{Duration, Instant};

fn has_secret(directory: &Path) -> bool {
    let files = std::fs::read_dir(directory).expect("a folder").map(|entry| entry.expect("an entry").path());
    files
        .filter_map(|file| std::fs::read(file).ok())
        .any(|bytes| bytes.windows(6).any(|window| window == b"secret"))
}

#[test]
fn an_erased_row_leaves_no_copy_wherever_the_store_is_reopened() {
    for steps_before_reopening in 0..8 {
        let directory = tempdir();
        let mut store = open(directory.path(), SMALL);
        for seq in 1..=60 {
            let value = if seq % 30 == 0 { &b"secret"[..] } else { &[b'x'; 200] };
            commit(&mut store, &[message("S", seq, value)]).expect("committed");
        }
        let stamp = (Table::Meta, ERASED_AT.to_vec(), Some(vec![1]));
        commit(&mut store, &[removal("S", 30), removal("S", 60), stamp]).expect("committed");
        let expected = rows(&mut store);
        assert!(has_secret(directory.path()));

        // A step asks twice, so that the delay before a pass has ended.
        let mut now = Instant::now();
        let mut step = |store: &mut super::LogStore| {
            store.maintain().and_then(|_| store.sync()).expect("the disk works");
            let is_running = store.remove_erased(now).expect("the disk works");
            now += Duration::from_hours(1);
            is_running || store.remove_erased(now).expect("the disk works")
        };
        for _ in 0..steps_before_reopening {
            step(&mut store);
        }
        drop(store);

        let mut store = open(directory.path(), SMALL);
        assert!((0..100).any(|_| !step(&mut store)), "the pass ends");
        assert!(!has_secret(directory.path()));
        drop(store);

        let mut store = open(directory.path(), SMALL);
        assert!(!step(&mut store), "it is not repeated");
        assert_eq!(rows(&mut store), expected);
    }
}
