//! What a split writes. Both sides keep all rows at first, and continue from the same checkpoints with fewer tenants. Then
//! each removes the rows of the other, as those of [erased tenants](crate::erasure::sweep).

use crate::consumer::{Members, PreviousOwner, keys};
use crate::journal::split::Split;
use crate::placement::{Share, Tenants};
use crate::store::STORE_ID;
use crate::wire::stream::{ConsumerName, ConsumerRole};
use crate::{Halt, ReadTxn, Table, WriteBatch};

const ROLES: [ConsumerRole; 3] =
    [ConsumerRole::SagaEvents, ConsumerRole::SagaResults, ConsumerRole::EffectCommands];

/// The partition that a split creates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Child {
    pub partition: u32,
    /// The id of its journal, which also becomes the id of its store.
    pub journal: String,
    pub tenants: Tenants,
}

/// The writes of the parent, and the split with those of the child. No machine may be running.
///
/// `None` if the parent does not have the child's tenants, or is still busy with a recovery or an earlier split.
///
/// # Errors
/// If a row cannot be read.
pub fn divide(parent: u32, child: &Child, txn: &dyn ReadTxn) -> Result<Option<(WriteBatch, Split)>, Halt> {
    let tenants = Share::read(txn)?.tenants;
    let kept = tenants.after_giving(&child.tenants).filter(|_| child.tenants.lacking_in(&tenants).is_none());
    let Some(kept) = kept else { return Ok(None) };
    if Split::unfinished(txn)?.is_some() || is_recovering(parent, txn)? {
        return Ok(None);
    }

    let mut of_parent = WriteBatch::default();
    stage_tenants(parent, kept, &mut of_parent);

    let mut of_child = WriteBatch::default();
    for role in ROLES {
        let [from, to] = [parent, child.partition].map(|number| ConsumerName::new(role, None, number));
        rename(&from, &to, txn, &mut of_child)?;
    }
    stage_tenants(child.partition, child.tenants.clone(), &mut of_child);
    of_child.put(Table::Meta, STORE_ID, child.journal.as_bytes());

    Ok(Some((of_parent, Split::new(child.partition, child.journal.clone(), &of_child))))
}

/// The rows of a recovery cannot be removed by tenant.
fn is_recovering(partition: u32, txn: &dyn ReadTxn) -> Result<bool, Halt> {
    let mut is_recovering = Table::Recovery.has_any(txn, b"")?;

    for role in ROLES {
        let before = PreviousOwner::read(&ConsumerName::new(role, None, partition), txn)?;
        is_recovering |= before.is_some_and(|before| !before.read);
    }
    Ok(is_recovering)
}

fn stage_tenants(partition: u32, tenants: Tenants, batch: &mut WriteBatch) {
    let members = Members { tenants: tenants.clone(), catch_up: None }.encode();
    for role in ROLES {
        batch.put(Table::Meta, &keys::tenants(&ConsumerName::new(role, None, partition)), &members);
    }
    Share { tenants, has_foreign_rows: true }.stage(batch);
}

fn rename(
    from: &ConsumerName,
    to: &ConsumerName,
    txn: &dyn ReadTxn,
    batch: &mut WriteBatch,
) -> Result<(), Halt> {
    for ((table, old), (_, new)) in keys::all(from).into_iter().zip(keys::all(to)) {
        batch.delete(table, &old);
        if let Some(row) = txn.get(table, &old)? {
            batch.put(table, &new, row);
        }
    }
    Ok(())
}
