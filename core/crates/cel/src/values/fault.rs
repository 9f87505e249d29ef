//! The reasons why an evaluation gives no value.

use super::value::Value;
use std::fmt;

/// The most bytes of a value that a message quotes.
const QUOTED_BYTES_MAX: usize = 40;

pub type Outcome<T> = Result<T, Fault>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fault {
    /// An operand has the wrong type. The checker reports these where it knows the types.
    Type(Box<str>),
    /// The types are right, but these values have no result: a missing field, an overflow, an invalid date.
    Value(Box<str>),
    /// No operator hides this one.
    OutOfGas,
}

impl Fault {
    pub(crate) fn of_type(message: impl Into<Box<str>>) -> Self {
        Self::Type(message.into())
    }

    pub(crate) fn of_value(message: impl Into<Box<str>>) -> Self {
        Self::Value(message.into())
    }

    /// `expected` has an article: `a list`.
    pub fn expected(expected: &str, found: &Value<'_>) -> Self {
        Self::of_type(format!("expected {expected}, found {}", found.kind().described()))
    }

    /// The same fault, with the name of the function in which it occurred.
    pub(crate) fn in_function(self, name: &str) -> Self {
        match self {
            Self::Type(message) => Self::of_type(format!("`{name}`: {message}")),
            Self::Value(message) => Self::of_value(format!("`{name}`: {message}")),
            Self::OutOfGas => Self::OutOfGas,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Type(message) | Self::Value(message) => f.write_str(message),
            Self::OutOfGas => f.write_str("out of gas"),
        }
    }
}

/// The beginning of a string.
pub(crate) fn shortened(text: &str) -> String {
    let (start, rest) = text.split_at(text.floor_char_boundary(QUOTED_BYTES_MAX));
    let more = if rest.is_empty() { "" } else { "…" };
    format!("{start}{more}")
}

/// The beginning of a string, in quotes.
pub(crate) fn quoted(text: &str) -> String {
    serde_json::Value::from(shortened(text)).to_string()
}
