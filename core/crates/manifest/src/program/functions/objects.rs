//! Functions for objects, and those that macros call for objects.

use super::{Answer, Operands, cloned_items, exactly, items_of, new_list, text_of, wrong_type};
use crate::program::gas::{spend, spend_text};
use crate::program::value::{Object, as_text};
use cel::ExecutionError;
use cel::common::types::{CelInt, CelList, CelNull, CelString, Kind};
use cel::common::value::{CowVal, Val};
use std::collections::BTreeMap;

/// The fields of an object, in order.
fn fields_of<'v>(
    function: &str,
    object: &(dyn Val + 'v),
) -> Result<BTreeMap<String, Box<dyn Val + 'v>>, ExecutionError> {
    let (Kind::Map, Some(values)) = (object.get_type().kind(), object.as_indexer()) else {
        return Err(wrong_type(function, "an object", object));
    };
    let keys = cloned_items(object);
    spend(keys.len() as u64)?;
    keys.into_iter()
        .map(|key| Ok((text_of(function, key.as_ref())?.to_owned(), values.get(key.as_ref())?.into_owned())))
        .collect()
}

pub(super) fn new_object<'b, 'v>(fields: BTreeMap<String, Box<dyn Val + 'v>>) -> CowVal<'b, 'v> {
    CowVal::owned(Object::built(fields))
}

/// The number of characters, items or fields.
pub(super) fn size<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [value] = exactly(operands)?;
    if let Some(text) = as_text(value.as_ref()) {
        spend_text(text.len())?;
        return Ok(CowVal::owned(CelInt::from(i64::try_from(text.chars().count()).unwrap_or(i64::MAX))));
    }
    if let Some(bytes) = value.downcast_ref::<cel::common::types::CelBytes>() {
        return Ok(CowVal::owned(CelInt::from(i64::try_from(bytes.inner().len()).unwrap_or(i64::MAX))));
    }
    match value.as_sizer() {
        Some(sizer) => Ok(CowVal::owned(sizer.size())),
        None => Err(wrong_type("size", "text, a list or an object", value.as_ref())),
    }
}

/// `object.get(field, default)`: the default if the field is missing, or if there is no object.
pub(super) fn get<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [object, key, default] = exactly(operands)?;
    if object.downcast_ref::<CelNull>().is_some() {
        return Ok(default);
    }
    let Some(fields) = object.as_indexer() else {
        return Err(wrong_type("get", "an object", object.as_ref()));
    };
    match fields.get(key.as_ref()) {
        Ok(value) => Ok(CowVal::Owned(value.into_owned())),
        Err(ExecutionError::NoSuchKey(_) | ExecutionError::IndexOutOfBounds(_)) => Ok(default),
        Err(error) => Err(error),
    }
}

pub(super) fn keys<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [object] = exactly(operands)?;
    let names = fields_of("keys", object.as_ref())?.into_keys();
    Ok(new_list(names.map(|name| Box::new(CelString::from(name)) as Box<dyn Val + 'v>).collect()))
}

pub(super) fn values<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [object] = exactly(operands)?;
    Ok(new_list(fields_of("values", object.as_ref())?.into_values().collect()))
}

/// `a.merge(b)`: the fields of both. The value of `b` counts if both have a field.
pub(super) fn merge<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [left, right] = exactly(operands)?;
    let mut fields = fields_of("merge", left.as_ref())?;
    fields.extend(fields_of("merge", right.as_ref())?);
    Ok(new_object(fields))
}

/// An object literal: the names and values of its fields, one after the other.
pub(super) fn object<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [list] = exactly(operands)?;
    let mut items = items_of("object", list)?.into_iter();
    let mut fields = BTreeMap::new();
    while let (Some(name), Some(value)) = (items.next(), items.next()) {
        let name = text_of("object", name.as_ref())?.to_owned();
        if fields.contains_key(&name) {
            return Err(super::failed("object", format!("the field `{name}` is written twice")));
        }
        fields.insert(name, value);
    }
    Ok(new_object(fields))
}

/// The items of a list with their positions, or the fields of an object with their names, as pairs.
pub(super) fn pairs<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [range] = exactly(operands)?;
    let pair = |key: Box<dyn Val + 'v>, value| Box::new(CelList::from(vec![key, value])) as Box<dyn Val + 'v>;
    if range.get_type().kind() == Kind::Map {
        let fields = fields_of("transformMap", range.as_ref())?.into_iter();
        return Ok(new_list(
            fields.map(|(name, value)| pair(Box::new(CelString::from(name)), value)).collect(),
        ));
    }

    let items = items_of("transformList", range)?.into_iter().enumerate();
    let position = |at: usize| Box::new(CelInt::from(i64::try_from(at).unwrap_or(i64::MAX)));
    Ok(new_list(items.map(|(at, item)| pair(position(at), item)).collect()))
}

/// An object from pairs of names and values. The last value counts if a name occurs several times.
pub(super) fn object_of_pairs<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [list] = exactly(operands)?;
    let mut fields = BTreeMap::new();
    for pair in items_of("transformMap", list)? {
        let [name, value] = exactly(items_of("transformMap", CowVal::Owned(pair))?)?;
        fields.insert(text_of("transformMap", name.as_ref())?.to_owned(), value);
    }
    Ok(new_object(fields))
}
