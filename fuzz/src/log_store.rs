//! The recovery of the NATS server's log. A damaged log is refused, or it recovers the rows after one of its commits. A
//! recovered store can be written and opened again. Without damage, no commit is lost.
//!
//! After a repair that an operator has allowed, rows can also be missing: the dropped records may have replaced or moved
//! rows whose segment is removed already.
//!
//! An input consists of steps of four bytes: see `Step::parse`. All writes are made first, then the store is closed and
//! its files are damaged.
//!
//! Not covered: checkpoints. The records before a checkpoint are verified only after the store has opened.

use cloudlysis_core::{ReadTxn, Store, Table, Txn, WriteBatch};
use cloudlysis_log_store::{Limits, LogStore, OpenError, Options, Repair};
use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

const STEPS_MAX: usize = 128;
/// A small table and the bulk table.
const TABLES: [Table; 2] = [Table::JsConsumer, Table::JsMessage];
/// Small segments, so that a few commits fill and retire them.
const LIMITS: Limits = Limits {
    segment_bytes: 2048,
    written_bytes_max: 4096,
    read_bytes_max: 16384,
    preallocate_bytes: 600,
    checkpoint_bytes: u64::MAX,
};

type Rows = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

enum Step {
    Put { row: u8, value: Vec<u8> },
    Delete { row: u8 },
    Commit,
    Damage { segment: usize, offset: usize, kind: Damage },
}

#[derive(Clone, Copy)]
enum Damage {
    FlipBit,
    Truncate,
    /// As a page that never reached the disk.
    Zeros,
    /// Appends the bytes from the offset on.
    RepeatEnd,
    RemoveFile,
}

impl Step {
    /// The first byte is a letter for the kind of step. The other bytes are its arguments.
    fn parse([letter, first, second, third]: [u8; 4]) -> Option<Self> {
        let offset = usize::from(u16::from_le_bytes([second, third]));
        let damage = |kind| Self::Damage { segment: usize::from(first), offset, kind };
        Some(match letter {
            b'p' => Self::Put { row: first, value: vec![second; 2 * usize::from(third)] },
            b'd' => Self::Delete { row: first },
            b'c' => Self::Commit,
            b'F' => damage(Damage::FlipBit),
            b'T' => damage(Damage::Truncate),
            b'Z' => damage(Damage::Zeros),
            b'E' => damage(Damage::RepeatEnd),
            b'R' => damage(Damage::RemoveFile),
            _ => return None,
        })
    }
}

pub fn run(data: &[u8]) {
    let steps: Vec<Step> =
        data.as_chunks().0.iter().copied().filter_map(Step::parse).take(STEPS_MAX).collect();
    let directory = temporary_directory();
    let path = directory.path();

    let states = write(path, &steps);
    let mut is_damaged = false;
    for step in &steps {
        if let Step::Damage { segment, offset, kind } = *step {
            damage(path, segment, offset, kind);
            is_damaged = true;
        }
    }

    let Some((mut store, repair)) = recover(path) else {
        assert!(is_damaged, "an intact log was refused");
        return;
    };
    let mut recovered = rows(&mut store);
    if !is_damaged {
        assert_eq!(states.last(), Some(&recovered), "commits were lost");
    } else if repair == Repair::Nothing {
        assert!(states.contains(&recovered), "no commit had exactly these rows: {recovered:?}");
    } else {
        let has_recovered_rows =
            |state: &Rows| recovered.iter().all(|(key, value)| state.get(key) == Some(value));
        assert!(states.iter().any(has_recovered_rows), "no commit had these rows: {recovered:?}");
    }

    let mut batch = WriteBatch::default();
    put(&mut batch, &mut recovered, 1, b"after the recovery");
    commit(&mut store, &batch);
    store.close().expect("closes");
    assert_eq!(rows(&mut open(path, Repair::Nothing).expect("opens again")), recovered);
}

/// In memory if possible, because each run syncs several times.
fn temporary_directory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory")
}

fn open(path: &Path, repair: Repair) -> Result<LogStore, OpenError> {
    let (store, _dropped) = LogStore::open(path, Options { limits: LIMITS, repair, ..Options::default() })?;
    Ok(store)
}

/// Opens the store, if necessary with the repair that its error proposes.
fn recover(path: &Path) -> Option<(LogStore, Repair)> {
    let repair = match open(path, Repair::Nothing) {
        Ok(store) => return Some((store, Repair::Nothing)),
        Err(OpenError::Corrupt { at, .. }) => Repair::DropFrom(at),
        Err(_) => return None,
    };
    Some((open(path, repair).ok()?, repair))
}

/// Writes a new store. Returns its rows at the beginning and after each commit.
fn write(path: &Path, steps: &[Step]) -> Vec<Rows> {
    let mut store = open(path, Repair::Nothing).expect("a new store opens");
    let mut states = vec![Rows::new()];
    let mut model = Rows::new();
    let mut batch = WriteBatch::default();

    for step in steps {
        match step {
            Step::Put { row, value } => put(&mut batch, &mut model, *row, value),
            Step::Delete { row } => {
                let (table, key) = table_and_key(*row);
                batch.delete(table, &key);
                model.remove(&(table, key));
            }
            Step::Commit => {
                commit(&mut store, &std::mem::take(&mut batch));
                states.push(model.clone());
            }
            Step::Damage { .. } => {}
        }
    }

    store.close().expect("closes");
    states
}

fn table_and_key(row: u8) -> (Table, Vec<u8>) {
    let table = TABLES[usize::from(row % 2)];
    let seq = u64::from(row / 2);
    (table, [b"stream:".as_slice(), &seq.to_be_bytes()].concat())
}

fn put(batch: &mut WriteBatch, model: &mut Rows, row: u8, value: &[u8]) {
    let (table, key) = table_and_key(row);
    batch.put(table, &key, value);
    model.insert((table, key), value.to_vec());
}

fn commit(store: &mut LogStore, batch: &WriteBatch) {
    let mut txn = store.begin().expect("begins");
    txn.apply(batch).expect("applies");
    txn.commit().expect("commits");
}

fn rows(store: &mut LogStore) -> Rows {
    let txn = store.begin().expect("begins");
    let mut rows = Rows::new();
    for table in TABLES {
        let mut collect = |key: &[u8], value: &[u8]| {
            rows.insert((table, key.to_vec()), value.to_vec());
            ControlFlow::Continue(())
        };
        txn.scan(table, b"", &mut collect).expect("scans");
    }
    rows
}

/// `segment` and `offset` wrap around, so that all numbers hit something.
fn damage(path: &Path, segment: usize, offset: usize, kind: Damage) {
    let files = segment_files(path);
    let Some(index) = segment.checked_rem(files.len()) else { return };
    let file = &files[index];
    let mut bytes = fs::read(file).expect("reads");
    let Some(at) = offset.checked_rem(bytes.len()) else { return };

    match kind {
        Damage::FlipBit => bytes[at] ^= 1 << (segment % 8),
        Damage::Truncate => bytes.truncate(at),
        Damage::Zeros => bytes[at..].iter_mut().take(512).for_each(|byte| *byte = 0),
        Damage::RepeatEnd => bytes.extend_from_within(at..bytes.len().min(at + 4096)),
        Damage::RemoveFile => return fs::remove_file(file).expect("removes"),
    }
    fs::write(file, bytes).expect("writes");
}

fn segment_files(path: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(path).expect("a directory").map(|entry| entry.expect("an entry").path());
    let mut files: Vec<PathBuf> =
        paths.filter(|path| path.extension().is_some_and(|end| end == "log")).collect();
    files.sort();
    files
}
