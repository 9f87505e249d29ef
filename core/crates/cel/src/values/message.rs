//! The text of an error in two forms: with the values that it quotes, and without them.
//!
//! A value is whatever comes from the inputs of a program, also a key or a computed position. Names in manifests, types, sizes and
//! limits are no values. A `String` does not convert into a [`Message`], so its author must say whether it has values.

use serde_json::Value as Json;
use std::fmt::{self, Display};

/// The most bytes of a string that a message quotes.
const QUOTED_BYTES_MAX: usize = 40;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message(Box<Forms>);

#[derive(Clone, PartialEq, Eq, Debug)]
struct Forms {
    text: String,
    /// `None` if the text has no value.
    without_values: Option<String>,
}

impl Message {
    /// A text that has no value.
    pub fn plain(text: impl Into<String>) -> Self {
        Self(Box::new(Forms { text: text.into(), without_values: None }))
    }

    /// `write` must pass each value through its argument.
    pub fn quoting(write: impl Fn(Quoting) -> String) -> Self {
        Self(Box::new(Forms { text: write(Quoting::Shown), without_values: Some(write(Quoting::Hidden)) }))
    }

    #[must_use]
    pub fn text(&self, quoting: Quoting) -> &str {
        let Forms { text, without_values } = &*self.0;
        match quoting {
            Quoting::Shown => text,
            Quoting::Hidden => without_values.as_ref().unwrap_or(text),
        }
    }
}

impl From<&'static str> for Message {
    fn from(text: &'static str) -> Self {
        Self::plain(text)
    }
}

/// Shows the values.
impl Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text(Quoting::Shown))
    }
}

/// What a text has in the places of values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Quoting {
    Shown,
    Hidden,
}

impl Quoting {
    #[must_use]
    pub const fn hidden_if(hides_values: bool) -> Self {
        if hides_values { Self::Hidden } else { Self::Shown }
    }

    /// A value whose type the rest of the text shows.
    pub fn value(self, value: impl Display) -> String {
        match self {
            Self::Shown => value.to_string(),
            Self::Hidden => "(hidden)".to_owned(),
        }
    }

    /// The beginning of a string in quotes, or else its size.
    #[must_use]
    pub fn string(self, text: &str) -> String {
        match self {
            Self::Shown => quoted(text),
            Self::Hidden => format!("(hidden string, {} bytes)", text.len()),
        }
    }

    /// A value as JSON, or else its type.
    #[must_use]
    pub fn json(self, value: &Json) -> String {
        match (self, value) {
            (Self::Shown, _) | (Self::Hidden, Json::Null) => value.to_string(),
            (Self::Hidden, Json::String(text)) => self.string(text),
            (Self::Hidden, Json::Bool(_)) => "(hidden bool)".to_owned(),
            (Self::Hidden, Json::Number(_)) => "(hidden number)".to_owned(),
            (Self::Hidden, Json::Array(items)) => format!("(hidden list, {} items)", items.len()),
            (Self::Hidden, Json::Object(fields)) => format!("(hidden object, {} fields)", fields.len()),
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
    Json::from(shortened(text)).to_string()
}
