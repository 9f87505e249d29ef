//! Finds the few instances that can match a filter, so that a list of a rare problem does not read all open ones.
//!
//! A list reads these in its usual order, with its usual cursors. So each page can choose its own way.
//!
//! Limit: [`CANDIDATES_MAX`] instances. With more, the functions return `None`.

use super::by_start::{Merge, Place};
use super::census::instances_with;
use super::filter::{InstanceFilter, Order, StatusFilter};
use crate::saga::Owned;
use crate::saga::instance::INSTANCES;
use cloudlysis_machine::{ReadTxn, Result};
use std::collections::BTreeSet;

const CANDIDATES_MAX: usize = 4_000;

/// The instances that may wait for the cause of the filter, in the order of their starts, and after the place `after`.
pub(super) fn with_cause(
    txn: &dyn ReadTxn,
    which: &InstanceFilter,
    after: Option<&Place>,
) -> Result<Option<Vec<Place>>> {
    let (Some(cause), Some(moment)) = (which.cause, &which.moment) else { return Ok(None) };
    let found = instances_with(txn, which.tenant.as_ref(), cause, &moment.delays, CANDIDATES_MAX)?;
    let Some(found) = found else { return Ok(None) };

    let mut places = BTreeSet::new();
    for key in found {
        // An instance whose first event is a dead letter has no row.
        if let Some(instance) = INSTANCES.get(txn, &key)? {
            places.insert(Place::of(key, &instance));
        }
    }

    Ok(Some(if which.order == Some(Order::Oldest) {
        places.into_iter().filter(|place| after.is_none_or(|after| place > after)).collect()
    } else {
        places.into_iter().rev().filter(|place| after.is_none_or(|after| place < after)).collect()
    }))
}

/// The stuck or the paused instances, as their prefixes in `saga_cause`. The index must be complete.
pub(super) fn with_status(txn: &dyn ReadTxn, which: &InstanceFilter) -> Result<Option<BTreeSet<Vec<u8>>>> {
    if !matches!(which.status, Some(StatusFilter::Stuck | StatusFilter::Paused)) {
        return Ok(None);
    }

    let mut merge = Merge::new(txn, which, None)?;
    let mut prefixes = BTreeSet::new();
    for _ in 0..=CANDIDATES_MAX {
        let Some(place) = merge.next_place()? else { return Ok(Some(prefixes)) };
        prefixes.insert(Owned::Causes.key(&place.key, b""));
    }
    Ok(None)
}
