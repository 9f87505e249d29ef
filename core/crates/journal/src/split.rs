//! A split: a new partition, the child, begins with the rows that its parent has at one message.
//!
//! ```text
//! parent   … turn │ turn │ split │ claim │ turn …                       no purge until the child has purged
//!                            └─► child   claim │ begin │ rows │ end │ turn …
//! ```
//!
//! The split is the only commit point, and also a release. The replicas of the child follow the parent up to there, apply the
//! child's writes, and then follow the child. Its first claim names the hash of the split, so they all have the same rows.
//!
//! - INV-SPLIT-1: a child begins with exactly the rows of its parent at the split, so no turn counts in both or in none.
//! - INV-SPLIT-2: an empty disk can get the rows of a child at any time.

use cloudlysis_machine::store::encoding;
use cloudlysis_machine::{ReadTxn, StoreError, Table, Write, WriteBatch};

/// The row that the parent has from the split until the child no longer needs its journal.
pub(crate) const KEY: &[u8] = b"split";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Split {
    /// The number of the child, and the id of its journal.
    pub partition: u32,
    pub journal: String,
    /// The encoded writes that turn the parent's rows into those of the child.
    pub(crate) writes: Vec<u8>,
}

impl Split {
    #[must_use]
    pub fn new(partition: u32, journal: String, of_child: &WriteBatch) -> Self {
        let mut writes = Vec::new();
        of_child.iter().for_each(|write| encoding::push(&mut writes, write));
        Self { partition, journal, writes }
    }

    /// The split for which the journal of this store must not be purged.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn unfinished(txn: &dyn ReadTxn) -> Result<Option<Self>, StoreError> {
        Ok(txn.get(Table::Meta, KEY)?.and_then(Self::decode))
    }

    /// Lets the parent purge again. The first message of the child must have been purged.
    pub fn stage_end(batch: &mut WriteBatch) {
        batch.delete(Table::Meta, KEY);
    }

    /// Stages what turns the parent's rows into those of the child.
    pub fn stage_child(&self, batch: &mut WriteBatch) {
        encoding::decode(&self.writes).flatten().for_each(|write| batch.push(write));
        Self::stage_end(batch);
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        [&self.partition.to_be_bytes(), self.journal.as_bytes(), &[0], &self.writes].concat()
    }

    fn decode(row: &[u8]) -> Option<Self> {
        let (partition, rest) = row.split_first_chunk()?;
        let (journal, writes) = rest.split_at(rest.iter().position(|byte| *byte == 0)?);
        Some(Self {
            partition: u32::from_be_bytes(*partition),
            journal: String::from_utf8(journal.to_vec()).ok()?,
            writes: writes[1..].to_vec(),
        })
    }

    /// The split among the encoded writes of an entry.
    pub(crate) fn find(writes: &[u8]) -> Option<Self> {
        encoding::decode(writes).flatten().find_map(|write| match write {
            Write::Put { table: Table::Meta, key: KEY, value } => Self::decode(value),
            Write::Put { .. } | Write::Delete { .. } => None,
        })
    }
}
