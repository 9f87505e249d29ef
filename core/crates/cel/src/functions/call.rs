//! The arguments of one call, read by their types. Their number was checked before.

use crate::values::fault::{Fault, Outcome};
use crate::values::meter::Meter;
use crate::values::value::{List, Map, Value};
use cloudlysis_machine::calendar::Zones;

pub(super) struct Call<'a, 'c> {
    pub(super) arguments: &'c [Value<'a>],
    pub(super) zones: &'c Zones,
    pub(super) meter: &'c mut Meter,
}

impl<'a, 'c> Call<'a, 'c> {
    pub(super) fn value(&self, position: usize) -> &'c Value<'a> {
        &self.arguments[position]
    }

    /// An argument, with a stored decimal or time as what it is.
    pub(super) fn restored(&mut self, position: usize) -> Outcome<Value<'a>> {
        self.value(position).restored(self.meter)
    }

    pub(super) fn string(&self, position: usize) -> Outcome<&'c str> {
        let value = self.value(position);
        value.as_str().ok_or_else(|| Fault::expected("a string", value))
    }

    pub(super) fn string_or(&self, position: usize, default: &'static str) -> Outcome<&'c str> {
        if position < self.arguments.len() { self.string(position) } else { Ok(default) }
    }

    pub(super) fn integer(&self, position: usize) -> Outcome<i64> {
        let value = self.value(position);
        match (value.as_integer().map(i64::try_from), value) {
            (Some(Ok(integer)), _) => Ok(integer),
            (Some(Err(_)), _) => Err(Fault::of_value("the integer is too large")),
            (None, Value::Double(double)) => {
                Err(Fault::of_value_quoting(|quoting| format!("{} is not an integer", quoting.value(double))))
            }
            (None, _) => Err(Fault::expected("an integer", value)),
        }
    }

    pub(super) fn optional_integer(&self, position: usize) -> Outcome<Option<i64>> {
        (position < self.arguments.len()).then(|| self.integer(position)).transpose()
    }

    pub(super) fn list(&self, position: usize) -> Outcome<&'c List<'a>> {
        let value = self.value(position);
        if let Value::List(list) = value { Ok(list) } else { Err(Fault::expected("a list", value)) }
    }

    /// The items of a list. Takes the gas for them.
    pub(super) fn items(&mut self, position: usize) -> Outcome<Vec<Value<'a>>> {
        self.list(position)?.items(self.meter)
    }

    pub(super) fn map(&self, position: usize) -> Outcome<&'c Map<'a>> {
        let value = self.value(position);
        if let Value::Map(map) = value { Ok(map) } else { Err(Fault::expected("an object", value)) }
    }

    pub(super) fn new_string(&mut self, text: &str) -> Outcome<Value<'a>> {
        Value::string(text, self.meter)
    }

    pub(super) fn new_list(&mut self, items: Vec<Value<'a>>) -> Outcome<Value<'a>> {
        Value::list(items, self.meter)
    }
}
