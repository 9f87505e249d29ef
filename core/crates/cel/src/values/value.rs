//! The values of an evaluation.
//!
//! A clone takes constant time. Lists and objects of the input are borrowed, and an item is converted when it is read. Those
//! that an expression builds are shared. The fields of every object are sorted by key.
//!
//! Limit: a value that an expression builds has at most [`DEPTH_MAX`] levels, so that no walk over it exhausts the stack.

use super::decimal::Decimal;
use super::duration;
use super::fault::{Fault, Outcome};
use super::message::{Message, Quoting, shortened};
use super::meter::{ALLOCATION_GAS, Meter};
use super::operators::Literal;
use super::shape::Shape;
use super::timestamp::Timestamp;
use super::types::Kind;
use jiff::SignedDuration;
use serde_json::Value as Json;
use std::cmp::Ordering;
use std::ops::Deref;
use std::rc::Rc;

const DEPTH_MAX: usize = 128;

// With a tag of one byte, a value is moved in unaligned pieces, which stalls the CPU.
#[repr(u64)]
#[derive(Clone, Debug)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Int(i64),
    UInt(u64),
    Double(f64),
    Decimal(Decimal),
    Timestamp(Timestamp),
    Duration(SignedDuration),
    String(Text<'a>),
    Bytes(Rc<[u8]>),
    List(List<'a>),
    Map(Map<'a>),
    Optional(Option<Rc<Value<'a>>>),
    Type(&'static str),
}

// The gas for an item is calculated for this size.
const _: () = assert!(size_of::<Value<'_>>() <= 32);

/// A string, with what is known of its meaning.
#[derive(Clone, Debug)]
pub enum Text<'a> {
    Borrowed(&'a str, Origin),
    Shared(Rc<str>, Origin),
}

/// Where a string comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// A literal, or the result of a function.
    Expression,
    /// The key of a stored object. JSON has only strings there, so `7` may have been an integer.
    Key,
    /// An input of unknown type. It may be an amount or a time.
    Untyped,
    /// An input that is known to be a string.
    String,
    /// An input that is known to be a decimal.
    Decimal,
    /// A timestamp that a program has stored.
    Timestamp,
    /// A timestamp as a client or the platform has written it.
    DateTime,
    Duration,
}

#[derive(Clone, Debug)]
pub enum List<'a> {
    /// The items, and their shape.
    Input(&'a [Json], &'a Shape),
    Built(Rc<Built<Value<'a>>>),
}

#[derive(Clone, Debug)]
pub enum Map<'a> {
    Input(&'a serde_json::Map<String, Json>, &'a Shape),
    Built(Rc<Built<(Value<'a>, Value<'a>)>>),
}

#[derive(Debug)]
pub struct Built<T> {
    parts: Box<[T]>,
    depth: usize,
}

impl<T> Built<T> {
    /// `below` is the depth of the deepest part.
    fn new(parts: Vec<T>, below: Option<usize>, meter: &mut Meter) -> Outcome<Rc<Self>> {
        meter.charge(2 * ALLOCATION_GAS)?;
        Ok(Rc::new(Self { parts: parts.into(), depth: one_deeper(below.unwrap_or(0))? }))
    }
}

fn one_deeper(depth: usize) -> Outcome<usize> {
    if depth >= DEPTH_MAX {
        return Err(Fault::of_value(Message::plain(format!(
            "the value has more than {DEPTH_MAX} levels of lists and objects"
        ))));
    }
    Ok(depth + 1)
}

impl<'a> Value<'a> {
    pub(crate) fn of_literal(literal: &'a Literal) -> Self {
        match literal {
            Literal::Null => Self::Null,
            Literal::Bool(value) => Self::Bool(*value),
            Literal::Int(value) => Self::Int(*value),
            Literal::UInt(value) => Self::UInt(*value),
            Literal::Double(value) => Self::Double(*value),
            Literal::String(text) => Self::String(Text::Borrowed(text, Origin::Expression)),
            Literal::Bytes(bytes) => Self::Bytes(bytes.as_slice().into()),
            Literal::Type(name) => Self::Type(name),
        }
    }

    fn key_of_json(name: &'a str) -> Self {
        Self::String(Text::Borrowed(name, Origin::of_key(name)))
    }

    /// A new string. Takes the gas for it.
    pub(crate) fn string(text: &str, meter: &mut Meter) -> Outcome<Self> {
        meter.create(text.len())?;
        Ok(Self::String(Text::Shared(text.into(), Origin::Expression)))
    }

    /// A new list. The caller has taken gas for each item.
    pub(crate) fn list(items: Vec<Self>, meter: &mut Meter) -> Outcome<Self> {
        let below = items.iter().map(Self::depth).max();
        Ok(Self::List(List::Built(Built::new(items, below, meter)?)))
    }

    /// A new object. It is an error if a key occurs twice.
    pub(crate) fn map(mut entries: Vec<(Self, Self)>, meter: &mut Meter) -> Outcome<Self> {
        sort_by_key(&mut entries, meter)?;
        if let Some(pair) = entries.windows(2).find(|pair| key_order(&pair[0].0, &pair[1].0).is_eq()) {
            return Err(Fault::of_value_quoting(|quoting| {
                format!("the field `{}` is written twice", quoting.value(pair[0].0.shown_as_key()))
            }));
        }
        Self::sorted_map(entries, meter)
    }

    /// A new object from entries that are sorted by key, and whose keys differ.
    pub(crate) fn sorted_map(entries: Vec<(Self, Self)>, meter: &mut Meter) -> Outcome<Self> {
        meter.charge(entries.len())?;
        let below = entries.iter().map(|(_, value)| value.depth()).max();
        Ok(Self::Map(Map::Built(Built::new(entries, below, meter)?)))
    }

    pub(crate) fn optional(content: Option<Self>, meter: &mut Meter) -> Outcome<Self> {
        if let Some(content) = &content {
            one_deeper(content.depth())?;
            meter.charge(1)?;
        }
        Ok(Self::Optional(content.map(Rc::new)))
    }

    pub(crate) fn count(count: usize) -> Self {
        Self::Int(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// The levels that an expression has built. An input has a limit of its own.
    fn depth(&self) -> usize {
        if let Self::Optional(Some(content)) = self {
            return 1 + content.depth();
        }
        if let Self::List(List::Built(built)) = self {
            return built.depth;
        }
        if let Self::Map(Map::Built(built)) = self { built.depth } else { 0 }
    }

    /// Its kind. Every string has the kind of strings, also a stored decimal or time.
    pub const fn kind(&self) -> Kind {
        match self {
            Self::Null => Kind::Null,
            Self::Bool(_) => Kind::Bool,
            Self::Int(_) => Kind::Int,
            Self::UInt(_) => Kind::UInt,
            Self::Double(_) => Kind::Double,
            Self::Decimal(_) => Kind::Decimal,
            Self::Timestamp(_) => Kind::Timestamp,
            Self::Duration(_) => Kind::Duration,
            Self::String(_) => Kind::String,
            Self::Bytes(_) => Kind::Bytes,
            Self::List(_) => Kind::List,
            Self::Map(_) => Kind::Map,
            Self::Optional(_) => Kind::Optional,
            Self::Type(_) => Kind::Type,
        }
    }

    pub const fn as_text(&self) -> Option<&Text<'a>> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub fn as_str(&self) -> Option<&str> {
        self.as_text().map(|text| &**text)
    }

    /// The integer that it is, also as a double without a fraction.
    pub(crate) fn as_integer(&self) -> Option<i128> {
        if let Self::Double(double) = *self {
            // Within these bounds, the conversion is exact.
            return (double.fract() == 0.0 && double.abs() < 2_f64.powi(64)).then_some(double as i128);
        }
        self.as_exact_integer()
    }

    /// The integer that it is; `None` for a double.
    pub(crate) fn as_exact_integer(&self) -> Option<i128> {
        if let Self::UInt(value) = *self {
            return Some(value.into());
        }
        if let Self::Int(value) = *self { Some(value.into()) } else { None }
    }

    pub fn as_condition(&self) -> Outcome<bool> {
        if let Self::Bool(value) = *self { Ok(value) } else { Err(Fault::expected("a condition", self)) }
    }

    /// The content of an optional, or `None` if it has none. Any other value is its own content.
    pub fn content(self) -> Option<Self> {
        if let Self::Optional(content) = self { content.map(Rc::unwrap_or_clone) } else { Some(self) }
    }

    /// A stored decimal, timestamp or duration as what it is. Any other value stays the same.
    pub(crate) fn restored(&self, meter: &mut Meter) -> Outcome<Self> {
        let stored = self.as_text().map(|text| text.stored(meter)).transpose()?.flatten();
        Ok(stored.unwrap_or_else(|| self.clone()))
    }

    /// Its shape, if it is an object of an input.
    pub(crate) fn input_shape(&self) -> &'a Shape {
        if let Self::Map(Map::Input(_, shape)) = self { shape } else { &super::shape::UNKNOWN }
    }

    /// The integer 0 beside a time is no time at all: it is the sum of an empty list of durations.
    pub(crate) fn beside_time(&self) -> &Self {
        if matches!(self, Self::Int(0)) { &Self::Duration(SignedDuration::ZERO) } else { self }
    }

    /// Checks that it can be the key of an object.
    pub(crate) fn into_key(self) -> Outcome<Self> {
        if matches!(self, Self::String(_) | Self::Int(_) | Self::UInt(_) | Self::Bool(_)) {
            return Ok(self);
        }
        Err(Fault::of_type(Message::plain(format!(
            "a key must be a string, an integer or a bool, not {}",
            self.kind().described()
        ))))
    }

    /// A key as JSON has it.
    pub(crate) fn key_text(&self) -> Option<String> {
        if let Self::Bool(value) = self {
            return Some(value.to_string());
        }
        self.as_str().map(str::to_owned).or_else(|| self.as_integer().map(|integer| integer.to_string()))
    }

    /// A key for a message.
    pub(crate) fn shown_as_key(&self) -> String {
        self.as_str().map(shortened).or_else(|| self.key_text()).unwrap_or_else(|| self.shown(Quoting::Shown))
    }

    /// For a message: the kind, and the content of a string.
    pub(crate) fn shown(&self, quoting: Quoting) -> String {
        match self.as_str() {
            Some(text) => format!("the string {}", quoting.string(text)),
            None => self.kind().described().to_owned(),
        }
    }
}

impl Origin {
    /// The origin of a key in JSON. Most keys can only be strings.
    pub(crate) fn of_key(name: &str) -> Self {
        let is_integer = name.parse::<i128>().is_ok() && Decimal::is_usual(name);
        if is_integer || name.parse::<bool>().is_ok() { Self::Key } else { Self::Expression }
    }
}

impl Text<'_> {
    pub(crate) const fn origin(&self) -> Origin {
        let (Self::Borrowed(_, origin) | Self::Shared(_, origin)) = self;
        *origin
    }

    pub(crate) fn with_origin(self, origin: Origin) -> Self {
        match self {
            Self::Borrowed(text, _) => Self::Borrowed(text, origin),
            Self::Shared(text, _) => Self::Shared(text, origin),
        }
    }

    /// Whether it is known to be a decimal, a timestamp or a duration.
    pub(crate) const fn is_typed(&self) -> bool {
        !matches!(self.origin(), Origin::Expression | Origin::Key | Origin::Untyped | Origin::String)
    }

    /// The decimal, timestamp or duration that it is known to be. `None` also if it is invalid, such as an empty initial value.
    pub(crate) fn stored<'v>(&self, meter: &mut Meter) -> Outcome<Option<Value<'v>>> {
        match self.origin() {
            Origin::Expression | Origin::Key | Origin::Untyped | Origin::String => Ok(None),
            Origin::Decimal => self.parsed(Kind::Decimal, meter),
            Origin::Timestamp | Origin::DateTime => self.parsed(Kind::Timestamp, meter),
            Origin::Duration => self.parsed(Kind::Duration, meter),
        }
    }

    /// The decimal, timestamp or duration that it spells, if it spells a value of this kind.
    pub(crate) fn parsed<'v>(&self, kind: Kind, meter: &mut Meter) -> Outcome<Option<Value<'v>>> {
        if kind == Kind::Decimal {
            meter.charge(2)?;
            return Ok(Decimal::parse(self).map(Value::Decimal));
        }
        if kind == Kind::Timestamp {
            meter.charge(Timestamp::PARSE_GAS)?;
            return Ok(Timestamp::parse(self).map(Value::Timestamp));
        }
        if kind == Kind::Duration {
            meter.charge(duration::PARSE_GAS)?;
            return Ok(duration::parse(self).map(Value::Duration));
        }
        Ok(None)
    }

    /// Whether it has a `T` after as many bytes as a date has. That is much faster than parsing.
    pub(crate) fn has_form_of_timestamp(&self) -> bool {
        self.as_bytes().get("2026-06-01".len()) == Some(&b'T')
    }

    /// The durations that it and another string spell, if one of them is of unknown type. Days alone do not count: `12d` may be a seat.
    pub(crate) fn durations_with(
        &self,
        other: &Text<'_>,
        meter: &mut Meter,
    ) -> Outcome<Option<[SignedDuration; 2]>> {
        let texts = [&**self, &**other];
        let may_be_durations = (self.origin() == Origin::Untyped || other.origin() == Origin::Untyped)
            && texts.iter().all(|text| text.starts_with(|c: char| c.is_ascii_digit()))
            && texts.iter().any(|text| text.ends_with(['h', 'm', 's']));
        if !may_be_durations {
            return Ok(None);
        }

        meter.charge(2 * duration::PARSE_GAS)?;
        Ok(duration::parse(self).zip(duration::parse(other)).map(Into::into))
    }

    /// Whether it is an input that may be meant as a number. A known string is one only if it has a decimal point.
    pub(crate) fn may_be_amount(&self) -> bool {
        match self.origin() {
            Origin::Expression | Origin::Key => false,
            Origin::Untyped | Origin::Decimal => Decimal::is_usual(self),
            Origin::String | Origin::Timestamp | Origin::DateTime | Origin::Duration => {
                Decimal::is_usual(self) && self.contains('.')
            }
        }
    }
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Borrowed(text, _) => text,
            Self::Shared(text, _) => text,
        }
    }
}

impl<'a> List<'a> {
    pub fn len(&self) -> usize {
        match self {
            Self::Input(items, _) => items.len(),
            Self::Built(built) => built.parts.len(),
        }
    }

    pub(crate) fn get(&self, position: usize) -> Option<Value<'a>> {
        match self {
            Self::Input(items, shape) => items.get(position).map(|item| Value::of_json(item, shape)),
            Self::Built(built) => built.parts.get(position).cloned(),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = Value<'a>> {
        (0..self.len()).filter_map(|position| self.get(position))
    }

    /// All items. Takes the gas for them.
    pub(crate) fn items(&self, meter: &mut Meter) -> Outcome<Vec<Value<'a>>> {
        let may_allocate = matches!(self, Self::Input(_, Shape::Timestamp));
        meter.charge(self.len() * if may_allocate { 1 + ALLOCATION_GAS } else { 1 })?;

        let mut items = Vec::with_capacity(self.len());
        items.extend(self.iter());
        Ok(items)
    }
}

impl<'a> Map<'a> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Input(fields, _) => fields.len(),
            Self::Built(built) => built.parts.len(),
        }
    }

    pub(crate) fn field(&self, name: &str) -> Option<Value<'a>> {
        match self {
            Self::Input(fields, shape) => {
                fields.get(name).map(|value| Value::of_json(value, shape.field(name)))
            }
            Self::Built(_) => self.get(&Value::String(Text::Borrowed(name, Origin::Expression))),
        }
    }

    /// The value for a key. In JSON, the key 1 is `"1"`, so an input has its value under both.
    pub(crate) fn get(&self, key: &Value<'_>) -> Option<Value<'a>> {
        match (self, key.as_str()) {
            (Self::Input(..), Some(name)) => self.field(name),
            (Self::Input(..), None) => self.field(&key.key_text()?),
            (Self::Built(built), _) => {
                let position = built.parts.binary_search_by(|(own, _)| key_order(own, key)).ok()?;
                Some(built.parts[position].1.clone())
            }
        }
    }

    /// The gas for finding a key with so many bytes.
    pub(crate) fn search_gas(&self, key_bytes: usize) -> usize {
        let comparisons = self.len().max(1).ilog2() as usize;
        comparisons / 2 + (1 + comparisons) * (key_bytes / 64)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Value<'a>, Value<'a>)> {
        let (input, built) = match self {
            Self::Input(fields, shape) => (Some((*fields, *shape)), None),
            Self::Built(built) => (None, Some(built)),
        };

        let of_input = input.into_iter().flat_map(|(fields, shape)| {
            fields.iter().map(move |(name, value)| {
                let key = Value::key_of_json(name);
                (key, Value::of_json(value, shape.field(name)))
            })
        });
        of_input.chain(built.into_iter().flat_map(|built| built.parts.iter().cloned()))
    }

    /// All keys with their values. Takes the gas for them.
    pub(crate) fn entries(&self, meter: &mut Meter) -> Outcome<Vec<(Value<'a>, Value<'a>)>> {
        meter.charge(3 * self.len())?;

        let mut entries = Vec::with_capacity(self.len());
        entries.extend(self.iter());
        Ok(entries)
    }
}

/// The order of keys: bools, then integers, then strings. A value that is no key differs from all keys.
pub(crate) fn key_order(left: &Value<'_>, right: &Value<'_>) -> Ordering {
    if let (Some(left), Some(right)) = (left.as_str(), right.as_str()) {
        return left.cmp(right);
    }

    let rank = |key: &Value<'_>| match (key, key.as_integer()) {
        (Value::Bool(value), _) => (0, i128::from(*value)),
        (_, Some(integer)) => (1, integer),
        (Value::String(_), _) => (2, 0),
        (_, None) => (3, 0),
    };
    rank(left).cmp(&rank(right))
}

/// Sorts entries by key. Those with equal keys keep their order.
pub(crate) fn sort_by_key<T>(entries: &mut [(Value<'_>, T)], meter: &mut Meter) -> Outcome<()> {
    let key_bytes: usize = entries.iter().map(|(key, _)| key.as_str().map_or(0, str::len)).sum();
    meter.charge(entries.len() / 2)?;
    meter.read(key_bytes)?;
    if entries.is_sorted_by(|(left, _), (right, _)| key_order(left, right).is_le()) {
        return Ok(());
    }

    let rounds = entries.len().ilog2() as usize;
    meter.charge(entries.len() * rounds)?;
    meter.read(key_bytes.saturating_mul(rounds))?;
    entries.sort_by(|(left, _), (right, _)| key_order(left, right));
    Ok(())
}
