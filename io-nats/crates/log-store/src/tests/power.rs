//! Tests of power cuts: pages that were not synced can be old, zero or missing, and so can files.

use super::model::any_change;
use super::*;
use crate::format::ENCRYPTION_HEADER_BYTES;
use cloudlysis_machine::testkit::quick_or_full;
use proptest::prelude::*;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;

const PAGE: u64 = 256;

/// A store, and its expected rows after every commit.
struct TrackedStore {
    dir: tempfile::TempDir,
    store: LogStore,
    encryption: Option<Encryption>,
    states: Vec<Rows>,
    /// The number of the last synced state.
    synced: usize,
    /// Hard links to all segment files that ever existed.
    links: tempfile::TempDir,
}

impl TrackedStore {
    fn new(encryption: Option<Encryption>) -> Self {
        let dir = tempdir();
        let store = open_with(dir.path(), SMALL, encryption.as_ref());
        let links = tempdir();
        Self { dir, store, encryption, states: vec![Rows::new()], synced: 0, links }
    }

    fn commit(&mut self, changes: &[Change]) {
        commit(&mut self.store, changes).expect("committed");
        let mut rows = self.states[self.states.len() - 1].clone();
        apply_changes(&mut rows, changes);
        self.states.push(rows);
        self.link();
    }

    fn link(&self) {
        for segment in segment_files(self.dir.path()) {
            let name = format!("{segment:010}.log");
            if !self.links.path().join(&name).exists() {
                let link = fs::hard_link(self.dir.path().join(&name), self.links.path().join(name));
                link.expect("linked");
            }
        }
    }

    fn sync(&mut self) {
        self.store.sync().expect("synced");
        self.synced = self.states.len() - 1;
    }

    /// The offset in the file of a segment up to which it is on disk. The segment is not older than `synced`.
    fn synced_bytes(&self, segment: u32, synced: Position) -> u64 {
        if segment == synced.segment {
            let file = self.store.segments.file(segment).expect("opened");
            return file.boundary(synced.offset.into()).expect("read").expect("a boundary").stored;
        }

        if self.encryption.is_some() { ENCRYPTION_HEADER_BYTES as u64 } else { 0 }
    }

    /// Opens a log, and returns the number of its state. It must be one of the earlier states, and not older than the
    /// last sync.
    fn check(&self, path: &Path) -> usize {
        let opened = LogStore::open_with_encryption(path, options(SMALL), self.encryption.clone());
        let (mut store, dropped) = opened.expect("a log with an incomplete end opens");
        let recovered = rows(&mut store);
        let state_number = self.states.iter().rposition(|state| *state == recovered);
        let state_number =
            state_number.unwrap_or_else(|| panic!("the rows match no earlier state: {dropped:?}"));
        assert!(
            state_number >= self.synced,
            "recovered state {state_number}, but state {} was synced: {dropped:?}",
            self.synced
        );
        // The store accepts new commits, and opens again without dropping anything.
        commit(&mut store, &[message("after", 1, b"the cut")]).expect("committed");
        store.close().expect("closed");
        assert_eq!(rows(&mut open_with(path, SMALL, self.encryption.as_ref())).len(), recovered.len() + 1);
        state_number
    }
}

/// The outputs of a power cut on pages and files.
#[derive(Clone, Debug)]
struct PowerCut {
    pages: Vec<u8>,
    files: Vec<u8>,
    /// Removed segments that reappear.
    reappeared: Vec<bool>,
}

fn any_cut() -> impl Strategy<Value = PowerCut> {
    let (pages, files) = (prop::collection::vec(0..8_u8, 64), prop::collection::vec(0..8_u8, 8));
    let reappeared = prop::collection::vec(prop::bool::weighted(0.2), 32);
    (pages, files, reappeared).prop_map(|(pages, files, reappeared)| PowerCut { pages, files, reappeared })
}

impl PowerCut {
    fn of(draws: &[u8], at: usize) -> u8 {
        draws[at % draws.len()]
    }

    fn apply(&self, path: &Path, tracked: &TrackedStore) {
        let synced = tracked.store.syncer.synced().expect("no error");
        for (at, segment) in
            segment_files(path).into_iter().filter(|number| *number >= synced.segment).enumerate()
        {
            let name = segment_path(path, segment);
            let start = tracked.synced_bytes(segment, synced);
            let file = File::options().write(true).open(&name).expect("opened");
            let length = file.metadata().expect("metadata").len();
            for (number, page) in (start / PAGE..length.div_ceil(PAGE)).enumerate() {
                let (from, to) = ((page * PAGE).max(start), ((page + 1) * PAGE).min(length));
                match Self::of(&self.pages, number + at) {
                    0 => file.write_all_at(&vec![0; (to - from) as usize], from).expect("zeroed"),
                    1 if number > 8 => file.set_len(from).expect("cut"),
                    _ => {}
                }
                if file.metadata().expect("metadata").len() < to {
                    break;
                }
            }
            if segment > synced.segment && Self::of(&self.files, at) == 0 {
                fs::remove_file(&name).expect("removed");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]
    #[test]
    fn synced_commits_survive_and_only_commits_survive(
        turns in prop::collection::vec((prop::collection::vec(any_change(), 1..8), 0..8_u8), 1..100),
        cut in any_cut(),
        encryption in prop::option::weighted(0.3, any_encryption()),
    ) {
        let mut tracked = TrackedStore::new(encryption);
        for (changes, next_action) in turns {
            tracked.commit(&changes);
            match next_action {
                0 => tracked.sync(),
                1 => drop(tracked.store.maintain().expect("maintained")),
                _ => {}
            }
        }
        tracked.link();
        let path = tempdir();
        copy_files(tracked.dir.path(), path.path());
        cut.apply(path.path(), &tracked);
        let oldest = segment_files(tracked.dir.path())[0];
        for segment in (1..oldest).filter(|segment| cut.reappeared[*segment as usize % cut.reappeared.len()]) {
            let name = format!("{segment:010}.log");
            fs::copy(tracked.links.path().join(&name), path.path().join(&name)).expect("back");
        }
        tracked.check(path.path());
    }
}

/// Two commits that are on disk and several that are not, in two segments.
fn store_with_unsynced_tail(encryption: Option<Encryption>) -> TrackedStore {
    let mut tracked = TrackedStore::new(encryption);
    for seq in 1..=2 {
        tracked.commit(&[message("a", seq, &[seq as u8; 100])]);
    }
    tracked.sync();
    for seq in 3..=16 {
        tracked.commit(&[message("a", seq, &[seq as u8; 130]), removal("a", seq - 2)]);
    }
    assert_eq!(segment_files(tracked.dir.path()), [1, 2]);
    tracked
}

#[test]
fn a_truncated_log_ends_after_its_last_complete_record() {
    check_every_truncation(&store_with_unsynced_tail(None));
}

#[test]
fn a_truncated_encrypted_log_ends_after_its_last_complete_record() {
    check_every_truncation(&store_with_unsynced_tail(Some(encryption("a", Cipher::default()))));
}

fn check_every_truncation(tracked: &TrackedStore) {
    let synced = tracked.store.syncer.synced().expect("no error");
    let mut found_states = std::collections::BTreeSet::new();
    for segment in [1, 2] {
        let length =
            fs::metadata(tracked.dir.path().join(format!("{segment:010}.log"))).expect("there").len();
        let start = if segment == synced.segment { tracked.synced_bytes(segment, synced) } else { 0 };
        let mut previous = 0;
        // Each record is longer than the quick step.
        for cut in (start..length).step_by(quick_or_full(7, 1)).chain([length]) {
            let path = tempdir();
            copy_files(tracked.dir.path(), path.path());
            let file = path.path().join(format!("{segment:010}.log"));
            File::options().write(true).open(file).and_then(|file| file.set_len(cut)).expect("cut");
            let state_number = tracked.check(path.path());
            assert!(state_number >= previous, "a longer log cannot contain fewer commits");
            previous = state_number;
            found_states.insert(state_number);
        }
    }
    assert_eq!(
        found_states.len(),
        tracked.states.len() - 2,
        "every state after the sync is recovered for some length"
    );
}

#[test]
fn a_lost_last_segment_leads_to_an_earlier_state() {
    let tracked = store_with_unsynced_tail(None);
    let path = tempdir();
    copy_files(tracked.dir.path(), path.path());
    fs::remove_file(path.path().join("0000000002.log")).expect("removed");
    let state_number = tracked.check(path.path());
    assert!(state_number > tracked.synced && state_number < tracked.states.len() - 1, "{state_number}");
}

#[test]
fn dropped_records_are_reported_and_never_reappear() {
    let tracked = store_with_unsynced_tail(None);
    let path = tempdir();
    copy_files(tracked.dir.path(), path.path());
    let synced = tracked.store.syncer.synced().expect("no error");
    let first = path.path().join("0000000001.log");
    let lengths = [1, 2].map(|segment: u32| {
        fs::metadata(path.path().join(format!("{segment:010}.log"))).expect("there").len()
    });
    // This byte belongs to a checksum, so it can have any value.
    super::rot::flip(&first, 8 * u64::from(synced.offset));
    let cut_bytes = fs::read(&first).expect("read")[synced.offset as usize..].to_vec();
    let (store, dropped) = LogStore::open(path.path(), options(SMALL)).expect("opens");
    let dropped = dropped.expect("reported");
    assert_eq!(dropped.from, synced);
    assert_eq!(dropped.bytes, lengths[0] - u64::from(synced.offset) + lengths[1]);
    assert_eq!(dropped.records, tracked.states.len() as u64 - 1 - 2 - 1, "all except the damaged one");
    assert_eq!(dropped.files.len(), 2);
    assert!(dropped.files.iter().any(|file| fs::read(file).expect("read") == cut_bytes));
    drop(store);
    // The dropped bytes reappear after the end of the segment. The header of the next segment contains the correct end.
    let file = File::options().write(true).open(&first).expect("opened");
    file.write_all_at(&first_segment_bytes(&tracked)[synced.offset as usize..], u64::from(synced.offset))
        .expect("back");
    assert_eq!(rows(&mut open(path.path(), SMALL)), tracked.states[2]);
}

fn first_segment_bytes(tracked: &TrackedStore) -> Vec<u8> {
    fs::read(tracked.dir.path().join("0000000001.log")).expect("read")
}

#[test]
fn the_number_of_files_with_dropped_records_is_limited() {
    let path = tempdir();
    for round in 0..30_u64 {
        let (mut store, _) = LogStore::open(path.path(), options(SMALL)).expect("opens");
        commit(&mut store, &[message("a", round, b"kept")]).expect("committed");
        drop(store);
        let last = segment_files(path.path()).pop().expect("a segment");
        let file = File::options().append(true).open(segment_path(path.path(), last));
        std::io::Write::write_all(&mut file.expect("opened"), b"garbage").expect("written");
    }
    let (mut store, dropped) = LogStore::open(path.path(), options(SMALL)).expect("opens");
    assert!(dropped.is_some());
    assert_eq!(rows(&mut store).len(), 30);
    let files = fs::read_dir(path.path()).expect("a directory").filter(|entry| {
        entry.as_ref().is_ok_and(|entry| entry.file_name().to_string_lossy().ends_with(".dropped"))
    });
    assert_eq!(files.count(), 8);
}
