//! The reasons why an evaluation gives no value.

use super::message::{Message, Quoting};
use super::value::Value;
use std::fmt;

pub type Outcome<T> = Result<T, Fault>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fault {
    /// An operand has the wrong type. The checker reports these where it knows the types.
    Type(Message),
    /// The types are right, but these values have no result: a missing field, an overflow, an invalid date.
    Value(Message),
    /// No operator hides this one.
    OutOfGas,
}

impl Fault {
    pub(crate) fn of_type(message: impl Into<Message>) -> Self {
        Self::Type(message.into())
    }

    pub(crate) fn of_value(message: impl Into<Message>) -> Self {
        Self::Value(message.into())
    }

    /// See [`Message::quoting`].
    pub(crate) fn of_type_quoting(write: impl Fn(Quoting) -> String) -> Self {
        Self::Type(Message::quoting(write))
    }

    pub(crate) fn of_value_quoting(write: impl Fn(Quoting) -> String) -> Self {
        Self::Value(Message::quoting(write))
    }

    /// `expected` has an article: `a list`.
    pub fn expected(expected: &str, found: &Value<'_>) -> Self {
        Self::Type(Message::plain(format!("expected {expected}, found {}", found.kind().described())))
    }

    /// The same fault, with the name of the function in which it occurred.
    pub(crate) fn in_function(self, name: &str) -> Self {
        let named =
            |message: Message| Message::quoting(|quoting| format!("`{name}`: {}", message.text(quoting)));
        match self {
            Self::Type(message) => Self::Type(named(message)),
            Self::Value(message) => Self::Value(named(message)),
            Self::OutOfGas => Self::OutOfGas,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Type(message) | Self::Value(message) => message.fmt(f),
            Self::OutOfGas => f.write_str("out of gas"),
        }
    }
}
