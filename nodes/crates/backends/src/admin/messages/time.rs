//! A time in JSON.

use cloudlysis_core::Wall;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;

/// A time that is written in RFC 3339 format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rfc3339(pub Wall);

impl fmt::Display for Rfc3339 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.rfc3339())
    }
}

impl Serialize for Rfc3339 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Rfc3339 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Wall::of_rfc3339(&text)
            .map(Self)
            .ok_or_else(|| de::Error::custom(format!("`{text}` is not a time in RFC 3339 format")))
    }
}
