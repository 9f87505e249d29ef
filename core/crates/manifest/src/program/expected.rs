//! What the result of an expression is used as. `validate` checks its type against that, and a run checks its value.

use super::contract::duration_ms;
use crate::cel::{Kind, Message, Quoting, Type};
use cloudlysis_machine::time::Wall;
use serde_json::Value;

/// The most bytes of a value that an error shows.
const SHOWN_BYTES_MAX: usize = 60;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expected {
    /// Any value that JSON has.
    Value,
    /// Any value: other expressions read it.
    Intermediate,
    Condition,
    /// A condition, or null for false.
    Flag,
    /// A string for people.
    Message,
    /// An address or a header.
    Name,
    /// The id of an aggregate, a row or an instance.
    Id,
    /// The same, or null for none.
    OptionalId,
    /// A string or a number that tells calls apart. Its user checks it.
    Key,
    /// The `after` of a timer.
    Duration,
    /// The `at` of a timer.
    Time,
    /// A list, or null for an empty one.
    List,
}

impl Expected {
    const fn described(self) -> &'static str {
        match self {
            Self::Value | Self::Intermediate | Self::Key => "a value",
            Self::Condition | Self::Flag => "a condition",
            Self::Message | Self::Name | Self::Id | Self::OptionalId => "a string",
            Self::Duration => "a duration such as `15m`",
            Self::Time => "a timestamp such as 2026-11-21T05:00:00Z",
            Self::List => "a list",
        }
    }

    /// Whether the result names something. Then a timestamp in it has no trailing zeros.
    pub(super) const fn is_name(self) -> bool {
        matches!(self, Self::Name | Self::Id | Self::OptionalId | Self::Key)
    }

    pub(super) const fn is_id(self) -> bool {
        matches!(self, Self::Id | Self::OptionalId)
    }

    /// Checks a string that it has become in JSON.
    fn check_string(self, text: &str) -> Result<(), Message> {
        if self == Self::Duration {
            duration_ms(text)?;
        } else if self == Self::Time && Wall::not_before(text).is_none() {
            return Err(self.mismatch(&text.into()));
        }
        Ok(())
    }

    pub(super) fn check_value(self, value: &Value) -> Result<(), Message> {
        let fits = match self {
            Self::Value | Self::Intermediate | Self::Key => true,
            Self::Condition => value.is_boolean(),
            Self::Flag => value.is_boolean() || value.is_null(),
            Self::Message | Self::Name | Self::Id | Self::Duration | Self::Time => value.is_string(),
            Self::OptionalId => value.is_string() || value.is_null(),
            Self::List => value.is_array() || value.is_null(),
        };
        if !fits {
            return Err(self.mismatch(value));
        }
        value.as_str().map_or(Ok(()), |text| self.check_string(text))
    }

    fn mismatch(self, value: &Value) -> Message {
        let text = value.to_string();
        let (start, rest) = text.split_at(text.floor_char_boundary(SHOWN_BYTES_MAX));
        let more = if rest.is_empty() { "" } else { "…" };
        Message::quoting(|quoting| {
            let found = match quoting {
                Quoting::Shown => format!("{start}{more}"),
                Quoting::Hidden => quoting.json(value),
            };
            format!("expected {}, but the value is {found}", self.described())
        })
    }

    /// The message and the help if no value of this type fits.
    pub(super) fn check_type(self, found: &Type) -> Option<(String, Option<String>)> {
        let stored = if self == Self::Condition { found.clone() } else { found.stored() };
        if stored.is_dynamic() || stored.is_never() {
            return None;
        }

        let fits = |kind: Kind| match self {
            Self::Intermediate => true,
            Self::Value | Self::Key => !matches!(kind, Kind::Bytes | Kind::Type),
            Self::Condition | Self::Flag => kind == Kind::Bool,
            Self::Message | Self::Name | Self::Id | Self::OptionalId => kind.is_string(),
            Self::Duration => matches!(kind, Kind::String | Kind::StoredDuration),
            Self::Time => kind == Kind::String || kind.restored() == Kind::Timestamp,
            Self::List => kind == Kind::List,
        };
        let is_only_null = stored.kinds().all(|kind| kind == Kind::Null);
        if stored.kinds().any(fits) || (is_only_null && self.check_value(&Value::Null).is_ok()) {
            let is_only_strings = stored.kinds().all(|kind| kind == Kind::String);
            let mut strings = stored.strings().filter(|_| is_only_strings).into_iter().flatten();
            return strings
                .find_map(|text| self.check_string(text).err())
                .map(|message| (message.to_string(), None));
        }

        let wanted = if self == Self::Value { "a value that JSON has" } else { self.described() };
        Some((format!("expected {wanted}, but this is {found}"), self.help(found).map(str::to_owned)))
    }

    fn help(self, found: &Type) -> Option<&'static str> {
        let has = |kind: Kind| found.kinds().any(|own| own.restored() == kind);
        match self {
            Self::Duration if has(Kind::Timestamp) => Some("use `at` for a timestamp"),
            Self::Duration => {
                Some("a duration has a unit, as in `duration('30m')` or `duration('1d') * days`")
            }
            Self::Time if has(Kind::Duration) => Some("use `after` for a duration"),
            Self::Message | Self::Name | Self::Id | Self::OptionalId => {
                Some("`string(x)` makes a string of a value")
            }
            Self::Condition if has(Kind::Optional) => Some("write `x.?field == true`, or `has(x.field)`"),
            Self::Value
            | Self::Intermediate
            | Self::Key
            | Self::Condition
            | Self::Flag
            | Self::Time
            | Self::List => None,
        }
    }
}
