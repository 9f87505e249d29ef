//! Copies all rows of a view and its position from one snapshot of the store into a temporary file.
//!
//! An open snapshot keeps the store from growing, so it must not wait for the database. The file has no name, and disappears
//! with the process. For each row it has the tenant, the id and the stored bytes, each after its length.

use crate::cells::Batch;
use crate::changes::Position;
use crate::columns::Layout;
use crate::error::WriteError;
use cloudlysis_backends::projection::Shared;
use cloudlysis_core::consumer::Members;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::projection::keys::{self, ViewMeta};
use cloudlysis_core::projection::{Catalog, Role, VersionRecord};
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::wire::keys::tenant_token;
use cloudlysis_core::{Halt, ReadTxn, Table};
use cloudlysis_io_nats::task;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;

/// What the keys of all rows begin with.
const ROWS: &str = "view:";

/// The projection node of a sink.
#[derive(Clone, Debug)]
pub struct Source {
    pub shared: Arc<Shared>,
    pub erased: watch::Receiver<Erased>,
    /// The folder of its store.
    pub directory: PathBuf,
}

#[derive(Debug)]
pub(crate) struct Snapshot {
    /// The hash of the definition that made the rows.
    pub(crate) definition: String,
    pub(crate) position: Position,
    /// It has no rows of these tenants.
    pub(crate) erased: Erased,
    pub(crate) rows: SpooledRows,
}

#[derive(Debug)]
pub(crate) enum Attempt {
    Taken(Snapshot),
    /// The view must not replace the table yet, for this reason.
    Wait(&'static str),
}

impl Source {
    /// Copies the serving version, if it has all events up to the position of the table.
    pub(crate) async fn snapshot(&self, view: &Name, table: Option<Position>) -> Result<Attempt, WriteError> {
        let source = self.clone();
        let view = view.clone();
        blocking(move || source.read(&view, table)).await
    }

    /// The sequence up to which the serving version has read the events.
    pub(crate) async fn checkpoint(&self, view: &Name) -> Option<u64> {
        self.read_serving(view, |version, txn| Ok(version.checkpoint(txn)?.seq)).await
    }

    /// Whether the serving version has applied all erasures up to this sequence, and was built again if they need that.
    pub(crate) async fn has_applied_erasures(&self, view: &Name, seq: u64) -> bool {
        let has_applied = move |version: &VersionRecord, txn: &dyn ReadTxn| {
            Ok(version.has_applied_erasures(txn, seq)? && !version.awaits_replacement(txn, seq)?)
        };
        self.read_serving(view, has_applied).await == Some(true)
    }

    /// `None` if no version serves, or the store cannot be read.
    async fn read_serving<T: Send + 'static>(
        &self,
        view: &Name,
        read: impl FnOnce(&VersionRecord, &dyn ReadTxn) -> Result<T, Halt> + Send + 'static,
    ) -> Option<T> {
        let snapshots = self.shared.snapshots.clone();
        let view = view.clone();
        let in_snapshot = move |txn: &dyn ReadTxn| read(&serving(txn, &view).ok()??, txn).ok();
        task::blocking(move || snapshots.read(in_snapshot)).await.ok()?.ok()?
    }

    fn read(&self, view: &Name, table: Option<Position>) -> Result<Attempt, WriteError> {
        let snapshots = &self.shared.snapshots;
        let Some(version) = snapshots.read(|txn| serving(txn, view)).map_err(Halt::from)?? else {
            return Ok(Attempt::Wait("the view is being built"));
        };

        // It is read before the snapshot, so it also holds for that.
        let Some(complete_up_to) = self.shared.complete_up_to(&version.name) else {
            return Ok(Attempt::Wait("the view receives no events"));
        };

        let copy = |txn: &dyn ReadTxn| {
            if serving(txn, view)?.as_ref() != Some(&version) {
                return Ok(Attempt::Wait("another version of the view begins to serve"));
            }
            match why_wait(txn, &version, complete_up_to, table)? {
                Some(reason) => Ok(Attempt::Wait(reason)),
                None => self.copy(txn, &version).map(Attempt::Taken),
            }
        };
        snapshots.read(copy).map_err(Halt::from)?
    }

    fn copy(&self, txn: &dyn ReadTxn, version: &VersionRecord) -> Result<Snapshot, WriteError> {
        let erased = self.erased.borrow().clone();
        let mut file = BufWriter::new(tempfile::tempfile_in(&self.directory)?);

        let mut from = ROWS.to_owned();
        while let Some(token) = next_tenant(txn, &from)? {
            let tenant = TenantId::from_token(&token).ok_or_else(not_a_row)?;

            // The store removes the rows of an erased tenant in several steps.
            if !erased.has(&tenant) {
                copy_tenant(txn, &tenant, &version.name, &mut file)?;
            }

            // `;` is the character after `:`, so this key is after all rows of the tenant.
            from = format!("{ROWS}{token};");
        }

        let mut file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.rewind()?;
        Ok(Snapshot {
            definition: version.hash.clone(),
            position: Position::of(&version.checkpoint(txn)?),
            erased,
            rows: SpooledRows(BufReader::new(file)),
        })
    }
}

fn serving(txn: &dyn ReadTxn, view: &Name) -> Result<Option<VersionRecord>, Halt> {
    Ok(Catalog::read(txn, view)?.and_then(|catalog| catalog.find(Role::is_serving).cloned()))
}

/// Why the rows of a version are incomplete, or older than those of the table.
fn why_wait(
    txn: &dyn ReadTxn,
    version: &VersionRecord,
    complete_up_to: u64,
    table: Option<Position>,
) -> Result<Option<&'static str>, Halt> {
    if Members::read(&version.consumer, txn)?.is_some_and(|members| members.catch_up.is_some()) {
        return Ok(Some("the rows of a tenant are being built"));
    }

    // A position in a stream that was replaced, or beyond the point of a restore, will never be reached.
    let checkpoint = version.checkpoint(txn)?;
    let table = table.filter(|table| checkpoint.shares_sequence(table.stream, table.seq));
    let table_seq = table.map_or(0, |table| table.seq);
    if checkpoint.seq.max(complete_up_to) < table_seq {
        return Ok(Some("the view is behind the table"));
    }

    let built_until = txn.get(Table::Meta, &ViewMeta::DeferredUntil.of(&version.name))?;
    let needed_until = built_until.and_then(keys::parse_position).unwrap_or(0).max(table_seq);
    let lacks_events = version.first_deferred(txn)?.is_some_and(|seq| seq <= needed_until);
    Ok(lacks_events.then_some("the view has deferred events"))
}

/// The token of the first tenant that has a row from this key on.
fn next_tenant(txn: &dyn ReadTxn, from: &str) -> Result<Option<String>, Halt> {
    Ok(Table::View.first_key(txn, from.as_bytes())?.and_then(|key| tenant_token(&key, ROWS)))
}

fn copy_tenant(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    version: &Name,
    file: &mut impl Write,
) -> Result<(), WriteError> {
    let mut copy_row = |key: &[u8], row: &[u8]| -> Result<(), WriteError> {
        let id = keys::view_id(key).ok_or_else(not_a_row)?;
        for part in [tenant.as_str().as_bytes(), id.as_str().as_bytes(), row] {
            file.write_all(&part.len().to_be_bytes())?;
            file.write_all(part)?;
        }
        Ok(())
    };

    for row in Table::View.rows(txn, &keys::view_prefix(tenant, version)) {
        let (key, row) = row?;
        copy_row(&key, &row)?;
    }
    Ok(())
}

fn not_a_row() -> Halt {
    Table::View.corrupt("a key is not the key of a row")
}

#[derive(Debug)]
pub(crate) struct SpooledRows(BufReader<File>);

impl SpooledRows {
    /// Returns the next rows, and the rest. The batch is empty at the end.
    pub(crate) async fn next_batch(mut self, layout: &Layout) -> Result<(Batch, Self), WriteError> {
        let layout = layout.clone();
        blocking(move || Ok((self.read_batch(&layout)?, self))).await
    }

    fn read_batch(&mut self, layout: &Layout) -> Result<Batch, WriteError> {
        let mut batch = Batch::new(layout);
        while !batch.is_full() && !self.0.fill_buf()?.is_empty() {
            let tenant = self.read_text()?;
            let id = self.read_text()?;
            batch.push(layout, &tenant, &id, &self.read_part()?)?;
        }
        Ok(batch)
    }

    fn read_text(&mut self) -> io::Result<String> {
        String::from_utf8(self.read_part()?).map_err(io::Error::other)
    }

    fn read_part(&mut self) -> io::Result<Vec<u8>> {
        let mut length = [0; size_of::<usize>()];
        self.0.read_exact(&mut length)?;

        let mut part = vec![0; usize::from_be_bytes(length)];
        self.0.read_exact(&mut part)?;
        Ok(part)
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, WriteError> + Send + 'static,
) -> Result<T, WriteError> {
    task::blocking(work).await.map_err(io::Error::other)?
}
