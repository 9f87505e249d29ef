//! A copy of all rows of a store, for backups. It does not depend on the page size or the processor, as a copy of LMDB's file
//! would.
//!
//! ```text
//! copy     magic 8 │ block │ block │ …
//! block    bytes 4 │ write │ write │ …       as in the journal
//! ```
//!
//! A copy has no checksum: the backup that contains it has one. Limit: a block has [`BLOCK_BYTES`] and one more row.

use super::{Commits, HeedStore, Snapshots, commit, store_error};
use cloudlysis_machine::store::{VALUE_BYTES_MAX, encoding, try_scan};
use cloudlysis_machine::{Halt, ReadTxn, Store, StoreError, Table, Txn, Write, WriteBatch};
use std::io::{self, BufRead};
use std::ops::ControlFlow;
use thiserror::Error;

/// The last byte is the version of the format.
const MAGIC: [u8; 8] = *b"CLDLYRW1";
const BLOCK_BYTES: usize = 8 << 20;
/// The rows or packed pages in one commit of a conversion. The map grows only between commits.
const CONVERTED_AT_ONCE_MAX: usize = 256;

#[derive(Debug, Error)]
pub enum CopyError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Store(#[from] StoreError),
    #[error("{0}")]
    Row(#[from] Halt),
    #[error("it is not a copy of a store, or a later release has written it")]
    Format,
}

/// Writes a block with its length, and empties it.
fn write_block(block: &mut Vec<u8>, out: &mut impl io::Write) -> io::Result<()> {
    out.write_all(&u32::try_from(block.len()).expect("rows are bounded").to_be_bytes())?;
    out.write_all(block)?;
    block.clear();
    Ok(())
}

/// Replaces the content of `block` by the next block.
fn read_block(copy: &mut impl io::Read, block: &mut Vec<u8>) -> Result<(), CopyError> {
    let mut length = [0; 4];
    copy.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;

    // A block may end with one more row. The limit keeps a damaged length from allocating gigabytes.
    if length > BLOCK_BYTES + 2 * VALUE_BYTES_MAX {
        return Err(CopyError::Format);
    }

    block.resize(length, 0);
    Ok(copy.read_exact(block)?)
}

impl Snapshots {
    /// Writes all rows of one snapshot. `out` must be fast, such as a local file, because the store cannot be enlarged
    /// meanwhile.
    ///
    /// # Errors
    /// If the store cannot be read, or `out` cannot be written.
    pub fn copy_to(&self, out: &mut impl io::Write) -> Result<(), CopyError> {
        self.copy_after(|| {}, out)
    }

    /// The same. It calls `opened` as soon as it has its snapshot.
    ///
    /// # Errors
    /// As [`Self::copy_to`].
    pub fn copy_after(&self, opened: impl FnOnce(), out: &mut impl io::Write) -> Result<(), CopyError> {
        out.write_all(&MAGIC)?;

        // The outer error is that of opening the snapshot, the inner one that of copying it.
        self.read(|txn| {
            opened();

            let mut block = Vec::new();
            for table in Table::ALL.iter().copied() {
                let mut written = Ok(());
                txn.scan(table, b"", &mut |key, value| {
                    encoding::push(&mut block, Write::Put { table, key, value });
                    if block.len() >= BLOCK_BYTES {
                        written = write_block(&mut block, out);
                    }
                    if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                })?;
                written?;
            }
            Ok(write_block(&mut block, out)?)
        })?
    }
}

impl HeedStore {
    /// Changes the store in place for an earlier release. `convert` stages the writes for each row of these tables; they are
    /// committed in batches. Then all rows are unpacked.
    ///
    /// # Errors
    /// If the store fails or `convert` does. The earlier batches stay committed.
    pub fn downgrade(
        mut self,
        tables: &[Table],
        convert: impl Fn(&dyn ReadTxn, (Table, &[u8], &[u8]), &mut WriteBatch) -> Result<(), Halt>,
    ) -> Result<(), Halt> {
        let mut writer = self.writer(Commits::Each);
        for table in tables.iter().copied() {
            let mut next = Some(Vec::new());
            while let Some(from) = next.take() {
                let mut txn = writer.begin()?;
                let mut batch = WriteBatch::default();
                let mut rows = 0;
                try_scan(&txn, table, &from, &mut |key, value| {
                    if rows == CONVERTED_AT_ONCE_MAX {
                        next = Some(key.to_vec());
                        return Ok(ControlFlow::Break(()));
                    }
                    rows += 1;
                    convert(&txn, (table, key, value), &mut batch).map(ControlFlow::Continue)
                })?;

                txn.apply(&batch)?;
                txn.commit()?;
            }
        }

        drop(writer);
        Ok(self.unpack()?)
    }

    fn unpack(&self) -> Result<(), StoreError> {
        let shared = self.opened();
        let mut has_blocks = true;
        while has_blocks {
            shared.grow_if_nearly_full();
            let (mut rows, _growing) = shared.write()?;
            for _ in 0..CONVERTED_AT_ONCE_MAX {
                has_blocks = has_blocks && rows.unpack_one().map_err(|error| store_error(&error))?;
            }
            commit(shared, rows)?;
        }
        Ok(())
    }

    /// Fills a new store from a copy, and closes it. `convert` stages what is stored for each row.
    ///
    /// # Errors
    /// If the copy cannot be read or the store cannot be written. The store is then incomplete.
    pub fn fill_from(
        mut self,
        mut copy: impl BufRead,
        convert: impl Fn((Table, &[u8], &[u8]), &mut WriteBatch) -> Result<(), Halt>,
    ) -> Result<(), CopyError> {
        let mut magic = [0; MAGIC.len()];
        copy.read_exact(&mut magic)?;
        if magic != MAGIC {
            return Err(CopyError::Format);
        }

        let mut writer = self.writer(Commits::Each);
        let mut block = Vec::new();
        while !copy.fill_buf()?.is_empty() {
            read_block(&mut copy, &mut block)?;

            let mut batch = WriteBatch::default();
            for write in encoding::decode(&block) {
                match write.map_err(|_| CopyError::Format)? {
                    Write::Put { table, key, value } if !key.is_empty() => {
                        convert((table, key, value), &mut batch)?
                    }
                    Write::Put { .. } | Write::Delete { .. } => return Err(CopyError::Format),
                }
            }

            let mut txn = writer.begin()?;
            txn.apply(&batch)?;
            txn.commit()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::MapSize;
    use std::path::Path;

    fn fill(path: &Path, copy: &[u8]) -> Result<Vec<u8>, CopyError> {
        let open = || HeedStore::open(path, MapSize::default()).expect("a store");
        open().fill_from(copy, |(table, key, value), out| {
            out.put(table, key, value);
            Ok(())
        })?;
        let mut again = Vec::new();
        open().snapshots().copy_to(&mut again)?;
        Ok(again)
    }

    #[test]
    fn a_copy_of_several_blocks_gives_the_same_store_and_a_cut_one_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = HeedStore::open(&dir.path().join("a"), MapSize::default()).expect("a store");
        let mut batch = WriteBatch::default();
        (0..5_u8).for_each(|nth| batch.put(Table::Saga, &[nth], &vec![nth; VALUE_BYTES_MAX]));
        batch.put(Table::Ended, b"empty", b"");
        let mut txn = store.begin().expect("a transaction");
        txn.apply(&batch).and_then(|()| txn.commit()).expect("committed");
        let mut copy = Vec::new();
        store.snapshots().copy_to(&mut copy).expect("copied");
        assert!(copy.len() > 2 * BLOCK_BYTES);
        assert!(fill(&dir.path().join("b"), &copy).expect("filled") == copy);
        assert!(fill(&dir.path().join("c"), &copy[..copy.len() - 1]).is_err());
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(32))]
        #[test]
        fn a_changed_byte_causes_no_panic(at in 0..30_usize, byte: u8) {
            let (mut block, mut copy) = (Vec::new(), MAGIC.to_vec());
            encoding::push(&mut block, Write::Put { table: Table::Saga, key: b"key", value: b"value" });
            write_block(&mut block, &mut copy).expect("written");
            copy[at] = byte;
            drop(fill(tempfile::tempdir().expect("a directory").path(), &copy));
        }
    }
}
