//! Functions for lists, and those that macros call for lists.

use super::objects::new_object;
use super::{Answer, Operands, exactly, failed, items_of, new_list, text_of, whole_of, wrong_type};
use crate::program::gas::{spend, spend_text};
use crate::program::operations::{add, compare};
use crate::program::value::from_cel;
use cel::ExecutionError;
use cel::common::types::{CelBool, CelInt, CelList, CelOptional};
use cel::common::value::{CowVal, Val};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of items that `lists.range` creates.
const RANGE_MAX: i64 = 100_000;

type Items<'v> = Vec<Box<dyn Val + 'v>>;

/// The items of the only operand, which must be a list.
fn only_list<'b, 'v>(function: &str, operands: Operands<'b, 'v>) -> Result<Items<'v>, ExecutionError> {
    let [list] = exactly(operands)?;
    items_of(function, list)
}

/// Sorts by a key. Items with equal keys keep their order.
fn sort_by<'v, T>(
    function: &str,
    items: &mut [T],
    key: impl Fn(&T) -> &(dyn Val + 'v),
) -> Result<(), ExecutionError> {
    // A sort makes about n · log₂ n comparisons.
    spend(items.len() as u64 * u64::from(items.len().max(2).ilog2()))?;
    // Every item must be comparable with the first one, or the order would be undefined.
    if let Some((first, rest)) = items.split_first() {
        for item in rest {
            compare(key(first), key(item)).map_err(|detail| failed(function, detail))?;
        }
    }
    items.sort_by(|left, right| compare(key(left), key(right)).unwrap_or(Ordering::Equal));
    Ok(())
}

pub(super) fn sort<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let mut items = only_list("sort", operands)?;
    sort_by("sort", &mut items, |item| item.as_ref())?;
    Ok(new_list(items))
}

/// Key and item of each pair of a list.
fn keyed<'b, 'v>(
    function: &str,
    operands: Operands<'b, 'v>,
) -> Result<Vec<[Box<dyn Val + 'v>; 2]>, ExecutionError> {
    only_list(function, operands)?
        .into_iter()
        .map(|pair| exactly(items_of(function, CowVal::Owned(pair))?))
        .collect()
}

/// `list.sortBy(x, key)`.
pub(super) fn sort_pairs<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let mut pairs = keyed("sortBy", operands)?;
    sort_by("sortBy", &mut pairs, |[key, _]| key.as_ref())?;
    Ok(new_list(pairs.into_iter().map(|[_, item]| item).collect()))
}

/// `list.groupBy(x, key)`: an object with a list of items for each key.
pub(super) fn group<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let mut groups: BTreeMap<String, Items<'v>> = BTreeMap::new();
    for [key, item] in keyed("groupBy", operands)? {
        groups.entry(text_of("groupBy", key.as_ref())?.to_owned()).or_default().push(item);
    }
    let lists =
        groups.into_iter().map(|(key, items)| (key, Box::new(CelList::from(items)) as Box<dyn Val + 'v>));
    Ok(new_object(lists.collect()))
}

/// Removes repeated items. The first of equal items stays.
pub(super) fn distinct<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let mut seen = BTreeSet::new();
    let mut out = Vec::new();
    for item in only_list("distinct", operands)? {
        if seen.insert(identity("distinct", item.as_ref())?) {
            out.push(item);
        }
    }
    Ok(new_list(out))
}

/// A text that is the same for equal values.
fn identity(function: &str, value: &dyn Val) -> Result<String, ExecutionError> {
    let json = from_cel(value).map_err(|error| failed(function, error.to_string()))?;
    let text = match json.as_f64().filter(|number| number.fract() == 0.0) {
        // `2` and `2.0` are equal.
        Some(number) if json.is_f64() => format!("{number:.0}"),
        Some(_) | None => json.to_string(),
    };
    spend_text(text.len())?;
    Ok(text)
}

fn set_of(function: &str, list: CowVal<'_, '_>) -> Result<BTreeSet<String>, ExecutionError> {
    items_of(function, list)?.iter().map(|item| identity(function, item.as_ref())).collect()
}

fn boolean<'b, 'v>(value: bool) -> CowVal<'b, 'v> {
    CowVal::owned(CelBool::from(value))
}

pub(super) fn contains_all<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [all, part] = exactly(operands)?;
    Ok(boolean(set_of("sets.contains", all)?.is_superset(&set_of("sets.contains", part)?)))
}

pub(super) fn equivalent<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [left, right] = exactly(operands)?;
    Ok(boolean(set_of("sets.equivalent", left)? == set_of("sets.equivalent", right)?))
}

pub(super) fn intersects<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [left, right] = exactly(operands)?;
    Ok(boolean(!set_of("sets.intersects", left)?.is_disjoint(&set_of("sets.intersects", right)?)))
}

fn optional<'b, 'v>(item: Option<Box<dyn Val + 'v>>) -> CowVal<'b, 'v> {
    CowVal::owned(item.map_or_else(CelOptional::none, CelOptional::of))
}

pub(super) fn first<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    Ok(optional(only_list("first", operands)?.into_iter().next()))
}

pub(super) fn last<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    Ok(optional(only_list("last", operands)?.pop()))
}

/// The sum of numbers, decimals or durations; 0 for an empty list.
pub(super) fn sum<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let mut items = only_list("sum", operands)?.into_iter();
    let Some(first) = items.next() else { return Ok(CowVal::owned(CelInt::from(0))) };
    items.try_fold(CowVal::Owned(first), |sum, item| add(sum, CowVal::Owned(item)))
}

/// The item that comes first in this order.
fn extreme<'b, 'v>(function: &str, operands: Operands<'b, 'v>, wanted: Ordering) -> Answer<'b, 'v> {
    let mut items = only_list(function, operands)?.into_iter();
    let mut found = items.next().ok_or_else(|| failed(function, "the list is empty"))?;
    for item in items {
        if compare(item.as_ref(), found.as_ref()).map_err(|detail| failed(function, detail))? == wanted {
            found = item;
        }
    }
    Ok(CowVal::Owned(found))
}

pub(super) fn min<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    extreme("min", operands, Ordering::Less)
}

pub(super) fn max<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    extreme("max", operands, Ordering::Greater)
}

/// The whole numbers from 0 up to, but without, the operand.
pub(super) fn range<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [count] = exactly(operands)?;
    let count = whole_of("lists.range", count.as_ref())?;
    if !(0..=RANGE_MAX).contains(&count) {
        return Err(failed("lists.range", format!("{count} is not a number from 0 to {RANGE_MAX}")));
    }
    spend(count.unsigned_abs())?;
    Ok(new_list((0..count).map(|number| Box::new(CelInt::from(number)) as Box<dyn Val + 'v>).collect()))
}

/// How many conditions of a list are true, and how many there are in all.
fn count_true(function: &str, operands: Operands<'_, '_>) -> Result<(usize, usize), ExecutionError> {
    let conditions = only_list(function, operands)?;
    let mut count = 0;
    for condition in &conditions {
        let condition = condition.as_ref();
        let is_true = condition.downcast_ref::<CelBool>().map(|condition| *condition.inner());
        count += usize::from(is_true.ok_or_else(|| wrong_type(function, "a condition", condition))?);
    }
    Ok((count, conditions.len()))
}

pub(super) fn all<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    count_true("all", operands).map(|(count, total)| boolean(count == total))
}

pub(super) fn exists<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    count_true("exists", operands).map(|(count, _)| boolean(count > 0))
}

pub(super) fn exists_one<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    count_true("existsOne", operands).map(|(count, _)| boolean(count == 1))
}
