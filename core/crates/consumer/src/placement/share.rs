//! The tenants of a runner's partition after a split. They are a row of its store, so the journal orders each change with the turns.
//!
//! A projection node has this row only to finish removing the views of a tenant that has moved.

use super::Tenants;
use crate::erasure::Erased;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json;
use cloudlysis_machine::store::{ReadTxn, Table, WriteBatch};
use serde::{Deserialize, Serialize};

const KEY: &[u8] = b"share";

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Share {
    pub tenants: Tenants,
    /// Whether the store still has rows of tenants that belong to the other side of a split.
    pub has_foreign_rows: bool,
}

#[derive(Serialize, Deserialize)]
struct Row {
    tenants: String,
    has_foreign_rows: bool,
}

impl Share {
    /// A store that was never split has all tenants.
    ///
    /// # Errors
    /// If the row cannot be read.
    pub fn read(txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let Some(row) = txn.get(Table::Meta, KEY)? else { return Ok(Self::default()) };
        let share = json::decode(row).ok().and_then(|Row { tenants, has_foreign_rows }| {
            Some(Self { tenants: Tenants::decode(&tenants)?, has_foreign_rows })
        });
        share.ok_or_else(|| Halt::Corrupt {
            table: Table::Meta,
            detail: "the tenants of the partition".to_owned(),
        })
    }

    /// Removes the ids of erased tenants from the row.
    ///
    /// # Errors
    /// If the row cannot be read.
    pub fn erase_names(erased: &Erased, txn: &dyn ReadTxn, batch: &mut WriteBatch) -> Result<(), Halt> {
        let share = Self::read(txn)?;
        let tenants = share.tenants.without(erased);
        if tenants != share.tenants {
            Self { tenants, ..share }.stage(batch);
        }
        Ok(())
    }

    pub fn stage(&self, batch: &mut WriteBatch) {
        let row = Row { tenants: self.tenants.encode(), has_foreign_rows: self.has_foreign_rows };
        batch.put(Table::Meta, KEY, &json::encode(&row));
    }
}
