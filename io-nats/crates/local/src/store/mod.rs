//! A partition's store: one LMDB environment (through heed) with one writer thread, durable at every commit.
//!
//! ```text
//!  HeedStore ── each turn is a commit of LMDB
//!      └─► Writer ── each turn is a record of the journal; from time to time all of them become one commit of LMDB
//!  Snapshots ── readers beside both; each sees everything that was durable when it began
//! ```
//!
//! - There is one named database per [`Table`]. Keys and values are the core's bytes, but those of finished work
//!   are stored apart (`rows`).
//! - No `NOSYNC` flag is set: a finished commit survives a power loss. A test checks the flags.
//! - Opening applies the records of the journal that LMDB does not have yet, so every committed turn is visible.
//! - The file reuses free pages, but never shrinks. It is rewritten by [`compact`], and beside the writer if removed rows
//!   must leave no copy.
//! - The map doubles before it is full, up to a limit. If a turn still fills it, the turn is repeated after recovery,
//!   because a full map is an ordinary [`StoreError`].
//! - After an I/O error LMDB refuses everything until it is reopened ([`HeedStore::reopen`]). Meanwhile readers get an
//!   error. A full disk is a different error, and only needs free space.
//! - A lock file keeps other processes out of the directory, with our own error message. LMDB itself would allow them.
//! - Readers take snapshots beside the writer. The map grows only while there are none, because LMDB requires it.

mod block;
mod copy;
mod journal;
mod new_file;
mod packed;
mod pages;
mod readers;
mod rewrite;
mod rows;
#[cfg(test)]
mod tests;
mod tracked;
mod visible;
mod writer;

pub use copy::CopyError;
pub use readers::{Snapshots, Statistics, Usage};
pub use rewrite::{CompactError, Rewrites, compact};
pub use writer::{Commits, Writer, WriterTxn};

use cloudlysis_machine::store::{STORE_ID, Visit};
use cloudlysis_machine::{ReadTxn, Store, StoreError, Table, Txn, WriteBatch};
use heed::types::Bytes;
use heed::{CommitOrAbort, Database, Env, EnvOpenOptions, MdbError, WithoutTls};
use journal::Journal;
use rewrite::{Requests, Rewriter};
use rows::{RowsTxn, get, scan};
use std::convert::Infallible;
use std::fs::{File, TryLockError};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;
use thiserror::Error;
use tracked::{ChangedKeys, TrackedTxn};
use visible::Visible;

/// The size of the memory map.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MapSize {
    /// The initial size.
    pub initial_bytes: usize,
    /// The largest size.
    pub max_bytes: usize,
}

impl Default for MapSize {
    /// 256 MiB of address space, growing to 1 TiB. The file takes only the space that is used.
    fn default() -> Self {
        Self { initial_bytes: 256 << 20, max_bytes: 1 << 40 }
    }
}

#[derive(Debug, Error)]
pub enum OpenError {
    /// Another process uses it.
    #[error("data directory {} is in use by process {owner}: stop it first, or choose another directory", path.display())]
    InUse { path: PathBuf, owner: String },
    #[error("data directory {}: {source}", path.display())]
    Io { path: PathBuf, source: std::io::Error },
    /// The records of the journal cannot be written to LMDB.
    #[error("data directory {}: the records of its journal cannot be applied: {source}; see the log", path.display())]
    Journal { path: PathBuf, source: StoreError },
    /// LMDB cannot open it.
    #[error("data directory {} cannot be opened: {source}", path.display())]
    Lmdb { path: PathBuf, source: heed::Error },
}

/// One database for each table, and those for finished work.
const TABLES: usize = Table::ALL.len() + rows::EXTRA_DATABASES.len();
type Databases<'t> = [Database<'t, Bytes, Bytes>; TABLES];
type Tables = Databases<'static>;

/// The map grows when this percentage of its pages is in use.
const GROW_AT_PERCENT: usize = 75;
/// The room that a store at its limit gets at a start, in bytes.
const RESERVE_BYTES: usize = 16 << 20;
/// How long reopening waits for readers that still use the environment.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Shared {
    env: Env<WithoutTls>,
    tables: Tables,
    /// Read-locked by every transaction, and write-locked while the map grows.
    growing: RwLock<()>,
    map_bytes_max: usize,
    page_bytes: usize,
    totals: Arc<Totals>,
    /// Gets the keys of each commit while the file is rewritten.
    changes: Mutex<Option<Sender<ChangedKeys>>>,
}

/// The open environment; `None` while it is reopened.
type Current = Arc<RwLock<Option<Arc<Shared>>>>;

/// Counters that survive a reopening.
#[derive(Debug, Default)]
struct Totals {
    /// Number of durable turns.
    commits: AtomicU64,
    syncs: AtomicU64,
    /// Number of successful commits of LMDB.
    stored: AtomicU64,
    /// Which of the turns readers see, and how readers request the others.
    visible: Visible,
    rewrites: Requests,
}

impl Shared {
    /// Begins the write transaction. The guard keeps the map from growing, and must live as long as the transaction.
    fn write(&self) -> Result<(RowsTxn<'_>, RwLockReadGuard<'_, ()>), StoreError> {
        let growing = self.growing.read().unwrap_or_else(PoisonError::into_inner);
        let txn = self.env.write_txn().map_err(|error| store_error(&error))?;
        let changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner).clone();

        let txn = TrackedTxn::new(txn, &self.tables, changes);
        Ok((RowsTxn::new(txn, &self.tables, &self.totals.rewrites), growing))
    }

    /// No transaction may be open.
    fn track_changes(&self, changes: Option<Sender<ChangedKeys>>) {
        *self.changes.lock().unwrap_or_else(PoisonError::into_inner) = changes;
    }

    /// The size of the file, with its free pages.
    fn file_bytes(&self) -> usize {
        (self.env.info().last_page_number + 1) * self.page_bytes
    }

    /// The size of the pages that have rows, as of the last commit of LMDB.
    fn used_bytes(&self) -> Result<usize, heed::Error> {
        let _growing = self.growing.read().unwrap_or_else(PoisonError::into_inner);
        let txn = self.env.read_txn()?;

        let mut pages = 0;
        for table in &self.tables {
            let stat = table.stat(&txn)?;
            pages += stat.branch_pages + stat.leaf_pages + stat.overflow_pages;
        }
        Ok(pages * self.page_bytes)
    }

    /// Grows the map before it is full. The caller must not have an open transaction.
    fn grow_if_nearly_full(&self) {
        let size = self.env.info().map_size;
        let is_nearly_full = self.file_bytes() >= size / 100 * GROW_AT_PERCENT;
        if is_nearly_full
            && size < self.map_bytes_max
            && let Err(error) = self.grow()
        {
            tracing::warn!(%error, "the store cannot be enlarged now");
        }
    }

    /// Doubles the map; `false` if it has its largest size.
    #[expect(
        unsafe_code,
        reason = "LMDB allows no open transaction during a resize; the lock ensures that there is none"
    )]
    fn grow(&self) -> Result<bool, heed::Error> {
        let _exclusive = self.growing.write().unwrap_or_else(PoisonError::into_inner);
        let current = self.env.info().map_size;
        let next = page_aligned(current.saturating_mul(2).min(self.map_bytes_max));
        if next <= current {
            return Ok(false);
        }

        unsafe { self.env.resize(next)? };
        tracing::info!(from = current, to = next, "the store was enlarged");
        Ok(true)
    }
}

/// The store of one partition.
#[derive(Debug)]
pub struct HeedStore {
    path: PathBuf,
    map: MapSize,
    /// `None` if reopening failed.
    shared: Option<Arc<Shared>>,
    current: Current,
    totals: Arc<Totals>,
    journal: Journal,
    rewriter: Box<Rewriter>,
    store_id: String,
    /// `None` after [`Self::close`].
    lock: Option<File>,
}

impl Drop for HeedStore {
    fn drop(&mut self) {
        self.cancel_rewrite();
    }
}

fn store_error(error: &heed::Error) -> StoreError {
    match error {
        heed::Error::Mdb(MdbError::MapFull | MdbError::MapResized) => StoreError::Full,
        heed::Error::Io(io) if is_disk_full(io.kind()) => {
            tracing::error!(%error, "there is no space left for the store");
            StoreError::DiskFull
        }
        heed::Error::Io(_)
        | heed::Error::Mdb(_)
        | heed::Error::Encoding(_)
        | heed::Error::Decoding(_)
        | heed::Error::EnvAlreadyOpened => {
            tracing::error!(%error, "the store failed");
            StoreError::Io
        }
    }
}

/// The disk, a quota or the maximum size of a file is exhausted.
fn is_disk_full(kind: std::io::ErrorKind) -> bool {
    use std::io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(kind, StorageFull | QuotaExceeded | FileTooLarge)
}

/// Opens the LMDB environment.
///
/// LMDB has three rules, which hold here: this process does not open the file twice (the lock file prevents it), the file is
/// not on a network file system (the operating guide forbids it), and no other program truncates it.
#[expect(unsafe_code, reason = "LMDB maps a file; the lock and the operating guide ensure the rules above")]
fn open_env(path: &Path, map_bytes: usize) -> Result<Env<WithoutTls>, heed::Error> {
    let mut options = EnvOpenOptions::new().read_txn_without_tls();
    let tables = u32::try_from(TABLES).unwrap_or(u32::MAX);
    options.map_size(map_bytes).max_dbs(tables).max_readers(126);
    unsafe { options.open(path) }
}

/// Creates the directory of a store, unless it exists. Only its owner can enter it, because it has the data of all tenants.
///
/// # Errors
/// If it cannot be created.
pub fn create_directory(path: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;

    path.parent().map(std::fs::create_dir_all).transpose()?;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

impl HeedStore {
    /// Opens the directory of a partition, and creates it if needed.
    ///
    /// # Errors
    /// [`OpenError`] if another process uses the directory, or if it cannot be opened.
    pub fn open(path: &Path, map: MapSize) -> Result<Self, OpenError> {
        create_directory(path).map_err(|source| OpenError::Io { path: path.to_owned(), source })?;
        let lock = lock(path)?;

        let lmdb = |source| OpenError::Lmdb { path: path.to_owned(), source };
        let totals = Arc::default();
        let (shared, store_id) = open_shared(path, map, &totals).map_err(lmdb)?;
        let mut store = Self {
            path: path.to_owned(),
            map,
            current: Arc::new(RwLock::new(Some(Arc::clone(&shared)))),
            shared: Some(shared),
            totals,
            journal: Journal::at(path),
            rewriter: Box::default(),
            store_id,
            lock: Some(lock),
        };

        let recovered = store.apply_journal().and_then(|()| store.rewrite_at_start());
        recovered.map_err(|source| OpenError::Journal { path: path.to_owned(), source })?;
        Ok(store)
    }

    /// Closes the environment, and returns the lock of the directory. There must be no readers.
    #[must_use]
    pub fn close(mut self) -> File {
        let lock = self.lock.take().expect("a store is closed once");
        let closed = self.shared.as_ref().map(|shared| shared.env.clone().prepare_for_closing());
        drop(self);
        closed.inspect(|closed| closed.wait());
        lock
    }

    /// Closes the environment and opens it again, as LMDB requires after an I/O error. The state is what is on disk.
    ///
    /// # Errors
    /// If it cannot be opened. Then the store is closed, and the caller must retry.
    pub fn reopen(&mut self) -> Result<(), OpenError> {
        self.cancel_rewrite();

        // From now on new readers get an error, and do not keep the environment open.
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = None;
        if let Some(shared) = self.shared.take() {
            let closed = shared.env.clone().prepare_for_closing();
            drop(shared);
            // A reader that takes longer keeps the environment open. Then opening fails and is retried.
            closed.wait_timeout(CLOSE_TIMEOUT);
        }

        let shared =
            self.open_file().map_err(|source| OpenError::Lmdb { path: self.path.clone(), source })?;
        self.journal = Journal::at(&self.path);
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Some(shared);
        tracing::info!(directory = %self.path.display(), "the store was reopened");
        Ok(())
    }

    /// Opens the environment of a closed store.
    fn open_file(&mut self) -> Result<Arc<Shared>, heed::Error> {
        // A rewrite may have renamed the file. Commits are durable only if its name is.
        File::open(&self.path)?.sync_all()?;

        let (shared, _) = open_shared(&self.path, self.map, &self.totals)?;
        Ok(Arc::clone(self.shared.insert(shared)))
    }

    /// `false` only after a failed [`Self::reopen`].
    #[must_use]
    pub const fn is_open(&self) -> bool {
        self.shared.is_some()
    }

    fn opened(&self) -> &Arc<Shared> {
        self.shared.as_ref().expect("after a failed reopening the store is not used")
    }

    /// Applies the records of the journal that LMDB does not have, in one commit.
    fn apply_journal(&mut self) -> Result<(), StoreError> {
        loop {
            let result = self.writer(Commits::Journaled).checkpoint();
            match result {
                // The map was too small, and is larger now: try again.
                Err(StoreError::Full) if self.grow().unwrap_or(false) => {}
                Ok(()) | Err(_) => return result,
            }
        }
    }

    /// Removes all rows, also the id of the store, and requests a rewrite.
    ///
    /// # Errors
    /// If the store fails. Then it has all its rows, or none.
    pub fn clear(&mut self) -> Result<(), StoreError> {
        self.cancel_rewrite();

        // Without its row, the epoch begins again, so the journal must not keep old records.
        self.writer(Commits::Each).remove_copies()?;

        let shared = self.opened();
        let (mut rows, _growing) = shared.write()?;
        for database in 0..TABLES {
            rows.txn.clear(database).map_err(|error| store_error(&error))?;
        }
        commit(shared, rows)
    }

    /// Reads the id of the store again, after the rows of another store were copied into it.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn read_store_id(&mut self) -> Result<(), StoreError> {
        let id = self.begin()?.get(Table::Meta, STORE_ID)?.map(|id| String::from_utf8_lossy(id).into_owned());
        self.store_id = id.ok_or(StoreError::Io)?;
        Ok(())
    }

    /// The id that this directory got when it was created.
    #[must_use]
    pub fn store_id(&self) -> &str {
        &self.store_id
    }

    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.path
    }

    /// For reading beside the writer.
    #[must_use]
    pub fn snapshots(&self) -> Snapshots {
        Snapshots {
            current: Arc::clone(&self.current),
            totals: Arc::clone(&self.totals),
            is_up_to_date: None,
        }
    }

    /// Doubles the map after [`StoreError::Full`]; `false` if it has its largest size.
    ///
    /// # Errors
    /// If LMDB refuses.
    pub fn grow(&mut self) -> Result<bool, heed::Error> {
        self.opened().grow()
    }

    /// For reading statistics beside the writer.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        Statistics { current: Arc::clone(&self.current), totals: Arc::clone(&self.totals) }
    }
}

/// The initial size of the map. It must not be smaller than the stored data, or LMDB could not read them.
fn map_bytes(path: &Path, map: MapSize) -> usize {
    let stored = std::fs::metadata(path.join("data.mdb")).map_or(0, |data| data.len());
    let stored = usize::try_from(stored).unwrap_or(usize::MAX);

    // A quarter more than is stored leaves room for new rows. A store at its limit gets only enough to remove rows.
    let with_room = stored.saturating_add(stored / 4);
    let limit = map.max_bytes.max(stored.saturating_add(RESERVE_BYTES));
    page_aligned(map.initial_bytes.max(with_room.min(limit)))
}

/// Opens the environment and its tables. Returns the id of the store too.
fn open_shared(
    path: &Path,
    map: MapSize,
    totals: &Arc<Totals>,
) -> Result<(Arc<Shared>, String), heed::Error> {
    let env = open_env(path, map_bytes(path, map))?;
    let (tables, store_id) = open_tables(&env)?;
    let page_bytes = usize::try_from(env.unnamed_database_stat().page_size).unwrap_or_default();
    let shared = Shared {
        env,
        tables,
        growing: RwLock::new(()),
        map_bytes_max: map.max_bytes,
        page_bytes,
        totals: Arc::clone(totals),
        changes: Mutex::new(None),
    };
    Ok((Arc::new(shared), store_id))
}

/// Opens all tables, and reads or creates the id of the store.
fn open_tables(env: &Env<WithoutTls>) -> Result<(Tables, String), heed::Error> {
    let mut store_id = String::new();
    let opened = env.create_databases_and_commit(env.write_txn()?, |opener, txn| {
        let mut tables: Vec<Database<'_, Bytes, Bytes>> = Vec::with_capacity(TABLES);
        for name in Table::ALL.iter().map(|table| table.name()).chain(rows::EXTRA_DATABASES) {
            tables.push(opener.create_database(txn, Some(name))?);
        }
        let tables: Databases<'_> =
            tables.try_into().unwrap_or_else(|_| unreachable!("one database per table"));

        let meta = &tables[Table::Meta as usize];
        match meta.get(txn, STORE_ID)? {
            Some(id) => store_id = String::from_utf8_lossy(id).into_owned(),
            None => {
                store_id = uuid::Uuid::now_v7().to_string();
                meta.put(txn, STORE_ID, store_id.as_bytes())?;
            }
        }
        Ok::<_, heed::Error>(CommitOrAbort::<_, Infallible>::Commit(tables))
    })?;

    match opened {
        CommitOrAbort::Commit(tables) => Ok((tables, store_id)),
        CommitOrAbort::Abort(never) => match never {},
    }
}

/// Rounds up to 64 KiB, a multiple of every usual page size: the map must consist of whole pages.
const fn page_aligned(bytes: usize) -> usize {
    const PAGE: usize = 1 << 16;
    bytes.saturating_add(PAGE - 1) / PAGE * PAGE
}

/// Keeps other processes out of a directory until the file is dropped.
///
/// # Errors
/// If another process uses the directory, or if the lock file cannot be written.
pub fn lock(path: &Path) -> Result<File, OpenError> {
    let io = |source| OpenError::Io { path: path.to_owned(), source };
    let file = path.join("LOCK");
    let mut lock =
        File::options().create(true).truncate(false).read(true).write(true).open(&file).map_err(io)?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let owner = std::fs::read_to_string(&file).unwrap_or_default();
            let owner = if owner.trim().is_empty() { "unknown" } else { owner.trim() }.to_owned();
            return Err(OpenError::InUse { path: path.to_owned(), owner });
        }
        Err(TryLockError::Error(source)) => return Err(io(source)),
    }

    // The file names its owner, for the error message of another process.
    lock.set_len(0).map_err(io)?;
    write!(lock, "{}", std::process::id()).map_err(io)?;
    Ok(lock)
}

#[expect(missing_debug_implementations, reason = "LMDB transactions do not implement it")]
pub struct HeedTxn<'s> {
    rows: RowsTxn<'s>,
    shared: &'s Shared,
    _growing: RwLockReadGuard<'s, ()>,
}

impl ReadTxn for HeedTxn<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        get(&self.shared.tables, &self.rows.txn, table, key)
    }
    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        scan(&self.shared.tables, &self.rows.txn, table, from, visit)
    }
}

impl Txn for HeedTxn<'_> {
    fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        batch.iter().try_for_each(|write| self.rows.apply(write))
    }

    fn commit(self) -> Result<(), StoreError> {
        self.shared.totals.commits.fetch_add(1, Ordering::Relaxed);
        commit(self.shared, self.rows)
    }
}

/// Syncs twice: first the data pages, then the meta page that refers to them.
fn commit(shared: &Shared, mut rows: RowsTxn<'_>) -> Result<(), StoreError> {
    rows.pack().map_err(|error| store_error(&error))?;

    shared.totals.syncs.fetch_add(2, Ordering::Relaxed);
    rows.txn.commit().map_err(|error| match store_error(&error) {
        full @ (StoreError::Full | StoreError::DiskFull) => full,
        // The data may or may not be on disk.
        StoreError::Io | StoreError::CommitUnknown | StoreError::Busy => StoreError::CommitUnknown,
    })?;
    shared.totals.stored.fetch_add(1, Ordering::Relaxed);
    Ok(())
}

impl Store for HeedStore {
    type Txn<'s> = HeedTxn<'s>;

    fn begin(&mut self) -> Result<HeedTxn<'_>, StoreError> {
        let shared = self.opened();
        let (rows, growing) = shared.write()?;
        Ok(HeedTxn { rows, shared, _growing: growing })
    }
}
