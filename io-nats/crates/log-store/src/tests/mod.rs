//! Tests of the store: a comparison with a model, power cuts, damage and disk usage.

mod checkpoints;
mod compressed;
mod encrypted;
mod engine;
mod erased;
mod faults;
mod model;
mod power;
mod revive;
mod room;
mod rot;
mod space;

use super::{
    Cipher, Dropped, Encryption, Key, Limits, LogStore, OpenError, Options, Position, Repair, SyncPolicy,
};
use crate::directory::{parse_segment_name, segment_path};
use cloudlysis_machine::{ReadTxn, Store, StoreError, Table, Txn, WriteBatch};
use proptest::strategy::Strategy;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

/// A small table and the bulk table.
const TABLES: [Table; 2] = [Table::JsConsumer, Table::JsMessage];
/// Small segments and caches, so that rare events happen often.
const SMALL: Limits = Limits {
    segment_bytes: 2048,
    written_bytes_max: 4096,
    read_bytes_max: 16384,
    preallocate_bytes: 600,
    checkpoint_bytes: u64::MAX,
};

type Rows = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

/// A write to a table.
type Change = (Table, Vec<u8>, Option<Vec<u8>>);

/// Without automatic syncs.
fn options(limits: Limits) -> Options {
    Options { sync: SyncPolicy::Interval(Duration::from_hours(1)), limits, repair: Repair::Nothing }
}

fn open(path: &Path, limits: Limits) -> LogStore {
    open_with(path, limits, None)
}

fn open_with(path: &Path, limits: Limits, encryption: Option<&Encryption>) -> LogStore {
    let opened = LogStore::open_with_encryption(path, options(limits), encryption.cloned());
    let (store, dropped) = opened.expect("opens");
    assert_eq!(dropped, None);
    store
}

fn encryption(key: &str, cipher: Cipher) -> Encryption {
    Encryption { key: Key::new(key).expect("not empty"), previous_key: None, cipher }
}

/// One of a few, so that a change can also keep the key or the cipher.
fn any_encryption() -> impl Strategy<Value = Encryption> {
    let ciphers = proptest::sample::select(&[Cipher::ChaCha20Poly1305, Cipher::AesGcm]);
    ("[ab]", ciphers).prop_map(|(key, cipher)| encryption(&key, cipher))
}

fn message_key(stream: &str, seq: u64) -> Vec<u8> {
    [stream.as_bytes(), b":", &seq.to_be_bytes()].concat()
}

fn message(stream: &str, seq: u64, value: &[u8]) -> Change {
    (Table::JsMessage, message_key(stream, seq), Some(value.to_vec()))
}

fn removal(stream: &str, seq: u64) -> Change {
    (Table::JsMessage, message_key(stream, seq), None)
}

fn batch(changes: &[Change]) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for (table, key, value) in changes {
        match value {
            Some(value) => batch.put(*table, key, value),
            None => batch.delete(*table, key),
        }
    }
    batch
}

fn commit(store: &mut LogStore, changes: &[Change]) -> Result<(), StoreError> {
    let mut txn = store.begin()?;
    txn.apply(&batch(changes))?;
    txn.commit()
}

fn apply_changes(rows: &mut Rows, changes: &[Change]) {
    for (table, key, value) in changes {
        match value {
            Some(value) => drop(rows.insert((*table, key.clone()), value.clone())),
            None => drop(rows.remove(&(*table, key.clone()))),
        }
    }
}

/// All rows that a transaction sees. It reads them both by `scan` and by `get`.
fn rows_of(txn: &dyn ReadTxn) -> Rows {
    let mut rows = Rows::new();
    for table in TABLES {
        txn.scan(table, b"", &mut |key, value| {
            let previous = rows.insert((table, key.to_vec()), value.to_vec());
            assert_eq!(previous, None, "a row occurs twice");
            ControlFlow::Continue(())
        })
        .expect("scanned");
    }
    for ((table, key), value) in &rows {
        assert_eq!(txn.get(*table, key), Ok(Some(value.as_slice())));
    }
    rows
}

fn rows(store: &mut LogStore) -> Rows {
    rows_of(&store.begin().expect("begins"))
}

/// A directory in memory if possible, because the tests sync thousands of times. They simulate crashes by copying
/// files.
fn tempdir() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    let dir = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    dir.expect("a directory")
}

/// Copies the files as they would be after a kill at this moment.
fn copy_files(from: &Path, to: &Path) {
    for entry in std::fs::read_dir(from).expect("a directory") {
        let entry = entry.expect("an entry");
        if entry.file_name() != "LOCK" {
            std::fs::copy(entry.path(), to.join(entry.file_name())).expect("copied");
        }
    }
}

fn segment_files(path: &Path) -> Vec<u32> {
    let names =
        std::fs::read_dir(path).expect("a directory").map(|entry| entry.expect("an entry").file_name());
    let mut files: Vec<u32> =
        names.filter_map(|name| parse_segment_name(name.to_str().expect("a name"))).collect();
    files.sort_unstable();
    files
}
