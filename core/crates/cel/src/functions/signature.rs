//! What a function accepts and gives, as far as the checker needs to know it.

use crate::values::decimal::{Decimal, Rounding};
use crate::values::fault::{Fault, Outcome};
use crate::values::types::{Kind, Type};
use crate::values::{duration, timestamp};
use cloudlysis_machine::calendar::Zones;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Parameter {
    Any,
    String,
    /// Also a double without a fraction.
    Integer,
    /// An integer, but no double.
    Bits,
    /// A number of any kind, also a stored decimal.
    Number,
    /// A number, or a string that spells one.
    Amount,
    /// A timestamp, or a string that spells one.
    Time,
    /// A duration, or a string that spells one.
    Length,
    TimeOrLength,
    Zone,
    Rounding,
    Bytes,
    List,
    Strings,
    /// A list of numbers, amounts or durations.
    Addends,
    /// A list of values that have an order.
    Ordered,
    Map,
    Optional,
    /// Any of these kinds, or a string.
    StringOr(&'static [Kind]),
    /// A number, or a list of them.
    Numbers,
}

impl Parameter {
    /// `None` if no short name covers what it accepts.
    pub(crate) const fn described(self) -> Option<&'static str> {
        Some(match self {
            Self::Any | Self::StringOr(_) => return None,
            Self::String | Self::Zone | Self::Rounding => "a string",
            Self::Integer | Self::Bits => "an integer",
            Self::Number | Self::Amount | Self::Numbers => "a number",
            Self::Time => "a timestamp",
            Self::Length => "a duration",
            Self::TimeOrLength => "a timestamp or a duration",
            Self::Bytes => "bytes",
            Self::List => "a list",
            Self::Strings => "a list of strings",
            Self::Addends => "a list of numbers or durations",
            Self::Ordered => "a list of values that have an order",
            Self::Map => "an object",
            Self::Optional => "an optional such as `x.?field`",
        })
    }

    /// Whether any value of this type may be accepted.
    pub(crate) fn admits(self, argument: &Type) -> bool {
        let is_unknown = argument.is_dynamic() || argument.is_never();
        is_unknown || argument.kinds().any(|kind| self.admits_kind(kind, argument))
    }

    fn admits_kind(self, kind: Kind, argument: &Type) -> bool {
        let meaning = kind.restored();
        let is_list_of = |item: Self| kind == Kind::List && item.admits(&argument.item());
        match self {
            Self::Any => true,
            Self::String | Self::Zone | Self::Rounding => kind.is_string(),
            Self::Integer => matches!(kind, Kind::Int | Kind::UInt | Kind::Double),
            Self::Bits => matches!(kind, Kind::Int | Kind::UInt),
            Self::Number => meaning.is_number(),
            Self::Amount => meaning.is_number() || meaning == Kind::String,
            Self::Time => matches!(meaning, Kind::Timestamp | Kind::String),
            Self::Length => matches!(meaning, Kind::Duration | Kind::String),
            Self::TimeOrLength => matches!(meaning, Kind::Timestamp | Kind::Duration | Kind::String),
            Self::Bytes => kind == Kind::Bytes,
            Self::List => kind == Kind::List,
            Self::Strings => is_list_of(Self::String),
            Self::Addends => is_list_of(Self::Amount) || is_list_of(Self::Length) || is_list_of(Self::List),
            Self::Ordered => is_list_of(Self::StringOr(ORDERED)),
            Self::Map => kind == Kind::Map,
            Self::Optional => kind == Kind::Optional,
            Self::StringOr(kinds) => kind.is_string() || kinds.contains(&kind),
            Self::Numbers => meaning.is_number() || is_list_of(Self::Number),
        }
    }

    /// Checks a string that is known before the expression runs.
    pub(crate) fn check(self, text: &str, zones: &Zones) -> Outcome<()> {
        if self == Self::Zone {
            timestamp::zone(text, zones)?;
        } else if self == Self::Rounding {
            Rounding::parse(text).map_err(Fault::of_value)?;
        } else if self == Self::Length {
            duration::try_parse(text)?;
        } else if self == Self::Time {
            super::times::parse(text)?;
        } else if self == Self::Amount {
            Decimal::parse_rounded(text, 0, Rounding::Down).map_err(Fault::of_value)?;
        }
        Ok(())
    }
}

/// The kinds besides strings that have an order.
pub(crate) const ORDERED: &[Kind] = &[
    Kind::Bool,
    Kind::Int,
    Kind::UInt,
    Kind::Double,
    Kind::Decimal,
    Kind::Timestamp,
    Kind::Duration,
    Kind::Bytes,
];

/// The type of a result. "It" is the first argument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Returns {
    Always(Kind),
    ListOf(Kind),
    /// A number of its kind.
    Number,
    /// The same list, or a part of it; for a string, a string.
    Same,
    Item,
    OptionalItem,
    Sum,
    /// One of the arguments, or of their items.
    OneNumber,
    Flattened,
    Keys,
    Values,
    Merged,
    /// An optional of it.
    Wrapped,
    Content,
}

impl Returns {
    pub(crate) fn of(self, arguments: &[Type]) -> Type {
        let first = arguments.first().cloned().unwrap_or_default();
        match self {
            Self::Always(kind) => kind.into(),
            Self::ListOf(kind) => Type::list(kind.into()),
            Self::Number => numbers_in(&first),
            Self::Same if first.has(Kind::List) || first.is_dynamic() || first.is_never() => first,
            Self::Same => Kind::String.into(),
            Self::Item => first.item(),
            Self::OptionalItem => Type::optional(first.item()),
            Self::Sum => sum_of(&first.item()),
            Self::OneNumber => {
                Type::union(arguments.iter().map(|argument| numbers_in(&argument.or(&argument.item()))))
            }
            Self::Flattened => Type::list(leaves(&first.item(), arguments.len() > 1)),
            Self::Keys => Type::list(keys_of(&first)),
            Self::Values => Type::list(first.values()),
            Self::Merged => Type::union(arguments.iter().map(objects_in)),
            Self::Wrapped => Type::optional(first),
            Self::Content => first.content(),
        }
    }
}

/// The type of the keys of an object. Only an object with computed keys can have others than strings.
pub(crate) fn keys_of(object: &Type) -> Type {
    if object.is_dynamic() {
        return Type::dynamic();
    }

    let has_other_keys = object.as_object().is_some_and(|object| object.is_open);
    let others = [Kind::Int, Kind::Bool].into_iter().filter(|_| has_other_keys);
    Type::union(others.chain([Kind::String]).map(Type::from))
}

fn numbers_in(of: &Type) -> Type {
    let numbers = of.kinds().map(Kind::restored).filter(|kind| kind.is_number());
    Type::union(numbers.map(Type::from)).or(&of.unknown_part())
}

fn objects_in(of: &Type) -> Type {
    of.as_object().cloned().map(Type::object).unwrap_or_default().or(&of.unknown_part())
}

/// The sum of an empty list is 0, and a string counts as an amount.
fn sum_of(item: &Type) -> Type {
    let mut sum = numbers_in(item).or(&Kind::Int.into());
    for kind in item.kinds().map(Kind::restored) {
        if kind == Kind::Duration {
            sum = sum.or(&kind.into());
        } else if kind == Kind::String {
            sum = sum.or(&Kind::Decimal.into()).or(&Type::dynamic());
        } else if kind == Kind::List {
            sum = sum.or(&Type::list(item.item()));
        }
    }
    sum
}

/// The items of a flattened list. With a depth, they can be on any level.
fn leaves(item: &Type, has_depth: bool) -> Type {
    let Some(inner) = item.as_list() else { return item.clone() };
    let is_only_list = item.kinds().all(|kind| kind == Kind::List);
    match (has_depth, is_only_list) {
        (true, _) => item.or(&leaves(inner, true)),
        (false, true) => inner.clone(),
        (false, false) => item.or(inner),
    }
}
