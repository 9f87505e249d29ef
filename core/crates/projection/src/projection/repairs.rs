//! What operators have done to single events of a version, so that its replacement does the same.
//!
//! Otherwise each erasure would bring back the dead letters that an operator has discarded or edited. A new version of the view
//! starts without repairs, because its definition may not need them.

use super::{ProjectionCx, keys};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::wire::subject::Route;

/// What an operator has done to one message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Repair<'r> {
    Dropped,
    /// With the new body.
    Edited(&'r [u8]),
}

const EDITED: u8 = b'e';

impl<'r> Repair<'r> {
    /// Reads the repair of the message with this subject and sequence.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn read(txn: &'r dyn ReadTxn, version: &Name, subject: &str, seq: u64) -> Result<Option<Self>, Halt> {
        // Most stores have no repair. Then no subject is parsed.
        if Table::Erasure.first_key(txn, keys::REPAIRS.as_bytes())?.is_none() {
            return Ok(None);
        }
        let Some(key) = key_of(version, subject, seq) else { return Ok(None) };

        match txn.get(Table::Erasure, &key)? {
            None => Ok(None),
            Some([]) => Ok(Some(Self::Dropped)),
            Some([EDITED, body @ ..]) => Ok(Some(Self::Edited(body))),
            Some(_) => Err(Table::Erasure.corrupt("the row is not a repair")),
        }
    }

    pub(super) fn record(self, version: &Name, subject: &str, seq: u64, cx: &mut ProjectionCx<'_>) {
        let Some(key) = key_of(version, subject, seq) else { return };
        match self {
            Self::Dropped => cx.put(Table::Erasure, &key, &[]),
            Self::Edited(body) => cx.put(Table::Erasure, &key, &[&[EDITED], body].concat()),
        }
    }

    /// Removes the repairs of an erased aggregate, because an edited body has its data.
    pub(super) fn remove_all(version: &Name, subject: &str, cx: &mut ProjectionCx<'_>) -> Result<(), Halt> {
        let Some(prefix) = prefix_of(version, subject) else { return Ok(()) };
        for key in Table::Erasure.keys(cx.txn(), &prefix, usize::MAX)? {
            cx.delete(Table::Erasure, &key);
        }
        Ok(())
    }
}

fn prefix_of(version: &Name, subject: &str) -> Option<Vec<u8>> {
    let Route::Aggregate { tenant, kind, id } = Route::parse(subject)? else { return None };
    Some(keys::repairs(&tenant, version, &kind, &id))
}

fn key_of(version: &Name, subject: &str, seq: u64) -> Option<Vec<u8>> {
    Some([prefix_of(version, subject)?, seq.to_string().into_bytes()].concat())
}
