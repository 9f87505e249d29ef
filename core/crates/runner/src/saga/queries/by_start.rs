//! Reads the keys of instances in the order of their starts. It merges the ranges of the index that can have matching ones.
//!
//! The cost of a page is one seek for each range, and one for each key. There is a range for each tenant, saga, status and step.

use super::filter::{InstanceFilter, Order};
use super::totals::for_each_total;
use crate::saga::index::{TABLE, keys};
use crate::saga::instance::Instance;
use cloudlysis_machine::store::count_prefix;
use cloudlysis_machine::wire::keys::position;
use cloudlysis_machine::{ReadTxn, Result, Wall};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// The first byte of a cursor of this order. No other cursor begins with it.
const CURSOR_MARK: char = '@';

const COMPARED_MAX: u64 = 10_000;

/// The place of an instance in this order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Place {
    started_ms: u64,
    /// The key of its row.
    pub(super) key: Vec<u8>,
}

impl Place {
    pub(super) fn of(key: Vec<u8>, instance: &Instance) -> Self {
        Self { started_ms: instance.started_at().unwrap_or_default().as_ms(), key }
    }

    pub(super) fn to_cursor(&self) -> Vec<u8> {
        [format!("{CURSOR_MARK}{}:", self.started_ms).as_bytes(), &self.key].concat()
    }

    pub(super) fn of_cursor(cursor: &[u8]) -> Option<Self> {
        let (started_ms, key) = str::from_utf8(cursor).ok()?.strip_prefix(CURSOR_MARK)?.split_once(':')?;
        Some(Self { started_ms: started_ms.parse().ok()?, key: key.as_bytes().to_vec() })
    }
}

struct Range {
    /// The common prefix of its entries.
    entries: Vec<u8>,
    /// The common prefix of the keys of their instances.
    instances: Vec<u8>,
}

impl Range {
    /// The smallest key for an entry that is at this place or after it.
    fn first_key_from(&self, place: &Place) -> Vec<u8> {
        let id = match place.key.strip_prefix(&self.instances[..]) {
            Some(id) => id,
            None if place.key < self.instances => &[],
            // Ids are ASCII, so this sorts after all of them.
            None => &[u8::MAX],
        };
        [&self.entries[..], &position(place.started_ms), id].concat()
    }

    fn place_of(&self, entry: &[u8]) -> Option<Place> {
        let (started, id) = entry.strip_prefix(&self.entries[..])?.split_first_chunk()?;
        Some(Place { started_ms: u64::from_be_bytes(*started), key: [&self.instances, id].concat() })
    }
}

/// The remaining instances of a list.
pub(super) struct Merge<'t> {
    txn: &'t dyn ReadTxn,
    is_newest_first: bool,
    /// The remaining places are from `low` on, and before `high`.
    low: Place,
    high: Place,
    /// Each range that has more entries, by its next one.
    heads: BTreeMap<Place, Range>,
}

impl<'t> Merge<'t> {
    /// Begins after the place `after`, or at the beginning.
    pub(super) fn new(txn: &'t dyn ReadTxn, which: &InstanceFilter, after: Option<Place>) -> Result<Self> {
        let at = |time: Wall| Place { started_ms: time.as_ms(), key: Vec::new() };
        let mut merge = Self {
            txn,
            is_newest_first: which.order != Some(Order::Oldest),
            low: at(which.since.unwrap_or_default()),
            high: at(which.until.unwrap_or(Wall::from_ms(u64::MAX))),
            heads: BTreeMap::new(),
        };
        if let Some(after) = after {
            merge.pass(after);
        }

        for (entries, instances) in ranges(txn, which)? {
            merge.read_head(Range { entries, instances })?;
        }
        Ok(merge)
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.heads.is_empty()
    }

    pub(super) fn next_place(&mut self) -> Result<Option<Place>> {
        let head = if self.is_newest_first { self.heads.pop_last() } else { self.heads.pop_first() };
        let Some((place, range)) = head else { return Ok(None) };

        self.pass(place.clone());
        self.read_head(range)?;
        Ok(Some(place))
    }

    /// Leaves out this place, and all that come earlier in the list.
    fn pass(&mut self, mut place: Place) {
        if self.is_newest_first {
            self.high = place.min(self.high.clone());
        } else {
            // A zero byte after a key makes the smallest key that follows it.
            place.key.push(0);
            self.low = place.max(self.low.clone());
        }
    }

    fn read_head(&mut self, range: Range) -> Result<()> {
        let low = range.first_key_from(&self.low);
        let high = range.first_key_from(&self.high);
        if low >= high {
            return Ok(());
        }

        let mut head = None;
        let mut take_first = |entry: &[u8], _: &[u8]| {
            head = range.place_of(entry).filter(|_| entry < &high[..]);
            ControlFlow::Break(())
        };
        if self.is_newest_first {
            self.txn.scan_backwards(TABLE, &low[..]..&high[..], &mut take_first)?;
        } else {
            self.txn.scan(TABLE, &low, &mut take_first)?;
        }

        self.heads.extend(head.map(|head| (head, range)));
        Ok(())
    }
}

/// The range with the fewest entries, as far as their first [`COMPARED_MAX`] show that.
fn shortest(txn: &dyn ReadTxn, mut ranges: Vec<Vec<u8>>) -> Result<Vec<u8>> {
    let mut shortest = ranges.pop().unwrap_or_default();
    for range in ranges {
        let entries = count_prefix(txn, TABLE, &range, COMPARED_MAX)?;
        if entries < count_prefix(txn, TABLE, &shortest, COMPARED_MAX)? {
            shortest = range;
        }
    }
    Ok(shortest)
}

/// The prefixes of the ranges that can have matching instances, each with the prefix of the keys of these.
/// A field usually selects fewer instances than a status does, so its ranges are used if there is one.
fn ranges(txn: &dyn ReadTxn, which: &InstanceFilter) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let terms: Vec<String> = which.fields.iter().map(|(path, text)| keys::term(path, text)).collect();

    let mut ranges = BTreeMap::new();
    let mut choices = BTreeMap::new();
    for_each_total(txn, which.tenant.as_ref(), |total, _| {
        if which.saga.as_ref().is_some_and(|saga| *saga != total.saga) || !which.matches_group(&total.group) {
            return;
        }
        if terms.is_empty() {
            ranges.insert(total.scope.range_of_group(&total.group), total.scope.instances());
        } else {
            let of_terms = terms.iter().map(|term| total.scope.range_of_term(term));
            choices.insert(total.scope.instances(), Vec::from_iter(of_terms));
        }
    })?;

    for (instances, of_terms) in choices {
        ranges.insert(shortest(txn, of_terms)?, instances);
    }
    Ok(ranges)
}
