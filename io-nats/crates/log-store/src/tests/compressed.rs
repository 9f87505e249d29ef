//! A log with compressed segments behaves like a plain one, also after a kill and after damage.

use super::{
    Limits, LogStore, OpenError, Options, Repair, Rows, SMALL, apply_changes, commit, copy_files, message,
    open, options, removal, rows, segment_files, tempdir,
};
use crate::directory::segment_path;
use proptest::prelude::*;
use std::fs;
use std::path::Path;

/// Each segment has several frames.
const LIMITS: Limits = Limits { segment_bytes: 200_000, checkpoint_bytes: 300_000, ..SMALL };

fn fill(store: &mut LogStore, expected: &mut Rows, seqs: std::ops::Range<u64>, kept: u64) {
    for seq in seqs {
        let value = format!("order {seq} was placed; ").repeat(100 + seq as usize % 50);
        let changes = [message("A", seq, value.as_bytes()), removal("A", seq.wrapping_sub(kept))];
        commit(store, &changes).expect("committed");
        apply_changes(expected, &changes);
    }
}

pub(super) fn compress_all(store: &mut LogStore) {
    store.sync().expect("synced");
    store.maintain().expect("maintained");
    while store.compress() {
        std::thread::yield_now();
    }
}

fn file_bytes(path: &Path, segment: u32) -> u64 {
    fs::metadata(segment_path(path, segment)).expect("it exists").len()
}

#[test]
#[ignore = "slow: it reads each row of compressed segments many times"]
fn compressed_segments_are_small_and_have_the_same_rows() {
    for kept in [10_000, 60] {
        let dir = tempdir();
        let mut store = open(dir.path(), LIMITS);
        let mut expected = Rows::new();
        // This row must be moved out of a compressed segment.
        let first = [message("B", 1, b"stays")];
        commit(&mut store, &first).expect("committed");
        apply_changes(&mut expected, &first);

        for round in 0..4 {
            fill(&mut store, &mut expected, round * 200..round * 200 + 200, kept);
            compress_all(&mut store);
            assert_eq!(rows(&mut store), expected);

            store.checkpointer.join();
            let killed = tempdir();
            copy_files(dir.path(), killed.path());
            assert_eq!(rows(&mut open(killed.path(), LIMITS)), expected);
        }

        let segments = segment_files(dir.path());
        assert_eq!(segments[0] > 1, kept == 60);
        assert!(file_bytes(dir.path(), segments[0]) < u64::from(LIMITS.segment_bytes) / 10);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]
    #[test]
    fn damage_in_a_compressed_segment_is_refused_and_can_be_dropped(at: prop::sample::Index, is_cut: bool) {
        let dir = tempdir();
        let limits = Limits { checkpoint_bytes: u64::MAX, ..LIMITS };
        let mut store = open(dir.path(), limits);
        let mut expected = Rows::new();
        fill(&mut store, &mut expected, 0..300, 10_000);
        compress_all(&mut store);
        store.close().expect("closed");

        let path = segment_path(dir.path(), 2);
        let mut bytes = fs::read(&path).expect("read");
        let at = at.index(bytes.len());
        if is_cut { bytes.truncate(at) } else { bytes[at] ^= 0xff }
        fs::write(&path, bytes).expect("written");

        let at = match LogStore::open(dir.path(), options(limits)) {
            Err(OpenError::Corrupt { at, .. }) => at,
            Err(error) => panic!("{error}"),
            // Some bytes of a frame have no effect on its content.
            Ok((mut store, dropped)) => {
                prop_assert!(dropped.is_none() && rows(&mut store) == expected);
                return Ok(());
            }
        };
        prop_assert_eq!(at.segment, 2);

        let repair = Options { repair: Repair::DropFrom(at), ..options(limits) };
        let (mut store, _) = LogStore::open(dir.path(), repair).expect("opens");
        let mut left = rows(&mut store);
        prop_assert!(left.len() > 50 && left.iter().zip(&expected).all(|(left, expected)| left == expected));

        fill(&mut store, &mut left, 300..310, 10_000);
        store.close().expect("closed");
        prop_assert_eq!(rows(&mut open(dir.path(), limits)), left);
    }
}
