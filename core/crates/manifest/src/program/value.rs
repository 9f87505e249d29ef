//! Conversion between JSON values and CEL values.
//!
//! To convert a whole input into the maps of the `cel` crate would cost more than the evaluation, and those maps iterate
//! in random order. Instead, objects of the input are borrowed, and a field is converted when an expression reads it. Keys
//! are sorted, also in the objects that expressions build.
//!
//! JSON has no times, durations and exact decimals: they become text, such as `2026-06-01T10:00:00Z`, `5400s` and `12.50`.

use super::ProgramError;
use super::decimal::Decimal;
use super::functions::time;
use cel::ExecutionError;
use cel::common::traits::{Container, Indexer, Iterable, Iterator as CelIterator, Sizer};
use cel::common::types::{
    CelBool, CelDouble, CelInt, CelList, CelNull, CelOptional, CelString, CelUInt, Kind, MAP_TYPE, Type,
};
use cel::common::value::{CowVal, Val};
use serde_json::{Map, Number, Value};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, OnceLock};

/// The deepest nesting of the result of an expression. `cloudlysis_machine::json` has the other limits of depth.
const DEPTH_MAX: usize = 64;

/// Converts a JSON value into a CEL value that borrows it.
pub(super) fn to_cel<'v>(value: &'v Value) -> Box<dyn Val + 'v> {
    match value {
        Value::Null => Box::new(CelNull),
        Value::Bool(value) => Box::new(CelBool::from(*value)),
        Value::Number(number) => {
            if let Some(int) = number.as_i64() {
                Box::new(CelInt::from(int))
            } else if let Some(uint) = number.as_u64() {
                Box::new(CelUInt::from(uint))
            } else {
                Box::new(CelDouble::from(number.as_f64().unwrap_or_default()))
            }
        }
        Value::String(text) => Box::new(CelString::from(text.as_str())),
        Value::Array(items) => Box::new(CelList::from(items.iter().map(to_cel).collect::<Vec<_>>())),
        Value::Object(fields) => Box::new(Object::new(ObjectContent::Input(fields))),
    }
}

/// A JSON object as a CEL map. Its keys are sorted.
#[derive(Debug)]
pub(super) struct Object<'v> {
    fields: ObjectContent<'v>,
    // The iterator returns references to the keys, so the object must own them. Most objects are never iterated.
    keys: OnceLock<Vec<CelString<'v>>>,
}

#[derive(Clone, Debug)]
enum ObjectContent<'v> {
    /// An object of the input.
    Input(&'v Map<String, Value>),
    /// An object that an expression has built.
    Built(Arc<BTreeMap<String, Box<dyn Val + 'v>>>),
}

impl<'v> Object<'v> {
    const fn new(fields: ObjectContent<'v>) -> Self {
        Self { fields, keys: OnceLock::new() }
    }

    /// An object with these fields.
    pub(super) fn built(fields: BTreeMap<String, Box<dyn Val + 'v>>) -> Self {
        Self::new(ObjectContent::Built(Arc::new(fields)))
    }

    fn keys(&self) -> &[CelString<'v>] {
        self.keys.get_or_init(|| match &self.fields {
            ObjectContent::Input(fields) => fields.keys().map(|key| CelString::from(key.as_str())).collect(),
            ObjectContent::Built(fields) => fields.keys().map(|key| CelString::from(key.clone())).collect(),
        })
    }

    fn find<'b>(&'b self, key: &str) -> Option<CowVal<'b, 'v>> {
        match &self.fields {
            ObjectContent::Input(fields) => fields.get(key).map(|value| CowVal::Owned(to_cel(value))),
            ObjectContent::Built(fields) => fields.get(key).map(|value| CowVal::Borrowed(value.as_ref())),
        }
    }

    fn len(&self) -> usize {
        match &self.fields {
            ObjectContent::Input(fields) => fields.len(),
            ObjectContent::Built(fields) => fields.len(),
        }
    }
}

impl Val for Object<'_> {
    fn get_type(&self) -> &Type {
        <Self as Val>::cel_type()
    }
    fn cel_type() -> &'static Type {
        static TYPE: Type = MAP_TYPE;
        &TYPE
    }
    fn as_container(&self) -> Option<&dyn Container> {
        Some(self)
    }
    fn as_indexer<'b, 'w>(&'b self) -> Option<&'b (dyn Indexer + 'w)>
    where
        Self: 'w,
    {
        Some(self)
    }
    fn as_iterable<'b, 'w>(&'b self) -> Option<&'b (dyn Iterable + 'w)>
    where
        Self: 'w,
    {
        Some(self)
    }
    fn as_sizer(&self) -> Option<&dyn Sizer> {
        Some(self)
    }
    fn equals(&self, other: &dyn Val) -> bool {
        // The other value is an `Object` too: map literals are converted to objects (see `syntax`).
        let (Some(values), Some(size)) = (other.as_indexer(), other.as_sizer()) else { return false };
        usize::try_from(*size.size().inner()) == Ok(self.len())
            && self.keys().iter().all(|key| {
                let value = self.find(key.inner());
                value.is_some_and(|value| values.get(key).is_ok_and(|found| value.equals(found.as_ref())))
            })
    }
    fn clone_as_boxed<'w>(&self) -> Box<dyn Val + 'w>
    where
        Self: 'w,
    {
        Box::new(Object::new(self.fields.clone()))
    }
}

pub(super) fn empty_object<'v>() -> Box<dyn Val + 'v> {
    static NOTHING: LazyLock<Map<String, Value>> = LazyLock::new(Map::new);
    Box::new(Object::new(ObjectContent::Input(&NOTHING)))
}

/// The text that a value is; `None` for other types.
pub(super) fn as_text(value: &dyn Val) -> Option<&str> {
    value.downcast_ref::<CelString>().map(CelString::inner)
}

impl Container for Object<'_> {
    fn contains(&self, key: &dyn Val) -> Result<bool, ExecutionError> {
        Ok(as_text(key).is_some_and(|key| self.find(key).is_some()))
    }
}

impl Indexer for Object<'_> {
    fn get<'b, 'w>(&'b self, key: &dyn Val) -> Result<CowVal<'b, 'w>, ExecutionError>
    where
        Self: 'w,
    {
        let key = as_text(key).ok_or_else(|| ExecutionError::UnexpectedType {
            got: key.get_type().name().to_owned(),
            want: "string".to_owned(),
        })?;
        self.find(key).ok_or_else(|| ExecutionError::no_such_key(key))
    }
    fn steal<'w>(self: Box<Self>, key: &dyn Val) -> Result<Box<dyn Val + 'w>, ExecutionError>
    where
        Self: 'w,
    {
        self.get(key).map(CowVal::into_owned)
    }
}

impl Sizer for Object<'_> {
    fn size(&self) -> CelInt {
        CelInt::from(i64::try_from(self.len()).unwrap_or(i64::MAX))
    }
}

impl Iterable for Object<'_> {
    fn iter<'b, 'w>(&'b self) -> Box<dyn CelIterator<'b, 'w> + 'b>
    where
        Self: 'w,
    {
        Box::new(Keys { keys: self.keys().iter() })
    }
}

struct Keys<'b, 'v> {
    keys: std::slice::Iter<'b, CelString<'v>>,
}

impl<'b, 'v: 'w, 'w> CelIterator<'b, 'w> for Keys<'b, 'v> {
    fn next(&mut self) -> Option<&'b (dyn Val + 'w)> {
        self.keys.next().map(|key| key as &(dyn Val + 'w))
    }
}

/// Converts a CEL value into JSON. Objects are sorted by key.
///
/// # Errors
/// When JSON has no such value (bytes, types, NaN), or when the value is nested too deeply.
pub(super) fn from_cel(value: &dyn Val) -> Result<Value, ProgramError> {
    convert(value, 0)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the evaluator may add kinds, but JSON has no others")]
fn convert(value: &dyn Val, depth: usize) -> Result<Value, ProgramError> {
    if depth > DEPTH_MAX {
        return Err(ProgramError::Output {
            detail: format!("the value is nested deeper than {DEPTH_MAX} levels"),
        });
    }

    match value.get_type().kind() {
        Kind::NullType => Ok(Value::Null),
        Kind::Boolean => Ok(Value::Bool(value.downcast_ref::<CelBool>().is_some_and(|b| *b.inner()))),
        Kind::Int => {
            let int = value.downcast_ref::<CelInt>().ok_or_else(|| no_json("an unknown integer"))?;
            Ok(Value::Number((*int.inner()).into()))
        }
        Kind::UInt => {
            let uint = value.downcast_ref::<CelUInt>().ok_or_else(|| no_json("an unknown integer"))?;
            Ok(Value::Number((*uint.inner()).into()))
        }
        Kind::Double => {
            let double = value.downcast_ref::<CelDouble>().ok_or_else(|| no_json("an unknown number"))?;
            let number = Number::from_f64(*double.inner()).ok_or_else(|| no_json("NaN or infinity"))?;
            Ok(Value::Number(number))
        }
        Kind::String => {
            let text = as_text(value).ok_or_else(|| no_json("an unknown string"))?;
            Ok(Value::String(text.to_owned()))
        }
        Kind::List => convert_list(value, depth),
        Kind::Map => convert_map(value, depth),
        kind => {
            if let Some(optional) = value.downcast_ref::<CelOptional>() {
                return optional.option().map_or(Ok(Value::Null), |value| convert(value, depth + 1));
            }
            let text = time::to_text(value).or_else(|| Decimal::of(value).map(|decimal| decimal.to_string()));
            text.map(Value::String).ok_or_else(|| no_json(&format!("a value of kind {kind:?}")))
        }
    }
}

fn convert_list(value: &dyn Val, depth: usize) -> Result<Value, ProgramError> {
    let list = value.as_iterable().ok_or_else(|| no_json("an unknown list"))?;
    let mut out = Vec::new();
    let mut items = list.iter();
    while let Some(item) = items.next() {
        out.push(convert(item, depth + 1)?);
    }
    Ok(Value::Array(out))
}

fn convert_map(value: &dyn Val, depth: usize) -> Result<Value, ProgramError> {
    let (Some(keys), Some(values)) = (value.as_iterable(), value.as_indexer()) else {
        return Err(no_json("an unknown map"));
    };

    let mut out = Map::new();
    let mut keys = keys.iter();
    while let Some(key) = keys.next() {
        let item = values.get(key).map_err(|error| ProgramError::Output { detail: error.to_string() })?;
        let key = as_text(key).ok_or_else(|| no_json("a key that is not a string"))?;
        // `{'note': state.?note}` has no field `note` if the state has none.
        if item.downcast_ref::<CelOptional>().is_none_or(|item| item.option().is_some()) {
            out.insert(key.to_owned(), convert(item.as_ref(), depth + 1)?);
        }
    }
    Ok(Value::Object(out))
}

fn no_json(what: &str) -> ProgramError {
    ProgramError::Output { detail: format!("{what} cannot be converted to JSON") }
}
