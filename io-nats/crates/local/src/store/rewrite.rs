//! Rewrites the LMDB file of a data directory, so that removed rows leave no copy on disk, and free pages are given back.
//!
//! ```text
//! requested (marker file) ─► next start: every row is copied into a new file ─► it replaces the old file ─► marker removed
//! ```
//!
//! LMDB keeps the bytes of removed rows in free pages, and in unused parts of other pages, until they are overwritten. A new
//! file that contains only the remaining rows has no such copies.
//!
//! After a crash the old or the new file is there, and both have all rows. The journal is not changed: the epoch in the file
//! still matches its records.
//!
//! Limits: the disk needs free space for another copy of the rows. At a start, the file has at most [`BYTES_MAX`], because a
//! node does not answer its probes before its store is open. Otherwise the old file is used, and the next start tries it
//! again. [`compact`] has no such limit.

use super::{Commits, HeedStore, MapSize, OpenError, TABLES, map_bytes, open_env, open_tables};
use cloudlysis_machine::store::ERASED_AT;
use cloudlysis_machine::{ReadTxn, Store, Table};
use heed::{Env, Error, PutFlags, WithoutTls};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// The marker file that requests a rewrite.
const MARKER: &str = "rewrite";
/// The file with the value of the row `erased_at` for which the last rewrite was requested.
const ERASED: &str = "erased";
/// The directory in which the new file is written.
const NEW_DIRECTORY: &str = "rewriting";
const DATA: &str = "data.mdb";
/// The largest file that is rewritten, in bytes. It takes some seconds.
const BYTES_MAX: u64 = 1 << 30;
/// Number of rows in one commit: the changes of a transaction are in memory.
const ROWS_MAX: usize = 100_000;

#[derive(Debug, thiserror::Error)]
pub enum CompactError {
    #[error("{0}")]
    Open(#[from] OpenError),
    #[error("data directory {} was not compacted, and is unchanged: {source}", path.display())]
    Rewrite { path: PathBuf, source: Error },
}

/// Rewrites the store in a directory that no process uses. Returns the size of its file before and after, in bytes.
///
/// # Errors
/// If the store cannot be opened, or the new file cannot be written.
pub fn compact(directory: &Path) -> Result<[u64; 2], CompactError> {
    let before = file_bytes(directory);

    // Opening applies the journal. Only the lock stays.
    let _lock = HeedStore::open(directory, MapSize::default())?.close();

    rewrite(directory, map_bytes(directory, MapSize::default()))
        .map_err(|source| CompactError::Rewrite { path: directory.to_owned(), source })?;
    Ok([before, file_bytes(directory)])
}

fn file_bytes(directory: &Path) -> u64 {
    fs::metadata(directory.join(DATA)).map_or(0, |data| data.len())
}

impl HeedStore {
    /// Overwrites the journal and requests a rewrite, if the machine has erased rows since the last one. Returns whether it
    /// did. After an error the next start tries it again.
    pub(super) fn request_rewrite_if_erased(&mut self) -> bool {
        let stamp = self.begin().and_then(|txn| Ok(txn.get(Table::Meta, ERASED_AT)?.map(<[u8]>::to_vec)));
        let Ok(Some(stamp)) = stamp else { return false };
        let file = self.path.join(ERASED);
        if fs::read(&file).is_ok_and(|done| done == stamp) {
            return false;
        }

        self.writer(Commits::Journaled).remove_copies().is_ok() && fs::write(file, stamp).is_ok()
    }
}

/// Requests a rewrite at the next start.
pub(super) fn request(directory: &Path) -> io::Result<()> {
    File::create(directory.join(MARKER))?.sync_all()?;
    File::open(directory)?.sync_all()
}

/// Rewrites the file if this was requested. No process may have it open.
pub(super) fn if_requested(directory: &Path, map_bytes: usize) {
    if !directory.join(MARKER).exists() {
        return;
    }
    let bytes = file_bytes(directory);
    if bytes > BYTES_MAX {
        tracing::warn!(directory = %directory.display(), bytes, "the store is too large to be rewritten: its file may contain copies of removed rows until you run `cloudlysis store compact`");
        return;
    }

    match rewrite(directory, map_bytes) {
        Ok(()) => {
            tracing::info!(directory = %directory.display(), "the store was rewritten: its file contains no copies of removed rows")
        }
        Err(error) => {
            tracing::warn!(directory = %directory.display(), %error, "the store was not rewritten: its file may still contain copies of removed rows");
        }
    }
}

/// Copies all rows into a new file, which then replaces the old one. `map_bytes` is the size of the map for both.
fn rewrite(directory: &Path, map_bytes: usize) -> Result<(), Error> {
    let fresh = directory.join(NEW_DIRECTORY);

    // An interrupted rewrite may have left this directory.
    remove(&fresh)?;
    fs::create_dir_all(&fresh)?;
    copy(directory, &fresh, map_bytes).inspect_err(|_| drop(remove(&fresh)))?;

    // The marker is removed last, so that the rewrite is repeated after a crash.
    fs::rename(fresh.join(DATA), directory.join(DATA))?;
    File::open(directory)?.sync_all()?;
    remove(&fresh)?;
    if directory.join(MARKER).exists() {
        fs::remove_file(directory.join(MARKER))?;
    }
    Ok(())
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Copies every row. Both environments are closed when this returns.
fn copy(from: &Path, to: &Path, map_bytes: usize) -> Result<(), Error> {
    let old = open_env(from, map_bytes)?;
    let new = open_env(to, map_bytes)?;
    let copied = copy_rows(&old, &new);
    old.prepare_for_closing().wait();
    new.prepare_for_closing().wait();
    copied
}

fn copy_rows(old: &Env<WithoutTls>, new: &Env<WithoutTls>) -> Result<(), Error> {
    let (old_tables, _) = open_tables(old)?;
    let (new_tables, _) = open_tables(new)?;

    // The unnamed database of LMDB has one entry for each table. The rows of unknown tables would be lost.
    if old.unnamed_database_stat().entries > TABLES {
        let reason = "it has tables that this release does not know";
        return Err(Error::Io(io::Error::new(io::ErrorKind::Unsupported, reason)));
    }

    let read_txn = old.read_txn()?;
    let mut write_txn = new.write_txn()?;
    let mut rows = 0_usize;
    for (old_table, new_table) in old_tables.iter().zip(new_tables) {
        // Appending fills the pages. It needs an empty table, and a new store has its id in one of them.
        new_table.clear(&mut write_txn)?;
        for row in old_table.iter(&read_txn)? {
            let (key, value) = row?;
            new_table.put_with_flags(&mut write_txn, PutFlags::APPEND, key, value)?;
            rows += 1;
            if rows.is_multiple_of(ROWS_MAX) {
                write_txn.commit()?;
                write_txn = new.write_txn()?;
            }
        }
    }
    write_txn.commit()
}
