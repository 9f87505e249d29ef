//! Walks over the blocked keys, and searches the dead letters of one key.

use super::rows::MessageRow;
use super::{DeadLetterKey, DeadLetters};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Wall;

/// The result of [`DeadLetters::newest`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Newest {
    pub stream_seq: u64,
    pub parked_at: Wall,
}

impl DeadLetters {
    /// The first blocked key after these bytes.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn key_after(txn: &dyn ReadTxn, after: &[u8]) -> Result<Option<DeadLetterKey>, Halt> {
        Ok(Table::DeadLetterKey.first_key(txn, &[after, &[0]].concat())?.map(DeadLetterKey))
    }

    /// Calls `find` with the subject and body of each message of a key, in order, and returns its first result.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn search<T>(
        txn: &dyn ReadTxn,
        key: &DeadLetterKey,
        find: impl FnMut(&str, &[u8]) -> Option<T>,
    ) -> Result<Option<T>, Halt> {
        Self::search_all(txn, &DeadLetterKey(key.prefix()), find)
    }

    /// The same for the messages of all keys that begin with `prefix`.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn search_all<T>(
        txn: &dyn ReadTxn,
        prefix: &DeadLetterKey,
        mut find: impl FnMut(&str, &[u8]) -> Option<T>,
    ) -> Result<Option<T>, Halt> {
        for row in Table::DeadLetter.rows(txn, &prefix.0) {
            let (_, row) = row?;
            let (record, body) = MessageRow::decode(&row)?;
            if let Some(found) = find(&record.subject, body) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The last sequence and the last time among the messages of all keys that begin with `prefix`.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn newest(txn: &dyn ReadTxn, prefix: &DeadLetterKey) -> Result<Option<Newest>, Halt> {
        let mut newest: Option<Newest> = None;
        for row in Table::DeadLetter.rows(txn, &prefix.0) {
            let (MessageRow { stream_seq, parked_at, .. }, _) = MessageRow::decode(&row?.1)?;
            let newest = newest.get_or_insert(Newest { stream_seq, parked_at });
            newest.stream_seq = newest.stream_seq.max(stream_seq);
            newest.parked_at = newest.parked_at.max(parked_at);
        }
        Ok(newest)
    }
}
