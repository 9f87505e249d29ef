//! Functions for lists and objects.

use super::call::Call;
use super::conversions::{digits_of, printed};
use super::strings;
use crate::values::arithmetic::{calculate, exact};
use crate::values::compare;
use crate::values::decimal::Decimal;
use crate::values::fault::{Fault, Outcome};
use crate::values::meter::Meter;
use crate::values::operators::Operator;
use crate::values::types::Kind;
use crate::values::value::{List, Origin, Text, Value, key_order};
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// The maximum number of items that `lists.range` creates.
const RANGE_MAX: i64 = 100_000;

/// The number of characters, bytes, items or fields.
pub(super) fn size<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let count = match call.value(0) {
        Value::String(text) => call.meter.read(text.len()).map(|()| text.chars().count())?,
        Value::Bytes(bytes) => bytes.len(),
        Value::List(list) => list.len(),
        Value::Map(map) => map.len(),
        other @ (Value::Null
        | Value::Bool(_)
        | Value::Int(_)
        | Value::UInt(_)
        | Value::Double(_)
        | Value::Decimal(_)
        | Value::Timestamp(_)
        | Value::Duration(_)
        | Value::Optional(_)
        | Value::Type(_)) => return Err(Fault::expected("a string, a list or an object", other)),
    };
    Ok(Value::count(count))
}

pub(super) fn first<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    Value::optional(call.list(0)?.get(0), call.meter)
}

pub(super) fn last<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let list = call.list(0)?;
    Value::optional(list.get(list.len().saturating_sub(1)), call.meter)
}

/// The integers from 0 up to, but without, the argument.
pub(super) fn range<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let count = call.integer(0)?;
    if !(0..=RANGE_MAX).contains(&count) {
        return Err(Fault::of_value_quoting(|quoting| {
            format!("{} is not a number from 0 to {RANGE_MAX}", quoting.value(count))
        }));
    }

    call.meter.charge(count as usize)?;
    call.new_list((0..count).map(Value::Int).collect())
}

pub(super) fn slice<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let list = call.list(0)?;
    let start = call.integer(1)?;
    let end = call.integer(2)?;

    let bounds = usize::try_from(start).ok().zip(usize::try_from(end).ok());
    let Some((first, after)) = bounds.filter(|(first, after)| first <= after && *after <= list.len()) else {
        return Err(Fault::of_value_quoting(|quoting| {
            format!(
                "{} to {} is no part of a list with {} items",
                quoting.value(start),
                quoting.value(end),
                list.len()
            )
        }));
    };
    call.meter.charge(2 * (after - first))?;
    call.new_list((first..after).filter_map(|position| list.get(position)).collect())
}

pub(super) fn reverse<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    if call.value(0).as_text().is_some() {
        return strings::convert(call, |text| text.chars().rev().collect());
    }

    let mut items = call.items(0)?;
    items.reverse();
    call.new_list(items)
}

/// Puts the items of inner lists in their place. A second argument says on how many levels.
pub(super) fn flatten<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let levels = call.optional_integer(1)?.unwrap_or(1);
    if levels < 0 {
        return Err(Fault::of_value("the depth is negative"));
    }

    let mut items = Vec::new();
    push_flattened(call.list(0)?, levels, &mut items, call.meter)?;
    call.new_list(items)
}

fn push_flattened<'a>(
    list: &List<'a>,
    levels: i64,
    out: &mut Vec<Value<'a>>,
    meter: &mut Meter,
) -> Outcome<()> {
    meter.charge(2 * list.len())?;
    for item in list.iter() {
        if let Value::List(inner) = &item
            && levels > 0
        {
            push_flattened(inner, levels - 1, out, meter)?;
        } else {
            out.push(item);
        }
    }
    Ok(())
}

pub(super) fn sort<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let items = call.items(0)?;
    let sorted = compare::sort(&items, &items, call.meter)?;
    call.new_list(sorted)
}

/// The first of the items that come first in this order.
pub(super) fn extreme<'a>(items: Vec<Value<'a>>, wanted: Ordering, meter: &mut Meter) -> Outcome<Value<'a>> {
    meter.charge(items.len())?;

    let mut items = items.into_iter();
    let mut found = items.next().ok_or_else(|| Fault::of_value("the list is empty"))?;
    for item in items {
        if compare::order(&item, &found, meter)? == wanted {
            found = item;
        }
    }
    Ok(found)
}

pub(super) fn min<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    extreme(call.items(0)?, Ordering::Less, call.meter)
}

pub(super) fn max<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    extreme(call.items(0)?, Ordering::Greater, call.meter)
}

/// The sum of numbers or durations; 0 for an empty list.
pub(super) fn sum<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let mut sum = None;
    for item in call.list(0)?.iter() {
        call.meter.charge(2)?;
        let item = addend(item, call.meter)?;
        sum = Some(match sum {
            Some(sum) => calculate(Operator::Add, false, [&sum, &item], call.meter)?,
            None => item,
        });
    }
    Ok(sum.unwrap_or(Value::Int(0)))
}

/// A string in a sum can only be meant as an amount or a duration.
fn addend<'a>(item: Value<'a>, meter: &mut Meter) -> Outcome<Value<'a>> {
    let Some(text) = item.as_text() else {
        let can_be_added = item.kind().is_number() || matches!(item, Value::Duration(_) | Value::List(_));
        return if can_be_added { Ok(item) } else { Err(Fault::expected("a number or a duration", &item)) };
    };

    if let Some(amount) = text.parsed(Kind::Decimal, meter)? {
        return Ok(amount);
    }
    let no_addend = || {
        Fault::of_value_quoting(|quoting| {
            format!("{} is neither a number nor a duration; `join` joins strings", item.shown(quoting))
        })
    };
    text.parsed(Kind::Duration, meter)?.ok_or_else(no_addend)
}

pub(super) fn keys<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let entries = call.map(0)?.entries(call.meter)?;
    call.new_list(entries.into_iter().map(|(key, _)| key).collect())
}

pub(super) fn values<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let entries = call.map(0)?.entries(call.meter)?;
    call.new_list(entries.into_iter().map(|(_, value)| value).collect())
}

/// `a.merge(b)`: the fields of both. The value of `b` counts if both have a field.
pub(super) fn merge<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let base = call.map(0)?.entries(call.meter)?;
    let mut changes = call.map(1)?.entries(call.meter)?;
    changes.retain(|(_, value)| !matches!(value, Value::Optional(None)));

    // An object from JSON has the key 1 as "1".
    let has_string_keys = base.first().is_some_and(|(key, _)| key.as_text().is_some());
    if has_string_keys && changes.first().is_some_and(|(key, _)| key.as_text().is_none()) {
        for (key, _) in &mut changes {
            let name = key.key_text().unwrap_or_default();
            call.meter.create(name.len())?;
            *key = Value::String(Text::Shared(name.into(), Origin::Key));
        }
        crate::values::value::sort_by_key(&mut changes, call.meter)?;
        changes.dedup_by(|(later, _), (earlier, _)| key_order(later, earlier).is_eq());
    }

    let mut merged = Vec::with_capacity(base.len() + changes.len());
    let mut changes = changes.into_iter().peekable();
    for (key, value) in base {
        call.meter.read(key.as_str().map_or(0, str::len))?;
        merged.extend(std::iter::from_fn(|| changes.next_if(|(other, _)| key_order(other, &key).is_lt())));
        merged.push(changes.next_if(|(other, _)| key_order(other, &key).is_eq()).unwrap_or((key, value)));
    }
    merged.extend(changes);
    Value::sorted_map(merged, call.meter)
}

/// Some values, in which equal ones can be found quickly.
struct Set<'a> {
    /// The identities of the values.
    identities: BTreeSet<String>,
    /// The values, if they must be compared one by one instead.
    values: Option<Vec<Value<'a>>>,
}

impl<'a> Set<'a> {
    /// An empty set for these values. A string can equal a value of another kind, and then no identity is the same for both.
    fn for_values<'v>(values: impl Iterator<Item = &'v Value<'a>> + Clone) -> Self
    where
        'a: 'v,
    {
        let is_plain_string = |value: &Value<'_>| value.as_text().is_some_and(|text| !text.is_typed());
        let has_string = values.clone().any(is_plain_string);
        let has_other = values.clone().any(|value| !is_plain_string(value) && value.kind() != Kind::Null);
        Self { identities: BTreeSet::new(), values: (has_string && has_other).then(Vec::new) }
    }

    fn contains(&self, value: &Value<'a>, meter: &mut Meter) -> Outcome<bool> {
        let Some(values) = &self.values else {
            return Ok(self.identities.contains(&self.identity(value, meter)?));
        };
        for own in values {
            meter.charge(1)?;
            if compare::equals(own, value, meter)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the value is new.
    fn insert(&mut self, value: &Value<'a>, meter: &mut Meter) -> Outcome<bool> {
        if self.values.is_none() {
            return Ok(self.identities.insert(self.identity(value, meter)?));
        }

        let is_new = !self.contains(value, meter)?;
        self.values.iter_mut().filter(|_| is_new).for_each(|values| values.push(value.clone()));
        Ok(is_new)
    }

    /// A string that is the same for equal values. Takes the gas for a search with it.
    fn identity(&self, value: &Value<'_>, meter: &mut Meter) -> Outcome<String> {
        let mut identity = String::new();
        push_identity(value, &mut identity, meter)?;

        let comparisons = self.identities.len().max(1).ilog2() as usize;
        meter.charge(2 + comparisons / 2)?;
        meter.read(identity.len() * comparisons)?;
        Ok(identity)
    }
}

fn push_identity(value: &Value<'_>, out: &mut String, meter: &mut Meter) -> Outcome<()> {
    let value = value.restored(meter)?;
    let (tag, text) = match &value {
        Value::Optional(Some(content)) => return push_identity(content, out, meter),
        Value::Null | Value::Optional(None) => ('0', String::new()),
        Value::String(text) => ('s', text.to_string()),
        Value::Type(name) => ('t', (*name).to_owned()),
        Value::Bytes(bytes) => ('b', meter.scan(bytes.len()).map(|()| strings::hex(bytes))?),
        Value::Bool(_) | Value::Timestamp(_) | Value::Duration(_) => {
            ('v', printed(&value, meter)?.unwrap_or_default())
        }
        Value::Int(_) | Value::UInt(_) | Value::Double(_) | Value::Decimal(_) => {
            ('n', shortest_digits(&value, meter)?)
        }
        Value::List(list) => {
            list.iter().try_for_each(|item| push_identity(&item, out, meter))?;
            ('l', list.len().to_string())
        }
        Value::Map(map) => {
            map.iter().flat_map(<[_; 2]>::from).try_for_each(|part| push_identity(&part, out, meter))?;
            ('m', map.len().to_string())
        }
    };

    // With the length after each part, the identity can be read from its end in only one way.
    meter.copy(2 * text.len())?;
    meter.charge(2)?;
    out.extend([text.as_str(), ":", &text.len().to_string(), tag.encode_utf8(&mut [0; 4])]);
    Ok(())
}

/// `2`, `2.0` and `decimal('2.00')` have the same digits.
fn shortest_digits(number: &Value<'_>, meter: &mut Meter) -> Outcome<String> {
    if let Some(integer) = number.as_integer() {
        return Ok(integer.to_string());
    }

    let digits = exact(number).map(|decimal: Decimal| decimal.shortest(0).to_string());
    meter.charge(16)?;
    digits.map_or_else(|| digits_of(number, meter), Ok)
}

/// Removes repeated items. The first of equal items stays.
pub(super) fn distinct<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let items = call.items(0)?;
    let mut seen = Set::for_values(items.iter());

    let mut kept = Vec::new();
    for item in items {
        if seen.insert(&item, call.meter)? {
            kept.push(item);
        }
    }
    call.new_list(kept)
}

/// For each item of the list at `asked`: whether the list at `known` has it.
fn memberships(call: &mut Call<'_, '_>, known: usize, asked: usize) -> Outcome<Vec<bool>> {
    let known = call.items(known)?;
    let asked = call.items(asked)?;

    let mut set = Set::for_values(known.iter().chain(&asked));
    for item in &known {
        set.insert(item, call.meter)?;
    }
    asked.iter().map(|item| set.contains(item, call.meter)).collect()
}

pub(super) fn contains_all<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    Ok(Value::Bool(!memberships(call, 0, 1)?.contains(&false)))
}

pub(super) fn equivalent<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let both = [memberships(call, 0, 1)?, memberships(call, 1, 0)?].concat();
    Ok(Value::Bool(!both.contains(&false)))
}

pub(super) fn intersects<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    Ok(Value::Bool(memberships(call, 0, 1)?.contains(&true)))
}
