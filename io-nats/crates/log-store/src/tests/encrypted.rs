//! Encryption at rest: nothing is readable, keys are checked and can be changed, and damage is found. The tests of the
//! model and of power cuts also run with encryption.

use super::*;
use crate::checkpoint;
use crate::directory::{self, Directory};
use crate::format::{ENCRYPTION_HEADER_BYTES, RECORD_HEADER_BYTES};
use crate::pieces::{self, PAGE_BYTES};
use crate::segment_file::SegmentFile;
use cloudlysis_machine::testkit::quick_or_full;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::fs::{self, File};

const LIMITS: Limits = Limits { segment_bytes: 80_000, checkpoint_bytes: 50_000, ..SMALL };
/// It is in the key and in the value of every row.
const SECRET: &str = "confidential";
const CIPHERS: [Cipher; 2] = [Cipher::ChaCha20Poly1305, Cipher::AesGcm];

fn try_open(path: &Path, encryption: Option<&Encryption>) -> Result<(LogStore, Option<Dropped>), OpenError> {
    LogStore::open_with_encryption(path, options(LIMITS), encryption.cloned())
}

fn secret_row(seq: u64) -> [Change; 2] {
    let value = format!("{SECRET} order {seq}; ").repeat(20 + seq as usize % 50).into_bytes();
    let small_key = format!("{SECRET}-{}", seq % 5).into_bytes();
    [message(SECRET, seq, &value), (Table::JsConsumer, small_key, Some(SECRET.into()))]
}

fn fill(store: &mut LogStore, expected: &mut Rows, seqs: std::ops::Range<u64>) {
    for seq in seqs {
        commit(store, &secret_row(seq)).expect("committed");
        apply_changes(expected, &secret_row(seq));
    }
}

fn shorten(file: &Path, bytes: u64) {
    let file = File::options().write(true).open(file).expect("opened");
    file.set_len(file.metadata().expect("metadata").len() - bytes).expect("cut");
}

/// A killed store with every kind of file: set aside, compressed, plain, a checkpoint, and temporary ones.
fn store_with_all_files(encryption: Option<&Encryption>) -> (tempfile::TempDir, Rows) {
    let first = tempdir();
    let mut store = open_with(first.path(), Limits { preallocate_bytes: 0, ..LIMITS }, encryption);
    let mut expected = Rows::new();
    fill(&mut store, &mut expected, 0..10);
    commit(&mut store, &secret_row(1000)).expect("committed");

    let second = tempdir();
    copy_files(first.path(), second.path());
    shorten(&segment_path(second.path(), 1), 8);
    let (mut store, dropped) = try_open(second.path(), encryption).expect("opens");
    assert_eq!(dropped.expect("the last commit is incomplete").files.len(), 1);

    fill(&mut store, &mut expected, 10..200);
    compressed::compress_all(&mut store);
    fill(&mut store, &mut expected, 200..300);
    for _ in 0..2 {
        store.sync().expect("synced");
        store.maintain().expect("maintained");
        store.checkpointer.join();
    }

    let killed = tempdir();
    copy_files(second.path(), killed.path());
    for temporary in ["checkpoint.partial", directory::TEMPORARY] {
        fs::copy(killed.path().join(checkpoint::FILE), killed.path().join(temporary)).expect("a checkpoint");
    }
    (killed, expected)
}

/// The bytes of all files except the lock.
fn files(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(path).expect("a directory").map(|entry| entry.expect("an entry"));
    let read = |entry: fs::DirEntry| {
        (entry.file_name().into_string().expect("text"), fs::read(entry.path()).expect("read"))
    };
    entries.map(read).filter(|(name, _)| name != "LOCK").collect()
}

fn has_secret(bytes: &[u8]) -> bool {
    bytes.windows(SECRET.len()).any(|window| window == SECRET.as_bytes())
}

fn assert_all_encrypted(path: &Path, encryption: &Encryption) {
    let directory = Directory::new(path, Some(encryption.clone()));
    for (name, bytes) in files(path) {
        assert!(!has_secret(&bytes), "{name} is readable");
        assert!(directory.is_current(&path.join(&name)).expect("read"), "{name} has another key or cipher");
    }
}

#[test]
fn no_file_of_an_encrypted_store_is_readable() {
    let (clear, _) = store_with_all_files(None);
    let clear = files(clear.path());
    let readable = |suffix| clear.iter().any(|(name, bytes)| name.ends_with(suffix) && has_secret(bytes));
    assert!([".log", ".dropped", checkpoint::FILE].into_iter().all(readable), "there are rows to hide");

    for cipher in CIPHERS {
        let encryption = encryption("a", cipher);
        let (dir, expected) = store_with_all_files(Some(&encryption));
        assert_all_encrypted(dir.path(), &encryption);

        let compressed_bytes = files(dir.path())["0000000002.log"].len();
        assert!(compressed_bytes < LIMITS.segment_bytes as usize / 4, "compression comes first");

        let mut store = open_with(dir.path(), LIMITS, Some(&encryption));
        assert!(store.checkpointer.appended < store.usage().disk_bytes / 2, "the checkpoint is used");
        assert_eq!(rows(&mut store), expected);
    }
}

#[test]
fn a_wrong_or_missing_key_is_refused_and_changes_nothing() {
    let right = encryption("right", Cipher::default());
    let (dir, expected) = store_with_all_files(Some(&right));
    let before = files(dir.path());

    let wrong = encryption("wrong", Cipher::default());
    let both_wrong = Encryption { previous_key: Key::new("also wrong"), ..wrong.clone() };
    for (encryption, text) in
        [(None, "no key is given"), (Some(wrong), "another key"), (Some(both_wrong), "another key")]
    {
        // Not even the permission to drop the whole log destroys it.
        for repair in [Repair::Nothing, Repair::DropFrom(Position { segment: 1, offset: 0 })] {
            let options = Options { repair, ..options(LIMITS) };
            let result = LogStore::open_with_encryption(dir.path(), options, encryption.clone());
            let error = result.expect_err("refused").to_string();
            assert!(error.contains(text) && error.contains("`key`"), "{error}");
            assert!(files(dir.path()) == before);
        }
    }

    assert_eq!(rows(&mut open_with(dir.path(), LIMITS, Some(&right))), expected);
    assert!(!format!("{right:?}").contains("right"), "a key is never logged");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]
    #[test]
    fn a_change_of_the_key_or_cipher_survives_a_crash_after_any_file(
        old in prop::option::of(any_encryption()),
        new in any_encryption(),
        is_replaced in prop::collection::vec(any::<bool>(), 16),
    ) {
        let (dir, mut expected) = store_with_all_files(old.as_ref());
        let both = Encryption { previous_key: old.as_ref().map(|old| old.key.clone()), ..new.clone() };

        // A complete change in a copy gives the files that an interrupted one has replaced.
        let complete = tempdir();
        copy_files(dir.path(), complete.path());
        drop(open_with(complete.path(), LIMITS, Some(&both)));
        for ((name, bytes), is_replaced) in files(complete.path()).into_iter().zip(is_replaced) {
            if is_replaced {
                fs::write(dir.path().join(name), bytes).expect("written");
            }
        }

        let mut store = open_with(dir.path(), LIMITS, Some(&both));
        assert_all_encrypted(dir.path(), &new);
        fill(&mut store, &mut expected, 300..310);
        store.close().expect("closed");
        prop_assert!(rows(&mut open_with(dir.path(), LIMITS, Some(&new))) == expected);

        let after = files(dir.path());
        prop_assert!(after["0000000002.log"].len() < LIMITS.segment_bytes as usize / 4);

        let set_aside = after.keys().find(|name| name.ends_with(".dropped")).expect("it is kept");
        let set_aside = Directory::new(dir.path(), Some(new)).open(&dir.path().join(set_aside)).expect("opened");
        let mut content = vec![0; set_aside.bytes().expect("a length") as usize];
        set_aside.read_exact_at(&mut content, 0).expect("read");
        prop_assert!(old.is_some() || has_secret(&content));
    }
}

#[test]
fn a_position_that_is_written_again_gets_a_new_nonce() {
    let encryption = encryption("a", Cipher::AesGcm);
    let dir = tempdir();
    let path = segment_path(dir.path(), 1);
    open_with(dir.path(), LIMITS, Some(&encryption)).close().expect("closed");
    let empty = fs::read(&path).expect("read");

    let header = directory::encryption_header(&path).expect("read").expect("it is encrypted");
    let key = encryption.file_key(&header).expect("the right key");
    let mut nonces = BTreeSet::new();
    for _ in 0..3 {
        let mut store = open_with(dir.path(), LIMITS, Some(&encryption));
        fill(&mut store, &mut Rows::new(), 0..20);
        drop(store);

        let bytes = fs::read(&path).expect("read");
        let pages = bytes.chunks(PAGE_BYTES).zip((0..).step_by(PAGE_BYTES));
        let pieces = pages.flat_map(|(page, offset)| pieces::decrypt_page(&key, page, offset));
        for piece in pieces.filter(|piece| piece.end.stored > empty.len() as u64) {
            assert!(nonces.insert(piece.nonce), "the nonce at {} was used before", piece.offset);
        }

        // A power cut loses the end of the file without a trace.
        fs::write(&path, &empty).expect("written");
    }
    assert!(nonces.len() > 3 * 20);
}

#[test]
fn any_flipped_bit_in_synced_content_is_refused_and_can_be_dropped() {
    let encryption = encryption("a", Cipher::default());
    let limits = Limits { segment_bytes: 700, ..SMALL };
    let open = |path: &Path, repair| {
        LogStore::open_with_encryption(path, Options { repair, ..options(limits) }, Some(encryption.clone()))
    };

    // The pieces of a store that was clear contain several records.
    for first_encryption in [Some(&encryption), None] {
        let dir = tempdir();
        let mut store = open_with(dir.path(), limits, first_encryption);
        let mut expected = Rows::new();
        while store.segments.last() < 2 {
            let changes = [message("a", expected.len() as u64, b"value")];
            commit(&mut store, &changes).expect("committed");
            apply_changes(&mut expected, &changes);
        }
        store.close().expect("closed");
        drop(open_with(dir.path(), limits, Some(&encryption)));

        // No data is lost with the last sync mark.
        let mark_bytes = (pieces::OVERHEAD_BYTES + RECORD_HEADER_BYTES) as u64;
        for (segment, unchecked_bytes) in [(1, 0), (2, mark_bytes)] {
            let length = fs::metadata(segment_path(dir.path(), segment)).expect("there").len();
            for byte in (0..length - unchecked_bytes).step_by(quick_or_full(7, 1)) {
                let damaged = tempdir();
                copy_files(dir.path(), damaged.path());
                rot::flip(&segment_path(damaged.path(), segment), byte * 8 + byte % 8);

                let error = open(damaged.path(), Repair::Nothing).expect_err("refused");
                let OpenError::Corrupt { at, .. } = error else { panic!("{segment}:{byte}: {error}") };
                assert_eq!(at.segment, segment);

                let (mut store, _) = open(damaged.path(), Repair::DropFrom(at)).expect("opens");
                assert!(rows(&mut store).iter().zip(&expected).all(|(left, expected)| left == expected));
            }
        }
    }
}

/// Files in format 3, computed from its description with Python's `hmac` and `cryptography`.
#[test]
fn the_format_of_an_encrypted_file_stays_readable() {
    let chacha = "434c444c594c4f4703000000580000002293296401000000000102030405060708090a0b0c0d0e0f10111213\
         1415161718191a1b1c1d1e1f075dd8491aa7bacfe5a348cf8e09ed8d264c639fcd1cc9573e3b48462fcbcc6f\
         000000000700000102030405060708090a0b32ba3b4ebb3f95fda50788680f1cb3372e5c949d124532";
    let aes = "434c444c594c4f470300000058000000d191b67702000000000102030405060708090a0b0c0d0e0f10111213\
         1415161718191a1b1c1d1e1f44f021b24155b926b574a3dbfba0563db33821928f2823e58d4b7325311d512e\
         000000000700000102030405060708090a0b58e17235769e4e0d4047a031dfad650d2ca5b989e34be0";

    for hex in [chacha, aes] {
        let dir = tempdir();
        let path = dir.path().join("file");
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
        fs::write(&path, (0..hex.len()).step_by(2).map(byte).collect::<Vec<u8>>()).expect("written");

        let directory = Directory::new(dir.path(), Some(encryption("a", Cipher::default())));
        let mut content = [0; 7];
        directory.open(&path).and_then(|file| file.read_exact_at(&mut content, 0)).expect("read");
        assert_eq!(&content, b"content");
    }
}

#[test]
fn a_changed_value_is_never_returned() {
    let encryption = encryption("a", Cipher::default());
    let dir = tempdir();
    let mut store = open_with(dir.path(), Limits { written_bytes_max: 0, ..LIMITS }, Some(&encryption));
    fill(&mut store, &mut Rows::new(), 0..3);
    commit(&mut store, &[message("a", 1, &[7; 3 * PAGE_BYTES])]).expect("committed");
    rot::flip(&segment_path(dir.path(), 1), 8 * 2 * PAGE_BYTES as u64 + 800);

    let txn = store.begin().expect("begins");
    assert_eq!(txn.get(Table::JsMessage, &message_key("a", 1)), Err(StoreError::Io));
}

#[test]
fn an_interrupted_creation_of_an_encrypted_store_is_repeated() {
    let encryption = encryption("a", Cipher::default());
    let complete = tempdir();
    open_with(complete.path(), LIMITS, Some(&encryption)).close().expect("closed");
    let bytes = fs::read(segment_path(complete.path(), 1)).expect("read");

    let first_piece_end = ENCRYPTION_HEADER_BYTES
        + pieces::OVERHEAD_BYTES
        + crate::format::segment_header([0; 16], 1, 1, 0).len();
    for length in 0..first_piece_end {
        let dir = tempdir();
        fs::write(segment_path(dir.path(), 1), &bytes[..length]).expect("written");
        assert!(rows(&mut open_with(dir.path(), LIMITS, Some(&encryption))).is_empty());
    }
}

#[test]
fn an_encrypted_store_is_revived_after_an_incomplete_write() {
    let encryption = encryption("a", Cipher::AesGcm);
    let dir = tempdir();
    let mut store = open_with(dir.path(), LIMITS, Some(&encryption));
    let mut expected = Rows::new();
    fill(&mut store, &mut expected, 0..20);

    store.segments.replace_tail(File::options().write(true).open("/dev/full").expect("a device"));
    assert_eq!(commit(&mut store, &secret_row(1000)), Err(StoreError::Io));
    let mut file = File::options().append(true).open(segment_path(dir.path(), 1)).expect("opened");
    std::io::Write::write_all(&mut file, &[9; 30]).expect("written");

    store.revive().expect("the disk works again");
    fill(&mut store, &mut expected, 20..30);
    store.close().expect("closed");
    assert_all_encrypted(dir.path(), &encryption);
    assert_eq!(rows(&mut open_with(dir.path(), LIMITS, Some(&encryption))), expected);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]
    #[test]
    fn a_read_at_any_offset_gives_the_content_or_an_error_on_a_lost_page(
        encryption in any_encryption(),
        appends in prop::collection::vec(prop_oneof![8 => 1..100_usize, 1 => 100..30_000_usize], 1..200),
        lost_pages in prop::collection::vec(any::<prop::sample::Index>(), 0..3),
        reads in prop::collection::vec((any::<prop::sample::Index>(), 1..6000_usize), 30),
    ) {
        let dir = tempdir();
        let path = dir.path().join("file");
        let directory = Directory::new(dir.path(), Some(encryption));
        let mut writer = directory.create(&path).expect("created");
        let mut content = Vec::new();
        for length in appends {
            let start = content.len();
            content.extend((start..start + length).map(|offset| (offset % 251) as u8));
            writer.append(&content[start..]).expect("appended");
        }

        // Neither the header nor the end is lost, so the length stays known.
        let mut bytes = fs::read(&path).expect("read");
        let inner_pages = bytes.len().div_ceil(PAGE_BYTES).saturating_sub(2);
        for page in lost_pages.iter().filter(|_| inner_pages > 0) {
            bytes[(1 + page.index(inner_pages)) * PAGE_BYTES..][..PAGE_BYTES].fill(0);
        }
        fs::write(&path, bytes).expect("written");

        let mut sequential = Vec::new();
        let mut reader = SegmentFile::verbatim(directory.open(&path).expect("opened")).reader(0);
        std::io::Read::read_to_end(&mut reader, &mut sequential).expect("read");
        let lost_bytes = sequential.iter().zip(&content).filter(|(read, written)| read != written).count();
        prop_assert!(sequential.len() == content.len() && lost_bytes <= lost_pages.len() * PAGE_BYTES);

        let file = directory.open(&path).expect("opened");
        prop_assert_eq!(file.bytes().expect("a length"), content.len() as u64);
        for (start, length) in reads {
            let start = start.index(content.len());
            let range = start..content.len().min(start + length);
            let mut read = vec![0; range.len()];
            let result = file.read_exact_at(&mut read, start as u64);
            prop_assert_eq!(result.is_ok(), sequential[range.clone()] == content[range.clone()]);
            prop_assert!(result.is_err() || read == content[range]);
        }
    }
}
