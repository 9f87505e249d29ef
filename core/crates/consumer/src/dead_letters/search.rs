//! Walks over the blocked keys, and searches the dead letters of one key.

use super::rows::MessageRow;
use super::{DeadLetterKey, DeadLetters};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, try_scan};
use std::ops::ControlFlow;

impl DeadLetters {
    /// The first blocked key after these bytes.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn key_after(txn: &dyn ReadTxn, after: &[u8]) -> Result<Option<DeadLetterKey>, Halt> {
        let mut found = None;
        txn.scan(Table::DeadLetterKey, &[after, &[0]].concat(), &mut |key, _| {
            found = Some(DeadLetterKey(key.to_vec()));
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    /// Calls `find` with the subject and body of each message of a key, in order, and returns its first result.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn search<T>(
        txn: &dyn ReadTxn,
        key: &DeadLetterKey,
        mut find: impl FnMut(&str, &[u8]) -> Option<T>,
    ) -> Result<Option<T>, Halt> {
        let prefix = key.prefix();
        let mut found = None;
        try_scan(txn, Table::DeadLetter, &prefix, &mut |row, message| {
            if !row.starts_with(&prefix) {
                return Ok(ControlFlow::Break(()));
            }
            let (record, body) = MessageRow::decode(message)?;
            found = find(&record.subject, body);
            Ok(if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(found)
    }
}
