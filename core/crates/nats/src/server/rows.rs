//! The rows of the accounts. All accounts share one store, so that one commit serves all of them.
//!
//! ```text
//!  <key>                 a row of the first account that had JetStream; the row `jetstream_account` in `meta` names it
//!  ~<account>/<key>      a row of another account
//! ```
//!
//! Stores of earlier releases have only the first kind. A machine sees the rows of its account without the prefix, and
//! no others. The table `meta` is shared.

use crate::jetstream::ACCOUNT_MARK;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::StoreError;
use cloudlysis_machine::marks::MarkCounts;
use cloudlysis_machine::store::{ReadTxn, Table, Visit, Write, WriteBatch, count_prefix};
use cloudlysis_machine::wire::token;
use std::ops::ControlFlow;

/// The key in [`Table::Meta`] of the name of the account whose rows have no prefix.
pub(super) const FIRST_ACCOUNT: &[u8] = b"jetstream_account";

/// The account whose rows have no prefix, if the store says so.
pub(super) fn first_account(txn: &dyn ReadTxn) -> Result<Option<String>, StoreError> {
    let name = txn.get(Table::Meta, FIRST_ACCOUNT)?;
    Ok(name.map(|name| String::from_utf8_lossy(name).into_owned()))
}

/// Whether an earlier release wrote streams into this store. It did not record to which account they belong.
///
/// # Errors
/// If the store cannot be read.
pub fn has_streams_without_account(txn: &dyn ReadTxn) -> Result<bool, StoreError> {
    Ok(first_account(txn)?.is_none() && count_prefix(txn, Table::JsStream, b"", 1)? > 0)
}

/// What the keys of an account begin with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Prefix(Vec<u8>);

impl Prefix {
    pub(super) const FIRST: Self = Self(Vec::new());

    pub(super) fn of(account: &str) -> Self {
        Self([&[ACCOUNT_MARK], token::escape(account).as_bytes(), b"/"].concat())
    }

    fn of_table(&self, table: Table) -> &[u8] {
        if table == Table::Meta { b"" } else { &self.0 }
    }

    fn key(&self, table: Table, key: &[u8]) -> Vec<u8> {
        [self.of_table(table), key].concat()
    }

    /// Calls `read` with the rows of the account.
    pub(super) fn read<R>(&self, txn: &dyn ReadTxn, read: impl FnOnce(&dyn ReadTxn) -> R) -> R {
        if self.0.is_empty() { read(txn) } else { read(&AccountRows { prefix: self, txn }) }
    }

    /// Runs a step of the account's machine, like [`Cx::within`].
    pub(super) fn within<I, O, CI, CO, R>(
        &self,
        cx: &mut Cx<'_, I, O>,
        wrap_input: impl Fn(CI) -> I,
        outputs: &mut Vec<CO>,
        run: impl FnOnce(&mut Cx<'_, CI, CO>) -> R,
    ) -> R {
        if self.0.is_empty() {
            return cx.within(wrap_input, outputs, run);
        }

        let rows = AccountRows { prefix: self, txn: cx.txn() };
        let mut writes = WriteBatch::default();
        let mut follow_ups: Vec<CI> = Vec::new();
        // JetStream counts no marks.
        let mut marks = MarkCounts::default();
        let result = run(&mut Cx::new(&rows, &mut writes, &mut marks, &mut follow_ups, outputs));

        for write in writes.iter() {
            match write {
                Write::Put { table, key, value } => cx.put(table, &self.key(table, key), value),
                Write::Delete { table, key } => cx.delete(table, &self.key(table, key)),
            }
        }
        follow_ups.into_iter().for_each(|input| cx.then(wrap_input(input)));
        result
    }
}

struct AccountRows<'r> {
    prefix: &'r Prefix,
    txn: &'r dyn ReadTxn,
}

impl ReadTxn for AccountRows<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        self.txn.get(table, &self.prefix.key(table, key))
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        let prefix = self.prefix.of_table(table);
        self.txn.scan(table, &self.prefix.key(table, from), &mut |key, value| {
            key.strip_prefix(prefix).map_or(ControlFlow::Break(()), |key| visit(key, value))
        })
    }

    fn scan_keys(
        &self,
        table: Table,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let prefix = self.prefix.of_table(table);
        self.txn.scan_keys(table, &self.prefix.key(table, from), &mut |key| {
            key.strip_prefix(prefix).map_or(ControlFlow::Break(()), &mut *visit)
        })
    }
}
