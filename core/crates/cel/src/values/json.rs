//! Conversion between JSON and the values of an evaluation.
//!
//! A decimal, a timestamp and a duration are strings in JSON: `12.50`, `2026-06-01T10:00:00.000Z` and `5400s`. A key that is
//! no string becomes one. An empty optional is null, and as a field it is left out.

use super::duration;
use super::fault::{Fault, Outcome};
use super::message::Message;
use super::meter::{ALLOCATION_GAS, Meter};
use super::shape::Shape;
use super::timestamp::{self, Timestamp};
use super::value::{List, Map, Origin, Text, Value};
use serde_json::{Number, Value as Json};

/// The gas for a JSON object. The smallest one takes 600 bytes.
pub const OBJECT_GAS: usize = 14;
/// The gas for each of its fields, besides the key and the value.
const FIELD_GAS: usize = 2;
/// The gas for printing a decimal or a time.
pub(crate) const PRINT_GAS: usize = 8;
/// The deepest nesting of the result of an expression. `cloudlysis_machine::json` has the other limits of depth.
const DEPTH_MAX: usize = 64;

impl<'a> Value<'a> {
    pub fn of_json(json: &'a Json, shape: &'a Shape) -> Self {
        match json {
            Json::Null => Self::Null,
            Json::Bool(value) => Self::Bool(*value),
            Json::Number(number) => Self::of_number(number, shape),
            Json::String(text) => Self::String(Text::of_input(text, shape)),
            Json::Array(items) => Self::List(List::Input(items, shape.item())),
            Json::Object(fields) => Self::Map(Map::Input(fields, shape)),
        }
    }

    fn of_number(number: &Number, shape: &Shape) -> Self {
        if let Some(integer) = number.as_i64().map(Self::Int).or_else(|| number.as_u64().map(Self::UInt)) {
            return integer;
        }

        // For JSON Schema, 3.0 is an integer.
        let double = Self::Double(number.as_f64().unwrap_or_default());
        let integer = double.as_integer().filter(|_| matches!(shape, Shape::Integer));
        integer.and_then(|integer| i64::try_from(integer).ok()).map_or(double, Self::Int)
    }

    /// Converts it into JSON, and takes the gas for the copy.
    pub fn to_json(&self, meter: &mut Meter) -> Outcome<Json> {
        self.to_json_at(0, meter)
    }

    /// As [`to_json`](Self::to_json), but a timestamp has no trailing zeros. Ids and addresses have that form.
    pub fn to_id(&self, meter: &mut Meter) -> Outcome<Json> {
        match self.clone().content() {
            Some(Self::Timestamp(time)) => string(&time.to_string(), meter),
            Some(Self::String(text)) => string(&text, meter),
            Some(_) | None => self.to_json(meter),
        }
    }

    /// The value as it is after it was stored and read again with its type.
    pub fn stored(&self, meter: &mut Meter) -> Outcome<Self> {
        let mut typed = |text: String, origin| {
            meter.charge(PRINT_GAS).map(|()| Self::String(Text::Shared(text.into(), origin)))
        };
        match self {
            Self::Decimal(value) => typed(value.to_string(), Origin::Decimal),
            Self::Timestamp(time) => typed(time.to_string(), Origin::Timestamp),
            Self::Duration(value) => typed(duration::print(*value), Origin::Duration),
            Self::Optional(content) => {
                content.as_ref().map_or(Ok(Self::Null), |content| content.stored(meter))
            }
            Self::List(list @ List::Built(_)) => Self::stored_list(list, meter),
            Self::Map(map @ Map::Built(_)) => Self::stored_map(map, meter),
            Self::Null
            | Self::Bool(_)
            | Self::Int(_)
            | Self::UInt(_)
            | Self::Double(_)
            | Self::String(_)
            | Self::Bytes(_)
            | Self::List(List::Input(..))
            | Self::Map(Map::Input(..))
            | Self::Type(_) => Ok(self.clone()),
        }
    }

    fn stored_list(list: &List<'a>, meter: &mut Meter) -> Outcome<Self> {
        let items = list.items(meter)?;
        let stored = items.iter().map(|item| item.stored(meter)).collect::<Outcome<_>>()?;
        Self::list(stored, meter)
    }

    fn stored_map(map: &Map<'a>, meter: &mut Meter) -> Outcome<Self> {
        let mut entries = map.entries(meter)?;
        for (_, value) in &mut entries {
            *value = value.stored(meter)?;
        }
        Self::sorted_map(entries, meter)
    }

    fn to_json_at(&self, depth: usize, meter: &mut Meter) -> Outcome<Json> {
        if depth > DEPTH_MAX {
            return Err(Fault::of_value(Message::plain(format!(
                "the value is nested deeper than {DEPTH_MAX} levels"
            ))));
        }

        match self {
            Self::Null | Self::Optional(None) => Ok(Json::Null),
            Self::Bool(value) => Ok(Json::Bool(*value)),
            Self::Int(value) => Ok((*value).into()),
            Self::UInt(value) => Ok((*value).into()),
            Self::Double(value) => {
                Number::from_f64(*value).map(Json::Number).ok_or_else(|| no_json("NaN or infinity"))
            }
            Self::Decimal(value) => printed(value.to_string(), meter),
            Self::Timestamp(time) => printed(time.to_sortable(), meter),
            Self::Duration(value) => printed(duration::print(*value), meter),
            Self::String(text) => text.to_json(meter),
            Self::List(list) => list.to_json(depth, meter),
            Self::Map(map) => map.to_json(depth, meter),
            Self::Optional(Some(content)) => content.to_json_at(depth + 1, meter),
            Self::Bytes(_) | Self::Type(_) => Err(no_json(self.kind().described())),
        }
    }
}

impl<'a> Text<'a> {
    /// As a string, a timestamp that a program has stored is what `string` gave before it was stored.
    fn of_input(text: &'a str, shape: &Shape) -> Self {
        let origin = shape.origin();
        let short = if origin == Origin::Timestamp { timestamp::without_trailing_zeros(text) } else { None };
        short.map_or(Self::Borrowed(text, origin), |short| Self::Shared(short.into(), origin))
    }

    fn to_json(&self, meter: &mut Meter) -> Outcome<Json> {
        let is_stored_time = self.origin() == Origin::Timestamp && self.ends_with('Z');
        if is_stored_time && let Some(time) = Timestamp::parse(self) {
            meter.charge(Timestamp::PARSE_GAS)?;
            return printed(time.to_sortable(), meter);
        }
        string(self, meter)
    }
}

impl List<'_> {
    fn to_json(&self, depth: usize, meter: &mut Meter) -> Outcome<Json> {
        meter.charge(ALLOCATION_GAS + self.len())?;

        let mut items = Vec::with_capacity(self.len());
        for item in self.iter() {
            items.push(item.to_json_at(depth + 1, meter)?);
        }
        Ok(Json::Array(items))
    }
}

impl Map<'_> {
    fn to_json(&self, depth: usize, meter: &mut Meter) -> Outcome<Json> {
        meter.charge(OBJECT_GAS + (FIELD_GAS + self.search_gas(0)) * self.len())?;

        let mut fields = serde_json::Map::new();
        for (key, value) in self.iter().filter(|(_, value)| !matches!(value, Value::Optional(None))) {
            let name = key.key_text().unwrap_or_default();
            meter.copy(name.len())?;
            if fields.insert(name, value.to_json_at(depth + 1, meter)?).is_some() {
                return Err(Fault::of_value_quoting(|quoting| {
                    format!("the field `{}` is written twice", quoting.value(key.shown_as_key()))
                }));
            }
        }
        Ok(Json::Object(fields))
    }
}

fn string(text: &str, meter: &mut Meter) -> Outcome<Json> {
    meter.copy(text.len())?;
    Ok(text.into())
}

fn printed(text: String, meter: &mut Meter) -> Outcome<Json> {
    meter.charge(PRINT_GAS)?;
    Ok(text.into())
}

fn no_json(what: &str) -> Fault {
    Fault::of_value(Message::plain(format!("{what} cannot be converted to JSON")))
}
