//! The oracles of the club.
//!
//! | file | checks | invariants |
//! |---|---|---|
//! | `histories` | every history of an instance, against the times of the broker | INV-TIME-1, INV-TIME-2, INV-RENEW-4 |
//! | `runs` | the start of every run, and all bills at the end | INV-RENEW-1 to 3 |
//! | `recovery` | every command and call after the runner was lost | INV-SAGA-17, INV-SAGA-18, INV-EFF-11 |
//! | `receivers` | every call, and how long it has waited | INV-EFF-12 to 17 |
//! | `members` | every state of a member, against a fresh fold | INV-AGG-6 |

pub(super) mod histories;
pub(super) mod members;
pub(super) mod receivers;
pub(super) mod recovery;
pub(super) mod runs;

use crate::club::SAGAS;
use cloudlysis_core::Table;
use cloudlysis_core::saga::{Instance, keys};
use cloudlysis_io_sim::store::Change;

/// Whether this is the key of an instance of the club.
pub(super) fn is_of_club(key: &[u8]) -> bool {
    keys::parse_saga(key).is_some_and(|(_, saga, _)| SAGAS.contains(&saga.as_str()))
}

/// The instances of the club that a turn has written. Other oracles report rows that cannot be read.
pub(super) fn written(changes: &[Change]) -> impl Iterator<Item = (&Change, Instance)> {
    let rows = changes.iter().filter(|change| change.table == Table::Saga && is_of_club(&change.key));
    rows.filter_map(|change| Some((change, Instance::decode(change.after.as_ref()?).ok()?)))
}
